//! Shifts the sequence numbers of forwarded batches for a source before Kafka 2.5.
//!
//! A running producer gets a new ID on the source after a producer rollback, and a transactional one also
//! with each new counterpart. Such a source accepts an unknown ID only at sequence number 0 (KIP-360). So the
//! partition records the producer's own sequence number at which the ID begins, and subtracts it. The mirror
//! adds it again where it restores the producer's own ID.
//!
//! A base is an entry of the producer state under the complement of the producer's ID. The WAL and the
//! snapshots therefore carry it through restarts and transfers. It does not expire while the topic is linked,
//! because the source may remember the ID for longer.

use bytes::{Bytes, BytesMut};
use towpath_wire::batch::{Batch, shift_sequence, views};

use crate::metadata::PRODUCER_ID_FIRST;
use crate::partition::producers::{Producers, Written};
use crate::partition::{Partition, ProducerEpoch, State, WalEntry, producer_alias};

/// Stands for the counterpart of a producer without transactions.
const ALIAS: i64 = -1;

impl Producers {
    fn base(&self, own: ProducerEpoch, counterpart: i64) -> Option<i32> {
        let entry =
            self.0.get(&!own.id).filter(|entry| own.id >= 0 && entry.epoch == own.epoch)?.written.last()?;
        (entry.base_offset == counterpart).then_some(entry.first_sequence)
    }

    pub(super) fn next_sequence(&self, own: ProducerEpoch) -> Option<i32> {
        self.0.get(&own.id).filter(|known| known.epoch == own.epoch)?.last_sequence().map(following)
    }

    /// A batch from the source, with the sequence numbers that its producer gave it.
    pub(super) fn with_own_sequence(&self, batch: Batch) -> Batch {
        let Some(base) = self.base(producer_of(&batch), ALIAS) else { return batch };
        let mut bytes = BytesMut::from(&batch.bytes()[..]);
        shift_sequence(&mut bytes, base);
        Batch::new(bytes.freeze()).unwrap_or(batch)
    }
}

impl Partition {
    /// Records where each producer continues after the imminent rollback. Returns whether that is durable.
    pub fn rebase_producers(&self) -> bool {
        let mut state = self.state.lock();
        if state.usable().is_err() {
            return false;
        }
        let image = self.shared.metadata.image();
        let producers = &state.log.producers;
        let aliased = producers.0.iter().filter(|(id, _)| producer_alias::is_own(**id, &image));
        let changed = aliased.filter_map(|(&id, known)| {
            let (own, base) = (ProducerEpoch { id, epoch: known.epoch }, following(known.last_sequence()?));
            (producers.base(own, ALIAS) != Some(base)).then_some((own, base))
        });
        let mut rebased_below = self.linked.rebased_below.lock();
        for (own, base) in changed.collect::<Vec<_>>() {
            self.set_base(&mut state, own, ALIAS, base);
            *rebased_below = state.log.applied_below;
        }
        *self.shared.wal.durable().borrow() >= *rebased_below
    }

    /// Records where a counterpart begins, if these admitted records are its first. Their acknowledgement
    /// waits for a later WAL entry. After a crash before that, the same base results, because it follows the
    /// last acknowledged batch.
    pub fn rebase_counterpart(&self, records: &[u8], counterpart: i64) {
        let Some(Ok(batch)) = views(records).next() else { return };
        let (own, mut state) = (producer_of(&batch), self.state.lock());
        let producers = &state.log.producers;
        if producers.base(own, counterpart).is_some()
            || self.linked.has_forwarded_as(counterpart)
            || state.usable().is_err()
        {
            return;
        }
        let base = match producers.0.get(&own.id) {
            Some(known) => known.last_sequence().filter(|_| known.epoch == own.epoch).map_or(0, following),
            None if producers.0.contains_key(&counterpart) => 0,
            // The producer's state has expired.
            None => batch.base_sequence(),
        };
        self.set_base(&mut state, own, counterpart, base);
    }

    /// The source has forgotten a producer, because retention has deleted its records. Returns whether a
    /// retry of the batch can succeed.
    ///
    /// The producer must not learn this while the partition remembers its batches. A Java client before 2.5
    /// would restart at sequence number 0 in the same epoch, and a new batch could pass for a duplicate.
    pub(super) fn rebase_forgotten(
        &self,
        own: ProducerEpoch,
        sequence: i32,
        counterpart: Option<i64>,
    ) -> bool {
        let (mut state, counterpart) = (self.state.lock(), counterpart.unwrap_or(ALIAS));
        if state.usable().is_err() {
            return true;
        }
        let next = state.log.producers.next_sequence(own);
        // Any other batch is retried after the next one.
        if next.is_none_or(|next| next == sequence) {
            self.set_base(&mut state, own, counterpart, next.unwrap_or(0));
            *self.linked.rebased_below.lock() = state.log.applied_below;
        }
        next.is_some()
    }

    /// Gives records, as their producer sent them, the sequence numbers that the source expects.
    pub fn shift_for_source(&self, records: &mut [u8], counterpart: Option<i64>) {
        let Some(Ok(batch)) = views(records).next() else { return };
        let base = self.state.lock().log.producers.base(producer_of(&batch), counterpart.unwrap_or(ALIAS));
        if let Some(base @ 1..) = base {
            shift_sequence(records, -base);
        }
    }

    /// Remembers that a producer ID of the source is a counterpart. The entry is under the complement of that
    /// ID, and expires as usual.
    pub fn note_counterpart(&self, counterpart: ProducerEpoch) {
        let mut state = self.state.lock();
        if !state.log.producers.0.contains_key(&!counterpart.id) && state.usable().is_ok() {
            self.set_base(&mut state, counterpart, counterpart.id, 0);
        }
    }

    /// The producer IDs of [`Partition::note_counterpart`].
    pub fn counterparts(&self) -> Vec<i64> {
        self.state
            .lock()
            .log
            .producers
            .0
            .keys()
            .map(|id| !id)
            .filter(|id| (0..PRODUCER_ID_FIRST).contains(id))
            .collect()
    }

    fn set_base(&self, state: &mut State, own: ProducerEpoch, counterpart: i64, base: i32) {
        let (producer, at_ms) = (ProducerEpoch { id: !own.id, ..own }, self.shared.env.now_ms());
        let written = Written {
            first_sequence: base,
            last_sequence: base,
            base_offset: counterpart,
            last_offset: counterpart,
        };
        state.log.producers.forwarded(producer, written, at_ms);
        self.queue_entry(state, &WalEntry::Forwarded { producer, written, at_ms }, Bytes::new());
    }
}

fn producer_of<B: AsRef<[u8]>>(batch: &Batch<B>) -> ProducerEpoch {
    ProducerEpoch { id: batch.producer_id(), epoch: batch.producer_epoch() }
}

fn following(sequence: i32) -> i32 {
    sequence.wrapping_add(1) & i32::MAX
}
