//! How long a topic must be without direct writes before its producers count as redeployed.

use super::DIRECT_WRITES_MS;

/// The shortest quiet period, in milliseconds.
pub const QUIET_MS_MIN: i64 = 60_000;
/// A busy producer hides a rare one that has no producer ID. So the period is at least this part of the
/// topic's history, which is more than an hour after a day.
const HISTORY_PART: i64 = 20;

/// What the source shows about the direct writes to one topic. Times are milliseconds since the epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteHistory {
    /// The timestamps of the earliest and the latest record that were sampled.
    pub first_ms: i64,
    pub latest_ms: i64,
    /// The longest time between two records.
    pub silence_ms: i64,
    /// The last write of each producer ID, in ascending order. A scheduled job has a new ID in each run.
    pub producers_ms: Vec<i64>,
}

impl WriteHistory {
    /// The quiet period after a direct write at `last_ms`: twice the longest interval of any known producer.
    pub fn quiet_ms(&self, last_ms: i64) -> i64 {
        let history_ms = (self.latest_ms - self.first_ms).min(DIRECT_WRITES_MS);
        // A producer that ended with the topic's first records has loaded the topic, and shows no interval.
        let ends = self.producers_ms.iter().copied().filter(|ms| *ms > self.first_ms + QUIET_MS_MIN);
        let next_ends = ends.clone().skip(1).chain([self.latest_ms]);
        // A producer no longer counts once it has been silent for the longest period.
        let of_producers = ends
            .zip(next_ends)
            .map(|(ms, next_ms)| (2 * (next_ms - ms)).min(ms + DIRECT_WRITES_MS - last_ms));
        of_producers
            .chain([2 * self.silence_ms, history_ms / HISTORY_PART])
            .fold(QUIET_MS_MIN, i64::max)
            .min(DIRECT_WRITES_MS)
    }
}

/// The quiet period that ends last among a family's topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuietPeriod {
    pub length_ms: u64,
    /// Zero once the period has passed.
    pub remaining_ms: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quiet_period_outlasts_the_interval_of_the_rarest_known_producer() {
        const HOUR: i64 = 60;
        // All values are minutes. The history and the producers' last writes count back from the last direct
        // write.
        for (case, history, silence, producers, expected) in [
            ("a trial with an initial load", 10, 0, vec![10, 0], 1),
            ("a busy topic", 50 * HOUR, 0, vec![0], 75),
            ("a job that runs every four hours", 50 * HOUR, 4 * HOUR, vec![], 8 * HOUR),
            ("that job beside a busy producer", 50 * HOUR, 0, vec![9 * HOUR, 5 * HOUR, HOUR, 0], 8 * HOUR),
            ("a daily job", 50 * HOUR, 24 * HOUR, vec![0], 25 * HOUR),
            ("a daily job that is due in four hours", 50 * HOUR, 0, vec![20 * HOUR, 0], 5 * HOUR),
        ] {
            let history = WriteHistory {
                first_ms: -history * 60_000,
                latest_ms: 0,
                silence_ms: silence * 60_000,
                producers_ms: producers.iter().map(|ago| -ago * 60_000).collect(),
            };
            assert_eq!(history.quiet_ms(0) / 60_000, expected, "{case}");
        }
    }
}
