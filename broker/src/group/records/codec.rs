//! Kafka's primitive types, as far as the records of `__consumer_offsets` need them.
//!
//! Another coordinator or an old version may have written the records, so every length is checked against the
//! bytes that remain.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use towpath_wire::varint;
use uuid::Uuid;

/// Why a record can't be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// It ends too early, or a length points beyond its end.
    #[error("truncated record")]
    Truncated,
    /// A text field is not UTF-8.
    #[error("a text field is not UTF-8")]
    Text,
    /// A value version of a later Kafka.
    #[error("unknown value version {0}")]
    Version(i16),
    /// A route that does not exist.
    #[error("unknown route {0}")]
    Route(i16),
}

pub(super) struct Reader {
    rest: Bytes,
    flexible: bool,
}

impl Reader {
    /// A key or an inflexible value: its version, and the rest.
    pub fn new(bytes: &Bytes) -> Result<(i16, Reader), RecordError> {
        let mut reader = Reader { rest: bytes.clone(), flexible: false };
        Ok((reader.i16()?, reader))
    }

    /// A value whose versions are flexible from `flexible_since` on, which is also the last known one.
    pub fn value(bytes: &Bytes, flexible_since: i16) -> Result<(i16, Reader), RecordError> {
        let (version, mut reader) = Reader::new(bytes)?;
        if version > flexible_since || version < 0 {
            return Err(RecordError::Version(version));
        }
        reader.flexible = version == flexible_since;
        Ok((version, reader))
    }

    pub fn is_at_end(&self) -> bool {
        self.rest.is_empty()
    }

    pub fn i8(&mut self) -> Result<i8, RecordError> {
        self.rest.try_get_i8().map_err(|_| RecordError::Truncated)
    }

    pub fn uuid(&mut self) -> Result<Uuid, RecordError> {
        self.rest.try_get_u128().map(Uuid::from_u128).map_err(|_| RecordError::Truncated)
    }

    pub fn i16(&mut self) -> Result<i16, RecordError> {
        self.rest.try_get_i16().map_err(|_| RecordError::Truncated)
    }

    pub fn i32(&mut self) -> Result<i32, RecordError> {
        self.rest.try_get_i32().map_err(|_| RecordError::Truncated)
    }

    pub fn i64(&mut self) -> Result<i64, RecordError> {
        self.rest.try_get_i64().map_err(|_| RecordError::Truncated)
    }

    fn varint(&mut self) -> Result<u32, RecordError> {
        let read = varint::read_unsigned(|| self.rest.try_get_u8()).map_err(|_| RecordError::Truncated)?;
        read.map(|value| value as u32).ok_or(RecordError::Truncated)
    }

    fn take(&mut self, len: usize) -> Result<Bytes, RecordError> {
        if len > self.rest.len() {
            return Err(RecordError::Truncated);
        }
        // Copied: a slice would keep the whole batch in memory for as long as the group lives.
        let taken = Bytes::copy_from_slice(&self.rest[..len]);
        self.rest.advance(len);
        Ok(taken)
    }

    /// `None`: null.
    fn length(&mut self, is_bytes: bool) -> Result<Option<usize>, RecordError> {
        if self.flexible {
            return Ok(self.varint()?.checked_sub(1).map(|len| len as usize));
        }
        let len = if is_bytes { self.i32()? } else { i32::from(self.i16()?) };
        Ok(usize::try_from(len).ok())
    }

    pub fn nullable_string(&mut self) -> Result<Option<String>, RecordError> {
        let Some(len) = self.length(false)? else { return Ok(None) };
        let bytes = self.take(len)?;
        String::from_utf8(bytes.into()).map(Some).map_err(|_| RecordError::Text)
    }

    pub fn string(&mut self) -> Result<String, RecordError> {
        self.nullable_string()?.ok_or(RecordError::Truncated)
    }

    pub fn bytes(&mut self) -> Result<Bytes, RecordError> {
        let len = self.length(true)?.ok_or(RecordError::Truncated)?;
        self.take(len)
    }

    /// The length of an array; an error if the remaining bytes can't hold so many elements.
    pub fn array(&mut self) -> Result<usize, RecordError> {
        let len = self.length(true)?.ok_or(RecordError::Truncated)?;
        if len > self.rest.len() { Err(RecordError::Truncated) } else { Ok(len) }
    }

    /// Skips the tagged fields of a flexible version.
    pub fn tagged_fields(&mut self) -> Result<(), RecordError> {
        self.each_tagged_field(|_, _| Ok(()))
    }

    /// Calls `read` with the tag and the content of each tagged field.
    pub fn each_tagged_field(
        &mut self,
        mut read: impl FnMut(u32, &mut Reader) -> Result<(), RecordError>,
    ) -> Result<(), RecordError> {
        if !self.flexible {
            return Ok(());
        }
        for _ in 0..self.varint()? {
            let tag = self.varint()?;
            let len = self.varint()? as usize;
            read(tag, &mut Reader { rest: self.take(len)?, flexible: true })?;
        }
        Ok(())
    }
}

pub(super) struct Writer {
    out: BytesMut,
}

impl Writer {
    pub fn new(version: i16) -> Writer {
        let mut out = BytesMut::new();
        out.put_i16(version);
        Writer { out }
    }

    /// The content of a tagged field.
    pub fn field(write: impl FnOnce(&mut Writer)) -> Bytes {
        let mut field = Writer { out: BytesMut::new() };
        write(&mut field);
        field.finish()
    }

    pub fn i8(&mut self, value: i8) {
        self.out.put_i8(value);
    }

    pub fn uuid(&mut self, value: Uuid) {
        self.out.put_slice(value.as_bytes());
    }

    pub fn i16(&mut self, value: i16) {
        self.out.put_i16(value);
    }

    pub fn i32(&mut self, value: i32) {
        self.out.put_i32(value);
    }

    pub fn i64(&mut self, value: i64) {
        self.out.put_i64(value);
    }

    /// Text, truncated to the 32,767 bytes that its length field allows.
    pub fn string(&mut self, value: &str) {
        let mut end = value.len().min(i16::MAX as usize);
        while !value.is_char_boundary(end) {
            end -= 1;
        }
        self.out.put_i16(end as i16);
        self.out.put_slice(&value.as_bytes()[..end]);
    }

    pub fn nullable_string(&mut self, value: Option<&str>) {
        match value {
            Some(value) => self.string(value),
            None => self.out.put_i16(-1),
        }
    }

    pub fn bytes(&mut self, value: &[u8]) {
        self.out.put_i32(value.len() as i32);
        self.out.put_slice(value);
    }

    /// The length of an array, a string or bytes in a flexible version.
    pub fn compact_length(&mut self, len: usize) {
        varint::write_unsigned(&mut self.out, len as u64 + 1);
    }

    pub fn compact_bytes(&mut self, value: &[u8]) {
        self.compact_length(value.len());
        self.out.put_slice(value);
    }

    pub fn compact_nullable_string(&mut self, value: Option<&str>) {
        match value {
            Some(value) => self.compact_bytes(value.as_bytes()),
            None => self.out.put_u8(0),
        }
    }

    /// Ends a structure of a flexible version. The tags must ascend.
    pub fn tagged_fields(&mut self, fields: &[(u32, Bytes)]) {
        varint::write_unsigned(&mut self.out, fields.len() as u64);
        for (tag, content) in fields {
            varint::write_unsigned(&mut self.out, u64::from(*tag));
            varint::write_unsigned(&mut self.out, content.len() as u64);
            self.out.put_slice(content);
        }
    }

    pub fn finish(self) -> Bytes {
        self.out.freeze()
    }
}
