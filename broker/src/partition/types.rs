//! Parameters and results of a partition's methods.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use tokio::sync::oneshot;
use towpath_wire::batch::Batch;

use crate::storage::{FilePages, WalError, size_bytes};

/// Who appends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A Kafka client's produce request: every rule holds.
    Client,
    /// A client's transactional batch. The caller holds the lock of its transaction.
    Transaction {
        /// The producer's sequence numbers restart with each transaction (KIP-890).
        starts_at_zero: bool,
    },
    /// The broker itself, to an internal topic.
    Coordinator,
}

/// The result of an append.
#[derive(Debug)]
#[cfg_attr(not(test), expect(dead_code, reason = "`last_offset` and `duplicate` are for tests"))]
pub struct Appended {
    /// Offset of the first record (of the original, if it is a duplicate).
    pub base_offset: i64,
    /// Offset of the last record.
    pub last_offset: i64,
    /// The timestamp given to all records, if the topic is set to LogAppendTime (UTC ms).
    pub log_append_time_ms: Option<i64>,
    /// First offset available.
    pub log_start: i64,
    /// An idempotent producer sent a batch that is already there.
    pub duplicate: bool,
    /// The duplicate, if it must pass `Partition::confirm_retry` before it is acknowledged.
    pub unconfirmed_retry: Option<Box<Batch>>,
    /// Resolves once the records are durable and below the high watermark.
    pub durable: Durable,
}

/// Resolves once an append is durable, after the high watermark has advanced; in the order of offsets.
///
/// While the disk is full it stays pending: the records are kept and written once there is space. The caller
/// bounds the wait (the produce request's timeout).
#[derive(Debug)]
pub struct Durable(Option<oneshot::Receiver<Result<(), WalError>>>);

impl Durable {
    /// Durable already.
    pub(crate) fn ready() -> Durable {
        Durable(None)
    }

    pub(crate) fn pending(done: oneshot::Receiver<Result<(), WalError>>) -> Durable {
        Durable(Some(done))
    }
}

impl Future for Durable {
    type Output = Result<(), WalError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.0 {
            None => Poll::Ready(Ok(())),
            Some(done) => Pin::new(done).poll(context).map(|done| done.unwrap_or(Err(WalError::Closed))),
        }
    }
}

/// Which records a reader sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Isolation {
    /// Up to the high watermark.
    ReadUncommitted,
    /// Up to the last stable offset, with the list of aborted transactions.
    ReadCommitted,
}

/// A transaction whose records a `read_committed` reader skips, as a fetch response lists it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    pub producer_id: i64,
    /// Its first record.
    pub first_offset: i64,
}

/// The result of a read. The first batch may begin below the offset asked for.
#[derive(Clone, Debug, Default)]
pub struct ReadResult {
    /// Complete batches in order, as stored; one `Bytes` may hold several.
    pub batches: Vec<Bytes>,
    /// The batches after those, which stay in files until they are sent ([`Partition::fetch`]).
    ///
    /// [`Partition::fetch`]: super::Partition::fetch
    pub in_files: Vec<FilePages>,
    pub high_watermark: i64,
    /// The last stable offset.
    pub last_stable: i64,
    /// First offset available.
    pub log_start: i64,
    /// Aborted transactions that touch these batches (only when reading committed records).
    pub aborted: Vec<AbortedTransaction>,
    /// The batches come from segments: the reader is far behind.
    pub from_segments: bool,
}

impl ReadResult {
    /// Bytes of all batches.
    pub fn size_bytes(&self) -> usize {
        size_bytes(&self.batches, &self.in_files)
    }

    /// The most that is in memory at once until all of it is sent.
    pub fn held_bytes(&self) -> usize {
        let page = self.in_files.iter().map(FilePages::page_bytes_max).max().unwrap_or(0);
        self.batches.iter().map(Bytes::len).sum::<usize>() + page
    }
}

/// The bounds of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Offsets {
    /// First offset available.
    pub log_start: i64,
    /// Everything below is durable.
    pub high_watermark: i64,
    /// Everything below belongs to no open transaction.
    pub last_stable: i64,
    /// The next offset to assign.
    pub log_end: i64,
}

/// One active producer of a partition (Kafka's DescribeProducers).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerRow {
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// Last sequence number, or -1.
    pub last_sequence: i32,
    /// Largest timestamp of its last batch (UTC ms), or -1.
    pub last_timestamp_ms: i64,
    /// Epoch of the coordinator that wrote its last marker, or -1.
    pub coordinator_epoch: i32,
    /// First offset of its open transaction, or -1.
    pub transaction_start: i64,
}

/// A timestamp and the offset that carries it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetAndTime {
    pub offset: i64,
    /// Its timestamp (UTC ms).
    pub timestamp_ms: i64,
    /// Leader epoch of its batch, or -1.
    pub leader_epoch: i32,
}
