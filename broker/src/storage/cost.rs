//! Projects the monthly cost of this process's object store requests from their recent rate.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::Gauge;

/// The month of AWS's price lists.
const MONTH: Duration = Duration::from_secs(730 * 3600);
/// The projection uses the requests of at least this much recent time, once the broker has run for that long.
const WINDOW: Duration = Duration::from_secs(600);
/// The minimum time between two samples, which bounds their number.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(30);

/// The list prices of one request in AWS's us-east-1, in billionths of a US dollar.
#[derive(Clone, Copy, Debug)]
pub struct StorePrices {
    put: u64,
    get: u64,
}

impl StorePrices {
    pub(super) const FREE: StorePrices = StorePrices { put: 0, get: 0 };
    pub(super) const STANDARD: StorePrices = StorePrices { put: 5_000, get: 400 };
    const EXPRESS: StorePrices = StorePrices { put: 1_130, get: 30 };

    /// The stores of other providers are priced as S3 Standard.
    pub fn of(url: &str) -> StorePrices {
        match url.split('/').nth(2) {
            _ if url.starts_with("file:") => StorePrices::FREE,
            Some(bucket) if bucket.ends_with("--x-s3") => StorePrices::EXPRESS,
            _ => StorePrices::STANDARD,
        }
    }

    /// The cost of one put per `interval`.
    pub fn dollars_per_month(self, interval: Duration) -> f64 {
        self.put as f64 / 1e9 * MONTH.div_duration_f64(interval)
    }

    pub(super) fn put_interval(self, dollars_per_month: u32) -> Duration {
        MONTH.mul_f64(self.put as f64 / 1e9) / dollars_per_month.max(1)
    }

    fn nanodollars(self, verb: &str) -> u64 {
        match verb {
            "put" | "copy" | "list" => self.put,
            "delete" => 0,
            _ => self.get,
        }
    }
}

/// The cost of the requests so far, and its projection.
pub struct RequestCost {
    spent_nanodollars: AtomicU64,
    /// Oldest first. Empty until [`RequestCost::start`].
    samples: Mutex<VecDeque<Sample>>,
    dollars_per_month: Gauge,
}

#[derive(Clone, Copy)]
struct Sample {
    at: Duration,
    spent_nanodollars: u64,
}

impl RequestCost {
    pub(super) fn new(dollars_per_month: Gauge) -> RequestCost {
        RequestCost { spent_nanodollars: AtomicU64::new(0), samples: Mutex::default(), dollars_per_month }
    }

    pub(super) fn charge(&self, prices: StorePrices, verb: &str, requests: u64) {
        self.spent_nanodollars.fetch_add(prices.nanodollars(verb) * requests, Ordering::Relaxed);
    }

    /// Starts the projection. Earlier requests are left out, because those of the broker's startup do not
    /// recur.
    pub fn start(&self, now: Duration) {
        *self.samples.lock() = VecDeque::from([self.sample(now)]);
    }

    /// Updates the gauge; called at each scrape.
    pub fn refresh(&self, now: Duration) {
        let mut samples = self.samples.lock();
        let current = self.sample(now);
        if samples.back().is_some_and(|newest| now >= newest.at + SAMPLE_INTERVAL) {
            samples.push_back(current);
        }
        while samples.get(1).is_some_and(|second| now >= second.at + WINDOW) {
            samples.pop_front();
        }
        let Some(oldest) = samples.front().filter(|oldest| oldest.at < now) else { return };
        let dollars = (current.spent_nanodollars - oldest.spent_nanodollars) as f64 / 1e9;
        self.dollars_per_month.set(dollars * MONTH.div_duration_f64(now - oldest.at));
    }

    pub fn dollars_per_month(&self, now: Duration) -> f64 {
        self.refresh(now);
        self.dollars_per_month.get()
    }

    fn sample(&self, at: Duration) -> Sample {
        Sample { at, spent_nanodollars: self.spent_nanodollars.load(Ordering::Relaxed) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_projection_follows_the_recent_rate_and_leaves_out_the_startup() {
        let gauge = Gauge::new("cost", "cost").unwrap();
        let cost = RequestCost::new(gauge.clone());
        cost.charge(StorePrices::STANDARD, "put", 1_000);
        cost.refresh(Duration::from_secs(1));
        assert_eq!(gauge.get(), 0.0, "not started");
        let mut now = Duration::from_secs(2);
        cost.start(now);
        // One request per second is 2,628,000 per month.
        for (verb, dollars) in [("put", 13.14), ("get", 1.0512), ("delete", 0.0), ("list", 13.14)] {
            for _ in 0..(WINDOW + SAMPLE_INTERVAL).as_secs() {
                now += Duration::from_secs(1);
                cost.charge(StorePrices::STANDARD, verb, 1);
                cost.refresh(now);
                assert!(verb != "put" || (gauge.get() - dollars).abs() < 1e-6, "{}", gauge.get());
            }
            assert!((gauge.get() - dollars).abs() < 1e-6, "{verb}: {}", gauge.get());
        }
        assert!(cost.samples.lock().len() <= 22);
    }
}
