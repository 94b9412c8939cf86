//! Background work on the logs of a broker's partitions: upload, retention, merging, compaction, and the
//! deletion of unreferenced objects.
//!
//! Each job is a type that owns the job's state. [`Maintenance`] creates the jobs and starts their tasks. The
//! partitions and their locks belong to `partition`.

mod collect;
mod compact;
pub(crate) mod merge;
pub(crate) mod replace;
mod retention;
mod rewrite_locks;
mod upload;

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

pub(crate) use retention::successor;
pub(crate) use upload::Transfer;

use crate::background::Background;
use crate::partition::{PartitionRegistry, Shared};
use collect::Collector;
use compact::Compactor;
use merge::{Merger, Rules};
use retention::Retention;
use rewrite_locks::RewriteLocks;
use upload::Uploader;

/// Creates each job with its dependencies. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Maintenance {
    shared: Arc<Shared>,
    registry: Arc<PartitionRegistry>,
    /// Keeps merging and compaction from rewriting the same partition.
    rewrite_locks: Arc<RewriteLocks>,
}

impl Maintenance {
    pub fn new(shared: Arc<Shared>, registry: Arc<PartitionRegistry>) -> Maintenance {
        Maintenance { shared, registry, rewrite_locks: Arc::default() }
    }

    /// Runs all jobs in `tasks` until `stopping` is cancelled.
    pub fn start(&self, tasks: &Background, stopping: &CancellationToken) {
        tasks.spawn("the uploader", self.uploader().run(stopping.clone()));
        tasks.spawn("retention", self.clone().retain_and_collect(stopping.clone()));
        tasks.spawn("compaction", self.compactor().run(self.registry.clone(), stopping.clone()));
        tasks.spawn("merging", self.merger(Rules::of(&self.shared.config)).run(stopping.clone()));
    }

    pub fn uploader(&self) -> Uploader {
        Uploader::new(self.shared.clone(), self.registry.clone())
    }

    pub fn retention(&self) -> Retention {
        Retention::new(self.shared.clone(), self.registry.clone())
    }

    pub fn collector(&self) -> Collector {
        Collector::new(self.shared.clone())
    }

    pub fn compactor(&self) -> Compactor {
        Compactor::new(self.shared.clone(), self.rewrite_locks.clone())
    }

    pub fn merger(&self, rules: Rules) -> Merger {
        Merger::new(self.shared.clone(), self.rewrite_locks.clone(), rules)
    }

    /// Runs retention and then the collector once per interval. The two jobs share a task, so that the
    /// objects that retention releases are tombstoned in the same round.
    async fn retain_and_collect(self, stopping: CancellationToken) {
        let (retention, mut collector) = (self.retention(), self.collector());
        let is_controller = || self.shared.metadata.image().is_controller(self.shared.config.node_id);
        if self.shared.config.sweep_at_start && is_controller() {
            tokio::select! {
                () = collector.sweep_when_due() => {}
                () = stopping.cancelled() => return,
            }
        }
        while !self.shared.wal.has_failed() {
            let round = async {
                self.shared.env.sleep(self.shared.config.maintenance_interval).await;
                retention.retain().await;
                if is_controller() {
                    collector.collect().await;
                }
            };
            // Shutdown also cancels a round in progress: while the store is down, each proposal takes half a
            // minute.
            tokio::select! {
                () = round => {}
                () = stopping.cancelled() => return,
            }
        }
    }
}
