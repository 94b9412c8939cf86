//! Freshness: how long sampled records take from their event to each later stage, and the percentiles of
//! these times.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Check, Measurement};
use crate::Side;
use crate::model::format_rounded;

/// Fewer samples within the budget do not show that a group is fresh.
pub const SAMPLES_MIN: u64 = 5;

/// A step on a record's way. Each stage ends where the next one begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum FreshnessStage {
    /// From the event until consumers can read the record on the side that is written first.
    Append,
    /// Until the other side has the record.
    Mirror,
    /// From the time when the group's side has the record until the group has committed it.
    Commit,
    /// Until the feature store has the event.
    FeatureStore,
    /// Until the ranker serves the event.
    Ranker,
}

impl FreshnessStage {
    pub fn as_str(self) -> &'static str {
        match self {
            FreshnessStage::Append => "append",
            FreshnessStage::Mirror => "mirror",
            FreshnessStage::Commit => "commit",
            FreshnessStage::FeatureStore => "feature_store",
            FreshnessStage::Ranker => "ranker",
        }
    }
}

/// The end of one stage of one record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Milestone {
    /// The group has no such stage.
    Absent,
    /// The record has not arrived yet.
    Waiting,
    /// The record arrived at this time.
    At(i64),
    /// The record had not arrived at this time, when the service stopped waiting for it.
    TimedOut(i64),
    /// The request that would show the record fails, which says nothing about the record.
    Unobserved,
}

/// One record's way to one group. Times are milliseconds since the epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trace {
    /// Where the group consumes the record.
    pub side: Side,
    /// The side that is written first.
    pub origin: Side,
    pub event_ms: i64,
    pub appended_ms: i64,
    pub mirrored: Milestone,
    pub committed: Milestone,
    pub stored: Milestone,
    pub served: Milestone,
}

/// What one stage took for one record, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StageTime {
    pub stage: FreshnessStage,
    pub added_ms: u64,
    pub since_event_ms: u64,
    /// If not, both times are lower bounds.
    pub has_arrived: bool,
}

impl Trace {
    /// The last stage of the group, which the budget applies to.
    pub fn last(&self) -> (FreshnessStage, Milestone) {
        match (self.served, self.stored) {
            (Milestone::Absent, Milestone::Absent) => (FreshnessStage::Commit, self.committed),
            (Milestone::Absent, stored) => (FreshnessStage::FeatureStore, stored),
            (served, _) => (FreshnessStage::Ranker, served),
        }
    }

    /// The stages that have ended. Once the record is over the budget, a stage that still waits counts with
    /// its time so far.
    pub fn stages(&self, budget_ms: u64, now_ms: i64) -> Vec<StageTime> {
        // A producer whose clock is ahead must not shorten the later stages.
        let event_ms = self.event_ms.min(self.appended_ms);
        let between = |from_ms: i64, to_ms: i64| u64::try_from(to_ms.saturating_sub(from_ms)).unwrap_or(0);
        let is_overdue = between(event_ms, now_ms) > budget_ms;
        let mut stages = Vec::new();
        let mut began_ms = event_ms;
        for (stage, milestone) in [
            (FreshnessStage::Append, Milestone::At(self.appended_ms)),
            (FreshnessStage::Mirror, self.mirrored),
            (FreshnessStage::Commit, self.committed),
            (FreshnessStage::FeatureStore, self.stored),
            (FreshnessStage::Ranker, self.served),
        ] {
            let (ended_ms, counts) = match milestone {
                Milestone::At(at_ms) | Milestone::TimedOut(at_ms) => (at_ms, true),
                Milestone::Waiting => (now_ms, is_overdue),
                Milestone::Absent | Milestone::Unobserved => continue,
            };
            if counts {
                let (added_ms, since_event_ms) = (between(began_ms, ended_ms), between(event_ms, ended_ms));
                let has_arrived = matches!(milestone, Milestone::At(_));
                stages.push(StageTime { stage, added_ms, since_event_ms, has_arrived });
            }
            // A group on the side that is written first does not wait for the mirror.
            if stage != FreshnessStage::Mirror || self.side != self.origin {
                began_ms = ended_ms;
            }
        }
        stages
    }

    /// The time from the event to the last stage; `None` while that is unknown and may still be within the
    /// budget.
    pub fn total_ms(&self, budget_ms: u64, now_ms: i64) -> Option<u64> {
        self.last_time(budget_ms, now_ms).map(|time| time.since_event_ms)
    }

    fn last_time(&self, budget_ms: u64, now_ms: i64) -> Option<StageTime> {
        self.stages(budget_ms, now_ms).pop().filter(|time| time.stage == self.last().0)
    }

    /// Whether the record exceeded the budget, but neither before nor after `outage_ms`.
    pub fn was_late_only_during(&self, outage_ms: &RangeInclusive<i64>, budget_ms: u64, now_ms: i64) -> bool {
        let Some(total_ms) = self.total_ms(budget_ms, now_ms) else { return false };
        let event_ms = self.event_ms.min(self.appended_ms);
        total_ms > budget_ms
            && outage_ms.contains(&event_ms.saturating_add_unsigned(budget_ms))
            && outage_ms.contains(&event_ms.saturating_add_unsigned(total_ms))
    }
}

