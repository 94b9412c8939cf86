//! What all partitions of a broker share: WAL, store, budgets, metrics.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;
use towpath_env::Env;

use super::directions::Advances;
use super::snapshot::{Base, SnapshotUpkeep};
use super::{Partition, Refusal};
use crate::metadata::{Incarnation, Metadata};
use crate::storage::{SegmentStore, StorageConfig, StorageMetrics, Stores, Wal};

/// For this long after an append, reads from files leave the disk to writers. A producer that writes less
/// often may have to wait for a consumer's reads.
const APPENDED_LATELY: Duration = Duration::from_secs(1);

/// How many objects of one upload or snapshot are transferred at a time.
pub(crate) const PARALLEL_REQUESTS_MAX: usize = 4;

/// Shared by all partitions of one broker.
pub(crate) struct PartitionContext {
    pub config: StorageConfig,
    pub env: Env,
    pub metadata: Metadata,
    /// The epoch of this broker's registration.
    pub epoch: i64,
    pub is_clustered: bool,
    /// Held from the cut of an upload until its outcome is known.
    pub uploading: tokio::sync::Mutex<()>,
    pub(super) snapshot_base: Mutex<Option<Base>>,
    pub snapshots: SnapshotUpkeep,
    pub wal: Wal,
    /// The URL of the separate store that has the WAL. After a crash, it may differ from the configured one.
    pub wal_store: Option<String>,
    pub stores: Arc<Stores>,
    /// The brokers whose WAL this broker has not found.
    pub unreadable_wals: Mutex<Vec<i32>>,
    pub segments: Arc<SegmentStore>,
    pub metrics: StorageMetrics,
    /// Wakes the uploader.
    pub upload: Notify,
    /// Shared by each write of a transaction, and exclusive while an upload is cut. So the store never has a
    /// part of a transaction's end, even if the WAL is lost.
    pub cut: RwLock<()>,
    pub advances: Advances,
    unuploaded_bytes: AtomicUsize,
    /// Time of the last append, in milliseconds of [`Env::elapsed`].
    appended_at_ms: AtomicU64,
    /// Bytes per second of the last upload of a full segment; before the first one, half of
    /// `unuploaded_bytes_max`.
    upload_pace: AtomicUsize,
    tail_cache: Mutex<TailCache>,
}

/// Uploaded batches that stay in memory for fetches near the end, oldest upload first.
#[derive(Default)]
struct TailCache {
    held: std::collections::VecDeque<(std::sync::Weak<Partition>, i64, usize)>,
    bytes: usize,
}

impl PartitionContext {
    pub fn new(
        config: StorageConfig,
        stores: Arc<Stores>,
        metadata: Metadata,
        epoch: i64,
        wal: Wal,
        segments: SegmentStore,
        metrics: StorageMetrics,
    ) -> PartitionContext {
        let upload_pace = AtomicUsize::new(config.unuploaded_bytes_max / 2);
        PartitionContext {
            is_clustered: metadata.image().cluster.is_some(),
            uploading: tokio::sync::Mutex::new(()),
            wal_store: metadata.image().wal_store(config.node_id).map(str::to_owned),
            unreadable_wals: Mutex::default(),
            snapshot_base: Mutex::default(),
            snapshots: SnapshotUpkeep::default(),
            config,
            env: stores.env.clone(),
            stores,
            metadata,
            epoch,
            wal,
            segments: Arc::new(segments),
            metrics,
            upload: Notify::new(),
            cut: RwLock::new(()),
            advances: Advances::default(),
            unuploaded_bytes: AtomicUsize::new(0),
            appended_at_ms: AtomicU64::new(0),
            upload_pace,
            tail_cache: Mutex::default(),
        }
    }

    pub fn incarnation(&self) -> Incarnation {
        Incarnation { node_id: self.config.node_id, epoch: self.epoch }
    }

