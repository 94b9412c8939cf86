//! The table of committed objects, which counts the references to each.
//!
//! A petabyte has ten million objects, too many for a checkpoint. An object therefore leaves the table once
//! all ranges that it was written with are sealed into index pages. Nothing about such an object can change
//! until one of its ranges is unsealed, and that range brings a [`SealedObject`] that restores the row. **An
//! object that the table lacks may thus be live.**

use std::fmt;

use bytes::{BufMut, BytesMut};
use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::varint::{Reader, Unreadable, put_i64, put_u64, put_uuid};
use super::{Format, Image, SegmentRange};

/// The smallest size of an encoded row.
const OBJECT_BYTES_MIN: usize = 20;

/// Identifies one object of the store. Assigned by the writer before it puts the object; never reused.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ObjectId(pub Uuid);

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// One row of the table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ObjectImage {
    /// The size of the whole object, with its footer.
    pub size_bytes: u64,
    pub contents: Contents,
    /// The number of ranges, or of index pages, that refer to the object. At zero it may be deleted.
    pub live_ranges: u32,
    pub live_bytes: u64,
    /// How many of the live ranges are in index pages.
    pub sealed_ranges: u32,
    /// When the controller first found dead bytes in the object (UTC ms).
    pub dead_since_ms: Option<i64>,
    /// How often its bytes were merged; 0 after an upload.
    pub generation: u8,
    /// Orders the objects of a generation by age: the index of the entry that committed it or, after a merge,
    /// the largest layer among its sources. All objects merged from the same sources share it.
    pub layer: u64,
    /// A version of the image that had the object, and the first one if the contents were always known. It is
    /// 0 while they are unknown, and after the object has returned to the table.
    pub committed_at: u64,
}

/// What an object was written with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Contents {
    /// A segment that was committed in [`Format::V1`], and whose footer has not been read yet.
    #[default]
    Unknown,
    Records(Totals),
    Index,
}

/// All ranges of a segment, live or not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    pub ranges: u32,
    pub bytes: u64,
}

/// The part of a segment's row that never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SealedObject {
    pub size_bytes: u64,
    pub totals: Totals,
    pub generation: u8,
    pub layer: u64,
}

impl ObjectImage {
    /// A new segment, before any of its `ranges` enters the index.
    pub(super) fn segment(image: &Image, size_bytes: u64, ranges: &[SegmentRange]) -> ObjectImage {
        let mut object = ObjectImage { size_bytes, ..ObjectImage::default() };
        // A checkpoint of V1 cannot keep the totals, and every broker must replay to the same image.
        if image.format >= Format::V2 {
            object.committed_at = image.version + 1;
            let bytes = ranges.iter().map(|range| u64::from(range.length)).sum();
            object.contents = Contents::Records(Totals { ranges: ranges.len() as u32, bytes });
        }
        object
    }

    pub(super) fn reference(&mut self, range: &SegmentRange) {
        self.live_ranges += 1;
        self.live_bytes += u64::from(range.length);
    }

    /// Whether live ranges keep other ranges in the store that have left the index.
    pub fn has_dead_ranges(&self) -> bool {
        matches!(self.contents, Contents::Records(totals) if (1..totals.ranges).contains(&self.live_ranges))
    }

    /// The size of the ranges that have left the index. With unknown contents, this includes the footer.
    pub fn dead_bytes(&self) -> u64 {
        match self.contents {
            Contents::Unknown => self.size_bytes.saturating_sub(self.live_bytes),
            Contents::Records(totals) => totals.bytes.saturating_sub(self.live_bytes),
            Contents::Index => 0,
        }
    }

    /// `None` if the ranges of this object cannot be sealed.
    pub fn sealed(&self) -> Option<SealedObject> {
        let Contents::Records(totals) = self.contents else { return None };
        Some(SealedObject {
            size_bytes: self.size_bytes,
            totals,
            generation: self.generation,
            layer: self.layer,
        })
    }
}

impl From<SealedObject> for ObjectImage {
    fn from(SealedObject { size_bytes, totals, generation, layer }: SealedObject) -> ObjectImage {
        ObjectImage {
            size_bytes,
            contents: Contents::Records(totals),
            live_ranges: totals.ranges,
            live_bytes: totals.bytes,
            sealed_ranges: totals.ranges,
            dead_since_ms: None,
            committed_at: 0,
            generation,
            layer,
        }
    }
}

/// Clones share their rows, so a commit copies only the rows that it changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Objects(RedBlackTreeMapSync<ObjectId, ObjectImage>);

