//! Determines what the damaged objects have cost, and what a repair or an acceptance must change.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use towpath_env::Env;

use super::AuditError;
use super::rebuild::{Rebuilt, rebuild};
use super::salvage::salvage;
use crate::metadata::entry::{Entry, Gap};
use crate::metadata::{Image, IndexObject, IndexPage, ObjectId, SegmentRange};
use crate::storage::{SegmentError, SegmentStore};

#[derive(Clone, Debug, Default)]
pub(super) struct Assessment {
    pub objects: BTreeMap<ObjectId, DamagedObject>,
    pub pages: Vec<Rebuilt>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct DamagedObject {
    pub size_bytes: u64,
    /// `None` for a segment.
    pub index: Option<IndexObject>,
    /// The live ranges, in the order of their partitions.
    pub ranges: Vec<SegmentRange>,
    /// The number of live ranges that not even a rebuilt page lists.
    pub unlisted: u32,
    pub gaps: Vec<Gap>,
}

/// `image` has no index pages but the unreadable ones.
pub(super) async fn assess(
    segments: &SegmentStore,
    env: &Env,
    all_pages: &[IndexPage],
    mut image: Image,
    mut damaged: BTreeSet<ObjectId>,
) -> Result<Assessment, AuditError> {
    let pages = rebuild(segments, env, &image).await?;
    for page in &pages {
        image.apply(&Entry::IndexUnsealed(page.entry.clone())).map_err(AuditError::store)?;
        damaged.extend(&page.placeholders);
    }
    let mut objects = BTreeMap::new();
    for id in damaged {
        let row = image.objects.get(&id).copied().unwrap_or_default();
        let index = all_pages.iter().map(|page| page.object).find(|index| index.id == id);
        objects.insert(
            id,
            DamagedObject {
                size_bytes: row.size_bytes,
                index,
                unlisted: row.sealed_ranges,
                ..DamagedObject::default()
            },
        );
    }
    for range in image.partitions_in_order().into_iter().flat_map(|(_, _, segments)| segments.ranges()) {
        objects.entry(range.object).and_modify(|object| object.ranges.push(*range));
    }
    for (id, object) in &mut objects {
        let salvaged = salvage(&image, &object.ranges, &content(segments, *id).await?);
        object.gaps = salvaged.into_iter().flat_map(|left| left.gaps).collect();
    }
    Ok(Assessment { objects, pages })
}

/// A missing object is empty.
pub(super) async fn content(segments: &SegmentStore, id: ObjectId) -> Result<Bytes, SegmentError> {
    match segments.get(&SegmentStore::segment_key(id)).await {
        Err(SegmentError::Gone { .. }) => Ok(Bytes::new()),
        content => content,
    }
}
