//! The applications in a drill: which groups consume which topics, and what the drill predicts for each.

use std::collections::{BTreeMap, BTreeSet};

use towpath_api::Activity;
use towpath_linker_base::error::LinkerError;
use towpath_plans::Side;
use towpath_plans::model::GroupPlan;
use towpath_plans::readiness::{Check, Demand, Measurement, Percentiles};
use towpath_wire::client::admin::offset_fetch_groups;

use super::Drill;
use crate::readiness::reading::REQUEST_TIMEOUT;

/// The groups that consume each topic.
pub(super) type FanOut = BTreeMap<String, BTreeSet<String>>;

/// The sum of a figure over the topics that `group` consumes.
pub(super) fn sum_for(group: &str, fan_out: &FanOut, by_topic: &BTreeMap<String, f64>) -> f64 {
    let consumed = fan_out.iter().filter(|(_, groups)| groups.contains(group));
    consumed.filter_map(|(topic, _)| by_topic.get(topic)).sum()
}

impl Drill {
    /// The groups that get a prediction.
    pub(super) fn groups_with_budget(&self) -> Vec<&GroupPlan> {
        self.family.plan.groups.iter().filter(|group| group.freshness_budget_ms > 0).collect()
    }

    /// Predicts from the capacity in the evidence.
    pub(super) fn predict(&self, group: &str, side: Side, demand: Demand) -> Measurement {
        let (plan, now_ms) = (&self.family.plan, self.family.env().now_ms());
        let capacity =
            self.family.ledger.with_measurements(|recorded| recorded.capacity(plan, group, now_ms));
        demand.predict(plan, group, side, capacity)
    }

    /// The group's recorded p99, which omits the delays of drills. Without one, the p99 of its samples, or 0.
    pub(super) fn usual_freshness_ms(&self, group: &GroupPlan) -> u64 {
        let side = self.family.side_of(&group.name, 0);
        let p99_ms = self.family.ledger.with_measurements(|recorded| {
            recorded.get(Check::Freshness, &group.name, Some(side))?.measurement.value
        });
        let of_samples = || {
            let (traces, now_ms) = (self.freshness.as_ref()?.traces(&group.name), self.family.env().now_ms());
            let totals =
                traces.into_iter().filter_map(|trace| trace.total_ms(group.freshness_budget_ms, now_ms));
            Percentiles::of(totals).map(|found| found.p99_ms)
        };
        p99_ms.or_else(of_samples).unwrap_or(0)
    }

    pub(super) async fn fan_out(&self) -> Result<FanOut, LinkerError> {
        let (family, mut fan_out) = (&self.family, FanOut::new());
        for side in [Side::Source, Side::Target] {
            let groups: Vec<&str> = family
                .plan
                .groups
                .iter()
                .map(|group| group.name.as_str())
                .filter(|group| family.side_of(group, 0) == side)
                .collect();
            if groups.is_empty() {
                continue;
            }
            let client = family.connect(side, "drill", REQUEST_TIMEOUT).await?.client;
            let failed = || LinkerError::cluster(side, "fetch committed offsets");
            for (group, committed) in offset_fetch_groups(&client, &groups).await.map_err(failed())? {
                committed
                    .map_err(failed())?
                    .into_keys()
                    .for_each(|id| fan_out.entry(id.topic).or_default().extend([group.clone()]));
            }
        }
        let unplanned = family.running().map(|running| running.unplanned_groups().groups).unwrap_or_default();
        for group in unplanned.into_iter().filter(|group| group.activity != Activity::Idle) {
            group
                .topics
                .into_iter()
                .for_each(|topic| fan_out.entry(topic).or_default().extend([group.group.clone()]));
        }
        Ok(fan_out)
    }
}
