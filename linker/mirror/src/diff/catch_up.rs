//! Measures a family's backlog, from the source's end offsets to the diff, for its status and for its rank in
//! the budget.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use towpath_api::CatchUp;
use towpath_linker_base::error::Side;
use towpath_plans::transition::GroupState;
use towpath_wire::client::TopicPartition;

use super::bandwidth::Traffic;
use super::run::Diff;
use crate::limits::budget::delays::Delays;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
const SAMPLES_MAX: usize = 30;
/// A reader has a backlog if it needs longer than this to reach an end offset.
const LAG_THRESHOLD: Duration = Duration::from_secs(3);

/// One partition at one time, in the source's offsets.
struct PartitionOffsets {
    id: TopicPartition,
    end: i64,
    mirrored_to: i64,
    compared_to: i64,
    bytes_per_offset: u64,
}

/// How one reader follows the end of one partition.
#[derive(Clone, Copy)]
struct ReaderProgress {
    goal: i64,
    since: Duration,
    is_behind: bool,
}

impl ReaderProgress {
    fn advance(&mut self, offset: i64, end: i64, now: Duration) {
        let is_late = now.saturating_sub(self.since) > LAG_THRESHOLD && offset < end;
        if offset >= self.goal.min(end) {
            *self = ReaderProgress { goal: end, since: now, is_behind: is_late };
        } else {
            self.is_behind |= is_late;
        }
    }
}

struct PartitionBacklog {
    uncompared_offsets: i64,
    mirror: ReaderProgress,
    diff: ReaderProgress,
}

/// What happened between two observations.
struct Sample {
    began: Duration,
    /// Negative if the backlog has grown.
    shrunk_bytes: f64,
    mirror: Delays,
    diff: Delays,
}

#[derive(Default)]
struct Estimator {
    partitions: HashMap<TopicPartition, PartitionBacklog>,
    samples: VecDeque<Sample>,
    observed_at: Option<Duration>,
    backlog_bytes: u64,
}

impl Estimator {
    /// Returns `None` unless the family has a backlog.
    fn observe(
        &mut self,
        partitions: Vec<PartitionOffsets>,
        mirror: Delays,
        diff: Delays,
        now: Duration,
    ) -> Option<CatchUp> {
        let mut sample =
            Sample { began: self.observed_at.replace(now).unwrap_or(now), shrunk_bytes: 0.0, mirror, diff };
        let (mut is_mirror_behind, mut is_behind) = (false, false);
        let mut backlog_bytes = 0.0;
        for PartitionOffsets { id, end, mirrored_to, compared_to, bytes_per_offset } in partitions {
            let uncompared_offsets = (end - compared_to).max(0);
            let first = ReaderProgress { goal: end, since: now, is_behind: false };
            let tracked = self.partitions.entry(id).or_insert(PartitionBacklog {
                uncompared_offsets,
                mirror: first,
                diff: first,
            });
            // The difference is taken in offsets, so that a new estimate of their size does not look like
            // progress.
            sample.shrunk_bytes +=
                (tracked.uncompared_offsets - uncompared_offsets) as f64 * bytes_per_offset as f64;
            backlog_bytes += uncompared_offsets as f64 * bytes_per_offset as f64;
            tracked.uncompared_offsets = uncompared_offsets;
            tracked.mirror.advance(mirrored_to, end, now);
            tracked.diff.advance(compared_to, end, now);
            is_mirror_behind |= tracked.mirror.is_behind;
            is_behind |= tracked.diff.is_behind;
        }
        self.backlog_bytes = backlog_bytes as u64;
        if !is_behind {
            self.samples.clear();
        } else if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
        if !is_behind {
            return None;
        }
        let shrunk_bytes: f64 = self.samples.iter().map(|sample| sample.shrunk_bytes).sum();
        let seconds = now.saturating_sub(self.samples.front()?.began).as_secs_f64();
        let delays =
            self.samples.iter().map(|sample| if is_mirror_behind { &sample.mirror } else { &sample.diff });
        Some(CatchUp {
            backlog_bytes: self.backlog_bytes,
            eta_ms: (shrunk_bytes > 0.0)
                .then(|| ((seconds * backlog_bytes / shrunk_bytes).ceil() * 1e3) as u64),
            limited_by: Delays::bottleneck(delays),
        })
    }
}

impl Diff {
    /// `None` unless a running mirror or its diff has a backlog.
    pub fn catch_up(&self) -> Option<CatchUp> {
        self.catch_up.lock().clone()
    }

