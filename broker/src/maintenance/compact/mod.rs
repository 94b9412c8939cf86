//! Log compaction: of topics with `cleanup.policy=compact`, every key keeps its last record.
//!
//! Owns the choice of what is compacted when ([`dirty`]), the rules of what stays ([`cleaner`]) and the pass
//! that rewrites segments by them ([`pass`]). Never touches what is not in a committed segment, below the
//! high watermark and below the last stable offset. Offsets, log start and high watermark never change. One
//! task compacts all partitions.
//!
//! How far a partition is compacted is an entry of the metadata
//! ([`crate::metadata::entry::CompactionAdvanced`]), not derived: no trace of a pass is left in a segment in
//! which nothing had to change, and merging mixes segments.

mod cleaner;
mod dirty;
mod key_map;
mod key_scan;
mod pace;
mod pass;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::rewrite_locks::RewriteLocks;
use crate::jobs::Job;
use crate::partition::{Partition, PartitionContext, PartitionRegistry};
use crate::storage::CompactionMetrics;
use dirty::Candidate;
use pass::{Done, Interrupted, Pass};

/// A pass that leaves the boundary would be due again at once.
const UNCLEANABLE_REST: Duration = Duration::from_secs(3_600);

/// A partition with damage, or with a segment that is too large. It is skipped until any of these changes.
#[derive(Clone, Copy)]
struct Uncleanable {
    /// The log starts at or before this offset.
    offset: i64,
    rests_until: Duration,
    repairs: u64,
}

/// Compacts partitions one after the other.
pub(crate) struct Compactor {
    shared: Arc<PartitionContext>,
    rewrite_locks: Arc<RewriteLocks>,
    uncleanable: HashMap<(Uuid, i32), Uncleanable>,
    /// The store or the metadata has failed in this round.
    has_failed: bool,
}

impl Compactor {
    /// A compactor without any known damage.
    pub(super) fn new(shared: Arc<PartitionContext>, rewrite_locks: Arc<RewriteLocks>) -> Compactor {
        Compactor { shared, rewrite_locks, uncleanable: HashMap::new(), has_failed: false }
    }

    /// Compacts what is due once per interval until the broker stops. A pass that is cancelled leaves nothing
    /// half done.
    pub(super) async fn run(mut self, registry: Arc<PartitionRegistry>, stopping: CancellationToken) {
        let work = async {
            loop {
                self.shared.env.sleep(self.shared.config.compact_interval).await;
                while self.round(&registry.all()).await {}
            }
        };
        tokio::select! {
            () = work => {}
            () = stopping.cancelled() => {}
        }
    }

    /// Compacts what is due, the most urgent first; true when a partition has more to do at once.
    pub async fn round(&mut self, partitions: &[Arc<Partition>]) -> bool {
        let mut more = false;
        for candidate in self.due(partitions).await {
            more |= self.compact(&candidate).await;
        }
        let has_failed = std::mem::take(&mut self.has_failed);
        self.shared.report(Job::Compaction, !has_failed && self.uncleanable.is_empty());
        more
    }

    async fn due(&mut self, partitions: &[Arc<Partition>]) -> Vec<Candidate> {
        let mut due = Vec::new();
        let mut dirty_ratio_max: f64 = 0.0;
        let mut uncleanable = HashMap::new();
        for partition in partitions {
            let id = (partition.name.topic_id, partition.name.index);
            if let Some(known) = self.uncleanable.get(&id)
                && partition.offsets().log_start <= known.offset
                && self.shared.env.elapsed() < known.rests_until
                && self.shared.segments.damage.repairs() == known.repairs
            {
                uncleanable.insert(id, *known);
                continue;
            }
            match dirty::candidate(partition, self.shared.config.compact_dirty_bytes_min).await {
                Ok(None) => {}
                Ok(Some(candidate)) => {
                    dirty_ratio_max = dirty_ratio_max.max(candidate.dirty_ratio());
                    due.extend(Some(candidate).filter(|candidate| candidate.is_due));
                }
                Err(error) => {
                    self.has_failed = true;
                    tracing::info!(partition = %partition.name, %error, "could not determine what to compact; the next round tries again");
                }
            }
        }
        self.uncleanable = uncleanable;
        self.shared.metrics.compaction.dirty_ratio_max.set(dirty_ratio_max);
        self.shared.metrics.compaction.uncleanable.set(self.uncleanable.len() as i64);
        due.sort_by(|a, b| {
            let by_ratio = b.dirty_ratio().total_cmp(&a.dirty_ratio());
            b.is_overdue.cmp(&a.is_overdue).then(by_ratio)
        });
        due
    }

