//! Dead bytes: records that were deleted, have expired or were compacted away, and old copies of records that
//! were moved, which stay in the store because they share an object with live records.

use std::collections::BTreeMap;

use super::{Image, ObjectId};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeadBytes {
    pub bytes: u64,
    /// When the controller found the oldest of these bytes (UTC ms).
    pub since_ms: Option<i64>,
}

impl Image {
    pub fn dead_bytes(&self) -> DeadBytes {
        let in_use = || self.objects.values().filter(|object| object.live_ranges > 0);
        let in_objects: u64 = in_use().map(|object| object.dead_bytes()).sum();
        let in_prefixes: u64 = self.dead_prefixes().values().sum();
        let in_pages: u64 = self.dropped_pages().map(|page| page.totals.bytes).sum();
        let since_ms = in_use().filter_map(|object| object.dead_since_ms).chain(self.dropped_since_ms).min();
        DeadBytes { bytes: in_objects + in_prefixes + in_pages, since_ms }
    }

    /// The objects with a live range that still has records below its log start offset. The size of those
    /// records is estimated from their share of the offsets.
    pub fn dead_prefixes(&self) -> BTreeMap<ObjectId, u64> {
        let mut prefixes = BTreeMap::new();
        for (topic_id, index, segments) in self.partitions_in_order() {
            let (Some(partition), Some(first)) = (self.partition(topic_id, index), segments.ranges().first())
            else {
                continue;
            };
            let stored_from = first.base_offset.max(partition.erased_to);
            if stored_from < partition.log_start {
                let share =
                    (partition.log_start - stored_from) as f64 / (first.last_offset - stored_from + 1) as f64;
                *prefixes.entry(first.object).or_default() += (f64::from(first.length) * share).ceil() as u64;
            }
        }
        prefixes
    }
}
