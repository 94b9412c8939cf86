//! When the records of one partition were written, and when a group has committed them. All offsets are those
//! of the side that is written first.

use std::collections::VecDeque;
use std::ops::Range;

use super::trace::{Milestone, Trace, between};
use crate::Side;

/// The commits that wait for the times of their records.
const COMMITS_MAX: usize = 128;
/// The records of a span count with one time if their times differ by less than this.
const SLICE_MS_MIN: u64 = 20;
/// A span is divided into slices of this part of its age.
const SLICES_PER_AGE: u64 = 32;

/// Consecutive offsets whose records are spread evenly over a time. Times are milliseconds since the epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Span {
    pub from: i64,
    /// The offset after the last one.
    pub to: i64,
    /// Without transaction markers, aborted records and compacted offsets.
    pub records: u64,
    pub first_ms: i64,
    pub last_ms: i64,
    /// The records may be older than their times by this much.
    pub hidden_ms: u64,
    /// When consumers could read the records.
    pub readable_ms: i64,
    pub mirrored_ms: Option<i64>,
    /// Nobody has read these offsets, so `records` includes any markers.
    pub is_estimated: bool,
}

impl Span {
    /// Offsets that no consumer receives.
    pub fn empty(offsets: Range<i64>) -> Span {
        Span { from: offsets.start, to: offsets.end, ..Span::default() }
    }

    pub fn event_ms(&self, offset: i64) -> i64 {
        let spread_ms = i128::from(self.last_ms) - i128::from(self.first_ms);
        let steps = i128::from((self.to - self.from - 1).max(1));
        self.first_ms + (spread_ms * i128::from(offset - self.from) / steps) as i64
    }

    /// The part within `offsets`, which must overlap the span.
    fn cut(&self, offsets: Range<i64>) -> Span {
        let (from, to) = (offsets.start.max(self.from), offsets.end.min(self.to));
        let length = u128::from(between(self.from, self.to).max(1));
        let before =
            |offset| (u128::from(self.records) * u128::from(between(self.from, offset))).div_ceil(length);
        let records = (before(to) - before(from)) as u64;
        Span { from, to, records, first_ms: self.event_ms(from), last_ms: self.event_ms(to - 1), ..*self }
    }

    /// Both spans as one, unless that would blur their times by more than `blur_ms`. Offsets without records
    /// never join earlier records: some clients do not commit them, which would look like records that wait.
    pub fn join(&self, next: &Span, blur_ms: u64) -> Option<Span> {
        if self.to != next.from || (next.records == 0 && self.records > 0) {
            return None;
        }
        if self.records == 0 {
            return Some(Span { from: self.from, ..*next });
        }
        let (first_ms, last_ms) = (self.first_ms.min(next.first_ms), self.last_ms.max(next.last_ms));
        let spread_ms = between(first_ms, last_ms).max(self.readable_ms.abs_diff(next.readable_ms));
        (spread_ms <= blur_ms).then(|| Span {
            from: self.from,
            records: self.records + next.records,
            first_ms,
            last_ms,
            hidden_ms: self.hidden_ms.max(next.hidden_ms),
            is_estimated: self.is_estimated || next.is_estimated,
            ..*next
        })
    }

    /// Parts whose records each have nearly the same age at `at_ms`.
    fn slices(self, at_ms: i64) -> impl Iterator<Item = Span> {
        let width_ms = (between(self.first_ms, at_ms) / SLICES_PER_AGE).max(SLICE_MS_MIN);
        let count = between(self.first_ms, self.last_ms).div_ceil(width_ms).clamp(1, SLICES_PER_AGE);
        let length = between(self.from, self.to).div_ceil(count).max(1);
        (self.from..self.to).step_by(length as usize).map(move |from| self.cut(from..from + length as i64))
    }
}

/// The spans of one partition that some stage still waits for.
#[derive(Clone, Debug)]
pub struct Timeline {
    origin: Side,
    /// In the order of their offsets. The times of the offsets between two spans are not known yet.
    spans: VecDeque<Span>,
    /// Every offset from the beginning of the observation up to this one has been in a span.
    complete_to: i64,
    /// The highest offset that is known to be readable.
    end: i64,
    mirrored_to: i64,
}

impl Timeline {
    /// Begins the observation at the offset `end`.
    pub fn new(origin: Side, end: i64) -> Timeline {
        Timeline { origin, spans: VecDeque::new(), complete_to: end, end, mirrored_to: 0 }
    }

    pub fn end(&self) -> i64 {
        self.end
    }

