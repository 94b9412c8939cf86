//! Limits the rate of a scan's requests and of the records that it fetches, and reports its progress.
//!
//! The scan may share a quota with the mirror. So it slows down each time a broker throttles it, and finally
//! stops fetching.

use std::time::Duration;

use kafka_protocol::ResponseError;
use towpath_env::Env;
use towpath_wire::client::{ClientError, ThrottleWatch};

use super::{ScanHooks, ScanProgress};

const FETCHED_BYTES_PER_S_MAX: f64 = 20e6;
/// The scan halves its rates this many times, and then fetches no more records.
const BACK_OFFS_MAX: u32 = 4;
const BACK_OFF_WAIT_MAX: Duration = Duration::from_secs(30);
/// How often a waiting scan checks whether it may continue.
const POLL: Duration = Duration::from_millis(200);

pub(super) struct Pace<'a> {
    env: Env,
    hooks: ScanHooks<'a>,
    interval: Duration,
    throttle_watch: ThrottleWatch,
    back_offs: u32,
    /// When the next request may be sent, on the monotonic clock.
    next: Duration,
}

impl<'a> Pace<'a> {
    pub fn new(
        env: Env,
        requests_per_s_max: u32,
        throttle_watch: ThrottleWatch,
        hooks: ScanHooks<'a>,
    ) -> Pace<'a> {
        let interval = Duration::from_secs(1) / requests_per_s_max.max(1);
        Pace { next: env.elapsed(), env, hooks, interval, throttle_watch, back_offs: 0 }
    }

    /// Slows down if a broker has throttled the scan since the previous call, and returns whether one has.
    pub fn back_off(&mut self) -> bool {
        let throttled = self.throttle_watch.take();
        if !throttled.is_zero() {
            self.back_offs = self.back_offs.saturating_add(1);
            // After the throttle time, the quota is still fully used.
            self.next = self.next.max(self.env.elapsed() + (2 * throttled).min(BACK_OFF_WAIT_MAX));
        }
        !throttled.is_zero()
    }

    /// The factor by which throttling has reduced the rates.
    pub fn slowdown(&self) -> u32 {
        1 << self.back_offs.min(BACK_OFFS_MAX)
    }

    /// Fails once the lowest rates have also been throttled.
    pub fn may_fetch(&self) -> Result<(), ClientError> {
        let message = || Some("the scan has stopped fetching, because the brokers throttle it".to_owned());
        let code = ResponseError::ThrottlingQuotaExceeded;
        if self.back_offs > BACK_OFFS_MAX {
            Err(ClientError::Kafka { api: "Fetch", subject: "records".to_owned(), code, message: message() })
        } else {
            Ok(())
        }
    }

    /// Waits until the next batch may be sent, which is one request to each broker that it concerns.
    pub async fn next(&mut self, step: &'static str, done: usize, total: usize) {
        (self.hooks.on_progress)(ScanProgress { step, done: done as u64, total: total as u64 });
        self.back_off();
        let wait = self.next.saturating_sub(self.env.elapsed());
        if !wait.is_zero() {
            self.env.sleep(wait).await;
        }
        while (self.hooks.must_wait)() {
            self.env.sleep(POLL).await;
        }
        self.next = self.env.elapsed() + self.interval * self.slowdown();
    }

    /// Delays the next batch for the bytes of a Fetch response.
    pub fn fetched(&mut self, bytes: usize) {
        let delay = Duration::from_secs_f64(bytes as f64 / FETCHED_BYTES_PER_S_MAX) * self.slowdown();
        self.next += delay;
    }

    /// Waits until a time of the monotonic clock, and reports the progress in milliseconds.
    pub async fn wait_until(&self, step: &'static str, end: Duration) {
        let total = end.saturating_sub(self.env.elapsed());
        while let Some(left) = end.checked_sub(self.env.elapsed()).filter(|left| !left.is_zero()) {
            let (done, total) = (total.saturating_sub(left).as_millis() as u64, total.as_millis() as u64);
            (self.hooks.on_progress)(ScanProgress { step, done, total });
            self.env.sleep(left.min(POLL)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn requests_wait_for_the_rate_the_fetched_bytes_and_the_caller() {
        let env = Env::seeded(1, 0);
        let is_busy = || (3_000..5_000).contains(&env.elapsed().as_millis());
        let mut pace = Pace::new(
            env.clone(),
            10,
            ThrottleWatch::default(),
            ScanHooks { must_wait: &is_busy, ..ScanHooks::default() },
        );
        let mut sent_ms = Vec::new();
        for fetched in [0, 20_000_000, 40_000_000, 0] {
            pace.next("step", 0, 0).await;
            sent_ms.push(env.elapsed().as_millis());
            pace.fetched(fetched);
        }
        assert_eq!(sent_ms, [0, 100, 1_200, 5_100]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_throttled_scan_waits_slows_down_and_finally_stops_fetching() {
        let (env, watch) = (Env::seeded(1, 0), ThrottleWatch::default());
        let mut pace = Pace::new(env.clone(), 10, watch.clone(), ScanHooks::default());
        let mut sent = Vec::new();
        for throttle_time_ms in [0, 500, 0, 600_000, 1, 1, 1, 0] {
            watch.record(throttle_time_ms);
            pace.next("step", 0, 0).await;
            sent.push((env.elapsed().as_millis(), pace.may_fetch().is_ok()));
        }
        assert_eq!(sent[..6], [0, 1_000, 1_200, 31_200, 31_600, 32_400].map(|ms| (ms, true)));
        assert_eq!(sent[6..], [(34_000, false), (35_600, false)]);
    }
}
