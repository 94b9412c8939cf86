//! Limits how fast a link reads from one source broker: by bandwidth, and by backing off when the broker
//! slows down.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use towpath_plans::Side;
use towpath_plans::model::LinkOptions;

use super::backlog::Backlog;
use super::budget::Share;
use super::budget::delays::Delays;

/// Fetches whose latency is above this multiple of the usual one count as a slow broker.
const SLOW_FACTOR: u32 = 4;
/// Weight of one new sample in the usual latency, as a divisor.
const SMOOTHING: u32 = 16;

/// When the bytes read so far are within a bandwidth limit.
pub(crate) type ThrottledUntil = Arc<Mutex<Duration>>;

/// How fast the fetchers of one family may read.
pub struct FetchLimits {
    plan: LinkOptions,
    /// The family's share of the source brokers' budgets.
    pub(crate) share: Arc<Share>,
    /// Where the fetchers with a backlog have spent their time since the backlog was last measured.
    pub(crate) delays: Mutex<Delays>,
    /// By broker of the origin. Its fetchers through different workers share the plan's bandwidth.
    used: Mutex<BTreeMap<(Side, i32), BrokerLimits>>,
}

impl FetchLimits {
    pub fn new(plan: LinkOptions, share: Arc<Share>) -> FetchLimits {
        FetchLimits { plan, share, delays: Mutex::default(), used: Mutex::default() }
    }

    /// The limits for one broker on all reads, and on the backlog alone; 0 means unlimited.
    pub(crate) fn bytes_per_s(&self, origin: Side) -> (u64, u64) {
        match origin {
            // The write-back adds no load, because the producers would otherwise have written these records
            // to the source.
            Side::Target => (0, 0),
            Side::Source if self.plan.limits_live_writes() => (self.plan.bandwidth_bytes_per_s_max, 0),
            Side::Source => (0, self.plan.bandwidth_bytes_per_s_max),
        }
    }

    pub(crate) fn of_broker(&self, origin: Side, broker: i32) -> (Pace, Backlog) {
        let (total_limit, backlog_limit) = self.bytes_per_s(origin);
        let used = self.used.lock().entry((origin, broker)).or_default().clone();
        let pace = Pace::new(total_limit, Duration::from_millis(self.plan.backoff_fetch_ms));
        let backlog = Backlog::new(self.share.account(broker), backlog_limit);
        (Pace { throttled_until: used.total, ..pace }, backlog.sharing(used.backlog))
    }
}

/// What a family's fetchers have used of the plan's limits for one broker.
#[derive(Clone, Default)]
struct BrokerLimits {
    total: ThrottledUntil,
    backlog: ThrottledUntil,
}

/// The pace of one fetcher. Times are durations since any fixed start.
#[derive(Debug)]
pub struct Pace {
    bytes_per_s: u64,
    /// A latency up to this never counts as slow.
    slow_latency_threshold: Duration,
    throttled_until: ThrottledUntil,
    usual_latency: Option<Duration>,
}

impl Pace {
    /// At most `bytes_per_s` bytes per second; 0: no limit.
    pub fn new(bytes_per_s: u64, slow_latency_threshold: Duration) -> Pace {
        Pace {
            bytes_per_s,
            slow_latency_threshold,
            throttled_until: ThrottledUntil::default(),
            usual_latency: None,
        }
    }

    /// How long to wait at `now` before the next fetch, after one that returned `bytes` within `latency`
    /// (`None`: the fetch was a long poll, whose duration says nothing about the broker's load).
    pub fn after(&mut self, bytes: u64, latency: Option<Duration>, now: Duration) -> Duration {
        let bandwidth = self.throttle(bytes, now);
        let courtesy =
            latency.filter(|_| bytes > 0).map_or(Duration::ZERO, |latency| self.latency_backoff(latency));
        bandwidth.max(courtesy)
    }

    /// Whether the bandwidth limit accounts for a wait that ends at `end`.
    pub fn limits_until(&self, end: Duration) -> bool {
        end <= *self.throttled_until.lock()
    }

    /// The usual latency of a fetch that brought data, once known.
    pub fn usual_latency(&self) -> Option<Duration> {
        self.usual_latency
    }

