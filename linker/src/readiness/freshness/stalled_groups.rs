//! After completion, nothing else polls a group, and a group without a budget has no freshness alarm. This module
//! raises an alarm when such a group stops committing in a partition.
//!
//! A stopped group looks like a daily job, unless its earlier waits for a commit are known. The group's measurements
//! therefore record the longest wait in the evidence, for a service that has never seen the group commit.

use std::collections::BTreeSet;

use towpath_plans::Side;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::model::format_rounded;
use towpath_plans::readiness::freshness::between;
use towpath_plans::readiness::{Check, Measurement, Measurements};
use towpath_wire::client::TopicPartition;

use super::Freshness;

/// Longer than the default commit intervals of Streams and Connect.
const STALL_MS_MIN: u64 = 62_000;
/// A group may wait this many times as long as ever before, so that a daily job raises no alarm.
const LONGEST_WAIT_FACTOR: u64 = 2;
const LONGEST_WAIT_FIGURE: &str = "longest_commit_wait_ms";

/// One partition in a poll of the group's committed offsets.
pub(super) struct PolledPartition<'a> {
    pub id: &'a TopicPartition,
    pub has_advanced: bool,
    /// For how long records have waited for a commit.
    pub stalled_ms: u64,
}

#[derive(Default)]
pub(super) struct CommitWaits {
    /// The first commit, or the start of a measurement that knows of earlier commits.
    committing_since_ms: Option<i64>,
    /// The topics in which the service has seen a commit. A group keeps the offsets of topics that it no longer reads.
    consumed_topics: BTreeSet<String>,
    /// The partition whose records have waited longest, with that time, as of the last poll.
    waiting: Option<(TopicPartition, u64)>,
    longest_ms: u64,
}

impl CommitWaits {
    pub fn resume(recorded: &Measurements, group: &str, now_ms: i64) -> CommitWaits {
        let on_side = |side| {
            let latest = recorded.get(Check::Freshness, group, Some(side))?;
            latest.measurement.figures.get(LONGEST_WAIT_FIGURE).copied()
        };
        let longest_ms = on_side(Side::Source).max(on_side(Side::Target));
        let Some(longest_ms) = longest_ms else { return CommitWaits::default() };
        CommitWaits { committing_since_ms: Some(now_ms), longest_ms, ..CommitWaits::default() }
    }

    pub fn observe(&mut self, partitions: &[PolledPartition<'_>], now_ms: i64) {
        for PolledPartition { id, .. } in partitions.iter().filter(|partition| partition.has_advanced) {
            if let Some((waiting, waited_ms)) = &self.waiting
                && waiting == *id
            {
                self.longest_ms = self.longest_ms.max(*waited_ms);
            }
            self.committing_since_ms.get_or_insert(now_ms);
            if !self.consumed_topics.contains(&id.topic) {
                self.consumed_topics.insert(id.topic.clone());
            }
        }
        let is_consumed = |partition: &&PolledPartition<'_>| {
            self.consumed_topics.is_empty() || self.consumed_topics.contains(&partition.id.topic)
        };
        let slowest = partitions.iter().filter(is_consumed).max_by_key(|partition| partition.stalled_ms);
        let observed_ms = self.committing_since_ms.map_or(u64::MAX, |since_ms| between(since_ms, now_ms));
        self.waiting = slowest.map(|slowest| (slowest.id.clone(), slowest.stalled_ms.min(observed_ms)));
    }

    fn unusual_wait(&self, allowed_ms: u64) -> Option<&(TopicPartition, u64)> {
        let limit_ms = allowed_ms.max(STALL_MS_MIN).max(LONGEST_WAIT_FACTOR * self.longest_ms);
        let has_committed = self.committing_since_ms.is_some();
        self.waiting.as_ref().filter(|(_, waited_ms)| has_committed && *waited_ms >= limit_ms)
    }
}

impl Freshness {
    /// Adds what [`CommitWaits::resume`] needs to a measurement of a group without a budget.
    pub(super) fn with_longest_wait(&self, measurement: Measurement) -> Measurement {
        let state = self.state.lock();
        let group = state.groups.iter().find(|group| group.plan.name == measurement.subject);
        match group.filter(|group| group.plan.is_budget_undecided).map(|group| &group.commit_waits) {
            Some(waits) if waits.committing_since_ms.is_some() => {
                measurement.with_figures([(LONGEST_WAIT_FIGURE, waits.longest_ms)])
            }
            _ => measurement,
        }
    }

    pub fn silent_groups(&self) -> Vec<Alarm> {
        let mut alarms = Vec::new();
        for group in self.state.lock().groups.iter().filter(|group| group.plan.is_budget_undecided) {
            let Some((id, waited_ms)) = group.commit_waits.unusual_wait(group.plan.freshness_max_ms) else {
                continue;
            };
            let name = &group.plan.name;
            let cause = format!(
                "the group has committed nothing in {id} for {}, although records wait",
                format_rounded(*waited_ms)
            );
            let fix = format!(
                "check its consumers; if it no longer consumes the topic, delete its offsets there; if it runs only at times, set \
                 groups[{name}].freshness_budget to 0, and link the plan again"
            );
            alarms.push(Alarm::new(AlarmKind::GroupStalled, cause, fix).of_group(name));
        }
        alarms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_that_stops_has_an_alarm_unless_it_has_waited_as_long_before() {
        for (first_commit_s, has_alarm) in [(5_u64, true), (3_000, false)] {
            let mut waits = CommitWaits::default();
            let id = &TopicPartition::new("views", 0);
            for second in 0..first_commit_s + 100 {
                let waiting_s = second.checked_sub(first_commit_s).unwrap_or(second);
                let polled = PolledPartition {
                    id,
                    has_advanced: second == first_commit_s,
                    stalled_ms: waiting_s * 1_000,
                };
                waits.observe(&[polled], second as i64 * 1_000);
            }
            assert_eq!(waits.unusual_wait(0).is_some(), has_alarm);
        }
    }

    #[test]
    fn commits_in_one_partition_do_not_hide_another_unless_its_topic_is_not_consumed() {
        let busy = &TopicPartition::new("views", 0);
        for (stuck, has_alarm) in
            [(TopicPartition::new("views", 1), true), (TopicPartition::new("carts", 0), false)]
        {
            let mut waits = CommitWaits::default();
            for second in 0..100 {
                let polled = [
                    PolledPartition { id: busy, has_advanced: true, stalled_ms: 0 },
                    PolledPartition { id: &stuck, has_advanced: false, stalled_ms: second * 1_000 },
                ];
                waits.observe(&polled, second as i64 * 1_000);
            }
            assert_eq!(waits.unusual_wait(0).map(|(id, _)| id), has_alarm.then_some(&stuck));
        }
    }
}
