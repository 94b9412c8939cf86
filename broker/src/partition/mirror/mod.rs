//! Mirror topics: batches appended at their source's offsets.
//!
//! Owns the rules of what a link may append. Called through [`crate::partition::Partition::append_mirrored`].
//!
//! ```text
//! batch   after our end     ─▶ appended (a gap before it is fine)
//!         before our end    ─▶ replay: identical content is ignored, anything else halts the partition
//!         across our end    ─▶ appended if we hold nothing of it and skipped none of its records
//! fetched after our end     ─▶ rejected: an offset range is missing, unless the source deleted it first
//! ```

mod acknowledgements;
mod append;
mod awaited;
mod failover;
mod forwarded;
mod producer_ids;
mod progress;
mod rules;
mod sequence_base;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use uuid::Uuid;

pub(super) use self::awaited::Awaited;
pub(super) use self::forwarded::Unmirrored;
pub(super) use self::progress::Linked;
pub use self::progress::{ForwardedAs, InFlight};
use crate::partition::Durable;

/// The link and its source; compared with the topic's `towpath.mirror.*` configs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorIdentity {
    /// The link's name.
    pub link: String,
    pub source_cluster_id: String,
    /// The topic's id on the source; nil when the source has no topic ids.
    pub source_topic_id: Uuid,
}

/// Batches of one partition as the source's leader sent them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorBatches {
    /// The offset that the link fetched from; -1 without records: a request for the state only.
    pub from_offset: i64,
    pub source_leader_epoch: i32,
    /// The source's log start offset.
    pub source_log_start: i64,
    /// The end moves here after the batches; -1: to the end of the last batch.
    pub log_end: i64,
    /// Complete batches at their source offsets.
    pub records: Bytes,
}

/// The log after a mirrored append.
#[derive(Debug)]
pub struct Mirrored {
    /// First offset available.
    pub log_start: i64,
    /// Where the next mirrored batch is expected; the link resumes here.
    pub log_end: i64,
    /// Resolves once all of it is durable.
    pub durable: Durable,
}

/// A halted mirror partition: the source contradicted what was mirrored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Halt {
    /// UTC milliseconds.
    pub since_ms: i64,
    /// The first offset that differs.
    pub offset: i64,
    /// What differs.
    pub reason: String,
}
