//! Ordinary appends: validate, assign offsets in place, queue for the WAL.

use bytes::{Bytes, BytesMut};
use towpath_wire::batch::{
    Batch, CRC_COVERS_FROM, patch_base_offset, patch_leader_epoch, patch_log_append_time,
};

use super::producers::Written;
use super::state::State;
use super::validate::{check, refuse};
use super::wal_entry::WalEntry;
use super::{AppendError, Appended, Origin, Partition, ProducerEpoch, Refusal};
use crate::metadata::config::TimestampType;
use crate::safeguard::Safeguard;
use crate::storage::{FlushReason, KnownCrc, WalRecord};

/// Batches that have passed the checks that need no lock.
pub struct Validated {
    records: BytesMut,
    /// Of each batch.
    sizes: Vec<usize>,
    origin: Origin,
    leader_epoch: i32,
    log_append_time_ms: Option<i64>,
}

impl Partition {
    /// Validates all batches, assigns offsets in place and queues them for the WAL. Never waits.
    pub fn append(&self, records: BytesMut, origin: Origin) -> Result<Appended, AppendError> {
        self.append_validated(self.admit(self.validate(records, origin)?)?)
    }

    /// The first step of [`Partition::append`].
    pub fn validate(&self, mut records: BytesMut, origin: Origin) -> Result<Validated, AppendError> {
        let view = self.view().ok_or_else(|| self.refused(Refusal::Deleted))?;
        if let (Origin::Transaction { .. }, Some(mirror)) = (origin, view.mirror()) {
            return Err(self.refused(Refusal::LinkedTransaction { link: mirror.link.clone() }));
        }
        if let Some(mirror) = view.mirror() {
            return Err(self.refused(Refusal::Mirrored { link: mirror.link.clone() }));
        }
        let now_ms = self.shared.env.now_ms();
        let sizes =
            check(&mut records, &view.settings, origin, now_ms).map_err(|reason| self.refused(reason))?;
        let by_broker =
            origin != Origin::Coordinator && view.settings.timestamp_type == TimestampType::LogAppendTime;
        let log_append_time_ms = by_broker.then_some(now_ms);
        Ok(Validated { records, sizes, origin, leader_epoch: view.leader_epoch, log_append_time_ms })
    }

    /// The second step: rejects the batches while the WAL or the uploads have a backlog.
    pub fn admit(&self, batches: Validated) -> Result<Validated, AppendError> {
        if let Err(reason) = self.shared.admit(batches.records.len()) {
            if batches.origin == Origin::Client {
                self.state.lock().expect_retry_after_failover(&batches.records);
            }
            return Err(self.refused(reason));
        }
        Ok(batches)
    }

    /// The last step.
    pub fn append_validated(&self, batches: Validated) -> Result<Appended, AppendError> {
        let is_transactional = matches!(batches.origin, Origin::Transaction { .. });
        self.try_append(batches).map_err(|reason| match reason {
            Refusal::OutOfOrderSequence { producer_id, expected, found }
                if is_transactional && found > expected && self.awaits_retries() =>
            {
                self.refused(Refusal::EarlierBatchMissing { producer_id })
            }
            reason => self.refused(reason),
        })
    }

    fn try_append(&self, batches: Validated) -> Result<Appended, Refusal> {
        let Validated { mut records, sizes, origin, leader_epoch, log_append_time_ms } = batches;
        let bytes = records.len();
        let mut state = self.state.lock();
        state.usable()?;
        // A link may have found this log empty since the batches were validated, and is about to replace the
        // topic.
        if state.log.log_end == state.log.log_start
            && let Some(mirror) =
                self.shared.metadata.image().topic_by_id(self.name.topic_id).and_then(|it| it.link())
        {
            return Err(Refusal::Mirrored { link: mirror.link.clone() });
        }
        let follows_tail = match first_batch(&records)? {
            Some(batch) if origin == Origin::Client => state.follows_tail(&batch)?,
            Some(_) | None => false,
        };
        if !follows_tail && state.first_batches_until.is_some_and(|until| self.shared.env.elapsed() < until) && Safeguard::FirstBatch.is_on()
            && let Some(batch) = first_batch(&records)?
            && batch.producer_id() >= 0
            && batch.base_sequence() > 0
            // The producer of records this old expires all the time, and never sends a first batch again.
            && self.shared.env.now_ms().saturating_sub(batch.max_timestamp_ms())
                < self.shared.config.producer_expiry.as_millis() as i64
            && !state.log.producers.0.contains_key(&batch.producer_id())
        {
            return Err(Refusal::EarlierBatchMissing { producer_id: batch.producer_id() });
        }
        if !follows_tail
            && let Some(batch) = first_batch(&records)?
            && let Some(original) = check_producer(&mut state, &batch, origin)?
            && Safeguard::Deduplication.is_on()
        {
            return Ok(duplicate(&mut state, original, log_append_time_ms, self.unconfirmed_retry(&batch)));
        }
        let base_offset = state.log.log_end;
        let mut next_offset = base_offset;
        let mut position = 0;
        for size in &sizes {
            let batch = &mut records[position..position + size];
            patch_base_offset(batch, next_offset);
            patch_leader_epoch(batch, leader_epoch);
            if let Some(now_ms) = log_append_time_ms {
                patch_log_append_time(batch, now_ms);
            }
            next_offset = first_batch(batch)?.map_or(next_offset, |batch| batch.next_offset());
            position += size;
        }
        let mut records = records.freeze();
        for size in sizes {
            // Split where `check` found the batches.
            let batch = Batch::new(records.split_to(size)).map_err(refuse)?;
            self.queue(&mut state, batch);
        }
        let durable = state.durable(next_offset);
        let log_start = state.log.log_start;
        // Counted under the lock: no upload can subtract these bytes before they are added.
        self.shared.appended(bytes);
        drop(state);
        Ok(Appended {
            base_offset,
            last_offset: next_offset - 1,
            log_append_time_ms,
            log_start,
            duplicate: false,
            unconfirmed_retry: None,
            durable,
        })
    }

