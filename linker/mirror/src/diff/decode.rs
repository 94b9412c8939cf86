//! Decodes record batches (magic 2) for the diff's batch reader.
//!
//! This does not use the batch parser of `towpath_wire`: the mirror relies on that parser, so a fault in it
//! could hide from the diff exactly the records that the mirror lost. Whatever this module does not decode,
//! librdkafka reads instead.

use std::ops::Range;

use bytes::Bytes;
use towpath_plans::diff::{HeaderRef, RecordRef, TimestampType, TransactionRole, TransactionalProducer};
use towpath_wire::batch::{Codec, decompress};

const MAGIC: u8 = 2;
const HEADER_BYTES: usize = 61;
const CODEC_BITS: i16 = 0b111;
const LOG_APPEND_TIME: i16 = 1 << 3;
const TRANSACTIONAL: i16 = 1 << 4;
const CONTROL: i16 = 1 << 5;
const SEQUENCE_BYTES: usize = 4;
/// Represents the type of a control record that cannot be decoded.
const UNKNOWN_MARKER: i16 = -1;
pub(super) const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;

/// The bytes are in an older format, corrupt or too large.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Undecodable;

/// The header of a batch, without the fields that have no effect on consumers: the leader epoch, the CRC and
/// the base sequence.
#[derive(Clone, Copy, Debug)]
pub(super) struct Header {
    pub(super) base_offset: i64,
    /// The offset after the batch. Compaction keeps it when it removes the batch's last records.
    pub(super) next_offset: i64,
    attributes: i16,
    base_timestamp_ms: i64,
    max_timestamp_ms: i64,
    producer: TransactionalProducer,
    pub(super) record_count: i32,
}

/// A batch with a valid CRC.
pub(super) struct Batch<'a> {
    pub(super) header: Header,
    /// As they are stored, so possibly compressed.
    pub(super) records: &'a [u8],
}

/// A record whose key, value and headers are still encoded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct EncodedRecord<'a> {
    pub(super) offset: i64,
    timestamp_ms: i64,
    pub(super) timestamp_type: TimestampType,
    contents: &'a [u8],
}

/// The unread rest of a buffer.
pub(super) struct Input<'a>(pub(super) &'a [u8]);

impl<'a> Input<'a> {
    /// The next batch; `None` at the end, where the broker may have truncated a batch to fit the fetch size.
    pub(super) fn batch(&mut self) -> Result<Option<Batch<'a>>, Undecodable> {
        let (Ok(base_offset), Ok(length)) = (self.array(), self.array()) else { return Ok(None) };
        let length = usize::try_from(i32::from_be_bytes(length)).or(Err(Undecodable))?;
        let Ok(mut body) = self.take(length).map(Input) else { return Ok(None) };
        let [_, _, _, _, magic] = body.array()?;
        let crc = u32::from_be_bytes(body.array()?);
        if magic != MAGIC || crc != crc32c::crc32c(body.0) {
            return Err(Undecodable);
        }
        let base_offset = i64::from_be_bytes(base_offset);
        let attributes = i16::from_be_bytes(body.array()?);
        let last_offset_delta = i64::from(i32::from_be_bytes(body.array()?));
        let base_timestamp_ms = i64::from_be_bytes(body.array()?);
        let max_timestamp_ms = i64::from_be_bytes(body.array()?);
        let producer_id = i64::from_be_bytes(body.array()?);
        let producer_epoch = i16::from_be_bytes(body.array()?);
        body.take(SEQUENCE_BYTES)?;
        let header = Header {
            base_offset,
            next_offset: base_offset.checked_add(last_offset_delta + 1).ok_or(Undecodable)?,
            attributes,
            base_timestamp_ms,
            max_timestamp_ms,
            producer: TransactionalProducer::new(producer_id, producer_epoch),
            record_count: i32::from_be_bytes(body.array()?),
        };
        Ok(Some(Batch { header, records: body.0 }))
    }

    pub(super) fn take(&mut self, length: usize) -> Result<&'a [u8], Undecodable> {
        self.0.split_off(..length).ok_or(Undecodable)
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], Undecodable> {
        self.take(N)?.try_into().or(Err(Undecodable))
    }

    /// A zigzag-encoded variable-length integer.
    fn varint(&mut self) -> Result<i64, Undecodable> {
        let mut value = 0_u64;
        for shift in (0..64).step_by(7) {
            let byte = *self.0.split_off_first().ok_or(Undecodable)?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok((value >> 1) as i64 ^ -((value & 1) as i64));
            }
        }
        Err(Undecodable)
    }

    /// Bytes that follow their length; the length -1 is null.
    fn nullable(&mut self) -> Result<Option<&'a [u8]>, Undecodable> {
        match self.varint()? {
            -1 => Ok(None),
            length => self.take(usize::try_from(length).or(Err(Undecodable))?).map(Some),
        }
    }
}

