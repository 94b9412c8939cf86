//! The one rule for the size of a reader's fetches. Pure.
//!
//! Nothing arrives during the round trip between two fetches, so a fetch from a distant broker grows until it
//! lasts many round trips.
//!
//! A quota takes precedence. A broker that finds a response too large for the rest of the client's quota
//! window discards it, and does not count it (KIP-219). It only trims a fetch to the size of the whole window.
//! So while other readers keep using a part of the quota, a fetch of the same size is discarded every time.

use std::time::Duration;

use super::DISTANT_ROUND_TRIP;

/// With fetches of this length, the network is busy for seven eighths of the time.
const ROUND_TRIPS_PER_FETCH: u32 = 8;
/// A broker returns at least one batch anyway.
const THROTTLED_BYTES_MIN: usize = 4 << 10;

/// The size of one reader's next fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchSize {
    usual_bytes: usize,
    bytes_max: usize,
    /// The size that fills the network to a distant broker; 0 for a near one.
    distant_bytes: usize,
    /// The limit since a broker has discarded a response.
    throttled_bytes: Option<usize>,
}

impl FetchSize {
    /// `usual_bytes` is the size for a near broker that does not throttle.
    pub const fn new(usual_bytes: usize, bytes_max: usize) -> FetchSize {
        FetchSize { usual_bytes, bytes_max, distant_bytes: 0, throttled_bytes: None }
    }

    /// The limit of the whole response.
    pub fn bytes(self) -> usize {
        self.unthrottled_bytes().min(self.throttled_bytes.unwrap_or(usize::MAX))
    }

    fn unthrottled_bytes(self) -> usize {
        self.distant_bytes.max(self.usual_bytes).min(self.bytes_max)
    }

    /// The limit of each of the partitions that have a backlog, which is `usual_bytes` for a near broker. It
    /// ignores the quota, because a fetch session must list every partition whose limit has changed.
    pub fn backlog_bytes(self, backlogs: usize, usual_bytes: usize) -> usize {
        (self.distant_bytes / backlogs.max(1)).max(usual_bytes)
    }

    /// The size of each of the concurrent fetches from this many brokers. They share the network and the
    /// memory, but each broker has its own quota.
    pub fn shared_by(self, brokers: usize) -> FetchSize {
        let brokers = brokers.max(1);
        FetchSize { bytes_max: self.bytes_max / brokers, distant_bytes: self.distant_bytes / brokers, ..self }
    }

    /// Whether a smaller fetch remains to be tried if this one is throttled.
    pub fn can_shrink(self) -> bool {
        self.bytes() > THROTTLED_BYTES_MIN
    }

    /// Call this when a broker has discarded a response.
    pub fn shrink(&mut self) {
        self.throttled_bytes = Some((self.bytes() / 2).max(THROTTLED_BYTES_MIN));
    }

    /// Call this after every response, with the size of its batches.
    pub fn adapt_to_quota(&mut self, bytes: u64, is_throttled: bool) {
        if is_throttled {
            // Brokers before Kafka 2.0 delay a response instead of discarding it.
            if bytes == 0 {
                self.shrink();
            }
        } else if let Some(limit) = self.throttled_bytes
            // A small response does not show that the quota has room for a larger one.
            && bytes >= limit as u64 / 2
        {
            let doubled = limit.saturating_mul(2);
            self.throttled_bytes = (doubled < self.unthrottled_bytes()).then_some(doubled);
        }
    }

    /// Call this after a fetch that did not wait for new records.
    pub fn adapt_to_distance(&mut self, bytes: u64, took: Duration, round_trip: Duration) {
        if round_trip < DISTANT_ROUND_TRIP || bytes == 0 {
            return;
        }
        let wanted = round_trip * ROUND_TRIPS_PER_FETCH;
        let fitting = (bytes as f64 * wanted.div_duration_f64(took.max(round_trip))) as usize;
        // A quick fetch may have been small only because its partitions have ended.
        self.distant_bytes = if took > wanted { fitting } else { fitting.max(self.distant_bytes) };
    }

