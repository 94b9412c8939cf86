//! Adapts the size of a side's fetches to its distance. A side has one fetch in flight for each broker, so the rate is at most that size
//! for each round trip. Pure.

use std::time::Duration;

use super::super::batch_reader::{CONCURRENT_FETCHES_MAX, FETCH_PARTITION_BYTES_MAX, TIMEOUT};

/// A faster fetch gains little from being larger.
const DISTANT: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FetchSize {
    doublings: u32,
}

impl FetchSize {
    /// The multiple of the usual size.
    pub(super) fn scale(self) -> usize {
        1 << self.doublings
    }

    /// After a fetch that returned `bytes` of wanted batches. On a slow network, a fetch stays well within its timeout.
    pub(super) fn adapt(&mut self, bytes: u64, took: Duration) {
        let may_have_more = bytes >= (self.scale() * FETCH_PARTITION_BYTES_MAX as usize / 2) as u64;
        if took > TIMEOUT / 3 {
            self.doublings = self.doublings.saturating_sub(1);
        } else if may_have_more
            && (DISTANT..TIMEOUT / 6).contains(&took)
            && self.scale() < CONCURRENT_FETCHES_MAX
        {
            self.doublings += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The scale after many fetches of one partition with `backlog` bytes for each.
    fn settled(round_trip_ms: u64, bytes_per_ms: u64, backlog: u64) -> usize {
        let mut size = FetchSize::default();
        for _ in 0..20 {
            let bytes = backlog.min(size.scale() as u64 * FETCH_PARTITION_BYTES_MAX as u64);
            let took = Duration::from_millis(round_trip_ms + bytes / bytes_per_ms);
            assert!(took < TIMEOUT / 2);
            size.adapt(bytes, took);
        }
        size.scale()
    }

    #[test]
    fn fetches_grow_only_for_a_backlog_on_a_distant_and_fast_network() {
        assert_eq!(settled(80, 1_000_000, u64::MAX), 8);
        assert_eq!(settled(1, 1_000_000, u64::MAX), 1);
        assert_eq!(settled(80, 1_000_000, 10_000), 1);
        assert_eq!(settled(80, 3_000, u64::MAX), 2);
    }
}
