//! Decides whether the segments that the metadata does not know are what crashes leave.
//!
//! After a partial copy or a rollback of the store, the metadata is older than the segments, and intact records look like
//! orphans. But a real orphan only repeats records: it was uploaded from a WAL that the next start has replayed, or merged
//! from other segments. A crash also leaves only a few of them.

use std::collections::HashSet;

use towpath_wire::batch::split;

use super::JobError;
use crate::metadata::{Image, ObjectId, PartitionId, SegmentRange};
use crate::storage::{PageInfo, SegmentError, SegmentStore, byte_range};

/// About fifty crashes between two sweeps.
const ORPHANS_MAX: usize = 256;
/// The size of a batch's header. A smaller object has no record.
const BATCH_BYTES_MIN: usize = 61;

/// Fails unless all of these objects may be deleted.
pub(crate) async fn require_usual(
    segments: &SegmentStore,
    image: &Image,
    orphans: &[ObjectId],
) -> Result<(), JobError> {
    let mut check = Check { segments, image, present: HashSet::new() };
    let mut existing = 0;
    for &orphan in orphans {
        match check.objection(orphan).await {
            Ok(None) => existing += 1,
            Ok(Some(cause)) => return Err(JobError::UnusualOrphans(format!("segment {orphan} {cause}"))),
            Err(SegmentError::Gone { object }) if object == SegmentStore::segment_key(orphan) => {}
            Err(error) => return Err(error.into()),
        }
        if existing > ORPHANS_MAX {
            let cause = format!("the metadata lacks {} segments, more than crashes leave", orphans.len());
            return Err(JobError::UnusualOrphans(cause));
        }
    }
    Ok(())
}

struct Check<'a> {
    segments: &'a SegmentStore,
    image: &'a Image,
    /// The log's segments that are known to exist.
    present: HashSet<ObjectId>,
}

impl Check<'_> {
    /// Why the orphan may be the only copy of a record.
    async fn objection(&mut self, orphan: ObjectId) -> Result<Option<String>, SegmentError> {
        let Check { segments, image, .. } = *self;
        let footer = match segments.index(orphan).await {
            Err(SegmentError::Damaged { .. }) => {
                let size_bytes = segments.get(&SegmentStore::segment_key(orphan)).await?.len();
                return Ok((size_bytes >= BATCH_BYTES_MIN).then(|| "has an unreadable footer".to_owned()));
            }
            footer => footer?,
        };
        let mut partitions = Vec::from_iter(footer.iter());
        partitions.sort_by_key(|(id, _)| **id);
        let mut is_compared = false;
        for (&id, pages) in partitions {
            let Some((first, last)) = pages.first().zip(pages.last()) else { continue };
            let Some(topic) = image.topic_by_id(id.0) else {
                if image.purged_topics.contains(&id.0) {
                    continue;
                }
                return Ok(Some(format!("has records of the unknown topic {}", id.0)));
            };
            let was_given_up = image.damage.accepted.iter().any(|gap| {
                gap.partition == id
                    && gap.first_offset <= last.last_offset
                    && gap.last_offset >= first.base_offset
            });
            let mut is_new = was_given_up || last.last_offset >= end_offset(image, id);
            if !is_new {
                self.require_log(id, first.base_offset, last.last_offset).await?;
            }
            // New records may have taken these offsets meanwhile. One partition stands for all, because a segment can
            // have thousands.
            if !is_new && !is_compared && has_original_batches(image, id, last.base_offset) {
                is_compared = true;
                is_new = differs_from_log(segments, image, orphan, id, last).await?;
            }
            if is_new {
                return Ok(Some(format!("has records of {}-{} that the log lacks", topic.name, id.1)));
            }
        }
        Ok(None)
    }

    /// Fails if a segment that has these offsets is missing. The orphan may be what a later merge has made of it.
    async fn require_log(&mut self, id: PartitionId, first: i64, last: i64) -> Result<(), SegmentError> {
        let Some(stored) = self.image.segments(id.0, id.1) else { return Ok(()) };
        for span in stored.spans_from(first).take_while(|span| span.base_offset() <= last) {
            for range in self.segments.ranges_of(span).await? {
                let overlaps = range.base_offset <= last && range.last_offset >= first;
                if overlaps && self.present.insert(range.object) {
                    self.segments.read_bytes(range.object, 0..1).await?;
                }
            }
        }
        Ok(())
    }
}

fn end_offset(image: &Image, (topic_id, index): PartitionId) -> i64 {
    let log_start = image.partition(topic_id, index).map_or(0, |partition| partition.log_start);
    image.segments(topic_id, index).and_then(|stored| stored.end()).unwrap_or(0).max(log_start)
}

/// Whether neither retention nor compaction has changed the log from this offset on.
fn has_original_batches(image: &Image, id: PartitionId, offset: i64) -> bool {
    image.partition(id.0, id.1).is_some_and(|partition| offset >= partition.log_start)
        && !image.may_be_compacted(id, offset)
}

/// Compares the first batch of the orphan's page with the log's batch at the same offset.
async fn differs_from_log(
    segments: &SegmentStore,
    image: &Image,
    orphan: ObjectId,
    id: PartitionId,
    page: &PageInfo,
) -> Result<bool, SegmentError> {
    let content = segments.read_bytes(orphan, byte_range(std::slice::from_ref(page))).await?;
    let (Some(Ok(batch)), Some(stored)) = (split(content).next(), image.segments(id.0, id.1)) else {
        return Ok(false);
    };
    let offset = batch.base_offset();
    let ranges: Vec<SegmentRange> = segments.ranges_from(stored, offset, 1).await?;
    let Some(range) = ranges.first() else { return Ok(true) };
    let mut pages = segments.pages(range).await?.to_vec();
    pages.retain(|page| (page.base_offset..=page.last_offset).contains(&offset));
    if pages.is_empty() {
        return Ok(true);
    }
    let mut logged = segments.pages_uncached(range, &pages).await?.into_iter().flat_map(split).flatten();
    Ok(!logged.any(|logged| logged.base_offset() == offset && logged.crc() == batch.crc()))
}
