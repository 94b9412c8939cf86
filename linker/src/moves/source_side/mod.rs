//! The source side of a group's move: Towpath's own group member, which stops the consumers and keeps them
//! stopped, and the offsets that it commits meanwhile.
//!
//! The steps of a move use this module for the group on the source. A function that waits for members takes a
//! [`Run`], because operators watch the wait and may abort it.

pub mod alone;
mod commits;
mod copies;
pub(super) mod failover;
mod fence_expiry;
pub(super) mod lease;
mod rollback_window;
mod seating;
mod written_back;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use towpath_api::Request;
use towpath_api::outcome::FenceReleaseOutcome;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::failpoint;
use towpath_linker_base::operation::{CommandResult, Operation};
use towpath_linker_groups::fence::{JOIN_RETRY_BACKOFF, JoinOutcome, Membership};
use towpath_linker_groups::holder::{Holder, Parking, Removed};
use towpath_linker_groups::kafka_group::KafkaGroup;
use towpath_linker_groups::members::{Members, names};
use towpath_linker_groups::positions::{
    Committed, await_stable, await_stable_in, committed, to_committed, to_positions,
};
use towpath_linker_groups::route::TargetGroup;
use towpath_linker_groups::seats::Seats;
use towpath_plans::alarms::{Alarm, AlarmKind, Fix, FixAction};
use towpath_plans::evidence::{Actor, Body, MemberTrace, PseudonymKind};
use towpath_plans::gates::Resource;
use towpath_plans::model::{FenceMode, GroupPlan, StopMode, format_count};
use towpath_plans::transition::{FenceHold, FinalPosition, GroupMove, GroupState, HoldKind, Position};
use towpath_wire::client::admin::{GroupMember, offset_delete};
use towpath_wire::client::{Capability, ClientError, TopicPartition};

use self::alone::SourceAlone;
use super::batching::FamilyGroups;
use super::group::findings::Findings;
use super::group::journal::GroupJournal;
use super::group::owning_links::Topics;
use super::group::retry::stopping;
use super::group::topic_changes::topics_of;
use super::run::stop::{StopReport, await_stop};
use super::run::{Run, StepError};
use crate::link::Link;
use crate::link::access::permissions::lacking;

pub(super) use self::fence_expiry::{ConsumedRange, FenceExpiry};
pub(super) use self::rollback_window::RollbackWindow;

/// The prefix of the progress messages that wait for operators to stop their consumers.
pub(super) const WAITING_FOR: &str = "waiting for ";
/// The poll interval of a step that waits, such as for members to leave.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The source-side state of one group. The group's task owns it.
pub struct SourceSide {
    family: Arc<FamilyGroups>,
    link: Arc<Link>,
    group: GroupPlan,
    topics: Topics,
    journal: GroupJournal,
    findings: Arc<Findings>,
    /// The client for the group's coordinator on the source.
    at_source: KafkaGroup,
    /// Provides the group's committed offsets on the target. This module never changes them or the route.
    target: TargetGroup,
    memory: Mutex<Memory>,
    /// Cancels the wait for members to leave.
    stop: CancellationToken,
}

/// The state that is not journaled, and is lost in a crash.
#[derive(Default)]
struct Memory {
    /// When the fence was last confirmed, ms since the epoch.
    heartbeat_ms: Option<i64>,
    /// Whether a heartbeat has found the fence gone since it was last confirmed.
    is_fence_gone: bool,
    /// The members that joined during an expiry of the fence and were evicted, until the expiry is reported.
    evicted: Vec<GroupMember>,
    /// The current fence member's last commit that the source acknowledged.
    acknowledged: Option<Vec<Position>>,
    /// A commit that was journaled and sent, and whose outcome is unknown.
    sent: Option<Vec<Position>>,
    copies_read: Option<copies::CopiesRead>,
    delayed: Option<written_back::Delayed>,
    /// For each partition, the last reported offset that another client committed on the source.
    reported: BTreeMap<TopicPartition, i64>,
    /// Whether another client's commit was reported since the fence was last confirmed. That commit may
    /// belong to a fence expiry that is detected later.
    moved: bool,
    /// When a client last committed while the group was watched, on the monotonic clock.
    old_deployment_at: Option<Duration>,
    /// From the source's return after a failover until it acknowledges a commit. After a power failure, it may have
    /// older offsets than those that it had acknowledged.
    may_have_lost_commits: bool,
}

