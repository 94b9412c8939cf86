//! Record timestamps, commits and probe results arrive separately and in any order. This state keeps them for one
//! family until they can be matched, and for the length of the window. Nothing here sends a request.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;
use towpath_env::{Env, Problem};
use towpath_plans::model::{GroupPlan, RecordField};
use towpath_plans::readiness::FreshnessStage;
use towpath_plans::readiness::freshness::{
    Choice, Cursor, DENSITY_OF_OLD_RECORDS, Milestone, Span, Stride, Timeline, Timing, Trace, Window, between,
};
use towpath_plans::{Plan, Side};
use towpath_wire::client::TopicPartition;

use super::drill_holds::DrillHold;
use super::measured_groups;
use super::sampler::GroupSampler;
use super::stalled_groups::CommitWaits;
use crate::link::Link;

/// A span is a range of offsets with their times. A family's partitions share this many, within the limits below.
const SPANS_MAX: usize = 100_000;
const PARTITION_SPANS_MIN: usize = 32;
const PARTITION_SPANS_MAX: usize = 1_024;
/// The samples that are kept per group, regardless of the window.
const SAMPLES_MAX: usize = 10_000;
/// A further sample of a group counts as unobserved while this many are open.
const OPEN_SAMPLES_MAX: usize = 1_000;
/// The groups whose result needs no samples take turns, so that the cost does not grow with their number.
const GROUPS_PER_SAMPLE: usize = 4;
/// The service waits for a sample for this many budgets, and at least for `WAIT_MS_MIN`. A probe waits longer
/// for a record that the group has not committed.
const BUDGETS_TO_WAIT: u64 = 3;
const WAIT_MS_MIN: u64 = 10_000;
/// The history sees the records that have arrived within this time, which covers the time between its observations.
pub(super) const RECENT_MS: u64 = 6_000;
/// The `hidden_ms` of a record that may be older than its timestamp by any amount. It never counts as fresh.
pub(super) const UNKNOWN_AGE_MS: u64 = u32::MAX as u64;
/// The end of a period that has not ended.
pub(super) const ONGOING: i64 = i64::MAX;

pub(super) struct State {
    /// The side that producers write to. All offsets in `partitions` are those of this side.
    pub origin: Side,
    pub partitions: BTreeMap<TopicPartition, Partition>,
    /// In the order of [`measured_groups`].
    pub groups: Vec<Group>,
    /// The times of all records until the other side has acknowledged them.
    pub mirrored: Window,
    /// By group and stage; without a group, all groups are affected.
    pub problems: BTreeMap<(Option<String>, FreshnessStage), Problem>,
    pub pending_fetches: Vec<PendingFetch>,
    pub last_record_ms: Option<i64>,
    /// Whether the mirror fetches every partition's records as they arrive.
    pub is_mirror_current: bool,
    /// The end of the last interruption in which the groups continued, but the service could not observe them.
    pub unobserved_until_ms: i64,
    /// The end of the last outage that stopped the groups too.
    pub outage_until_ms: i64,
    /// The latest successful poll of committed offsets.
    pub last_poll_ms: i64,
    /// Chooses the samples of the groups whose result needs none. Those groups receive them in rotation.
    stride: Stride,
    rotation: usize,
}

pub(super) struct Partition {
    pub timeline: Timeline,
    /// By the index of each group that commits offsets of the topic.
    pub cursors: BTreeMap<usize, Cursor>,
    /// The last stable offset in the latest listing, and the time of that listing.
    pub listed_end: i64,
    pub listed_ms: i64,
    /// The last stable offset in the previous listing. The times of earlier records should be known by now.
    pub previous_listed_end: i64,
    /// Since when an open transaction has kept the last stable offset where it is.
    pub unstable_since_ms: Option<i64>,
    pub interruption: Option<Interruption>,
}

/// The offsets that a listing has found at the end of an interruption.
pub(super) struct Interruption {
    pub offsets: Range<i64>,
    /// From the previous listing to that one.
    pub during_ms: Range<i64>,
}

pub(super) struct Group {
    pub plan: GroupPlan,
    /// Whether the result comes from samples, because the group needs a probe or a field of the records.
    pub is_sampled: bool,
    /// Where the group consumes its first partition.
    pub side: Side,
    /// The family's topics that the group has committed offsets for; `None` before the first poll.
    pub topics: Option<BTreeSet<String>>,
    /// By side: the times of all records until their commit.
    pub committed: [Window; 2],
    /// The same for the last [`RECENT_MS`].
    pub recently_committed: [Window; 2],
    /// The last time at which the history found recent records, and none of them late.
    pub fresh_until_ms: i64,
    pub sampler: GroupSampler,
    pub commit_waits: CommitWaits,
    /// Whether a drill holds the group, or watches it drain that backlog.
    pub is_held: bool,
    /// By side: when the service has watched the group there. The current period ends at [`ONGOING`].
    pub watched_periods: [Vec<Range<i64>>; 2],
    /// Oldest first.
    pub samples: VecDeque<SharedSample>,
    /// The samples for which some stage still waits.
    pub open_samples: Vec<SharedSample>,
    pub hold: Option<DrillHold>,
}

