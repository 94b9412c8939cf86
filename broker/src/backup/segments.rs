//! Copies the segments and index objects that an image needs, to a backup or from it.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use towpath_env::Problem;

use super::copy::{Copier, Item, Kind, OBJECTS_IN_FLIGHT};
use crate::metadata::{Contents, Image, IndexPage, ObjectId, SealedRange, SegmentRange};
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

pub(super) struct Copied {
    /// The objects that have an intact copy now.
    pub intact: Vec<ObjectId>,
    /// The keys of the objects that are missing or corrupt at the origin.
    pub damaged: Vec<String>,
}

pub(super) async fn copy(
    copier: &Arc<Copier>,
    image: &Image,
    direction: Direction,
) -> Result<Copied, Problem> {
    let size_of = |object| image.objects.get(&object).map_or(0, |row| row.size_bytes);
    let index_item =
        |page: &IndexPage| direction.item(page.object.id, size_of(page.object.id), Kind::Index(page.object));
    let indexes: BTreeMap<_, _> =
        image.index_pages().iter().map(|page| (page.object.id, index_item(page))).collect();
    let mut intact: Vec<_> = indexes.keys().copied().collect();
    let mut damaged = copier.copy_all(indexes.into_values().collect()).await?;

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
    let mut reads = Vec::new();
    for (_, _, partition) in image.partitions_in_order() {
        partition.ranges().iter().for_each(|range| add(range, size_of(range.object)));
        let pages = partition.pages().iter().map(|page| (*page, index_item(page)));
        reads.extend(pages.filter(|(_, item)| !damaged.contains(&item.from_key)));
    }
    let mut pages =
        stream::iter(reads).map(|(page, item)| read_page(copier, page, item)).buffered(OBJECTS_IN_FLIGHT);
    while let Some(ranges) = pages.try_next().await? {
        ranges.iter().for_each(|sealed| add(&sealed.range, sealed.object.size_bytes));
    }
    intact.extend(segments.keys());
    damaged.extend(copier.copy_all(segments.into_values().collect()).await?);
    let damaged_keys: HashSet<_> = damaged.iter().collect();
    intact.retain(|object| !damaged_keys.contains(&direction.keys(*object).0));
    Ok(Copied { intact, damaged })
}

/// Reads the copy, because the original may have been lost since an earlier backup.
async fn read_page(copier: &Copier, page: IndexPage, item: Item) -> Result<Vec<SealedRange>, Problem> {
    let content = copier.to.get(&item.to_key).await?.unwrap_or_default();
    page.decode_whole(content).map_err(|_| {
        let message = format!("{}/{} is corrupt", copier.to.url, item.to_key);
        Problem::new(message, "delete that object, and run the command again")
    })
}
