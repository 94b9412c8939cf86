//! Adapts a broker's failure timeout to the delays of its heartbeats.
//!
//! An observer measures the gaps between heartbeats, which include the network. Each broker also measures and
//! reports its own stalls, because no observer sees the end of a stall for which the broker was declared
//! down.

use std::sync::Arc;
use std::time::Duration;

use super::Cluster;
use super::heartbeats::Peer;

/// Kafka's `broker.session.timeout.ms`. A longer delay is a failure, and teaches nothing.
const TIMEOUT_MAX: Duration = Duration::from_secs(9);
/// Shorter delays are ordinary.
const DELAY_MIN: Duration = Duration::from_millis(100);
/// The next delay may be this many times longer than the longest one so far.
const MARGIN: u32 = 3;
const HALF_LIFE: Duration = Duration::from_secs(300);
const TICK: Duration = Duration::from_millis(100);

/// The longest recent delay. Times are those of `Env::elapsed`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PeakDelay {
    delay: Duration,
    at: Duration,
}

impl PeakDelay {
    pub fn record(&mut self, delay: Duration, now: Duration) {
        if delay > self.get(now).max(DELAY_MIN) && delay < TIMEOUT_MAX {
            *self = PeakDelay { delay, at: now };
        }
    }

    pub fn get(&self, now: Duration) -> Duration {
        self.delay.mul_f64(0.5_f64.powf(now.saturating_sub(self.at).div_duration_f64(HALF_LIFE)))
    }
}

#[derive(Default)]
pub(super) struct OwnStalls {
    pub peak: PeakDelay,
    /// `None` while no task measures.
    ticked_at: Option<Duration>,
    awake_since: Duration,
}

impl OwnStalls {
    /// Notes that this broker runs now, and returns when its latest stall ended.
    pub fn tick(&mut self, now: Duration) -> Duration {
        let stall = self.ticked_at.replace(now).map_or(Duration::ZERO, |at| now.saturating_sub(at + TICK));
        if stall > DELAY_MIN {
            self.peak.record(stall, now);
            self.awake_since = now;
        }
        self.awake_since
    }

    /// The time between two registrations is not a stall.
    pub fn restart(&mut self) {
        self.ticked_at = None;
    }
}

impl Cluster {
    pub(super) fn failure_timeout(&self, peer: &Peer) -> Duration {
        let reported = Duration::from_millis(peer.latest.stall_ms.into());
        let (configured, delay) = (self.config.failure_timeout(), peer.delay.get(self.env.elapsed()));
        (configured + MARGIN * delay.max(reported)).min(TIMEOUT_MAX).max(configured)
    }

    pub(super) async fn measure_stalls(self: Arc<Self>) {
        loop {
            self.membership.stalls.lock().tick(self.env.elapsed());
            self.env.sleep(TICK).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_is_forgotten_gradually_and_a_failure_is_not_learned() {
        let (mut peak, seconds) = (PeakDelay::default(), Duration::from_secs);
        for delay in [4, 1, 60] {
            peak.record(seconds(delay), Duration::ZERO);
        }
        assert_eq!([peak.get(Duration::ZERO), peak.get(2 * HALF_LIFE)], [seconds(4), seconds(1)]);
    }
}
