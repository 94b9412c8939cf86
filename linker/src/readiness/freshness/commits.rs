//! Polls the groups' committed offsets, and counts every record that a commit has passed.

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
use super::silence::PolledPartition;
use super::state::State;
use super::{GroupProgress, measured_groups};
use crate::link::Link;
use crate::readiness::reading::Offsets;

/// While records wait, the pause between two polls is a hundredth of the smallest budget, within these limits.
const POLL_MS_MIN: u64 = 40;
const POLL_MS_MAX: u64 = 100;
/// The pause grows by a millisecond for this many committed offsets in a response.
const OFFSETS_PER_MS: u64 = 20;
/// Polls continue while no record waits, so that one is pending when a frozen broker continues.
const CALM_POLL_MS: u64 = 500;
/// A poll that succeeds later than this after it was due ends an interruption.
pub(super) const INTERRUPTION_MS: i64 = 1_000;
/// After an interruption, the mirror needs this time to report the records that it has missed.
const CATCH_UP_MS: i64 = 2_000;
const RETRY_AFTER: Duration = Duration::from_secs(1);
const RETRY_EVERY: Duration = Duration::from_millis(200);
/// Without the mirror, this many committed records are read after an interruption.
const COMMITS_READ_MAX: usize = 8;
/// The budget of a group with a probe does not apply to its commits, which may be as rare as a Flink job's
/// checkpoints.
const PROBED_COMMIT_MS_MAX: u64 = 900_000;

/// By group.
type Fetched = Each<String, BTreeMap<TopicPartition, CommittedOffset>>;

/// One successful poll of one side.
struct Poll<'a> {
    side: Side,
    link: Option<&'a Link>,
    /// The coordinator has read the offsets at some time of this range.
    read_ms: Range<i64>,
    /// If the poll ends an interruption: when the poll was due.
    interrupted_ms: Option<i64>,
    /// If it does, and no mirror has reported the records: the time of the newest committed one.
    newest_commit_ms: Option<i64>,
}

impl Session {
    pub async fn keep_polling(&self, side: Side) {
        let freshness = &self.freshness;
        let mut due_ms = self.now_ms();
        loop {
            let Ok(offsets) = self.poll_commits(side, due_ms).await else {
                self.rest_after_failure().await;
                continue;
            };
            let mut min_ms = (freshness.budget_ms_min / 100).clamp(POLL_MS_MIN, POLL_MS_MAX);
            min_ms += offsets.unwrap_or(0) / OFFSETS_PER_MS;
            let is_calm = {
                let state = freshness.state.lock();
                offsets.is_none() || (state.is_mirror_current && !state.is_waiting())
            };
            let pause_ms = self.pause_ms(if is_calm { min_ms.max(CALM_POLL_MS) } else { min_ms });
            due_ms = self.now_ms().saturating_add_unsigned(pause_ms);
            self.rest(min_ms, pause_ms).await;
        }
    }

    async fn fetch(&self, clients: &Clients, side: Side, groups: &[String]) -> Result<Fetched, LinkerError> {
        let fetched = offset_fetch_groups(clients.of(&self.freshness, side).await?, groups).await;
        fetched.map_err(LinkerError::cluster(side, "fetch committed offsets"))
    }

    /// A client backs off between its attempts, and waits long for a frozen coordinator. The group may then
    /// commit the records of an outage before the service has seen them wait.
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

