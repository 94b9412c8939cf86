//! Freshness: how long records take from their event to each later stage, the percentiles of these times, and
//! whether the observations are enough for a result. Every record has the same weight.

mod stride;
mod tally;
#[cfg(test)]
mod tests;
mod timeline;
mod trace;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use self::stride::{Choice, DENSITY_OF_OLD_RECORDS, Stride};
pub use self::tally::{Tally, Window};
pub use self::timeline::{Cursor, Span, Timeline};
pub use self::trace::{Milestone, Timeliness, Timing, Trace, between};
use super::history::Reading;
use super::{Check, Measurement, Shortfall};
use crate::Side;
use crate::model::{FreshnessOptions, format_count, format_rounded};

/// A pass needs a fifth of the samples of a full window, within these limits.
const SAMPLES_MIN: u64 = 5;
const SAMPLES_ENOUGH: u64 = 30;
/// Samples show with 95% confidence that less than 1% of the records are late, if there are this many, and
/// this many more for each late one (the binomial bound).
const SAMPLES_FOR_P99: u64 = 300;
const SAMPLES_PER_LATE_ONE: u64 = 170;
/// A first pass needs half of the window, or this time if that is shorter.
const COVERED_MS_ENOUGH: u64 = 60_000;

/// A step on a record's way. Each stage ends where the next one begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[derive(strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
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
    pub const ALL: [FreshnessStage; 5] = [
        FreshnessStage::Append,
        FreshnessStage::Mirror,
        FreshnessStage::Commit,
        FreshnessStage::FeatureStore,
        FreshnessStage::Ranker,
    ];

    pub fn as_str(self) -> &'static str {
        self.into()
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
    /// A percentile of this value or more is only a lower bound, because records have not arrived or could not
    /// be observed. Absent if all percentiles are measured.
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
    /// The time that this stage adds for the records that make each percentile of the total.
    pub added: Percentiles,
    /// The time from the event to the end of this stage.
    pub since_event: Percentiles,
    /// Whether the group does not wait for this stage. The other stages add up to the total.
    #[serde(default)]
    pub is_parallel: bool,
}

/// A group's freshness on one side.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupFreshness {
    /// Consumer group ID.
    pub group: String,
    /// Where the group consumed the records.
    pub side: Side,
    /// Whether the group consumes no partition on this side any more.
    #[serde(default)]
    pub has_left: bool,
    /// The plan's limit for the p99 of `total`, in milliseconds; 0 if the budget is undecided.
    pub budget_ms: u64,
    /// The number of observed records that have reached the last stage or exceeded the budget.
    pub samples: u64,
    /// How many of them exceeded the budget.
    pub over_budget: u64,
    /// The number of records that the percentiles cover. A probe's sample stands for many records.
    #[serde(default)]
    pub records: u64,
    /// How many of `records` exceeded the budget.
    #[serde(default)]
    pub late_records: u64,
    /// How many of `records` may have exceeded the budget while the service could not observe them.
    #[serde(default)]
    pub unobserved_records: u64,
    /// The part of the window in which the service has watched the group on this side, in milliseconds.
    #[serde(default)]
    pub covered_ms: u64,
    /// Why the figures do not show that the group is within its budget; absent if they suffice. A p99 over the
    /// budget is a failure nevertheless.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why_unknown: Option<String>,
    /// The time from the event to the last stage; null without records.
    #[schema(required)]
    pub total: Option<Percentiles>,
    /// The stages that were observed, in order.
    pub stages: Vec<StageFreshness>,
}

/// For how long the service has watched a group on one side.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    /// Within the window.
    pub covered_ms: u64,
    /// Without a break until now; zero if the group has left the side.
    pub watched_ms: u64,
    /// The window of the recorded measurement, if that has failed.
    pub failed_window_ms: Option<u64>,
}

