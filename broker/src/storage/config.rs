//! The storage's configuration: its location and its bounds. Each bound has a metric.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::wal::WalKind;

const MIB: usize = 1024 * 1024;
const FLUSH_INTERVAL_MS: u64 = 20;
const WAL_STORE_GRACE_MAX: Duration = Duration::from_secs(30);

/// Configuration of WAL, tail, caches and segments of one broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StorageConfig {
    /// This broker's id, which names its WAL.
    #[serde(skip)]
    pub node_id: i32,
    /// The kind of WAL.
    #[serde(skip)]
    pub wal: WalKind,
    /// The URL of a separate store for the object WAL.
    #[serde(skip)]
    pub wal_store: Option<String>,
    /// The configured WAL store, if it was unusable at the start. `wal_store` is then unset.
    #[serde(skip)]
    pub lost_wal_store: Option<String>,
    /// Directory of the disk WAL.
    #[serde(skip)]
    pub wal_directory: PathBuf,
    /// The size of one file of the disk WAL. Files are preallocated and reused. Metric: `wal_files`.
    pub wal_file_bytes: usize,
    /// The maximum number of empty WAL files that are kept for reuse. Metric: `wal_spare_files`.
    pub wal_spare_files_max: usize,
    /// The maximum size of one group commit: one write and `fdatasync` of the disk WAL, or one object of the
    /// object WAL. While the put budget is exhausted, an object may grow to `wal_queue_bytes_max` divided by
    /// `wal_puts_inflight_max`.
    pub wal_group_bytes_max: usize,
    /// The maximum number of bytes queued for the WAL. Above the limit, produce requests fail with a
    /// retriable error. Metric: `wal_queued_bytes`.
    pub wal_queue_bytes_max: usize,
    /// The maximum number of concurrent PUT requests of the object WAL. Metric: `wal_slots_inflight`.
    pub wal_puts_inflight_max: usize,
    /// The longest time for which the object WAL collects records before it writes them, up to 1,000. With
    /// this key, there is no put budget. If unset, the delay follows from the budget. Without a budget it is 50,
    /// or 0 with `wal_store`, with a folder as the store, or with `wal_flush_interval_ms`.
    pub wal_batching_delay_ms: Option<u64>,
    /// The put budget: the maximum monthly cost of the object WAL's PUT requests, in US dollars at AWS's list
    /// prices. Only transactions exceed it. If unset, there is no budget. A store that version 0.5 or earlier
    /// has created has a budget of 60 instead of the default delay of 50 ms. Metric: `wal_budget_reserve_ratio`.
    pub wal_dollars_per_month_max: Option<u32>,
    /// The put budget as a sustained rate of PUT requests, instead of `wal_dollars_per_month_max`; 0 is
    /// unlimited.
    pub wal_puts_per_second_max: Option<u32>,
    /// The minimum interval between PUT requests of the object WAL while others are in flight, unless a group
    /// commit is full. If unset, the interval is 20 ms. Setting it disables the default batching delay.
    pub wal_flush_interval_ms: Option<u64>,
    /// The timeout of one request of the object WAL, after which the broker checks whether the request
    /// succeeded. A PUT request of more than 8 MiB gets proportionally longer. After twice this time, produce
    /// requests fail with a retriable error.
    #[serde(rename = "wal_request_timeout_ms", with = "milliseconds")]
    pub wal_request_timeout: Duration,
    /// How long a broker with the object WAL serves requests after it has confirmed that no other broker has
    /// taken over. When the lease expires, responses wait for its renewal. After three lease periods, the
    /// broker closes their connections. A broker of a cluster uses at most 1,500 ms.
    #[serde(rename = "wal_lease_ms", with = "milliseconds")]
    pub wal_lease: Duration,
    /// Start with another WAL than the one the store names, and lose the records that only that one held.
    #[serde(skip)]
    pub wal_accept_loss: bool,
    /// The maximum number of bytes that are not yet uploaded to the object store. Producers are throttled
    /// above half of the limit, and receive a retriable error above the limit. Metric: `unuploaded_bytes`.
    pub unuploaded_bytes_max: usize,
    /// The broker uploads a segment when this many bytes are waiting. It divides a larger backlog into
    /// objects of about this size.
    pub segment_bytes: usize,
    /// The broker uploads a segment when the oldest batch has waited this long.
    #[serde(rename = "segment_age_max_ms", with = "milliseconds")]
    pub segment_age_max: Duration,
    /// Upload recovered records right after the start, so that a broker that crashes repeatedly does not
    /// accumulate WAL files.
    #[serde(skip)]
    pub upload_at_start: bool,
    /// The size of the cache of recently uploaded batches, which serves fetches near the log end. Metric:
    /// `tail_cache_bytes`.
    pub tail_cache_bytes_max: usize,
    /// The size of the cache of segment pages and indexes, which serves catch-up reads. Most reads from a
    /// `file://` store bypass it. The cache of index pages has the same size. Metric: `block_cache_bytes`.
    pub block_cache_bytes_max: usize,
    /// The maximum number of bytes that a catch-up read requests from the store at a time.
    pub read_ahead_bytes: usize,
    /// The maximum number of bytes that are requested from a remote store before the consumers that catch up
    /// have reached them; 0 disables prefetching. Metric: `prefetched_bytes`.
    pub prefetch_bytes_max: usize,
    /// The store is a folder of this machine, so fetches of old data can be sent directly from its files.
    #[serde(skip)]
    pub store_is_folder: bool,
    /// The maximum number of files of a `file://` store that are open for zero-copy catch-up reads. Further
    /// reads are copied through memory. Metric: `fetch_files`.
    pub fetch_files_max: usize,
    /// The maximum size of a producer state snapshot that is stored in the metadata log. A larger snapshot is
    /// a separate object, and later uploads write only the changes since then.
    pub snapshot_inline_bytes_max: usize,
    /// The maximum memory that merging uses for segment data. Larger merges proceed in slices.
    pub merge_bytes_max: usize,
    /// The target size of one partition's contiguous data in a merged segment. Data of at least half this
    /// size is not merged again.
    ///
    /// By default that is one read-ahead, so longer runs would save no requests.
    pub merge_run_bytes: usize,
    /// The maximum number of uploads that are merged at a time. A value below 2 disables merging.
    pub merge_layers_max: usize,
    /// The maximum number of times that the same data is merged.
    pub merge_generations_max: u8,
    /// The time within which deleted, expired and compacted records leave the store. The broker rewrites the
    /// objects that they share with other records after half of this time. Metric: `dead_bytes_age_seconds`.
    #[serde(rename = "dead_bytes_age_max_ms", with = "milliseconds")]
    pub dead_bytes_age_max: Duration,
    /// The maximum number of ranges in an index page.
    #[serde(skip)]
    pub index_page_ranges_max: u32,
    /// Sweep for orphan objects right after the start, so that a broker that crashes repeatedly does not
    /// accumulate them.
    #[serde(skip)]
    pub sweep_at_start: bool,
    /// How often the broker lists the store to find unreferenced objects. It also does so at startup, and
    /// again `delete_grace_ms` later.
    #[serde(rename = "orphan_sweep_interval_ms", with = "milliseconds")]
    pub orphan_sweep_interval: Duration,
    /// How long an unreferenced object, including an object of the WAL, is kept before it is deleted; in a
    /// `wal_store`, at most 30 s. Metric: `objects_barred`.
    #[serde(rename = "delete_grace_ms", with = "milliseconds")]
    pub delete_grace: Duration,
    /// How often the broker checks for partitions to compact (Kafka's `log.cleaner.backoff.ms`).
    #[serde(rename = "compact_interval_ms", with = "milliseconds")]
    pub compact_interval: Duration,
    /// The size of the key map of a compaction pass, which uses 24 bytes per key and is filled to three
    /// quarters. When the map is full, the next pass continues from that offset. Metric:
    /// `compaction_map_bytes`.
    pub compact_map_bytes_max: usize,
    /// The target size of an object that compaction writes. The retained batches of a single segment may
    /// exceed it. Metric: `compaction_buffered_bytes`.
    pub compact_object_bytes_max: usize,
    /// The maximum memory for the batches that compaction retains from one segment. A partition that needs
    /// more is not compacted. The effective limit is at least `merge_bytes_max`, and at least
    /// `unuploaded_bytes_max` plus `wal_queue_bytes_max`. Metric: `compaction_uncleanable_partitions`.
    ///
    /// See [`StorageConfig::compact_range_bytes`].
    pub compact_range_bytes_max: usize,
    /// The maximum number of bytes per second that compaction reads and writes. Compaction also idles for at
    /// least half of the time.
    pub compact_bytes_per_second_max: usize,
    /// The number of uncompacted bytes that a partition needs before it is compacted. The topic's
    /// `segment.bytes` applies if it is smaller, and data older than the topic's `segment.ms` always
    /// qualifies.
    pub compact_dirty_bytes_min: u64,
    /// How often the broker applies retention, expires producer IDs and deletes objects.
    #[serde(rename = "maintenance_interval_ms", with = "milliseconds")]
    pub maintenance_interval: Duration,
    /// How long the state of an idle producer is kept (Kafka's `producer.id.expiration.ms`).
    #[serde(rename = "producer_expiry_ms", with = "milliseconds")]
    pub producer_expiry: Duration,
    /// The maximum number of producers whose state is kept per partition. At the limit, the producer that has
    /// been idle the longest is removed.
    pub producers_per_partition_max: usize,
}

