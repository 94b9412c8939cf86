//! Joins batches into one. Only the length, timestamp delta and offset delta of each record are encoded again.
//!
//! The records are compressed as one stream. Concatenating the batches' zstd frames would keep their deltas,
//! and Kafka would then give the records other timestamps.

use std::cell::Cell;

use bytes::{BufMut, BytesMut};

use super::BatchBuilder;
use crate::batch::codec::compress_fast;
use crate::batch::{Batch, BatchError, Codec, RawRecord, TimestampType};
use crate::varint;

/// A thread keeps a buffer of up to this size for its next merge.
const KEPT_BYTES_MAX: usize = 8 << 20;

/// One batch with the records of `batches`, at consecutive offsets from 0. It has CreateTime and no producer.
///
/// # Errors
/// A batch is corrupt or a control batch, or the decompressed records exceed `bytes_max`.
pub fn merge(batches: &[Batch], codec: Codec, bytes_max: usize) -> Result<Batch, BatchError> {
    thread_local! {
        static BUFFER: Cell<Option<BytesMut>> = const { Cell::new(None) };
    }
    let mut builder = BatchBuilder::new(0).codec(codec);
    builder.records = BUFFER.take().unwrap_or_default();
    for batch in batches {
        if batch.is_control() {
            let reason = "a control batch cannot be merged";
            return Err(BatchError::Header { base_offset: batch.base_offset(), reason });
        }
        let open = batch.open(bytes_max.saturating_sub(builder.records.len()))?;
        for record in open.records() {
            let record = record?;
            let timestamp_ms = match batch.timestamp_type() {
                TimestampType::CreateTime => record.timestamp_ms,
                TimestampType::LogAppendTime => batch.max_timestamp_ms(),
            };
            builder.append_encoded(timestamp_ms, &record);
        }
        if builder.records.len() > bytes_max {
            return Err(BatchError::Budget { bytes_max });
        }
    }
    let merged = if codec == Codec::None {
        builder.with_records(&builder.records)?
    } else {
        let records = compress_fast(codec, &builder.records)
            .map_err(|error| BatchError::Decompress { codec, reason: error.to_string() })?;
        builder.with_records(&records)?
    };
    let mut buffer = builder.records;
    if buffer.capacity() <= KEPT_BYTES_MAX {
        buffer.clear();
        BUFFER.set(Some(buffer));
    }
    Batch::new(merged.freeze())
}

impl BatchBuilder {
    fn append_encoded(&mut self, timestamp_ms: i64, record: &RawRecord<'_>) {
        let base_timestamp_ms = *self.base_timestamp_ms.get_or_insert(timestamp_ms);
        let timestamp_delta = timestamp_ms.wrapping_sub(base_timestamp_ms);
        let offset_delta = i64::from(self.record_count);
        let size = 1 + varint::size(timestamp_delta) + varint::size(offset_delta) + record.contents.len();
        let out = &mut self.records;
        varint::write(out, size as i64);
        out.put_u8(record.attributes);
        varint::write(out, timestamp_delta);
        varint::write(out, offset_delta);
        out.put_slice(record.contents);
        self.last_offset_delta = self.record_count;
        self.record_count += 1;
        self.max_timestamp_ms = self.max_timestamp_ms.max(timestamp_ms);
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::records::RecordBatchDecoder;
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::batch::RecordView;

    const BYTES_MAX: usize = 1 << 20;
    const CODECS: [Codec; 5] = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];

    fn codecs() -> impl Strategy<Value = Codec> {
        proptest::sample::select(CODECS.to_vec())
    }

    fn batches() -> impl Strategy<Value = Batch> {
        let blob = || proptest::option::of(vec(any::<u8>(), 0..70));
        let record = (-1_i64..2_000_000_000_000, blob(), blob(), 0_usize..3);
        (vec(record, 1..40), codecs()).prop_map(|(records, codec)| {
            let headers: [(&[u8], Option<&[u8]>); 2] = [(b"h", None), (b"h", Some(b"2"))];
            let mut builder = BatchBuilder::new(500).producer(7, 1, 20).transactional().codec(codec);
            for (timestamp_ms, key, value, count) in records {
                builder.append(timestamp_ms, key.as_deref(), value.as_deref(), &headers[..count]);
            }
            Batch::new(builder.build().unwrap().freeze()).unwrap()
        })
    }

    fn records(batch: &Batch) -> Vec<RecordView> {
        batch.records(BYTES_MAX).unwrap().map(Result::unwrap).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        #[test]
        fn merged_records_differ_only_in_their_offsets(given in vec(batches(), 1..6), codec in codecs()) {
            let merged = merge(&given, codec, BYTES_MAX).unwrap();
            merged.check_crc().and(merged.check_produced()).unwrap();
            let numbered = given.iter().flat_map(records).zip(0_i64..);
            let expected: Vec<_> = numbered.map(|(record, offset)| RecordView { offset, ..record }).collect();
            prop_assert_eq!(&records(&merged), &expected);
            prop_assert_eq!(merged.codec(), Ok(codec));
            let latest_ms = expected.iter().map(|record| record.timestamp_ms).max();
            prop_assert_eq!(Some(merged.max_timestamp_ms()), latest_ms);

            let decoded = RecordBatchDecoder::decode(&mut merged.into_bytes()).unwrap().records;
            let theirs: Vec<_> = decoded.into_iter().map(|record| (record.offset, record.key, record.value)).collect();
            let ours: Vec<_> = expected.into_iter().map(|record| (record.offset, record.key, record.value)).collect();
            prop_assert_eq!(theirs, ours);
        }
    }

    #[test]
    fn a_failed_merge_leaves_nothing_for_the_next_one() {
        let mut builder = BatchBuilder::new(0).codec(Codec::Zstd);
        builder.append(5, None, Some(&[7; 1_000]), &[]);
        let mut bytes = builder.build().unwrap();
        let intact = Batch::new(bytes.clone().freeze()).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        let damaged = Batch::new(bytes.freeze()).unwrap();
        assert!(merge(&[intact.clone(), damaged], Codec::Zstd, BYTES_MAX).is_err());
        assert!(merge(&[intact.clone(), intact.clone()], Codec::Zstd, 1_500).is_err());
        let merged = merge(std::slice::from_ref(&intact), Codec::Zstd, BYTES_MAX).unwrap();
        assert_eq!(records(&merged), records(&intact));
    }
}
