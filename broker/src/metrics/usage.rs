//! The series by topic and by group, which [`crate::usage`] computes at each scrape.

use std::collections::BTreeSet;
use std::sync::Arc;

use prometheus::{IntCounterVec, IntGaugeVec};
use tokio::sync::Mutex;

use super::Maker;

#[derive(Clone)]
pub struct UsageMetrics {
    pub bytes_in: IntCounterVec,
    pub bytes_out: IntCounterVec,
    pub stored_bytes: IntGaugeVec,
    pub lag: IntGaugeVec,
    /// The topics with their own counters. A counter keeps its series until its topic is deleted.
    pub counted: Arc<Mutex<BTreeSet<Arc<str>>>>,
}

impl UsageMetrics {
    pub(super) fn new(make: &Maker<'_>) -> Result<UsageMetrics, prometheus::Error> {
        Ok(UsageMetrics {
            bytes_in: make.counters(
                "topic_in_bytes_total",
                "Bytes appended to the topic on this broker; after 500 topics, further ones count as `(others)`",
                "topic",
            )?,
            bytes_out: make.counters(
                "topic_out_bytes_total",
                "Bytes fetched from the topic on this broker; after 500 topics, further ones count as `(others)`",
                "topic",
            )?,
            stored_bytes: make.gauges(
                "topic_stored_bytes",
                "Size of the topic's partitions that this broker leads; all but the 500 largest count as `(others)`",
                "topic",
            )?,
            lag: make.gauges(
                "group_lag_records",
                "Offsets between the committed offsets of a group that this broker coordinates and the high watermarks; all but the 500 largest lags count as `(others)`",
                "group",
            )?,
            counted: Arc::default(),
        })
    }
}