    /// Reads the last committed records where the groups have advanced most. `None` if that fails.
    async fn newest_commit_ms(
        &self,
        side: Side,
        indexes: &BTreeMap<String, usize>,
        fetched: &Fetched,
    ) -> Option<i64> {
        let mut advances = Vec::new();
        {
            let state = self.freshness.state.lock();
            for (name, committed) in fetched {
                for (id, committed) in committed.iter().flatten() {
                    let cursor = state.partitions.get(id).and_then(|it| it.cursors.get(indexes.get(name)?));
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
            join_all(reads)
                .await
                .into_iter()
                .try_fold(i64::MIN, |newest_ms, at_ms| Some(newest_ms.max(at_ms?)))
        };
        tokio::time::timeout(RETRY_AFTER, read).await.ok()?
    }

    /// Returns the number of committed offsets; `None` if no group consumes on this side.
    pub async fn poll_commits(&self, side: Side, due_ms: i64) -> Result<Option<u64>, LinkerError> {
        let (freshness, family) = (&self.freshness, &self.freshness.family);
        let highest = freshness.state.lock().partitions.keys().map(|id| id.partition).max().unwrap_or(0);
        // By group and partition index: whether the group consumes the partition on this side.
        let routes: Vec<Vec<bool>> = measured_groups(&family.plan)
            .map(|group| family.consumes_on(&group.name, side, 0..=highest))
            .collect();
        let mut polled = BTreeMap::new();
        for (index, group) in freshness.state.lock().groups.iter_mut().enumerate() {
            if routes[index].contains(&true) {
                polled.insert(group.plan.name.clone(), index);
            } else {
                group.watch(side, false, self.now_ms());
            }
        }
        if polled.is_empty() {
            return Ok(None);
        }
        let names = Vec::from_iter(polled.keys().cloned());
        let sent_ms = self.now_ms();
        let urgency = self.urgency();
        let request = async {
            tokio::select! {
                fetched = Box::pin(urgency.scope(self.fetch(&self.polling, side, &names))) => fetched,
                fetched = Box::pin(self.keep_retrying(side, &names)) => Ok(fetched),
            }
        };
        let (fetched, own_delay) = with_own_delay(family.env(), request).await;
        let was_suspended = own_delay.as_millis() as i64 > INTERRUPTION_MS * 3 / 4;
        let now_ms = self.now_ms();
        let interrupted_ms = (now_ms.saturating_sub(due_ms) > INTERRUPTION_MS).then_some(due_ms);
        let report = |name: &str, error: &LinkerError| {
            let (message, fix) = error.message_and_fix();
            freshness.set_problem(Some(name), FreshnessStage::Commit, Some(Problem::new(message, fix)));
        };
        // A brief failure is usually a change of coordinators.
        if let (Err(error), Some(_)) = (&fetched, interrupted_ms) {
            for name in &names {
                report(name, error);
            }
        }
        let fetched = fetched?;
        // The commits must find the records that they have passed.
        if freshness.collect() {
            self.mark_active();
        }
        let link = freshness.link();
        // A broker that responds late has been slow to read the offsets, unless the delay was this process's.
        // A batch also waits for the coordinators of other groups.
        let may_be_old = was_suspended || urgency == Urgency::Periodic;
        let read_ms = if may_be_old { sent_ms..now_ms } else { now_ms..now_ms };
        let has_mirror = link.as_ref().is_some_and(|link| !link.is_paused());
        let mut newest_commit_ms = None;
        if interrupted_ms.is_some() && !has_mirror && side == family.origin() {
            newest_commit_ms = Box::pin(self.newest_commit_ms(side, &polled, &fetched)).await;
        }
        let poll = Poll { side, link: link.as_deref(), read_ms, interrupted_ms, newest_commit_ms };
        if was_suspended {
            freshness.state.lock().blind_until_ms = now_ms;
        }
        let (mut offsets, mut failure) = (None, None);
        for (name, committed) in fetched {
            let Some(&index) = polled.get(&name) else { continue };
            let mut committed: Offsets = match committed {
                Ok(committed) => {
                    committed.into_iter().map(|(id, committed)| (id, committed.offset)).collect()
                }
                Err(error) => {
                    let is_denied = error.code().is_some_and(|code| !code.is_retriable());
                    let what = format!("fetch the committed offsets of group {name}");
                    let error = LinkerError::cluster(side, what)(error);
                    if is_denied || interrupted_ms.is_some() {
                        report(&name, &error);
                    }
                    failure = Some(error);
                    continue;
                }
            };
            *offsets.get_or_insert(0) += committed.len() as u64;
            let mut state = freshness.state.lock();
            committed.retain(|id, offset| *offset >= 0 && state.partitions.contains_key(id));
            if state.take_commits(index, &routes[index], &committed, &poll) && !state.is_mirror_current {
                self.mark_active();
            }
            if freshness.progress.receiver_count() > 0 {
                let _ = freshness.progress.send(state.progress(name, &committed, &poll));
            }
        }
        match (offsets, failure) {
            (None, Some(error)) => Err(error),
            (offsets, _) => Ok(offsets),
        }
    }
}

impl State {
    /// Returns whether a committed offset has advanced.
    fn take_commits(&mut self, index: usize, route: &[bool], committed: &Offsets, poll: &Poll<'_>) -> bool {
        let (side, origin, now_ms) = (poll.side, self.origin, poll.read_ms.end);
        let group = &mut self.groups[index];
        let budget_ms = group.plan.freshness_budget_ms;
        let stall_ms_max = if group.has_probe() { budget_ms.max(PROBED_COMMIT_MS_MAX) } else { budget_ms };
        let topics = BTreeSet::from_iter(committed.keys().map(|id| id.topic.clone()));
        group.watch(side, true, now_ms);
        if route.first() == Some(&true) {
            group.side = side;
        }
        let (mut has_advanced, mut has_gone_on, mut stalled) = (false, topics.is_empty(), None);
        let mut polled = Vec::new();
        for (id, partition) in &mut self.partitions {
            if route.get(id.partition as usize) != Some(&true) {
                continue;
            }
            if !topics.contains(&id.topic) {
                partition.cursors.remove(&index);
                continue;
            }
            let offset = match (committed.get(id), poll.link) {
                (None, _) => None,
                (Some(offset), _) if side == origin => Some(*offset),
                (Some(offset), Some(link))
                    if let Ok(offset) = link.translator.position(side, id, *offset) =>
                {
                    Some(offset)
                }
                // The partition's records stay unobserved.
                (Some(_), _) => continue,
            };
            // A consumer that has never committed this partition must not hide its new records.
            let first = Cursor::new(offset.unwrap_or(partition.timeline.end()), side, poll.read_ms.start);
            let cursor = partition.cursors.entry(index).or_insert(first);
            let is_new_commit = cursor.observe(offset.unwrap_or(0), side, poll.read_ms.clone());
            if is_new_commit {
                has_advanced = true;
                let event_ms = poll.newest_commit_ms.or(partition.timeline.event_ms(cursor.committed() - 1));
                has_gone_on |= poll.interrupted_ms.is_some_and(|since_ms| {
                    event_ms.is_none_or(|event_ms| event_ms > since_ms + INTERRUPTION_MS / 2)
                });
            }
            let stalled_ms = cursor.stalled_ms(&partition.timeline).unwrap_or(0);
            polled.push(PolledPartition { id, has_advanced: is_new_commit, stalled_ms });
            if stalled_ms > stall_ms_max {
                stalled = Some(id.clone());
            }
        }
        group.silence.observe(&polled, now_ms);
        // An outage that has stopped the group too has delayed the records. Otherwise it has only hidden them.
        if poll.interrupted_ms.is_some() && has_gone_on {
            self.blind_until_ms = now_ms;
        } else if poll.interrupted_ms.is_some() {
            self.stalled_until_ms = now_ms;
        }
        self.polled_ms = now_ms;
        let is_blind = topics.is_empty() && !group.has_probe() && self.arrived_ms.is_some();
        group.topics = Some(topics);
        let name = group.plan.name.clone();
        self.update_samples(index, route, poll);
        let group = &mut self.groups[index];
        for partition in self.partitions.values_mut() {
            let Some(cursor) = partition.cursors.get_mut(&index) else { continue };
            cursor.count(&partition.timeline, |trace, records| {
                if let Some(timing) = trace.timing(budget_ms, now_ms) {
                    group.committed[trace.side as usize].add(&timing, records, now_ms);
                    group.recently_committed[trace.side as usize].add(&timing, records, now_ms);
                }
            });
        }
        let problem = if is_blind {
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
        // During a partial cutover, the poll of the other side must not end this side's problem.
        let stage =
            if route.first() == Some(&true) { FreshnessStage::Commit } else { FreshnessStage::Mirror };
        if !route.contains(&false) {
            self.set_problem(Some(&name), FreshnessStage::Mirror, None);
        }
        self.set_problem(Some(&name), stage, problem);
        has_advanced
    }

    fn update_samples(&self, index: usize, route: &[bool], poll: &Poll<'_>) {
        for sample in &self.groups[index].followed {
            let sample = &mut *sample.lock();
            let trace = &mut sample.trace;
            if route.get(sample.id.partition as usize) != Some(&true) {
                continue;
            }
            if trace.last().is_waiting() {
                trace.side = poll.side;
            }
            let cursor = self.partitions.get(&sample.id).and_then(|partition| partition.cursors.get(&index));
            if let Some(cursor) = cursor
                && trace.committed.is_waiting()
                && trace.origin == self.origin
                && cursor.counted_to() <= sample.offset
            {
                let (committed, ..) = cursor.commit_of(sample.offset);
                trace.committed = committed;
            }
            // No stage ends before the record is readable, but a blind service finds the record later than that.
            if !sample.is_confirmed && trace.appended_ms > self.blind_until_ms + CATCH_UP_MS {
                trace.stored.not_before(trace.appended_ms);
                trace.served.not_before(trace.appended_ms);
            }
            sample.is_confirmed = true;
        }
    }

    fn progress(&self, group: String, committed: &Offsets, poll: &Poll<'_>) -> GroupProgress {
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
