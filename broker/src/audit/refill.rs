//! Finds the batches of a gap in other segments. Merging keeps replacing segments, so the damaged segment's predecessors
//! often have the same batches: in the store during their grace period, and in the backups.
//!
//! The search reads every backup until no offset is missing, because only then may the audit say that none has a copy.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::RangeInclusive;

use bytes::Bytes;
use towpath_env::Problem;
use towpath_wire::batch::Batch;

use super::assess::DamagedObject;
use super::rebuild::range_of;
use super::salvage::{Salvaged, salvage};
use crate::backup::{Backup, Location, backup_key, list_backups};
use crate::metadata::entry::Gap;
use crate::metadata::{Image, ObjectId, PartitionId, SegmentRange, Span};
use crate::storage::SegmentStore;

/// The result of a search.
#[derive(Default)]
pub(super) struct Copies {
    /// In the order in which they were found.
    copies: Vec<Copy>,
    /// The backups that may have further offsets, with the reason why they were not searched.
    pub unsearched: BTreeSet<String>,
}

/// A segment, and the missing offsets that it has.
struct Copy {
    location: Location,
    key: String,
    ranges: Vec<SegmentRange>,
    offsets: Vec<Gap>,
}

struct Search<'a> {
    store: &'a Location,
    image: &'a Image,
    missing: Vec<Gap>,
    /// The ranges that were already read at the current location. Most backups share them.
    tried: HashSet<(ObjectId, PartitionId)>,
    found: Copies,
}

impl Copies {
    pub async fn search(
        store: &Location,
        destinations: &[Location],
        image: &Image,
        damaged: &BTreeMap<ObjectId, DamagedObject>,
    ) -> Result<Copies, Problem> {
        let missing = damaged.values().flat_map(|object| object.gaps.clone()).collect();
        let mut search = Search { store, image, missing, tried: HashSet::new(), found: Copies::default() };
        search.in_replaced_segments().await?;
        for location in destinations {
            search.tried.clear();
            // The copy of a corrupt segment may be corrupt in another place.
            let own = damaged.values().flat_map(|object| object.ranges.clone()).collect();
            search.read(location, backup_key, image, own).await?;
            search.in_backups(location).await?;
        }
        if search.missing.is_empty() {
            search.found.unsearched.clear();
        }
        Ok(search.found)
    }

    /// Replaces those parts of the gaps that the search has found.
    pub async fn refill(&self, image: &Image, salvaged: &mut [Salvaged]) -> Result<(), Problem> {
        let is_same_segment = |copy: &&Copy| salvaged.iter().any(|left| copy.ranges.contains(&left.range));
        let (same, others): (Vec<_>, Vec<_>) = self.copies.iter().partition(is_same_segment);
        for copy in same {
            copy.fill(image, salvaged).await?;
        }
        let originals = Vec::from_iter(salvaged.iter().map(|left| (left.batches.len(), left.gaps.clone())));
        for copy in others {
            copy.fill(image, salvaged).await?;
        }
        // After a compaction, a backup would bring back values whose tombstones may be gone. Such a backup has more
        // bytes than the range.
        for (left, (batches, gaps)) in salvaged.iter_mut().zip(originals) {
            let bytes: usize = left.batches.iter().map(Batch::size_bytes).sum();
            let is_exact = left.gaps.is_empty() && bytes == left.range.length as usize;
            if !is_exact && may_be_compacted(image, &left.range) {
                left.batches.truncate(batches);
                left.gaps = gaps;
            }
        }
        Ok(())
    }
}

impl Copy {
    async fn fill(&self, image: &Image, salvaged: &mut [Salvaged]) -> Result<(), Problem> {
        let is_wanted =
            |offsets: &Gap| salvaged.iter().flat_map(|left| &left.gaps).any(|gap| contains(gap, offsets));
        if !self.offsets.iter().any(is_wanted) {
            return Ok(());
        }
        for intact in salvage(image, &self.ranges, &self.location.get(&self.key).await?.unwrap_or_default()) {
            let partition = (intact.range.topic_id, intact.range.partition);
            for offsets in self.offsets.iter().filter(|offsets| offsets.partition == partition) {
                salvaged.iter_mut().for_each(|left| fill(left, offsets, &intact));
            }
        }
        Ok(())
    }
}

