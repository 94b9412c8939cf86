//! Runs a transaction on mirror topics as a transaction of their source.
//!
//! The producer keeps the ID and epoch that this coordinator gave it, so it can change sides between two
//! transactions. On the source it has a counterpart: another transactional ID, with its own producer ID and
//! epoch. Sequence numbers restart with each epoch, so the counterpart then gets a new epoch too. They have a
//! gap after a producer rollback, so the producer then gets a new counterpart, from which the source accepts
//! any first sequence number (but see `partition/mirror/sequence_base`).
//!
//! ```text
//! begin:  counterpart ─▶ Ongoing here, durable ─▶ AddPartitionsToTxn on the source ─▶ batches
//! end:    decision here, durable ─▶ EndTxn on the source ─▶ the same outcome here, without markers
//! ```
//!
//! The source may have aborted the transaction by itself, so a forwarded transaction cannot include anything
//! on this cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::FutureExt;
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::OwnedMutexGuard;
use towpath_wire::private::FORWARDED_ID_INFIX;

use super::coordinator::{Inner, STATE_TOPIC, Transactions};
use super::markers::error_of;
use super::record::ID_BYTES_MAX;
use super::requests::{Enlisting, Rejected, Requester};
use super::shard::{Entry, Shard, index_of};
use super::state::{Status, Transaction};
use crate::cluster::PeerRequest;
use crate::forward::SourceCoordinator;
use crate::partition::{Outcome, ProducerEpoch};

/// A transactional producer's identity on a source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counterpart {
    pub cluster_id: String,
    pub transactional_id: String,
    pub producer: ProducerEpoch,
    /// Counts the forwarded transactions.
    pub number: u32,
    /// The producer's own ID and epoch, for which `producer` stands.
    own: ProducerEpoch,
    /// The sum of the producer rollbacks of all mirror topics.
    returns: u64,
    /// Whether the producer follows KIP-890 part 2.
    bumps_epoch: bool,
    /// Whether the current transaction is forwarded.
    pub(super) is_open: bool,
    /// The only outcome that the source is asked for. The transaction may have ended there, so it gets no
    /// more partitions or batches: they would begin another transaction, and its outcome would pass for this
    /// one's.
    #[serde(default)]
    decision: Option<Outcome>,
    /// Whether a failover has aborted the transaction.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_interrupted: bool,
}

impl Counterpart {
    pub(super) fn was_interrupted_at(&self, producer: ProducerEpoch) -> bool {
        self.is_interrupted && self.own == producer
    }
}

/// What this coordinator has seen of a counterpart during its tenure. Its lock orders all requests to the
/// source for one transactional ID, and is taken before the ID's own lock.
#[derive(Default)]
pub(super) struct AtSource {
    /// The partitions that the source is known to have in the open transaction.
    added: BTreeSet<(String, i32)>,
    /// The partitions of the counterpart's committed transactions. In any other partition, an abort marker
    /// may precede the first batch, and the source then demands sequence number 0.
    committed: BTreeSet<(String, i32)>,
    /// The open transaction began in this tenure, and no EndTxn was sent for it.
    is_undecided: bool,
    /// The next transaction may have the same epoch. Otherwise a delayed EndTxn, perhaps of a previous
    /// coordinator, could end it.
    is_reusable: bool,
}

/// The request of a partition's owner to the coordinator, before it forwards batches.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Forward {
    transactional_id: String,
    producer: ProducerEpoch,
    partitions: Vec<(String, i32)>,
    enlisting: Enlisting,
}

impl Forward {
    pub fn new(from: Requester<'_>, partitions: &[(&str, i32)], enlisting: Enlisting) -> Forward {
        let partitions = partitions.iter().map(|(topic, index)| ((*topic).to_owned(), *index)).collect();
        Forward {
            transactional_id: from.transactional_id.to_owned(),
            producer: from.producer,
            partitions,
            enlisting,
        }
    }
}

impl Transaction {
    /// The counterpart, if the open transaction is forwarded.
    pub(super) fn forwarded(&self) -> Option<&Counterpart> {
        self.counterpart
            .as_deref()
            .filter(|counterpart| counterpart.is_open && self.status == Status::Ongoing)
    }
}

