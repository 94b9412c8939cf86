//! Journal ownership: a service may act until another one opens the journal, and never again after that.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::error::LinkerError;

/// Whether this service owns the journal and may act. A loss is permanent. Cheap to clone.
#[derive(Clone, Default)]
pub struct JournalOwnership {
    inner: Arc<Inner>,
}

#[derive(Default)]
struct Inner {
    lost: CancellationToken,
    successor: OnceLock<String>,
    suspected: Notify,
    has_standby: AtomicBool,
}

impl JournalOwnership {
    pub(super) fn has_standby(&self) -> bool {
        self.inner.has_standby.load(Ordering::Relaxed)
    }

    pub(super) fn set_has_standby(&self, has_standby: bool) {
        self.inner.has_standby.store(has_standby, Ordering::Relaxed);
    }

    /// Whether this service may still act.
    ///
    /// # Errors
    /// [`LinkerError::Superseded`], which names the active service.
    pub fn check(&self) -> Result<(), LinkerError> {
        match self.inner.successor.get() {
            Some(by) => Err(LinkerError::Superseded { by: by.clone() }),
            None => Ok(()),
        }
    }

    /// Resolves when ownership is lost.
    pub async fn lost(&self) {
        self.inner.lost.cancelled().await;
    }

    /// Records that `by` owns the journal. Later calls keep the first successor's name.
    pub(super) fn lose(&self, by: String) -> LinkerError {
        let by = self.inner.successor.get_or_init(|| by).clone();
        self.inner.lost.cancel();
        LinkerError::Superseded { by }
    }

    /// Requests a check of the journal, because another service may have taken over.
    pub fn suspect(&self) {
        self.inner.suspected.notify_one();
    }

    /// Resolves at the next call of [`JournalOwnership::suspect`].
    pub async fn suspected(&self) {
        self.inner.suspected.notified().await;
    }
}
