//! What the service knows about a family's records and its groups' commits. Nothing here sends a request.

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

use super::holds::DrillHold;
use super::measured_groups;
use super::sampler::Sampler;
use super::silence::Silence;
use crate::link::Link;

/// The spans that a family keeps, which its partitions share within the limits that follow.
const SPANS_MAX: usize = 100_000;
const PARTITION_SPANS_MIN: usize = 32;
const PARTITION_SPANS_MAX: usize = 1_024;
/// The samples that are kept per group, whatever the window is.
const SAMPLES_MAX: usize = 10_000;
/// A further sample of a group counts as unobserved while this many are followed.
const FOLLOWED_MAX: usize = 1_000;
/// The groups whose result needs no samples take turns, so that the cost does not grow with their number.
const GROUPS_PER_SAMPLE: usize = 4;
/// The service waits for a sample for this many budgets, and at least for `WAIT_MS_MIN`. A probe waits longer
/// for a record that the group has not committed.
const BUDGETS_TO_WAIT: u64 = 3;
const WAIT_MS_MIN: u64 = 10_000;
/// The history sees the records that have arrived within this time, which covers the time between its observations.
pub(super) const RECENT_MS: u64 = 6_000;

pub(super) struct State {
    /// The side whose offsets `partitions` has.
    pub origin: Side,
    pub partitions: BTreeMap<TopicPartition, Partition>,
    /// In the order of [`measured_groups`].
    pub groups: Vec<Group>,
    /// The way of all records to the other side.
    pub mirrored: Window,
    /// By group and stage; without a group, all groups are affected.
    pub problems: BTreeMap<(Option<String>, FreshnessStage), Problem>,
    /// The samples whose record has yet to be read.
    pub unread: Vec<Unread>,
    /// When the last new record was found.
    pub arrived_ms: Option<i64>,
    /// Whether the mirror fetches every partition's records as they arrive.
    pub is_mirror_current: bool,
    /// The end of the last time in which the groups went on and the service could not see them.
    pub blind_until_ms: i64,
    /// The end of the last outage that stopped the groups too.
    pub stalled_until_ms: i64,
    /// The latest successful poll of the commits.
    pub polled_ms: i64,
    /// For the groups whose result needs no samples.
    stride: Stride,
    turn: usize,
}

pub(super) struct Partition {
    pub timeline: Timeline,
    /// By the index of each group that commits offsets of the topic.
    pub cursors: BTreeMap<usize, Cursor>,
    /// The last stable offset in the latest listing, and the time of that listing.
    pub listed_end: i64,
    pub listed_ms: i64,
    /// The same offset in the listing before. The times of earlier records should be known by now.
    pub overdue_end: i64,
    /// Since when an open transaction has kept the last stable offset where it is.
    pub unstable_since_ms: Option<i64>,
    pub after_interruption: Option<Interrupted>,
}

/// The offsets that a listing has found at the end of an interruption.
pub(super) struct Interrupted {
    pub offsets: Range<i64>,
    /// From the previous listing to that one.
    pub during_ms: Range<i64>,
}

pub(super) struct Group {
    pub plan: GroupPlan,
    /// Whether the total comes from samples, because it needs a probe or a field of the records.
    pub is_sampled: bool,
    /// Where the group consumes its first partition.
    pub side: Side,
    /// The family's topics that the group has committed offsets for; `None` before the first poll.
    pub topics: Option<BTreeSet<String>>,
    /// By side: the way of all records to the commit.
    pub committed: [Window; 2],
    /// The same for the last [`RECENT_MS`].
    pub recently_committed: [Window; 2],
    /// The last time at which the history found recent records, and none of them late.
    pub fresh_until_ms: i64,
    pub sampler: Sampler,
    pub silence: Silence,
    /// Whether a drill holds the group, or watches it drain that backlog.
    pub is_held: bool,
    /// By side: when the service has watched the group there. The current period ends at `i64::MAX`.
    pub watched_ms: [Vec<Range<i64>>; 2],
    /// Oldest first.
    pub samples: VecDeque<SharedSample>,
    /// The samples for which some stage still waits.
    pub followed: Vec<SharedSample>,
    pub hold: Option<DrillHold>,
}

/// Its lock is never held while that of the state is taken.
pub(super) type SharedSample = Arc<Mutex<Sample>>;

