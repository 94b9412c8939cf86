//! Chooses the samples of one group. A pass needs hundreds of them, however small the group's share of the family's
//! traffic is, and however few records its probes select.

use towpath_env::Env;
use towpath_plans::Plan;
use towpath_plans::model::GroupPlan;
use towpath_plans::readiness::freshness::{Choice, Span, Stride};

/// Each sample costs a fetch.
const INTERVAL_MS_MIN: u64 = 25;
/// A hold of a few seconds must leave enough samples in its backlog.
const HELD_INTERVAL_MS_MAX: u64 = 250;
/// The share of selected samples follows about this many of the latest ones.
const SHARE_SAMPLES: f64 = 200.0;

pub(super) struct Sampler {
    stride: Stride,
    interval_ms: u64,
    /// Of the samples, the share in which the group's probes have selected a record.
    selected_share: f64,
    records: u64,
}

impl Sampler {
    pub fn new(plan: &Plan, group: &GroupPlan) -> Sampler {
        let interval_ms = plan.freshness.interval_for_results_ms();
        Sampler {
            stride: Stride::new(interval_ms, group.freshness_budget_ms),
            interval_ms,
            selected_share: 1.0,
            records: 0,
        }
    }

    pub fn choose(&mut self, span: &Span, is_held: bool, env: &Env) -> Vec<Choice> {
        let wanted_ms = if is_held { self.interval_ms.min(HELD_INTERVAL_MS_MAX) } else { self.interval_ms };
        // The topic under a probe's `topics` may be idle, which must not make the service read ever more.
        let share = if self.selected_share * SHARE_SAMPLES < 1.0 { 1.0 } else { self.selected_share };
        self.stride.set_interval(((wanted_ms as f64 * share) as u64).max(INTERVAL_MS_MIN));
        self.stride.choose(span, env.now_ms(), || env.random_u64())
    }

    pub fn count_read(&mut self, is_selected: bool) {
        self.selected_share += (f64::from(u8::from(is_selected)) - self.selected_share) / SHARE_SAMPLES;
    }

    /// Counts the records of a sample. Returns those of all samples so far.
    pub fn advance(&mut self, records: u64) -> u64 {
        self.records += records;
        self.records
    }
}
