//! The readiness scorecard: whether a family may move for good, in six domains.
//!
//! The linking service takes [`Measurement`]s and records them in the evidence. [`Measurements`] keeps the
//! latest of each, and [`Measurements::scorecard`] compares them with the plan's budgets. The scorecard
//! therefore follows from the evidence alone, and an auditor's report shows the same result as the service.

mod alarms;
mod capacity;
pub mod freshness;
pub mod history;
mod inputs;
mod measurement;
mod measurements;
mod regions;
mod rerun;
mod scorecard;
mod strength;

pub use capacity::{Capacity, CapacityEstimator, Demand, PartitionOffsets, ProbedSample};
pub use freshness::{FreshnessStage, GroupFreshness, Percentiles, StageFreshness};
pub use inputs::{LIVE_RATE_FIGURE, RETENTION_FIGURES};
pub use measurement::{Check, Domain, FailureKind, Measurement, Readiness, Shortfall};
pub use measurements::{Measurements, RecordedMeasurement};
pub use regions::{Place, region_shortfall};
pub use scorecard::{Attestation, CheckScore, DomainScore, Scorecard};
pub use strength::{BURST_FACTOR, BURST_MS, REPLAY_MS, drill_weakness};

/// The evidence has a drill's hold as a move that is undone for a reason that begins with these words.
pub const DRILL_HOLD: &str = "the drill's hold";

#[cfg(test)]
mod tests;
