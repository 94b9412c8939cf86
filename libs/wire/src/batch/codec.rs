//! Compression of record data, with a limit on the decompressed size.

use std::cell::Cell;
use std::io::{self, Read, Write};

use bytes::Bytes;
use zstd::bulk::Compressor;
use zstd::zstd_safe::DCtx;

use super::BatchError;

/// How the records of a batch are compressed. The discriminants are the attribute bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Codec {
    /// Not at all.
    None = 0,
    /// RFC 1952.
    Gzip = 1,
    /// Snappy, raw or in xerial's framing (what Java clients write).
    Snappy = 2,
    /// LZ4 frames.
    Lz4 = 3,
    /// RFC 8878.
    Zstd = 4,
}

impl Codec {
    /// From the three lowest attribute bits.
    pub fn from_bits(bits: u8) -> Option<Codec> {
        Some(match bits {
            0 => Codec::None,
            1 => Codec::Gzip,
            2 => Codec::Snappy,
            3 => Codec::Lz4,
            4 => Codec::Zstd,
            _ => return None,
        })
    }
}

/// xerial's snappy framing: this magic, two version numbers, then blocks of (INT32 size, raw snappy).
const XERIAL_MAGIC: &[u8; 8] = b"\x82SNAPPY\0";
const XERIAL_HEADER_BYTES: usize = 16;
/// Block size of xerial's `SnappyOutputStream`, before compression.
const XERIAL_BLOCK_BYTES: usize = 32 * 1024;
/// No snappy element yields more than 64 bytes, and none is shorter than a byte.
const SNAPPY_RATIO_MAX: usize = 64;

/// What a thread keeps of a buffer or a context. This covers the window of zstd's default level.
const KEPT_BYTES_MAX: usize = 4 << 20;

/// Decompresses into at most `bytes_max` bytes.
pub fn decompress(codec: Codec, data: &[u8], bytes_max: usize) -> Result<Bytes, BatchError> {
    let mut out = Vec::new();
    decompress_into(codec, data, &mut out, bytes_max)?;
    Ok(out.into())
}

/// As [`decompress`], for a reader that keeps nothing. The thread's buffer is reused.
pub(super) fn with_decompressed<T>(
    codec: Codec,
    data: &[u8],
    bytes_max: usize,
    read: impl FnOnce(&[u8]) -> Result<T, BatchError>,
) -> Result<T, BatchError> {
    thread_local! {
        static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
    }
    if codec == Codec::None || data.is_empty() {
        return read(data);
    }
    let mut buffer = BUFFER.take();
    decompress_into(codec, data, &mut buffer, bytes_max)?;
    let result = read(&buffer);
    if buffer.capacity() <= KEPT_BYTES_MAX {
        buffer.clear();
        BUFFER.set(buffer);
    }
    result
}

fn decompress_into(codec: Codec, data: &[u8], out: &mut Vec<u8>, bytes_max: usize) -> Result<(), BatchError> {
    match codec {
        Codec::None => {
            out.extend_from_slice(data);
            Ok(())
        }
        Codec::Gzip => drain(codec, flate2::bufread::MultiGzDecoder::new(data), data.len(), out, bytes_max),
        Codec::Snappy => decompress_snappy(data, out, bytes_max),
        Codec::Lz4 => {
            let mut decoder = lz4::Decoder::new(data).map_err(|error| malformed(codec, error))?;
            drain(codec, &mut decoder, data.len(), out, bytes_max)?;
            // The decoder takes the end of its input for the end of the frame.
            decoder.finish().1.map_err(|_| malformed(codec, "the frame is unfinished"))
        }
        Codec::Zstd => decompress_zstd(data, out, bytes_max),
    }
}

/// Reuses the thread's context, because creating one is costly compared with decompressing a small batch.
fn decompress_zstd(data: &[u8], out: &mut Vec<u8>, bytes_max: usize) -> Result<(), BatchError> {
    thread_local! {
        static CONTEXT: Cell<Option<DCtx<'static>>> = const { Cell::new(None) };
    }
    let mut context = CONTEXT.take().unwrap_or_default();
    let decoder = zstd::stream::read::Decoder::with_context(data, &mut context);
    // After an error, the context is in the middle of a frame, so it is dropped.
    drain(Codec::Zstd, decoder, data.len(), out, bytes_max)?;
    if context.sizeof() <= KEPT_BYTES_MAX {
        CONTEXT.set(Some(context));
    }
    Ok(())
}

fn malformed(codec: Codec, reason: impl ToString) -> BatchError {
    BatchError::Decompress { codec, reason: reason.to_string() }
}

fn drain(
    codec: Codec,
    from: impl Read,
    size: usize,
    out: &mut Vec<u8>,
    bytes_max: usize,
) -> Result<(), BatchError> {
    out.reserve(size.saturating_mul(3).min(bytes_max));
    let limit = (bytes_max as u64).saturating_add(1);
    from.take(limit).read_to_end(out).map_err(|error| malformed(codec, error))?;
    if out.len() > bytes_max {
        return Err(BatchError::Budget { bytes_max });
    }
    Ok(())
}