/// Lock order: never lock the [`State`] while a sample is locked.
pub(super) type SharedSample = Arc<Mutex<Sample>>;

pub(super) struct Sample {
    pub id: TopicPartition,
    pub offset: i64,
    /// The number of records that the sample represents; zero if the group's probes do not select it.
    pub records: u64,
    /// The records that the group's samples up to this one represent, whether or not its probes select them.
    pub cumulative_records: u64,
    pub trace: Trace,
    pub deadline_ms: i64,
    /// Whether a task is fetching or probing the record.
    pub has_task: bool,
    /// Whether a poll of committed offsets has succeeded since the record was found.
    pub has_seen_poll: bool,
    /// Old records are sampled more densely. A histogram has no weights, so it gets only some of their samples.
    pub is_in_histograms: bool,
    /// Whether the record was late only during a hold, or a recovery drill that passed.
    pub is_delayed_by_drill: bool,
}

#[derive(Clone, Copy)]
struct ChosenRecord<'a> {
    origin: Side,
    id: &'a TopicPartition,
    span: &'a Span,
    choice: Choice,
    is_in_histograms: bool,
    now_ms: i64,
}

pub(super) struct PendingFetch {
    pub origin: Side,
    pub id: TopicPartition,
    pub offset: i64,
    pub group_index: usize,
    pub sample: SharedSample,
}

impl Sample {
    /// When the record passed its last stage, or else when the service stops waiting for that.
    pub fn end_ms(&self) -> i64 {
        self.trace.last().by_ms().unwrap_or(self.deadline_ms)
    }
}

impl Partition {
    pub fn new(origin: Side, end: i64, listed_ms: i64) -> Partition {
        Partition {
            timeline: Timeline::new(origin, end),
            cursors: BTreeMap::new(),
            listed_end: end,
            listed_ms,
            previous_listed_end: end,
            unstable_since_ms: None,
            interruption: None,
        }
    }

    /// The lowest offset whose time is still needed.
    pub fn needed_from(&self) -> i64 {
        self.cursors.values().map(Cursor::counted_to).fold(self.timeline.complete_to(), i64::min)
    }

    /// Whether a record waits for a commit, for a transaction, or for a lookup of its time.
    fn is_waiting(&self) -> bool {
        self.unstable_since_ms.is_some()
            || self.cursors.values().any(|cursor| cursor.stalled_ms(&self.timeline).is_some())
            || !self.timeline.gaps(self.needed_from()..self.timeline.end()).is_empty()
    }
}

impl Group {
    pub fn has_probe(&self) -> bool {
        self.plan.feature_store.is_some() || self.plan.ranker.is_some()
    }

    pub fn start_watching(&mut self, side: Side, now_ms: i64) {
        let periods = &mut self.watched_periods[side as usize];
        if periods.last().is_none_or(|period| period.end != ONGOING) {
            periods.push(now_ms..ONGOING);
        }
    }

    pub fn stop_watching(&mut self, side: Side, now_ms: i64) {
        let periods = &mut self.watched_periods[side as usize];
        if let Some(period) = periods.last_mut().filter(|period| period.end == ONGOING) {
            period.end = now_ms;
        }
    }

    /// Adds a sample that represents `records`. Returns the sample, unless too many are open.
    fn add_sample(&mut self, chosen: &ChosenRecord<'_>, records: u64) -> Option<SharedSample> {
        let ChosenRecord { origin, id, span, choice, is_in_histograms, now_ms } = *chosen;
        let event_ms = span.event_ms(choice.offset);
        let waiting = Milestone::After(event_ms.min(span.readable_ms));
        let waiting_if = |has_stage: bool| if has_stage { waiting } else { Milestone::Absent };
        let is_open = self.open_samples.len() < OPEN_SAMPLES_MAX;
        let wait_ms = self.plan.freshness_budget_ms.saturating_mul(BUDGETS_TO_WAIT).max(WAIT_MS_MIN);
        let trace = Trace {
            side: self.side,
            origin,
            event_ms,
            hidden_ms: span.hidden_ms,
            appended_ms: span.readable_ms,
            mirrored: waiting,
            committed: waiting_if(self.topics.as_ref().is_some_and(|topics| !topics.is_empty())),
            stored: waiting_if(self.plan.feature_store.is_some()),
            served: waiting_if(self.plan.ranker.is_some()),
        };
        let sample = Arc::new(Mutex::new(Sample {
            id: id.clone(),
            offset: choice.offset,
            records,
            cumulative_records: self.sampler.add_records(records),
            trace,
            deadline_ms: now_ms.saturating_add_unsigned(wait_ms),
            has_task: self.is_sampled && is_open,
            has_seen_poll: false,
            is_in_histograms,
            is_delayed_by_drill: false,
        }));
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back(sample.clone());
        if is_open {
            self.open_samples.push(sample.clone());
        }
        is_open.then_some(sample)
    }

