//! Ends a link that has reopened a completed family, as `link` of version 0.6 and earlier could. Such a link holds
//! the live groups on the target, and overwrites their committed offsets with the source's.
//!
//! The journal's checkpoints of those versions do not keep the completion, but the evidence does.

use std::collections::{BTreeMap, BTreeSet};

use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::state::{FamilyRecord, Linked};
use towpath_plans::evidence::{Actor, Body, Line};
use towpath_plans::source_watch::WatchedTopics;
use towpath_plans::transition::{GroupState, LinkState};
use towpath_plans::{Plan, Side};

use super::Supervisor;

const BECAUSE: &str = "the family had been completed before its plan was linked again";

/// A completion as the evidence records it.
struct RecordedCompletion {
    plan: Plan,
    /// The IDs of the topics on the target, by name.
    topic_ids: BTreeMap<String, String>,
    actor: Actor,
    at: String,
}

impl Supervisor {
    /// Returns `false` if the family has no completion, and must start.
    ///
    /// # Errors
    /// The target does not respond, or the store fails.
    pub(super) async fn end_if_completed(&self, record: &FamilyRecord) -> Result<bool, LinkerError> {
        if !self.restore_completion(record).await? {
            return self.resume_completion(record).await;
        }
        self.resume_completion(&self.families.record_of(&record.linked.plan.family)?).await
    }

    /// A link under which something has moved, or whose topics were created again, is a new migration.
    async fn restore_completion(&self, record: &FamilyRecord) -> Result<bool, LinkerError> {
        let (plan, family) = (&record.linked.plan, &record.linked.plan.family);
        let has_moved = record.producers.is_some()
            || !record.connectors.is_empty()
            || record.groups.values().any(|group| group.state != GroupState::OnSource);
        if record.ended_terms.is_empty() || has_moved {
            return Ok(false);
        }
        let ledger = self.evidence.ledger_of(&record.linked).await?;
        // Damaged evidence must not keep a family from starting. An export reports the damage.
        let lines = ledger.lines().await.unwrap_or_default();
        let Some(completion) = last_completion(&lines) else { return Ok(false) };
        let topics = Vec::from_iter(completion.topic_ids.keys().filter(|it| plan.mirrors(it)).cloned());
        let topic_ids = if plan.topics.is_empty() {
            self.used_topic_ids(&record.linked, &completion.at).await?
        } else {
            topics.iter().map(|name| (name.clone(), completion.topic_ids[name].clone())).collect()
        };
        if !self.has_any_topic(&record.linked, &topic_ids).await? {
            return Ok(false);
        }
        let has_additions = plan.topics.iter().any(|topic| !completion.plan.topics.contains(topic))
            || plan.groups.iter().any(|group| completion.plan.group(&group.name).is_none());
        if has_additions {
            tracing::warn!(
                family,
                "the family was completed at {}, and linked again with more topics or groups; fix: link the \
                 completed plan again, restart the service, and link the additions as another family",
                completion.at
            );
            return Ok(false);
        }
        let sentence = format!(
            "the completion of {} is restored, because an earlier version had linked the plan again; that link may \
             have reset the target's topic configs and committed offsets to the source's, so records may be redelivered",
            completion.at
        );
        tracing::warn!(family, "{sentence}");
        ledger.record_signed(None, vec![Body::Noted { sentence }]).await?;
        self.force_completion(record, topics, WatchedTopics::new(), &ledger, &completion.actor, BECAUSE)
            .await?;
        Ok(true)
    }

    /// The IDs that the topics under `uses` had on the target at the time `at`, from the evidence of their owning links.
    async fn used_topic_ids(
        &self,
        linked: &Linked,
        at: &str,
    ) -> Result<BTreeMap<String, String>, LinkerError> {
        let uses = &linked.plan.uses;
        let owners: BTreeSet<String> = self.journal.with(|recorded| {
            let plans = uses.iter().flat_map(|topic| recorded.mirroring(topic)).map(|it| &it.linked);
            let to_same_target = plans.filter(|it| it.target_cluster_id == linked.target_cluster_id);
            to_same_target.map(|it| it.plan.family.clone()).collect()
        });
        let mut ids_by_time = BTreeMap::new();
        for owner in &owners {
            let lines = self.evidence.evidence_lines(owner).await.unwrap_or_default();
            for entry in lines.iter().filter_map(|line| line.entry().ok()) {
                if let Body::TopicLinked { topic, target_topic_id, .. } = entry.body
                    && uses.contains(&topic)
                    && entry.at.as_str() <= at
                {
                    ids_by_time.insert((entry.at, topic), target_topic_id);
                }
            }
        }
        let mut ids = BTreeMap::new();
        for ((_, topic), id) in ids_by_time {
            ids.insert(topic, id);
        }
        Ok(ids)
    }

    /// Whether one of the topics still has its ID on the target.
    async fn has_any_topic(
        &self,
        linked: &Linked,
        ids: &BTreeMap<String, String>,
    ) -> Result<bool, LinkerError> {
        if ids.is_empty() {
            return Ok(false);
        }
        let target = Cluster::connect(&self.config, &linked.plan.target, Side::Target, &self.env).await?;
        let listed = target.client.metadata(&Vec::from_iter(ids.keys())).await;
        let listed = listed.map_err(LinkerError::cluster(Side::Target, "look up topics"))?.topics;
        let is_same = |(name, id): (&String, &String)| {
            listed.get(name).is_some_and(|topic| topic.error.is_none() && topic.topic_id.to_string() == *id)
        };
        Ok(target.id == linked.target_cluster_id && ids.iter().any(is_same))
    }
}

fn last_completion(lines: &[Line]) -> Option<RecordedCompletion> {
    let (mut plan, mut actor, mut topic_ids) = (None, None, BTreeMap::new());
    let mut completion = None;
    for entry in lines.iter().filter_map(|line| line.entry().ok()) {
        // A completion that a restart has finished has no actor of its own.
        actor = entry.actor.or(actor);
        match entry.body {
            Body::PlanAdopted { plan: canonical, .. } => plan = serde_json::from_str::<Plan>(&canonical).ok(),
            Body::TopicLinked { topic, target_topic_id, .. } => {
                topic_ids.insert(topic, target_topic_id);
            }
            Body::LinkChanged { to: LinkState::Completed, .. } => {
                completion = Some(RecordedCompletion {
                    plan: plan.clone()?,
                    topic_ids: topic_ids.clone(),
                    actor: actor.clone()?,
                    at: entry.at,
                });
            }
            _ => {}
        }
    }
    completion
}
