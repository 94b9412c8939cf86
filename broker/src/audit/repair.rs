//! Ends the damage that an audit has found, while the brokers run.

use std::collections::BTreeMap;

use bytes::Bytes;
use towpath_env::Problem;
use towpath_wire::batch::{Batch, BatchBuilder, ControlKind};

use super::assess::{DamagedObject, content};
use super::salvage::salvage;
use super::{Audit, Options, audit};
use crate::backup::{Location, backup_key};
use crate::metadata::entry::{DamageChanged, Entry, Gap, IndexUnsealed, SegmentsMerged};
use crate::metadata::{Format, Metadata, ObjectId, SegmentRange, Span};
use crate::partition::log_state::LogState;
use crate::partition::merged_snapshot;
use crate::partition::snapshot::Snapshot;
use crate::storage::{Cover, SegmentBuilder, SegmentStore, disagreement, footer_of, is_intact};

/// Copies the damaged objects that the backups have intact, rebuilds index pages, and returns the audit of
/// the result.
pub async fn repair(store: &Location, backups: &Location, options: Options) -> Result<Audit, Problem> {
    let mut repaired = Vec::new();
    // A repaired index page can reveal damaged segments.
    loop {
        let audit = audit_at(store, options).await?;
        let repaired_before = repaired.len();
        for (id, object) in &audit.assessment.objects {
            let key = SegmentStore::segment_key(*id);
            if !repaired.contains(&key)
                && let Some(copy) = backups.get(&backup_key(*id)).await?
                && object.matches(&copy)
            {
                store.put_verified(&key, copy).await?;
                repaired.push(key);
            }
        }
        let complete =
            Vec::from_iter(audit.assessment.pages.iter().filter(|page| page.placeholders.is_empty()));
        if repaired.len() == repaired_before && !complete.is_empty() {
            let metadata = Metadata::open_existing(store.store.clone(), store.env.clone()).await?;
            for page in complete {
                metadata.propose(Entry::IndexUnsealed(page.entry.clone())).await.map_err(interrupted)?;
                repaired.push(SegmentStore::segment_key(page.entry.page.object.id));
            }
        }
        if repaired.len() == repaired_before {
            return Ok(Audit { repaired, ..audit });
        }
    }
}

/// Rebuilds index pages, and replaces each damaged segment with its intact batches, if exactly `count` offsets
/// are lost. Returns the audit of the result.
pub async fn accept_loss(store: &Location, count: u64, options: Options) -> Result<Audit, Problem> {
    let Audit { assessment, lost_offsets, .. } = audit_at(store, options).await?;
    if lost_offsets != count {
        return Err(Problem::new(
            format!("the number of lost offsets is {lost_offsets}, not {count}; nothing was changed"),
            "run the audit without --accept-loss, and check the offsets that it lists",
        ));
    }
    let metadata = Metadata::open_existing(store.store.clone(), store.env.clone()).await?;
    if metadata.image().format < Format::V2 {
        return Err(Problem::new(
            "the store's previous format cannot record a loss",
            "upgrade every broker first",
        ));
    }
    let segments = SegmentStore::uncached(&store.store, &store.env)?;
    for page in assessment.pages {
        if segments.index_page_uncached(&page.entry.page).await.is_ok() {
            return Err(interrupted("an index object has become readable"));
        }
        metadata.propose(Entry::IndexUnsealed(page.entry)).await.map_err(interrupted)?;
    }
    let image = metadata.image();
    let snapshot = match merged_snapshot(&image, &segments).await {
        Ok(merged) => {
            Snapshot::decode(&merged).ok_or_else(|| interrupted("the producer state is corrupt"))?
        }
        Err(_) => {
            let gaps = assessment.objects.values().flat_map(|object| &object.gaps);
            let partitions = gaps.map(|gap| gap.partition).collect();
            super::lost_state::assume_aborts(&image, &segments, partitions).await.map_err(interrupted)?
        }
    };
    for (id, object) in assessment.objects {
        replace(store, &metadata, &snapshot, id, object).await?;
    }
    audit_at(store, options).await
}

