//! A group as `towpath status` shows it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use towpath_api::{GroupStatus, PositionSeen};
use towpath_linker_base::error::Side;
use towpath_linker_groups::members::Members;
use towpath_linker_groups::positions::{Committed, to_positions};
use towpath_linker_groups::route::{forwarded, held, positions_of};
use towpath_plans::alarms::{Alarm, AlarmKind, GroupActivity, InheritedAlarms, PartitionActivity};
use towpath_plans::model::format_duration;
use towpath_plans::transition::{FenceHold, GroupMove, GroupState, HoldKind, Route};
use towpath_wire::client::TopicPartition;
use towpath_wire::private::{GroupOffset, LinkGroupMember, LinkGroupState};

use super::id_expiry::IdExpiry;
use super::no_members::{MemberCounts, NoMembers};
use super::poll::{GroupPoll, Polled};
use crate::moves::group::LinkedGroup;
use crate::moves::group::progress::{Presence, consuming_side};
use crate::moves::source_side::RollbackWindow;

/// The rollback window changes slowly, and computing it may need a fetch from each partition.
const SLOW_POLL_INTERVAL: Duration = Duration::from_secs(30);
/// How long retention configs are cached, so that the groups of one round share a request.
const RETENTION_AGE_MAX: Duration = Duration::from_secs(10);

/// How long evicted consumers may take to restart and join on the target.
const JOIN_GRACE_MS: i64 = 60_000;
/// If only some evicted consumers have joined, the alarm ends this long after the move. The smaller group is
/// then considered intentional.
const PARTIAL_JOIN_ALARM_MS: i64 = 24 * 3_600_000;
/// The maximum number of client IDs in an alarm.
const NAMES_MAX: usize = 5;

/// What a group's owner publishes to the rest of the service.
#[derive(Default)]
pub struct Published {
    /// `None` before the first poll. It has no alarms, because those also change between two polls.
    pub status: Option<GroupStatus>,
    /// Whether the recovery has finished, so that commands can begin.
    pub is_recovered: bool,
    /// `None` until both clusters have described the group.
    pub members: Option<Arc<PolledMembers>>,
    /// False if the status has an old rollback window, or none, because it could not be computed.
    pub is_window_current: bool,
    /// When a poll of the quiet group was last skipped, in milliseconds since the epoch.
    pub skipped_ms: i64,
}

/// The members of a group, as of its last complete poll.
pub struct PolledMembers {
    pub source: Members,
    pub target: Vec<LinkGroupMember>,
    /// The members of `source` that connect through the target, with their own hosts.
    pub forwarded: Vec<LinkGroupMember>,
}

/// Derives the status of one group from its polls, and publishes it.
pub struct StatusPoller<'a> {
    group: &'a LinkedGroup,
    published: &'a watch::Sender<Published>,
    since_move: SinceMove,
    no_members: NoMembers,
    inherited: InheritedAlarms,
    /// When the latest poll was requested, on the monotonic clock; `None` if it has failed or found an alarm.
    healthy_at: Option<Duration>,
    /// As `healthy_at`, but ignores the alarm that the group has stopped until its move.
    movable_at: Option<Duration>,
}

/// What polls have seen since the last move began.
#[derive(Default)]
struct SinceMove {
    attempt: u64,
    /// When the rollback window was last computed, on the monotonic clock, and the result.
    window: Option<(Duration, RollbackWindow)>,
    /// The largest number of members that were on the target at the same time.
    target_members_most: usize,
    /// When the expiry was last requested, on the monotonic clock, and the result.
    id_expiry: Option<(Duration, IdExpiry)>,
}

