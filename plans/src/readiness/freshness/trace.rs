//! One record's way to one group: what is known about the end of each stage, and what follows for the budget.

use std::ops::RangeInclusive;

use super::FreshnessStage;
use crate::Side;

/// An interval counts as a measurement if it is at most this part of the record's time or of the budget.
const PRECISE_PART: u64 = 4;

/// What is known about the end of one stage. Times are milliseconds since the epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Milestone {
    /// The group has no such stage.
    Absent,
    /// The record had not arrived at this time. Nothing later is known.
    After(i64),
    Between {
        after_ms: i64,
        by_ms: i64,
    },
}

impl Milestone {
    pub fn at(at_ms: i64) -> Milestone {
        Milestone::Between { after_ms: at_ms, by_ms: at_ms }
    }

    pub fn is_waiting(self) -> bool {
        matches!(self, Milestone::After(_))
    }

    /// Takes in that the record had not arrived at `at_ms`.
    pub fn not_before(&mut self, at_ms: i64) {
        match self {
            Milestone::Absent => {}
            Milestone::After(after_ms) => *after_ms = at_ms.max(*after_ms),
            Milestone::Between { after_ms, by_ms } => *after_ms = at_ms.max(*after_ms).min(*by_ms),
        }
    }

    /// Takes in that the record had arrived at `by_ms`.
    pub fn arrive(&mut self, by_ms: i64) {
        if let Milestone::After(after_ms) = *self {
            *self = Milestone::Between { after_ms: after_ms.min(by_ms), by_ms };
        }
    }

    fn after_ms(self) -> Option<i64> {
        match self {
            Milestone::Absent => None,
            Milestone::After(after_ms) | Milestone::Between { after_ms, .. } => Some(after_ms),
        }
    }

    pub fn by_ms(self) -> Option<i64> {
        match self {
            Milestone::Absent | Milestone::After(_) => None,
            Milestone::Between { by_ms, .. } => Some(by_ms),
        }
    }

    /// The best estimate of the time since `from_ms`.
    fn since(self, from_ms: i64) -> Option<u64> {
        let lower_ms = between(from_ms, self.after_ms()?);
        Some(self.by_ms().map_or(lower_ms, |by_ms| lower_ms.midpoint(between(from_ms, by_ms))))
    }
}

/// Zero if `to_ms` is the earlier time.
pub fn between(from_ms: i64, to_ms: i64) -> u64 {
    u64::try_from(to_ms.saturating_sub(from_ms)).unwrap_or(0)
}

/// One record's way to one group. Times are milliseconds since the epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trace {
    /// Where the group consumes the record.
    pub side: Side,
    /// The side that is written first.
    pub origin: Side,
    pub event_ms: i64,
    /// The event may be older than `event_ms` by this much.
    pub hidden_ms: u64,
    pub appended_ms: i64,
    pub mirrored: Milestone,
    pub committed: Milestone,
    pub stored: Milestone,
    pub served: Milestone,
}

/// Whether a record was within the budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timeliness {
    Fresh,
    /// The observations allow both.
    Unobserved,
    Late,
}

/// A record's time, divided among the stages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    pub timeliness: Timeliness,
    pub event_ms: i64,
    pub total_ms: u64,
    pub is_lower_bound: bool,
    /// What each of [`FreshnessStage::ALL`] adds to the total; `None` if the group does not wait for the stage.
    pub added_ms: [Option<u64>; 5],
}

impl Trace {
    /// The end of the group's last stage, which the budget applies to.
    pub fn last(&self) -> Milestone {
        match (self.served, self.stored) {
            (Milestone::Absent, Milestone::Absent) => self.committed,
            (Milestone::Absent, stored) => stored,
            (served, _) => served,
        }
    }

