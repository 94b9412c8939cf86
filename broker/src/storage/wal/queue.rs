//! The state that appenders share with the writer of either kind of WAL: the queue and its health.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, LazyLock, mpsc};

use parking_lot::{Condvar, Mutex};
use tokio::sync::{Notify, oneshot, watch};
use towpath_env::Env;

use super::{FencedBy, FlushReason, Owner, WalError, WalRecord};
use crate::storage::metrics::WalMetrics;

/// The state that appenders and the writer share.
pub(super) struct WalQueue {
    pub queue: Mutex<Queue>,
    /// Where the disk WAL's writer waits, which is a thread.
    pub thread: Condvar,
    /// Where the object WAL's writer waits, which is a task.
    pub task: Notify,
    pub env: Env,
    pub metrics: WalMetrics,
    durable_below: watch::Sender<u64>,
    failure: watch::Sender<Option<WalError>>,
}

pub(super) struct Queue {
    pub records: VecDeque<WalRecord>,
    pub health: Health,
    pub trim_below: u64,
    pub trimmed_below: u64,
    /// For each urgency, the sequence number below which records have it.
    urgent_below: BTreeMap<FlushReason, u64>,
    /// See [`super::Wal::detach`].
    pub is_detached: bool,
    /// Bytes of records not yet durable, including those that the writer has taken.
    bytes: usize,
    /// Bytes of records that the writer has not taken yet.
    pub waiting_bytes: usize,
    /// How many appenders are in the middle of a group of records.
    open_groups: usize,
    /// A complete group is waiting. It is written although others are open, so that overlapping groups cannot
    /// starve the writer.
    has_closed_group: bool,
    /// See [`super::Wal::pause`].
    is_paused: bool,
    next_sequence: u64,
    closed: Vec<oneshot::Sender<()>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Health {
    Good,
    /// Nothing can become durable for now: queued records wait, and no more are accepted.
    Suspended(WalError),
    /// Accepts nothing more; ends when the queue is empty.
    Closing,
    /// Nothing more will become durable.
    Failed(WalError),
}

/// Tells an owner on another thread: it holds its own lock while it appends. The thread never ends, because
/// glibc's `pthread_detach` may read the freed stack of one that ends at once.
fn fail_later(owner: Arc<dyn Owner>, error: WalError) {
    type Failure = (Arc<dyn Owner>, WalError);
    static FAILURES: LazyLock<mpsc::Sender<Failure>> = LazyLock::new(|| {
        let (sender, failures) = mpsc::channel::<Failure>();
        std::thread::spawn(move || failures.iter().for_each(|(owner, error)| owner.failed(&error)));
        sender
    });
    #[cfg(test)]
    if crate::background::HAS_ONE_THREAD.get() {
        return drop(tokio::spawn(async move { owner.failed(&error) }));
    }
    // Refused only after a panic on that thread.
    let _ = FAILURES.send((owner, error));
}

impl WalQueue {
    pub fn new(next_sequence: u64, env: Env, metrics: WalMetrics) -> WalQueue {
        let queue = Queue {
            records: VecDeque::new(),
            health: Health::Good,
            trim_below: 0,
            trimmed_below: 0,
            urgent_below: BTreeMap::new(),
            is_detached: false,
            bytes: 0,
            waiting_bytes: 0,
            open_groups: 0,
            has_closed_group: false,
            is_paused: false,
            next_sequence,
            closed: Vec::new(),
        };
        WalQueue {
            queue: Mutex::new(queue),
            thread: Condvar::new(),
            task: Notify::new(),
            env,
            metrics,
            durable_below: watch::Sender::new(next_sequence),
            failure: watch::Sender::new(None),
        }
    }

    /// Wakes the writer. It waits for one of the two, depending on the kind of WAL.
    fn wake(&self) {
        self.thread.notify_one();
        self.task.notify_one();
    }

    pub fn accepting(&self) -> Result<(), WalError> {
        match &self.queue.lock().health {
            Health::Good => Ok(()),
            Health::Closing => Err(WalError::Closed),
            Health::Suspended(error) | Health::Failed(error) => Err(error.clone()),
        }
    }

