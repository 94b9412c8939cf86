//! The audit: accounts for every object in a store. Only `repair` writes to it.
//!
//! Lists the store once, replays the metadata as a starting broker would, and compares the two. The broker
//! may run meanwhile, so that each suspicion is checked again at the end, against the newest metadata: damage
//! is reported only if the object is still referenced, an orphan only if it still exists and is still
//! unreferenced.

mod account;
mod assess;
mod index;
mod lost_state;
mod rebuild;
mod refill;
mod repair;
mod salvage;
mod segments;
#[cfg(test)]
mod tests;
mod wal_stores;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use object_store::path::Path;
use object_store::{Error as StoreError, ObjectStore, ObjectStoreExt};
use serde::Serialize;
use thiserror::Error;
use towpath_env::{Env, Problem};
use towpath_shared_log::{StoreRole, advice};
use towpath_wire::private::DamagedOffsets;

use self::account::Listing;
use self::assess::{Assessment, assess};
use self::index::{Unsealed, unseal_all};
pub use self::repair::{accept_loss, repair, repair_restored};
use crate::backup::Location;
use crate::maintenance::{JobError, orphans};
use crate::metadata::{
    Contents, Image, Metadata, ObjectId, OpenError, ReachedVersion, SegmentRange, SnapshotAt,
};
use crate::partition::{is_snapshot, snapshot_keys};
use crate::storage::{SegmentError, SegmentStore, Stores, open_by_url};

/// How thorough an audit is.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Reads and checks every byte that the metadata refers to; otherwise the indexes only.
    pub checksums: bool,
    /// The broker's `delete_grace_ms`: an unreferenced object may exist for twice as long.
    pub grace: Duration,
}

/// What an audit found.
#[derive(Clone, Debug, Serialize)]
pub struct Audit {
    /// The cluster whose store it is.
    pub cluster_id: String,
    /// How many slots of the metadata log were replayed.
    pub metadata_version: u64,
    /// Whether every byte was read.
    pub checksums: bool,
    /// Partitions of all topics.
    pub partitions: u64,
    /// Ranges of the index.
    pub ranges: u64,
    /// Bytes of deleted, expired, compacted or moved records in objects that are still in use.
    pub dead_bytes: u64,
    /// When the broker found the oldest of the dead bytes (UTC ms).
    pub dead_since_ms: Option<i64>,
    /// Every object of the store, by kind.
    pub accounts: Vec<Account>,
    /// What is wrong, by object.
    pub findings: Vec<Finding>,
    /// The brokers that run, or have crashed, with a disk WAL. The store may lack their latest records.
    pub open_disk_wals: Vec<i32>,
    /// The number of missing or corrupt segments and index objects.
    pub damaged_objects: u64,
    /// What only a backup can bring back.
    pub lost: Vec<DamagedOffsets>,
    /// The number of offsets in `lost`.
    pub lost_offsets: u64,
    /// The losses that an operator has accepted.
    pub accepted_gaps: Vec<DamagedOffsets>,
    /// The objects that this command has copied from a backup or rebuilt.
    pub repaired: Vec<String>,
    /// The URLs at which the metadata knows of backups.
    pub destinations: Vec<String>,
    /// The backups and destinations that may have lost offsets, but could not be searched.
    pub unsearched: Vec<String>,
    #[serde(skip)]
    assessment: Assessment,
}

impl Audit {
    fn count_losses(&mut self, image: &Image) {
        let mut lost = Vec::from_iter(self.assessment.objects.values().flat_map(|object| &object.gaps));
        lost.sort();
        self.lost_offsets = lost.iter().map(|gap| (gap.last_offset - gap.first_offset + 1) as u64).sum();
        self.lost = lost.iter().map(|gap| gap.describe(image)).collect();
    }
}

/// Objects of one kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Account {
    /// The kind.
    pub what: &'static str,
    /// How many.
    pub objects: u64,
    pub bytes: u64,
}

/// What can be wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum FindingKind {
    /// The object has been unreferenced for longer than two grace periods.
    Orphan,
    /// Towpath writes no object of this name.
    Unknown,
    /// The metadata refers to an object that does not exist.
    Missing,
    /// The object has another size than the metadata says.
    Size,
    /// The object's trailer or footer can't be read.
    Footer,
    /// The object's footer and the metadata disagree about a range.
    Index,
    /// A checksum does not match, or the bytes are not batches of the expected offsets.
    Checksum,
    /// Ranges of one partition overlap or are out of order.
    Overlap,
    /// The metadata counts the ranges of an object wrongly, or does not know it.
    Count,
    /// The producer state at a WAL's boundary can't be read.
    Snapshot,
    /// The metadata log has entries past its end: one before them is missing.
    LogHole,
    /// A batch is stored as its producer sent it, but consumers cannot decode its records.
    Undecodable,
    /// A checkpoint of the metadata is corrupt, so a start depends on the only other one.
    Checkpoint,
}

