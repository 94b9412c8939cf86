//! OffsetFetch does not return the time of a commit, so the service polls each group's committed offsets, and
//! places a commit between two polls. It then counts every record that the commit has passed.
//!
//! An *interruption* is a time in which polls fail or are late. If the groups have stopped too, it was an outage,
//! and their records are late. If they have continued, their records are only unobserved.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use futures::future::join_all;
use towpath_env::Problem;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::own_delay::with_own_delay;
use towpath_linker_mirror::arrivals::span_of;
use towpath_plans::Side;
use towpath_plans::readiness::FreshnessStage;
use towpath_plans::readiness::freshness::Cursor;
use towpath_wire::client::admin::{CommittedOffset, Each, first_batch, offset_fetch_groups};
use towpath_wire::client::{TopicPartition, Urgency};

use super::clients::Clients;
use super::session::Session;
use super::stalled_groups::PolledPartition;
use super::state::State;
use super::{GroupProgress, measured_groups};
use crate::link::Link;
use crate::readiness::reading::Offsets;

/// While records wait, the pause between two polls is the smallest budget divided by this, within the limits below.
const POLLS_PER_BUDGET: u64 = 100;
const POLL_MS_MIN: u64 = 40;
const POLL_MS_MAX: u64 = 100;
/// The pause grows by a millisecond for this many committed offsets in a response.
const OFFSETS_PER_MS: u64 = 20;
/// Polls continue while no record waits, so that a poll is pending when a frozen broker resumes.
const CAUGHT_UP_POLL_MS: u64 = 500;
/// A poll that succeeds later than this after it was due ends an interruption.
pub(super) const INTERRUPTION_MS: i64 = 1_000;
/// If this process's timers are later than this during a poll, the process was suspended.
const SUSPENSION_MS: i64 = INTERRUPTION_MS * 3 / 4;
/// After an interruption, the mirror needs this time to report the records that it has missed.
const CATCH_UP_MS: i64 = 2_000;
const RETRY_AFTER: Duration = Duration::from_secs(1);
const RETRY_EVERY: Duration = Duration::from_millis(200);
/// Without the mirror, this many committed records are fetched after an interruption.
const COMMITS_READ_MAX: usize = 8;
/// The budget of a group with a probe does not apply to its commits, which may be as rare as a Flink job's
/// checkpoints.
const PROBED_COMMIT_MS_MAX: u64 = 900_000;

/// By group name.
type Fetched = Each<String, BTreeMap<TopicPartition, CommittedOffset>>;
type GroupsOnSide = BTreeMap<String, PolledGroup>;

/// One successful poll of one side.
struct SidePoll<'a> {
    side: Side,
    groups: GroupsOnSide,
    link: Option<&'a Link>,
    /// The coordinator has read the offsets at some time of this range.
    read_ms: Range<i64>,
    /// If the poll ends an interruption: when the poll was due.
    interrupted_ms: Option<i64>,
    /// If the poll ends an interruption without a mirror: the timestamp of the newest committed record.
    newest_commit_ms: Option<i64>,
}

/// A group that consumes on the polled side. After a partial cutover, it consumes only some partitions there.
struct PolledGroup {
    index: usize,
    /// By partition index.
    is_consumed: Vec<bool>,
}

impl PolledGroup {
    fn consumes(&self, partition: i32) -> bool {
        self.is_consumed.get(partition as usize) == Some(&true)
    }
}

#[derive(Default)]
struct CursorChanges {
    has_advanced: bool,
    /// Whether the group has committed a record that may have been written during the interruption.
    has_continued: bool,
    stalled_partition: Option<TopicPartition>,
}