/// Why a p99 over the budget on one of a group's `sides` is no failure. Right after a move, the new side has
/// little more than the records that waited for the move, so the window of both sides decides.
pub fn excuse_of_move<'a>(sides: impl IntoIterator<Item = &'a GroupFreshness>) -> Option<Shortfall> {
    let (mut records, mut late_records, mut is_late) = (0, 0, false);
    for side in sides {
        records += side.records;
        late_records += side.late_records;
        is_late |= side.is_late();
    }
    (is_late && late_records * 100 <= records).then(|| {
        Shortfall::unknown(
            "records were late since the group's move, but not more than 1% of the window on both sides",
            "keep the group running on this side for freshness.window",
        )
    })
}

fn is_obscured(records: u64, late_records: u64, unobserved_records: u64) -> bool {
    unobserved_records > 0 && (late_records + unobserved_records) * 100 > records
}

impl GroupFreshness {
    pub fn of(
        group: &str,
        side: Side,
        budget_ms: u64,
        tally: &Tally,
        coverage: Coverage,
        options: &FreshnessOptions,
    ) -> GroupFreshness {
        let over_budget = tally.samples_of(Timeliness::Late);
        let mut freshness = GroupFreshness {
            group: group.to_owned(),
            side,
            has_left: false,
            budget_ms,
            samples: tally.samples_of(Timeliness::Fresh) + over_budget,
            over_budget,
            records: tally.records(),
            late_records: tally.records_of(Timeliness::Late),
            unobserved_records: tally.records_of(Timeliness::Unobserved),
            covered_ms: coverage.covered_ms,
            why_unknown: None,
            total: tally.total(),
            stages: tally.stages(),
        };
        freshness.why_unknown = freshness.doubt(coverage, options);
        freshness
    }

    fn doubt(&self, coverage: Coverage, options: &FreshnessOptions) -> Option<String> {
        if self.is_obscured() {
            let records = format_count(self.records, "record");
            return Some(format!("{} of {records} could not be observed", self.unobserved_records));
        }
        let window_ms = options.window_ms;
        let samples_min = (window_ms / options.interval_ms.max(1) / 5).clamp(SAMPLES_MIN, SAMPLES_ENOUGH);
        if self.samples < samples_min {
            return Some(format!("a result needs {samples_min} samples, and there are {}", self.samples));
        }
        // A failure needs no confidence. Only a higher budget could make these samples a pass.
        let late_samples = if self.is_late() { 0 } else { self.over_budget };
        let needed = SAMPLES_FOR_P99 + SAMPLES_PER_LATE_ONE * late_samples;
        if self.is_sample() && self.samples < needed {
            return Some(format!(
                "the p99 of {} needs {needed} samples, and there are {}; keep the group running, or raise freshness.window",
                format_count(self.records, "record"),
                self.samples
            ));
        }
        // A record that waits is late only after the budget.
        let covered_ms_min = (window_ms / 2).min(COVERED_MS_ENOUGH).max(self.budget_ms.min(window_ms));
        if coverage.covered_ms < covered_ms_min {
            let (needed, covered) = (format_rounded(covered_ms_min), format_rounded(coverage.covered_ms));
            return Some(format!("a result needs {needed} of observation, and there are {covered}"));
        }
        // A new service or plan starts with an empty window, which lacks the late records.
        let watched_ms_min = coverage.failed_window_ms?.max(window_ms);
        (coverage.watched_ms < watched_ms_min).then(|| {
            let needed = format_rounded(watched_ms_min);
            format!("the last measurement has failed, and only {needed} of observation can replace it")
        })
    }

    /// Whether the observed records stand for noticeably more.
    pub fn is_sample(&self) -> bool {
        self.samples < (self.records - self.unobserved_records) * 9 / 10
    }

    pub fn is_late(&self) -> bool {
        self.budget_ms > 0 && self.total.is_some_and(|total| total.p99_ms > self.budget_ms)
    }

