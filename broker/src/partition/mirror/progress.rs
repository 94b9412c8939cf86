//! What a partition knows about the batches that it forwards to its source: their order, and the offsets that
//! they got.
//!
//! A transactional producer has changing IDs on the source, so only this partition can check that its
//! sequence numbers continue from one ID to the next, and after a cutover. Each batch that the source stores
//! is therefore recorded in the WAL before it is acknowledged.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use towpath_wire::batch::{Batch, views};
use towpath_wire::private::Forwarded;

use super::acknowledgements::{Acknowledgements, Stored};
use crate::handover::Passing;
use crate::metadata::{LinkProgress, SourceProducer};
use crate::partition::handoff::FIRST_BATCH_WITHIN;
use crate::partition::producers::Written;
use crate::partition::{AppendError, Partition, ProducerEpoch, Refusal, WalEntry};

/// How many forwarded producers a partition remembers.
const PRODUCERS_MAX: usize = 1_000;

#[derive(Default)]
pub(crate) struct Linked {
    /// Locked after the partition's state.
    progress: Mutex<LinkProgress>,
    /// Locked after `progress`.
    acknowledgements: Mutex<Acknowledgements>,
    /// The epoch and last sequence number that were forwarded, of the producers that the source may not know
    /// yet.
    unacknowledged: Mutex<BTreeMap<i64, (i16, i32)>>,
    /// When each producer ID and epoch first had a transactional batch behind a sequence gap.
    gaps_since: Mutex<BTreeMap<(i64, i16), Duration>>,
    in_flight: watch::Sender<usize>,
    /// The end of the WAL after the latest sequence base, which must be durable before a shifted batch is
    /// acknowledged.
    pub(super) rebased_below: Mutex<u64>,
    /// See [`Partition::mirroring_ended`].
    pub(super) mirroring_ended: Notify,
}

impl Linked {
    pub(crate) fn new(progress: LinkProgress) -> Linked {
        Linked { progress: Mutex::new(progress), ..Linked::default() }
    }

    /// Until this time, the batch that is missing before the producer's later batches may still arrive.
    fn gap_deadline(&self, producer_id: i64, epoch: i16, now: Duration) -> Duration {
        let mut gaps_since = self.gaps_since.lock();
        if gaps_since.len() >= PRODUCERS_MAX && !gaps_since.contains_key(&(producer_id, epoch)) {
            gaps_since.pop_first();
        }
        *gaps_since.entry((producer_id, epoch)).or_insert(now) + FIRST_BATCH_WITHIN
    }

    pub(super) fn has_forwarded_as(&self, producer_id: i64) -> bool {
        self.progress.lock().producers.contains_key(&producer_id)
    }
}

/// How a batch appears on the source.
#[derive(Clone, Copy, Debug)]
pub struct ForwardedAs {
    pub producer_id: i64,
    /// Distinguishes the producer's transactions.
    pub transaction: Option<u32>,
    /// Each transaction begins with sequence number 0 (KIP-890).
    pub starts_at_zero: bool,
}

/// A batch on its way to the source. A transfer of the partition waits until this is dropped.
pub struct InFlight {
    pub partition: Arc<Partition>,
    forwarded_as: ForwardedAs,
    /// The producer's own ID, and the sequence numbers of the batch.
    own: Option<(ProducerEpoch, Written)>,
    /// Its number in [`Acknowledgements`].
    number: u64,
    _counted: Passing,
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let linked = &self.partition.linked;
        let mut progress = linked.progress.lock();
        linked.acknowledgements.lock().end(self.number, None, &mut progress);
    }
}

impl InFlight {
    /// See [`Partition::awaits_retries`].
    pub fn may_follow_rejected_batch(&self) -> bool {
        self.forwarded_as.transaction.is_some() && self.partition.awaits_retries()
    }

    /// Whether the batch is outside a transaction, and directly follows its producer's last batch in this
    /// partition's log.
    pub fn is_in_sequence_here(&self) -> bool {
        self.forwarded_as.transaction.is_none()
            && self.own.is_some_and(|(own, batch)| {
                self.partition.state.lock().log.producers.next_sequence(own) == Some(batch.first_sequence)
            })
    }

    /// See [`Partition::rebase_forgotten`].
    pub fn rebase_forgotten(&self) -> bool {
        let counterpart = self.forwarded_as.transaction.map(|_| self.forwarded_as.producer_id);
        self.own.is_some_and(|(own, batch)| {
            self.partition.rebase_forgotten(own, batch.first_sequence, counterpart)
        })
    }

