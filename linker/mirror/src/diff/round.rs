//! One round of the running diff: compares the records that both clusters currently have, in small ranges.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use towpath_api::Bottleneck;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::diff::{OffsetRange, PartitionProgress};
use towpath_plans::evidence::{PseudonymKind, WorkerIdentity};
use towpath_plans::model::RecordContents;
use towpath_wire::client::{DISTANT_ROUND_TRIP, TopicPartition};
use uuid::Uuid;

use super::allowance::{Allowance, Candidate};
use super::bandwidth::{self, Limit};
use super::comparison::{Compared, ComparisonLimits, Found};
use super::reader::PartitionRange;
use super::run::{Diff, ROUND_INTERVAL};
use super::state::{Checkpoint, Partition, SampleOptions};
use super::tally::Tally;
use super::topics;
use crate::failover::partition_of;
use crate::maps::{Both, SharedOffsetMapping};
use crate::partition::replicator::Positions;

/// The limit on attempts to compare a tail. An attempt ends early if a prefix expires or many ranges differ.
const TAIL_ATTEMPTS_MAX: usize = 1_000;
/// How long a paused group waits for the comparison of the tail's direct writes. The running diff compares
/// the rest.
const UNMAPPED_TAIL_MAX: Duration = Duration::from_millis(250);
/// A round that reaches this fraction of its bandwidth counts as limited by it.
const AT_LIMIT: f64 = 0.7;

/// While this guard exists, rounds yield `Diff::comparing` to a caller that must not wait long.
pub(super) struct UrgentGuard<'a>(&'a AtomicUsize);

impl<'a> UrgentGuard<'a> {
    pub(super) fn begin(waiting: &'a AtomicUsize) -> UrgentGuard<'a> {
        waiting.fetch_add(1, Ordering::SeqCst);
        UrgentGuard(waiting)
    }
}

impl Drop for UrgentGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

/// What decided how long a round has compared.
#[derive(Clone, Copy)]
struct RoundTiming {
    took: Duration,
    /// Whether the budget has shortened the round.
    is_deferred: bool,
    is_at_limit: bool,
    round_trip: Duration,
}

impl RoundTiming {
    fn bottleneck(self) -> Bottleneck {
        // The budget grants the next round's bytes meanwhile. If it is the limit, rounds become short.
        if self.is_deferred && self.took < 2 * ROUND_INTERVAL {
            Bottleneck::Budget
        } else if self.is_at_limit {
            Bottleneck::DiffBandwidth
        } else if self.round_trip >= DISTANT_ROUND_TRIP {
            Bottleneck::SourceOrNetwork
        } else {
            Bottleneck::Diff
        }
    }
}

impl Diff {
    /// Compares the records that both sides have, in the partitions of `only` or in all. Returns whether more
    /// work remains.
    pub(super) async fn round(
        &self,
        only: Option<&BTreeMap<TopicPartition, i64>>,
        stop: &CancellationToken,
    ) -> Result<bool, LinkerError> {
        let comparing = self.comparing.lock().await;
        let comparable = self.comparable_partitions(only);
        let cancel_round = stop.child_token();
        *self.current_round.lock() = cancel_round.clone();
        if self.is_urgent() {
            return Ok(true);
        }
        self.load_partitions(&comparable).await?;
        let began_ms = self.link.env.now_ms();
        let began = self.link.env.elapsed();
        let brokers =
            BTreeSet::from_iter(self.link.mirror.partitions().iter().map(|mirrored| mirrored.source_broker));
        let limit = Limit::of(&self.link.plan, brokers.len());
        let limits = ComparisonLimits {
            bytes_per_s: self.bytes_per_s(&comparable, limit),
            stop: cancel_round.clone(),
        };
        let (mut partition_ranges, is_complete) = self.partition_ranges(&comparable, limit);
        if !partition_ranges.is_empty() {
            self.has_records.notify_one();
        }
        let is_deferred = self.fit_into_budget(&mut partition_ranges);
        if !partition_ranges.is_empty() {
            let compared = self.compare(&partition_ranges, &limits).await;
            let bytes = self.spend(&partition_ranges);
            let took = self.link.env.elapsed() - began;
            let timing = RoundTiming {
                took,
                is_deferred,
                is_at_limit: bytes as f64 > AT_LIMIT * limits.bytes_per_s as f64 * took.as_secs_f64(),
                round_trip: self.comparison.distance.lock().source_round_trip,
            };
            self.delays.lock().add(timing.bottleneck(), took);
            self.save()?;
            compared?;
        }
        self.mark_reached(&comparable, began_ms);
        let has_more = self.compare_unmapped(comparable.into_keys().collect(), &limits).await;
        self.save()?;
        drop(comparing);
        if is_deferred {
            let env = &self.link.env;
            let wait = (began + ROUND_INTERVAL).saturating_sub(env.elapsed());
            stop.run_until_cancelled(env.sleep(wait)).await;
            self.delays.lock().add(Bottleneck::Budget, wait);
        }
        Ok(has_more? || !is_complete || is_deferred || cancel_round.is_cancelled())
    }