impl Search<'_> {
    async fn in_replaced_segments(&mut self) -> Result<(), Problem> {
        let Search { store, image, .. } = *self;
        let segments = SegmentStore::uncached(&store.store, &store.env)?;
        let unreferenced = image.objects.iter().filter(|(_, row)| row.live_ranges == 0).map(|(id, _)| *id);
        // The cut of a backup from before the loss of a WAL can have offsets that were assigned again.
        let tombstoned =
            image.tombstoned.iter().filter(|(_, version)| Some(**version) > image.damage.wal_lost_version);
        for object in Vec::from_iter(unreferenced.chain(tombstoned.map(|(id, _)| *id))) {
            let footer = match segments.index(object).await {
                Err(error) if error.is_damage() => continue,
                footer => footer.map_err(super::repair::interrupted)?,
            };
            let mut ranges =
                Vec::from_iter(footer.iter().filter_map(|(id, pages)| range_of(object, *id, pages)));
            ranges.retain(|range| self.missing.iter().any(|gap| overlaps(range, gap)));
            self.read(store, SegmentStore::segment_key, image, ranges).await?;
        }
        Ok(())
    }

    async fn in_backups(&mut self, location: &Location) -> Result<(), Problem> {
        if self.missing.is_empty() {
            return Ok(());
        }
        let listed = list_backups(location, "").await?;
        let url = &location.url;
        let unreadable =
            |name: &String| format!("backup {name} at {url}, whose metadata is missing or corrupt");
        self.found.unsearched.extend(listed.unreadable.iter().map(unreadable));
        for backup in listed.backups.iter().rev() {
            if self.missing.is_empty() {
                break;
            }
            let Some(stored) = backup.image(location).await? else {
                self.found.unsearched.insert(unreadable(&backup.name));
                continue;
            };
            let ranges = self.ranges_in(location, &stored).await?;
            if self.shares_history(location, backup, &stored) {
                self.read(location, backup_key, &stored, ranges).await?;
            } else if !ranges.is_empty() {
                self.found.unsearched.insert(format!(
                    "some backups at {url}, which have those offsets, but perhaps with other records because of a \
                     restore or a lost WAL; restore one as a new cluster to read it"
                ));
            }
        }
        Ok(())
    }

    /// A restore, a disk that was rolled back, and the loss of a WAL all assign offsets again.
    fn shares_history(&self, location: &Location, backup: &Backup, stored: &Image) -> bool {
        let image = self.image;
        if stored.damage.wal_lost_version != image.damage.wal_lost_version {
            return false;
        }
        if stored.store_id == image.store_id {
            // A plain copy of the store has the same ID, but may have other records.
            let newest_ms = image.backups.kept.get(&location.url).and_then(|kept| kept.newest_ms);
            let is_own = backup.store == self.store.url || newest_ms >= Some(backup.began_ms);
            return is_own && stored.version <= image.version;
        }
        let ancestors = &image.backups.ancestors;
        let Some(shared_version) = ancestors.get(&stored.store_id) else { return false };
        // Until a broker serves a restored store, all of its offsets are its parent's.
        let is_unchanged_child = image.brokers.is_empty() && ancestors.values().max() == Some(shared_version);
        stored.version <= *shared_version || is_unchanged_child
    }

    async fn ranges_in(&self, location: &Location, backup: &Image) -> Result<Vec<SegmentRange>, Problem> {
        let mut all = Vec::new();
        for gap in &self.missing {
            let Some(stored) = backup.segments(gap.partition.0, gap.partition.1) else { continue };
            let mut ranges = Vec::new();
            for span in
                stored.spans_from(gap.first_offset).take_while(|it| it.base_offset() <= gap.last_offset)
            {
                match span {
                    Span::Range(range) => ranges.push(*range),
                    Span::Page(page) => {
                        let sealed =
                            page.decode_whole(content(location, page.object.id).await?).unwrap_or_default();
                        ranges.extend(sealed.iter().map(|it| it.range));
                    }
                }
            }
            ranges.retain(|range| overlaps(range, gap));
            // Only the size of a compacted range shows whether a copy has the right batches.
            ranges.retain(|range| !may_be_compacted(backup, range) || may_be_compacted(self.image, range));
            all.extend(ranges);
        }
        Ok(all)
    }

    /// Notes the missing offsets that these ranges of `backup` have.
    async fn read(
        &mut self,
        location: &Location,
        key_of: fn(ObjectId) -> String,
        backup: &Image,
        ranges: Vec<SegmentRange>,
    ) -> Result<(), Problem> {
        let mut by_object = BTreeMap::<ObjectId, Vec<SegmentRange>>::new();
        for range in ranges {
            if self.tried.insert((range.object, (range.topic_id, range.partition))) {
                by_object.entry(range.object).or_default().push(range);
            }
        }
        for (object, ranges) in by_object {
            let (key, mut offsets) = (key_of(object), Vec::new());
            for intact in salvage(self.image, &ranges, &location.get(&key).await?.unwrap_or_default()) {
                for available in self.available_in(backup, &intact) {
                    offsets.extend(remove(
                        &mut self.missing,
                        available.partition,
                        available.first_offset..=available.last_offset,
                    ));
                }
            }
            if !offsets.is_empty() {
                self.found.copies.push(Copy { location: location.clone(), key, ranges, offsets });
            }
        }
        Ok(())
    }

    /// The offsets of a backup's range, without those that are damaged there, or that its cluster had given up.
    fn available_in(&self, backup: &Image, intact: &Salvaged) -> Vec<Gap> {
        let range = &intact.range;
        let mut available = vec![Gap::within(range, range.base_offset, range.last_offset)];
        let log_start = backup.partition(range.topic_id, range.partition).map_or(0, |it| it.log_start);
        remove(&mut available, (range.topic_id, range.partition), 0..=log_start - 1);
        let given_up = backup.damage.accepted.iter().filter(|gap| !self.image.damage.accepted.contains(gap));
        for gap in intact.gaps.iter().chain(given_up) {
            remove(&mut available, gap.partition, gap.first_offset..=gap.last_offset);
        }
        available
    }
}

