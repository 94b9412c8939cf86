//! Background work on the logs of a broker's partitions: upload, retention, merging, compaction, sealing,
//! and the deletion of unreferenced objects.
//!
//! Each job is a type that owns the job's state. [`Maintenance`] creates the jobs and starts their tasks. The
//! partitions and their locks belong to `partition`.

mod collect;
mod compact;
mod damage;
mod dead_bytes;
pub(crate) mod expiry;
mod index;
pub(crate) mod merge;
pub(crate) mod orphans;
pub(crate) mod replace;
mod retention;
mod rewrite_locks;
mod rounds;
mod sweep;
mod upload;

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

pub(crate) use retention::successor;
pub(crate) use rounds::JobError;
pub(crate) use upload::{Run, Transfer};

use crate::background::Background;
use crate::jobs::Job;
use crate::partition::{PartitionContext, PartitionRegistry};
use collect::Collector;
use compact::Compactor;
use index::Indexer;
use merge::{Merger, Rules};
use retention::Retention;
use rewrite_locks::RewriteLocks;
use rounds::{REQUESTS_IN_FLIGHT, run_all};
use sweep::Sweeper;
use upload::Uploader;

/// Creates each job with its dependencies. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Maintenance {
    shared: Arc<PartitionContext>,
    registry: Arc<PartitionRegistry>,
    /// Keeps merging and compaction from rewriting the same partition.
    rewrite_locks: Arc<RewriteLocks>,
}

impl Maintenance {
    pub fn new(shared: Arc<PartitionContext>, registry: Arc<PartitionRegistry>) -> Maintenance {
        Maintenance { shared, registry, rewrite_locks: Arc::default() }
    }

    /// Runs all jobs in `tasks` until `stopping` is cancelled.
    pub fn start(&self, tasks: &Background, stopping: &CancellationToken) {
        tasks.spawn("the uploader", self.uploader().run(stopping.clone()));
        // Shutdown also cancels a round in progress: while the store is down, each proposal takes half a minute.
        tasks.spawn_until("retention", stopping.clone(), Box::pin(self.clone().retain_and_collect()));
        tasks.spawn_until("the orphan sweep", stopping.clone(), Box::pin(self.clone().sweep()));
        tasks.spawn_until("the index", stopping.clone(), Box::pin(self.clone().maintain_index()));
        tasks.spawn_until("the damage check", stopping.clone(), Box::pin(damage::watch(self.shared.clone())));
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

    pub fn sweeper(&self) -> Sweeper {
        Sweeper::new(self.shared.clone())
    }

    pub fn indexer(&self, rules: Rules) -> Indexer {
        Indexer::new(self.shared.clone(), self.rewrite_locks.clone(), rules)
    }

    pub fn compactor(&self) -> Compactor {
        Compactor::new(self.shared.clone(), self.rewrite_locks.clone())
    }

    pub fn merger(&self, rules: Rules) -> Merger {
        Merger::new(self.shared.clone(), self.rewrite_locks.clone(), rules)
    }

    /// Runs retention and then the collector once per interval. The two jobs share a task, so that the
    /// objects that retention releases are tombstoned in the same round.
    async fn retain_and_collect(self) {
        let (retention, mut collector) = (self.retention(), self.collector());
        while self.next_round().await {
            retention.retain().await;
            if self.is_controller() {
                collector.collect().await;
            }
        }
    }

    /// The sweep has its own task, because the listing of a large store can take an hour.
    async fn sweep(self) {
        let mut sweeper = self.sweeper();
        if self.shared.config.sweep_at_start && self.is_controller() {
            sweeper.sweep_when_due().await;
        }
        while self.next_round().await {
            if self.is_controller() {
                sweeper.sweep_when_due().await;
            }
        }
    }

    async fn maintain_index(self) {
        if self.shared.config.delete_grace > self.shared.config.dead_bytes_age_max / 2 {
            tracing::warn!(
                "deleted records can stay in the store beyond dead_bytes_age_max_ms; fix: set delete_grace_ms to \
                 less than half of that time"
            );
        }
        let mut indexer = self.indexer(Rules::of(&self.shared.config));
        while self.next_round().await {
            let result = indexer.round().await;
            self.shared.finish_round(Job::Index, result);
        }
    }

    /// Waits for one interval; false if the broker has lost its WAL.
    async fn next_round(&self) -> bool {
        self.shared.env.sleep(self.shared.config.maintenance_interval).await;
        !self.shared.wal.has_failed()
    }

    fn is_controller(&self) -> bool {
        self.shared.metadata.image().is_controller(self.shared.config.node_id)
    }
}
