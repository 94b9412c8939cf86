//! In a cluster, a partition's owner verifies the first write of a transaction with the coordinator
//! (KIP-890). `markers` explains how verifications and markers are ordered.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};

use super::coordinator::{STATE_TOPIC, Transactions};
use super::markers::error_of;
use super::requests::{Enlisting, Rejected, Requester};
use super::shard::index_of;
use crate::cluster::{Cluster, PeerRequest};
use crate::group::{Commit, OFFSETS_TOPIC};
use crate::partition::{CoordinatorOrder, Partition, ProducerEpoch};
use crate::safeguard::Safeguard;

/// How long a write waits for a coordinator that is moving. After an error, some clients back off for
/// seconds.
const COORDINATOR_WAIT: Duration = Duration::from_secs(1);
const COORDINATOR_RETRY: Duration = Duration::from_millis(25);

/// The request to the coordinator.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Verify {
    transactional_id: String,
    producer: ProducerEpoch,
    partitions: Vec<(String, i32)>,
    enlisting: Enlisting,
    /// Of the coordinator's partition. A previous coordinator may not know that the transaction has ended.
    tenure: u64,
}

/// The requested partitions that a durable state of the transaction has.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Verified {
    state_offset: i64,
    included: Vec<(String, i32)>,
    excluded: Vec<(String, i32)>,
}

impl Verified {
    /// Calls `append`, unless the transaction lacks the partition or its marker has arrived since the
    /// verification.
    pub(crate) fn append<T>(
        &self,
        partition: &Partition,
        producer: ProducerEpoch,
        append: impl FnOnce(&mut CoordinatorOrder) -> T,
    ) -> Result<T, ResponseError> {
        let is_it = |(topic, index): &(String, i32)| {
            *index == partition.name.index && **topic == *partition.name.topic
        };
        if self.excluded.iter().any(is_it) {
            return Err(ResponseError::TransactionAbortable);
        }
        let _no_admin_marker = partition.shared.cut.read();
        let mut orders = partition.coordinator_order.lock();
        let order = orders.entry(producer.id).or_default();
        if self.included.iter().any(is_it) && self.state_offset >= order.state_offset {
            order.state_offset = self.state_offset;
        } else if !has_open(partition, producer) {
            // The producer retries, and the next verification finds out how the transaction has ended.
            return Err(ResponseError::CoordinatorLoadInProgress);
        }
        Ok(append(order))
    }
}

/// Such a transaction was verified with its first batch, and its marker is still to come.
fn has_open(partition: &Partition, producer: ProducerEpoch) -> bool {
    let log = &partition.state.lock().log;
    log.transactions.open_since(producer.id).is_some()
        && log.producers.0.get(&producer.id).is_some_and(|known| known.epoch == producer.epoch)
}

impl Transactions {
    /// Queries the coordinator about those of `partitions` in which the transaction has not begun.
    pub async fn verify(
        &self,
        cluster: &Cluster,
        from: Requester<'_>,
        partitions: &[Arc<Partition>],
        enlisting: Enlisting,
    ) -> Result<Verified, ResponseError> {
        let new = partitions.iter().filter(|partition| !has_open(partition, from.producer));
        let partitions: Vec<_> =
            new.map(|partition| (partition.name.topic.to_string(), partition.name.index)).collect();
        if partitions.is_empty() {
            return Ok(Verified::default());
        }
        let deadline = cluster.env.elapsed() + COORDINATOR_WAIT;
        loop {
            match self.query_coordinator(cluster, from, partitions.clone(), enlisting).await {
                Err(ResponseError::CoordinatorNotAvailable | ResponseError::CoordinatorLoadInProgress)
                    if cluster.env.elapsed() < deadline =>
                {
                    cluster.env.sleep(COORDINATOR_RETRY).await;
                }
                verified => return verified,
            }
        }
    }

