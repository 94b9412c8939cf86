//! Converts fetched batches into batches that a cluster accepts from a producer.
//!
//! Normally only the header of a batch changes. Records are re-encoded only where Kafka requires it: it
//! rejects a batch with offset gaps or with LogAppendTime, and it accepts one batch per partition and
//! request, so consecutive small batches are merged. A batch that the cluster rejects as too large is split
//! ([`SizeLimit`]).

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};
use towpath_wire::batch::{
    Batch, BatchBuilder, BatchError, Codec, HEADER_BYTES, RecordView, TimestampType, merge, patch_as_produced,
};
pub use towpath_wire::client::admin::committed;

use towpath_linker_base::error::Side;

use crate::maps::{Author, OffsetMapping};

/// The limit on the decompressed size of one batch.
pub(crate) const DECOMPRESSED_BATCH_BYTES_MAX: usize = 256 << 20;
/// A record's attributes, its timestamp, and five variable-length integers.
const RECORD_OVERHEAD_MAX: usize = 1 + 10 + 5 * 5;
/// The two lengths of a record header.
const HEADER_OVERHEAD_MAX: usize = 2 * 5;

/// A batch that a producer could send.
#[derive(Clone, Debug)]
pub struct OutgoingBatch {
    /// The offsets of the records on the origin.
    pub offsets: Range<i64>,
    pub batch: Batch,
}

/// Converts `batches`, which are all batches in `offsets` on `origin`, into outgoing batches. The offset
/// map skips the other offsets.
///
/// # Errors
/// A damaged batch, with its offset.
pub fn to_mirror(
    batches: impl Iterator<Item = Batch>,
    offsets: Range<i64>,
    origin: Side,
    limit: SizeLimit,
    mapping: &mut OffsetMapping,
) -> Result<Vec<OutgoingBatch>, (i64, BatchError)> {
    let (mut outgoing_batches, mut next) = (Vec::new(), offsets.start);
    let may_need_padding = mapping.keeps_offsets() && !mapping.absorbs_gaps(origin, &offsets);
    let gaps = if may_need_padding { Gaps::Kept } else { Gaps::Closed };
    for batch in batches.take_while(|batch| batch.base_offset() < offsets.end) {
        if mapping.is_own(origin, batch.producer_id()) {
            continue;
        }
        let outgoing = OutgoingBatch::of(&batch, limit, gaps, |records| {
            let is_wanted = records.start >= next
                && records.end <= offsets.end
                && !mapping.is_any_skipped_or_mirrored(origin, &records);
            if is_wanted {
                mapping.skip(origin, next..records.start);
                next = records.end;
            }
            is_wanted
        });
        outgoing_batches.extend(outgoing.map_err(|error| (batch.base_offset(), error))?);
    }
    mapping.skip(origin, next..offsets.end);
    Ok(outgoing_batches)
}

/// Bounds the uncompressed size of a partition's batches. A cluster that recompresses checks
/// `max.message.bytes` on the result, which the link cannot predict, so the bound is learned from rejections.
/// Until the first one, no batch is decompressed for it.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct SizeLimit(Option<usize>);

impl SizeLimit {
    /// Lowers the limit to half of `outgoing` if `error` rejects it for its size and it can be split. Returns
    /// whether it has done so.
    pub fn lower(&mut self, error: ResponseError, outgoing: &OutgoingBatch) -> bool {
        let is_too_large =
            matches!(error, ResponseError::MessageTooLarge | ResponseError::RecordListTooLarge);
        if !is_too_large || outgoing.records() < 2 {
            return false;
        }
        let Ok(bytes) = uncompressed_bytes(&outgoing.batch) else { return false };
        self.0 = Some(self.0.unwrap_or(usize::MAX).min(bytes / 2));
        true
    }

    fn allows(self, bytes: usize) -> bool {
        self.0.is_none_or(|limit| bytes <= limit)
    }

    /// The size of `batch` that counts against the limit.
    fn counted_bytes(self, batch: &Batch) -> Result<usize, BatchError> {
        if self.0.is_some() { uncompressed_bytes(batch) } else { Ok(0) }
    }
}

/// Which consecutive batches become one.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Merging {
    /// A larger batch is worth a request of its own.
    pub small_bytes_max: usize,
    /// This stays below the default `max.message.bytes`.
    pub merged_bytes_max: usize,
    /// Whether compressed batches are merged too.
    pub recompresses: bool,
}