    pub fn complete_to(&self) -> i64 {
        self.complete_to
    }

    pub fn mirrored_to(&self) -> i64 {
        self.mirrored_to
    }

    pub fn grow(&mut self, end: i64) {
        self.end = self.end.max(end);
    }

    fn spans_from(&self, offset: i64) -> impl Iterator<Item = &Span> {
        self.spans.range(self.spans.partition_point(|span| span.to <= offset)..)
    }

    /// `None` if the offset is in no span, or has no record.
    pub fn event_ms(&self, offset: i64) -> Option<i64> {
        let span = self.spans_from(offset).next()?;
        (span.from <= offset && span.records > 0).then(|| span.event_ms(offset))
    }

    /// The parts of `offsets` that are in no span.
    pub fn gaps(&self, offsets: Range<i64>) -> Vec<Range<i64>> {
        let mut gaps = Vec::new();
        let mut from = offsets.start;
        for span in self.spans_from(from).take_while(|span| span.from < offsets.end) {
            if from < span.from {
                gaps.push(from..span.from);
            }
            from = span.to;
        }
        if from < offsets.end {
            gaps.push(from..offsets.end);
        }
        gaps
    }

    /// Keeps the first report of each offset. Returns the parts that have records and were written during the
    /// observation, so each such record is returned once.
    pub fn insert(&mut self, span: &Span) -> Vec<Span> {
        let mut new = Vec::new();
        for gap in self.gaps(span.from..span.to) {
            let part = span.cut(gap);
            self.spans.insert(self.spans.partition_point(|known| known.to <= part.from), part);
            if part.to > self.complete_to {
                new.push(part.cut(self.complete_to..part.to));
            }
        }
        self.grow(span.to);
        self.complete_to = self.gaps(self.complete_to..self.end).first().map_or(self.end, |gap| gap.start);
        new.retain(|part| part.records > 0);
        new
    }

    /// Takes in that the other side has the offsets before `to`, and reports each span that this completes.
    pub fn mirror(&mut self, to: i64, now_ms: i64, mut mirrored: impl FnMut(&Span)) {
        let first = self.spans.partition_point(|span| span.to <= self.mirrored_to);
        for span in self.spans.range_mut(first..).take_while(|span| span.to <= to) {
            span.mirrored_ms = Some(now_ms);
            mirrored(span);
        }
        self.mirrored_to = self.mirrored_to.max(to);
    }

    /// Drops the spans that no stage needs, given the lowest offset of the groups' cursors. Then joins spans
    /// until at most `spans_max` remain, so that the error stays a small part of each span's age.
    pub fn shrink(&mut self, needed_from: i64, spans_max: usize, now_ms: i64) {
        let needed_from = needed_from.min(self.complete_to).min(self.mirrored_to);
        self.spans.drain(..self.spans.partition_point(|span| span.to <= needed_from));
        if self.spans.len() <= spans_max {
            return;
        }
        for part in [64, 32, 16, 8, 4, 2, 1] {
            let mut joined: VecDeque<Span> = VecDeque::new();
            for span in self.spans.drain(..) {
                if let Some(last) = joined.back_mut()
                    && let Some(both) = last.join(&span, between(last.first_ms, now_ms) / part)
                {
                    *last = both;
                } else {
                    joined.push_back(span);
                }
            }
            self.spans = joined;
            if self.spans.len() <= spans_max * 3 / 4 {
                return;
            }
        }
        // Their offsets become a gap.
        self.spans.drain(..self.spans.len().saturating_sub(spans_max));
    }
}

#[derive(Clone, Copy, Debug)]
struct Commit {
    to: i64,
    side: Side,
    after_ms: i64,
    by_ms: i64,
}

/// A group's progress in one partition.
#[derive(Clone, Debug)]
pub struct Cursor {
    /// The records before this offset have been counted.
    counted_to: i64,
    /// The commits beyond `counted_to`, oldest first.
    commits: VecDeque<Commit>,
    side: Side,
    checked_ms: i64,
    advanced_ms: i64,
}

impl Cursor {
    pub fn new(committed: i64, side: Side, checked_ms: i64) -> Cursor {
        Cursor { counted_to: committed, commits: VecDeque::new(), side, checked_ms, advanced_ms: checked_ms }
    }

    /// The same progress in the offsets of the other side, where `counted_to` is `offset`.
    pub fn translated(&self, offset: i64) -> Cursor {
        let checked_ms = self.commits.front().map_or(self.checked_ms, |commit| commit.after_ms);
        Cursor::new(offset, self.side, checked_ms)
    }

