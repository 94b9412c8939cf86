//! Locks between merging and compaction, so that they never rewrite the same partition at once.
//!
//! Compaction has priority, as it reads for minutes what merging would replace in seconds: it locks its
//! partition, which no merge takes from then on, and waits for the merge in progress. Without the locks
//! nothing would be lost (a replacement whose ranges have changed is skipped), but work would be wasted.

use std::collections::HashSet;

use tokio::sync::watch;
use uuid::Uuid;

/// A topic's id and a partition's index.
pub(crate) type PartitionId = (Uuid, i32);

/// The partitions that are being rewritten.
#[derive(Default)]
pub(crate) struct RewriteLocks {
    locked: watch::Sender<Locked>,
}

/// What is locked.
#[derive(Default)]
pub(crate) struct Locked {
    /// The partition of the compaction pass that runs, or waits for a merge.
    compacting: Option<PartitionId>,
    /// The partitions of the merge that runs.
    merging: HashSet<PartitionId>,
}

/// Unlocks when it is dropped.
pub(crate) struct RewriteGuard<'a> {
    locks: &'a RewriteLocks,
    unlock: fn(&mut Locked),
}

impl Drop for RewriteGuard<'_> {
    fn drop(&mut self) {
        self.locks.locked.send_modify(self.unlock);
    }
}

impl RewriteLocks {
    /// Locks a partition for compaction: no merge takes it from now on. Waits for the merge under way, if
    /// that has it. One pass at a time.
    pub(crate) async fn lock_for_compaction(&self, partition: PartitionId) -> RewriteGuard<'_> {
        self.locked.send_modify(|locked| locked.compacting = Some(partition));
        let guard = RewriteGuard { locks: self, unlock: |locked| locked.compacting = None };
        // Never an error: the sender is `self`.
        let _ = self.locked.subscribe().wait_for(|locked| !locked.merging.contains(&partition)).await;
        guard
    }

    /// The partition that compaction has locked.
    pub(crate) fn compacting(&self) -> Option<PartitionId> {
        self.locked.borrow().compacting
    }

    /// Locks these partitions for a merge; `None` when one of them is being compacted. One merge at a time.
    pub(crate) fn try_lock_for_merge(&self, partitions: HashSet<PartitionId>) -> Option<RewriteGuard<'_>> {
        let lock = |locked: &mut Locked| {
            let free = locked.compacting.is_none_or(|partition| !partitions.contains(&partition));
            if free {
                locked.merging = partitions;
            }
            free
        };
        let unlock = |locked: &mut Locked| locked.merging.clear();
        self.locked.send_if_modified(lock).then(|| RewriteGuard { locks: self, unlock })
    }

    /// Changes whenever a partition is locked or unlocked.
    pub(crate) fn changes(&self) -> watch::Receiver<Locked> {
        self.locked.subscribe()
    }
}
