//! Decides whether a group starves: whether records have existed for too long that it cannot receive on its
//! side. Nothing here knows why they are missing.
//!
//! A [`Backlog`] has the missing offsets of one partition and their age. Offsets may also be markers or
//! aborted records, so a [`RecordSearch`] reads an overdue backlog. [`Members`] says where a group reads.
//! A [`DeletionWatch`] finds the records that a group has lost for good, because its own cluster deleted them.

mod backlog;
mod deletions;
mod readers;
mod search;
#[cfg(test)]
mod tests;

pub use self::backlog::{Backlog, ObservationTime, SearchNeed};
pub use self::deletions::{DeletionWatch, PolledCommit};
pub use self::readers::{Members, Readers};
pub use self::search::{BatchKind, FirstRecord, LoggedBatch, RecordSearch, SearchResult};

/// A minute with the default of `limits.topic_check_ms`.
const TOPIC_CHECKS_PER_LIMIT: u64 = 12;
/// A change of a leader can delay the mirror for seconds, however often the service checks.
const LIMIT_MS_MIN: u64 = 5_000;

/// The age from which a record that a group cannot receive raises an alarm. The age counts from the first
/// check that has seen the record, and only a check raises the alarm, so it can follow two checks later.
pub fn limit_ms(topic_check_ms: u64, freshness_max_ms: u64) -> u64 {
    topic_check_ms.saturating_mul(TOPIC_CHECKS_PER_LIMIT).max(freshness_max_ms).max(LIMIT_MS_MIN)
}