    fn consumes(&self, topic: &str) -> bool {
        // An application such as a Flink job may never commit.
        self.topics
            .as_ref()
            .is_some_and(|topics| topics.contains(topic) || (topics.is_empty() && self.has_probe()))
    }
}

impl State {
    pub fn new(plan: &Plan, origin: Side) -> State {
        let window = Window::new(plan.freshness.window_ms);
        let has_event_time_field =
            plan.freshness.event_time.parse().is_ok_and(|field: RecordField| field != RecordField::Timestamp);
        let groups = measured_groups(plan).map(|group| Group {
            plan: group.clone(),
            is_sampled: has_event_time_field || group.feature_store.is_some() || group.ranker.is_some(),
            side: Side::Source,
            topics: None,
            committed: [window.clone(), window.clone()],
            recently_committed: [Window::new(RECENT_MS), Window::new(RECENT_MS)],
            fresh_until_ms: 0,
            sampler: GroupSampler::new(plan, group),
            commit_waits: CommitWaits::default(),
            is_held: false,
            watched_periods: Default::default(),
            samples: VecDeque::new(),
            open_samples: Vec::new(),
            hold: None,
        });
        let groups = groups.collect();
        State {
            origin,
            partitions: BTreeMap::new(),
            groups,
            mirrored: window,
            problems: BTreeMap::new(),
            pending_fetches: Vec::new(),
            last_record_ms: None,
            is_mirror_current: false,
            unobserved_until_ms: 0,
            outage_until_ms: 0,
            last_poll_ms: 0,
            stride: Stride::new(plan.freshness.interval_ms, plan.burst_budget_ms()),
            rotation: 0,
        }
    }

    pub fn set_problem(&mut self, group: Option<&str>, stage: FreshnessStage, problem: Option<Problem>) {
        let key = (group.map(str::to_owned), stage);
        if let Some(problem) = problem {
            self.problems.insert(key, problem);
        } else {
            self.problems.remove(&key);
        }
    }

    pub fn highest_partition(&self) -> i32 {
        self.partitions.keys().map(|id| id.partition).max().unwrap_or(0)
    }

    /// Whether the service has anything to find out before the next record arrives.
    pub fn is_waiting(&self) -> bool {
        let has_open_sample =
            |group: &Group| group.open_samples.iter().any(|sample| sample.lock().trace.last().is_waiting());
        self.partitions.values().any(Partition::is_waiting) || self.groups.iter().any(has_open_sample)
    }

    /// Translates all offsets to the new origin after a move of the producers, so that the records that waited for
    /// the move are still counted.
    pub fn switch_origin(&mut self, origin: Side, link: Option<&Link>) {
        let previous = std::mem::replace(&mut self.origin, origin);
        if previous == origin {
            return;
        }
        for (id, old) in std::mem::take(&mut self.partitions) {
            let translate = |offset| link?.translator.position(previous, &id, offset).ok();
            let Some(end) = translate(old.timeline.complete_to()) else { continue };
            let mut partition = Partition::new(origin, end, old.listed_ms);
            for (index, cursor) in old.cursors {
                if let Some(offset) = translate(cursor.counted_to()) {
                    partition.cursors.insert(index, cursor.translated(offset));
                }
            }
            self.partitions.insert(id, partition);
        }
    }

    /// Records the times of some offsets, and samples the new records. Returns whether any record was new.
    pub fn add_spans(&mut self, id: &TopicPartition, spans: &[Span], env: &Env) -> bool {
        let Some(partition) = self.partitions.get_mut(id) else { return false };
        let new_spans = Vec::from_iter(spans.iter().flat_map(|span| partition.timeline.insert(span)));
        let now_ms = env.now_ms();
        for span in &new_spans {
            self.last_record_ms = Some(now_ms);
            self.sample_span(id, span, env, now_ms);
        }
        !new_spans.is_empty()
    }

