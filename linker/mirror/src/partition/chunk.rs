//! Record batches on their way from a fetcher to a writer.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::fetch_response::AbortedTransaction;
use tokio::sync::OwnedSemaphorePermit;

use super::replicator::{FetchedRange, Replicator};
use crate::workers::assignment::FamilyWorker;
use crate::workers::outline::{Outline, RetainedRecords};

/// A fetched offset range of one partition, with its batches.
pub(crate) struct Chunk {
    pub replicator: Arc<Replicator>,
    /// The offsets that the chunk covers, including gaps.
    pub range: FetchedRange,
    /// Empty when only the log start or the log end moves.
    pub batches: Batches,
    /// The worker that has fetched the range, and must write it.
    pub worker: Option<Arc<FamilyWorker>>,
    /// Largest record timestamp, ms; −1: none.
    pub timestamp_ms: i64,
    /// The origin's leader epoch.
    pub leader_epoch: i32,
    /// The origin's log start offset.
    pub log_start: i64,
    pub high_watermark: i64,
    /// The chunk's share of the in-flight bytes, which is released when the chunk is dropped.
    pub permit: OwnedSemaphorePermit,
    pub _counted: Arc<()>,
}

/// Complete record batches as they were read.
pub(crate) enum Batches {
    /// With the aborted transactions among them, where only committed records are mirrored.
    InService(Bytes, Vec<AbortedTransaction>),
    InWorker(RetainedRecords, Outline),
}

impl Batches {
    pub fn size_bytes(&self) -> usize {
        match self {
            Batches::InService(records, _) => records.len(),
            Batches::InWorker(_, outline) => outline.bytes,
        }
    }
}
