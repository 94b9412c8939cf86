//! Metrics of the store's maintenance: merging, deletion and the orphan sweep.

use prometheus::{Histogram, IntCounter, IntCounterVec, IntGauge, IntGaugeVec};

use super::metrics::Names;

/// Metrics of merging, deletion and sweeps.
#[derive(Clone)]
pub struct MaintenanceMetrics {
    /// Merges by result (`done`, `failed`).
    pub merge_jobs: IntCounterVec,
    /// Bytes read to be merged.
    pub merge_read_bytes: IntCounter,
    /// Bytes of the objects that merging wrote.
    pub merge_written_bytes: IntCounter,
    /// Duration of one merge, including its pauses.
    pub merge_seconds: Histogram,
    /// Objects in the index, by how often their bytes were merged.
    pub segment_objects: IntGaugeVec,
    /// Ranges in the index, by how often their bytes were merged.
    pub segment_ranges: IntGaugeVec,
    pub index_pages: IntGauge,
    pub index_cache_bytes: IntGauge,
    pub damaged_objects: IntGauge,
    pub dead_bytes: IntGauge,
    pub dead_bytes_age_seconds: IntGauge,
    pub dead_bytes_age_max_seconds: IntGauge,
    /// Tombstoned objects that are not deleted yet.
    pub objects_tombstoned: IntGauge,
    /// Objects deleted, by kind (`segment`, `snapshot`, `probe`).
    pub objects_deleted: IntCounterVec,
    /// Orphan objects found by sweeps: unreferenced for longer than the grace period.
    pub orphans: IntCounter,
    /// Sweeps by result (`done`, `failed`).
    pub sweeps: IntCounterVec,
}

impl MaintenanceMetrics {
    pub(super) fn register(names: &Names<'_>) -> Result<MaintenanceMetrics, prometheus::Error> {
        let metrics = MaintenanceMetrics {
            merge_jobs: names.counters(
                "merge_jobs_total",
                "Number of segment merges, by result: done or failed",
                &["result"],
            )?,
            merge_read_bytes: names.counter("merge_read_bytes_total", "Bytes read by segment merges")?,
            merge_written_bytes: names
                .counter("merge_written_bytes_total", "Bytes written by segment merges")?,
            merge_seconds: names
                .seconds("merge_seconds", "Duration of one segment merge, including its pauses")?,
            segment_objects: names.gauges(
                "segment_objects",
                "Number of segment objects that are not sealed, by the number of times their data was merged",
                &["generation"],
            )?,
            segment_ranges: names.gauges(
                "segment_ranges",
                "Number of offset ranges that are not sealed, by the number of times their data was merged",
                &["generation"],
            )?,
            index_pages: names
                .gauge("index_pages", "Number of index pages into which old offset ranges are sealed")?,
            index_cache_bytes: names.gauge("index_cache_bytes", "Size of the cache of index pages")?,
            damaged_objects: names.gauge(
                "damaged_objects",
                "Number of missing or corrupt segment and index objects that the brokers have found",
            )?,
            dead_bytes: names.gauge(
                "dead_bytes",
                "Bytes of deleted, expired, compacted or moved records in objects that are still in use",
            )?,
            dead_bytes_age_seconds: names.gauge("dead_bytes_age_seconds", "Age of the oldest dead bytes")?,
            dead_bytes_age_max_seconds: names.gauge(
                "dead_bytes_age_max_seconds",
                "The value of `storage.dead_bytes_age_max_ms`, in seconds",
            )?,
            objects_tombstoned: names.gauge(
                "objects_barred",
                "Number of unreferenced objects waiting for deletion after the grace period",
            )?,
            objects_deleted: names.counters(
                "objects_deleted_total",
                "Number of objects deleted, by kind: segment, snapshot or probe",
                &["kind"],
            )?,
            orphans: names.counter(
                "orphans_found_total",
                "Number of unreferenced objects found by listing the store",
            )?,
            sweeps: names.counters(
                "orphan_sweeps_total",
                "Number of store listings that searched for unreferenced objects, by result: done or failed",
                &["result"],
            )?,
        };
        // A series exists only after its first use, and the first merge may be hours away.
        for result in ["done", "failed"] {
            metrics.merge_jobs.with_label_values(&[result]);
        }
        Ok(metrics)
    }

    /// Sets the numbers of objects and ranges by generation.
    pub fn show_census(&self, counts: impl Iterator<Item = (String, i64, i64)>) {
        self.segment_objects.reset();
        self.segment_ranges.reset();
        for (generation, objects, ranges) in counts {
            self.segment_objects.with_label_values(&[&generation]).set(objects);
            self.segment_ranges.with_label_values(&[&generation]).set(ranges);
        }
    }
}
