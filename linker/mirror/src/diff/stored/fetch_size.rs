//! Adapts the size of the diff's fetches to the more distant side. The sides are fetched in step, so the
//! smaller fetch would limit the rate of both. Pure.

use std::time::Duration;

use towpath_wire::client::DISTANT_ROUND_TRIP;

use super::super::batch_reader::{CONCURRENT_FETCHES_MAX, FETCH_PARTITION_BYTES_MAX, TIMEOUT};

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FetchSize {
    doublings: u32,
}

impl FetchSize {
    /// The multiple of the usual size.
    pub(super) fn scale(self) -> usize {
        1 << self.doublings
    }

    /// After a fetch that returned `bytes` of wanted batches. On a slow network, a fetch stays well within
    /// its timeout.
    pub(super) fn adapt(&mut self, bytes: u64, took: Duration, round_trip: Duration) {
        let may_have_more = bytes >= (self.scale() * FETCH_PARTITION_BYTES_MAX as usize / 2) as u64;
        if took > TIMEOUT / 3 {
            self.doublings = self.doublings.saturating_sub(1);
        } else if may_have_more
            && round_trip >= DISTANT_ROUND_TRIP
            && took < TIMEOUT / 6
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
            size.adapt(bytes, took, Duration::from_millis(round_trip_ms));
        }
        size.scale()
    }

    #[test]
    fn fetches_grow_only_for_a_backlog_on_a_distant_and_fast_network() {
        assert_eq!(settled(80, 1_000_000, u64::MAX), 8);
        assert_eq!(settled(1, 1_000_000, u64::MAX), 1);
        assert_eq!(settled(1, 20_000, u64::MAX), 1);
        assert_eq!(settled(80, 1_000_000, 10_000), 1);
        assert_eq!(settled(80, 3_000, u64::MAX), 2);
    }
}
