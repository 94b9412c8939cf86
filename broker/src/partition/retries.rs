//! Confirms that a batch with a duplicate's sequence numbers is a retry.
//!
//! Version 0.6 has mirrored other bundled clusters without translating their producer IDs. A producer that has
//! run since that version can therefore meet the sequence numbers of another producer with its ID.

use bytes::Bytes;
use towpath_wire::batch::{Batch, RecordView};

use super::{AppendError, DECOMPRESSED_BYTES_MAX, Partition, Refusal};
use crate::metadata::PRODUCER_ID_FIRST;

impl Partition {
    /// A copy of the duplicate, if its producer ID is from before this cluster's own range.
    pub(super) fn unconfirmed_retry(&self, duplicate: &Batch<&[u8]>) -> Option<Box<Batch>> {
        let shared_ids = PRODUCER_ID_FIRST..self.shared.metadata.image().first_producer_id();
        if !shared_ids.contains(&duplicate.producer_id()) {
            return None;
        }
        Batch::new(Bytes::copy_from_slice(duplicate.bytes())).ok().map(Box::new)
    }

    /// Checks that the log has the records of `retry` at `offset`. After the error, a producer bumps its epoch
    /// and sends them again.
    pub async fn confirm_retry(&self, retry: &Batch, offset: i64) -> Result<(), AppendError> {
        let original = if offset < self.offsets().log_start {
            None
        } else {
            self.held_at(offset).await.map_err(|error| self.refused(Refusal::Store(error.to_string())))?
        };
        if original
            .is_some_and(|original| original.base_offset() == offset && has_same_records(retry, &original))
        {
            return Ok(());
        }
        Err(self.refused(Refusal::OutOfOrderSequence {
            producer_id: retry.producer_id(),
            expected: retry.last_sequence().wrapping_add(1) & i32::MAX,
            found: retry.base_sequence(),
        }))
    }
}

/// Ignores the timestamps, because some clients assign them again for a retry.
fn has_same_records(retry: &Batch, original: &Batch) -> bool {
    let contents = |batch: &Batch| -> Option<Vec<RecordView>> {
        let records = batch.records(DECOMPRESSED_BYTES_MAX).ok()?;
        records.map(|record| Some(RecordView { offset: 0, timestamp_ms: 0, ..record.ok()? })).collect()
    };
    contents(retry).is_some_and(|records| Some(records) == contents(original))
}