    /// `None` while the record may still arrive within the budget.
    pub fn timing(&self, budget_ms: u64, now_ms: i64) -> Option<Timing> {
        // A producer whose clock is ahead must not shorten the later stages. It hides its own delays.
        let event_ms = self.event_ms.min(self.appended_ms);
        let hidden_ms = self.hidden_ms.saturating_add(between(event_ms, self.event_ms));
        let after_ms = self.last().after_ms()?;
        let lower_ms = between(event_ms, after_ms);
        let (timeliness, total_ms, is_lower_bound) = match self.last().by_ms() {
            Some(by_ms) => {
                let upper_ms = between(event_ms, by_ms).max(lower_ms);
                let middle_ms = lower_ms.midpoint(upper_ms);
                let is_precise = upper_ms - lower_ms <= upper_ms.max(budget_ms) / PRECISE_PART;
                let (least_ms, most_ms) =
                    if is_precise { (middle_ms, middle_ms) } else { (lower_ms, upper_ms) };
                if least_ms > budget_ms {
                    (Timeliness::Late, least_ms, !is_precise || hidden_ms > least_ms / 10)
                } else if most_ms.saturating_add(hidden_ms) > budget_ms {
                    (Timeliness::Unobserved, least_ms, true)
                } else {
                    (Timeliness::Fresh, middle_ms, false)
                }
            }
            None if lower_ms > budget_ms => (Timeliness::Late, lower_ms, true),
            None => {
                let is_watched = between(after_ms, now_ms) <= budget_ms / PRECISE_PART;
                if is_watched || between(event_ms, now_ms) <= budget_ms {
                    return None;
                }
                (Timeliness::Unobserved, lower_ms, true)
            }
        };
        Some(Timing {
            timeliness,
            event_ms,
            total_ms,
            is_lower_bound,
            added_ms: self.divide(event_ms, total_ms),
        })
    }

    fn divide(&self, event_ms: i64, total_ms: u64) -> [Option<u64>; 5] {
        // A group on the side that is written first does not wait for the mirror.
        let mirrored = if self.side == self.origin { Milestone::Absent } else { self.mirrored };
        // Most applications write before they commit. A commit that is not known to precede the write is
        // therefore no reason why the write is late.
        let written_after_ms = self.stored.after_ms().or(self.served.after_ms());
        let committed = match (self.committed, written_after_ms) {
            (committed, None) | (committed @ Milestone::Absent, _) => committed,
            (committed @ Milestone::Between { by_ms, .. }, Some(after_ms)) if by_ms <= after_ms => committed,
            (Milestone::After(_) | Milestone::Between { .. }, Some(_)) => Milestone::at(event_ms),
        };
        let ends = [Milestone::at(self.appended_ms), mirrored, committed, self.stored, self.served];
        let last = ends.iter().rposition(|end| *end != Milestone::Absent);
        let mut added_ms = [None; 5];
        let mut reached_ms = 0;
        for (index, end) in ends.into_iter().enumerate() {
            let Some(end_ms) = end.since(event_ms) else { continue };
            let end_ms = if Some(index) == last { total_ms } else { end_ms.max(reached_ms).min(total_ms) };
            added_ms[index] = Some(end_ms - reached_ms);
            reached_ms = end_ms;
        }
        added_ms
    }

    /// The time from the event to the last stage; `None` unless the record is known to be fresh or late.
    pub fn total_ms(&self, budget_ms: u64, now_ms: i64) -> Option<u64> {
        let timing = self.timing(budget_ms, now_ms)?;
        (timing.timeliness != Timeliness::Unobserved).then_some(timing.total_ms)
    }

    /// Whether the record was not fresh, but exceeded the budget neither before nor after `outage_ms`.
    pub fn was_late_only_during(&self, outage_ms: &RangeInclusive<i64>, budget_ms: u64, now_ms: i64) -> bool {
        self.timing(budget_ms, now_ms).is_some_and(|timing| {
            timing.timeliness != Timeliness::Fresh
                && outage_ms.contains(&timing.event_ms.saturating_add_unsigned(budget_ms))
                && timing.end_ms() <= *outage_ms.end()
        })
    }
}

impl Timing {
    /// The way of a record to the other side, which has no budget.
    pub fn of_mirror(event_ms: i64, appended_ms: i64, mirrored_ms: i64) -> Timing {
        let event_ms = event_ms.min(appended_ms);
        let (append_ms, mirror_ms) = (between(event_ms, appended_ms), between(appended_ms, mirrored_ms));
        Timing {
            timeliness: Timeliness::Fresh,
            event_ms,
            total_ms: append_ms + mirror_ms,
            is_lower_bound: false,
            added_ms: [Some(append_ms), Some(mirror_ms), None, None, None],
        }
    }

    /// Of records of which nothing is known but that they exist.
    pub fn unobserved(now_ms: i64) -> Timing {
        Timing {
            timeliness: Timeliness::Unobserved,
            event_ms: now_ms,
            total_ms: 0,
            is_lower_bound: true,
            added_ms: [Some(0), None, None, None, None],
        }
    }

    pub fn added_by(&self, stage: FreshnessStage) -> Option<u64> {
        self.added_ms[stage as usize]
    }

    pub fn end_ms(&self) -> i64 {
        self.event_ms.saturating_add_unsigned(self.total_ms)
    }
}
