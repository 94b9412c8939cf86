//! Each group's freshness over the whole dual run, from replaying a family's evidence.
//!
//! The evidence contains [`Period`]s, and [`Recorder`] decides when they are written. A period keeps the worst
//! p99 of its observations, because percentiles cannot be averaged. Time that no period covers was not measured.

mod period;
mod recorder;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use period::{Period, Periods};
pub use recorder::{Change, Observation, Reading, Recorder, Scope};

use super::{Check, Measurement};
use crate::Side;
use crate::evidence::{Body, Entry};
use crate::model::format_count;
use crate::transition::{GroupState, LinkState};

/// The periods of one group that stay in memory. Beyond this number, neighbors are merged.
const PERIODS_MAX: usize = 120;
/// The groups in one entry of the evidence.
const GROUPS_PER_ENTRY: usize = 100;
/// An export records the pending periods only after this time, so that polling does not fill the evidence.
pub const EXPORT_LAG_MS: i64 = 60_000;
/// The end of a history may lag by this time without counting as a gap.
const END_LAG_MS_MAX: i64 = EXPORT_LAG_MS + 15_000;

/// The moment at which a group began to consume on another side.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SideChange {
    pub at_ms: i64,
    pub to: Side,
}

/// The recorded freshness of a family's current link. A changed plan does not discard it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct History {
    linked_ms: Option<i64>,
    completed_ms: Option<i64>,
    periods: Periods,
    moves: BTreeMap<String, Vec<SideChange>>,
}

/// One group's freshness since the family was linked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupHistory {
    pub group: String,
    /// Oldest first. Each period begins where the previous one ends.
    pub periods: Vec<Period>,
    pub moves: Vec<SideChange>,
}

/// A group's freshness during all the time in which it consumed on one side.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FreshnessSummary {
    /// Where the group consumed.
    pub side: Side,
    /// The highest observed p99, in milliseconds; null if nothing was measured.
    #[schema(required)]
    pub worst_p99_ms: Option<u64>,
    /// Whether the true p99 may be higher, because late records had not arrived or were not observed.
    pub is_lower_bound: bool,
    /// The approximate number of records that the figures cover.
    pub records: u64,
    /// The time with a p99, in milliseconds.
    pub measured_ms: u64,
    /// The part of `measured_ms` in which the p99 exceeded the budget of that time.
    pub over_budget_ms: u64,
    /// The part of `over_budget_ms` that drills explain.
    #[serde(default)]
    pub drill_ms: u64,
    /// The time without records, in milliseconds.
    pub idle_ms: u64,
    /// The time for which nothing is known, in milliseconds.
    pub unmeasured_ms: u64,
}

/// The evidence entries for `periods`. They have no value and no side, and the scorecard ignores them.
pub fn entries(periods: Periods) -> Vec<Measurement> {
    let groups = Vec::from_iter(periods);
    let entry = |groups: &[(String, Vec<Period>)]| Measurement {
        periods: groups.iter().cloned().collect(),
        ..Measurement::new(
            Check::Freshness,
            None,
            format!("history of {}", format_count(groups.len(), "group")),
        )
    };
    groups.chunks(GROUPS_PER_ENTRY).map(entry).collect()
}

impl History {
    pub(super) fn follow(&mut self, entry: &Entry) {
        match &entry.body {
            Body::PlanAdopted { .. } if self.linked_ms.is_none() || self.completed_ms.is_some() => {
                *self = History { linked_ms: entry.at_ms(), ..History::default() };
            }
            Body::LinkChanged { to: LinkState::Completed, .. } => self.completed_ms = entry.at_ms(),
            Body::GroupChanged { group, verb, to, at_ms, .. } => {
                let side = match (to, verb) {
                    (GroupState::Verifying, Some(verb)) => verb.leaving().other(),
                    (GroupState::OnTarget, _) => Side::Target,
                    (GroupState::OnSource | GroupState::SourceOnly, _) => Side::Source,
                    _ => return,
                };
                if side != self.side_of(group) {
                    self.moves.entry(group.clone()).or_default().push(SideChange { at_ms: *at_ms, to: side });
                }
            }
            Body::Measured(measurement) => {
                let Some(linked_ms) = self.linked_ms else { return };
                for (group, periods) in &measurement.periods {
                    let known = self.periods.entry(group.clone()).or_default();
                    period::append(known, periods, linked_ms);
                    period::compact(known, PERIODS_MAX);
                }
            }
            _ => {}
        }
    }

