//! Reads the partitions of a fetch that are behind the tail from a remote store, all at once and up to a
//! deadline. The collector then takes their batches in the order of the request.

use std::collections::HashMap;
use std::time::Duration;

use futures::future::join_all;

use super::Collector;
use crate::partition::read::PlannedFetch;
use crate::partition::{Isolation, Partition, ReadError, ReadResult};
use crate::storage::{RangeResults, ReadLimits};

/// How long a fetch waits for the store, as Kafka's `remote.fetch.max.wait.ms` (KIP-1018). The client's
/// `max_wait_ms` is about records that do not exist yet, and may be 0 or a minute.
pub(super) const STORE_WAIT: Duration = Duration::from_millis(500);
/// The partitions of a fetch share this number of ranges, since a limit in bytes admits millions of them.
const RANGES_MAX: usize = 32 * 1024;
const PARTITION_RANGES_MIN: usize = 16;
const PARTITION_RANGES_MAX: usize = 256;
/// Each plan may need a page of the index from the store.
pub(super) const PLANS_INFLIGHT: usize = 32;

pub(super) struct CatchUp {
    /// By slot.
    reads: HashMap<usize, (PlannedFetch, RangeResults)>,
    deadline: Duration,
    /// A partition has batches from the store, or the store's error. Until then the deadline does not apply,
    /// so that neither a slow store nor the partitions at the tail can starve those that are behind.
    has_progress: bool,
}

impl Collector<'_> {
    /// Reads for the slots from `first` on. The charge already includes `granted` bytes for that slot.
    pub(super) async fn catch_up(&mut self, first: usize, granted: usize) -> CatchUp {
        let (broker, isolation) = (&self.call.broker, self.limits.isolation);
        let deadline = broker.env.elapsed() + STORE_WAIT;
        let room = self.limits.bytes_max.saturating_sub(self.bytes);
        let reserved = granted + self.reserve(room.saturating_sub(granted));
        let behind = self.slots.iter().enumerate().skip(first).filter_map(|(at, slot)| {
            let partition = slot.partition.as_ref()?;
            partition.needs_remote_store(slot.next, isolation).then_some((at, slot, partition))
        });
        let behind: Vec<_> = behind.collect();
        let count = (RANGES_MAX / behind.len().max(1)).clamp(PARTITION_RANGES_MIN, PARTITION_RANGES_MAX);
        let mut plans = Vec::new();
        let mut bytes = 0;
        for chunk in behind.chunks(PLANS_INFLIGHT).take((RANGES_MAX / count).div_ceil(PLANS_INFLIGHT)) {
            let planned =
                chunk.iter().map(|(_, slot, partition)| partition.plan_fetch(slot.next, isolation, count));
            for ((at, slot, _), plan) in chunk.iter().zip(join_all(planned).await) {
                let room =
                    slot.requested.bytes_max.saturating_sub(slot.bytes).min(reserved.saturating_sub(bytes));
                if room > 0
                    && let Some(mut plan) = plan
                {
                    bytes += plan.choose_reads(room);
                    plans.push((*at, plan));
                }
            }
            if bytes >= reserved || broker.env.elapsed() >= deadline {
                break;
            }
        }
        self.charge.shrink_to(self.held_bytes + bytes.max(granted));
        let reads: Vec<_> = plans.iter().map(|(_, plan)| plan.reads.as_slice()).collect();
        let results = broker.partitions.shared.segments.read_parallel(&reads, deadline).await;
        let reads = plans.into_iter().zip(results).map(|((at, plan), results)| (at, (plan, results)));
        CatchUp { reads: reads.collect(), deadline, has_progress: false }
    }

    /// Charges up to `bytes` more, and returns how many. A quarter of the budget stays free, so that fetches
    /// that wait for an unavailable store do not block those from the tail.
    fn reserve(&mut self, mut bytes: usize) -> usize {
        let free = self.call.broker.config.limits.inflight_fetch_bytes_max / 4;
        let before = self.charge.bytes();
        while bytes > 0 && !self.charge.try_grow(u32::try_from(bytes + free).unwrap_or(u32::MAX)) {
            bytes /= 2;
        }
        self.charge.shrink_to(before + bytes);
        bytes
    }
}

impl CatchUp {
    /// The batches of slot `at`. `None` leaves the partition to a later fetch.
    pub(super) async fn take(
        &mut self,
        at: usize,
        partition: &Partition,
        from: i64,
        limits: ReadLimits,
        isolation: Isolation,
        now: Duration,
    ) -> Option<Result<ReadResult, ReadError>> {
        let planned = self.reads.remove(&at);
        let may_read = !self.has_progress || (planned.is_some() && now < self.deadline);
        let read = match planned.and_then(|(plan, results)| partition.finish_fetch(&plan, results, limits)) {
            Some(read) => read,
            None if may_read => partition.fetch(from, limits, isolation).await,
            None => return None,
        };
        self.has_progress |= match &read {
            Ok(read) => read.size_bytes() > 0,
            Err(error) => matches!(error, ReadError::Store { .. }),
        };
        Some(read)
    }
}