impl Transactions {
    /// AddPartitionsToTxn with mirror topics.
    pub async fn add_forwarded(
        &self,
        from: Requester<'_>,
        partitions: &[(&str, i32)],
    ) -> Result<(), Rejected> {
        let (_, entry) = self.inner.find(from.transactional_id)?;
        {
            let mut entry = entry.lock();
            entry.initialized()?.check_producer(from.producer)?;
            self.inner.check_connection(entry.connections.admit(from.connection_id))?;
        }
        self.inner
            .enlist_forwarded(Forward::new(from, partitions, Enlisting::Explicit), true)
            .boxed()
            .await?;
        Ok(())
    }

    /// The counterpart for a producer's batches, from the coordinator on any broker.
    pub async fn counterpart(&self, request: Forward) -> Result<Counterpart, ResponseError> {
        let image = self.inner.metadata.image();
        let coordinator = image.topic(STATE_TOPIC).and_then(|topic| {
            image.placement((topic.id, index_of(&request.transactional_id, topic.partitions.len()) as i32))
        });
        let unavailable = Err(ResponseError::CoordinatorNotAvailable.code());
        let found = match (&self.inner.cluster, coordinator) {
            (Some(_), None) => unavailable,
            (Some(cluster), Some(coordinator)) if coordinator.owner != cluster.me.node_id => {
                cluster.call(coordinator.owner, PeerRequest::Forward(request)).await.unwrap_or(unavailable)
            }
            _ => self.own_counterpart(request).await,
        };
        found.map_err(error_of)
    }

    /// Begins to abort the forwarded transactions that have one of these topics, without the source. The source aborts
    /// its side at the transaction's timeout, unless it has already received a commit.
    pub fn abort_forwarded(&self, topics: &[String]) {
        for shard in self.inner.shards().into_iter().filter(|shard| shard.is_loaded()) {
            for entry in shard.all() {
                let is_affected = entry.lock().state.as_ref().is_some_and(|state| {
                    state.forwarded().is_some() && state.partitions.keys().any(|topic| topics.contains(topic))
                });
                if !is_affected {
                    continue;
                }
                let (inner, shard) = (Arc::clone(&self.inner), Arc::clone(&shard));
                self.inner.spawn("the abort of a forwarded transaction", async move {
                    if let Err(error) = inner.abort_without_source(&shard, &entry).await {
                        tracing::debug!(%error, "cannot abort a forwarded transaction yet");
                    }
                });
            }
        }
    }

    /// The coordinator's side of [`Transactions::counterpart`].
    pub async fn own_counterpart(&self, request: Forward) -> Result<Counterpart, i16> {
        let adds = request.enlisting == Enlisting::Implicit;
        self.inner.enlist_forwarded(request, adds).boxed().await.map_err(|error| error.code())
    }
}

