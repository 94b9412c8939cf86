//! Derives a group's capacity from its probed samples. An application may commit a record at once, and store it much
//! later, so its commits can show a capacity that its last stage does not have.

use super::Capacity;
use crate::readiness::freshness::{Milestone, Trace, between};

/// A sample that reaches the last stage this long after its commit has waited behind the commit.
const TRAIL_MS_MIN: u64 = 500;
/// Fewer samples or records, or a shorter time, say nothing about a rate.
const SAMPLES_MIN: usize = 6;
const RECORDS_MIN: u64 = 20;
const SPAN_MS_MIN: u64 = 1_000;
/// A longer part of the time without any arrival is an outage or a periodic flush, and not steady processing.
const GAP_PART_MAX: u64 = 3;
/// A constant delay lets the records leave at the rate at which they came. A queue changes that rate.
const RATE_CHANGE_MIN: f64 = 1.5;
/// Without a queue, the rate of arrivals is taken over this time.
const RATE_MS: u64 = 10_000;
/// The standard deviation of the records that one sample stands for, as a part of their number.
const WEIGHT_ERROR: f64 = 0.3;

/// A sample of a group that has a probe.
#[derive(Clone, Debug)]
pub struct ProbedSample {
    /// The group's records since the previous sample.
    pub records: u64,
    pub trace: Trace,
}

/// A sample that has reached the last stage between two polls.
#[derive(Clone, Copy)]
struct Arrived {
    records: u64,
    readable_ms: i64,
    after_ms: i64,
    by_ms: i64,
}

impl ProbedSample {
    /// Whether the record was still missing in the last stage well after its commit.
    pub fn trails_commit(&self) -> bool {
        let (Milestone::After(after_ms) | Milestone::Between { after_ms, .. }) = self.trace.last() else {
            return false;
        };
        self.trace
            .committed
            .by_ms()
            .is_some_and(|committed_ms| between(committed_ms, after_ms) > TRAIL_MS_MIN)
    }

    fn arrived(&self) -> Option<Arrived> {
        let Milestone::Between { after_ms, by_ms } = self.trace.last() else { return None };
        Some(Arrived { records: self.records, readable_ms: self.trace.appended_ms, after_ms, by_ms })
    }
}

impl Capacity {
    /// The rate at which the longest queue among the `samples` has drained.
    pub fn of_queue(samples: &[ProbedSample]) -> Option<Capacity> {
        let mut queue = Vec::from_iter(samples.iter().filter_map(ProbedSample::arrived));
        let fullest_ms = fullest_moment_ms(&queue)?;
        queue.retain(|sample| (sample.readable_ms..sample.after_ms).contains(&fullest_ms));
        queue.sort_by_key(|sample| sample.by_ms);
        let (first, later) = queue.split_first()?;
        let records: u64 = later.iter().map(|sample| sample.records).sum();
        let longest_ms = between(queue.iter().map(|it| it.after_ms).min()?, later.last()?.by_ms);
        let shortest_ms = between(first.by_ms, queue.iter().map(|it| it.after_ms).max()?);
        let gap_ms = queue.windows(2).map(|pair| between(pair[0].by_ms, pair[1].by_ms)).max()?;
        let is_steady = shortest_ms >= SPAN_MS_MIN && gap_ms <= longest_ms / GAP_PART_MAX;
        if queue.len() < SAMPLES_MIN || records < RECORDS_MIN || !is_steady {
            return None;
        }
        let filling_ms = between(queue.iter().map(|it| it.readable_ms).min()?, fullest_ms) as f64;
        let is_saturated = shortest_ms as f64 > filling_ms * RATE_CHANGE_MIN
            || longest_ms as f64 * RATE_CHANGE_MIN < filling_ms;
        // The stage may have stood still during its longest gap.
        let busy_ms = (shortest_ms + longest_ms / later.len() as u64).saturating_sub(gap_ms);
        let error = weight_error(records, later.len());
        Some(Capacity {
            low: (1.0 - error) * records as f64 * 1_000.0 / longest_ms as f64,
            high: (is_saturated && busy_ms > 0)
                .then(|| (1.0 + error) * records as f64 * 1_000.0 / busy_ms as f64),
        })
    }

