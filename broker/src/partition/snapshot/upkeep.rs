//! Deletes replaced snapshots after the grace period, and notices when the current one is lost.
//!
//! A copy of the store may have older metadata than objects, and then needs a replaced snapshot.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::stored::{read_joined, snapshot_keys};
use crate::partition::PartitionContext;
use crate::storage::SegmentError;

const CHECK_INTERVAL: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(crate) struct SnapshotUpkeep {
    /// When each unreferenced object may be deleted. After a restart, the sweep finds these objects again.
    retired: Mutex<BTreeMap<String, Duration>>,
    /// The committed snapshot is missing or corrupt, so an upload is due.
    pub is_lost: AtomicBool,
}

impl PartitionContext {
    /// Begins the grace period of these objects, and deletes those whose period has ended. Returns false if a
    /// deletion has failed, which the next call repeats.
    pub async fn retire_snapshots(&self, keys: Vec<String>) -> bool {
        let now = self.env.elapsed();
        let due: Vec<String> = {
            let mut retired = self.snapshots.retired.lock();
            for key in keys {
                retired.entry(key).or_insert(now + self.config.delete_grace);
            }
            retired.iter().filter(|(_, due_at)| **due_at <= now).map(|(key, _)| key.clone()).collect()
        };
        let due_count = due.len();
        let deleted = self.segments.delete_all(due).await;
        self.snapshots.retired.lock().retain(|key, _| !deleted.contains(key));
        self.metrics
            .maintenance
            .objects_deleted
            .with_label_values(&["snapshot"])
            .inc_by(deleted.len() as u64);
        deleted.len() == due_count
    }

    /// Deltas refer to a base that the broker would otherwise read only at its next start.
    pub async fn maintain_snapshots(self: Arc<Self>) {
        loop {
            self.env.sleep(CHECK_INTERVAL.min(self.config.orphan_sweep_interval)).await;
            self.retire_snapshots(Vec::new()).await;
            let read = read_joined(&self.committed_snapshot_keys(), &self.segments).await;
            if let Err(SegmentError::Gone { object } | SegmentError::Damaged { object, .. }) = read {
                let _uploading = self.uploading.lock().await;
                if self.committed_snapshot_keys().contains(&object) {
                    tracing::warn!(
                        object,
                        "the stored producer state is missing or corrupt; storing it again"
                    );
                    *self.snapshot_base.lock() = None;
                    self.snapshots.is_lost.store(true, Ordering::Relaxed);
                    self.upload.notify_one();
                }
            }
        }
    }

    fn committed_snapshot_keys(&self) -> Vec<String> {
        let image = self.metadata.image();
        image.wal(self.config.node_id).iter().flat_map(|wal| &wal.snapshot).flat_map(snapshot_keys).collect()
    }
}
