//! A consumer that crashes and restarts is a member at almost every poll, and so is one that retries a record
//! forever. No record is missing on their side. Only the committed offsets show that they do not work, and
//! each partition is watched by itself, because the others may keep advancing.
//!
//! Lag may consist of transaction markers, aborted records and gaps, which a consumer need not commit. So an alarm
//! follows only after a search of the offsets that wait.
//!
//! A sink that commits after a number of records leaves the rest of a quiet partition uncommitted, for any length of
//! time. Records that have already waited like that on the source say nothing about the target.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use crate::Side;
use crate::starvation::SearchResult;

/// Longer than the default commit intervals of Streams and Connect.
const LIMIT_MIN: Duration = Duration::from_secs(62);
/// The limit for steady members whose usual time between commits is unknown, as after a restart of the service. A
/// sink that writes files may commit only every ten minutes.
const LIMIT_IF_UNKNOWN: Duration = Duration::from_secs(900);
/// This many members that join without a commit are restarts, and not a slow start.
const RESTARTS_MIN: u32 = 3;
/// A member that exits without LeaveGroup, as in Streams, is listed for its session of 45 s.
const LISTED_AFTER_EXIT: Duration = Duration::from_secs(55);
/// Kubernetes restarts a container that keeps crashing after at most five minutes.
const RESTART_DELAY_MAX: Duration = Duration::from_secs(360);
/// The default of `auto.commit.interval.ms`.
const AUTO_COMMIT_INTERVAL: Duration = Duration::from_secs(5);
/// Twice that interval.
const FIRST_COMMIT_WITHIN: Duration = Duration::from_secs(10);
/// A commit that leaves older records unconsumed shows a backlog.
const BACKLOG_AGE_MIN: Duration = Duration::from_secs(30);
/// A partition may wait this many times as long as usual.
const USUAL_WAITS: u32 = 2;
/// A partition that has waited on the source may collect this many times as many records as a commit usually covers.
const USUAL_BATCHES: i64 = 2;
const WAITS_KEPT: usize = 8;
/// A longer time between two polls means that a cluster did not respond, so that time does not count.
const POLL_GAP_MAX: Duration = Duration::from_secs(20);

/// The group on the side where it consumes.
#[derive(Clone, Debug)]
pub struct ProgressPoll {
    /// On the monotonic clock.
    pub at: Duration,
    pub side: Side,
    /// The topics that have committed offsets.
    pub topics: BTreeMap<String, TopicProgress>,
    pub has_members: bool,
    /// The members that may subscribe to more topics than the coordinator shows.
    pub hidden_member_ids: BTreeSet<String>,
    /// Whether the group has moved, or the target forwards one of its members.
    pub uses_target: bool,
    /// The time since the cutover, if the group still has all offsets of that move.
    pub unchanged_since_move: Duration,
}

#[derive(Clone, Debug, Default)]
pub struct TopicProgress {
    /// The members that are known to subscribe to the topic.
    pub member_ids: BTreeSet<String>,
    pub partitions: BTreeMap<i32, PartitionProgress>,
}

#[derive(Clone, Copy, Debug)]
pub struct PartitionProgress {
    pub committed: Option<i64>,
    pub end: i64,
    /// Whether records may follow the committed offset.
    pub has_lag: bool,
    /// Whether the committed offset is still the one that the cutover has set.
    pub is_unchanged_since_move: bool,
}

/// A partition whose records wait for a commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitingPartition {
    pub topic: String,
    pub partition: i32,
    /// The offsets that have waited from the beginning.
    pub offsets: Range<i64>,
    pub waited: Duration,
}

#[derive(Debug, Default)]
pub struct StallWatch {
    /// The time and the side of the latest poll.
    latest: Option<(Duration, Side)>,
    topics: BTreeMap<String, TopicState>,
    /// When a commit last showed a backlog.
    backlog_at: Option<Duration>,
}

#[derive(Debug, Default)]
struct TopicState {
    member_ids: BTreeSet<String>,
    /// When the topic last had a known subscriber, or a commit.
    consumed_at: Option<Duration>,
    has_offsets: bool,
    has_committed: bool,
    /// Its members have worked on the source for long without any commit, so they keep their offsets elsewhere.
    never_commits: bool,
    /// The most offsets by which a partition has advanced between two polls.
    largest_commit: i64,
    partitions: BTreeMap<i32, PartitionState>,
}

