//! Digests of records and of ranges.
//!
//! The functions that run for every record are `#[inline]`, so that they are compiled with the diff, which a
//! release build optimizes fully.

use std::fmt;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::{Record, TimestampType};

/// Records are hashed in aligned blocks of this size. BLAKE3 then hashes many chunks at once with SIMD, which
/// is several times as fast as hashing each record separately.
const BLOCK_BYTES: usize = 64 << 10;

/// A batch's encoding begins with this where a record's has its offset, so that the two are never confused.
const BATCH_TAG: i64 = -1;

/// What a range's digest was computed from. Digests of different kinds cannot be compared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DigestKind {
    /// The decoded records.
    #[default]
    Records,
    /// The stored bytes of batches that are the same on both sides, and the decoded records of the range's
    /// other batches.
    Batches,
}

/// BLAKE3 over a record's content, without its offset.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub struct ContentDigest(#[serde(with = "hex::serde")] pub [u8; 32]);

impl fmt::Debug for ContentDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ContentDigest({})", hex::encode(&self.0[..8]))
    }
}

/// A header's name and value.
pub type HeaderRef<'a> = (&'a [u8], Option<&'a [u8]>);

/// A [`Record`] that borrows its bytes from a reader's buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordRef<'a> {
    pub offset: i64,
    pub timestamp_ms: i64,
    pub timestamp_type: TimestampType,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: &'a [HeaderRef<'a>],
}

impl RecordRef<'_> {
    /// Copies the record.
    pub fn to_record(&self) -> Record {
        let header = |(name, value): &HeaderRef<'_>| {
            (String::from_utf8_lossy(name).into_owned(), value.map(<[u8]>::to_vec))
        };
        Record {
            offset: self.offset,
            timestamp_ms: self.timestamp_ms,
            timestamp_type: self.timestamp_type,
            key: self.key.map(<[u8]>::to_vec),
            value: self.value.map(<[u8]>::to_vec),
            headers: self.headers.iter().map(header).collect(),
        }
    }

    /// The size of the key and the value.
    #[inline]
    pub fn key_and_value_bytes(&self) -> u64 {
        (self.key.map_or(0, <[u8]>::len) + self.value.map_or(0, <[u8]>::len)) as u64
    }

    /// Appends everything except the offset. Each variable part follows its length, and null has a length of
    /// its own, so different sequences of records never have the same encoding.
    #[inline]
    fn encode_content(&self, out: &mut Vec<u8>) {
        #[inline]
        fn put(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
            // Kafka's lengths fit 31 bits.
            out.extend_from_slice(&bytes.map_or(u32::MAX, |bytes| bytes.len() as u32).to_le_bytes());
            out.extend_from_slice(bytes.unwrap_or_default());
        }
        out.extend_from_slice(&self.timestamp_ms.to_le_bytes());
        out.push(match self.timestamp_type {
            TimestampType::None => 0,
            TimestampType::CreateTime => 1,
            TimestampType::LogAppendTime => 2,
        });
        put(out, self.key);
        put(out, self.value);
        out.extend_from_slice(&(self.headers.len() as u32).to_le_bytes());
        for (name, value) in self.headers {
            put(out, Some(name));
            put(out, *value);
        }
    }
}

impl Record {
    /// Digest of key, value, headers, timestamp and timestamp type.
    pub fn content(&self) -> ContentDigest {
        let mut encoded = Vec::new();
        self.borrowed(|record| record.encode_content(&mut encoded));
        ContentDigest(*blake3::hash(&encoded).as_bytes())
    }

    fn borrowed<T>(&self, with: impl FnOnce(&RecordRef<'_>) -> T) -> T {
        let headers = self.headers.iter().map(|(name, value)| (name.as_bytes(), value.as_deref()));
        with(&RecordRef {
            offset: self.offset,
            timestamp_ms: self.timestamp_ms,
            timestamp_type: self.timestamp_type,
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers: &headers.collect::<Vec<_>>(),
        })
    }

    /// Bytes of key, value and headers, for rate limits and progress.
    pub fn size_bytes(&self) -> u64 {
        let length = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
        let headers: usize = self.headers.iter().map(|(name, value)| name.len() + length(value)).sum();
        (length(&self.key) + length(&self.value) + headers) as u64
    }
}

/// Count and digest of the records of one side within `[from, to)`.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeDigest {
    /// First offset.
    pub from: i64,
    /// One past the last offset.
    pub to: i64,
    /// Records in it; offsets without a record do not count.
    pub records: u64,
    /// BLAKE3 over the records with their offsets, in order; for a combined range, over the digests of its
    /// parts.
    #[serde(with = "hex::serde")]
    pub digest: [u8; 32],
    #[serde(default)]
    pub kind: DigestKind,
}

impl fmt::Debug for RangeDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digest = hex::encode(&self.digest[..8]);
        write!(f, "[{}, {}) {} records {digest}", self.from, self.to, self.records)
    }
}

impl RangeDigest {
    /// One digest over adjacent ranges; `None` when there are none or they are not adjacent in order. Both
    /// sides have equal digests exactly when they were cut and combined in the same places, which is why
    /// [`RangeDigester`] cuts at fixed offsets.
    pub fn combine(parts: &[Self]) -> Option<Self> {
        let (first, last) = (parts.first()?, parts.last()?);
        let mut hasher = blake3::Hasher::new_derive_key("towpath range of ranges v1");
        let mut records = 0;
        let mut kind = DigestKind::Records;
        for (index, part) in parts.iter().enumerate() {
            if parts.get(index + 1).is_some_and(|next| next.from != part.to) {
                return None;
            }
            hasher.update(&part.from.to_le_bytes()).update(&part.to.to_le_bytes());
            hasher.update(&part.records.to_le_bytes()).update(&part.digest);
            records += part.records;
            if part.kind == DigestKind::Batches {
                kind = DigestKind::Batches;
            }
        }
        Some(Self { from: first.from, to: last.to, records, digest: *hasher.finalize().as_bytes(), kind })
    }

