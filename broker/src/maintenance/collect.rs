//! Deletes unreferenced objects: tombstoned first, deleted a grace period later, then removed from the
//! metadata.
//!
//! ```text
//! unreferenced ─▶ tombstoned (it can't be committed any more) ─ grace period ─▶ deleted ─▶ removed from the metadata
//! ```
//! A reader with an older image still finds the object during the grace period; later it sees that the object
//! is gone and reads again with a new image. The removal also raises [`crate::metadata::Image::born_floor`],
//! which voids a commit that was in progress the whole time: a put that arrives late leaves an orphan, and
//! the next sweep finds it.
//!
//! The sweep lists the store, rarely, for what a crash left between a put and its commit, between a commit
//! and the deletion of the previous snapshot, or during a start-up probe.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt;

use crate::metadata::entry::{Entry, ObjectDeleted, ObjectTombstoned};
use crate::metadata::{Image, ObjectId, ProposeError, SnapshotAt};
use crate::partition::Shared;
use crate::partition::snapshot::segment_of_snapshot;
use crate::storage::SegmentStore;
use crate::zones::staging;

/// Objects tombstoned or deleted with one request: S3 deletes at most this many at once.
const BULK_MAX: usize = 1_000;
/// Orphans of a kind handled per sweep; the next one finds the rest.
const ORPHANS_MAX: usize = 10_000;

/// Deletes unreferenced objects from the object store. Its state is in memory, so a broker restart restarts
/// every grace period.
pub(crate) struct Collector {
    shared: Arc<Shared>,
    tombstoned_since: HashMap<ObjectId, Duration>,
    /// Completed sweeps, and when the last one began.
    sweeps: u64,
    swept_at: Duration,
}

impl Collector {
    pub(super) fn new(shared: Arc<Shared>) -> Collector {
        Collector { shared, tombstoned_since: HashMap::new(), sweeps: 0, swept_at: Duration::ZERO }
    }

    /// Tombstones and deletes what is due; sweeps when the interval has passed.
    pub(crate) async fn collect(&mut self) {
        self.sweep_when_due().await;
        self.tombstone_unreferenced().await;
        self.delete_tombstoned().await;
    }

    /// Sweeps at a start; a grace period later, when what a crash left just before the start is old enough;
    /// then once per interval. A sweep that fails is repeated in the next round.
    pub(crate) async fn sweep_when_due(&mut self) {
        let now = self.shared.env.elapsed();
        let (interval, grace) = (self.shared.config.orphan_sweep_interval, self.shared.config.delete_grace);
        let wait = match self.sweeps {
            0 => Duration::ZERO,
            1 => grace.min(interval),
            _ => interval,
        };
        if now - self.swept_at < wait {
            return;
        }
        let result = match self.sweep().await {
            Ok(()) => {
                (self.sweeps, self.swept_at) = (self.sweeps + 1, now);
                "done"
            }
            Err(error) => {
                tracing::info!(%error, "orphan sweep failed; the next round repeats it");
                "failed"
            }
        };
        self.shared.metrics.maintenance.sweeps.with_label_values(&[result]).inc();
    }

    /// Tombstones segments that were put longer than the grace period ago and never committed. Such snapshots
    /// and probes are deleted at once.
    pub(crate) async fn sweep(&self) -> object_store::Result<()> {
        let shared = &self.shared;
        // The image is read after the listing, so it has every commit up to then. An object committed later
        // is not tombstoned: the metadata refuses that.
        let undecided = |object: &ObjectId| !is_decided(&shared.metadata.image(), *object);
        let of_segment = |key: &str| key.rsplit_once('/')?.1.parse().ok().map(ObjectId);
        let mut orphans = self.older_than_grace("segments", |key| of_segment(&key).filter(undecided)).await?;
        // A snapshot's commit is that of the segment it was taken with; a name without a segment is not that
        // of a snapshot.
        let unreferenced = |key: String| {
            let segment = segment_of_snapshot(&key)?;
            (!refers_to_snapshot(&shared.metadata.image(), &key)).then_some((key, segment))
        };
        let snapshots = self.older_than_grace("snapshots", unreferenced).await?;
        orphans.extend(snapshots.iter().map(|(_, segment)| *segment).filter(undecided));
        if !orphans.is_empty() {
            tracing::info!(
                count = orphans.len(),
                "tombstoning orphans; they are deleted after the grace period"
            );
        }
        shared.metrics.maintenance.orphans.inc_by(orphans.len() as u64);
        self.tombstone(orphans).await;
        // Where tombstoning failed, the commit may still succeed and must find its snapshot: the next sweep
        // decides. An unreferenced snapshot is never read: a broker that starts uses the newest image.
        let image = shared.metadata.image();
        let decided = |(key, segment): &(String, ObjectId)| {
            is_decided(&image, *segment) && !refers_to_snapshot(&image, key)
        };
        let unneeded = snapshots.into_iter().filter(decided).map(|(key, _)| key).collect();
        self.delete(unneeded, "snapshot").await;
        let probes = self.older_than_grace("probe", Some).await?;
        self.delete(probes, "probe").await;
        if image.cluster.is_some() {
            self.delete(self.older_than_grace(staging::FOLDER, Some).await?, "staging").await;
        }
        Ok(())
    }

