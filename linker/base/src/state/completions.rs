//! What a family has moved for good. A new link between the same clusters would hold those groups on the target,
//! and overwrite their committed offsets with the source's outdated ones.
//!
//! The family's next migration replaces its record, so the record keeps the completions of earlier links.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use towpath_plans::Plan;
use towpath_plans::topics::identity::LinkedTopic;
use towpath_plans::transition::{GroupState, LinkState, ProducersState};

use super::{FamilyRecord, Linked, Recorded};

/// Part of the error for the plan of a completed family whose topics are gone. `migrate` recognizes it.
pub const COMPLETED_TOPICS_DELETED: &str = "is completed, but its topics have since been deleted";

/// The completed parts of a link that has ended.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CompletedLink {
    pub plan: Plan,
    pub source_cluster_id: String,
    pub target_cluster_id: String,
    /// Journals of version 0.4 and earlier lack the topics' IDs.
    pub topics: BTreeMap<String, LinkedTopic>,
    /// False if the link was cancelled after another service had taken it over.
    pub has_moved_topics: bool,
    pub groups: Vec<String>,
    /// When the link's last plan was linked.
    #[serde(default)]
    pub linked_ms: i64,
    #[serde(default)]
    pub ended_ms: i64,
}

impl Recorded {
    /// A topic of the completed plan as it was linked. A topic under `uses` is in the record of its owning link.
    /// That link was active when the plan was linked, so it is the first one to end afterwards.
    pub fn completed_topic<'a>(
        &'a self,
        completed: &'a CompletedLink,
        name: &str,
    ) -> Option<&'a LinkedTopic> {
        if completed.plan.mirrors(name) {
            return completed.topics.get(name);
        }
        let is_owner = |plan: &Plan, source_id: &str, target_id: &str| {
            plan.mirrors(name)
                && source_id == completed.source_cluster_id
                && target_id == completed.target_cluster_id
        };
        let mut owners = Vec::new();
        for record in self.records(self.plan_index().mirroring(name)) {
            for earlier in record.earlier_completions.iter().filter(|it| it.has_moved_topics) {
                if is_owner(&earlier.plan, &earlier.source_cluster_id, &earlier.target_cluster_id) {
                    owners.push((earlier.ended_ms, &earlier.topics));
                }
            }
            let Linked { plan, source_cluster_id, target_cluster_id, .. } = &record.linked;
            if record.link.state != LinkState::Cancelled
                && is_owner(plan, source_cluster_id, target_cluster_id)
            {
                owners.push((record.ended_ms(), &record.topics));
            }
        }
        owners.retain(|(ended_ms, _)| *ended_ms >= completed.linked_ms);
        let (_, topics) = owners.into_iter().min_by_key(|(ended_ms, _)| *ended_ms)?;
        topics.get(name)
    }
}

impl FamilyRecord {
    /// Whether the completion is journaled. Its last steps may be in progress.
    pub fn is_completed(&self) -> bool {
        self.link.state == LinkState::Completed
            || self.producers.as_ref().is_some_and(|it| it.state == ProducersState::Ending)
    }

    /// The completions from the cluster `source_id` to `target_id`, except those whose target the family has
    /// left again by a later completion.
    pub fn completions_between(&self, source_id: &str, target_id: &str) -> Vec<CompletedLink> {
        let mut found = Vec::new();
        for completed in self.earlier_completions.iter().cloned().chain(self.completion()) {
            if completed.source_cluster_id == source_id && completed.target_cluster_id == target_id {
                found.push(completed);
            } else if completed.source_cluster_id == target_id && completed.has_moved_topics {
                found.clear();
            }
        }
        found
    }

    /// When the completion was journaled. An active link ends after all others.
    fn ended_ms(&self) -> i64 {
        let ending = self.producers.as_ref().filter(|it| it.state == ProducersState::Ending);
        ending.map_or(i64::MAX, |it| it.since_ms)
    }

    /// What the current link has completed, once it is ending.
    pub fn completion(&self) -> Option<CompletedLink> {
        let has_moved_topics = self.is_completed();
        if !has_moved_topics && !self.is_over() {
            return None;
        }
        let completed = self.groups.values().filter(|group| group.state == GroupState::Completed);
        let groups = Vec::from_iter(completed.map(|group| group.group.clone()));
        if !has_moved_topics && groups.is_empty() {
            return None;
        }
        let Linked { plan, source_cluster_id, target_cluster_id, .. } = &self.linked;
        Some(CompletedLink {
            plan: plan.clone(),
            source_cluster_id: source_cluster_id.clone(),
            target_cluster_id: target_cluster_id.clone(),
            topics: self.topics.clone(),
            has_moved_topics,
            groups,
            linked_ms: self.linked.at_ms,
            ended_ms: self.ended_ms(),
        })
    }
}
