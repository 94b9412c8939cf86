//! Decodes the records of a sample. A sample may be incomplete, so batches that cannot be decoded are
//! skipped.

use towpath_wire::batch::{Batch, RecordView};

const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;

/// The records of the batches, without transaction markers.
pub(crate) fn records_of(batches: impl Iterator<Item = Batch>) -> impl Iterator<Item = RecordView> {
    let data = batches.filter(|batch| !batch.is_control());
    data.filter_map(|batch| batch.records(DECOMPRESSED_BYTES_MAX).ok())
        .flat_map(|records| records.map_while(Result::ok))
}
