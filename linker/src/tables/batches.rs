//! Turns the bytes of a fetch response into committed records. A batch that cannot be read yields one
//! unreadable record per offset, so that the table reports the loss and continues.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use kafka_protocol::messages::fetch_response::AbortedTransaction;
use towpath_tables::{Fetched, TopicRecord};
use towpath_wire::batch::{Batch, BatchError, HEADER_BYTES, RecordView, split};
use towpath_wire::client::admin::committed;
use towpath_wire::convert::fetched_batches;

/// The records after this much decoded data are fetched again.
pub(super) const DECODED_BYTES_MAX: usize = 8 << 20;
const RECORDS_MAX: usize = 200_000;
const BATCH_BYTES_MAX: usize = 128 << 20;
/// Every message format begins with an offset and a length, and has its version at the same position.
const LOG_OVERHEAD: usize = 12;
const MAGIC_AT: usize = 16;

const CORRUPT: &str = "the record batch is corrupt";
const TOO_LARGE: &str = "the record batch is larger than 128 MiB after decompression";
const NOT_CONVERTIBLE: &str = "the message set is corrupt, or larger than 128 MiB after decompression";

/// `wanted` ends at the last stable offset. Either all returned records are unreadable, or none is.
pub(super) fn decode(mut rest: Bytes, aborted: &[AbortedTransaction], wanted: Range<i64>) -> Fetched {
    let mut decoded =
        Decoded { fetched: Fetched { next_offset: wanted.start, ..Fetched::default() }, bytes: 0 };
    let mut delivered: Option<BTreeSet<i64>> = None;
    while let Some(size) = entry_size(&rest)
        && decoded.bytes < DECODED_BYTES_MAX
        && decoded.fetched.records.len() < RECORDS_MAX
    {
        let (count, from) = (decoded.fetched.records.len(), decoded.fetched.next_offset);
        let entry = rest.slice(..size);
        let result = if is_old(&entry) {
            // The response's list includes aborted transactions that have ended by now. To apply it again
            // after an old message would drop the later, committed batches of their producers.
            if delivered.take().is_some() && from > wanted.start {
                break;
            }
            decoded.add_old(entry.clone())
        } else {
            let delivered = delivered.get_or_insert_with(|| {
                committed(rest.clone(), aborted.to_vec()).map(|batch| batch.base_offset()).collect()
            });
            Batch::new(entry.clone())
                .and_then(|batch| decoded.add(&batch, delivered.contains(&batch.base_offset())))
                .map_err(|error| if matches!(error, BatchError::Budget { .. }) { TOO_LARGE } else { CORRUPT })
        };
        rest = rest.slice(size..);
        let Err(cause) = result else { continue };
        decoded.fetched.records.truncate(count);
        decoded.fetched.next_offset = from;
        if from > wanted.start {
            break;
        }
        let offsets = offsets_of(&entry, &rest, &wanted);
        if !offsets.is_empty() {
            return Fetched {
                next_offset: offsets.end,
                has_holes: offsets.start > wanted.start,
                records: offsets.map(|offset| TopicRecord::unreadable(offset, cause)).collect(),
                leader_epoch: -1,
            };
        }
        // A corrupt header must not decide which of the later batches are aborted.
        delivered = None;
    }
    decoded.fetched
}

/// The largest fetch that [`decode`] will probably use up, if `stored_bytes` have yielded `fetched`.
pub(super) fn decodable_bytes(stored_bytes: usize, fetched: &Fetched) -> usize {
    let decoded: usize = fetched.records.iter().map(decoded_bytes).sum();
    DECODED_BYTES_MAX * 3 / 4 * stored_bytes / decoded.max(stored_bytes).max(1)
}

fn decoded_bytes(record: &TopicRecord) -> usize {
    let header_values = record.headers.iter().flat_map(|(_, value)| value);
    let parts = record.key.iter().chain(&record.value).chain(header_values);
    size_of::<TopicRecord>() + parts.map(Bytes::len).sum::<usize>()
}

