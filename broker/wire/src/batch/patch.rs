//! The fields that a broker sets when it appends a batch.

use super::header::{
    ATTRIBUTES, BASE_OFFSET, BASE_SEQUENCE, CRC, HEADER_BYTES, LEADER_EPOCH, LENGTH, LENGTH_OVERHEAD,
    LOG_APPEND_TIME, MAX_TIMESTAMP, PRODUCER_EPOCH, PRODUCER_ID, TRANSACTIONAL,
};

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

/// Sets timestamp type LogAppendTime and `timestamp_ms` in the batch that `batch` starts with and recomputes its CRC,
/// as Kafka's `DefaultRecordBatch.setMaxTimestamp` does. Readers then see this timestamp for every record.
///
/// # Panics
/// When `batch` does not start with a complete batch: pass bytes that [`super::views`] has accepted.
pub fn patch_log_append_time(batch: &mut [u8], timestamp_ms: i64) {
    batch[ATTRIBUTES + 1] |= LOG_APPEND_TIME as u8;
    batch[MAX_TIMESTAMP..MAX_TIMESTAMP + 8].copy_from_slice(&timestamp_ms.to_be_bytes());
    patch_crc(batch);
}

/// Makes the batch that `batch` starts with one that this idempotent producer sends outside a transaction, and recomputes its CRC.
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

/// Computes the CRC of the batch that `batch` starts with anew.
fn patch_crc(batch: &mut [u8]) {
    let mut length = [0; 4];
    length.copy_from_slice(&batch[LENGTH..LENGTH + 4]);
    let size = (u32::from_be_bytes(length) as usize).saturating_add(LENGTH_OVERHEAD);
    debug_assert!(size >= HEADER_BYTES);
    let crc = crc32c::crc32c(&batch[ATTRIBUTES..size]);
    batch[CRC..CRC + 4].copy_from_slice(&crc.to_be_bytes());
}
