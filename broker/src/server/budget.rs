//! Bytes in flight over all connections, and each connection's share of them.
//!
//! Back-pressure is by waiting: a connection that can't charge its next bytes is not read, so the client's
//! own socket fills. A connection that waits in the middle of a frame keeps what it has charged; for that not
//! to become a deadlock, one holder at a time may overdraw the budget until its charge ends. The most that
//! can be held is therefore the budget and one frame.
//!
//! A client decides when it sends the rest of a frame, and when it reads a response. So a budget can be divided
//! into [`Shares`], of which one principal cannot take all.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use prometheus::IntGauge;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A bound on bytes in flight.
pub struct ByteBudget {
    whole: Arc<Pool>,
    /// A narrower bound, within which this budget takes bytes of the whole.
    share: Option<Arc<Pool>>,
}

struct Pool {
    permits: Semaphore,
    overdraft: Arc<Semaphore>,
    held: Option<IntGauge>,
}

impl Pool {
    fn new(bytes_max: usize, held: Option<IntGauge>) -> Arc<Pool> {
        let permits = Semaphore::new(bytes_max.min(Semaphore::MAX_PERMITS));
        Arc::new(Pool { permits, overdraft: Arc::new(Semaphore::new(1)), held })
    }

    fn measure(&self, change: i64) {
        if let Some(held) = &self.held {
            held.add(change);
        }
    }
}

impl ByteBudget {
    /// A budget of `bytes_max`; `held` shows what is charged.
    pub fn new(bytes_max: usize, held: IntGauge) -> Arc<ByteBudget> {
        Arc::new(ByteBudget { whole: Pool::new(bytes_max, Some(held)), share: None })
    }

    /// A charge of nothing yet.
    pub fn charge(&self) -> Charge {
        Charge { of_whole: Part::of(&self.whole), of_share: self.share.as_ref().map(Part::of) }
    }
}

/// A budget in which each key has its own bound. The bounds together may exceed the whole.
pub struct Shares<K> {
    whole: Arc<Pool>,
    share_bytes: usize,
    in_use: Mutex<HashMap<K, Weak<Pool>>>,
}

impl<K: Eq + Hash> Shares<K> {
    /// The whole has room for `full_shares` shares.
    pub fn new(share_bytes: usize, full_shares: usize, held: IntGauge) -> Shares<K> {
        let whole = Pool::new(share_bytes.saturating_mul(full_shares), Some(held));
        Shares { whole, share_bytes, in_use: Mutex::default() }
    }

    pub fn of(&self, key: K) -> Arc<ByteBudget> {
        let mut in_use = self.in_use.lock();
        let share = in_use.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            if in_use.len() == in_use.capacity() {
                in_use.retain(|_, share| share.strong_count() > 0);
            }
            let share = Pool::new(self.share_bytes, None);
            in_use.insert(key, Arc::downgrade(&share));
            share
        });
        Arc::new(ByteBudget { whole: Arc::clone(&self.whole), share: Some(share) })
    }
}

/// Bytes held of a budget; released on drop.
pub struct Charge {
    of_whole: Part,
    /// Grows first, so that a principal who waits for its share takes nothing of the whole.
    of_share: Option<Part>,
}

impl Charge {
    /// Holds `bytes` more, waiting while the budget is used up. Dropping the future does not change [`Charge::bytes`].
    pub async fn grow(&mut self, bytes: u32) {
        let wanted = self.bytes() + bytes as usize;
        if let Some(share) = &mut self.of_share {
            let missing = wanted.saturating_sub(share.bytes()) as u32;
            // The holder of the share's overdraft may be waiting for this charge to end.
            if self.of_whole.overdraft.is_some() {
                share.overdraw(missing);
            } else {
                share.grow(missing).await;
            }
        }
        self.of_whole.grow(bytes).await;
    }

    /// Holds `bytes` more, waiting while the budget is used up, without the right to overdraw: for callers
    /// that hold nothing yet.
    pub async fn grow_within(&mut self, bytes: u32) {
        if let Some(share) = &mut self.of_share {
            share.grow_within(bytes).await;
        }
        self.of_whole.grow_within(bytes).await;
    }

    /// Holds `bytes` more if they are free now.
    pub fn try_grow(&mut self, bytes: u32) -> bool {
        self.of_share.as_mut().is_none_or(|share| share.try_grow(bytes)) && self.of_whole.try_grow(bytes)
    }