    /// Shortens the ranges to what the source brokers' budgets have granted. Returns whether anything is
    /// deferred.
    fn fit_into_budget(&self, ranges: &mut Vec<PartitionRange>) -> bool {
        let mirror = &self.link.mirror;
        let width = i64::try_from(self.link.plan.diff.range_offsets).unwrap_or(i64::MAX).max(1);
        let partitions = self.partitions.lock();
        let mut allowances = self.allowances.lock();
        // A broker without candidates is included, so that its reservation is cancelled.
        let mut by_broker = BTreeMap::from_iter(allowances.keys().map(|broker| (*broker, Vec::new())));
        for range in ranges.iter_mut() {
            if let (Some(mirrored), Some(partition)) =
                (mirror.partition(&range.id), partitions.get(&range.id))
            {
                let positions = mirrored.replicator.positions_as_source();
                let unmirrored_offsets = (positions.source_high_watermark - end(&positions)).max(0);
                let candidate = Candidate { range, traffic: &partition.traffic, unmirrored_offsets };
                by_broker.entry(mirrored.source_broker).or_default().push(candidate);
            }
        }
        let mut is_deferred = false;
        for (broker, candidates) in by_broker {
            let allowance = allowances
                .entry(broker)
                .or_insert_with(|| Allowance::new(mirror.fetch_limits.share.account(broker)));
            is_deferred |= allowance.shorten(candidates, width);
        }
        ranges.retain(|range| range.from < range.to);
        is_deferred
    }

    /// Deducts the compared backlog from the allowances. Returns the estimated size of all that was compared
    /// of these ranges.
    fn spend(&self, ranges: &[PartitionRange]) -> u64 {
        let mut partitions = self.partitions.lock();
        let mut allowances = self.allowances.lock();
        let mut bytes = 0_u64;
        for range in ranges {
            let Some(Partition { checkpoint, traffic, .. }) = partitions.get_mut(&range.id) else { continue };
            if let Some(mirrored) = self.link.mirror.partition(&range.id)
                && let Some(allowance) = allowances.get_mut(&mirrored.source_broker)
            {
                allowance.spend(traffic.take_backlog_bytes());
            }
            let offsets = checkpoint.progress.through.abs_diff(range.from);
            bytes = bytes.saturating_add(offsets.saturating_mul(traffic.assumed_bytes_per_offset()));
        }
        bytes
    }

