//! Divides a round's ranges among the workers of their partitions.
//!
//! A worker has only a snapshot of the offset maps, in which a later direct write can look like a difference.
//! The service therefore compares a range itself from its first difference on, and also whatever a worker has
//! failed to compare.

pub(super) mod job;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::join_all;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::evidence::WorkerIdentity;
use towpath_wire::client::TopicPartition;

use self::job::{CompareJob, End, JobSetup, Request};
use super::comparison::ComparisonLimits;
use super::metrics::ReadCounts;
use super::numbering::Extent;
use super::reader::PartitionRange;
use super::run::Diff;
use crate::workers::assignment::FamilyWorker;
use crate::workers::{Failure, WorkerId};

/// The service compares a move's tail of up to this size itself, so that no worker can prolong the pause.
const LOCAL_TAIL_BYTES_MAX: u64 = 16 << 20;

/// The ranges of one worker, or of the service.
#[derive(Default)]
struct Share {
    member: Option<Arc<FamilyWorker>>,
    ranges: Vec<PartitionRange>,
    estimated_bytes: u64,
}

/// What a worker has not compared.
#[derive(Default)]
struct Remaining {
    for_service: Vec<PartitionRange>,
    for_whole_maps: Vec<PartitionRange>,
    failed: Option<FailedShare>,
}

pub(super) struct FailedShare {
    pub member: Arc<FamilyWorker>,
    pub ids: Vec<TopicPartition>,
    pub failure: Failure,
}

impl Diff {
    /// Can return early, as `Comparison::compare` does.
    pub(super) async fn compare(
        &self,
        ranges: &[PartitionRange],
        limits: &ComparisonLimits,
    ) -> Result<(), LinkerError> {
        if self.link.mirror.workers.is_empty() {
            return self.compare_locally(ranges, limits).await;
        }
        Box::pin(self.compare_in_shares(ranges, limits)).await
    }

    async fn compare_in_shares(
        &self,
        ranges: &[PartitionRange],
        limits: &ComparisonLimits,
    ) -> Result<(), LinkerError> {
        let shares = self.shares(ranges);
        let sizes: Vec<u64> = shares.iter().map(|share| share.estimated_bytes).collect();
        if self.is_urgent() && sizes.iter().copied().fold(0, u64::saturating_add) <= LOCAL_TAIL_BYTES_MAX {
            return self.compare_locally(ranges, limits).await;
        }
        let mut comparisons = Vec::new();
        for (share, bytes_per_s) in shares.into_iter().zip(divide_bandwidth(limits.bytes_per_s, &sizes)) {
            comparisons
                .push(self.compare_share(share, ComparisonLimits { bytes_per_s, stop: limits.stop.clone() }));
        }
        let mut result = Ok(());
        let mut for_service = Vec::new();
        let mut failed = Vec::new();
        for compared in join_all(comparisons).await {
            match compared {
                Ok(remaining) => {
                    for_service.extend(remaining.for_service);
                    failed.extend(remaining.failed);
                }
                Err(error) => result = Err(error),
            }
        }
        if !for_service.is_empty() && !limits.stop.is_cancelled() {
            self.compare_locally(&for_service, limits).await?;
            self.suspend_workers(failed, limits);
        }
        result
    }

    fn shares(&self, ranges: &[PartitionRange]) -> Vec<Share> {
        let mut shares = BTreeMap::<Option<WorkerId>, Share>::new();
        for range in ranges {
            let member = self.worker_of(&range.id);
            let bytes_per_offset =
                self.partitions.lock().get(&range.id).map_or(0, |it| it.traffic.assumed_bytes_per_offset());
            let bytes = range.to.abs_diff(range.from).saturating_mul(bytes_per_offset);
            let share = shares.entry(member.as_ref().map(|member| member.worker.id)).or_default();
            share.member = member;
            share.ranges.push(range.clone());
            share.estimated_bytes = share.estimated_bytes.saturating_add(bytes);
        }
        shares.into_values().collect()
    }

    async fn compare_share(&self, share: Share, limits: ComparisonLimits) -> Result<Remaining, LinkerError> {
        let Some(member) = &share.member else {
            self.compare_locally(&share.ranges, &limits).await?;
            return Ok(Remaining::default());
        };
        let first = self.compare_on(member, share.ranges, Extent::Range, &limits).await;
        if first.for_whole_maps.is_empty() {
            return Ok(first);
        }
        let mut second = self.compare_on(member, first.for_whole_maps, Extent::Whole, &limits).await;
        second.for_service.extend(first.for_service);
        Ok(second)
    }

    async fn compare_on(
        &self,
        member: &Arc<FamilyWorker>,
        mut ranges: Vec<PartitionRange>,
        extent: Extent,
        limits: &ComparisonLimits,
    ) -> Remaining {
        let requested = ranges.clone();
        let collecting = self.collect_outcomes(member, &mut ranges, extent, limits.bytes_per_s);
        let end = match limits.stop.run_until_cancelled(collecting).await {
            None => return Remaining::default(),
            Some(Ok(end)) => end,
            Some(Err(failure)) => End { failure: Some(failure), ..End::default() },
        };
        if let Some(round_trip) = end.source_round_trip {
            self.comparison.distance.lock().source_round_trip = round_trip;
        }
        let is_stuck = ranges == requested && end.differing.is_empty() && end.uninspected.is_empty();
        let mut remaining = Remaining::default();
        // The next round continues the other ranges of a comparison that has returned early.
        for (index, range) in ranges.into_iter().enumerate().filter(|(_, range)| range.from < range.to) {
            if is_stuck || end.failure.is_some() || end.differing.contains(&index) {
                remaining.for_service.push(range);
            } else if end.uninspected.contains(&range.id) {
                remaining.for_whole_maps.push(range);
            }
        }
        if let Some(failure) = end.failure {
            let ids = remaining.for_service.iter().map(|range| range.id.clone()).collect();
            remaining.failed = Some(FailedShare { member: member.clone(), ids, failure });
        }
        remaining
    }

