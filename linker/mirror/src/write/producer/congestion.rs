//! Decides how a writer responds to a broker that is too slow for the batches as they are. Pure.
//!
//! Kafka accepts one batch for each partition and request, and handles one request of a connection at a time.
//! The first remedy spreads the partitions over several connections, which only makes the requests smaller.
//! The last one merges compressed batches. The link must then decompress and compress them, and the diff must
//! decompress both sides, which takes most of the service's CPU time.

use std::time::Duration;

/// The broker's speed is measured over at least this time.
const WINDOW: Duration = Duration::from_millis(250);
/// A remedy begins after this many slow windows in a row. Fewer may be a garbage collection, or the first
/// writes to a new topic.
const SLOW_WINDOWS: u32 = 4;
/// The writer keeps up as long as its batches are sent within this time.
const QUEUED_MAX: Duration = Duration::from_millis(100);
/// A backlog that shrinks at this rate needs no remedy, however large it is.
const FAST_BYTES_PER_S: f64 = 10e6;
/// A backlog that is gone within this time is not worth merging.
const CATCH_UP_S: f64 = 60.0;
/// The broker must be faster than the origin's producers by this factor.
const HEADROOM: f64 = 1.25;
/// The producers' rate is averaged over this time, because only a fetch reveals their records.
const PRODUCED_AVERAGE_S: f64 = 2.0;
/// The additional connections are closed when the writer has kept up for this long.
const SPREAD_FOR: Duration = Duration::from_secs(30);
/// After this time, unmerged batches are tried again.
const MERGED_FOR: Duration = Duration::from_secs(10);
/// This soon after a period of merging, one slow window begins the next period.
const RETRY_FOR: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Congestion {
    window: Window,
    slow_windows: u32,
    last_response: Duration,
    produced_bytes_per_s: f64,
    spreads_until: Duration,
    /// The connections of a client share its quota, so more of them do not help against one.
    throttled_until: Duration,
    merges_until: Option<Duration>,
}

#[derive(Debug, Default)]
struct Window {
    began: Duration,
    /// The time with a request in flight.
    busy: Duration,
    written_bytes: usize,
    produced_bytes: u64,
    has_late_batch: bool,
}

impl Congestion {
    pub(super) fn spreads(&self, now: Duration) -> bool {
        (self.throttled_until..self.spreads_until).contains(&now)
    }

    pub(super) fn merges(&self, now: Duration) -> bool {
        self.merges_until.is_some_and(|until| now < until)
    }

    /// The origin's producers have written this many more bytes.
    pub(super) fn produced(&mut self, bytes: u64) {
        self.window.produced_bytes = self.window.produced_bytes.saturating_add(bytes);
    }

    /// A batch is sent after this time in its queue.
    pub(super) fn sent(&mut self, queued_for: Duration) {
        self.window.has_late_batch |= queued_for > QUEUED_MAX;
    }

    /// The broker throttles the writer until `end`.
    pub(super) fn throttled(&mut self, end: Duration) {
        self.throttled_until = end + SPREAD_FOR;
    }

    /// The broker has responded to a request of this size. `backlog_bytes` estimates what is not sent yet.
    pub(super) fn acknowledged(
        &mut self,
        bytes: usize,
        sent_at: Duration,
        now: Duration,
        backlog_bytes: impl FnOnce() -> u64,
    ) {
        self.window.busy += now.saturating_sub(sent_at.max(self.last_response));
        self.window.written_bytes += bytes;
        self.last_response = now;
        if now >= self.window.began + WINDOW {
            let window = std::mem::replace(&mut self.window, Window { began: now, ..Window::default() });
            self.evaluate(&window, now, backlog_bytes());
        }
    }