impl Session {
    pub async fn keep_polling_commits(&self, side: Side) {
        let freshness = &self.freshness;
        let mut due_ms = self.now_ms();
        loop {
            let Ok(offset_count) = self.poll_commits(side, due_ms).await else {
                self.pause_after_failure().await;
                continue;
            };
            let mut min_ms = (freshness.budget_ms_min / POLLS_PER_BUDGET).clamp(POLL_MS_MIN, POLL_MS_MAX);
            min_ms += offset_count.unwrap_or(0) / OFFSETS_PER_MS;
            let is_caught_up = {
                let state = freshness.state.lock();
                offset_count.is_none() || (state.is_mirror_current && !state.is_waiting())
            };
            let pause_ms = self.pause_ms(if is_caught_up { min_ms.max(CAUGHT_UP_POLL_MS) } else { min_ms });
            due_ms = self.now_ms().saturating_add_unsigned(pause_ms);
            self.pause(min_ms, pause_ms).await;
        }
    }

    async fn fetch(&self, clients: &Clients, side: Side, names: &[String]) -> Result<Fetched, LinkerError> {
        let fetched = offset_fetch_groups(clients.of(&self.freshness, side).await?, names).await;
        fetched.map_err(LinkerError::cluster(side, "fetch committed offsets"))
    }

    /// Repeats a slow poll on other connections. A client backs off, and waits long for a frozen coordinator. The
    /// group could meanwhile commit the records of an outage before the service has seen them wait.
    async fn keep_retrying(&self, side: Side, groups: &[String]) -> Fetched {
        let env = self.freshness.family.env();
        env.sleep(RETRY_AFTER).await;
        while self.has_recent_records() {
            let attempt = tokio::time::timeout(RETRY_EVERY, self.fetch(&self.retrying, side, groups));
            let next_at = env.elapsed() + RETRY_EVERY;
            if let Ok(Ok(fetched)) = attempt.await
                && fetched.values().all(Result::is_ok)
            {
                return fetched;
            }
            env.sleep(next_at.saturating_sub(env.elapsed())).await;
        }
        std::future::pending().await
    }

    /// Fetches the last committed records where the groups have advanced most. `None` if a fetch fails.
    async fn newest_commit_ms(&self, side: Side, groups: &GroupsOnSide, fetched: &Fetched) -> Option<i64> {
        let mut advances = Vec::new();
        {
            let state = self.freshness.state.lock();
            for (name, committed) in fetched {
                let Some(group) = groups.get(name) else { continue };
                for (id, committed) in committed.iter().flatten() {
                    let cursor = state.partitions.get(id).and_then(|it| it.cursors.get(&group.index));
                    let advance = cursor.map_or(0, |cursor| committed.offset - cursor.committed());
                    if advance > 0 {
                        advances.push((advance, id, committed.offset));
                    }
                }
            }
        }
        advances.sort_unstable();
        let read = async {
            let client = self.retrying.of(&self.freshness, side).await.ok()?;
            let largest = advances.iter().rev().take(COMMITS_READ_MAX);
            let reads = Vec::from_iter(largest.map(|(_, id, offset)| async move {
                let (_, batch) = first_batch(client, id, offset - 1, *offset).await.ok()??;
                Some(if batch.is_control() {
                    batch.max_timestamp_ms()
                } else {
                    span_of(&batch, self.now_ms()).event_ms(offset - 1)
                })
            }));
            let timestamps_ms = join_all(reads).await;
            timestamps_ms.into_iter().try_fold(i64::MIN, |newest_ms, at_ms| Some(newest_ms.max(at_ms?)))
        };
        tokio::time::timeout(RETRY_AFTER, read).await.ok()?
    }

    /// Returns the groups that consume on `side`, and stops watching the other groups there.
    fn groups_on(&self, side: Side) -> GroupsOnSide {
        let family = &self.freshness.family;
        let highest = self.freshness.state.lock().highest_partition();
        let routes: Vec<Vec<bool>> = measured_groups(&family.plan)
            .map(|group| family.consumes_on(&group.name, side, 0..=highest))
            .collect();
        let mut groups = BTreeMap::new();
        let mut state = self.freshness.state.lock();
        for (index, is_consumed) in routes.into_iter().enumerate() {
            let group = &mut state.groups[index];
            if is_consumed.contains(&true) {
                groups.insert(group.plan.name.clone(), PolledGroup { index, is_consumed });
            } else {
                group.stop_watching(side, self.now_ms());
            }
        }
        groups
    }

