//! Checks produced batches before they get an offset (Kafka's `LogValidator`).
//!
//! Headers and checksums only. Records are decoded only where each must be checked: on compacted topics,
//! which need keys, on topics that limit the age of timestamps, and to name the records for which a batch is
//! rejected.

use bytes::Bytes;
use towpath_wire::batch::{Batch, BatchError, TimestampType as BatchTime, views};

use super::error::{RecordFault, RejectedRecords};
use super::{Origin, Refusal};
use crate::metadata::config::{TimestampType, TopicSettings};

/// Most records that a refusal names, so that the answer stays small: more than an ordinary batch holds.
const REJECTED_RECORDS_MAX: usize = 100_000;
/// Most bytes that a batch may decompress to when its records are decoded.
pub(crate) const DECOMPRESSED_BYTES_MAX: usize = 128 * 1024 * 1024;

/// Checks every batch of a records field; their sizes in order.
pub(super) fn check(
    records: &[u8],
    settings: &TopicSettings,
    origin: Origin,
    now_ms: i64,
) -> Result<Vec<usize>, Refusal> {
    let mut sizes = Vec::with_capacity(1);
    let mut idempotent = false;
    for batch in views(records) {
        let batch = batch.map_err(refuse)?;
        check_one(&batch, settings, origin, now_ms)?;
        idempotent |= batch.producer_id() >= 0;
        sizes.push(batch.size_bytes());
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

fn check_one(
    batch: &Batch<&[u8]>,
    settings: &TopicSettings,
    origin: Origin,
    now_ms: i64,
) -> Result<(), Refusal> {
    let size_bytes = batch.size_bytes();
    if origin != Origin::Coordinator && size_bytes > settings.message_bytes_max {
        return Err(Refusal::TooLarge { size_bytes, bytes_max: settings.message_bytes_max });
    }
    batch.check_crc().map_err(refuse)?;
    batch.check_produced().map_err(refuse)?;
    if origin == Origin::Coordinator {
        return Ok(());
    }
    if batch.is_transactional() && origin == Origin::Client {
        return Err(Refusal::Transactional);
    }
    let rules = RecordRules { settings, now_ms, timestamp_type: batch.timestamp_type() };
    if rules.accept_by_header(batch) { Ok(()) } else { rules.check_records(batch) }
}

/// A topic's rules for single records.
struct RecordRules<'a> {
    settings: &'a TopicSettings,
    now_ms: i64,
    /// The batch's.
    timestamp_type: BatchTime,
}

impl RecordRules<'_> {
    /// Whether the header alone shows that every record is accepted.
    fn accept_by_header(&self, batch: &Batch<&[u8]>) -> bool {
        // The header has the largest timestamp, but not the smallest.
        let may_be_old = self.settings.timestamp_type == TimestampType::CreateTime
            && self.settings.timestamp_before_max_ms != i64::MAX;
        !self.settings.cleanup.compact && !may_be_old && self.time_fault(batch.max_timestamp_ms()).is_none()
    }

    fn check_records(&self, batch: &Batch<&[u8]>) -> Result<(), Refusal> {
        let owned = Batch::new(Bytes::copy_from_slice(batch.bytes())).map_err(refuse)?;
        let mut rejected = Vec::new();
        for (index, record) in (0..).zip(owned.records(DECOMPRESSED_BYTES_MAX).map_err(refuse)?) {
            let record = record.map_err(refuse)?;
            let no_key = self.settings.cleanup.compact && record.key.is_none();
            let fault = if no_key { Some(RecordFault::NoKey) } else { self.time_fault(record.timestamp_ms) };
            if let Some(fault) = fault.filter(|_| rejected.len() < REJECTED_RECORDS_MAX) {
                rejected.push((index, fault));
            }
        }
        if !rejected.is_empty() {
            return Err(RejectedRecords { records: rejected, batch_records: batch.record_count() }.into());
        }
        match self.time_fault(batch.max_timestamp_ms()) {
            None => Ok(()),
            Some(_) => Err(Refusal::Invalid("its max timestamp does not match any record".to_owned())),
        }
    }

    fn time_fault(&self, timestamp_ms: i64) -> Option<RecordFault> {
        if self.timestamp_type == BatchTime::LogAppendTime {
            return Some(RecordFault::TimestampType);
        }
        // -1 is "no timestamp" (message format 0 knew none).
        if self.settings.timestamp_type == TimestampType::LogAppendTime || timestamp_ms == -1 {
            return None;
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
