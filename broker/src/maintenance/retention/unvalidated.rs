//! The true age of records that a broker before 0.6 has stored.
//!
//! Such a broker trusted a batch's max timestamp, which Sarama before 1.45.1 leaves at -1. The index then shows
//! fresh records as old as their neighbors, so retention decodes a range before it deletes the range.

use towpath_wire::batch::{BatchView, TimestampType, views};

use crate::metadata::SegmentRange;
use crate::partition::{DECOMPRESSED_BYTES_MAX, Partition};
use crate::storage::{SegmentError, page_chunks};

const CHUNK_BYTES_MAX: u64 = 4 << 20;
/// Records whose age is unknown stay for as long as retention decodes ranges.
const UNKNOWN_MS: i64 = i64::MAX;

impl Partition {
    /// The largest timestamp of the range's records.
    pub(super) async fn decoded_max_timestamp(&self, range: &SegmentRange) -> Result<i64, SegmentError> {
        if let Some((known, timestamp_ms)) = self.state.lock().decoded_range
            && known == range.object
        {
            return Ok(timestamp_ms);
        }
        let segments = &self.shared.segments;
        let mut timestamp_ms = range.max_timestamp_ms;
        let pages = segments.pages(range).await?;
        for chunk in page_chunks(&pages, CHUNK_BYTES_MAX) {
            let pages = segments.pages_uncached(range, chunk).await?;
            let decoding = async move {
                pages
                    .iter()
                    .flat_map(|page| views(page).flatten())
                    .map(max_timestamp)
                    .fold(timestamp_ms, i64::max)
            };
            timestamp_ms = self.shared.env.bulk().run(decoding).await;
        }
        self.state.lock().decoded_range = Some((range.object, timestamp_ms));
        Ok(timestamp_ms)
    }
}

fn max_timestamp(batch: BatchView) -> i64 {
    let mut timestamp_ms = batch.max_timestamp_ms();
    if batch.timestamp_type() == TimestampType::LogAppendTime || batch.record_count() == 0 {
        return timestamp_ms;
    }
    let decoded = batch.for_each_record(DECOMPRESSED_BYTES_MAX, |record| {
        timestamp_ms = timestamp_ms.max(record.timestamp_ms)
    });
    if decoded.is_err() || timestamp_ms < 0 { UNKNOWN_MS } else { timestamp_ms }
}
