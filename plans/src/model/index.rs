//! Finds the plans that may concern a topic, a group or another plan, without visiting the rest of an estate.
//!
//! Each result may contain too many plans, but never too few. The index ignores clusters, knows only the
//! literal prefix of a pattern, and keeps every version of a plan. Callers apply their own condition to the
//! result.

use std::collections::{BTreeMap, BTreeSet};

use super::plan::Plan;
use super::selector::{TopicSelector, with_prefix};

/// The caller chooses the key `K` that identifies a plan.
#[derive(Clone, Debug, Default)]
pub struct PlanIndex<K> {
    topics: PlansByName<K>,
    pattern_prefixes: PlansByName<K>,
    used_topics: PlansByName<K>,
    groups: PlansByName<K>,
    awaited_groups: PlansByName<K>,
    connectors: PlansByName<K>,
}

impl<K: Clone + Ord> PlanIndex<K> {
    pub fn add(&mut self, key: &K, plan: &Plan) {
        for selector in &plan.topics {
            match selector {
                TopicSelector::Name(name) => self.topics.add(name, key),
                TopicSelector::Pattern(pattern) => self.pattern_prefixes.add(pattern.prefix(), key),
            }
        }
        for topic in &plan.uses {
            self.used_topics.add(topic, key);
        }
        for group in &plan.groups {
            self.groups.add(&group.name, key);
            for awaited in &group.after {
                self.awaited_groups.add(awaited, key);
            }
        }
        for connector in &plan.connectors {
            self.connectors.add(connector, key);
        }
    }

    /// The plans that may mirror this topic, or a topic whose name collides with it.
    pub fn mirroring(&self, topic: &str) -> BTreeSet<K> {
        let mut found = self.topics.get(topic);
        let topic = normalized(topic);
        for prefix in (0..=topic.len()).filter_map(|length| topic.get(..length)) {
            found.extend(self.pattern_prefixes.0.get(prefix).into_iter().flatten().cloned());
        }
        found
    }

    pub fn with_group(&self, group: &str) -> BTreeSet<K> {
        self.groups.get(group)
    }

    /// The plans that may list a topic of `owner` under `uses`.
    pub fn using(&self, owner: &Plan) -> BTreeSet<K> {
        let users = owner.topics.iter().flat_map(|selector| match selector {
            TopicSelector::Name(name) => self.used_topics.get(name),
            TopicSelector::Pattern(pattern) => self.used_topics.starting_with(pattern.prefix()),
        });
        users.collect()
    }

    /// The plans that `plan` may need for its `uses` and `after`.
    pub fn dependencies(&self, plan: &Plan) -> BTreeSet<K> {
        let owners = plan.uses.iter().flat_map(|topic| self.mirroring(topic));
        let awaited = plan.groups.iter().flat_map(|group| &group.after);
        owners.chain(awaited.flat_map(|group| self.with_group(group))).collect()
    }

    /// The plans that may conflict with `plan`, need it, or be needed by it.
    pub fn related(&self, plan: &Plan) -> BTreeSet<K> {
        let mut found = self.dependencies(plan);
        found.extend(self.using(plan));
        for selector in &plan.topics {
            match selector {
                TopicSelector::Name(name) => found.extend(self.mirroring(name)),
                TopicSelector::Pattern(pattern) => {
                    found.extend(self.mirroring(pattern.prefix()));
                    found.extend(self.topics.starting_with(pattern.prefix()));
                    found.extend(self.pattern_prefixes.starting_with(pattern.prefix()));
                }
            }
        }
        for group in &plan.groups {
            found.extend(self.groups.get(&group.name));
            found.extend(self.awaited_groups.get(&group.name));
        }
        found.extend(plan.connectors.iter().flat_map(|name| self.connectors.get(name)));
        found
    }