/// A group that is stopped at the source.
pub struct Fenced {
    /// Towpath's membership.
    pub hold: FenceHold,
    /// The members that stay in the group. They own no partitions, except those that a partial cutover leaves
    /// on the source.
    pub held: Vec<GroupMember>,
}

impl SourceSide {
    pub fn new(
        family: &Arc<FamilyGroups>,
        group: &GroupPlan,
        target: &TargetGroup,
        journal: &GroupJournal,
        findings: &Arc<Findings>,
        stop: &CancellationToken,
    ) -> SourceSide {
        let link = &family.link;
        let side = SourceSide {
            at_source: KafkaGroup::new(
                link.source.client.clone(),
                link.env.clone(),
                link.family(),
                &group.name,
            ),
            target: target.clone(),
            link: link.clone(),
            group: group.clone(),
            topics: family.topics.clone(),
            family: family.clone(),
            journal: journal.clone(),
            findings: findings.clone(),
            memory: Mutex::new(Memory {
                may_have_lost_commits: link.mirror.is_suspended(),
                ..Memory::default()
            }),
            stop: stop.clone(),
        };
        // The first heartbeat may precede the group's recovery.
        side.set_share(&journal.record());
        side
    }

    /// Describes the group, and lists Towpath's member separately from the consumers.
    ///
    /// # Errors
    /// The coordinator is unavailable, or rejects the request.
    pub async fn describe_group(&self) -> Result<Members, LinkerError> {
        self.at_source.describe_group().await
    }

    /// The committed offsets, without waiting for pending transactional commits.
    ///
    /// # Errors
    /// The coordinator is unavailable, or rejects the request.
    pub async fn positions(&self) -> Result<Vec<Position>, LinkerError> {
        Ok(to_positions(&committed(&self.link.source.client, &self.group.name).await?))
    }

    /// The committed offsets, once no transactional commit is pending. The wait also covers a first commit in
    /// the partitions `may_commit_in`. In a partial cutover, it covers only the revoked partitions.
    ///
    /// # Errors
    /// As [`SourceSide::positions`].
    pub async fn settled_positions(
        &self,
        record: &GroupMove,
        may_commit_in: &[TopicPartition],
    ) -> Result<Vec<Position>, LinkerError> {
        let (client, group) = (&self.link.source.client, &self.group.name);
        let Some(share) = record.share else {
            return Ok(to_positions(&await_stable(client, group, may_commit_in).await?));
        };
        // In a partial cutover, the members resume with the other partitions.
        let stopped: Vec<_> = may_commit_in.iter().filter(|id| id.partition < share).cloned().collect();
        Ok(to_positions(&await_stable_in(client, group, &stopped).await?))
    }

    /// The holder. Every stop except an adoption goes through [`SourceSide::fence`].
    pub fn holder(&self) -> &Holder {
        &self.at_source.holder
    }

