//! A group's capacity: the records per second that it can process, when they are spread over the partitions
//! as the family's traffic is.
//!
//! [`CapacityEstimator`] derives it from polls of the group's offsets, and [`queue`] from its probes. A
//! [`Demand`] turns it into a prediction for a burst or for a rebuild.

mod estimator;
mod prediction;
mod queue;

pub use estimator::{CapacityEstimator, PartitionOffsets};
pub use prediction::Demand;
pub(super) use prediction::{counts_while_unknown, over_budget};
pub use queue::ProbedSample;

use super::{Check, Measurement, Measurements, RecordedMeasurement};
use crate::{Plan, Side};

const HIGH_FIGURE: &str = "records_per_min_max";
/// A smaller change is noise, and is not worth an entry in the evidence.
const CHANGE_MIN: f64 = 1.2;
/// Bounds that are this close are shown as one figure.
const EXACT_WITHIN: f64 = 1.1;

/// The bounds of a capacity, in records per second.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Capacity {
    /// The group has been observed at this rate.
    pub low: f64,
    /// `None` unless the group had more work than it could do.
    pub high: Option<f64>,
}

impl Capacity {
    /// The lower bound from a group that was at `start` or before, and has `committed` after `elapsed_ms`.
    /// The partition that has advanced least towards `ends` decides.
    pub fn after_pause(
        start: &PartitionOffsets,
        ends: &PartitionOffsets,
        committed: &PartitionOffsets,
        elapsed_ms: u64,
    ) -> Option<Capacity> {
        let (mut backlog, mut part_done) = (0, f64::INFINITY);
        for (id, committed) in committed {
            let (Some(start), Some(end)) = (start.get(id), ends.get(id)) else { continue };
            // A consumer does not commit past a transaction marker at the end of the log.
            if end - start > 1 {
                backlog += end - start;
                part_done = part_done.min((committed - start) as f64 / (end - start) as f64);
            }
        }
        if backlog == 0 || part_done <= 0.0 || elapsed_ms == 0 {
            return None;
        }
        Some(Capacity { low: part_done * backlog as f64 * 1_000.0 / elapsed_ms as f64, high: None })
    }

    /// Combines this with a later observation of the same backlog.
    pub fn with(self, later: Capacity) -> Capacity {
        let low = self.low.max(later.low);
        let unrefuted = self.high.filter(|high| later.low <= high * CHANGE_MIN);
        Capacity { low, high: later.high.or(unrefuted).map(|high| high.max(low)) }
    }

    fn is_exact(self) -> bool {
        self.high.is_some_and(|high| high <= self.low * EXACT_WITHIN)
    }

    /// Whether this says more than `recorded`, or contradicts it.
    fn replaces(self, recorded: Capacity, is_aging: bool) -> bool {
        if self.low > recorded.low * CHANGE_MIN {
            return true;
        }
        // A group that has little to do is not slower than before.
        let Some(high) = self.high else {
            return is_aging && recorded.high.is_none() && self.low >= recorded.low;
        };
        let is_slower = high * CHANGE_MIN < recorded.low;
        let is_narrower = high * CHANGE_MIN < recorded.high.unwrap_or(f64::INFINITY)
            && self.low * CHANGE_MIN >= recorded.low;
        is_aging || is_slower || is_narrower
    }

    fn of(measurement: &Measurement) -> Option<Capacity> {
        let high = measurement.figures.get(HIGH_FIGURE).map(|per_min| *per_min as f64 / 60.0);
        let low_per_min = measurement.value.filter(|per_min| *per_min > 0)?;
        Some(Capacity { low: low_per_min as f64 / 60.0, high })
    }

    /// The capacity belongs to the application, so it is recorded without a side, and still applies after a
    /// move.
    fn measurement(self, group: &str, side: Side) -> Measurement {
        Measurement::new(Check::Capacity, None, self.to_string())
            .about(group)
            .with_value((self.low * 60.0).round() as u64)
            .with_figures(self.high.map(|high| (HIGH_FIGURE, (high * 60.0).round() as u64)))
            .with_details([format!("observed on the {side}")])
    }
}

impl std::fmt::Display for Capacity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let low = format_rate(self.low);
        match self.high {
            None => write!(f, "at least {low} records/s"),
            Some(_) if self.is_exact() => write!(f, "{low} records/s"),
            Some(high) => write!(f, "{low} to {} records/s", format_rate(high)),
        }
    }
}

fn format_rate(per_s: f64) -> String {
    if per_s < 10.0 { format!("{per_s:.1}") } else { format!("{per_s:.0}") }
}

fn age_ms(recorded: &RecordedMeasurement, now_ms: i64) -> u64 {
    u64::try_from(now_ms - recorded.at_ms).unwrap_or(0)
}

impl Measurements {
    /// The group's recorded capacity, unless that is older than `readiness.age_max`.
    pub fn capacity(&self, plan: &Plan, group: &str, now_ms: i64) -> Option<Capacity> {
        let recorded = self.get(Check::Capacity, group, None)?;
        if age_ms(recorded, now_ms) > plan.readiness.age_ms_max {
            return None;
        }
        Capacity::of(&recorded.measurement)
    }

    /// What to record after `capacity` was observed on `side`: the capacity, and the predictions that it
    /// changes. The result is empty if the evidence already says as much.
    pub fn capacity_news(
        &self,
        plan: &Plan,
        group: &str,
        side: Side,
        capacity: Capacity,
        now_ms: i64,
    ) -> Vec<Measurement> {
        let age_ms_max = plan.readiness.age_ms_max;
        let measurement = capacity.measurement(group, side);
        // Rounded, as later drills will read it.
        let Some(capacity) = Capacity::of(&measurement) else { return Vec::new() };
        let is_aging = self
            .get(Check::Capacity, group, None)
            .is_some_and(|recorded| age_ms(recorded, now_ms) >= age_ms_max / 2);
        if self.capacity(plan, group, now_ms).is_some_and(|recorded| !capacity.replaces(recorded, is_aging)) {
            return Vec::new();
        }
        let mut news = vec![measurement];
        for check in [Check::Burst, Check::Replay] {
            for drilled in [Side::Source, Side::Target] {
                if let Some(recorded) = self.get(check, group, Some(drilled))
                    && age_ms(recorded, now_ms) <= age_ms_max
                    && let Some(demand) = Demand::of(&recorded.measurement)
                {
                    news.push(demand.predict(plan, group, drilled, Some(capacity)));
                }
            }
        }
        news
    }
}

#[cfg(test)]
mod tests;