impl Inner {
    /// Returns once the transaction has the partitions on both clusters. Without `adds`, it must have them
    /// here already.
    async fn enlist_forwarded(&self, request: Forward, adds: bool) -> Result<Counterpart, ResponseError> {
        let (shard, entry) = self.find(&request.transactional_id)?;
        self.await_completion(&entry).await;
        let mut seen = lock_source(&entry).await;
        let state = self.change(&shard, &entry, |entry| entry.initialized().cloned())?;
        state.check_producer(request.producer)?;
        let names: Vec<_> =
            request.partitions.iter().map(|(topic, index)| (topic.as_str(), *index)).collect();
        let image = self.metadata.image();
        // Otherwise the producers have moved since the caller checked.
        let mirror = names.iter().find_map(|(topic, _)| image.topic(topic)?.link());
        let cluster_id = &mirror.ok_or(ResponseError::ConcurrentTransactions)?.source_cluster_id;
        if !adds && !names.iter().all(|(topic, index)| state.has_partition(topic, *index)) {
            return Err(ResponseError::TransactionAbortable);
        }
        let is_of_source = |topic: &str| {
            image
                .topic(topic)
                .and_then(|topic| topic.link())
                .is_some_and(|mirror| mirror.source_cluster_id == *cluster_id)
        };
        if !names.iter().all(|(topic, _)| is_of_source(topic))
            || !state.partitions.keys().all(|topic| is_of_source(topic))
        {
            return Err(self.reject_mixed(&request.transactional_id));
        }
        let counterpart = match state.forwarded() {
            Some(open) if open.decision.is_some() => return Err(ResponseError::ConcurrentTransactions),
            Some(open) => open.clone(),
            // `check_linked` decides. This only spares the source a request for each retry.
            None if names.iter().any(|(topic, _)| self.handover.is_held(topic)) => {
                return Err(ResponseError::ConcurrentTransactions);
            }
            None => {
                let committed = std::mem::take(&mut seen.committed);
                let next = self.next_counterpart(&request, &state, cluster_id, seen.is_reusable).await?;
                let committed = if next.number > 0 { committed } else { BTreeSet::new() };
                *seen = AtSource { committed, is_undecided: true, ..AtSource::default() };
                next
            }
        };
        self.change(&shard, &entry, |entry| {
            if entry.state.as_ref() != Some(&state) {
                return Err(ResponseError::ConcurrentTransactions);
            }
            let mut states = state.add(request.producer, &names, self.env.now_ms())?;
            states.iter_mut().for_each(|state| state.counterpart = Some(Box::new(counterpart.clone())));
            self.apply(&shard, entry, states)
        })?;
        self.durable(&shard, &entry).await?;
        if !request.partitions.iter().all(|partition| seen.added.contains(partition)) {
            self.source_of(&counterpart)?.add(counterpart.producer, &request.partitions).await?;
            seen.added.extend(request.partitions);
        }
        Ok(counterpart)
    }

    /// The counterpart for a transaction that is about to begin.
    async fn next_counterpart(
        &self,
        request: &Forward,
        state: &Transaction,
        cluster_id: &str,
        is_reusable: bool,
    ) -> Result<Counterpart, ResponseError> {
        let image = self.metadata.image();
        let mirrors = image.topics_by_name.values().filter_map(|topic| topic.mirror.as_ref());
        let returns: u64 = mirrors.map(|mirror| u64::from(mirror.returns)).sum();
        let known = state
            .counterpart
            .as_deref()
            .filter(|known| known.cluster_id == cluster_id && known.returns == returns)
            // A new epoch fences delayed requests too.
            .filter(|known| is_reusable || known.own != state.producer);
        let new_id =
            || format!("{}{FORWARDED_ID_INFIX}{:016x}", request.transactional_id, self.env.random_u64());
        let mut next = Counterpart {
            cluster_id: cluster_id.to_owned(),
            transactional_id: known.map_or_else(new_id, |known| known.transactional_id.clone()),
            producer: known.map_or(state.producer, |known| known.producer),
            number: known.map_or(0, |known| known.number.wrapping_add(1)),
            own: state.producer,
            returns,
            bumps_epoch: request.enlisting == Enlisting::Implicit,
            is_open: true,
            decision: None,
            is_interrupted: false,
        };
        if next.transactional_id.len() > ID_BYTES_MAX {
            return Err(ResponseError::InvalidRequest);
        }
        if known.is_none_or(|known| known.own != state.producer) {
            let initialized = self.source_of(&next)?.init(state.timeout_ms).await;
            if let Some(error) = initialized.err().filter(|error| !error.is_retriable())
                && let Some(repeated) = self.link_warnings.due()
            {
                tracing::warn!(
                    transactional_id = next.transactional_id,
                    %error,
                    repeated,
                    "the source rejects a forwarded transactional producer; fix: grant the user in `sources:` Write on the \
                     prefix of this transactional ID (on '*' before Kafka 2.0), and check the source's transaction.max.timeout.ms"
                );
            }
            next.producer = initialized?;
        }
        Ok(next)
    }

    fn source_of<'a>(&'a self, counterpart: &'a Counterpart) -> Result<SourceCoordinator<'a>, ResponseError> {
        self.forwarding.coordinator(
            self.partitions.lease(),
            &counterpart.cluster_id,
            &counterpart.transactional_id,
        )
    }

