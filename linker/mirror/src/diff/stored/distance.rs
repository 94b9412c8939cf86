//! What one comparison passes to the next about the network, so that short rounds do not consist of round
//! trips. Pure.

use std::time::Duration;

use towpath_wire::client::FetchSize;

/// librdkafka's sample takes several round trips, during which nothing else is compared. The library also
/// prefetches and decompresses far more than the sample.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(in super::super) struct NetworkHints {
    /// The round trip to the source, as of the last fetch of stored batches.
    pub(in super::super) source_round_trip: Duration,
    /// The sides are fetched in step, so they have one size. Otherwise the smaller fetch would limit the rate
    /// of both. `None` before the first comparison.
    pub(super) fetch_size: Option<FetchSize>,
    next_sample_at: Duration,
}

impl NetworkHints {
    /// Returns whether the comparison that begins now leaves a sample to librdkafka.
    pub(super) fn take_sample(&mut self, now: Duration) -> bool {
        let is_due = now >= self.next_sample_at;
        if is_due {
            self.next_sample_at = now + SAMPLE_INTERVAL;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_comparison_is_sampled_and_then_one_every_ten_seconds() {
        let mut distance = NetworkHints::default();
        let sampled = (0..25).filter(|second| distance.take_sample(Duration::from_secs(*second)));
        assert_eq!(Vec::from_iter(sampled), [0, 10, 20]);
    }
}