    /// Returns the number of committed offsets; `None` if no group consumes on this side.
    pub async fn poll_commits(&self, side: Side, due_ms: i64) -> Result<Option<u64>, LinkerError> {
        let freshness = &self.freshness;
        let groups = self.groups_on(side);
        if groups.is_empty() {
            return Ok(None);
        }
        let names = Vec::from_iter(groups.keys().cloned());
        let sent_ms = self.now_ms();
        let urgency = self.urgency();
        let request = async {
            tokio::select! {
                fetched = Box::pin(urgency.scope(self.fetch(&self.polling, side, &names))) => fetched,
                fetched = Box::pin(self.keep_retrying(side, &names)) => Ok(fetched),
            }
        };
        let (fetched, own_delay) = with_own_delay(freshness.family.env(), request).await;
        let was_suspended = own_delay.as_millis() as i64 > SUSPENSION_MS;
        let now_ms = self.now_ms();
        let interrupted_ms = (now_ms.saturating_sub(due_ms) > INTERRUPTION_MS).then_some(due_ms);
        // A brief failure is usually a change of coordinators, and is not reported.
        if let (Err(error), Some(_)) = (&fetched, interrupted_ms) {
            for name in &names {
                self.report_poll_error(name, error);
            }
        }
        let fetched = fetched?;
        // The state must know the records before it sees the commits that have passed them.
        if freshness.take_arrivals() {
            self.mark_active();
        }
        let link = freshness.link();
        // A broker that responds late has been slow to read the offsets, unless the delay was this process's.
        // A batched poll also waits for the coordinators of other groups.
        let may_be_old = was_suspended || urgency == Urgency::Periodic;
        let read_ms = if may_be_old { sent_ms..now_ms } else { now_ms..now_ms };
        let has_mirror = link.as_ref().is_some_and(|link| !link.is_paused());
        let mut newest_commit_ms = None;
        if interrupted_ms.is_some() && !has_mirror && side == freshness.family.origin() {
            newest_commit_ms = Box::pin(self.newest_commit_ms(side, &groups, &fetched)).await;
        }
        let poll =
            SidePoll { side, groups, link: link.as_deref(), read_ms, interrupted_ms, newest_commit_ms };
        if was_suspended {
            freshness.state.lock().unobserved_until_ms = now_ms;
        }
        self.record_poll(&poll, fetched)
    }

    fn report_poll_error(&self, group: &str, error: &LinkerError) {
        let (message, fix) = error.message_and_fix();
        self.freshness.set_problem(Some(group), FreshnessStage::Commit, Some(Problem::new(message, fix)));
    }

    /// Returns the number of committed offsets. Fails only if the response has an error for every group.
    fn record_poll(&self, poll: &SidePoll<'_>, fetched: Fetched) -> Result<Option<u64>, LinkerError> {
        let mut offset_count: Option<u64> = None;
        let mut failure = None;
        for (name, committed) in fetched {
            let Some(group) = poll.groups.get(&name) else { continue };
            let mut committed: Offsets = match committed {
                Ok(committed) => {
                    committed.into_iter().map(|(id, committed)| (id, committed.offset)).collect()
                }
                Err(error) => {
                    let is_permanent = error.code().is_some_and(|code| !code.is_retriable());
                    let what = format!("fetch the committed offsets of group {name}");
                    let error = LinkerError::cluster(poll.side, what)(error);
                    if is_permanent || poll.interrupted_ms.is_some() {
                        self.report_poll_error(&name, &error);
                    }
                    failure = Some(error);
                    continue;
                }
            };
            *offset_count.get_or_insert(0) += committed.len() as u64;
            let mut state = self.freshness.state.lock();
            committed.retain(|id, offset| *offset >= 0 && state.partitions.contains_key(id));
            if state.record_commits(group, &committed, poll) && !state.is_mirror_current {
                self.mark_active();
            }
            if self.freshness.progress.receiver_count() > 0 {
                let _ = self.freshness.progress.send(state.progress(name, &committed, poll));
            }
        }
        match failure {
            Some(error) if offset_count.is_none() => Err(error),
            _ => Ok(offset_count),
        }
    }
}