impl Default for StorageConfig {
    fn default() -> StorageConfig {
        StorageConfig::new(0, PathBuf::new())
    }
}

impl StorageConfig {
    /// Whether uploads compete with the WAL for a disk or for the network.
    pub(crate) fn paces_uploads(&self) -> bool {
        self.store_is_folder || self.wal != WalKind::Disk
    }

    /// The defaults for broker `node_id`, with the WAL in `wal_directory`.
    pub fn new(node_id: i32, wal_directory: impl Into<PathBuf>) -> StorageConfig {
        StorageConfig {
            node_id,
            wal: WalKind::Disk,
            wal_store: None,
            lost_wal_store: None,
            wal_directory: wal_directory.into(),
            wal_file_bytes: 64 * MIB,
            wal_spare_files_max: 4,
            wal_group_bytes_max: 8 * MIB,
            wal_queue_bytes_max: 128 * MIB,
            wal_puts_inflight_max: 4,
            wal_batching_delay_ms: None,
            wal_dollars_per_month_max: None,
            wal_puts_per_second_max: None,
            wal_flush_interval_ms: None,
            wal_request_timeout: Duration::from_secs(4),
            wal_lease: Duration::from_secs(3),
            wal_accept_loss: false,
            unuploaded_bytes_max: 256 * MIB,
            segment_bytes: 32 * MIB,
            segment_age_max: Duration::from_secs(60),
            upload_at_start: true,
            tail_cache_bytes_max: 64 * MIB,
            block_cache_bytes_max: 64 * MIB,
            read_ahead_bytes: 4 * MIB,
            prefetch_bytes_max: 64 * MIB,
            store_is_folder: false,
            fetch_files_max: 128,
            snapshot_inline_bytes_max: 64 * 1024,
            merge_bytes_max: 96 * MIB,
            merge_run_bytes: 8 * MIB,
            merge_layers_max: 5,
            merge_generations_max: 32,
            dead_bytes_age_max: Duration::from_secs(24 * 3600),
            index_page_ranges_max: 1_024,
            sweep_at_start: true,
            orphan_sweep_interval: Duration::from_secs(24 * 3600),
            delete_grace: Duration::from_secs(600),
            compact_interval: Duration::from_secs(15),
            compact_map_bytes_max: 32 * MIB,
            compact_object_bytes_max: 32 * MIB,
            compact_range_bytes_max: 256 * MIB,
            compact_bytes_per_second_max: 32 * MIB,
            compact_dirty_bytes_min: MIB as u64,
            maintenance_interval: Duration::from_secs(30),
            producer_expiry: Duration::from_secs(24 * 3600),
            producers_per_partition_max: 10_000,
        }
    }

