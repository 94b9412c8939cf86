//! The topics as their owners have last defined them, and the requests of an administrator.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicUsize};

use towpath_plans::Side;
use towpath_wire::client::admin::{
    ConfigChange, ConfigResource, NewTopic, OffsetSpec, alter_configs, create_partitions, create_topic,
    delete_records, delete_topics, describe_topic_configs, list_offset,
};
use towpath_wire::client::{Client, ClientConfig, ClientError, TopicPartition};

use crate::agenda::{AGENDA, Change, Cleanup};
use crate::client::Offsets;
use crate::estate::{ESTATE, INPUT};
use crate::{network, world};

const MESSAGE_BYTES: &str = "max.message.bytes";

static ADDED_PARTITIONS: AtomicI32 = AtomicI32::new(0);
/// A low limit keeps the records cheap that exceed it.
static MESSAGE_BYTES_MAX: AtomicUsize = AtomicUsize::new(16_384);
static WAS_RECREATED: AtomicBool = AtomicBool::new(false);
static IS_ARCHIVE_RETIRED: AtomicBool = AtomicBool::new(false);

/// The partition count that the applications know. They send no Metadata requests.
pub fn partitions(topic: &str) -> i32 {
    let added = if topic == INPUT { ADDED_PARTITIONS.load(Relaxed) } else { 0 };
    ESTATE.partitions + added
}

pub fn announce_added_partition() {
    ADDED_PARTITIONS.fetch_add(1, Relaxed);
}

/// Returns the new limit of [`INPUT`], which no cluster has yet.
pub fn raise_message_bytes_max(by: usize) -> usize {
    MESSAGE_BYTES_MAX.fetch_add(by, Relaxed) + by
}

pub fn is_compacted(topic: &str) -> bool {
    topic == INPUT && AGENDA.cleanup == Cleanup::Compacted
}

/// Whether [`INPUT`] has had another topic ID on the source.
pub fn was_recreated() -> bool {
    WAS_RECREATED.load(Relaxed)
}

pub fn mark_recreated() {
    WAS_RECREATED.store(true, Relaxed);
}

/// Whether the plan lists [`crate::estate::ARCHIVE`].
pub fn has_archive() -> bool {
    AGENDA.has(Change::RetiredTopic) && !IS_ARCHIVE_RETIRED.load(Relaxed)
}

pub fn retire_archive() {
    IS_ARCHIVE_RETIRED.store(true, Relaxed);
}

/// A connection to a cluster that is up.
pub struct Admin {
    side: Side,
    client: Client,
}

impl Admin {
    pub async fn connect(side: Side) -> Admin {
        let config = ClientConfig::plaintext(network::address(side)).with_client_id("administrator");
        Admin { side, client: Client::connect(config, world::env()).await.unwrap() }
    }

    pub async fn create(&self, topic: &str) {
        let mut new = NewTopic::new(topic, partitions(topic));
        if topic == INPUT && AGENDA.has(Change::LargerRecords) {
            new = new.with_config(MESSAGE_BYTES, MESSAGE_BYTES_MAX.load(Relaxed).to_string());
        }
        if is_compacted(topic) {
            new = new
                .with_config("cleanup.policy", "compact")
                .with_config("max.compaction.lag.ms", "5000")
                .with_config("delete.retention.ms", "604800000");
        }
        create_topic(&self.client, new).await.unwrap();
    }

    pub async fn delete(&self, topic: &str) {
        let deleted = delete_topics(&self.client, &[topic.to_owned()]).await.unwrap();
        assert!(deleted.values().all(Result::is_ok), "the {} keeps {topic}: {deleted:?}", self.side);
    }

    /// Zero if the cluster has no such topic.
    pub async fn partition_count(&self, topic: &str) -> i32 {
        let metadata = self.client.metadata(&[topic.to_owned()]).await.unwrap();
        metadata.topics.get(topic).map_or(0, |found| found.partitions.len() as i32)
    }

    pub async fn extend(&self, topic: &str, partitions: i32) -> Result<(), ClientError> {
        create_partitions(&self.client, topic, partitions).await
    }

    pub async fn message_bytes_max(&self, topic: &str) -> usize {
        self.config(topic, MESSAGE_BYTES).await.parse().unwrap()
    }

    pub async fn config(&self, topic: &str, key: &str) -> String {
        let mut described = describe_topic_configs(&self.client, &[topic.to_owned()]).await.unwrap();
        let configs = described.remove(topic).unwrap().unwrap();
        configs[key].value.clone().unwrap()
    }

    pub async fn set_retention(&self, topic: &str, ms: Option<&str>) {
        let key = "retention.ms".to_owned();
        let change = match ms {
            Some(ms) => ConfigChange::Set(key, ms.to_owned()),
            None => ConfigChange::Unset(key),
        };
        alter_configs(&self.client, &ConfigResource::Topic(topic.to_owned()), &[change]).await.unwrap();
    }

    /// Deletes all records.
    pub async fn purge(&self, topic: &str) {
        let ends =
            Vec::from_iter((0..partitions(topic)).map(|index| (TopicPartition::new(topic, index), -1)));
        assert!(delete_records(&self.client, &ends).await.unwrap().values().all(Result::is_ok));
    }

    pub async fn set_message_bytes_max(&self, topic: &str, bytes: usize) -> Result<(), ClientError> {
        let resource = ConfigResource::Topic(topic.to_owned());
        let changes = [ConfigChange::Set(MESSAGE_BYTES.to_owned(), bytes.to_string())];
        alter_configs(&self.client, &resource, &changes).await
    }

    pub async fn offsets(&self, topic: &str, spec: OffsetSpec) -> Offsets {
        let mut offsets = Offsets::new();
        for partition in 0..partitions(topic) {
            let id = TopicPartition::new(topic, partition);
            let listed = list_offset(&self.client, &id, spec).await;
            let listed = listed.unwrap_or_else(|error| panic!("the {} lacks {id}: {error}", self.side));
            offsets.insert(partition, listed.offset);
        }
        offsets
    }
}
