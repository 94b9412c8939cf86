//! Derives a group's capacity from polls of its committed offsets and of the end offsets.
//!
//! Committed offsets rise in steps, so rates are taken over a window that begins and ends with a commit.
//! Any such rate is a lower bound. It is also an upper bound while a backlog steadily grows or drains.

use std::collections::{BTreeMap, BTreeSet};

use super::Capacity;

type PartitionId = (String, i32);
/// Offsets by topic and partition.
pub type PartitionOffsets = BTreeMap<(String, i32), i64>;

/// A commit shows a backlog if it omits records that are at least this old.
const BACKLOG_AGE_MS: i64 = 500;
/// Fewer records, or a shorter window, say nothing about a rate.
const RECORDS_MIN: i64 = 20;
const WINDOW_MS_MIN: i64 = 1_000;
/// A window must span this many polls, because a commit's time is known only to one poll.
const POLLS_MIN: i64 = 4;
/// The length after which a window with a result ends, without and with a backlog.
const KEEPING_UP_MS: i64 = 5_000;
const BACKLOG_MS: i64 = 60_000;
const WINDOW_MS_MAX: i64 = 600_000;
/// A gap between commits that is this many times the usual one is an outage, and not slow processing.
const STALL_GAPS: i64 = 3;
/// A lag varies by the records of this time, or of one commit interval, without any trend.
const LAG_JITTER_MS: i64 = 2_000;
/// Each half of a window has at least one in this many records of a steady change of the lag.
const HALF_PART_MIN: i64 = 5;
/// The time of a commit that precedes the first poll.
const LONG_AGO_MS: i64 = i64::MIN / 8;

/// Follows one group on one side.
#[derive(Default)]
pub struct CapacityEstimator {
    partitions: BTreeMap<PartitionId, Partition>,
    polled_ms: Option<i64>,
    /// When each partition's `recent_end` was polled.
    recent_ms: i64,
    window: Option<Window>,
}

#[derive(Clone, Copy)]
struct Partition {
    committed: i64,
    committed_ms: i64,
    /// The time between the last two commits.
    commit_gap_ms: i64,
    end: i64,
    recent_end: i64,
    /// An end offset that is at least `BACKLOG_AGE_MS` old.
    old_end: i64,
    /// As of the last commit.
    is_backlogged: bool,
}

struct Window {
    start: BTreeMap<PartitionId, Partition>,
    began_ms: i64,
    first_poll_gap_ms: i64,
    has_backlog: bool,
    /// The partitions that have had a backlog in this window.
    backlogged: BTreeSet<PartitionId>,
    committed_ms: i64,
    /// The longest time without a commit of any partition.
    gap_ms_max: i64,
    /// The two largest advances between two polls, in descending order.
    largest_steps: [i64; 2],
    /// The group's lag at each commit.
    lags: Vec<i64>,
    capacity: Option<Capacity>,
}

/// What has changed between two polls.
struct Step {
    /// Midway between the polls.
    at_ms: i64,
    poll_gap_ms: i64,
    records: i64,
    is_rewound: bool,
    /// Whether a partition was committed about as soon as the last time.
    is_regular: bool,
    /// The partitions whose backlog has ended.
    drained: BTreeSet<PartitionId>,
}

impl CapacityEstimator {
    /// Takes in a poll. Returns a capacity when a window ends.
    pub fn observe(
        &mut self,
        at_ms: i64,
        committed: &PartitionOffsets,
        ends: &PartitionOffsets,
    ) -> Option<Capacity> {
        if self.polled_ms.is_some_and(|polled_ms| at_ms < polled_ms) {
            // The clock was set back.
            *self = CapacityEstimator::default();
        }
        let step = self.advance(at_ms, committed, ends);
        if step.is_rewound {
            return self.finish();
        }
        if step.records == 0 {
            return None;
        }
        let has_backlog = self.has_backlog();
        if let Some(window) = &mut self.window
            && !window.is_interrupted_by(&step, has_backlog)
        {
            window.extend(&step, &self.partitions);
            if !window.is_over(has_backlog) {
                return None;
            }
        }
        let ended = self.finish();
        self.window = Some(Window::begin(&step, &self.partitions));
        ended
    }

    /// Whether the last commit of any partition has left a backlog.
    pub fn has_backlog(&self) -> bool {
        self.partitions.values().any(|partition| partition.is_backlogged)
    }