    fn evaluate(&mut self, window: &Window, now: Duration, backlog_bytes: u64) {
        let length_s = (now - window.began).as_secs_f64();
        let change = window.produced_bytes as f64 / length_s - self.produced_bytes_per_s;
        self.produced_bytes_per_s += change * (length_s / PRODUCED_AVERAGE_S).min(1.0);
        // Batches also wait for the store and for padding, but the broker is then idle.
        let is_congested = window.has_late_batch && window.busy.as_secs_f64() > length_s / 2.0;
        if !is_congested || self.merges(now) {
            self.slow_windows = 0;
            return;
        }
        let is_spread = now < self.spreads_until;
        let mut catch_up_bytes_per_s = FAST_BYTES_PER_S;
        if is_spread {
            self.spreads_until = now + SPREAD_FOR;
            catch_up_bytes_per_s = catch_up_bytes_per_s.min(backlog_bytes as f64 / CATCH_UP_S);
        }
        let bytes_per_s = window.written_bytes as f64 / window.busy.as_secs_f64();
        if bytes_per_s >= HEADROOM * self.produced_bytes_per_s + catch_up_bytes_per_s {
            self.slow_windows = 0;
            return;
        }
        self.slow_windows += 1;
        let is_retry = self.merges_until.is_some_and(|until| now < until + RETRY_FOR);
        if is_retry || self.slow_windows >= SLOW_WINDOWS {
            self.slow_windows = 0;
            self.spreads_until = now + SPREAD_FOR;
            if is_spread {
                self.merges_until = Some(now + MERGED_FOR);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_millis(10);
    const STEPS: u32 = 3_000;

    /// The rates are in MB/s.
    #[derive(Clone, Copy)]
    struct Load {
        written: usize,
        written_if_spread: usize,
        produced: u64,
        backlog_mb: u64,
        queued_for: Duration,
    }

    const BACKLOG: Load = Load {
        written: 5,
        written_if_spread: 5,
        produced: 0,
        backlog_mb: 10_000,
        queued_for: Duration::from_secs(1),
    };

    /// The state after 30 s, and the percentage of that time in which batches were merged.
    fn run(load: Load) -> (Congestion, u32) {
        let mut congestion = Congestion::default();
        let mut merged = 0;
        for step in 0..STEPS {
            let sent_at = STEP * step;
            merged += u32::from(congestion.merges(sent_at));
            let written = if congestion.spreads(sent_at) { load.written_if_spread } else { load.written };
            congestion.produced(load.produced * 10_000);
            congestion.sent(load.queued_for);
            congestion
                .acknowledged(written * 10_000, sent_at, sent_at + STEP, || load.backlog_mb * 1_000_000);
        }
        (congestion, merged * 100 / STEPS)
    }

    fn remedies(load: Load) -> (bool, u32) {
        let (congestion, merged_percent) = run(load);
        (congestion.spreads(STEP * STEPS), merged_percent)
    }

    #[test]
    fn a_writer_that_keeps_up_or_is_fast_needs_no_remedy() {
        assert_eq!(remedies(Load { produced: 5, backlog_mb: 0, queued_for: STEP, ..BACKLOG }), (false, 0));
        assert_eq!(remedies(Load { written: 20, ..BACKLOG }), (false, 0));
    }

    #[test]
    fn batches_are_merged_only_if_more_connections_do_not_catch_up_in_time() {
        assert_eq!(remedies(Load { written_if_spread: 15, ..BACKLOG }), (true, 0));
        assert_eq!(remedies(Load { backlog_mb: 200, ..BACKLOG }), (true, 0));
        assert!(remedies(BACKLOG).1 > 85);
        assert!(remedies(Load { produced: 8, backlog_mb: 1, ..BACKLOG }).1 > 80);
    }

    #[test]
    fn the_lag_stays_short_under_a_steady_load_that_only_merged_batches_can_carry() {
        const PRODUCED_PER_STEP: u32 = 80_000;
        for steps_per_fetch in [1, 100] {
            let mut congestion = Congestion::default();
            let mut backlog = 0_u32;
            for step in 0..STEPS {
                let sent_at = STEP * step;
                backlog += PRODUCED_PER_STEP;
                if (step + 1).is_multiple_of(steps_per_fetch) {
                    congestion.produced(u64::from(PRODUCED_PER_STEP * steps_per_fetch));
                }
                let lag = STEP * (backlog / PRODUCED_PER_STEP);
                assert!(lag < Duration::from_secs(2), "{lag:?} after {sent_at:?}");
                let written = backlog.min(if congestion.merges(sent_at) { 400_000 } else { 50_000 });
                backlog -= written;
                congestion.sent(lag);
                congestion.acknowledged(written as usize, sent_at, sent_at + STEP, || u64::from(backlog));
            }
        }
    }

    #[test]
    fn a_quota_or_an_idle_period_ends_the_spreading() {
        let (mut congestion, _) = run(Load { backlog_mb: 200, ..BACKLOG });
        let now = STEP * STEPS;
        assert!(congestion.spreads(now) && !congestion.spreads(now + SPREAD_FOR));
        congestion.throttled(now);
        assert!(!congestion.spreads(now));
    }
}
