//! Variable-length integers: seven bits in a byte, the lowest first, as in protobuf.
//!
//! Kafka has unsigned ones in flexible versions of messages (KIP-482), and signed ones, zigzag-encoded, in
//! records.

use bytes::BufMut;

/// Most bytes of an unsigned varint: lengths, counts and tags have 32 bits.
const UNSIGNED_BYTES_MAX: u32 = 5;
/// Most bytes of a signed varint: timestamps have 64 bits.
const SIGNED_BYTES_MAX: u32 = 10;

/// Reads an unsigned varint from the bytes that `next` returns; `None` if it has more than five. They hold up
/// to 35 bits: `as u32` ignores the upper ones, as Kafka does (`ByteUtils.readUnsignedVarint`).
///
/// # Errors
/// Those of `next`.
pub fn read_unsigned<E>(next: impl FnMut() -> Result<u8, E>) -> Result<Option<u64>, E> {
    read_bits(UNSIGNED_BYTES_MAX, next)
}

/// Reads an unsigned varint of up to 64 bits from the bytes that `next` returns; `None` if it has more bits.
///
/// # Errors
/// Those of `next`.
pub fn read_u64<E>(mut next: impl FnMut() -> Result<u8, E>) -> Result<Option<u64>, E> {
    let mut size = 0;
    let mut last_byte = 0;
    let bits = read_bits::<E>(SIGNED_BYTES_MAX, || {
        size += 1;
        last_byte = next()?;
        Ok(last_byte)
    })?;
    if size == SIGNED_BYTES_MAX && last_byte > 1 {
        return Ok(None);
    }
    Ok(bits)
}

/// Appends an unsigned varint.
pub fn write_unsigned(out: &mut impl BufMut, mut value: u64) {
    while value >= 0x80 {
        out.put_u8(value as u8 | 0x80);
        value >>= 7;
    }
    out.put_u8(value as u8);
}

/// Reads a signed varint of at most ten bytes: the value and how many bytes it took.
pub(crate) fn read(bytes: &[u8]) -> Option<(i64, usize)> {
    let mut size = 0;
    let next = || {
        let byte = bytes.get(size).copied();
        size += 1;
        byte.ok_or(())
    };
    let bits = read_bits(SIGNED_BYTES_MAX, next).ok()??;
    Some((from_zigzag(bits), size))
}

/// Appends a signed varint.
pub fn write(out: &mut impl BufMut, value: i64) {
    write_unsigned(out, to_zigzag(value));
}

/// How many bytes [`write`] takes for a value.
pub(crate) fn size(value: i64) -> usize {
    (64 - (to_zigzag(value) | 1).leading_zeros() as usize).div_ceil(7)
}

/// The signed integer that a zigzag encoding stands for: 0, −1, 1, −2, …
pub fn from_zigzag(bits: u64) -> i64 {
    ((bits >> 1) as i64) ^ -((bits & 1) as i64)
}

fn to_zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

#[inline]
fn read_bits<E>(bytes_max: u32, mut next: impl FnMut() -> Result<u8, E>) -> Result<Option<u64>, E> {
    let mut bits = 0;
    for index in 0..bytes_max {
        let byte = next()?;
        bits |= u64::from(byte & 0x7f) << (7 * index);
        if byte < 0x80 {
            return Ok(Some(bits));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn unsigned(bytes: &[u8]) -> Result<Option<u64>, ()> {
        let mut rest = bytes.iter();
        read_unsigned(|| rest.next().copied().ok_or(()))
    }

    proptest! {
        #[test]
        fn numbers_read_back(signed: i64, short: u32) {
            let mut out = Vec::new();
            write(&mut out, signed);
            prop_assert_eq!(out.len(), size(signed));
            prop_assert_eq!(read(&out), Some((signed, out.len())));
            out.clear();
            write_unsigned(&mut out, u64::from(short));
            prop_assert_eq!(unsigned(&out), Ok(Some(u64::from(short))));
        }
    }

    #[test]
    fn numbers_end_within_the_bytes_of_their_type_or_are_refused() {
        assert_eq!(unsigned(&[0xff, 0xff, 0xff, 0xff, 0x0f]), Ok(Some(u64::from(u32::MAX))));
        assert_eq!(unsigned(&[0xff, 0xff, 0xff, 0xff, 0x1f]), Ok(Some(0x1_ffff_ffff)));
        assert_eq!(unsigned(&[0x80, 0x80, 0x80, 0x80, 0x80, 0]), Ok(None));
        assert_eq!(unsigned(&[0x80, 0x80]), Err(()));
        assert_eq!(read(&[0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0]), Some((0, 10)));
        assert_eq!(read(&[0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0]), None);
        assert_eq!(read(&[0x80, 0x80]), None);
    }
}
