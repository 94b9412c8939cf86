//! Merging in the background: small ranges of many objects become large runs of one partition, and live
//! ranges leave the objects that have dead bytes.
//!
//! ```text
//! plan (pure) ─▶ per slice: one read per object, pages verified, one object put ─▶ all committed together
//! ```
//! One merge runs at a time. It holds one slice (`merge_bytes_max`) in memory, and skips the partition that
//! is being compacted. Commits, the end of a compaction pass and the maintenance interval wake it; idle, it sends
//! no requests. After each slice it sleeps for as long as the slice took, which leaves half of the store's
//! capacity to uploads and reads.

mod plan;
pub(super) mod survey;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

pub(crate) use plan::Rules;
use plan::{Job, RangedRead, Slice, census, plan, plan_rewrite};
use survey::Scope;

use super::dead_bytes::due_objects;
use super::replace::{Replaced, Replacement, Written};
use super::rewrite_locks::RewriteLocks;
use crate::jobs;
use crate::metadata::{Image, ObjectId};
use crate::partition::PartitionContext;
use crate::storage::{PageInfo, SegmentError, SegmentStore};

/// The longest rest after a slice.
const REST_MAX: Duration = Duration::from_secs(1);
/// How long commits gather before the next plan.
const GATHER: Duration = Duration::from_millis(500);
/// The rest after the store failed.
const FAILED_REST: Duration = Duration::from_secs(5);
/// The concurrent reads of a slice.
const READS_IN_FLIGHT: usize = 8;

/// Pages of ranges, by topic, partition and object.
type Pages = HashMap<(Uuid, i32, ObjectId), Vec<(PageInfo, Bytes)>>;

/// Merges segments. The merger plans from the metadata image and never accesses a partition.
pub(crate) struct Merger {
    shared: Arc<PartitionContext>,
    rewrite_locks: Arc<RewriteLocks>,
    rules: Rules,
    scope: Scope,
    /// Merges and rewrites take turns, so that a backlog of one kind does not stop the other.
    prefers_rewrite: bool,
    repairs_seen: u64,
}

/// The result of one step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Merged {
    /// Nothing is worth merging.
    Nothing,
    /// The number of new objects in the index.
    Objects(usize),
    /// A source could not be read, or nothing was replaced.
    Failed,
}

impl Merger {
    pub(super) fn new(
        shared: Arc<PartitionContext>,
        rewrite_locks: Arc<RewriteLocks>,
        rules: Rules,
    ) -> Merger {
        let scope = Scope { node_id: shared.config.node_id, ..Scope::default() };
        Merger { shared, rewrite_locks, rules, scope, prefers_rewrite: false, repairs_seen: 0 }
    }

    /// Merges whenever commits have left enough to merge, until the broker stops.
    pub(super) async fn run(mut self, stopping: CancellationToken) {
        let work = async {
            let mut changes = self.shared.metadata.changes();
            let mut locked = self.rewrite_locks.changes();
            loop {
                changes.borrow_and_update();
                drop(locked.borrow_and_update());
                let merged = self.merge_once().await;
                self.shared
                    .report(jobs::Job::Merge, merged != Merged::Failed && self.scope.damaged.is_empty());
                match merged {
                    Merged::Objects(_) => {}
                    Merged::Failed => self.shared.env.sleep(FAILED_REST).await,
                    Merged::Nothing => {
                        let changed = tokio::select! {
                            changed = changes.changed() => changed,
                            // After a compaction pass there may be more to merge.
                            changed = locked.changed() => changed,
                            // Dead bytes become due without any change.
                            () = self.shared.env.sleep(self.shared.config.maintenance_interval) => Ok(()),
                        };
                        if changed.is_err() {
                            return;
                        }
                        self.shared.env.sleep(GATHER).await;
                    }
                }
            }
        };
        tokio::select! {
            () = work => {}
            () = stopping.cancelled() => {}
        }
    }