    pub fn queued_bytes(&self) -> usize {
        self.queue.lock().bytes
    }

    pub fn next_sequence(&self) -> u64 {
        self.queue.lock().next_sequence
    }

    pub fn append(&self, record: WalRecord) -> u64 {
        let mut queue = self.queue.lock();
        let sequence = queue.next_sequence;
        if let Health::Failed(error) = &queue.health {
            let error = error.clone();
            drop(queue);
            fail_later(record.owner, error);
            return sequence;
        }
        queue.next_sequence += 1;
        queue.bytes += record.size_bytes();
        queue.waiting_bytes += record.size_bytes();
        let wakes = queue.records.is_empty() && queue.open_groups == 0;
        queue.records.push_back(record);
        drop(queue);
        if wakes {
            self.wake();
        }
        sequence
    }

    pub fn expedite(&self, below: u64, urgency: FlushReason) {
        self.queue.lock().expedite(below, urgency);
        self.task.notify_one();
    }

    /// Returns the sequence number of the next record.
    pub fn open_group(&self) -> u64 {
        let mut queue = self.queue.lock();
        queue.open_groups += 1;
        queue.next_sequence
    }

    pub fn close_group(&self, first_sequence: u64) {
        let mut queue = self.queue.lock();
        queue.open_groups -= 1;
        if queue.next_sequence > first_sequence {
            queue.expedite(u64::MAX, FlushReason::Transaction);
        }
        let wakes = !queue.records.is_empty();
        queue.has_closed_group = wakes;
        drop(queue);
        if wakes {
            self.wake();
        }
    }

    pub fn set_paused(&self, is_paused: bool) {
        self.queue.lock().is_paused = is_paused;
        self.wake();
    }

    pub fn trim(&self, below: u64) {
        let mut queue = self.queue.lock();
        queue.trim_below = queue.trim_below.max(below);
        drop(queue);
        self.wake();
    }

    pub fn durable(&self) -> watch::Receiver<u64> {
        self.durable_below.subscribe()
    }

    pub fn failure(&self) -> watch::Receiver<Option<WalError>> {
        self.failure.subscribe()
    }

    /// Accepts nothing more. The receiver resolves when everything queued is durable or has failed.
    pub fn close(&self) -> oneshot::Receiver<()> {
        let (done, closed) = oneshot::channel();
        let mut queue = self.queue.lock();
        if !matches!(queue.health, Health::Failed(_)) {
            queue.health = Health::Closing;
            queue.closed.push(done);
        }
        drop(queue);
        self.wake();
        closed
    }

    /// Accepts no records until [`WalQueue::resume`]. [`WalQueue::accepting`] returns the newest reason.
    pub fn suspend(&self, reason: WalError) {
        let mut queue = self.queue.lock();
        match &mut queue.health {
            Health::Good => {
                tracing::error!(%reason, "WAL suspended; appends are rejected");
                queue.health = Health::Suspended(reason);
                self.metrics.held.set(1);
            }
            Health::Suspended(before) => *before = reason,
            Health::Closing | Health::Failed(_) => {}
        }
    }

    /// Accepts records again after [`WalQueue::suspend`].
    pub fn resume(&self) {
        let mut queue = self.queue.lock();
        if let Health::Suspended(reason) = &queue.health {
            tracing::info!(was = %reason, "WAL resumed");
            queue.health = Health::Good;
            self.metrics.held.set(0);
        }
    }

