//! The offsets of one log that a reader lacks, and how long they have existed. Record timestamps are set by
//! producers, so the age comes only from when the log's end offsets were observed.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use super::{FirstRecord, SearchResult};

/// The end offsets that a backlog remembers.
pub(super) const ENDS_MAX: usize = 64;

/// When both clusters were observed, on the monotonic clock.
#[derive(Clone, Copy, Debug)]
pub struct ObservationTime {
    /// Before the first request.
    pub requested: Duration,
    /// After the last response.
    pub received: Duration,
}

/// Whether an overdue backlog must be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SearchNeed {
    /// It may consist only of markers and aborted records.
    Due,
    /// A search has failed, or the record that it found is no longer missing.
    Repeat,
    /// A missing record is known.
    Done,
}

/// The missing offsets of one log. They count as records until a search shows that they are none.
#[derive(Debug, Default)]
pub struct Backlog {
    /// In ascending order. No range is empty.
    missing: Vec<Range<i64>>,
    /// In ascending order, each after the first missing offset. The last is the log's current end.
    pub(super) ends: VecDeque<SeenEnd>,
    /// When the offsets were last known to be missing.
    observed: Duration,
    search: Search,
}

/// All offsets before `end` existed at this time.
#[derive(Clone, Copy, Debug)]
pub(super) struct SeenEnd {
    end: i64,
    at: Duration,
}

#[derive(Clone, Copy, Debug, Default)]
enum Search {
    #[default]
    Due,
    Repeat,
    /// No missing record had become receivable between these offsets.
    NoRecord {
        from: i64,
        end: i64,
    },
    Record(FirstRecord),
}

impl Backlog {
    /// Replaces the missing offsets, which must be in ascending order. The log ends at `end`.
    pub fn observe(
        &mut self,
        missing: impl IntoIterator<Item = Range<i64>>,
        end: i64,
        time: ObservationTime,
    ) {
        let within_log = missing.into_iter().map(|range| range.start..range.end.min(end));
        self.missing = within_log.filter(|range| !range.is_empty()).collect();
        self.observed = time.requested;
        let Some(first) = self.first() else {
            *self = Backlog::default();
            return;
        };
        self.ends.retain(|seen| first < seen.end && seen.end <= end);
        let is_new = self.ends.is_empty();
        if self.ends.back().is_none_or(|last| last.end < end) {
            self.ends.push_back(SeenEnd { end, at: time.received });
            self.thin_out(time.received);
        }
        self.search = match self.search {
            _ if is_new => Search::Due,
            Search::NoRecord { from, end: searched }
                if first < from || first >= searched || end < searched =>
            {
                Search::Due
            }
            Search::Record(record) if !self.contains(record.offset) || record.receivable_at >= end => {
                Search::Repeat
            }
            unchanged => unchanged,
        };
    }

    /// Forgets the end offset that matters least for its age. Its records then seem younger, never older.
    fn thin_out(&mut self, now: Duration) {
        if self.ends.len() <= ENDS_MAX {
            return;
        }
        let relative_gap = |index: &usize| {
            let (before, after) = (self.ends[index - 1].at, self.ends[index + 1].at);
            (after.saturating_sub(before).as_millis() << 20) / now.saturating_sub(before).as_millis().max(1)
        };
        let least = (1..self.ends.len() - 1).min_by_key(relative_gap);
        if let Some(index) = least {
            self.ends.remove(index);
        }
    }

    /// Counts no age from before `at`, when the missing offsets may still have been uncommitted.
    pub fn count_age_from(&mut self, at: Duration) {
        for seen in &mut self.ends {
            seen.at = seen.at.max(at);
        }
    }

    /// The first missing offset; `None` if nothing is missing.
    pub fn first(&self) -> Option<i64> {
        self.missing.first().map(|range| range.start)
    }

    pub fn missing(&self) -> &[Range<i64>] {
        &self.missing
    }

    /// The end offset of the log.
    pub fn end(&self) -> i64 {
        self.ends.back().map_or(0, |seen| seen.end)
    }

    fn contains(&self, offset: i64) -> bool {
        self.missing.iter().any(|range| range.contains(&offset))
    }

    /// For how long the oldest missing record had existed at least, at the latest observation.
    pub fn age(&self) -> Duration {
        let Some(first) = self.first() else { return Duration::ZERO };
        let oldest = match self.search {
            Search::Due | Search::Repeat => first,
            Search::NoRecord { end, .. } => end,
            Search::Record(record) => record.receivable_at,
        };
        let seen = self.ends.iter().find(|seen| seen.end > oldest);
        seen.map_or(Duration::ZERO, |seen| self.observed.saturating_sub(seen.at))
    }

    /// The number of missing offsets from the first record on.
    pub fn records(&self) -> u64 {
        let from = match self.search {
            Search::Record(record) => record.offset,
            Search::Due | Search::Repeat | Search::NoRecord { .. } => i64::MIN,
        };
        self.missing.iter().map(|range| (range.end - range.start.max(from)).max(0).unsigned_abs()).sum()
    }

    pub fn search_need(&self) -> SearchNeed {
        match self.search {
            Search::Due | Search::NoRecord { .. } => SearchNeed::Due,
            Search::Repeat => SearchNeed::Repeat,
            Search::Record(_) => SearchNeed::Done,
        }
    }

    /// Adds the result of a search of the latest observation's offsets.
    pub fn record_search(&mut self, result: SearchResult) {
        let Some(from) = self.first() else { return };
        self.search = match result {
            SearchResult::Record(record) => Search::Record(record),
            SearchResult::NoRecord => Search::NoRecord { from, end: self.end() },
            SearchResult::TooLong => Search::Record(FirstRecord { offset: from, receivable_at: from }),
            SearchResult::Failed if matches!(self.search, Search::NoRecord { .. }) => self.search,
            SearchResult::Failed => Search::Repeat,
        };
    }
}
