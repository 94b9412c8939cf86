//! The progress of a mirror: the offsets on both clusters, and the lag.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use towpath_linker_base::error::Side;

/// High watermarks remembered until the copy reaches them.
const HIGH_WATERMARKS_MAX: usize = 64;

/// Which side is written first, and copied to the other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Direction {
    /// From the source to the target.
    #[default]
    Forward,
    /// From the target back to the source: its producers have moved.
    Back,
}

impl Direction {
    /// The side that is written first.
    pub fn origin(self) -> Side {
        match self {
            Direction::Forward => Side::Source,
            Direction::Back => Side::Target,
        }
    }
}

impl From<Side> for Direction {
    fn from(origin: Side) -> Direction {
        if origin == Side::Source { Direction::Forward } else { Direction::Back }
    }
}

/// The last known offsets of one partition. Each side has its own offsets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Positions {
    /// Which side is copied to the other.
    #[serde(default)]
    pub direction: Direction,
    pub source_log_start: i64,
    /// The source's high watermark at its last response.
    pub source_high_watermark: i64,
    pub target_log_start: i64,
    /// The target's log end offset. All earlier records are durable.
    pub target_log_end: i64,
    /// The origin's offset minus the copy's offset, at the end of the copy.
    #[serde(default)]
    pub shift: i64,
    /// Largest record timestamp acknowledged by the copy, ms; −1: none yet.
    pub mirrored_timestamp_ms: i64,
    /// The time of the origin's last fetch response for this partition, or 0 if there was none.
    pub origin_answered_ms: i64,
    /// The copy has every record that the origin had at this time; 0 if the copy has never caught up.
    pub caught_up_ms: i64,
    /// Bytes of record batches acknowledged by the copy since this service started.
    pub bytes_total: u64,
}

/// The offsets that one side stores of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRange {
    pub start: i64,
    /// The offset after the last readable record.
    pub end: i64,
}

impl Positions {
    pub fn of(&self, side: Side) -> LogRange {
        match side {
            Side::Source => LogRange { start: self.source_log_start, end: self.source_high_watermark },
            Side::Target => LogRange { start: self.target_log_start, end: self.target_log_end },
        }
    }

    /// The offsets of the side that the mirror fetches from.
    pub fn origin(&self) -> LogRange {
        self.of(self.direction.origin())
    }

    /// The offsets of the side that the mirror writes.
    pub fn copy(&self) -> LogRange {
        self.of(self.direction.origin().other())
    }

    /// The offset of `side` before which everything is mirrored.
    pub fn mirrored_to(&self, side: Side) -> i64 {
        self.copy().end + if side == self.direction.origin() { self.shift } else { 0 }
    }

    /// The origin's offset before which everything is mirrored.
    pub fn copied_to(&self) -> i64 {
        self.mirrored_to(self.direction.origin())
    }

    pub(crate) fn set(&mut self, side: Side, LogRange { start, end }: LogRange) {
        match side {
            Side::Source => (self.source_log_start, self.source_high_watermark) = (start, end),
            Side::Target => (self.target_log_start, self.target_log_end) = (start, end),
        }
    }

    /// The lag behind the origin's high watermark, in offsets. It equals the number of records unless the log
    /// has gaps.
    pub fn lag_messages(&self) -> i64 {
        (self.origin().end - self.copied_to()).max(0)
    }

    /// The time since the copy last had all of the origin's records; `None` if it never had. The lag is zero
    /// while the copy is complete and the origin has responded within `fresh_ms`.
    pub fn lag_ms(&self, now_ms: i64, fresh_ms: i64) -> Option<i64> {
        let silent_ms = now_ms - self.origin_answered_ms;
        if self.origin_answered_ms > 0 && self.lag_messages() == 0 && silent_ms <= fresh_ms {
            return Some(0);
        }
        (self.caught_up_ms > 0).then(|| (now_ms - self.caught_up_ms).max(0))
    }

    /// Records the log start offset and the high watermark that the origin has reported.
    pub(crate) fn record_origin(&mut self, start: i64, end: i64, now_ms: i64) {
        self.set(self.direction.origin(), LogRange { start, end });
        self.origin_answered_ms = now_ms;
    }

