//! How long a topic must be without direct writes before its producers count as redeployed.
//!
//! A busy producer hides a job that writes once a day. So the period is shorter than a day only if every
//! record of the last day is known to come from a producer that writes all the time.

use serde::{Deserialize, Serialize};

use super::DIRECT_WRITES_MS;

/// The shortest quiet period, in milliseconds. A producer that has written within this time blocks a move.
pub const QUIET_MS_MIN: i64 = 60_000;
/// The period is at least this part of the topic's history, which is more than an hour after a day.
const HISTORY_PART: i64 = 20;
/// How far back the records are attributed to their producers. Kafka forgets a producer ID after a day by
/// default, and a daily job that has run before this time is due within the history's part.
pub const ATTRIBUTED_MS: i64 = DIRECT_WRITES_MS - DIRECT_WRITES_MS / HISTORY_PART;
/// A shorter history is that of a trial, or of a topic that no daily job is expected to write to yet.
const YOUNG_MS: i64 = 2 * 60 * 60_000;
/// A sequence number wraps around after `i32::MAX`.
const SEQUENCES: i64 = 1 << 31;

/// What the source shows about the direct writes to one topic. Times are milliseconds since the epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteHistory {
    /// The timestamps of the earliest and the latest record that were sampled.
    pub first_ms: i64,
    pub latest_ms: i64,
    /// The longest time between two records.
    pub silence_ms: i64,
    /// The producer IDs that have not written since. A scheduled job has a new ID in each run.
    pub producers: Vec<ProducerSpan>,
    /// Whether [`is_attributed`] is false for a partition.
    pub has_unattributed: bool,
    /// Whether a partition has deleted its first records.
    pub has_deleted_records: bool,
    /// On a Kafka target, this can be weeks after the producer cutover, at which the history ends.
    pub sampled_ms: i64,
}

/// When one producer ID is known to have written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerSpan {
    /// The earliest write that was read, or else the last write.
    pub first_ms: i64,
    pub last_ms: i64,
}

/// The sequence numbers of one producer ID at both ends of a range of offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sequences {
    /// That of its first record in the range.
    pub first: i64,
    /// The one after its last record in the range.
    pub next: i64,
}

/// Whether these producers have written all offsets of a range. Records without a producer ID, transaction
/// markers and a new producer epoch make the sums differ, and any of them can hide a job.
pub fn is_attributed(offsets: i64, producers: &[Sequences]) -> bool {
    let written: i64 = producers.iter().map(|sequences| sequences.next - sequences.first).sum();
    (offsets - written).rem_euclid(SEQUENCES) == 0
}

impl WriteHistory {
    /// The quiet period after a direct write at `last_ms`: twice the longest interval of any producer, or the
    /// longest period if an interval is unknown.
    pub fn quiet_ms(&self, last_ms: i64) -> i64 {
        let is_incomplete = self.has_deleted_records && self.first_ms > last_ms - ATTRIBUTED_MS;
        if !self.is_young(last_ms) && (is_incomplete || self.has_unattributed || self.has_job(last_ms)) {
            return DIRECT_WRITES_MS;
        }
        let history_ms = (self.latest_ms - self.first_ms).min(DIRECT_WRITES_MS);
        let mut ends: Vec<i64> = self.recent_producers(last_ms).map(|producer| producer.last_ms).collect();
        ends.retain(|ms| *ms > self.first_ms);
        ends.sort_unstable();
        let next_ends = ends.iter().skip(1).chain([&self.latest_ms]);
        // A producer no longer counts once it has been silent for the longest period.
        let of_producers = ends
            .iter()
            .zip(next_ends)
            .map(|(ms, next_ms)| (2 * (next_ms - ms)).min(ms + DIRECT_WRITES_MS - last_ms));
        of_producers
            .chain([2 * self.silence_ms, history_ms / HISTORY_PART])
            .fold(QUIET_MS_MIN, i64::max)
            .min(DIRECT_WRITES_MS)
    }

    /// A producer ID can outlast its records, so it also shows the age of a topic with a short retention.
    pub fn is_young(&self, last_ms: i64) -> bool {
        // The retention may have deleted a long history while the producers were redeployed.
        if self.has_deleted_records && self.sampled_ms - last_ms >= YOUNG_MS {
            return false;
        }
        let earliest_ms =
            self.recent_producers(last_ms).map(|producer| producer.last_ms).fold(self.first_ms, i64::min);
        self.latest_ms - earliest_ms < YOUNG_MS
    }

