//! How the holder becomes the leader of a group whose members are consuming.
//!
//! Kafka elects a new leader only when the old one is gone. Members of an eager assignor own nothing while
//! they join, and are all removed in that moment (`eager`). Cooperative members are first made to revoke
//! everything (`vacate`), as are eager members on a cluster without static membership. If that is not
//! possible, as few members as possible are removed while they consume (`cooperative`).

use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::JoinGroupResponse;
use tokio::sync::watch;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::model::format_rounded;
use towpath_plans::transition::FenceHold;
use towpath_wire::client::admin::GroupMember;
use towpath_wire::consumer::{custom_user_data, is_cooperative};

use super::eager::{has_revoked, is_eager};
use super::vacate::Method;
use super::{HELD_REJOIN_TIMEOUT, Holder, HolderState, STABLE, SYNCED_WITHIN, by_id, opaque_assignor};
use crate::fence::JOIN_RETRY_BACKOFF;
use crate::members::Members;

/// How many rebalances may end with partitions for the members, before the stop fails. A Java leader on its
/// coordinator's machine has been faster than the trigger twelve times in a row.
const ROUNDS_MAX: usize = 20;
/// This many rebalances are allowed even if they take longer than `pause_max` together. With default
/// settings, two heartbeat intervals exceed `pause_max`, and a cooperative or custom assignor needs several
/// rebalances, in which the members continue to consume.
pub(super) const ROUNDS_MIN: usize = 5;
/// This many races that the members' leader wins do not count towards `ROUNDS_MIN`. They are a matter of
/// chance: a Java leader on its coordinator's busy machine wins 40 % of them, so one stop in a hundred loses
/// five in a row.
pub(super) const FREE_RACES: usize = 7;

/// How members are stopped.
#[derive(Clone, Copy, Debug)]
pub struct Stop {
    /// Whether the members revoke their partitions and commit before they are removed.
    pub in_order: bool,
    /// How long the members may take to process their last poll. They are then removed, and their uncommitted
    /// records are redelivered.
    pub stop_timeout: Duration,
    /// The stop is not repeated after this time, once it has caused `ROUNDS_MIN` rebalances besides the
    /// `FREE_RACES`.
    pub pause_max: Duration,
}

/// Members that were removed while they may have owned partitions. Their uncommitted records are redelivered.
#[derive(Clone, Debug, Default)]
pub struct Removed {
    /// Members that were removed immediately or after the timeout. They may continue to process until they
    /// notice.
    pub late: Vec<GroupMember>,
    /// Whether some of `late` may not have been removed, because the coordinator did not respond in time.
    pub is_unconfirmed: bool,
    /// Members that were removed so that the holder becomes the leader, and have since rejoined.
    pub displaced: Vec<GroupMember>,
    /// Why the displaced members could not be made to revoke their partitions first.
    pub obstacle: Option<String>,
    /// Members that may be kafka-python, and have missed a generation that a new member led. That client
    /// keeps its fetch position in a partition that it is assigned twice in a row.
    pub bypassed: Vec<GroupMember>,
    /// The longest wait for a Kafka Streams leader whose SyncGroup request collided with the holder's.
    pub leader_stall: Option<Duration>,
}

/// When the members were consuming between the rebalances of a stop, on the monotonic clock. The default
/// means never.
#[derive(Clone, Copy, Debug, Default)]
pub struct ResumeTimes {
    /// When their last pause ended.
    pub from: Duration,
    /// The latest time at which their next pause had not begun.
    pub until: Duration,
    /// When the latest removal of late members began. A change of this field notifies no receiver.
    pub removed_at: Option<Duration>,
}

impl ResumeTimes {
    /// Must precede the request that removes late members.
    pub(crate) fn record_removal(times: &watch::Sender<ResumeTimes>, now: Duration) {
        times.send_if_modified(|times| {
            times.removed_at = Some(now);
            false
        });
    }
}

/// The state of a stop in progress.
pub(super) struct StopState<'a> {
    /// The assignors that the holder offers.
    pub assignors: Vec<String>,
    /// Counted from 0.
    pub round: usize,
    /// Rounds in which the leader of eager members was faster than the trigger, and attempts of `vacate`,
    /// which need one more round.
    pub extra_rounds: usize,
    /// Whether eager members are stopped with placeholders, because their leader keeps winning the race.
    pub avoids_race: bool,
    /// The group before this round.
    pub description: Members,
    /// The members' assignor, if the next round is one for eager members.
    pub eager: Option<String>,
    /// See [`Holder::trigger_topics`].
    pub trigger_topics: Vec<String>,
    /// The next attempt to make the members' leader revoke all partitions; `None`: none is left.
    pub method: Option<Method>,
    /// The holder's member ID, which is empty until the holder has joined.
    pub member_id: String,
    pub removed: &'a mut Removed,
    /// Whether cooperative members may have lost partitions in the round before this one.
    pub has_paused_partitions: bool,
    /// As [`Stop::stop_timeout`], in each rebalance.
    pub stop_timeout: Duration,
}

