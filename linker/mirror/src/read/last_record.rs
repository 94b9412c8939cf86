//! Compares one of the last records of a copy with its original.

use std::ops::Range;

use kafka_protocol::ResponseError;
use towpath_wire::batch::RecordView;
use towpath_wire::client::admin::first_batch;
use towpath_wire::client::{Client, ClientError, TopicPartition};

use crate::outgoing_batches::DECOMPRESSED_BATCH_BYTES_MAX;

/// The distances from the end that are tried. A log can end with a marker of each transactional producer.
const DISTANCES: [i64; 9] = [1, 2, 3, 4, 8, 16, 32, 64, 128];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastRecord {
    Equal,
    Differs {
        source_offset: i64,
    },
    /// None of the tried offsets has a readable record on both sides.
    NotCompared,
}

/// Compares the key and the value at the last tried offset of `copy` that has a record on both sides.
/// `source_offset_of` maps an offset of the target.
pub async fn compare(
    source: &Client,
    target: &Client,
    id: &TopicPartition,
    copy: Range<i64>,
    source_offset_of: impl Fn(i64) -> Option<i64>,
) -> Result<LastRecord, ClientError> {
    for distance in DISTANCES {
        let target_offset = copy.end - distance;
        if target_offset < copy.start {
            break;
        }
        let Some(source_offset) = source_offset_of(target_offset) else { continue };
        let (original, copied) =
            tokio::join!(record_at(source, id, source_offset), record_at(target, id, target_offset));
        // A copy that ends with an offset gap times out on every attempt.
        if copied.as_ref().is_err_and(|error| error.code() == Some(ResponseError::RequestTimedOut)) {
            break;
        }
        if let (Some(original), Some(copied)) = (original?, copied?) {
            let is_equal = (original.key, original.value) == (copied.key, copied.value);
            return Ok(if is_equal { LastRecord::Equal } else { LastRecord::Differs { source_offset } });
        }
    }
    Ok(LastRecord::NotCompared)
}

/// `None` for a marker, and for a record that retention or compaction has removed.
async fn record_at(
    client: &Client,
    id: &TopicPartition,
    offset: i64,
) -> Result<Option<RecordView>, ClientError> {
    let batch = first_batch(client, id, offset, offset + 1).await?.filter(|(_, batch)| !batch.is_control());
    let records = batch.and_then(|(_, batch)| batch.records(DECOMPRESSED_BATCH_BYTES_MAX).ok());
    Ok(records.and_then(|records| records.map_while(Result::ok).find(|record| record.offset == offset)))
}
