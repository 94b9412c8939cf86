//! Keeps the metadata small: seals settled ranges into index pages, and unseals the ranges that have expired
//! or must move.
//!
//! Neither step changes what a partition contains, and each entry is void if its spans have changed. So the
//! job needs no lock, and a broker that has lost a partition can only waste work.

mod seal;
mod unseal;
mod upgrade;

use std::sync::Arc;

use super::JobError;
use super::dead_bytes::{Inspector, update_metrics};
use super::merge::Rules;
use super::merge::survey::Scope;
use super::rewrite_locks::RewriteLocks;
use crate::metadata::Format;
use crate::partition::PartitionContext;
use unseal::Unsealer;
use upgrade::Upgrade;

pub(crate) struct Indexer {
    shared: Arc<PartitionContext>,
    rewrite_locks: Arc<RewriteLocks>,
    rules: Rules,
    upgrade: Upgrade,
    inspector: Inspector,
    unsealer: Unsealer,
}

impl Indexer {
    pub(super) fn new(
        shared: Arc<PartitionContext>,
        rewrite_locks: Arc<RewriteLocks>,
        rules: Rules,
    ) -> Indexer {
        Indexer {
            upgrade: Upgrade::default(),
            inspector: Inspector::new(shared.clone()),
            unsealer: Unsealer::new(shared.clone()),
            shared,
            rewrite_locks,
            rules,
        }
    }

    /// Runs every step, so that one damaged object stops nothing else, and returns the first error.
    pub(crate) async fn round(&mut self) -> Result<(), JobError> {
        let shared = &self.shared;
        let node_id = shared.config.node_id;
        let mut results = vec![self.upgrade.raise_format(shared).await];
        if shared.metadata.image().format >= Format::V2 {
            results.push(self.unsealer.unseal_expired().await);
            if shared.metadata.image().is_controller(node_id) {
                results.push(self.unsealer.unseal_dropped().await);
                results.push(self.inspector.measure_unknown().await);
                results.push(self.inspector.record_dead_bytes().await);
            }
            results.push(self.unsealer.unseal_due().await);
            // A compaction pass unseals each run before it replaces that run.
            let compacting = self.rewrite_locks.compacting();
            let damaged = shared.segments.damage.all().iter().map(|gap| gap.object).collect();
            let scope = Scope { node_id, compacting, damaged };
            results.push(seal::seal_settled(shared, &self.rules, &scope).await);
        }
        let image = shared.metadata.image();
        update_metrics(shared, &image);
        shared.metrics.maintenance.index_pages.set(image.index_pages().len() as i64);
        results.into_iter().collect()
    }
}
