//! The plans of one command: which others the check of each plan needs, and which plans can be linked
//! concurrently.

use std::collections::{BTreeMap, BTreeSet};

use super::cross_plan::PlanFile;
use super::index::PlanIndex;
use super::plan::Plan;
use super::selector::TopicSelector;
use crate::discovery::is_named_like_offsets;

/// Plans are identified by their position.
pub struct PlanSet<'a> {
    files: &'a [PlanFile],
    /// The linked plans, by family.
    replaced: BTreeMap<String, Plan>,
    index: PlanIndex<usize>,
    /// The plans that may mirror the offsets of MirrorMaker 2, which the check of any other plan may look
    /// for.
    with_offsets: BTreeSet<usize>,
}

impl<'a> PlanSet<'a> {
    /// Up to this many plans are each checked beside all others, and linked one after another.
    pub const FEW: usize = 16;
    /// Half of the requests that a service accepts concurrently by default.
    pub const BATCH_MAX: usize = 32;

    /// `linked` are the active plans. A plan can take over a topic or a group only if the new plan of its
    /// present family drops it.
    pub fn new(files: &'a [PlanFile], linked: impl IntoIterator<Item = Plan>) -> PlanSet<'a> {
        let replaced = BTreeMap::from_iter(linked.into_iter().map(|plan| (plan.family.clone(), plan)));
        let mut index = PlanIndex::of(files.iter().map(|file| &file.plan));
        let mut with_offsets = BTreeSet::new();
        for (position, PlanFile { plan, .. }) in files.iter().enumerate() {
            if let Some(old) = replaced.get(&plan.family) {
                index.add(&position, old);
            }
            if plan
                .topics
                .iter()
                .any(|it| matches!(it, TopicSelector::Name(name) if is_named_like_offsets(name)))
            {
                with_offsets.insert(position);
            }
        }
        PlanSet { files, replaced, index, with_offsets }
    }

    pub fn files(&self) -> &'a [PlanFile] {
        self.files
    }

    fn related(&self, position: usize) -> BTreeSet<usize> {
        if self.files.len() <= Self::FEW {
            return (0..self.files.len()).collect();
        }
        let plan = &self.files[position].plan;
        let versions = self.replaced.get(&plan.family).into_iter().chain([plan]);
        versions.flat_map(|plan| self.index.related(plan)).chain(self.with_offsets.iter().copied()).collect()
    }

    /// The other plans that can change the result of this plan's check.
    pub fn beside(&self, position: usize) -> BTreeSet<usize> {
        let mut beside =
            self.index.with_dependencies(self.related(position), |other| Some(&self.files[*other].plan));
        beside.remove(&position);
        beside
    }

    /// Splits `order` into batches of unrelated plans. A plan is checked against the journal, so it must not
    /// be checked while a related plan is still being linked.
    pub fn batches(&self, order: impl IntoIterator<Item = usize>) -> Vec<Vec<usize>> {
        let mut batches: Vec<Vec<usize>> = Vec::new();
        let mut batch_of: BTreeMap<usize, usize> = BTreeMap::new();
        let mut first_open = 0;
        for position in order {
            let after_related =
                self.related(position).iter().filter_map(|other| Some(batch_of.get(other)? + 1)).max();
            let is_full = |number: usize| batches.get(number).is_some_and(|it| it.len() == Self::BATCH_MAX);
            while is_full(first_open) {
                first_open += 1;
            }
            let mut number = after_related.unwrap_or(0).max(first_open);
            while is_full(number) {
                number += 1;
            }
            if number == batches.len() {
                batches.push(Vec::new());
            }
            batches[number].push(position);
            batch_of.insert(position, number);
        }
        batches
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::link_order;

    fn plan(family: usize, topic: usize) -> Plan {
        let mut plan = Plan::new(format!("family-{family}"), "old", "new");
        plan.topics = vec![TopicSelector::Name(format!("topic-{topic}"))];
        plan
    }

    #[test]
    fn the_plans_that_a_command_sends_grow_like_the_estate() {
        let mut files =
            Vec::from_iter((0..2_000).map(|number| PlanFile::of("plan.yaml", plan(number, number))));
        for file in &mut files[..1_999] {
            file.plan.uses = vec!["topic-1999".into()];
        }
        let set = PlanSet::new(&files, []);
        assert_eq!((0..2_000).map(|position| set.beside(position).len()).sum::<usize>(), 2 * 1_999);
        let batches = set.batches(link_order(&files));
        assert_eq!(batches[0], [1_999]);
        assert_eq!((batches.len(), batches.concat().len()), (64, 2_000));
    }

    #[test]
    fn plans_that_claim_or_hand_over_the_same_topic_are_never_linked_concurrently() {
        let mut files = Vec::from_iter((0..20).map(|number| PlanFile::of("plan.yaml", plan(number, number))));
        files[1].plan = plan(1, 0);
        let set = PlanSet::new(&files, [plan(4, 5)]);
        assert_eq!([set.beside(1), set.beside(5)], [[0].into(), [4].into()]);
        assert_eq!(set.batches(0..20)[1], [1, 5]);
    }
}