#[derive(Debug)]
struct PartitionState {
    latest: PartitionProgress,
    /// Without a committed offset, only the records after the first poll are known to be due.
    first_end: i64,
    /// A search has found no record between the committed offset and this one.
    no_records_before: i64,
    /// An end offset that the group has not reached yet, and when it was seen.
    unreached: Option<(i64, Duration)>,
    progressed_at: Duration,
    /// How long records have waited for each of the latest commits.
    waits: VecDeque<Duration>,
    wait: Option<Wait>,
    /// The number of offsets that the members on the source have left uncommitted for unusually long. It lasts until
    /// the partition's next commit.
    left_on_source: Option<i64>,
}

/// Records wait for a commit.
#[derive(Clone, Copy, Debug, Default)]
struct Wait {
    /// The end offset when the wait began.
    end: i64,
    length: Duration,
    /// The length at the latest poll with members.
    with_members: Duration,
    /// The polls at which a member had replaced another, or joined the empty group.
    restarts: u32,
    uses_target: bool,
    /// `None` until the offsets have been searched.
    search: Option<SearchResult>,
}

/// What a poll means for all partitions of one topic.
struct Step<'a> {
    poll: &'a ProgressPoll,
    /// The time that counts since the previous poll.
    elapsed: Duration,
    /// False for a topic of which the group only keeps the offsets.
    is_consumed: bool,
    has_members: bool,
    has_restarted: bool,
    has_committed: bool,
}

impl StallWatch {
    pub fn observe(&mut self, poll: &ProgressPoll) {
        let previous = self.latest.replace((poll.at, poll.side));
        let has_moved = previous.is_some_and(|(_, side)| side != poll.side);
        let gap = previous.map_or(Duration::ZERO, |(at, _)| poll.at.saturating_sub(at));
        let has_known_topic = self.topics.values().any(|topic| topic.consumed_at.is_some());
        self.topics.retain(|name, _| poll.topics.contains_key(name));
        for (name, progress) in &poll.topics {
            let topic = self.topics.entry(name.clone()).or_default();
            if !progress.member_ids.is_empty() {
                topic.consumed_at = Some(poll.at);
            }
            let mut member_ids = progress.member_ids.clone();
            if topic.consumed_at.is_some() || !has_known_topic {
                member_ids.extend(poll.hidden_member_ids.iter().cloned());
            }
            let may_restart = topic.consumed_at.is_some_and(|at| poll.at < at + RESTART_DELAY_MAX);
            let has_lost_member = topic.member_ids.is_empty() || !topic.member_ids.is_subset(&member_ids);
            let step = Step {
                poll,
                elapsed: if gap <= POLL_GAP_MAX { gap } else { Duration::ZERO },
                is_consumed: !member_ids.is_empty() || may_restart || !poll.has_members,
                has_members: !member_ids.is_empty(),
                has_restarted: previous.is_some() && has_lost_member && member_ids != topic.member_ids,
                has_committed: topic.has_committed,
            };
            topic.member_ids = member_ids;
            topic.has_offsets = progress.partitions.values().any(|it| it.committed > Some(0));
            topic.partitions.retain(|index, _| progress.partitions.contains_key(index));
            for (index, now) in &progress.partitions {
                let partition =
                    topic.partitions.entry(*index).or_insert_with(|| PartitionState::new(*now, &step));
                if has_moved {
                    partition.change_side(*now, poll.side);
                } else if partition.latest.committed != now.committed {
                    topic.has_committed = true;
                    if let (Some(before), Some(after)) = (partition.latest.committed, now.committed) {
                        topic.largest_commit = topic.largest_commit.max(after.saturating_sub(before));
                    }
                    topic.consumed_at = Some(poll.at);
                    if partition.has_backlog(*now, poll.at) {
                        self.backlog_at = Some(poll.at);
                    }
                }
                partition.observe(*now, &step);
                let is_silent = |wait: Wait| !wait.uses_target && wait.with_members >= LIMIT_IF_UNKNOWN;
                topic.never_commits |= partition.wait.is_some_and(is_silent);
            }
        }
    }