impl State {
    /// Returns whether a committed offset has advanced.
    fn record_commits(&mut self, polled: &PolledGroup, committed: &Offsets, poll: &SidePoll<'_>) -> bool {
        let now_ms = poll.read_ms.end;
        let topics = BTreeSet::from_iter(committed.keys().map(|id| id.topic.clone()));
        let changes = self.advance_cursors(polled, &topics, committed, poll);
        if poll.interrupted_ms.is_some() {
            // A group without committed offsets cannot show that it has stopped.
            if changes.has_continued || topics.is_empty() {
                self.unobserved_until_ms = now_ms;
            } else {
                self.outage_until_ms = now_ms;
            }
        }
        self.last_poll_ms = now_ms;
        let group = &mut self.groups[polled.index];
        group.start_watching(poll.side, now_ms);
        if polled.consumes(0) {
            group.side = poll.side;
        }
        group.topics = Some(topics);
        self.update_samples(polled, poll);
        self.count_committed_records(polled.index, now_ms);
        self.update_commit_problem(polled, poll.side, changes.stalled_partition);
        changes.has_advanced
    }

    /// Moves the group's cursors to its committed offsets, translated to the origin.
    fn advance_cursors(
        &mut self,
        polled: &PolledGroup,
        topics: &BTreeSet<String>,
        committed: &Offsets,
        poll: &SidePoll<'_>,
    ) -> CursorChanges {
        let side = poll.side;
        let group = &mut self.groups[polled.index];
        let budget_ms = group.plan.freshness_budget_ms;
        let stall_ms_max = if group.has_probe() { budget_ms.max(PROBED_COMMIT_MS_MAX) } else { budget_ms };
        let mut changes = CursorChanges::default();
        let mut waits = Vec::new();
        for (id, partition) in &mut self.partitions {
            if !polled.consumes(id.partition) {
                continue;
            }
            if !topics.contains(&id.topic) {
                partition.cursors.remove(&polled.index);
                continue;
            }
            let offset = match (committed.get(id), poll.link) {
                (None, _) => None,
                (Some(offset), _) if side == self.origin => Some(*offset),
                (Some(offset), Some(link))
                    if let Ok(offset) = link.translator.position(side, id, *offset) =>
                {
                    Some(offset)
                }
                // Without a translated offset, the partition's records stay unobserved.
                (Some(_), _) => continue,
            };
            // A consumer that has never committed this partition must not hide its new records.
            let first = Cursor::new(offset.unwrap_or(partition.timeline.end()), side, poll.read_ms.start);
            let cursor = partition.cursors.entry(polled.index).or_insert(first);
            let is_new_commit = cursor.observe(offset.unwrap_or(0), side, poll.read_ms.clone());
            if is_new_commit {
                changes.has_advanced = true;
                let event_ms = poll.newest_commit_ms.or(partition.timeline.event_ms(cursor.committed() - 1));
                changes.has_continued |= poll.interrupted_ms.is_some_and(|since_ms| {
                    event_ms.is_none_or(|event_ms| event_ms > since_ms + INTERRUPTION_MS / 2)
                });
            }
            let stalled_ms = cursor.stalled_ms(&partition.timeline).unwrap_or(0);
            waits.push(PolledPartition { id, has_advanced: is_new_commit, stalled_ms });
            if stalled_ms > stall_ms_max {
                changes.stalled_partition = Some(id.clone());
            }
        }
        group.commit_waits.observe(&waits, poll.read_ms.end);
        changes
    }