    /// Ends the current window.
    pub fn finish(&mut self) -> Option<Capacity> {
        self.window.take()?.capacity
    }

    fn advance(&mut self, at_ms: i64, committed: &PartitionOffsets, ends: &PartitionOffsets) -> Step {
        let poll_gap_ms = at_ms - self.polled_ms.unwrap_or(at_ms);
        let renews_ends = self.polled_ms.is_none() || at_ms - self.recent_ms >= BACKLOG_AGE_MS;
        self.polled_ms = Some(at_ms);
        if renews_ends {
            self.recent_ms = at_ms;
        }
        let mut step = Step {
            at_ms: at_ms - poll_gap_ms / 2,
            poll_gap_ms,
            records: 0,
            is_rewound: false,
            is_regular: false,
            drained: BTreeSet::new(),
        };
        for (id, &offset) in committed {
            let Some(&end) = ends.get(id).filter(|_| offset >= 0) else { continue };
            let Some(partition) = self.partitions.get_mut(id) else {
                self.partitions.insert(id.clone(), Partition::new(offset, end));
                continue;
            };
            if offset != partition.committed {
                let gap_ms = step.at_ms - partition.committed_ms;
                step.records += (offset - partition.committed).max(0);
                step.is_rewound |= offset < partition.committed;
                step.is_regular |= gap_ms <= STALL_GAPS * partition.commit_gap_ms + poll_gap_ms;
                // A consumer does not commit past a transaction marker at the end of the log.
                let is_backlogged = offset + 1 < partition.old_end;
                if partition.is_backlogged && !is_backlogged {
                    step.drained.insert(id.clone());
                }
                partition.committed = offset;
                partition.committed_ms = step.at_ms;
                partition.commit_gap_ms = gap_ms;
                partition.is_backlogged = is_backlogged;
            }
            partition.end = end;
            if renews_ends {
                partition.old_end = partition.recent_end;
                partition.recent_end = end;
            }
        }
        step
    }
}

impl Partition {
    fn new(committed: i64, end: i64) -> Partition {
        Partition {
            committed,
            committed_ms: LONG_AGO_MS,
            commit_gap_ms: -LONG_AGO_MS,
            end,
            recent_end: end,
            old_end: end,
            is_backlogged: false,
        }
    }
}

fn total_lag(partitions: &BTreeMap<PartitionId, Partition>) -> i64 {
    partitions.values().map(|partition| (partition.end - partition.committed).max(0)).sum()
}

/// What some partitions have done in a window.
#[derive(Clone, Copy, Default)]
struct Flow {
    consumed: i64,
    consumed_per_s: f64,
    arrived: i64,
}

impl Flow {
    fn add(&mut self, other: Flow) {
        self.consumed += other.consumed;
        self.consumed_per_s += other.consumed_per_s;
        self.arrived += other.arrived;
    }

    /// The rate of the whole group at which these partitions get as many records as they have consumed.
    fn scaled_to(self, all: Flow) -> Option<f64> {
        (self.arrived > 0).then(|| self.consumed_per_s * all.arrived as f64 / self.arrived as f64)
    }
}

impl Window {
    fn begin(step: &Step, partitions: &BTreeMap<PartitionId, Partition>) -> Window {
        Window {
            start: partitions.clone(),
            began_ms: step.at_ms,
            first_poll_gap_ms: step.poll_gap_ms,
            has_backlog: partitions.values().any(|partition| partition.is_backlogged),
            backlogged: BTreeSet::new(),
            committed_ms: step.at_ms,
            gap_ms_max: 0,
            largest_steps: [0; 2],
            lags: vec![total_lag(partitions)],
            capacity: None,
        }
    }

    fn length_ms(&self) -> i64 {
        self.committed_ms - self.began_ms
    }

    /// The time of an outage must not count as processing time, so the window then begins again.
    fn is_interrupted_by(&self, step: &Step, has_backlog: bool) -> bool {
        let gap_ms = step.at_ms - self.committed_ms;
        let has_stalled = !step.is_regular && gap_ms > STALL_GAPS * self.gap_ms_max + step.poll_gap_ms;
        has_stalled || (has_backlog && !self.has_backlog)
    }

    fn is_over(&self, has_backlog: bool) -> bool {
        let length_ms = match (self.capacity, self.has_backlog) {
            (None, _) => WINDOW_MS_MAX,
            (Some(_), true) => BACKLOG_MS,
            (Some(_), false) => KEEPING_UP_MS,
        };
        has_backlog != self.has_backlog || self.length_ms() >= length_ms
    }

