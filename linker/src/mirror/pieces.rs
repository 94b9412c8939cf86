//! What a cluster accepts from a producer, made of what a log holds.
//!
//! A batch stays as it is but for its header. Records are encoded anew only where Kafka leaves no choice: it refuses a batch with gaps
//! or with the broker's time, and it takes one batch per partition and request, so small ones that wait in a row become one.

use std::collections::HashSet;
use std::ops::Range;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::fetch_response::AbortedTransaction;
use towpath_wire::batch::{
    Batch, BatchBuilder, BatchError, ControlKind, RecordView, TimestampType, patch_as_produced, split,
};

use crate::error::Side;
use crate::maps::{Author, Pairing};

/// Batches are written together up to this size in all: no topic refuses it unless its own limit is lower.
const TOGETHER_BYTES_MAX: usize = 256 << 10;
/// A larger batch is worth a request of its own.
const SMALL_BYTES_MAX: usize = 32 << 10;
/// Of one batch, decompressed.
const OPENED_BYTES_MAX: usize = 256 << 20;

/// A batch that a producer could send.
#[derive(Clone, Debug)]
pub struct Piece {
    /// From its first record to after its last one, where they were read.
    pub offsets: Range<i64>,
    /// Its records.
    pub batch: Batch,
}

/// The batches of a fetch with `read_committed` that a consumer would get, as Kafka's `CompletedFetch` finds them.
pub fn committed(records: Bytes, mut aborted: Vec<AbortedTransaction>) -> impl Iterator<Item = Batch> {
    aborted.sort_by_key(|transaction| std::cmp::Reverse(transaction.first_offset));
    let mut aborting = HashSet::new();
    split(records).map_while(Result::ok).filter(move |batch| {
        while let Some(begun) = aborted.pop_if(|next| next.first_offset <= batch.last_offset()) {
            aborting.insert(begun.producer_id.0);
        }
        if batch.control_kind() == Some(ControlKind::Abort) {
            aborting.remove(&batch.producer_id());
        }
        let is_aborted = batch.is_transactional() && aborting.contains(&batch.producer_id());
        !batch.is_control() && !is_aborted && batch.record_count() > 0
    })
}

/// What is to be mirrored of `batches`, which are all that `offsets` of `origin` hold. The map skips the other offsets.
///
/// # Errors
/// A damaged batch, with its offset.
pub fn to_mirror(
    batches: impl Iterator<Item = Batch>,
    offsets: Range<i64>,
    origin: Side,
    pairing: &mut Pairing,
) -> Result<Vec<Piece>, (i64, BatchError)> {
    let (mut pieces, mut next) = (Vec::new(), offsets.start);
    for batch in batches {
        if pairing.is_own(origin, batch.producer_id()) {
            continue;
        }
        let piece = Piece::of(&batch, |records| {
            let is_wanted = records.start >= next && !pairing.passes_over(origin, &records);
            if is_wanted {
                pairing.skip(origin, next..records.start);
                next = records.end;
            }
            is_wanted
        });
        pieces.extend(piece.map_err(|error| (batch.base_offset(), error))?);
    }
    pairing.skip(origin, next..offsets.end);
    Ok(pieces)
}

impl Piece {
    /// The records of `batch` that `take` wants: it is offered all at once, and failing that each by itself.
    ///
    /// # Errors
    /// The batch is damaged. Its CRC is summed anew when it is written, which would hide that.
    pub fn of(batch: &Batch, mut take: impl FnMut(Range<i64>) -> bool) -> Result<Option<Piece>, BatchError> {
        batch.check_crc()?;
        let whole = batch.base_offset()..batch.next_offset();
        let is_as_produced = i64::from(batch.record_count()) == whole.end - whole.start
            && batch.timestamp_type() == TimestampType::CreateTime
            && !batch.has_delete_horizon();
        if is_as_produced && take(whole.clone()) {
            return Ok(Some(Piece { offsets: whole, batch: batch.clone() }));
        }
        let (mut built, mut offsets) = (BatchBuilder::new(0).codec(batch.codec()?), None);
        for record in batch.records(OPENED_BYTES_MAX)? {
            let record = record?;
            if take(record.offset..record.offset + 1) {
                offsets.get_or_insert(record.offset..0).end = record.offset + 1;
                append(&mut built, &record);
            }
        }
        offsets.map(|offsets| Ok(Piece { offsets, batch: Batch::new(built.build()?.freeze())? })).transpose()
    }

