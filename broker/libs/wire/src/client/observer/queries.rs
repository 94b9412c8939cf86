//! The queries that an observer batches. Each returns `None` if the client must send its own request.
//!
//! The futures are boxed, because they call the same admin operations that call them.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;

use super::Member;
use super::batcher::{BatchClient, Batcher, Outcomes};
use crate::client::admin::{
    CommittedOffset, ConfigValue, Each, GroupDescription, ListedOffset, OffsetSpec, TopicOperations,
    cluster_operations, describe_groups, describe_topic_configs, group_operations, list_offsets,
    offset_fetch_groups, topic_operations,
};
use crate::client::{Client, ClusterMetadata, TopicPartition};

const TOPICS_MAX: usize = 500;
/// Each topic has dozens of configs.
const CONFIGURED_TOPICS_MAX: usize = 200;
const PARTITIONS_MAX: usize = 2_000;
/// A response has the members or the offsets of each group.
const GROUPS_MAX: usize = 100;

type Configs = BTreeMap<String, ConfigValue>;
type Committed = BTreeMap<TopicPartition, CommittedOffset>;
type Batched<'a, K, V> = BoxFuture<'a, Option<Each<K, V>>>;

pub(super) struct Batchers {
    /// Each topic gets the whole response.
    metadata: Arc<Batcher<String, Arc<ClusterMetadata>>>,
    all_topics: Arc<Batcher<(), Arc<ClusterMetadata>>>,
    cluster_operations: Arc<Batcher<(), i32>>,
    topic_configs: Arc<Batcher<String, Configs>>,
    topic_operations: Arc<Batcher<String, TopicOperations>>,
    log_starts: Arc<Batcher<TopicPartition, ListedOffset>>,
    high_watermarks: Arc<Batcher<TopicPartition, ListedOffset>>,
    last_stable: Arc<Batcher<TopicPartition, ListedOffset>>,
    groups: Arc<Batcher<String, GroupDescription>>,
    group_operations: Arc<Batcher<String, i32>>,
    committed: Arc<Batcher<String, Committed>>,
}

impl Batchers {
    pub(super) fn new(client: Client) -> Batchers {
        let sender = &BatchClient::new(client);
        Batchers {
            metadata: Batcher::new(sender, TOPICS_MAX, request_metadata),
            all_topics: Batcher::new(sender, 1, request_all_topics),
            cluster_operations: Batcher::new(sender, 1, request_cluster_operations),
            topic_configs: Batcher::new(sender, CONFIGURED_TOPICS_MAX, request_topic_configs),
            topic_operations: Batcher::new(sender, TOPICS_MAX, request_topic_operations),
            log_starts: Batcher::new(sender, PARTITIONS_MAX, |client, partitions| {
                request_offsets(client, partitions, OffsetSpec::Earliest)
            }),
            high_watermarks: Batcher::new(sender, PARTITIONS_MAX, |client, partitions| {
                request_offsets(client, partitions, OffsetSpec::Latest)
            }),
            last_stable: Batcher::new(sender, PARTITIONS_MAX, |client, partitions| {
                request_offsets(client, partitions, OffsetSpec::ReadCommittedLatest)
            }),
            groups: Batcher::new(sender, GROUPS_MAX, request_groups),
            group_operations: Batcher::new(sender, GROUPS_MAX, request_group_operations),
            committed: Batcher::new(sender, GROUPS_MAX, request_committed),
        }
    }
}

impl Member {
    fn query<K, V>(&self, batcher: &Arc<Batcher<K, V>>, keys: Vec<K>) -> Batched<'_, K, V>
    where
        K: Ord + Clone + Send + Sync + 'static,
        V: Clone + Send + Sync + 'static,
    {
        let submitted = batcher.submit(keys, self.linger(), self.tolerance());
        Box::pin(async move {
            let result = submitted?;
            tokio::select! {
                biased;
                outcomes = result => outcomes.ok(),
                () = self.guarded() => None,
            }
        })
    }

