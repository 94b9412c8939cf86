//! Counters of the linking service, in Prometheus form.

mod alarms;
mod groups;

use prometheus::{Counter, Histogram, HistogramOpts, IntCounter, IntGauge, Opts, Registry};

pub use self::alarms::AlarmGauge;
pub use self::groups::GroupGauges;

/// Counters of one link.
#[derive(Clone, Debug)]
pub struct LinkMetrics {
    /// Where these are registered; the link's other parts register theirs there too.
    pub registry: Registry,
    /// Gauges of the family's groups.
    pub groups: GroupGauges,
    pub alarms: AlarmGauge,
    /// Bytes of record batches that the source sent.
    pub fetched_bytes: IntCounter,
    /// The part of `fetched_bytes` that followers sent.
    pub follower_bytes: IntCounter,
    /// Bytes of record batches that the target acknowledged.
    pub mirrored_bytes: IntCounter,
    /// Time from fetch request to answer, long polls included.
    pub fetch_seconds: Histogram,
    /// Time for which fetches were throttled, by the bandwidth limit or because the source was slow.
    pub throttled_seconds: Counter,
    /// Time for which writes were throttled, because the target asked for it.
    pub target_throttled_seconds: Counter,
    /// Requests to the source that failed and are repeated.
    pub source_errors: IntCounter,
    /// Requests to the target that failed and are repeated.
    pub target_errors: IntCounter,
    /// Partitions that are halted.
    pub halted_partitions: IntGauge,
    /// Partitions with direct writes that need an operator.
    pub stray_partitions: IntGauge,
    pub key_order_alarms: IntGauge,
    /// The largest lag of any partition, or -1 until every partition has caught up once.
    pub lag_ms: IntGauge,
    /// The lag in offsets, summed over all partitions.
    pub lag_messages: IntGauge,
    /// Bytes fetched and not yet acknowledged by the target.
    pub in_flight_bytes: IntGauge,
}

impl LinkMetrics {
    /// Resets the gauges of a link that has stopped, so that they trigger no alert.
    pub fn rest(&self) {
        for gauge in [
            &self.halted_partitions,
            &self.stray_partitions,
            &self.key_order_alarms,
            &self.lag_ms,
            &self.lag_messages,
            &self.in_flight_bytes,
        ] {
            gauge.set(0);
        }
        self.groups.rest();
        self.alarms.observe(&[]);
    }

    /// The counters of `family`, registered once per process and family.
    pub fn register(registry: &Registry, family: &str) -> prometheus::Result<LinkMetrics> {
        let opts = |name: &str, help: &str| {
            Opts::new(format!("towpath_linker_{name}"), help).const_label("family", family)
        };
        let counter = |name: &str, help: &str| IntCounter::with_opts(opts(name, help));
        let gauge = |name: &str, help: &str| IntGauge::with_opts(opts(name, help));
        let metrics = LinkMetrics {
            registry: registry.clone(),
            groups: GroupGauges::register(registry, family)?,
            alarms: AlarmGauge::register(registry, family)?,
            fetched_bytes: counter("fetched_bytes_total", "Bytes of record batches that the link fetched")?,
            follower_bytes: counter(
                "follower_bytes_total",
                "Bytes of record batches that the link fetched from followers in its client_rack",
            )?,
            mirrored_bytes: counter(
                "mirrored_bytes_total",
                "Bytes of record batches that the link wrote and that were acknowledged",
            )?,
            fetch_seconds: Histogram::with_opts(HistogramOpts::from(opts(
                "fetch_seconds",
                "Latency of the link's fetch requests, including long polls",
            )))?,
            throttled_seconds: Counter::with_opts(opts(
                "held_back_seconds_total",
                "Time that the link delayed fetches because of link.bandwidth_max, the budget or a slow broker",
            ))?,
            target_throttled_seconds: Counter::with_opts(opts(
                "target_held_back_seconds_total",
                "Time that the link delayed writes because the target throttled it",
            ))?,
            source_errors: counter(
                "source_errors_total",
                "Number of requests to the source that failed and were retried",
            )?,
            target_errors: counter(
                "target_errors_total",
                "Number of requests to the target that failed and were retried",
            )?,
            halted_partitions: gauge("halted_partitions", "Number of partitions whose mirroring has halted")?,
            stray_partitions: gauge(
                "stray_partitions",
                "Number of partitions with direct writes that have not been copied",
            )?,
            key_order_alarms: gauge(
                "key_order_alarms",
                "Number of alarms about keys that direct writes have reordered, or may have",
            )?,
            lag_ms: gauge(
                "lag_ms",
                "Largest mirror lag of any partition, in either direction; -1 until every partition has caught up once",
            )?,
            lag_messages: gauge("lag_messages", "Mirror lag in offsets, summed over all partitions")?,
            in_flight_bytes: gauge(
                "in_flight_bytes",
                "Bytes that the link has fetched and that are not yet acknowledged",
            )?,
        };
        registry.register(Box::new(metrics.fetched_bytes.clone()))?;
        registry.register(Box::new(metrics.follower_bytes.clone()))?;
        registry.register(Box::new(metrics.mirrored_bytes.clone()))?;
        registry.register(Box::new(metrics.fetch_seconds.clone()))?;
        registry.register(Box::new(metrics.throttled_seconds.clone()))?;
        registry.register(Box::new(metrics.target_throttled_seconds.clone()))?;
        registry.register(Box::new(metrics.source_errors.clone()))?;
        registry.register(Box::new(metrics.target_errors.clone()))?;
        registry.register(Box::new(metrics.halted_partitions.clone()))?;
        registry.register(Box::new(metrics.stray_partitions.clone()))?;
        registry.register(Box::new(metrics.key_order_alarms.clone()))?;
        registry.register(Box::new(metrics.lag_ms.clone()))?;
        registry.register(Box::new(metrics.lag_messages.clone()))?;
        registry.register(Box::new(metrics.in_flight_bytes.clone()))?;
        Ok(metrics)
    }
}
