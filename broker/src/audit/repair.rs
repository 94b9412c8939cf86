//! Ends the damage that an audit has found, while the brokers run.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use towpath_env::Problem;
use towpath_wire::batch::{Batch, BatchBuilder, ControlKind};

use super::assess::{DamagedObject, content};
use super::lost_state::{States, states_of};
use super::rebuild::Rebuilt;
use super::refill::Copies;
use super::salvage::{Salvaged, salvage};
use super::{Audit, FindingKind, Options, audit_stores};
use crate::backup::{Location, Pin, Restored, backup_key};
use crate::metadata::entry::{DamageChanged, Entry, Gap, IndexUnsealed, SegmentsMerged};
use crate::metadata::{Format, Image, Metadata, ObjectId, SegmentRange, Span};
use crate::partition::log_state::LogState;
use crate::storage::{
    Cover, SegmentBuilder, SegmentStore, Stores, disagreement, footer_of, is_intact, open_by_url,
};

struct Repair<'a> {
    store: &'a Location,
    segments: SegmentStore,
    destinations: &'a [Location],
    /// What other segments have of the offsets that the last audit has missed.
    copies: Copies,
    options: Options,
    /// The keys of the objects that were copied, rebuilt or replaced without a loss.
    repaired: Vec<String>,
}

/// Ends the damage that loses no offset, with the help of the backups, and returns the audit of the result.
pub async fn repair(store: &Location, destinations: &[Location], options: Options) -> Result<Audit, Problem> {
    with_pinned_backups(store, destinations, Box::pin(repair_losslessly(store, destinations, options))).await
}

/// Any backup may have the only intact copy of a record.
async fn with_pinned_backups<T>(
    store: &Location,
    destinations: &[Location],
    work: impl Future<Output = T>,
) -> T {
    let reader = store.env.uuid();
    let mut pins = Vec::new();
    for destination in destinations {
        pins.push(Pin::place(destination, Some(store), 0..=i64::MAX, reader.as_bytes()).await);
    }
    let output = Pin::renew_during(&pins, work).await;
    for pin in pins {
        pin.release().await;
    }
    output
}

async fn repair_losslessly(
    store: &Location,
    destinations: &[Location],
    options: Options,
) -> Result<Audit, Problem> {
    let mut repair = Repair::new(store, destinations, options)?;
    // A repaired index page can reveal damaged segments.
    loop {
        let audit = repair.audit().await?;
        let repaired_before = repair.repaired.len();
        repair.replace_checkpoints(&audit).await?;
        repair.copy_back(&audit).await?;
        if repair.repaired.len() == repaired_before {
            repair.rebuild(&audit).await?;
        }
        if repair.repaired.len() == repaired_before {
            return Ok(audit);
        }
    }
}

/// Removes the offsets from the audit's losses that the store's replaced segments still have. Writes nothing.
pub(super) async fn search_store(
    store: &Location,
    audit: &mut Audit,
    options: Options,
) -> Result<(), Problem> {
    Repair::new(store, &[], options)?.search(audit).await
}

/// Completes the restore of a damaged backup with what can be rebuilt, and with the other backups.
pub async fn repair_restored(
    store: &Location,
    destinations: &[Location],
    restored: &mut Restored,
) -> Result<(), Problem> {
    let is_record_object = |key: &String| key.starts_with("objects/");
    if !restored.damaged.iter().any(is_record_object) {
        return Ok(());
    }
    // The restore has copied corrupt segments too, and orphans do not matter here.
    let options = Options { checksums: true, grace: Duration::from_hours(24) };
    let audit = repair(store, destinations, options).await?;
    restored.damaged.retain(|key| !is_record_object(key));
    restored.damaged.extend(audit.assessment.objects.into_keys().map(backup_key));
    Ok(())
}

/// Rebuilds index pages, and replaces each damaged segment with its intact batches and those of the backups, if
/// exactly `count` offsets are lost. Returns the audit of the result.
pub async fn accept_loss(
    store: &Location,
    destinations: &[Location],
    count: u64,
    options: Options,
) -> Result<Audit, Problem> {
    with_pinned_backups(store, destinations, Box::pin(repair_with_loss(store, destinations, count, options)))
        .await
}

