//! The storage's metrics (names `towpath_broker_*`): one per queue, cache and stage.

use prometheus::{
    Gauge, Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts,
    Registry,
};

use super::maintenance::MaintenanceMetrics;
use crate::jobs::JobHealth;

#[derive(Clone)]
pub struct WalMetrics {
    /// `None` for a WAL outside a broker.
    pub jobs: Option<JobHealth>,
    /// Bytes queued, not yet durable (bound: `wal_queue_bytes_max`).
    pub queued_bytes: IntGauge,
    /// Groups made durable: one vectored write and one `fdatasync` each.
    pub groups: IntCounter,
    /// Records made durable.
    pub records: IntCounter,
    /// Bytes made durable.
    pub bytes: IntCounter,
    /// Duration of one group's write and `fdatasync`.
    pub sync_seconds: Histogram,
    /// Files that hold records.
    pub files: IntGauge,
    /// Trimmed files kept for reuse (bound: `wal_spare_files_max`).
    pub spare_files: IntGauge,
    /// Files no longer written after a failed write or `fdatasync`.
    pub failed_files: IntCounter,
    /// Files of abandoned WALs. The broker keeps them; only the operator removes them.
    pub abandoned_files: IntGauge,
    /// 1 while the WAL is suspended: the disk is full, or the store does not answer.
    pub held: IntGauge,
    /// Slots being put into the store (bound: `wal_puts_inflight_max`).
    pub slots_inflight: IntGauge,
    /// Slots in the store that hold records not yet uploaded.
    pub slots: IntGauge,
    /// Time from the first request for a slot until it is known to exist.
    pub put_seconds: Histogram,
    /// Requests of the object WAL, by kind (`put`, `get`, `delete`, `list`).
    pub requests: IntCounterVec,
    /// Fences put to stop a predecessor.
    pub fences: IntCounter,
    /// Requests for a proof that no other broker has taken over.
    pub lease_proofs: IntCounter,
    /// Answers that waited for such a proof.
    pub lease_waits: IntCounter,
    /// What is left of the put budget's reserve.
    pub budget_reserve: Gauge,
    /// Puts for which a producer with a backlog had to wait.
    pub budget_limited: IntCounter,
}

/// Metrics of log compaction.
#[derive(Clone)]
pub struct CompactionMetrics {
    /// Passes by result: `done`, `changed`, `failed`, `damaged`, `too_large`.
    pub passes: IntCounterVec,
    /// Records by result: `kept`, `removed`, `without_key` (of those removed).
    pub records: IntCounterVec,
    /// Bytes of batches, `read` and `kept`.
    pub bytes: IntCounterVec,
    /// Duration of a pass.
    pub seconds: Histogram,
    /// Largest share of uncompacted bytes in any compacted partition.
    pub dirty_ratio_max: Gauge,
    /// Partitions that are not compacted because a segment is damaged or too large.
    pub uncleanable: IntGauge,
    /// Bytes of the running pass's key map (bound: `compact_map_bytes_max`).
    pub map_bytes: IntGauge,
    /// Bytes of batches that wait to become an object (bounds: `compact_object_bytes_max`,
    /// `compact_range_bytes_max`).
    pub buffered_bytes: IntGauge,
}

/// Metrics of tail, caches, segments and partitions.
#[derive(Clone)]
pub struct StorageMetrics {
    /// Metrics of the WAL.
    pub wal: WalMetrics,
    /// Metrics of log compaction.
    pub compaction: CompactionMetrics,
    /// Open partitions.
    pub partitions: IntGauge,
    /// Bytes appended and not yet uploaded (bound: `unuploaded_bytes_max`).
    pub unuploaded_bytes: IntGauge,
    /// Files open for consumers that lag far behind (bound: `fetch_files_max`).
    pub fetch_files: IntGauge,
    /// Entries in the partitions' indexes of aborted transactions.
    pub aborted_transactions: IntGauge,
    /// Uploaded bytes kept for fetches near the end (bound: `tail_cache_bytes_max`).
    pub tail_cache_bytes: IntGauge,
    /// Bytes of segment pages and indexes in memory (bound: `block_cache_bytes_max`).
    pub block_cache_bytes: IntGauge,
    /// Bytes requested ahead of consumers (bound: `prefetch_bytes_max`).
    pub prefetched_bytes: IntGauge,
    /// Page lookups by result (`hit`, `miss`).
    pub block_cache_lookups: IntCounterVec,
    /// Throttled appends, by the bound that was reached.
    pub throttled: IntCounterVec,
    pub appended_bytes: IntCounter,
    /// Bytes read, by source (`tail`, `segment`).
    pub read_bytes: IntCounterVec,
    /// Metrics of merging, deletion and sweeps.
    pub maintenance: MaintenanceMetrics,
    /// Halted mirror partitions.
    pub mirror_halted: IntGauge,
}

