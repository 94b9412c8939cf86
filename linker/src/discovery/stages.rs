//! Compares the latest scan of a cluster with the journal: how much of the estate is unplanned, linked, moved
//! and completed.

use std::collections::{HashMap, HashSet};

use towpath_api::{EstateProgress, EstateShare};
use towpath_linker_base::state::Recorded;
use towpath_plans::Side;
use towpath_plans::discovery::{Inventory, InventorySection};
use towpath_plans::model::{TopicPattern, TopicSelector};
use towpath_plans::transition::{GroupState, LinkState, Route};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Unplanned,
    Linked,
    Moved,
    Completed,
}

/// The stages of the topics and consumer groups that `inventory` or a plan names. `redeploying` are the
/// families whose producers may still write to the source after their cutover.
pub fn estate_progress(inventory: &Inventory, recorded: &Recorded, redeploying: &[String]) -> EstateProgress {
    let mut topics: HashMap<&str, Stage> = HashMap::new();
    let mut patterns: Vec<(&TopicPattern, Stage)> = Vec::new();
    let mut groups: HashMap<&str, Stage> = HashMap::new();
    let redeploying: HashSet<&String> = redeploying.iter().collect();
    let mut records: Vec<_> = recorded.families.values().collect();
    records.retain(|record| {
        record.linked.source_cluster_id == inventory.cluster_id && record.link.state != LinkState::Cancelled
    });
    for record in records {
        let is_completed = record.link.state == LinkState::Completed;
        let stage = match &record.producers {
            _ if is_completed => Stage::Completed,
            _ if redeploying.contains(&record.linked.plan.family) => Stage::Linked,
            Some(producers) if producers.side() == Side::Target => Stage::Moved,
            _ => Stage::Linked,
        };
        for selector in &record.linked.plan.topics {
            match selector {
                TopicSelector::Name(name) => drop(topics.insert(name, stage)),
                TopicSelector::Pattern(pattern) => patterns.push((pattern, stage)),
            }
        }
        for group in &record.linked.plan.groups {
            let stage = match record.groups.get(&group.name) {
                _ if is_completed => Stage::Completed,
                Some(moved) if moved.state == GroupState::Completed => Stage::Completed,
                Some(moved) if moved.route() == Route::Target => Stage::Moved,
                _ => Stage::Linked,
            };
            groups.insert(&group.name, stage);
        }
    }
    let mut shares = [EstateShare { bytes: Some(0), ..EstateShare::default() }; 4];
    for topic in inventory.topics.iter().filter(|topic| topic.role.is_data()) {
        let by_pattern = || {
            patterns.iter().filter(|(pattern, _)| pattern.matches(&topic.name)).map(|(_, stage)| *stage).min()
        };
        let stage = topics.remove(topic.name.as_str()).or_else(by_pattern).unwrap_or(Stage::Unplanned);
        let share = &mut shares[stage as usize];
        share.topics += 1;
        share.bytes = share.bytes.zip(topic.bytes).map(|(sum, bytes)| sum + bytes);
    }
    for group in inventory.groups.iter().filter(|group| group.is_consumer()) {
        shares[groups.remove(group.name.as_str()).unwrap_or(Stage::Unplanned) as usize].groups += 1;
    }
    // The scan lacks what was created after it, and what was deleted from the source after its migration.
    topics.into_values().for_each(|stage| shares[stage as usize].topics += 1);
    groups.into_values().for_each(|stage| shares[stage as usize].groups += 1);
    let [unplanned, linked, moved, completed] = shares;
    EstateProgress {
        cluster: inventory.cluster.clone(),
        observed_ms: inventory.observed_ms,
        is_complete: inventory.is_complete(InventorySection::Topics)
            && inventory.is_complete(InventorySection::Groups),
        problem: None,
        unplanned,
        linked,
        moved,
        completed,
    }
}

#[cfg(test)]
mod tests {
    use towpath_linker_base::state::{Entry, Linked};
    use towpath_plans::Plan;
    use towpath_plans::discovery::TopicFacts;
    use towpath_plans::model::GroupPlan;

    use super::*;

    #[test]
    fn planned_topics_and_groups_count_although_the_scan_lacks_them() {
        let mut plan = Plan::new("views", "legacy", "towpath");
        let pattern = TopicSelector::Pattern(TopicPattern::new("views.*").unwrap());
        plan.topics = vec![TopicSelector::Name("deleted".into()), pattern];
        plan.groups = vec![GroupPlan::named("ranker")];
        let mut recorded = Recorded::default();
        recorded.apply(&Entry::Linked(Box::new(Linked::of(plan))));
        let topic = |name: &str, bytes| TopicFacts { name: name.into(), bytes, ..TopicFacts::default() };
        let topics = vec![topic("carts", None), topic("views-eu", Some(7))];
        let progress = estate_progress(
            &Inventory { cluster_id: "s".into(), topics, ..Inventory::default() },
            &recorded,
            &[],
        );
        assert_eq!(progress.unplanned, EstateShare { topics: 1, groups: 0, bytes: None });
        assert_eq!(progress.linked, EstateShare { topics: 2, groups: 1, bytes: Some(7) });
    }
}
