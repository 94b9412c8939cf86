//! The orphan sweep lists the store, rarely, for what a crash left between a put and its commit, between a
//! commit and the deletion of the previous snapshot, or during a start-up probe.
//!
//! The metadata does not list sealed objects, so they look like orphans. An object is tombstoned only after
//! every index page of one image has been read without finding it. That is rarely necessary: a sweep skips
//! the objects that the previous one has checked, and finds the newer ones in the newest pages.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};

use super::collect::{BULK_MAX, tombstone};
use super::{JobError, REQUESTS_IN_FLIGHT};
use crate::jobs::Job;
use crate::metadata::{Image, ObjectId};
use crate::partition::{PartitionContext, segment_of_snapshot, snapshot_keys};
use crate::zones::staging;

/// Snapshots and other small objects deleted per sweep; the next one finds the rest.
const ORPHANS_MAX: usize = 10_000;
/// The segments that are checked at a time, which take about 150 MB of memory.
const CANDIDATES_MAX: usize = 7_000_000;
/// Other brokers keep sealing while the pages are read. Each attempt reads only the new pages.
const ATTEMPTS_MAX: usize = 8;
/// Sweeps overlap by this much, because a store may date an object from the start of its upload.
const OVERLAP_MS: i64 = 3_600_000;
/// A failed sweep is repeated only after this many times its duration, because it may have read a lot.
const RETRY_FACTOR: u32 = 10;
/// Only a second failure is reported, because records may just have been waiting for their upload.
const STOPPED_RETRY: Duration = Duration::from_secs(310);

pub(crate) struct Sweeper {
    shared: Arc<PartitionContext>,
    sweeps: u64,
    due_at: Duration,
    /// No segment that was written before this time is an orphan (UTC ms).
    checked_before_ms: i64,
}

impl Sweeper {
    pub(super) fn new(shared: Arc<PartitionContext>) -> Sweeper {
        Sweeper { shared, sweeps: 0, due_at: Duration::ZERO, checked_before_ms: i64::MIN }
    }

    /// Sweeps at a start; a grace period later, when what a crash left just before the start is old enough;
    /// then once per interval.
    pub(crate) async fn sweep_when_due(&mut self) {
        let began = self.shared.env.elapsed();
        if began < self.due_at {
            return;
        }
        let result = self.sweep().await;
        let config = &self.shared.config;
        let mut wait = config.orphan_sweep_interval;
        if let Err(error) = &result {
            let mut delay = Duration::from_secs((self.shared.env.elapsed() - began).as_secs()) * RETRY_FACTOR;
            if matches!(error, JobError::UnusualOrphans(_)) {
                delay = delay.max(STOPPED_RETRY);
            }
            wait = wait.min(delay);
        } else {
            self.sweeps += 1;
            if self.sweeps == 1 {
                wait = wait.min(config.delete_grace);
            }
        }
        self.due_at = began + wait;
        let label = if result.is_ok() { "done" } else { "failed" };
        self.shared.metrics.maintenance.sweeps.with_label_values(&[label]).inc();
        self.shared.finish_round(Job::Sweep, result);
    }

    /// Tombstones segments that were put longer than the grace period ago and never committed. Such probes
    /// are deleted at once.
    pub(crate) async fn sweep(&mut self) -> Result<(), JobError> {
        let oldest_ms = self.shared.env.now_ms() - self.shared.config.delete_grace.as_millis() as i64;
        let mut results = vec![self.sweep_temporary("probe", oldest_ms).await];
        if self.shared.metadata.image().cluster.is_some() {
            results.push(self.sweep_temporary(staging::FOLDER, oldest_ms).await);
        }
        let segments = self.sweep_segments(oldest_ms).await;
        // Newer metadata would also need its snapshots.
        if let Err(JobError::UnusualOrphans(_)) = segments {
            return segments;
        }
        results.push(segments);
        results.push(self.sweep_snapshots(oldest_ms).await);
        results.into_iter().collect()
    }

    async fn sweep_temporary(&self, folder: &str, oldest_ms: i64) -> Result<(), JobError> {
        self.delete(self.list_until(folder, oldest_ms).await?, folder).await
    }

    async fn sweep_segments(&mut self, oldest_ms: i64) -> Result<(), JobError> {
        let mut listed = self.shared.segments.list("segments");
        let mut candidates = HashSet::new();
        let mut newest_ms = i64::MIN;
        while let Some(found) = listed.try_next().await? {
            let written_ms = found.last_modified.timestamp_millis();
            newest_ms = newest_ms.max(written_ms);
            if (self.checked_before_ms..=oldest_ms).contains(&written_ms)
                && let Some(object) =
                    found.location.filename().and_then(|name| name.parse().ok()).map(ObjectId)
                && !is_decided(&self.shared.metadata.image(), object)
            {
                candidates.insert(object);
            }
            if candidates.len() == CANDIDATES_MAX {
                self.decide(std::mem::take(&mut candidates)).await?;
            }
        }
        self.decide(candidates).await?;
        // The broker's clock may be ahead of the store's.
        self.checked_before_ms = oldest_ms.min(newest_ms).saturating_sub(OVERLAP_MS);
        Ok(())
    }

