//! Record batches on their way from a fetcher to a writer.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::fetch_response::AbortedTransaction;
use tokio::sync::OwnedSemaphorePermit;

use crate::replicator::{FetchedRange, Replicator};

/// A fetched offset range of one partition, with its batches.
pub struct Chunk {
    pub replicator: Arc<Replicator>,
    /// The offsets that the chunk covers, including gaps.
    pub range: FetchedRange,
    /// Complete record batches as they were read; empty when only log start or log end move.
    pub records: Bytes,
    /// The aborted transactions among them, where only committed records are mirrored.
    pub aborted: Vec<AbortedTransaction>,
    /// Largest record timestamp, ms; −1: none.
    pub timestamp_ms: i64,
    /// The origin's leader epoch.
    pub leader_epoch: i32,
    /// The origin's log start offset.
    pub log_start: i64,
    pub high_watermark: i64,
    /// The chunk's share of the in-flight bytes, which is released when the chunk is dropped.
    pub permit: OwnedSemaphorePermit,
}