/// Nearest-rank percentiles, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Percentiles {
    /// The median.
    pub p50_ms: u64,
    /// The 95th percentile.
    pub p95_ms: u64,
    /// The 99th percentile. With fewer than 100 samples, this is the maximum.
    pub p99_ms: u64,
    /// The shortest wait for a record that has not arrived; absent if all have arrived. A percentile of this
    /// value or more is only a lower bound.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lower_bound_from_ms: Option<u64>,
}

impl Percentiles {
    /// Of values that each stand for a number of samples; `None` without samples.
    pub fn of_weighted(mut values: Vec<(u64, u64)>) -> Option<Percentiles> {
        values.sort_unstable();
        let samples: u64 = values.iter().map(|(_, weight)| weight).sum();
        let at = |percent: u64| {
            let (rank, mut seen) = ((samples * percent).div_ceil(100), 0);
            let reached = values.iter().find(|(_, weight)| {
                seen += weight;
                seen >= rank
            });
            reached.map(|(value, _)| *value)
        };
        Some(Percentiles { p50_ms: at(50)?, p95_ms: at(95)?, p99_ms: at(99)?, lower_bound_from_ms: None })
    }

    pub fn of(values: impl Iterator<Item = u64>) -> Option<Percentiles> {
        Percentiles::of_weighted(values.map(|value| (value, 1)).collect())
    }

    fn of_times(times: &[StageTime], value: fn(&StageTime) -> u64) -> Option<Percentiles> {
        let lower_bound_from_ms = times.iter().filter(|time| !time.has_arrived).map(value).min();
        Some(Percentiles { lower_bound_from_ms, ..Percentiles::of(times.iter().map(value))? })
    }

    /// Whether the true value of one of these percentiles may be higher.
    pub fn is_lower_bound(&self, percentile_ms: u64) -> bool {
        self.lower_bound_from_ms.is_some_and(|from_ms| percentile_ms >= from_ms)
    }
}

/// One stage of a group's freshness.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StageFreshness {
    /// The stage.
    pub stage: FreshnessStage,
    /// The time that this stage adds to the previous one.
    pub added: Percentiles,
    /// The time from the event to the end of this stage.
    pub since_event: Percentiles,
}

/// A group's freshness on one side.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupFreshness {
    /// Consumer group ID.
    pub group: String,
    /// Where the group consumed the sampled records.
    pub side: Side,
    /// The plan's limit for the p99 of `total`, in milliseconds; 0 if the budget is undecided.
    pub budget_ms: u64,
    /// The number of sampled records that have reached the last stage or exceeded the budget.
    pub samples: u64,
    /// How many of them exceeded the budget.
    pub over_budget: u64,
    /// The time from the event to the last stage; null without samples.
    #[schema(required)]
    pub total: Option<Percentiles>,
    /// The stages that were observed, in order.
    pub stages: Vec<StageFreshness>,
}

impl GroupFreshness {
    pub fn of(group: &str, side: Side, budget_ms: u64, traces: &[Trace], now_ms: i64) -> GroupFreshness {
        let traces = || traces.iter().filter(|trace| trace.side == side);
        let totals: Vec<StageTime> =
            traces().filter_map(|trace| trace.last_time(budget_ms, now_ms)).collect();
        let mut times: Vec<StageTime> = traces().flat_map(|trace| trace.stages(budget_ms, now_ms)).collect();
        times.sort_by_key(|time| time.stage);
        let stages = times.chunk_by(|one, next| one.stage == next.stage).filter_map(|times| {
            Some(StageFreshness {
                stage: times.first()?.stage,
                added: Percentiles::of_times(times, |time| time.added_ms)?,
                since_event: Percentiles::of_times(times, |time| time.since_event_ms)?,
            })
        });
        GroupFreshness {
            group: group.to_owned(),
            side,
            budget_ms,
            samples: totals.len() as u64,
            over_budget: totals.iter().filter(|total| total.since_event_ms > budget_ms).count() as u64,
            total: Percentiles::of_times(&totals, |time| time.since_event_ms),
            stages: stages.collect(),
        }
    }

    /// `None` if there are too few samples for a result.
    pub fn measurement(&self) -> Option<Measurement> {
        let total = self.total.filter(|_| self.samples >= SAMPLES_MIN || self.over_budget > 0)?;
        let last = self.stages.last()?.stage.as_str().replace('_', " ");
        let at_least = if total.is_lower_bound(total.p99_ms) { "at least " } else { "" };
        let observed = format!("p99 {at_least}{} to the {last}", format_rounded(total.p99_ms));
        let mut measurement = Measurement::new(Check::Freshness, Some(self.side), observed)
            .about(&self.group)
            .with_value(total.p99_ms)
            .with_figures([
                ("samples", self.samples),
                ("over_budget", self.over_budget),
                ("p50_ms", total.p50_ms),
            ]);
        for StageFreshness { stage, added, .. } in &self.stages {
            measurement.figures.insert(format!("{}_p50_ms", stage.as_str()), added.p50_ms);
            measurement.figures.insert(format!("{}_p99_ms", stage.as_str()), added.p99_ms);
        }
        Some(measurement)
    }
}
