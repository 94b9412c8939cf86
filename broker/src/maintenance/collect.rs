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

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;

use super::JobError;
use crate::jobs::Job;
use crate::metadata::entry::{Entry, ObjectDeleted, ObjectTombstoned};
use crate::metadata::{ObjectId, ProposeError};
use crate::partition::PartitionContext;
use crate::storage::SegmentStore;

/// Objects tombstoned or deleted with one request: S3 deletes at most this many at once.
pub(super) const BULK_MAX: usize = 1_000;

/// Deletes unreferenced objects from the object store. Its state is in memory, so a broker restart restarts
/// every grace period.
pub(crate) struct Collector {
    shared: Arc<PartitionContext>,
    tombstoned_since: HashMap<ObjectId, Duration>,
}

impl Collector {
    pub(super) fn new(shared: Arc<PartitionContext>) -> Collector {
        Collector { shared, tombstoned_since: HashMap::new() }
    }

    /// Tombstones and deletes what is due.
    pub(crate) async fn collect(&mut self) {
        let image = self.shared.metadata.image();
        let unreferenced = image.objects.iter().filter(|(_, held)| held.live_ranges == 0);
        let unreferenced = unreferenced.map(|(object, _)| *object).collect();
        let tombstoned = tombstone(&self.shared, unreferenced, image.version).await;
        let deleted = self.delete_tombstoned().await;
        self.shared.finish_round(Job::Collection, tombstoned.and(deleted));
    }

    async fn delete_tombstoned(&mut self) -> Result<(), JobError> {
        let now = self.shared.env.elapsed();
        let image = self.shared.metadata.image();
        let metrics = &self.shared.metrics.maintenance;
        let since = &mut self.tombstoned_since;
        since.retain(|object, _| image.tombstoned.contains_key(object));
        for object in image.tombstoned.keys() {
            since.entry(*object).or_insert(now);
        }
        metrics.objects_tombstoned.set(since.len() as i64);
        let grace = self.shared.config.delete_grace;
        let due = since.iter().filter(|(_, since)| now - **since >= grace).map(|(object, _)| *object);
        let mut due: Vec<ObjectId> = due.collect();
        due.retain(|object| !image.backups.pins(image.tombstoned[object]));
        due.sort_unstable();
        let due = super::damage::unneeded_by_repair(&self.shared.segments, &image, due).await;
        let mut result = Ok(());
        for chunk in due.chunks(BULK_MAX) {
            let keys: Vec<String> = chunk.iter().map(|object| SegmentStore::segment_key(*object)).collect();
            let gone = self.shared.segments.delete_all(keys).await;
            metrics.objects_deleted.with_label_values(&["segment"]).inc_by(gone.len() as u64);
            if gone.len() < chunk.len() {
                result = Err(JobError::NotDeleted);
            }
            let gone = chunk.iter().filter(|object| gone.contains(&SegmentStore::segment_key(**object)));
            let entries: Vec<Entry> = gone.map(|object| ObjectDeleted { object: *object }.into()).collect();
            result = result.and(propose_each(&self.shared, entries).await);
        }
        result
    }
}

/// Tombstones objects that were unreferenced in version `checked_at` of the image.
pub(super) async fn tombstone(
    shared: &PartitionContext,
    mut objects: Vec<ObjectId>,
    checked_at: u64,
) -> Result<(), JobError> {
    objects.sort_unstable();
    for chunk in objects.chunks(BULK_MAX) {
        let entries = chunk.iter().map(|object| ObjectTombstoned { object: *object, checked_at }.into());
        propose_each(shared, entries.collect()).await?;
    }
    Ok(())
}

/// Proposes all entries together; if one of them is rejected, each by itself.
async fn propose_each(shared: &PartitionContext, entries: Vec<Entry>) -> Result<(), JobError> {
    let results = match shared.metadata.propose_all(entries.clone()).await {
        Err(ProposeError::Rejected(_)) => {
            join_all(entries.into_iter().map(|entry| shared.metadata.propose(entry))).await
        }
        result => vec![result],
    };
    Ok(results.into_iter().try_for_each(|result| result.map(drop))?)
}
