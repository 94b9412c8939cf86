//! Measures a family's freshness: the time from an event until a consumer group has processed its record.
//! Consumer lag counts only offsets, and applications must not need a change, so the service derives this time
//! from record timestamps, committed offsets and probes.
//!
//! The mirror reports the timestamps of the batches that it fetches, and [`record_times`] finds the missing ones.
//! [`committed_offsets`] counts every record that a group commits, and [`probing`] looks for sampled records in the
//! group's feature store and ranker. These tasks run in a [`session`] and update one [`state`] for the [`report`].

mod clients;
mod committed_offsets;
mod drill_holds;
mod metrics;
mod probing;
mod record_times;
mod report;
mod sampler;
mod session;
mod stalled_groups;
mod state;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use tokio::sync::broadcast;
use towpath_env::Problem;
use towpath_linker_base::cluster::shared_query::PerCluster;
use towpath_plans::model::GroupPlan;
use towpath_plans::readiness::freshness::Trace;
use towpath_plans::readiness::{FreshnessStage, Measurement, ProbedSample};
use towpath_plans::{Plan, Side};

pub(crate) use self::clients::SharedPolls;
pub(crate) use self::metrics::FreshnessMetrics;
pub(crate) use self::report::Findings;
use self::stalled_groups::CommitWaits;
use self::state::State;
use super::MeasuredFamily;
use super::probes::{Fields, Probe};

/// The minimum capacity of the progress channel. A receiver that lags by more than the capacity misses polls.
const PROGRESS_CAPACITY_MIN: usize = 64;

/// The freshness of one family under one plan.
pub(crate) struct Freshness {
    family: MeasuredFamily,
    fields: Arc<Fields>,
    budget_ms_min: u64,
    probes: BTreeMap<String, Arc<Probe>>,
    metrics: FreshnessMetrics,
    shared_polls: Arc<PerCluster<SharedPolls>>,
    state: Mutex<State>,
    progress: broadcast::Sender<GroupProgress>,
    /// `Some` during a recovery drill's failure: the worst result that the drill may explain, by group and side.
    withheld: Mutex<Option<BTreeMap<(String, Side), Measurement>>>,
    /// Whether the family is idle and its window has neither records nor problems, so that nothing needs to be
    /// evaluated before the next record.
    is_dormant: AtomicBool,
}

/// One successful poll of a group's committed offsets. All offsets are those of `side`, by topic and partition.
#[derive(Clone, Debug)]
pub struct GroupProgress {
    pub group: String,
    pub side: Side,
    pub at_ms: i64,
    pub committed: BTreeMap<(String, i32), i64>,
    pub ends: BTreeMap<(String, i32), i64>,
}

/// A recovery drill. From the start of its failure, late records make the result unknown, because the drill may
/// explain them.
pub(crate) struct DrillInProgress<'a>(&'a Freshness);

impl DrillInProgress<'_> {
    pub fn begin_failure(&self) {
        self.0.withheld.lock().get_or_insert_default();
    }

    /// Lets late records fail the scorecard again, and returns the failures that the scorecard has not shown.
    pub fn take_withheld(&self) -> Vec<Measurement> {
        self.0.withheld.lock().take().unwrap_or_default().into_values().collect()
    }
}

impl Drop for DrillInProgress<'_> {
    fn drop(&mut self) {
        *self.0.withheld.lock() = None;
    }
}

/// The groups that have a budget.
fn measured_groups(plan: &Plan) -> impl Iterator<Item = &GroupPlan> {
    plan.groups.iter().filter(|group| group.freshness_budget_ms > 0)
}

