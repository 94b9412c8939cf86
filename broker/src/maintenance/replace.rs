//! Replaces ranges by new objects, for merging and compaction.
//!
//! ```text
//! lock ─▶ ranges of the image ─▶ read, rewrite ─▶ put (retried) ─▶ SegmentsMerged (retried)
//! ```
//! When the entry is applied, it skips ranges that have changed meanwhile (expired, deleted, replaced). If
//! that is all of them, the new object stays unreferenced and is deleted as an orphan. A crash at any point
//! leaves either the old ranges or the new ones. A replacement omits the records below the log start offset.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use towpath_env::retry::RetryPolicy;
use towpath_wire::batch::{Batch, BatchError, split};

use crate::metadata::entry::{Entry, ObjectTombstoned, OwnerChecked, PrefixesErased, SegmentsMerged};
use crate::metadata::{Format, Image, ObjectId, PartitionId, ProposeError, Rejection, SegmentRange};
use crate::partition::{DECOMPRESSED_BYTES_MAX, PartitionContext};
use crate::storage::{Cover, PageInfo, SegmentBuilder};

/// An object under construction that will replace runs of ranges.
pub(crate) struct Replacement {
    segment: SegmentBuilder,
    /// The image when the object was named.
    image: Arc<Image>,
    generation: u8,
    replaced: BTreeSet<ObjectId>,
    /// A source with deleted records in a batch that cannot be decoded. That batch was copied unchanged.
    pub not_erased: Option<(ObjectId, BatchError)>,
    erased: Vec<(PartitionId, i64)>,
}

/// A replacement whose object is durable and not referenced yet.
pub(crate) struct Written {
    entry: SegmentsMerged,
    erased: Vec<(PartitionId, i64)>,
}

/// What became of one replacement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Replaced {
    /// It replaced ranges.
    Applied {
        object: ObjectId,
        /// How many of its ranges were in the index right afterwards.
        ranges: u32,
    },
    /// It replaced nothing, as all of its ranges had changed. The object is tombstoned and deleted later.
    Void,
    /// The broker stops; the outcome is unknown.
    Closed,
}

impl Replacement {
    /// An empty object with a new name. `generation`: how often its bytes were merged, this time included; a
    /// rewrite that joins no objects passes that of its sources.
    ///
    /// Create it only when its content is available: an object that is not committed within `delete_grace`
    /// can't be committed any more.
    pub fn new(shared: &PartitionContext, generation: u8) -> Replacement {
        // In this order: `born` must not be newer than the object's name.
        let image = shared.metadata.image();
        let segment = SegmentBuilder::new(ObjectId(shared.env.uuid()));
        Replacement {
            segment,
            image,
            generation,
            replaced: BTreeSet::new(),
            erased: Vec::new(),
            not_erased: None,
        }
    }

    /// Replaces a run of consecutive ranges of one partition by these batches, in order, at their offsets;
    /// there may be fewer than before, or none. Partitions come in the order of topic id and index, each
    /// once.
    pub fn add_batches(&mut self, run: &[SegmentRange], batches: impl IntoIterator<Item = Batch>) {
        let Some(cover) = self.cover(run) else { return };
        let mut batches = Vec::from_iter(batches);
        if let Some(log_start) = self.log_start_within(cover) {
            match erase_before(&mut batches, log_start) {
                Ok(()) => self.erased.push(((cover.topic_id, cover.partition), log_start)),
                Err(error) => self.not_erased = Some((run[0].object, error)),
            }
        }
        self.segment.add_batches(cover, batches);
    }

    /// As [`Replacement::add_batches`], with complete pages whose checksums were verified and are carried
    /// over.
    pub fn add_pages(&mut self, run: &[SegmentRange], pages: impl IntoIterator<Item = (PageInfo, Bytes)>) {
        let Some(cover) = self.cover(run) else { return };
        let pages = Vec::from_iter(pages);
        if self.log_start_within(cover).is_some()
            && let Ok(batches) =
                pages.iter().flat_map(|(_, bytes)| split(bytes.clone())).collect::<Result<Vec<_>, _>>()
        {
            self.add_batches(run, batches);
        } else {
            self.segment.add_pages(cover, pages);
        }
    }

    fn log_start_within(&self, cover: Cover) -> Option<i64> {
        let log_start = self.image.partition(cover.topic_id, cover.partition)?.log_start;
        (cover.base_offset < log_start).then_some(log_start)
    }

    /// Names the newest source of the merge, so that the objects of one merge share a layer.
    pub fn made_of(&mut self, sources: impl IntoIterator<Item = ObjectId>) {
        self.replaced.extend(sources);
    }

