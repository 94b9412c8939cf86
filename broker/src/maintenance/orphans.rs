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
/// The uploads and rewrites that can be in progress while topics are deleted.
const OF_UNKNOWN_TOPICS_MAX: usize = 16;

/// Fails unless all of these objects may be deleted.
pub(super) async fn require_usual(
    segments: &SegmentStore,
    image: &Image,
    orphans: &[ObjectId],
) -> Result<(), JobError> {
    let mut existing = 0;
    let mut of_unknown_topics = HashSet::new();
    for &object in orphans {
        let footer = match segments.index(object).await {
            Ok(footer) => footer,
            Err(SegmentError::Gone { .. }) => continue,
            Err(error) if error.is_damage() => Default::default(),
            Err(error) => return Err(error.into()),
        };
        existing += 1;
        let mut partitions = Vec::from_iter(footer.iter());
        partitions.sort_by_key(|(id, _)| **id);
        let mut is_compared = false;
        for (&id, pages) in partitions {
            let Some(topic) = image.topic_by_id(id.0) else {
                of_unknown_topics.insert(object);
                continue;
            };
            let Some(page) = pages.last() else { continue };
            let mut is_new = page.last_offset >= end_offset(image, id);
            // New records may have taken these offsets meanwhile. One partition stands for all, because a segment can
            // have thousands.
            if !is_new && !is_compared && has_original_batches(image, id, page.base_offset) {
                is_compared = true;
                is_new = differs_from_log(segments, image, object, id, page).await?;
            }
            if is_new {
                let (name, index) = (&topic.name, id.1);
                return Err(JobError::UnusualOrphans(format!(
                    "segment {object} has records of {name}-{index} that the metadata lacks"
                )));
            }
        }
        if existing > ORPHANS_MAX || of_unknown_topics.len() > OF_UNKNOWN_TOPICS_MAX {
            let cause = format!("the metadata lacks {} segments, more than crashes leave", orphans.len());
            return Err(JobError::UnusualOrphans(cause));
        }
    }
    Ok(())
}

fn end_offset(image: &Image, (topic_id, index): PartitionId) -> i64 {
    let log_start = image.partition(topic_id, index).map_or(0, |partition| partition.log_start);
    image.segments(topic_id, index).and_then(|stored| stored.end()).unwrap_or(0).max(log_start)
}

/// Whether neither retention, compaction nor an accepted loss has changed the log from this offset on.
fn has_original_batches(image: &Image, id: PartitionId, offset: i64) -> bool {
    image.partition(id.0, id.1).is_some_and(|partition| offset >= partition.log_start)
        && !image.may_be_compacted(id, offset)
        && !image.damage.accepted.iter().any(|gap| gap.partition == id && gap.last_offset >= offset)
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
