//! Recovery of a starting broker: reads the slots of its predecessors and puts a fence after them.
//!
//! ```text
//! slot by slot ─┬ records ▶ keep them                  ┬▶ next slot
//!               ├ closed  ▶ no lease to wait for       ┘
//!               ├ fence   ▶ the slot after it, in the epoch that it names
//!               └ gap     ┬ the end of the log ▶ put a fence ▶ done
//!                         ├ filled meanwhile   ▶ continue; after some lost races put a fence further ahead
//!                         └ a lost slot        ▶ fail, or accept the loss ▶ the slots after it
//! ```
//!
//! A damaged or missing slot is a loss that the operator must accept. Recovery then continues after it: in
//! the same epoch or, if the slot was a fence, in the epoch that the fence led to.

use std::collections::VecDeque;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesOrdered;
use parking_lot::Mutex;
use towpath_env::retry::RetryPolicy;

use super::collect::Chain;
use super::slot::{self, Content, Fence, Slot, SlotId};
use super::slots::{Created, ReadError, Slots};
use super::slots_after::{Resume, SlotsAfter};
use super::unuploaded::UnuploadedSlot;
use super::{ObjectWalSettings, Registration};
use crate::metadata::WalPosition;
use crate::progress::with_progress;
use crate::safeguard::Safeguard;
use crate::storage::wal::{FencedBy, Replayed, WalOpenError};

/// Concurrent reads at the beginning of an epoch. Most epochs are short, and reads past the end are wasted.
const READS_AHEAD_MIN: usize = 8;
/// Each slot that exists adds this many concurrent reads, so their number quadruples with each round trip.
const READS_AHEAD_STEP: usize = 3;
/// The limit on concurrent reads.
const READS_AHEAD_MAX: usize = 128;
/// A start gives up when the store has not answered for this long.
pub(super) const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// Distance in slots of a fence ahead, which stops a predecessor that keeps filling the gap; doubled until it
/// succeeds.
const FENCE_AHEAD: u64 = 64;
/// Lost races for the gap before a fence is put ahead.
const RACES: u32 = 3;
/// More records than a lost slot can have held.
const LOST_RECORDS_MAX: u64 = 1 << 32;

/// What recovery has found.
pub(super) struct Recovered {
    /// Slots with records from `trimmed_to` on.
    pub unuploaded: VecDeque<UnuploadedSlot>,
    /// These records.
    pub records: Vec<Replayed>,
    /// One past the last record's sequence number.
    pub next_sequence: u64,
    /// The first slot of this broker's own epoch.
    pub first_slot: u64,
    /// What was read, by epoch.
    pub chain: Chain,
    /// When the lease of the last predecessor has expired, by `Env::elapsed`.
    pub serve_from: Duration,
}

/// Reads everything from the position on, then puts this broker's fence.
pub(super) async fn recover(slots: &Slots, settings: &ObjectWalSettings) -> Result<Recovered, WalOpenError> {
    if settings.position.epoch > settings.own.epoch {
        let (node_id, epoch) = (slots.node_id(), settings.position.epoch);
        let newest = (settings.newest)().await;
        let address = newest.map_or_else(|_| "an unknown address".to_owned(), |newest| newest.address);
        return Err(WalOpenError::Superseded(FencedBy { node_id, epoch, address }));
    }
    let progress = Mutex::default();
    let recovery = Recovery {
        slots,
        progress: &progress,
        settings,
        at: settings.position,
        entered: settings.position.slot,
        expected: settings.trimmed_to,
        seen: false,
        loss_uncounted: false,
        closed: false,
        predecessor_lease_ms: 0,
        races: 0,
        unuploaded: VecDeque::new(),
        records: Vec::new(),
        chain: Chain::default(),
    };
    let report = |elapsed_s: u64| {
        let Progress { slots, records } = *progress.lock();
        tracing::info!(slots, records, elapsed_s, "recovering the object WAL");
    };
    let began = slots.env.elapsed();
    let recovered = with_progress(&slots.env, recovery.run(), report).await?;
    let elapsed_ms = (slots.env.elapsed() - began).as_millis() as u64;
    let Progress { slots, records } = *progress.lock();
    if slots > 0 {
        tracing::info!(slots, records, elapsed_ms, "recovered the object WAL");
    }
    Ok(recovered)
}

/// The slots with records that recovery has read so far, and their records.
#[derive(Clone, Copy, Default)]
struct Progress {
    slots: usize,
    records: usize,
}

