//! The background upload: writes segments to the store, then trims the WAL up to there.
//!
//! ```text
//! cut (each partition under its lock: batches, state) ─▶ all of it durable in the WAL ─▶ put objects
//! ─▶ one proposal: SegmentCommitted for each, and the state ─▶ batches become cache ─▶ trim WAL
//! ```
//! State that is too large for the entry (`snapshot_inline_bytes_max`) is put before the commit, and the
//! objects that only the previous snapshot needed are deleted a grace period later.
//!
//! A crash at any point leaves either the old boundary with its WAL, or the new one with its snapshot.

mod objects;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use towpath_env::retry::RetryPolicy;
use towpath_wire::batch::Batch;

pub(crate) use objects::Run;

use crate::jobs::Job;
use crate::metadata::entry::{
    Entry, Handoff, HandoffsAbsorbed, PartitionsTransferred, Rejection, WalSealed, WalTrim,
};
use crate::metadata::{ObjectId, PartitionId, Placement, ProposeError, SnapshotAt};
use crate::partition::snapshot::{Encoded, SnapshotBuilder, SnapshotName};
use crate::partition::{Partition, PartitionContext, PartitionRegistry, snapshot_keys};
use crate::safeguard::Safeguard;
use crate::storage::FencedBy;

/// How long an upload under way may still take when the broker stops; the store may be down.
const UPLOAD_ENDS_WITHIN: Duration = Duration::from_secs(5);

/// In a cluster, an upload is due once the WAL has this many slots, because a takeover must read them all.
const CLUSTER_SLOTS_MAX: u64 = 1_024;

/// Frozen partitions that change their owner with an upload. The upload's WAL boundary is past all of their
/// records, so the rest of the WAL only has partitions that this broker owns.
#[derive(Default)]
pub(crate) struct Transfer {
    pub owners: BTreeMap<PartitionId, i32>,
    pub reason: String,
}

/// Moves the batches of all partitions from the WAL to segments in the object store.
pub(crate) struct Uploader {
    shared: Arc<PartitionContext>,
    registry: Arc<PartitionRegistry>,
}

/// One upload: a consistent cut of all partitions.
struct Cut {
    runs: Vec<Run>,
    snapshot: Encoded,
    /// The received partitions that `snapshot` includes for the first time.
    absorbed: Vec<(PartitionId, u64)>,
    /// The partitions that leave. `snapshot` omits them: a stale state must not be found if they return.
    handoffs: Vec<Handoff>,
    /// WAL records below this are included.
    trim_to: u64,
    /// WAL records below this must be durable before the commit.
    durable_to: u64,
    parts: Vec<Part>,
}

/// One partition's share.
struct Part {
    partition: Arc<Partition>,
    end: i64,
    applied_below: u64,
    bytes: usize,
}

impl Uploader {
    pub(super) fn new(shared: Arc<PartitionContext>, registry: Arc<PartitionRegistry>) -> Uploader {
        Uploader { shared, registry }
    }

    /// Uploads when enough bytes wait or the oldest has waited long enough; otherwise sleeps until it is
    /// notified. When the broker stops, an upload under way may finish: if it were cut off after its commit,
    /// the same batches would be uploaded again, and refused.
    pub(super) async fn run(self, stopping: CancellationToken) {
        let work = async {
            if self.shared.config.upload_at_start && self.upload_due_in().is_some() {
                self.upload_once().await;
            }
            while !stopping.is_cancelled() && !self.shared.wal.has_failed() {
                let due = self.upload_due_in();
                if due == Some(Duration::ZERO) {
                    self.upload_once().await;
                    continue;
                }
                // No partition waits for the records of a deleted topic, but an idle WAL must not keep them.
                let has_leftovers = due.is_none() && self.has_untrimmed_records();
                let wait = due.unwrap_or(self.shared.config.segment_age_max);
                tokio::select! {
                    biased;
                    () = stopping.cancelled() => {}
                    () = self.shared.upload.notified() => {}
                    () = self.shared.env.sleep(wait), if due.is_some() || has_leftovers => {
                        if has_leftovers {
                            self.upload_rest().await;
                        }
                    }
                }
            }
        };
        let stopped = async {
            stopping.cancelled().await;
            self.shared.env.sleep(UPLOAD_ENDS_WITHIN).await;
        };
        tokio::select! {
            () = work => {}
            () = stopped => {}
        }
    }