    fn cover(&mut self, run: &[SegmentRange]) -> Option<Cover> {
        let (first, last) = (run.first()?, run.last()?);
        self.replaced.extend(run.iter().map(|range| range.object));
        Some(Cover {
            topic_id: first.topic_id,
            partition: first.partition,
            base_offset: first.base_offset,
            last_offset: last.last_offset,
            written_ms: run.iter().map(|range| range.max_timestamp_ms).fold(-1, i64::max),
        })
    }
}

/// A batch that contains `log_start` keeps its offsets and sequence numbers, as after compaction.
fn erase_before(batches: &mut Vec<Batch>, log_start: i64) -> Result<(), BatchError> {
    batches.retain(|batch| batch.last_offset() >= log_start);
    let Some(first) = batches.first_mut().filter(|first| first.base_offset() < log_start) else {
        return Ok(());
    };
    let open = first.open(DECOMPRESSED_BYTES_MAX)?;
    let keep = open.records().map(|record| Ok(record?.offset >= log_start));
    let keep = keep.collect::<Result<Vec<bool>, BatchError>>()?;
    if keep.contains(&false) {
        let rest = if keep.contains(&true) { open.rebuild(&keep, None)? } else { first.emptied() };
        *first = Batch::new(rest)?;
    }
    Ok(())
}

impl Written {
    /// Size of the object.
    pub fn size_bytes(&self) -> u64 {
        self.entry.size_bytes
    }
}

impl PartitionContext {
    /// Puts the object, and retries until that succeeds.
    pub async fn write(&self, replacement: Replacement) -> Written {
        let Replacement { segment, image, generation, replaced, erased, .. } = replacement;
        let born = image.version;
        let mut segment = segment.finish();
        let (object, size_bytes) = (segment.object, segment.size_bytes);
        let ranges = std::mem::take(&mut segment.ranges);
        self.segments.put_segment(segment).await;
        let replaced = replaced.into_iter().collect();
        Written { entry: SegmentsMerged { object, born, generation, size_bytes, ranges, replaced }, erased }
    }

    /// Commits durable replacements, each by itself, and resolves unknown outcomes. Proposed together, they
    /// share one object of the metadata log.
    pub async fn commit(&self, written: Vec<Written>) -> Vec<Replaced> {
        futures::future::join_all(written.into_iter().map(|written| self.commit_one(written))).await
    }

    /// Tombstones an object whose commit was rejected. The metadata rejects the tombstone if an earlier
    /// attempt may have taken effect; see [`ObjectTombstoned::checked_at`].
    pub(super) async fn abandon(&self, object: ObjectId, checked_at: u64) {
        if let Err(error) = self.metadata.propose(ObjectTombstoned { object, checked_at }.into()).await {
            tracing::info!(%object, %error, "could not tombstone an unused object; the orphan sweep will");
        }
    }

    async fn commit_one(&self, Written { entry, erased }: Written) -> Replaced {
        let (object, born) = (entry.object, entry.born);
        let partitions = entry.ranges.iter().map(|range| (range.topic_id, range.partition)).collect();
        let mut entries = vec![Entry::SegmentsMerged(entry)];
        if !erased.is_empty() && self.metadata.image().format >= Format::V2 {
            entries.push(Entry::PrefixesErased(PrefixesErased { object, log_starts: erased }));
        }
        if self.is_clustered {
            entries.push(Entry::OwnerChecked(OwnerChecked { owner: self.incarnation(), partitions }));
        }
        let mut delays = RetryPolicy::FOREVER.delays(&self.env);
        loop {
            match self.metadata.propose_commit(object, entries.clone()).await {
                Ok(image) => {
                    let ranges = image.objects.get(&object).map_or(0, |held| held.live_ranges);
                    return Replaced::Applied { object, ranges };
                }
                // An attempt whose outcome was unknown has taken effect.
                Err(ProposeError::Rejected(Rejection::ObjectExists(_))) => {
                    let image = self.metadata.image();
                    let ranges = image.objects.get(&object).map_or(0, |held| held.live_ranges);
                    return Replaced::Applied { object, ranges };
                }
                Err(ProposeError::Rejected(reason)) => {
                    tracing::debug!(%object, %reason, "a segment replacement took no effect");
                    self.abandon(object, born).await;
                    return Replaced::Void;
                }
                Err(ProposeError::Closed) => return Replaced::Closed,
                Err(error) => {
                    tracing::warn!(%object, %error, "could not commit merged or compacted segments; retrying");
                    delays.wait().await;
                }
            }
        }
    }
}
