//! The journal's record of the topics of each link. The offsets of a topic leave the journal with the topic.

use std::collections::BTreeMap;

use towpath_plans::start::Omitted;
use towpath_plans::topics::identity::{LinkedTopic, TopicPhase};

use super::{FamilyRecord, Recorded};

impl Recorded {
    /// The record of a topic that `family` mirrors or uses.
    pub fn linked_topic(&self, family: &str, topic: &str) -> Option<&LinkedTopic> {
        let record = self.families.get(family)?;
        if let Some(own) = record.topics.get(topic) {
            return Some(own);
        }
        let linked = &record.linked;
        let owner =
            self.owning_link_of(topic, family, &linked.source_cluster_id, &linked.target_cluster_id)?;
        self.families.get(owner)?.topics.get(topic)
    }

    /// The families that have not ended, and whose groups may consume this topic of `family`.
    pub fn readers_of_topic(&self, family: &str, topic: &str) -> Vec<&FamilyRecord> {
        let Some(owner) = self.families.get(family).map(|record| &record.linked) else { return Vec::new() };
        let mut readers = Vec::new();
        for record in self.possible_readers(&owner.plan) {
            let linked = &record.linked;
            let uses_topic = linked.plan.uses.iter().any(|used| used == topic)
                && linked.source_cluster_id == owner.source_cluster_id
                && linked.target_cluster_id == owner.target_cluster_id;
            if !record.is_over() && (linked.plan.family == family || uses_topic) {
                readers.push(record);
            }
        }
        readers
    }

    pub(super) fn change_topics(&mut self, family: &str, topics: &BTreeMap<String, Option<LinkedTopic>>) {
        for (name, topic) in topics {
            let Some(record) = self.families.get_mut(family) else { return };
            let Some(topic) = topic else {
                record.topics.remove(name);
                continue;
            };
            record.topics.insert(name.clone(), topic.clone());
            if !matches!(topic.phase, TopicPhase::Restarting(_) | TopicPhase::Retiring) {
                continue;
            }
            if topic.phase == TopicPhase::Retiring
                && let Some(producers) = &mut record.producers
            {
                producers.topics.retain(|moved| moved != name);
            }
            if topic.is_source_gone() {
                record.forget_source_log(name);
            }
            let readers = self.readers_of_topic(family, name);
            let readers: Vec<String> = readers.iter().map(|it| it.linked.plan.family.clone()).collect();
            for reader in readers {
                if let Some(record) = self.families.get_mut(&reader) {
                    record.forget_group_offsets(name, topic.is_source_gone());
                }
            }
        }
    }
}

impl FamilyRecord {
    fn forget_source_log(&mut self, topic: &str) {
        let others = self.linked.omitted.topics().iter().filter(|omitted| omitted.topic != topic);
        self.linked.omitted = Omitted::new(others.cloned().collect());
        if let Some(failover) = &mut self.failover {
            failover.boundaries.retain(|boundary| boundary.topic != topic);
        }
        let Some(producers) = &mut self.producers else { return };
        // One offset stays, because an empty list means that the producers have never switched.
        producers.ends.retain(|end| end.topic != topic || end.partition == 0);
        for end in producers.ends.iter_mut().filter(|end| end.topic == topic) {
            end.offset = 0;
        }
    }

    fn forget_group_offsets(&mut self, topic: &str, is_source_gone: bool) {
        for group in self.groups.values_mut() {
            group.before.retain(|at| at.topic != topic);
            group.finals.retain(|at| at.topic != topic);
            group.given.retain(|at| at.topic != topic);
            group.saved_finals.retain(|at| at.topic != topic);
        }
        if is_source_gone {
            for positions in self.source_positions.values_mut().flatten() {
                positions.retain(|at| at.topic != topic);
            }
        }
    }
}
