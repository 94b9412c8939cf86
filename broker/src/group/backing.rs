//! What the group coordinator needs from the rest of the broker: its log, and which partitions exist.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use kafka_protocol::ResponseError;
use towpath_env::Env;
use towpath_wire::batch::{Batch, BatchBuilder, ControlKind};

use super::ownership::LoadedPartitions;
use super::records::Record;
use super::topics::{Topics, TopicsCache};
use crate::jobs::JobHealth;
use crate::metadata::config::Configs;
use crate::metadata::entry::TopicCreated;
use crate::metadata::{Entry, Metadata};
use crate::partition::{
    AppendError, Durable, Marker, Origin, Outcome, Partition, Partitions, ProducerEpoch, Refusal, ReplayItem,
};

/// The coordinator's topic, named as in Apache Kafka.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// Most decompressed bytes of one batch while loading. The coordinator writes uncompressed batches.
const BATCH_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Each operation is one batch, however many offsets it sets. 100,000 partitions fit.
const MESSAGE_BYTES_MAX: &str = "33554432";

/// Resolves when a write is durable (`Ok`), or has failed.
pub(super) type Write = Shared<BoxFuture<'static, Result<(), ResponseError>>>;

/// One item of the log.
#[derive(Clone, Debug)]
pub(super) enum LogEntry {
    Record(Record),
    InTransaction {
        producer_id: i64,
        record: Record,
    },
    Marker {
        producer_id: i64,
        outcome: Outcome,
    },
    /// See [`ReplayItem::Gap`].
    Gap(i64),
}

/// `__consumer_offsets`, and the topics that groups may commit to.
pub(super) trait Backing: Send + Sync + 'static {
    /// Partitions of the coordinator's topic; `None` when it does not exist.
    fn partitions(&self) -> Option<i32>;

    /// The partitions of the coordinator's topic that this broker owns.
    fn owned(&self) -> Vec<i32> {
        (0..self.partitions().unwrap_or(0)).collect()
    }

    /// `None` outside a broker.
    fn jobs(&self) -> Option<JobHealth> {
        None
    }

    /// `None` outside a broker.
    fn metadata(&self) -> Option<&Metadata> {
        None
    }

    /// The latest epoch of a producer in one partition of the coordinator's topic.
    fn producer(&self, _partition: i32, _id: i64) -> Option<ProducerEpoch> {
        None
    }

    /// Fails if another broker may coordinate the groups of this partition.
    fn check_owner(&self, _partition: i32) -> Result<(), ResponseError> {
        Ok(())
    }

    /// Creates the coordinator's topic unless it exists; returns its partition count.
    fn create(&self, partitions: i32) -> BoxFuture<'_, Result<i32, ResponseError>>;

    /// Queues the records as one batch. Writes become durable in the order of these calls.
    fn append(&self, partition: i32, records: &[Record]) -> Result<Write, ResponseError>;

    /// As [`Backing::append`], for records that take effect only if the producer's transaction commits.
    fn append_transactional(
        &self,
        partition: i32,
        producer: ProducerEpoch,
        records: &[Record],
    ) -> Result<Write, ResponseError>;

    /// Queues the marker that ends a transaction.
    fn append_marker(&self, partition: i32, marker: Marker) -> Result<Write, ResponseError>;

    /// Calls `visit` with every durable item of a partition, in order.
    fn replay<'a>(
        &'a self,
        partition: i32,
        visit: &'a mut (dyn FnMut(LogEntry) + Send),
    ) -> BoxFuture<'a, Result<(), String>>;

    /// Resolves once a replay would get past the gap at this offset.
    fn await_readable(&self, _partition: i32, _offset: i64) -> BoxFuture<'_, ()> {
        async {}.boxed()
    }

    /// Whether a link mirrors the topic or writes it back.
    fn is_linked(&self, _topic: &str) -> bool {
        false
    }

    /// How many partitions a topic has; 0 if it does not exist.
    fn partitions_of(&self, topic: &str) -> i32;

    /// The topics whose partitions can be assigned.
    fn topics(&self) -> Arc<Topics>;

    /// The configs that are set on a group.
    fn group_configs(&self, group_id: &str) -> Configs;

    /// Whether a client may commit an offset for this partition.
    fn has_partition(&self, topic: &str, partition: i32) -> bool {
        (0..self.partitions_of(topic)).contains(&partition)
    }
}

