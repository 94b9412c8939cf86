//! Decides whether small compressed batches are merged before they are produced to one broker. Pure.
//!
//! Kafka accepts one batch for each partition and request. To merge compressed batches, the link must
//! decompress and compress them, and the diff must then decompress both sides. That takes most of the
//! service's CPU time, and only pays if the broker responds too slowly. So batches stay as they are for as
//! long as the backlog shrinks quickly that way.

use std::time::Duration;

/// Unmerged batches must be written at this rate plus twice the producers' rate.
const BYTES_PER_S_MIN: f64 = 10e6;
/// How far the unmerged batches may fall behind that rate after a period of merging.
const RETRY_LEAD_S: f64 = 0.05;
/// The lead that can be saved for a pause of the broker, such as a garbage collection. A link begins with it,
/// because the first writes to a new topic are slow.
const LEAD_MAX_S: f64 = 1.0;
/// Batches are merged for this multiple of the time that an attempt without merging has lost, up to
/// [`MERGED_FOR_MAX_S`].
const MERGED_FOR: f64 = 10.0;
const MERGED_FOR_MAX_S: f64 = 10.0;

#[derive(Debug)]
pub(crate) struct Recompression {
    lead_s: f64,
    merges_until: Duration,
    last_response: Duration,
}

impl Default for Recompression {
    fn default() -> Recompression {
        Recompression { lead_s: LEAD_MAX_S, merges_until: Duration::ZERO, last_response: Duration::ZERO }
    }
}

impl Recompression {
    pub(crate) fn is_needed(&self, now: Duration) -> bool {
        now < self.merges_until
    }

    /// The origin's producers have written this many more bytes.
    pub(crate) fn produced(&mut self, bytes: u64, now: Duration) {
        if !self.is_needed(now) {
            self.gain(-2.0 * bytes as f64 / BYTES_PER_S_MIN, now);
        }
    }

    /// The broker has responded to a request of this size.
    pub(crate) fn acknowledged(&mut self, bytes: usize, sent_at: Duration, now: Duration) {
        // The broker handles the requests of a connection one after the other.
        let took = now.saturating_sub(sent_at.max(self.last_response));
        self.last_response = now;
        if !self.is_needed(sent_at) {
            self.gain(bytes as f64 / BYTES_PER_S_MIN - took.as_secs_f64(), now);
        }
    }

    fn gain(&mut self, seconds: f64, now: Duration) {
        self.lead_s = (self.lead_s + seconds).min(LEAD_MAX_S);
        if self.lead_s < 0.0 {
            let lost_s = RETRY_LEAD_S - self.lead_s;
            self.merges_until = now + Duration::from_secs_f64((lost_s * MERGED_FOR).min(MERGED_FOR_MAX_S));
            self.lead_s = RETRY_LEAD_S;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The percentage of 10,000 requests that are merged, if an unmerged one has 24 KB.
    fn merged_percent(response_us: u64, produced_bytes_per_us: u64) -> u32 {
        let mut recompression = Recompression::default();
        let mut merged = 0;
        for request in 0..10_000 {
            let sent_at = Duration::from_micros(request * response_us);
            let now = sent_at + Duration::from_micros(response_us);
            let is_merged = recompression.is_needed(sent_at);
            merged += u32::from(is_merged);
            recompression.acknowledged(if is_merged { 1_500_000 } else { 24_000 }, sent_at, now);
            recompression.produced(produced_bytes_per_us * response_us, now);
        }
        merged / 100
    }

    #[test]
    fn batches_are_merged_only_for_a_slow_broker_or_for_fast_producers() {
        assert_eq!(merged_percent(500, 0), 0);
        assert_eq!(merged_percent(500, 10), 0);
        assert!(merged_percent(500, 50) > 90);
        assert!(merged_percent(10_000, 0) > 85);
        assert!(merged_percent(80_000, 0) > 85);
    }
}
