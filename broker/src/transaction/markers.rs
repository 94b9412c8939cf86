//! Ends transactions in a cluster, where the decision and the markers are in different WALs.
//!
//! ```text
//! Prepare ─▶ durable ─▶ a marker at each partition's owner ─▶ all durable ─▶ Complete
//! ```
//!
//! A marker may be sent twice, and a copy may arrive after the producer's next transaction has begun. Before
//! KIP-890 both transactions have the same epoch, so that copy would tear the second one. Therefore each
//! marker and each verification (`verification`) carries the offset of its state in `__transaction_state`,
//! and a partition ignores what is older than the latest that it has seen. The partition remembers that
//! offset for one tenure, so a marker is only valid for the tenure that it names.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use towpath_env::retry::RetryPolicy;

use super::coordinator::{Inner, STATE_TOPIC, Transactions, WRITE_TIMEOUT};
use super::shard::{Entry, Shard};
use super::state::{Status, Transaction};
use crate::cluster::{Cluster, PeerRequest};
use crate::group::OFFSETS_TOPIC;
use crate::metadata::PartitionId;
use crate::partition::{Durable, Marker, Refusal};
use crate::safeguard::Safeguard;

/// A partition is usually unavailable only for the duration of a transfer.
const RETRIES: RetryPolicy = RetryPolicy::doubling(Duration::from_millis(10), Duration::from_millis(200));
/// How long a request waits for the markers of the producer's previous transaction.
const COMPLETION_WAIT: Duration = Duration::from_secs(2);

/// The markers of one transaction for one broker.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Markers {
    marker: Marker,
    state_offset: i64,
    /// Each with its tenure.
    partitions: Vec<(PartitionId, u64)>,
}

/// A broker's response to the search for the transaction that an administrator's marker belongs to.
#[derive(Debug, Serialize, Deserialize)]
pub struct MarkerSearch {
    /// The partitions of `__transaction_state` that were searched.
    searched: Vec<i32>,
    aborted: Result<bool, i16>,
}

impl Transactions {
    /// Returns the partitions that need no further marker.
    pub async fn write_markers(&self, markers: Markers) -> Vec<PartitionId> {
        self.inner.write_own_markers(markers).await
    }

    pub async fn search_for_marker(&self, marker: Marker, topic: &str, index: i32) -> MarkerSearch {
        let shards = self.inner.shards();
        let aborted = self.abort_locally(marker, topic, index).await.map_err(|error| error.code());
        let searched = shards.iter().filter(|shard| !shard.log.is_frozen()).map(|shard| shard.log.name.index);
        MarkerSearch { searched: searched.collect(), aborted }
    }

    /// [`Transactions::abort_locally`] on every broker: a marker does not name its transactional ID.
    pub(super) async fn abort_anywhere(
        &self,
        cluster: &Cluster,
        marker: Marker,
        topic: &str,
        index: i32,
    ) -> Result<bool, ResponseError> {
        let request = PeerRequest::AbortForMarker { marker, topic: topic.to_owned(), index };
        let remote = cluster.call_all::<MarkerSearch>(request).await.into_values();
        let mut searched = BTreeSet::new();
        for search in remote.chain([self.search_for_marker(marker, topic, index).await]) {
            if search.aborted.map_err(error_of)? {
                return Ok(true);
            }
            searched.extend(search.searched);
        }
        let count = self.inner.metadata.image().topic(STATE_TOPIC).map_or(0, |topic| topic.partitions.len());
        if searched.len() == count { Ok(false) } else { Err(ResponseError::CoordinatorNotAvailable) }
    }
}

/// The error of a coordinator on another broker. A client must not take NOT_COORDINATOR for a statement about
/// this broker.
pub(super) fn error_of(code: i16) -> ResponseError {
    let error = ResponseError::try_from_code(code).filter(|error| *error != ResponseError::NotCoordinator);
    error.unwrap_or(ResponseError::CoordinatorNotAvailable)
}

