//! The requests of transactional producers and of administrators. A response, even an error, is returned only
//! once the state that it depends on is durable.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use kafka_protocol::ResponseError;

use super::connections::Connections;
use super::coordinator::{Inner, Transactions};
use super::shard::{Entry, Shard, weight};
use super::state::{Status, Transaction};
use super::timeouts::abort_after_wal_loss;
use crate::group::{Commit, OFFSETS_TOPIC};
use crate::partition::{Marker, Outcome, ProducerEpoch};

/// The sender of a request.
#[derive(Clone, Copy, Debug)]
pub struct Requester<'a> {
    pub transactional_id: &'a str,
    pub producer: ProducerEpoch,
    pub connection_id: u64,
}

/// How a partition becomes part of a transaction (KIP-890).
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Enlisting {
    /// By an earlier AddPartitionsToTxn or AddOffsetsToTxn.
    Explicit,
    /// By the write itself.
    Implicit,
}

/// Why a request was not processed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejected {
    Error(ResponseError),
    /// The request may belong to an earlier transaction, so its connection must be closed.
    OldConnection,
}

impl From<ResponseError> for Rejected {
    fn from(error: ResponseError) -> Rejected {
        Rejected::Error(error)
    }
}

impl Entry {
    pub fn initialized(&self) -> Result<&Transaction, ResponseError> {
        self.state.as_ref().ok_or(ResponseError::InvalidProducerIdMapping)
    }
}

impl Transactions {
    /// InitProducerId: aborts the open transaction, and returns the producer's new epoch.
    pub async fn init_producer(
        &self,
        id: &str,
        current: Option<ProducerEpoch>,
        timeout_ms: i32,
    ) -> Result<ProducerEpoch, ResponseError> {
        let inner = &*self.inner;
        if !id.is_empty() && !(1..=inner.config.timeout_max_ms).contains(&timeout_ms) {
            return Err(ResponseError::InvalidTransactionTimeout);
        }
        let shard = inner.shard_or_create(id).await?;
        let entry = match shard.find(id) {
            Some(entry) => entry,
            None if (inner.metrics.ids.get() + weight(id)) as usize > inner.config.ids_max => {
                inner.limit_reached("ids_max", id);
                return Err(ResponseError::PolicyViolation);
            }
            None => shard.find_or_insert(id),
        };
        loop {
            inner.await_completion(&entry).await;
            let context = inner.context(inner.spare_id(&entry).await?);
            let replacement_id = inner.replacement_id(&entry).await?;
            let at_source = inner.fence_at_source(&shard, &entry, current).await?;
            let initialized = inner.change(&shard, &entry, |entry| {
                let mut states = match &entry.state {
                    Some(state) => state.init(current, timeout_ms, context)?,
                    None => Transaction::first(current, timeout_ms, context)?,
                };
                if let (Some(id), Some(empty)) = (replacement_id, states.last_mut()) {
                    empty.producer = ProducerEpoch { id, epoch: 0 };
                }
                let (is_retry, aborts) = (states.is_empty(), states.len() > 1);
                inner.apply(&shard, entry, states)?;
                if !is_retry {
                    entry.connections = Connections::default();
                }
                if aborts {
                    inner.count_ended(if current.is_some() { "aborted" } else { "fenced" });
                }
                entry.initialized().map(|state| entry.completion.is_none().then_some(state.producer))
            });
            drop(at_source);
            inner.durable(&shard, &entry).await?;
            // In a cluster, the new epoch follows once the aborted transaction has its markers.
            if let Some(producer) = initialized? {
                return Ok(producer);
            }
        }
    }

    /// AddPartitionsToTxn. The caller has checked that the partitions exist.
    pub async fn add_partitions(
        &self,
        from: Requester<'_>,
        partitions: &[(&str, i32)],
    ) -> Result<(), Rejected> {
        let inner = &*self.inner;
        let (shard, entry) = inner.find(from.transactional_id)?;
        inner.await_completion(&entry).await;
        let added = inner.change(&shard, &entry, |entry| -> Result<(), Rejected> {
            let states = entry.initialized()?.add(from.producer, partitions, inner.env.now_ms())?;
            inner.check_connection(entry.connections.admit(from.connection_id))?;
            Ok(inner.apply(&shard, entry, states)?)
        });
        inner.durable(&shard, &entry).await?;
        added
    }

