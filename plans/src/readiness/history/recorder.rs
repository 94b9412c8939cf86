//! Summarizes a family's windows into periods, and decides when the evidence gets them.
//!
//! A failure and a move are written at once. Other changes of a result are written at once too, but only a
//! few in a row. A result that flaps therefore stays a failure in the evidence until the next write, whose
//! periods contain every failure in between.

use std::collections::{BTreeMap, BTreeSet};

use super::period::{self, Period, Periods};
use crate::readiness::{CheckScore, Measurement, Readiness};
use crate::{Plan, Side};

/// The periods are short after a start or a move, and grow to this part of the time since then.
const PERIOD_PART: i64 = 4;
const PERIOD_MS_MIN: i64 = 60_000;
const PERIOD_MS_MAX: i64 = 3_600_000;
/// This many changes are written in a row, and then one in each `CHANGE_EVERY_MS`.
const CHANGES_IN_A_ROW: i64 = 6;
const CHANGE_EVERY_MS: i64 = 1_800_000;
/// An observation says nothing about a longer time before it, in which the service was stalled.
const OBSERVED_MS_MAX: i64 = 15_000;
/// The unwritten periods of one group.
const OPEN_MAX: usize = 16;

/// What a group's latest records show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reading {
    /// There are no records, and the service would have seen them.
    Idle,
    Unobserved,
    Measured {
        p99_ms: u64,
        is_lower_bound: bool,
        records: u64,
        /// The time in which these records were observed.
        covered_ms: u64,
    },
}

/// One group at one moment.
#[derive(Clone, Debug)]
pub struct Observation {
    pub group: String,
    pub side: Side,
    /// `None` if the budget is undecided.
    pub budget_ms: Option<u64>,
    pub reading: Reading,
    /// When the oldest of the late records exceeded the budget.
    pub late_since_ms: Option<i64>,
    /// Whether a drill explains the late records.
    pub is_in_drill: bool,
    /// Whether the evidence already has periods of the group.
    pub has_history: bool,
}

/// Why the evidence needs a new measurement of freshness before the next regular write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// A failure has begun or grown, which must survive a restart.
    Failure,
    Other,
}

impl Change {
    /// A later plan applies its budget to the recorded figure. That figure must therefore follow a failure that
    /// grows, and a p99 that grows while the budget is undecided.
    pub fn of(plan: &Plan, recorded: Option<&Measurement>, new: &Measurement) -> Option<Change> {
        let result = CheckScore::of(plan, new).result;
        let recorded_result = recorded.map_or(Readiness::Unknown, |old| CheckScore::of(plan, old).result);
        let exceeds_percent = |percent: u64| match (recorded.and_then(|old| old.value), new.value) {
            (Some(old_ms), Some(new_ms)) => new_ms > old_ms.saturating_mul(percent) / 100,
            (None, Some(_)) => true,
            (_, None) => false,
        };
        if result == Readiness::Fail {
            return (recorded_result != Readiness::Fail || exceeds_percent(125)).then_some(Change::Failure);
        }
        let is_undecided = plan.group(&new.subject).is_some_and(|group| group.is_budget_undecided);
        (result != recorded_result || (is_undecided && exceeds_percent(200))).then_some(Change::Other)
    }
}

/// The groups that one write covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    All,
    /// The groups that have just failed or moved, or whose last write has failed.
    Urgent(BTreeSet<String>),
}

impl Scope {
    pub fn covers(&self, group: &str) -> bool {
        match self {
            Scope::All => true,
            Scope::Urgent(groups) => groups.contains(group),
        }
    }
}

/// What the evidence does not have yet of one family.
#[derive(Debug)]
pub struct Recorder {
    groups: BTreeMap<String, Pending>,
    observed_ms: i64,
    /// The start or the latest move.
    steady_since_ms: i64,
    /// The latest write that covered all groups.
    written_ms: i64,
    /// Each written change advances this time, and no change is written while it is too far ahead.
    throttled_until_ms: i64,
}

#[derive(Debug, Default)]
struct Pending {
    /// The periods of a write that has not succeeded yet. They do not change, so a repeated write is
    /// recognized.
    sealed: Vec<Period>,
    open: Vec<Period>,
    side: Option<Side>,
    is_over_budget: bool,
    /// The part of a record that the periods do not count yet.
    record_fraction: f64,
    /// A group that has never had a p99 is not written, so an idle family writes nothing.
    has_figures: bool,
    has_moved: bool,
    has_crossed_budget: bool,
}

impl Recorder {
    pub fn new(now_ms: i64) -> Recorder {
        Recorder {
            groups: BTreeMap::new(),
            observed_ms: now_ms,
            steady_since_ms: now_ms,
            written_ms: now_ms,
            throttled_until_ms: now_ms,
        }
    }

    /// The time of the latest observation.
    pub fn observed_ms(&self) -> i64 {
        self.observed_ms
    }

