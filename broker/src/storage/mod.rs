//! Durable storage of record batches: the write-ahead log, segments in the object store, and caches.
//!
//! Owns the formats on disk and in the store. Kafka's rules are up to `partition`.

mod batching;
mod config;
mod cost;
mod counting;
mod maintenance;
mod metrics;
mod segment;
mod stores;
mod wal;

pub use batching::Batching;
pub use config::StorageConfig;
pub use cost::StorePrices;
pub use counting::ObjectMetrics;
pub use metrics::{CompactionMetrics, StorageMetrics, WalMetrics};
pub use segment::{FilePages, PageInfo, Pages, ReadLimits, SegmentError, SegmentRead, SegmentStore};
pub(crate) use stores::attributes_of;
pub use stores::{OpenWalStore, Stores, open_by_url};
pub(crate) use wal::PutBudget;
pub use wal::{
    DiskFileSystem, DiskWalSettings, FencedBy, FencedWal, FileSystem, FlushReason, KnownCrc, Lease,
    LeaseError, ObjectWalBounds, ObjectWalSettings, Owner, ReadNewest, Registration, Replayed, StoreFailure,
    Wal, WalError, WalKind, WalOpenError, WalRecord, WriteGroup, check_disk_wal, collect_object_wal,
    collect_unused_wal, fence_object_wal, remove_sealed_disk_wal,
};

pub(crate) use metrics::Names;
pub(crate) use segment::{
    Cover, RANGES_AHEAD_MAX, RangeRead, RangeResults, SegmentBuilder, byte_range, checksum_of, disagreement,
    footer_of, is_intact, is_small, page_chunks, size_bytes, split_chunk,
};
#[cfg(test)]
pub(crate) use wal::FaultyFileSystem;
pub(crate) use wal::{SlotId, remaining_frames};