    /// The source has stored the batch from offset `from` up to `to`. Returns the end of the WAL that must be
    /// durable before the producer is told. After an error the producer must retry, and the source recognizes
    /// the duplicate.
    pub fn acknowledged(&self, from: i64, to: i64) -> Result<Option<u64>, Refusal> {
        let partition = &self.partition;
        let (mut state, at_ms) = (partition.state.lock(), partition.shared.env.now_ms());
        self.count(from, to, at_ms);
        let Some((producer, sequences)) = self.own.filter(|_| self.forwarded_as.transaction.is_some()) else {
            return Ok(Some(*partition.linked.rebased_below.lock()).filter(|end| *end > 0));
        };
        state.usable()?;
        let written = Written { base_offset: from, last_offset: to - 1, ..sequences };
        state.log.producers.forwarded(producer, written, at_ms);
        partition.queue_entry(&mut state, &WalEntry::Forwarded { producer, written, at_ms }, Bytes::new());
        Ok(Some(state.log.applied_below))
    }

    /// Distinguishes the batch's offsets from direct writes.
    fn count(&self, from: i64, to: i64, at_ms: i64) {
        let linked = &self.partition.linked;
        let progress = &mut *linked.progress.lock();
        let opens_transaction = self.remember_producer(progress, to);
        let stored = Stored { from, to, at_ms, opens_transaction };
        linked.acknowledgements.lock().end(self.number, Some(stored), progress);
    }

    /// Returns whether the batch, which ends before offset `to`, is the first of a transaction.
    fn remember_producer(&self, progress: &mut LinkProgress, to: i64) -> bool {
        let ForwardedAs { producer_id, transaction, .. } = self.forwarded_as;
        if self.own.is_none() {
            return false;
        }
        self.partition.linked.unacknowledged.lock().remove(&producer_id);
        if progress.producers.get(&producer_id).is_some_and(|known| to <= known.end) {
            return false;
        }
        let before = progress.producers.insert(producer_id, SourceProducer { end: to, transaction });
        if progress.producers.len() > PRODUCERS_MAX {
            let oldest = progress.producers.values().map(|known| known.end).min();
            progress.producers.retain(|_, known| Some(known.end) != oldest);
        }
        transaction.is_some() && before.is_none_or(|before| before.transaction != transaction)
    }
}

impl Partition {
    /// If a transactional batch is a retry: its original, and the end of the WAL that must be durable before
    /// the producer is told.
    pub(crate) fn forwarded_before(&self, records: &[u8]) -> Option<(Written, u64)> {
        let (batch, state) = (views(records).next()?.ok()?, self.state.lock());
        state.usable().ok()?;
        Some((state.log.producers.check(&batch).ok()??, self.shared.wal.next_sequence()))
    }

    /// Resolves once the WAL is durable below `end`.
    pub async fn logged(&self, end: u64) -> Result<(), AppendError> {
        let mut durable = self.shared.wal.durable();
        tokio::select! {
            biased;
            true = async { durable.wait_for(|durable| *durable >= end).await.is_ok() } => Ok(()),
            error = self.shared.wal.failed() => Err(self.refused(error.into())),
        }
    }

    /// Admits records, as their producer sent them, for forwarding.
    pub fn begin_forwarding(
        &self,
        records: &[u8],
        forwarded_as: ForwardedAs,
    ) -> Result<InFlight, AppendError> {
        // Counted first: a transfer freezes the partition, and then waits for the count.
        let _counted = Passing::counted_by(&self.linked.in_flight);
        self.state.lock().usable().map_err(|reason| self.refused(reason))?;
        let mut own = None;
        if let Some(batch) =
            views(records).next().and_then(Result::ok).filter(|batch| batch.producer_id() >= 0)
        {
            let producer = ProducerEpoch { id: batch.producer_id(), epoch: batch.producer_epoch() };
            self.check_order(&batch, producer, forwarded_as).map_err(|reason| self.refused(reason))?;
            let (first_sequence, last_sequence) = (batch.base_sequence(), batch.last_sequence());
            own = Some((producer, Written { first_sequence, last_sequence, ..Written::default() }));
        }
        let number = self.linked.acknowledgements.lock().begin();
        Ok(InFlight { partition: self.me(), forwarded_as, own, number, _counted })
    }

