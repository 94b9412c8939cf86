//! The broker's handle on its partitions: lookup, producer throttling and shutdown. `open` creates the
//! handle.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{RwLockReadGuard, RwLockWriteGuard};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::wal_location::WalResources;
use super::{Partition, PartitionContext, PartitionRegistry, Refusal};
use crate::background::Background;
use crate::maintenance::Maintenance;
use crate::metadata::Image;
use crate::storage::{Lease, WalError, WriteGroup};

/// Longest throttle time of a producer (ms), however slow the store.
const THROTTLE_MS_MAX: f64 = 1_000.0;
/// Throttle time midway between where throttling begins and the bound, as a part of the time that the store
/// takes for half of `unuploaded_bytes_max`. An upload frees its bytes all at once: if all producers still
/// slept then, WAL and store would be idle.
const THROTTLE_MIDWAY: f64 = 1.0 / 16.0;

/// How long a stopping broker waits for a separate WAL store.
const CLOSE_WAIT: Duration = Duration::from_secs(1);

/// All partitions of this broker, with their background tasks. Cheap to clone.
#[derive(Clone)]
pub struct Partitions {
    pub(crate) shared: Arc<PartitionContext>,
    pub(crate) registry: Arc<PartitionRegistry>,
    pub(crate) maintenance: Maintenance,
    pub(super) stopping: CancellationToken,
    pub(super) tasks: Background,
    pub(super) wal_resources: WalResources,
}

/// By topic ID, the high watermark of each partition.
pub type HighWatermarks = Vec<(Uuid, Vec<(i32, i64)>)>;

impl Partitions {
    /// The partition, if it exists and this broker owns it.
    pub fn get(&self, topic_id: Uuid, index: i32) -> Option<Arc<Partition>> {
        self.registry.get(topic_id, index)
    }

    /// The partitions of a topic that this broker owns.
    pub fn owned(&self, image: &Image, topic: &str) -> Vec<Arc<Partition>> {
        let Some(topic) = image.topic(topic) else { return Vec::new() };
        topic.owned_by(self.shared.config.node_id).filter_map(|index| self.get(topic.id, index)).collect()
    }

    /// Of the partitions that this broker leads.
    pub fn high_watermarks(&self, topic_ids: &[Uuid]) -> HighWatermarks {
        let image = self.shared.metadata.image();
        let topics = topic_ids.iter().filter_map(|id| image.visible_topic(*id));
        let of_topics = topics.map(|topic| {
            let owned = self.owned(&image, &topic.name);
            let ends =
                owned.iter().map(|partition| (partition.name().index, partition.offsets().high_watermark));
            (topic.id, ends.collect())
        });
        of_topics.collect()
    }

    /// The throttle time of produce responses, so that the store keeps up: zero below half of
    /// `unuploaded_bytes_max`, longer towards the bound, and longer for a slower store.
    pub fn produce_throttle_ms(&self) -> i32 {
        let shared = &self.shared;
        let half = shared.config.unuploaded_bytes_max as f64 / 2.0;
        let filled = (shared.unuploaded_bytes() as f64 / half - 1.0).clamp(0.0, 1.0);
        let drained_ms = 1e3 * half / shared.upload_pace();
        (drained_ms * THROTTLE_MIDWAY * filled / (1.0 - filled)).min(THROTTLE_MS_MAX) as i32
    }

    /// Whether the WAL and the uploads have room for a few small records.
    pub fn admit(&self) -> Result<(), Refusal> {
        self.shared.admit(0)
    }

    /// Whether the WAL accepts records, whatever the backlog.
    pub fn accepting(&self) -> Result<(), WalError> {
        self.shared.wal.accepting()
    }

    /// An upload contains all or none of the records that are appended while the result lives.
    pub fn delay_cut(&self) -> RwLockReadGuard<'_, ()> {
        self.shared.cut.read()
    }

    /// No transaction writes while the result lives.
    pub fn pause_transactions(&self) -> RwLockWriteGuard<'_, ()> {
        self.shared.cut.write()
    }

    /// The records that are appended while the result lives share one write of the WAL.
    pub fn group_writes(&self) -> WriteGroup<'_> {
        self.shared.wal.group_writes()
    }

    /// Bytes appended since the start.
    pub fn appended_bytes(&self) -> u64 {
        self.shared.metrics.appended_bytes.get()
    }

    /// Resolves when the WAL has failed for good: the process must exit (and restart).
    pub async fn failed(&self) -> WalError {
        self.shared.wal.failed().await
    }

    /// Proof that no other broker has taken over. Every answer from this broker's state needs it.
    pub fn lease(&self) -> &Lease {
        self.shared.wal.lease()
    }

    /// The background tasks of the WAL.
    pub(crate) fn wal_tasks(&self) -> &Background {
        self.shared.wal.tasks()
    }

    /// The background tasks of the partitions.
    pub(crate) fn tasks(&self) -> &Background {
        &self.tasks
    }

    /// Makes everything durable and stops the background work; nothing is uploaded.
    #[cfg(test)]
    pub(crate) async fn close(&self) {
        self.stopping.cancel();
        self.tasks.ended().await;
        self.shared.wal.close().await;
    }

    /// As [`Partitions::close`], but uploads everything first and records in the metadata that the WAL holds
    /// nothing more, so that one of the other kind may follow. What the store does not accept within
    /// `patience` stays in the WAL.
    pub async fn seal(&self, patience: Duration) {
        self.stopping.cancel();
        self.tasks.ended().await;
        if self.shared.wal_store.is_some() && (self.shared.wal.is_detached() || !self.shared.wal.has_failed())
        {
            // The seal does not need the WAL store, which may be the reason for this stop.
            let _ = timeout(CLOSE_WAIT, self.shared.wal.close()).await;
            self.shared.wal.detach(&WalError::Closed);
            if timeout(patience, self.maintenance.uploader().seal_detached()).await.is_err() {
                tracing::warn!(
                    "could not upload the rest of the WAL in time; its recovery needs the WAL store"
                );
            }
        } else if self.shared.wal.accepting().is_ok() {
            let uploader = self.maintenance.uploader();
            let sealed = async {
                uploader.upload_rest().await;
                self.shared.wal.close().await;
                uploader.record_sealed().await;
            };
            if timeout(patience, sealed).await.is_err() {
                tracing::warn!("could not upload the rest of the WAL in time; the next start replays it");
            }
        }
        self.shared.wal.close().await;
    }
}
