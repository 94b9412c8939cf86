//! Record batches (message format v2) as views over the bytes that arrived.
//!
//! Owns the layout of the 61-byte batch header, splitting a records field into batches, the CRC, the three
//! fields that a broker patches in place, a read-only iterator over records, and removing records from a
//! batch ([`OpenBatch`], for compaction: the remaining records are copied unchanged). A good batch is never
//! re-encoded: what a producer sent is stored, mirrored and fetched byte for byte. Only
//! [`BatchBuilder`] encodes, for new batches (internal topics, control markers, conversion from old formats).
//! [`merge`] joins batches, and copies their keys, values and headers as they are encoded.
//!
//! Splitting and header access allocate nothing. No input makes this module panic, unless it violates the
//! documented preconditions of the patch functions.
//!
//! The layout is Apache Kafka's `DefaultRecordBatch`: base offset i64, length i32, leader epoch i32, magic
//! i8, CRC u32 (CRC-32C of everything after it), attributes i16, last offset delta i32, base timestamp i64,
//! max timestamp i64, producer id i64, producer epoch i16, base sequence i32, record count i32, records.

mod build;
mod codec;
mod error;
mod header;
mod patch;
mod records;
mod rewrite;
mod split;

pub use build::{BatchBuilder, Headers, merge};
pub use codec::{Codec, compress, decompress};
pub use error::BatchError;
pub use header::{Batch, BatchView, CRC_COVERS_FROM, ControlKind, HEADER_BYTES, TimestampType};
pub(crate) use patch::zstd_as_gzip;
pub use patch::{
    patch_as_produced, patch_base_offset, patch_create_time, patch_leader_epoch, patch_log_append_time,
    patch_producer, patch_producer_id, shift_sequence,
};
pub use records::{RecordView, Records};
pub use rewrite::{OpenBatch, RawRecord, RawRecords};
pub use split::{Split, Views, split, views};

#[cfg(test)]
mod tests;
