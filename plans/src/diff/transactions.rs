//! Compares what decides which records a `read_committed` consumer receives: the transaction that each batch
//! belongs to, and the marker that ends it.
//!
//! This applies where the target stores the source's own batches and markers. Where the link writes as a
//! producer, the diff reads both sides with `read_committed` instead.

use std::collections::HashSet;
use std::ops::Range;

use super::compare::{Change, Difference, DifferenceKind, Field};

/// The producer IDs of the bundled broker begin here.
const BUNDLED_ID_FIRST: i64 = 1 << 62;
/// The bits that such an ID shares with the alias under which its batches are forwarded to the source.
const UNALIASED_BITS: i64 = BUNDLED_ID_FIRST | 0xffff_ffff;

/// The producer of a batch that has the transactional flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionalProducer {
    id: i64,
    epoch: i16,
}

impl TransactionalProducer {
    /// A forwarded producer and its alias on the source are the same producer.
    pub fn new(id: i64, epoch: i16) -> TransactionalProducer {
        let id = if id >= BUNDLED_ID_FIRST { id & UNALIASED_BITS } else { id };
        TransactionalProducer { id, epoch }
    }
}

/// The part that a batch has in a transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionRole {
    /// `None` without the transactional flag, because the producer then has no effect on consumers.
    pub producer: Option<TransactionalProducer>,
    /// The type of a control batch's record: 0 aborts, and 1 commits.
    pub marker: Option<i16>,
}

/// The batches of one side that have records or a marker, in source offsets.
#[derive(Clone, Debug, Default)]
pub struct TransactionLog {
    /// Adjacent batches with records and the same role are one run.
    runs: Vec<Run>,
}

#[derive(Clone, Debug)]
struct Run {
    offsets: Range<i64>,
    role: TransactionRole,
}

impl TransactionLog {
    /// Appends the next batch.
    pub fn push(&mut self, offsets: Range<i64>, role: TransactionRole) {
        match self.runs.last_mut() {
            Some(last) if last.role == role && role.marker.is_none() && last.offsets.end == offsets.start => {
                last.offsets.end = offsets.end;
            }
            _ => self.runs.push(Run { offsets, role }),
        }
    }

    /// Whether this side has a marker at the offset.
    pub fn has_marker_at(&self, offset: i64) -> bool {
        let found = self.runs.binary_search_by_key(&offset, |run| run.offsets.start);
        found.is_ok_and(|index| self.runs[index].role.marker.is_some())
    }
}

/// One side during the comparison.
struct Cursor<'a> {
    runs: &'a [Run],
    /// The IDs of the producers that have records on this side since their last marker.
    open: HashSet<i64>,
}

impl Cursor<'_> {
    fn advance(&mut self) {
        let Some((run, rest)) = self.runs.split_first() else { return };
        self.runs = rest;
        let Some(producer) = run.role.producer else { return };
        if run.role.marker.is_some() {
            self.open.remove(&producer.id);
        } else {
            self.open.insert(producer.id);
        }
    }

    /// Whether `other` is a marker of the other side that this side should have too. A cleaner removes a
    /// marker only after all records of its transaction.
    fn lacks(&self, other: &Run, is_compacted: bool) -> bool {
        let has_records = other.role.producer.is_some_and(|producer| self.open.contains(&producer.id));
        other.role.marker.is_some() && (has_records || !is_compacted)
    }
}

/// One difference for each marker and each run of batches that differs, in the order of their offsets.
/// Records that only one side has are left to the comparison of records.
pub fn compare_transactions(
    source: &TransactionLog,
    target: &TransactionLog,
    is_compacted: bool,
) -> Vec<Difference> {
    let mut on_source = Cursor { runs: &source.runs, open: HashSet::new() };
    let mut on_target = Cursor { runs: &target.runs, open: HashSet::new() };
    let mut differences = Vec::new();
    let mut add = |offset: i64, changes: Vec<Change>| {
        if !changes.is_empty() {
            differences.push(Difference { offset, kind: DifferenceKind::Altered { changes } });
        }
    };
    let precedes =
        |run: &Run, other: Option<&Run>| other.is_none_or(|other| run.offsets.end <= other.offsets.start);
    loop {
        match (on_source.runs.first(), on_target.runs.first()) {
            (Some(run), other) if precedes(run, other) => {
                if on_target.lacks(run, is_compacted) {
                    add(run.offsets.start, vec![change(Field::Marker, run.role.marker, None)]);
                }
                on_source.advance();
            }
            (other, Some(run)) if precedes(run, other) => {
                if on_source.lacks(run, is_compacted) {
                    add(run.offsets.start, vec![change(Field::Marker, None, run.role.marker)]);
                }
                on_target.advance();
            }
            (Some(original), Some(copy)) => {
                add(original.offsets.start.max(copy.offsets.start), changes(original.role, copy.role));
                if original.offsets.end <= copy.offsets.end {
                    on_source.advance();
                }
                if copy.offsets.end <= original.offsets.end {
                    on_target.advance();
                }
            }
            (None, _) | (_, None) => break,
        }
    }
    differences
}

