//! Follows an owner's directions: reads its batches from WAL slots and segments.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use futures::{StreamExt, stream};
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use towpath_wire::batch::{Batch, views};
use uuid::Uuid;

use crate::metadata::SegmentRange;
use crate::partition::directions::{Directions, Source};
use crate::partition::read::aborted_among;
use crate::partition::transactions::TransactionIndex;
use crate::partition::{PartitionContext, ReadResult, WalEntry};
use crate::storage::{ReadLimits, SegmentError, SlotId};

const CACHED_SLOTS_MAX: usize = 4_096;
/// Slots that one read requests at a time.
const SLOTS_IN_FLIGHT: usize = 4;

/// The batches of one slot, by topic ID and partition.
type SlotBatches = HashMap<(Uuid, i32), Vec<Batch>>;

/// Caches the latest slots, so that all consumers of a zone cost one GET per slot.
#[derive(Default)]
pub(crate) struct Reader(Mutex<Cache>);

#[derive(Default)]
struct Cache {
    slots: HashMap<SlotId, Cached>,
    oldest_first: VecDeque<SlotId>,
    bytes: usize,
}

#[derive(Default)]
struct Cached {
    batches: Arc<OnceCell<Arc<SlotBatches>>>,
    bytes: usize,
}

/// The result of following directions.
#[derive(Default)]
pub(crate) struct Followed {
    /// Without the log's bounds.
    pub read: ReadResult,
    /// A batch before the end of the directions did not fit.
    pub is_limited: bool,
}

impl Reader {
    pub async fn follow(
        &self,
        storage: &PartitionContext,
        partition: (Uuid, i32),
        from: i64,
        directions: Directions,
        mut limits: ReadLimits,
    ) -> Result<Followed, SegmentError> {
        let (mut ranges, mut slots) = (Vec::<SegmentRange>::new(), Vec::new());
        for &source in &directions.sources {
            match source {
                Source::Segment(range) => ranges.push(range),
                Source::Page(page) => {
                    ranges.extend(directions.ranges_of(&storage.segments, &page, from).await?)
                }
                Source::Slot { id, end } => {
                    slots.push(async move { (id, end, self.slot(storage, id).await) })
                }
            }
        }
        let Followed { mut read, mut is_limited } = Followed::default();
        for range in &ranges {
            let found = storage.segments.read(range, from, directions.end, limits).await?;
            found.batches.iter().for_each(|bytes| spend(&mut limits, bytes.len()));
            read.batches.extend(found.batches);
            if found.limited {
                // A read that must return a batch and has none has reached the end of the directions.
                is_limited = !limits.at_least_one;
                break;
            }
        }
        if let Some(last) = read.batches.last().and_then(|bytes| views(bytes).filter_map(Result::ok).last()) {
            let next = last.next_offset();
            let ahead = &ranges[ranges.partition_point(|range| range.last_offset < next)..];
            storage.segments.prefetch(partition, from, next, ahead);
        }
        let mut slots = stream::iter(slots).buffered(SLOTS_IN_FLIGHT);
        while !is_limited && let Some((id, end, slot)) = slots.next().await {
            let slot = slot?;
            let batches = slot.get(&partition).map_or(&[][..], Vec::as_slice);
            let last = batches.iter().position(|batch| batch.next_offset() == end);
            let last =
                last.ok_or_else(|| damaged(id, format!("it has no batch that ends at offset {end}")))?;
            for batch in batches[..=last].iter().filter(|batch| batch.next_offset() > from) {
                is_limited = batch.size_bytes() > limits.bytes_max && !limits.at_least_one;
                if is_limited {
                    break;
                }
                spend(&mut limits, batch.size_bytes());
                read.batches.push(batch.bytes().clone());
            }
        }
        read.aborted =
            aborted_among(&TransactionIndex::restore(Vec::new(), directions.aborted), from, &read.batches);
        Ok(Followed { read, is_limited })
    }

    async fn slot(&self, storage: &PartitionContext, id: SlotId) -> Result<Arc<SlotBatches>, SegmentError> {
        let bytes_max = storage.config.tail_cache_bytes_max;
        let cell = self.0.lock().charge(id, 0, bytes_max);
        let load = || async {
            let wal_store = storage.metadata.image().wal_store(id.node_id).map(str::to_owned);
            let object = match wal_store {
                Some(url) => storage.stores.slot(&url, id.path().as_ref()).await?,
                None => storage.segments.get(id.path().as_ref()).await?,
            };
            let mut batches = SlotBatches::new();
            for record in id.records(&object).map_err(|reason| damaged(id, reason))? {
                if let Some((partition, WalEntry::Batch)) = WalEntry::decode(&record.head) {
                    batches
                        .entry(partition)
                        .or_default()
                        .push(Batch::new(record.body).map_err(|error| damaged(id, error))?);
                }
            }
            self.0.lock().charge(id, object.len(), bytes_max);
            Ok(Arc::new(batches))
        };
        cell.get_or_try_init(load).await.cloned()
    }
}

impl Cache {
    /// Adds `bytes` to a slot's entry, which it creates if necessary, and evicts the oldest entries.
    fn charge(&mut self, id: SlotId, bytes: usize, bytes_max: usize) -> Arc<OnceCell<Arc<SlotBatches>>> {
        let cached = self.slots.entry(id).or_insert_with(|| {
            self.oldest_first.push_back(id);
            Cached::default()
        });
        cached.bytes += bytes;
        self.bytes += bytes;
        let cell = cached.batches.clone();
        while (self.bytes > bytes_max || self.slots.len() > CACHED_SLOTS_MAX)
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.bytes -= self.slots.remove(&oldest).map_or(0, |cached| cached.bytes);
        }
        cell
    }
}

fn spend(limits: &mut ReadLimits, bytes: usize) {
    *limits = ReadLimits { bytes_max: limits.bytes_max.saturating_sub(bytes), at_least_one: false };
}

fn damaged(id: SlotId, reason: impl ToString) -> SegmentError {
    SegmentError::Damaged { object: id.path().to_string(), reason: reason.to_string() }
}
