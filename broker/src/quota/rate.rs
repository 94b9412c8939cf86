//! The rate of something over the last seconds, measured as Kafka does (`Rate` over `WindowedSum`): so
//! throttle times are the same.

use std::collections::VecDeque;

/// Kafka's `quota.window.num`: whole samples and the one that is being filled.
pub const SAMPLES: u64 = 11;
/// Kafka's `quota.window.size.seconds`.
pub const SAMPLE_MS: u64 = 1_000;

/// What was counted in the last [`SAMPLES`]. Times are of one monotonic clock, in milliseconds.
#[derive(Debug, Default)]
pub struct Rate {
    /// By time.
    samples: VecDeque<Sample>,
}

#[derive(Debug)]
struct Sample {
    from_ms: u64,
    last_ms: u64,
    sum: f64,
}

impl Rate {
    /// Counts `amount`.
    pub fn add(&mut self, amount: f64, now_ms: u64) {
        match self.samples.back_mut().filter(|newest| now_ms.saturating_sub(newest.from_ms) < SAMPLE_MS) {
            Some(newest) => {
                newest.sum += amount;
                newest.last_ms = now_ms;
            }
            None => self.samples.push_back(Sample { from_ms: now_ms, last_ms: now_ms, sum: amount }),
        }
    }

    /// Takes back what was just added.
    pub fn take_back(&mut self, amount: f64) {
        if let Some(newest) = self.samples.back_mut() {
            newest.sum -= amount;
        }
    }

    /// How long nothing may be added until the rate is back at `limit` per second; zero: it is not above.
    pub fn excess_ms(&mut self, limit: f64, now_ms: u64) -> u64 {
        self.forget_old(now_ms);
        let window_ms = self.window_ms(now_ms) as f64;
        let sum: f64 = self.samples.iter().map(|sample| sample.sum).sum();
        let rate = sum / (window_ms / 1_000.0);
        // Over a window longer by the answer, the rate would be the limit. A number below zero becomes zero.
        ((rate - limit) / limit * window_ms).round() as u64
    }

    /// Whether nothing counts any more: a new one would measure the same.
    pub fn is_idle(&self, now_ms: u64) -> bool {
        self.samples.back().is_none_or(|newest| is_old(newest, now_ms))
    }

    fn forget_old(&mut self, now_ms: u64) {
        while self.samples.front().is_some_and(|oldest| is_old(oldest, now_ms)) {
            self.samples.pop_front();
        }
    }

    /// The time since the oldest sample began. If less than all whole samples are there, the others count as
    /// empty.
    fn window_ms(&self, now_ms: u64) -> u64 {
        let elapsed_ms = self.samples.front().map_or(0, |oldest| now_ms.saturating_sub(oldest.from_ms));
        let missing = (SAMPLES - 1).saturating_sub(elapsed_ms / SAMPLE_MS);
        elapsed_ms + missing * SAMPLE_MS
    }
}

fn is_old(sample: &Sample, now_ms: u64) -> bool {
    now_ms.saturating_sub(sample.last_ms) >= SAMPLES * SAMPLE_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_excess_is_what_brings_the_mean_back_to_the_limit() {
        let mut rate = Rate::default();
        // The example of Kafka's `QuotaUtils`: over a window W at rate O, the delay is (O - T) / T * W.
        rate.add(10_000.0, 50);
        assert_eq!(rate.excess_ms(1_000.0, 50), 0);
        rate.add(5_000.0, 50);
        assert_eq!(rate.excess_ms(1_000.0, 50), 5_000);
        // Half of the first sample has passed, and counts.
        assert_eq!(rate.excess_ms(1_000.0, 550), 4_500);
        rate.take_back(5_000.0);
        assert_eq!(rate.excess_ms(1_000.0, 550), 0);
    }

    #[test]
    fn a_steady_rate_just_below_the_limit_is_never_throttled() {
        let mut rate = Rate::default();
        for now_ms in (0..60_000).step_by(100) {
            rate.add(100.0, now_ms);
            assert_eq!(rate.excess_ms(1_011.0, now_ms), 0, "at {now_ms}");
        }
        assert!(rate.samples.len() <= SAMPLES as usize + 1);
    }

    #[test]
    fn a_sample_counts_until_its_last_event_is_eleven_seconds_old() {
        let mut rate = Rate::default();
        rate.add(1.0, 0);
        rate.add(99_999.0, 900);
        assert!(rate.excess_ms(1_000.0, 11_899) > 0 && !rate.is_idle(11_899));
        assert!(rate.excess_ms(1_000.0, 11_900) == 0 && rate.is_idle(11_900));
    }
}
