//! Finds the first missing record that a `read_committed` consumer would receive, in the batches of a
//! `read_uncommitted` fetch. Only such a fetch shows the records behind an open transaction.

use std::collections::BTreeMap;
use std::ops::Range;

use super::Backlog;

/// What the header of a batch says.
#[derive(Clone, Debug)]
pub struct LoggedBatch {
    pub offsets: Range<i64>,
    pub producer_id: i64,
    pub kind: BatchKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchKind {
    Plain,
    Transactional,
    Commit,
    Abort,
    /// An empty batch, another control batch, or the link's copy of records that the other cluster has.
    Ignored,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FirstRecord {
    pub offset: i64,
    /// The offset of the record itself, or of the marker that commits it.
    pub receivable_at: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SearchResult {
    Record(FirstRecord),
    /// The offsets are markers, gaps, aborted records, and records of transactions that are still open.
    NoRecord,
    /// The search has read as much as it may.
    TooLong,
    Failed,
}

/// One pass over the offsets of a backlog.
#[derive(Debug)]
pub struct RecordSearch {
    missing: Vec<Range<i64>>,
    next: i64,
    end: i64,
    needs_markers: bool,
    /// By producer ID: the first missing offset of each transaction whose marker has not been read.
    open: BTreeMap<i64, i64>,
}

impl RecordSearch {
    /// `needs_markers`: the copy has transactions too, whose records stay hidden until their marker arrives.
    pub fn new(backlog: &Backlog, needs_markers: bool) -> RecordSearch {
        let missing = backlog.missing().to_vec();
        RecordSearch { missing, next: 0, end: backlog.end(), needs_markers, open: BTreeMap::new() }
    }

    /// A search of a group's lag, on its own side.
    pub fn of_offsets(offsets: Range<i64>) -> RecordSearch {
        let end = offsets.end;
        RecordSearch { missing: vec![offsets], next: 0, end, needs_markers: false, open: BTreeMap::new() }
    }

    /// The offsets to read next; `None` if the search has ended without a record.
    pub fn unread(&self) -> Option<Range<i64>> {
        // The marker of a missing record may be at any later offset.
        let from = if self.open.is_empty() { self.first_missing(&(self.next..self.end))? } else { self.next };
        (from < self.end).then_some(from..self.end)
    }

    /// Adds the next batch of the log.
    pub fn add(&mut self, batch: &LoggedBatch) -> Option<FirstRecord> {
        self.next = self.next.max(batch.offsets.end);
        let at = batch.offsets.start;
        if at >= self.end {
            return None;
        }
        let missing = self.first_missing(&batch.offsets);
        match batch.kind {
            BatchKind::Plain => missing.map(|offset| FirstRecord { offset, receivable_at: offset }),
            BatchKind::Transactional => {
                if let Some(offset) = missing {
                    self.open.entry(batch.producer_id).or_insert(offset);
                }
                None
            }
            BatchKind::Commit => {
                let marker = if self.needs_markers { missing } else { None };
                let offset = self.open.remove(&batch.producer_id).or(marker)?;
                Some(FirstRecord { offset, receivable_at: at })
            }
            BatchKind::Abort => {
                self.open.remove(&batch.producer_id);
                None
            }
            BatchKind::Ignored => None,
        }
    }

    fn first_missing(&self, offsets: &Range<i64>) -> Option<i64> {
        let range = self.missing.get(self.missing.partition_point(|range| range.end <= offsets.start))?;
        let first = range.start.max(offsets.start);
        (first < offsets.end).then_some(first)
    }
}
