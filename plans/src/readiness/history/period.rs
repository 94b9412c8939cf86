//! A summary of consecutive observations of one group, and how summaries are joined without hiding a failure.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Side;

/// When periods must be merged, two that differ in kind count as this many times longer.
const UNLIKE_WEIGHT: u64 = 50;

/// By group, oldest first.
pub type Periods = BTreeMap<String, Vec<Period>>;

/// A group's freshness between two times, which are milliseconds since the epoch. The part that is neither
/// measured nor idle was not measured.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Period {
    pub from_ms: i64,
    pub until_ms: i64,
    pub side: Side,
    /// The group's budget at that time; `None` if it was undecided.
    pub budget_ms: Option<u64>,
    /// The highest p99 that was observed in the period.
    pub worst_p99_ms: Option<u64>,
    /// Whether any observed p99 is only a lower bound.
    pub is_lower_bound: bool,
    /// Estimated from the windows' rates, because the windows overlap.
    pub records: u64,
    pub measured_ms: u64,
    /// The part of `measured_ms` in which the p99 exceeded the budget.
    pub over_budget_ms: u64,
    /// The part of `over_budget_ms` that drills explain.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub drill_ms: u64,
    pub idle_ms: u64,
}

fn is_zero(ms: &u64) -> bool {
    *ms == 0
}

impl Period {
    pub(super) fn unmeasured(from_ms: i64, until_ms: i64, side: Side) -> Period {
        Period {
            from_ms,
            until_ms,
            side,
            budget_ms: None,
            worst_p99_ms: None,
            is_lower_bound: false,
            records: 0,
            measured_ms: 0,
            over_budget_ms: 0,
            drill_ms: 0,
            idle_ms: 0,
        }
    }

    pub fn length_ms(&self) -> u64 {
        self.until_ms.abs_diff(self.from_ms)
    }

    pub fn unmeasured_ms(&self) -> u64 {
        self.length_ms().saturating_sub(self.measured_ms).saturating_sub(self.idle_ms)
    }

    pub fn is_over_budget(&self) -> bool {
        self.over_budget_ms > 0
    }

    /// Whether a chart loses only detail if this period and the `next` one are merged.
    pub(super) fn is_like(&self, next: &Period) -> bool {
        let kind = |period: &Period| {
            let parts = [
                period.measured_ms,
                period.over_budget_ms,
                period.drill_ms,
                period.idle_ms,
                period.unmeasured_ms(),
            ];
            (period.side, period.budget_ms, parts.map(|ms| ms > 0))
        };
        self.until_ms == next.from_ms && kind(self) == kind(next)
    }

    /// This period and a later one of the same side. The time between them counts as not measured.
    pub(super) fn merged(&self, next: &Period) -> Period {
        // A budget that was raised later must not make a failure look like a pass.
        let budget_ms = if self.is_over_budget() { self.budget_ms } else { next.budget_ms };
        Period {
            from_ms: self.from_ms,
            until_ms: next.until_ms,
            side: self.side,
            budget_ms,
            worst_p99_ms: self.worst_p99_ms.max(next.worst_p99_ms),
            // The true value behind the lower figure may be the highest.
            is_lower_bound: self.is_lower_bound || next.is_lower_bound,
            records: self.records.saturating_add(next.records),
            measured_ms: self.measured_ms.saturating_add(next.measured_ms),
            over_budget_ms: self.over_budget_ms.saturating_add(next.over_budget_ms),
            drill_ms: self.drill_ms.saturating_add(next.drill_ms),
            idle_ms: self.idle_ms.saturating_add(next.idle_ms),
        }
    }

    /// After the period has been shortened.
    fn limit_parts(&mut self) {
        self.measured_ms = self.measured_ms.min(self.length_ms());
        self.over_budget_ms = self.over_budget_ms.min(self.measured_ms);
        self.drill_ms = self.drill_ms.min(self.over_budget_ms);
        self.idle_ms = self.idle_ms.min(self.length_ms() - self.measured_ms);
    }
}

/// Appends the part of `new` that follows `known` and `linked_ms`. A write whose outcome was unknown is
/// repeated, and the clock of a standby may be behind, so periods can overlap.
pub(super) fn append(known: &mut Vec<Period>, new: &[Period], linked_ms: i64) {
    for period in new {
        let mut period = period.clone();
        if period.is_over_budget() && known.last().is_some_and(|last| last.until_ms < period.until_ms) {
            make_room(known, &mut period);
        }
        period.from_ms = period.from_ms.max(known.last().map_or(linked_ms, |last| last.until_ms));
        if period.from_ms < period.until_ms {
            period.limit_parts();
            known.push(period);
        }
    }
}

/// The records that wait in their producers during an outage are found only after it. Their `late` period
/// therefore replaces the time that looked idle or unmeasured.
fn make_room(known: &mut Vec<Period>, late: &mut Period) {
    while let Some(last) = known.last_mut()
        && last.until_ms > late.from_ms
        && last.side == late.side
        && !last.is_over_budget()
    {
        if last.from_ms < late.from_ms {
            last.until_ms = late.from_ms;
            last.limit_parts();
        } else {
            late.records = late.records.saturating_add(last.records);
            known.pop();
        }
    }
}

/// Merges the shortest neighbors until at most `count_max` periods remain. It never merges across a move, so
/// the sums of each side stay exact.
pub(super) fn compact(periods: &mut Vec<Period>, count_max: usize) {
    while periods.len() > count_max {
        let pairs = periods.windows(2).enumerate().filter(|(_, pair)| pair[0].side == pair[1].side);
        let shortest = pairs.min_by_key(|(_, pair)| {
            let weight = if pair[0].is_like(&pair[1]) { 1 } else { UNLIKE_WEIGHT };
            pair[1].until_ms.abs_diff(pair[0].from_ms).saturating_mul(weight)
        });
        let Some((index, _)) = shortest else { return };
        let next = periods.remove(index + 1);
        periods[index] = periods[index].merged(&next);
    }
}
