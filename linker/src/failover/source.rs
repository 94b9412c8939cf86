//! Whether a family's source can serve all of its partitions and groups.
//!
//! A cluster that accepts connections can still be useless: it may have lost leaders, in-sync replicas or
//! coordinators. Each broker is queried separately, because a client retries a request until all leaders respond.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::ResponseError;
use tokio::time::timeout;
use towpath_linker_base::cluster::reachability::Reachability;
use towpath_linker_base::cluster::{Cluster, offsets};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::state::FamilyRecord;
use towpath_linker_groups::positions::{committed, to_positions};
use towpath_plans::model::format_duration;
use towpath_plans::transition::Position;
use towpath_wire::client::admin::{OFFSETS_TOPIC, OffsetSpec, describe_topic_configs, group_hash};
use towpath_wire::client::{ClusterMetadata, TopicPartition};

use crate::connections::Clusters;

#[derive(Default)]
pub(crate) struct SourceState {
    /// The first reason why an ordinary cutover cannot succeed.
    pub obstacle: Option<String>,
    /// The last response of a source that is entirely unreachable.
    pub lost_ms: Option<i64>,
    /// `None` unless a broker has returned the metadata.
    pub cluster: Option<Cluster>,
    /// The high watermarks of the partitions whose leaders have responded.
    pub ends: BTreeMap<TopicPartition, i64>,
    /// The high watermarks that the mirror has last fetched.
    pub observed_ends: BTreeMap<TopicPartition, i64>,
    /// By group, the topics to which its members subscribed at the last poll.
    pub subscriptions: BTreeMap<String, BTreeSet<String>>,
    /// The committed offsets of the groups whose coordinators have responded.
    pub committed: BTreeMap<String, Vec<Position>>,
}

pub(crate) struct SourceCheck<'a> {
    pub clusters: &'a Clusters,
    pub reachability: &'a Reachability,
    pub record: &'a FamilyRecord,
    /// The timeout of each request.
    pub response_max: Duration,
}

impl SourceCheck<'_> {
    pub async fn run(&self) -> SourceState {
        let name = &self.record.linked.plan.source;
        if let Some(unreachable) = self.reachability.unreachable().remove(name) {
            let problem =
                if unreachable.failure.is_login_rejected { "rejects the login" } else { "is unreachable" };
            return SourceState {
                obstacle: Some(format!("{name} {problem}: {}", unreachable.failure.reason)),
                lost_ms: Some(unreachable.since_ms),
                ..SourceState::default()
            };
        }
        match self.connect().await {
            Ok((cluster, metadata)) => Box::pin(self.query(cluster, &metadata)).await,
            Err(cause) => SourceState {
                obstacle: Some(format!("{name} is unreachable: {cause}")),
                ..SourceState::default()
            },
        }
    }

    fn topics(&self) -> Vec<String> {
        let existing = self.record.topics.iter().filter(|(_, topic)| !topic.is_source_gone());
        existing.map(|(name, _)| name.clone()).chain(self.record.linked.plan.uses.iter().cloned()).collect()
    }

    async fn connect(&self) -> Result<(Cluster, ClusterMetadata), String> {
        let linked = &self.record.linked;
        let mut topics = self.topics();
        topics.push(OFFSETS_TOPIC.to_owned());
        self.in_time(async {
            let cluster =
                self.clusters.find(&linked.plan.source, &linked.source_cluster_id, Side::Source).await?;
            let metadata = cluster.client.metadata(&topics).await;
            let metadata = metadata.map_err(LinkerError::cluster(Side::Source, "look up topics"))?;
            Ok((cluster, metadata))
        })
        .await
    }

    async fn query(&self, cluster: Cluster, metadata: &ClusterMetadata) -> SourceState {
        let mut obstacles = Vec::new();
        let mut by_leader: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
        for name in self.topics() {
            let Some(topic) = metadata.topics.get(&name) else { continue };
            // Only a running link can retire a deleted topic.
            if topic.error.is_some_and(|error| error != ResponseError::UnknownTopicOrPartition) {
                obstacles.push(format!("topic {name} is not available"));
            }
            for partition in &topic.partitions {
                let id = TopicPartition::new(name.as_str(), partition.index);
                match partition.leader {
                    Some(leader) => by_leader.entry(leader).or_default().push(id),
                    None => obstacles.push(format!("{id} has no leader")),
                }
            }
        }
        let client = &cluster.client;
        let groups = self.open_groups();
        let (ends, commits, underreplicated) = tokio::join!(
            join_all(by_leader.values().map(|ids| self.in_time(offsets(
                client,
                Side::Source,
                ids,
                OffsetSpec::Latest
            )))),
            join_all(groups.iter().map(|group| self.in_time(committed(client, group)))),
            self.below_min_insync(&cluster, metadata),
        );
        obstacles.extend(underreplicated);
        let mut state = SourceState::default();
        for (partitions, ends) in by_leader.values().zip(ends) {
            match ends {
                Ok(ends) => state.ends.extend(ends),
                Err(cause) => {
                    obstacles.push(format!("the end offset of {} is not available: {cause}", partitions[0]))
                }
            }
        }
        for (group, commits) in groups.into_iter().zip(commits) {
            match commits {
                Ok(commits) => drop(state.committed.insert(group.to_owned(), to_positions(&commits))),
                Err(cause) => {
                    obstacles.push(format!("the coordinator of group {group} is not available: {cause}"))
                }
            }
        }
        state.obstacle = obstacles.first().map(|obstacle| format!("on {}, {obstacle}", cluster.name));
        state.cluster = Some(cluster);
        state
    }

    fn open_groups(&self) -> Vec<&str> {
        let names = self.record.linked.plan.groups.iter().map(|group| group.name.as_str());
        names.filter(|name| !self.record.group(name).state.is_over()).collect()
    }

    /// A partition that rejects the family's writes or commits.
    async fn below_min_insync(&self, cluster: &Cluster, metadata: &ClusterMetadata) -> Option<String> {
        let groups = self.open_groups();
        for (name, topic) in &metadata.topics {
            let count = topic.partitions.len() as i32;
            let is_needed = |index: i32| {
                name != OFFSETS_TOPIC
                    || groups.iter().any(|group| (group_hash(group) & i32::MAX) % count == index)
            };
            let shrunk = topic
                .partitions
                .iter()
                .filter(|it| it.in_sync.len() < it.replicas.len() && is_needed(it.index));
            let Some(worst) = shrunk.min_by_key(|partition| partition.in_sync.len()) else { continue };
            let described =
                timeout(self.response_max, describe_topic_configs(&cluster.client, &[name])).await;
            let configs = match described {
                Ok(Ok(mut described)) => described.remove(name).and_then(Result::ok).unwrap_or_default(),
                Ok(Err(_)) | Err(_) => {
                    return Some(format!("topic {name} lacks replicas, and cannot be described"));
                }
            };
            let minimum =
                configs.get("min.insync.replicas").and_then(|config| config.value.as_deref()?.parse().ok());
            if worst.in_sync.len() < minimum.unwrap_or(1) {
                return Some(format!(
                    "{name}-{} has fewer in-sync replicas than min.insync.replicas",
                    worst.index
                ));
            }
        }
        None
    }

    async fn in_time<T>(&self, request: impl Future<Output = Result<T, LinkerError>>) -> Result<T, String> {
        match timeout(self.response_max, Box::pin(request)).await {
            Ok(response) => response.map_err(|error| error.message_and_fix().0),
            Err(_) => {
                Err(format!("no response within {}", format_duration(self.response_max.as_millis() as u64)))
            }
        }
    }
}