impl<'a> StatusPoller<'a> {
    pub fn new(group: &'a LinkedGroup, published: &'a watch::Sender<Published>) -> StatusPoller<'a> {
        StatusPoller {
            group,
            published,
            since_move: SinceMove::default(),
            no_members: NoMembers::default(),
            inherited: group.link.ledger.with_open_alarms(|open| open.of_group(group.name())),
            healthy_at: None,
            movable_at: None,
        }
    }

    pub fn set_recovered(&self, is_recovered: bool) {
        self.published.send_modify(|published| published.is_recovered = is_recovered);
    }

    /// Skips the round that is due, if the group allows that. Returns whether it has.
    pub fn skip_round(&self) -> bool {
        let skips = self.group.rollout.skip_round(self.healthy_at, self.movable_at);
        if skips {
            self.published.send_modify(|published| published.skipped_ms = self.group.link.env.now_ms());
        }
        skips
    }

    pub async fn poll(&mut self) {
        self.publish(self.group.poll().await).await;
    }

    /// If a cluster has not responded, the last observations are kept.
    pub async fn publish(&mut self, poll: Option<GroupPoll>) {
        let record = self.group.record();
        let requested = poll.as_ref().map_or(self.group.link.env.elapsed(), |poll| poll.requested);
        let mut has_failed = false;
        let status = match poll {
            None => self.final_status(record).await,
            Some(poll) => match self.observed(poll).await {
                Ok(status) => status,
                Err(error) => {
                    has_failed = true;
                    let error = error.one_line();
                    tracing::info!(
                        group = self.group.name(),
                        error,
                        "cannot get all parts of the status of the group"
                    );
                    let last = self.published.borrow().status.clone();
                    let last = last.unwrap_or_else(|| GroupStatus::unobserved(record.clone()));
                    GroupStatus { record, ..last }
                }
            },
        };
        let alarms = self.group.alarms();
        self.healthy_at = (!has_failed && alarms.is_empty()).then_some(requested);
        let has_other_alarms = alarms.iter().any(|alarm| alarm.kind != AlarmKind::GroupStopped);
        self.movable_at = (!has_failed && !has_other_alarms).then_some(requested);
        self.group.link.mirror.metrics.groups.observe(&status, &alarms);
        self.published.send_modify(|published| published.status = Some(status));
    }

    /// The status of a completed or cancelled group. The source is not queried, and activity there raises no
    /// alarm.
    async fn final_status(&self, record: GroupMove) -> GroupStatus {
        let status = GroupStatus::unobserved(record);
        if status.record.state != GroupState::Completed {
            return status;
        }
        let Ok(state) = self.group.target.describe().await else { return status };
        GroupStatus {
            target_members: state.members.len() as u32,
            positions: self.seen_positions(&Committed::new(), &state, |_| true),
            observed_ms: self.group.link.env.now_ms(),
            ..status
        }
    }

    async fn observed(&mut self, poll: GroupPoll) -> Polled<GroupStatus> {
        let (seen, at_source, state) = (poll.source_members?, poll.source_offsets?, poll.target?);
        let record = self.group.record();
        if self.since_move.attempt != record.attempt {
            self.since_move = SinceMove { attempt: record.attempt, ..SinceMove::default() };
        }
        if let Some(side) = consuming_side(&record) {
            let (positions, members) = match side {
                Side::Source => (to_positions(&at_source), seen.live.len()),
                Side::Target => (positions_of(&state), state.members.len()),
            };
            let members = if members > 0 {
                Presence::Active
            } else if held(&state) > 0 || !seen.live.is_empty() {
                Presence::Held
            } else {
                Presence::Absent
            };
            self.group.progress.observe(poll.requested, side, &positions, members);
        }
        let on_target = record.route() == Route::Target;
        let on_target = |partition| on_target && record.is_of_target(partition);
        let positions = self.seen_positions(&at_source, &state, on_target);
        let window = self.cached_rollback_window(&positions).await;
        let held_members = held(&state);
        let live = state.members.iter().filter(|member| !member.held).count() as u32;
        let members = MemberCounts { source: seen.live.len(), target: state.members.len() };
        // Members that wait on the inactive side have an alarm of their own, with another fix.
        let are_waiting = members.source + members.target > 0 && self.group.rollout.stopped_alarm().is_some();
        // An autoscaler stops all consumers of a group without lag. A transaction marker may follow the last
        // record.
        let is_caught_up =
            !positions.is_empty() && positions.iter().all(|at| at.lag_messages.is_some_and(|lag| lag <= 1));
        let no_members = match self.no_members_alarm(&record, &state, members) {
            Some(alarm) if !are_waiting && !is_caught_up => vec![alarm],
            _ => self.group.rollout.vanished_alarms(&record),
        };
        let mut alarms = Vec::from_iter(self.evicted_consumers_alarm(&record, &state));
        let lacks_evicted = !alarms.is_empty();
        alarms.extend(no_members.into_iter().filter(|alarm| !lacks_evicted || alarm.is_of_abandoned_topic()));
        let waiting = if record.state == GroupState::OnTarget { members.source } else { members.target };
        let expiry = if waiting > 0 && record.state.is_at_rest() {
            self.id_expiry_now(&record).await
        } else {
            IdExpiry::default()
        };
        alarms.extend(expiry.alarm);
        alarms.extend(self.group.job_alarm(&state));
        alarms.extend(self.group.rollout.foreign_member_alarm(&record));
        alarms.extend(state.outdated_member.as_deref().map(outdated_client_alarm));
        alarms.extend(self.group.redeploy_alarms(&seen, &state, &positions));
        alarms.extend(self.inherited_alarms(&record, members, &positions, &alarms));
        self.group.findings.set_polled(alarms);
        let redeploy = self.group.redeploy(&seen, &state);
        let polled = Arc::new(PolledMembers {
            source: seen,
            forwarded: forwarded(&state).to_vec(),
            target: state.members,
        });
        let now = self.group.link.env.elapsed();
        let is_window_current =
            self.since_move.window.as_ref().is_some_and(|(at, _)| now < *at + 2 * SLOW_POLL_INTERVAL);
        self.published.send_modify(|published| {
            (published.members, published.is_window_current) = (Some(polled), is_window_current)
        });
        Ok(GroupStatus {
            record,
            source_members: members.source as u32,
            target_members: live,
            held_members,
            redeploy,
            positions,
            way_back_until_ms: window.until_ms,
            way_back_limited_by: window.limited_by,
            alarms: Vec::new(),
            alarm_details: Vec::new(),
            recovery_sheet: None,
            hold_timeout_ms: None,
            transactional_ids_expire_ms: expiry.at_ms,
            armed: None,
            observed_ms: self.group.link.env.now_ms(),
        })
    }

    fn seen_positions(
        &self,
        at_source: &Committed,
        state: &LinkGroupState,
        on_target: impl Fn(i32) -> bool,
    ) -> Vec<PositionSeen> {
        let mut both: BTreeMap<TopicPartition, (Option<i64>, Option<i64>)> = BTreeMap::new();
        for (id, at) in at_source {
            both.entry(id.clone()).or_default().0 = Some(at.offset);
        }
        for at in positions_of(state) {
            both.entry(TopicPartition::new(at.topic, at.partition)).or_default().1 = Some(at.offset);
        }
        let seen = both.into_iter().map(|(id, (source, target))| {
            let ends = self.group.topics.placed(&id).map(|placed| placed.replicator.positions());
            let lag_messages = ends.and_then(|ends| {
                if on_target(id.partition) {
                    target.map(|target| (ends.target_log_end - target).max(0))
                } else {
                    source.map(|source| (ends.source_high_watermark - source).max(0))
                }
            });
            PositionSeen { topic: id.topic, partition: id.partition, source, target, lag_messages }
        });
        seen.collect()
    }

    async fn id_expiry_now(&mut self, record: &GroupMove) -> IdExpiry {
        let now = self.group.link.env.elapsed();
        if let Some((at, expiry)) = &self.since_move.id_expiry
            && now < *at + SLOW_POLL_INTERVAL
        {
            return expiry.clone();
        }
        let observed = Box::pin(IdExpiry::observe(&self.group.link, &self.group.group, record)).await;
        let previous = self.since_move.id_expiry.take().map(|(_, expiry)| expiry);
        let expiry = observed.or(previous).unwrap_or_default();
        self.since_move.id_expiry = Some((now, expiry.clone()));
        expiry
    }

    async fn cached_rollback_window(&mut self, positions: &[PositionSeen]) -> RollbackWindow {
        let now = self.group.link.env.elapsed();
        let last = self.since_move.window.clone();
        if let Some((at, window)) = &last
            && now < *at + SLOW_POLL_INTERVAL
        {
            return window.clone();
        }
        let unread: BTreeMap<TopicPartition, i64> = positions
            .iter()
            .filter_map(|at| {
                let id = TopicPartition::new(at.topic.clone(), at.partition);
                self.group.topics.placed(&id)?;
                let target =
                    at.target.and_then(|offset| self.group.topics.translate(Side::Target, &id, offset).ok());
                Some((id, target.or(at.source)?))
            })
            .collect();
        match self.group.source.rollback_window(&unread, RETENTION_AGE_MAX).await {
            Ok(window) => {
                self.since_move.window = Some((now, window.clone()));
                window
            }
            Err(error) => {
                tracing::info!(
                    group = self.group.name(),
                    error = error.one_line(),
                    "cannot determine the rollback window"
                );
                last.map(|(_, window)| window).unwrap_or_default()
            }
        }
    }

    /// The alarms of an earlier service that still apply. `polled` are the other alarms of this poll.
    fn inherited_alarms(
        &mut self,
        record: &GroupMove,
        members: MemberCounts,
        positions: &[PositionSeen],
        polled: &[Alarm],
    ) -> Vec<Alarm> {
        if self.inherited.is_empty() {
            return Vec::new();
        }
        let side = consuming_side(record);
        let subscribed = self.group.rollout.subscribed_topics();
        let partitions = positions.iter().map(|at| {
            let is_on_target = side == Some(Side::Target) && record.is_of_target(at.partition);
            PartitionActivity {
                topic: &at.topic,
                partition: at.partition,
                committed: if is_on_target { at.target } else { at.source },
                // A transaction marker may follow the last record.
                has_lag: at.lag_messages.map(|lag| lag > 1),
                has_subscriber: subscribed.contains(&at.topic),
            }
        });
        let activity = GroupActivity {
            side,
            has_members: members.source + members.target > 0,
            is_fenced: record.fence.as_ref().is_some_and(|hold| !hold.admits_members()),
            awaits_cutover: self.group.rollout.awaits_cutover(record),
            partitions: partitions.collect(),
        };
        let mut raised = polled.to_vec();
        raised.extend(self.group.rollout.stopped_alarm().or_else(|| self.group.rollout.stalled_alarm()));
        self.inherited.observe(&activity, &raised)
    }

    /// Whether the evidence or the clusters show that the group had members at its cutover or since. A consumer that
    /// uses `assign()` commits too, but its group has a watch in place of the holder.
    fn has_had_members(&self, record: &GroupMove, state: &LinkGroupState) -> bool {
        let is_held =
            matches!(record.fence.as_ref().map(FenceHold::kind), Some(HoldKind::Holder | HoldKind::Seats));
        record.state == GroupState::OnTarget
            && (self.group.link.ledger.has_stopped_members(self.group.name())
                || (is_held && has_committed_on_target(record, state)))
    }

    fn no_members_alarm(
        &mut self,
        record: &GroupMove,
        state: &LinkGroupState,
        members: MemberCounts,
    ) -> Option<Alarm> {
        let (link, limit_ms) = (&self.group.link, self.group.group.freshness_max_ms);
        if self.no_members.is_new() && self.has_had_members(record, state) {
            self.no_members = NoMembers::after_move_with_members(record);
        }
        self.no_members.observe(record, members, link.env.now_ms()).filter(|for_ms| *for_ms >= limit_ms)?;
        let may_be_job = self.no_members.may_be_job(link.ledger.has_stopped_members(self.group.name()));
        if may_be_job && self.group.group.freshness_budget_ms == 0 {
            return None;
        }
        let (cluster, verb) = match record.state {
            GroupState::OnTarget => (&link.target, "cutover"),
            _ => (&link.source, "rollback"),
        };
        let cause = format!(
            "the group had members before or after its {verb}, but has had none on {} for more than {}",
            cluster.name,
            format_duration(limit_ms)
        );
        let mut fix = format!(
            "check the logs of its consumers, and start them with bootstrap.servers={}",
            cluster.config.bootstrap.join(",")
        );
        if may_be_job {
            let name = self.group.name();
            fix += &format!(
                "; if it runs only at times, set groups[{name}].freshness_budget to 0, and link the plan again"
            );
        }
        Some(Alarm::new(AlarmKind::GroupWithoutMembers, cause, fix))
    }

    /// The alarm about consumers that a cutover evicted from the source, and that have not joined on the
    /// target. The source does not report which clients the fence rejects, so only their absence on the
    /// target reveals them.
    fn evicted_consumers_alarm(&mut self, record: &GroupMove, state: &LinkGroupState) -> Option<Alarm> {
        if record.state != GroupState::OnTarget {
            return None;
        }
        let joined = {
            let most = &mut self.since_move.target_members_most;
            *most = state.members.len().max(*most);
            *most
        };
        let evicted = self.group.link.ledger.evicted(self.group.name());
        let for_ms = self.group.link.env.now_ms() - record.since_ms;
        // After a restart of the service, only their commits show that members had joined earlier.
        if !is_alarm_due(evicted.len(), joined, for_ms)
            || (joined == 0 && has_committed_on_target(record, state))
        {
            return None;
        }
        let (source, target) = (&self.group.link.source.name, &self.group.link.target);
        let cause = format!(
            "{joined} of the {} consumers that the cutover evicted from {source} have joined on {}, and {source} \
             rejects the others: {}",
            evicted.len(),
            target.name,
            named(&evicted)
        );
        let fix = format!("start them with bootstrap.servers={}", target.config.bootstrap.join(","));
        Some(Alarm::new(AlarmKind::GroupWithoutMembers, cause, fix))
    }
}

