//! The price file.

use std::num::NonZeroU32;

use serde::Deserialize;
use time::Date;
use time::macros::format_description;

use super::CostError;

/// The text of the price file that applies if the user names none.
pub const DEFAULT_PRICES: &str = include_str!("../../prices/aws.yaml");

/// Prices in one currency. No key defaults to a built-in price, so that no price of another cloud is used by
/// accident.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Prices {
    /// When the prices were collected, as `YYYY-MM-DD`.
    pub date: String,
    pub source: String,
    pub currency: String,
    pub broker_per_hour: f64,
    /// The outbound traffic that such an instance sustains, in MB per second.
    #[serde(default = "default_broker_mb_per_second")]
    pub broker_mb_per_second: NonZeroU32,
    pub disk_per_gb_month: f64,
    /// For both directions together.
    pub between_zones_per_gb: f64,
    /// Whether traffic between the brokers of today's cluster is free.
    pub replication_is_free: bool,
    pub object_per_gb_month: f64,
    pub put_per_1000: f64,
    pub get_per_1000: f64,
    /// For a separate WAL store; `put_per_1000` if the file omits it.
    pub wal_put_per_1000: Option<f64>,
    #[serde(default)]
    pub wal_upload_per_gb: f64,
    pub engineer_per_hour: f64,
}

/// The baseline bandwidth of an EC2 m6i.large, 0.781 Gbit/s.
fn default_broker_mb_per_second() -> NonZeroU32 {
    NonZeroU32::new(98).unwrap_or(NonZeroU32::MIN)
}

impl Prices {
    /// Parses and checks a price file; `file` names it in errors.
    pub fn from_yaml(file: &str, yaml: &str) -> Result<Prices, CostError> {
        let invalid = |why: String| CostError {
            message: format!("{file}: {why}"),
            fix: "correct the file; `towpath cost --print-prices` prints a valid one".into(),
        };
        let prices: Prices = serde_saphyr::from_str(yaml).map_err(|error| {
            invalid(error.without_snippet().to_string().lines().next().unwrap_or_default().to_owned())
        })?;
        if prices.collected_ms().is_none() {
            return Err(invalid(format!("date is {:?}, expected YYYY-MM-DD", prices.date)));
        }
        let amounts = [
            ("broker_per_hour", prices.broker_per_hour),
            ("disk_per_gb_month", prices.disk_per_gb_month),
            ("between_zones_per_gb", prices.between_zones_per_gb),
            ("object_per_gb_month", prices.object_per_gb_month),
            ("put_per_1000", prices.put_per_1000),
            ("get_per_1000", prices.get_per_1000),
            ("wal_put_per_1000", prices.wal_put_per_1000.unwrap_or(0.0)),
            ("wal_upload_per_gb", prices.wal_upload_per_gb),
            ("engineer_per_hour", prices.engineer_per_hour),
        ];
        match amounts.into_iter().find(|(_, price)| !(0.0..1e9).contains(price)) {
            Some((key, price)) => {
                Err(invalid(format!("{key} is {price}, expected a price of 0 or more, below 1e9")))
            }
            None => Ok(prices),
        }
    }

    /// `date` in milliseconds since the epoch.
    pub(super) fn collected_ms(&self) -> Option<i64> {
        let date = Date::parse(&self.date, format_description!("[year]-[month]-[day]")).ok()?;
        Some(date.midnight().assume_utc().unix_timestamp() * 1_000)
    }
}
