//! Finds a group that has stopped committing after the completion, when nothing else polls it. A group without a
//! budget has no other alarm.
//!
//! A stopped group looks like a daily job, unless its earlier waits are known. The group's measurements carry the
//! longest of them into the evidence, for a service that has never seen the group commit.

use towpath_plans::Side;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::model::format_rounded;
use towpath_plans::readiness::freshness::between;
use towpath_plans::readiness::{Check, Measurement, Measurements};

use super::Freshness;

/// Longer than the default commit intervals of Streams and Connect.
const LIMIT_MS_MIN: u64 = 62_000;
/// A group may wait this many times as long as ever before, so that a daily job raises no alarm.
const LONGEST_WAITS: u64 = 2;
const LONGEST_WAIT_FIGURE: &str = "longest_commit_wait_ms";

#[derive(Default)]
pub(super) struct Silence {
    /// The latest commit, or the start of a measurement that knows of earlier commits.
    committed_ms: Option<i64>,
    /// For how long records have waited without any commit, as of the last poll.
    waited_ms: u64,
    longest_ms: u64,
}

impl Silence {
    pub fn resume(recorded: &Measurements, group: &str, now_ms: i64) -> Silence {
        let on_side = |side| {
            let latest = recorded.get(Check::Freshness, group, Some(side))?;
            latest.measurement.figures.get(LONGEST_WAIT_FIGURE).copied()
        };
        match on_side(Side::Source).max(on_side(Side::Target)) {
            Some(longest_ms) => Silence { committed_ms: Some(now_ms), waited_ms: 0, longest_ms },
            None => Silence::default(),
        }
    }

    /// `stalled_ms` is the longest time for which a partition has waited for a commit.
    pub fn observe(&mut self, has_committed: bool, stalled_ms: u64, now_ms: i64) {
        if has_committed {
            self.longest_ms = self.longest_ms.max(self.waited_ms);
            self.committed_ms = Some(now_ms);
        }
        self.waited_ms = self.committed_ms.map_or(stalled_ms, |at_ms| stalled_ms.min(between(at_ms, now_ms)));
    }

    fn unusual_ms(&self, allowed_ms: u64) -> Option<u64> {
        let limit_ms = allowed_ms.max(LIMIT_MS_MIN).max(LONGEST_WAITS * self.longest_ms);
        (self.committed_ms.is_some() && self.waited_ms >= limit_ms).then_some(self.waited_ms)
    }
}

impl Freshness {
    /// Adds what [`Silence::resume`] needs to a measurement of a group without a budget.
    pub(super) fn with_longest_wait(&self, measurement: Measurement) -> Measurement {
        let state = self.state.lock();
        match state.groups.iter().find(|group| group.plan.name == measurement.subject) {
            Some(group) if group.plan.is_budget_undecided && group.silence.committed_ms.is_some() => {
                measurement.with_figures([(LONGEST_WAIT_FIGURE, group.silence.longest_ms)])
            }
            _ => measurement,
        }
    }

    pub fn silent_groups(&self) -> Vec<Alarm> {
        let mut alarms = Vec::new();
        for group in self.state.lock().groups.iter().filter(|group| group.plan.is_budget_undecided) {
            let Some(waited_ms) = group.silence.unusual_ms(group.plan.freshness_max_ms) else { continue };
            let name = &group.plan.name;
            let cause = format!(
                "the group has committed nothing for {}, although records wait",
                format_rounded(waited_ms)
            );
            let fix = format!(
                "check its consumers; if it runs only at times, set groups[{name}].freshness_budget to 0, and link the plan again"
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
            let mut silence = Silence::default();
            for second in 0..first_commit_s + 100 {
                let waiting_s = second.checked_sub(first_commit_s).unwrap_or(second);
                silence.observe(second == first_commit_s, waiting_s * 1_000, second as i64 * 1_000);
            }
            assert_eq!(silence.unusual_ms(0).is_some(), has_alarm);
        }
    }
}
