//! The transaction coordinator's metrics.

use prometheus::core::Collector;
use prometheus::{IntCounter, IntCounterVec, IntGauge, Opts, Registry};

pub(super) struct TransactionMetrics {
    pub ids: IntGauge,
    pub ids_expired: IntCounter,
    pub open: IntGauge,
    pub oldest_open_seconds: IntGauge,
    pub ended: IntCounterVec,
    pub rejected: IntCounterVec,
}

impl TransactionMetrics {
    pub fn new(registry: &Registry) -> Result<TransactionMetrics, prometheus::Error> {
        let opts = |name: &str, help: &str| Opts::new(format!("towpath_broker_{name}"), help);
        let gauge = |name, help| registered(registry, IntGauge::with_opts(opts(name, help))?);
        let counter = |name, help| registered(registry, IntCounter::with_opts(opts(name, help))?);
        let counters =
            |name, help, labels: &[&str]| registered(registry, IntCounterVec::new(opts(name, help), labels)?);
        Ok(TransactionMetrics {
            ids: gauge(
                "transactional_ids",
                "Number of transactional IDs, as `transactions.ids_max` counts them",
            )?,
            ids_expired: counter(
                "transactional_ids_expired_total",
                "Number of transactional IDs that expired",
            )?,
            open: gauge("transactions_open", "Number of open transactions")?,
            oldest_open_seconds: gauge(
                "transaction_oldest_open_seconds",
                "Age of the oldest open transaction at the last check for timeouts",
            )?,
            ended: counters(
                "transactions_total",
                "Number of ended transactions, by outcome: committed, aborted, timed_out, fenced or aborted_by_admin",
                &["outcome"],
            )?,
            rejected: counters(
                "transaction_requests_rejected_total",
                "Number of rejected transactional requests, by reason: ids_max, open_max or old_connection",
                &["reason"],
            )?,
        })
    }
}

fn registered<C: Collector + Clone + 'static>(
    registry: &Registry,
    metric: C,
) -> Result<C, prometheus::Error> {
    registry.register(Box::new(metric.clone()))?;
    Ok(metric)
}