/// Moves every reference away from a damaged object, which the brokers then delete.
async fn replace(
    store: &Location,
    metadata: &Metadata,
    snapshot: &Snapshot,
    object: ObjectId,
    damaged: DamagedObject,
) -> Result<(), Problem> {
    let DamagedObject { ranges, gaps, unlisted, .. } = damaged;
    let segments = SegmentStore::uncached(&store.store, &store.env)?;
    let image = metadata.refresh().await.map_err(interrupted)?;
    let salvaged = salvage(&image, &ranges, &content(&segments, object).await.map_err(interrupted)?);
    if !salvaged.iter().flat_map(|left| &left.gaps).eq(&gaps) {
        return Err(interrupted(format!("the lost offsets of segment {object} have changed")));
    }
    let mut builder = SegmentBuilder::new(ObjectId(store.env.uuid()));
    for mut left in salvaged {
        let SegmentRange {
            topic_id, partition, base_offset, last_offset, max_timestamp_ms: written_ms, ..
        } = left.range;
        for gap in left.gaps {
            let log = snapshot.partitions.get(&gap.partition);
            for batch in stand_ins(gap, log.unwrap_or(&LogState::default()), written_ms) {
                let built = batch.leader_epoch(-1).build().and_then(|bytes| Batch::new(bytes.freeze()));
                left.batches.push(built.map_err(interrupted)?);
            }
        }
        left.batches.sort_by_key(Batch::base_offset);
        builder
            .add_batches(Cover { topic_id, partition, base_offset, last_offset, written_ms }, left.batches);
    }
    let mut pages = image.index_pages();
    pages.retain(|page| page.object.id == object);
    for range in &ranges {
        if let Some(Span::Page(page)) = image.span_at(Gap::of(Span::Range(range))) {
            pages.push(*page);
        }
    }
    let mut entries = Vec::new();
    for page in pages {
        let sealed = segments.index_page_uncached(&page).await.map_err(interrupted)?;
        let leaves = |range: &SegmentRange| range.object == object || page.object.id == object;
        entries.push(Entry::IndexUnsealed(IndexUnsealed::of(page, &sealed, leaves)));
    }
    entries.push(Entry::DamageChanged(DamageChanged::Accepted { object, ranges, gaps, unlisted }));
    let segment = builder.finish();
    if !segment.ranges.is_empty() {
        store
            .put_verified(&SegmentStore::segment_key(segment.object), segment.chunks.concat().into())
            .await?;
        entries.push(Entry::SegmentsMerged(SegmentsMerged {
            object: segment.object,
            born: image.version,
            generation: image.objects.get(&object).map_or(0, |row| row.generation),
            size_bytes: segment.size_bytes,
            ranges: segment.ranges,
            replaced: vec![object],
        }));
    }
    metadata.propose_all(entries).await.map(drop).map_err(interrupted)
}

/// Without its abort marker, a consumer would also skip the producer's next transactions. Without a batch at
/// the gap's last offset, a consumer would never reach the end of a log that ends there.
fn stand_ins(gap: Gap, log: &LogState, timestamp_ms: i64) -> Vec<BatchBuilder> {
    let mut batches = BTreeMap::from([(gap.last_offset, BatchBuilder::new(gap.last_offset))]);
    for aborted in
        log.transactions.aborted_from(gap.first_offset).take_while(|it| it.last_offset <= gap.last_offset)
    {
        let offset = aborted.last_offset;
        batches.insert(
            offset,
            BatchBuilder::end_transaction(
                offset,
                ControlKind::Abort,
                aborted.producer_id,
                0,
                0,
                timestamp_ms,
            ),
        );
    }
    batches.into_values().collect()
}

impl DamagedObject {
    /// Whether a copy has everything that the metadata expects in this object.
    fn matches(&self, copy: &Bytes) -> bool {
        let Some(footer) = footer_of(copy) else { return false };
        let agrees = |range: &SegmentRange| {
            footer
                .get(&(range.topic_id, range.partition))
                .is_some_and(|pages| disagreement(range, pages).is_none())
        };
        copy.len() as u64 == self.size_bytes
            && self.index.is_none_or(|index| {
                copy.get(..index.length as usize).map(crc32c::crc32c) == Some(index.checksum)
            })
            && self.ranges.iter().all(agrees)
            && is_intact(copy, |id| self.ranges.iter().any(|range| (range.topic_id, range.partition) == *id))
    }
}

async fn audit_at(store: &Location, options: Options) -> Result<Audit, Problem> {
    audit(store.store.clone(), store.env.clone(), options).await.map_err(|error| error.problem())
}

fn interrupted(cause: impl std::fmt::Display) -> Problem {
    Problem::new(format!("some damage remains: {cause}"), "run the audit again, and follow its fix")
}