    /// Whether a producer has written for only a part of the last day. It may be a job or a
    /// restarted application, and Kafka does not show which.
    fn has_job(&self, last_ms: i64) -> bool {
        let observed_ms = (self.latest_ms - self.first_ms).min(ATTRIBUTED_MS);
        self.recent_producers(last_ms).any(|producer| producer.last_ms - producer.first_ms < observed_ms / 2)
    }

    /// A producer that ended with the topic's first records has loaded the topic, and shows no interval.
    fn recent_producers(&self, last_ms: i64) -> impl Iterator<Item = &ProducerSpan> {
        self.producers.iter().filter(move |producer| {
            producer.last_ms > last_ms - DIRECT_WRITES_MS
                && (producer.last_ms - self.first_ms).abs() > QUIET_MS_MIN
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicQuietPeriod {
    /// The time of the last direct write, in milliseconds since the epoch.
    pub since_ms: i64,
    pub length_ms: i64,
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 60;
    const LONGEST: i64 = 25 * HOUR;
    const BUSY: (i64, i64) = (23 * HOUR, 0);

    /// All values are minutes. The history and the producers' first and last writes count back from the last
    /// direct write.
    fn history(length: i64, silence: i64, producers: &[(i64, i64)]) -> WriteHistory {
        let span =
            |&(first, last): &(i64, i64)| ProducerSpan { first_ms: -first * 60_000, last_ms: -last * 60_000 };
        WriteHistory {
            first_ms: -length * 60_000,
            latest_ms: 0,
            silence_ms: silence * 60_000,
            producers: producers.iter().map(span).collect(),
            ..WriteHistory::default()
        }
    }

    #[test]
    fn the_quiet_period_covers_the_next_run_of_a_job_beside_a_busy_producer() {
        let job = |ago| (ago, ago);
        for (case, length, silence, producers, expected) in [
            ("a trial with an initial load", 10, 0, vec![job(10), (10, 0)], 1),
            ("a trial with a restarted producer", 20, 0, vec![job(3), (3, 0)], 6),
            ("a busy topic", 50 * HOUR, 0, vec![BUSY], 75),
            ("a rolling redeploy", 50 * HOUR, 0, vec![(23 * HOUR, 10), BUSY], 75),
            ("a producer that writes every four hours", 50 * HOUR, 4 * HOUR, vec![BUSY], 8 * HOUR),
            ("a daily job", 50 * HOUR, 24 * HOUR, vec![job(0)], LONGEST),
            ("a job that ran three hours ago", 50 * HOUR, 0, vec![job(3 * HOUR), BUSY], LONGEST),
            ("a job that wrote last", 50 * HOUR, 0, vec![(23 * HOUR, 5), job(0)], LONGEST),
            ("a job whose records have expired", HOUR, 0, vec![job(3 * HOUR), (HOUR, 0)], LONGEST),
            ("a job that has missed its run", 50 * HOUR, 0, vec![job(26 * HOUR), BUSY], 75),
        ] {
            assert_eq!(history(length, silence, &producers).quiet_ms(0) / 60_000, expected, "{case}");
        }
    }

    #[test]
    fn deleted_records_of_the_last_day_can_hide_a_job() {
        for (case, length, sampled_after, expected) in [
            ("a retention of a week", 168 * HOUR, 1, 75),
            ("a retention of six hours", 6 * HOUR, 1, LONGEST),
            ("a trial that purges its topic", 10, 1, 1),
            ("a redeploy that has outlasted the retention", 0, 200 * HOUR, LONGEST),
        ] {
            let sampled_ms = sampled_after * 60_000;
            let history = WriteHistory { has_deleted_records: true, sampled_ms, ..history(length, 0, &[]) };
            assert_eq!(history.quiet_ms(0) / 60_000, expected, "{case}");
        }
    }

    #[test]
    fn records_of_no_known_producer_can_hide_a_job_unless_the_topic_is_young() {
        let busy = Sequences { first: i64::from(i32::MAX) - 9, next: 90 };
        assert!(is_attributed(100, &[busy]));
        assert!(!is_attributed(101, &[busy]));
        let quiet_minutes =
            |length| WriteHistory { has_unattributed: true, ..history(length, 0, &[]) }.quiet_ms(0) / 60_000;
        assert_eq!([quiet_minutes(10), quiet_minutes(50 * HOUR)], [1, LONGEST]);
    }
}
