//! A drill's pass holds only for the retention and the traffic that the drill has found.

use super::scorecard::command;
use super::{Check, CheckScore, Measurement, Measurements, Readiness, Shortfall};
use crate::model::format_count;
use crate::{Plan, Side};

/// The sums of the topics' limits by time and by size, which the replay drill and the retention check record.
pub const RETENTION_FIGURES: [&str; 2] = ["retention_ms_sum", "retention_bytes_sum"];
/// The rate of the family's busiest group during a drill.
pub const LIVE_RATE_FIGURE: &str = "live_records_per_min";
/// Traffic varies, so it has grown only at this multiple of the drill's rate, plus a record per second.
const GROWTH_FACTOR: u64 = 2;
const GROWTH_PER_MIN: u64 = 60;

impl Measurements {
    /// Why the burst or replay drill on `side`, and its predictions, no longer apply.
    pub(super) fn outgrown(&self, plan: &Plan, check: Check, side: Option<Side>) -> Option<Shortfall> {
        let drill = self.get(check, "", side).filter(|_| matches!(check, Check::Burst | Check::Replay))?;
        let unknown = |reason: String| Some(Shortfall::unknown(reason, command(plan, check, "")));
        if let Some(retention) = self.get(Check::Retention, "", side) {
            let has_grown = |name| {
                retention
                    .measurement
                    .figure(name)
                    .zip(drill.measurement.figure(name))
                    .is_some_and(|(now, then)| now > then)
            };
            if RETENTION_FIGURES.into_iter().any(has_grown) {
                return unknown("the retention of the topics has grown since the drill".to_owned());
            }
        }
        let drilled_per_min = drill.measurement.figure(LIVE_RATE_FIGURE)?;
        let sides =
            |group| [Side::Source, Side::Target].map(|side| self.get(Check::Freshness, group, Some(side)));
        let later = plan
            .groups
            .iter()
            .flat_map(|group| sides(&group.name))
            .flatten()
            .filter(|it| it.entry > drill.entry);
        // A group that is late may be working through a backlog.
        let fresh = later.filter(|it| CheckScore::of(plan, &it.measurement).result == Readiness::Pass);
        let per_min = fresh.filter_map(|it| records_per_min(&it.measurement)).max()?;
        if per_min < drilled_per_min.saturating_mul(GROWTH_FACTOR).saturating_add(GROWTH_PER_MIN) {
            return None;
        }
        unknown(format!(
            "the traffic has grown from {drilled_per_min} to {} a minute since the drill",
            format_count(per_min, "record")
        ))
    }
}

fn records_per_min(freshness: &Measurement) -> Option<u64> {
    freshness.figure("records")?.saturating_mul(60_000).checked_div(freshness.figure("covered_ms")?)
}