    /// Releases all but `bytes`; a charge smaller than that stays as it is.
    pub fn shrink_to(&mut self, bytes: usize) {
        self.of_whole.shrink_to(bytes);
        if let Some(share) = &mut self.of_share {
            share.shrink_to(bytes);
        }
    }

    /// Bytes held.
    pub fn bytes(&self) -> usize {
        self.of_whole.bytes()
    }
}

/// The bytes that a charge holds of one pool.
struct Part {
    pool: Arc<Pool>,
    permits: usize,
    overdrawn: usize,
    overdraft: Option<OwnedSemaphorePermit>,
}

impl Part {
    fn of(pool: &Arc<Pool>) -> Part {
        Part { pool: Arc::clone(pool), permits: 0, overdrawn: 0, overdraft: None }
    }

    async fn grow(&mut self, bytes: u32) {
        if self.try_grow(bytes) {
            return;
        }
        let overdraft = Arc::clone(&self.pool.overdraft);
        tokio::select! {
            biased;
            () = self.grow_within(bytes) => {}
            granted = overdraft.acquire_owned() => {
                self.overdraft = granted.ok();
                self.overdraw(bytes);
            }
        }
    }

    async fn grow_within(&mut self, bytes: u32) {
        // A pool's semaphore is never closed; if it were, the bytes would go uncounted.
        if let Ok(permits) = self.pool.permits.acquire_many(bytes).await {
            permits.forget();
            self.permits += bytes as usize;
            self.pool.measure(i64::from(bytes));
        }
    }

    fn try_grow(&mut self, bytes: u32) -> bool {
        if self.overdraft.is_some() {
            self.overdraw(bytes);
            return true;
        }
        let Ok(permits) = self.pool.permits.try_acquire_many(bytes) else { return false };
        permits.forget();
        self.permits += bytes as usize;
        self.pool.measure(i64::from(bytes));
        true
    }

    fn shrink_to(&mut self, bytes: usize) {
        let give_back = self.permits.saturating_sub(bytes);
        self.permits -= give_back;
        self.pool.permits.add_permits(give_back);
        self.pool.measure(-(give_back as i64));
    }

    fn bytes(&self) -> usize {
        self.permits + self.overdrawn
    }

    fn overdraw(&mut self, bytes: u32) {
        self.overdrawn += bytes as usize;
        self.pool.measure(i64::from(bytes));
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        self.pool.permits.add_permits(self.permits);
        self.pool.measure(-(self.bytes() as i64));
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn budget(bytes_max: usize) -> Arc<ByteBudget> {
        ByteBudget::new(bytes_max, IntGauge::new("held", "held").unwrap())
    }

    fn held(budget: &ByteBudget) -> i64 {
        budget.whole.held.as_ref().unwrap().get()
    }

    #[tokio::test]
    async fn the_charge_that_overdraws_the_whole_never_waits_for_its_share() {
        let shares = Shares::new(100, 2, IntGauge::new("held", "held").unwrap());
        let [mut ann, mut bob, mut first, mut second] =
            ["ann", "bob", "eve", "eve"].map(|user| shares.of(user).charge());
        ann.grow(100).await;
        bob.grow(100).await;
        first.grow(100).await;
        assert!(second.grow(1).now_or_never().is_none());
        assert!(first.grow(50).now_or_never().is_some());
        drop(first);
        second.grow(1).await;
        assert_eq!(second.bytes(), 1);
    }

    #[tokio::test]
    async fn when_all_is_held_one_overdraws_and_the_next_waits_until_something_is_released() {
        let budget = budget(100);
        let mut first = budget.charge();
        first.grow(100).await;
        let mut second = budget.charge();
        second.grow(50).await;
        second.grow(50).await;
        assert_eq!((second.bytes(), held(&budget)), (100, 200));
        let mut third = budget.charge();
        assert!(third.grow(1).now_or_never().is_none());
        drop(first);
        third.grow(1).await;
        assert_eq!(held(&budget), 101);
        drop((second, third));
        assert_eq!((held(&budget), budget.whole.permits.available_permits()), (0, 100));
    }

    #[tokio::test]
    async fn what_is_not_needed_is_released_at_once() {
        let budget = budget(100);
        let mut charge = budget.charge();
        assert!(charge.try_grow(100));
        charge.shrink_to(30);
        assert!(!budget.charge().try_grow(71));
        assert!(budget.charge().try_grow(70));
    }
}