    /// Compares the tail up to `ends`, under the lock.
    pub(super) async fn compare_tail(&self, ends: &BTreeMap<TopicPartition, i64>) -> Result<(), LinkerError> {
        let _comparing = self.comparing.lock().await;
        self.load_partitions(&self.comparable_partitions(Some(ends))).await?;
        let limits = ComparisonLimits { bytes_per_s: 0, stop: CancellationToken::new() };
        for _ in 0..TAIL_ATTEMPTS_MAX {
            let tail = self.tail(ends);
            if tail.is_empty() {
                let _stop_readers = limits.stop.clone().drop_guard();
                let unmapped = self.compare_unmapped(ends.keys().cloned().collect(), &limits);
                if let Ok(compared) = tokio::time::timeout(UNMAPPED_TAIL_MAX, unmapped).await {
                    compared?;
                }
                return self.save();
            }
            if let Some(unknown) = tail.iter().find(|partition_range| !self.is_loaded(&partition_range.id)) {
                return Err(LinkerError::refused(
                    format!("{} is not mirrored, or none of its records has been mirrored yet", unknown.id),
                    format!("check `towpath status {}`", self.link.family()),
                ));
            }
            self.compare(&tail, &limits).await?;
            if self.tail(ends) == tail {
                break;
            }
        }
        let at = self
            .tail(ends)
            .first()
            .map(|partition_range| format!("{} at offset {}", partition_range.id, partition_range.from));
        Err(LinkerError::Answer {
            side: Side::Target,
            problem: format!("the comparison makes no progress: {}", at.unwrap_or_default()),
            fix: "check that retention is not deleting these records on either cluster, then retry".into(),
        })
    }

    /// What is left to compare up to `ends`.
    pub(super) fn tail(&self, ends: &BTreeMap<TopicPartition, i64>) -> Vec<PartitionRange> {
        let partitions = self.partitions.lock();
        let partition_range = |(id, end): (&TopicPartition, &i64)| {
            let from = partitions.get(id).map_or(0, |partition| partition.checkpoint.progress.through);
            (from < *end).then(|| PartitionRange { id: id.clone(), from, to: *end })
        };
        ends.iter().filter_map(partition_range).collect()
    }

    /// What is left to compare up to `ends`, and empty partitions that are not loaded yet.
    pub(super) fn uncompared_ranges(&self, ends: &BTreeMap<TopicPartition, i64>) -> Vec<PartitionRange> {
        let mut uncompared = self.tail(ends);
        let unknown = ends.iter().filter(|(id, end)| **end == 0 && !self.is_loaded(id));
        uncompared.extend(unknown.map(|(id, _)| PartitionRange { id: id.clone(), from: 0, to: 0 }));
        uncompared
    }

    /// The number of differences found so far. Unlike [`Diff::report`], it includes those from before a restart
    /// even if no round has begun yet.
    ///
    /// # Errors
    /// The target does not respond.
    pub async fn known_differences(&self) -> Result<u64, LinkerError> {
        let comparable = self.comparable_partitions(None);
        if !comparable.keys().all(|id| self.is_loaded(id)) {
            let _comparing = self.comparing.lock().await;
            self.load_partitions(&comparable).await?;
        }
        Ok(self.report().differences)
    }

    /// Whether every mirrored partition is loaded.
    pub(super) fn has_loaded_all(&self) -> bool {
        self.partitions.lock().len() >= self.link.mirror.partitions().len()
    }

    fn is_loaded(&self, id: &TopicPartition) -> bool {
        self.partitions.lock().contains_key(id)
    }

    /// Mirror positions of the partitions that can be compared.
    fn comparable_partitions(
        &self,
        only: Option<&BTreeMap<TopicPartition, i64>>,
    ) -> BTreeMap<TopicPartition, (Uuid, Positions)> {
        let mirrored = self.link.mirror.partitions().into_iter();
        let comparable = mirrored.filter_map(|mirrored| {
            let replicator = &mirrored.replicator;
            let positions = replicator.positions_as_source();
            // The origin's offsets are unknown until its first response. The start of the comparison is
            // unknown until the mirror has copied a record, unless the partition is empty.
            let known =
                positions.origin_answered_ms > 0 && (positions.copy().end > 0 || positions.origin().end == 0);
            let wanted = only.is_none_or(|only| only.contains_key(&replicator.id));
            (known && wanted).then(|| (replicator.id.clone(), (replicator.source_topic_id(), positions)))
        });
        comparable.collect()
    }

