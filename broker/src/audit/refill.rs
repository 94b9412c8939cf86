//! Finds the batches of a gap in a backup that lacks the damaged segment itself. Merging keeps replacing
//! segments, so a backup often has the same batches in the segments' predecessors.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use towpath_env::Problem;
use towpath_wire::batch::Batch;

use super::salvage::{Salvaged, salvage};
use crate::backup::{Location, backup_key, list_backups};
use crate::metadata::config::{BrokerDefaults, TopicSettings};
use crate::metadata::entry::Gap;
use crate::metadata::{Image, ObjectId, PartitionId, SegmentRange, Span};

pub(super) struct Backups<'a> {
    location: &'a Location,
    /// Of the newest backup, and of the newest complete one.
    images: Vec<Image>,
}

impl<'a> Backups<'a> {
    pub async fn open(location: &'a Location, store_url: &str) -> Result<Backups<'a>, Problem> {
        let mut backups = list_backups(location, "").await?;
        // A plain copy of the store has the same ID, but may have other records.
        backups.retain(|backup| backup.store == store_url);
        let mut chosen = Vec::from_iter(backups.last());
        chosen.extend(backups.iter().rfind(|backup| backup.is_complete));
        chosen.dedup();
        let mut images = Vec::new();
        for backup in chosen {
            images.push(backup.image(location).await?);
        }
        Ok(Backups { location, images })
    }

    /// Replaces those parts of the gaps that a backup has.
    pub async fn refill(&self, image: &Image, salvaged: &mut [Salvaged]) -> Result<(), Problem> {
        let originals = Vec::from_iter(salvaged.iter().map(|left| (left.batches.len(), left.gaps.clone())));
        self.fill_all(image, salvaged).await?;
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

    async fn fill_all(&self, image: &Image, salvaged: &mut [Salvaged]) -> Result<(), Problem> {
        let mut by_partition: HashMap<PartitionId, &mut Salvaged> =
            salvaged.iter_mut().map(|left| ((left.range.topic_id, left.range.partition), left)).collect();
        for backup in self.images.iter().filter(|backup| has_same_history(backup, image)) {
            let gaps = Vec::from_iter(by_partition.values().flat_map(|left| left.gaps.clone()));
            let mut by_object = BTreeMap::<ObjectId, Vec<SegmentRange>>::new();
            for gap in gaps {
                for range in self.ranges_in(backup, gap).await? {
                    by_object.entry(range.object).or_default().push(range);
                }
            }
            for (object, mut ranges) in by_object {
                ranges.dedup();
                for copy in salvage(backup, &ranges, &self.content(object).await?) {
                    if copy.gaps.is_empty()
                        && let Some(left) = by_partition.get_mut(&(copy.range.topic_id, copy.range.partition))
                    {
                        fill(left, &copy);
                    }
                }
            }
        }
        Ok(())
    }

    async fn ranges_in(&self, backup: &Image, gap: Gap) -> Result<Vec<SegmentRange>, Problem> {
        let mut ranges = Vec::new();
        let Some(stored) = backup.segments(gap.partition.0, gap.partition.1) else { return Ok(ranges) };
        for span in stored.spans_from(gap.first_offset).take_while(|it| it.base_offset() <= gap.last_offset) {
            match span {
                Span::Range(range) => ranges.push(*range),
                Span::Page(page) => {
                    let sealed = page.decode_whole(self.content(page.object.id).await?).unwrap_or_default();
                    ranges.extend(sealed.iter().map(|it| it.range));
                }
            }
        }
        ranges.retain(|range| range.last_offset >= gap.first_offset && range.base_offset <= gap.last_offset);
        Ok(ranges)
    }

    async fn content(&self, object: ObjectId) -> Result<Bytes, Problem> {
        Ok(self.location.get(&backup_key(object)).await?.unwrap_or_default())
    }
}

/// A restore, a disk that was rolled back, and the loss of a WAL all assign offsets again.
fn has_same_history(backup: &Image, image: &Image) -> bool {
    backup.store_id == image.store_id
        && backup.version <= image.version
        && backup.damage.wal_lost_version == image.damage.wal_lost_version
}

/// A pass rewrites ranges before it advances `compacted_to`.
fn may_be_compacted(image: &Image, range: &SegmentRange) -> bool {
    let Some(topic) = image.topic_by_id(range.topic_id) else { return true };
    let compacts = |node_id: &i32| {
        TopicSettings::of(&topic.configs, BrokerDefaults::of(&image.broker_configs, *node_id)).cleanup.compact
    };
    image.brokers.keys().any(compacts)
        || image.partition(topic.id, range.partition).is_some_and(|it| it.compacted_to > range.base_offset)
}

fn fill(left: &mut Salvaged, copy: &Salvaged) {
    for gap in std::mem::take(&mut left.gaps) {
        let first = gap.first_offset.max(copy.range.base_offset);
        let last = gap.last_offset.min(copy.range.last_offset);
        if first > last {
            left.gaps.push(gap);
            continue;
        }
        // A slice would keep the backup's whole object in memory.
        let inside = copy.batches.iter().filter(|batch| (first..=last).contains(&batch.last_offset()));
        left.batches.extend(inside.flat_map(|batch| Batch::new(Bytes::copy_from_slice(batch.bytes()))));
        let rest = [Gap { last_offset: first - 1, ..gap }, Gap { first_offset: last + 1, ..gap }];
        left.gaps.extend(rest.into_iter().filter(|gap| gap.first_offset <= gap.last_offset));
    }
}
