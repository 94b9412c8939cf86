//! Measures a family's freshness: samples records as they become readable ([`sample`]), follows each one
//! through the later stages ([`follow`]), and keeps the traces of the plan's window.

mod follow;
mod metrics;
mod sample;

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use towpath_api::{FamilyFreshness, FreshnessProblem};
use towpath_env::Problem;
use towpath_plans::model::{GroupPlan, format_count, format_rounded};
use towpath_plans::readiness::{Check, FreshnessStage, GroupFreshness, Measurement, Shortfall, Trace};
use towpath_plans::{Plan, Side};

pub(crate) use self::metrics::FreshnessMetrics;
use super::MeasuredFamily;
use super::probes::{Fields, Probe};

/// The traces that are kept per group, whatever the window is.
const TRACES_MAX: usize = 10_000;
/// The shortest time between two updates of the gauges.
const PUBLISH_EVERY_MS: u64 = 1_000;
const PUBLISH_EVERY_MS_MAX: u64 = 60_000;

/// The freshness of one family under one plan.
pub(crate) struct Freshness {
    family: MeasuredFamily,
    fields: Arc<Fields>,
    /// By name.
    probes: BTreeMap<String, Arc<Probe>>,
    metrics: FreshnessMetrics,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// By group, oldest first.
    traces: BTreeMap<String, VecDeque<Arc<Mutex<Followed>>>>,
    /// By group and stage; without a group, sampling itself fails.
    problems: BTreeMap<(Option<String>, FreshnessStage), Problem>,
    sampled_ms: Option<i64>,
}

struct Followed {
    trace: Trace,
    /// When the last stage had ended, or the service had stopped waiting for it.
    ended_ms: Option<i64>,
    /// Whether the record was late only during a recovery drill that passed.
    is_delayed_by_drill: bool,
}

/// The groups that have a budget.
fn measured_groups(plan: &Plan) -> impl Iterator<Item = &GroupPlan> {
    plan.groups.iter().filter(|group| group.freshness_budget_ms > 0)
}

/// `followed`: the group's sampled records, of which none has reached the last stage or exceeded the budget.
fn why_without_samples(group: &GroupPlan, followed: usize) -> FreshnessProblem {
    let (name, records, budget) =
        (&group.name, format_count(followed, "sampled record"), format_rounded(group.freshness_budget_ms));
    let probes = Vec::from_iter(
        group.feature_store.iter().chain(&group.ranker).map(|probe| format!("probes.{probe}")),
    )
    .join(" and ");
    let (cause, fix) = match (followed, probes.is_empty()) {
        (0, true) => ("no new record of its topics has been sampled".to_owned(), "produce to the group's topics".to_owned()),
        (0, false) => (
            format!("no new record of its topics has matched {probes}"),
            format!("produce to the group's topics, and check `topics` and `only` of {probes}"),
        ),
        (_, true) => (format!("it has not committed {records}, which will be late after {budget}"), "check that its consumers run".to_owned()),
        (_, false) => (
            format!("{probes} returned an earlier time, or none, for {records}, which will be late after {budget}"),
            "check that the application stores the time that freshness.event_time names (by default the record's timestamp)".to_owned(),
        ),
    };
    FreshnessProblem {
        group: Some(name.clone()),
        message: format!("group {name} has no samples: {cause}"),
        fix,
    }
}

impl Freshness {
    pub fn new(family: MeasuredFamily, metrics: FreshnessMetrics) -> Arc<Freshness> {
        let fields = Fields::new(family.config.clone(), &family.plan, family.env());
        let names =
            family.plan.groups.iter().flat_map(|group| group.feature_store.iter().chain(&group.ranker));
        let probe = |name: &String| {
            Some((name.clone(), Arc::new(Probe::new(name, family.config.probes.get(name)?, fields.clone())?)))
        };
        let probes = names.filter_map(probe).collect();
        Arc::new(Freshness { family, fields, probes, metrics, state: Mutex::default() })
    }

    /// Runs until it is dropped.
    pub async fn run(self: &Arc<Self>) {
        tokio::join!(Box::pin(sample::run(self)), self.publish());
    }

    /// Removes the family's metrics after `run` was dropped.
    pub fn retire(&self) {
        self.metrics.remove(&self.family.plan);
    }

    async fn publish(&self) {
        let (family, env) = (&self.family, self.family.env());
        loop {
            self.metrics.publish(&family.plan, &self.report());
            let pause_ms = family.plan.freshness.interval_ms.clamp(PUBLISH_EVERY_MS, PUBLISH_EVERY_MS_MAX);
            env.sleep(Duration::from_millis(pause_ms)).await;
        }
    }

    /// A group's traces within the window.
    pub fn traces(&self, group: &str) -> Vec<Trace> {
        let since_ms =
            self.family.env().now_ms().saturating_sub_unsigned(self.family.plan.freshness.window_ms);
        let mut state = self.state.lock();
        let Some(traces) = state.traces.get_mut(group) else { return Vec::new() };
        traces.retain(|followed| followed.lock().ended_ms.is_none_or(|ended_ms| ended_ms >= since_ms));
        traces.iter().map(|followed| followed.lock().trace.clone()).collect()
    }

