//! Rebuilds unreadable index pages from the footers of the segments that no readable page accounts for.
//!
//! Some of those segments may be orphans with the same offsets. The page's pointer has the number and the size
//! of its ranges, and so shows which segments belong to the page, and whether any is missing.

use std::collections::BTreeMap;

use futures::{StreamExt, TryStreamExt, stream};
use towpath_env::Env;

use super::AuditError;
use crate::metadata::entry::IndexUnsealed;
use crate::metadata::{
    Image, IndexPage, ObjectId, PartitionId, SealedObject, SealedRange, SegmentRange, Totals,
};
use crate::storage::{PageInfo, SegmentStore, checksum_of};

const FOOTERS_AT_ONCE: usize = 32;
/// Limits the search if a page overlaps very many orphans.
const CHAINS_MAX: usize = 4_096;

#[derive(Clone, Debug)]
pub(super) struct Rebuilt {
    pub entry: IndexUnsealed,
    /// Segments are missing too. Ranges in these objects, which do not exist, cover their offsets.
    pub placeholders: Vec<ObjectId>,
}

/// `image` has no index pages but the unreadable ones.
pub(super) async fn rebuild(
    segments: &SegmentStore,
    env: &Env,
    image: &Image,
) -> Result<Vec<Rebuilt>, AuditError> {
    let pages = image.index_pages();
    if pages.is_empty() {
        return Ok(Vec::new());
    }
    let candidates = candidates(segments, image, &pages).await?;
    let mut rebuilt = Vec::new();
    for page in pages {
        let (mut ranges, is_complete) = best_chain(&page, &candidates);
        let mut placeholders = Vec::new();
        if !is_complete && !image.dropped_pages().any(|dropped| *dropped == page) {
            let firsts =
                [page.base_offset].into_iter().chain(ranges.iter().map(|it| it.range.last_offset + 1));
            let lasts = ranges.iter().map(|it| it.range.base_offset - 1).chain([page.last_offset]);
            for (base_offset, last_offset) in
                Vec::from_iter(firsts.zip(lasts).filter(|(first, last)| first <= last))
            {
                let object = ObjectId(env.uuid());
                let IndexPage { partition: (topic_id, partition), max_timestamp_ms, .. } = page;
                let range = SegmentRange {
                    topic_id,
                    partition,
                    object,
                    base_offset,
                    last_offset,
                    max_timestamp_ms,
                    position: 0,
                    length: 1,
                    checksum: 0,
                };
                ranges.push(SealedRange { range, object: row(1, Totals { ranges: 1, bytes: 1 }) });
                placeholders.push(object);
            }
        }
        rebuilt.push(Rebuilt { entry: IndexUnsealed { page, ranges, remaining: Vec::new() }, placeholders });
    }
    Ok(rebuilt)
}

fn row(size_bytes: u64, totals: Totals) -> SealedObject {
    SealedObject { size_bytes, totals, generation: 0, layer: 0 }
}

fn covers(page: &IndexPage, range: &SegmentRange) -> bool {
    page.partition == (range.topic_id, range.partition)
        && page.base_offset <= range.base_offset
        && range.last_offset <= page.last_offset
}

/// A range as the footer of its segment describes it.
pub(super) fn range_of(
    object: ObjectId,
    (topic_id, partition): PartitionId,
    pages: &[PageInfo],
) -> Option<SegmentRange> {
    let (first, last) = pages.first().zip(pages.last())?;
    Some(SegmentRange {
        topic_id,
        partition,
        object,
        base_offset: first.base_offset,
        last_offset: last.last_offset,
        max_timestamp_ms: pages.iter().map(|page| page.max_timestamp_ms).fold(-1, i64::max),
        position: first.position,
        length: pages.iter().map(|page| page.length).sum(),
        checksum: checksum_of(pages),
    })
}

/// The ranges that may belong to one of the pages, by offset.
async fn candidates(
    segments: &SegmentStore,
    image: &Image,
    lost: &[IndexPage],
) -> Result<Vec<SealedRange>, AuditError> {
    let mut objects = Vec::new();
    let mut listed = segments.list("segments");
    while let Some(found) = listed.try_next().await? {
        if let Some(id) = found.location.filename().and_then(|name| name.parse().ok()).map(ObjectId)
            && !image.tombstoned.contains_key(&id)
            && image.objects.get(&id).is_none_or(|row| row.sealed_ranges > 0)
        {
            objects.push((id, found.size));
        }
    }
    let mut footers = stream::iter(objects)
        .map(|(id, size_bytes)| async move { (id, size_bytes, segments.index(id).await) })
        .buffered(FOOTERS_AT_ONCE);
    let mut candidates = Vec::new();
    while let Some((object, size_bytes, footer)) = footers.next().await {
        let footer = match footer {
            Err(error) if error.is_damage() => continue,
            footer => footer?,
        };
        let mut ranges = Vec::new();
        for (&id, pages) in footer.iter() {
            let Some(mut range) = range_of(object, id, pages) else { continue };
            let Some(page) = lost.iter().find(|page| covers(page, &range)) else { continue };
            // Records without a timestamp expire by the time of their upload, which no footer has.
            if pages.iter().any(|page| page.max_timestamp_ms < 0) {
                range.max_timestamp_ms = page.max_timestamp_ms;
            }
            ranges.push(range);
        }
        let bytes = ranges.iter().map(|range| u64::from(range.length)).sum();
        let object = match image.objects.get(&object).and_then(|known| known.sealed()) {
            Some(known) => known,
            None if ranges.len() == footer.len() => {
                row(size_bytes, Totals { ranges: ranges.len() as u32, bytes })
            }
            // A readable page would list the other ranges of a committed segment.
            None => continue,
        };
        candidates.extend(ranges.into_iter().map(|range| SealedRange { range, object }));
    }
    candidates.sort_by_key(|it| (it.range.base_offset, it.range.object));
    Ok(candidates)
}

/// The ranges without overlaps that have the page's totals (`true`), or else the most bytes.
fn best_chain(page: &IndexPage, candidates: &[SealedRange]) -> (Vec<SealedRange>, bool) {
    let candidates = Vec::from_iter(candidates.iter().filter(|it| covers(page, &it.range)));
    // By bytes, number of ranges, and next offset.
    let mut chains = BTreeMap::from([((0, 0, page.base_offset), rpds::List::new())]);
    for (at, &candidate) in candidates.iter().enumerate() {
        let range = candidate.range;
        let has_rival =
            candidates.get(at + 1).is_some_and(|next| next.range.base_offset <= range.last_offset);
        for ((bytes, count, next), chain) in std::mem::take(&mut chains) {
            let fits = next <= range.base_offset;
            if fits {
                chains.insert(
                    (bytes + u64::from(range.length), count + 1, range.last_offset + 1),
                    chain.push_front(*candidate),
                );
            }
            if !fits || has_rival {
                chains.insert((bytes, count, next), chain);
            }
        }
        while chains.len() > CHAINS_MAX {
            chains.pop_first();
        }
    }
    let exact = chains
        .iter()
        .find(|((bytes, ranges, _), _)| Totals { ranges: *ranges, bytes: *bytes } == page.totals);
    let chain = exact.or(chains.last_key_value()).map(|(_, chain)| chain.reverse()).unwrap_or_default();
    (chain.iter().copied().collect(), exact.is_some())
}