impl Inner {
    /// Completes the entry's prepared transaction in the background, unless that is in progress.
    pub(super) fn start_completion(&self, cluster: &Arc<Cluster>, shard: &Arc<Shard>, entry: &mut Entry) {
        let Some(inner) = self.me.upgrade() else { return };
        let Some(prepared @ Transaction { status: Status::Prepare(outcome), .. }) = entry.state.clone()
        else {
            return;
        };
        if entry.completion.is_some() {
            return;
        }
        let completed = entry.completion.insert(CancellationToken::new()).clone().drop_guard();
        let (shard, id, state_offset) = (Arc::clone(shard), Arc::clone(&entry.id), entry.written_to);
        let marker =
            Marker { producer: prepared.producer, outcome, coordinator_epoch: shard.log.leader_epoch() };
        let cluster = Arc::clone(cluster);
        self.spawn("the completion of a transaction", async move {
            let _completed = completed;
            let decided = if Safeguard::DecisionDurable.is_on() { state_offset } else { 0 };
            let (Ok(()), Some(entry)) = (shard.log.durable_to(decided).await, shard.find(&id)) else {
                return;
            };
            let image = inner.metadata.image();
            // A deleted topic needs its markers as long as it can be restored.
            let topics = prepared
                .partitions
                .iter()
                .flat_map(|(name, indexes)| image.ids_named(name).map(move |id| (id, indexes)));
            let mut missing: BTreeSet<_> =
                topics.flat_map(|(id, indexes)| indexes.iter().map(move |index| (id, *index))).collect();
            drop(image);
            let mut delays = RETRIES.delays(&inner.env);
            while !shard.log.is_retired() {
                inner.send_markers(&cluster, &shard, marker, state_offset, &mut missing).await;
                if missing.is_empty() {
                    let (mut entry, now_ms) = (entry.lock(), inner.env.now_ms());
                    if shard.write(&mut entry, Some(prepared.completed(outcome, now_ms)), now_ms).is_ok() {
                        entry.completion = None;
                        return;
                    }
                }
                delays.wait().await;
            }
        });
    }

    /// Waits a limited time for the entry's prepared transaction to complete.
    pub(super) async fn await_completion(&self, entry: &Mutex<Entry>) {
        let completion = entry.lock().completion.clone();
        if let Some(completion) = completion {
            let _ = timeout(COMPLETION_WAIT, completion.cancelled()).await;
        }
    }

    async fn send_markers(
        &self,
        cluster: &Cluster,
        shard: &Shard,
        marker: Marker,
        state_offset: i64,
        missing: &mut BTreeSet<PartitionId>,
    ) {
        // The tenures come from an image in which this broker is the coordinator. So they began before
        // another coordinator could verify a later transaction.
        let image = self.metadata.image();
        if image.placement(shard.log.id()).is_none_or(|placement| placement.tenure != shard.log.tenure) {
            return;
        }
        let mut by_owner = BTreeMap::<i32, Vec<_>>::new();
        missing.retain(|id| {
            let Some(placement) = image.placement(*id) else { return false };
            by_owner.entry(placement.owner).or_default().push((*id, placement.tenure));
            true
        });
        let sent = by_owner.into_iter().map(|(owner, partitions)| async move {
            let markers = Markers { marker, state_offset, partitions };
            if owner == cluster.me.node_id {
                self.write_own_markers(markers).await
            } else {
                cluster.call(owner, PeerRequest::WriteMarkers(markers)).await.unwrap_or_default()
            }
        });
        for id in join_all(sent).await.into_iter().flatten() {
            missing.remove(&id);
        }
    }

    async fn write_own_markers(&self, markers: Markers) -> Vec<PartitionId> {
        let queued: Vec<_> = {
            let _one_sync = self.partitions.group_writes();
            markers
                .partitions
                .iter()
                .filter_map(|&(id, tenure)| Some((id, self.queue_marker(&markers, id, tenure)?)))
                .collect()
        };
        let written = queued.into_iter().map(|(id, durable)| async move {
            matches!(timeout(WRITE_TIMEOUT, durable).await, Ok(Ok(()))).then_some(id)
        });
        join_all(written).await.into_iter().flatten().collect()
    }

    fn queue_marker(
        &self,
        markers: &Markers,
        (topic_id, index): PartitionId,
        tenure: u64,
    ) -> Option<Durable> {
        let partition = self
            .partitions
            .get(topic_id, index)
            .filter(|partition| partition.tenure == tenure || !Safeguard::MarkerTenure.is_on())?;
        let mut orders = partition.coordinator_order.lock();
        let order = orders.entry(markers.marker.producer.id).or_default();
        // A coordinator that has lost its WAL assigns offsets again. Its markers have a higher epoch than any batch.
        let producer = markers.marker.producer;
        let is_fencing = partition
            .state
            .lock()
            .log
            .producers
            .0
            .get(&producer.id)
            .is_some_and(|known| known.epoch < producer.epoch);
        if markers.state_offset > order.state_offset || is_fencing || !Safeguard::MarkerOrder.is_on() {
            if *partition.name.topic == *OFFSETS_TOPIC {
                drop(self.groups.end_transaction(index, markers.marker).ok()?);
            } else if let Err(error) = partition.append_marker(markers.marker)
                && !matches!(error.reason, Refusal::Deleted | Refusal::LinkedTransaction { .. })
            {
                return None;
            }
            order.state_offset = order.state_offset.max(markers.state_offset);
        }
        // The earlier copy of a repeated marker may not be durable yet.
        let end = if Safeguard::MarkersDurable.is_on() { partition.offsets().log_end } else { 0 };
        Some(partition.durable_to(end))
    }
}
