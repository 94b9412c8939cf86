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

    /// Rejects `retry` if the log has other records from `offset` on. The original of a true retry may have been
    /// deleted or compacted, so a missing record proves nothing.
    pub async fn confirm_retry(&self, retry: &Batch, offset: i64) -> Result<(), AppendError> {
        let log_start = self.offsets().log_start;
        if offset + (retry.last_offset() - retry.base_offset()) < log_start {
            return Ok(());
        }
        let stored = self.held_at(offset.max(log_start)).await;
        let stored = stored.map_err(|error| self.refused(Refusal::Store(error.to_string())))?;
        if !stored.is_some_and(|stored| has_other_record(&stored, retry, offset)) {
            return Ok(());
        }
        let producer_id = retry.producer_id();
        if !retry.is_transactional() {
            return Err(self.refused(Refusal::SharedProducerId { producer_id }));
        }
        Err(self.refused(Refusal::OutOfOrderSequence {
            producer_id,
            expected: retry.last_sequence().wrapping_add(1) & i32::MAX,
            found: retry.base_sequence(),
        }))
    }
}

/// Whether a record of `stored` differs from the one that `retry`, beginning at `offset`, has at its offset.
/// Ignores the timestamps, because some clients assign them again for a retry.
fn has_other_record(stored: &Batch, retry: &Batch, offset: i64) -> bool {
    let records = |batch: &Batch| -> Vec<RecordView> {
        batch.records(DECOMPRESSED_BYTES_MAX).into_iter().flatten().map_while(Result::ok).collect()
    };
    let retried = records(retry);
    records(stored).iter().any(|old| {
        let new = usize::try_from(old.offset - offset).ok().and_then(|index| retried.get(index));
        new.is_some_and(|new| new.key != old.key || new.value != old.value || new.headers != old.headers)
    })
}

#[cfg(test)]
mod tests {
    use towpath_wire::batch::BatchBuilder;

    use super::*;
    use crate::partition::tests::NOW_MS;

    fn batch(base_offset: i64, values: &[&str]) -> Batch {
        let mut builder = BatchBuilder::new(base_offset);
        for value in values {
            builder.append(NOW_MS, Some(b"key"), Some(value.as_bytes()), &[]);
        }
        Batch::new(builder.build().unwrap().freeze()).unwrap()
    }

    #[test]
    fn what_compaction_leaves_of_a_batch_does_not_differ_from_its_retry() {
        let retry = batch(0, &["a", "b", "c"]);
        let differs = |stored| has_other_record(&stored, &retry, 10);
        assert!(!differs(batch(10, &["a", "b", "c"])));
        assert!(!differs(batch(10, &["a"])));
        assert!(!differs(batch(12, &["c"])));
        assert!(!differs(batch(13, &["of a later batch"])));
        assert!(differs(batch(10, &["a", "b", "x"])));
        assert!(differs(batch(12, &["a"])));
    }
}
