//! The write-ahead log: a record in it is durable and may be acknowledged.
//!
//! Owns order and durability of records, not their meaning: a record is a small head, a body that is never
//! copied, and the owner to notify. [`Wal`] is the handle that appenders hold. Its queue feeds one of two
//! writers: [`disk`] writes to this node's disk, [`object`] to the object store. Both pass the same tests
//! (`conformance`).
//!
//! ```text
//! append ─▶ queue ─┬▶ disk: a thread; one vectored write, one fdatasync ───────┬▶ Owner::durable, in order
//!                  └▶ object: a task; put-if-absent of slots, some in flight ──┘
//! ```

mod disk;
mod error;
mod frame;
mod lease;
mod object;
mod queue;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::watch;
use uuid::Uuid;

#[cfg(test)]
pub(crate) use disk::FaultyFileSystem;
pub use disk::{DiskFileSystem, DiskWalSettings, FileSystem, check_disk_wal, remove_sealed_disk_wal};
pub use error::{FencedBy, StoreFailure, WalError, WalOpenError};
pub(crate) use frame::remaining_frames;
pub use lease::{Lease, LeaseError};
pub use object::{
    FencedWal, FlushReason, ObjectWalBounds, ObjectWalSettings, ReadNewest, Registration, collect_object_wal,
    collect_unused_wal, fence_object_wal,
};
pub(crate) use object::{PutBudget, SlotId};
use queue::WalQueue;

use crate::background::Background;

/// The kind of write-ahead log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WalKind {
    /// Files on this node's disk, one `fdatasync` per group.
    #[default]
    Disk,
    /// Objects in the store, created by put-if-absent.
    Object,
}

/// Takes records in order and makes them durable.
pub struct Wal {
    shared: Arc<WalQueue>,
    wal_id: Uuid,
    lease: Lease,
    /// `None`: a disk WAL.
    object: Option<object::Object>,
    tasks: Background,
}

impl Wal {
    /// Its id, which the metadata must name.
    pub fn id(&self) -> Uuid {
        self.wal_id
    }

    /// Whether records are accepted now; otherwise why not.
    pub fn accepting(&self) -> Result<(), WalError> {
        self.shared.accepting()
    }

    /// Whether the WAL has failed permanently.
    pub fn has_failed(&self) -> bool {
        self.shared.queue.lock().failed().is_some()
    }

    /// Bytes queued and not yet durable.
    pub fn queued_bytes(&self) -> usize {
        self.shared.queued_bytes()
    }

    /// Queues one record and returns its sequence number. Never waits. If the WAL has failed, the owner is
    /// notified.
    pub fn append(&self, record: WalRecord) -> u64 {
        self.shared.append(record)
    }