    fn extend(&mut self, step: &Step, partitions: &BTreeMap<PartitionId, Partition>) {
        self.gap_ms_max = self.gap_ms_max.max(step.at_ms - self.committed_ms);
        self.committed_ms = step.at_ms;
        self.lags.push(total_lag(partitions));
        let [largest, second] = self.largest_steps;
        self.largest_steps = [largest.max(step.records), second.max(largest.min(step.records))];
        for (id, partition) in partitions {
            if partition.is_backlogged && !self.backlogged.contains(id) {
                self.backlogged.insert(id.clone());
            }
        }
        if let Some(capacity) = self.bounds(step, partitions) {
            self.capacity = Some(self.capacity.map_or(capacity, |earlier| earlier.with(capacity)));
        }
    }

    fn bounds(&self, step: &Step, partitions: &BTreeMap<PartitionId, Partition>) -> Option<Capacity> {
        let length_ms = self.length_ms();
        let error_ms = (self.first_poll_gap_ms + step.poll_gap_ms) / 2;
        let spans_two_commits = 10 * length_ms >= 18 * self.gap_ms_max;
        // One advance that dwarfs all others is a seek or an offset reset, and not processing.
        let has_skipped = self.largest_steps[0] > 2 * self.largest_steps[1];
        if length_ms < WINDOW_MS_MIN.max(POLLS_MIN * error_ms) || !spans_two_commits || has_skipped {
            return None;
        }
        let (mut all, mut backlogged, mut limiting) = (Flow::default(), Flow::default(), Vec::new());
        for (id, start) in &self.start {
            let Some(now) = partitions.get(id) else { continue };
            let flow = self.flow(start, now);
            all.add(flow);
            if self.backlogged.contains(id) {
                backlogged.add(flow);
            }
            if now.is_backlogged || step.drained.contains(id) {
                limiting.push(flow);
            }
        }
        if all.consumed < RECORDS_MIN {
            return None;
        }
        // Consumers that are idle cannot help the consumer of a hot partition, so the slowest partition
        // limits the group. That partition may share its consumer with others, so the total limits the group
        // too.
        let low = limiting.iter().filter_map(|flow| flow.scaled_to(all)).fold(all.consumed_per_s, f64::min);
        // A lag that stays the same may be a delay of the commits, such as a checkpoint interval.
        let is_lag_changing = 10 * (backlogged.consumed - backlogged.arrived).abs() > backlogged.consumed;
        let is_saturated = is_lag_changing
            && self.has_steady_trend(all.arrived)
            && partitions.values().any(|partition| partition.is_backlogged);
        let high = match backlogged.scaled_to(all) {
            Some(scaled) if is_saturated => Some(scaled.max(all.consumed_per_s)),
            None if is_saturated && all.arrived == 0 => Some(all.consumed_per_s),
            _ => None,
        };
        let error = error_ms as f64 / length_ms as f64;
        Some(Capacity { low: low / (1.0 + error), high: high.map(|high| high / (1.0 - error)) })
    }

    /// Whether the lag has changed by more than its jitter, and in the same direction in both halves of the
    /// window. The beginning or the end of a constant delay changes it only once.
    fn has_steady_trend(&self, arrived: i64) -> bool {
        let [first, .., last] = self.lags[..] else { return false };
        let (middle, change) = (self.lags[self.lags.len() / 2], last - first);
        let jitter = arrived * self.gap_ms_max.max(LAG_JITTER_MS) / self.length_ms().max(1);
        let is_steady = |half: i64| HALF_PART_MIN * half * change.signum() >= change.abs();
        change.abs() >= jitter.max(RECORDS_MIN) && is_steady(middle - first) && is_steady(last - middle)
    }

    /// Each consumer commits at its own times, so a partition's rate is taken between its own commits. A
    /// partition without a recent commit has had nothing to commit.
    fn flow(&self, start: &Partition, now: &Partition) -> Flow {
        let from_ms = start.committed_ms.max(self.began_ms - self.gap_ms_max);
        let until_ms = now.committed_ms.max(self.committed_ms - self.gap_ms_max);
        let consumed = now.committed - start.committed;
        Flow {
            consumed,
            consumed_per_s: consumed as f64 * 1_000.0 / (until_ms - from_ms).max(1) as f64,
            arrived: (now.end - start.end).max(0),
        }
    }
}
