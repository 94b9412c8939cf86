//! Aborts the transactions whose coordinator has lost their state. No timeout would end such a transaction, so it
//! would block the `read_committed` consumers of its partitions for ever.
//!
//! Without a loss, a partition never has an open transaction that its coordinator lacks. So a partition is checked
//! only once for each tenure and each change of the damage, and only in a cluster that has accepted a loss.

use std::collections::HashSet;
use std::sync::Arc;

use kafka_protocol::ResponseError;

use super::completion::AdminMarker;
use super::coordinator::Transactions;
use crate::group::OFFSETS_TOPIC;
use crate::metadata::PartitionId;
use crate::metadata::entry::Damage;
use crate::partition::{Marker, Outcome, Partition, ProducerEpoch};

#[derive(Default)]
pub(super) struct HangingSearch {
    damage: Arc<Damage>,
    /// The partitions and tenures that were checked under `damage`.
    checked: HashSet<(PartitionId, u64)>,
}

impl HangingSearch {
    /// The next round continues after an error, which usually comes from a coordinator that is starting.
    pub async fn round(&mut self, transactions: &Transactions) -> Result<(), ResponseError> {
        let image = transactions.inner.metadata.image();
        if !image.damage.has_lost_states() {
            return Ok(());
        }
        if !Arc::ptr_eq(&self.damage, &image.damage) {
            *self = HangingSearch { damage: image.damage.clone(), checked: HashSet::new() };
        }
        let partitions = transactions.inner.partitions.registry.all();
        let owned = HashSet::<_>::from_iter(partitions.iter().map(|it| (it.id(), it.tenure)));
        self.checked.retain(|key| owned.contains(key));
        for partition in partitions.iter() {
            let key = (partition.id(), partition.tenure);
            // The source ends the transactions of a mirror.
            let is_mirror = image.topic_by_id(key.0.0).is_none_or(|topic| topic.link().is_some());
            if !is_mirror && !self.checked.contains(&key) {
                let open = Vec::from_iter(partition.state.lock().log.transactions.open());
                for (producer_id, first_offset) in open {
                    abort_if_hanging(transactions, partition, producer_id, first_offset).await?;
                }
                self.checked.insert(key);
            }
        }
        Ok(())
    }
}

async fn abort_if_hanging(
    transactions: &Transactions,
    partition: &Partition,
    producer_id: i64,
    first_offset: i64,
) -> Result<(), ResponseError> {
    let inner = &transactions.inner;
    let (topic, index) = (&*partition.name.topic, partition.name.index);
    let known = partition.state.lock().log.producers.0.get(&producer_id).cloned();
    let producer = ProducerEpoch { id: producer_id, epoch: known.as_ref().map_or(0, |known| known.epoch) };
    let coordinator_epoch = known.map_or(0, |known| known.coordinator_epoch.max(0));
    // A coordinator rejects a commit marker for a transaction that it has, and changes nothing.
    let probe = Marker { producer, outcome: Outcome::Commit, coordinator_epoch };
    match transactions.abort_for_marker(AdminMarker { marker: probe, topic, index, has_records: true }).await
    {
        Ok(false) => {}
        Ok(true) | Err(ResponseError::InvalidTxnState | ResponseError::InvalidProducerEpoch) => return Ok(()),
        Err(error) => return Err(error),
    }
    let _paused = inner.partitions.pause_transactions();
    if partition.open_since(producer_id) != Some(first_offset) {
        return Ok(());
    }
    // The next epoch keeps the producer from continuing the transaction.
    let producer = ProducerEpoch { epoch: producer.epoch.saturating_add(1), ..producer };
    let marker = Marker { producer, outcome: Outcome::Abort, coordinator_epoch };
    if topic == OFFSETS_TOPIC {
        drop(inner.groups.end_transaction(index, marker)?);
    } else {
        drop(partition.append_marker(marker).map_err(|_| ResponseError::CoordinatorNotAvailable)?);
    }
    tracing::warn!(
        topic,
        index,
        producer_id,
        first_offset,
        "aborted a transaction whose coordinator has lost its state"
    );
    Ok(())
}