async fn repair_with_loss(
    store: &Location,
    destinations: &[Location],
    count: u64,
    options: Options,
) -> Result<Audit, Problem> {
    let mut repair = Repair::new(store, destinations, options)?;
    let mut audit = repair.audit().await?;
    repair.copy_back(&audit).await?;
    if !repair.repaired.is_empty() {
        audit = repair.audit().await?;
    }
    if audit.lost_offsets != count {
        let instead = destinations.first().map(|first| format!(", but with --repair-from {}", first.url));
        return Err(Problem::new(
            format!(
                "the number of lost offsets is {}, not {count}; none was given up, and {} objects were repaired",
                audit.lost_offsets,
                audit.repaired.len()
            ),
            format!(
                "run the audit without --accept-loss{}, and check its result",
                instead.unwrap_or_default()
            ),
        ));
    }
    repair.replace_checkpoints(&audit).await?;
    let assessment = audit.assessment;
    if assessment.objects.is_empty() && assessment.pages.is_empty() {
        return repair.audit().await;
    }
    let metadata = store.open_metadata().await?;
    if metadata.image().format < Format::V2 {
        return Err(Problem::new(
            "the store's previous format cannot record a loss",
            "upgrade every broker first",
        ));
    }
    for page in assessment.pages {
        if repair.segments.index_page_uncached(&page.entry.page).await.is_ok() {
            return Err(interrupted("an index object has become readable"));
        }
        metadata.propose(Entry::IndexUnsealed(page.entry)).await.map_err(interrupted)?;
    }
    let gaps = assessment.objects.values().flat_map(|object| &object.gaps);
    let states =
        states_of(&metadata.image(), &repair.segments, gaps.map(|gap| gap.partition).collect()).await?;
    for (id, object) in &assessment.objects {
        replace(&repair, &metadata, &states, *id, object).await?;
    }
    repair.audit().await
}