impl Batch<'_> {
    pub(super) fn stored_bytes(&self) -> u64 {
        (HEADER_BYTES + self.records.len()) as u64
    }

    /// Whether a consumer receives nothing of it: it is a transaction marker, or compaction has emptied it.
    pub(super) fn is_invisible(&self) -> bool {
        self.header.attributes & CONTROL != 0 || (self.header.record_count == 0 && self.records.is_empty())
    }

    /// `None` if compaction has emptied the batch.
    pub(super) fn transaction_role(&self) -> Option<TransactionRole> {
        if self.header.record_count == 0 {
            return None;
        }
        let producer = self.header.is_transactional().then_some(self.header.producer);
        let is_control = self.header.attributes & CONTROL != 0;
        let marker = is_control.then(|| self.marker_type().unwrap_or(UNKNOWN_MARKER));
        Some(TransactionRole { producer, marker })
    }

    /// The key of a control record has a version, and then the type.
    fn marker_type(&self) -> Result<i16, Undecodable> {
        let decompressed = self.decompressed()?;
        let record = self.header.record(&mut Input(decompressed.as_deref().unwrap_or(self.records)))?;
        let key = Input(record.contents).nullable()?.ok_or(Undecodable)?;
        let [_, _, high, low] = Input(key).array()?;
        Ok(i16::from_be_bytes([high, low]))
    }

    /// `None` if the records are not compressed.
    pub(super) fn decompressed(&self) -> Result<Option<Bytes>, Undecodable> {
        match Codec::from_bits((self.header.attributes & CODEC_BITS) as u8).ok_or(Undecodable)? {
            Codec::None => Ok(None),
            codec => decompress(codec, self.records, DECOMPRESSED_BYTES_MAX).map(Some).or(Err(Undecodable)),
        }
    }

    /// Visits the records that a consumer would receive, in order. The records before an undecodable one are
    /// visited.
    pub(super) fn visit<E: From<Undecodable>>(
        &self,
        mut visit: impl FnMut(RecordRef<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        if self.is_invisible() {
            return Ok(());
        }
        let decompressed = self.decompressed()?;
        let mut input = Input(decompressed.as_deref().unwrap_or(self.records));
        let mut headers = Vec::new();
        for _ in 0..self.header.record_count {
            visit(self.header.record(&mut input)?.decode(&mut headers)?)?;
        }
        if input.0.is_empty() { Ok(()) } else { Err(Undecodable.into()) }
    }
}

impl<'a> EncodedRecord<'a> {
    /// `headers` is a buffer that the caller reuses.
    pub(super) fn decode<'h>(
        self,
        headers: &'h mut Vec<HeaderRef<'a>>,
    ) -> Result<RecordRef<'h>, Undecodable> {
        let EncodedRecord { offset, timestamp_ms, timestamp_type, contents } = self;
        let mut contents = Input(contents);
        let (key, value) = (contents.nullable()?, contents.nullable()?);
        headers.clear();
        for _ in 0..contents.varint()? {
            headers.push((contents.nullable()?.ok_or(Undecodable)?, contents.nullable()?));
        }
        if !contents.0.is_empty() {
            return Err(Undecodable);
        }
        Ok(RecordRef { offset, timestamp_ms, timestamp_type, key, value, headers })
    }
}

impl Header {
    pub(super) fn is_transactional(&self) -> bool {
        self.attributes & TRANSACTIONAL != 0
    }

    pub(super) fn offsets(&self) -> Range<i64> {
        self.base_offset..self.next_offset
    }

    /// Whether it has a record at each of its offsets.
    pub(super) fn is_dense(&self) -> bool {
        self.record_count > 0 && i64::from(self.record_count) == self.next_offset - self.base_offset
    }

    /// Everything except the base offset that decoding depends on. Batches with the same fields and the same
    /// stored records have the same records at the same distances from their base offsets.
    pub(super) fn decoding_fields(&self) -> [[u8; 8]; 5] {
        // Every field is named, so that a new one cannot be left out.
        let Header {
            base_offset,
            next_offset,
            attributes,
            base_timestamp_ms,
            max_timestamp_ms,
            producer: _,
            record_count,
        } = *self;
        [
            attributes.into(),
            next_offset - base_offset,
            base_timestamp_ms,
            max_timestamp_ms,
            record_count.into(),
        ]
        .map(i64::to_le_bytes)
    }

