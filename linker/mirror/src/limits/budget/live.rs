//! Separates a partition's live writes from its backlog. Pure.
//!
//! A reader may read as many offsets free of charge as producers have recently written. A reader at the end
//! of the log therefore never pays, and a reader with a backlog pays only for the amount by which the backlog
//! shrinks.

use std::time::Duration;

/// A write counts as live for one to two such periods, so the records that accumulate during an outage are a
/// backlog.
const PERIOD: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, Default)]
pub(crate) struct LiveWrites {
    /// The highest end offset so far.
    end: Option<i64>,
    observed_at: Duration,
    period_began: Duration,
    current_offsets: u64,
    previous_offsets: u64,
}

impl LiveWrites {
    pub fn observe_end(&mut self, end: i64, now: Duration) {
        // A broker reports -1 for an offset that it does not know yet.
        if end < 0 {
            return;
        }
        let age = now.saturating_sub(self.period_began);
        if age >= PERIOD {
            self.previous_offsets = if age < 2 * PERIOD { self.current_offsets } else { 0 };
            self.current_offsets = 0;
            self.period_began = now;
        }
        let mut written = (end - self.end.unwrap_or(end)).max(0) as u64;
        let unobserved = now.saturating_sub(self.observed_at);
        if unobserved > PERIOD {
            written = (written as f64 * PERIOD.div_duration_f64(unobserved)) as u64;
        }
        self.current_offsets += written;
        self.end = self.end.max(Some(end));
        self.observed_at = now;
    }

    /// The reader waits for the budget, and does not see the end offset meanwhile. The writes of that time
    /// still count as live.
    pub fn waiting(&mut self, now: Duration) {
        self.observed_at = now;
    }

    /// The offsets that may be read free of charge.
    pub fn offsets(&self) -> u64 {
        self.previous_offsets + self.current_offsets
    }

    /// Whether everything from `offset` to the known end may be read free of charge.
    pub fn covers(&self, offset: i64) -> bool {
        self.end.is_none_or(|end| end <= offset.saturating_add_unsigned(self.offsets()))
    }

    /// Records a read, and returns how many of its bytes were backlog.
    pub fn read(&mut self, bytes: u64, offsets: u64) -> u64 {
        let mut backlog_offsets = offsets;
        for live in [&mut self.previous_offsets, &mut self.current_offsets] {
            let covered = backlog_offsets.min(*live);
            *live -= covered;
            backlog_offsets -= covered;
        }
        (bytes as f64 * backlog_offsets as f64 / offsets.max(1) as f64) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_amount_by_which_a_backlog_shrinks_is_charged() {
        let mut live = LiveWrites::default();
        live.observe_end(1_000, Duration::ZERO);
        live.observe_end(1_030, Duration::from_secs(1));
        assert!(live.covers(1_000) && !live.covers(999));
        assert_eq!([live.read(200, 20), live.read(200, 20), live.read(200, 20)], [0, 100, 200]);
    }

    #[test]
    fn the_writes_during_an_outage_become_a_backlog() {
        for observed_every_s in [1, 3_600] {
            let mut live = LiveWrites::default();
            for second in (0..=3_600).step_by(observed_every_s) {
                live.observe_end(second as i64, Duration::from_secs(second));
            }
            assert!((29..=60).contains(&live.offsets()), "{live:?}");
        }
    }
}
