//! Removing records from a batch, as a log cleaner does: the remaining records are copied unchanged.
//!
//! A rewritten batch keeps base offset, last offset delta, leader epoch, producer fields, codec and timestamp
//! type. Record count, highest timestamp, length and CRC are recomputed. The rules are Apache Kafka's
//! (`MemoryRecords.filterTo`, `DefaultRecordBatch.writeEmptyHeader`).

use bytes::{BufMut, Bytes, BytesMut};

use super::codec::with_decompressed;
use super::header::{
    ATTRIBUTES, BASE_TIMESTAMP, Batch, CODEC_MASK, CRC, DELETE_HORIZON, HEADER_BYTES, LENGTH,
    LENGTH_OVERHEAD, MAX_TIMESTAMP, RECORD_COUNT, TimestampType,
};
use super::{BatchError, Codec, compress, decompress};
use crate::varint;

/// A batch whose CRC is checked and whose records are decompressed, ready to be rewritten.
#[derive(Clone, Debug)]
pub struct OpenBatch {
    batch: Batch<Bytes>,
    records: Bytes,
}

/// One record, borrowed from its batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RawRecord<'a> {
    pub offset: i64,
    /// The producer's timestamp (ms since the epoch), whatever the batch's timestamp type.
    pub timestamp_ms: i64,
    /// The key, `None` for null.
    pub key: Option<&'a [u8]>,
    /// Whether the value is null.
    pub is_tombstone: bool,
    /// The encoded record, length included.
    encoded: &'a [u8],
    pub(super) attributes: u8,
    /// The encoded key, value and headers.
    pub(super) contents: &'a [u8],
}

/// Iterator of [`OpenBatch::records`]. Ends after the first error.
#[derive(Clone, Debug)]
pub struct RawRecords<'a> {
    rest: &'a [u8],
    index: u32,
    count: u32,
    base_offset: i64,
    base_timestamp_ms: i64,
}

impl<B: AsRef<[u8]>> Batch<B> {
    /// Decodes each record in order, without copying it. The CRC is not checked.
    pub fn for_each_record(
        &self,
        bytes_max: usize,
        mut visit: impl FnMut(RawRecord),
    ) -> Result<(), BatchError> {
        with_decompressed(self.codec()?, self.records_bytes(), bytes_max, |records| {
            for record in self.records_in(records) {
                visit(record?);
            }
            Ok(())
        })
    }

    fn records_in<'a>(&self, decompressed: &'a [u8]) -> RawRecords<'a> {
        RawRecords {
            rest: decompressed,
            index: 0,
            // A negative count reads as 0, which makes the bytes that follow an error.
            count: u32::try_from(self.record_count()).unwrap_or(0),
            base_offset: self.base_offset(),
            base_timestamp_ms: self.base_timestamp_ms(),
        }
    }

    /// The batch with consecutive offsets for its records.
    pub fn renumbered(&self, bytes_max: usize) -> Result<Bytes, BatchError> {
        let mut records = BytesMut::new();
        let mut offset_delta = 0;
        self.for_each_record(bytes_max, |record| {
            record.write(self.base_timestamp_ms(), offset_delta, &mut records);
            offset_delta += 1;
        })?;
        Ok(sealed(self.with_records(records)?))
    }

    /// This batch's header, followed by other records in its codec.
    fn with_records(&self, records: BytesMut) -> Result<BytesMut, BatchError> {
        let data = match self.codec()? {
            Codec::None => records.freeze(),
            codec => Bytes::from(
                compress(codec, &records)
                    .map_err(|error| BatchError::Decompress { codec, reason: error.to_string() })?,
            ),
        };
        if i32::try_from(HEADER_BYTES + data.len()).is_err() {
            return Err(BatchError::Header { base_offset: self.base_offset(), reason: "it exceeds 2 GiB" });
        }
        let mut out = BytesMut::with_capacity(HEADER_BYTES + data.len());
        out.put_slice(&self.bytes().as_ref()[..HEADER_BYTES]);
        out.put_slice(&data);
        Ok(out)
    }
}

impl Batch<Bytes> {
    /// Checks the CRC and decompresses the records into at most `bytes_max` bytes.
    pub fn open(&self, bytes_max: usize) -> Result<OpenBatch, BatchError> {
        self.check_crc()?;
        let records = match self.codec()? {
            Codec::None => self.bytes().slice(HEADER_BYTES..),
            _ if self.record_count() == 0 && self.size_bytes() == HEADER_BYTES => Bytes::new(),
            codec => decompress(codec, self.records_bytes(), bytes_max)?,
        };
        Ok(OpenBatch { batch: self.clone(), records })
    }

    /// The batch without its records, kept for its offsets and its producer state.
    pub fn emptied(&self) -> Bytes {
        let mut out = BytesMut::from(&self.bytes()[..HEADER_BYTES]);
        let attributes = self.attributes() & !(CODEC_MASK | DELETE_HORIZON);
        let no_timestamp = -1_i64;
        out[ATTRIBUTES..ATTRIBUTES + 2].copy_from_slice(&attributes.to_be_bytes());
        out[BASE_TIMESTAMP..BASE_TIMESTAMP + 8].copy_from_slice(&no_timestamp.to_be_bytes());
        out[RECORD_COUNT..RECORD_COUNT + 4].copy_from_slice(&0_i32.to_be_bytes());
        sealed(out)
    }
}