    /// Notifies the owners of a durable group, in order, and publishes `durable_below`. Once the WAL has
    /// failed, it acknowledges nothing.
    pub fn acknowledge(&self, group: VecDeque<WalRecord>, durable_below: u64) -> Result<(), WalError> {
        if let Health::Failed(error) = &self.queue.lock().health {
            let error = error.clone();
            notify_failed(group, &error);
            return Err(error);
        }
        let bytes = group.iter().map(|record| record.size_bytes()).sum::<usize>();
        let count = group.len();
        let mut records = group.into_iter().peekable();
        while let Some(record) = records.next() {
            // One notification per run of records of the same owner.
            if records.peek().is_none_or(|next| !Arc::ptr_eq(&next.owner, &record.owner)) {
                record.owner.durable(record.mark);
            }
        }
        let mut queue = self.queue.lock();
        queue.bytes -= bytes;
        self.metrics.queued_bytes.set(queue.bytes as i64);
        // A subscriber may lock the queue while it borrows the published value.
        drop(queue);
        self.metrics.groups.inc();
        self.metrics.records.inc_by(count as u64);
        self.metrics.bytes.inc_by(bytes as u64);
        self.durable_below.send_replace(durable_below);
        Ok(())
    }

    /// Fails the WAL, with `group` and everything queued. Owners get the first failure.
    pub fn fail(&self, error: &WalError, group: VecDeque<WalRecord>) {
        let (first, queued) = {
            let mut queue = self.queue.lock();
            let first = match &queue.health {
                Health::Failed(first) => first.clone(),
                _ => error.clone(),
            };
            queue.health = Health::Failed(first.clone());
            queue.closed.clear();
            (first, std::mem::take(&mut queue.records))
        };
        notify_failed(group.into_iter().chain(queued), &first);
        let news =
            self.failure.send_if_modified(|sent| sent.is_none() && sent.replace(first.clone()).is_none());
        if news && first != WalError::Closed {
            tracing::error!(error = %first, "the WAL has failed");
        }
        self.wake();
    }

    /// Another broker has taken over.
    pub fn fenced(&self, by: FencedBy) {
        self.fail(&WalError::Fenced(by), VecDeque::new());
    }

    /// The writer has written everything and ends.
    pub fn ended(&self) {
        let mut queue = self.queue.lock();
        if queue.health == Health::Closing {
            queue.health = Health::Failed(WalError::Closed);
            queue.closed.drain(..).for_each(|done| {
                let _ = done.send(());
            });
        }
    }
}

impl Queue {
    fn expedite(&mut self, below: u64, urgency: FlushReason) {
        let known = self.urgent_below.entry(urgency).or_default();
        *known = below.min(self.next_sequence).max(*known);
    }

    /// The highest urgency of the records from this sequence number on.
    pub fn urgency(&self, from: u64) -> Option<FlushReason> {
        self.urgent_below.iter().rev().find(|(_, below)| **below > from).map(|(urgency, _)| *urgency)
    }

    /// Whether the writer may take records now.
    pub fn is_ready(&self) -> bool {
        !self.is_paused && !self.records.is_empty() && (self.open_groups == 0 || self.has_closed_group)
    }

    /// Takes the next records for one write: at least one, up to `bytes_max`.
    pub fn take_group(&mut self, bytes_max: usize) -> VecDeque<WalRecord> {
        let mut bytes = 0;
        let mut taken = 0;
        let count = self.records.iter().take_while(|record| {
            let first = bytes == 0;
            bytes += record.size_bytes();
            let fits = first || bytes <= bytes_max;
            if fits {
                taken = bytes;
            }
            fits
        });
        let count = count.count();
        self.waiting_bytes -= taken;
        self.has_closed_group = false;
        let rest = self.records.split_off(count);
        std::mem::replace(&mut self.records, rest)
    }

    /// Why the WAL has failed, if it has: no write may begin.
    pub fn failed(&self) -> Option<&WalError> {
        match &self.health {
            Health::Failed(error) => Some(error),
            _ => None,
        }
    }
}

/// Notifies every owner of `records` once that the WAL has failed.
fn notify_failed(records: impl IntoIterator<Item = WalRecord>, error: &WalError) {
    let mut notified: Vec<Arc<dyn Owner>> = Vec::new();
    for record in records {
        if !notified.iter().any(|owner| Arc::ptr_eq(owner, &record.owner)) {
            record.owner.failed(error);
            notified.push(record.owner);
        }
    }
}