    fn upload_due_in(&self) -> Option<Duration> {
        if self.shared.unuploaded_bytes() >= self.shared.config.segment_bytes
            || self.shared.snapshots.is_lost.load(Ordering::Relaxed)
        {
            return Some(Duration::ZERO);
        }
        let all = self.registry.all();
        let oldest_ms = all.iter().filter_map(|partition| partition.state.lock().waiting_since_ms).min()?;
        if self.has_too_many_slots() {
            return Some(Duration::ZERO);
        }
        let due = Duration::from_millis(oldest_ms) + self.shared.config.segment_age_max;
        Some(due.saturating_sub(self.shared.env.elapsed()))
    }

    pub(crate) fn has_too_many_slots(&self) -> bool {
        let shared = &self.shared;
        let slots = || {
            let first = shared.metadata.image().wal(shared.config.node_id)?.position?;
            shared.wal.position(u64::MAX)?.slot.checked_sub(first.slot)
        };
        shared.is_clustered && slots().is_some_and(|slots| slots >= CLUSTER_SLOTS_MAX)
    }

    /// Uploads everything that waits now, and retries until it is committed.
    pub(crate) async fn upload_once(&self) {
        self.upload(&self.shared.uploading.lock().await, &Transfer::default()).await;
    }

    /// Returns once the commit has taken effect, or never can. The image then shows who owns the partitions
    /// of `transfer`.
    pub(crate) async fn upload(&self, _uploading: &tokio::sync::MutexGuard<'_, ()>, transfer: &Transfer) {
        let began = self.shared.env.elapsed();
        // Read before the cut, which then has every record that the WAL will ever acknowledge.
        let seals = self.shared.wal.is_detached();
        let cut = self.cut(transfer);
        if !cut.handoffs.is_empty() {
            self.shared.wal.flush();
        }
        let mut durable = self.shared.wal.durable();
        let is_durable = tokio::select! {
            biased;
            reached = durable.wait_for(|below| *below >= cut.durable_to) => reached.is_ok(),
            _ = self.shared.wal.failed() => false,
        };
        // The WAL has ended, so the broker exits.
        if !is_durable && !seals {
            return;
        }
        self.shared.report_if_stuck(Job::Upload, self.put_and_commit(cut, transfer, seals, began)).await;
    }

    async fn put_and_commit(&self, cut: Cut, transfer: &Transfer, seals: bool, began: Duration) {
        let objects = self.shared.put_runs(cut.runs).await;
        let object = objects.first();
        let node_id = self.shared.config.node_id;
        let name = SnapshotName { node_id, trim_to: cut.trim_to, segment: object };
        let snapshot = self.shared.store_own_snapshot(name, cut.snapshot).await;
        let needed = snapshot_keys(&snapshot);
        let before = self.shared.metadata.image().wal(node_id).and_then(|wal| wal.snapshot.clone());
        let trim = WalTrim {
            node_id,
            epoch: self.shared.epoch,
            trimmed_to: cut.trim_to,
            position: self.shared.wal.position(cut.trim_to),
            snapshot: Some(snapshot),
        };
        let mut entries = objects.into_entries(trim);
        if !cut.absorbed.is_empty() && Safeguard::HandoffAbsorbed.is_on() {
            entries.push(Entry::HandoffsAbsorbed(HandoffsAbsorbed { partitions: cut.absorbed }));
        }
        if !cut.handoffs.is_empty() {
            entries.push(Entry::PartitionsTransferred(PartitionsTransferred {
                from: self.shared.incarnation(),
                handoffs: cut.handoffs,
                reason: transfer.reason.clone(),
                time_ms: self.shared.env.now_ms(),
            }));
        }
        if seals {
            // In the same proposal, because the boundary may be past the WAL's last slot.
            entries.push(WalSealed { node_id, epoch: self.shared.epoch, end: cut.trim_to }.into());
        }
        if !self.commit(object, entries).await {
            return;
        }
        let bytes = cut.parts.iter().map(|part| part.bytes).sum();
        self.shared.uploaded(bytes, self.shared.env.elapsed() - began);
        for part in cut.parts {
            part.uploaded();
        }
        self.shared.wal.trim(cut.trim_to);
        let mut unneeded = before.as_ref().map(snapshot_keys).unwrap_or_default();
        unneeded.retain(|key| !needed.contains(key));
        self.shared.snapshots.is_lost.store(false, Ordering::Relaxed);
        self.shared.retire_snapshots(unneeded).await;
        self.shared.metadata.jobs().succeeded(Job::Upload);
    }

