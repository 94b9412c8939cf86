//! Deletes obsolete slots after a grace period: until then a successor that starts may be reading them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::slot::HEADER_BYTES;
use super::slots::Slots;
use crate::jobs::Job;
use crate::metadata::WalPosition;
use crate::storage::wal::StoreFailure;

/// Fences are smaller than this; larger slots hold records.
const FENCE_BYTES_MAX: u64 = 1024;
/// How long after a failed listing or deletion it is retried.
const RETRY: Duration = Duration::from_secs(60);

/// Slots to delete, as epoch and slot.
type Obsolete = Vec<(i64, u64)>;

/// Tells the collector the first position that the WAL still needs.
pub(super) type Trimmed = watch::Sender<WalPosition>;

/// The part of each epoch that recovery has read: from its first valid slot to its fence.
#[derive(Clone, Debug, Default)]
pub(super) struct Chain {
    /// By epoch: the first valid slot, and the fence.
    pub read: BTreeMap<i64, (u64, u64)>,
    /// This broker's epoch, and its first slot.
    pub own: (i64, u64),
}

/// The collector of one WAL.
pub(super) struct Collector {
    slots: Arc<Slots>,
    grace: Duration,
    chain: Chain,
    /// Slots before this position are deleted.
    from: WalPosition,
    trimmed: watch::Receiver<WalPosition>,
    /// What may be deleted, and when: an entry for each trim within the grace period.
    due: VecDeque<(Duration, Due)>,
}

/// Slots that are deleted together.
enum Due {
    /// These slots.
    Slots(Obsolete),
    /// Slots before this position.
    Before(WalPosition),
}

impl Collector {
    /// A collector of a WAL that begins at `from`, and the sender that tells it about trims.
    pub fn new(slots: Arc<Slots>, grace: Duration, chain: Chain, from: WalPosition) -> (Collector, Trimmed) {
        let (sender, trimmed) = watch::channel(from);
        (Collector { slots, grace, chain, from, trimmed, due: VecDeque::new() }, sender)
    }

    /// Runs until it is stopped, or the sender is dropped and everything due is deleted.
    pub async fn run(mut self) {
        let obsolete = loop {
            let listed = self.obsolete_at_start().await;
            self.report(&listed);
            match listed {
                Ok(obsolete) => break obsolete,
                Err(_) => self.slots.env.sleep(RETRY).await,
            }
        };
        if !obsolete.is_empty() {
            self.later(self.grace, Due::Slots(obsolete));
        }
        let mut open = true;
        while open || !self.due.is_empty() {
            let now = self.slots.env.elapsed();
            let next = self.due.front().map(|(due, _)| due.saturating_sub(now));
            tokio::select! {
                trimmed = self.trimmed.changed(), if open => match trimmed {
                    Ok(()) => {
                        let before = *self.trimmed.borrow_and_update();
                        self.later(self.grace, Due::Before(before));
                    }
                    Err(_) => open = false,
                },
                () = self.slots.env.sleep(next.unwrap_or_default()), if next.is_some() => self.collect().await,
            }
        }
    }

    /// Deletes what earlier runs have left, without a grace period. Returns whether that has succeeded.
    pub async fn run_once(self) -> bool {
        let Ok(obsolete) = self.obsolete_at_start().await else { return false };
        obsolete.is_empty() || self.slots.delete(&obsolete).await.is_ok()
    }

    fn report<T>(&self, outcome: &Result<T, StoreFailure>) {
        if let Some(jobs) = &self.slots.metrics.jobs {
            jobs.record(Job::WalCollection, outcome);
        }
    }

    fn later(&mut self, wait: Duration, due: Due) {
        self.due.push_back((self.slots.env.elapsed() + wait, due));
    }

    async fn collect(&mut self) {
        let Some((_, due)) = self.due.pop_front() else { return };
        let deleted = match &due {
            Due::Slots(obsolete) => self.slots.delete(obsolete).await,
            Due::Before(position) => self.slots.delete(&self.before(*position)).await,
        };
        self.report(&deleted);
        match (deleted, due) {
            (Ok(()), Due::Slots(_)) => {}
            (Ok(()), Due::Before(position)) => self.from = position,
            (Err(failure), due) => {
                tracing::warn!(error = %failure, "cannot delete slots of the WAL; retrying in a minute");
                self.later(RETRY, due);
            }
        }
    }

    /// The slots from the last deletion up to this position, without fences.
    fn before(&self, to: WalPosition) -> Obsolete {
        let own = (self.chain.own.0, (self.chain.own.1, u64::MAX));
        let epochs = self.chain.read.iter().map(|(epoch, part)| (*epoch, *part)).chain([own]);
        let epochs = epochs.filter(|(epoch, _)| (self.from.epoch..=to.epoch).contains(epoch));
        let slots = epochs.flat_map(|(epoch, (first, fence))| {
            let first = if epoch == self.from.epoch { self.from.slot } else { first };
            let end = if epoch == to.epoch { to.slot } else { fence };
            (first..end).map(move |slot| (epoch, slot))
        });
        slots.collect()
    }

    /// What earlier runs of this broker left: slots before the WAL's first position, and those after a fence.
    /// One listing; only slots that may be fences are read.
    async fn obsolete_at_start(&self) -> Result<Obsolete, StoreFailure> {
        let listed = match self.slots.list(None).await {
            Ok(listed) => listed,
            Err(failure) => {
                tracing::warn!(error = %failure, "cannot list old slots of the WAL; retrying later");
                return Err(failure);
            }
        };
        let mut epochs: BTreeMap<i64, Vec<(u64, u64)>> = BTreeMap::new();
        for (epoch, slot, bytes) in listed {
            epochs.entry(epoch).or_default().push((slot, bytes));
        }
        let mut obsolete = Obsolete::new();
        for (epoch, slots) in epochs.range(..=self.chain.own.0) {
            obsolete.extend(self.void(*epoch, slots).await.into_iter().map(|slot| (*epoch, slot)));
        }
        Ok(obsolete)
    }

    /// The obsolete slots of an epoch.
    async fn void(&self, epoch: i64, slots: &[(u64, u64)]) -> Vec<u64> {
        if epoch == self.chain.own.0 {
            return Vec::new();
        }
        if let Some((first, fence)) = self.chain.read.get(&epoch) {
            let outside = slots.iter().filter(|(slot, _)| slot < first || slot > fence);
            return outside.map(|(slot, _)| *slot).collect();
        }
        // The whole epoch lies before the WAL's first position: only its fence stays. A single slot is the
        // fence.
        let mut void = Vec::new();
        for (slot, bytes) in slots {
            let size = *bytes > HEADER_BYTES as u64 && *bytes <= FENCE_BYTES_MAX;
            if !size || (slots.len() > 1 && !self.may_be_fence(epoch, *slot).await) {
                void.push(*slot);
            }
        }
        void
    }

    /// Also for an abandoned WAL of this broker: its fences still protect.
    async fn may_be_fence(&self, epoch: i64, slot: u64) -> bool {
        self.slots.is_fence(self.slots.id(epoch, slot)).await.unwrap_or(true)
    }
}