pub(super) struct Sample {
    pub id: TopicPartition,
    pub offset: i64,
    /// The number of records that it stands for; zero if the group's probes do not select it.
    pub records: u64,
    /// The records that this sample and the group's earlier ones stand for, whether or not its probes select them.
    pub position: u64,
    pub trace: Trace,
    /// When the service stops waiting for it.
    pub until_ms: i64,
    /// Whether a task reads or probes it.
    pub has_task: bool,
    /// Whether a poll of the commits has succeeded since the record was found.
    pub is_confirmed: bool,
    /// A histogram has no weights, so it gets only some of the denser samples.
    pub is_in_metrics: bool,
    /// Whether the record was late only during a hold, or a recovery drill that passed.
    pub is_delayed_by_drill: bool,
}

/// A record that was chosen just now.
#[derive(Clone, Copy)]
struct Found<'a> {
    origin: Side,
    id: &'a TopicPartition,
    span: &'a Span,
    choice: Choice,
    is_in_metrics: bool,
    now_ms: i64,
}

/// A chosen record, and its sample.
pub(super) struct Unread {
    pub origin: Side,
    pub id: TopicPartition,
    pub offset: i64,
    /// The index of the group.
    pub group: usize,
    pub sample: SharedSample,
}

impl Partition {
    pub fn new(origin: Side, end: i64, listed_ms: i64) -> Partition {
        let timeline = Timeline::new(origin, end);
        Partition {
            timeline,
            cursors: BTreeMap::new(),
            listed_end: end,
            listed_ms,
            overdue_end: end,
            unstable_since_ms: None,
            after_interruption: None,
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

    /// Takes in whether the group consumes on `side` now.
    pub fn watch(&mut self, side: Side, is_there: bool, now_ms: i64) {
        let periods = &mut self.watched_ms[side as usize];
        let is_open = periods.last().is_some_and(|period| period.end == i64::MAX);
        if is_there && !is_open {
            periods.push(now_ms..i64::MAX);
        } else if !is_there
            && is_open
            && let Some(period) = periods.last_mut()
        {
            period.end = now_ms;
        }
    }

    /// Adds a sample that stands for `records`. Returns it unless too many samples are followed.
    fn sample(&mut self, found: &Found<'_>, records: u64) -> Option<SharedSample> {
        let Found { origin, id, span, choice, is_in_metrics, now_ms } = *found;
        let event_ms = span.event_ms(choice.offset);
        let stage = |exists: bool| {
            if exists { Milestone::After(event_ms.min(span.readable_ms)) } else { Milestone::Absent }
        };
        let is_followed = self.followed.len() < FOLLOWED_MAX;
        let wait_ms = self.plan.freshness_budget_ms.saturating_mul(BUDGETS_TO_WAIT).max(WAIT_MS_MIN);
        let trace = Trace {
            side: self.side,
            origin,
            event_ms,
            hidden_ms: span.hidden_ms,
            appended_ms: span.readable_ms,
            mirrored: stage(true),
            committed: stage(self.topics.as_ref().is_some_and(|topics| !topics.is_empty())),
            stored: stage(self.plan.feature_store.is_some()),
            served: stage(self.plan.ranker.is_some()),
        };
        let sample = Arc::new(Mutex::new(Sample {
            id: id.clone(),
            offset: choice.offset,
            records,
            position: self.sampler.advance(records),
            trace,
            until_ms: now_ms.saturating_add_unsigned(wait_ms),
            has_task: self.is_sampled && is_followed,
            is_confirmed: false,
            is_in_metrics,
            is_delayed_by_drill: false,
        }));
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back(sample.clone());
        if is_followed {
            self.followed.push(sample.clone());
        }
        is_followed.then_some(sample)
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
        let has_field =
            plan.freshness.event_time.parse().is_ok_and(|field: RecordField| field != RecordField::Timestamp);
        let groups = measured_groups(plan).map(|group| Group {
            plan: group.clone(),
            is_sampled: has_field || group.feature_store.is_some() || group.ranker.is_some(),
            side: Side::Source,
            topics: None,
            committed: [window.clone(), window.clone()],
            recently_committed: [Window::new(RECENT_MS), Window::new(RECENT_MS)],
            fresh_until_ms: 0,
            sampler: Sampler::new(plan, group),
            silence: Silence::default(),
            is_held: false,
            watched_ms: Default::default(),
            samples: VecDeque::new(),
            followed: Vec::new(),
            hold: None,
        });
        let groups = groups.collect();
        State {
            origin,
            partitions: BTreeMap::new(),
            groups,
            mirrored: window,
            problems: BTreeMap::new(),
            unread: Vec::new(),
            arrived_ms: None,
            is_mirror_current: false,
            blind_until_ms: 0,
            stalled_until_ms: 0,
            polled_ms: 0,
            stride: Stride::new(plan.freshness.interval_ms, plan.burst_budget_ms()),
            turn: 0,
        }
    }

    pub fn set_problem(&mut self, group: Option<&str>, stage: FreshnessStage, problem: Option<Problem>) {
        let key = (group.map(str::to_owned), stage);
        match problem {
            Some(problem) => drop(self.problems.insert(key, problem)),
            None => drop(self.problems.remove(&key)),
        }
    }

    /// Whether the service has anything to find out before the next record arrives.
    pub fn is_waiting(&self) -> bool {
        let has_open_sample =
            |group: &Group| group.followed.iter().any(|sample| sample.lock().trace.last().is_waiting());
        self.partitions.values().any(Partition::is_waiting) || self.groups.iter().any(has_open_sample)
    }

    /// Continues in the offsets of the side that is written first after a move of the producers. The records
    /// that waited for that move must not fall between the two.
    pub fn turn(&mut self, origin: Side, link: Option<&Link>) {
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

    /// Takes in the times of some offsets, and samples the new records. Returns whether there were any.
    pub fn add(&mut self, id: &TopicPartition, spans: &[Span], env: &Env) -> bool {
        let Some(partition) = self.partitions.get_mut(id) else { return false };
        let new = Vec::from_iter(spans.iter().flat_map(|span| partition.timeline.insert(span)));
        let now_ms = env.now_ms();
        for span in &new {
            self.arrived_ms = Some(now_ms);
            let is_in_metrics =
                |choice: &Choice| !choice.is_dense || env.random_u64().is_multiple_of(DENSITY_OF_OLD_RECORDS);
            let (origin, mut others) = (self.origin, Vec::new());
            for (index, group) in self.groups.iter_mut().enumerate().filter(|(_, it)| it.consumes(&id.topic))
            {
                if !group.is_sampled {
                    others.push(group);
                    continue;
                }
                for choice in group.sampler.choose(span, group.is_held, env) {
                    let found =
                        Found { origin, id, span, choice, is_in_metrics: is_in_metrics(&choice), now_ms };
                    if let Some(sample) = group.sample(&found, choice.records) {
                        self.unread.push(Unread {
                            origin,
                            id: id.clone(),
                            offset: choice.offset,
                            group: index,
                            sample,
                        });
                    }
                }
            }
            // The samples of the other groups serve only the drills and the histograms, and cost no request.
            let (count, taken) = (others.len(), others.len().min(GROUPS_PER_SAMPLE));
            for choice in self.stride.choose(span, now_ms, || env.random_u64()) {
                let found = Found { origin, id, span, choice, is_in_metrics: is_in_metrics(&choice), now_ms };
                for _ in 0..taken {
                    self.turn = self.turn.wrapping_add(1);
                    others[self.turn % count].sample(&found, choice.records * count as u64 / taken as u64);
                }
            }
        }
        !new.is_empty()
    }

    /// Takes in the mirror's acknowledgements, and drops the spans that are no longer needed. Returns whether
    /// records wait for the mirror.
    pub fn follow_mirror(&mut self, link: Option<&Link>, now_ms: i64) -> bool {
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
        for sample in groups.iter().flat_map(|group| &group.followed) {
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

    /// Stops following the samples that have passed every stage or have waited long enough, and drops what has
    /// left the window.
    pub fn expire(&mut self, window_ms: u64, now_ms: i64, mut ended: impl FnMut(&GroupPlan, &Trace)) {
        self.mirrored.expire(now_ms);
        for Group { plan, committed, recently_committed, watched_ms, samples, followed, .. } in
            &mut self.groups
        {
            followed.retain(|sample| {
                let sample = sample.lock();
                let is_waiting = sample.trace.committed.is_waiting() || sample.trace.mirrored.is_waiting();
                let stays = sample.has_task || (is_waiting && now_ms < sample.until_ms);
                if !stays && sample.is_in_metrics && sample.records > 0 {
                    ended(plan, &sample.trace);
                }
                stays
            });
            samples.retain(|sample| {
                let sample = sample.lock();
                let ended_ms = sample.trace.last().by_ms().unwrap_or(sample.until_ms);
                sample.records > 0 && between(ended_ms, now_ms) <= window_ms
            });
            for window in committed.iter_mut().chain(recently_committed) {
                window.expire(now_ms);
            }
            for periods in watched_ms {
                periods.retain(|period| between(period.end, now_ms) <= window_ms);
            }
        }
    }
}
