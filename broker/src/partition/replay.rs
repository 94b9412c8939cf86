//! Reads a whole partition, for a coordinator that restores its state from an internal topic.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use towpath_wire::batch::{Batch, split};

use super::{Isolation, Partition, PartitionContext, ReadError};
use crate::metadata::PartitionId;
use crate::storage::ReadLimits;

const READ_BYTES: usize = 1024 * 1024;

/// How many segments of a partition are preloaded, and how many of them at a time.
const PRELOADED_MAX: usize = 256;
const PRELOADS_INFLIGHT: usize = 16;
const REPAIR_POLL: Duration = Duration::from_secs(5);

pub(crate) enum ReplayItem {
    Batch(Batch<Bytes>),
    /// A missing or corrupt object has the batches from this offset to the next item.
    Gap(i64),
}

impl PartitionContext {
    /// Reads the beginning of each segment of a partition into the cache. Every upload adds a small segment
    /// to a coordinator's partition, and a replay reads them one round trip at a time.
    pub async fn preload(&self, (topic_id, index): PartitionId) {
        let Some(segments) = self.metadata.image().segments(topic_id, index).cloned() else { return };
        // The replay reports errors.
        let Ok(first) = self.segments.ranges_from(&segments, 0, PRELOADED_MAX).await else { return };
        let limits = ReadLimits { bytes_max: 0, at_least_one: true };
        for ranges in first.chunks(PRELOADS_INFLIGHT) {
            let small = ranges.iter().filter(|range| range.length as usize <= READ_BYTES);
            join_all(small.map(|range| self.segments.read(range, range.base_offset, i64::MAX, limits))).await;
        }
    }
}

impl Partition {
    /// Calls `each` with every durable batch, in order, including markers and the batches of open and aborted
    /// transactions.
    pub(crate) async fn replay(
        &self,
        mut each: impl FnMut(ReplayItem) -> Result<(), String>,
    ) -> Result<(), String> {
        if self.shared.is_clustered {
            self.shared.preload(self.id()).await;
        }
        let bounds = self.offsets();
        let mut next = bounds.log_start;
        while next < bounds.high_watermark {
            let limits = ReadLimits { bytes_max: READ_BYTES, at_least_one: true };
            let read = self.read(next, limits, Isolation::ReadUncommitted).await;
            if let Err(ReadError::Damaged { .. }) = read {
                each(ReplayItem::Gap(next))?;
                next = self.last_damaged(next).await.ok_or("cannot find the end of a gap")? + 1;
                continue;
            }
            let from = next;
            for batch in read.map_err(|error| error.to_string())?.batches.into_iter().flat_map(split) {
                let batch = batch.map_err(|error| error.to_string())?;
                next = next.max(batch.next_offset());
                each(ReplayItem::Batch(batch))?;
            }
            if next == from {
                return Err(format!("no batch at offset {next}, but the log ends at {}", bounds.log_end));
            }
        }
        Ok(())
    }

    /// The last offset of the index page, range or page in which a read at `offset` has failed.
    async fn last_damaged(&self, offset: i64) -> Option<i64> {
        let segments = self.segments();
        let range = match self.shared.segments.ranges_from(&segments, offset, 1).await {
            Ok(ranges) => *ranges.first()?,
            Err(error) if error.is_damage() => {
                return Some(segments.spans_from(offset).next()?.last_offset());
            }
            Err(_) => return None,
        };
        match self.shared.segments.pages(&range).await {
            Ok(pages) => pages
                .iter()
                .map(|page| page.last_offset)
                .chain([range.last_offset])
                .find(|last| *last >= offset),
            Err(error) => error.is_damage().then_some(range.last_offset),
        }
    }

    /// Waits until the gap at `offset` is repaired or accepted, or the partition has moved.
    pub(crate) async fn await_readable(&self, offset: i64) {
        loop {
            self.shared.env.sleep(REPAIR_POLL).await;
            if self.is_retired() || self.held_at(offset).await.is_ok() {
                return;
            }
        }
    }
}