    /// Adds the plans that `keys` need, directly or not. A check of these plans then misses no cycle, and
    /// finds every owner.
    pub fn with_dependencies<'a>(
        &self,
        mut keys: BTreeSet<K>,
        plan_of: impl Fn(&K) -> Option<&'a Plan>,
    ) -> BTreeSet<K> {
        let mut unvisited = Vec::from_iter(keys.iter().filter_map(&plan_of));
        while let Some(plan) = unvisited.pop() {
            for needed in self.dependencies(plan) {
                if keys.insert(needed.clone()) {
                    unvisited.extend(plan_of(&needed));
                }
            }
        }
        keys
    }
}

impl PlanIndex<usize> {
    /// Identifies each plan by its position.
    pub fn of<'a>(plans: impl IntoIterator<Item = &'a Plan>) -> PlanIndex<usize> {
        let mut index = PlanIndex::default();
        for (position, plan) in plans.into_iter().enumerate() {
            index.add(&position, plan);
        }
        index
    }
}

#[derive(Clone, Debug, Default)]
struct PlansByName<K>(BTreeMap<String, BTreeSet<K>>);

impl<K: Clone + Ord> PlansByName<K> {
    fn add(&mut self, name: &str, key: &K) {
        self.0.entry(normalized(name)).or_default().insert(key.clone());
    }

    fn get(&self, name: &str) -> BTreeSet<K> {
        self.0.get(&normalized(name)).cloned().unwrap_or_default()
    }

    fn starting_with(&self, prefix: &str) -> BTreeSet<K> {
        with_prefix(&self.0, &normalized(prefix)).flat_map(|(_, keys)| keys).cloned().collect()
    }
}

/// Kafka rejects two topics whose names differ only in '.' and '_'.
fn normalized(name: &str) -> String {
    name.replace('.', "_")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gates::internal_topics_pattern;
    use crate::model::TopicPattern;

    fn plan(keys: &str) -> Plan {
        Plan::from_yaml("plan.yaml", &format!("family: a\nsource: old\ntarget: new\n{keys}\n")).unwrap()
    }

    #[test]
    fn a_plan_is_related_only_to_the_plans_that_can_affect_it() {
        let cases: [(&str, &[usize]); 9] = [
            ("topics: [views.eu]\ngroups: [ranker]", &[0, 1, 2, 3]),
            ("topics: [views_eu]", &[0, 1, 2]),
            ("topics: [b]\nuses: [views.eu]", &[0, 1, 2]),
            ("topics: [c]\ngroups: [{ name: audit, after: [ranker] }]", &[0, 3]),
            ("topics: [{ pattern: 'cart.*' }]", &[4, 5, 6]),
            ("topics: [{ pattern: 'carts-.*' }]", &[4, 5]),
            ("topics: [d]\nuses: [cartons]", &[4, 6]),
            ("topics: [e]\nconnectors: [sink]", &[7, 8]),
            ("topics: [f]\nconnectors: [sink]", &[7, 8]),
        ];
        let plans = cases.map(|(keys, _)| plan(keys));
        let index = PlanIndex::of(&plans);
        for (plan, (keys, related)) in plans.iter().zip(cases) {
            assert_eq!(Vec::from_iter(index.related(plan)), related, "{keys}");
        }
        assert_eq!(index.with_dependencies([3].into(), |key| plans.get(*key)), [0, 3].into());
    }

    #[test]
    fn the_prefix_of_a_pattern_hides_no_topic() {
        let pieces = ["", "a", "b", "?", "*", "+", "{0}", "|", "(", ")", "[(]", r"\(", r"\.", "(?i)"];
        let topics = BTreeMap::from(
            ["a", "b", "A", "aa", "ab", "aB", "ba", "a.", "a.b"].map(|it| (it.to_owned(), ())),
        );
        for first in pieces {
            for second in pieces {
                for last in ["", "b", "|b"] {
                    let Ok(pattern) = TopicPattern::new(format!("a{first}{second}{last}")) else { continue };
                    let selector = TopicSelector::Pattern(pattern);
                    assert!(
                        selector.select(&topics).eq(topics.iter().filter(|(it, _)| selector.matches(it))),
                        "{selector}"
                    );
                }
            }
        }
        assert_eq!(TopicPattern::new(internal_topics_pattern("shop.app")).unwrap().prefix(), "shop.app-");
    }
}
