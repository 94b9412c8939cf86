//! The fields that a broker sets when it appends a batch.

use super::header::{
    ATTRIBUTES, BASE_OFFSET, BASE_SEQUENCE, CODEC_MASK, CRC, HEADER_BYTES, LEADER_EPOCH, LENGTH,
    LENGTH_OVERHEAD, LOG_APPEND_TIME, MAX_TIMESTAMP, PRODUCER_EPOCH, PRODUCER_ID, TRANSACTIONAL,
};
use super::{Batch, Codec, compress, decompress};

/// Sets the base offset of the batch that `batch` starts with. Outside the CRC.
///
/// # Panics
/// When `batch` ends before the field: pass bytes that [`super::views`] has accepted.
pub fn patch_base_offset(batch: &mut [u8], base_offset: i64) {
    batch[BASE_OFFSET..BASE_OFFSET + 8].copy_from_slice(&base_offset.to_be_bytes());
}

/// Sets the leader epoch of the batch that `batch` starts with. Outside the CRC.
///
/// # Panics
/// When `batch` ends before the field: pass bytes that [`super::views`] has accepted.
pub fn patch_leader_epoch(batch: &mut [u8], leader_epoch: i32) {
    batch[LEADER_EPOCH..LEADER_EPOCH + 4].copy_from_slice(&leader_epoch.to_be_bytes());
}

/// Sets timestamp type LogAppendTime and `timestamp_ms` in the batch that `batch` starts with and recomputes
/// its CRC, as Kafka's `DefaultRecordBatch.setMaxTimestamp` does. Readers then see this timestamp for every
/// record.
///
/// # Panics
/// When `batch` does not start with a complete batch: pass bytes that [`super::views`] has accepted.
pub fn patch_log_append_time(batch: &mut [u8], timestamp_ms: i64) {
    batch[ATTRIBUTES + 1] |= LOG_APPEND_TIME as u8;
    patch_max_timestamp(batch, timestamp_ms);
}

/// As [`patch_log_append_time`], with the timestamp type CreateTime.
///
/// # Panics
/// As [`patch_log_append_time`].
pub fn patch_create_time(batch: &mut [u8], max_timestamp_ms: i64) {
    batch[ATTRIBUTES + 1] &= !(LOG_APPEND_TIME as u8);
    patch_max_timestamp(batch, max_timestamp_ms);
}

fn patch_max_timestamp(batch: &mut [u8], timestamp_ms: i64) {
    batch[MAX_TIMESTAMP..MAX_TIMESTAMP + 8].copy_from_slice(&timestamp_ms.to_be_bytes());
    patch_crc(batch);
}

/// Makes the batch that `batch` starts with one that this idempotent producer sends outside a transaction,
/// and recomputes its CRC.
///
/// # Panics
/// As [`patch_log_append_time`].
pub fn patch_as_produced(batch: &mut [u8], producer_id: i64, epoch: i16, base_sequence: i32) {
    patch_base_offset(batch, 0);
    patch_leader_epoch(batch, -1);
    batch[ATTRIBUTES + 1] &= !(TRANSACTIONAL as u8);
    batch[PRODUCER_ID..PRODUCER_ID + 8].copy_from_slice(&producer_id.to_be_bytes());
    batch[PRODUCER_EPOCH..PRODUCER_EPOCH + 2].copy_from_slice(&epoch.to_be_bytes());
    batch[BASE_SEQUENCE..BASE_SEQUENCE + 4].copy_from_slice(&base_sequence.to_be_bytes());
    patch_crc(batch);
}

/// Sets the producer id of the batch that `batch` starts with, and recomputes its CRC.
///
/// # Panics
/// As [`patch_log_append_time`].
pub fn patch_producer_id(batch: &mut [u8], producer_id: i64) {
    batch[PRODUCER_ID..PRODUCER_ID + 8].copy_from_slice(&producer_id.to_be_bytes());
    patch_crc(batch);
}

/// Sets the producer id and epoch of the batch that `batch` starts with, and recomputes its CRC.
///
/// # Panics
/// As [`patch_log_append_time`].
pub fn patch_producer(batch: &mut [u8], producer_id: i64, epoch: i16) {
    batch[PRODUCER_EPOCH..PRODUCER_EPOCH + 2].copy_from_slice(&epoch.to_be_bytes());
    patch_producer_id(batch, producer_id);
}

/// Adds `delta` to the sequence numbers of the batch that `batch` starts with, and recomputes its CRC. They
/// wrap from `i32::MAX` to 0.
///
/// # Panics
/// As [`patch_log_append_time`].
pub fn shift_sequence(batch: &mut [u8], delta: i32) {
    if let Some(field) = batch[BASE_SEQUENCE..].first_chunk_mut() {
        *field = (i32::from_be_bytes(*field).wrapping_add(delta) & i32::MAX).to_be_bytes();
    }
    patch_crc(batch);
}

/// The same batch compressed with gzip, for a broker that lacks Zstandard. `None` unless `bytes` are one
/// valid Zstandard batch.
pub(crate) fn zstd_as_gzip(bytes: &[u8]) -> Option<Vec<u8>> {
    const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;
    Batch::new(bytes).ok().filter(|batch| batch.codec() == Ok(Codec::Zstd))?.check_crc().ok()?;
    let (header, records) = bytes.split_at_checked(HEADER_BYTES)?;
    let records =
        compress(Codec::Gzip, &decompress(Codec::Zstd, records, DECOMPRESSED_BYTES_MAX).ok()?).ok()?;
    let mut batch = [header, &records].concat();
    let length = i32::try_from(batch.len() - LENGTH_OVERHEAD).ok()?;
    batch[LENGTH..LENGTH + 4].copy_from_slice(&length.to_be_bytes());
    batch[ATTRIBUTES + 1] = batch[ATTRIBUTES + 1] & !(CODEC_MASK as u8) | Codec::Gzip as u8;
    patch_crc(&mut batch);
    Some(batch)
}

/// Computes the CRC of the batch that `batch` starts with anew.
fn patch_crc(batch: &mut [u8]) {
    let mut length = [0; 4];
    length.copy_from_slice(&batch[LENGTH..LENGTH + 4]);
    let size = (u32::from_be_bytes(length) as usize).saturating_add(LENGTH_OVERHEAD);
    debug_assert!(size >= HEADER_BYTES);
    let crc = crc32c::crc32c(&batch[ATTRIBUTES..size]);
    batch[CRC..CRC + 4].copy_from_slice(&crc.to_be_bytes());
}
