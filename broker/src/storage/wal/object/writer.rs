//! The object WAL's writer: one slot per group of records, several puts in flight, acknowledged in order.
//!
//! ```text
//! nothing in flight     ─▶ put everything queued at once
//! puts in flight        ─▶ batch; put when a group is full, or `flush_interval` after the last put began
//! `puts_inflight_max`   ─▶ batch
//! batching delay        ─▶ batch until `budget` allows a put, in a slot of up to `slot_bytes_max`
//! a backlog was acked   ─▶ batch until its producer is blocked again, for at most half a put
//! ```

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesOrdered;
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;
use towpath_env::{Env, Problem};

use super::budget::{FlushReason, PutBudget};
use super::collect::Trimmed;
use super::guard::Guard;
use super::slot::{self, Content, Slot, SlotId};
use super::slots::{Created, Slots};
use super::unuploaded::UnuploadedSlots;
use super::{ObjectWalBounds, ObjectWalSettings};
use crate::storage::wal::queue::{Health, WalQueue};
use crate::storage::wal::{WalError, WalRecord};

/// In request timeouts: how long a put may take before the WAL accepts no more records.
const HOLD_AFTER_REQUESTS: u32 = 2;
/// In request timeouts: how long a stopping broker waits for a put.
const GIVE_UP_AFTER_REQUESTS: u32 = 5;
/// The writer wakes this often while a put is in flight, so that it notices a freeze of the process.
const TICK: Duration = Duration::from_millis(250);
const FREEZE_MIN: Duration = Duration::from_secs(1);
/// A put is repeated once it has taken this many times as long as the median put.
const HEDGE_AFTER_PUTS: u32 = 4;
/// Takes the place of the median until a put has finished.
const FIRST_PUT_TIME: Duration = Duration::from_millis(100);
/// A shorter delay may come from this machine's scheduler, which a second request would not avoid.
const HEDGE_DELAY_MIN: Duration = Duration::from_millis(100);
/// The median may be that of small slots, so a slot also gets the time to send its bytes at this rate.
const HEDGE_BYTES_PER_SECOND: f64 = 10e6;

pub(super) struct Writer {
    shared: Arc<WalQueue>,
    slots: Arc<Slots>,
    guard: Arc<Guard>,
    unuploaded: Arc<Mutex<UnuploadedSlots>>,
    trimmed: Trimmed,
    bounds: ObjectWalBounds,
    pub budget: Arc<Mutex<PutBudget>>,
    epoch: i64,
    /// The slot of the next put.
    next_slot: u64,
    /// The sequence number of the next record to put.
    next_sequence: u64,
    /// Records below are durable; each new slot states this.
    synced_below: u64,
    /// Puts in flight, in order, and their records.
    puts: FuturesOrdered<AbortOnDropHandle<(Created, Duration)>>,
    in_flight: VecDeque<Group>,
    last_put_began: Duration,
    /// Until when the next put waits for a producer to refill its window of requests in flight. Otherwise the
    /// first request would get a put of its own, and each window would take two puts.
    refill_until: Duration,
    /// When the oldest put in flight was last checked.
    checked_at: Duration,
    closing: bool,
}

/// The records of one slot.
struct Group {
    records: VecDeque<WalRecord>,
    end_sequence: u64,
    began: Duration,
}

impl Writer {
    pub fn new(
        shared: Arc<WalQueue>,
        slots: Arc<Slots>,
        guard: Arc<Guard>,
        unuploaded: Arc<Mutex<UnuploadedSlots>>,
        trimmed: Trimmed,
        settings: &ObjectWalSettings,
        first_slot: u64,
    ) -> Writer {
        Writer {
            next_sequence: shared.next_sequence(),
            synced_below: shared.next_sequence(),
            shared,
            slots,
            guard,
            unuploaded,
            trimmed,
            bounds: settings.bounds,
            budget: Arc::new(Mutex::new(PutBudget::new(settings.bounds.batching))),
            epoch: settings.own.epoch,
            next_slot: first_slot,
            puts: FuturesOrdered::new(),
            in_flight: VecDeque::new(),
            last_put_began: Duration::ZERO,
            refill_until: Duration::ZERO,
            checked_at: Duration::ZERO,
            closing: false,
        }
    }

    /// Runs until the WAL is closed or has failed.
    pub async fn run(mut self) {
        match self.write().await {
            Ok(()) => self.shared.ended(),
            Err(error) => {
                let records = self.in_flight.drain(..).flat_map(|group| group.records);
                self.shared.fail(&error, records.collect());
            }
        }
    }

