//! The map of one partition: its runs, and how they are appended and trimmed.
//!
//! Invariants, kept by every method and checked when a map is decoded:
//! - runs are sorted and disjoint on both sides, and never contiguous on both sides at once (they are
//!   merged);
//! - `source_start <= first run` and `last run's end <= source_end`; the same on the target;
//! - offsets between two runs, and between the last run and the end, hold no mapped record.

use serde::{Deserialize, Serialize};

use crate::offset::{Incarnation, SourceOffset, TargetOffset};

/// Consecutive offsets that are mapped one to one: `source + i` is `target + i` for `i` in `0..length`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// First offset on the source.
    pub source: SourceOffset,
    /// Its offset on the target.
    pub target: TargetOffset,
    /// How many consecutive offsets, at least 1.
    pub length: u64,
}

impl Run {
    /// One past the last source offset.
    pub fn source_end(&self) -> SourceOffset {
        SourceOffset(self.source.0 + self.length as i64)
    }

    /// One past the last target offset.
    pub fn target_end(&self) -> TargetOffset {
        TargetOffset(self.target.0 + self.length as i64)
    }
}

/// The outcome of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Appended {
    /// The last run grew.
    Extended,
    /// A run was added.
    Added,
    /// The map already had all of it: a replay after a crash.
    AlreadyHeld,
}

/// An append that would make the map wrong. Always the caller's fault; the map is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// A run has at least one offset, and its ends fit an i64 from 0 up.
    #[error(
        "run {run:?} is empty, negative or too long; fix: append at least one record at a non-negative offset"
    )]
    Malformed { run: Run },
    /// The run begins before the map's end and is not a replay of what is mapped.
    #[error(
        "run {run:?} does not continue the map, which ends at {source_end} and {target_end}; fix: halt the \
         partition, because its mirror and its map disagree"
    )]
    OutOfOrder {
        run: Run,
        /// The map's end on the source.
        source_end: SourceOffset,
        /// The map's end on the target.
        target_end: TargetOffset,
    },
    /// An end or a start was moved backwards.
    #[error(
        "the {what} would move back from {from} to {to}; fix: halt the partition, because the log was truncated"
    )]
    Backward {
        /// Which bound.
        what: &'static str,
        /// Where it is.
        from: i64,
        /// The position asked for.
        to: i64,
    },
}

/// The exact map of one partition of one incarnation of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionMap {
    pub(crate) incarnation: Incarnation,
    pub(crate) source_start: SourceOffset,
    pub(crate) target_start: TargetOffset,
    pub(crate) source_end: SourceOffset,
    pub(crate) target_end: TargetOffset,
    pub(crate) runs: Vec<Run>,
}

impl PartitionMap {
    /// An empty map: the next source record, at or after `source_start`, will have a target offset at or
    /// after `target_start`.
    pub fn new(incarnation: Incarnation, source_start: SourceOffset, target_start: TargetOffset) -> Self {
        Self {
            incarnation,
            source_start,
            target_start,
            source_end: source_start,
            target_end: target_start,
            runs: Vec::new(),
        }
    }

    /// The map of an identity mirror that holds `[start, end)`: one run, or none when it is empty.
    pub fn identity(incarnation: Incarnation, start: i64, end: i64) -> Result<Self, AppendError> {
        let mut map = Self::new(incarnation, SourceOffset(start), TargetOffset(start));
        map.identity_through(end)?;
        Ok(map)
    }

    /// Which topic this map is about.
    pub fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// First offsets that have a counterpart, on both sides.
    pub fn start(&self) -> (SourceOffset, TargetOffset) {
        (self.source_start, self.target_start)
    }

    /// First offsets that are not mapped yet, on both sides.
    pub fn end(&self) -> (SourceOffset, TargetOffset) {
        (self.source_end, self.target_end)
    }

    /// The runs, in order.
    pub fn runs(&self) -> &[Run] {
        &self.runs
    }

    /// The same with only the runs that end after `offset`: what a store lacks that has the map up to there.
    pub fn with_runs_after(&self, offset: SourceOffset) -> PartitionMap {
        let first = self.runs.partition_point(|run| run.source_end() <= offset);
        PartitionMap { runs: self.runs[first..].to_vec(), ..*self }
    }

    /// The same with only the runs that translate the offsets from `from` up to and including `to`. An offset in a
    /// gap needs the runs on both sides of the gap.
    pub fn with_runs_around(&self, from: SourceOffset, to: SourceOffset) -> PartitionMap {
        let first = self.runs.partition_point(|run| run.source_end() <= from).saturating_sub(1);
        let last = self.runs.partition_point(|run| run.source_end() <= to);
        PartitionMap { runs: self.runs.iter().take(last + 1).skip(first).copied().collect(), ..*self }
    }

