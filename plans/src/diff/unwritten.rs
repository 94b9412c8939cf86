//! The compared ranges that the evidence lacks, and when they need an entry.
//!
//! The diff's cache keeps these ranges together with its progress, so a crash loses none. A service with
//! another cache compares the records again. Equal ranges can therefore wait as long as both clusters have
//! their records. Compaction sets no deadline, because the next comparison reads the later record of the key.

use serde::{Deserialize, Serialize};

use super::RangeDigest;

const WAIT_MS_MAX: u64 = 3_600_000;
/// The shortest time between two entries, unless one of them is urgent.
pub const ENTRIES_APART_MS: u64 = 60_000;
/// A range waits at most this part of the retention time.
const RETENTION_DIVISOR: u64 = 4;
/// Limits the ranges that cannot be combined, such as those that only one side has compacted.
const RANGES_MAX: usize = 256;

/// How soon the ranges of a partition need an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EntryNeed {
    Later,
    /// The ranges join the entry of another partition, so that a family's partitions stay in step.
    Soon,
    Due,
    Immediate,
}

impl EntryNeed {
    /// Whether a family writes an entry now, if this is the highest urgency of its partitions.
    pub fn needs_entry(self, since_last_entry_ms: u64) -> bool {
        self == EntryNeed::Immediate || (self == EntryNeed::Due && since_last_entry_ms >= ENTRIES_APART_MS)
    }
}

/// What shows when a cluster will delete the records of a partition.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    /// The later of the two log start offsets, as a source offset.
    pub log_start: i64,
    /// The shorter of the two retention times; `None` if it is unknown.
    pub time_ms: Option<u64>,
}

/// The unwritten ranges of one partition. Adjacent equal ranges are combined, with a digest of their digests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnwrittenRanges {
    /// The digests of the source and of the target, in the order of their offsets.
    ranges: Vec<(RangeDigest, RangeDigest)>,
    /// No range was compared before this time, in ms since the epoch.
    since_ms: i64,
    /// The end of the last range with a difference.
    differs_before: Option<i64>,
    /// The number of ranges in the latest write. They must not grow, because that write may succeed.
    #[serde(skip)]
    sealed: usize,
}

impl UnwrittenRanges {
    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Adds the next range. After compaction, the digests can differ without a difference.
    pub fn push(&mut self, source: RangeDigest, target: RangeDigest, has_difference: bool, now_ms: i64) {
        if self.ranges.is_empty() {
            self.since_ms = now_ms;
        }
        if has_difference {
            self.differs_before = Some(source.to);
        }
        self.append(source, target);
    }

    fn append(&mut self, source: RangeDigest, target: RangeDigest) {
        if source == target
            && let Some(last) = self.ranges[self.sealed..].last_mut()
            && last.0 == last.1
            && let Some(combined) = RangeDigest::combine(&[last.0, source])
        {
            *last = (combined, combined);
        } else {
            self.ranges.push((source, target));
        }
    }

    /// Begins a write, and returns its ranges. They stay until [`UnwrittenRanges::written`] removes them.
    pub fn begin_write(&mut self) -> Vec<(RangeDigest, RangeDigest)> {
        // Otherwise each failed write of a store outage would leave another range.
        self.sealed = 0;
        for (source, target) in std::mem::take(&mut self.ranges) {
            self.append(source, target);
        }
        self.sealed = self.ranges.len();
        self.ranges.clone()
    }

    /// The evidence has the ranges of the latest write up to the source offset `to`. That write began at
    /// `began_ms`.
    pub fn written(&mut self, to: i64, began_ms: i64) {
        let count = self.ranges[..self.sealed].partition_point(|(source, _)| source.to <= to);
        self.ranges.drain(..count);
        self.sealed -= count;
        self.differs_before.take_if(|end| *end <= to);
        if self.sealed == 0 {
            self.since_ms = began_ms;
        }
    }