    async fn write(&mut self) -> Result<(), WalError> {
        let mut failure = self.shared.failure();
        let mut ran_at = self.slots.env.elapsed();
        // A put that was in flight during a freeze says nothing about the store. Suspending the WAL for it would
        // reject the requests that have waited for the end of the freeze.
        let mut resumed_at = ran_at;
        loop {
            let now = self.slots.env.elapsed();
            if now > ran_at + FREEZE_MIN {
                resumed_at = now;
            }
            ran_at = now;
            self.trim();
            let next_put = self.put_what_is_due()?;
            if self.is_done() {
                return self.put_closed().await;
            }
            let next_check = self.checked_at + self.put_timeout() / 4;
            let stuck = self
                .in_flight
                .front()
                .map(|group| next_check.max(group.began.max(resumed_at) + self.put_timeout()));
            let env = self.slots.env.clone();
            tokio::select! {
                biased;
                // A fence found by the lease's check stops the writer too: `put_what_is_due` returns the
                // error.
                _ = failure.changed() => {}
                landed = self.puts.next(), if !self.puts.is_empty() => {
                    let landed = landed.and_then(Result::ok);
                    let (created, ended) = landed.ok_or_else(|| WalError::bug("a put panicked"))?;
                    self.landed(created, ended).await?;
                }
                () = self.shared.task.notified() => {}
                () = until(&env, next_put), if next_put.is_some() => {}
                () = env.sleep(TICK), if stuck.is_some() => {}
                () = until(&env, stuck), if stuck.is_some() => self.stuck()?,
            }
        }
    }

    /// How long a put may take before the store counts as unavailable.
    fn put_timeout(&self) -> Duration {
        self.bounds.request_timeout * HOLD_AFTER_REQUESTS
    }

    /// Begins the puts that are due and returns when the next one is.
    fn put_what_is_due(&mut self) -> Result<Option<Duration>, WalError> {
        loop {
            let now = self.slots.env.elapsed();
            let mut queue = self.shared.queue.lock();
            if let Some(error) = queue.failed() {
                return Err(error.clone());
            }
            let closing = queue.health == Health::Closing;
            self.closing = closing;
            if !queue.is_ready() || self.in_flight.len() >= self.bounds.puts_inflight_max {
                return Ok(None);
            }
            let full = queue.waiting_bytes >= self.bounds.group_bytes_max;
            let urgency =
                if closing { Some(FlushReason::Immediate) } else { queue.urgency(self.next_sequence) };
            let mut budget = self.budget.lock();
            let mut due = budget.next_put_at(urgency);
            let overlapping_max = match urgency {
                Some(FlushReason::Immediate) => usize::MAX,
                // A step must not wait for the put of the step before it. More overlap would only raise the
                // cost.
                Some(FlushReason::Transaction) => 1,
                _ => 0,
            };
            if self.in_flight.len() > overlapping_max && !full {
                due = due.max(self.last_put_began + self.bounds.flush_interval);
            }
            if urgency.is_none() && !full {
                due = due.max(self.refill_until);
            }
            if now < due {
                return Ok(Some(due));
            }
            let is_limiting = budget.spend(now, urgency);
            self.slots.metrics.budget_reserve.set(budget.reserve_ratio(now));
            // Records that this slot leaves behind would wait for the budget, which would cap the throughput.
            let exhausted = budget.next_put_at(None) > now;
            drop(budget);
            let bytes_max = if exhausted { self.bounds.slot_bytes_max } else { self.bounds.group_bytes_max };
            let records = queue.take_group(bytes_max);
            drop(queue);
            self.put(records, now);
            if is_limiting {
                self.budget.lock().report_limit(&self.slots.metrics);
            }
        }
    }

    fn put(&mut self, records: VecDeque<WalRecord>, now: Duration) {
        let id = self.next_id();
        let nonce = self.slots.env.uuid();
        let payload = slot::records(id, nonce, self.next_sequence, self.synced_below, records.iter());
        self.next_sequence += records.len() as u64;
        self.in_flight.push_back(Group { records, end_sequence: self.next_sequence, began: now });
        self.last_put_began = now;
        self.slots.metrics.slots_inflight.set(self.in_flight.len() as i64);
        let slots = self.slots.clone();
        let hedge_delay = self.hedge_delay(payload.content_length());
        // A task of its own, so that checksums and encryption of one put do not delay another.
        let put = tokio::spawn(async move {
            let created = match hedge_delay {
                Some(delay) => slots.create_hedged(id, nonce, payload, delay).await,
                None => slots.create(id, nonce, payload).await,
            };
            (created, slots.env.elapsed())
        });
        self.puts.push_back(AbortOnDropHandle::new(put));
    }

    fn hedge_delay(&self, bytes: usize) -> Option<Duration> {
        // A second write would wait for the same disk.
        if self.bounds.is_folder {
            return None;
        }
        let usual = self.budget.lock().put_time().unwrap_or(FIRST_PUT_TIME);
        let transfer = Duration::from_secs_f64(bytes as f64 / HEDGE_BYTES_PER_SECOND);
        Some((usual * HEDGE_AFTER_PUTS).max(HEDGE_DELAY_MIN) + transfer)
    }

    fn next_id(&mut self) -> SlotId {
        let id = self.slots.id(self.epoch, self.next_slot);
        self.next_slot += 1;
        id
    }