impl Merging {
    pub const NEAR: Merging =
        Merging { small_bytes_max: 32 << 10, merged_bytes_max: 256 << 10, recompresses: true };
    /// A partition gets only five batches for each round trip.
    pub const DISTANT: Merging =
        Merging { small_bytes_max: 384 << 10, merged_bytes_max: 768 << 10, recompresses: true };

    pub fn applies_to(self, outgoing: &OutgoingBatch) -> bool {
        outgoing.batch.size_bytes() <= self.small_bytes_max
            && (self.recompresses || !outgoing.is_compressed())
    }
}

/// What becomes of the offsets that compaction has removed from a batch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Gaps {
    Closed,
    /// A batch ends at each gap, so that padding can follow it.
    Kept,
}

impl OutgoingBatch {
    /// The records of `batch` that `take` accepts. `take` is called for the whole batch first, and for each
    /// record if it declines. Only a batch with a single record can exceed `limit`.
    ///
    /// # Errors
    /// The batch is corrupt. Producing it would hide that, because its CRC is computed again.
    pub fn of(
        batch: &Batch,
        limit: SizeLimit,
        gaps: Gaps,
        mut take: impl FnMut(Range<i64>) -> bool,
    ) -> Result<Vec<OutgoingBatch>, BatchError> {
        batch.check_crc()?;
        let whole = batch.base_offset()..batch.next_offset();
        let is_as_produced = i64::from(batch.record_count()) == whole.end - whole.start
            && batch.timestamp_type() == TimestampType::CreateTime
            && !batch.has_delete_horizon();
        if is_as_produced && limit.allows(limit.counted_bytes(batch)?) && take(whole.clone()) {
            return Ok(vec![OutgoingBatch { offsets: whole, batch: batch.clone() }]);
        }
        let (mut outgoing_batches, mut open) = (Vec::new(), None::<OutgoingBatchBuilder>);
        for record in batch.records(DECOMPRESSED_BATCH_BYTES_MAX)? {
            let record = record?;
            if !take(record.offset..record.offset + 1) {
                continue;
            }
            let bytes = record_bytes(&record);
            if let Some(full) = open.take_if(|open| {
                !limit.allows(open.bytes + bytes) || (gaps == Gaps::Kept && open.offsets.end < record.offset)
            }) {
                outgoing_batches.push(full.close()?);
            }
            let outgoing = match &mut open {
                Some(outgoing) => outgoing,
                None => open.insert(OutgoingBatchBuilder {
                    builder: BatchBuilder::new(0).codec(batch.codec()?),
                    offsets: record.offset..record.offset,
                    bytes: 0,
                }),
            };
            append(&mut outgoing.builder, &record);
            outgoing.offsets.end = record.offset + 1;
            outgoing.bytes += bytes;
        }
        outgoing_batches.extend(open.map(OutgoingBatchBuilder::close).transpose()?);
        Ok(outgoing_batches)
    }