    async fn query_coordinator(
        &self,
        cluster: &Cluster,
        from: Requester<'_>,
        partitions: Vec<(String, i32)>,
        enlisting: Enlisting,
    ) -> Result<Verified, ResponseError> {
        let mut image = self.inner.metadata.image();
        if image.topic(STATE_TOPIC).is_none() {
            // Another broker may have created the topic a moment ago, and the error below is fatal for the
            // producer.
            image =
                self.inner.metadata.refresh().await.map_err(|_| ResponseError::CoordinatorNotAvailable)?;
        }
        let coordinator = image.topic(STATE_TOPIC).and_then(|topic| {
            image.placement((topic.id, index_of(from.transactional_id, topic.partitions.len()) as i32))
        });
        let coordinator = coordinator.ok_or(ResponseError::InvalidProducerIdMapping)?;
        let (transactional_id, producer) = (from.transactional_id.to_owned(), from.producer);
        let request =
            Verify { transactional_id, producer, partitions, enlisting, tenure: coordinator.tenure };
        let verified = if coordinator.owner == cluster.me.node_id {
            self.check(request).await.map_err(|error| error.code())
        } else {
            let response = cluster.call(coordinator.owner, PeerRequest::Verify(request)).await;
            response.unwrap_or(Err(ResponseError::CoordinatorNotAvailable.code()))
        };
        verified.map_err(error_of)
    }

    /// The coordinator's side. It responds once the state is durable: a batch must not survive a crash that
    /// its transaction does not.
    pub async fn check(&self, request: Verify) -> Result<Verified, ResponseError> {
        let inner = &*self.inner;
        let (shard, entry) = inner.find(&request.transactional_id)?;
        if shard.log.tenure != request.tenure {
            return Err(ResponseError::NotCoordinator);
        }
        let verified = inner.change(&shard, &entry, |entry| {
            let names: Vec<_> =
                request.partitions.iter().map(|(topic, index)| (topic.as_str(), *index)).collect();
            inner.enlist(&shard, entry, request.producer, &names, request.enlisting)?;
            let state = entry.initialized()?;
            let (included, excluded) =
                request.partitions.into_iter().partition(|(topic, index)| state.has_partition(topic, *index));
            Ok(Verified { state_offset: entry.written_to, included, excluded })
        });
        if Safeguard::VerificationDurable.is_on() {
            inner.durable(&shard, &entry).await?;
        }
        verified
    }

    /// TxnOffsetCommit, on the group's coordinator.
    pub(super) async fn commit_verified_offsets(
        &self,
        cluster: &Cluster,
        from: Requester<'_>,
        group_id: &str,
        commit: Commit,
        enlisting: Enlisting,
    ) -> Result<Vec<Result<(), ResponseError>>, Rejected> {
        let inner = &*self.inner;
        let index = inner.groups.partition_for(group_id).await?;
        let log = inner
            .metadata
            .image()
            .topic(OFFSETS_TOPIC)
            .and_then(|topic| inner.partitions.get(topic.id, index));
        let log = log.ok_or(ResponseError::NotCoordinator)?;
        let verified =
            self.verify(cluster, from, std::slice::from_ref(&log), enlisting).await.map_err(|error| {
                match error {
                    // Clients retry this error without looking for another group coordinator.
                    ResponseError::ConcurrentTransactions | ResponseError::CoordinatorNotAvailable => {
                        ResponseError::CoordinatorLoadInProgress
                    }
                    error => error,
                }
            })?;
        let queued = verified.append(&log, from.producer, |order| -> Result<_, Rejected> {
            // A delayed request would overwrite later offsets.
            order.offsets_connection = order.offsets_connection.max(from.connection_id);
            inner.check_connection(order.offsets_connection == from.connection_id)?;
            // If the partition has left and returned, the groups write to a tenure that this verification was
            // not for.
            if log.is_frozen() {
                return Err(ResponseError::NotCoordinator.into());
            }
            let _one_sync = inner.partitions.group_writes();
            Ok(inner.groups.commit_in_transaction(group_id, from.producer, &commit)?)
        })??;
        Ok(inner.groups.await_commit(queued).await?)
    }
}
