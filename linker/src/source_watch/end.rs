//! When a watch ends, or lets its groups go.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::state::{Entry, FamilyRecord};
use towpath_plans::evidence::{Actor, Body};
use towpath_plans::source_watch::{WatchChange, WatchedTopics};
use towpath_wire::client::ClientError;
use uuid::Uuid;

use super::Watch;

/// The ID and the number of partitions of each topic that exists.
pub(super) type SeenTopics = BTreeMap<String, (Uuid, usize)>;

impl Watch {
    /// Another family whose link needs these topics or groups on the source: a migration back, or a repeated rehearsal.
    /// That link's records would otherwise be copied a second time.
    pub(super) fn succeeding_family(&self, topics: &WatchedTopics) -> Option<String> {
        let source_id = &self.linked.source_cluster_id;
        let succeeds = |other: &&FamilyRecord| {
            let linked = &other.linked;
            !other.is_over()
                && linked.plan.family != self.family()
                && (linked.source_cluster_id == *source_id || linked.target_cluster_id == *source_id)
        };
        self.journal.with(|recorded| {
            let of_topics = topics.keys().flat_map(|topic| recorded.mirroring(topic));
            let of_groups = self.linked.plan.groups.iter().flat_map(|group| recorded.with_group(&group.name));
            of_topics.chain(of_groups).find(succeeds).map(|other| other.linked.plan.family.clone())
        })
    }

    /// The watched topics, and those that the family's groups use.
    pub(super) fn topic_names(&self, topics: &WatchedTopics) -> Vec<String> {
        topics.keys().chain(&self.linked.plan.uses).cloned().collect()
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
        if metadata.cluster_id != cluster.id {
            self.clusters.forget(&cluster.id);
            let problem =
                format!("the address of {} now leads to cluster {}", cluster.name, metadata.cluster_id);
            return Err(LinkerError::refused(
                problem,
                "correct its `bootstrap` in the service configuration",
            ));
        }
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