    pub fn report(&self) -> FamilyFreshness {
        let (plan, now_ms) = (&self.family.plan, self.family.env().now_ms());
        let (mut groups, mut waiting) = (Vec::new(), Vec::new());
        for group @ GroupPlan { name, freshness_budget_ms, .. } in measured_groups(plan) {
            let (traces, current) = (self.traces(name), self.family.side_of(name, 0));
            if traces.iter().all(|trace| trace.total_ms(*freshness_budget_ms, now_ms).is_none()) {
                waiting.push(why_without_samples(group, traces.len()));
            }
            let sides = [Side::Source, Side::Target].into_iter();
            let sides =
                sides.filter(|side| *side == current || traces.iter().any(|trace| trace.side == *side));
            groups.extend(
                sides.map(|side| GroupFreshness::of(name, side, *freshness_budget_ms, &traces, now_ms)),
            );
        }
        let state = self.state.lock();
        waiting.retain(|one| state.problems.keys().all(|(group, _)| group.is_some() && *group != one.group));
        let problems = state.problems.iter().map(|((group, _), problem)| FreshnessProblem {
            group: group.clone(),
            message: problem.message.clone(),
            fix: problem.fix().unwrap_or_default(),
        });
        let window_ms = plan.freshness.window_ms;
        let is_sampling = state.problems.keys().all(|(group, _)| group.is_some());
        FamilyFreshness {
            family: plan.family.clone(),
            window_ms,
            is_idle: is_sampling
                && state.sampled_ms.is_none_or(|at_ms| at_ms < now_ms.saturating_sub_unsigned(window_ms)),
            groups,
            waiting,
            problems: problems.collect(),
            observed_ms: now_ms,
        }
    }

    /// A group without samples and without a problem has none, so its earlier measurement stays in effect:
    /// idle is not stale.
    pub fn measurements(&self) -> Vec<Measurement> {
        let report = self.report();
        let each = report.groups.iter().filter_map(|group| {
            let is_current = group.side == self.family.side_of(&group.group, 0);
            let mut problems = report
                .problems
                .iter()
                .filter(|problem| problem.group.as_ref().is_none_or(|name| *name == group.group));
            let shortfall = problems
                .next()
                .filter(|_| is_current)
                .map(|problem| Shortfall::unknown(&problem.message, &problem.fix));
            let unobserved =
                || Measurement::new(Check::Freshness, Some(group.side), "not observed").about(&group.group);
            Some(
                self.measurement(group, report.observed_ms)
                    .or_else(|| shortfall.is_some().then(unobserved))?
                    .lacking(shortfall),
            )
        });
        each.collect()
    }

    /// Removes the records that a recovery drill has delayed from the scorecard's freshness, because the
    /// recovery budget applies to them. The report and the metrics still include them.
    pub fn attribute_to_drill(&self, group: &GroupPlan, outage_ms: &RangeInclusive<i64>) {
        let now_ms = self.family.env().now_ms();
        let state = self.state.lock();
        for followed in state.traces.get(&group.name).into_iter().flatten() {
            let mut followed = followed.lock();
            if followed.trace.was_late_only_during(outage_ms, group.freshness_budget_ms, now_ms) {
                followed.is_delayed_by_drill = true;
            }
        }
    }

    /// The measurement of a reported group, without the records that a recovery drill has delayed.
    fn measurement(&self, reported: &GroupFreshness, now_ms: i64) -> Option<Measurement> {
        let mut counted = Vec::new();
        let mut omitted = 0_u64;
        for followed in self.state.lock().traces.get(&reported.group)? {
            let followed = followed.lock();
            if !followed.is_delayed_by_drill {
                counted.push(followed.trace.clone());
            } else if followed.trace.side == reported.side {
                omitted += 1;
            }
        }
        let freshness =
            GroupFreshness::of(&reported.group, reported.side, reported.budget_ms, &counted, now_ms);
        let mut measurement = freshness.measurement()?;
        if omitted > 0 {
            let samples = format_count(omitted, "sample");
            measurement.details.push(format!("not counted: {samples} that a recovery drill delayed"));
        }
        Some(measurement)
    }

    fn set_problem(&self, group: Option<&str>, stage: FreshnessStage, problem: Option<Problem>) {
        let (key, problems) = ((group.map(str::to_owned), stage), &mut self.state.lock().problems);
        match problem {
            Some(problem) => drop(problems.insert(key, problem)),
            None => drop(problems.remove(&key)),
        }
    }

    fn add(&self, group: &str, trace: Trace) -> Arc<Mutex<Followed>> {
        let followed = Arc::new(Mutex::new(Followed { trace, ended_ms: None, is_delayed_by_drill: false }));
        let mut state = self.state.lock();
        let traces = state.traces.entry(group.to_owned()).or_default();
        if traces.len() == TRACES_MAX {
            traces.pop_front();
        }
        traces.push_back(followed.clone());
        followed
    }
}