    fn throttle(&mut self, bytes: u64, now: Duration) -> Duration {
        if self.bytes_per_s == 0 {
            return Duration::ZERO;
        }
        let cost = Duration::from_secs_f64(bytes as f64 / self.bytes_per_s as f64);
        let mut throttled_until = self.throttled_until.lock();
        *throttled_until = now.max(*throttled_until) + cost;
        throttled_until.saturating_sub(now + cost.min(BURST))
    }

    /// The backoff after a fetch that returned records within `latency`.
    pub(crate) fn latency_backoff(&mut self, latency: Duration) -> Duration {
        let usual = *self.usual_latency.get_or_insert(latency);
        let slow = latency > self.slow_latency_threshold && latency > usual * SLOW_FACTOR;
        let sample = latency.min(usual * SLOW_FACTOR + Duration::from_millis(1));
        self.usual_latency = Some((usual * (SMOOTHING - 1) + sample) / SMOOTHING);
        // The delay equals the latency, so a slow broker spends at most half of its time on the link.
        if slow { latency } else { Duration::ZERO }
    }
}

/// The shortest time between the starts of two fetches of this many partitions without a backlog. A broker
/// checks every partition of a session in each fetch, about 1 µs each: with thousands of partitions and few
/// records, a fetch for each record would cost it a third of a core. Records that arrive meanwhile share one
/// fetch.
pub fn fetch_interval(partitions: usize) -> Duration {
    (INTERVAL_PER_PARTITION * u32::try_from(partitions).unwrap_or(u32::MAX)).min(INTERVAL_MAX)
}

/// The rest of [`fetch_interval`] after a fetch that took `latency`.
pub fn rest(partitions: usize, latency: Duration) -> Duration {
    rest_between(latency, fetch_interval(partitions))
}

/// The time from `now` to `end`, unless it is too short for a timer.
pub(crate) fn rest_between(now: Duration, end: Duration) -> Duration {
    let rest = end.saturating_sub(now);
    if rest < REST_MIN { Duration::ZERO } else { rest }
}

/// Shorter waits are skipped, since a timer takes about as long to fire: few partitions are fetched again at
/// once.
pub(crate) const REST_MIN: Duration = Duration::from_millis(1);
/// Ten times what a partition costs the broker in a fetch, so that a link which keeps up takes a tenth of a
/// core.
const INTERVAL_PER_PARTITION: Duration = Duration::from_micros(10);
/// Longest time that a record may wait for its fetch.
const INTERVAL_MAX: Duration = Duration::from_millis(50);

/// How far one response may exceed the bandwidth limit.
const BURST: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reading_stays_within_the_bandwidth() {
        let mut pace = Pace::new(1_000_000, Duration::MAX);
        let (mut now, mut read) = (Duration::ZERO, 0u64);
        while now < Duration::from_secs(10) {
            read += 500_000;
            now += pace.after(500_000, Some(Duration::from_millis(1)), now) + Duration::from_millis(1);
        }
        // Ten seconds' worth, and the burst of the last response.
        assert!((9_500_000..=10_600_000).contains(&read), "{read}");
    }

    #[test]
    fn many_partitions_are_fetched_less_often() {
        let at_once = Duration::ZERO;
        assert_eq!(rest(2_000, at_once), Duration::from_millis(20));
        assert_eq!(rest(50, at_once), Duration::ZERO);
        assert_eq!(rest(1_000_000, at_once), INTERVAL_MAX);
        // A long poll has already spared the broker.
        assert_eq!(rest(2_000, Duration::from_millis(500)), Duration::ZERO);
    }

    #[test]
    fn a_broker_that_slows_down_is_read_half_of_the_time() {
        let mut pace = Pace::new(0, Duration::from_millis(300));
        let fast = Duration::from_millis(5);
        for _ in 0..50 {
            assert_eq!(pace.after(1_000, Some(fast), Duration::ZERO), Duration::ZERO);
        }
        assert_eq!(pace.after(1_000, Some(Duration::from_millis(200)), Duration::ZERO), Duration::ZERO);
        let slow = Duration::from_millis(400);
        assert_eq!(pace.after(1_000, Some(slow), Duration::ZERO), slow);
        assert_eq!(pace.after(0, Some(slow), Duration::ZERO), Duration::ZERO);
        // A record that came after a long silence is no sign of a slow broker.
        assert_eq!(pace.after(1_000, None, Duration::ZERO), Duration::ZERO);
    }
}
