//! The pages of one partition in an object, and which of them are verified.

use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};

use super::format::PageInfo;

/// Pages in the order of their offsets. A page is verified if this broker wrote it or has checked it once;
/// this is remembered as long as the object's index is cached.
#[derive(Debug)]
pub struct Pages {
    infos: Box<[PageInfo]>,
    verified: Box<[AtomicBool]>,
}

impl Pages {
    /// Pages built by this broker, from batches that were checked on arrival.
    pub(super) fn written(infos: Vec<PageInfo>) -> Pages {
        Pages { verified: infos.iter().map(|_| AtomicBool::new(true)).collect(), infos: infos.into() }
    }

    /// Pages from an object's footer.
    pub(super) fn found(infos: Vec<PageInfo>) -> Pages {
        Pages { verified: infos.iter().map(|_| AtomicBool::new(false)).collect(), infos: infos.into() }
    }

    /// Whether the page needs no check.
    pub(super) fn is_verified(&self, index: usize) -> bool {
        self.verified[index].load(Ordering::Relaxed)
    }

    /// Records the result of a check, or that the page must be checked again.
    pub(super) fn note(&self, index: usize, is_verified: bool) {
        self.verified[index].store(is_verified, Ordering::Relaxed);
    }
}

impl Deref for Pages {
    type Target = [PageInfo];

    fn deref(&self) -> &[PageInfo] {
        &self.infos
    }
}
