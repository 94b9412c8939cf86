//! Decodes the records of a sample. A sample may be incomplete, so batches that cannot be decoded are
//! skipped.

use towpath_plans::topics::dual_writes::SampledRecord;
use towpath_wire::batch::{Batch, RecordView};

const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;

/// The records of the batches, without transaction markers.
pub(crate) fn records_of(batches: impl Iterator<Item = Batch>) -> impl Iterator<Item = RecordView> {
    let data = batches.filter(|batch| !batch.is_control());
    data.filter_map(|batch| batch.records(DECOMPRESSED_BYTES_MAX).ok())
        .flat_map(|records| records.map_while(Result::ok))
}

pub(crate) fn sampled(record: &RecordView) -> SampledRecord {
    let mut hasher = blake3::Hasher::new();
    hasher.update(blake3::hash(record.key.as_deref().unwrap_or_default()).as_bytes());
    hasher.update(record.value.as_deref().unwrap_or_default());
    SampledRecord { hash: hasher.finalize().into(), timestamp_ms: record.timestamp_ms }
}