impl Default for Objects {
    fn default() -> Objects {
        Objects(RedBlackTreeMapSync::new_sync())
    }
}

impl Objects {
    pub fn get(&self, object: &ObjectId) -> Option<&ObjectImage> {
        self.0.get(object)
    }

    pub fn contains_key(&self, object: &ObjectId) -> bool {
        self.0.contains_key(object)
    }

    /// In the order of the IDs.
    pub fn iter(&self) -> impl Iterator<Item = (&ObjectId, &ObjectImage)> {
        self.0.iter()
    }

    pub fn values(&self) -> impl Iterator<Item = &ObjectImage> {
        self.0.values()
    }

    pub fn len(&self) -> usize {
        self.0.size()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn insert(&mut self, object: ObjectId, row: ObjectImage) {
        self.0.insert_mut(object, row);
    }

    pub(super) fn remove(&mut self, object: ObjectId) {
        self.0.remove_mut(&object);
    }

    /// Does nothing if the table lacks the object.
    pub(super) fn change(&mut self, object: ObjectId, change: impl FnOnce(&mut ObjectImage)) {
        if let Some(row) = self.0.get_mut(&object) {
            change(row);
        }
    }

    /// Counts unsealed ranges that have left the index.
    pub(super) fn release(&mut self, ranges: &[SegmentRange]) {
        for range in ranges {
            self.change(range.object, |row| {
                row.live_ranges = row.live_ranges.saturating_sub(1);
                row.live_bytes = row.live_bytes.saturating_sub(u64::from(range.length));
            });
        }
    }

    /// Counts a range of `object` that has entered an index page. Returns the row if it has left the table.
    pub(super) fn seal(&mut self, object: ObjectId) -> Option<ObjectImage> {
        self.change(object, |row| row.sealed_ranges += 1);
        let row = *self.get(&object)?;
        let restored = ObjectImage { committed_at: row.committed_at, ..row.sealed()?.into() };
        if row != restored {
            return None;
        }
        self.remove(object);
        Some(row)
    }

    /// Counts a range of `object` that has left an index page.
    pub(super) fn unseal(&mut self, object: ObjectId, sealed: SealedObject) {
        let mut row = self.get(&object).copied().unwrap_or(sealed.into());
        row.sealed_ranges = row.sealed_ranges.saturating_sub(1);
        self.insert(object, row);
    }

    pub(super) fn write(&self, out: &mut BytesMut, format: Format) {
        put_u64(out, self.len() as u64);
        for (id, row) in self.iter() {
            put_uuid(out, id.0);
            put_u64(out, row.size_bytes);
            put_u64(out, u64::from(row.live_ranges));
            out.put_u8(row.generation);
            put_u64(out, row.layer);
            if format == Format::V1 {
                continue;
            }
            put_u64(out, row.committed_at);
            put_u64(out, row.live_bytes);
            put_u64(out, u64::from(row.sealed_ranges));
            put_i64(out, row.dead_since_ms.unwrap_or(-1));
            match row.contents {
                Contents::Unknown => out.put_u8(0),
                Contents::Index => out.put_u8(1),
                Contents::Records(totals) => {
                    out.put_u8(2);
                    put_u64(out, u64::from(totals.ranges));
                    put_u64(out, totals.bytes);
                }
            }
        }
    }

    /// In [`Format::V1`], the caller must add the live bytes.
    pub(super) fn read(reader: &mut Reader, format: Format) -> Result<Objects, Unreadable> {
        let mut objects = Objects::default();
        for _ in 0..reader.count(OBJECT_BYTES_MIN)? {
            let id = ObjectId(reader.uuid()?);
            let mut row = ObjectImage {
                size_bytes: reader.u64()?,
                live_ranges: reader.u32()?,
                generation: reader.u8()?,
                layer: reader.u64()?,
                ..ObjectImage::default()
            };
            if format > Format::V1 {
                row.committed_at = reader.u64()?;
                row.live_bytes = reader.u64()?;
                row.sealed_ranges = reader.u32()?;
                row.dead_since_ms = Some(reader.i64()?).filter(|since_ms| *since_ms != -1);
                row.contents = match reader.u8()? {
                    0 => Contents::Unknown,
                    1 => Contents::Index,
                    2 => Contents::Records(Totals { ranges: reader.u32()?, bytes: reader.u64()? }),
                    _ => return Err(Unreadable("the kind of an object is unknown")),
                };
            }
            objects.insert(id, row);
        }
        Ok(objects)
    }
}