    /// The digest in hexadecimal, as evidence keeps it.
    pub fn hex(&self) -> String {
        hex::encode(self.digest)
    }
}

/// Digests a stream of records, in order, into ranges cut at multiples of `range_offsets`. A range is given
/// out as soon as a record, or [`RangeDigester::advance`], lies beyond it; memory does not grow with the
/// stream.
pub struct RangeDigester {
    range_offsets: i64,
    from: i64,
    next: i64,
    records: u64,
    kind: DigestKind,
    hasher: blake3::Hasher,
    /// Encoded records that are not hashed yet.
    staged: Vec<u8>,
}

impl RangeDigester {
    /// Begins at offset `from`. `range_offsets` is at least 1.
    pub fn new(from: i64, range_offsets: u64) -> Self {
        let range_offsets = i64::try_from(range_offsets).unwrap_or(i64::MAX).max(1);
        Self {
            range_offsets,
            from,
            next: from,
            records: 0,
            kind: DigestKind::Records,
            hasher: fresh(),
            staged: Vec::new(),
        }
    }

    /// The next offset that a record may have.
    pub fn next_offset(&self) -> i64 {
        self.next
    }

    /// Takes the next record; returns the ranges that it completes (empty ones too). A record that does not
    /// come after the one before is a reader's bug: it is refused with the offset that was expected.
    pub fn push(&mut self, record: &Record) -> Result<Vec<RangeDigest>, super::Unsorted> {
        record.borrowed(|record| self.push_ref(record))
    }

    /// [`RangeDigester::push`] of a borrowed record.
    ///
    /// # Errors
    /// As [`RangeDigester::push`].
    #[inline]
    pub fn push_ref(&mut self, record: &RecordRef<'_>) -> Result<Vec<RangeDigest>, super::Unsorted> {
        let offset = record.offset;
        if offset < self.next {
            return Err(super::Unsorted { offset, after: self.next - 1 });
        }
        let done = self.advance(offset);
        self.staged.extend_from_slice(&offset.to_le_bytes());
        record.encode_content(&mut self.staged);
        self.hash_whole_blocks();
        self.records += 1;
        self.next = offset + 1;
        Ok(done)
    }

    /// Takes a batch that has a record at each of `offsets`, without decoding it. `header` has the fields
    /// that give `records` their meaning. A range never ends inside such a batch: it is extended to the
    /// batch's end.
    ///
    /// # Errors
    /// As [`RangeDigester::push`].
    pub fn push_batch(
        &mut self,
        offsets: Range<i64>,
        header: &[u8],
        records: &[u8],
    ) -> Result<Vec<RangeDigest>, super::Unsorted> {
        if offsets.start < self.next {
            return Err(super::Unsorted { offset: offsets.start, after: self.next - 1 });
        }
        let done = self.advance(offsets.start);
        for number in [BATCH_TAG, offsets.start, offsets.end] {
            self.staged.extend_from_slice(&number.to_le_bytes());
        }
        for part in [header, records] {
            self.staged.extend_from_slice(&(part.len() as u64).to_le_bytes());
            self.staged.extend_from_slice(part);
        }
        self.hash_whole_blocks();
        self.records += offsets.end.abs_diff(offsets.start);
        self.next = offsets.end;
        self.kind = DigestKind::Batches;
        Ok(done)
    }

    #[inline]
    fn hash_whole_blocks(&mut self) {
        let started = (self.hasher.count() % BLOCK_BYTES as u64) as usize;
        if started + self.staged.len() >= BLOCK_BYTES {
            let aligned = self.staged.len() - (started + self.staged.len()) % BLOCK_BYTES;
            self.hasher.update(&self.staged[..aligned]);
            self.staged.drain(..aligned);
        }
    }

    /// Frees the digester's buffer, for a caller that has a digester for each of many partitions. The digests
    /// do not depend on when this is called.
    pub fn release_buffer(&mut self) {
        self.hasher.update(&std::mem::take(&mut self.staged));
    }

    /// States that no more records come before `offset`; returns the ranges that this completes.
    #[inline]
    pub fn advance(&mut self, offset: i64) -> Vec<RangeDigest> {
        let mut done = Vec::new();
        while offset >= self.cut() {
            let cut = self.cut();
            done.push(self.close(cut));
        }
        self.next = self.next.max(offset);
        done
    }

    /// Ends at `end` (exclusive): returns the ranges that this completes and the last one, shorter than the
    /// others.
    pub fn finish(mut self, end: i64) -> Vec<RangeDigest> {
        let mut done = self.advance(end);
        if end > self.from {
            done.push(self.close(end));
        }
        done
    }

    #[inline]
    fn cut(&self) -> i64 {
        (self.from.div_euclid(self.range_offsets) + 1).saturating_mul(self.range_offsets).max(self.next)
    }

    fn close(&mut self, to: i64) -> RangeDigest {
        self.hasher.update(&self.staged);
        self.staged.clear();
        let hasher = std::mem::replace(&mut self.hasher, fresh());
        let digest = *hasher.finalize().as_bytes();
        let range = RangeDigest { from: self.from, to, records: self.records, digest, kind: self.kind };
        self.kind = DigestKind::Records;
        self.from = to;
        self.records = 0;
        range
    }
}

fn fresh() -> blake3::Hasher {
    blake3::Hasher::new_derive_key("towpath range v2")
}
