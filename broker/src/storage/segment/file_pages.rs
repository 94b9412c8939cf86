//! Pages that stay in a file of the store until they are sent: for consumers that lag far behind, if the
//! store is a folder of this machine.
//!
//! The kernel's page cache holds them as well as the block cache could. The kernel sends verified pages from
//! there without a copy in user space. Others are read one by one, each sent before the next is read, so that
//! their bytes are still in the processor's cache.

use std::collections::HashSet;
use std::fs::File;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use prometheus::IntGauge;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::chunk::byte_range;
use super::content::read_at;
use super::format::PageInfo;
use super::pages::Pages;
use super::read_ahead::ReadAhead;
use super::store::{SegmentError, SegmentStore, checksum_mismatch, damaged};
use crate::metadata::ObjectId;

/// Limits the files open for consumers, and remembers which objects must not be sent from files.
pub(super) struct Files {
    permits: Arc<Semaphore>,
    open: IntGauge,
    suspects: Suspects,
}

/// Objects with a page that could not be sent. They are read into memory until the broker restarts, because
/// that way the client gets an error with the reason.
type Suspects = Arc<Mutex<HashSet<ObjectId>>>;

/// Permission to have one file open.
pub(super) struct OpenFile {
    _permit: OwnedSemaphorePermit,
    open: IntGauge,
    suspects: Suspects,
}

impl Files {
    /// Allows `open_max` open files; `open` is their metric.
    pub fn new(open_max: usize, open: IntGauge) -> Files {
        let permits = Arc::new(Semaphore::new(open_max.min(Semaphore::MAX_PERMITS)));
        Files { permits, open, suspects: Suspects::default() }
    }

    /// Permission to open one more file; `None`: the limit is reached.
    pub fn open_one(&self) -> Option<OpenFile> {
        let permit = Arc::clone(&self.permits).try_acquire_owned().ok()?;
        self.open.inc();
        Some(OpenFile { _permit: permit, open: self.open.clone(), suspects: self.suspects.clone() })
    }

    /// Whether a page of the object could not be sent.
    pub fn is_suspect(&self, object: ObjectId) -> bool {
        self.suspects.lock().contains(&object)
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        self.open.dec();
    }
}

/// Consecutive complete pages of one partition in a file.
#[derive(Clone)]
pub struct FilePages {
    object: ObjectId,
    file: Arc<(File, OpenFile)>,
    path: PathBuf,
    pages: Arc<Pages>,
    /// The pages not sent yet, as indexes into `pages`.
    left: Range<usize>,
    /// Bytes of the first of them that are already sent.
    sent: usize,
    /// `None`: the kernel's own read-ahead applies.
    ahead: Option<ReadAhead>,
}

impl FilePages {
    /// The pages at `left`, which are in `file`.
    pub(super) fn new(
        object: ObjectId,
        file: File,
        path: PathBuf,
        pages: Arc<Pages>,
        left: Range<usize>,
        open: OpenFile,
    ) -> FilePages {
        FilePages { object, file: Arc::new((file, open)), path, pages, left, sent: 0, ahead: None }
    }

    /// Limits read-ahead, because others wait for the same disk: [`FilePages::read_ahead`] then requests
    /// small pieces, which costs more CPU time.
    pub fn share_disk(&mut self) {
        self.ahead = Some(ReadAhead::begin(&self.file.0));
    }

    /// Whether [`FilePages::share_disk`] was called.
    #[cfg(test)]
    pub fn shares_disk(&self) -> bool {
        self.ahead.is_some()
    }

    /// Makes the kernel read what is sent next, including pages after the last one left, where the next fetch
    /// begins. May wait for the disk.
    pub fn read_ahead(&mut self) {
        if let Some(ahead) = &mut self.ahead {
            let next = byte_range(&self.pages[self.left.start..]);
            ahead.request(&self.file.0, &(next.start + self.sent as u64..next.end));
        }
    }

    fn infos(&self) -> &[PageInfo] {
        &self.pages[self.left.clone()]
    }

    /// Whether everything is sent.
    pub fn is_empty(&self) -> bool {
        self.left.is_empty()
    }

    /// Bytes not sent yet.
    pub fn size_bytes(&self) -> usize {
        self.infos().iter().map(|page| page.length as usize).sum::<usize>() - self.sent
    }

    /// Size of the largest page left: the memory needed at once.
    pub fn page_bytes_max(&self) -> usize {
        self.infos().iter().map(|page| page.length as usize).max().unwrap_or(0)
    }

    /// The offset after the last batch; `None` once everything is taken.
    pub fn next_offset(&self) -> Option<i64> {
        self.infos().last().map(|last| last.last_offset + 1)
    }

    /// The file and the byte range of the rest of the next page, if that page is verified and may be sent
    /// from the file: report progress with [`FilePages::sent`]. `None`: use [`FilePages::take`].
    pub fn known(&self) -> Option<(&File, Range<u64>)> {
        let page = self.infos().first().filter(|_| self.pages.is_verified(self.left.start))?;
        Some((&self.file.0, page.position + self.sent as u64..page.position + u64::from(page.length)))
    }

    /// Records that this many bytes of the next page were sent. 0 means that sending failed: the rest must be
    /// taken.
    pub fn sent(&mut self, bytes: usize) {
        self.sent += bytes;
        match self.infos().first() {
            Some(_) if bytes == 0 => self.pages.note(self.left.start, false),
            Some(page) if self.sent >= page.length as usize => {
                (self.left.start, self.sent) = (self.left.start + 1, 0)
            }
            _ => {}
        }
    }

    /// Reads and checks the next page and returns the part not sent yet; `None` once everything is taken.
    /// Blocks on the disk.
    pub fn take(&mut self) -> Result<Option<Bytes>, SegmentError> {
        let Some(page) = self.infos().first().copied() else { return Ok(None) };
        let (file, open) = &*self.file;
        let read = read_at(file, byte_range(&[page])).map_err(|error| {
            let reason = format!("read {}: {error}", self.path.display());
            match error.kind() {
                ErrorKind::UnexpectedEof => damaged(self.object, reason),
                _ => SegmentError::Store { object: SegmentStore::segment_key(self.object), reason },
            }
        });
        let checked = read.and_then(|bytes| {
            if page.is_valid(&bytes) { Ok(bytes) } else { Err(checksum_mismatch(self.object, &page)) }
        });
        let bytes = checked.inspect_err(|error| {
            tracing::error!(%error, "cannot send a segment from its file; the next fetch returns the error");
            open.suspects.lock().insert(self.object);
        })?;
        self.pages.note(self.left.start, true);
        self.left.start += 1;
        Ok(Some(bytes.slice(std::mem::take(&mut self.sent)..)))
    }
}

impl std::fmt::Debug for FilePages {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "FilePages({}, {} bytes)", self.object, self.size_bytes())
    }
}