    /// Whether `bytes` more may be appended now. Checked before offsets are assigned: concurrent appends may
    /// exceed the bounds by their own size.
    pub fn admit(&self, bytes: usize) -> Result<(), Refusal> {
        self.wal.accepting()?;
        let throttled = |what, waiting: usize, limit: usize| {
            self.metrics.throttled.with_label_values(&[what]).inc();
            Err(Refusal::Throttled { what, waiting_bytes: waiting as u64, limit_bytes: limit as u64 })
        };
        let queued = self.wal.queued_bytes();
        // An append larger than the bound itself is admitted alone, or it never could be.
        if queued > 0 && queued + bytes > self.config.wal_queue_bytes_max {
            return throttled("the WAL", queued, self.config.wal_queue_bytes_max);
        }
        let waiting = self.unuploaded_bytes.load(Ordering::Relaxed);
        if waiting > 0 && waiting + bytes > self.config.unuploaded_bytes_max {
            self.upload.notify_one();
            return throttled("the object store", waiting, self.config.unuploaded_bytes_max);
        }
        Ok(())
    }

    /// Bytes appended and not yet uploaded.
    pub fn unuploaded_bytes(&self) -> usize {
        self.unuploaded_bytes.load(Ordering::Relaxed)
    }

    /// Counts an append of `bytes`.
    pub fn appended(&self, bytes: usize) {
        let waiting = self.unuploaded_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        self.set_waiting(waiting);
        self.segments.write_pace.appended(bytes as u64);
        self.metrics.appended_bytes.inc_by(bytes as u64);
        self.appended_at_ms.store(self.env.elapsed().as_millis() as u64, Ordering::Relaxed);
        // The first append after an upload also wakes the uploader, which then waits until it is old enough.
        if waiting == bytes || waiting >= self.config.segment_bytes {
            self.upload.notify_one();
        }
    }

    /// Whether producers are writing to this broker, and wait for its disk.
    pub fn appended_lately(&self) -> bool {
        let newest = Duration::from_millis(self.appended_at_ms.load(Ordering::Relaxed));
        self.env.elapsed().saturating_sub(newest) < APPENDED_LATELY
    }

    /// `bytes` no longer wait for an upload: they were uploaded, or deleted with their topic.
    pub fn no_longer_waiting(&self, bytes: usize) {
        let waiting = self.unuploaded_bytes.fetch_sub(bytes, Ordering::Relaxed) - bytes;
        self.set_waiting(waiting);
    }

    fn set_waiting(&self, bytes: usize) {
        self.metrics.unuploaded_bytes.set(bytes as i64);
        // Paced uploads keep less than two segments waiting. Producers are throttled above half of the limit.
        let StorageConfig { segment_bytes, unuploaded_bytes_max, .. } = self.config;
        self.segments
            .write_pace
            .set_backlog(bytes > segment_bytes.saturating_mul(2).min(unuploaded_bytes_max / 3));
    }

    /// Records how long an upload of `bytes` took.
    pub fn uploaded(&self, bytes: usize, took: Duration) {
        // A small upload says nothing about the time of the next large one.
        if bytes >= self.config.segment_bytes {
            let pace = (bytes as f64 / took.as_secs_f64().max(0.001)) as usize;
            // Without a backlog, the upload was paced, and the store may be much faster.
            if self.config.paces_uploads() && !self.segments.write_pace.has_backlog() {
                self.upload_pace.fetch_max(pace, Ordering::Relaxed);
            } else {
                self.upload_pace.store(pace, Ordering::Relaxed);
            }
        }
    }

    /// Bytes per second that the store accepts, at least one.
    pub fn upload_pace(&self) -> f64 {
        self.upload_pace.load(Ordering::Relaxed).max(1) as f64
    }

    /// Batches of `partition` below `end` were uploaded and may stay in memory while the budget allows; makes
    /// room by dropping what was uploaded first. No partition may be locked by the caller.
    pub fn keep_in_memory(&self, partition: &Arc<Partition>, end: i64, bytes: usize) {
        let mut cache = self.tail_cache.lock();
        cache.bytes += bytes;
        cache.held.push_back((Arc::downgrade(partition), end, bytes));
        let mut drop = Vec::new();
        while cache.bytes > self.config.tail_cache_bytes_max {
            let Some((partition, end, bytes)) = cache.held.pop_front() else { break };
            cache.bytes -= bytes;
            drop.extend(partition.upgrade().map(|partition| (partition, end)));
        }
        self.metrics.tail_cache_bytes.set(cache.bytes as i64);
        std::mem::drop(cache);
        for (partition, end) in drop {
            partition.drop_tail_before(end);
        }
    }
}