impl<'a> Repair<'a> {
    fn new(
        store: &'a Location,
        destinations: &'a [Location],
        options: Options,
    ) -> Result<Repair<'a>, Problem> {
        let segments = SegmentStore::uncached(&store.store, &store.env)?;
        Ok(Repair { store, segments, destinations, copies: Copies::default(), options, repaired: Vec::new() })
    }

    async fn audit(&mut self) -> Result<Audit, Problem> {
        // Puts missing entries of the log back.
        self.store.open_metadata().await?;
        let stores = Stores::new(self.store.store.clone(), open_by_url(), self.store.env.clone());
        let mut audit = audit_stores(&stores, self.options).await.map_err(|error| error.problem())?;
        audit.repaired = self.repaired.clone();
        self.search(&mut audit).await?;
        Ok(audit)
    }

    /// An offset that another segment has does not count as lost.
    async fn search(&mut self, audit: &mut Audit) -> Result<(), Problem> {
        if audit.lost_offsets == 0 {
            return Ok(());
        }
        let image = Metadata::replay(self.store.store.clone(), self.store.env.clone()).await;
        let image = image.map_err(|error| error.problem())?;
        self.copies =
            Copies::search(self.store, self.destinations, &image, &audit.assessment.objects).await?;
        audit.unsearched = self.copies.unsearched.iter().cloned().collect();
        for (id, object) in &mut audit.assessment.objects {
            let salvaged = self.salvage(&image, *id, &object.ranges).await?;
            object.gaps = salvaged.into_iter().flat_map(|left| left.gaps).collect();
        }
        audit.count_losses(&image);
        Ok(())
    }

    async fn salvage(
        &self,
        image: &Image,
        object: ObjectId,
        ranges: &[SegmentRange],
    ) -> Result<Vec<Salvaged>, Problem> {
        let mut salvaged =
            salvage(image, ranges, &content(&self.segments, object).await.map_err(interrupted)?);
        self.copies.refill(image, &mut salvaged).await?;
        Ok(salvaged)
    }

    async fn replace_checkpoints(&mut self, audit: &Audit) -> Result<(), Problem> {
        let corrupt = audit.findings.iter().filter(|finding| finding.kind == FindingKind::Checkpoint);
        let keys =
            Vec::from_iter(corrupt.map(|it| it.object.clone()).filter(|key| !self.repaired.contains(key)));
        if !keys.is_empty() {
            let replaced =
                Metadata::replace_corrupt_checkpoints(self.store.store.clone(), self.store.env.clone());
            replaced.await.map_err(|error| error.problem())?;
            self.repaired.extend(keys);
        }
        Ok(())
    }

    async fn copy_back(&mut self, audit: &Audit) -> Result<(), Problem> {
        for (id, object) in &audit.assessment.objects {
            let key = SegmentStore::segment_key(*id);
            for destination in self.destinations {
                if !self.repaired.contains(&key)
                    && let Some(copy) = destination.get(&backup_key(*id)).await?
                    && object.matches(&copy)
                {
                    self.store.put_verified(&key, copy).await?;
                    self.repaired.push(key.clone());
                }
            }
        }
        Ok(())
    }

    /// Rebuilds the index pages. Once no page is unreadable, replaces the segments whose
    /// batches are all available.
    async fn rebuild(&mut self, audit: &Audit) -> Result<(), Problem> {
        let assessment = &audit.assessment;
        if assessment.objects.is_empty() && assessment.pages.is_empty() {
            return Ok(());
        }
        let metadata = self.store.open_metadata().await?;
        // A missing segment must not hide the page's other segments. But without its size, which only the page has, no
        // backup could refill a compacted range later.
        let image = metadata.image();
        let is_rebuildable = |rebuilt: &&Rebuilt| {
            let page = &rebuilt.entry.page;
            rebuilt.placeholders.is_empty() || !image.may_be_compacted(page.partition, page.base_offset)
        };
        for page in assessment.pages.iter().filter(is_rebuildable) {
            metadata.propose(Entry::IndexUnsealed(page.entry.clone())).await.map_err(interrupted)?;
            self.repaired.push(SegmentStore::segment_key(page.entry.page.object.id));
        }
        if !assessment.pages.is_empty() || metadata.image().format < Format::V2 {
            return Ok(());
        }
        for (id, object) in &assessment.objects {
            let key = SegmentStore::segment_key(*id);
            if object.gaps.is_empty() && !self.repaired.contains(&key) {
                replace(self, &metadata, &States::new(), *id, object).await?;
                self.repaired.push(key);
            }
        }
        Ok(())
    }
}

/// Moves every reference away from a damaged object, which the brokers then delete.
async fn replace(
    repair: &Repair<'_>,
    metadata: &Metadata,
    states: &States,
    object: ObjectId,
    damaged: &DamagedObject,
) -> Result<(), Problem> {
    let Repair { store, segments, .. } = repair;
    let DamagedObject { ranges, gaps, unlisted, .. } = damaged.clone();
    let image = metadata.refresh().await.map_err(interrupted)?;
    let salvaged = repair.salvage(&image, object, &ranges).await?;
    if !salvaged.iter().flat_map(|left| &left.gaps).eq(&gaps) {
        return Err(interrupted(format!("the lost offsets of segment {object} have changed")));
    }
    let mut builder = SegmentBuilder::new(ObjectId(store.env.uuid()));
    for mut left in salvaged {
        let SegmentRange {
            topic_id, partition, base_offset, last_offset, max_timestamp_ms: written_ms, ..
        } = left.range;
        for gap in left.gaps {
            let log = states.get(&gap.partition);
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
            && self.index.is_none_or(|index| index.is_in(copy))
            && self.ranges.iter().all(agrees)
            && is_intact(copy, |id| self.ranges.iter().any(|range| (range.topic_id, range.partition) == *id))
    }
}

pub(super) fn interrupted(cause: impl std::fmt::Display) -> Problem {
    Problem::new(format!("some damage remains: {cause}"), "run the audit again, and follow its fix")
}