    /// Reads the next record from this batch's decompressed records.
    pub(super) fn record<'a>(&self, input: &mut Input<'a>) -> Result<EncodedRecord<'a>, Undecodable> {
        let mut record = Input(input.nullable()?.ok_or(Undecodable)?);
        let [_attributes] = record.array()?;
        let (timestamp_ms, timestamp_type) = self.timestamp(record.varint()?);
        let offset = self.base_offset.checked_add(record.varint()?);
        let offset = offset.filter(|offset| self.offsets().contains(offset)).ok_or(Undecodable)?;
        Ok(EncodedRecord { offset, timestamp_ms, timestamp_type, contents: record.0 })
    }

    /// A record's timestamp as librdkafka reports it, because one digest may cover records from both readers.
    fn timestamp(&self, delta_ms: i64) -> (i64, TimestampType) {
        let (timestamp_ms, timestamp_type) = match self.attributes & LOG_APPEND_TIME {
            0 => (self.base_timestamp_ms.wrapping_add(delta_ms), TimestampType::CreateTime),
            _ => (self.max_timestamp_ms, TimestampType::LogAppendTime),
        };
        (timestamp_ms, if timestamp_ms == -1 { TimestampType::None } else { timestamp_type })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use towpath_plans::diff::Record;
    use towpath_wire::batch::BatchBuilder;

    use super::*;

    fn records() -> Vec<Record> {
        let record = |offset: i64, timestamp_ms, key: Option<&[u8]>, value: Option<&[u8]>| Record {
            offset,
            timestamp_ms,
            timestamp_type: if timestamp_ms == -1 { TimestampType::None } else { TimestampType::CreateTime },
            key: key.map(<[u8]>::to_vec),
            value: value.map(<[u8]>::to_vec),
            headers: vec![("a".into(), None), ("a".into(), Some(Vec::new()))][..offset as usize % 3].to_vec(),
        };
        vec![
            record(40, 1_700_000_000_000, None, Some(b"")),
            record(41, 1_600_000_000_000, Some(b""), None),
            record(42, -1, Some(b"key"), Some(&[9; 300])),
        ]
    }

    fn encoded(codec: Codec) -> Vec<u8> {
        let mut batch = BatchBuilder::new(40).codec(codec);
        for record in records() {
            let headers: Vec<_> =
                record.headers.iter().map(|(name, value)| (name.as_bytes(), value.as_deref())).collect();
            batch.append(record.timestamp_ms, record.key.as_deref(), record.value.as_deref(), &headers);
        }
        batch.build().unwrap().to_vec()
    }

    fn decoded(bytes: &[u8]) -> Result<Vec<Record>, Undecodable> {
        let (mut input, mut all) = (Input(bytes), Vec::new());
        while let Some(batch) = input.batch()? {
            batch.visit(|record| {
                all.push(record.to_record());
                Ok::<(), Undecodable>(())
            })?;
        }
        Ok(all)
    }

    fn with_crc(mut batch: Vec<u8>) -> Vec<u8> {
        let crc = crc32c::crc32c(&batch[21..]);
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
        batch
    }

    #[test]
    fn every_codec_is_decoded_and_a_truncated_last_batch_is_ignored() {
        for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            let batch = encoded(codec);
            for cut in [0, 5, 12, 30, batch.len() - 1] {
                assert_eq!(decoded(&[&batch, &batch[..cut]].concat()), Ok(records()), "{codec:?}");
            }
        }
    }

    #[test]
    fn a_corrupt_batch_an_old_format_and_a_wrong_record_count_are_undecodable() {
        let changed = |position: usize, byte: u8| {
            let mut batch = encoded(Codec::None);
            batch[position] = byte;
            batch
        };
        assert_eq!(decoded(&changed(200, 1)), Err(Undecodable), "the CRC");
        assert_eq!(decoded(&changed(16, 1)), Err(Undecodable), "magic 1");
        assert_eq!(decoded(&with_crc(changed(60, 2))), Err(Undecodable), "a record after the last one");
        assert_eq!(decoded(&with_crc(changed(60, 4))), Err(Undecodable), "a missing record");
        assert_eq!(decoded(&with_crc(changed(26, 1))), Err(Undecodable), "a record after the last offset");
    }

    proptest! {
        #[test]
        fn damage_behind_a_valid_crc_does_not_panic(changes: Vec<(prop::sample::Index, u8)>) {
            let mut batch = encoded(Codec::None);
            for (index, byte) in changes.into_iter().take(4) {
                *index.get_mut(&mut batch) = byte;
            }
            prop_assert!(decoded(&with_crc(batch)).map_or(true, |records| records.len() <= 60));
        }
    }
}