    pub fn urgency(&self, retention: Retention, now_ms: i64) -> EntryNeed {
        let (Some((first, _)), Some((last, _))) = (self.ranges.first(), self.ranges.last()) else {
            return EntryNeed::Later;
        };
        if self.differs_before.is_some() || self.ranges.len() > RANGES_MAX {
            return EntryNeed::Immediate;
        }
        let wait_ms = (retention.time_ms.unwrap_or(0) / RETENTION_DIVISOR).min(WAIT_MS_MAX);
        let waited_ms = now_ms.abs_diff(self.since_ms);
        // Clusters delete the oldest records first. Few older offsets therefore warn of `retention.bytes`, of
        // DeleteRecords, and of a backlog that is almost as old as the retention time.
        let older_offsets = u64::try_from(first.from.saturating_sub(retention.log_start)).unwrap_or(0);
        let offsets = last.to.abs_diff(first.from);
        if waited_ms >= wait_ms || offsets >= older_offsets {
            EntryNeed::Due
        } else if waited_ms >= wait_ms / 2 || offsets >= older_offsets / 4 {
            EntryNeed::Soon
        } else {
            EntryNeed::Later
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::DigestKind;
    use super::*;

    const MINUTE_MS: i64 = 60_000;
    const UNLIMITED: Retention = Retention { log_start: 0, time_ms: Some(u64::MAX) };

    fn range(from: i64, digest: u8) -> RangeDigest {
        RangeDigest { from, to: from + 10, records: 10, digest: [digest; 32], kind: DigestKind::Records }
    }

    fn push_equal(unwritten: &mut UnwrittenRanges, from: i64) {
        unwritten.push(range(from, 1), range(from, 1), false, 0);
    }

    fn begin_write(unwritten: &mut UnwrittenRanges) -> Vec<(i64, i64, u64)> {
        unwritten.begin_write().iter().map(|(source, _)| (source.from, source.to, source.records)).collect()
    }

    #[test]
    fn equal_ranges_wait_until_their_records_may_be_deleted() {
        let mut unwritten = UnwrittenRanges::default();
        assert_eq!(unwritten.urgency(UNLIMITED, 600 * MINUTE_MS), EntryNeed::Later);
        push_equal(&mut unwritten, 1_000);
        let twenty_minutes = Retention { time_ms: Some(1_200_000), ..UNLIMITED };
        for (retention, minutes, expected) in [
            (UNLIMITED, 29, EntryNeed::Later),
            (UNLIMITED, 59, EntryNeed::Soon),
            (UNLIMITED, 60, EntryNeed::Due),
            (twenty_minutes, 2, EntryNeed::Later),
            (twenty_minutes, 5, EntryNeed::Due),
            (Retention { time_ms: None, ..UNLIMITED }, 0, EntryNeed::Due),
            (Retention { log_start: 970, ..UNLIMITED }, 0, EntryNeed::Soon),
            (Retention { log_start: 990, ..UNLIMITED }, 0, EntryNeed::Due),
            (Retention { log_start: 1_005, ..UNLIMITED }, 0, EntryNeed::Due),
        ] {
            assert_eq!(unwritten.urgency(retention, minutes * MINUTE_MS), expected, "{retention:?}");
        }
    }

    #[test]
    fn a_difference_is_urgent_until_it_is_written_and_compaction_is_not() {
        let mut unwritten = UnwrittenRanges::default();
        unwritten.push(range(1_000, 1), range(1_000, 2), false, 0);
        assert_eq!(unwritten.urgency(UNLIMITED, 0), EntryNeed::Later);
        unwritten.begin_write();
        unwritten.push(range(1_010, 1), range(1_010, 2), true, 0);
        unwritten.written(1_010, 0);
        assert!(unwritten.urgency(UNLIMITED, 0).needs_entry(0));
        unwritten.begin_write();
        push_equal(&mut unwritten, 1_020);
        unwritten.written(1_020, 0);
        assert_eq!(unwritten.urgency(UNLIMITED, 0), EntryNeed::Later);
    }

    #[test]
    fn each_range_is_written_once_despite_failed_and_slow_writes() {
        let mut unwritten = UnwrittenRanges::default();
        push_equal(&mut unwritten, 0);
        assert_eq!(begin_write(&mut unwritten), [(0, 10, 10)]);
        push_equal(&mut unwritten, 10);
        assert_eq!(begin_write(&mut unwritten), [(0, 20, 20)]);
        push_equal(&mut unwritten, 20);
        push_equal(&mut unwritten, 30);
        unwritten.written(20, 0);
        // The offsets from 40 to 50 have expired.
        push_equal(&mut unwritten, 50);
        assert_eq!(begin_write(&mut unwritten), [(20, 40, 20), (50, 60, 10)]);
        unwritten.written(60, 0);
        assert!(unwritten.is_empty());
    }
}
