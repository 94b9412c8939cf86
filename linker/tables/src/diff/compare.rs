//! Decides, for the rows and records of one identity, whether they agree.

use super::DifferenceKind::{self, Altered, Duplicated, Extra, Missing};
use super::ranges::{Ranges, Recorded};
use super::spill::{By, Entry, Role};
use super::window::Window;
use super::{Difference, Report};

const EXAMPLES_MAX: usize = 20;

pub(super) struct Comparison<'a> {
    pub report: Report,
    pub recorded: &'a Recorded,
    pub ranges: Ranges,
}

impl Comparison<'_> {
    pub fn bucket(&mut self, entries: &[Entry], windows: &[Window]) {
        for group in entries.chunk_by(|left, right| left.identity == right.identity) {
            let (rows, records) = group.split_at(group.partition_point(|entry| entry.role == Role::Row));
            let Some(window) = windows.get(group[0].partition as usize) else {
                rows.iter().for_each(|row| self.differs(Extra, row));
                continue;
            };
            match group[0].by {
                By::Offset => self.by_offset(window, rows, records.last()),
                By::Content => self.by_content(window, rows, records),
                By::Key => self.by_key(window, rows, records),
            }
        }
    }

    /// Returns the row that fits the record best. All other rows are duplicates.
    fn single<'e>(&mut self, rows: &'e [Entry], record: Option<&Entry>) -> Option<&'e Entry> {
        let best = rows
            .iter()
            .rposition(|row| record.is_some_and(|record| record.digest == row.digest))
            .unwrap_or(0);
        for (_, row) in rows.iter().enumerate().filter(|(index, _)| *index != best) {
            self.differs(Duplicated, row);
        }
        rows.get(best)
    }

    fn by_offset(&mut self, window: &Window, rows: &[Entry], record: Option<&Entry>) {
        let was_read = window.position.first_offset..window.position.next_offset;
        match (self.single(rows, record), record) {
            (Some(row), Some(record)) if row.digest == record.digest => self.agrees(row),
            (Some(row), Some(_)) => self.differs(Altered, row),
            (Some(row), None)
                if was_read.contains(&row.offset) && (row.offset < window.log_start || window.has_holes) =>
            {
                self.has_no_record(row)
            }
            (Some(row), None) => self.differs(Extra, row),
            (None, Some(record)) if record.role == Role::Record => self.differs(Missing, record),
            (None, _) => {}
        }
    }

    /// The last N records before a move must be the last N rows before it, though direct writes change their
    /// order. A move to a wrong offset shifts the two against each other, which leaves rows or records
    /// without a partner.
    fn by_content(&mut self, window: &Window, rows: &[Entry], records: &[Entry]) {
        let is_countable = !window.is_compacted && !window.has_holes;
        let first_in_topic = window.position.first_ordinal - window.records_before_move;
        let needs_row = |record: &&Entry| {
            is_countable
                && record.role == Role::Record
                && first_in_topic + record.ordinal >= window.comparable_from
        };
        let mut rows: Vec<&Entry> = rows.iter().collect();
        rows.sort_by_key(|row| std::cmp::Reverse(row.ordinal));
        // A row's copy must not become the partner of another record with the same content.
        for pair in rows.windows(2).filter(|pair| pair[0].ordinal == pair[1].ordinal) {
            self.differs(Duplicated, pair[1]);
        }
        rows.dedup_by_key(|row| row.ordinal);
        for record in records.iter().filter(needs_row).skip(rows.len()) {
            self.differs(Missing, record);
        }
        for (index, row) in rows.iter().enumerate() {
            if index < records.len() {
                self.agrees(row);
            } else if is_countable && row.ordinal >= first_in_topic.max(window.comparable_from) {
                self.differs(if records.is_empty() { Extra } else { Duplicated }, row);
            } else {
                self.has_no_record(row);
            }
        }
    }

    fn by_key(&mut self, window: &Window, rows: &[Entry], records: &[Entry]) {
        let last = records.iter().rfind(|record| record.role != Role::Unknown);
        let row = self.single(rows, last);
        let is_before_move = last.is_none_or(|record| record.offset < window.position.first_offset);
        // The record that decided the row may be one that the scan did not see.
        let is_unknown = records.last().is_some_and(|record| record.role == Role::Unknown)
            || (self.report.is_sample && window.has_holes)
            || last.is_some_and(|record| record.offset < window.log_start)
            || (is_before_move
                && row
                    .map_or(window.position.continuous_from > 0, |row| row.ordinal < window.comparable_from));
        let may_have_expired = |row: &Entry| {
            if window.is_before_move(row.ordinal) {
                window.log_start > 0 || window.deletes
            } else {
                row.offset < window.log_start
            }
        };
        match (row, last) {
            (Some(row), Some(record)) if record.role != Role::Tombstone && row.digest == record.digest => {
                self.agrees(row)
            }
            (Some(row), _) if is_unknown => self.has_no_record(row),
            (Some(row), None) if may_have_expired(row) => self.has_no_record(row),
            (Some(row), Some(record)) if record.role != Role::Tombstone => self.differs(Altered, row),
            (Some(row), _) => self.differs(Extra, row),
            (None, Some(record)) if record.role == Role::Record && !is_unknown => {
                self.differs(Missing, record)
            }
            (None, _) => {}
        }
    }

    fn agrees(&mut self, row: &Entry) {
        self.report.compared += 1;
        self.ranges.verified(row);
    }

    fn has_no_record(&mut self, row: &Entry) {
        if self.recorded.verifies(row) {
            self.report.verified_by_digest += 1;
            self.ranges.verified(row);
        } else {
            self.report.not_in_topic += 1;
            self.ranges.unverified(row);
        }
    }

    fn differs(&mut self, kind: DifferenceKind, entry: &Entry) {
        let report = &mut self.report;
        match kind {
            Missing => report.missing += 1,
            Extra => report.extra += 1,
            Duplicated => report.duplicated += 1,
            Altered => report.altered += 1,
        }
        report.compared += u64::from(kind != Missing);
        let example = Difference { kind, partition: entry.partition, offset: entry.offset };
        let index = report.examples.partition_point(|other| *other < example);
        report.examples.insert(index, example);
        report.examples.truncate(EXAMPLES_MAX);
    }
}