    /// Never returns.
    pub(super) async fn measure_backlog(&self) {
        let (env, mirror) = (&self.link.env, &self.link.mirror);
        let mut estimator = Estimator::default();
        loop {
            env.sleep(SAMPLE_INTERVAL).await;
            if mirror.is_idle() {
                estimator = Estimator::default();
            }
            let mirror_delays = std::mem::take(&mut *mirror.fetch_limits.delays.lock());
            let diff_delays = std::mem::take(&mut *self.delays.lock());
            let catch_up = estimator.observe(self.backlogs(), mirror_delays, diff_delays, env.elapsed());
            if estimator.backlog_bytes > 0 {
                mirror.fetch_limits.share.set_rank(self.is_moving(), estimator.backlog_bytes);
            }
            *self.catch_up.lock() = catch_up;
            if estimator.backlog_bytes == 0 && mirror.schedule.is_resting() {
                tokio::select! {
                    biased;
                    () = mirror.schedule.awake() => {}
                    () = self.has_records.notified() => {}
                }
                // The time of the rest would count as the age of the next backlog.
                estimator = Estimator::default();
            }
        }
    }

    /// The partitions that can make progress.
    fn backlogs(&self) -> Vec<PartitionOffsets> {
        let mut observed = Vec::new();
        for mirrored in self.link.mirror.partitions() {
            let replicator = &mirrored.replicator;
            let positions = replicator.positions();
            let is_unknown = positions.origin_answered_ms == 0 && positions.lag_messages() == 0;
            if is_unknown || replicator.halted().is_some() {
                continue;
            }
            let mirrored_to = positions.mirrored_to(Side::Source).max(positions.source_log_start);
            let partitions = self.partitions.lock();
            let partition = partitions.get(&replicator.id);
            let compared_to =
                partition.map_or(mirrored_to, |partition| partition.checkpoint.progress.through);
            observed.push(PartitionOffsets {
                id: replicator.id.clone(),
                end: positions.source_high_watermark,
                mirrored_to,
                compared_to: compared_to.max(positions.source_log_start),
                bytes_per_offset: partition
                    .and_then(|partition| partition.traffic.bytes_per_offset())
                    .unwrap_or(0),
            });
        }
        // A partition of which nothing is compared yet counts with the average of the others.
        let known = observed.iter().map(|partition| partition.bytes_per_offset).filter(|bytes| *bytes > 0);
        let average = known.clone().sum::<u64>().checked_div(known.count() as u64);
        for partition in observed.iter_mut().filter(|partition| partition.bytes_per_offset == 0) {
            partition.bytes_per_offset = average.unwrap_or(Traffic::BYTES_PER_OFFSET_ASSUMED);
        }
        observed
    }

    /// Whether a move of the family is armed, or a group or the producers have moved.
    fn is_moving(&self) -> bool {
        let family = self.link.family();
        self.link.journal.with(|recorded| {
            let has_moved = recorded.families.get(family).is_some_and(|record| {
                let has_left = |state| !matches!(state, GroupState::OnSource | GroupState::Cancelled);
                record.producers.is_some() || record.groups.values().any(|group| has_left(group.state))
            });
            has_moved || recorded.armed_in(family).next().is_some()
        })
    }
}

#[cfg(test)]
mod tests {
    use towpath_api::Bottleneck;

    use super::*;

    /// The estimate after 100 seconds in which producers write 100 offsets per second, and the readers read
    /// at the given rates.
    fn estimate(backlog: i64, mirrored_per_s: i64, compared_per_s: i64) -> Option<CatchUp> {
        let (mut estimator, mut estimate) = (Estimator::default(), None);
        for second in (0..=100).step_by(2) {
            let end = backlog + 100 * second;
            let partition = PartitionOffsets {
                id: TopicPartition::new("views", 0),
                end,
                mirrored_to: (mirrored_per_s * second).min(end - 1),
                compared_to: (compared_per_s * second).min(end - 50),
                bytes_per_offset: 10,
            };
            let (mut mirror, mut diff) = (Delays::default(), Delays::default());
            mirror.add(Bottleneck::Network, Duration::from_millis(1_400));
            mirror.add(Bottleneck::Target, Duration::from_millis(600));
            diff.add(Bottleneck::Diff, Duration::from_millis(1_900));
            diff.add(Bottleneck::Budget, Duration::from_millis(100));
            estimate = estimator.observe(vec![partition], mirror, diff, Duration::from_secs(second as u64));
        }
        estimate
    }

    #[test]
    fn the_time_to_catch_up_accounts_for_the_live_writes() {
        let expected =
            CatchUp { backlog_bytes: 800_000, eta_ms: Some(400_000), limited_by: Some(Bottleneck::Target) };
        assert_eq!(estimate(100_000, 300, 300), Some(expected));
    }

    #[test]
    fn a_diff_that_is_slower_than_the_producers_has_no_time_to_catch_up() {
        let CatchUp { eta_ms, limited_by, .. } = estimate(1_000, 300, 90).unwrap();
        assert_eq!((eta_ms, limited_by), (None, Some(Bottleneck::Diff)));
    }

    #[test]
    fn a_family_that_follows_its_live_writes_has_no_backlog() {
        assert_eq!(estimate(1_000, 300, 300), None);
    }
}
