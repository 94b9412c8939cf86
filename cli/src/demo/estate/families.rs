//! The families of the console's demo.

use serde_json::json;

/// How far the demo itself takes a family.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    Unplanned,
    Linked,
    GroupsMoved,
    Completed,
}

pub struct Family {
    pub name: &'static str,
    /// With their partition counts.
    pub topics: &'static [(&'static str, i32)],
    /// With their member counts. Each group consumes all topics of the family.
    pub groups: &'static [(&'static str, usize)],
    /// The mean number of records per second and topic.
    pub rate: f64,
    pub stage: Stage,
}

#[rustfmt::skip]
pub const FAMILIES: [Family; 6] = [
    Family { name: "product-views", topics: &[("product-views", 6), ("product-impressions", 3)],
        groups: &[("view-analytics", 1), ("feature-builder", 2), ("ranker", 2)], rate: 40.0, stage: Stage::Linked },
    Family { name: "searches", topics: &[("searches", 3)], groups: &[("query-suggestions", 1), ("search-ranker", 1)], rate: 15.0, stage: Stage::GroupsMoved },
    Family { name: "carts", topics: &[("carts", 3)], groups: &[("cart-recommender", 1)], rate: 8.0, stage: Stage::Linked },
    Family { name: "experiments", topics: &[("experiments", 2)], groups: &[("experiment-reports", 1)], rate: 4.0, stage: Stage::Completed },
    Family { name: "inventory", topics: &[("inventory-deltas", 3), ("inventory-prices", 2)], groups: &[("stock-cache", 1)], rate: 6.0, stage: Stage::Unplanned },
    Family { name: "feedback-labels", topics: &[("feedback-labels", 2)], groups: &[("training-export", 1)], rate: 4.0, stage: Stage::Unplanned },
];

impl Family {
    /// JSON is YAML too. A family with three groups moves in waves.
    pub fn plan(&self) -> String {
        let mut plan = json!({
            "family": self.name,
            "source": "legacy",
            "target": "towpath",
            "topics": self.topics.iter().map(|(topic, _)| topic).collect::<Vec<_>>(),
            "groups": self.groups.iter().map(|(group, _)| json!({ "name": group, "pause_max": "10s" })).collect::<Vec<_>>(),
            "link": { "sync_interval": "2s" },
            "freshness": { "enabled": true },
        });
        if let [(canary, _), _, _, ..] = self.groups {
            plan["waves"] = json!({ "canary": canary, "soak": "10s", "parallel": 2 });
        }
        plan.to_string()
    }
}