    /// The answer to a batch that the log has already, from whichever side it came; `None`: it is not known
    /// to have it.
    pub fn repeated(&self, records: &[u8]) -> Option<Appended> {
        let batch = first_batch(records).ok()??;
        let mut state = self.state.lock();
        let original = state.log.producers.check(&batch).ok()??;
        Some(duplicate(&mut state, original, None, self.unconfirmed_retry(&batch)))
    }

    /// Adds a batch at its final offset to the state and queues it for the WAL.
    pub(crate) fn queue(&self, state: &mut State, batch: Batch) {
        let record = WalRecord {
            head: self.batch_head.clone(),
            body: batch.bytes().clone(),
            // Verified or just computed: the WAL need not read these bytes again.
            body_crc: Some(KnownCrc { from: CRC_COVERS_FROM, crc: batch.crc() }),
            owner: self.me(),
            mark: batch.next_offset(),
        };
        self.traffic.appended(batch.size_bytes());
        state.log.append(&batch);
        state.log.applied_below = self.shared.wal.append(record) + 1;
        state.wal_sequences.push_back((batch.next_offset(), state.log.applied_below - 1));
        state.pushed(batch, &self.shared.env);
    }

    /// Writes the batches below this offset to the WAL early.
    pub(crate) fn expedite_to(&self, end: i64, urgency: FlushReason) {
        let state = self.state.lock();
        let mut queued =
            state.wal_sequences.iter().rev().take_while(|(next, _)| *next > state.high_watermark);
        if let Some((_, sequence)) = queued.find(|(next, _)| *next <= end) {
            self.shared.wal.expedite(sequence + 1, urgency);
        }
    }

    /// Queues a change without a batch.
    pub(crate) fn queue_entry(&self, state: &mut State, entry: &WalEntry, body: Bytes) {
        let head = entry.encode(self.name.topic_id, self.name.index);
        let record = WalRecord { head, body, body_crc: None, owner: self.me(), mark: state.log.log_end };
        state.log.applied_below = self.shared.wal.append(record) + 1;
        state.touched(&self.shared.env);
        self.shared.upload.notify_one();
    }
}

/// Checks a batch against its producer's state. Returns the original if the batch is a duplicate.
fn check_producer(
    state: &mut State,
    batch: &Batch<&[u8]>,
    origin: Origin,
) -> Result<Option<Written>, Refusal> {
    let (producer_id, found) = (batch.producer_id(), batch.base_sequence());
    // The group coordinator's transactional batches have no sequence numbers.
    if producer_id < 0 || origin == Origin::Coordinator {
        return Ok(None);
    }
    let log = &state.log;
    let original = log.producers.check(batch)?;
    let Origin::Transaction { starts_at_zero } = origin else {
        return match log.transactions.open_since(producer_id) {
            Some(_) if original.is_none() => Err(Refusal::OutsideTransaction { producer_id }),
            _ => Ok(original),
        };
    };
    let has_written = log.producers.0.get(&producer_id).is_some_and(|known| known.last_sequence().is_some());
    // Acknowledging a duplicate of an aborted batch would claim that the current transaction has its records.
    let is_aborted =
        original.is_some_and(|original| log.transactions.is_aborted(producer_id, original.base_offset));
    if has_written && !is_aborted {
        return Ok(original);
    }
    let producer = ProducerEpoch { id: producer_id, epoch: batch.producer_epoch() };
    let expected = state.expected_sequence(producer, found, starts_at_zero);
    if found != expected {
        return Err(Refusal::OutOfOrderSequence { producer_id, expected, found });
    }
    state.first_sequences.remove(producer_id);
    Ok(None)
}

fn first_batch(records: &[u8]) -> Result<Option<Batch<&[u8]>>, Refusal> {
    towpath_wire::batch::views(records).next().transpose().map_err(refuse)
}

/// The answer to a duplicate: that of its original, once it is durable.
fn duplicate(
    state: &mut State,
    original: Written,
    log_append_time_ms: Option<i64>,
    unconfirmed_retry: Option<Box<Batch>>,
) -> Appended {
    let durable = state.durable(original.last_offset + 1);
    Appended {
        base_offset: original.base_offset,
        last_offset: original.last_offset,
        log_append_time_ms,
        log_start: state.log.log_start,
        duplicate: true,
        unconfirmed_retry,
        durable,
    }
}
