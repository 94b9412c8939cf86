//! Decodes the message formats v0 and v1 for the diff's batch reader. Like [`super::decode`], it shares no
//! parser with the mirror.
//!
//! librdkafka cannot replace it: in a response to Fetch version 12 or later, it takes the lengths in these
//! messages for varints.

use towpath_plans::diff::{RecordRef, TimestampType};
use towpath_wire::batch::{Codec, decompress};
use towpath_wire::convert::with_right_checksum;

use super::decode::{DECOMPRESSED_BYTES_MAX, Input, Undecodable};

const MAGIC_AT: usize = 16;
const CODEC_BITS: u8 = 0b111;
const LOG_APPEND_TIME: u8 = 1 << 3;

/// A message with a valid CRC. If it is compressed, its value contains other messages, and it has the offset
/// of the last one.
pub(super) struct Message<'a> {
    pub(super) record: RecordRef<'a>,
    magic: u8,
    codec: Codec,
}

impl<'a> Input<'a> {
    pub(super) fn has_old_format(&self) -> bool {
        matches!(self.0.get(MAGIC_AT), Some(0 | 1))
    }

    /// The next message; `None` if it is truncated.
    pub(super) fn message(&mut self) -> Result<Option<Message<'a>>, Undecodable> {
        let offset = i64::from_be_bytes(self.array()?);
        let Ok(body) = self.sized() else { return Ok(None) };
        let mut body = Input(body.ok_or(Undecodable)?);
        if u32::from_be_bytes(body.array()?) != crc32fast::hash(body.0) {
            return Err(Undecodable);
        }
        let [magic, attributes] = body.array()?;
        let timestamp_ms = if magic == 0 { -1 } else { i64::from_be_bytes(body.array()?) };
        let timestamp_type = match attributes & LOG_APPEND_TIME {
            _ if timestamp_ms == -1 => TimestampType::None,
            0 => TimestampType::CreateTime,
            _ => TimestampType::LogAppendTime,
        };
        let (key, value) = (body.sized()?, body.sized()?);
        let codec =
            Codec::from_bits(attributes & CODEC_BITS).filter(|_| body.0.is_empty()).ok_or(Undecodable)?;
        let record = RecordRef { offset, timestamp_ms, timestamp_type, key, value, headers: &[] };
        Ok(Some(Message { record, magic, codec }))
    }

    /// Bytes that follow their 32-bit length; the length -1 is null.
    fn sized(&mut self) -> Result<Option<&'a [u8]>, Undecodable> {
        match i32::from_be_bytes(self.array()?) {
            -1 => Ok(None),
            length => self.take(usize::try_from(length).or(Err(Undecodable))?).map(Some),
        }
    }
}

impl Message<'_> {
    /// Visits the records that a consumer would receive, in order.
    pub(super) fn visit<E: From<Undecodable>>(
        self,
        mut visit: impl FnMut(RecordRef<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let Message { record: wrapper, magic, codec } = self;
        let value = wrapper.value.unwrap_or_default();
        let decompressed = match (codec, magic) {
            (Codec::None, _) => return visit(wrapper),
            (Codec::Lz4, 0) => decompress(codec, &with_right_checksum(value), DECOMPRESSED_BYTES_MAX),
            _ => decompress(codec, value, DECOMPRESSED_BYTES_MAX),
        };
        let decompressed = decompressed.or(Err(Undecodable))?;
        let (mut input, mut records) = (Input(&decompressed), Vec::new());
        while !input.0.is_empty() {
            let inner = input.message()?.filter(|inner| inner.codec == Codec::None && inner.magic == magic);
            records.push(inner.ok_or(Undecodable)?.record);
        }
        // The inner offsets of format v1 are relative (KIP-31).
        let last = records.last().ok_or(Undecodable)?.offset;
        let base = if magic == 0 { 0 } else { wrapper.offset.checked_sub(last).ok_or(Undecodable)? };
        records.into_iter().try_for_each(|mut record| {
            record.offset = record.offset.checked_add(base).ok_or(Undecodable)?;
            if wrapper.timestamp_type == TimestampType::LogAppendTime {
                (record.timestamp_ms, record.timestamp_type) = (wrapper.timestamp_ms, wrapper.timestamp_type);
            }
            visit(record)
        })
    }
}