    /// The source accepts any sequence number from a producer that it does not know. So a batch must not
    /// overtake one that this broker, or the partition's previous owner, has rejected, and must not repeat
    /// one that was written under another producer ID.
    fn check_order(
        &self,
        batch: &Batch<&[u8]>,
        own: ProducerEpoch,
        forwarded_as: ForwardedAs,
    ) -> Result<(), Refusal> {
        let ForwardedAs { producer_id, transaction, starts_at_zero } = forwarded_as;
        let mirrored_id = self.shared.metadata.image().mirrored_producer_id(producer_id);
        let (mut state, sequence) = (self.state.lock(), batch.base_sequence());
        let producers = &state.log.producers;
        if self.linked.has_forwarded_as(producer_id)
            || (transaction.is_some()
                && producers.0.get(&mirrored_id).is_some_and(|known| known.last_sequence().is_some()))
        {
            return Ok(());
        }
        // Retriable, because the mirror may yet show that the source knows this producer ID.
        if transaction.is_some() && producers.has_passed(own, sequence) {
            return Err(Refusal::EarlierBatchMissing { producer_id: own.id });
        }
        let mut unacknowledged = self.linked.unacknowledged.lock();
        let sent = unacknowledged.get(&producer_id).filter(|(epoch, _)| *epoch == own.epoch);
        let is_in_order = sequence == 0
            || sent.is_some_and(|(_, last)| sequence <= last.saturating_add(1))
            || (producers.0.get(&own.id).is_some_and(|known| known.last_sequence().is_some())
                && producers.check(batch).is_ok());
        let may_overtake = starts_at_zero
            || (transaction.is_some() && producers.0.contains_key(&own.id))
            || state.first_sequences.of(own).is_some_and(|first| first < sequence)
            || state.first_batches_until.is_some_and(|until| self.shared.env.elapsed() < until);
        if may_overtake && !is_in_order {
            // Retriable errors would hide a permanent gap until the producer's delivery timeout.
            let now = self.shared.env.elapsed();
            if transaction.is_some()
                && now >= self.linked.gap_deadline(producer_id, own.epoch, now).max(state.retries_until)
            {
                let expected = match sent {
                    Some((_, last)) => last.saturating_add(1),
                    None => state.expected_sequence(own, sequence, starts_at_zero),
                };
                return Err(Refusal::OutOfOrderSequence { producer_id: own.id, expected, found: sequence });
            }
            return Err(Refusal::EarlierBatchMissing { producer_id: own.id });
        }
        self.linked.gaps_since.lock().remove(&(producer_id, own.epoch));
        state.first_sequences.remove(own.id);
        if unacknowledged.len() >= PRODUCERS_MAX {
            unacknowledged.pop_first();
        }
        unacknowledged.insert(producer_id, (own.epoch, batch.last_sequence()));
        Ok(())
    }

    /// The producers with an open transaction, or with one that has ended since then.
    pub fn transactional_producers(&self, since_ms: i64) -> Vec<i64> {
        let log = &self.state.lock().log;
        let ended = log
            .producers
            .0
            .iter()
            .filter(|(_, known)| known.coordinator_epoch >= 0 && known.last_timestamp_ms >= since_ms);
        ended.map(|(id, _)| *id).chain(log.transactions.open().map(|(id, _)| id)).collect()
    }

    /// Resolves once the source has responded to every forwarded batch.
    pub async fn forwarding_settled(&self) {
        // The sender lives as long as `self`.
        let _ = self.linked.in_flight.subscribe().wait_for(|count| *count == 0).await;
    }

    /// The last offsets of the source that all belong to forwarded batches and their markers.
    pub fn forwarded_range(&self) -> Forwarded {
        let progress = self.linked.progress.lock();
        self.linked.acknowledgements.lock().range(&progress)
    }

    /// The producers are about to return to the source, where all offsets before `end` are the link's.
    pub fn restart_forwarding(&self, end: i64) {
        let mut progress = self.linked.progress.lock();
        let forwarded = Forwarded { from: end, to: end, passed_over_ms: 0 };
        *progress =
            LinkProgress { forwarded, deleted_before: progress.deleted_before, ..LinkProgress::default() };
    }

    /// Records were deleted on request before this offset.
    pub fn note_deleted(&self, before: i64) {
        let mut progress = self.linked.progress.lock();
        progress.deleted_before = progress.deleted_before.max(before);
    }

    pub fn deleted_before(&self) -> i64 {
        self.linked.progress.lock().deleted_before
    }

    /// The state for the next owner; `None` if there is none.
    pub(crate) fn handed_link(&self) -> Option<Box<LinkProgress>> {
        let progress =
            LinkProgress { written_back: *self.written_back.borrow(), ..self.linked.progress.lock().clone() };
        (progress != LinkProgress::default()).then(|| Box::new(progress))
    }
}