    /// Merges the first of `outgoing_batches` with the small batches that follow it. Also returns the number
    /// of merged batches.
    pub fn merge_first<'a>(
        outgoing_batches: impl Iterator<Item = &'a OutgoingBatch>,
        limit: SizeLimit,
        merging: Merging,
    ) -> Option<(OutgoingBatch, usize)> {
        let group = OutgoingBatch::group(outgoing_batches, limit, merging);
        match OutgoingBatch::merged(&group) {
            Some(merged) => Some((merged, group.len())),
            None => Some((group.into_iter().next()?, 1)),
        }
    }

    /// The first of `outgoing_batches`, and the following ones that may be merged with it.
    pub fn group<'a>(
        mut outgoing_batches: impl Iterator<Item = &'a OutgoingBatch>,
        limit: SizeLimit,
        merging: Merging,
    ) -> Vec<OutgoingBatch> {
        let Some(first) = outgoing_batches.next() else { return Vec::new() };
        if !merging.applies_to(first) {
            return vec![first.clone()];
        }
        let counted_bytes =
            |outgoing: &OutgoingBatch| limit.counted_bytes(&outgoing.batch).unwrap_or(usize::MAX);
        let (mut size_bytes, mut weight) = (first.batch.size_bytes(), counted_bytes(first));
        let following = outgoing_batches.take_while(|next| {
            size_bytes += next.batch.size_bytes();
            weight = weight.saturating_add(counted_bytes(next));
            merging.applies_to(next)
                && size_bytes <= merging.merged_bytes_max
                && limit.allows(weight)
                && next.batch.codec() == first.batch.codec()
        });
        [first].into_iter().chain(following).cloned().collect()
    }

    /// One batch with the records of `group`. `None` if there is only one batch, or if a batch cannot be
    /// decoded.
    pub fn merged(group: &[OutgoingBatch]) -> Option<OutgoingBatch> {
        let [first, .., last] = group else { return None };
        let batches: Vec<Batch> = group.iter().map(|outgoing| outgoing.batch.clone()).collect();
        let batch = merge(&batches, first.batch.codec().ok()?, DECOMPRESSED_BATCH_BYTES_MAX).ok()?;
        Some(OutgoingBatch { offsets: first.offsets.start..last.offsets.end, batch })
    }

    pub fn is_compressed(&self) -> bool {
        self.batch.codec() != Ok(Codec::None)
    }

    /// A `max.message.bytes` that admits the batch, whether or not the cluster decompresses it.
    pub fn stored_bytes_max(&self) -> usize {
        let uncompressed = uncompressed_bytes(&self.batch).map_or(0, |bytes| HEADER_BYTES + bytes);
        self.batch.size_bytes().max(if self.is_compressed() { uncompressed } else { 0 })
    }

    pub fn records(&self) -> i64 {
        self.batch.record_count().into()
    }

    /// The batch with the producer ID, epoch and sequence number of `author`.
    pub fn written_by(&self, author: Author) -> Bytes {
        let mut bytes = BytesMut::from(&self.batch.bytes()[..]);
        patch_as_produced(&mut bytes, author.id, author.epoch, author.sequence);
        bytes.freeze()
    }
}

/// A batch that may get more records.
struct OutgoingBatchBuilder {
    builder: BatchBuilder,
    offsets: Range<i64>,
    /// The sum of [`record_bytes`].
    bytes: usize,
}

impl OutgoingBatchBuilder {
    fn close(self) -> Result<OutgoingBatch, BatchError> {
        Ok(OutgoingBatch { offsets: self.offsets, batch: Batch::new(self.builder.build()?.freeze())? })
    }
}

fn uncompressed_bytes(batch: &Batch) -> Result<usize, BatchError> {
    batch.records(DECOMPRESSED_BATCH_BYTES_MAX)?.map(|record| Ok(record_bytes(&record?))).sum()
}

/// The encoded size of a record, at most.
pub(crate) fn record_bytes(record: &RecordView) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let headers = record.headers.iter().map(|(name, value)| HEADER_OVERHEAD_MAX + name.len() + length(value));
    RECORD_OVERHEAD_MAX + length(&record.key) + length(&record.value) + headers.sum::<usize>()
}

pub(crate) fn append(batch: &mut BatchBuilder, record: &RecordView) {
    let headers: Vec<_> = record.headers.iter().map(|(name, value)| (&name[..], value.as_deref())).collect();
    batch.append(record.timestamp_ms, record.key.as_deref(), record.value.as_deref(), &headers);
}

#[cfg(test)]
mod tests {
    use super::*;

    const AUTHOR: Author = Author { id: 9, epoch: 1, sequence: 5 };

    fn batch(mut builder: BatchBuilder, values: &[&str]) -> Batch {
        for (index, value) in values.iter().enumerate() {
            let headers: [(&[u8], Option<&[u8]>); 3] =
                [(b"a", Some(b"1")), (b"a", None), (b"\xff", Some(b""))];
            let timestamp_ms = 1_000 - 10 * index as i64;
            builder.append(timestamp_ms, (index > 0).then_some(b"key"), Some(value.as_bytes()), &headers);
        }
        Batch::new(builder.build().unwrap().freeze()).unwrap()
    }

    fn outgoing(batch: &Batch) -> OutgoingBatch {
        OutgoingBatch::of(batch, SizeLimit::default(), Gaps::Closed, |_| true).unwrap().remove(0)
    }

    fn sent(outgoing: &OutgoingBatch) -> Batch {
        let sent = Batch::new(outgoing.written_by(AUTHOR)).unwrap();
        sent.check_crc().and(sent.check_produced()).unwrap();
        sent
    }

    fn contents(batch: &Batch) -> Vec<RecordView> {
        batch.records(1 << 20).unwrap().map(|record| RecordView { offset: 0, ..record.unwrap() }).collect()
    }