    /// Returns to the size for a near broker, to save memory.
    pub fn forget_distance(&mut self) {
        self.distant_bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const MIB: usize = 1 << 20;
    const USUAL: FetchSize = FetchSize::new(8 * MIB, 48 * MIB);

    /// Apache Kafka's `consumer_byte_rate` with its default window: eleven samples of one second.
    struct Quota {
        bytes_per_s: usize,
        /// The second in which each sample began, and its bytes.
        samples: VecDeque<(usize, usize)>,
    }

    impl Quota {
        /// The bytes that are sent, or the throttle time in ms of a discarded response.
        fn fetch(&mut self, bytes_max: usize, now_ms: usize) -> Result<usize, usize> {
            let bytes = bytes_max.min(10 * self.bytes_per_s);
            self.samples.retain(|(second, _)| second + 11 > now_ms / 1_000);
            let oldest_ms = self.samples.front().map_or(now_ms, |(second, _)| second * 1_000);
            let allowed = self.bytes_per_s * (now_ms - oldest_ms).max(10_000) / 1_000;
            let used: usize = self.samples.iter().map(|(_, bytes)| bytes).sum();
            if used + bytes > allowed {
                return Err(((used + bytes - allowed) * 1_000).div_ceil(self.bytes_per_s));
            }
            self.samples.push_back((now_ms / 1_000, bytes));
            Ok(bytes)
        }
    }

    /// The bytes of a backlog that are read in 120 s at 1 MiB/s, while another reader wants 40% of that.
    fn read_beside_live_writes(size: &mut FetchSize, adapts: bool) -> usize {
        let mut quota = Quota { bytes_per_s: MIB, samples: VecDeque::new() };
        let (mut read, mut next_fetch_ms) = (0, 10_000);
        for now_ms in (0..130_000_usize).step_by(10) {
            if now_ms.is_multiple_of(100) {
                let _ = quota.fetch(MIB * 4 / 100, now_ms);
            }
            if now_ms >= next_fetch_ms {
                let fetched = quota.fetch(size.bytes(), now_ms);
                read += fetched.unwrap_or(0);
                next_fetch_ms = now_ms + fetched.err().unwrap_or(0);
                if adapts {
                    size.adapt_to_quota(fetched.unwrap_or(0) as u64, fetched.is_err());
                }
            }
        }
        read
    }

    #[test]
    fn a_backlog_gets_the_rest_of_a_shared_quota_and_its_fetches_grow_again() {
        let mut size = USUAL;
        assert_eq!(read_beside_live_writes(&mut size, false), 0);
        let read = read_beside_live_writes(&mut size, true);
        assert!(read > 60 * MIB, "{read}");
        for _ in 0..11 {
            size.adapt_to_quota(size.bytes() as u64, false);
        }
        assert_eq!(size, USUAL);
    }

    #[test]
    fn live_writes_between_the_fetches_of_a_backlog_do_not_undo_the_shrinking() {
        let mut size = USUAL;
        size.adapt_to_quota(0, true);
        size.adapt_to_quota(1_000, false);
        assert_eq!(size.bytes(), 4 * MIB);
    }

    /// The size and the rate, in bytes per millisecond, after ten fetches.
    fn settled(round_trip_ms: u64, network_bytes_per_ms: u64) -> (u64, u64) {
        let mut size = USUAL;
        let took_ms = |bytes: u64| round_trip_ms + bytes / network_bytes_per_ms;
        for _ in 0..10 {
            let bytes = size.bytes() as u64;
            let took = Duration::from_millis(took_ms(bytes));
            size.adapt_to_quota(bytes, false);
            size.adapt_to_distance(bytes, took, Duration::from_millis(round_trip_ms));
        }
        let bytes = size.bytes() as u64;
        (bytes, bytes / took_ms(bytes))
    }

    #[test]
    fn fetches_grow_only_until_they_fill_the_network_to_a_distant_broker() {
        let (bytes, rate) = settled(80, 50_000);
        assert!(rate > 43_000 && bytes < 30_000_000, "{bytes} bytes, {rate} per ms");
        assert_eq!(settled(80, 1_000_000).0, 48 << 20);
        assert_eq!(settled(80, 2_000).0, 8 << 20);
        assert_eq!(settled(1, 10_000_000).0, 8 << 20);
    }
}