    /// The first of `pieces` and the small ones that follow it, as one; with how many they are.
    pub fn together<'a>(mut pieces: impl Iterator<Item = &'a Piece>) -> Option<(Piece, usize)> {
        let first = pieces.next()?;
        let is_small = |piece: &Piece| piece.batch.size_bytes() <= SMALL_BYTES_MAX;
        let mut size_bytes = first.batch.size_bytes();
        let following = pieces.take_while(|next| {
            size_bytes += next.batch.size_bytes();
            is_small(first)
                && is_small(next)
                && size_bytes <= TOGETHER_BYTES_MAX
                && next.batch.codec() == first.batch.codec()
        });
        let all: Vec<&Piece> = [first].into_iter().chain(following).collect();
        Some(as_one(&all).map_or_else(|| (first.clone(), 1), |one| (one, all.len())))
    }

    /// How many records it has.
    pub fn records(&self) -> i64 {
        self.batch.record_count().into()
    }

    /// Its bytes as `author` sends them.
    pub fn written_by(&self, author: Author) -> Bytes {
        let mut bytes = BytesMut::from(&self.batch.bytes()[..]);
        patch_as_produced(&mut bytes, author.id, author.epoch, author.sequence);
        bytes.freeze()
    }
}

/// `None`: they are not several, or not readable.
fn as_one(pieces: &[&Piece]) -> Option<Piece> {
    let [first, .., last] = pieces else { return None };
    let mut one = BatchBuilder::new(0).codec(first.batch.codec().ok()?);
    for piece in pieces {
        for record in piece.batch.records(OPENED_BYTES_MAX.checked_sub(one.size_bytes())?).ok()? {
            append(&mut one, &record.ok()?);
        }
    }
    Some(Piece {
        offsets: first.offsets.start..last.offsets.end,
        batch: Batch::new(one.build().ok()?.freeze()).ok()?,
    })
}

fn append(batch: &mut BatchBuilder, record: &RecordView) {
    let headers: Vec<_> = record.headers.iter().map(|(name, value)| (&name[..], value.as_deref())).collect();
    batch.append(record.timestamp_ms, record.key.as_deref(), record.value.as_deref(), &headers);
}

#[cfg(test)]
mod tests {
    use towpath_wire::batch::Codec;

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

    fn piece(batch: &Batch) -> Piece {
        Piece::of(batch, |_| true).unwrap().unwrap()
    }

    fn sent(piece: &Piece) -> Batch {
        let sent = Batch::new(piece.written_by(AUTHOR)).unwrap();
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
            let (one, count) = Piece::together(batches.each_ref().map(piece).iter()).unwrap();
            assert_eq!((count, &one.offsets, one.batch.codec()), (3, &(40..46), Ok(codec)));
            assert_eq!(contents(&sent(&one)), batches.iter().flat_map(contents).collect::<Vec<_>>());
        }
    }

    #[test]
    fn a_batch_of_a_transaction_changes_only_in_its_header() {
        let read =
            batch(BatchBuilder::new(40).codec(Codec::Lz4).producer(7, 0, 3).transactional(), &["a", "b"]);
        assert_eq!(piece(&read).batch.bytes().as_ptr(), read.bytes().as_ptr());
        let sent = sent(&piece(&read));
        assert_eq!((sent.is_transactional(), sent.producer_id(), sent.base_sequence()), (false, 9, 5));
        assert_eq!(sent.records_bytes(), read.records_bytes());
    }

    #[test]
    fn gaps_and_times_of_the_broker_are_encoded_anew() {
        let mut compacted = BatchBuilder::new(2);
        assert!(compacted.append_at(3, 5, None, None) && compacted.append_at(7, 6, None, None));
        let by_broker = batch(BatchBuilder::new(2).timestamp_type(TimestampType::LogAppendTime), &["a", "b"]);
        for (read, offsets) in [(batch(compacted, &[]), 3..8), (by_broker, 2..4)] {
            let sent = sent(&piece(&read));
            assert_eq!((piece(&read).offsets, sent.timestamp_type()), (offsets, TimestampType::CreateTime));
            assert_eq!(contents(&sent), contents(&read));
        }
    }

    #[test]
    fn a_damaged_batch_gets_no_valid_checksum() {
        let mut bytes = batch(BatchBuilder::new(0), &["a"]).bytes().to_vec();
        *bytes.last_mut().unwrap() ^= 1;
        assert!(Piece::of(&Batch::new(bytes.into()).unwrap(), |_| true).is_err());
    }
}