    /// Records the copy's offsets.
    pub(crate) fn copied(&mut self, range: LogRange) {
        self.set(self.direction.origin().other(), range);
    }
}

/// The origin's high watermarks with the times of their responses, in ascending order. A copy that reaches
/// one of them has every record that the origin had at that time.
#[derive(Debug, Default)]
pub(crate) struct HighWatermarkHistory(VecDeque<(i64, i64)>);

impl HighWatermarkHistory {
    /// Records the high watermark that the origin has just reported.
    pub fn record_origin(&mut self, positions: &mut Positions, now_ms: i64) {
        let mark = (positions.origin().end, now_ms);
        let full = self.0.len() == HIGH_WATERMARKS_MAX;
        match self.0.back_mut() {
            // The high watermark has not advanced, so a copy that reaches it is complete as of now.
            Some(last) if last.0 >= mark.0 => last.1 = now_ms,
            // The queue is full. Replacing its last entry overestimates the lag until the copy reaches the
            // new one.
            Some(last) if full => *last = mark,
            _ => self.0.push_back(mark),
        }
        self.reached(positions);
    }

    /// Updates the time at which the copy was complete, after its end offset has changed.
    pub fn reached(&mut self, positions: &mut Positions) {
        while let Some(&(high_watermark, observed_ms)) = self.0.front() {
            if positions.copied_to() < high_watermark {
                return;
            }
            positions.caught_up_ms = positions.caught_up_ms.max(observed_ms);
            self.0.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct Both(Positions, HighWatermarkHistory);

    impl Both {
        fn record_origin(&mut self, high_watermark: i64, now_ms: i64) {
            self.0.record_origin(0, high_watermark, now_ms);
            self.1.record_origin(&mut self.0, now_ms);
        }

        fn mirror_up_to(&mut self, log_end: i64) {
            self.0.target_log_end = log_end;
            self.1.reached(&mut self.0);
        }
    }

    #[test]
    fn lag_in_ms_is_zero_only_while_the_source_responds() {
        let mut both = Both::default();
        assert_eq!(both.0.lag_ms(500, 1_000), None);
        both.record_origin(0, 1_000);
        assert_eq!(both.0.lag_ms(1_500, 1_000), Some(0));
        assert_eq!(both.0.lag_ms(9_000, 1_000), Some(8_000));
    }

    #[test]
    fn what_is_written_back_lags_at_the_source() {
        let mut positions = Positions { direction: Direction::Back, ..Positions::default() };
        positions.record_origin(0, 100, 1_000);
        positions.copied(LogRange { start: 0, end: 90 });
        assert_eq!((positions.target_log_end, positions.source_high_watermark), (100, 90));
        assert_eq!((positions.lag_messages(), positions.lag_ms(1_000, 1_000)), (10, None));
    }

    #[test]
    fn lag_in_ms_stays_small_under_a_steady_stream_that_is_never_quite_reached() {
        let mut both = Both::default();
        // Each response comes before the one before it is acknowledged, 50 ms apart.
        for round in 1..1_000 {
            both.record_origin(round * 10 + 3, round * 50);
            both.mirror_up_to(round * 10 - 10);
        }
        assert_eq!(both.0.lag_ms(999 * 50 + 20, 1_000), Some(120));
        assert!(both.1.0.len() <= HIGH_WATERMARKS_MAX);
    }

    #[test]
    fn a_mirror_that_falls_behind_reports_how_old_its_copy_is() {
        let mut both = Both::default();
        for round in 1..=1_000 {
            both.record_origin(round * 10, round * 100);
        }
        both.mirror_up_to(100);
        // It holds what the source had when it responded for the 10th time.
        assert_eq!(both.0.lag_ms(100_000, 1_000), Some(100_000 - 1_000));
        assert!(both.1.0.len() <= HIGH_WATERMARKS_MAX);
        both.mirror_up_to(10_000);
        assert_eq!(both.0.lag_ms(100_000, 1_000), Some(0));
    }
}