    /// Delays the next write until the result is dropped, so that the records appended meanwhile need one
    /// sync. Never hold the result across an `await`. The records are not atomic: a crash may keep a prefix
    /// of them. They are a step of a transaction, so they do not wait for the put budget.
    pub fn group_writes(&self) -> WriteGroup<'_> {
        WriteGroup { shared: &self.shared, first_sequence: self.shared.open_group() }
    }

    /// Begins no write until the result is dropped, so no record that is appended meanwhile is acknowledged or
    /// becomes visible. Pauses must not overlap.
    pub fn pause(&self) -> Pause<'_> {
        self.shared.set_paused(true);
        Pause(&self.shared)
    }

    /// Writes the queued records without waiting for the put budget.
    pub fn flush(&self) {
        self.expedite(u64::MAX, FlushReason::Immediate);
    }

    /// Writes the queued records below this sequence number as early as the put budget allows for `urgency`.
    pub fn expedite(&self, below: u64, urgency: FlushReason) {
        self.shared.expedite(below, urgency);
    }

    /// Ends acknowledgements and the lease without a request to the WAL's store. The broker's memory then has
    /// every acknowledged record, so the next upload can seal the WAL. Puts in flight may still land, so no
    /// broker may continue the WAL after that seal.
    pub fn detach(&self, cause: &WalError) {
        self.lease.revoke();
        let mut queue = self.shared.queue.lock();
        queue.is_detached |= queue.failed().is_none_or(|error| *error == WalError::Closed);
        // Under the same lock, so that no record is accepted after the cut of the sealing upload.
        if queue.failed().is_none() {
            queue.health = queue::Health::Failed(cause.clone());
        }
        drop(queue);
        self.shared.fail(cause, Default::default());
    }

    /// False if the WAL was fenced or broken before [`Wal::detach`].
    pub fn is_detached(&self) -> bool {
        self.shared.queue.lock().is_detached
    }

    /// Whether a record below this sequence number, or the renewal of the lease, is waiting for the store.
    pub fn is_waiting(&self, below: u64) -> bool {
        *self.durable().borrow() < below || self.lease.is_awaited()
    }

    /// The sequence number of the next record.
    pub fn next_sequence(&self) -> u64 {
        self.shared.next_sequence()
    }

    /// Records below this sequence number are durable.
    pub fn durable(&self) -> watch::Receiver<u64> {
        self.shared.durable()
    }

    /// Releases the records below this sequence number. The metadata must already say that they are in
    /// segments.
    pub fn trim(&self, below: u64) {
        self.shared.trim(below);
    }

    /// The lease under which this broker may answer from its state.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// The background tasks of an object WAL besides its writer: they renew the lease and delete slots.
    pub(crate) fn tasks(&self) -> &Background {
        &self.tasks
    }

    /// Fails the WAL because another broker has taken over: nothing more is acknowledged.
    pub fn fenced(&self, by: FencedBy) {
        self.shared.fenced(by);
    }

    /// Stops as a crash would: nothing more is written, acknowledged or served.
    pub fn abort(&self) {
        self.lease.revoke();
        self.shared.fail(&WalError::Closed, Default::default());
    }

    /// Resolves when the WAL has failed permanently.
    pub fn failed(&self) -> impl Future<Output = WalError> + Send + use<> {
        let mut failure = self.shared.failure();
        async move {
            let failed = failure.wait_for(Option::is_some).await;
            // The sender lives as long as the WAL; without it there is nothing left to fail.
            failed.ok().and_then(|error| error.clone()).unwrap_or(WalError::Closed)
        }
    }

    /// Makes everything queued durable, then stops.
    pub fn close(&self) -> impl Future<Output = ()> + Send + use<> {
        let closed = self.shared.close();
        let object_ended = self.object.as_ref().map(|object| object.ended.clone());
        let tasks = self.tasks.clone();
        async move {
            // An error means that the WAL has failed, which `failed` reports.
            let _ = closed.await;
            // The runtime cancels requests when the process exits. A task that still ran would log that as a
            // failure of the store.
            if let Some(ended) = object_ended {
                ended.cancel();
                tasks.ended().await;
            }
        }
    }
}

impl Drop for Wal {
    fn drop(&mut self) {
        drop(self.close());
    }
}

#[must_use]
pub struct Pause<'a>(&'a WalQueue);

impl Drop for Pause<'_> {
    fn drop(&mut self) {
        self.0.set_paused(false);
    }
}

/// See [`Wal::group_writes`].
#[must_use]
pub struct WriteGroup<'a> {
    shared: &'a WalQueue,
    first_sequence: u64,
}

impl Drop for WriteGroup<'_> {
    fn drop(&mut self) {
        self.shared.close_group(self.first_sequence);
    }
}

/// One record on its way into the WAL.
pub struct WalRecord {
    /// What the record is, in the owner's own encoding.
    pub head: Bytes,
    /// Bytes shared with the rest of the broker; written as they are.
    pub body: Bytes,
    /// The CRC-32C of the end of `body`, if already known; otherwise it is computed.
    pub body_crc: Option<KnownCrc>,
    /// Notified when the record is durable.
    pub owner: Arc<dyn Owner>,
    /// Passed to the owner.
    pub mark: i64,
}

impl WalRecord {
    /// Bytes in the WAL.
    fn size_bytes(&self) -> usize {
        frame::frame_bytes(self.head.len(), self.body.len())
    }
}

/// A verified checksum: CRC-32C of the bytes from `from` to the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KnownCrc {
    /// Where the covered bytes begin.
    pub from: usize,
    /// Their CRC-32C.
    pub crc: u32,
}

/// Notified about its records by the WAL's writer, in order. Must not block.
pub trait Owner: Send + Sync {
    /// Every record of this owner up to the one with this mark is durable.
    fn durable(&self, mark: i64);
    /// The WAL has failed: no queued record will become durable.
    fn failed(&self, error: &WalError);
}

/// One record as the WAL returns it at startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replayed {
    /// Its sequence number.
    pub sequence: u64,
    /// See [`WalRecord::head`].
    pub head: Bytes,
    /// See [`WalRecord::body`].
    pub body: Bytes,
}