struct Decoded {
    fetched: Fetched,
    bytes: usize,
}

impl Decoded {
    fn add(&mut self, batch: &Batch<Bytes>, is_delivered: bool) -> Result<(), BatchError> {
        batch.check_crc()?;
        let (from, mut end) = (self.fetched.next_offset, batch.next_offset());
        if end <= from {
            return Ok(());
        }
        if is_delivered {
            for record in batch.records(BATCH_BYTES_MAX)? {
                let RecordView { offset, timestamp_ms, key, value, headers } = record?;
                if self.fetched.records.len() >= RECORDS_MAX {
                    end = end.min(offset);
                } else if offset >= from {
                    let record = TopicRecord { offset, timestamp_ms, key, value, headers, unreadable: None };
                    self.bytes += decoded_bytes(&record);
                    self.fetched.records.push(record);
                }
            }
        }
        self.fetched.has_holes |=
            batch.base_offset() > from || batch.record_count() <= batch.last_offset_delta();
        (self.fetched.next_offset, self.fetched.leader_epoch) = (end, batch.leader_epoch());
        Ok(())
    }

    /// The formats before Kafka 0.11 have no transactions.
    fn add_old(&mut self, entry: Bytes) -> Result<(), &'static str> {
        for batch in split(fetched_batches(entry, self.fetched.next_offset).map_err(|_| NOT_CONVERTIBLE)?) {
            if self.fetched.records.len() < RECORDS_MAX {
                batch.and_then(|batch| self.add(&batch, true)).map_err(|_| NOT_CONVERTIBLE)?;
            }
        }
        Ok(())
    }
}

/// `None` if the response ends within the entry.
fn entry_size(bytes: &[u8]) -> Option<usize> {
    let length = i32::from_be_bytes(*bytes.get(..LOG_OVERHEAD)?.last_chunk()?);
    Some(usize::try_from(length).ok()? + LOG_OVERHEAD)
        .filter(|size| (MAGIC_AT + 1..=bytes.len()).contains(size))
}

fn is_old(entry: &[u8]) -> bool {
    matches!(entry.get(MAGIC_AT), Some(0 | 1))
}

/// The wanted offsets of an unreadable entry. Its header may be what is corrupt, so no single field of it is
/// trusted.
fn offsets_of(entry: &Bytes, rest: &[u8], wanted: &Range<i64>) -> Range<i64> {
    let offset_of = |bytes: &[u8]| bytes.first_chunk().map(|offset| i64::from_be_bytes(*offset));
    let offset = offset_of(entry).unwrap_or(wanted.start);
    let following = offset_of(rest).filter(|_| rest.len() >= HEADER_BYTES && !is_old(rest));
    // A compressed message of an old format has the offset of its last record.
    let start = if is_old(entry) { wanted.start } else { offset.max(wanted.start) };
    let end = match Batch::new(entry.clone()) {
        Ok(batch) => {
            let (by_delta, by_count) =
                (batch.next_offset(), offset.saturating_add(batch.record_count().into()));
            let is_confirmed = by_delta == by_count || batch.check_crc().is_ok();
            // In doubt, the next fetch shows whether the broker finds the next offset in the same batch.
            let bound = following.unwrap_or(if is_confirmed { i64::MAX } else { start.saturating_add(1) });
            by_delta.max(by_count).max(offset.saturating_add(1)).min(bound)
        }
        Err(_) => following.unwrap_or(offset.max(start).saturating_add(1)),
    };
    start..end.min(wanted.end).min(start.saturating_add(RECORDS_MAX as i64))
}

#[cfg(test)]
mod tests {
    use towpath_wire::batch::{BatchBuilder, Codec, ControlKind};

    use super::*;

    fn batch(offsets: &[i64]) -> Vec<u8> {
        let mut builder = BatchBuilder::new(offsets[0]);
        for offset in offsets {
            assert!(builder.append_at(*offset, 0, None, Some(b"value")));
        }
        builder.build().unwrap().to_vec()
    }

