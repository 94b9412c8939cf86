//! The metrics of a broker in a cluster.

use prometheus::{Histogram, IntCounter, IntGauge, Registry};

use crate::storage::Names;

pub(super) struct ClusterMetrics {
    pub brokers: IntGauge,
    pub unreachable: IntGauge,
    pub offline: IntGauge,
    pub load: IntGauge,
    pub transferred: IntCounter,
    pub pause: Histogram,
    pub takeovers: IntCounter,
}

impl ClusterMetrics {
    pub fn register(registry: &Registry) -> Result<ClusterMetrics, prometheus::Error> {
        let names = Names(registry);
        Ok(ClusterMetrics {
            brokers: names.gauge("cluster_brokers_up", "Number of brokers that are up")?,
            unreachable: names.gauge(
                "cluster_brokers_unreachable",
                "Number of serving brokers that this broker cannot reach",
            )?,
            offline: names
                .gauge("cluster_offline_partitions", "Number of partitions whose owner does not serve")?,
            load: names.gauge(
                "cluster_load",
                "Load of this broker as the balancer weighs it, in bytes per second",
            )?,
            transferred: names.counter(
                "cluster_transferred_partitions_total",
                "Number of partitions that this broker transferred to others",
            )?,
            pause: names.seconds(
                "cluster_transfer_pause_seconds",
                "Time for which a transfer delayed the requests to this broker",
            )?,
            takeovers: names
                .counter("cluster_takeovers_total", "Number of takeovers that this broker completed")?,
        })
    }
}