    /// One pass; true when the partition has more to do at once.
    async fn compact(&mut self, candidate: &Candidate) -> bool {
        if self.shared.is_superseded().await {
            return false;
        }
        let partition = &candidate.partition;
        let began = self.shared.env.elapsed();
        let result = {
            // Merging skips this partition meanwhile: it would replace what the pass is reading.
            let id = (partition.name.topic_id, partition.name.index);
            let _guard = self.rewrite_locks.lock_for_compaction(id).await;
            async { Pass::new(candidate).await?.run().await }.await
        };
        let took = self.shared.env.elapsed() - began;
        count(&self.shared.metrics.compaction, &result, took);
        match result {
            Ok(done) => {
                let (counts, seconds) = (done.counts, took.as_secs_f64());
                tracing::info!(
                    partition = %partition.name,
                    compacted_to = done.compacted_to,
                    ?counts,
                    seconds,
                    "compacted"
                );
                return done.is_full;
            }
            Err(reason @ (Interrupted::Changed | Interrupted::Failed(_))) => {
                self.has_failed |= reason != Interrupted::Changed;
                tracing::info!(partition = %partition.name, %reason, "compaction pass interrupted; it restarts later");
            }
            Err(Interrupted::Damaged { offset, reason }) => {
                self.skip_damaged(partition, offset, reason);
            }
            Err(reason @ Interrupted::TooLarge { offset, .. }) => {
                tracing::warn!(
                    partition = %partition.name,
                    %reason,
                    "a segment is too large for compaction: this partition is not compacted until its log start \
                     offset passes that segment; fix: raise compact_range_bytes_max and restart the broker"
                );
                self.skip(partition, offset);
            }
        }
        false
    }

    fn skip_damaged(&mut self, partition: &Partition, offset: i64, reason: String) {
        tracing::warn!(
            partition = %partition.name,
            offset,
            reason,
            "compaction found missing or corrupt data; fix: run `towpath broker audit --checksums`"
        );
        self.skip(partition, offset);
    }

    fn skip(&mut self, partition: &Partition, offset: i64) {
        let rests_until = self.shared.env.elapsed() + UNCLEANABLE_REST;
        let repairs = self.shared.segments.damage.repairs();
        self.uncleanable.insert(partition.id(), Uncleanable { offset, rests_until, repairs });
        self.shared.metrics.compaction.uncleanable.set(self.uncleanable.len() as i64);
    }
}

fn count(metrics: &CompactionMetrics, result: &Result<Done, Interrupted>, took: Duration) {
    metrics.seconds.observe(took.as_secs_f64());
    metrics.map_bytes.set(0);
    metrics.buffered_bytes.set(0);
    let name = match result {
        Ok(_) => "done",
        Err(Interrupted::Changed) => "changed",
        Err(Interrupted::Failed(_)) => "failed",
        Err(Interrupted::Damaged { .. }) => "damaged",
        Err(Interrupted::TooLarge { .. }) => "too_large",
    };
    metrics.passes.with_label_values(&[name]).inc();
    let Ok(Done { counts, .. }) = result else { return };
    let records = |name, count| metrics.records.with_label_values(&[name]).inc_by(count);
    records("kept", counts.records_kept);
    records("removed", counts.records_read - counts.records_kept);
    records("without_key", counts.records_without_key);
    metrics.bytes.with_label_values(&["read"]).inc_by(counts.bytes_read);
    metrics.bytes.with_label_values(&["kept"]).inc_by(counts.bytes_kept);
}