    /// AddOffsetsToTxn.
    pub async fn add_offsets(&self, from: Requester<'_>, group_id: &str) -> Result<(), Rejected> {
        self.inner.find(from.transactional_id)?;
        let index = self.inner.groups.index_of(group_id).await?;
        self.add_partitions(from, &[(OFFSETS_TOPIC, index)]).await
    }

    /// Calls `append` under the lock of the producer's transaction, so that no marker can precede the
    /// appended batches (KIP-890). `append` must skip the partitions that the transaction lacks. Never waits:
    /// the WAL orders the batches after the state.
    pub fn produce<T>(
        &self,
        from: Requester<'_>,
        partitions: &[(&str, i32)],
        enlisting: Enlisting,
        append: impl FnOnce(&Transaction) -> T,
    ) -> Result<T, ResponseError> {
        let inner = &*self.inner;
        let (shard, entry) = inner.find(from.transactional_id)?;
        inner.change(&shard, &entry, |entry| {
            inner.enlist(&shard, entry, from.producer, partitions, enlisting)?;
            entry.initialized().map(append)
        })
    }

    /// TxnOffsetCommit: returns one result per offset, in their order.
    pub async fn commit_offsets(
        &self,
        from: Requester<'_>,
        group_id: &str,
        commit: Commit,
        enlisting: Enlisting,
    ) -> Result<Vec<Result<(), ResponseError>>, Rejected> {
        let inner = &*self.inner;
        if let Some(cluster) = &inner.cluster {
            return self.commit_verified_offsets(cluster, from, group_id, commit, enlisting).await;
        }
        let (shard, entry) = inner.find(from.transactional_id)?;
        let index = inner.groups.partition_for(group_id).await?;
        let queued = inner.change(&shard, &entry, |entry| -> Result<_, Rejected> {
            entry.initialized()?.check_producer(from.producer)?;
            inner.check_connection(entry.connections.admit_offsets(from.connection_id))?;
            inner.enlist(&shard, entry, from.producer, &[(OFFSETS_TOPIC, index)], enlisting)?;
            if !entry.initialized()?.has_partition(OFFSETS_TOPIC, index) {
                return Err(ResponseError::TransactionAbortable.into());
            }
            Ok(inner.groups.commit_in_transaction(group_id, from.producer, &commit)?)
        });
        inner.durable(&shard, &entry).await?;
        Ok(inner.groups.await_commit(queued?).await?)
    }

    /// EndTxn: returns the epoch of the producer's next transaction, once the markers are durable and
    /// visible. If a partition of a cluster is offline, it returns with the durable decision alone, as Kafka
    /// always does.
    pub async fn end(
        &self,
        from: Requester<'_>,
        outcome: Outcome,
        bumps_epoch: bool,
    ) -> Result<ProducerEpoch, Rejected> {
        let inner = &*self.inner;
        let (shard, entry) = inner.find(from.transactional_id)?;
        if outcome == Outcome::Commit {
            abort_after_wal_loss(inner, &shard, &entry).await?;
        }
        inner.await_completion(&entry).await;
        let context = inner.context(if bumps_epoch { inner.spare_id(&entry).await? } else { None });
        let at_source = inner.end_at_source(&shard, &entry, from, outcome).await?;
        let ended = inner.change(&shard, &entry, |entry| -> Result<_, Rejected> {
            let state = entry.initialized()?;
            let was_ongoing = state.status == Status::Ongoing;
            let states = if bumps_epoch {
                state.end_epoch(from.producer, outcome, context)?
            } else {
                state.end(from.producer, outcome, context.now_ms)?
            };
            inner.check_connection(entry.connections.admit(from.connection_id))?;
            inner.apply(&shard, entry, states)?;
            entry.connections.shares_epoch = !bumps_epoch;
            if was_ongoing {
                inner.count_ended(if outcome == Outcome::Commit { "committed" } else { "aborted" });
            }
            Ok(entry.initialized()?.next_producer())
        });
        drop(at_source);
        inner.durable(&shard, &entry).await?;
        if ended.is_ok() {
            inner.await_completion(&entry).await;
        }
        ended
    }

