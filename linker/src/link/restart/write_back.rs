//! Finds the batches that the link wrote back to a re-created source topic, and mapped as if that were the old one.

use std::ops::Range;

use towpath_linker_base::error::Side;
use towpath_linker_mirror::maps::{Author, OffsetMapping, TailBatch};
use towpath_wire::batch::views;
use towpath_wire::client::admin::{OffsetSpec, list_offset, read_batches};
use towpath_wire::client::{Client, ClientError, TopicPartition};

/// The first batch of the source's new partition that `earlier` has mapped. `log_start` is that partition's.
pub(super) async fn first_mapped_batch(
    source: &Client,
    id: &TopicPartition,
    log_start: i64,
    earlier: &OffsetMapping,
) -> Result<Option<TailBatch>, ClientError> {
    let Some(author) = earlier.author(Side::Source) else { return Ok(None) };
    let mapped_to = earlier.last_counterpart(Side::Target, earlier.end().target);
    let log_end = list_offset(source, id, OffsetSpec::Latest).await?.offset;
    // Such batches are the last ones of the map. So the search reads only what the topic received in the seconds
    // before the link noticed it.
    if mapped_to <= log_start
        || mapped_to > log_end
        || first_acknowledged(source, id, mapped_to - 1..mapped_to, author).await?.is_none()
    {
        return Ok(None);
    }
    first_acknowledged(source, id, log_start..mapped_to, author).await
}

/// The first batch within `offsets` that `author` wrote before its current sequence number.
async fn first_acknowledged(
    source: &Client,
    id: &TopicPartition,
    offsets: Range<i64>,
    author: Author,
) -> Result<Option<TailBatch>, ClientError> {
    let mut next = offsets.start;
    while let Some(read) = read_batches(source, id, next..offsets.end, false).await? {
        next = offsets.end;
        for batch in views(&read.records).map_while(Result::ok) {
            next = batch.next_offset();
            if batch.base_offset() < offsets.end
                && (batch.producer_id(), batch.producer_epoch()) == (author.id, author.epoch)
                && (0..author.sequence).contains(&batch.base_sequence())
            {
                let sequence = Some(batch.base_sequence());
                return Ok(Some(TailBatch {
                    offsets: batch.base_offset()..next,
                    sequence,
                    is_padding: false,
                }));
            }
        }
    }
    Ok(None)
}