    /// Loads partitions that were not seen before: from the cache, or from the beginning.
    async fn load_partitions(
        &self,
        comparable: &BTreeMap<TopicPartition, (Uuid, Positions)>,
    ) -> Result<(), LinkerError> {
        let new: Vec<&TopicPartition> = comparable.keys().filter(|id| !self.is_loaded(id)).collect();
        if new.is_empty() {
            return Ok(());
        }
        let topics: BTreeSet<&str> = new.iter().map(|id| id.topic.as_str()).collect();
        let topics: Vec<&str> = topics.into_iter().collect();
        let target = self.link.target.client.metadata(&topics).await;
        let target = target.map_err(LinkerError::cluster(Side::Target, "look up mirror topics"))?;
        // One topic that cannot be described must not stop the others. The configs are read again before a
        // record counts as missing.
        let settings = topics::settings(&self.comparison.spec, &topics).await.unwrap_or_default();
        for id in new {
            let Some(topic) = target.topics.get(&id.topic) else { continue };
            let Some(checkpoint) = self.load_checkpoint(id, (comparable[id].0, topic.topic_id))? else {
                continue;
            };
            let settings = settings.get(&id.topic).copied().unwrap_or_default();
            self.partitions.lock().entry(id.clone()).or_insert_with(|| Partition::new(checkpoint, settings));
        }
        Ok(())
    }

    /// `None` if the partition is no longer mirrored.
    fn load_checkpoint(
        &self,
        id: &TopicPartition,
        topic_ids: (Uuid, Uuid),
    ) -> Result<Option<Checkpoint>, LinkerError> {
        let cached: Option<Checkpoint<Option<Tally>>> =
            self.cache.note(&Checkpoint::key(self.link.family(), id))?;
        // The source may have given the topic an id since.
        let cached = cached
            .filter(|checkpoint| [topic_ids, (Uuid::nil(), topic_ids.1)].contains(&checkpoint.topic_ids));
        let cached = cached.filter(|checkpoint| !self.precedes_failover(id, &checkpoint.progress));
        let Some(mirrored) = self.link.mirror.partition(id) else { return Ok(None) };
        let positions = mirrored.replicator.positions();
        let mapping = mirrored.replicator.mapping().map(|mapping| mapping.lock());
        if let Some(checkpoint) = cached.and_then(|checkpoint| checkpoint.upgraded(mapping.as_deref())) {
            return Ok(Some(Checkpoint { topic_ids, ..checkpoint }));
        }
        // The offsets before the plan's start have not expired. The evidence lists them separately.
        let source = positions.source_log_start.max(mirrored.replicator.start);
        // The target's offsets before the map belong to a topic that the source has deleted.
        let target = positions.target_log_start.max(mapping.as_ref().map_or(0, |it| it.start().target));
        let log_start = Both { source, target };
        let tally = Tally::new(log_start, mapping.as_deref());
        Ok(Some(Checkpoint::new(id, topic_ids, tally, self.link.plan.diff.samples_max)))
    }

    /// Whether the progress includes an open transaction, whose records a failover has since moved into the tail.
    fn precedes_failover(&self, id: &TopicPartition, progress: &PartitionProgress) -> bool {
        self.link.journal.with(|recorded| {
            let family = recorded.families.get(self.link.family());
            let Some(failover) = family.and_then(|family| family.failover.as_ref()) else { return false };
            let mut interrupted = failover.boundaries.iter().filter(|it| it.stable_offset < it.target_offset);
            failover.switched_ms.is_some_and(|switched_ms| progress.at_ms <= switched_ms)
                && interrupted.any(|it| partition_of(it) == *id && it.stable_offset < progress.through)
        })
    }

    pub(super) fn mapping(&self, id: &TopicPartition) -> Option<SharedOffsetMapping> {
        self.link.mirror.partition(id)?.replicator.mapping().cloned()
    }