    /// The partitions whose offsets must be searched for a record, before they are reported. `soak_limit`: a soak
    /// reports the waits of this length.
    pub fn searches_due(&self, soak_limit: Option<Duration>) -> Vec<WaitingPartition> {
        let due_after = soak_limit.map_or(LIMIT_MIN, |limit| limit.min(LIMIT_MIN));
        let mut due = self.waiting(|_, partition, wait| {
            let is_undecided = matches!(wait.search, None | Some(SearchResult::Failed));
            is_undecided && (wait.length >= due_after || partition.lacks_first_commit(wait))
        });
        // Searches that keep failing must not displace the others.
        due.sort_by_key(|it| self.topics[&it.topic].partitions[&it.partition].is_searched());
        due
    }

    /// A partition that cannot be searched counts as having records.
    pub fn record_search(&mut self, searched: &WaitingPartition, result: SearchResult) {
        let topic = self.topics.get_mut(&searched.topic);
        let Some(partition) = topic.and_then(|topic| topic.partitions.get_mut(&searched.partition)) else {
            return;
        };
        let start = partition.next_offset();
        let Some(wait) = partition.wait.as_mut().filter(|wait| (start..wait.end) == searched.offsets) else {
            return;
        };
        if result == SearchResult::NoRecord {
            partition.no_records_before = wait.end;
            partition.unreached = None;
            partition.wait = None;
        } else {
            wait.search = Some(result);
        }
    }

    /// The partitions that have had no commit for longer than usual, and than `allowed`.
    pub fn stalled(&self, allowed: Duration) -> Vec<WaitingPartition> {
        self.waiting(|topic, partition, wait| {
            let limit = match partition.usual_wait() {
                Some(usual) => USUAL_WAITS * usual,
                None if wait.restarts >= RESTARTS_MIN => LIMIT_MIN,
                None => LIMIT_IF_UNKNOWN,
            };
            let limit = limit.max(LIMIT_MIN).max(allowed);
            let has_had_members = wait.with_members >= LISTED_AFTER_EXIT.max(limit / 2);
            topic.is_expected_to_commit() && has_had_members && self.is_overdue(wait, limit)
        })
    }

    /// The partitions that have had no commit for `limit`, however rarely the group usually commits.
    pub fn overdue(&self, limit: Duration) -> Vec<WaitingPartition> {
        self.waiting(|_, _, wait| self.is_overdue(wait, limit))
    }

    /// The partitions in which members have not shown that they work on the target, although records wait. That may
    /// be a slow start, so it is no alarm, but the migration must not go on. The first commit may take as long as `allowed`.
    pub fn lacking_first_commit(&self, allowed: Duration) -> Vec<WaitingPartition> {
        self.waiting(|topic, partition, wait| {
            topic.is_expected_to_commit() && partition.lacks_first_commit(wait) && wait.length >= allowed
        })
    }

    /// A consumer with a backlog processes all that it has fetched of one partition before it turns to the next.
    fn is_overdue(&self, wait: &Wait, limit: Duration) -> bool {
        let now = self.latest.map_or(Duration::ZERO, |(at, _)| at);
        let is_catching_up = self.backlog_at.is_some_and(|at| now < at + limit);
        wait.search.is_some() && wait.length >= limit && (!is_catching_up || wait.length >= LIMIT_IF_UNKNOWN)
    }

    /// The selected waits of members that use the target.
    fn waiting(&self, select: impl Fn(&TopicState, &PartitionState, &Wait) -> bool) -> Vec<WaitingPartition> {
        let mut waiting = Vec::new();
        for (name, topic) in &self.topics {
            for (index, partition) in &topic.partitions {
                if let Some(wait) = &partition.wait
                    && wait.uses_target
                    && !partition.waits_as_on_source(topic.largest_commit)
                    && select(topic, partition, wait)
                {
                    waiting.push(WaitingPartition {
                        topic: name.clone(),
                        partition: *index,
                        offsets: partition.next_offset()..wait.end,
                        waited: wait.length,
                    });
                }
            }
        }
        waiting
    }
}

impl TopicState {
    fn is_expected_to_commit(&self) -> bool {
        self.has_committed || (self.has_offsets && !self.never_commits)
    }
}

impl PartitionState {
    fn new(first: PartitionProgress, step: &Step<'_>) -> PartitionState {
        let ProgressPoll { at, unchanged_since_move, uses_target, .. } = *step.poll;
        // After a restart of the service, the wait continues from the cutover.
        let wait = Wait { end: first.end, length: unchanged_since_move, uses_target, ..Wait::default() };
        PartitionState {
            latest: first,
            first_end: first.end,
            no_records_before: 0,
            unreached: None,
            progressed_at: at,
            waits: VecDeque::new(),
            left_on_source: None,
            wait: (step.has_members && !unchanged_since_move.is_zero()).then_some(wait),
        }
    }