async fn content(location: &Location, object: ObjectId) -> Result<Bytes, Problem> {
    Ok(location.get(&backup_key(object)).await?.unwrap_or_default())
}

fn overlaps(range: &SegmentRange, gap: &Gap) -> bool {
    (range.topic_id, range.partition) == gap.partition
        && range.last_offset >= gap.first_offset
        && range.base_offset <= gap.last_offset
}

fn may_be_compacted(image: &Image, range: &SegmentRange) -> bool {
    image.may_be_compacted((range.topic_id, range.partition), range.base_offset)
}

/// Removes these offsets from `gaps`, and returns the parts that it has removed.
fn remove(gaps: &mut Vec<Gap>, partition: PartitionId, offsets: RangeInclusive<i64>) -> Vec<Gap> {
    let mut removed = Vec::new();
    for gap in std::mem::take(gaps) {
        let first_offset = gap.first_offset.max(*offsets.start());
        let last_offset = gap.last_offset.min(*offsets.end());
        if gap.partition != partition || first_offset > last_offset {
            gaps.push(gap);
            continue;
        }
        removed.push(Gap { first_offset, last_offset, ..gap });
        let rest =
            [Gap { last_offset: first_offset - 1, ..gap }, Gap { first_offset: last_offset + 1, ..gap }];
        gaps.extend(rest.into_iter().filter(|gap| gap.first_offset <= gap.last_offset));
    }
    removed
}

fn contains(gap: &Gap, offsets: &Gap) -> bool {
    gap.partition == offsets.partition && (gap.first_offset..=gap.last_offset).contains(&offsets.first_offset)
}

fn fill(left: &mut Salvaged, offsets: &Gap, copy: &Salvaged) {
    for filled in remove(&mut left.gaps, offsets.partition, offsets.first_offset..=offsets.last_offset) {
        let inside = copy
            .batches
            .iter()
            .filter(|batch| (filled.first_offset..=filled.last_offset).contains(&batch.last_offset()));
        // A slice would keep the backup's whole object in memory.
        left.batches.extend(inside.flat_map(|batch| Batch::new(Bytes::copy_from_slice(batch.bytes()))));
    }
}
