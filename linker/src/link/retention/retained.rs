//! Finds the first record of a range that a consumer can receive, and that has not expired.

use std::ops::Range;

use towpath_plans::removal::CLEANUP_POLICY;
use towpath_wire::batch::views;
use towpath_wire::client::admin::{OffsetSpec, first_batch, list_offset, read_batches};
use towpath_wire::client::{Client, ClientError, TopicPartition};

/// A producer move waits for the comparison that searches, so the search must be short.
const FETCHES_MAX: usize = 16;

/// The value of `retention.ms` or `retention.bytes`; `None` if the config deletes nothing.
pub(crate) fn limit<'a>(key: &str, value_of: impl Fn(&str) -> Option<&'a str>) -> Option<i64> {
    let limit: i64 = value_of(key)?.parse().ok()?;
    (limit >= 0 && value_of(CLEANUP_POLICY)?.contains("delete")).then_some(limit)
}

/// Returns an offset before which `offsets` have only markers, aborted records, and records that are older than
/// `expired_before_ms`. That offset is the end of the range if the range has nothing else.
pub(crate) async fn first_retained(
    client: &Client,
    id: &TopicPartition,
    offsets: Range<i64>,
    expired_before_ms: Option<i64>,
) -> Result<i64, ClientError> {
    let expired_ms = 0..expired_before_ms.unwrap_or(0);
    let mut next = offsets.start;
    // A search by time passes over records without a timestamp, and can find nothing in a log that begins with
    // deleted markers. So the search counts only if the first batch has expired.
    if !expired_ms.is_empty()
        && let Some((_, first)) = first_batch(client, id, next, offsets.end).await?
        && expired_ms.contains(&first.max_timestamp_ms())
    {
        let found = list_offset(client, id, OffsetSpec::At(expired_ms.end)).await?;
        if found.offset >= 0 {
            next = next.max(found.offset);
        } else if let Some((_, last)) = first_batch(client, id, offsets.end - 1, offsets.end).await?
            && expired_ms.contains(&last.max_timestamp_ms())
        {
            return Ok(offsets.end);
        }
    }
    for _ in 0..FETCHES_MAX {
        if next >= offsets.end {
            break;
        }
        let Some(read) = read_batches(client, id, next..offsets.end, true).await? else {
            return Ok(offsets.end);
        };
        let Some(end) = views(&read.records).map_while(Result::ok).last().map(|batch| batch.next_offset())
        else {
            break;
        };
        next = next.max(read.from);
        let mut batches = towpath_linker_mirror::committed(read.records, read.aborted);
        if let Some(batch) = batches.find(|batch| !expired_ms.contains(&batch.max_timestamp_ms())) {
            next = next.max(batch.base_offset());
            break;
        }
        next = end;
    }
    Ok(next.min(offsets.end))
}
