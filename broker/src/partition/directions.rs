//! Describes where a partition's batches are in the store, so that a broker in another zone can read them
//! from there.

use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::transactions::Aborted;
use super::{Isolation, Partition, ReadError, State};
use crate::metadata::{IndexPage, SegmentRange, Span};
use crate::storage::{SegmentError, SegmentStore, SlotId};

/// The most slots or segment ranges in one [`Directions`].
const SOURCES_MAX: usize = 32;
/// A merged range can have millions of aborted transactions, so directions end after the marker of about this
/// many.
const ABORTED_MAX: usize = 256;
const BUCKETS: usize = 1_024;

/// The sources contain every batch from the requested offset up to `end`. What they lack is a gap in the log.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Directions {
    pub end: i64,
    pub sources: Vec<Source>,
    /// For `read_committed`: the aborted transactions that overlap these offsets.
    pub aborted: Vec<Aborted>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Source {
    Segment(SegmentRange),
    /// The front reads the page itself, because directions are made under the partition's lock.
    Page(IndexPage),
    /// A slot of the owner's WAL, and the offset after the last batch to take from it.
    Slot {
        id: SlotId,
        end: i64,
    },
}

impl Directions {
    /// Replaces the index pages by their ranges from `from` on, up to the usual number of sources. A page that
    /// cannot be read stays, so that the read of that page reports the error.
    pub async fn resolve_pages(&mut self, store: &SegmentStore, from: i64) {
        let mut at = 0;
        while at < self.sources.len().min(SOURCES_MAX) {
            if let Source::Page(page) = self.sources[at]
                && let Ok(ranges) = self.ranges_of(store, &page, from).await
            {
                self.sources.splice(at..=at, ranges.into_iter().map(Source::Segment));
            } else {
                at += 1;
            }
        }
        self.truncate(SOURCES_MAX);
    }

    pub async fn ranges_of(
        &self,
        store: &SegmentStore,
        page: &IndexPage,
        from: i64,
    ) -> Result<Vec<SegmentRange>, SegmentError> {
        let mut ranges = store.ranges_of(Span::Page(page)).await?;
        ranges.retain(|range| range.last_offset >= from && range.base_offset < self.end);
        Ok(ranges)
    }

    /// Keeps `count` sources in segments. The end moves too, or the reader would skip the other sources.
    pub fn truncate(&mut self, count: usize) {
        let next_offset = match self.sources.get(count) {
            Some(Source::Segment(range)) => range.base_offset,
            Some(Source::Page(page)) => page.base_offset,
            Some(Source::Slot { .. }) | None => return,
        };
        self.end = self.end.min(next_offset);
        self.sources.truncate(count);
    }
}

impl Partition {
    /// Directions to about `bytes_max` of the batches from `from` up to `bound`, which a reader with this
    /// isolation may see.
    pub(crate) fn directions(
        &self,
        from: i64,
        bound: i64,
        bytes_max: usize,
        isolation: Isolation,
    ) -> Result<Directions, ReadError> {
        let state = self.state.lock();
        let offsets = state.offsets();
        if from < offsets.log_start || from > offsets.log_end {
            return Err(ReadError::OffsetOutOfRange {
                partition: self.name.clone(),
                offset: from,
                log_start: offsets.log_start,
                high_watermark: offsets.high_watermark,
            });
        }
        if from >= bound {
            return Ok(Directions { end: from, ..Directions::default() });
        }
        let transactions = (isolation == Isolation::ReadCommitted).then_some(&state.log.transactions);
        let last_marker = transactions.and_then(|index| index.aborted_from(from).nth(ABORTED_MAX));
        let end = last_marker.map_or(bound, |aborted| bound.min(aborted.last_offset + 1));
        let mut directions = if from < state.uploaded_end {
            self.in_segments(from, end.min(state.uploaded_end), bytes_max)
        } else {
            self.in_slots(&state, from, end, bytes_max)?
        };
        for aborted in transactions.into_iter().flat_map(|index| index.aborted_from(from)) {
            if aborted.first_offset < directions.end {
                directions.aborted.push(*aborted);
            }
            if aborted.last_stable >= directions.end {
                break;
            }
        }
        Ok(directions)
    }

    /// The caller holds the partition's lock. So the image has every upload, and every compaction whose
    /// aborted transactions the partition has forgotten.
    fn in_segments(&self, from: i64, end: i64, bytes_max: usize) -> Directions {
        let image = self.shared.metadata.image();
        let spans = image.segments(self.name.topic_id, self.name.index).map(|held| held.spans_from(from));
        let (mut directions, mut bytes) = (Directions { end, ..Directions::default() }, 0);
        for span in spans.into_iter().flatten().take_while(|span| span.base_offset() < end) {
            if bytes > bytes_max || directions.sources.len() == SOURCES_MAX {
                directions.end = span.base_offset();
                break;
            }
            // Little may be left of a span that begins earlier.
            bytes += if span.base_offset() < from { 0 } else { span.totals().bytes as usize };
            directions.sources.push(match span {
                Span::Range(range) => Source::Segment(*range),
                Span::Page(page) => Source::Page(*page),
            });
        }
        directions
    }

    fn in_slots(
        &self,
        state: &State,
        from: i64,
        end: i64,
        bytes_max: usize,
    ) -> Result<Directions, ReadError> {
        let (mut directions, mut bytes) = (Directions { end, ..Directions::default() }, 0);
        for batch in state.tail.from(from).take_while(|batch| batch.next_offset() <= end) {
            if bytes > bytes_max || directions.sources.len() == SOURCES_MAX {
                directions.end = batch.base_offset();
                break;
            }
            let at = state.wal_sequences.binary_search_by_key(&batch.next_offset(), |(end, _)| *end).ok();
            let slot = at.and_then(|at| {
                self.shared.wal.slot_of(self.shared.config.node_id, state.wal_sequences[at].1)
            });
            let slot = slot.ok_or_else(|| ReadError::Store {
                partition: self.name.clone(),
                offset: batch.base_offset(),
                reason: "the batch's slot in the WAL is unknown".to_owned(),
            })?;
            bytes += batch.size_bytes();
            match directions.sources.last_mut() {
                Some(Source::Slot { id, end }) if *id == slot => *end = batch.next_offset(),
                _ => directions.sources.push(Source::Slot { id: slot, end: batch.next_offset() }),
            }
        }
        Ok(directions)
    }
}

/// Which high watermarks have advanced. Partitions share a fixed number of buckets, so a reader may be woken
/// in vain.
pub(crate) struct Advances {
    count: AtomicU64,
    /// The count after the last advance in each bucket.
    buckets: Vec<AtomicU64>,
}

impl Default for Advances {
    fn default() -> Advances {
        Advances { count: AtomicU64::new(0), buckets: (0..BUCKETS).map(|_| AtomicU64::new(0)).collect() }
    }
}

impl Advances {
    pub fn bucket(topic_id: Uuid, index: i32) -> usize {
        (topic_id.as_u128() as usize).wrapping_add(index as usize) % BUCKETS
    }

    /// Only the WAL's writer calls this.
    pub fn note(&self, topic_id: Uuid, index: i32) {
        let count = self.count() + 1;
        self.buckets[Advances::bucket(topic_id, index)].store(count, Ordering::Release);
        self.count.store(count, Ordering::Release);
    }

    pub fn count(&self) -> u64 {
        self.count.load(Ordering::Acquire)
    }

    /// In ascending order.
    pub fn buckets_after(&self, count: u64) -> Vec<usize> {
        (0..BUCKETS).filter(|bucket| self.buckets[*bucket].load(Ordering::Acquire) > count).collect()
    }
}
