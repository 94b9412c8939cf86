//! Index pages: the old ranges of a partition, sealed into an immutable object.
//!
//! ```text
//! format u8 = 1 | ranges, as in a commit | for each range: size, ranges, bytes, generation and layer of its object
//! ```
//! The image keeps only an [`IndexPage`], which points to the object and summarizes it. Entries change only
//! unsealed ranges, because a replay reads no objects. A job that must change a sealed range first unseals
//! it, which narrows or splits the pointer.

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::segments::{read_ranges, write_ranges};
use super::varint::{Reader, Unreadable, put_i64, put_u64, put_uuid};
use super::{ObjectId, PartitionId, SealedObject, SegmentRange, Totals};

const FORMAT: u8 = 1;
/// The smallest size of an encoded pointer.
const POINTER_BYTES_MIN: usize = 29;

/// A range as an index object stores it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SealedRange {
    pub range: SegmentRange,
    pub object: SealedObject,
}

/// An index object, and the length and CRC-32C of the encoded ranges at its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexObject {
    pub id: ObjectId,
    pub length: u32,
    pub checksum: u32,
}

/// Points to the ranges of an index object from `base_offset` to `last_offset`. The object's other ranges are
/// no longer valid, or belong to another pointer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexPage {
    pub object: IndexObject,
    pub partition: PartitionId,
    pub base_offset: i64,
    pub last_offset: i64,
    pub totals: Totals,
    pub max_timestamp_ms: i64,
    /// The largest timestamp of the first range that has one; -1: none. With `first_length`, this lets
    /// retention skip the page until a range is due.
    pub first_timestamp_ms: i64,
    pub first_length: u32,
}

impl IndexObject {
    pub fn encode(id: ObjectId, ranges: &[SealedRange]) -> (IndexObject, Bytes) {
        let mut out = BytesMut::new();
        out.put_u8(FORMAT);
        write_sealed(&mut out, ranges);
        (IndexObject { id, length: out.len() as u32, checksum: crc32c::crc32c(&out) }, out.freeze())
    }

    /// Whether the content of a whole object begins with these bytes. A footer follows them.
    pub fn is_in(&self, content: &[u8]) -> bool {
        content.get(..self.length as usize).map(crc32c::crc32c) == Some(self.checksum)
    }

    pub fn decode(&self, bytes: Bytes) -> Result<Vec<SealedRange>, Unreadable> {
        if crc32c::crc32c(&bytes) != self.checksum {
            return Err(Unreadable("the checksum of its index page does not match"));
        }
        let mut reader = Reader::new(bytes);
        if reader.u8()? != FORMAT {
            return Err(Unreadable("the format of its index page is unknown"));
        }
        read_sealed(&mut reader)
    }
}

impl IndexPage {
    /// The ranges of this page, from the content of its whole object.
    pub fn decode_whole(&self, mut content: Bytes) -> Result<Vec<SealedRange>, Unreadable> {
        content.truncate(self.object.length as usize);
        let mut ranges = self.object.decode(content)?;
        ranges.retain(|sealed| (self.base_offset..=self.last_offset).contains(&sealed.range.last_offset));
        Ok(ranges)
    }

    /// The pointer to these consecutive ranges of `object`; `None` if there are none.
    pub fn of(object: IndexObject, sealed: &[SealedRange]) -> Option<IndexPage> {
        let first = sealed.first()?.range;
        let timestamps = || sealed.iter().map(|sealed| sealed.range.max_timestamp_ms);
        let bytes = sealed.iter().map(|sealed| u64::from(sealed.range.length)).sum();
        Some(IndexPage {
            object,
            partition: (first.topic_id, first.partition),
            base_offset: first.base_offset,
            last_offset: sealed.last()?.range.last_offset,
            totals: Totals { ranges: sealed.len() as u32, bytes },
            max_timestamp_ms: timestamps().fold(-1, i64::max),
            first_timestamp_ms: timestamps().find(|timestamp_ms| *timestamp_ms >= 0).unwrap_or(-1),
            first_length: first.length,
        })
    }
}

pub(super) fn write_sealed(out: &mut BytesMut, ranges: &[SealedRange]) {
    write_ranges(out, ranges.iter().map(|sealed| &sealed.range));
    for SealedRange { object, .. } in ranges {
        put_u64(out, object.size_bytes);
        put_u64(out, u64::from(object.totals.ranges));
        put_u64(out, object.totals.bytes);
        out.put_u8(object.generation);
        put_u64(out, object.layer);
    }
}

pub(super) fn read_sealed(reader: &mut Reader) -> Result<Vec<SealedRange>, Unreadable> {
    let ranges = read_ranges(reader)?;
    let mut sealed = Vec::with_capacity(ranges.len());
    for range in ranges {
        let object = SealedObject {
            size_bytes: reader.u64()?,
            totals: Totals { ranges: reader.u32()?, bytes: reader.u64()? },
            generation: reader.u8()?,
            layer: reader.u64()?,
        };
        sealed.push(SealedRange { range, object });
    }
    Ok(sealed)
}

/// Writes pointers. A topic ID that repeats is omitted.
pub(super) fn write_pages<'a>(out: &mut BytesMut, pages: impl Iterator<Item = &'a IndexPage>) {
    let pages: Vec<&IndexPage> = pages.collect();
    put_u64(out, pages.len() as u64);
    let mut previous_topic = Uuid::nil();
    for page in pages {
        let (topic_id, index) = page.partition;
        out.put_u8(u8::from(topic_id != previous_topic));
        if topic_id != previous_topic {
            put_uuid(out, topic_id);
        }
        previous_topic = topic_id;
        put_i64(out, i64::from(index));
        put_uuid(out, page.object.id.0);
        put_u64(out, u64::from(page.object.length));
        out.put_u32_le(page.object.checksum);
        put_i64(out, page.base_offset);
        put_i64(out, page.last_offset);
        put_u64(out, u64::from(page.totals.ranges));
        put_u64(out, page.totals.bytes);
        put_i64(out, page.max_timestamp_ms);
        put_i64(out, page.first_timestamp_ms);
        put_u64(out, u64::from(page.first_length));
    }
}

pub(super) fn read_pages(reader: &mut Reader) -> Result<Vec<IndexPage>, Unreadable> {
    let mut pages = Vec::new();
    let mut topic_id = Uuid::nil();
    for _ in 0..reader.count(POINTER_BYTES_MIN)? {
        if reader.u8()? != 0 {
            topic_id = reader.uuid()?;
        }
        pages.push(IndexPage {
            partition: (topic_id, reader.i32()?),
            object: IndexObject {
                id: ObjectId(reader.uuid()?),
                length: reader.u32()?,
                checksum: reader.u32_le()?,
            },
            base_offset: reader.i64()?,
            last_offset: reader.i64()?,
            totals: Totals { ranges: reader.u32()?, bytes: reader.u64()? },
            max_timestamp_ms: reader.i64()?,
            first_timestamp_ms: reader.i64()?,
            first_length: reader.u32()?,
        });
    }
    Ok(pages)
}