    /// Measures the write rates, and returns the bandwidth of this round.
    fn bytes_per_s(&self, comparable: &BTreeMap<TopicPartition, (Uuid, Positions)>, limit: Limit) -> u64 {
        let now = self.link.env.elapsed();
        let mut partitions = self.partitions.lock();
        for (id, (_, positions)) in comparable {
            if let Some(partition) = partitions.get_mut(id) {
                partition.traffic.observe_end(positions.origin().end, now);
            }
        }
        let traffic = comparable.keys().filter_map(|id| Some(&partitions.get(id)?.traffic));
        bandwidth::bytes_per_s(limit, traffic)
    }

    /// What to compare in this round, and whether that is everything.
    fn partition_ranges(
        &self,
        comparable: &BTreeMap<TopicPartition, (Uuid, Positions)>,
        limit: Limit,
    ) -> (Vec<PartitionRange>, bool) {
        let now_ms = self.link.env.now_ms();
        let options = &self.link.plan.diff;
        let is_produced = self.link.mirror.produces();
        let mut partitions = self.partitions.lock();
        let (mut partition_ranges, mut is_complete) = (Vec::new(), true);
        let lagging = comparable.iter().filter(|(id, (_, positions))| {
            partitions.get(id).is_some_and(|partition| partition.checkpoint.progress.through < end(positions))
        });
        let lagging = lagging.count();
        for (id, (_, positions)) in comparable {
            let Some(partition) = partitions.get_mut(id) else { continue };
            let mut start = positions.source_log_start.max(positions.target_log_start);
            if is_produced {
                // Only the offset map shows which of the deleted offsets have a counterpart.
                start = start.min(end(positions));
            }
            let through = partition.checkpoint.progress.through;
            if through < start {
                let expired = OffsetRange { from: through, to: start };
                tracing::info!(partition = %id, from = through, to = start, "records expired before they were compared");
                let mapping = self.mapping(id);
                partition.expire(expired, mapping.as_ref().map(|mapping| mapping.lock()).as_deref(), now_ms);
            }
            let from = partition.checkpoint.progress.through;
            if from >= end(positions) {
                continue;
            }
            // The first round compares one range. Later rounds compare as many as fit the partition's share
            // of the bandwidth.
            let offsets = partition.traffic.offsets_per_round(limit, lagging);
            let ranges = (offsets / options.range_offsets).max(1);
            let width = i64::try_from(options.range_offsets).unwrap_or(i64::MAX).max(1);
            let cut = (from.div_euclid(width) + 1)
                .saturating_add(i64::try_from(ranges).unwrap_or(i64::MAX) - 1)
                .saturating_mul(width);
            let to = end(positions).min(cut);
            is_complete &= to == end(positions);
            partition_ranges.push(PartitionRange { id: id.clone(), from, to });
        }
        (partition_ranges, is_complete)
    }

    pub(super) async fn compare_locally(
        &self,
        ranges: &[PartitionRange],
        limits: &ComparisonLimits,
    ) -> Result<(), LinkerError> {
        let target_ends = self.target_ends(ranges);
        let mut report = |index: usize, compared: Compared| {
            self.record_outcome(&ranges[index].id, target_ends[index], compared, None);
        };
        self.comparison.compare(ranges, limits, &mut report).await
    }

    /// Call this before the read, because the map can only extend what the target's reader covers.
    pub(super) fn target_ends(&self, ranges: &[PartitionRange]) -> Vec<i64> {
        ranges.iter().map(|range| self.comparison.numbering.of(&range.id).on_target(range.to)).collect()
    }