    /// A snapshot's commit is that of the segment that it was taken with. While that commit can still succeed,
    /// it must find its snapshot. An old snapshot may have been replaced just now, so its grace period begins here.
    async fn sweep_snapshots(&self, oldest_ms: i64) -> Result<(), JobError> {
        let is_unreferenced = |key: &String| {
            let image = self.shared.metadata.image();
            !image.wals.values().flat_map(|wal| &wal.snapshot).any(|at| snapshot_keys(at).contains(key))
        };
        let mut keys = self.list_until("snapshots", oldest_ms).await?;
        keys.retain(|key| segment_of_snapshot(key).is_some() && is_unreferenced(key));
        let segments = keys.iter().filter_map(|key| segment_of_snapshot(key)).collect();
        self.decide(segments).await?;
        keys.retain(is_unreferenced);
        if self.shared.retire_snapshots(keys).await { Ok(()) } else { Err(JobError::NotDeleted) }
    }

    /// Tombstones the orphans among these objects. Afterwards each object is committed, or never will be.
    async fn decide(&self, mut candidates: HashSet<ObjectId>) -> Result<(), JobError> {
        let mut searched = HashSet::new();
        let mut result = Ok(());
        for _ in 0..ATTEMPTS_MAX {
            result = self.try_decide(&mut candidates, &mut searched).await;
            if !result.as_ref().is_err_and(JobError::may_be_outdated) {
                break;
            }
        }
        result
    }

    /// `searched` has the object and base offset of each page that refers to none of the candidates. A
    /// pointer only narrows, so that remains true in later images.
    async fn try_decide(
        &self,
        candidates: &mut HashSet<ObjectId>,
        searched: &mut HashSet<(ObjectId, i64)>,
    ) -> Result<(), JobError> {
        let image = self.shared.metadata.image();
        candidates.retain(|object| !is_decided(&image, *object));
        let mut pages = image.index_pages();
        pages.retain(|page| !searched.contains(&(page.object.id, page.base_offset)));
        pages.sort_by_cached_key(|page| Reverse(image.objects.get(&page.object.id).map(|row| row.layer)));
        let mut reads = stream::iter(pages)
            .map(|page| async move { (page, self.shared.segments.index_page_uncached(&page).await) })
            .buffered(REQUESTS_IN_FLIGHT);
        let mut result = Ok(());
        let mut unreadable = Vec::new();
        while !candidates.is_empty()
            && let Some((page, ranges)) = reads.next().await
        {
            // A page that has just been replaced is missing too, and the next attempt reads its successor.
            if let Err(error) = &ranges
                && self.shared.segments.damage.confirmed().iter().any(|gap| gap.object == page.object.id)
            {
                result = Err(error.clone().into());
                unreadable.push(page.partition);
                continue;
            }
            for sealed in ranges?.iter() {
                candidates.remove(&sealed.range.object);
            }
            searched.insert((page.object.id, page.base_offset));
        }
        let candidates = super::damage::unrelated(&self.shared.segments, candidates, &unreadable).await;
        if !candidates.is_empty() {
            super::orphans::require_usual(&self.shared.segments, &image, &candidates).await?;
            tombstone(&self.shared, candidates.clone(), image.version).await?;
            tracing::info!(
                count = candidates.len(),
                "tombstoned orphans; they are deleted after the grace period"
            );
            self.shared.metrics.maintenance.orphans.inc_by(candidates.len() as u64);
        }
        result
    }

    /// The keys of at most [`ORPHANS_MAX`] objects that were written until `oldest_ms`.
    async fn list_until(&self, folder: &str, oldest_ms: i64) -> object_store::Result<Vec<String>> {
        let mut listed = self.shared.segments.list(folder);
        let mut keys = Vec::new();
        while let Some(object) = listed.try_next().await? {
            if object.last_modified.timestamp_millis() <= oldest_ms && keys.len() < ORPHANS_MAX {
                keys.push(object.location.to_string());
            }
        }
        Ok(keys)
    }

    async fn delete(&self, keys: Vec<String>, kind: &str) -> Result<(), JobError> {
        for chunk in keys.chunks(BULK_MAX) {
            let gone = self.shared.segments.delete_all(chunk.to_vec()).await;
            self.shared
                .metrics
                .maintenance
                .objects_deleted
                .with_label_values(&[kind])
                .inc_by(gone.len() as u64);
            if gone.len() < chunk.len() {
                return Err(JobError::NotDeleted);
            }
        }
        Ok(())
    }
}

/// Whether the metadata itself shows that the object is committed, or can't be any more.
fn is_decided(image: &Image, object: ObjectId) -> bool {
    image.objects.contains_key(&object) || image.tombstoned.contains_key(&object)
}