    /// Acknowledges the oldest slot in flight, whose outcome is known.
    async fn landed(&mut self, created: Created, ended: Duration) -> Result<(), WalError> {
        let oldest = self.slots.id(self.epoch, self.next_slot - self.in_flight.len() as u64);
        let began = self.is_ours(oldest, created)?;
        self.not_fenced(began, ended).await?;
        let Some(group) = self.in_flight.pop_front() else { return Ok(()) };
        let urgency = self.shared.queue.lock().urgency(self.synced_below);
        if urgency == Some(FlushReason::Backlog) {
            self.refill_until = ended + self.budget.lock().put_time().unwrap_or_default() / 2;
        }
        self.synced_below = group.end_sequence;
        let metrics = &self.slots.metrics;
        self.budget.lock().landed(ended - group.began);
        metrics.put_seconds.observe((ended - group.began).as_secs_f64());
        metrics.slots_inflight.set(self.in_flight.len() as i64);
        let mut unuploaded = self.unuploaded.lock();
        unuploaded.landed(group.end_sequence);
        metrics.slots.set(unuploaded.len() as i64);
        drop(unuploaded);
        self.guard.confirmed_below(self.next_slot - self.in_flight.len() as u64);
        self.shared.resume();
        self.shared.acknowledge(group.records, group.end_sequence)
    }

    /// Waits for the guard's proof, which may take as long as the metadata does not answer.
    async fn not_fenced(&mut self, began: Duration, ended: Duration) -> Result<(), WalError> {
        let (guard, shared, env) = (self.guard.clone(), self.shared.clone(), self.slots.env.clone());
        let mut proof = std::pin::pin!(guard.not_fenced(began, ended));
        loop {
            tokio::select! {
                biased;
                proof = &mut proof => return proof.map_err(WalError::Fenced),
                () = env.sleep(self.put_timeout() / 4) => {}
            }
            let queue = shared.queue.lock();
            if let Some(error) = queue.failed() {
                return Err(error.clone());
            }
            self.closing = queue.health == Health::Closing;
            drop(queue);
            if self.in_flight.front().is_some_and(|group| env.elapsed() >= group.began + self.put_timeout()) {
                self.stuck()?;
            }
        }
    }

    /// When the request began that created our slot; an error if the slot is not ours.
    fn is_ours(&self, id: SlotId, created: Created) -> Result<Duration, WalError> {
        match created {
            Created::Mine { began } => Ok(began),
            Created::Theirs(Slot { content: Content::Fence(fence), .. }) => {
                Err(WalError::Fenced(fence.by(self.slots.node_id())))
            }
            Created::Theirs(_) => {
                Err(WalError::bug(format!("another writer created {} under this registration", id.path())))
            }
            Created::Damaged(why) => {
                let path = id.path();
                Err(WalError::Failed(Problem::new(
                    format!("{path} is not a slot of this WAL: {why}"),
                    "make sure that nothing else writes under the store's prefix, then restart the broker",
                )))
            }
        }
    }

    /// Suspends the WAL: the oldest put takes too long.
    fn stuck(&mut self) -> Result<(), WalError> {
        let now = self.slots.env.elapsed();
        self.checked_at = now;
        let Some(oldest) = self.in_flight.front() else { return Ok(()) };
        let waited = now.saturating_sub(oldest.began);
        let last = self.slots.failure_since(oldest.began).map(Box::new);
        let unavailable = WalError::Unavailable { waited_ms: waited.as_millis() as u64, last };
        // A stopping broker does not wait forever: unacknowledged records may be lost.
        if self.closing && waited >= self.bounds.request_timeout * GIVE_UP_AFTER_REQUESTS {
            return Err(unavailable);
        }
        self.shared.suspend(unavailable);
        Ok(())
    }

    fn trim(&mut self) {
        let below = {
            let mut queue = self.shared.queue.lock();
            if queue.trim_below <= queue.trimmed_below {
                return;
            }
            queue.trimmed_below = queue.trim_below;
            queue.trim_below
        };
        let mut unuploaded = self.unuploaded.lock();
        unuploaded.trim(below);
        self.slots.metrics.slots.set(unuploaded.len() as i64);
        self.trimmed.send_replace(unuploaded.position(below));
    }

    fn is_done(&self) -> bool {
        let queue = self.shared.queue.lock();
        queue.health == Health::Closing && queue.records.is_empty() && self.in_flight.is_empty()
    }

    /// Puts a slot that says this broker answers no more, so that the next start need not wait for the lease.
    async fn put_closed(&mut self) -> Result<(), WalError> {
        self.guard.revoke();
        let id = self.next_id();
        let nonce = self.slots.env.uuid();
        let create = self.slots.create(id, nonce, slot::closed(id, nonce, self.synced_below));
        match tokio::time::timeout(self.put_timeout(), create).await {
            Ok(created) => self.is_ours(id, created).map(drop),
            Err(_) => {
                tracing::warn!("no response from the store; the next start waits for this broker's lease");
                Ok(())
            }
        }
    }
}

/// Waits until then (by [`Env::elapsed`]).
async fn until(env: &Env, due: Option<Duration>) {
    env.sleep(due.unwrap_or_default().saturating_sub(env.elapsed())).await;
}