    pub(super) fn record_outcome(
        &self,
        id: &TopicPartition,
        target_end: i64,
        compared: Compared,
        worker: Option<&WorkerIdentity>,
    ) {
        if let Compared::Range { found, .. } = &compared {
            self.log_differences(id, found);
        }
        let mapping = self.mapping(id);
        let mut partitions = self.partitions.lock();
        let Some(partition) = partitions.get_mut(id) else { return };
        let mapping = mapping.as_ref().map(|mapping| mapping.lock());
        if let (Some(mapping), Compared::Range { source, has_unmapped: false, .. }) = (&mapping, &compared) {
            let [from, to] = [source.from, source.to]
                .map(|offset| mapping.next_counterpart(Side::Source, offset).min(target_end));
            partition.unmapped.note_vacant(Side::Source, source.from..source.to);
            partition.unmapped.note_vacant(Side::Target, from..to);
        }
        if let Some(worker) = worker {
            partition.note_worker(worker, Some(compared.offsets().to));
        }
        self.with_sample_options(|sample_options| {
            partition.take(compared, mapping.as_deref(), sample_options, self.link.env.now_ms())
        });
    }

    pub(super) fn with_sample_options(&self, with: impl FnOnce(&SampleOptions<'_>)) {
        let key_name = |key: &[u8]| self.link.ledger.pseudonym(PseudonymKind::Key, key);
        let contents = self.link.plan.evidence.contents == RecordContents::Samples;
        with(&SampleOptions { key_name: &key_name, contents });
    }

    pub(super) fn log_differences(&self, id: &TopicPartition, found: &[Found]) {
        if let Some(Found { difference: first, .. }) = found.first() {
            let fix = format!(
                "run `towpath diff {}`, and check the listed records on the source",
                self.link.family()
            );
            tracing::warn!(partition = %id, differences = found.len(), %first, fix, "source and target differ");
        }
    }

    /// Records which partitions are compared up to an end offset that the source had at a known time.
    fn mark_reached(&self, comparable: &BTreeMap<TopicPartition, (Uuid, Positions)>, began_ms: i64) {
        let mut partitions = self.partitions.lock();
        for (id, (_, positions)) in comparable {
            if let Some(partition) = partitions.get_mut(id) {
                partition.set_goal(positions.origin().end, began_ms);
            }
        }
    }

    /// Writes what changed into the cache.
    pub(super) fn save(&self) -> Result<(), LinkerError> {
        for (id, partition) in self.partitions.lock().iter_mut().filter(|(_, partition)| partition.changed) {
            self.cache.set_note(&Checkpoint::key(self.link.family(), id), &partition.checkpoint)?;
            partition.changed = false;
            if !partition.checkpoint.unwritten.is_empty() {
                self.has_unwritten.notify_one();
            }
        }
        Ok(())
    }
}

/// The offset up to which both sides can be compared.
fn end(positions: &Positions) -> i64 {
    positions.target_log_end.min(positions.source_high_watermark)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_round_is_not_attributed_to_the_budget() {
        let distant = RoundTiming {
            took: Duration::from_secs(8),
            is_deferred: true,
            is_at_limit: false,
            round_trip: Duration::from_millis(80),
        };
        assert_eq!(distant.bottleneck(), Bottleneck::SourceOrNetwork);
        assert_eq!(RoundTiming { round_trip: Duration::ZERO, ..distant }.bottleneck(), Bottleneck::Diff);
        assert_eq!(RoundTiming { took: ROUND_INTERVAL, ..distant }.bottleneck(), Bottleneck::Budget);
    }

    #[tokio::test]
    async fn a_caller_that_gives_up_waiting_for_the_lock_is_not_urgent() {
        let (waiting, comparing) = (AtomicUsize::new(0), tokio::sync::Mutex::new(()));
        let _taken = comparing.lock().await;
        let mut closing = Box::pin(async {
            let _urgent = UrgentGuard::begin(&waiting);
            let _comparing = comparing.lock().await;
        });
        assert!(futures::poll!(&mut closing).is_pending());
        assert_eq!(waiting.load(Ordering::SeqCst), 1);
        drop(closing);
        assert_eq!(waiting.load(Ordering::SeqCst), 0);
    }
}