    fn sample_span(&mut self, id: &TopicPartition, span: &Span, env: &Env, now_ms: i64) {
        let origin = self.origin;
        let chosen_record = |choice: Choice| {
            let is_in_histograms =
                !choice.is_dense || env.random_u64().is_multiple_of(DENSITY_OF_OLD_RECORDS);
            ChosenRecord { origin, id, span, choice, is_in_histograms, now_ms }
        };
        let mut other_groups = Vec::new();
        let groups = self.groups.iter_mut().enumerate();
        for (group_index, group) in groups.filter(|(_, group)| group.consumes(&id.topic)) {
            if !group.is_sampled {
                other_groups.push(group);
                continue;
            }
            for choice in group.sampler.choose(span, group.is_held, env) {
                if let Some(sample) = group.add_sample(&chosen_record(choice), choice.records) {
                    let fetch =
                        PendingFetch { origin, id: id.clone(), offset: choice.offset, group_index, sample };
                    self.pending_fetches.push(fetch);
                }
            }
        }
        // The samples of the other groups serve only the drills and the histograms, and cost no request.
        let group_count = other_groups.len();
        let groups_per_sample = group_count.min(GROUPS_PER_SAMPLE);
        for choice in self.stride.choose(span, now_ms, || env.random_u64()) {
            let chosen = chosen_record(choice);
            for _ in 0..groups_per_sample {
                self.rotation = self.rotation.wrapping_add(1);
                let records = choice.records * group_count as u64 / groups_per_sample as u64;
                other_groups[self.rotation % group_count].add_sample(&chosen, records);
            }
        }
    }

    /// Records the mirror's acknowledgements, and drops the spans that are no longer needed. Returns whether
    /// records wait for the mirror.
    pub fn record_mirror_progress(&mut self, link: Option<&Link>, now_ms: i64) -> bool {
        let State { origin, partitions, mirrored, groups, .. } = self;
        let spans_max = (SPANS_MAX / partitions.len().max(1)).clamp(PARTITION_SPANS_MIN, PARTITION_SPANS_MAX);
        let mut is_behind = false;
        for (id, partition) in partitions.iter_mut() {
            let needed_from = partition.needed_from();
            let timeline = &mut partition.timeline;
            if timeline.mirrored_to() < timeline.end() {
                match link.and_then(|link| link.mirror.partition(id)) {
                    Some(placed) => {
                        timeline.mirror(placed.replicator.positions().mirrored_to(*origin), now_ms, |span| {
                            let timing = Timing::of_mirror(span.last_ms, span.readable_ms, now_ms);
                            mirrored.add(&timing, span.records, now_ms);
                        });
                    }
                    None => timeline.mirror(timeline.end(), now_ms, |_| {}),
                }
            }
            is_behind |= timeline.mirrored_to() < timeline.end();
            timeline.shrink(needed_from, spans_max, now_ms);
        }
        for sample in groups.iter().flat_map(|group| &group.open_samples) {
            let mut sample = sample.lock();
            if !sample.trace.mirrored.is_waiting() {
                continue;
            }
            sample.trace.mirrored = match partitions.get(&sample.id) {
                Some(_) if link.is_none() || sample.trace.origin != *origin => Milestone::Absent,
                Some(partition) if partition.timeline.mirrored_to() > sample.offset => Milestone::at(now_ms),
                Some(_) => Milestone::After(now_ms),
                None => Milestone::Absent,
            };
        }
        is_behind
    }

    /// Closes the samples that have passed every stage or their deadline, and drops what has left the window.
    pub fn expire(&mut self, window_ms: u64, now_ms: i64, mut on_closed: impl FnMut(&GroupPlan, &Trace)) {
        self.mirrored.expire(now_ms);
        for group in &mut self.groups {
            group.open_samples.retain(|sample| {
                let sample = sample.lock();
                let is_waiting = sample.trace.committed.is_waiting() || sample.trace.mirrored.is_waiting();
                let stays_open = sample.has_task || (is_waiting && now_ms < sample.deadline_ms);
                if !stays_open && sample.is_in_histograms && sample.records > 0 {
                    on_closed(&group.plan, &sample.trace);
                }
                stays_open
            });
            group.samples.retain(|sample| {
                let sample = sample.lock();
                sample.records > 0 && between(sample.end_ms(), now_ms) <= window_ms
            });
            for window in group.committed.iter_mut().chain(&mut group.recently_committed) {
                window.expire(now_ms);
            }
            for periods in &mut group.watched_periods {
                periods.retain(|period| between(period.end, now_ms) <= window_ms);
            }
        }
    }
}
