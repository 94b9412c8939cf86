//! Proves that no other broker has taken over, and decides which proofs count.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use towpath_env::retry::RetryPolicy;

use super::slot::Content;
use super::slots::{ReadError, SILENT, Slots};
use super::{ObjectWalSettings, ReadNewest, Registration};
use crate::metadata::WalPosition;
use crate::storage::wal::lease::Lease;
use crate::storage::wal::queue::WalQueue;
use crate::storage::wal::{FencedBy, StoreFailure};

/// The proofs of one broker.
pub(super) struct Guard {
    slots: Arc<Slots>,
    shared: Arc<WalQueue>,
    own: Registration,
    newest: ReadNewest,
    lease: Lease,
    lease_length: Duration,
    /// For this long after a proof began, no slot that it saw can have been deleted.
    trust: Duration,
    /// When the last proof that counts began.
    proved_at: Mutex<Duration>,
    /// The first slot not known to be ours.
    unconfirmed: AtomicU64,
}

impl Guard {
    pub fn new(
        slots: Arc<Slots>,
        shared: Arc<WalQueue>,
        settings: &ObjectWalSettings,
        lease: Lease,
        first_slot: u64,
    ) -> Guard {
        Guard {
            slots,
            shared,
            own: settings.own.clone(),
            newest: settings.newest.clone(),
            lease,
            lease_length: settings.bounds.lease,
            trust: settings.bounds.delete_grace / 2,
            proved_at: Mutex::new(Duration::ZERO),
            unconfirmed: AtomicU64::new(first_slot),
        }
    }

    /// This broker's epoch and lease.
    pub fn position(&self) -> WalPosition {
        let lease_ms = self.lease_length.as_millis() as u64;
        WalPosition { epoch: self.own.epoch, slot: self.unconfirmed.load(Ordering::Acquire), lease_ms }
    }

    /// Between `began` and `ended` the next slot did not exist yet, which proves that no other broker had
    /// fenced it. If the last proof is too old, a successor may have deleted the slot again: then the
    /// metadata must confirm.
    pub async fn not_fenced(&self, began: Duration, ended: Duration) -> Result<(), FencedBy> {
        let counts = ended <= *self.proved_at.lock() + self.trust;
        if !counts {
            return self.still_newest().await;
        }
        self.proved(began);
        Ok(())
    }

    /// Checks in the metadata that this registration is the newest; retries until it answers.
    pub async fn still_newest(&self) -> Result<(), FencedBy> {
        let mut delays = RetryPolicy::FOREVER.delays(&self.slots.env);
        loop {
            let began = self.slots.env.elapsed();
            match (self.newest)().await {
                Ok(newest) if newest.epoch == self.own.epoch => {
                    self.proved(began);
                    return Ok(());
                }
                Ok(Registration { epoch, address }) => {
                    return Err(FencedBy { node_id: self.slots.node_id(), epoch, address });
                }
                Err(problem) => {
                    let error = problem.to_string();
                    tracing::warn!(error, "cannot check whether another broker has taken over; retrying");
                    let (object, reason) = ("the newest registration".to_owned(), problem.message);
                    self.slots.note(StoreFailure { request: "get", object, reason, fix: SILENT.to_owned() });
                }
            }
            delays.wait().await;
        }
    }

    fn proved(&self, began: Duration) {
        let mut proved_at = self.proved_at.lock();
        *proved_at = began.max(*proved_at);
        drop(proved_at);
        self.lease.proved(began);
    }

    /// Ends the lease: no more answers from state.
    pub fn revoke(&self) {
        self.lease.revoke();
    }

    /// The slots below are ours.
    pub fn confirmed_below(&self, slot: u64) {
        self.unconfirmed.store(slot, Ordering::Release);
    }

    /// Renews the lease when a request needs it.
    pub async fn keep_lease(self: Arc<Guard>) {
        loop {
            self.lease.wanted().await;
            if self.shared.queue.lock().failed().is_some() {
                return;
            }
            let mut delays = RetryPolicy::FOREVER.delays(&self.slots.env);
            while let Err(why) = self.prove().await {
                tracing::warn!(why, "cannot renew the lease of the object WAL");
                if !self.lease.is_awaited() {
                    break;
                }
                delays.wait().await;
            }
        }
    }

    /// Looks for a fence in the next slot. On an error nothing is known.
    async fn prove(&self) -> Result<(), String> {
        let mut slot = self.unconfirmed.load(Ordering::Acquire);
        loop {
            self.slots.metrics.lease_proofs.inc();
            let began = self.slots.env.elapsed();
            let proof = match self.slots.read(self.slots.id(self.own.epoch, slot)).await {
                Ok(None) => self.not_fenced(began, self.slots.env.elapsed()).await,
                Ok(Some(found)) => match found.content {
                    Content::Fence(fence) => Err(fence.by(self.slots.node_id())),
                    // Our own put, whose answer has not arrived yet.
                    Content::Records { .. } | Content::Closed => {
                        slot += 1;
                        continue;
                    }
                },
                Err(ReadError::Damaged(why)) => return Err(why.to_owned()),
                Err(ReadError::Store(failure)) => return Err(failure.to_string()),
            };
            if let Err(by) = proof {
                self.lease.revoke();
                self.shared.fenced(by);
            }
            return Ok(());
        }
    }
}