    /// Records the worker's outcomes as they arrive, and advances the starts of `ranges` past them.
    async fn collect_outcomes(
        &self,
        member: &FamilyWorker,
        ranges: &mut [PartitionRange],
        extent: Extent,
        bytes_per_s: u64,
    ) -> Result<End, Failure> {
        let target_ends = self.target_ends(ranges);
        let numbering = self.comparison.numbering.excerpt(ranges, extent);
        let mut request =
            Some(Request { setup: self.setup(bytes_per_s), ranges: ranges.to_vec(), numbering });
        let worker = identity(member);
        let channel = member.worker.channel();
        let mut counted = ReadCounts::default();
        loop {
            // A move that begins later cancels the round.
            let move_waits = async {
                if !self.is_urgent() {
                    std::future::pending::<()>().await;
                }
            };
            let call = channel.begin(&CompareJob(request.take()));
            let (output, _) = call.wait(move_waits).await?;
            self.metrics.add_reads(counted, output.counts);
            counted = output.counts;
            for (index, outcome) in output.outcomes {
                let offsets = outcome.offsets();
                let range = ranges
                    .get_mut(index)
                    .filter(|range| {
                        range.from == offsets.from && (range.from..=range.to).contains(&offsets.to)
                    })
                    .ok_or_else(|| Failure::bug("an outcome of a comparison does not continue its range"))?;
                range.from = offsets.to;
                self.record_outcome(&range.id, target_ends[index], outcome, Some(&worker));
            }
            if let Some(end) = output.end {
                if end.failure.is_some() {
                    member.worker.count_failure();
                }
                return Ok(end);
            }
        }
    }

    /// Whether a move waits for the diff.
    pub(super) fn is_urgent(&self) -> bool {
        self.urgent.load(Ordering::SeqCst) > 0
    }

    pub(super) fn worker_of(&self, id: &TopicPartition) -> Option<Arc<FamilyWorker>> {
        self.link.mirror.partition(id)?.replicator.worker()
    }

    pub(super) fn setup(&self, bytes_per_s: u64) -> JobSetup {
        JobSetup {
            family: self.link.family().to_owned(),
            opened_ms: self.opened_ms,
            clusters: self.link.mirror.workers.clusters.clone(),
            range_offsets: self.comparison.spec.range_offsets,
            bytes_per_s,
        }
    }

    /// Call this after the service has read the same partitions without an error, which rules out the clusters
    /// as the cause. A cancelled read shows nothing.
    pub(super) fn suspend_workers(&self, failed: Vec<FailedShare>, limits: &ComparisonLimits) {
        if limits.stop.is_cancelled() {
            return;
        }
        let mirror = &self.link.mirror;
        for FailedShare { member, ids, failure } in failed {
            tracing::info!(
                family = self.link.family(),
                worker = member.worker.name,
                error = failure.message,
                "a worker's comparison has failed; the service has repeated it"
            );
            let mirrored = ids.iter().filter_map(|id| mirror.partition(id));
            for broker in BTreeSet::from_iter(mirrored.map(|mirrored| mirrored.source_broker)) {
                mirror.job_failed(&member, Side::Source, broker, failure.clone());
            }
        }
    }
}

pub(super) fn identity(member: &FamilyWorker) -> WorkerIdentity {
    WorkerIdentity { name: member.worker.name.clone(), principal: member.worker.principal.clone() }
}

/// Divides a limit by the sizes of the shares, so that they end together. A tenth is divided equally, because
/// a share whose size was underestimated would delay the round. 0 is no limit.
pub(super) fn divide_bandwidth(bytes_per_s: u64, sizes: &[u64]) -> Vec<u64> {
    if bytes_per_s == 0 {
        return vec![0; sizes.len()];
    }
    let total: u128 = sizes.iter().map(|&size| u128::from(size.max(1))).sum();
    let equally = bytes_per_s / 10;
    let part = |&size: &u64| {
        let by_size = u128::from(bytes_per_s - equally) * u128::from(size.max(1)) / total;
        (by_size as u64 + equally / sizes.len() as u64).max(1)
    };
    sizes.iter().map(part).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shares_together_keep_the_limit_and_none_becomes_unlimited() {
        assert_eq!(divide_bandwidth(1_000, &[300, 100]), [725, 275]);
        assert_eq!(divide_bandwidth(1_000, &[u64::MAX, 0]), [949, 50]);
        assert_eq!(divide_bandwidth(1, &[1, 1]), [1, 1]);
        assert_eq!(divide_bandwidth(0, &[1, 1]), [0, 0]);
    }
}