impl Holder {
    /// Revokes the partitions of all members. They stay in the group, without partitions or with the share
    /// that [`Holder::assign_from`] has set. An earlier holder with the same instance ID is replaced. A
    /// member that does not stop in order is added to `removed` immediately, because the stop may fail or be
    /// cancelled.
    ///
    /// # Errors
    /// The coordinator is unavailable, or returns a non-retriable error; or the members keep getting
    /// partitions.
    pub async fn stop(
        &self,
        description: &Members,
        options: Stop,
        removed: &mut Removed,
    ) -> Result<FenceHold, LinkerError> {
        let report = self.unconfirmed.report_to(removed);
        let removed = &mut *report.removed;
        *self.custom_user_data.lock() = description
            .live
            .iter()
            .find_map(|member| custom_user_data(&description.protocol, &member.metadata));
        if let Some(assignor) = opaque_assignor(description) {
            return Box::pin(self.stop_opaque(&assignor, description, options, removed)).await;
        }
        let _joining = self.joining.lock().await;
        self.remove_pending().await?;
        if description.fence.is_some() {
            self.remove_placeholders().await?;
        }
        let owners = description.live.iter().map(|member| member.member_id.clone()).collect();
        *self.local_state.lock() = HolderState { owners, ..HolderState::default() };
        let starts_eager = options.in_order
            && description.state == STABLE
            && description.fence.is_none()
            && is_eager(&description.protocol);
        let mut stopping = StopState {
            assignors: super::offered_assignors(&description.protocol),
            round: 0,
            extra_rounds: 0,
            avoids_race: false,
            description: description.clone(),
            method: Some(Method::Claims),
            eager: (starts_eager && self.is_static().await?).then(|| description.protocol.clone()),
            trigger_topics: if starts_eager { self.trigger_topics(description).await? } else { Vec::new() },
            member_id: String::new(),
            removed,
            has_paused_partitions: false,
            stop_timeout: options.stop_timeout,
        };
        let began = self.env.elapsed();
        let spent = || self.env.elapsed() - began;
        while stopping.round < ROUNDS_MIN + stopping.extra_rounds.min(FREE_RACES)
            || (stopping.round < ROUNDS_MAX && spent() < options.pause_max)
        {
            if stopping.description.is_streams() {
                return Box::pin(self.stop_streams(
                    &stopping.description,
                    stopping.member_id,
                    options,
                    stopping.removed,
                ))
                .await;
            }
            let at_once = stopping.round == 0 && !options.in_order;
            // Boxed, because these futures would otherwise enlarge the future of every step of a move.
            let hold = if stopping.eager.is_some() {
                Box::pin(self.stop_eager(&mut stopping)).await?
            } else {
                Box::pin(self.rebalance(&mut stopping, at_once)).await?
            };
            if let Some(hold) = hold {
                return Ok(hold);
            }
            stopping.round += 1;
        }
        Err(self.not_stopped_error(stopping.round, spent()))
    }

    pub(super) fn not_stopped_error(&self, rebalances: usize, spent: Duration) -> LinkerError {
        LinkerError::Answer {
            side: Side::Source,
            problem: format!(
                "the members of group {} resumed consuming after each of {} rebalances in {}",
                self.group,
                rebalances,
                format_rounded(spent.as_millis() as u64)
            ),
            fix: "try again while no member joins or leaves, raise `pause_max`, or set `stop: at_once` in the plan".into(),
        }
    }

    /// Reports when the members last resumed consuming during a stop.
    pub fn resume_times(&self) -> watch::Receiver<ResumeTimes> {
        self.resume_times.subscribe()
    }

