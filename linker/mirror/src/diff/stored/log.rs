//! The fetched batches of one side of one range, and the position within the first of them.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;

use super::super::decode::{Batch, EncodedRecord, Header, Input, Undecodable};

/// A batch with a valid CRC that outlives its fetch.
pub(in super::super) struct StoredBatch {
    header: Header,
    records: Bytes,
    /// Whether `records` keeps the whole fetch response in memory.
    is_in_response: bool,
}

impl StoredBatch {
    pub(in super::super) fn new(header: Header, records: Bytes) -> StoredBatch {
        StoredBatch { header, records, is_in_response: true }
    }

    pub(super) fn view(&self) -> Batch<'_> {
        Batch { header: self.header, records: &self.records }
    }
}

/// The part of a batch's decompressed records that was compared.
#[derive(Clone, Copy, Default)]
pub(super) struct Position {
    bytes: usize,
    records: i32,
}

/// All offsets are this side's own.
pub(super) struct Log {
    pub(super) offsets: Range<i64>,
    /// The offset after the last fetched batch; `None` before the first.
    fetched_to: Option<i64>,
    fetched_bytes: u64,
    batches: VecDeque<StoredBatch>,
    /// The base offset of a batch that began before the end of its predecessor. Neither it nor a later one is
    /// kept.
    pub(super) overlap: Option<i64>,
    /// The records of the first batch, while it is decoded.
    decompressed: Option<Bytes>,
    pub(super) position: Position,
}

impl Log {
    pub(super) fn new(offsets: Range<i64>) -> Log {
        Log {
            offsets,
            fetched_to: None,
            fetched_bytes: 0,
            batches: VecDeque::new(),
            overlap: None,
            decompressed: None,
            position: Position::default(),
        }
    }

    pub(super) fn unfetched(&self) -> Range<i64> {
        self.fetched_to.unwrap_or(self.offsets.start)..self.offsets.end
    }

    /// An estimate from the batches so far; 0 before the first.
    pub(super) fn unfetched_bytes(&self) -> u64 {
        let Range { start, end } = self.unfetched();
        let bytes_per_offset = self.fetched_bytes.div_ceil(start.abs_diff(self.offsets.start).max(1));
        bytes_per_offset.saturating_mul((end - start).max(0) as u64)
    }

    /// Adds the batches of a fetch at the start of [`Log::unfetched`].
    pub(super) fn push(&mut self, batches: Vec<StoredBatch>) {
        for batch in batches {
            let Header { base_offset, next_offset, .. } = batch.header;
            if self.overlap.is_some() || self.fetched_to.is_some_and(|to| base_offset < to) {
                self.overlap.get_or_insert(base_offset);
                return;
            }
            self.fetched_to = Some(next_offset.max(base_offset));
            self.fetched_bytes += batch.view().stored_bytes();
            if base_offset < self.offsets.end {
                self.batches.push_back(batch);
            }
        }
    }

    pub(super) fn first(&self) -> Option<Batch<'_>> {
        self.batches.front().map(StoredBatch::view)
    }

    /// The first batch, unless some of its records were compared.
    pub(super) fn untouched(&self) -> Option<Batch<'_>> {
        self.first().filter(|_| self.position.records == 0)
    }

    /// Removes the first batch, and returns its stored size.
    pub(super) fn pop(&mut self) -> u64 {
        self.decompressed = None;
        self.position = Position::default();
        self.batches.pop_front().map_or(0, |batch| batch.view().stored_bytes())
    }

    pub(super) fn decompress(&mut self) -> Result<(), Undecodable> {
        if let (Some(batch), None) = (self.batches.front(), &self.decompressed) {
            let decompressed = batch.view().decompressed()?;
            self.decompressed = Some(decompressed.unwrap_or_else(|| batch.records.clone()));
        }
        Ok(())
    }

    /// The first batch's next record within the range, and the position after it. Requires
    /// [`Log::decompress`].
    pub(super) fn peek(&self) -> Result<Option<(EncodedRecord<'_>, Position)>, Undecodable> {
        let Some(StoredBatch { header, .. }) = self.batches.front() else { return Ok(None) };
        let decompressed = self.decompressed.as_ref().ok_or(Undecodable)?;
        let mut input = Input(&decompressed[self.position.bytes..]);
        for earlier in self.position.records..header.record_count {
            let record = header.record(&mut input)?;
            if self.offsets.contains(&record.offset) {
                let after = Position { bytes: decompressed.len() - input.0.len(), records: earlier + 1 };
                return Ok(Some((record, after)));
            }
        }
        if input.0.is_empty() { Ok(None) } else { Err(Undecodable) }
    }

    /// Frees everything except the stored bytes of the remaining batches.
    pub(super) fn shrink(&mut self) {
        self.decompressed = None;
        for batch in self.batches.iter_mut().filter(|batch| batch.is_in_response) {
            batch.records = Bytes::copy_from_slice(&batch.records);
            batch.is_in_response = false;
        }
    }

    pub(super) fn buffered_bytes(&self) -> u64 {
        self.batches.iter().map(|batch| batch.view().stored_bytes()).sum()
    }
}
