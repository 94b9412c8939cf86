//! Counters of the diff.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use prometheus::core::Collector;
use prometheus::{IntCounter, IntGauge, Opts, Registry};
use towpath_linker_base::error::Side;

/// The values of the counters that a comparison increases.
pub(super) type ReadCounts = [u64; 6];

/// Counters of the diff of one family.
#[derive(Clone, Debug)]
pub struct DiffMetrics {
    source_bytes: IntCounter,
    target_bytes: IntCounter,
    source_records: IntCounter,
    target_records: IntCounter,
    /// Records of both sides that were not read through librdkafka.
    pub batch_reader_records: IntCounter,
    /// Records of both sides that were compared as stored bytes.
    pub undecoded_records: IntCounter,
    /// Differences found, all partitions.
    pub differences: IntGauge,
    /// Offsets between what is compared and the source's high watermark, all partitions.
    pub uncompared_records: IntGauge,
    /// Longest time since a partition was compared through the source's high watermark, ms.
    pub uncompared_ms: IntGauge,
    /// Comparisons that failed and are repeated.
    pub errors: IntCounter,
    /// The bytes of all reads, including repeated ones. It is not exported: a worker derives its progress from it.
    pub(super) fetched_bytes: Arc<AtomicU64>,
}

impl DiffMetrics {
    /// The counters of `family`, replacing those that an earlier run of it registered.
    pub fn register(registry: &Registry, family: &str) -> prometheus::Result<DiffMetrics> {
        let opts = |name: &str, help: &str| {
            Opts::new(format!("towpath_linker_diff_{name}"), help).const_label("family", family)
        };
        let counter = |name: &str, side: Side, help: &str| {
            IntCounter::with_opts(opts(name, help).const_label("side", side.to_string()))
        };
        let gauge = |name: &str, help: &str| IntGauge::with_opts(opts(name, help));
        let bytes = "Bytes that the diff read, as the cluster stores them";
        let records = "Number of records that the diff read";
        let metrics = DiffMetrics {
            fetched_bytes: Arc::default(),
            source_bytes: counter("bytes_total", Side::Source, bytes)?,
            target_bytes: counter("bytes_total", Side::Target, bytes)?,
            source_records: counter("records_total", Side::Source, records)?,
            target_records: counter("records_total", Side::Target, records)?,
            batch_reader_records: IntCounter::with_opts(opts(
                "batch_reader_records_total",
                "Number of records of both sides that the diff read as whole batches; it reads the others through librdkafka, which costs more CPU",
            ))?,
            undecoded_records: IntCounter::with_opts(opts(
                "undecoded_records_total",
                "Number of records of both sides that the diff compared without decoding them, because both sides store the same batch",
            ))?,
            differences: gauge(
                "differences",
                "Number of differences that the diff found, summed over all partitions",
            )?,
            uncompared_records: gauge(
                "uncompared_records",
                "Number of offsets below the high watermark that the diff has not compared yet",
            )?,
            uncompared_ms: gauge(
                "uncompared_ms",
                "Longest time since the diff last reached the high watermark of a partition",
            )?,
            errors: IntCounter::with_opts(opts(
                "errors_total",
                "Number of comparisons that failed and were retried",
            ))?,
        };
        for counter in metrics.read_counters().into_iter().chain([&metrics.errors]) {
            reregister(registry, counter)?;
        }
        for gauge in [&metrics.differences, &metrics.uncompared_records, &metrics.uncompared_ms] {
            reregister(registry, gauge)?;
        }
        Ok(metrics)
    }

    fn read_counters(&self) -> [&IntCounter; 6] {
        [
            &self.source_bytes,
            &self.target_bytes,
            &self.source_records,
            &self.target_records,
            &self.batch_reader_records,
            &self.undecoded_records,
        ]
    }

    pub(super) fn read_counts(&self) -> ReadCounts {
        self.read_counters().map(IntCounter::get)
    }

    /// Adds what a worker has read between two of its reports.
    pub(super) fn add_reads(&self, earlier: ReadCounts, later: ReadCounts) {
        for (index, counter) in self.read_counters().into_iter().enumerate() {
            counter.inc_by(later[index].saturating_sub(earlier[index]));
        }
    }

    pub(super) fn read(&self, side: Side, records: u64, bytes: u64) {
        let (all_records, all_bytes) = match side {
            Side::Source => (&self.source_records, &self.source_bytes),
            Side::Target => (&self.target_records, &self.target_bytes),
        };
        all_records.inc_by(records);
        all_bytes.inc_by(bytes);
    }
}

/// Registers `collector` instead of an equal one: a family may be linked, cancelled and linked again.
fn reregister<C: Collector + Clone + 'static>(registry: &Registry, collector: &C) -> prometheus::Result<()> {
    // An error means that none was registered.
    let _ = registry.unregister(Box::new(collector.clone()));
    registry.register(Box::new(collector.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_family_that_is_linked_again_counts_from_zero() {
        let registry = Registry::new();
        DiffMetrics::register(&registry, "views").unwrap().read(Side::Source, 5, 100);
        let again = DiffMetrics::register(&registry, "views").unwrap();
        again.read(Side::Source, 2, 10);
        DiffMetrics::register(&registry, "carts").unwrap();
        let families = registry.gather();
        let records = families.iter().find(|one| one.name() == "towpath_linker_diff_records_total").unwrap();
        let counts: Vec<f64> = records.get_metric().iter().map(|one| one.get_counter().get_value()).collect();
        assert_eq!(counts.iter().sum::<f64>(), 2.0);
    }
}
