//! Lookups in the journal's state whose cost does not depend on the number of families. Every family polls,
//! so a poll that visited all families would make an idle service quadratic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use towpath_plans::Plan;
use towpath_plans::model::PlanIndex;

use super::{Armed, Entry, FamilyRecord, Recorded};

/// Derived from the state at the first lookup, and then updated by each entry. It is not stored.
#[derive(Clone, Debug, Default)]
pub(super) struct Index {
    plans: OnceLock<PlanIndex<String>>,
    /// Operation IDs by family.
    armed: OnceLock<BTreeMap<String, BTreeSet<String>>>,
    plans_revision: u64,
}

/// Two states are equal whether or not their indexes have been built.
impl PartialEq for Index {
    fn eq(&self, _: &Index) -> bool {
        true
    }
}

impl Recorded {
    /// Changes whenever a plan is linked or a link ends. It is comparable only within one process.
    pub fn plans_revision(&self) -> u64 {
        self.index.plans_revision
    }

    /// By family, including the families that have ended.
    pub fn plan_index(&self) -> &PlanIndex<String> {
        self.index.plans.get_or_init(|| {
            let mut plans = PlanIndex::default();
            for (name, record) in &self.families {
                plans.add(name, &record.linked.plan);
                for completed in &record.earlier_completions {
                    plans.add(name, &completed.plan);
                }
            }
            plans
        })
    }

    pub fn records(&self, families: BTreeSet<String>) -> impl Iterator<Item = &FamilyRecord> {
        families.into_iter().filter_map(|name| self.families.get(&name))
    }

    /// The families whose plan mirrors a topic of this name, in any state and between any clusters.
    pub fn mirroring<'a>(&'a self, topic: &str) -> impl Iterator<Item = &'a FamilyRecord> {
        self.records(self.plan_index().mirroring(topic)).filter(move |it| it.linked.plan.mirrors(topic))
    }

    /// The families whose plan has a group of this ID, in any state and between any clusters.
    pub fn with_group<'a>(&'a self, group: &str) -> impl Iterator<Item = &'a FamilyRecord> {
        self.records(self.plan_index().with_group(group))
            .filter(move |it| it.linked.plan.group(group).is_some())
    }

    /// The family of `owner`, and the families that may use its topics. The caller checks their `uses`.
    pub fn possible_readers<'a>(&'a self, owner: &Plan) -> impl Iterator<Item = &'a FamilyRecord> {
        let mut families = self.plan_index().using(owner);
        families.insert(owner.family.clone());
        self.records(families)
    }

    /// The armed moves and the migration of a family.
    pub fn armed_in<'a>(&'a self, family: &str) -> impl Iterator<Item = &'a Armed> {
        let by_family = self.index.armed.get_or_init(|| {
            let mut by_family: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
            for (id, armed) in &self.armed {
                by_family.entry(armed.family.clone()).or_default().insert(id.clone());
            }
            by_family
        });
        by_family.get(family).into_iter().flatten().filter_map(|id| self.armed.get(id))
    }

    /// Runs before `entry` is applied.
    pub(super) fn update_index(&mut self, entry: &Entry) {
        let index = &mut self.index;
        match entry {
            Entry::Linked(linked) => {
                index.plans_revision += 1;
                if let Some(plans) = index.plans.get_mut() {
                    plans.add(&linked.plan.family, &linked.plan);
                }
            }
            Entry::Link(link) if link.state.is_over() => index.plans_revision += 1,
            Entry::Armed(armed) => {
                if let Some(by_family) = index.armed.get_mut() {
                    let ids = by_family.entry(armed.family.clone()).or_default();
                    ids.retain(|id| self.armed.contains_key(id));
                    ids.insert(armed.id.clone());
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use towpath_plans::model::TopicSelector;

    use super::*;
    use crate::state::Linked;

    fn link(recorded: &mut Recorded, family: &str, topic: &str) -> Plan {
        let mut plan = Plan::new(family, "legacy", "towpath");
        plan.topics = vec![TopicSelector::Name(topic.into())];
        recorded.apply(&Entry::Linked(Box::new(Linked::of(plan.clone()))));
        plan
    }

    #[test]
    fn a_lookup_visits_one_family_of_many_and_follows_new_plans_and_checkpoints() {
        let mut recorded = Recorded::default();
        for number in 0..100 {
            let plan = link(&mut recorded, &format!("family-{number}"), &format!("topic-{number}"));
            assert_eq!(recorded.possible_readers(&plan).count(), 1);
        }
        link(&mut recorded, "family-7", "views");
        let restored: Recorded = serde_json::from_value(serde_json::to_value(&recorded).unwrap()).unwrap();
        for state in [recorded, restored] {
            assert_eq!(state.owning_link_of("views", "", "s", "t"), Some("family-7"));
            assert_eq!(state.mirroring("topic-7").count(), 0);
        }
    }
}
