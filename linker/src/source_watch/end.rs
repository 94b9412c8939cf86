//! When a watch ends, or lets its groups go.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::state::{Entry, FamilyRecord, Linked};
use towpath_plans::evidence::{Actor, Body};
use towpath_plans::model::TopicSelector;
use towpath_plans::source_watch::{WatchChange, WatchedTopic, WatchedTopics, is_given_up};
use towpath_plans::transition::LinkState;
use towpath_wire::client::ClientError;
use uuid::Uuid;

use super::Watch;

/// The ID and the number of partitions of each topic that exists.
pub(super) type SeenTopics = BTreeMap<String, (Uuid, usize)>;

impl Watch {
    /// Another family that writes these topics to the source or to the target: a migration back, or a repeated rehearsal.
    /// That link's records would otherwise be copied a second time.
    pub(super) fn succeeding_family(&self, topics: &WatchedTopics) -> Option<String> {
        let Linked { source_cluster_id: source_id, target_cluster_id: target_id, .. } = &self.linked;
        let succeeds = |other: &&FamilyRecord| {
            let Linked { source_cluster_id: from, target_cluster_id: to, .. } = &other.linked;
            self.is_other_link(other) && (to == source_id || (from == source_id && to == target_id))
        };
        let linked = self.with_record(|record| record.topics.clone()).unwrap_or_default();
        let migrated = topics.keys().filter(|topic| linked.contains_key(*topic));
        self.journal.with(|recorded| {
            let other = migrated.flat_map(|topic| recorded.mirroring(topic)).find(succeeds)?;
            Some(other.linked.plan.family.clone())
        })
    }

    /// Another family whose link moves `group` from or to the source, and therefore decides where it consumes.
    pub(super) fn family_with_group(&self, group: &str) -> Option<String> {
        let source_id = &self.linked.source_cluster_id;
        let uses_source = |other: &&FamilyRecord| {
            self.is_other_link(other)
                && [&other.linked.source_cluster_id, &other.linked.target_cluster_id].contains(&source_id)
        };
        self.journal
            .with(|recorded| Some(recorded.with_group(group).find(uses_source)?.linked.plan.family.clone()))
    }

    fn is_other_link(&self, record: &FamilyRecord) -> bool {
        !record.is_over() && record.linked.plan.family != self.family()
    }

    /// Adds the source's new topics that a pattern of the plan selects, such as those with a date in their names. Their records are never copied without a command.
    pub(super) async fn select_new_topics(
        &self,
        source: &Cluster,
        topics: &mut WatchedTopics,
    ) -> Result<(), LinkerError> {
        let plan = &self.linked.plan;
        let has_pattern = plan.topics.iter().any(|selector| matches!(selector, TopicSelector::Pattern(_)));
        if !has_pattern || is_given_up(topics) {
            return Ok(());
        }
        let listed =
            source.client.metadata_all().await.map_err(LinkerError::cluster(Side::Source, "list topics"))?;
        let migrated = self.with_record(|record| record.topics.clone()).unwrap_or_default();
        let is_other_family = |other: &FamilyRecord| {
            other.linked.plan.family != self.family()
                && other.link.state != LinkState::Cancelled
                && other.linked.source_cluster_id == source.id
        };
        for name in
            listed.topics.into_keys().filter(|name| plan.mirrors(name) && !migrated.contains_key(name))
        {
            if !self.journal.with(|recorded| recorded.mirroring(&name).any(is_other_family)) {
                topics.entry(name).or_default();
            } else if let Some(topic) = topics.get_mut(&name) {
                *topic = WatchedTopic::excluded();
            }
        }
        Ok(())
    }

    /// The watched topics, and those that the family's groups use.
    pub(super) fn topic_names(&self, topics: &WatchedTopics) -> Vec<String> {
        let watched = topics.iter().filter(|(_, topic)| !topic.is_excluded).map(|(name, _)| name);
        watched.chain(&self.linked.plan.uses).cloned().collect()
    }

    pub(super) fn linked_source_id(&self, topic: &str) -> Uuid {
        self.with_record(|record| Some(record.topics.get(topic)?.source_id)).flatten().unwrap_or_default()
    }

    /// Omits only the topics that the cluster is known to lack.
    pub(super) async fn describe_topics(
        &self,
        cluster: &Cluster,
        side: Side,
        names: &[String],
    ) -> Result<SeenTopics, LinkerError> {
        let failed = || LinkerError::cluster(side, "describe the family's topics");
        let metadata = cluster.client.metadata(names).await.map_err(failed())?;
        let mut seen = SeenTopics::new();
        for (name, topic) in metadata.topics {
            match topic.error {
                None => drop(seen.insert(name, (topic.topic_id, topic.partitions.len()))),
                Some(ResponseError::UnknownTopicOrPartition) => {}
                Some(code) => {
                    return Err(failed()(ClientError::Kafka {
                        api: "Metadata",
                        subject: name,
                        code,
                        message: None,
                    }));
                }
            }
        }
        Ok(seen)
    }

    /// The topics on the target that the migration has created. A later topic of the same name gets no copies.
    pub(super) async fn migrated_topics(
        &self,
        target: &Cluster,
        names: &[String],
    ) -> Result<SeenTopics, LinkerError> {
        let mut seen = self.describe_topics(target, Side::Target, names).await?;
        let linked = self.with_record(|record| record.topics.clone()).unwrap_or_default();
        seen.retain(|name, (id, _)| {
            linked.get(name).is_none_or(|topic| topic.target_id.is_nil() || topic.target_id == *id)
        });
        Ok(seen)
    }

    /// Releases the groups, and stops watching the topics. The caller has locked `writes`.
    pub(super) async fn end(&self, actor: Option<Actor>, reason: &str) -> Result<(), LinkerError> {
        Box::pin(self.release_groups(None, actor.clone(), reason)).await?;
        if self.topics().is_none() {
            return Ok(());
        }
        // The totals leave the journal with the watch.
        Box::pin(self.record_totals(std::time::Duration::ZERO)).await?;
        let sentence = format!("{} is no longer watched: {reason}", self.linked.plan.source);
        self.record(actor, vec![Body::Noted { sentence }]).await?;
        self.journal
            .append(Entry::SourceWatch { family: self.family().to_owned(), change: WatchChange::Ended })
            .await
    }
}
