//! What one comparison tells the next about the network, so that short rounds do not consist of round trips.
//! Pure.

use std::time::Duration;

use towpath_wire::client::{DISTANT_ROUND_TRIP, FetchSize};

/// librdkafka's sample takes several round trips, during which nothing else is compared.
const DISTANT_SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(in super::super) struct Distance {
    /// The round trip to the source, as of the last fetch of stored batches.
    pub(in super::super) source_round_trip: Duration,
    /// The sides are fetched in step, so they have one size. Otherwise the smaller fetch would limit the rate
    /// of both. `None` before the first comparison.
    pub(super) fetch_size: Option<FetchSize>,
    next_sample_at: Duration,
    /// A worker samples as rarely as a distant reader. librdkafka prefetches far more than the sample, and that
    /// cost would recur for every worker in every round.
    pub(in super::super) is_worker: bool,
}

impl Distance {
    pub(in super::super) fn of_worker() -> Distance {
        Distance { is_worker: true, ..Distance::default() }
    }

    /// Returns whether the comparison that begins now leaves a sample to librdkafka.
    pub(super) fn take_sample(&mut self, now: Duration) -> bool {
        let is_cheap = !self.is_worker && self.source_round_trip < DISTANT_ROUND_TRIP;
        let is_due = is_cheap || now >= self.next_sample_at;
        if is_due {
            self.next_sample_at = now + DISTANT_SAMPLE_INTERVAL;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sampled_seconds(round_trip_ms: u64) -> Vec<u64> {
        let source_round_trip = Duration::from_millis(round_trip_ms);
        let mut distance = Distance { source_round_trip, ..Distance::default() };
        (0..25).filter(|second| distance.take_sample(Duration::from_secs(*second))).collect()
    }

    #[test]
    fn only_a_distant_source_is_not_sampled_in_every_comparison() {
        assert_eq!(sampled_seconds(1).len(), 25);
        assert_eq!(sampled_seconds(80), [0, 10, 20]);
    }
}
