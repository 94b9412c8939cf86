//! Copies the segments and index objects that an image needs, to a backup or from it.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use towpath_env::Problem;

use super::Location;
use super::copy::{Copier, Item, Kind, OBJECTS_IN_FLIGHT, Uncopied};
use super::location::WriteError;
use crate::metadata::{Contents, Image, IndexPage, ObjectId, SegmentRange};
use crate::storage::SegmentStore;

/// The key of a segment or an index object at the destination of backups.
pub fn backup_key(object: ObjectId) -> String {
    format!("objects/{object}")
}

#[derive(Clone, Copy)]
pub(super) enum Direction {
    Backup,
    Restore,
}

impl Direction {
    /// The keys of the original and of the copy.
    fn keys(self, object: ObjectId) -> (String, String) {
        match self {
            Direction::Backup => (SegmentStore::segment_key(object), backup_key(object)),
            Direction::Restore => (backup_key(object), SegmentStore::segment_key(object)),
        }
    }

    fn item(self, object: ObjectId, size_bytes: u64, kind: Kind) -> Item {
        let (from_key, to_key) = self.keys(object);
        Item { from_key, to_key, size_bytes, kind }
    }
}

/// The objects that an image needs.
pub(super) struct Needed {
    /// The segments that the image or a readable page lists.
    pub segments: BTreeMap<ObjectId, Item>,
    pub unreadable_pages: Vec<IndexPage>,
}

pub(super) fn index_objects(image: &Image, direction: Direction) -> BTreeMap<ObjectId, Item> {
    let item = |page: &IndexPage| {
        let id = page.object.id;
        (id, direction.item(id, size_of(image, id), Kind::Index(page.object)))
    };
    image.index_pages().iter().map(item).collect()
}

fn size_of(image: &Image, object: ObjectId) -> u64 {
    image.objects.get(&object).map_or(0, |row| row.size_bytes)
}

/// Reads the index pages at `at`, under the keys that `key_of` returns.
pub(super) async fn find_needed(
    image: &Image,
    direction: Direction,
    at: &Location,
    key_of: fn(ObjectId) -> String,
) -> Result<Needed, Problem> {
    let mut segments = BTreeMap::new();
    let mut add = |range: &SegmentRange, size_bytes| {
        let item = segments.entry(range.object).or_insert_with(|| {
            let row = image.objects.get(&range.object);
            let has_dead_ranges =
                row.is_some_and(|row| row.has_dead_ranges() || row.contents == Contents::Unknown);
            direction.item(
                range.object,
                size_bytes,
                Kind::Segment { live: has_dead_ranges.then(HashSet::new) },
            )
        });
        if let Kind::Segment { live: Some(live) } = &mut item.kind {
            live.insert((range.topic_id, range.partition));
        }
    };
    let mut pages = Vec::new();
    for (_, _, partition) in image.partitions_in_order() {
        partition.ranges().iter().for_each(|range| add(range, size_of(image, range.object)));
        pages.extend_from_slice(partition.pages());
    }
    let mut reads = stream::iter(pages)
        .map(|page| async move { at.get(&key_of(page.object.id)).await.map(|content| (page, content)) })
        .buffered(OBJECTS_IN_FLIGHT);
    let mut unreadable_pages = Vec::new();
    while let Some((page, content)) = reads.try_next().await? {
        match page.decode_whole(content.unwrap_or_default()) {
            Ok(ranges) => ranges.iter().for_each(|sealed| add(&sealed.range, sealed.object.size_bytes)),
            Err(_) => unreadable_pages.push(page),
        }
    }
    Ok(Needed { segments, unreadable_pages })
}

/// The keys that a backup of this image needs at its destination. `None` if the store is known to have damage.
pub(super) async fn keys_of_intact_store(
    store: &Location,
    image: &Image,
) -> Result<Option<HashSet<String>>, Problem> {
    if !image.damage.found.is_empty() {
        return Ok(None);
    }
    Ok(find_needed(image, Direction::Backup, store, SegmentStore::segment_key).await?.keys(image))
}

/// The same for a backup that exists. `None` if one of its index pages is unreadable.
pub(super) async fn keys_in_backup(at: &Location, image: &Image) -> Result<Option<HashSet<String>>, Problem> {
    Ok(find_needed(image, Direction::Backup, at, backup_key).await?.keys(image))
}

impl Needed {
    fn keys(self, image: &Image) -> Option<HashSet<String>> {
        let objects = self.segments.into_keys().chain(index_objects(image, Direction::Backup).into_keys());
        self.unreadable_pages.is_empty().then(|| objects.map(backup_key).collect())
    }
}

pub(super) struct Copied {
    /// The objects that have an intact copy now.
    pub intact: Vec<ObjectId>,
    /// The objects that are missing or corrupt at the origin.
    pub damaged: Vec<ObjectId>,
}

/// `listed` has all objects of the origin that can belong to the image, if that is known.
pub(super) async fn copy(
    copier: &Arc<Copier>,
    image: &Image,
    direction: Direction,
    listed: Option<HashSet<ObjectId>>,
) -> Result<Copied, WriteError> {
    let indexes = index_objects(image, direction);
    let mut objects = Vec::from_iter(indexes.keys().copied());
    let mut damaged = copier.copy_all(indexes.into_values().collect()).await?.damaged;
    // Reads the copies, because an original may have been lost since an earlier backup.
    let (origin_folder, copy_key): (_, fn(ObjectId) -> String) = match direction {
        Direction::Backup => ("segments", backup_key),
        Direction::Restore => ("objects", SegmentStore::segment_key),
    };
    let Needed { mut segments, unreadable_pages } =
        find_needed(image, direction, &copier.to, copy_key).await?;
    // The audit rebuilds an unreadable page from the footers of its segments, so those must be copied too.
    if !unreadable_pages.is_empty() {
        let lost: Arc<[IndexPage]> = unreadable_pages.into();
        for found in copier.from.list(origin_folder).await? {
            if let Some(id) = found.location.filename().and_then(|name| name.parse().ok()).map(ObjectId)
                && listed.as_ref().is_none_or(|listed| listed.contains(&id))
                && image.objects.get(&id).is_none_or(|row| row.sealed_ranges > 0)
            {
                segments
                    .entry(id)
                    .or_insert_with(|| direction.item(id, found.size, Kind::Candidate(lost.clone())));
            }
        }
    }
    objects.extend(segments.keys());
    let Uncopied { damaged: damaged_segments, unneeded } =
        copier.copy_all(segments.into_values().collect()).await?;
    damaged.extend(damaged_segments);
    let (damaged_keys, unneeded_keys) = (HashSet::<_>::from_iter(damaged), HashSet::<_>::from_iter(unneeded));
    objects.retain(|object| !unneeded_keys.contains(&direction.keys(*object).0));
    let (damaged, intact) =
        objects.into_iter().partition(|object| damaged_keys.contains(&direction.keys(*object).0));
    Ok(Copied { intact, damaged })
}
