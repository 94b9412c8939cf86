//! Decides how fast the diff reads. All sizes are stored bytes.
//!
//! By default the diff reads at the rate of the producers plus twice the limit of the mirror, so its backlog
//! shrinks at that limit however fast they write.

use std::time::Duration;

use towpath_env::Env;
use towpath_plans::Plan;

use crate::limits::budget::live::LiveWrites;
use crate::limits::pace::Pace;

/// How long a round should take at its bandwidth: no partition waits longer to be compared.
const ROUND_SECONDS: u64 = 10;
/// A write rate is measured over at least this time.
const RATE_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The average size of an offset covers about this many of the bytes that were compared last.
const AVERAGED_BYTES: u64 = 16 << 20;
/// The number of bytes that are read between two checks of the bandwidth limit.
const BYTES_PER_CHECK: u64 = 64 << 10;

/// The plan's limit for one round.
#[derive(Clone, Copy)]
pub(super) struct Limit {
    bytes_per_s: u64,
    includes_live_writes: bool,
}

impl Limit {
    /// For partitions on this many source brokers.
    pub(super) fn of(plan: &Plan, brokers: usize) -> Limit {
        Limit {
            bytes_per_s: plan.diff.bytes_per_s(&plan.link, brokers),
            includes_live_writes: plan.diff.limits_live_writes(),
        }
    }
}

/// The estimated record size and write rate of one partition. A restart loses them.
#[derive(Clone, Debug, Default)]
pub(super) struct Traffic {
    compared_bytes: u64,
    compared_offsets: u64,
    /// The end offset at the start of the current measurement, and that time.
    last_end: Option<(i64, Duration)>,
    written_offsets_per_s: f64,
    pub(super) live: LiveWrites,
    /// The compared bytes that the live writes did not cover, and that the budget has not counted yet.
    backlog_bytes: u64,
}

impl Traffic {
    /// Applies until a range was compared.
    pub(super) const BYTES_PER_OFFSET_ASSUMED: u64 = 1_000;

    pub(super) fn compared(&mut self, bytes: u64, offsets: u64) {
        if self.compared_bytes > AVERAGED_BYTES {
            self.compared_bytes /= 2;
            self.compared_offsets /= 2;
        }
        self.compared_bytes += bytes;
        self.compared_offsets += offsets;
        self.backlog_bytes += self.live.read(bytes, offsets);
    }

    pub(super) fn take_backlog_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.backlog_bytes)
    }

    /// Notes the end offset of the side that producers write to.
    pub(super) fn observe_end(&mut self, end: i64, now: Duration) {
        self.live.observe_end(end, now);
        if let Some((last_end, at)) = self.last_end {
            let interval = now.saturating_sub(at);
            if interval < RATE_INTERVAL_MIN {
                return;
            }
            self.written_offsets_per_s = (end - last_end).max(0) as f64 / interval.as_secs_f64();
        }
        self.last_end = Some((end, now));
    }

    /// `None` until a range was compared.
    pub(super) fn bytes_per_offset(&self) -> Option<u64> {
        (self.compared_offsets > 0).then(|| self.compared_bytes.div_ceil(self.compared_offsets).max(1))
    }

    pub(super) fn assumed_bytes_per_offset(&self) -> u64 {
        self.bytes_per_offset().unwrap_or(Traffic::BYTES_PER_OFFSET_ASSUMED)
    }

    /// The offsets that a round may compare if `partitions` share the limit.
    pub(super) fn offsets_per_round(&self, limit: Limit, partitions: usize) -> u64 {
        let Some(bytes_per_offset) = self.bytes_per_offset() else { return 0 };
        let bytes_per_s = limit.bytes_per_s / partitions.max(1) as u64;
        bytes_per_s.saturating_add(self.exempt_bytes_per_s(limit)).saturating_mul(ROUND_SECONDS)
            / bytes_per_offset
    }

    fn exempt_bytes_per_s(&self, limit: Limit) -> u64 {
        if limit.includes_live_writes {
            return 0;
        }
        (self.written_offsets_per_s * self.bytes_per_offset().unwrap_or(0) as f64) as u64
    }
}

