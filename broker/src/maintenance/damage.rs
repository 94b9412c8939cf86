//! Confirms the damage that reads have met, and checks it again until it has ended. The metadata has the
//! result, so that every broker reports it, also after a restart.

use std::collections::HashSet;
use std::sync::Arc;

use futures::{StreamExt, stream};
use tokio::time::timeout;

use crate::metadata::entry::{DamageChanged, Entry, Gap};
use crate::metadata::{Format, Image, ObjectId, PartitionId, Span};
use crate::partition::PartitionContext;
use crate::storage::{SegmentError, SegmentStore, page_chunks};

const CHECKS_IN_FLIGHT: usize = 8;
const CHUNK_BYTES_MAX: u64 = 4 << 20;

pub(super) async fn watch(shared: Arc<PartitionContext>) {
    let known = &shared.segments.damage;
    while !shared.wal.has_failed() {
        check_all(&shared).await;
        let objects: HashSet<_> = known.confirmed().iter().map(|gap| gap.object).collect();
        shared.metrics.maintenance.damaged_objects.set(objects.len() as i64);
        let _ = timeout(shared.config.maintenance_interval, known.suspected.notified()).await;
    }
}

async fn check_all(shared: &PartitionContext) {
    let known = &shared.segments.damage;
    let gaps = &known.all() | &shared.metadata.image().damage.found;
    if gaps.is_empty() {
        return;
    }
    // An old image may refer to an object that was deleted rightly.
    let Ok(image) = &shared.metadata.refresh().await else { return };
    let Ok(segments) = &SegmentStore::uncached(&shared.stores.main, &shared.env) else { return };
    let mut checks = stream::iter(gaps)
        .map(|gap| async move { (gap, check(segments, image, gap).await) })
        .buffered(CHECKS_IN_FLIGHT);
    let mut found = Vec::new();
    let mut ended = Vec::new();
    while let Some((gap, result)) = checks.next().await {
        match result {
            Ok(()) => {
                known.end(gap);
                ended.push(gap);
            }
            Err(error) if error.is_damage() => {
                if known.confirm(gap) {
                    let offsets = gap.describe(image);
                    tracing::error!(?offsets, %error, "found damage; fix: run `towpath broker audit`");
                }
                found.push(gap);
            }
            Err(_) => {}
        }
    }
    ended.retain(|gap| image.damage.found.contains(gap));
    found.retain(|gap| !image.damage.found.contains(gap));
    found.truncate(Gap::FOUND_MAX.saturating_sub(image.damage.found.len()));
    if image.format >= Format::V2 && !(found.is_empty() && ended.is_empty()) {
        // The next round repeats a failed proposal.
        let _ = shared.metadata.propose(Entry::DamageChanged(DamageChanged::Checked { found, ended })).await;
    }
}

/// Reads the gap's offsets, if the image still expects them in the same object.
async fn check(segments: &SegmentStore, image: &Image, gap: Gap) -> Result<(), SegmentError> {
    let dropped = image.dropped_pages().find(|page| page.object.id == gap.object);
    let Some(span) = dropped.map(Span::Page).or(image.span_at(gap)) else { return Ok(()) };
    for range in segments.ranges_of(span).await?.iter().filter(|range| range.object == gap.object) {
        let mut pages = segments.pages(range).await?.to_vec();
        pages.retain(|page| page.last_offset >= gap.first_offset && page.base_offset <= gap.last_offset);
        for chunk in page_chunks(&pages, CHUNK_BYTES_MAX) {
            segments.pages_uncached(range, chunk).await?;
        }
    }
    Ok(())
}

/// The objects whose footers prove that no unreadable index page of these partitions refers to them.
pub(super) async fn unrelated(
    segments: &SegmentStore,
    objects: &HashSet<ObjectId>,
    partitions: &[PartitionId],
) -> Vec<ObjectId> {
    let mut unrelated = Vec::new();
    for &object in objects {
        if partitions.is_empty()
            || segments
                .index(object)
                .await
                .is_ok_and(|footer| !partitions.iter().any(|id| footer.contains_key(id)))
        {
            unrelated.push(object);
        }
    }
    unrelated
}

/// The objects that have none of the damaged offsets. The others, such as the inputs of a merge whose result is lost, may
/// be their only copy.
pub(super) async fn unneeded_by_repair(
    segments: &SegmentStore,
    image: &Image,
    objects: Vec<ObjectId>,
) -> Vec<ObjectId> {
    let gaps = &image.damage.found | &segments.damage.confirmed();
    if gaps.is_empty() {
        return objects;
    }
    let mut unneeded = Vec::new();
    for object in objects {
        let may_be_needed = match segments.index(object).await {
            Ok(footer) => gaps.iter().any(|gap| {
                let mut pages = footer.get(&gap.partition).into_iter().flat_map(|pages| pages.iter());
                pages.any(|page| page.base_offset <= gap.last_offset && page.last_offset >= gap.first_offset)
            }),
            Err(error) => !error.is_damage(),
        };
        if !may_be_needed {
            unneeded.push(object);
        }
    }
    unneeded
}