    /// The inverse of [`Self::with_runs_after`]: takes the runs that it left out from an earlier state of the
    /// same map.
    pub fn take_earlier_runs(&mut self, earlier: &mut PartitionMap) {
        if earlier.incarnation != self.incarnation {
            return;
        }
        let first = self.runs.first().map_or(self.source_end, |run| run.source);
        let mut runs = std::mem::take(&mut earlier.runs);
        runs.truncate(runs.partition_point(|run| run.source_end() <= first));
        runs.append(&mut self.runs);
        self.runs = runs;
        self.advance_start(self.source_start, self.target_start);
    }

    /// Adds a run after the last one, or extends that one. Appending is idempotent, so that a replay after a
    /// crash is harmless: only the part of the run that the map does not have is appended.
    pub fn append(&mut self, run: Run) -> Result<Appended, AppendError> {
        let fits = |base: i64| {
            base >= 0 && i64::try_from(run.length).is_ok_and(|length| base.checked_add(length).is_some())
        };
        if run.length == 0 || !fits(run.source.0) || !fits(run.target.0) {
            return Err(AppendError::Malformed { run });
        }
        let out_of_order =
            AppendError::OutOfOrder { run, source_end: self.source_end, target_end: self.target_end };
        let mut new = run;
        if run.source < self.source_end || run.target < self.target_end {
            let held = self.held(run).ok_or(out_of_order)?;
            if held == run.length {
                return Ok(Appended::AlreadyHeld);
            }
            new = Run {
                source: SourceOffset(run.source.0 + held as i64),
                target: TargetOffset(run.target.0 + held as i64),
                length: run.length - held,
            };
            if new.source < self.source_end || new.target < self.target_end {
                return Err(out_of_order);
            }
        }
        self.source_end = new.source_end();
        self.target_end = new.target_end();
        match self.runs.last_mut() {
            Some(last) if last.source_end() == new.source && last.target_end() == new.target => {
                last.length += new.length;
                Ok(Appended::Extended)
            }
            _ => {
                self.runs.push(new);
                Ok(Appended::Added)
            }
        }
    }

    /// How many of the run's first offsets the map already has; `None` if it maps them differently.
    fn held(&self, run: Run) -> Option<u64> {
        let index = self.runs.partition_point(|r| r.source <= run.source).checked_sub(1)?;
        let holder = self.runs[index];
        let inside = run.source.0 - holder.source.0;
        if run.source >= holder.source_end() || holder.target.0 + inside != run.target.0 {
            return None;
        }
        Some(run.length.min(holder.length - inside as u64))
    }

    /// Extends the map of an identity mirror to `end` (exclusive), across gaps too: both sides have the same
    /// gaps, so one run is enough. Does nothing when the map already reaches `end`.
    pub fn identity_through(&mut self, end: i64) -> Result<Appended, AppendError> {
        let from = self.source_end.0;
        if end <= from {
            return Ok(Appended::AlreadyHeld);
        }
        self.append(Run {
            source: SourceOffset(from),
            target: TargetOffset(from),
            length: (end - from) as u64,
        })
    }

    /// Moves the end past offsets without records to map: control batches or compacted records on the source,
    /// the target's own markers.
    pub fn advance_end(&mut self, source: SourceOffset, target: TargetOffset) -> Result<(), AppendError> {
        if source < self.source_end {
            return Err(AppendError::Backward { what: "source end", from: self.source_end.0, to: source.0 });
        }
        if target < self.target_end {
            return Err(AppendError::Backward { what: "target end", from: self.target_end.0, to: target.0 });
        }
        self.source_end = source;
        self.target_end = target;
        Ok(())
    }

    /// Moves the start to the log starts: records that either side has deleted leave the map. A start past
    /// the end empties the map and moves the end along, so that the end of a fully expired partition keeps
    /// its counterpart. Starts before the map's own are ignored (a log start never goes back).
    pub fn advance_start(&mut self, source_log_start: SourceOffset, target_log_start: TargetOffset) {
        let mut source = source_log_start.max(self.source_start);
        let mut target = target_log_start.max(self.target_start);
        let mut runs_gone = 0;
        for run in &mut self.runs {
            let source_gone = (source.0 - run.source.0).clamp(0, run.length as i64);
            let target_gone = (target.0 - run.target.0).clamp(0, run.length as i64);
            let gone = source_gone.max(target_gone);
            // A record that only one side still has loses its counterpart: that side's start moves past it.
            if gone > source_gone {
                source = source.max(SourceOffset(run.source.0 + gone));
            }
            if gone > target_gone {
                target = target.max(TargetOffset(run.target.0 + gone));
            }
            if gone < run.length as i64 {
                *run = Run {
                    source: SourceOffset(run.source.0 + gone),
                    target: TargetOffset(run.target.0 + gone),
                    length: run.length - gone as u64,
                };
                break;
            }
            runs_gone += 1;
        }
        self.runs.drain(..runs_gone);
        self.source_start = source;
        self.target_start = target;
        self.source_end = self.source_end.max(source);
        self.target_end = self.target_end.max(target);
    }
}