    fn count_committed_records(&mut self, index: usize, now_ms: i64) {
        let group = &mut self.groups[index];
        for partition in self.partitions.values_mut() {
            let Some(cursor) = partition.cursors.get_mut(&index) else { continue };
            cursor.count(&partition.timeline, |trace, records| {
                if let Some(timing) = trace.timing(group.plan.freshness_budget_ms, now_ms) {
                    group.committed[trace.side as usize].add(&timing, records, now_ms);
                    group.recently_committed[trace.side as usize].add(&timing, records, now_ms);
                }
            });
        }
    }

    fn update_commit_problem(&mut self, polled: &PolledGroup, side: Side, stalled: Option<TopicPartition>) {
        let group = &self.groups[polled.index];
        let name = group.plan.name.clone();
        let has_no_offsets = group.topics.as_ref().is_some_and(BTreeSet::is_empty);
        let problem = if has_no_offsets && !group.has_probe() && self.last_record_ms.is_some() {
            Some(Problem::new(
                format!("group {name} has no committed offsets for the family's topics on the {side}"),
                "start its consumers, give the group a probe, or exempt it with `freshness_budget: 0`",
            ))
        } else {
            // The few records of a quiet partition do not reach the p99, however long they wait.
            stalled.map(|id| {
                Problem::new(
                    format!("group {name} is behind on {id}, and its committed offset there does not advance"),
                    "check the consumer of that partition; if the group no longer consumes the topic, delete its offsets",
                )
            })
        };
        // During a partial cutover, each side has its own key, so that its poll keeps the other side's problem.
        let stage = if polled.consumes(0) { FreshnessStage::Commit } else { FreshnessStage::Mirror };
        if !polled.is_consumed.contains(&false) {
            self.set_problem(Some(&name), FreshnessStage::Mirror, None);
        }
        self.set_problem(Some(&name), stage, problem);
    }

    fn update_samples(&self, polled: &PolledGroup, poll: &SidePoll<'_>) {
        for sample in &self.groups[polled.index].open_samples {
            let sample = &mut *sample.lock();
            let trace = &mut sample.trace;
            if !polled.consumes(sample.id.partition) {
                continue;
            }
            if trace.last().is_waiting() {
                trace.side = poll.side;
            }
            let cursor = self.partitions.get(&sample.id).and_then(|it| it.cursors.get(&polled.index));
            if let Some(cursor) = cursor
                && trace.committed.is_waiting()
                && trace.origin == self.origin
                && cursor.counted_to() <= sample.offset
            {
                let (committed, ..) = cursor.commit_of(sample.offset);
                trace.committed = committed;
            }
            // No stage ends before the record is readable, but an interruption delays the time when it is found.
            if !sample.has_seen_poll && trace.appended_ms > self.unobserved_until_ms + CATCH_UP_MS {
                trace.stored.not_before(trace.appended_ms);
                trace.served.not_before(trace.appended_ms);
            }
            sample.has_seen_poll = true;
        }
    }

    fn progress(&self, group: String, committed: &Offsets, poll: &SidePoll<'_>) -> GroupProgress {
        let mut progress = GroupProgress {
            group,
            side: poll.side,
            at_ms: poll.read_ms.end,
            committed: BTreeMap::new(),
            ends: BTreeMap::new(),
        };
        for (id, offset) in committed {
            let end = if poll.side == self.origin {
                self.partitions.get(id).map(|partition| partition.timeline.end())
            } else {
                let placed = poll.link.and_then(|link| link.mirror.partition(id));
                placed.map(|placed| placed.replicator.positions().of(poll.side).end)
            };
            let key = (id.topic.clone(), id.partition);
            progress.ends.extend(end.map(|end| (key.clone(), end.max(*offset))));
            progress.committed.insert(key, *offset);
        }
        progress
    }
}