    /// Each record's offset and whether it is readable, from as many fetches as it takes.
    fn read(log: &[u8], mut wanted: Range<i64>) -> Vec<(i64, bool)> {
        let mut records = Vec::new();
        while !wanted.is_empty() {
            let fetched = decode(Bytes::copy_from_slice(log), &[], wanted.clone());
            assert!(fetched.next_offset > wanted.start, "stalled at {wanted:?}");
            records.extend(fetched.records.iter().map(|it| (it.offset, it.unreadable.is_none())));
            wanted.start = fetched.next_offset;
        }
        records
    }

    #[test]
    fn a_fetch_reports_compacted_offsets() {
        for (batches, from, has_holes) in [
            (vec![batch(&[0, 1]), batch(&[2])], 1, false),
            (vec![batch(&[0, 2])], 0, true),
            (vec![batch(&[0]), batch(&[2])], 0, true),
        ] {
            let fetched = decode(batches.concat().into(), &[], from..3);
            assert_eq!((fetched.records.len(), fetched.next_offset, fetched.has_holes), (2, 3, has_holes));
        }
    }

    #[test]
    fn an_abort_covers_no_later_transaction_even_across_an_old_message() {
        let data = |offset| {
            let mut builder = BatchBuilder::new(offset).producer(7, 0, 0).transactional();
            assert!(builder.append_at(offset, 0, None, Some(b"value")));
            builder.build().unwrap().to_vec()
        };
        let marker =
            |offset, kind| BatchBuilder::end_transaction(offset, kind, 7, 0, 0, 0).build().unwrap().to_vec();
        // Offset, length, CRC, magic 0, attributes, and a null key and value.
        let old = [
            &2_i64.to_be_bytes()[..],
            &14_i32.to_be_bytes(),
            &0xa7ec_6803_u32.to_be_bytes(),
            &[0; 2],
            &[0xff; 8],
        ]
        .concat();
        let aborted = [AbortedTransaction::default().with_producer_id(7_i64.into()).with_first_offset(0)];
        for between in [batch(&[2]), old] {
            let log =
                [data(0), marker(1, ControlKind::Abort), between, data(3), marker(4, ControlKind::Commit)];
            let (mut offsets, mut next) = (Vec::new(), 0);
            while next < 5 {
                let fetched =
                    decode(log[next as usize..].concat().into(), &aborted[..usize::from(next < 2)], next..5);
                assert!(
                    fetched.next_offset > next && fetched.records.iter().all(|it| it.unreadable.is_none())
                );
                offsets.extend(fetched.records.iter().map(|record| record.offset));
                next = fetched.next_offset;
            }
            assert_eq!(offsets, [2, 3]);
        }
    }

    #[test]
    fn a_flipped_bit_makes_exactly_the_records_of_its_batch_unreadable() {
        let expected = [(0, true), (1, false), (2, false), (3, false), (4, true)];
        for bit in MAGIC_AT * 8..batch(&[1, 2, 3]).len() * 8 {
            let mut batches = [batch(&[0]), batch(&[1, 2, 3]), batch(&[4])];
            batches[1][bit / 8] ^= 1 << (bit % 8);
            assert_eq!(read(&batches.concat(), 0..5), expected, "bit {bit}");
            assert_eq!(read(&batches[..2].concat(), 0..4), expected[..4], "bit {bit} of the last batch");
        }
    }

    #[test]
    fn a_batch_that_decompresses_beyond_the_limit_is_unreadable() {
        let mut builder = BatchBuilder::new(0).codec(Codec::Zstd);
        let value = vec![0; BATCH_BYTES_MAX / 2];
        assert!((0..2).all(|offset| builder.append_at(offset, 0, None, Some(&value))));
        let fetched = decode(builder.build().unwrap().freeze(), &[], 0..3);
        assert_eq!(fetched.records, [0, 1].map(|offset| TopicRecord::unreadable(offset, TOO_LARGE)));
    }
}