    /// Whether the records that nobody has observed could put the p99 over the budget.
    fn is_obscured(&self) -> bool {
        is_obscured(self.records, self.late_records, self.unobserved_records)
    }

    /// For a group whose budget is undecided. The default budget has decided only how long its records may stay
    /// unobserved.
    #[must_use]
    pub fn without_budget(self) -> GroupFreshness {
        GroupFreshness { budget_ms: 0, over_budget: 0, late_records: 0, ..self }
    }

    /// For the history, which shows records at their own time: the p99 of the `recent` records. The window's p99
    /// limits it, because the budget allows a few late records. Unlike a pass, a reading needs no minimum of records
    /// or time: otherwise every move would be followed by a gap.
    pub fn reading(&self, recent: &Tally, is_idle: bool, has_problem: bool) -> Reading {
        let Some(whole) = self.total else {
            return if is_idle && !has_problem { Reading::Idle } else { Reading::Unobserved };
        };
        let shown = match recent.total() {
            Some(latest) if latest.p99_ms < whole.p99_ms => latest,
            Some(_) => whole,
            None if has_problem => return Reading::Unobserved,
            None if self.is_late() || self.is_obscured() => return Reading::Idle,
            None => whole,
        };
        let is_late = self.budget_ms > 0 && shown.p99_ms > self.budget_ms;
        let [late, unobserved] = [Timeliness::Late, Timeliness::Unobserved].map(|it| recent.records_of(it));
        if !is_late
            && (has_problem || (self.is_obscured() && is_obscured(recent.records(), late, unobserved)))
        {
            return Reading::Unobserved;
        }
        Reading::Measured {
            p99_ms: shown.p99_ms,
            is_lower_bound: shown.is_lower_bound(shown.p99_ms),
            records: self.records,
            covered_ms: self.covered_ms,
        }
    }

    /// `None` if there are only too few records or too little time for a result.
    pub fn measurement(&self) -> Option<Measurement> {
        if self.why_unknown.is_some() && !self.is_late() && !self.is_obscured() {
            return None;
        }
        let total = self.total?;
        let last = self.stages.iter().rfind(|stage| !stage.is_parallel)?.stage.as_str().replace('_', " ");
        let is_lower_bound = total.is_lower_bound(total.p99_ms);
        let at_least = if is_lower_bound { "at least " } else { "" };
        let observed = format!("p99 {at_least}{} to the {last}", format_rounded(total.p99_ms));
        // A failure takes precedence, but a higher budget must not turn these figures into a pass.
        let mut doubt = self.why_unknown.clone();
        if is_lower_bound && self.is_late() {
            doubt.get_or_insert_with(|| "the p99 is only a lower bound".to_owned());
        }
        let sampled = if self.is_sample() {
            format!(" with {}", format_count(self.samples, "sample"))
        } else {
            String::new()
        };
        let fix = "keep the consumers, the service, the clusters and the probes running for freshness.window; check the producers' clocks";
        let mut measurement = Measurement::new(Check::Freshness, Some(self.side), observed)
            .about(&self.group)
            .with_value(total.p99_ms)
            .with_figures([
                ("samples", self.samples),
                ("over_budget", self.over_budget),
                ("records", self.records),
                ("unobserved_records", self.unobserved_records),
                ("covered_ms", self.covered_ms),
                ("p50_ms", total.p50_ms),
            ])
            .with_details([format!(
                "covers {}{sampled} in {}",
                format_count(self.records, "record"),
                format_rounded(self.covered_ms)
            )])
            .lacking(doubt.map(|reason| Shortfall::unknown(reason, fix)));
        for StageFreshness { stage, added, .. } in &self.stages {
            measurement.figures.insert(format!("{}_p50_ms", stage.as_str()), added.p50_ms);
            measurement.figures.insert(format!("{}_p99_ms", stage.as_str()), added.p99_ms);
        }
        Some(measurement)
    }
}
