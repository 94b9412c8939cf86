//! What a partition does when its producers leave a lost source.
//!
//! The source may have acknowledged batches that the mirror never copied, so a forwarded producer can continue with a
//! gap in its sequence numbers. A gap can also mean that an earlier batch is about to be retried. The partition
//! therefore rejects the batch with a retriable error first. A client retries its batches in order, so the lowest
//! sequence number that arrives twice is the one at which the producer continues.
//!
//! The *boundary*, which is the end of the mirrored records, is an entry of the producer state. The WAL and the
//! snapshots therefore carry it through restarts and transfers, and it expires after the producers that it concerns.

use bytes::Bytes;
use towpath_wire::batch::{Batch, views};

use crate::partition::producers::{Written, comes_after};
use crate::partition::{AppendError, Marker, Outcome, Partition, ProducerEpoch, Refusal, State, WalEntry};

/// The producer ID of the boundary's entry. Its epoch is the topic's number of producer rollbacks at the failover.
const BOUNDARY: i64 = i64::MIN;

impl State {
    /// The boundary of the latest failover.
    fn boundary(&self) -> Option<i64> {
        Some(self.log.producers.0.get(&BOUNDARY)?.written.last()?.base_offset)
    }

    /// The boundary, unless the producers have returned to the source since that failover.
    pub(super) fn current_boundary(&self, returns: u32) -> Option<i64> {
        let entry = self.log.producers.0.get(&BOUNDARY)?;
        if entry.epoch == returns as i16 { self.boundary() } else { None }
    }

    /// The batch's producer, unless that producer has written since the latest failover.
    fn interrupted_producer(&self, batch: &Batch<&[u8]>) -> Option<ProducerEpoch> {
        let (boundary, id) = (self.boundary()?, batch.producer_id());
        let last = self.log.producers.0.get(&id).and_then(|known| known.written.last());
        let has_continued = last.is_some_and(|last| last.base_offset >= boundary);
        (id >= 0 && !has_continued).then_some(ProducerEpoch { id, epoch: batch.producer_epoch() })
    }

    /// Whether a batch outside a transaction may follow a gap, because only the source has the batches before it.
    pub(in crate::partition) fn follows_tail(&mut self, batch: &Batch<&[u8]>) -> Result<bool, Refusal> {
        let Some(producer) = self.interrupted_producer(batch) else { return Ok(false) };
        let sequence = batch.base_sequence();
        let has_gap = match self.log.producers.0.get(&producer.id) {
            Some(known) if known.epoch > producer.epoch => false,
            Some(known) if known.epoch == producer.epoch => {
                known.next_sequence().is_some_and(|next| comes_after(sequence, next))
            }
            Some(_) | None => sequence > 0,
        };
        if has_gap && self.first_sequences.of(producer) != Some(sequence) {
            self.first_sequences.note(producer, sequence);
            return Err(Refusal::EarlierBatchMissing { producer_id: producer.id });
        }
        self.first_sequences.remove(producer.id);
        Ok(has_gap)
    }

    /// Keeps the producer's later batches from overtaking these records, which got a retriable error.
    pub(in crate::partition) fn expect_retry_after_failover(&mut self, records: &[u8]) {
        if let Some(Ok(batch)) = views(records).next()
            && let Some(producer) = self.interrupted_producer(&batch)
        {
            self.first_sequences.note(producer, batch.base_sequence());
        }
    }
}

impl Partition {
    /// Rejects all further mirrored batches, and returns the boundary. A repeated call returns the same boundary.
    pub fn end_mirroring(&self, returns: u32) -> Result<i64, AppendError> {
        let mut state = self.state.lock();
        state.usable().map_err(|reason| self.refused(reason))?;
        if let Some(boundary) = state.current_boundary(returns) {
            return Ok(boundary);
        }
        let (boundary, at_ms) = (state.log.log_end, self.shared.env.now_ms());
        let producer = ProducerEpoch { id: BOUNDARY, epoch: returns as i16 };
        let written = Written { base_offset: boundary, last_offset: boundary, ..Written::default() };
        state.log.producers.forwarded(producer, written, at_ms);
        self.queue_entry(&mut state, &WalEntry::Forwarded { producer, written, at_ms }, Bytes::new());
        drop(state);
        self.linked.mirroring_ended.notify_waiters();
        Ok(boundary)
    }

    /// Resolves after [`Partition::end_mirroring`]. A frozen source would otherwise delay the retry of a forwarded
    /// request until its timeout.
    pub async fn mirroring_ended(&self) {
        let notified = self.linked.mirroring_ended.notified();
        let returns = self.view().and_then(|view| Some(view.topic.mirror.as_ref()?.returns));
        if returns.is_some_and(|returns| self.state.lock().current_boundary(returns).is_none()) {
            notified.await;
        }
    }

    /// Aborts the open transactions, because the mirror will never copy their markers.
    pub fn abort_mirrored_transactions(&self) -> Result<(), AppendError> {
        let mut markers = Vec::new();
        let state = self.state.lock();
        for (id, _) in state.log.transactions.open() {
            let known = state.log.producers.0.get(&id);
            markers.push(Marker {
                producer: ProducerEpoch { id, epoch: known.map_or(0, |known| known.epoch) },
                outcome: Outcome::Abort,
                coordinator_epoch: known.map_or(0, |known| known.coordinator_epoch.max(0)),
            });
        }
        drop(state);
        for marker in markers {
            drop(self.append_marker(marker)?);
        }
        Ok(())
    }

    /// Whether the WAL has every change of this partition.
    pub fn is_durable(&self) -> bool {
        let state = self.state.lock();
        state.high_watermark == state.log.log_end
            && *self.shared.wal.durable().borrow() >= state.log.applied_below
    }
}
