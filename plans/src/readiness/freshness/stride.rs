//! Chooses samples by offset. Each sample stands for the records that were skipped for it, so the records of an
//! outage or a burst keep their weight.

use super::timeline::Span;
use super::trace::between;

/// The stride follows the traffic of this many sampling intervals.
const INTERVALS: f64 = 10.0;
/// Records that are already old when they become readable decide the p99, so they are sampled more densely.
pub const DENSITY_OF_OLD_RECORDS: u64 = 4;

/// A chosen record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Choice {
    pub offset: i64,
    /// The number of records that it stands for.
    pub records: u64,
    /// See [`DENSITY_OF_OLD_RECORDS`].
    pub is_dense: bool,
}

/// Chooses about one record in each interval.
#[derive(Clone, Debug)]
pub struct Stride {
    interval_ms: u64,
    old_from_ms: u64,
    /// The number of records so far, in which earlier ones count less.
    recent: f64,
    updated_ms: i64,
    /// The distance to the next sample, in strides.
    left: f64,
}

impl Stride {
    /// `budget_ms` is the smallest budget of the family's groups.
    pub fn new(interval_ms: u64, budget_ms: u64) -> Stride {
        Stride {
            interval_ms: interval_ms.max(1),
            old_from_ms: budget_ms / 2,
            recent: 0.0,
            updated_ms: 0,
            left: 0.5,
        }
    }

    pub fn set_interval(&mut self, interval_ms: u64) {
        // The count of recent records is proportional to the interval.
        self.recent *= interval_ms.max(1) as f64 / self.interval_ms as f64;
        self.interval_ms = interval_ms.max(1);
    }

    pub fn choose(&mut self, span: &Span, now_ms: i64, mut random: impl FnMut() -> u64) -> Vec<Choice> {
        let intervals = between(self.updated_ms, now_ms) as f64 / self.interval_ms as f64;
        self.recent = self.recent * (-intervals / INTERVALS).exp() + span.records as f64;
        self.updated_ms = now_ms;
        let is_dense = between(span.first_ms, span.readable_ms) > self.old_from_ms;
        let usual = (self.recent / INTERVALS) as u64;
        let stride = (if is_dense { usual / DENSITY_OF_OLD_RECORDS } else { usual }).max(1);
        let offsets_per_record = between(span.from, span.to) as f64 / span.records.max(1) as f64;
        let mut choices = Vec::new();
        let mut position = if stride == 1 { 0.0 } else { self.left * stride as f64 };
        while position < span.records as f64 {
            let offset = (span.from + (position * offsets_per_record) as i64).min(span.to - 1);
            choices.push(Choice { offset, records: stride, is_dense: is_dense && usual > 1 });
            // Random steps cannot fall into step with a periodic producer or commit.
            position +=
                if stride == 1 { 1.0 } else { stride as f64 * (0.5 + (random() % 1_024) as f64 / 1_024.0) };
        }
        if stride > 1 {
            self.left = (position - span.records as f64) / stride as f64;
        }
        choices
    }
}
