//! Sizes the fetches from one broker. Nothing arrives during the round trip between two fetches, so a fetch
//! from a distant broker must last many round trips. Pure.

use std::time::Duration;

/// The size of a fetch from a near broker. A larger one would only need more memory.
const USUAL_BYTES: usize = 8 << 20;
const USUAL_PARTITION_BYTES: usize = 2 << 20;
/// The limit of a partition that was read to its end. It is below a backlog's, so that a split fetch spreads
/// the backlogs evenly.
pub(crate) const TAIL_BYTES: usize = USUAL_PARTITION_BYTES - 1;
/// With fetches of this length, the network is busy for seven eighths of the time.
const ROUND_TRIPS_PER_FETCH: u32 = 8;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FetchWindow {
    measured_bytes: usize,
}

impl FetchWindow {
    pub(crate) fn bytes(self) -> usize {
        self.measured_bytes.max(USUAL_BYTES)
    }

    /// The limit of each of the partitions that have a backlog.
    pub(crate) fn backlog_bytes(self, backlogs: usize) -> usize {
        (self.measured_bytes / backlogs.max(1)).max(USUAL_PARTITION_BYTES)
    }

    /// Call this after a fetch of a backlog from a distant broker.
    pub(crate) fn adapt(&mut self, bytes: u64, took: Duration, round_trip: Duration) {
        let factor = (round_trip * ROUND_TRIPS_PER_FETCH).div_duration_f64(took.max(round_trip));
        self.measured_bytes = (bytes as f64 * factor) as usize;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The size and the rate, in bytes per millisecond, of the tenth fetch at a distance of 80 ms.
    fn settled(network_bytes_per_ms: usize) -> (usize, usize) {
        let mut window = FetchWindow::default();
        let took_ms = |bytes: usize| 80 + bytes / network_bytes_per_ms;
        for _ in 0..10 {
            let took = Duration::from_millis(took_ms(window.bytes()) as u64);
            window.adapt(window.bytes() as u64, took, Duration::from_millis(80));
        }
        (window.bytes(), window.bytes() / took_ms(window.bytes()))
    }

    #[test]
    fn fetches_grow_until_they_fill_the_network() {
        let (bytes, rate) = settled(50_000);
        assert!(rate > 43_000 && bytes < 30_000_000, "{bytes} bytes, {rate} per ms");
        assert_eq!(settled(2_000).0, USUAL_BYTES);
    }
}