    /// Takes each observation to hold since the previous call.
    pub fn observe(&mut self, now_ms: i64, observations: impl IntoIterator<Item = Observation>) {
        let from_ms = self.observed_ms.max(now_ms - OBSERVED_MS_MAX);
        self.observed_ms = now_ms;
        if from_ms >= now_ms {
            return;
        }
        for observation in observations {
            let (side, budget_ms) = (observation.side, observation.budget_ms);
            let pending = self.groups.entry(observation.group.clone()).or_default();
            pending.has_figures |= observation.has_history;
            let earlier_side = pending.side.replace(side);
            pending.add(Period { budget_ms, ..Period::unmeasured(from_ms, now_ms, side) }, &observation);
            if earlier_side == Some(side.other()) && pending.has_figures {
                pending.has_moved = true;
                self.steady_since_ms = now_ms;
            }
        }
    }

    /// The write that is due now. `failed` has the groups with a failure that the evidence lacks, and
    /// `has_changed` says whether any other result differs from the recorded one. The results of an active
    /// family are written at least every `again_ms`.
    pub fn due(&mut self, failed: BTreeSet<String>, has_changed: bool, again_ms: u64) -> Option<Scope> {
        let now_ms = self.observed_ms;
        let mut urgent = failed;
        let waiting =
            self.groups.iter().filter(|(_, pending)| pending.has_moved || !pending.sealed.is_empty());
        urgent.extend(waiting.map(|(group, _)| group.clone()));
        if !urgent.is_empty() {
            return Some(Scope::Urgent(urgent));
        }
        let period_ms = ((now_ms - self.steady_since_ms) / PERIOD_PART).clamp(PERIOD_MS_MIN, PERIOD_MS_MAX);
        let mut open = self.groups.values().flat_map(|pending| &pending.open);
        if open.any(|period| period.worst_p99_ms.is_some())
            && now_ms.abs_diff(self.written_ms) >= period_ms.unsigned_abs().min(again_ms)
        {
            return Some(Scope::All);
        }
        let has_changed = has_changed || self.groups.values().any(|pending| pending.has_crossed_budget);
        if has_changed && self.throttled_until_ms - now_ms <= (CHANGES_IN_A_ROW - 1) * CHANGE_EVERY_MS {
            self.throttled_until_ms = self.throttled_until_ms.max(now_ms) + CHANGE_EVERY_MS;
            return Some(Scope::All);
        }
        None
    }

    /// The time since the latest write that covered all groups.
    pub fn unwritten_ms(&self) -> i64 {
        (self.observed_ms - self.written_ms).max(0)
    }

    /// The periods to write. They stay pending until [`Recorder::confirm`] is called.
    pub fn seal(&mut self, scope: &Scope) -> Periods {
        if *scope == Scope::All {
            self.written_ms = self.observed_ms;
        }
        let mut periods = Periods::new();
        for (group, pending) in &mut self.groups {
            if pending.sealed.is_empty() && pending.has_figures && scope.covers(group) {
                pending.sealed = std::mem::take(&mut pending.open);
                pending.has_moved = false;
                pending.has_crossed_budget = false;
            }
            if !pending.sealed.is_empty() {
                periods.insert(group.clone(), pending.sealed.clone());
            }
        }
        periods
    }

    /// The evidence has the sealed periods.
    pub fn confirm(&mut self) {
        self.groups.values_mut().for_each(|pending| pending.sealed.clear());
    }

    /// The periods of a group that the evidence may lack.
    pub fn pending(&self, group: &str) -> Vec<Period> {
        let pending = self.groups.get(group).into_iter();
        pending.flat_map(|pending| pending.sealed.iter().chain(&pending.open)).cloned().collect()
    }
}

impl Pending {
    fn add(&mut self, mut period: Period, observation: &Observation) {
        let length_ms = period.length_ms();
        match observation.reading {
            Reading::Idle => period.idle_ms = length_ms,
            Reading::Unobserved => {}
            Reading::Measured { p99_ms, is_lower_bound, records, covered_ms } => {
                let covered_ms = covered_ms.max(length_ms);
                let records = self.record_fraction + records as f64 * length_ms as f64 / covered_ms as f64;
                self.record_fraction = records.fract();
                self.has_figures = true;
                period.records = records as u64;
                period.worst_p99_ms = Some(p99_ms);
                period.is_lower_bound = is_lower_bound;
                if period.budget_ms.is_some_and(|budget_ms| p99_ms > budget_ms) {
                    period.from_ms = period.from_ms.min(observation.late_since_ms.unwrap_or(i64::MAX));
                    period.over_budget_ms = period.length_ms();
                    period.drill_ms = if observation.is_in_drill { period.length_ms() } else { 0 };
                }
                period.measured_ms = period.length_ms();
            }
        }
        self.has_crossed_budget |= self.is_over_budget != period.is_over_budget();
        self.is_over_budget = period.is_over_budget();
        period::append(&mut self.open, &[period], i64::MIN);
        if let [.., previous, last] = self.open.as_mut_slice()
            && previous.is_like(last)
        {
            *previous = previous.merged(last);
            self.open.pop();
        }
        period::compact(&mut self.open, OPEN_MAX);
    }
}