fn decompress_snappy(data: &[u8], out: &mut Vec<u8>, bytes_max: usize) -> Result<(), BatchError> {
    if !data.starts_with(XERIAL_MAGIC) {
        return snappy_block(data, out, bytes_max);
    }
    let mut rest = data.get(XERIAL_HEADER_BYTES..).ok_or_else(|| malformed(Codec::Snappy, "no header"))?;
    while let Some((size, blocks)) = rest.split_first_chunk::<4>() {
        let size = u32::from_be_bytes(*size) as usize;
        let Some((block, after)) = blocks.split_at_checked(size) else {
            return Err(malformed(Codec::Snappy, "a block is truncated"));
        };
        snappy_block(block, out, bytes_max)?;
        rest = after;
    }
    match rest {
        [] => Ok(()),
        _ => Err(malformed(Codec::Snappy, "a block is truncated")),
    }
}

fn snappy_block(block: &[u8], out: &mut Vec<u8>, bytes_max: usize) -> Result<(), BatchError> {
    let size = snap::raw::decompress_len(block).map_err(|error| malformed(Codec::Snappy, error))?;
    if size > block.len().saturating_mul(SNAPPY_RATIO_MAX) {
        return Err(malformed(Codec::Snappy, "the decompressed size is impossible for the compressed one"));
    }
    let start = out.len();
    if size > bytes_max - start.min(bytes_max) {
        return Err(BatchError::Budget { bytes_max });
    }
    out.resize(start + size, 0);
    snap::raw::Decoder::new()
        .decompress(block, &mut out[start..])
        .map_err(|error| malformed(Codec::Snappy, error))?;
    Ok(())
}

/// Compresses as the Java client would by default: gzip 6, xerial snappy, independent lz4 blocks, zstd 3.
pub fn compress(codec: Codec, data: &[u8]) -> io::Result<Vec<u8>> {
    match codec {
        Codec::None => Ok(data.to_vec()),
        Codec::Gzip => gzip(data, 6),
        Codec::Snappy => {
            let mut out = Vec::with_capacity(XERIAL_HEADER_BYTES + data.len() / 2);
            out.extend_from_slice(XERIAL_MAGIC);
            out.extend_from_slice(&[0, 0, 0, 1, 0, 0, 0, 1]);
            let mut encoder = snap::raw::Encoder::new();
            for block in data.chunks(XERIAL_BLOCK_BYTES) {
                let block = encoder.compress_vec(block).map_err(io::Error::other)?;
                out.extend_from_slice(&(block.len() as u32).to_be_bytes());
                out.extend_from_slice(&block);
            }
            Ok(out)
        }
        Codec::Lz4 => {
            // Kafka's Java reader refuses dependent blocks.
            let mut encoder = lz4::EncoderBuilder::new()
                .block_mode(lz4::BlockMode::Independent)
                .block_size(lz4::BlockSize::Max64KB)
                .checksum(lz4::ContentChecksum::NoChecksum)
                .build(Vec::new())?;
            encoder.write_all(data)?;
            let (out, result) = encoder.finish();
            result.map(|()| out)
        }
        Codec::Zstd => zstd::bulk::compress(data, 3),
    }
}

/// Compresses at a fast level, and reuses the thread's zstd context.
pub(super) fn compress_fast(codec: Codec, data: &[u8]) -> io::Result<Vec<u8>> {
    /// Lower levels compress much worse: the negative ones of zstd have no Huffman coding, and level 1 of gzip has
    /// only fixed codes.
    const ZSTD_LEVEL: i32 = 1;
    const GZIP_LEVEL: u32 = 2;
    thread_local! {
        static COMPRESSOR: Cell<Option<Compressor<'static>>> = const { Cell::new(None) };
    }
    match codec {
        Codec::Gzip => gzip(data, GZIP_LEVEL),
        Codec::Zstd => {
            let mut compressor = match COMPRESSOR.take() {
                Some(compressor) => compressor,
                None => Compressor::new(ZSTD_LEVEL)?,
            };
            let frame = compressor.compress(data)?;
            COMPRESSOR.set(Some(compressor));
            Ok(frame)
        }
        Codec::None | Codec::Snappy | Codec::Lz4 => compress(codec, data),
    }
}

fn gzip(data: &[u8], level: u32) -> io::Result<Vec<u8>> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::new(level));
    encoder.write_all(data)?;
    encoder.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unfinished_zstd_frame_does_not_affect_the_next_batch() {
        let records = b"order ".repeat(50_000);
        let frame = compress(Codec::Zstd, &records).unwrap();
        for (unfinished, bytes_max) in [(&frame[..frame.len() - 3], usize::MAX), (&frame[..], 10)] {
            assert!(decompress(Codec::Zstd, unfinished, bytes_max).is_err());
            assert_eq!(decompress(Codec::Zstd, &frame, usize::MAX).unwrap(), records);
        }
    }
}
