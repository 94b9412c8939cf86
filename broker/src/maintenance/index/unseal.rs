//! Unseals the ranges that have expired, that belong to a deleted topic, or that must be rewritten.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use futures::{StreamExt, stream};

use crate::maintenance::dead_bytes::due_objects;
use crate::maintenance::{JobError, REQUESTS_IN_FLIGHT, run_all};
use crate::metadata::entry::{Entry, IndexUnsealed};
use crate::metadata::{Image, IndexPage, ObjectId, PartitionId, ProposeError, SegmentRange, Span};
use crate::partition::PartitionContext;

/// Unsealing returns objects to the metadata until they are deleted. This bound keeps the deletion of a large
/// topic from filling the metadata. By default it releases about 100 TB an hour.
const DROPPED_RANGES_PER_ROUND: u32 = 131_072;
/// How many of a broker's due objects are unsealed ahead of their rewrite.
const DUE_OBJECTS_MAX: usize = 256;
const FOOTERS_PER_ROUND: usize = 4_096;

pub(super) struct Unsealer {
    shared: Arc<PartitionContext>,
    /// For the due objects whose footers were read: each partition, with an offset of its range.
    contents: HashMap<ObjectId, Vec<(PartitionId, i64)>>,
}

impl Unsealer {
    pub fn new(shared: Arc<PartitionContext>) -> Unsealer {
        Unsealer { shared, contents: HashMap::new() }
    }

    /// Unseals the ranges that begin below the log start offset.
    pub async fn unseal_expired(&self) -> Result<(), JobError> {
        let image = self.shared.metadata.image();
        let mut steps = Vec::new();
        for (topic_id, index, segments) in image.partitions_in_order() {
            if let Some(page) = segments.pages().first()
                && let Some(partition) = image.partition(topic_id, index)
                && page.base_offset < partition.log_start
                && partition.is_owned_by(self.shared.config.node_id)
            {
                steps.push(self.shared.unseal(*page, |range| range.base_offset < partition.log_start));
            }
        }
        run_all(steps).await
    }

    pub async fn unseal_dropped(&self) -> Result<(), JobError> {
        let image = self.shared.metadata.image();
        let mut pages: Vec<IndexPage> = image.dropped_pages().copied().collect();
        // Pages that were sealed together refer to the same objects, which can then be deleted soon.
        pages.sort_by_cached_key(|page| {
            (image.objects.get(&page.object.id).map(|row| row.layer), page.partition)
        });
        let mut steps = Vec::new();
        let mut ranges = 0;
        for page in pages {
            steps.push(self.shared.unseal(page, |_| true));
            ranges += page.totals.ranges;
            if ranges >= DROPPED_RANGES_PER_ROUND {
                break;
            }
        }
        run_all(steps).await
    }

    /// Unseals this broker's ranges in objects whose dead bytes are due, so that the merger can move them.
    pub async fn unseal_due(&mut self) -> Result<(), JobError> {
        let image = self.shared.metadata.image();
        let mut due = due_objects(&self.shared, &image);
        let all_due: HashSet<ObjectId> = due.iter().copied().collect();
        self.contents.retain(|id, _| all_due.contains(id));
        if self.count_unsealed(&image, &all_due) >= DUE_OBJECTS_MAX {
            return Ok(());
        }
        due.retain(|id| image.objects.get(id).is_some_and(|object| object.sealed_ranges > 0));
        let mut result = self.read_footers(&due).await;

        let mut selected = HashSet::new();
        let mut pages = BTreeMap::new();
        for id in due {
            let Some(contents) = self.contents.remove(&id) else { continue };
            let mut remaining = Vec::new();
            for (partition, offset) in contents {
                if selected.len() < DUE_OBJECTS_MAX
                    && let Some(page) = self.own_page(&image, partition, offset)
                {
                    match self.shared.segments.index_page(&page).await {
                        Ok(ranges) if ranges.iter().any(|sealed| sealed.range.object == id) => {
                            selected.insert(id);
                            pages.insert((partition, page.base_offset), page);
                        }
                        // The range has moved already, and the object waits for another broker.
                        Ok(_) => continue,
                        Err(error) => result = Err(error.into()),
                    }
                }
                remaining.push((partition, offset));
            }
            self.contents.insert(id, remaining);
        }
        let is_selected = |range: &SegmentRange| selected.contains(&range.object);
        let steps = pages.into_values().map(|page| self.shared.unseal(page, is_selected)).collect();
        run_all(steps).await.and(result)
    }

    /// How many of these objects already wait for this broker's merger.
    fn count_unsealed(&self, image: &Image, objects: &HashSet<ObjectId>) -> usize {
        let mut waiting = HashSet::new();
        for (topic_id, index, segments) in image.partitions_in_order() {
            if self.owns(image, (topic_id, index)) {
                waiting
                    .extend(segments.ranges().iter().filter_map(|range| objects.get(&range.object).copied()));
            }
        }
        waiting.len()
    }

    async fn read_footers(&mut self, objects: &[ObjectId]) -> Result<(), JobError> {
        let unread = objects.iter().copied().filter(|id| !self.contents.contains_key(id));
        let unread: Vec<ObjectId> = unread.take(FOOTERS_PER_ROUND).collect();
        let segments = &self.shared.segments;
        let mut footers = stream::iter(unread)
            .map(|id| async move { (id, segments.index(id).await) })
            .buffered(REQUESTS_IN_FLIGHT);
        let mut result = Ok(());
        while let Some((id, footer)) = footers.next().await {
            match footer {
                Ok(footer) => {
                    let offsets = footer
                        .iter()
                        .filter_map(|(partition, pages)| Some((*partition, pages.last()?.last_offset)));
                    self.contents.insert(id, offsets.collect());
                }
                Err(error) => result = Err(error.into()),
            }
        }
        result
    }

    fn own_page(&self, image: &Image, partition: PartitionId, offset: i64) -> Option<IndexPage> {
        match image.segments(partition.0, partition.1)?.spans_from(offset).next()? {
            Span::Page(page) if page.base_offset <= offset && self.owns(image, partition) => Some(*page),
            _ => None,
        }
    }

    fn owns(&self, image: &Image, (topic_id, index): PartitionId) -> bool {
        image
            .partition(topic_id, index)
            .is_some_and(|partition| partition.is_owned_by(self.shared.config.node_id))
    }
}

impl PartitionContext {
    /// Unseals the selected ranges of a page. If the page has changed meanwhile, nothing happens, and the
    /// caller finds the new page in its next round.
    pub(in crate::maintenance) async fn unseal(
        &self,
        page: IndexPage,
        is_selected: impl Fn(&SegmentRange) -> bool,
    ) -> Result<(), JobError> {
        let entry = IndexUnsealed::of(page, &self.segments.index_page(&page).await?, is_selected);
        match self.metadata.propose(Entry::IndexUnsealed(entry)).await {
            Ok(_) | Err(ProposeError::Rejected(_)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}