/// The broker reports `member` as `"CLIENT_ID" on HOST`.
fn outdated_client_alarm(member: &str) -> Alarm {
    let cause = format!(
        "consumer {member} could not fetch from the target in the last ten minutes, because it uses the protocol before \
         Kafka 0.11"
    );
    let fix = "upgrade the client; until then, run it on the source, and roll the group back if it has moved";
    Alarm::new(AlarmKind::OutdatedClient, cause, fix)
        .with_hosts(member.rsplit_once(" on ").map(|(_, host)| host))
}

/// Whether the group has committed at the target since the move.
fn has_committed_on_target(record: &GroupMove, state: &LinkGroupState) -> bool {
    record.finals.iter().any(|at| {
        let is_past = |now: &GroupOffset| {
            (&now.topic, now.partition) == (&at.topic, at.partition) && now.offset > at.target_offset
        };
        state.offsets.iter().any(is_past)
    })
}

/// Whether to raise an alarm if `joined` of the `evicted` consumers are on the target `for_ms` after the
/// move.
fn is_alarm_due(evicted: usize, joined: usize, for_ms: i64) -> bool {
    joined < evicted && for_ms >= JOIN_GRACE_MS && (joined == 0 || for_ms < PARTIAL_JOIN_ALARM_MS)
}