/// The broker's partitions and metadata.
pub(super) struct BrokerBacking {
    pub partitions: Partitions,
    pub metadata: Metadata,
    pub env: Env,
    pub topics: TopicsCache,
    /// `None` unless the broker is in a cluster.
    pub loaded_partitions: Option<LoadedPartitions>,
}

impl BrokerBacking {
    fn partition(&self, index: i32) -> Result<Arc<Partition>, ResponseError> {
        if let Some(loaded_partitions) = &self.loaded_partitions {
            return loaded_partitions.read().get(&index).cloned().ok_or(ResponseError::NotCoordinator);
        }
        let image = self.metadata.image();
        let topic = image.topic(OFFSETS_TOPIC).ok_or(ResponseError::CoordinatorNotAvailable)?;
        self.partitions.get(topic.id, index).ok_or(ResponseError::CoordinatorNotAvailable)
    }

    async fn create_topic(&self, partitions: i32) -> Result<i32, ResponseError> {
        let configs = [("cleanup.policy", "compact"), ("max.message.bytes", MESSAGE_BYTES_MAX)];
        let entry = TopicCreated {
            name: OFFSETS_TOPIC.to_owned(),
            id: self.env.uuid(),
            partitions,
            configs: configs.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
            internal: true,
        };
        if let Err(error) = self.metadata.propose(Entry::TopicCreated(entry)).await {
            // Another broker may have created it.
            tracing::debug!(%error, "cannot create {OFFSETS_TOPIC}");
        }
        self.partitions().ok_or(ResponseError::CoordinatorNotAvailable)
    }

    fn append_batch(
        &self,
        partition: i32,
        mut batch: BatchBuilder,
        records: &[Record],
    ) -> Result<Write, ResponseError> {
        let now_ms = self.env.now_ms();
        for record in records {
            batch.append(now_ms, Some(&record.key), record.value.as_deref(), &[]);
        }
        let bytes = batch.build().map_err(|error| log_append_failure(partition, &error))?;
        let appended = self.partition(partition)?.append(bytes, Origin::Coordinator);
        Ok(write_of(appended.map_err(append_error_code)?.durable))
    }

    async fn replay_partition(
        &self,
        index: i32,
        visit: &mut (dyn FnMut(LogEntry) + Send),
    ) -> Result<(), String> {
        let partition = self.partition(index).map_err(|_| "the partition is not open".to_owned())?;
        // Before a second load, the groups may have queued writes.
        partition.durable_to(partition.offsets().log_end).await.map_err(|error| error.to_string())?;
        let transactions = partition.state.lock().log.transactions.clone();
        let replayed = partition.replay(|item| {
            match item {
                ReplayItem::Gap(offset) => visit(LogEntry::Gap(offset)),
                ReplayItem::Batch(batch) => {
                    replay_batch(&batch, visit)?;
                    // The marker may be lost, but the partition's state has the outcome too.
                    let (producer_id, offset) = (batch.producer_id(), batch.base_offset());
                    if batch.is_transactional()
                        && !batch.is_control()
                        && transactions.open_since(producer_id).is_none_or(|first| first > offset)
                    {
                        let outcome = Outcome::of(!transactions.is_aborted(producer_id, offset));
                        visit(LogEntry::Marker { producer_id, outcome });
                    }
                }
            }
            Ok(())
        });
        replayed.await
    }
}

fn append_error_code(error: AppendError) -> ResponseError {
    match error.reason {
        Refusal::Moved => ResponseError::NotCoordinator,
        _ => log_append_failure(error.partition.index, &error),
    }
}

fn log_append_failure(partition: i32, error: &dyn std::fmt::Display) -> ResponseError {
    tracing::warn!(partition, "cannot append to {OFFSETS_TOPIC}: {error}");
    ResponseError::CoordinatorNotAvailable
}

fn write_of(durable: Durable) -> Write {
    durable.map(|done| done.map_err(|_| ResponseError::CoordinatorNotAvailable)).boxed().shared()
}

fn replay_batch(batch: &Batch, visit: &mut (dyn FnMut(LogEntry) + Send)) -> Result<(), String> {
    let producer_id = batch.producer_id();
    if batch.is_control() {
        // Compaction empties a marker once no record of its transaction is left.
        if let Some(kind @ (ControlKind::Commit | ControlKind::Abort)) = batch.control_kind() {
            visit(LogEntry::Marker { producer_id, outcome: Outcome::of(kind == ControlKind::Commit) });
        }
        return Ok(());
    }
    for record in batch.records(BATCH_BYTES_MAX).map_err(|error| error.to_string())? {
        let record = record.map_err(|error| error.to_string())?;
        let Some(key) = record.key else { continue };
        let record = Record { key, value: record.value };
        visit(if batch.is_transactional() {
            LogEntry::InTransaction { producer_id, record }
        } else {
            LogEntry::Record(record)
        });
    }
    Ok(())
}