impl OpenBatch {
    /// The records in order.
    pub fn records(&self) -> RawRecords<'_> {
        self.batch.records_in(&self.records)
    }

    /// The batch with only the records that `keep` marks, and with a delete horizon if one is given (KIP-534:
    /// it replaces the base timestamp, which the timestamps of the records are relative to).
    ///
    /// `keep` has an element for each record of [`OpenBatch::records`].
    pub fn rebuild(&self, keep: &[bool], delete_horizon_ms: Option<i64>) -> Result<Bytes, BatchError> {
        let base_offset = self.batch.base_offset();
        let mut kept = BytesMut::new();
        let (mut count, mut max_timestamp_ms) = (0_i32, -1_i64);
        for (index, record) in self.records().enumerate() {
            let record = record?;
            if !keep.get(index).copied().unwrap_or(true) {
                continue;
            }
            count += 1;
            max_timestamp_ms = max_timestamp_ms.max(record.timestamp_ms);
            match delete_horizon_ms {
                Some(horizon_ms) => record.write(horizon_ms, record.offset - base_offset, &mut kept),
                None => kept.put_slice(record.encoded),
            }
        }
        let mut out = self.batch.with_records(kept)?;
        if let Some(horizon_ms) = delete_horizon_ms {
            let attributes = self.batch.attributes() | DELETE_HORIZON;
            out[ATTRIBUTES..ATTRIBUTES + 2].copy_from_slice(&attributes.to_be_bytes());
            out[BASE_TIMESTAMP..BASE_TIMESTAMP + 8].copy_from_slice(&horizon_ms.to_be_bytes());
        }
        // Under LogAppendTime this field is the timestamp of every record.
        if self.batch.timestamp_type() == TimestampType::CreateTime {
            out[MAX_TIMESTAMP..MAX_TIMESTAMP + 8].copy_from_slice(&max_timestamp_ms.to_be_bytes());
        }
        out[RECORD_COUNT..RECORD_COUNT + 4].copy_from_slice(&count.to_be_bytes());
        Ok(sealed(out))
    }
}

/// Sets length and CRC.
fn sealed(mut out: BytesMut) -> Bytes {
    let length = out.len() - LENGTH_OVERHEAD;
    out[LENGTH..LENGTH + 4].copy_from_slice(&(length as u32).to_be_bytes());
    let crc = crc32c::crc32c(&out[ATTRIBUTES..]);
    out[CRC..CRC + 4].copy_from_slice(&crc.to_be_bytes());
    out.freeze()
}

impl RawRecord<'_> {
    fn write(&self, base_timestamp_ms: i64, offset_delta: i64, out: &mut BytesMut) {
        let delta = self.timestamp_ms.wrapping_sub(base_timestamp_ms);
        let size = 1 + varint::size(delta) + varint::size(offset_delta) + self.contents.len();
        varint::write(out, size as i64);
        out.put_u8(self.attributes);
        varint::write(out, delta);
        varint::write(out, offset_delta);
        out.put_slice(self.contents);
    }
}

impl<'a> RawRecords<'a> {
    fn decode(&mut self) -> Result<RawRecord<'a>, &'static str> {
        let start = self.rest;
        let size = length(&mut self.rest).ok_or("bad size")?.ok_or("negative size")?;
        let (mut body, rest) = self.rest.split_at_checked(size).ok_or("it is truncated")?;
        self.rest = rest;
        let encoded = &start[..start.len() - rest.len()];
        let (attributes, fields) = body.split_first().ok_or("it is empty")?;
        body = fields;
        let timestamp_delta = number(&mut body).ok_or("bad timestamp")?;
        let offset_delta = number(&mut body).ok_or("bad offset")?;
        if !(0..=i64::from(i32::MAX)).contains(&offset_delta) {
            return Err("its offset delta is out of range");
        }
        let contents = body;
        let key = blob(&mut body).ok_or("bad key")?;
        let is_tombstone = blob(&mut body).ok_or("bad value")?.is_none();
        for _ in 0..length(&mut body).flatten().ok_or("bad header count")? {
            blob(&mut body).flatten().ok_or("bad header name")?;
            blob(&mut body).ok_or("bad header value")?;
        }
        if !body.is_empty() {
            return Err("it has bytes left over");
        }
        Ok(RawRecord {
            offset: self.base_offset.checked_add(offset_delta).ok_or("its offset overflows")?,
            timestamp_ms: self.base_timestamp_ms.wrapping_add(timestamp_delta),
            key,
            is_tombstone,
            encoded,
            attributes: *attributes,
            contents,
        })
    }
}

impl<'a> Iterator for RawRecords<'a> {
    type Item = Result<RawRecord<'a>, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        let base_offset = self.base_offset;
        if self.index == self.count {
            if self.rest.is_empty() {
                return None;
            }
            self.rest = &[];
            let reason = "it has bytes after its last record";
            return Some(Err(BatchError::Header { base_offset, reason }));
        }
        let index = self.index;
        self.index += 1;
        Some(self.decode().map_err(|reason| {
            (self.rest, self.index) = (&[], self.count);
            BatchError::Record { base_offset, index, reason }
        }))
    }
}

impl std::iter::FusedIterator for RawRecords<'_> {}

fn number(bytes: &mut &[u8]) -> Option<i64> {
    let (value, size) = varint::read(bytes)?;
    *bytes = &bytes[size..];
    Some(value)
}

/// A length: `None` when malformed, `Some(None)` when negative.
fn length(bytes: &mut &[u8]) -> Option<Option<usize>> {
    let value = i32::try_from(number(bytes)?).ok()?;
    Some(usize::try_from(value).ok())
}

fn blob<'a>(bytes: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match number(bytes)? {
        -1 => Some(None),
        length => {
            let (blob, rest) = bytes.split_at_checked(usize::try_from(length).ok()?)?;
            *bytes = rest;
            Some(Some(blob))
        }
    }
}

#[cfg(test)]
mod tests;