impl StorageMetrics {
    /// Registers all of them.
    pub fn register(registry: &Registry) -> Result<StorageMetrics, prometheus::Error> {
        let names = Names(registry);
        let wal = WalMetrics {
            jobs: None,
            queued_bytes: names.gauge("wal_queued_bytes", "Bytes queued for the write-ahead log (WAL) and not yet durable")?,
            groups: names.counter("wal_groups_total", "Number of group commits of the WAL")?,
            records: names.counter("wal_records_total", "Number of WAL records made durable")?,
            bytes: names.counter("wal_bytes_total", "Bytes made durable in the WAL")?,
            sync_seconds: names.seconds("wal_sync_seconds", "Duration of the write and fdatasync of one group commit")?,
            files: names.gauge("wal_files", "Number of WAL files that contain records")?,
            spare_files: names.gauge("wal_spare_files", "Number of empty WAL files kept for reuse")?,
            failed_files: names
                .counter("wal_failed_files_total", "Number of WAL files taken out of use after an I/O error")?,
            abandoned_files: names.gauge("wal_abandoned_files", "Number of WAL files abandoned with --accept-wal-loss; delete them manually")?,
            held: names.gauge("wal_held", "1 while the WAL accepts no writes because its disk is full or its store is unavailable, otherwise 0")?,
            slots_inflight: names.gauge("wal_slots_inflight", "Number of object WAL writes in flight")?,
            slots: names.gauge("wal_slots", "Number of WAL objects whose records are not yet uploaded in a segment")?,
            put_seconds: names.seconds("wal_put_seconds", "Time to write one WAL object, including retries")?,
            requests: names.counters("wal_requests_total", "Number of store requests of the object WAL, by kind: put, get, delete or list", &["kind"])?,
            fences: names.counter("wal_fences_total", "Number of fence objects written to stop a previous broker")?,
            lease_proofs: names.counter("wal_lease_proofs_total", "Number of requests that checked whether another broker has taken over")?,
            lease_waits: names.counter("wal_lease_waits_total", "Number of responses that waited for the WAL lease to be renewed")?,
            budget_reserve: names.float("wal_budget_reserve_ratio", "Share of the put budget's reserve that was left after the object WAL's last write; 1 without a budget")?,
            budget_limited: names.counter("wal_budget_limited_total", "Number of object WAL writes that the put budget delayed while it limited a producer's throughput")?,
        };
        Ok(StorageMetrics {
            wal,
            compaction: names.compaction()?,
            partitions: names.gauge("partitions", "Number of partitions that the broker serves")?,
            unuploaded_bytes: names
                .gauge("unuploaded_bytes", "Bytes appended and not yet uploaded to the object store")?,
            fetch_files: names
                .gauge("fetch_files", "Number of store files open for zero-copy catch-up reads")?,
            aborted_transactions: names.gauge(
                "aborted_transactions",
                "Number of aborted transactions in the retained records at the last upload, counted once per partition",
            )?,
            tail_cache_bytes: names
                .gauge("tail_cache_bytes", "Size of the cache of recently uploaded batches")?,
            block_cache_bytes: names
                .gauge("block_cache_bytes", "Size of the cache of segment pages and indexes")?,
            prefetched_bytes: names.gauge(
                "prefetched_bytes",
                "Bytes that were requested from the object store ahead of consumers, and not read yet",
            )?,
            block_cache_lookups: names.counters(
                "block_cache_lookups_total",
                "Number of block cache lookups, by result: hit or miss",
                &["result"],
            )?,
            throttled: names.counters(
                "appends_held_back_total",
                "Number of appends throttled because the WAL or the object store is behind",
                &["bound"],
            )?,
            appended_bytes: names.counter("appended_bytes_total", "Bytes appended to partitions")?,
            read_bytes: names.counters(
                "read_bytes_total",
                "Bytes read for clients, from memory (tail) or from the store (segment)",
                &["from"],
            )?,
            maintenance: MaintenanceMetrics::register(&names)?,
            mirror_halted: names.gauge("mirror_partitions_halted", "Number of halted mirror partitions")?,
        })
    }
}

