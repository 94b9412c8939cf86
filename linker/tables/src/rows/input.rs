//! The primitives that the binary encodings of Avro and Protobuf share. Each function advances its input.

use super::limits::Fault;

#[inline(always)]
pub(crate) fn varint(input: &mut &[u8]) -> Result<u64, Fault> {
    let mut value = 0;
    for index in 0..10 {
        let [byte] = fixed(input)?;
        value |= u64::from(byte & 0x7f) << (7 * index);
        if byte < 0x80 {
            return if index == 9 && byte > 1 { Err(Fault::WideInteger) } else { Ok(value) };
        }
    }
    Err(Fault::WideInteger)
}

#[inline(always)]
pub(super) fn zigzag(input: &mut &[u8]) -> Result<i64, Fault> {
    varint(input).map(signed)
}

#[inline(always)]
pub(crate) fn signed(zigzag: u64) -> i64 {
    (zigzag >> 1) as i64 ^ -((zigzag & 1) as i64)
}

#[inline(always)]
pub(super) fn fixed<const N: usize>(input: &mut &[u8]) -> Result<[u8; N], Fault> {
    let (bytes, rest) = input.split_first_chunk().ok_or(Fault::Truncated)?;
    *input = rest;
    Ok(*bytes)
}

#[inline(always)]
pub(super) fn take<'a>(input: &mut &'a [u8], length: usize) -> Result<&'a [u8], Fault> {
    input.split_off(..length).ok_or(Fault::Truncated)
}

#[inline(always)]
pub(super) fn utf8(bytes: &[u8]) -> Result<&[u8], Fault> {
    if bytes.is_ascii() || std::str::from_utf8(bytes).is_ok() { Ok(bytes) } else { Err(Fault::NotUtf8) }
}