    /// Cuts all partitions at once. The returned future puts the records, and yields entries that only a
    /// backup's copy of the metadata applies. The caller has locked `uploading` for the cut.
    pub(crate) fn cut_for_backup(&self) -> impl Future<Output = Vec<Entry>> {
        let cut = self.cut(&Transfer::default());
        async move {
            let mut entries = self.shared.put_runs(cut.runs).await.into_entries(WalTrim {
                node_id: self.shared.config.node_id,
                epoch: self.shared.epoch,
                trimmed_to: cut.trim_to,
                position: None,
                snapshot: Some(SnapshotAt::Inline(cut.snapshot.bytes)),
            });
            entries.push(Entry::HandoffsAbsorbed(HandoffsAbsorbed { partitions: cut.absorbed }));
            entries
        }
    }

    /// Uploads whatever the WAL holds beyond its boundary.
    pub(crate) async fn upload_rest(&self) {
        if self.has_untrimmed_records() {
            self.upload_once().await;
        }
    }

    /// Uploads the records of a detached WAL from memory, until the WAL is sealed or another broker has taken
    /// over.
    pub(crate) async fn seal_detached(&self) {
        let (shared, node_id) = (&self.shared, self.shared.config.node_id);
        let is_open = || {
            let image = shared.metadata.image();
            image.broker_epoch(node_id) == shared.epoch
                && image.wal(node_id).is_some_and(|wal| wal.sealed_by.is_none())
        };
        while shared.wal.is_detached() && is_open() {
            self.upload_once().await;
        }
    }

    /// Records in the metadata that the closed WAL holds nothing beyond its boundary, if that is so.
    pub(crate) async fn record_sealed(&self) {
        let end = self.shared.wal.next_sequence();
        if self.trimmed_to() != Some(end) {
            return;
        }
        let entry = WalSealed { node_id: self.shared.config.node_id, epoch: self.shared.epoch, end };
        if let Err(error) = self.shared.metadata.propose(Entry::WalSealed(entry)).await {
            tracing::warn!(%error, "could not record that the WAL is empty; the next start must use the same kind of WAL");
        }
    }

    fn has_untrimmed_records(&self) -> bool {
        self.trimmed_to() != Some(self.shared.wal.next_sequence())
    }

    fn trimmed_to(&self) -> Option<u64> {
        self.shared.metadata.image().wal(self.shared.config.node_id).map(|wal| wal.trimmed_to)
    }

    /// Collects what is not uploaded from every partition, with its state at exactly that point.
    fn cut(&self, transfer: &Transfer) -> Cut {
        let image = self.shared.metadata.image();
        let _no_transaction_writes = self.shared.cut.write();
        // Read first: a record below this was applied by its partition before that partition is locked below.
        let trim_to = self.shared.wal.next_sequence();
        let mut runs = Vec::new();
        let mut snapshot = SnapshotBuilder::new(self.shared.wal.id());
        let (mut parts, mut aborted) = (Vec::new(), 0);
        let (mut absorbed, mut handoffs) = (Vec::new(), Vec::new());
        for partition in self.registry.all().iter() {
            let mut state = partition.state.lock();
            if state.deleted {
                continue;
            }
            let name = &partition.name;
            // A commit whose outcome was unknown may have taken effect.
            if let Some(end) = image.segments(name.topic_id, name.index).and_then(|held| held.end()) {
                self.shared.no_longer_waiting(state.committed_to(end));
            }
            let log = &state.log;
            let (id, tenure) = (partition.id(), partition.tenure);
            if let Some(&to) = transfer.owners.get(&id)
                && let Some(handed) = log.handed_if_it_fits(id)
            {
                handoffs.push(Handoff {
                    partition: id,
                    tenure,
                    to,
                    state: handed,
                    link: partition.handed_link(),
                });
            } else {
                snapshot.add(name.topic_id, name.index, log);
                // The partition may have arrived after `image` was read.
                let is_absorbed =
                    |placement: &Placement| placement.tenure == tenure && placement.handed.is_empty();
                if self.shared.is_clustered && !image.placement(id).is_some_and(is_absorbed) {
                    absorbed.push((id, tenure));
                }
            }
            aborted += log.transactions.aborted().len();
            if state.waiting_since_ms.is_none() {
                continue;
            }
            let waiting = || state.tail.from(state.uploaded_end);
            let bytes = waiting().map(Batch::size_bytes).sum();
            // What DeleteRecords or the source deleted meanwhile needs no upload.
            let kept = waiting().filter(|batch| batch.next_offset() > log.log_start);
            runs.push(Run { partition: id, batches: kept.cloned().collect() });
            let (end, applied_below) = (log.log_end, log.applied_below);
            drop(state);
            parts.push(Part { partition: partition.clone(), end, applied_below, bytes });
        }
        self.shared.metrics.aborted_transactions.set(aborted as i64);
        Cut {
            runs,
            snapshot: snapshot.finish(),
            absorbed,
            handoffs,
            trim_to,
            durable_to: self.shared.wal.next_sequence(),
            parts,
        }
    }

