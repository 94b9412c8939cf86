//! Replaces ranges of small objects with ranges of a merged or compacted one.

use super::Rejection;
use crate::metadata::image::Image;
use crate::metadata::{ObjectId, ObjectImage, SegmentRange};

/// Replaces runs of ranges with ranges of one new, durable object that cover the same offsets (with fewer
/// records after compaction). A range is skipped if its run has changed in the index, by expiry or another
/// merge; if all are skipped, the entry takes no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentsMerged {
    /// The new object, already durable.
    pub object: ObjectId,
    /// The version of the writer's image when it began the object. See [`Image::born_floor`].
    pub born: u64,
    /// How often its bytes were merged, this time included.
    pub generation: u8,
    /// Its whole size.
    pub size_bytes: u64,
    /// The ranges that it holds. Each covers exactly the offsets of the run of ranges that it replaces.
    pub ranges: Vec<SegmentRange>,
    /// The objects whose ranges are replaced; ranges of other objects are never replaced.
    pub replaced: Vec<ObjectId>,
}

impl SegmentsMerged {
    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        image.may_commit(self.object, self.born)?;
        if !self.ranges.iter().any(|range| self.run(image, range).is_some()) {
            return Err(Rejection::NothingToReplace(self.object));
        }
        let mut object = ObjectImage::segment(image, self.size_bytes, &self.ranges);
        for range in &self.ranges {
            if let Some(run) = self.run(image, range)
                && let Some(segments) = image.segments_mut((range.topic_id, range.partition))
            {
                let replaced = segments.replace(run, SegmentRange { object: self.object, ..*range });
                image.objects.release(&replaced);
                object.reference(range);
            }
        }
        let sources = self.replaced.iter().filter_map(|object| image.objects.get(object));
        object.layer = sources.map(|source| source.layer).max().unwrap_or(image.version);
        object.generation = self.generation;
        image.objects.insert(self.object, object);
        Ok(())
    }

    fn run(&self, image: &Image, range: &SegmentRange) -> Option<std::ops::Range<usize>> {
        let held = image.segments(range.topic_id, range.partition)?;
        let run = held.run_of(range)?;
        held.ranges()[run.clone()].iter().all(|held| self.replaced.contains(&held.object)).then_some(run)
    }
}