/// Creates and registers metrics, all under one prefix.
pub(crate) struct Names<'a>(pub(crate) &'a Registry);

impl Names<'_> {
    fn compaction(&self) -> Result<CompactionMetrics, prometheus::Error> {
        let ratio = "towpath_broker_compaction_dirty_ratio_max";
        let dirty_ratio_max =
            Gauge::new(ratio, "Largest share of uncompacted bytes in a compacted partition")?;
        self.0.register(Box::new(dirty_ratio_max.clone()))?;
        Ok(CompactionMetrics {
            passes: self.counters(
                "compaction_passes_total",
                "Number of compaction passes, by result: done, changed, failed, damaged or too_large",
                &["result"],
            )?,
            records: self.counters(
                "compaction_records_total",
                "Number of records that compaction processed, by result: kept, removed or without_key",
                &["result"],
            )?,
            bytes: self.counters(
                "compaction_bytes_total",
                "Bytes of record batches that compaction read or kept",
                &["what"],
            )?,
            seconds: self
                .seconds("compaction_seconds", "Duration of one compaction pass over one partition")?,
            dirty_ratio_max,
            uncleanable: self.gauge(
                "compaction_uncleanable_partitions",
                "Number of partitions that cannot be compacted because a segment is damaged or too large",
            )?,
            map_bytes: self
                .gauge("compaction_map_bytes", "Size of the key map of the current compaction pass")?,
            buffered_bytes: self.gauge(
                "compaction_buffered_bytes",
                "Bytes of compacted batches waiting to be written to the store",
            )?,
        })
    }

    pub(crate) fn gauge(&self, name: &str, help: &str) -> Result<IntGauge, prometheus::Error> {
        let metric = IntGauge::new(format!("towpath_broker_{name}"), help)?;
        self.0.register(Box::new(metric.clone()))?;
        Ok(metric)
    }

    pub(crate) fn gauges(
        &self,
        name: &str,
        help: &str,
        labels: &[&str],
    ) -> Result<IntGaugeVec, prometheus::Error> {
        let metric = IntGaugeVec::new(Opts::new(format!("towpath_broker_{name}"), help), labels)?;
        self.0.register(Box::new(metric.clone()))?;
        Ok(metric)
    }

    pub(crate) fn float(&self, name: &str, help: &str) -> Result<Gauge, prometheus::Error> {
        let metric = Gauge::new(format!("towpath_broker_{name}"), help)?;
        self.0.register(Box::new(metric.clone()))?;
        Ok(metric)
    }

    pub(crate) fn seconds_by(
        &self,
        name: &str,
        help: &str,
        labels: &[&str],
    ) -> Result<HistogramVec, prometheus::Error> {
        let buckets = prometheus::exponential_buckets(0.001, 2.0, 14)?;
        let options = HistogramOpts::new(format!("towpath_broker_{name}"), help).buckets(buckets);
        let metric = HistogramVec::new(options, labels)?;
        self.0.register(Box::new(metric.clone()))?;
        Ok(metric)
    }

    pub(crate) fn counter(&self, name: &str, help: &str) -> Result<IntCounter, prometheus::Error> {
        let metric = IntCounter::new(format!("towpath_broker_{name}"), help)?;
        self.0.register(Box::new(metric.clone()))?;
        Ok(metric)
    }

    pub(crate) fn counters(
        &self,
        name: &str,
        help: &str,
        labels: &[&str],
    ) -> Result<IntCounterVec, prometheus::Error> {
        let metric = IntCounterVec::new(Opts::new(format!("towpath_broker_{name}"), help), labels)?;
        self.0.register(Box::new(metric.clone()))?;
        Ok(metric)
    }

    pub(crate) fn seconds(&self, name: &str, help: &str) -> Result<Histogram, prometheus::Error> {
        let buckets = prometheus::exponential_buckets(0.000_1, 2.0, 16)?;
        let options = HistogramOpts::new(format!("towpath_broker_{name}"), help).buckets(buckets);
        let metric = Histogram::with_opts(options)?;
        self.0.register(Box::new(metric.clone()))?;
        Ok(metric)
    }
}