    /// The sides may have different offsets. Only the wait of forwarded members outlasts their cutover.
    fn change_side(&mut self, now: PartitionProgress, side: Side) {
        self.latest = now;
        self.first_end = now.end;
        self.no_records_before = 0;
        self.unreached = None;
        match (&mut self.wait, side) {
            (Some(wait), Side::Target) => wait.end = now.end,
            (None, _) | (_, Side::Source) => self.wait = None,
        }
    }

    fn observe(&mut self, now: PartitionProgress, step: &Step<'_>) {
        let ProgressPoll { at, uses_target, .. } = *step.poll;
        let has_committed = std::mem::replace(&mut self.latest, now).committed != now.committed;
        if let Some(wait) = &mut self.wait {
            wait.length += step.elapsed;
        }
        if has_committed {
            self.waits.push_front(self.wait.unwrap_or_default().length);
            self.waits.truncate(WAITS_KEPT);
            self.no_records_before = 0;
        }
        // The members may have committed during the move, which no poll shows as a commit.
        if has_committed || (now.committed.is_some() && !now.has_lag) {
            self.left_on_source = None;
        }
        let may_have_records =
            if now.committed.is_some() { now.has_lag } else { now.end > self.first_end + 1 };
        let has_lag = step.is_consumed && may_have_records && now.end > self.no_records_before;
        if has_committed || !has_lag {
            self.wait = None;
            self.progressed_at = at;
        }
        let unreached = self.unreached.filter(|(end, _)| self.next_offset() + 1 < *end);
        self.unreached = has_lag.then(|| unreached.unwrap_or((now.end, at)));
        // A job that runs every hour leaves soon after its last commit.
        let has_ended = !step.has_members && step.has_committed && at < self.progressed_at + LIMIT_MIN;
        let is_redeployed = uses_target && self.wait.is_some_and(|wait| !wait.uses_target);
        if has_ended || is_redeployed {
            self.wait = None;
        }
        if has_lag && step.has_members {
            let wait = self.wait.get_or_insert(Wait { end: now.end, uses_target, ..Wait::default() });
            wait.with_members = wait.length;
            wait.restarts += u32::from(step.has_restarted);
            let Wait { end, length, .. } = *wait;
            if !uses_target && length > self.normal_wait_max() {
                self.left_on_source = Some(end - self.next_offset());
            }
        }
    }

    /// How long records wait if the members commit periodically. Without any commit, the wait may have begun long
    /// before the first poll.
    fn normal_wait_max(&self) -> Duration {
        if self.waits.is_empty() {
            return AUTO_COMMIT_INTERVAL;
        }
        FIRST_COMMIT_WITHIN.max(USUAL_WAITS * self.usual_wait().unwrap_or_default())
    }

    /// A lag that outgrows the topic's commits shows that the partition is stuck nevertheless.
    fn waits_as_on_source(&self, largest_commit: i64) -> bool {
        let lag = self.latest.end - self.next_offset();
        self.left_on_source.is_some_and(|left| lag <= USUAL_BATCHES.saturating_mul(left.max(largest_commit)))
    }

    fn next_offset(&self) -> i64 {
        self.latest.committed.unwrap_or(self.first_end)
    }

    fn is_searched(&self) -> bool {
        self.wait.is_some_and(|wait| wait.search.is_some())
    }

    fn has_backlog(&self, now: PartitionProgress, at: Duration) -> bool {
        self.unreached
            .is_some_and(|(end, seen)| now.committed < Some(end - 1) && at >= seen + BACKLOG_AGE_MIN)
    }

    fn lacks_first_commit(&self, wait: &Wait) -> bool {
        self.latest.is_unchanged_since_move && wait.length >= FIRST_COMMIT_WITHIN
    }

    /// The longest wait may have been an outage, and the first one may have begun before the first poll.
    fn usual_wait(&self) -> Option<Duration> {
        let mut waits = Vec::from_iter(self.waits.iter().copied());
        waits.sort_unstable();
        match waits[..] {
            [] | [_] => None,
            [_, longer] => Some(longer),
            [.., second_longest, _] => Some(second_longest),
        }
    }
}