    pub fn side(&self) -> Side {
        self.side
    }

    pub fn counted_to(&self) -> i64 {
        self.counted_to
    }

    /// The highest offset that the group has committed. A replay does not lower it.
    pub fn committed(&self) -> i64 {
        self.commits.back().map_or(self.counted_to, |commit| commit.to)
    }

    /// Takes in a committed offset that was read at some time of `read_ms`. Returns whether it has advanced.
    pub fn observe(&mut self, committed: i64, side: Side, read_ms: Range<i64>) -> bool {
        let has_advanced = committed > self.committed();
        if has_advanced {
            if self.commits.len() == COMMITS_MAX
                && let Some(oldest) = self.commits.pop_front()
                && let Some(next) = self.commits.front_mut()
            {
                next.after_ms = oldest.after_ms;
            }
            self.commits.push_back(Commit {
                to: committed,
                side,
                after_ms: self.checked_ms,
                by_ms: read_ms.end,
            });
            self.advanced_ms = read_ms.end;
        }
        self.side = side;
        self.checked_ms = self.checked_ms.max(read_ms.start);
        has_advanced
    }

    /// Whether the group had committed more than `end` before `listed_ms`.
    pub fn is_beyond(&self, end: i64, listed_ms: i64) -> bool {
        self.committed() > end && self.advanced_ms < listed_ms
    }

    /// The commit of a record that has not been counted yet, the side of that commit, and the offset up to
    /// which both apply.
    pub fn commit_of(&self, offset: i64) -> (Milestone, Side, i64) {
        match self.commits.get(self.commits.partition_point(|commit| commit.to <= offset)) {
            Some(&Commit { to, side, after_ms, by_ms }) => (Milestone::Between { after_ms, by_ms }, side, to),
            None => (Milestone::After(self.checked_ms), self.side, i64::MAX),
        }
    }

    /// Reports each committed record whose time is known, once: a trace, and the number of its records.
    pub fn count(&mut self, timeline: &Timeline, report: impl FnMut(&Trace, u64)) {
        let committed = self.committed();
        let to = timeline.gaps(self.counted_to..committed).first().map_or(committed, |gap| gap.start);
        self.walk(timeline, to, report);
        self.counted_to = to;
        self.commits.retain(|commit| commit.to > to);
    }

    /// Reports the records in spans that have not been counted yet.
    pub fn uncounted(&self, timeline: &Timeline, report: impl FnMut(&Trace, u64)) {
        self.walk(timeline, self.readable_end(timeline), report);
    }

    /// For how long the group has neither committed a record that waits nor advanced; `None` if none waits.
    pub fn stalled_ms(&self, timeline: &Timeline) -> Option<u64> {
        let waiting = self.committed()..self.readable_end(timeline);
        if waiting.is_empty() {
            return None;
        }
        let mut spans = timeline.spans_from(waiting.start).take_while(|span| span.from < waiting.end);
        let oldest = spans.find(|span| span.cut(waiting.clone()).records > 0)?;
        Some(between(oldest.readable_ms.max(self.advanced_ms), self.checked_ms))
    }

    /// An unread last offset may be a transaction marker, which some clients never commit.
    fn readable_end(&self, timeline: &Timeline) -> i64 {
        timeline.spans.back().map_or(self.counted_to, |span| span.to - i64::from(span.is_estimated))
    }

    fn walk(&self, timeline: &Timeline, to: i64, mut report: impl FnMut(&Trace, u64)) {
        for span in timeline.spans_from(self.counted_to).take_while(|span| span.from < to) {
            let mirrored = match span.mirrored_ms {
                Some(at_ms) => Milestone::at(at_ms),
                None if span.to <= timeline.mirrored_to => Milestone::at(span.readable_ms),
                None => Milestone::After(self.checked_ms),
            };
            let mut from = span.from.max(self.counted_to);
            while from < span.to.min(to) {
                let (committed, side, commit_to) = self.commit_of(from);
                let part = span.cut(from..commit_to.min(to));
                from = part.to;
                let slices = part.slices(committed.by_ms().unwrap_or(self.checked_ms));
                for slice in slices.filter(|slice| slice.records > 0) {
                    let trace = Trace {
                        side,
                        origin: timeline.origin,
                        event_ms: slice.first_ms.midpoint(slice.last_ms),
                        hidden_ms: slice.hidden_ms,
                        appended_ms: slice.readable_ms,
                        mirrored,
                        committed,
                        stored: Milestone::Absent,
                        served: Milestone::Absent,
                    };
                    report(&trace, slice.records);
                }
            }
        }
    }
}