    /// The operations that work while the target is lost.
    pub fn alone(&self) -> SourceAlone<'_> {
        SourceAlone {
            env: &self.link.env,
            journal: &self.link.journal,
            client: &self.link.source.client,
            at_source: &self.at_source,
        }
    }

    /// How long the source holds the group without this service. After a restart, only the journal's `record`
    /// may have that time.
    pub fn hold_timeout_ms(&self, record: &GroupMove) -> Option<u64> {
        let hold = record.fence.as_ref().filter(|hold| hold.kind() != HoldKind::Watch)?;
        self.at_source.session_timeout_ms().or(hold.session_timeout_ms)
    }

    /// Clears the cached and reported commits when a move begins.
    pub fn forget(&self) {
        let mut memory = self.memory.lock();
        memory.forget_commits();
        memory.reported.clear();
        memory.old_deployment_at = None;
    }

    /// Stops the group: holds its members, or joins as the fence member after they have left or were evicted.
    /// Evictions are recorded in the run immediately, because a later step may fail, and the next poll no
    /// longer lists those members. The pause begins when no member can commit.
    ///
    /// # Errors
    /// A request to the source fails, the run is interrupted, or the service is stopping.
    pub async fn fence(
        &self,
        run: &mut Run,
        record: &GroupMove,
        mode: FenceMode,
    ) -> Result<Fenced, StepError> {
        if let Some(stop) = self.group.held() {
            let seen = self.at_source.describe_group().await?;
            if Seats::are_required(&seen) {
                if let Some(fenced) = Box::pin(self.seat(run, record, stop, &seen)).await? {
                    return Ok(fenced);
                }
            } else if self.holder().can_hold_here(&seen).await? {
                return self.hold_members(run, record, stop, &seen).await;
            } else {
                run.step("its members cannot be held: that needs consumers, or Kafka Streams 2.6 or later on other brokers than Kafka 2.3; an assignor with data of its own needs Kafka 2.4");
            }
        }
        let mut waiting_for = None;
        let mut tried = false;
        loop {
            if self.stop.is_cancelled() {
                return Err(stopping().into());
            }
            if let Some(interrupt) = run.interrupt(record.state) {
                return Err(interrupt.into());
            }
            let seen = self.at_source.describe_group().await?;
            if let (false, Some(other)) = (tried, &seen.fence)
                && !self.at_source.is_own(record.fence.as_ref(), other)
            {
                self.report_other_fence(run, other, "this service replaces it");
            }
            tried = true;
            if Seats::are_present(&seen) {
                self.at_source.seats.leave(None, "replaced by the fence member").await?;
            }
            if !seen.live.is_empty() {
                match mode {
                    FenceMode::Wait => {
                        run.pause.discard();
                        if waiting_for != Some(seen.live.len()) {
                            waiting_for = Some(seen.live.len());
                            let names = names(&seen.live);
                            run.step(format!(
                                "{WAITING_FOR}{} to leave the source{names}",
                                format_count(seen.live.len(), "member")
                            ));
                        }
                        self.link.env.sleep(POLL_INTERVAL).await;
                        continue;
                    }
                    // A member that rejoined with a new member ID is counted once.
                    FenceMode::Evict => run.evictions.add_by_fence(&seen.live),
                }
            }
            run.pause.begin();
            // The coordinator may delay the join for seconds (`group.initial.rebalance.delay.ms`).
            let interrupted = run.interrupted(record.state);
            let joined = tokio::select! {
                joined = self.at_source.fence.join(&seen.live) => joined?,
                interrupt = interrupted => return Err(interrupt.into()),
            };
            match joined {
                JoinOutcome::Member(hold) => {
                    if mode == FenceMode::Evict
                        && self.group.overlap_wait_ms > 0
                        && !run.evictions.by_fence().is_empty()
                    {
                        self.link.env.sleep(Duration::from_millis(self.group.overlap_wait_ms)).await;
                    }
                    return Ok(Fenced { hold, held: Vec::new() });
                }
                JoinOutcome::Occupied => {}
                JoinOutcome::Retry => self.link.env.sleep(JOIN_RETRY_BACKOFF).await,
            }
        }
    }

    /// Stops the members, who stay in the group and wait.
    async fn hold_members(
        &self,
        run: &mut Run,
        record: &GroupMove,
        stop: StopMode,
        seen: &Members,
    ) -> Result<Fenced, StepError> {
        if let Some(other) = &seen.fence
            && !self.at_source.is_own(record.fence.as_ref(), other)
        {
            self.report_other_fence(run, other, "this service replaces it");
        }
        let how = self.target.pause_limit.stop(stop == StopMode::InOrder);
        let holder = &self.at_source.holder;
        let mut report = StopReport { run, side: Side::Source, mode: stop, removed: Removed::default() };
        let stalls = report.stall_watch(&self.link, &self.target.pause_limit, record);
        let stopping = async {
            failpoint::wait(&self.link.env, "before:stop").await;
            match &record.fence {
                // After a partial cutover, the holder already leads the group, and only revokes more
                // partitions.
                Some(hold) if record.state == GroupState::Fencing => {
                    holder.narrow(hold, how.stop_timeout, &mut report.removed).await
                }
                _ => holder.stop(seen, how, &mut report.removed).await,
            }
        };
        let stopping = stalls.guard(holder.resume_times(), Box::pin(stopping));
        let hold = await_stop(report.run, record.state, holder.resume_times(), stopping).await??;
        Ok(Fenced { hold, held: seen.live.clone() })
    }

    /// Reports an unknown member with the fence's instance ID. It belongs to another service with a family of
    /// the same name, or this service created it just before a crash.
    fn report_other_fence(&self, run: &mut Run, other: &GroupMember, what: &str) {
        let cause = format!(
            "the source has a fence member that this service did not create, {} at {}: {what}",
            other.member_id, other.client_host
        );
        let fix = "check whether another service runs a family with this name";
        run.alarm(format!("{cause}; {fix}"));
        self.findings.raise(Alarm::new(AlarmKind::ForeignFence, cause, fix).with_hosts([&other.client_host]));
    }

    /// Sends a heartbeat, and returns whether Towpath's membership is still valid.
    ///
    /// # Errors
    /// The coordinator is unavailable.
    pub async fn heartbeat(&self, hold: &FenceHold) -> Result<Membership, LinkerError> {
        let sent_at = self.link.env.elapsed();
        let membership = self.at_source.heartbeat(hold).await?;
        self.confirmed(&membership);
        if membership == Membership::Present {
            self.extend_lease(hold, sent_at);
        }
        Ok(membership)
    }

    /// Keeps a hold alive that is not in the journal yet. Unlike [`Self::heartbeat`], this does not let the
    /// mirror continue.
    pub async fn renew_session(&self, hold: &FenceHold) {
        if let Err(error) = self.at_source.heartbeat(hold).await {
            let error = error.one_line();
            tracing::info!(group = self.group.name, error, "the heartbeat on the source failed; retrying");
        }
    }

    /// Like [`Self::heartbeat`], but does not wait for held members to rejoin, which would prolong a move's
    /// pause.
    ///
    /// # Errors
    /// The coordinator is unavailable.
    pub async fn check_membership(&self, hold: &FenceHold) -> Result<Membership, LinkerError> {
        let membership = self.at_source.check_membership(hold).await?;
        self.confirmed(&membership);
        Ok(membership)
    }

    /// The periodic heartbeat. Members that rejoin during the pause get their empty assignment afterwards,
    /// because the move would otherwise wait for that rebalance.
    ///
    /// # Errors
    /// The coordinator is unavailable.
    pub async fn keep_alive(&self, record: &GroupMove, hold: &FenceHold) -> Result<Membership, LinkerError> {
        let is_paused = matches!(record.state, GroupState::Draining | GroupState::FinalOffsets);
        if is_paused && record.left_at_source().is_none() {
            self.check_membership(hold).await
        } else {
            self.heartbeat(hold).await
        }
    }

    fn confirmed(&self, membership: &Membership) {
        if *membership == Membership::Present {
            let now_ms = self.link.env.now_ms();
            self.memory.lock().confirm_fence(now_ms);
            self.link.mirror.metrics.groups.fence_confirmed(&self.group.name, now_ms);
        } else {
            self.memory.lock().is_fence_gone = true;
        }
    }

    /// See [`KafkaGroup::set_source_share`].
    pub fn set_share(&self, record: &GroupMove) {
        self.at_source.set_source_share(record);
    }

    /// See [`Holder::set_standby_tasks`].
    pub fn set_standby_tasks(&self, tasks: Vec<towpath_wire::consumer::streams::Task>) {
        self.at_source.holder.set_standby_tasks(tasks);
    }

    /// Makes the held members wait in a JoinGroup request, so that they resume as soon as the holder leaves.
    /// See [`Parking::NoTrigger`] for the exception.
    ///
    /// # Errors
    /// The coordinator is unavailable, or rejects the request.
    pub async fn park(&self, hold: &FenceHold) -> Result<Parking, LinkerError> {
        self.at_source.park(hold).await
    }

    /// See [`Holder::parking`].
    pub fn parking(&self) -> Parking {
        self.at_source.holder.parking()
    }

    /// Completes the JoinGroup requests of parked members, with the assignment that [`Self::set_share`]
    /// allows.
    ///
    /// # Errors
    /// The coordinator is unavailable, or rejects the request.
    pub async fn refresh_hold(&self, hold: &FenceHold) -> Result<Membership, LinkerError> {
        self.at_source.refresh_hold(hold).await
    }

    /// Removes Towpath's member. Another member with the same instance ID is reported, but not removed.
    /// Returns the evidence.
    ///
    /// # Errors
    /// A request to the source fails, or another service has taken over.
    pub async fn release(
        &self,
        run: &mut Run,
        record: &GroupMove,
        hold: Option<&FenceHold>,
    ) -> Result<Body, LinkerError> {
        if hold.is_none() {
            self.journal.prove_ownership(record).await?;
        }
        let mut reason = record.because.clone();
        match self.at_source.leave(hold, &record.because).await {
            Ok(None) => {}
            Ok(Some(other)) => {
                self.report_other_fence(
                    run,
                    &other,
                    "it is not removed, and no consumer can join while it is in place",
                );
                reason.push_str("; another fence is in place");
            }
            Err(error) => return Err(error),
        }
        Ok(Body::FenceReleased { group: self.group.name.clone(), reason })
    }

    /// Keeps Towpath's member out of a released group; see [`KafkaGroup::ensure_left`].
    ///
    /// # Errors
    /// The source is unavailable, or rejects the request.
    pub async fn ensure_left(&self, seen: &Members) -> Result<(), LinkerError> {
        self.at_source.ensure_left(seen).await.map(drop)
    }

    /// Like [`Self::ensure_left`], for a group at rest. A holder that this process does not know raises an
    /// alarm.
    pub async fn watch_released(&self, record: &GroupMove, seen: &Members) {
        let (family, group) = (self.link.family(), &self.group.name);
        let stranger = match record.state {
            GroupState::OnSource => self.at_source.ensure_left(seen).await,
            _ => Ok(None),
        };
        match stranger {
            Ok(None) => self.findings.clear(AlarmKind::ForeignHolder),
            Ok(Some(holder)) => {
                let cause = format!(
                    "the holder {} prevents the group from consuming on the source",
                    holder.member_id
                );
                let fix = Fix::with(FixAction::ReleaseFence.of(family).for_group(group), |command| {
                    format!("unless another service runs a family with this name, run {command}")
                });
                self.findings.raise(Alarm::new(AlarmKind::ForeignHolder, cause, fix));
            }
            Err(error) => tracing::info!(group, error = error.one_line(), "cannot remove the holder yet"),
        }
    }

    /// Removes Towpath's member, regardless of its member ID.
    ///
    /// # Errors
    /// The source is unavailable, or rejects the request.
    pub async fn leave(&self, reason: &str) -> Result<(), LinkerError> {
        self.at_source.leave(None, reason).await.map(drop)
    }

    /// Deletes the placeholder offsets (-1) that the fence member committed. Consumers treat them as absent,
    /// but `kafka-consumer-groups` of Kafka 2.8 fails on them. They cannot be deleted while the fence is in
    /// place.
    ///
    /// # Errors
    /// The source is unavailable, or rejects the request.
    pub async fn delete_placeholder_offsets(&self, finals: &[FinalPosition]) -> Result<(), LinkerError> {
        let none = finals.iter().filter(|at| at.source_offset < 0);
        let mut none: Vec<_> = none.map(|at| TopicPartition::new(at.topic.clone(), at.partition)).collect();
        if none.is_empty() || !self.link.source.client.offers(Capability::OffsetDeletion) {
            return Ok(());
        }
        let source = &self.link.source;
        // A consumer may have joined and committed since the release.
        let there = committed(&source.client, &self.group.name).await?;
        none.retain(|id| !there.contains_key(id));
        if none.is_empty() {
            return Ok(());
        }
        let what = format!("delete offsets of group {}", self.group.name);
        let failed = |error: ClientError| match error.code() {
            Some(ResponseError::GroupAuthorizationFailed) => {
                lacking(&source.config, Resource::Group(self.group.name.clone()), "Delete", &what)
            }
            _ => LinkerError::cluster(Side::Source, what.clone())(error),
        };
        let deleted = offset_delete(&source.client, &self.group.name, &none).await.map_err(failed)?;
        for outcome in deleted.into_values() {
            match outcome {
                // The consumers have joined, and will overwrite the placeholder.
                Err(error) if error.code() == Some(ResponseError::GroupSubscribedToTopic) => {}
                outcome => outcome.map_err(failed)?,
            }
        }
        Ok(())
    }

    /// Restores the offsets of `before` that are missing. Existing offsets are the group's own, and are kept.
    /// Returns a progress message.
    ///
    /// # Errors
    /// The source is unavailable, or rejects the request.
    pub async fn restore(
        &self,
        hold: &FenceHold,
        before: &[Position],
    ) -> Result<Option<String>, LinkerError> {
        let there = committed(&self.link.source.client, &self.group.name).await?;
        let before: Vec<Position> = before.iter().filter(|at| at.offset >= 0).cloned().collect();
        let mut gone: Committed = to_committed(&before);
        gone.retain(|id, _| !there.contains_key(id));
        // Kafka deletes the offsets of a topic together with the topic.
        let changes = self.topics.observe_changes(&topics_of(&to_positions(&gone)), &[Side::Source]).await?;
        gone.retain(|id, _| !changes.contains(&id.topic));
        if gone.is_empty() {
            return Ok(None);
        }
        Ok(Some(match self.at_source.commit(hold, &gone).await {
            Ok(Membership::Present) => format!("restored {}", format_count(gone.len(), "committed offset")),
            Ok(Membership::Gone(why)) => format!("no offsets were restored because the fence expired: {why}"),
            Err(error) if error.code() == Some(ResponseError::UnknownTopicOrPartition) => {
                "offsets of deleted topics are not restored".to_owned()
            }
            Err(error) => return Err(error),
        }))
    }

    /// Removes a leftover fence member at an operator's request. The caller has checked that the group does
    /// not need it.
    ///
    /// # Errors
    /// A request to the source fails, or another service has taken over.
    pub async fn release_left_behind(
        &self,
        request: &Request,
        operation: &Operation,
    ) -> Result<CommandResult<FenceReleaseOutcome>, LinkerError> {
        let group = self.group.name.clone();
        let found = self.at_source.describe_group().await?.fence;
        let member_id = found.as_ref().map(|member| member.member_id.clone());
        let done = match &found {
            None => "there is no fence on the source".to_owned(),
            Some(member) if request.dry_run => {
                format!("would remove the fence member {}", member.member_id)
            }
            Some(member) => {
                self.journal.prove_ownership(&self.journal.record()).await?;
                let reason = format!("requested by {}", Actor::display_name(&request.actor.name));
                let other =
                    self.at_source.leave(Some(&self.at_source.hold_from_member(member)), &reason).await?;
                let body = Body::FenceReleased { group: group.clone(), reason };
                let actor = Some(request.actor.clone());
                if self.link.ledger.record(actor.clone(), body.clone()).await.is_err() {
                    self.findings.keep_evidence(actor, vec![body]);
                }
                match other {
                    None => format!("the fence member {} has left", member.member_id),
                    Some(other) => {
                        format!("another fence member, {}, has replaced it", other.member_id)
                    }
                }
            }
        };
        operation.step(Some(&group), &done);
        let family = self.link.family().to_owned();
        Ok(CommandResult::done(FenceReleaseOutcome {
            family,
            group,
            dry_run: request.dry_run,
            member_id,
            would: done,
        }))
    }

    /// Describes a member for the evidence, with a pseudonym for its host.
    pub fn trace(&self, member: &GroupMember) -> MemberTrace {
        MemberTrace {
            client_id: member.client_id.clone(),
            host: self.link.ledger.pseudonym(PseudonymKind::Host, member.client_host.as_bytes()),
            instance_id: member.instance_id.clone(),
        }
    }
}

