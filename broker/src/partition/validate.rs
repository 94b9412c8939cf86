//! Checks produced batches before they get an offset (Kafka's `LogValidator`).
//!
//! Each record is decoded once, because one malformed batch would stop the partition's consumers. A good batch is
//! stored as it arrived. As in Kafka, a wrong max timestamp is repaired, such as the -1 of Sarama before 1.45.1. So
//! are record offsets that are not consecutive, which Kafka would pass on to consumers.

use bytes::BytesMut;
use towpath_wire::batch::{Batch, BatchError, TimestampType as BatchTime, patch_create_time, views};

use super::error::{RecordFault, RejectedRecords};
use super::{Origin, Refusal};
use crate::metadata::config::{TimestampType, TopicSettings};

/// Most records that a refusal names, so that the answer stays small: more than an ordinary batch holds.
const REJECTED_RECORDS_MAX: usize = 100_000;
/// Most bytes that a batch may decompress to when its records are decoded.
pub(crate) const DECOMPRESSED_BYTES_MAX: usize = 128 * 1024 * 1024;

/// Checks and repairs every batch of a records field. Returns their sizes in order.
pub(super) fn check(
    records: &mut BytesMut,
    settings: &TopicSettings,
    origin: Origin,
    now_ms: i64,
) -> Result<Vec<usize>, Refusal> {
    let mut sizes = Vec::with_capacity(1);
    let mut idempotent = false;
    // This stays empty unless a batch is repaired. It then has all batches so far.
    let mut copy = BytesMut::new();
    for batch in views(records) {
        let batch = batch.map_err(refuse)?;
        idempotent |= batch.producer_id() >= 0;
        let repaired = check_one(&batch, settings, origin, now_ms)?;
        if repaired.is_some() && copy.is_empty() {
            copy.extend_from_slice(&records[..sizes.iter().sum()]);
        }
        let stored = repaired.as_deref().unwrap_or(batch.bytes());
        if repaired.is_some() || !copy.is_empty() {
            copy.extend_from_slice(stored);
        }
        sizes.push(stored.len());
    }
    if !copy.is_empty() {
        *records = copy;
    }
    match sizes.len() {
        0 => Err(Refusal::Invalid("it has no batches".to_owned())),
        // Kafka's produce requests carry one batch per partition; only converted old formats have more.
        2.. if idempotent => Err(Refusal::Invalid(
            "an idempotent producer must send one batch per partition and request".to_owned(),
        )),
        _ => Ok(sizes),
    }
}

/// Returns the repaired batch, if it needs a repair.
fn check_one(
    batch: &Batch<&[u8]>,
    settings: &TopicSettings,
    origin: Origin,
    now_ms: i64,
) -> Result<Option<BytesMut>, Refusal> {
    if origin != Origin::Coordinator {
        check_size(batch.size_bytes(), settings)?;
    }
    batch.check_crc().map_err(refuse)?;
    batch.check_produced().map_err(refuse)?;
    if origin == Origin::Coordinator {
        return Ok(None);
    }
    if batch.is_transactional() && origin == Origin::Client {
        return Err(Refusal::Transactional);
    }
    let rules = RecordRules { settings, now_ms, timestamp_type: batch.timestamp_type() };
    let found = rules.check_records(batch)?;
    let mut repaired = if !found.are_consecutive {
        BytesMut::from(batch.renumbered(DECOMPRESSED_BYTES_MAX).map_err(refuse)?)
    } else if found.max_timestamp_ms != batch.max_timestamp_ms()
        || batch.timestamp_type() != BatchTime::CreateTime
    {
        BytesMut::from(*batch.bytes())
    } else {
        return Ok(None);
    };
    check_size(repaired.len(), settings)?;
    patch_create_time(&mut repaired, found.max_timestamp_ms);
    Ok(Some(repaired))
}

fn check_size(size_bytes: usize, settings: &TopicSettings) -> Result<(), Refusal> {
    if size_bytes > settings.message_bytes_max {
        return Err(Refusal::TooLarge { size_bytes, bytes_max: settings.message_bytes_max });
    }
    Ok(())
}

/// What the records of a batch have, whatever its header claims.
struct RecordSummary {
    max_timestamp_ms: i64,
    are_consecutive: bool,
}

/// A topic's rules for single records.
struct RecordRules<'a> {
    settings: &'a TopicSettings,
    now_ms: i64,
    /// The batch's.
    timestamp_type: BatchTime,
}

impl RecordRules<'_> {
    fn check_records(&self, batch: &Batch<&[u8]>) -> Result<RecordSummary, Refusal> {
        let mut found = RecordSummary { max_timestamp_ms: -1, are_consecutive: true };
        let mut rejected = Vec::new();
        let mut index = 0;
        let base_offset = batch.base_offset();
        let decoded = batch.for_each_record(DECOMPRESSED_BYTES_MAX, |record| {
            found.max_timestamp_ms = found.max_timestamp_ms.max(record.timestamp_ms);
            found.are_consecutive &= record.offset - base_offset == i64::from(index);
            let no_key = self.settings.cleanup.compact && record.key.is_none();
            let fault = if no_key { Some(RecordFault::NoKey) } else { self.time_fault(record.timestamp_ms) };
            if let Some(fault) = fault
                && rejected.len() < REJECTED_RECORDS_MAX
            {
                rejected.push((index, fault));
            }
            index += 1;
        });
        // The checksum is right, so a retry would send the same bytes. Clients retry CORRUPT_MESSAGE.
        decoded.map_err(|error| Refusal::Invalid(error.to_string()))?;
        if !rejected.is_empty() {
            return Err(RejectedRecords { records: rejected, batch_records: batch.record_count() }.into());
        }
        Ok(found)
    }

    fn time_fault(&self, timestamp_ms: i64) -> Option<RecordFault> {
        // -1 is "no timestamp" (message format 0 knew none).
        if self.settings.timestamp_type == TimestampType::LogAppendTime || timestamp_ms == -1 {
            return (self.timestamp_type == BatchTime::LogAppendTime).then_some(RecordFault::TimestampType);
        }
        let too_old = self.now_ms.saturating_sub(timestamp_ms) > self.settings.timestamp_before_max_ms;
        let too_new = timestamp_ms.saturating_sub(self.now_ms) > self.settings.timestamp_after_max_ms;
        (too_old || too_new).then_some(RecordFault::Timestamp { timestamp_ms })
    }
}

/// Maps the fault of a batch to Kafka's error.
pub(crate) fn refuse(error: BatchError) -> Refusal {
    match error {
        BatchError::OldFormat { magic, .. } | BatchError::Magic { magic, .. } => Refusal::OldFormat { magic },
        BatchError::Header { .. } | BatchError::Codec { .. } => Refusal::Invalid(error.to_string()),
        error => Refusal::Corrupt(error.to_string()),
    }
}
