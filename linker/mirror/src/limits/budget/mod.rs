//! The bandwidth that all backlogs of a service share on each broker that they read.
//!
//! A reader charges backlog bytes to its [`Account`], and reads no further backlog while the account has a
//! debt. The broker's budget pays the debts in short slices of time, so a family that returns from a fetch
//! takes precedence again at once. Live writes are never charged: see [`live`].
//!
//! A mirror that has begun to read a log must finish the oldest segment before retention deletes it, or the
//! partition halts. A small part of the budget is too slow for that race. Racing readers therefore have the
//! first rank, and start one after another: a partition that has not begun loses nothing by waiting.

pub(crate) mod delays;
pub(crate) mod live;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use towpath_env::Env;
use towpath_linker_base::config::Limits;

const SLICE: Duration = Duration::from_millis(10);
/// Of this many slices, one goes to all readers in turn, and one to the tables. The others go by [`Rank`].
const SLICES_PER_CYCLE: u32 = 5;
/// Unused budget is kept for this long.
const BURST: Duration = Duration::from_millis(250);
/// No race starts while the others use more than one part in this many of the budget. A slow or stalled
/// mirror thus blocks no other.
const RACE_PARTS: u32 = 4;
/// The time for the first fetch of a race, and the longest time for which past fetches postpone the next
/// race.
const RACE_SPACING_MIN: Duration = Duration::from_millis(250);
const RACE_SPACING_MAX: Duration = Duration::from_secs(3);

/// The budgets of all brokers that one service reads.
pub struct Budgets {
    env: Env,
    configured_bytes_per_s: Option<u64>,
    /// By cluster ID and broker ID.
    brokers: Mutex<HashMap<(String, i32), Arc<BrokerBudget>>>,
}

/// The lowest rank is served first. A duration is the time that the family's backlog would take with the
/// whole budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Racing,
    /// A family with an armed move, or with parts that have moved.
    Moving(Duration),
    Linked(Duration),
    Table,
}

/// The claim of one family or table to the budgets of one cluster.
pub struct Share {
    budgets: Arc<Budgets>,
    cluster_id: String,
    /// What one second of a broker's budget pays for; 0 means unlimited.
    bytes_per_s: u64,
    rank: Mutex<Rank>,
}

/// What one reader owes to the budget of one broker. Dropping the account cancels the debt.
pub struct Account {
    broker: Arc<BrokerBudget>,
    debt: Arc<Debt>,
}

struct Debt {
    share: Arc<Share>,
    /// Changes only under the lock of the broker's queue.
    bytes: watch::Sender<u64>,
    is_racing: AtomicBool,
}

impl Debt {
    fn rank(&self) -> Rank {
        if self.is_racing.load(Ordering::Relaxed) { Rank::Racing } else { *self.share.rank.lock() }
    }
}

struct BrokerBudget {
    env: Env,
    queue: Mutex<Queue>,
}

struct Queue {
    /// One entry for each account that has a debt. The entry that was served last is at the back.
    debts: VecDeque<Arc<Debt>>,
    /// The budget that was not spent by `counted_at`.
    unspent: Duration,
    counted_at: Duration,
    slice: u32,
    next_race_at: Duration,
    /// Whether a task runs [`BrokerBudget::serve`].
    is_served: bool,
}

impl Budgets {
    pub fn new(env: &Env, limits: &Limits) -> Arc<Budgets> {
        Arc::new(Budgets {
            env: env.clone(),
            configured_bytes_per_s: limits.backlog_bytes_per_s_max,
            brokers: Mutex::default(),
        })
    }

    /// `own_bytes_per_s` is the sum of the plan's limits. It raises the default budget for this family, but
    /// not a configured one.
    pub fn for_family(self: &Arc<Self>, cluster_id: &str, own_bytes_per_s: u64) -> Arc<Share> {
        self.share(cluster_id, own_bytes_per_s, Rank::Linked(Duration::ZERO))
    }

    /// As [`Budgets::for_family`], with the limit of the table's file.
    pub fn for_table(self: &Arc<Self>, cluster_id: &str, own_bytes_per_s: u64) -> Arc<Share> {
        self.share(cluster_id, own_bytes_per_s, Rank::Table)
    }

    fn share(self: &Arc<Self>, cluster_id: &str, own_bytes_per_s: u64, rank: Rank) -> Arc<Share> {
        let default = own_bytes_per_s.max(Limits::BACKLOG_BYTES_PER_S_DEFAULT);
        Arc::new(Share {
            budgets: self.clone(),
            cluster_id: cluster_id.to_owned(),
            bytes_per_s: self.configured_bytes_per_s.unwrap_or(default),
            rank: Mutex::new(rank),
        })
    }
}

impl Share {
    pub fn account(self: &Arc<Self>, broker: i32) -> Account {
        let env = &self.budgets.env;
        let mut brokers = self.budgets.brokers.lock();
        let broker = brokers.entry((self.cluster_id.clone(), broker)).or_insert_with(|| {
            let queue = Queue {
                debts: VecDeque::new(),
                unspent: BURST,
                counted_at: env.elapsed(),
                slice: 0,
                next_race_at: Duration::ZERO,
                is_served: false,
            };
            Arc::new(BrokerBudget { env: env.clone(), queue: Mutex::new(queue) })
        });
        let debt =
            Debt { share: self.clone(), bytes: watch::Sender::new(0), is_racing: AtomicBool::new(false) };
        Account { broker: broker.clone(), debt: Arc::new(debt) }
    }

