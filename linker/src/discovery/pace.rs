//! Limits the rate of a scan's requests and of the records that it fetches, and reports its progress.

use std::time::Duration;

use towpath_env::Env;

use super::{ScanHooks, ScanProgress};

const FETCHED_BYTES_PER_S_MAX: f64 = 20e6;
/// How often a waiting scan checks whether it may continue.
const POLL: Duration = Duration::from_millis(200);

pub(super) struct Pace<'a> {
    env: Env,
    hooks: ScanHooks<'a>,
    interval: Duration,
    /// When the next request may be sent, on the monotonic clock.
    next: Duration,
}

impl<'a> Pace<'a> {
    pub fn new(env: Env, requests_per_s_max: u32, hooks: ScanHooks<'a>) -> Pace<'a> {
        Pace { next: env.elapsed(), env, hooks, interval: Duration::from_secs(1) / requests_per_s_max.max(1) }
    }

    /// Waits until the next batch may be sent, which is one request to each broker that it concerns.
    pub async fn next(&mut self, step: &'static str, done: usize, total: usize) {
        (self.hooks.on_progress)(ScanProgress { step, done: done as u64, total: total as u64 });
        let wait = self.next.saturating_sub(self.env.elapsed());
        if !wait.is_zero() {
            self.env.sleep(wait).await;
        }
        while (self.hooks.must_wait)() {
            self.env.sleep(POLL).await;
        }
        self.next = self.env.elapsed() + self.interval;
    }

    /// Delays the next batch for the bytes of a Fetch response.
    pub fn fetched(&mut self, bytes: usize) {
        self.next += Duration::from_secs_f64(bytes as f64 / FETCHED_BYTES_PER_S_MAX);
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
        let mut pace = Pace::new(env.clone(), 10, ScanHooks { must_wait: &is_busy, ..ScanHooks::default() });
        let mut sent_ms = Vec::new();
        for fetched in [0, 20_000_000, 40_000_000, 0] {
            pace.next("step", 0, 0).await;
            sent_ms.push(env.elapsed().as_millis());
            pace.fetched(fetched);
        }
        assert_eq!(sent_ms, [0, 100, 1_200, 5_100]);
    }
}
