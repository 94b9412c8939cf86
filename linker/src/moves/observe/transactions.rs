//! Finds the open transactions that a move would have to wait for: on the source, and before a rollback also
//! on the target.

use std::collections::{BTreeMap, BTreeSet};

use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::gates::TransactionObserved;
use towpath_plans::transition::MoveKind;
use towpath_wire::client::admin::{list_transactions, open_producers, transaction_began_ms};
use towpath_wire::client::{ClientError, TopicPartition};

use super::{OFFSETS_TOPIC, Observer};

pub(super) const LISTING: &str = "list open transactions";

impl Observer<'_> {
    /// Transactions that are open on these partitions, and those that may commit offsets of this group.
    pub(super) async fn open_transactions(
        &self,
        verb: MoveKind,
        partitions: &[TopicPartition],
    ) -> Result<Vec<TransactionObserved>, LinkerError> {
        let mut open = self.open_on_source(partitions).await?;
        if verb == MoveKind::Rollback && self.link.mirror.features.has_transactions {
            open.extend(self.open_on_target(partitions).await?);
        }
        Ok(open)
    }

    async fn open_on_source(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<Vec<TransactionObserved>, LinkerError> {
        let failed = |error| LinkerError::cluster(Side::Source, LISTING)(error);
        let count = self.family.offsets_partition_count().await.map_err(failed)?;
        let mut partitions = partitions.to_vec();
        partitions.extend(self.offsets_partition_at_source(count));
        let mut open = self.open_in(Side::Source, &partitions).await.map_err(failed)?;
        // Many groups share an offsets partition, so the transaction may belong to another group.
        if open.iter().any(|open| open.topic == OFFSETS_TOPIC)
            && !self.has_pending_commit(Side::Source).await?
        {
            open.retain(|open| open.topic != OFFSETS_TOPIC);
        }
        if self.is_offsets_topic_hidden() {
            open.extend(self.pending_commit(Side::Source).await?);
        }
        Ok(open)
    }

    async fn open_on_target(
        &self,
        consumed: &[TopicPartition],
    ) -> Result<Vec<TransactionObserved>, LinkerError> {
        let mut partitions = BTreeSet::from_iter(self.topics.written_partitions(self.group));
        partitions.extend(consumed.iter().cloned());
        // The transactions in a mirror topic of the bundled broker are those of the source.
        partitions.retain(|id| {
            !self.link.mirror.features.forwards_producers
                || self
                    .topics
                    .owning_link_of(id)
                    .is_some_and(|(owning_link, _)| owning_link.link.mirror.origin() == Side::Target)
        });
        let open = self.open_in(Side::Target, &Vec::from_iter(partitions)).await;
        let mut open = open.map_err(LinkerError::cluster(Side::Target, LISTING))?;
        open.extend(self.pending_commit(Side::Target).await?);
        Ok(open)
    }

    async fn open_in(
        &self,
        side: Side,
        partitions: &[TopicPartition],
    ) -> Result<Vec<TransactionObserved>, ClientError> {
        let mut open = Vec::new();
        if partitions.is_empty() {
            return Ok(open);
        }
        let now_ms = self.link.env.now_ms();
        let age = |since_ms: i64| u64::try_from(now_ms - since_ms).unwrap_or(0);
        for (id, producers) in open_producers(self.link.mirror.client(side), partitions).await? {
            for producer in producers? {
                open.extend(producer.transaction_start.map(|first_offset| TransactionObserved {
                    is_on_target: side == Side::Target,
                    topic: id.topic.clone(),
                    partition: id.partition,
                    first_offset,
                    producer_id: producer.producer_id,
                    transactional_id: None,
                    open_ms: age(producer.last_timestamp_ms),
                }));
            }
        }
        let ids: BTreeSet<i64> = open.iter().map(|transaction| transaction.producer_id).collect();
        for (producer_id, (name, began_ms)) in self.coordinated(side, ids).await? {
            for transaction in open.iter_mut().filter(|open| open.producer_id == producer_id) {
                transaction.transactional_id = Some(name.clone());
                // Prefer the coordinator's start time, because a producer can set any record timestamp.
                transaction.open_ms = began_ms.map_or(transaction.open_ms, age);
            }
        }
        Ok(open)
    }

    /// The transactional ID and the transaction start time of each producer, from the transaction
    /// coordinators. Empty before Kafka 3.0. Hanging transactions are omitted.
    async fn coordinated(
        &self,
        side: Side,
        producers: BTreeSet<i64>,
    ) -> Result<BTreeMap<i64, (String, Option<i64>)>, ClientError> {
        let client = self.link.mirror.client(side);
        let mut known = BTreeMap::new();
        if producers.is_empty() {
            return Ok(known);
        }
        let producers: Vec<i64> = producers.into_iter().collect();
        let listed = match list_transactions(client, &producers).await {
            Err(error) if error.is_unsupported() => return Ok(known),
            listed => listed?,
        };
        for listed in listed {
            let began_ms = match transaction_began_ms(client, &listed.transactional_id).await {
                Err(error) if error.is_unsupported() => None,
                began_ms => began_ms?,
            };
            known.insert(listed.producer_id, (listed.transactional_id, began_ms));
        }
        Ok(known)
    }
}