    /// [`Transactions::abort_for_marker`] for the transactions that this broker coordinates.
    pub(super) async fn abort_locally(
        &self,
        marker: Marker,
        topic: &str,
        index: i32,
    ) -> Result<bool, ResponseError> {
        let inner = &*self.inner;
        let is_affected = |state: &Transaction| {
            state.producer.id == marker.producer.id && state.has_partition(topic, index)
        };
        let mut has_gap = false;
        for shard in inner.loaded_shards()? {
            has_gap |= shard.has_gap.load(Ordering::Acquire);
            let found =
                shard.open().into_iter().find(|entry| entry.lock().state.as_ref().is_some_and(is_affected));
            let Some(entry) = found else { continue };
            let context = inner.context(inner.spare_id(&entry).await?);
            let aborted = inner.change(&shard, &entry, |entry| {
                // It has ended since, and the next transaction has another epoch or other partitions.
                let Some(state) = entry.state.as_ref().filter(|state| is_affected(state)) else {
                    return Ok(true);
                };
                if marker.producer.epoch < state.producer.epoch {
                    return Err(ResponseError::InvalidProducerEpoch);
                }
                if marker.outcome == Outcome::Commit {
                    return Err(ResponseError::InvalidTxnState);
                }
                let states = state.bump_and_end(Outcome::Abort, context)?;
                inner.apply(&shard, entry, states)?;
                inner.count_ended("aborted_by_admin");
                tracing::info!(transactional_id = &*entry.id, "aborted a transaction for WriteTxnMarkers");
                Ok(true)
            });
            inner.durable(&shard, &entry).await?;
            inner.await_completion(&entry).await;
            return aborted;
        }
        // A repair may bring the transaction back.
        if has_gap { Err(ResponseError::CoordinatorLoadInProgress) } else { Ok(false) }
    }

    /// DescribeTransactions.
    pub async fn describe(&self, id: &str) -> Result<Transaction, ResponseError> {
        let unknown = ResponseError::TransactionalIdNotFound;
        let shard = self.inner.shard(id)?.ok_or(unknown)?;
        let entry = shard.find(id).ok_or(unknown)?;
        let state = entry.lock().state.clone();
        self.inner.durable(&shard, &entry).await?;
        state.ok_or(unknown)
    }

    /// ListTransactions: what `select` returns for each transactional ID.
    pub fn list<T>(&self, select: impl Fn(&str, &Transaction) -> Option<T>) -> Result<Vec<T>, ResponseError> {
        let entries = self.inner.loaded_shards()?.into_iter().flat_map(|shard| shard.all());
        let selected = entries.filter_map(|entry| {
            let entry = entry.lock();
            select(&entry.id, entry.state.as_ref()?)
        });
        Ok(selected.collect())
    }
}

impl Inner {
    /// Checks the epoch of a write, and adds its partitions if the request's version does that.
    pub fn enlist(
        &self,
        shard: &Arc<Shard>,
        entry: &mut Entry,
        producer: ProducerEpoch,
        partitions: &[(&str, i32)],
        enlisting: Enlisting,
    ) -> Result<(), ResponseError> {
        let state = entry.initialized()?;
        self.check_not_mirrored(state, partitions)?;
        if enlisting == Enlisting::Explicit {
            return state.check_producer(producer);
        }
        let begins = state.status != Status::Ongoing;
        let mut expected = Vec::new();
        if self.cluster.is_some() && state.check_producer(producer).is_ok() {
            if begins {
                // The topics of a link are left out, because a producer cutover waits for the transactions
                // that have them.
                let image = self.metadata.image();
                expected = entry.forecast.begin();
                expected.retain(|(topic, _)| {
                    image.topic(topic).is_some_and(|topic| topic.active_link().is_none())
                });
            }
            entry.forecast.used(partitions);
        }
        let expected = expected.iter().map(|(topic, index)| (topic.as_str(), *index));
        let all: Vec<_> = partitions.iter().copied().chain(expected).collect();
        let states = entry.initialized()?.add(producer, &all, self.env.now_ms())?;
        self.apply(shard, entry, states)
    }

    pub fn check_connection(&self, is_admitted: bool) -> Result<(), Rejected> {
        if is_admitted {
            return Ok(());
        }
        self.metrics.rejected.with_label_values(&["old_connection"]).inc();
        Err(Rejected::OldConnection)
    }

    pub fn count_ended(&self, outcome: &str) {
        self.metrics.ended.with_label_values(&[outcome]).inc();
    }
}