impl Backing for BrokerBacking {
    fn await_readable(&self, partition: i32, offset: i64) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Ok(partition) = self.partition(partition) {
                partition.await_readable(offset).await;
            }
        })
    }

    fn is_linked(&self, topic: &str) -> bool {
        self.metadata.image().topic(topic).is_some_and(|topic| topic.active_link().is_some())
    }

    fn metadata(&self) -> Option<&Metadata> {
        Some(&self.metadata)
    }

    fn producer(&self, partition: i32, id: i64) -> Option<ProducerEpoch> {
        let epoch = self.partition(partition).ok()?.state.lock().log.producers.0.get(&id)?.epoch;
        Some(ProducerEpoch { id, epoch })
    }

    fn jobs(&self) -> Option<JobHealth> {
        Some(self.metadata.jobs().clone())
    }

    fn owned(&self) -> Vec<i32> {
        let (image, node_id) = (self.metadata.image(), self.partitions.shared.config.node_id);
        image.topic(OFFSETS_TOPIC).map(|topic| topic.owned_by(node_id).collect()).unwrap_or_default()
    }

    fn check_owner(&self, partition: i32) -> Result<(), ResponseError> {
        if self.loaded_partitions.is_some() && self.partition(partition)?.is_frozen() {
            Err(ResponseError::NotCoordinator)
        } else {
            Ok(())
        }
    }
    fn partitions(&self) -> Option<i32> {
        Some(self.partitions_of(OFFSETS_TOPIC)).filter(|count| *count > 0)
    }

    fn create(&self, partitions: i32) -> BoxFuture<'_, Result<i32, ResponseError>> {
        self.create_topic(partitions).boxed()
    }

    fn append(&self, partition: i32, records: &[Record]) -> Result<Write, ResponseError> {
        self.append_batch(partition, BatchBuilder::new(0), records)
    }

    fn append_transactional(
        &self,
        partition: i32,
        producer: ProducerEpoch,
        records: &[Record],
    ) -> Result<Write, ResponseError> {
        self.append_batch(
            partition,
            BatchBuilder::new(0).producer(producer.id, producer.epoch, 0).transactional(),
            records,
        )
    }

    fn append_marker(&self, partition: i32, marker: Marker) -> Result<Write, ResponseError> {
        let durable = self.partition(partition)?.append_marker(marker);
        Ok(write_of(durable.map_err(append_error_code)?))
    }

    fn replay<'a>(
        &'a self,
        partition: i32,
        visit: &'a mut (dyn FnMut(LogEntry) + Send),
    ) -> BoxFuture<'a, Result<(), String>> {
        self.replay_partition(partition, visit).boxed()
    }

    fn partitions_of(&self, topic: &str) -> i32 {
        self.metadata.image().topic(topic).map_or(0, |topic| topic.partitions.len() as i32)
    }

    fn topics(&self) -> Arc<Topics> {
        self.topics.get(&self.metadata)
    }

    fn group_configs(&self, group_id: &str) -> Configs {
        self.metadata.image().group_configs.get(group_id).cloned().unwrap_or_default()
    }
}

/// The partition of `__consumer_offsets` for `group`: Java's `String.hashCode` with its sign bit cleared,
/// modulo the partition count. Kafka takes the absolute value (`Utils.abs`), so it usually chooses another
/// partition for a negative hash. Stored groups depend on this function, so it must not change.
pub(super) fn partition_of(group: &str, partitions: i32) -> i32 {
    let hash =
        group.encode_utf16().fold(0i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)));
    (hash & i32::MAX) % partitions.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_groups_partition_is_its_java_hash_without_the_sign_bit() {
        // Values of Java's "…".hashCode(): "a" 97, "session-ranker" -1105116306, "é😀" 7 * 31^2 …
        assert_eq!(partition_of("a", 50), 47);
        assert_eq!(partition_of("", 50), 0);
        let java =
            "session-ranker".bytes().fold(0i64, |hash, byte| (hash * 31 + i64::from(byte)) & 0xffff_ffff);
        assert_eq!(i64::from(partition_of("session-ranker", 50)), (java & 0x7fff_ffff) % 50);
    }
}