    /// Records how near the family is to its cutover.
    pub(crate) fn set_rank(&self, is_moving: bool, backlog_bytes: u64) {
        let time = self.time_for(backlog_bytes);
        *self.rank.lock() = if is_moving { Rank::Moving(time) } else { Rank::Linked(time) };
    }

    fn time_for(&self, bytes: u64) -> Duration {
        Duration::try_from_secs_f64(bytes as f64 / self.bytes_per_s as f64).unwrap_or(Duration::MAX)
    }
}

impl Account {
    /// Adds to the debt. Must be called on a tokio runtime.
    pub fn charge(&self, bytes: u64) {
        if bytes == 0 || self.debt.share.bytes_per_s == 0 {
            return;
        }
        let mut queue = self.broker.queue.lock();
        let before = self.debt.bytes.send_replace(self.debt_bytes().saturating_add(bytes));
        if self.debt.rank() == Rank::Racing {
            let now = self.broker.env.elapsed();
            let spacing = self.debt.share.time_for(bytes).min(RACE_SPACING_MAX) * RACE_PARTS;
            queue.next_race_at = (queue.next_race_at.max(now) + spacing).min(now + RACE_SPACING_MAX);
        }
        if before == 0 {
            queue.debts.push_back(self.debt.clone());
        }
        if queue.debts.len() == 1 {
            queue.spend_accrued(self.broker.env.elapsed());
        }
        if !queue.debts.is_empty() && !queue.is_served {
            queue.is_served = true;
            tokio::spawn(self.broker.clone().serve());
        }
    }

    /// Whether the reader may begin to read logs that retention is deleting.
    pub(crate) fn try_start_race(&self) -> bool {
        if self.debt.share.bytes_per_s == 0 || self.debt.rank() == Rank::Racing {
            return true;
        }
        let now = self.broker.env.elapsed();
        let mut queue = self.broker.queue.lock();
        if now < queue.next_race_at || queue.debts.iter().any(|debt| debt.rank() == Rank::Racing) {
            return false;
        }
        queue.next_race_at = now + RACE_SPACING_MIN;
        self.set_racing(true);
        true
    }

    pub(crate) fn set_racing(&self, is_racing: bool) {
        self.debt.is_racing.store(is_racing, Ordering::Relaxed);
    }

    /// Cancels up to `bytes` of the debt, and returns the cancelled amount.
    pub(crate) fn cancel(&self, bytes: u64) -> u64 {
        let mut queue = self.broker.queue.lock();
        let before = self.debt.bytes.send_replace(self.debt_bytes().saturating_sub(bytes));
        if (1..=bytes).contains(&before) {
            queue.debts.retain(|debt| !Arc::ptr_eq(debt, &self.debt));
        }
        before.min(bytes)
    }

    pub(crate) fn debt_bytes(&self) -> u64 {
        *self.debt.bytes.borrow()
    }

    /// Resolves when the account has no debt.
    pub async fn settled(&self) {
        // The sender lives as long as `self`.
        let _ = self.debt.bytes.subscribe().wait_for(|bytes| *bytes == 0).await;
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.cancel(u64::MAX);
    }
}

impl BrokerBudget {
    /// Pays debts until none is left.
    async fn serve(self: Arc<Self>) {
        loop {
            self.env.sleep(SLICE).await;
            let mut queue = self.queue.lock();
            queue.slice = (queue.slice + 1) % SLICES_PER_CYCLE;
            queue.spend_accrued(self.env.elapsed());
            if queue.debts.is_empty() {
                queue.is_served = false;
                return;
            }
        }
    }
}

impl Queue {
    /// Spends the budget that has accrued by `now`.
    fn spend_accrued(&mut self, now: Duration) {
        self.unspent = BURST.min(self.unspent + now.saturating_sub(self.counted_at));
        self.counted_at = now;
        let mut is_remainder = false;
        while let Some((index, debt)) = self.take_next() {
            let owed = *debt.bytes.borrow();
            let granted = owed.min((self.unspent.as_secs_f64() * debt.share.bytes_per_s as f64) as u64);
            self.unspent = self.unspent.saturating_sub(debt.share.time_for(granted));
            debt.bytes.send_replace(owed - granted);
            if granted < owed {
                // The remainder of a slice may be next to nothing, so it must not cost the reader its turn.
                let place = if is_remainder { index } else { self.debts.len() };
                self.debts.insert(place, debt);
                return;
            }
            is_remainder = true;
        }
    }

    fn take_next(&mut self) -> Option<(usize, Arc<Debt>)> {
        let ranks = || self.debts.iter().map(|debt| debt.rank());
        let reserved = match self.slice {
            0 => Some(0),
            1 => ranks().position(|rank| rank == Rank::Table),
            _ => None,
        };
        let index = reserved.or_else(|| Some(ranks().zip(0..).min()?.1))?;
        Some((index, self.debts.remove(index)?))
    }
}