    /// For EndTxn: ends the producer's transaction on the source, if it is forwarded. The caller keeps the
    /// lock until the transaction has ended here too.
    pub(super) async fn end_at_source(
        &self,
        shard: &Arc<Shard>,
        entry: &Mutex<Entry>,
        from: Requester<'_>,
        outcome: Outcome,
    ) -> Result<OwnedMutexGuard<AtSource>, Rejected> {
        let mut lock = lock_source(entry).await;
        let Some(open) = open_of(shard, entry, Some(from.producer))? else { return Ok(lock) };
        self.check_connection(entry.lock().connections.admit(from.connection_id))?;
        let source = self.source_of(&open)?;
        let (was_undecided, is_abort) = (std::mem::take(&mut lock.is_undecided), outcome == Outcome::Abort);
        let decision = self.decide(shard, entry, outcome).await?;
        if decision == Outcome::Abort && !is_abort {
            return Err(ResponseError::ProducerFenced.into());
        }
        match source.end(open.producer, decision).boxed().await {
            Ok(()) if decision != outcome => Err(ResponseError::InvalidTxnState.into()),
            Ok(()) => {
                let partitions = entry.lock().initialized()?.partitions.clone();
                let partitions: BTreeSet<_> = partitions
                    .iter()
                    .flat_map(|(topic, indexes)| indexes.iter().map(|index| (topic.clone(), *index)))
                    .collect();
                lock.is_reusable = was_undecided
                    && source.is_settled()
                    && (!is_abort || partitions.is_subset(&lock.committed));
                if !is_abort {
                    lock.committed.extend(partitions);
                }
                Ok(lock)
            }
            // The transaction never began on the source, or it has timed out there.
            Err(ResponseError::InvalidTxnState | ResponseError::ProducerFenced) if is_abort => Ok(lock),
            Err(error) => Err(error.into()),
        }
    }

    /// The same for InitProducerId, which aborts the transaction.
    pub(super) async fn fence_at_source(
        &self,
        shard: &Arc<Shard>,
        entry: &Mutex<Entry>,
        current: Option<ProducerEpoch>,
    ) -> Result<OwnedMutexGuard<AtSource>, ResponseError> {
        let lock = lock_source(entry).await;
        // The fenced producer is told no outcome, so its successor need not wait for a source that rejects
        // the request.
        if let Some(open) = open_of(shard, entry, current)?
            && let Err(error) = self.abandon(shard, entry, &open).boxed().await
            && (current.is_some() || !hides_outcome(error))
        {
            return Err(error);
        }
        Ok(lock)
    }

    /// Returns the durable decision of the open transaction, which is `wanted` unless it already has one.
    async fn decide(
        &self,
        shard: &Arc<Shard>,
        entry: &Mutex<Entry>,
        wanted: Outcome,
    ) -> Result<Outcome, ResponseError> {
        let decision = self.change(shard, entry, |entry| -> Result<_, ResponseError> {
            let mut state = entry.initialized()?.clone();
            let counterpart = state.counterpart.as_mut().ok_or(ResponseError::InvalidTxnState)?;
            if let Some(decision) = counterpart.decision {
                return Ok(decision);
            }
            counterpart.decision = Some(wanted);
            shard.write(entry, Some(state), self.env.now_ms())?;
            Ok(wanted)
        })?;
        self.durable(shard, entry).await?;
        Ok(decision)
    }

    /// Ends a transaction on the source without its producer, and returns the outcome: an abort, unless a
    /// commit was decided.
    async fn abandon(
        &self,
        shard: &Arc<Shard>,
        entry: &Mutex<Entry>,
        open: &Counterpart,
    ) -> Result<Outcome, ResponseError> {
        /// The next transaction initializes the ID again.
        const UNUSED_TIMEOUT_MS: i32 = 1_000;
        let decision = self.decide(shard, entry, Outcome::Abort).await?;
        let ended = async {
            let source = self.source_of(open)?;
            source.end(open.producer, decision).await?;
            if decision == Outcome::Abort {
                source.init(UNUSED_TIMEOUT_MS).await?;
            }
            Ok::<_, ResponseError>(())
        };
        match ended.await {
            Ok(()) => Ok(decision),
            Err(error) if error.is_retriable() || (decision == Outcome::Commit && hides_outcome(error)) => {
                Err(error)
            }
            // The epoch is never used again, so the source's own timeout aborts whatever is left.
            _ => Ok(Outcome::Abort),
        }
    }