    /// How long uploaded slots stay in the main store, or in a separate one. A fast store gets hundreds of
    /// slots per second, and on S3 Express a takeover must list them all.
    pub fn wal_delete_grace(&self, wal_store: Option<&str>) -> Duration {
        wal_store.map_or(self.delete_grace, |_| self.delete_grace.min(WAL_STORE_GRACE_MAX))
    }

    /// The effective `wal_flush_interval_ms`.
    pub fn wal_flush_interval(&self) -> Duration {
        Duration::from_millis(self.wal_flush_interval_ms.unwrap_or(FLUSH_INTERVAL_MS))
    }

    /// The size to which a slot may grow while the put budget is exhausted: its share of a full queue.
    pub fn wal_slot_bytes_max(&self) -> usize {
        (self.wal_queue_bytes_max / self.wal_puts_inflight_max.max(1)).max(self.wal_group_bytes_max)
    }

    /// The effective bound on what may remain of one segment, in bytes: at least what one segment can hold of
    /// a partition. Everything that waits for an upload may belong to one partition. Concurrent appends may
    /// exceed that bound, by at most the WAL's queue. Merged segments have their own bound.
    pub fn compact_range_bytes(&self) -> usize {
        let uploaded = self.unuploaded_bytes_max.saturating_add(self.wal_queue_bytes_max);
        self.compact_range_bytes_max.max(uploaded).max(self.merge_bytes_max)
    }
}

/// A duration as a whole number of milliseconds.
mod milliseconds {
    use std::time::Duration;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<S: Serializer>(value: &Duration, out: S) -> Result<S::Ok, S::Error> {
        (value.as_millis() as u64).serialize(out)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Duration, D::Error> {
        u64::deserialize(input).map(Duration::from_millis)
    }
}
