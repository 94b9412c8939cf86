//! Writes the compared ranges to the evidence: on request, and when [`EntryNeed`] requires it.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use towpath_linker_base::error::LinkerError;
use towpath_plans::diff::{ENTRIES_APART_MS, EntryNeed, Retention};
use towpath_plans::evidence::{Body, RangeCompared, WorkerIdentity};
use towpath_wire::client::TopicPartition;

use super::run::Diff;
use super::state::Partition;

const RANGES_PER_ENTRY_MAX: usize = 256;
/// Limits the writes of a family in which every round finds differences.
const WRITE_INTERVAL_MIN: Duration = Duration::from_secs(10);
/// The timeout of [`Diff::try_write_evidence`]. It is shorter than the grace period of a family's tasks.
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);

impl Diff {
    /// Writes the ranges that are due, until `stop` is cancelled. Without unwritten ranges it has no timer.
    pub(super) async fn run_evidence_writer(&self, stop: &CancellationToken) {
        let env = &self.link.env;
        let mut written_at = env.elapsed();
        loop {
            let is_waiting = self.partitions.lock().values().any(|it| !it.checkpoint.unwritten.is_empty());
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = self.has_unwritten.notified() => {}
                () = env.sleep(Duration::from_millis(ENTRIES_APART_MS)), if is_waiting => {}
            }
            if !self.highest_urgency().needs_entry((env.elapsed() - written_at).as_millis() as u64) {
                continue;
            }
            written_at = env.elapsed();
            let mut writing = self.writing.lock().await;
            if let Err(error) = self.write_from(EntryNeed::Soon, &mut writing).await {
                self.log_unwritten(&error.one_line());
            }
            drop(writing);
            stop.run_until_cancelled(env.sleep(WRITE_INTERVAL_MIN)).await;
        }
    }

    /// Writes all unwritten ranges.
    ///
    /// # Errors
    /// The store or the cache fails. The next call writes the remaining ranges.
    pub async fn write_evidence(&self) -> Result<(), LinkerError> {
        let mut writing = self.writing.lock().await;
        self.write_ranges(&mut writing).await
    }

    /// Like [`Diff::write_evidence`], for a caller that must continue during a store outage.
    pub async fn try_write_evidence(&self) {
        match timeout(WRITE_TIMEOUT, Box::pin(self.write_evidence())).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => self.log_unwritten(&error.one_line()),
            Err(_) => self.log_unwritten("the store does not respond"),
        }
    }

    /// Like [`Diff::write_evidence`], for a caller that holds the lock `writing`, which prevents duplicate
    /// ranges.
    pub(super) async fn write_ranges(&self, writing: &mut ()) -> Result<(), LinkerError> {
        self.write_from(EntryNeed::Later, writing).await
    }

    /// Writes the ranges of the partitions that have at least this urgency.
    async fn write_from(&self, urgency_min: EntryNeed, _writing: &mut ()) -> Result<(), LinkerError> {
        let began_ms = self.link.env.now_ms();
        for ranges in self.begin_write(urgency_min, began_ms).chunks(RANGES_PER_ENTRY_MAX) {
            let body = Body::RangesCompared { ranges: ranges.to_vec(), workers: self.workers_of(ranges) };
            self.link.ledger.record(None, body).await?;
            for range in ranges {
                let id = TopicPartition::new(range.topic.as_str(), range.partition);
                if let Some(partition) = self.partitions.lock().get_mut(&id) {
                    partition.written(range.to, began_ms);
                }
            }
            // A crash before this repeats the ranges. No sum is affected, because only verdicts have accounts.
            self.save()?;
        }
        Ok(())
    }

    fn begin_write(&self, urgency_min: EntryNeed, now_ms: i64) -> Vec<RangeCompared> {
        let mut ranges = Vec::new();
        for (id, partition) in self.partitions.lock().iter_mut() {
            if self.urgency(id, partition, now_ms) >= urgency_min {
                ranges.extend(partition.begin_write());
            }
        }
        ranges
    }

    /// The workers that have compared these partitions from the starts of the ranges on.
    fn workers_of(&self, ranges: &[RangeCompared]) -> Vec<WorkerIdentity> {
        let partitions = self.partitions.lock();
        let mut workers = BTreeSet::new();
        for range in ranges {
            let id = TopicPartition::new(range.topic.as_str(), range.partition);
            let Some(partition) = partitions.get(&id) else { continue };
            for contribution in &partition.checkpoint.workers {
                if contribution.ranges_to.is_some_and(|to| to > range.from) {
                    workers.insert(contribution.worker.clone());
                }
            }
        }
        workers.into_iter().collect()
    }

    fn highest_urgency(&self) -> EntryNeed {
        let now_ms = self.link.env.now_ms();
        let partitions = self.partitions.lock();
        let each = partitions.iter().map(|(id, partition)| self.urgency(id, partition, now_ms));
        each.max().unwrap_or(EntryNeed::Later)
    }

    fn urgency(&self, id: &TopicPartition, partition: &Partition, now_ms: i64) -> EntryNeed {
        if partition.checkpoint.unwritten.is_empty() {
            return EntryNeed::Later;
        }
        let log_start = match self.link.mirror.partition(id) {
            Some(mirrored) if mirrored.replicator.halted().is_none() => {
                let positions = mirrored.replicator.positions_as_source();
                positions.source_log_start.max(positions.target_log_start)
            }
            // The topic may be deleted, and then no restart loads its ranges from the cache.
            _ => i64::MAX,
        };
        let retention = Retention { log_start, time_ms: partition.settings.retention_ms };
        partition.checkpoint.unwritten.urgency(retention, now_ms)
    }

    fn log_unwritten(&self, error: &str) {
        let family = self.link.family();
        tracing::info!(family, error, "cannot write the compared ranges to the evidence; retrying");
    }
}