    /// Ends a forwarded transaction that has timed out, in the background. A crash may have separated its
    /// commit on the source from its commit here, and the producer that retries must not be told that it was
    /// aborted.
    pub(super) fn time_out_forwarded(&self, shard: &Arc<Shard>, entry: &Arc<Mutex<Entry>>) {
        let lock = Arc::clone(&entry.lock().at_source).try_lock_owned();
        let (Some(inner), Ok(lock)) = (self.me.upgrade(), lock) else { return };
        let (shard, entry) = (Arc::clone(shard), Arc::clone(entry));
        self.spawn("the timeout of a forwarded transaction", async move {
            let _lock = lock;
            let Err(error) = inner.end_timed_out(&shard, &entry).await else { return };
            if hides_outcome(error)
                && let Some(repeated) = inner.link_warnings.due()
            {
                tracing::warn!(
                    %error,
                    repeated,
                    "the outcome of a forwarded commit is unknown; fix: restore the broker's access \
                     to the cluster in `sources:`"
                );
            } else {
                tracing::debug!(%error, "cannot end a forwarded transaction; retrying at the next check");
            }
        });
    }

    /// Does not wait for the lock of the source, which a request to a frozen source can hold.
    async fn abort_without_source(
        &self,
        shard: &Arc<Shard>,
        entry: &Mutex<Entry>,
    ) -> Result<(), ResponseError> {
        let context = self.context(self.spare_id(entry).await?);
        self.change(shard, entry, |entry| {
            let state = entry.initialized()?;
            let Some(open) = state.forwarded() else { return Ok(()) };
            let mut states = state.end_epoch(open.own, Outcome::Abort, context)?;
            for counterpart in states.iter_mut().filter_map(|state| state.counterpart.as_mut()) {
                counterpart.is_interrupted = true;
            }
            tracing::info!(transactional_id = &*entry.id, "a failover aborts a forwarded transaction");
            self.apply(shard, entry, states)?;
            self.count_ended("aborted");
            Ok(())
        })
    }

    async fn end_timed_out(&self, shard: &Arc<Shard>, entry: &Mutex<Entry>) -> Result<(), ResponseError> {
        let has_timed_out = entry.lock().initialized()?.has_timed_out(self.env.now_ms());
        let Some(open) = open_of(shard, entry, None)?.filter(|_| has_timed_out) else { return Ok(()) };
        let outcome = self.abandon(shard, entry, &open).await?;
        let context = self.context(self.spare_id(entry).await?);
        self.change(shard, entry, |entry| {
            let state = entry.initialized()?;
            let states = match outcome {
                Outcome::Commit if !open.bumps_epoch => state.end(open.own, outcome, context.now_ms)?,
                _ => state.end_epoch(open.own, outcome, context)?,
            };
            self.apply(shard, entry, states)?;
            self.count_ended(if outcome == Outcome::Commit { "committed" } else { "timed_out" });
            tracing::info!(
                transactional_id = &*entry.id,
                ?outcome,
                "ended a forwarded transaction that timed out"
            );
            Ok(())
        })
    }
}

/// Whether an error is about this broker's access to the source, and says nothing about the transaction.
fn hides_outcome(error: ResponseError) -> bool {
    use ResponseError as E;
    matches!(
        error,
        E::TransactionalIdAuthorizationFailed
            | E::ClusterAuthorizationFailed
            | E::SaslAuthenticationFailed
            | E::PolicyViolation
            | E::UnsupportedVersion
            | E::UnknownServerError
    )
}

async fn lock_source(entry: &Mutex<Entry>) -> OwnedMutexGuard<AtSource> {
    let lock = Arc::clone(&entry.lock().at_source);
    lock.lock_owned().await
}

/// The counterpart of the open, forwarded transaction, unless it belongs to another epoch than `producer`.
fn open_of(
    shard: &Shard,
    entry: &Mutex<Entry>,
    producer: Option<ProducerEpoch>,
) -> Result<Option<Counterpart>, ResponseError> {
    let open = entry.lock().state.as_ref().and_then(Transaction::forwarded).cloned();
    if open.is_some() && shard.log.is_frozen() {
        return Err(ResponseError::NotCoordinator);
    }
    Ok(open.filter(|open| producer.is_none_or(|producer| producer == open.own)))
}