/// The bandwidth of a round over these partitions, for each side.
pub(super) fn bytes_per_s<'a>(limit: Limit, partitions: impl Iterator<Item = &'a Traffic>) -> u64 {
    let exempt = partitions.map(|traffic| traffic.exempt_bytes_per_s(limit));
    exempt.fold(limit.bytes_per_s, u64::saturating_add)
}

/// Keeps one job within its bandwidth.
pub(super) struct Throttle {
    pace: Pace,
    unchecked_bytes: u64,
}

impl Throttle {
    /// 0 is no limit.
    pub(super) fn new(bytes_per_s: u64) -> Throttle {
        Throttle { pace: Pace::new(bytes_per_s, Duration::MAX), unchecked_bytes: 0 }
    }

    /// How long to wait after reading `bytes`.
    pub(super) fn after(&mut self, bytes: u64, env: &Env) -> Duration {
        self.unchecked_bytes += bytes;
        if self.unchecked_bytes < BYTES_PER_CHECK {
            return Duration::ZERO;
        }
        self.pace.after(std::mem::take(&mut self.unchecked_bytes), None, env.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OFFSET_BYTES: u64 = 1_000;

    /// Plays the rounds of one partition while producers write 100 MB/s. Returns the seconds until a backlog
    /// of 5 GB is compared, or `None` after an hour.
    fn seconds_to_catch_up(plan: &Plan, brokers: usize) -> Option<u64> {
        let limit = Limit::of(plan, brokers);
        let (mut traffic, mut now, mut through) = (Traffic::default(), Duration::ZERO, 0);
        while now < Duration::from_secs(3_600) {
            let end = 5_000_000 + 100 * now.as_millis() as u64;
            if end - through <= 100_000 {
                return Some(now.as_secs());
            }
            traffic.observe_end(end as i64, now);
            let bytes_per_s = bytes_per_s(limit, [&traffic].into_iter());
            let offsets = traffic.offsets_per_round(limit, 1).max(plan.diff.range_offsets).min(end - through);
            traffic.compared(offsets * OFFSET_BYTES, offsets);
            through += offsets;
            now += Duration::from_secs_f64((offsets * OFFSET_BYTES) as f64 / bytes_per_s as f64);
        }
        None
    }

    #[test]
    fn by_default_the_backlog_shrinks_at_the_limit_however_fast_producers_write() {
        // 5 GB at 25 MB/s take 200 s. The rounds before the first measurement add to the backlog.
        let mut plan = Plan::new("views", "legacy", "towpath");
        plan.link.bandwidth_bytes_per_s_max = 10_000_000;
        let seconds = seconds_to_catch_up(&plan, 5).unwrap();
        assert!((200..280).contains(&seconds), "{seconds}");
    }

    #[test]
    fn with_the_default_plan_the_diff_is_twice_as_fast_as_the_mirror() {
        // The mirror reads 5 GB from five brokers in 20 s.
        let seconds = seconds_to_catch_up(&Plan::new("views", "legacy", "towpath"), 5).unwrap();
        assert!((10..16).contains(&seconds), "{seconds}");
    }

    #[test]
    fn a_limit_that_the_plan_sets_includes_the_live_writes() {
        let mut plan = Plan::new("views", "legacy", "towpath");
        plan.diff.bandwidth_bytes_per_s_max = 90_000_000;
        assert_eq!(seconds_to_catch_up(&plan, 5), None);
    }

    #[test]
    fn the_size_of_an_offset_follows_the_latest_records() {
        let mut traffic = Traffic::default();
        (0..10_000).for_each(|_| traffic.compared(409_600, 4_096));
        (0..100).for_each(|_| traffic.compared(4_096_000, 4_096));
        assert!(traffic.bytes_per_offset().unwrap() > 990, "{traffic:?}");
    }
}