    /// Proposes until the outcome is known; false when the broker stops or the entry is refused.
    async fn commit(&self, object: ObjectId, entries: Vec<Entry>) -> bool {
        let mut delays = RetryPolicy::FOREVER.delays(&self.shared.env);
        // A batch may get a late copy of the entries. That copy must not transfer a partition that was thawed
        // meanwhile. Nor must it replace the snapshot of a later upload, which only its overlapping ranges
        // prevent.
        let may_be_batched = entries.iter().all(|entry| match entry {
            Entry::SegmentCommitted(segment) => !segment.ranges.is_empty(),
            other => matches!(other, Entry::HandoffsAbsorbed(_)),
        });
        loop {
            let proposed = if may_be_batched {
                self.shared.metadata.propose_commit(object, entries.clone()).await
            } else {
                self.shared.metadata.propose_all(entries.clone()).await
            };
            match proposed {
                Ok(_) => return true,
                // An attempt whose outcome was unknown has taken effect.
                Err(ProposeError::Rejected(Rejection::ObjectExists(found))) if found == object => {
                    return true;
                }
                Err(ProposeError::Closed) => return false,
                // The upload took longer than the grace period, so the orphan sweep may have tombstoned its
                // object.
                Err(ProposeError::Rejected(
                    rejection @ (Rejection::ObjectTombstoned(_) | Rejection::ObjectLate { .. }),
                )) => {
                    tracing::info!(%rejection, "segment commit rejected; uploading it again");
                    self.shared.metadata.jobs().failed(Job::Upload);
                    return false;
                }
                // Nothing that this broker acknowledges from now on would ever be uploaded.
                Err(ProposeError::Rejected(Rejection::Fenced { node_id, held, address, .. })) => {
                    self.shared.wal.fenced(FencedBy { node_id, epoch: held, address });
                    return false;
                }
                Err(ProposeError::Rejected(Rejection::BrokerState(to))) => {
                    tracing::info!(to, "cancelled a transfer, because the receiving broker is no longer up");
                    return false;
                }
                Err(error @ ProposeError::Rejected(_)) => {
                    tracing::error!(%error, %object, "segment commit rejected; uploading it again");
                    self.shared.metadata.jobs().failed(Job::Upload);
                    self.shared.env.sleep(RetryPolicy::FOREVER.delay_max).await;
                    return false;
                }
                Err(error) => {
                    tracing::warn!(%error, "could not commit a segment; retrying");
                    delays.wait().await;
                }
            }
        }
    }
}

impl Part {
    /// The store has these batches: those in memory are only a cache from now on.
    fn uploaded(self) {
        let Part { partition, end, applied_below, bytes } = self;
        let mut state = partition.state.lock();
        if state.deleted {
            return; // Its bytes were subtracted when it was dropped.
        }
        state.uploaded_end = end;
        // Changes that came meanwhile wait from now on.
        let waits = state.log.applied_below > applied_below;
        state.waiting_since_ms = waits.then(|| partition.shared.env.elapsed().as_millis() as u64);
        let below = state.log.log_start.min(end);
        let dropped = state.tail.drop_before(below);
        drop(state);
        let shared = partition.shared.clone();
        shared.no_longer_waiting(bytes);
        shared.keep_in_memory(&partition, end, bytes.saturating_sub(dropped));
    }
}
