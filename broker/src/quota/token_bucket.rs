//! A token bucket (KIP-599): unlike with a [`super::rate::Rate`], a burst throttles a client only until its
//! tokens are refilled.

use super::rate::{SAMPLE_MS, SAMPLES};

/// The tokens of one client. Times are of one monotonic clock, in milliseconds.
#[derive(Debug)]
pub struct TokenBucket {
    tokens: f64,
    /// Tokens that come back in a second.
    per_second: f64,
    at_ms: u64,
}

impl TokenBucket {
    /// A full one.
    pub fn new(per_second: f64, now_ms: u64) -> TokenBucket {
        TokenBucket { tokens: burst(per_second), per_second, at_ms: now_ms }
    }

    /// Adds what has come back, at a rate that may have changed.
    pub fn refill(&mut self, per_second: f64, now_ms: u64) {
        self.tokens = self.at(per_second, now_ms);
        (self.per_second, self.at_ms) = (per_second, now_ms);
    }

    /// Takes `amount`, also if less is left: the client then owes the rest.
    pub fn take(&mut self, amount: f64) {
        self.tokens -= amount;
    }

    /// How long it takes until the client owes nothing; `None`: it owes nothing.
    pub fn debt_ms(&self) -> Option<u64> {
        (self.tokens < 0.0).then(|| ((-self.tokens / self.per_second * 1_000.0).round() as u64).max(1))
    }

    /// Whether it is full: a new one would be the same.
    pub fn is_idle(&self, now_ms: u64) -> bool {
        self.at(self.per_second, now_ms) >= burst(self.per_second)
    }

    fn at(&self, per_second: f64, now_ms: u64) -> f64 {
        let earned = per_second * now_ms.saturating_sub(self.at_ms) as f64 / 1_000.0;
        (self.tokens + earned).min(burst(per_second))
    }
}

/// The most that a client can have. Kafka's `controller.quota.window.*` have the defaults of the other
/// quotas.
fn burst(per_second: f64) -> f64 {
    per_second * (SAMPLES * SAMPLE_MS) as f64 / 1_000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_paid_back_in_the_time_that_it_takes_to_earn_it() {
        // The example of Kafka's `TokenBucket`, with room for 55 tokens: 60 are owed.
        for (now_ms, owed_ms) in [(0, Some(12_000)), (11_990, Some(10)), (12_000, None)] {
            let mut bucket = TokenBucket::new(5.0, 0);
            bucket.take(115.0);
            bucket.refill(5.0, now_ms);
            assert_eq!(bucket.debt_ms(), owed_ms);
            assert!(!bucket.is_idle(22_990) && bucket.is_idle(23_010));
        }
    }
}