    /// What the `samples` confirm of a capacity that was derived from commits. One delayed commit can look like a
    /// backlog that has drained quickly.
    pub fn confirmed_by(self, samples: &[ProbedSample], now_ms: i64) -> Option<Capacity> {
        if Capacity::of_queue(samples).is_some() {
            return Some(self);
        }
        let recent =
            samples.iter().filter_map(ProbedSample::arrived).filter(|it| between(it.by_ms, now_ms) < RATE_MS);
        let stored_per_s = recent.map(|sample| sample.records).sum::<u64>() as f64 * 1_000.0 / RATE_MS as f64;
        (stored_per_s > 0.0).then(|| Capacity { low: self.low.min(stored_per_s), high: None })
    }

    /// The lower bound from the `samples` that waited for a group which was stopped until `resumed_ms`.
    pub fn of_backlog(samples: &[ProbedSample], resumed_ms: i64) -> Option<Capacity> {
        let mut backlog = Vec::from_iter(samples.iter().filter_map(ProbedSample::arrived));
        backlog.retain(|sample| (sample.readable_ms..sample.by_ms).contains(&resumed_ms));
        let records: u64 = backlog.iter().map(|sample| sample.records).sum();
        let took_ms = between(resumed_ms, backlog.iter().map(|sample| sample.by_ms).max()?).max(1);
        let low = (1.0 - weight_error(records, backlog.len())) * records as f64 * 1_000.0 / took_ms as f64;
        Some(Capacity { low, high: None })
    }
}

fn weight_error(records: u64, samples: usize) -> f64 {
    if records <= samples as u64 { 0.0 } else { WEIGHT_ERROR / (samples as f64).sqrt() }
}

/// A time at which the most samples are known to have waited.
fn fullest_moment_ms(samples: &[Arrived]) -> Option<i64> {
    let waiting = samples.iter().filter(|sample| sample.readable_ms < sample.after_ms);
    let mut changes =
        Vec::from_iter(waiting.flat_map(|sample| [(sample.readable_ms, 1), (sample.after_ms, -1)]));
    changes.sort_unstable();
    let lengths = changes.into_iter().scan(0, |length, (at_ms, change)| {
        *length += change;
        Some((*length, at_ms))
    });
    lengths.max().map(|(_, at_ms)| at_ms)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Side;

    /// 100 samples of five records each, which are committed at once and polled every 200 ms.
    fn samples(readable_ms: impl Fn(i64) -> i64, stored_ms: impl Fn(i64) -> i64) -> Vec<ProbedSample> {
        let sample = |index: i64| {
            let (readable_ms, after_ms) = (readable_ms(index), stored_ms(index) / 200 * 200);
            let trace = Trace {
                side: Side::Source,
                origin: Side::Source,
                event_ms: readable_ms,
                hidden_ms: 0,
                appended_ms: readable_ms,
                mirrored: Milestone::Absent,
                committed: Milestone::at(readable_ms + 10),
                stored: Milestone::Between { after_ms, by_ms: after_ms + 200 },
                served: Milestone::Absent,
            };
            ProbedSample { records: 5, trace }
        };
        (0..100).map(sample).collect()
    }

    #[test]
    fn a_queue_behind_the_commit_shows_the_capacity_of_the_store() {
        let burst = samples(|index| index * 100, |index| index * 500);
        let Capacity { low, high } = Capacity::of_queue(&burst).unwrap();
        assert!((9.0..=10.0).contains(&low) && (10.0..=11.0).contains(&high.unwrap()), "{low} to {high:?}");
        assert!(burst[99].trails_commit() && !burst[0].trails_commit());
    }

    #[test]
    fn commits_show_no_capacity_that_the_probes_have_not_seen() {
        let steady = samples(|index| index * 1_000, |index| index * 1_000 + 100);
        let of_commits = Capacity { low: 13.0, high: Some(20.0) };
        assert_eq!(of_commits.confirmed_by(&steady, 99_500), Some(Capacity { low: 5.0, high: None }));
    }

    #[test]
    fn a_constant_delay_is_no_limit_and_a_flush_is_no_rate() {
        let delayed = Capacity::of_queue(&samples(|index| index * 100, |index| index * 100 + 3_000)).unwrap();
        assert!(delayed.low <= 50.0 && delayed.high.is_none(), "{delayed:?}");
        assert_eq!(Capacity::of_queue(&samples(|index| index * 100, |_| 20_000)), None);
        assert_eq!(
            Capacity::of_queue(&samples(|index| index * 100, |index| 20_000 + index / 50 * 9_000)),
            None
        );
    }
}
