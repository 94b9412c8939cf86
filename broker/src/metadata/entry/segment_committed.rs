//! Commits a data object to the index.

use std::sync::Arc;

use uuid::Uuid;

use super::Rejection;
use crate::metadata::image::{Image, SnapshotAt, WalPosition};
use crate::metadata::{ObjectId, ObjectImage, SegmentRange};

/// Adds the ranges of one durable object to the index and advances the WAL boundary past them. Ranges of
/// deleted topics and of expired offsets are skipped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentCommitted {
    /// The object, already durable.
    pub object: ObjectId,
    /// The version of the writer's image when it began the object. See [`Image::born_floor`].
    pub born: u64,
    /// Its whole size.
    pub size_bytes: u64,
    /// The ranges that it holds, all with this object's id.
    pub ranges: Vec<SegmentRange>,
    /// The WAL boundary after this commit.
    pub wal: Option<WalTrim>,
}

/// A WAL boundary with the producer state at exactly that point.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WalTrim {
    /// The broker that writes the WAL.
    pub node_id: i32,
    /// The epoch of its registration; the entry only takes effect if that is the newest.
    pub epoch: i64,
    /// Every record below this WAL sequence number is committed.
    pub trimmed_to: u64,
    /// The slot where recovery of an object WAL begins; `None`: it is a disk WAL.
    pub position: Option<WalPosition>,
    /// The producer state at `trimmed_to`.
    pub snapshot: Option<SnapshotAt>,
}

impl SegmentCommitted {
    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        image.may_commit(self.object, self.born)?;
        if let Some(trim) = &self.wal {
            trim.check(image)?;
        }
        self.check_ranges(image)?;
        let mut object = ObjectImage::segment(image, self.size_bytes, &self.ranges);
        object.layer = image.version;
        for range in &self.ranges {
            let partition = image.partition(range.topic_id, range.partition);
            if partition.is_some_and(|partition| range.last_offset >= partition.log_start)
                && let Some(segments) = image.segments_mut((range.topic_id, range.partition))
            {
                segments.push(SegmentRange { object: self.object, ..*range });
                object.reference(range);
            }
        }
        image.objects.insert(self.object, object);
        if let Some(trim) = &self.wal {
            trim.apply(image);
        }
        Ok(())
    }

    /// Every range must begin after the committed end of its partition, including earlier ranges of this
    /// entry.
    fn check_ranges(&self, image: &Image) -> Result<(), Rejection> {
        let mut ends = std::collections::HashMap::<(Uuid, i32), i64>::new();
        for range in &self.ranges {
            let key = (range.topic_id, range.partition);
            let Some(held) = image.segments(range.topic_id, range.partition) else { continue };
            let end = ends.get(&key).copied().or(held.end());
            if range.base_offset > range.last_offset || end.is_some_and(|end| range.base_offset < end) {
                return Err(Rejection::RangeOverlaps {
                    topic_id: range.topic_id,
                    partition: range.partition,
                    base_offset: range.base_offset,
                    end: end.unwrap_or(range.last_offset),
                    object: self.object,
                });
            }
            ends.insert(key, range.last_offset + 1);
        }
        Ok(())
    }
}

impl WalTrim {
    fn check(&self, image: &Image) -> Result<(), Rejection> {
        image.check_epoch(self.node_id, self.epoch)?;
        match image.wals.get(&self.node_id) {
            Some(wal) if wal.trimmed_to > self.trimmed_to => Err(Rejection::WalBackward {
                node_id: self.node_id,
                held: wal.trimmed_to,
                asked: self.trimmed_to,
            }),
            _ => Ok(()),
        }
    }

    fn apply(&self, image: &mut Image) {
        let wal = Arc::make_mut(&mut image.wals).entry(self.node_id).or_default();
        wal.trimmed_to = self.trimmed_to;
        wal.position = self.position;
        let before = std::mem::replace(&mut wal.snapshot, self.snapshot.clone());
        let gone = before.filter(|before| Some(before) != self.snapshot.as_ref());
        wal.former = gone.as_ref().and_then(SnapshotAt::key).map(str::to_owned);
    }
}