    /// The objects of a folder that are older than the grace period and that `of` selects; at most
    /// [`ORPHANS_MAX`].
    async fn older_than_grace<T>(
        &self,
        folder: &str,
        of: impl Fn(String) -> Option<T>,
    ) -> object_store::Result<Vec<T>> {
        let oldest_ms = self.shared.env.now_ms() - self.shared.config.delete_grace.as_millis() as i64;
        let mut listed = self.shared.segments.list(folder);
        let mut found = Vec::new();
        while let Some(object) = listed.try_next().await? {
            if object.last_modified.timestamp_millis() <= oldest_ms && found.len() < ORPHANS_MAX {
                found.extend(of(object.location.to_string()));
            }
        }
        Ok(found)
    }

    async fn delete(&self, keys: Vec<String>, kind: &str) {
        for chunk in keys.chunks(BULK_MAX) {
            let gone = self.shared.segments.delete_all(chunk.to_vec()).await;
            self.shared
                .metrics
                .maintenance
                .objects_deleted
                .with_label_values(&[kind])
                .inc_by(gone.len() as u64);
        }
    }

    async fn tombstone_unreferenced(&self) {
        let image = self.shared.metadata.image();
        let unreferenced = image.objects.iter().filter(|(_, held)| held.live_ranges == 0);
        self.tombstone(unreferenced.map(|(object, _)| *object).collect()).await;
    }

    async fn tombstone(&self, mut objects: Vec<ObjectId>) {
        objects.sort_unstable();
        for chunk in objects.chunks(BULK_MAX) {
            let entries = chunk.iter().map(|object| ObjectTombstoned { object: *object }.into());
            self.propose_each(entries.collect(), "could not tombstone an object; a later round repeats it")
                .await;
        }
    }

    /// Proposes all entries together; if one of them is refused, each by itself.
    async fn propose_each(&self, entries: Vec<Entry>, failed: &str) {
        let metadata = &self.shared.metadata;
        match metadata.propose_all(entries.clone()).await {
            Ok(_) => {}
            Err(ProposeError::Rejected(_)) => {
                let alone = entries.into_iter().map(|entry| metadata.propose(entry));
                for result in futures::future::join_all(alone).await {
                    if let Err(error) = result {
                        tracing::info!(%error, "{failed}");
                    }
                }
            }
            Err(error) => tracing::info!(%error, "{failed}"),
        }
    }

    async fn delete_tombstoned(&mut self) {
        let now = self.shared.env.elapsed();
        let image = self.shared.metadata.image();
        let since = &mut self.tombstoned_since;
        since.retain(|object, _| image.tombstoned.contains_key(object));
        for object in image.tombstoned.keys() {
            since.entry(*object).or_insert(now);
        }
        self.shared.metrics.maintenance.objects_tombstoned.set(since.len() as i64);
        let grace = self.shared.config.delete_grace;
        let due = since.iter().filter(|(_, since)| now - **since >= grace).map(|(object, _)| *object);
        let mut due: Vec<ObjectId> = due.collect();
        due.sort_unstable();
        for chunk in due.chunks(BULK_MAX) {
            let keys: Vec<String> = chunk.iter().map(|object| SegmentStore::segment_key(*object)).collect();
            let gone = self.shared.segments.delete_all(keys).await;
            self.shared
                .metrics
                .maintenance
                .objects_deleted
                .with_label_values(&["segment"])
                .inc_by(gone.len() as u64);
            let gone = chunk.iter().filter(|object| gone.contains(&SegmentStore::segment_key(**object)));
            let entries: Vec<Entry> = gone.map(|object| ObjectDeleted { object: *object }.into()).collect();
            self.propose_each(
                entries,
                "could not remove a deleted object from the metadata; the next round repeats it",
            )
            .await;
        }
    }
}

/// Whether the object is committed, or can't be any more.
fn is_decided(image: &Image, object: ObjectId) -> bool {
    image.objects.contains_key(&object) || image.tombstoned.contains_key(&object)
}

fn refers_to_snapshot(image: &Image, key: &str) -> bool {
    image.wals.values().any(|wal| wal.snapshot.as_ref().and_then(SnapshotAt::key) == Some(key))
}