struct Recovery<'a> {
    slots: &'a Slots,
    progress: &'a Mutex<Progress>,
    settings: &'a ObjectWalSettings,
    /// The next slot to read.
    at: WalPosition,
    /// The first slot read of its epoch.
    entered: u64,
    /// The sequence number of the next record; before the first record is `seen`, a lower bound.
    expected: u64,
    seen: bool,
    /// Slots were lost, and it is not known yet how many records they held.
    loss_uncounted: bool,
    /// The last slot read states that its broker has stopped.
    closed: bool,
    /// The longest lease of a predecessor that may still answer.
    predecessor_lease_ms: u64,
    /// How often another broker filled the gap before it was fenced.
    races: u32,
    unuploaded: VecDeque<UnuploadedSlot>,
    records: Vec<Replayed>,
    chain: Chain,
}

impl Recovery<'_> {
    async fn run(mut self) -> Result<Recovered, WalOpenError> {
        while self.at.epoch < self.settings.own.epoch {
            self.read_to_gap().await?;
            if self.at.epoch < self.settings.own.epoch && self.is_the_end().await? {
                self.fence().await?;
            }
        }
        Ok(self.finish())
    }

    /// Reads slots, several at a time, until one does not exist or this broker's epoch is reached.
    async fn read_to_gap(&mut self) -> Result<(), WalOpenError> {
        'epoch: while self.at.epoch < self.settings.own.epoch {
            let (slots, epoch) = (self.slots, self.at.epoch);
            let mut unread = (self.at.slot..).map(|slot| {
                let id = slots.id(epoch, slot);
                async move { (id, slots.read_with_retries(id, RetryPolicy::within(RECOVERY_TIMEOUT)).await) }
            });
            let mut reads: FuturesOrdered<_> = unread.by_ref().take(READS_AHEAD_MIN).collect();
            while let Some((id, read)) = reads.next().await {
                match read {
                    Ok(Some(slot)) => self.take(id, slot)?,
                    Ok(None) => return Ok(()),
                    Err(ReadError::Damaged(why)) => {
                        self.damaged(id, why)?;
                        self.pass_damaged(id).await?;
                    }
                    Err(ReadError::Store(failure)) => return Err(WalOpenError::Store(failure.into())),
                }
                if self.at.epoch != epoch {
                    continue 'epoch;
                }
                let more = (1 + READS_AHEAD_STEP).min(READS_AHEAD_MAX - reads.len());
                reads.extend(unread.by_ref().take(more));
            }
        }
        Ok(())
    }

    fn take(&mut self, id: SlotId, slot: Slot) -> Result<(), WalOpenError> {
        match slot.content {
            Content::Fence(fence) => {
                // It was put after the last record.
                if self.loss_uncounted && !fence.ahead {
                    self.count_loss(slot.synced_below);
                }
                return self.follow(id, &fence);
            }
            Content::Closed => {
                self.closed = true;
                if self.loss_uncounted {
                    self.count_loss(slot.synced_below);
                }
            }
            Content::Records { first_sequence, records } => {
                self.closed = false;
                self.take_records(id, first_sequence, records)?;
                let mut progress = self.progress.lock();
                *progress = Progress { slots: progress.slots + 1, records: self.records.len() };
            }
        }
        self.at.slot += 1;
        Ok(())
    }

    fn take_records(
        &mut self,
        id: SlotId,
        first_sequence: u64,
        records: Vec<Replayed>,
    ) -> Result<(), WalOpenError> {
        let trimmed_to = self.settings.trimmed_to;
        let end_sequence = first_sequence + records.len() as u64;
        if self.loss_uncounted {
            self.count_loss(first_sequence);
        } else if first_sequence > self.expected {
            self.damaged(id, "records before it are missing")?;
            self.count_loss(first_sequence);
        }
        if self.seen && first_sequence < self.expected {
            return self.damaged(id, "its records repeat earlier ones");
        }
        (self.seen, self.expected) = (true, end_sequence);
        if end_sequence > trimmed_to {
            self.unuploaded.push_back(UnuploadedSlot { at: self.at, end_sequence });
        }
        self.records.extend(records.into_iter().filter(|record| record.sequence >= trimmed_to));
        Ok(())
    }

    /// Moves on to the epoch that a fence leads to.
    fn follow(&mut self, id: SlotId, fence: &Fence) -> Result<(), WalOpenError> {
        let own = self.settings.own.epoch;
        if fence.next_epoch > own {
            return Err(WalOpenError::Superseded(fence.by(id.node_id)));
        }
        if fence.next_epoch <= id.epoch {
            return Err(WalOpenError::Slot {
                object: id.path().to_string(),
                reason: "its fence leads to an earlier epoch".to_owned(),
            });
        }
        self.chain.read.insert(id.epoch, (self.entered, id.slot));
        let lease_ms = if self.closed { 0 } else { self.at.lease_ms };
        // The previous broker may have died before it served, while the one before it may still answer.
        self.predecessor_lease_ms = self.predecessor_lease_ms.max(lease_ms);
        self.closed = false;
        self.at = WalPosition { epoch: fence.next_epoch, slot: id.slot + 1, lease_ms: fence.lease_ms };
        self.entered = self.at.slot;
        Ok(())
    }

    /// A damaged slot is a loss, which the operator must accept.
    fn damaged(&mut self, id: SlotId, why: &str) -> Result<(), WalOpenError> {
        self.lost(WalOpenError::Slot { object: id.path().to_string(), reason: why.to_owned() })
    }

    fn lost(&mut self, error: WalOpenError) -> Result<(), WalOpenError> {
        if !self.settings.accept_loss {
            return Err(error);
        }
        tracing::error!(%error, "continuing after an accepted data loss");
        self.loss_uncounted = true;
        Ok(())
    }

    /// Counts the lost records: they end below this sequence number.
    fn count_loss(&mut self, end: u64) {
        self.loss_uncounted = false;
        let first = self.found_below();
        if end > first {
            tracing::error!(first, count = end - first, "WAL records were lost, as accepted");
            (self.seen, self.expected) = (true, end);
        }
    }

    /// Every record below is in segments, was found, or was logged as lost.
    fn found_below(&self) -> u64 {
        self.expected.max(self.settings.trimmed_to)
    }

    /// The sequence number after all records that ever existed, lost or not.
    fn next_sequence(&self) -> u64 {
        // A snapshot in the store may include lost records. If new ones reused their numbers, they would
        // count as applied.
        self.found_below() + if self.loss_uncounted { LOST_RECORDS_MAX } else { 0 }
    }

    /// Continues after a damaged slot. If it was the fence, later slots of its epoch are void, and the WAL
    /// continues in a later epoch.
    async fn pass_damaged(&mut self, id: SlotId) -> Result<(), WalOpenError> {
        let after = SlotsAfter::list(self.slots, self.at, self.settings.own.epoch).await?;
        let led_to = match (after.was_fence(id), after.later) {
            (Some((epoch, _)), _) => Some(epoch),
            (None, Some(_)) => None,
            (None, None) => self.fence_later_registrations(id).await?,
        };
        if let Some(epoch) = led_to {
            return self.follow(id, &self.lost_fence(epoch));
        }
        self.at.slot += 1;
        Ok(())
    }

    /// If the damaged slot was a fence, its broker may still be about to write its first slot, and any
    /// registration since may be that broker. Fences them all; returns the epoch of one that wrote first. If
    /// there is none, recovery continues in the slot's own epoch, which is not fenced yet: its broker may be
    /// alive.
    async fn fence_later_registrations(&self, suspect: SlotId) -> Result<Option<i64>, WalOpenError> {
        for epoch in (suspect.epoch + 1..self.settings.own.epoch).rev() {
            let id = SlotId { epoch, slot: suspect.slot + 1, ..suspect };
            match self.create_fence(id, &self.own_fence(true)).await? {
                Created::Mine { .. } => {}
                Created::Theirs(slot) if slot.is_fence_ahead() => {}
                Created::Theirs(_) | Created::Damaged(_) => return Ok(Some(epoch)),
            }
        }
        Ok(None)
    }

    /// Whether this gap is the end of the log. If a slot was lost here, the loss must be accepted, and
    /// recovery continues after it.
    async fn is_the_end(&mut self) -> Result<bool, WalOpenError> {
        let (slots, own) = (self.slots, self.settings.own.epoch);
        let gap = slots.id(self.at.epoch, self.at.slot);
        let after = SlotsAfter::list(slots, self.at, own).await?;
        let evidence = after.loss_evidence(slots, gap, self.found_below()).await?;
        let Some(because) = evidence.or_else(|| self.snapshot_evidence()) else { return Ok(true) };
        // The slot may have been put since it was read, by a running predecessor or by another successor.
        match slots.read_with_retries(gap, RetryPolicy::within(RECOVERY_TIMEOUT)).await {
            Ok(None) => {}
            Err(ReadError::Store(failure)) => return Err(WalOpenError::Store(failure.into())),
            Ok(Some(_)) | Err(ReadError::Damaged(_)) => {
                let last = after.slots.last().map_or(gap, |slot| SlotId { slot: *slot, ..gap });
                self.lost_race(last).await?;
                return Ok(false);
            }
        }
        self.refuse_if_superseded().await?;
        self.lost(WalOpenError::Missing { object: gap.path().to_string(), because })?;
        match after.resume() {
            Resume::Slot(slot) => self.at.slot = slot,
            Resume::Epoch(epoch, first) => {
                // Put the fence again, so that the writer of this epoch stays fenced.
                let id = SlotId { slot: first.saturating_sub(1), ..gap };
                let fence = self.lost_fence(epoch);
                self.create_fence(id, &fence).await?;
                self.follow(id, &fence)?;
            }
            Resume::End => {
                self.count_loss(self.settings.known_below);
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn snapshot_evidence(&self) -> Option<String> {
        let (found, known) = (self.found_below(), self.settings.known_below);
        let missing = known > found && !self.loss_uncounted;
        missing.then(|| format!("the snapshot of the last upload includes records {found} to {}", known - 1))
    }

    async fn refuse_if_superseded(&self) -> Result<(), WalOpenError> {
        match (self.settings.newest)().await {
            Ok(Registration { epoch, address }) if epoch > self.settings.own.epoch => {
                Err(WalOpenError::Superseded(FencedBy { node_id: self.slots.node_id(), epoch, address }))
            }
            _ => Ok(()),
        }
    }

    /// Reconstructs the fence that led to this epoch.
    fn lost_fence(&self, next_epoch: i64) -> Fence {
        let Fence { lease_ms, .. } = self.own_fence(false);
        let address = "an unknown address".to_owned();
        Fence { next_epoch, address, lease_ms, ahead: false }
    }

    /// Puts the fence into the gap. If another broker was first, recovery reads on.
    async fn fence(&mut self) -> Result<(), WalOpenError> {
        let gap = self.slots.id(self.at.epoch, self.at.slot);
        let fence = self.own_fence(false);
        match self.create_fence(gap, &fence).await? {
            Created::Mine { .. } => {
                self.slots.metrics.fences.inc();
                self.follow(gap, &fence)
            }
            Created::Theirs(_) | Created::Damaged(_) => self.lost_race(gap).await,
        }
    }

    /// Another broker filled the gap before it was fenced, and has written up to `last`. If this happens
    /// repeatedly, that broker is alive and writes fast: a fence ahead of it stops it there.
    async fn lost_race(&mut self, last: SlotId) -> Result<(), WalOpenError> {
        self.races += 1;
        if self.races < RACES {
            return Ok(());
        }
        self.races = 0;
        let mut distance = FENCE_AHEAD;
        loop {
            let ahead = SlotId { slot: last.slot.saturating_add(distance), ..last };
            match self.create_fence(ahead, &self.own_fence(true)).await? {
                // It has already written past this slot.
                Created::Theirs(Slot { content: Content::Records { .. }, .. }) => distance *= 2,
                // Our fence, or a slot that stops the broker as well.
                _ => return Ok(()),
            }
        }
    }

    async fn create_fence(&self, id: SlotId, fence: &Fence) -> Result<Created, WalOpenError> {
        let (nonce, began) = (self.slots.env.uuid(), self.slots.env.elapsed());
        if !Safeguard::WalFence.is_on() {
            return Ok(Created::Mine { began });
        }
        // A fence ahead does not count records that may be lost before it.
        let synced_below = if fence.ahead { self.found_below() } else { self.next_sequence() };
        let payload = slot::fence(id, nonce, synced_below, fence);
        let create = self.slots.create(id, nonce, payload);
        let created = tokio::time::timeout(RECOVERY_TIMEOUT, create).await;
        created.map_err(|_| self.slots.gave_up(began, "put", id.path().as_ref()))
    }

    fn own_fence(&self, ahead: bool) -> Fence {
        let Registration { epoch, address } = self.settings.own.clone();
        let lease_ms = self.settings.bounds.lease.as_millis() as u64;
        Fence { next_epoch: epoch, address, lease_ms, ahead }
    }

    fn finish(mut self) -> Recovered {
        // The clocks of two machines may run at slightly different speeds.
        let lease = Duration::from_millis(self.predecessor_lease_ms);
        let wait = lease + lease / 16;
        self.chain.own = (self.settings.own.epoch, self.at.slot);
        Recovered {
            next_sequence: self.next_sequence(),
            unuploaded: self.unuploaded,
            records: self.records,
            first_slot: self.at.slot,
            serve_from: self.slots.env.elapsed() + wait,
            chain: self.chain,
        }
    }
}