    #[test]
    fn records_stay_the_same_when_their_batches_become_one() {
        for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            let at = |offset| BatchBuilder::new(offset).codec(codec);
            let batches = [batch(at(40), &["a", "b"]), batch(at(42), &[""]), batch(at(44), &["c", "d"])];
            let (one, count) = OutgoingBatch::merge_first(
                batches.each_ref().map(outgoing).iter(),
                SizeLimit::default(),
                Merging::NEAR,
            )
            .unwrap();
            assert_eq!((count, &one.offsets, one.batch.codec()), (3, &(40..46), Ok(codec)));
            assert_eq!(contents(&sent(&one)), batches.iter().flat_map(contents).collect::<Vec<_>>());
        }
    }

    #[test]
    fn without_recompression_only_uncompressed_batches_are_merged() {
        let merging = Merging { recompresses: false, ..Merging::NEAR };
        for (codec, count) in [(Codec::None, 2), (Codec::Zstd, 1)] {
            let outgoing_batches =
                [0, 1].map(|offset| outgoing(&batch(BatchBuilder::new(offset).codec(codec), &["a"])));
            assert_eq!(
                OutgoingBatch::merge_first(outgoing_batches.iter(), SizeLimit::default(), merging).unwrap().1,
                count
            );
        }
    }

    #[test]
    fn a_batch_of_a_transaction_changes_only_in_its_header() {
        let read =
            batch(BatchBuilder::new(40).codec(Codec::Lz4).producer(7, 0, 3).transactional(), &["a", "b"]);
        assert_eq!(outgoing(&read).batch.bytes().as_ptr(), read.bytes().as_ptr());
        let sent = sent(&outgoing(&read));
        assert_eq!((sent.is_transactional(), sent.producer_id(), sent.base_sequence()), (false, 9, 5));
        assert_eq!(sent.records_bytes(), read.records_bytes());
    }

    #[test]
    fn batches_with_gaps_or_log_append_time_are_re_encoded() {
        let mut compacted = BatchBuilder::new(2);
        assert!(compacted.append_at(3, 5, None, None) && compacted.append_at(7, 6, None, None));
        let by_broker = batch(BatchBuilder::new(2).timestamp_type(TimestampType::LogAppendTime), &["a", "b"]);
        for (read, offsets) in [(batch(compacted, &[]), 3..8), (by_broker, 2..4)] {
            let sent = sent(&outgoing(&read));
            assert_eq!(
                (outgoing(&read).offsets, sent.timestamp_type()),
                (offsets, TimestampType::CreateTime)
            );
            assert_eq!(contents(&sent), contents(&read));
        }
    }

    #[test]
    fn a_rejected_batch_is_split_at_its_original_offsets_and_not_joined_again() {
        let mut compacted = BatchBuilder::new(0).codec(Codec::Zstd);
        for offset in [1, 2, 5, 9] {
            assert!(compacted.append_at(offset, 5, None, Some(&[0; 1_000])));
        }
        let (read, mut limit) = (batch(compacted, &[]), SizeLimit::default());
        assert!(!limit.lower(ResponseError::InvalidRecord, &outgoing(&read)));
        assert!(limit.lower(ResponseError::MessageTooLarge, &outgoing(&read)));
        let halves = OutgoingBatch::of(&read, limit, Gaps::Closed, |_| true).unwrap();
        assert_eq!(halves.iter().map(|half| half.offsets.clone()).collect::<Vec<_>>(), [1..3, 5..10]);
        assert_eq!(halves.iter().flat_map(|half| contents(&sent(half))).collect::<Vec<_>>(), contents(&read));
        assert_eq!(OutgoingBatch::merge_first(halves.iter(), limit, Merging::NEAR).unwrap().1, 1);
        assert!(limit.lower(ResponseError::RecordListTooLarge, &halves[0]));
        let singles = OutgoingBatch::of(&read, limit, Gaps::Closed, |_| true).unwrap();
        assert!(singles.len() == 4 && !limit.lower(ResponseError::MessageTooLarge, &singles[0]));
    }

    #[test]
    fn a_damaged_batch_gets_no_valid_checksum() {
        let mut bytes = batch(BatchBuilder::new(0), &["a"]).bytes().to_vec();
        *bytes.last_mut().unwrap() ^= 1;
        assert!(
            OutgoingBatch::of(&Batch::new(bytes.into()).unwrap(), SizeLimit::default(), Gaps::Closed, |_| {
                true
            })
            .is_err()
        );
    }
}
