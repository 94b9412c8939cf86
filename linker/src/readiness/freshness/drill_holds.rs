//! A drill holds a group to measure its capacity, and the records that it delays must not fail the scorecard. That
//! backlog can outlast the drill, because the drill may be aborted, and because probes and offset polls lag behind.

use std::ops::RangeInclusive;

use towpath_plans::readiness::freshness::{Timeliness, Timing, Trace, between};

use super::Freshness;
use super::state::{Group, State};

/// If a group is still late this long after the drill, the drill is not the cause.
const CATCH_UP_MS_MAX: u64 = 300_000;

/// A hold whose backlog the group may not have drained yet.
#[derive(Clone, Copy)]
pub(super) struct DrillHold {
    began_ms: i64,
    /// When the drill stopped watching the group.
    ended_ms: Option<i64>,
}

/// The drill watches the group until this guard is dropped.
pub(crate) struct HoldInProgress<'a> {
    freshness: &'a Freshness,
    index: usize,
}

impl Drop for HoldInProgress<'_> {
    fn drop(&mut self) {
        let now_ms = self.freshness.family.env().now_ms();
        let group = &mut self.freshness.state.lock().groups[self.index];
        group.is_held = false;
        if let Some(hold) = &mut group.hold {
            hold.ended_ms = Some(now_ms);
        }
    }
}

impl Freshness {
    /// Attributes the group's late records to the drill until the group has caught up. A group whose freshness
    /// already fails is excluded, because it could then pass with only its fresh records.
    pub fn begin_hold(&self, group: &str) -> Option<HoldInProgress<'_>> {
        let has_failed = self.failed_window_ms(group, self.family.side_of(group, 0)).is_some();
        let now_ms = self.family.env().now_ms();
        let mut state = self.state.lock();
        let index = state.groups.iter().position(|known| known.plan.name == group)?;
        let group = &mut state.groups[index];
        group.is_held = true;
        if !has_failed {
            let began_ms = group.hold.map_or(now_ms, |earlier| earlier.began_ms);
            group.hold = Some(DrillHold { began_ms, ended_ms: None });
        }
        Some(HoldInProgress { freshness: self, index })
    }
}

impl Group {
    /// Marks the records that were late only during `outage_ms` as delayed by a drill.
    pub fn attribute_to_drill(&mut self, outage_ms: &RangeInclusive<i64>, now_ms: i64) {
        let budget_ms = self.plan.freshness_budget_ms;
        for window in &mut self.committed {
            window.excuse(outage_ms, budget_ms);
        }
        for sample in &self.samples {
            let mut sample = sample.lock();
            if sample.trace.was_late_only_during(outage_ms, budget_ms, now_ms) {
                sample.is_delayed_by_drill = true;
            }
        }
    }

    pub fn is_delayed_by_hold(&self, timing: &Timing) -> bool {
        let due_ms = timing.event_ms.saturating_add_unsigned(self.plan.freshness_budget_ms);
        timing.timeliness != Timeliness::Fresh && self.hold.is_some_and(|hold| due_ms >= hold.began_ms)
    }
}

impl State {
    /// Marks the records that a hold has delayed so far, and forgets the hold once the group has caught up.
    pub fn attribute_to_hold(&mut self, index: usize, now_ms: i64) {
        let Some(hold) = self.groups[index].hold else { return };
        self.groups[index].attribute_to_drill(&(hold.began_ms..=i64::MAX), now_ms);
        let Some(ended_ms) = hold.ended_ms else { return };
        let since_ms = between(ended_ms, now_ms);
        // The last records of the hold are late only after the budget.
        let has_caught_up =
            since_ms > self.groups[index].plan.freshness_budget_ms && !self.has_late_backlog(index, now_ms);
        if has_caught_up || since_ms > CATCH_UP_MS_MAX {
            self.groups[index].hold = None;
        }
    }

    fn has_late_backlog(&self, index: usize, now_ms: i64) -> bool {
        let group = &self.groups[index];
        let is_late = |trace: &Trace| {
            let timing = trace.timing(group.plan.freshness_budget_ms, now_ms);
            timing.is_some_and(|timing| timing.timeliness != Timeliness::Fresh)
        };
        if group.is_sampled {
            return group.open_samples.iter().any(|sample| {
                let sample = sample.lock();
                sample.trace.last().is_waiting() && is_late(&sample.trace)
            });
        }
        let mut has_late_records = false;
        for partition in self.partitions.values() {
            if let Some(cursor) = partition.cursors.get(&index) {
                cursor.uncounted(&partition.timeline, |trace, _| has_late_records |= is_late(trace));
            }
        }
        has_late_records
    }
}
