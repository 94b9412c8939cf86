//! The sequence numbers with which transactional producers, and all producers after a failover, must begin in a
//! partition.
//!
//! A partition accepts any sequence number from a producer that it does not know. If the producer's first
//! batch gets a retriable error and its second batch is accepted, the first one can never be appended. So the
//! partition remembers the rejected batch.

use std::collections::HashMap;

use super::handoff::FIRST_BATCH_WITHIN;
use super::state::State;
use super::{Partition, ProducerEpoch};

/// When more producers than this are waiting, all are forgotten. A forgotten producer may have to abort its
/// transaction.
const PRODUCERS_MAX: usize = 1_024;

/// By producer ID: the epoch and the lowest base sequence of the rejected batches.
#[derive(Debug, Default)]
pub(super) struct FirstSequences(HashMap<i64, (i16, i32)>);

impl FirstSequences {
    pub fn of(&self, producer: ProducerEpoch) -> Option<i32> {
        self.0.get(&producer.id).filter(|(epoch, _)| *epoch == producer.epoch).map(|(_, sequence)| *sequence)
    }

    pub fn note(&mut self, producer: ProducerEpoch, base_sequence: i32) {
        let lowest = self.of(producer).map_or(base_sequence, |lowest| lowest.min(base_sequence));
        if self.0.len() >= PRODUCERS_MAX && !self.0.contains_key(&producer.id) {
            self.0.clear();
        }
        self.0.insert(producer.id, (producer.epoch, lowest));
    }

    pub fn remove(&mut self, producer_id: i64) {
        self.0.remove(&producer_id);
    }
}

impl State {
    /// The base sequence that the producer's next transactional batch must have. An unknown producer may begin
    /// with `found`, unless an earlier batch was rejected or each transaction starts at 0 (KIP-890).
    pub(super) fn expected_sequence(&self, producer: ProducerEpoch, found: i32, starts_at_zero: bool) -> i32 {
        match self.log.producers.0.get(&producer.id) {
            // A known producer without a batch has just got a new epoch from a marker.
            Some(known) if known.epoch == producer.epoch => known.next_sequence().unwrap_or(0),
            Some(_) => 0,
            None if starts_at_zero => 0,
            None => self.first_sequences.of(producer).map_or(found, |first| first.min(found)),
        }
    }
}

impl Partition {
    /// Whether a sequence gap may be a batch that this broker or the previous owner has just rejected. The
    /// transactional batch behind the gap then gets a retriable error too, because librdkafka fails its
    /// transaction on `OUT_OF_ORDER_SEQUENCE_NUMBER`.
    pub(super) fn awaits_retries(&self) -> bool {
        self.shared.env.elapsed() < self.state.lock().retries_until
    }

    /// Whether the partition expects an earlier batch of this producer.
    pub fn is_behind_gap(&self, producer: ProducerEpoch, base_sequence: i32, starts_at_zero: bool) -> bool {
        base_sequence > self.state.lock().expected_sequence(producer, base_sequence, starts_at_zero)
    }

    /// Notes that a transactional batch got a retriable error, so that no later batch of its producer
    /// overtakes it.
    pub fn expect_retry(&self, producer: ProducerEpoch, base_sequence: i32) {
        let mut state = self.state.lock();
        state.retries_until = self.shared.env.elapsed() + FIRST_BATCH_WITHIN;
        if !state.log.producers.0.contains_key(&producer.id) {
            state.first_sequences.note(producer, base_sequence);
        }
    }
}
