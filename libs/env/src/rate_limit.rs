//! Rate limits for log lines about repeated events: one line per interval, with the number of events since
//! the last.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Decides which events get a log line.
pub struct RateLimit {
    interval: Duration,
    last: Mutex<Option<Line>>,
}

struct Line {
    at: Instant,
    /// Events since then, none of them logged.
    suppressed: u64,
}

impl RateLimit {
    /// At most one line per `interval`.
    pub const fn every(interval: Duration) -> RateLimit {
        RateLimit { interval, last: Mutex::new(None) }
    }

    /// Counts an event. `Some` when it gets a line, with the number of events suppressed since the last line.
    pub fn due(&self) -> Option<u64> {
        let mut last = self.last.lock();
        if let Some(recent) = last.as_mut().filter(|line| line.at.elapsed() < self.interval) {
            recent.suppressed += 1;
            return None;
        }
        let before = last.replace(Line { at: Instant::now(), suppressed: 0 });
        Some(before.map_or(0, |before| before.suppressed))
    }
}

/// As [`RateLimit`], for each kind of event by itself. Whoever causes events has a limited number of lines
/// per interval, so that nobody can use up those of others.
pub struct RateLimits<C, K> {
    interval: Duration,
    causers_max: usize,
    kinds_max: usize,
    causers: Mutex<BTreeMap<C, Lines<K>>>,
    others: RateLimit,
}

/// The lines about one causer.
struct Lines<K> {
    kinds: BTreeMap<K, Line>,
    omitted: RateLimit,
}

/// Why an event gets no line of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Suppressed {
    /// Its kind had one in this interval; the next one counts it.
    Repeated,
    /// There were too many in this interval. `Some`: a line that says so is due, with the number of those
    /// before it that had none.
    TooMany(Option<u64>),
}

impl<C: Ord, K: Ord> RateLimits<C, K> {
    /// At most one line per `interval`, causer and kind, and `kinds_max` per causer, for `causers_max` of
    /// them.
    pub const fn every(interval: Duration, causers_max: usize, kinds_max: usize) -> RateLimits<C, K> {
        let causers = Mutex::new(BTreeMap::new());
        RateLimits { interval, causers_max, kinds_max, causers, others: RateLimit::every(interval) }
    }

    /// Counts an event. `Ok` when it gets a line, with the number of events of its kind suppressed since the
    /// last one.
    pub fn due(&self, causer: C, kind: K) -> Result<u64, Suppressed> {
        let is_recent = |line: &Line| line.at.elapsed() < self.interval;
        let mut causers = self.causers.lock();
        if causers.len() >= self.causers_max && !causers.contains_key(&causer) {
            causers.retain(|_, lines| lines.kinds.values().any(is_recent));
            if causers.len() >= self.causers_max {
                return Err(Suppressed::TooMany(self.others.due()));
            }
        }
        let Lines { kinds, omitted } = causers
            .entry(causer)
            .or_insert_with(|| Lines { kinds: BTreeMap::new(), omitted: RateLimit::every(self.interval) });
        if let Some(recent) = kinds.get_mut(&kind).filter(|line| is_recent(line)) {
            recent.suppressed += 1;
            return Err(Suppressed::Repeated);
        }
        let suppressed = kinds.remove(&kind).map_or(0, |line| line.suppressed);
        if kinds.len() >= self.kinds_max {
            kinds.retain(|_, line| is_recent(line));
        }
        if kinds.len() >= self.kinds_max {
            return Err(Suppressed::TooMany(omitted.due()));
        }
        kinds.insert(kind, Line { at: Instant::now(), suppressed: 0 });
        Ok(suppressed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_kind_has_its_own_line_until_its_causer_has_had_too_many() {
        let limits = RateLimits::every(Duration::from_secs(60), 2, 2);
        let due = |kind| limits.due("ann", kind);
        assert_eq!((due("a"), due("a"), due("b")), (Ok(0), Err(Suppressed::Repeated), Ok(0)));
        assert_eq!(due("c"), Err(Suppressed::TooMany(Some(0))), "one line says so");
        assert_eq!(due("d"), Err(Suppressed::TooMany(None)));
        assert_eq!(limits.due("bob", "a"), Ok(0), "others keep their lines");
        assert_eq!(limits.due("carol", "a"), Err(Suppressed::TooMany(Some(0))));
        tokio::time::advance(Duration::from_secs(60)).await;
        assert_eq!((due("a"), due("c"), limits.due("carol", "a")), (Ok(1), Ok(0), Ok(0)));
    }

    #[tokio::test(start_paused = true)]
    async fn one_event_per_interval_gets_a_line_which_counts_the_suppressed_ones() {
        let limit = RateLimit::every(Duration::from_secs(60));
        assert_eq!(limit.due(), Some(0));
        for _ in 0..7 {
            assert_eq!(limit.due(), None);
        }
        tokio::time::advance(Duration::from_secs(60)).await;
        assert_eq!((limit.due(), limit.due()), (Some(7), None));
    }
}