fn changes(source: TransactionRole, target: TransactionRole) -> Vec<Change> {
    let mut found = vec![change(Field::Marker, source.marker, target.marker)];
    if let (Some(original), Some(copy)) = (source.producer, target.producer) {
        found.push(change(Field::ProducerId, Some(original.id), Some(copy.id)));
        found.push(change(Field::ProducerEpoch, Some(original.epoch), Some(copy.epoch)));
    } else {
        let flag = |role: TransactionRole| Some(role.producer.is_some());
        found.push(change(Field::Transactional, flag(source), flag(target)));
    }
    found.retain(|change| change.source != change.target);
    found
}

fn change<T: Into<i64>>(field: Field, source: Option<T>, target: Option<T>) -> Change {
    Change { field, source: source.map(Into::into), target: target.map(Into::into), first_difference: None }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One character for each offset: `.` is a plain record, `a` and `b` are records of two producers, and
    /// `e` is a record of the first in its next epoch. `C` and `X` commit and abort the first producer's
    /// transaction. A space has no batch.
    fn log(text: &str) -> TransactionLog {
        let mut log = TransactionLog::default();
        for (letter, offset) in text.chars().zip(0..) {
            let producer = |id, epoch| Some(TransactionalProducer::new(id, epoch));
            let (producer, marker) = match letter {
                '.' => (None, None),
                'a' => (producer(1, 0), None),
                'b' => (producer(2, 0), None),
                'e' => (producer(1, 1), None),
                'C' => (producer(1, 0), Some(1)),
                'X' => (producer(1, 0), Some(0)),
                _ => continue,
            };
            log.push(offset..offset + 1, TransactionRole { producer, marker });
        }
        log
    }

    fn compared(source: &str, target: &str, is_compacted: bool) -> Vec<String> {
        let found = compare_transactions(&log(source), &log(target), is_compacted);
        found.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn everything_that_decides_visibility_is_compared() {
        for is_compacted in [false, true] {
            assert!(compared(".aaCaX.", ".aaCaX.", is_compacted).is_empty());
            for (source, target, expected) in [
                (".aaC.", ".aaX.", "offset 3 is altered: transaction marker"),
                (".aaC.", ".aa .", "offset 3 is altered: transaction marker"),
                (".aa", ".aaX", "offset 3 is altered: transaction marker"),
                (".aaX.", "...X.", "offset 1 is altered: transactional flag"),
                (".aaC.", ".abC.", "offset 2 is altered: producer ID"),
                (".aaC.", ".eeC.", "offset 1 is altered: producer epoch"),
            ] {
                assert_eq!(compared(source, target, is_compacted), [expected], "{source} {target}");
            }
        }
    }

    #[test]
    fn only_a_cleaner_may_remove_a_marker_and_only_with_its_records() {
        assert!(compared("aaXaC.", "   aC.", true).is_empty());
        assert!(compared("aC  .", "aCaX.", true).is_empty());
        assert_eq!(compared("aaXaC.", "   aC.", false), ["offset 2 is altered: transaction marker"]);
    }

    #[test]
    fn a_forwarded_producer_equals_its_alias() {
        let own = BUNDLED_ID_FIRST + 7;
        let alias = own + (5 << 42) + (2 << 32);
        assert_eq!(TransactionalProducer::new(alias, 0), TransactionalProducer::new(own, 0));
        assert_ne!(TransactionalProducer::new(7, 0), TransactionalProducer::new(own, 0));
    }
}