/// One thing that is wrong.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub kind: FindingKind,
    /// The object's name in the store.
    pub object: String,
    /// The topic, if the finding is about one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// The partition's index.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partition: Option<i32>,
    /// First and last offset concerned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offsets: Option<(i64, i64)>,
    /// What is wrong, in words.
    pub what: String,
}

impl Finding {
    fn of(kind: FindingKind, object: impl Into<String>, what: impl Into<String>) -> Finding {
        let (object, what) = (object.into(), what.into());
        Finding { kind, object, topic: None, partition: None, offsets: None, what }
    }
}

/// Why an audit could not be done.
#[derive(Debug, Error)]
#[error("{}", self.problem())]
pub enum AuditError {
    /// The metadata can't be read.
    #[error(transparent)]
    Metadata(#[from] OpenError),
    /// There is no cluster.
    NoCluster,
    /// The store failed.
    Store(Problem),
}

impl AuditError {
    fn store(cause: impl ToString) -> AuditError {
        let fix = "check that the store is available and accepts your credentials, then retry";
        AuditError::Store(Problem::new(cause.to_string(), fix))
    }
}

impl From<StoreError> for AuditError {
    fn from(error: StoreError) -> AuditError {
        AuditError::Store(advice::problem(&error))
    }
}

impl From<SegmentError> for AuditError {
    fn from(error: SegmentError) -> AuditError {
        AuditError::store(error)
    }
}

impl AuditError {
    /// What failed, and what to do about it.
    pub fn problem(&self) -> Problem {
        match self {
            AuditError::Metadata(error) => error.problem(),
            AuditError::NoCluster => Problem::new(
                "this store contains no broker metadata",
                "pass the URL that the broker was started with (--store); in a copy, check the folder `metadata`",
            ),
            AuditError::Store(problem) => problem.clone().within("the store could not be read"),
        }
    }
}

/// Audits the store, and the WAL stores that its metadata names.
pub async fn audit(store: Arc<dyn ObjectStore>, env: Env, options: Options) -> Result<Audit, AuditError> {
    let mut audit = audit_stores(&Stores::new(store.clone(), open_by_url(), env.clone()), options).await?;
    let store = Location { url: "the store".to_owned(), role: StoreRole::Main, store, env };
    repair::search_store(&store, &mut audit, options).await.map_err(AuditError::Store)?;
    Ok(audit)
}

pub(crate) async fn audit_stores(stores: &Stores, options: Options) -> Result<Audit, AuditError> {
    let listing = Listing::read(&stores.main, &stores.env, options.grace).await?;
    audit_of(listing, stores, options).await
}

/// Audits what was listed.
async fn audit_of(mut listing: Listing, stores: &Stores, options: Options) -> Result<Audit, AuditError> {
    let (store, env) = (stores.main.clone(), stores.env.clone());
    let reached = ReachedVersion::read(&*store, &env).await.map_err(AuditError::Store)?;
    let image = Metadata::replay(store.clone(), env.clone()).await?;
    if image.cluster_id.is_empty() {
        return Err(AuditError::NoCluster);
    }
    let segments = SegmentStore::uncached(&store, &env).map_err(AuditError::Store)?;
    let dead = image.dead_bytes();
    let Unsealed { image, suspects: unreadable } = unseal_all(&segments, &image).await?;
    let is_complete = unreadable.is_empty();
    let accounted = listing.account(&image, is_complete).into_iter();
    let (mut orphans, mut findings): (Vec<_>, Vec<_>) =
        accounted.partition(|finding| finding.kind == FindingKind::Orphan);
    // A hole ends the log early too, but has another fix.
    if let Err(problem) = reached.check(&image)
        && findings.iter().all(|finding| finding.kind != FindingKind::LogHole)
    {
        findings.push(Finding::of(FindingKind::LogHole, ReachedVersion::KEY, problem.message));
    }
    // While brokers run, a young segment may still be committed.
    if is_complete && image.has_only_sealed_wals() {
        orphans.extend(unexplained_segments(&segments, &image, &listing).await);
    }
    findings.extend(image_findings(&image));
    findings.retain(|finding| is_complete || finding.kind != FindingKind::Count);
    findings.extend(wal_stores::check(stores, &image, &mut listing).await?);
    for key in Metadata::corrupt_checkpoints(store.clone(), env.clone()).await? {
        findings.push(Finding::of(FindingKind::Checkpoint, key, "the checkpoint of the metadata is corrupt"));
    }
    let mut suspects = missing(&store, &image, &listing).await?;
    let checked = segments::check(&segments, &image, &listing, &suspects, options.checksums).await?;
    suspects.extend(checked);
    suspects.extend(unreadable.iter().cloned());
    suspects.extend(snapshots(&store, &image).await?);
    let mut assessment = Assessment::default();
    if !suspects.is_empty() || !orphans.is_empty() {
        // A running broker may have merged, expired or deleted them meanwhile.
        let newer = Metadata::replay(store.clone(), env.clone()).await?;
        if newer.version < image.version {
            return Err(AuditError::store("its metadata log became shorter during the audit"));
        }
        if unreadable.iter().any(|(subject, _)| !subject.is_referred_to(&newer)) {
            return Err(AuditError::store("an index object was replaced before the audit had read it"));
        }
        let pages = newer.index_pages();
        let newer = unseal_all(&segments, &newer).await?.image;
        suspects.retain(|(subject, _)| subject.is_referred_to(&newer));
        for orphan in orphans {
            if is_orphan(&store, &newer, &orphan.object).await? {
                findings.push(orphan)
            } else {
                listing.settle(&orphan.object)
            }
        }
        let damaged = suspects
            .iter()
            .filter_map(|(subject, finding)| match (subject, finding.kind) {
                (_, FindingKind::Undecodable | FindingKind::Overlap) => None,
                (Subject::Object(object), _) => Some(*object),
                _ => None,
            })
            .collect();
        assessment = assess(&segments, &env, &pages, newer, damaged).await?;
    }
    findings.extend(suspects.into_iter().map(|(_, finding)| finding));
    findings.sort_by(|a, b| {
        (a.kind, &a.object, &a.topic, a.offsets).cmp(&(b.kind, &b.object, &b.topic, b.offsets))
    });
    let ranges = image.partitions_in_order().iter().map(|(_, _, held)| held.ranges().len() as u64).sum();
    let open = image
        .wals
        .iter()
        .filter(|(_, wal)| !wal.wal_id.is_nil() && wal.position.is_none() && wal.sealed_by.is_none());
    let open_disk_wals = open.map(|(node_id, _)| *node_id).collect();
    let mut audit = Audit {
        cluster_id: image.cluster_id.clone(),
        metadata_version: image.version,
        checksums: options.checksums,
        partitions: image.topics_by_id.values().map(|topic| topic.partitions.len() as u64).sum(),
        ranges,
        dead_bytes: dead.bytes,
        dead_since_ms: dead.since_ms,
        accounts: listing.accounts(),
        findings,
        open_disk_wals,
        damaged_objects: assessment.objects.len() as u64,
        lost_offsets: 0,
        lost: Vec::new(),
        accepted_gaps: image.damage.accepted.iter().map(|gap| gap.describe(&image)).collect(),
        repaired: Vec::new(),
        destinations: image.backups.kept.keys().cloned().collect(),
        unsearched: Vec::new(),
        assessment,
    };
    audit.count_losses(&image);
    Ok(audit)
}

/// The young segments that the metadata lacks, if the sweep would stop at them.
async fn unexplained_segments(segments: &SegmentStore, image: &Image, listing: &Listing) -> Vec<Finding> {
    let mut young = listing.young_segments();
    young.retain(|id| !image.objects.contains_key(id) && !image.tombstoned.contains_key(id));
    let Err(JobError::UnusualOrphans(cause)) = orphans::require_usual(segments, image, &young).await else {
        return Vec::new();
    };
    let what = format!("unreferenced although no broker runs; {cause}");
    young
        .into_iter()
        .map(|id| Finding::of(FindingKind::Orphan, SegmentStore::segment_key(id), what.clone()))
        .collect()
}

/// Whether an object still exists and is still unreferenced.
async fn is_orphan(store: &Arc<dyn ObjectStore>, newer: &Image, name: &str) -> Result<bool, AuditError> {
    let segment = name.strip_prefix("segments/").and_then(|id| id.parse().ok()).map(ObjectId);
    if segment.is_some_and(|id| newer.objects.contains_key(&id) || newer.tombstoned.contains_key(&id)) {
        return Ok(false);
    }
    // It was committed after the first replay.
    if account::wal_of_snapshot(newer, name).is_some() {
        return Ok(false);
    }
    match store.head(&Path::from(name)).await {
        Ok(_) => Ok(true),
        Err(StoreError::NotFound { .. }) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// What a finding is about, to check later whether it is still referenced.
#[derive(Clone, Debug)]
enum Subject {
    Object(ObjectId),
    Snapshot(SnapshotAt),
    SnapshotObject(String),
}

impl Subject {
    fn is_referred_to(&self, image: &Image) -> bool {
        match self {
            Subject::Object(object) => image.objects.get(object).is_some_and(|held| held.live_ranges > 0),
            Subject::Snapshot(at) => image.wals.values().any(|wal| wal.snapshot.as_ref() == Some(at)),
            Subject::SnapshotObject(key) => {
                image.wals.values().flat_map(|wal| &wal.snapshot).any(|at| snapshot_keys(at).contains(key))
            }
        }
    }
}

type Suspect = (Subject, Finding);

/// Contradictions within the metadata.
fn image_findings(image: &Image) -> Vec<Finding> {
    let mut findings = Vec::new();
    for ((topic_id, partition), placement) in image.placements() {
        if !placement.handed.is_empty() && !is_snapshot(&placement.handed) {
            findings.push(Finding {
                topic: image.topic_by_id(topic_id).map(|topic| topic.name.clone()),
                partition: Some(partition),
                ..Finding::of(
                    FindingKind::Snapshot,
                    "metadata",
                    "the producer state from its previous owner is corrupt",
                )
            });
        }
    }
    let mut counts = BTreeMap::<ObjectId, u32>::new();
    for (topic_id, partition, held) in image.partitions_in_order() {
        let topic = image.topic_by_id(topic_id).map(|topic| topic.name.clone());
        for range in held.ranges() {
            *counts.entry(range.object).or_default() += 1;
        }
        for range in misplaced(held.ranges()) {
            let object = SegmentStore::segment_key(range.object);
            findings.push(Finding {
                topic: topic.clone(),
                partition: Some(partition),
                offsets: Some((range.base_offset, range.last_offset)),
                ..Finding::of(FindingKind::Overlap, object, "its offsets overlap those of the previous range")
            });
        }
    }
    for (object, count) in &counts {
        let known = image.objects.get(object).map_or(0, |held| held.live_ranges);
        if known != *count {
            let what = format!("{count} ranges point to it, but the metadata counts {known}");
            findings.push(Finding::of(FindingKind::Count, SegmentStore::segment_key(*object), what));
        }
    }
    let in_use =
        image.objects.iter().filter(|(_, held)| held.live_ranges > 0 && held.contents != Contents::Index);
    for (object, held) in in_use.filter(|(object, _)| !counts.contains_key(object)) {
        let what = format!(
            "no range points to it, but the metadata counts {}: it would never be deleted",
            held.live_ranges
        );
        findings.push(Finding::of(FindingKind::Count, SegmentStore::segment_key(*object), what));
    }
    findings
}

/// Ranges that run backward or overlap the one before.
fn misplaced(ranges: &[SegmentRange]) -> impl Iterator<Item = &SegmentRange> {
    let backward = ranges.iter().filter(|range| range.base_offset > range.last_offset);
    let pairs = ranges.windows(2).filter(|pair| pair[0].last_offset >= pair[1].base_offset);
    backward.chain(pairs.map(|pair| &pair[1]))
}

/// Referenced objects that do not exist. Those that the listing lacks are looked up one by one, as they may
/// be newer than it.
async fn missing(
    store: &Arc<dyn ObjectStore>,
    image: &Image,
    listing: &Listing,
) -> Result<Vec<Suspect>, AuditError> {
    let mut suspects = Vec::new();
    for (object, held) in image.objects.iter().filter(|(_, held)| held.live_ranges > 0) {
        if listing.segment(*object).is_some() {
            continue;
        }
        let key = SegmentStore::segment_key(*object);
        match store.head(&Path::from(key.as_str())).await {
            Ok(_) => {}
            Err(StoreError::NotFound { .. }) => suspects.extend(segments::lost(image, *object, held)),
            Err(error) => return Err(AuditError::store(error)),
        }
    }
    Ok(suspects)
}

async fn snapshots(store: &Arc<dyn ObjectStore>, image: &Image) -> Result<Vec<Suspect>, AuditError> {
    let mut suspects = Vec::new();
    for (node_id, wal) in image.wals.iter() {
        let Some(at) = &wal.snapshot else { continue };
        let finding = |kind, key: &str, what: &str| {
            Finding::of(kind, key, format!("the producer state of broker {node_id} {what}"))
        };
        if let SnapshotAt::Inline(content) = at
            && !is_snapshot(content)
        {
            let corrupt =
                finding(FindingKind::Snapshot, &format!("metadata (broker {node_id})"), "is corrupt");
            suspects.push((Subject::Snapshot(at.clone()), corrupt));
        }
        for key in snapshot_keys(at) {
            let content = async { store.get(&Path::from(key.as_str())).await?.bytes().await };
            let found = match content.await {
                Ok(content) if is_snapshot(&content) => continue,
                Ok(_) => finding(FindingKind::Snapshot, &key, "is corrupt"),
                Err(StoreError::NotFound { .. }) => finding(FindingKind::Missing, &key, "is missing"),
                Err(error) => return Err(AuditError::store(error)),
            };
            suspects.push((Subject::SnapshotObject(key), found));
        }
    }
    Ok(suspects)
}
