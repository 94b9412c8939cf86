//! Decides when the object WAL's next put may begin. Object stores charge for each request, whatever its
//! size.
//!
//! Regular puts are one batching delay apart. A put for a blocked producer begins earlier, and the budget
//! pays for that from a reserve: with a budget of N puts per second, at most N × (T + [`RESERVE`]) slots are
//! written in any T seconds. Only transactions and transfers exceed that.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use towpath_env::rate_limit::RateLimit;
use towpath_wire::private::PutBudgetStatus;

use crate::storage::{Batching, StorePrices, WalMetrics};

/// An idle WAL saves up the regular puts of this time, and may then use them without a delay.
const BURST: Duration = Duration::from_secs(2);
/// A full reserve has the puts that the budget allows in this time.
const RESERVE: Duration = Duration::from_secs(6 * 3_600);
/// The budget limits a producer once this many more puts have delayed a backlog than have not. A single burst
/// does not count.
const LIMITING_PUTS: u32 = 8;
const LIMITING_SHOWN_FOR: Duration = Duration::from_secs(60);
const TIMED_PUTS: usize = 64;

/// Why queued records should not wait for the next regular put, from the weakest reason to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FlushReason {
    /// A producer has reached its limit of requests in flight, but can keep up with larger batches. It may
    /// use half of the reserve.
    Blocked,
    /// The batches of such a producer cannot grow, so each delay lowers its throughput. It may use the whole
    /// reserve.
    Backlog,
    /// The next step of a transaction waits.
    Transaction,
    /// A transfer or a stop waits.
    Immediate,
}

/// A token bucket. All times are by `Env::elapsed`.
struct Bucket {
    /// The time that one put uses up.
    interval: Duration,
    capacity: Duration,
    /// When the bucket will be full again.
    refilled_at: Duration,
}

impl Bucket {
    /// When a put would leave the bucket with at most `used_max` to refill.
    fn allows_at(&self, used_max: Duration) -> Duration {
        (self.refilled_at + self.interval).saturating_sub(used_max)
    }

    /// An empty bucket runs up no debt, which would delay later records without a bound.
    fn spend(&mut self, now: Duration) {
        self.refilled_at = (self.refilled_at.max(now) + self.interval).min(now + self.capacity);
    }
}

/// Each lane of a front also has one, for its staging objects.
pub(crate) struct PutBudget {
    regular: Bucket,
    reserve: Bucket,
    delayed_backlogs: u32,
    limited_at: Option<Duration>,
    limit_warnings: RateLimit,
    put_times: VecDeque<Duration>,
}

impl PutBudget {
    /// Both buckets begin full.
    pub fn new(batching: Batching) -> PutBudget {
        let bucket = |interval, capacity| Bucket { interval, capacity, refilled_at: Duration::ZERO };
        PutBudget {
            regular: bucket(batching.delay, BURST),
            reserve: bucket(batching.budget_interval.unwrap_or_default(), RESERVE),
            delayed_backlogs: 0,
            limited_at: None,
            limit_warnings: RateLimit::every(Duration::from_secs(600)),
            put_times: VecDeque::new(),
        }
    }

    /// The earliest time of the next put.
    pub fn next_put_at(&self, urgency: Option<FlushReason>) -> Duration {
        let regular = self.regular.allows_at(BURST);
        match urgency {
            None => regular,
            Some(FlushReason::Blocked) => regular.min(self.reserve.allows_at(RESERVE / 2)),
            Some(FlushReason::Backlog) => regular.min(self.reserve.allows_at(RESERVE)),
            Some(FlushReason::Transaction | FlushReason::Immediate) => Duration::ZERO,
        }
    }

    /// Counts a put that begins now. Returns whether the budget is limiting the producer that has waited for
    /// it.
    pub fn spend(&mut self, now: Duration, urgency: Option<FlushReason>) -> bool {
        self.regular.spend(now);
        self.reserve.spend(now);
        let is_delayed = urgency == Some(FlushReason::Backlog) && self.next_put_at(urgency) > now;
        self.delayed_backlogs = if is_delayed {
            (self.delayed_backlogs + 1).min(LIMITING_PUTS)
        } else {
            self.delayed_backlogs.saturating_sub(1)
        };
        let is_limiting = self.delayed_backlogs == LIMITING_PUTS;
        self.limited_at = self.limited_at.max(is_limiting.then_some(now));
        is_limiting
    }

