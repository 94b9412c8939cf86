//! Drills. None writes to a family's topics or moves a group, and only an explicit hold pauses one. The
//! rollback drill runs commands, so it is part of the service.

mod burst;
mod burst_load;
mod disruption;
mod groups;
mod hold;
pub(crate) mod leftovers;
mod recovery;
mod replay;

use std::sync::Arc;
use std::time::Duration;

use towpath_api::{DrillBody, DrillKind, Request};
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::Operation;
use towpath_plans::model::format_rounded;
use towpath_plans::readiness::{LIVE_RATE_FIGURE, Measurement, Percentiles, Shortfall};

use super::MeasuredFamily;
use super::freshness::Freshness;

const DURATION_MS: std::ops::RangeInclusive<u64> = 1_000..=86_400_000;
/// A longer hold could exceed the consumers' timeouts.
const HOLD_MS: std::ops::RangeInclusive<u64> = 1_000..=30_000;
/// A shorter observation shows no rate of traffic.
const RATE_MS_MIN: u64 = 10_000;

/// One run of a drill.
pub(crate) struct Drill {
    pub family: MeasuredFamily,
    /// `None` if the plan does not measure freshness.
    pub freshness: Option<Arc<Freshness>>,
    pub options: DrillBody,
    pub request: Request,
    pub operation: Arc<Operation>,
}

/// Rejects options that the drill would ignore, or that are out of range.
pub(crate) fn check_options(options: &DrillBody) -> Result<(), LinkerError> {
    use DrillKind::{Burst, Recovery, Replay, Rollback};
    let fields: [(&str, bool, &[DrillKind]); 9] = [
        ("side", options.side.is_some(), &[Replay, Burst]),
        ("rate_bytes_per_s", options.rate_bytes_per_s.is_some(), &[Replay, Burst]),
        ("range_ms", options.range_ms.is_some(), &[Replay]),
        ("factor", options.factor.is_some(), &[Burst]),
        ("duration_ms", options.duration_ms.is_some(), &[Replay, Burst, Recovery]),
        ("group", options.group.is_some(), &[Rollback, Burst]),
        ("hold_ms", options.hold_ms.is_some(), &[Burst]),
        ("failure", options.failure.is_some(), &[Recovery]),
        ("run", options.run.is_some(), &[Recovery]),
    ];
    let reject = |problem: &str, fix: &str| Err(LinkerError::refused(problem, fix));
    match fields.into_iter().find(|(_, is_set, kinds)| *is_set && !kinds.contains(&options.kind)) {
        Some((field, ..)) => {
            reject(&format!("this drill does not use `{field}`"), "remove it from the request")
        }
        None if options.rate_bytes_per_s == Some(0) => {
            reject("the rate limit is 0", "specify a positive rate, such as 50MB")
        }
        None if options.duration_ms.is_some_and(|ms| !DURATION_MS.contains(&ms)) => {
            reject("the duration is out of range", "specify 1s to 1d")
        }
        None if options.factor.is_some_and(|factor| !(2..=1_000).contains(&factor)) => {
            reject("the factor is out of range", "specify 2 to 1000")
        }
        None if options.hold_ms.is_some_and(|ms| !HOLD_MS.contains(&ms)) => {
            reject("the hold is out of range", "specify 1s to 30s")
        }
        None if options.kind == Burst && options.group.is_some() && options.hold_ms.is_none() => {
            reject("a burst uses `group` only for a hold", "add `hold_ms`, or remove `group`")
        }
        None => Ok(()),
    }
}

impl Drill {
    fn bytes_per_s(&self) -> u64 {
        self.options.rate_bytes_per_s.unwrap_or(self.family.plan.link.bandwidth_bytes_per_s_max)
    }

    fn duration(&self, default: Duration) -> Duration {
        self.options.duration_ms.map_or(default, Duration::from_millis)
    }

    /// Adds what the drill, which began at `began_ms`, did to the freshness of the family's own groups.
    fn with_live_effect(&self, mut measurement: Measurement, began_ms: i64) -> Measurement {
        let Some(freshness) = &self.freshness else {
            return measurement.with_details(["live freshness: not measured by this plan".to_owned()]);
        };
        let (now_ms, mut all) = (self.family.env().now_ms(), [Vec::new(), Vec::new()]);
        let mut fresh_groups = 0;
        let mut delayed_groups = 0;
        for group in &self.family.plan.groups {
            let (budget_ms, mut totals) = (group.freshness_budget_ms, [Vec::new(), Vec::new()]);
            for trace in freshness.traces(&group.name) {
                totals[usize::from(trace.appended_ms >= began_ms)].extend(trace.total_ms(budget_ms, now_ms));
            }
            let [was_late, is_late] =
                totals.each_ref().map(|totals| totals.iter().any(|total| *total > budget_ms));
            let is_evaluated = group.freshness_budget().is_some() && !totals[1].is_empty();
            if is_evaluated && !is_late {
                fresh_groups += 1;
            } else if is_evaluated && !was_late {
                delayed_groups += 1;
                let reason = format!("group {} exceeded its freshness budget during the drill", group.name);
                measurement = measurement
                    .lacking(Shortfall::fail(reason, "add capacity, or limit such clients with a quota"));
            }
            all.iter_mut().zip(totals).for_each(|(all, totals)| all.extend(totals));
        }
        measurement = measurement
            .with_figures([("live_fresh_groups", fresh_groups), ("live_delayed_groups", delayed_groups)]);
        let watched = freshness.report().groups.into_iter().filter(|group| group.covered_ms >= RATE_MS_MIN);
        let per_min = watched.map(|group| group.records.saturating_mul(60_000) / group.covered_ms).max();
        measurement = measurement.with_figures(per_min.map(|per_min| (LIVE_RATE_FIGURE, per_min)));
        let [before, during] =
            all.map(|totals| Percentiles::of(totals.into_iter()).map(|found| found.p99_ms));
        let said = |p99_ms: Option<u64>| {
            p99_ms.map_or_else(|| "no samples".to_owned(), |ms| format!("p99 {}", format_rounded(ms)))
        };
        let figures = [("live_before_p99_ms", before), ("live_during_p99_ms", during)];
        measurement.with_figures(figures.into_iter().filter_map(|(name, ms)| Some((name, ms?)))).with_details(
            [format!("live freshness: {} before the drill, {} during it", said(before), said(during))],
        )
    }
}