impl Freshness {
    pub fn new(
        family: MeasuredFamily,
        metrics: FreshnessMetrics,
        shared_polls: Arc<PerCluster<SharedPolls>>,
    ) -> Arc<Freshness> {
        let fields = Fields::new(family.config.clone(), &family.plan, family.env());
        let mut probes = BTreeMap::new();
        for group in &family.plan.groups {
            for name in group.feature_store.iter().chain(&group.ranker) {
                let Some(config) = family.config.probes.get(name) else { continue };
                let Some(probe) = Probe::new(name, config, fields.clone()) else { continue };
                probes.insert(name.clone(), Arc::new(probe));
            }
        }
        let mut state = State::new(&family.plan, family.origin());
        family.ledger.with_measurements(|recorded| {
            for group in &mut state.groups {
                group.commit_waits = CommitWaits::resume(recorded, &group.plan.name, family.env().now_ms());
            }
        });
        Arc::new(Freshness {
            budget_ms_min: family.plan.burst_budget_ms(),
            fields,
            probes,
            metrics,
            shared_polls,
            state: Mutex::new(state),
            progress: broadcast::Sender::new(PROGRESS_CAPACITY_MIN.max(2 * family.plan.groups.len())),
            withheld: Mutex::new(None),
            is_dormant: AtomicBool::new(false),
            family,
        })
    }

    /// Measures until the future is dropped.
    pub async fn run(self: &Arc<Self>) {
        if measured_groups(&self.family.plan).next().is_some() {
            Box::pin(session::run(self)).await;
        }
    }

    /// Removes the family's metrics after `run` was dropped.
    pub fn retire(&self) {
        self.metrics.remove(&self.family.plan);
    }

    /// Reports each successful poll of a group's committed offsets. An idle family has no polls.
    pub fn progress(&self) -> broadcast::Receiver<GroupProgress> {
        self.progress.subscribe()
    }

    /// Drops the records that have left the window, and returns the current time.
    fn expire(&self) -> i64 {
        let now_ms = self.family.env().now_ms();
        self.state.lock().expire(self.family.plan.freshness.window_ms, now_ms, |group, trace| {
            self.metrics.observe(self.family.name(), group, trace, now_ms);
        });
        now_ms
    }

    /// Updates the gauges. Returns whether the window has neither records nor problems.
    fn publish(&self) -> bool {
        let report = self.report();
        self.metrics.publish(&self.family.plan, &report);
        report.is_idle && report.problems.is_empty() && report.groups.iter().all(|group| group.records == 0)
    }

    /// A group's samples within the window, oldest first.
    pub fn traces(&self, group: &str) -> Vec<Trace> {
        self.expire();
        let state = self.state.lock();
        let groups = state.groups.iter().filter(|known| known.plan.name == group);
        groups.flat_map(|group| &group.samples).map(|sample| sample.lock().trace.clone()).collect()
    }

    /// The samples of a group with a probe that have not arrived before `since_ms`, oldest first.
    pub fn probed_samples(&self, group: &str, since_ms: i64) -> Vec<ProbedSample> {
        let state = self.state.lock();
        let groups = state.groups.iter().filter(|known| known.plan.name == group && known.has_probe());
        let mut samples = Vec::new();
        let mut previous_total: Option<u64> = None;
        for sample in groups.flat_map(|group| &group.samples) {
            let sample = sample.lock();
            if sample.records == 0 || sample.end_ms() < since_ms {
                continue;
            }
            // The group also spends time on the records that its probes do not select.
            let records = previous_total.map_or(sample.records, |total| sample.cumulative_records - total);
            previous_total = Some(sample.cumulative_records);
            samples.push(ProbedSample { records, trace: sample.trace.clone() });
        }
        samples
    }

    pub fn begin_drill(&self) -> DrillInProgress<'_> {
        DrillInProgress(self)
    }

    /// Removes the records that a drill has delayed on purpose from the scorecard's freshness. The report
    /// and the metrics still include them.
    pub fn attribute_to_drill(&self, group: &GroupPlan, outage_ms: &RangeInclusive<i64>) {
        let now_ms = self.family.env().now_ms();
        let mut state = self.state.lock();
        let Some(group) = state.groups.iter_mut().find(|known| known.plan.name == group.name) else { return };
        group.attribute_to_drill(outage_ms, now_ms);
    }

    fn set_problem(&self, group: Option<&str>, stage: FreshnessStage, problem: Option<Problem>) {
        self.state.lock().set_problem(group, stage, problem);
    }
}