    /// One job, if one is worth it.
    pub(crate) async fn merge_once(&mut self) -> Merged {
        let image = self.shared.metadata.image();
        let metrics = &self.shared.metrics.maintenance;
        metrics.show_census(census(&image).into_iter().map(|(number, count)| {
            let generation = number.to_string();
            (generation, count.objects, count.ranges)
        }));
        let repairs = self.shared.segments.damage.repairs();
        self.scope
            .damaged
            .retain(|object| repairs == self.repairs_seen && image.objects.contains_key(object));
        self.repairs_seen = repairs;
        self.prefers_rewrite = !self.prefers_rewrite;
        // The guard must not borrow `self`: a failed merge updates `self.scope` while the partitions are
        // locked.
        let locks = self.rewrite_locks.clone();
        let (job, _guard) = loop {
            self.scope.compacting = locks.compacting();
            let Some(job) = self.next_job(&image) else { return Merged::Nothing };
            // `None` if compaction has locked one of the partitions since.
            if let Some(guard) = locks.try_lock_for_merge(job.partitions()) {
                break (job, guard);
            }
        };
        drop(image);
        let started = self.shared.env.elapsed();
        let mut written = Vec::new();
        let mut failed = None;
        for slice in &job.slices {
            let began = self.shared.env.elapsed();
            match self.merge_slice(&job, slice).await {
                Ok(object) => written.push(object),
                Err(error) => {
                    failed = Some(error);
                    break;
                }
            }
            let took = self.shared.env.elapsed() - began;
            self.shared.env.sleep(took.min(REST_MAX)).await;
        }
        // What was written before a failure is complete in itself.
        let replaced = self.shared.report_if_stuck(jobs::Job::Merge, self.shared.commit(written)).await;
        let applied = replaced.iter().filter(|one| matches!(one, Replaced::Applied { .. })).count();
        metrics.merge_seconds.observe((self.shared.env.elapsed() - started).as_secs_f64());
        match failed {
            Some((object, error)) => self.not_merged(object, error),
            // The broker stops, or everything was void: an immediate retry would not help.
            None if applied == 0 => Merged::Failed,
            None => {
                metrics.merge_jobs.with_label_values(&["done"]).inc();
                Merged::Objects(applied)
            }
        }
    }

    fn next_job(&self, image: &Image) -> Option<Job> {
        let merge = || plan(image, &self.rules, &self.scope);
        let rewrite = || plan_rewrite(image, &self.rules, &self.scope, &due_objects(&self.shared, image));
        if self.prefers_rewrite { rewrite().or_else(merge) } else { merge().or_else(rewrite) }
    }

    fn not_merged(&mut self, object: ObjectId, error: SegmentError) -> Merged {
        self.shared.metrics.maintenance.merge_jobs.with_label_values(&["failed"]).inc();
        let image = self.shared.metadata.image();
        let referred = image.objects.get(&object).is_some_and(|held| held.live_ranges > 0);
        match error {
            SegmentError::Store { .. } => {
                tracing::info!(%error, "could not read a segment to merge; retrying");
                return Merged::Failed;
            }
            // Expired or deleted meanwhile: the next plan does not name it.
            SegmentError::Gone { .. } if !referred => {}
            error => {
                tracing::error!(%error, "a segment is corrupt and cannot be merged; fix: list the affected offsets with `towpath broker \
                     audit --checksums`");
                self.scope.damaged.insert(object);
            }
        }
        Merged::Objects(0)
    }

    /// Reads a slice, checks every byte and writes it as one object.
    async fn merge_slice(&self, job: &Job, slice: &Slice) -> Result<Written, (ObjectId, SegmentError)> {
        let mut pages = Pages::new();
        let mut reads =
            stream::iter(slice.reads.clone())
                .map(|read| async move {
                    self.read_pages(slice, &read).await.map_err(|error| (read.object, error))
                })
                .buffered(READS_IN_FLIGHT);
        while let Some(read) = reads.next().await {
            pages.extend(read?);
        }
        let shared = &self.shared;
        shared.metrics.maintenance.merge_read_bytes.inc_by(slice.bytes());
        let mut replacement = Replacement::new(shared, job.generation);
        replacement.made_of(job.sources.last().copied());
        for run in &slice.runs {
            let of_run = run.iter().flat_map(|range| {
                pages.remove(&(range.topic_id, range.partition, range.object)).unwrap_or_default()
            });
            replacement.add_pages(run, of_run);
        }
        // The copy would make the dead bytes look new, and so hide them from the alert.
        if let Some((source, error)) = &replacement.not_erased {
            let object = SegmentStore::segment_key(*source);
            return Err((*source, SegmentError::Damaged { object, reason: error.to_string() }));
        }
        let written = shared.report_if_stuck(jobs::Job::Merge, shared.write(replacement)).await;
        shared.metrics.maintenance.merge_written_bytes.inc_by(written.size_bytes());
        Ok(written)
    }

    async fn read_pages(&self, slice: &Slice, read: &RangedRead) -> Result<Pages, SegmentError> {
        let mut pages = Pages::new();
        let segments = &self.shared.segments;
        let mut ranges: Vec<_> =
            slice.runs.iter().flatten().filter(|range| range.object == read.object).collect();
        ranges.retain(|range| {
            range.position >= read.start && range.position + u64::from(range.length) <= read.end
        });
        let suspect_all =
            |error: &SegmentError| ranges.iter().for_each(|range| segments.suspect(range, error));
        let index = segments.index(read.object).await.inspect_err(suspect_all)?;
        let bytes = segments.read_bytes(read.object, read.start..read.end).await.inspect_err(suspect_all)?;
        for range in ranges {
            let verified = segments.verified(range, &index, read.start, &bytes);
            let verified = verified.inspect_err(|error| segments.suspect(range, error))?;
            pages.insert((range.topic_id, range.partition, range.object), verified);
            // Checksums of 64 MiB take a while: let other tasks run.
            tokio::task::yield_now().await;
        }
        Ok(pages)
    }
}