/// Lists distinct client IDs, because several consumers may share one.
fn named(evicted: &[String]) -> String {
    let names: BTreeSet<&str> = evicted.iter().map(String::as_str).collect();
    let first: Vec<&str> = names.iter().take(NAMES_MAX).copied().collect();
    let more = if names.len() > NAMES_MAX { ", …" } else { "" };
    format!("{}{more}", first.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consumers_that_have_not_come_are_told_after_a_minute_and_some_of_them_for_a_day() {
        let minute = JOIN_GRACE_MS;
        assert!(
            !is_alarm_due(3, 0, minute - 1)
                && is_alarm_due(3, 0, minute)
                && is_alarm_due(3, 0, 400 * 24 * 60 * minute)
        );
        assert!(is_alarm_due(3, 2, minute) && !is_alarm_due(3, 2, PARTIAL_JOIN_ALARM_MS));
        assert!(!is_alarm_due(3, 3, minute) && !is_alarm_due(0, 0, minute));
    }

    #[test]
    fn the_host_of_an_outdated_client_gets_a_pseudonym() {
        let alarm = outdated_client_alarm("\"runs on java\" on 10.0.0.7").without_hosts(|_| "host-1".into());
        assert!(alarm.cause.starts_with("consumer \"runs on java\" on host-1 could not"), "{alarm}");
    }

    #[test]
    fn consumers_are_named_once_each() {
        let evicted = ["b", "a", "b", "c", "d", "e", "f"].map(str::to_owned);
        assert_eq!((named(&evicted[..3]), named(&evicted)), ("a, b".into(), "a, b, c, d, e, …".into()));
    }
}