impl Memory {
    /// Records that the fence is in place. Earlier commits by other clients therefore belong to no expiry.
    fn confirm_fence(&mut self, now_ms: i64) {
        self.heartbeat_ms = Some(now_ms);
        self.is_fence_gone = false;
        self.moved = false;
    }

    /// Records that another client committed `offset` on the source. Returns `false` if that was already
    /// reported.
    fn record_foreign_commit(&mut self, id: &TopicPartition, offset: i64) -> bool {
        self.moved = true;
        self.reported.insert(id.clone(), offset) != Some(offset)
    }

    /// Clears the cached commits, which are stale once the fence is replaced or a move begins.
    fn forget_commits(&mut self) {
        self.acknowledged = None;
        self.sent = None;
        self.delayed = None;
    }
}

/// Whether the source denies this service access to the group.
pub(super) fn is_denied(error: &LinkerError) -> bool {
    error.code() == Some(ResponseError::GroupAuthorizationFailed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_movement_is_told_once_and_counts_for_a_lapse_until_the_fence_is_known_to_stand() {
        let mut memory = Memory::default();
        let id = TopicPartition::new("views", 0);
        assert!(memory.record_foreign_commit(&id, 7));
        assert!(!memory.record_foreign_commit(&id, 7));
        assert!(memory.record_foreign_commit(&id, 8));
        assert!(memory.moved);
        memory.confirm_fence(1_000);
        assert!(!memory.moved);
        // Confirming the fence does not cause the same commit to be reported again.
        assert!(!memory.record_foreign_commit(&id, 8));
        assert_eq!(memory.reported.len(), 1);
    }
}
