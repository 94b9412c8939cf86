//! Predicts from a group's capacity how late it is in a burst, and how long its rebuild takes.

use super::{Capacity, format_rate};
use crate::gates::quoted;
use crate::model::{format_count, format_rounded};
use crate::readiness::rerun::clearing_drill;
use crate::readiness::{Check, Measurement, Shortfall};
use crate::{Plan, Side};

/// The prediction at the upper bound of the capacity. The measurement's value is that at the lower bound.
const BEST_CASE_FIGURE: &str = "best_case_ms";

/// The work that a drill has found for a group. A prediction records it, so that a later capacity can repeat
/// the prediction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Demand {
    Burst {
        /// The rate of the group's topics during the burst.
        records_per_min: u64,
        factor: u64,
        duration_ms: u64,
        /// The latency of a record that does not wait behind others.
        unqueued_ms: u64,
    },
    /// The records of the group's topics when their retention is full.
    Rebuild { records: u64 },
}

impl Demand {
    pub(super) fn of(measurement: &Measurement) -> Option<Demand> {
        let figure = |name: &str| measurement.figures.get(name).copied();
        if measurement.check == Check::Replay {
            return Some(Demand::Rebuild { records: figure("records")? });
        }
        Some(Demand::Burst {
            records_per_min: figure("records_per_min")?,
            factor: figure("factor")?,
            duration_ms: figure("duration_ms")?,
            unqueued_ms: figure("unqueued_ms")?,
        })
    }

    /// The p99 of the burst's records, or the time of the rebuild, at this many records per second.
    fn time_ms(self, capacity: f64) -> u64 {
        match self {
            // A record that arrives after t seconds waits for the t × (rate − capacity) records before it.
            Demand::Burst { records_per_min, duration_ms, unqueued_ms, .. } => {
                let overload = (records_per_min as f64 / 60.0 / capacity - 1.0).max(0.0);
                unqueued_ms.saturating_add((0.99 * duration_ms as f64 * overload) as u64)
            }
            Demand::Rebuild { records } => (records as f64 * 1_000.0 / capacity) as u64,
        }
    }

    /// The group's result in the drill on `side`. Without a capacity, the result is unknown.
    pub fn predict(self, plan: &Plan, group: &str, side: Side, capacity: Option<Capacity>) -> Measurement {
        let (check, figures, work, is_idle) = match self {
            Demand::Burst { records_per_min, factor, duration_ms, unqueued_ms } => {
                let figures = vec![
                    ("records_per_min", records_per_min),
                    ("factor", factor),
                    ("duration_ms", duration_ms),
                    ("unqueued_ms", unqueued_ms),
                ];
                let rate = format_rate(records_per_min as f64 / 60.0);
                let work = format!("the burst brings {rate} records/s for {}", format_rounded(duration_ms));
                (Check::Burst, figures, work, records_per_min == 0)
            }
            Demand::Rebuild { records } => {
                let work = format!("the full retention has about {}", format_count(records, "record"));
                (Check::Replay, vec![("records", records)], work, records == 0)
            }
        };
        if is_idle {
            let why = (
                format!("group {group} has no committed offset in a topic with recent records"),
                "run the drill while the group's producers and consumers run".to_owned(),
            );
            return Measurement::unobserved(check, Some(side), why).about(group);
        }
        let Some(capacity) = capacity else {
            let reason =
                format!("the capacity of {group} is not measured, so the drill covers only the broker");
            return Measurement::new(check, Some(side), "capacity not measured")
                .about(group)
                .with_figures(figures)
                .with_details([work])
                .lacking(Shortfall::unknown(reason, hold_command(plan, group, "10s")));
        };
        let worst_ms = self.time_ms(capacity.low);
        let bound = if capacity.is_exact() { "" } else { "at most " };
        let time = format_rounded(worst_ms);
        let observed = match self {
            Demand::Burst { factor, .. } => format!("p99 {bound}{time} at {factor}x, predicted"),
            Demand::Rebuild { .. } => format!("{bound}{time}, predicted"),
        };
        Measurement::new(check, Some(side), observed)
            .about(group)
            .with_value(worst_ms)
            .with_figures(figures)
            .with_figures(capacity.high.map(|high| (BEST_CASE_FIGURE, self.time_ms(high))))
            .with_details([format!("{work}, and the group processes {capacity}")])
    }
}

fn hold_command(plan: &Plan, group: &str, hold: &str) -> String {
    format!("towpath drill burst {} --group {} --hold {hold}", plan.family, quoted(group))
}

/// The shortfall of a prediction whose value is over the plan's `key`. It fails only if it would also be
/// over the limit at the highest capacity that the observations allow.
pub(in crate::readiness) fn over_budget(
    plan: &Plan,
    prediction: &Measurement,
    limit_ms: u64,
    key: &str,
) -> Shortfall {
    let (group, limit) = (&prediction.subject, format_rounded(limit_ms));
    let hold = hold_command(plan, group, "30s");
    let best_ms = prediction.figures.get(BEST_CASE_FIGURE);
    // Such a p99 may be that of an outage, and more capacity would not lower it.
    if let Some(&unqueued_ms) = prediction.figures.get("unqueued_ms")
        && unqueued_ms > limit_ms
        && best_ms.is_none_or(|best_ms| best_ms.saturating_sub(unqueued_ms) <= limit_ms)
    {
        let p99 = format_rounded(unqueued_ms);
        return Shortfall::unknown(
            format!(
                "{group} had a p99 of {p99} without a backlog from the burst, which exceeds {key} ({limit})"
            ),
            format!("run `towpath drill burst {}` when the group is within its budget", plan.family),
        );
    }
    let drill = |options: &str| clearing_drill(plan, prediction, options).unwrap_or_default();
    let again = if prediction.check == Check::Burst {
        drill(&format!(" --group {} --hold 30s", quoted(group)))
    } else {
        format!("`{hold}` and {}", drill(""))
    };
    match best_ms {
        Some(best_ms) if *best_ms > limit_ms => Shortfall::fail(
            format!("{group} needs at least {}, which exceeds {key} ({limit})", format_rounded(*best_ms)),
            format!("add consumers or make them faster, then run {again}; or raise {key}"),
        ),
        _ => Shortfall::unknown(
            format!(
                "no backlog has shown whether {group} can meet {key} ({limit}), so the drill covers only the broker"
            ),
            format!("run `{hold}`, with a short commit interval if possible; or raise {key}"),
        ),
    }
}

/// Only a group that is known to keep state must be shown to rebuild in time. A rebuild that is known to be
/// too slow counts for every group.
pub(in crate::readiness) fn counts_while_unknown(plan: &Plan, check: Check, subject: &str) -> bool {
    let is_stateless = plan
        .group(subject)
        .is_some_and(|group| group.feature_store.is_none() && group.ranker.is_none() && !group.is_streams());
    check != Check::Replay || !is_stateless
}
