//! Chooses the samples of one group. A pass needs hundreds of them, however small the group's share of the family's
//! traffic is, and however few records its probes select.

use towpath_env::Env;
use towpath_plans::Plan;
use towpath_plans::model::GroupPlan;
use towpath_plans::readiness::freshness::{Choice, Span, Stride};

/// Each sample costs a Fetch request.
const INTERVAL_MS_MIN: u64 = 25;
/// A hold of a few seconds must leave enough samples in its backlog.
const HELD_INTERVAL_MS_MAX: u64 = 250;
const AVERAGED_SAMPLES: f64 = 200.0;

/// The exponentially weighted share of `true` among about the latest [`AVERAGED_SAMPLES`] observations.
pub(super) struct MovingAverage(f64);

impl MovingAverage {
    pub fn record(&mut self, observation: bool) {
        let value = if observation { 1.0 } else { 0.0 };
        self.0 += (value - self.0) / AVERAGED_SAMPLES;
    }
}

pub(super) struct GroupSampler {
    stride: Stride,
    interval_ms: u64,
    /// The share of the samples in which the group's probes have selected a record.
    pub selected_share: MovingAverage,
    records: u64,
}

impl GroupSampler {
    pub fn new(plan: &Plan, group: &GroupPlan) -> GroupSampler {
        let interval_ms = plan.freshness.interval_for_results_ms();
        GroupSampler {
            stride: Stride::new(interval_ms, group.freshness_budget_ms),
            interval_ms,
            selected_share: MovingAverage(1.0),
            records: 0,
        }
    }

    pub fn choose(&mut self, span: &Span, is_held: bool, env: &Env) -> Vec<Choice> {
        let wanted_ms = if is_held { self.interval_ms.min(HELD_INTERVAL_MS_MAX) } else { self.interval_ms };
        // The fewer records the probes select, the shorter the interval. If they select none, their topic may be
        // idle, and more fetches would not help.
        let selects_none = self.selected_share.0 * AVERAGED_SAMPLES < 1.0;
        let share = if selects_none { 1.0 } else { self.selected_share.0 };
        self.stride.set_interval(((wanted_ms as f64 * share) as u64).max(INTERVAL_MS_MIN));
        self.stride.choose(span, env.now_ms(), || env.random_u64())
    }

    /// Adds the records that a sample represents, and returns the total of all samples so far.
    pub fn add_records(&mut self, records: u64) -> u64 {
        self.records += records;
        self.records
    }
}