    /// Whether the evidence has any period of the group.
    pub fn has_periods(&self, group: &str) -> bool {
        self.periods.contains_key(group)
    }

    /// The groups of which the evidence has periods.
    pub fn groups(&self) -> impl Iterator<Item = &str> {
        self.periods.keys().map(String::as_str)
    }

    /// The recorded periods and then the `pending` ones, up to `now_ms`; `None` without any period.
    pub fn of(&self, group: &str, pending: &[Period], now_ms: i64) -> Option<GroupHistory> {
        let linked_ms = self.linked_ms?;
        let mut known = self.periods.get(group).cloned().unwrap_or_default();
        period::append(&mut known, pending, linked_ms);
        let known_until_ms = known.last()?.until_ms;
        let mut history = GroupHistory {
            group: group.to_owned(),
            periods: Vec::new(),
            moves: self.moves_of(group).to_vec(),
        };
        let mut reached_ms = linked_ms;
        for period in known {
            history.add_gap(reached_ms, period.from_ms);
            reached_ms = period.until_ms;
            history.periods.push(period);
        }
        // The measurement ends some time after the completion, which is no gap in the dual run.
        let end_ms = self.completed_ms.unwrap_or(now_ms);
        if end_ms.saturating_sub(known_until_ms) > END_LAG_MS_MAX {
            history.add_gap(known_until_ms, end_ms);
        }
        Some(history)
    }

    /// The side on which the group consumes now.
    pub(super) fn side_of(&self, group: &str) -> Side {
        side_at(self.moves_of(group), i64::MAX)
    }

    fn moves_of(&self, group: &str) -> &[SideChange] {
        self.moves.get(group).map_or(&[], Vec::as_slice)
    }
}

fn side_at(moves: &[SideChange], at_ms: i64) -> Side {
    moves.iter().rfind(|change| change.at_ms <= at_ms).map_or(Side::Source, |change| change.to)
}

impl GroupHistory {
    /// Adds time that was not measured, with one period for each side on which the group spent it.
    fn add_gap(&mut self, mut from_ms: i64, until_ms: i64) {
        let ends = self.moves.iter().map(|change| change.at_ms.min(until_ms)).chain([until_ms]);
        for end_ms in ends {
            if end_ms > from_ms {
                self.periods.push(Period::unmeasured(from_ms, end_ms, side_at(&self.moves, from_ms)));
                from_ms = end_ms;
            }
        }
    }

    /// The time for which nothing is known, after the first p99.
    pub fn interrupted_ms(&self) -> u64 {
        let later = self.periods.iter().skip_while(|period| period.worst_p99_ms.is_none());
        later.map(Period::unmeasured_ms).fold(0, u64::saturating_add)
    }

    /// The source and then the target, if the group has consumed there.
    pub fn summaries(&self) -> Vec<FreshnessSummary> {
        let summary = |side: Side| {
            let periods = || self.periods.iter().filter(move |period| period.side == side);
            let all = periods().cloned().reduce(|all, period| all.merged(&period))?;
            let is_unobserved_while_late = self.periods.iter().enumerate().any(|(index, period)| {
                let mut with_next = self.periods[index..].iter().take(2);
                period.side == side && period.is_over_budget() && with_next.any(|it| it.unmeasured_ms() > 0)
            });
            Some(FreshnessSummary {
                side,
                worst_p99_ms: all.worst_p99_ms,
                is_lower_bound: all.is_lower_bound || is_unobserved_while_late,
                records: all.records,
                measured_ms: all.measured_ms,
                over_budget_ms: all.over_budget_ms,
                drill_ms: all.drill_ms,
                idle_ms: all.idle_ms,
                unmeasured_ms: periods().map(Period::unmeasured_ms).fold(0, u64::saturating_add),
            })
        };
        [Side::Source, Side::Target].into_iter().filter_map(summary).collect()
    }
}

#[cfg(test)]
mod tests;