    /// `None` selects all topics.
    pub(in crate::client) fn metadata(
        &self,
        topics: Option<&[&str]>,
    ) -> BoxFuture<'_, Option<ClusterMetadata>> {
        let Some(topics) = topics else {
            let batched = self.query(&self.shared.batchers.all_topics, vec![()]);
            return Box::pin(async move {
                let all = batched.await?.into_values().next()?.ok()?;
                Some(Arc::unwrap_or_clone(all))
            });
        };
        let batched = self.query(&self.shared.batchers.metadata, owned(topics));
        Box::pin(async move {
            let outcomes = batched.await?;
            let all = outcomes.values().next()?.as_ref().ok()?;
            let mut topics = BTreeMap::new();
            for name in outcomes.keys() {
                topics.insert(name.clone(), all.topics.get(name)?.clone());
            }
            Some(ClusterMetadata {
                cluster_id: all.cluster_id.clone(),
                brokers: all.brokers.clone(),
                controller: all.controller,
                topics,
            })
        })
    }

    pub(in crate::client) fn cluster_operations(&self) -> Batched<'_, (), i32> {
        self.query(&self.shared.batchers.cluster_operations, vec![()])
    }

    pub(in crate::client) fn topic_configs<T: AsRef<str>>(
        &self,
        topics: &[T],
    ) -> Batched<'_, String, Configs> {
        self.query(&self.shared.batchers.topic_configs, owned(topics))
    }

    pub(in crate::client) fn topic_operations(
        &self,
        topics: &[String],
    ) -> Batched<'_, String, TopicOperations> {
        self.query(&self.shared.batchers.topic_operations, topics.to_vec())
    }

    pub(in crate::client) fn offsets(
        &self,
        partitions: &[TopicPartition],
        spec: OffsetSpec,
    ) -> Batched<'_, TopicPartition, ListedOffset> {
        let batchers = &self.shared.batchers;
        let batcher = match spec {
            OffsetSpec::Earliest => &batchers.log_starts,
            OffsetSpec::Latest => &batchers.high_watermarks,
            OffsetSpec::ReadCommittedLatest => &batchers.last_stable,
            // No poll of an idle client needs these, and a search by time reads the broker's disk.
            OffsetSpec::LogEnd | OffsetSpec::MaxTimestamp | OffsetSpec::EarliestLocal | OffsetSpec::At(_) => {
                return Box::pin(async { None });
            }
        };
        self.query(batcher, partitions.to_vec())
    }

    pub(in crate::client) fn groups<T: AsRef<str>>(
        &self,
        groups: &[T],
    ) -> Batched<'_, String, GroupDescription> {
        self.query(&self.shared.batchers.groups, owned(groups))
    }

    pub(in crate::client) fn group_operations<T: AsRef<str>>(
        &self,
        groups: &[T],
    ) -> Batched<'_, String, i32> {
        self.query(&self.shared.batchers.group_operations, owned(groups))
    }

    pub(in crate::client) fn committed<T: AsRef<str>>(&self, groups: &[T]) -> Batched<'_, String, Committed> {
        self.query(&self.shared.batchers.committed, owned(groups))
    }
}

fn owned<T: AsRef<str>>(names: &[T]) -> Vec<String> {
    names.iter().map(|name| name.as_ref().to_owned()).collect()
}

fn request_metadata(client: Client, topics: Vec<String>) -> Outcomes<String, Arc<ClusterMetadata>> {
    Box::pin(async move {
        let all = Arc::new(client.metadata(&topics).await?);
        Ok(topics.into_iter().map(|name| (name, Ok(all.clone()))).collect())
    })
}

fn request_all_topics(client: Client, _: Vec<()>) -> Outcomes<(), Arc<ClusterMetadata>> {
    Box::pin(async move {
        let all = Arc::new(client.metadata_all_uncached().await?);
        Ok(BTreeMap::from([((), Ok(all))]))
    })
}

fn request_cluster_operations(client: Client, _: Vec<()>) -> Outcomes<(), i32> {
    Box::pin(async move {
        let allowed = cluster_operations(&client).await?;
        Ok(BTreeMap::from([((), Ok(allowed))]))
    })
}

fn request_topic_configs(client: Client, topics: Vec<String>) -> Outcomes<String, Configs> {
    Box::pin(async move { describe_topic_configs(&client, &topics).await })
}

fn request_topic_operations(client: Client, topics: Vec<String>) -> Outcomes<String, TopicOperations> {
    Box::pin(async move {
        let found = topic_operations(&client, topics).await?;
        Ok(found.into_iter().map(|(name, operations)| (name, Ok(operations))).collect())
    })
}

fn request_offsets(
    client: Client,
    partitions: Vec<TopicPartition>,
    spec: OffsetSpec,
) -> Outcomes<TopicPartition, ListedOffset> {
    Box::pin(async move { list_offsets(&client, &partitions, spec).await })
}

fn request_groups(client: Client, groups: Vec<String>) -> Outcomes<String, GroupDescription> {
    Box::pin(async move { describe_groups(&client, &groups).await })
}

fn request_group_operations(client: Client, groups: Vec<String>) -> Outcomes<String, i32> {
    Box::pin(async move { group_operations(&client, &groups).await })
}

fn request_committed(client: Client, groups: Vec<String>) -> Outcomes<String, Committed> {
    Box::pin(async move { offset_fetch_groups(&client, &groups).await })
}