    /// Joins the group. If the holder leads, revokes the members' partitions; otherwise prepares the next
    /// round. With `at_once`, all other members are removed directly after the holder has sent JoinGroup.
    async fn rebalance(
        &self,
        stopping: &mut StopState<'_>,
        at_once: bool,
    ) -> Result<Option<FenceHold>, LinkerError> {
        if stopping.round > 0 || stopping.description.fence.is_some() || !stopping.description.live.is_empty()
        {
            self.remove_trigger().await?;
        }
        let (joined, connection) = loop {
            let stop_timeout = match at_once {
                // The coordinator delays the first join.
                _ if stopping.description.live.is_empty() => HELD_REJOIN_TIMEOUT,
                true => Some(Duration::ZERO),
                false => Some(stopping.stop_timeout),
            };
            let (joined, connection) = self.join_members(stopping, stop_timeout).await?;
            match ResponseError::try_from_code(joined.error_code) {
                Some(code) => self.prepare_retry(code, "JoinGroup")?,
                None => break (joined, connection),
            }
            self.env.sleep(JOIN_RETRY_BACKOFF).await;
        };
        stopping.member_id = joined.member_id.to_string();
        if joined.leader == joined.member_id {
            return self.lead(&joined, &connection, stopping).await.map(Some);
        }
        if self.sync(&connection, &self.hold_of(&joined, &stopping.assignors), Vec::new()).await? {
            self.continue_as_follower(stopping, &joined).await?;
        } else if joined.protocol_name.as_deref().is_some_and(is_cooperative) {
            // The members may be revoking partitions that their leader intends for the holder (`overlooked`),
            // so the holder needs another member ID.
            stopping.member_id.clear();
        }
        stopping.description = self.describe_group(&self.instance_ids()).await?;
        Ok(None)
    }

    /// Another member has led a generation with the holder in it. That shows who leads, and whether the
    /// members revoke before they join.
    async fn continue_as_follower(
        &self,
        stopping: &mut StopState<'_>,
        joined: &JoinGroupResponse,
    ) -> Result<(), LinkerError> {
        self.env.sleep(SYNCED_WITHIN).await;
        let description = self.describe_group(&self.instance_ids()).await?;
        // If the holder has replaced an earlier holder, the response names the old member ID as the leader.
        // The next round shows the real leader.
        if !description.live.iter().any(|member| member.member_id == joined.leader.as_str())
            || description.is_streams()
        {
            return Ok(());
        }
        let assignor = joined.protocol_name.as_deref().unwrap_or_default();
        let has_partitions = description.fence.as_ref().is_some_and(|holder| !holder.assigned.is_empty());
        match has_revoked(assignor, &stopping.description, &description) {
            Some(true) if !self.is_static().await? => {
                if !has_partitions {
                    self.end_pause();
                }
                self.replace_leader(stopping, joined, has_partitions).await?;
            }
            Some(true) => {
                if !(stopping.avoids_race && has_partitions) {
                    self.end_pause();
                }
                if stopping.avoids_race {
                    stopping.extra_rounds += 1;
                    if Box::pin(self.vacate(stopping, joined, has_partitions)).await? {
                        return Ok(());
                    }
                    // Another race does less harm than the removal of a leader that consumes.
                    (stopping.avoids_race, stopping.removed.obstacle) = (false, None);
                }
                stopping.eager = Some(assignor.to_owned());
                let holder = by_id(&std::mem::take(&mut stopping.member_id));
                self.remove(vec![holder], "replaced by the rebalance trigger").await?;
            }
            Some(false) => {
                // Cooperative members continue to consume during a rebalance. Only the partitions that they
                // had lost earlier were paused.
                match std::mem::take(&mut stopping.has_paused_partitions) {
                    true if has_partitions => {}
                    true => self.end_pause(),
                    false => self.postpone_pause(),
                }
                self.replace_leader(stopping, joined, has_partitions).await?;
            }
            None => self.end_pause(),
        }
        Ok(())
    }

    /// Removes the leader: after it has revoked its partitions, or else while it consumes.
    async fn replace_leader(
        &self,
        stopping: &mut StopState<'_>,
        joined: &JoinGroupResponse,
        has_partitions: bool,
    ) -> Result<(), LinkerError> {
        if Box::pin(self.vacate(stopping, joined, has_partitions)).await? {
            stopping.extra_rounds += 1;
            return Ok(());
        }
        // An eager leader is removed only for an obstacle that the gate `orderly-stop` reports before the
        // move.
        if joined.protocol_name.as_deref().is_some_and(is_eager) {
            let Some(obstacle) = &stopping.removed.obstacle else { return Ok(()) };
            if stopping.method.is_none() {
                return Err(LinkerError::Answer {
                    side: Side::Source,
                    problem: format!("the members of group {} cannot be stopped in order: {obstacle}", self.group),
                    fix: "set `fence: wait` for the group in the plan, or `stop: at_once`, which redelivers uncommitted records".into(),
                });
            }
        }
        self.displace_leader(stopping, joined, has_partitions).await
    }

    /// Records that the members are still consuming, so their pause has not begun.
    pub(super) fn postpone_pause(&self) {
        self.resume_times.send_modify(|times| times.until = self.env.elapsed());
    }

    /// Records that the pause has ended, because the members' own leader has assigned partitions.
    pub(super) fn end_pause(&self) {
        let now = self.env.elapsed();
        self.resume_times.send_modify(|times| (times.from, times.until) = (now, now));
    }
}