    pub fn report_limit(&self, metrics: &WalMetrics) {
        metrics.budget_limited.inc();
        if self.limit_warnings.due().is_some() {
            tracing::warn!(
                "the put budget limits the throughput of a producer; fix: replace the budget with \
                 storage.wal_batching_delay_ms, or raise the producer's batch.size"
            );
        }
    }

    pub fn landed(&mut self, took: Duration) {
        self.put_times.truncate(TIMED_PUTS - 1);
        self.put_times.push_front(took);
    }

    /// The median of the recent puts. With a mean, one stall would block a producer cutover.
    pub fn put_time(&self) -> Option<Duration> {
        let mut times = Vec::from(self.put_times.clone());
        times.sort_unstable();
        times.get(times.len().checked_sub(1)? / 2).copied()
    }

    /// `None` without a budget.
    pub fn status(&self, now: Duration, prices: StorePrices) -> Option<PutBudgetStatus> {
        (!self.reserve.interval.is_zero()).then(|| PutBudgetStatus {
            dollars_per_month_max: prices.dollars_per_month(self.reserve.interval).round() as u64,
            reserve_percent: (100.0 * self.reserve_ratio(now)).round() as u64,
            is_limiting: self.is_limiting(now),
        })
    }

    pub fn reserve_ratio(&self, now: Duration) -> f64 {
        1.0 - self.reserve.refilled_at.saturating_sub(now).div_duration_f64(RESERVE)
    }

    fn is_limiting(&self, now: Duration) -> bool {
        self.limited_at.is_some_and(|limited_at| now < limited_at + LIMITING_SHOWN_FOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::Format;
    use crate::storage::StorageConfig;

    const HOUR: Duration = Duration::from_secs(3_600);

    /// Puts as often as the budget and a round trip of 20 ms allow. Returns the number of puts.
    fn run(budget: &mut PutBudget, hours: std::ops::Range<u32>, urgency: Option<FlushReason>) -> u32 {
        let (mut now, mut puts) = (HOUR * hours.start, 0);
        while now < HOUR * hours.end {
            budget.spend(now, urgency);
            (now, puts) = (budget.next_put_at(urgency).max(now + Duration::from_millis(20)), puts + 1);
        }
        puts
    }

    #[test]
    fn one_stall_does_not_change_the_duration_of_a_put() {
        let mut budget = PutBudget::new(Batching::default());
        for ms in [5_000, 20, 22, 21] {
            budget.landed(Duration::from_millis(ms));
        }
        assert_eq!(budget.put_time(), Some(Duration::from_millis(21)));
    }

    #[test]
    fn the_reserve_is_bounded_refills_under_load_and_only_a_delayed_backlog_raises_the_alarm() {
        // $60 a month are 16,457 puts an hour.
        let budget = &mut PutBudget::new(StorageConfig::default().batching(None, Format::V1));
        assert!(run(budget, 0..1, Some(FlushReason::Blocked)).abs_diff(16_457 * (1 + 3)) < 5);
        assert!(!budget.is_limiting(HOUR));
        assert!(run(budget, 1..2, Some(FlushReason::Backlog)).abs_diff(16_457 * (1 + 3)) < 5);
        assert!(budget.is_limiting(2 * HOUR));
        assert_eq!(run(budget, 2..3, Some(FlushReason::Transaction)), 50 * 3_600);
        assert_eq!(run(budget, 3..15, None), 4 * 12 * 3_600);
        assert!((budget.reserve_ratio(15 * HOUR) - 0.25).abs() < 0.001 && !budget.is_limiting(15 * HOUR));

        let latency = StorageConfig { wal_batching_delay_ms: Some(250), ..StorageConfig::default() };
        let budget = &mut PutBudget::new(latency.batching(None, Format::V1));
        assert_eq!(run(budget, 0..2, Some(FlushReason::Backlog)), 50 * 2 * 3_600);
        assert!(!budget.is_limiting(2 * HOUR));
    }
}
