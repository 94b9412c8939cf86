//! The format of an entry or a checkpoint: a header that identifies it and proves that it is complete.
//!
//! ```text
//! magic "TPLG" | format u8 = 1 | flags u8 = 0 | index u64 | nonce 16 bytes | length u32 | crc32c u32 | payload
//! ```
//! Integers are little-endian. The CRC covers everything but itself. `flags` is reserved (for compression).

use bytes::{BufMut, Bytes, BytesMut};
use uuid::Uuid;

const MAGIC: &[u8; 4] = b"TPLG";
const FORMAT: u8 = 1;
const CRC_AT: usize = 34;
const HEADER_BYTES: usize = 38;
pub(crate) const PAYLOAD_BYTES_MAX: usize = u32::MAX as usize;

/// An entry as read back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Stored {
    /// Identifies the append: a writer whose put has an unknown outcome looks for its own nonce.
    pub(crate) nonce: Uuid,
    pub(crate) payload: Bytes,
}

pub(crate) fn encode(index: u64, nonce: Uuid, payload: &[u8]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(HEADER_BYTES + payload.len());
    bytes.put_slice(MAGIC);
    bytes.put_u8(FORMAT);
    bytes.put_u8(0);
    bytes.put_u64_le(index);
    bytes.put_slice(nonce.as_bytes());
    bytes.put_u32_le(payload.len() as u32); // bounded by PAYLOAD_BYTES_MAX
    let crc = crc32c::crc32c_append(crc32c::crc32c(&bytes), payload);
    bytes.put_u32_le(crc);
    bytes.put_slice(payload);
    bytes.freeze()
}

/// Reads what [`encode`] wrote under `index`, or returns what is wrong with it.
pub(crate) fn decode(index: u64, bytes: Bytes) -> Result<Stored, &'static str> {
    let Some((header, payload)) = bytes.split_at_checked(HEADER_BYTES) else {
        return Err("it is shorter than its header");
    };
    if &header[..4] != MAGIC {
        return Err("it is not an entry of a shared log");
    }
    if header[4] != FORMAT || header[5] != 0 {
        return Err("it has a newer format");
    }
    if header[6..14] != index.to_le_bytes() {
        return Err("it was written for a different index");
    }
    if header[30..34] != (payload.len() as u32).to_le_bytes() {
        return Err("it is truncated or has bytes after its end");
    }
    let crc = crc32c::crc32c_append(crc32c::crc32c(&header[..CRC_AT]), payload);
    if header[CRC_AT..] != crc.to_le_bytes() {
        return Err("its checksum does not match");
    }
    let mut nonce = [0; 16];
    nonce.copy_from_slice(&header[14..30]);
    Ok(Stored { nonce: Uuid::from_bytes(nonce), payload: bytes.slice(HEADER_BYTES..) })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn what_is_written_reads_back(index: u64, nonce: u128, payload: Vec<u8>) {
            let nonce = Uuid::from_u128(nonce);
            let stored = decode(index, encode(index, nonce, &payload)).unwrap();
            prop_assert_eq!(stored, Stored { nonce, payload: payload.into() });
        }

        #[test]
        fn any_changed_byte_truncation_or_other_index_is_detected(
            payload in prop::collection::vec(any::<u8>(), 0..64), at: prop::sample::Index, flip in 1..=255u8,
        ) {
            let complete = encode(7, Uuid::from_u128(9), &payload);
            let mut changed = complete.to_vec();
            let at = at.index(changed.len());
            changed[at] ^= flip;
            prop_assert!(decode(7, changed.into()).is_err());
            prop_assert!(decode(7, complete.slice(..at)).is_err());
            prop_assert!(decode(8, complete).is_err());
        }
    }
}
