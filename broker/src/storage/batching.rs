//! Derives how often the object WAL writes from the latency or the cost that the configuration states.

use std::time::Duration;

use towpath_env::Problem;

use super::{StorageConfig, StorePrices};
use crate::metadata::Format;

/// The broker cannot tell whether a librdkafka producer, an offset commit or a mirror waits for its response.
/// This delay is short enough for all of them.
const DEFAULT_DELAY: Duration = Duration::from_millis(50);
/// The default of a store that version 0.5 or earlier has created, because an upgrade must not raise a bill.
/// With its reserve, this costs at most $60 a month on S3.
const BUDGET_DELAY: Duration = Duration::from_millis(250);
/// A longer delay would look like a failure of the store.
const DELAY_MAX: Duration = Duration::from_secs(1);
/// The part of a budget that regular puts may use. The rest refills the reserve, even if the broker is never
/// idle.
const REGULAR_SHARE: f64 = 7.0 / 8.0;

/// The default has neither a delay nor a budget.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Batching {
    /// The time between two regular puts under load.
    pub delay: Duration,
    /// The least average time between two puts over hours; `None` without a budget.
    pub budget_interval: Option<Duration>,
}

impl Batching {
    /// A budget as a rate; 0 is unlimited.
    pub fn per_second(puts: u32) -> Batching {
        let interval = Duration::from_secs(1).checked_div(puts);
        Batching { delay: interval.unwrap_or_default(), budget_interval: interval }
    }

    fn within(budget_interval: Duration) -> Batching {
        let budget_interval = Some(budget_interval).filter(|interval| !interval.is_zero());
        Batching { delay: budget_interval.unwrap_or_default().div_f64(REGULAR_SHARE), budget_interval }
    }
}

impl StorageConfig {
    /// The prices of a separate WAL store, or of the main store.
    pub fn prices(&self, wal_store: Option<&str>) -> StorePrices {
        match wal_store {
            Some(url) => StorePrices::of(url),
            None if self.store_is_folder => StorePrices::FREE,
            None => StorePrices::STANDARD,
        }
    }

    /// The batching of puts to a separate WAL store, or to the main store.
    pub fn batching(&self, wal_store: Option<&str>, created_in: Format) -> Batching {
        if let Some(delay_ms) = self.wal_batching_delay_ms {
            Batching { delay: Duration::from_millis(delay_ms), budget_interval: None }
        } else if let Some(dollars) = self.wal_dollars_per_month_max {
            let interval = self.prices(wal_store).put_interval(dollars);
            Batching::within(interval.min(DELAY_MAX.mul_f64(REGULAR_SHARE)))
        } else if let Some(puts) = self.wal_puts_per_second_max {
            Batching::per_second(puts)
        } else if wal_store.is_some() || self.store_is_folder || self.wal_flush_interval_ms.is_some() {
            Batching::default()
        } else if created_in == Format::V1 {
            Batching::within(BUDGET_DELAY.mul_f64(REGULAR_SHARE))
        } else {
            Batching { delay: DEFAULT_DELAY, budget_interval: None }
        }
    }

    pub(crate) fn check_batching(&self) -> Result<(), Problem> {
        let keys = [
            self.wal_batching_delay_ms.map(|_| "storage.wal_batching_delay_ms"),
            self.wal_dollars_per_month_max.map(|_| "storage.wal_dollars_per_month_max"),
            self.wal_puts_per_second_max.map(|_| "storage.wal_puts_per_second_max"),
        ];
        if let [first, second, ..] = Vec::from_iter(keys.into_iter().flatten())[..] {
            return Err(Problem::new(
                format!("{first} cannot be combined with {second}"),
                "state either the latency or the budget; `towpath broker status` shows the other",
            ));
        }
        if let Some(ms) = self.wal_batching_delay_ms.filter(|ms| Duration::from_millis(*ms) > DELAY_MAX) {
            let fix = format!("set it to at most {}", DELAY_MAX.as_millis());
            return Err(Problem::new(format!("storage.wal_batching_delay_ms: {ms} is too large"), fix));
        }
        let least =
            self.prices(self.wal_store.as_deref()).dollars_per_month(DELAY_MAX.mul_f64(REGULAR_SHARE));
        match self.wal_dollars_per_month_max.filter(|dollars| f64::from(*dollars) < least) {
            None => Ok(()),
            Some(dollars) => Err(Problem::new(
                format!("storage.wal_dollars_per_month_max: {dollars} does not pay for one put per second"),
                format!("set it to at least {}", least.ceil()),
            )),
        }
    }
}
