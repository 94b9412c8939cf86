//! Keeps a group held, and releases it.

use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::{ApiKey, JoinGroupResponse};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::transition::FenceHold;
use towpath_wire::client::admin::{CommitAs, GroupMember, offset_commit};
use towpath_wire::private::SourceHolder;

use super::opaque::{held_assignor, is_opaque, offered_opaque_assignors};
use super::{
    HELD_REJOIN_TIMEOUT, Holder, JOIN_TIMEOUT, LIBRDKAFKA_JOIN_INTERVAL, SYNCED_WITHIN, by_id, static_member,
    text,
};
use crate::fence::Membership;
use crate::positions::Committed;

/// The result of parking held members, which makes them wait in JoinGroup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parking {
    /// The members are parked, or parking does not apply: for example, the group is fenced, or consumes a
    /// share.
    Ready,
    /// The rebalance trigger could not join. Contains the coordinator's error code, if any. The members stay
    /// held, and notice only at their next heartbeat that the holder has left.
    NoTrigger(Option<ResponseError>),
    /// The members were parked for too long and are held again. They also resume only at their next
    /// heartbeat.
    Expired,
}

impl Holder {
    /// Checks that the holder is still a member, and keeps its session alive. If members have joined or left,
    /// completes the rebalance as the leader.
    ///
    /// # Errors
    /// The coordinator is unavailable.
    pub async fn heartbeat(&self, hold: &FenceHold) -> Result<Membership, LinkerError> {
        if is_opaque(hold) {
            return Box::pin(self.heartbeat_opaque(hold)).await;
        }
        let current = self.current_hold(hold);
        match self.send_heartbeat(&current).await? {
            None => Box::pin(self.offer_assignors_again(&current)).await,
            Some(code) if is_another_generation(code) => self.renew_after(code, &current).await,
            Some(code) => self.membership_after_error("Heartbeat", code),
        }
    }

    /// Rejoins if the holder is alone, and the coordinator may have loaded the group again. A coordinator
    /// stores only the selected assignor of each member, and would then reject every consumer that uses
    /// another one. No response reports that load, so a break in the contact with the coordinator stands for it.
    async fn offer_assignors_again(&self, current: &FenceHold) -> Result<Membership, LinkerError> {
        let coordinator = self.client.contact(&self.coordinator()).await;
        let coordinator = coordinator.map_err(|error| self.request_error("reach its coordinator", error))?;
        let is_same = self
            .local_state
            .lock()
            .coordinator
            .as_ref()
            .is_some_and(|earlier| coordinator.continues(earlier));
        // When the last other member leaves, the holder rejoins anyway.
        let must_rejoin = !is_same && self.describe_group(&self.instance_ids()).await?.live.is_empty();
        let membership = if must_rejoin { self.renew(current).await? } else { Membership::Present };
        self.local_state.lock().coordinator = Some(coordinator);
        Ok(membership)
    }

    /// Checks that the holder is still a member, without completing a rebalance in progress. That is safe,
    /// because no member gets a partition until the holder rejoins. Once the members have waited for
    /// `JOIN_WAIT_MAX`, the rebalance is completed nevertheless.
    ///
    /// # Errors
    /// The coordinator is unavailable.
    pub async fn check_membership(&self, hold: &FenceHold) -> Result<Membership, LinkerError> {
        if is_opaque(hold) {
            return Box::pin(self.heartbeat_opaque(hold)).await;
        }
        let current = self.current_hold(hold);
        match self.send_heartbeat(&current).await? {
            None => Ok(Membership::Present),
            Some(ResponseError::RebalanceInProgress) if self.may_wait(&current) => Ok(Membership::Present),
            Some(code) if is_another_generation(code) => self.renew_after(code, &current).await,
            Some(code) => self.membership_after_error("Heartbeat", code),
        }
    }

    /// Whether the members may continue to wait in the rebalance that follows this generation. The first call
    /// starts the clock.
    pub(super) fn may_wait(&self, hold: &FenceHold) -> bool {
        let now = self.env.elapsed();
        let mut local_state = self.local_state.lock();
        let known = local_state.waiting.filter(|(generation, _)| *generation == hold.generation);
        let (_, since) = *local_state.waiting.insert(known.unwrap_or((hold.generation, now)));
        now < since + JOIN_WAIT_MAX
    }

    /// [`Parking::Expired`] if that is how the latest parking ended.
    pub fn parking(&self) -> Parking {
        if self.local_state.lock().has_parking_expired { Parking::Expired } else { Parking::Ready }
    }

    /// What another process needs to send this holder's heartbeats. `None` before Kafka 2.4, where Kafka's tools
    /// cannot remove a member, so that a recovery without Towpath has to wait for the end of the session.
    ///
    /// # Errors
    /// The coordinator is unavailable.
    pub async fn session_of(&self, hold: &FenceHold) -> Result<Option<SourceHolder>, LinkerError> {
        let FenceHold { member_id, generation, session_timeout_ms, .. } = self.current_hold(hold);
        let Some(session_timeout_ms) = session_timeout_ms else { return Ok(None) };
        if !self.client.supports(ApiKey::LeaveGroup as i16, BATCHED_LEAVE_SINCE) {
            return Ok(None);
        }
        Ok(Some(SourceHolder {
            source_cluster_id: self.client.cluster_id(),
            member_id,
            instance_id: self.sent_instance_id().await?.map(|id| id.to_string()),
            generation,
            session_timeout_ms,
        }))
    }

    /// Sends one heartbeat, and returns the response's error code, if any.
    pub(super) async fn send_heartbeat(
        &self,
        hold: &FenceHold,
    ) -> Result<Option<ResponseError>, LinkerError> {
        let request = static_member::heartbeat(&self.group, hold)
            .with_group_instance_id(self.sent_instance_id().await?);
        let response = self.client.send(self.coordinator(), request).await;
        let response = response.map_err(|error| self.request_error("send a heartbeat", error))?;
        Ok(ResponseError::try_from_code(response.error_code))
    }

    /// Commits offsets as the holder. If a rebalance prevents that, rejoins and retries once.
    ///
    /// # Errors
    /// The coordinator is unavailable, or rejects a partition for a reason unrelated to the membership.
    pub async fn commit(&self, hold: &FenceHold, offsets: &Committed) -> Result<Membership, LinkerError> {
        if offsets.is_empty() {
            return self.heartbeat(hold).await;
        }
        for _ in 0..2 {
            let current = self.current_hold(hold);
            let Some(code) = self.try_commit(&current, offsets).await? else {
                return Ok(Membership::Present);
            };
            if !is_another_generation(code) {
                return self.membership_after_error("OffsetCommit", code);
            }
            if let gone @ Membership::Gone(_) = self.renew_after(code, &current).await? {
                return Ok(gone);
            }
        }
        // Another rebalance has started. The caller's next attempt commits the offsets.
        let code = ResponseError::RebalanceInProgress;
        Err(self.request_error("commit", self.kafka_error("OffsetCommit", code)))
    }

    /// Sends OffsetCommit. Returns the error code if the coordinator rejects the member or its generation.
    async fn try_commit(
        &self,
        hold: &FenceHold,
        offsets: &Committed,
    ) -> Result<Option<ResponseError>, LinkerError> {
        let member = CommitAs::Member {
            generation: hold.generation,
            member_id: hold.member_id.clone(),
            instance_id: self.sent_instance_id().await?.map(|id| id.to_string()),
        };
        let outcomes = offset_commit(&self.client, &self.group, &member, offsets).await;
        for outcome in outcomes.map_err(|error| self.request_error("commit", error))?.into_values() {
            let Err(error) = outcome else { continue };
            match error.code().filter(|code| is_another_generation(*code) || is_lost(*code)) {
                Some(code) => return Ok(Some(code)),
                None => return Err(self.request_error("commit", error)),
            }
        }
        Ok(None)
    }

    /// Parks the held members, so that they resume as soon as the holder leaves. Returns when all have had
    /// time to rejoin. Members that consume a share are not parked; they only receive their reduced
    /// assignment.
    ///
    /// # Errors
    /// The coordinator is unavailable, or rejects the request.
    pub async fn park(&self, hold: &FenceHold) -> Result<Parking, LinkerError> {
        if is_opaque(hold) {
            return Ok(Parking::Ready);
        }
        self.local_state.lock().has_parking_expired = false;
        let rejoin_expected_at = self.local_state.lock().rejoin_expected_at;
        self.env.sleep(rejoin_expected_at.saturating_sub(self.env.elapsed())).await;
        if self.share.lock().is_some() {
            self.heartbeat(hold).await?;
            self.env.sleep(SYNCED_WITHIN).await;
            return Ok(Parking::Ready);
        }
        let joining = self.joining.lock().await;
        if self.local_state.lock().is_parked {
            return Ok(Parking::Ready);
        }
        let current = self.current_hold(hold);
        let (id, assignors) = (&current.member_id, &current.assignors);
        let mut renewals = 0..RENEWALS_MAX;
        // Each member must have received an empty assignment, because kafka-python keeps its fetch position
        // in a partition that it is assigned twice in a row.
        let (response, parked_hold, parking) = loop {
            let last_members = self
                .local_state
                .lock()
                .assignment
                .as_ref()
                .map(|assignment| assignment.members.clone())
                .unwrap_or_default();
            if last_members.iter().any(|member| member != id) {
                self.env.sleep(SYNCED_WITHIN).await;
            }
            let (response, parked_hold, parking) = self.rejoin_and_park(id, assignors).await?;
            let mut ids = response.members.iter().map(|member| member.member_id.as_str());
            let all_were_assigned = ids.all(|one| one == id || last_members.contains(one));
            // The loop may give up: members that still join by then are new, and have no fetch position.
            if all_were_assigned || parking != Parking::Ready || renewals.next().is_none() {
                break (response, parked_hold, parking);
            }
            self.withhold(id, assignors, HELD_REJOIN_TIMEOUT).await?;
        };
        {
            let mut local_state = self.local_state.lock();
            local_state.hold = Some(parked_hold.clone());
            local_state.is_parked = parking == Parking::Ready;
            local_state.waiting = Some((parked_hold.generation, self.env.elapsed()));
        }
        drop(joining);
        // Without the trigger, the members wait in SyncGroup, and the coordinator rejects commits until they
        // have an assignment.
        if parking != Parking::Ready
            && let Membership::Gone(why) = self.renew(&parked_hold).await?
        {
            let problem = format!("the holder of group {} has lost its membership: {why}", self.group);
            return Err(LinkerError::Answer { side: Side::Source, problem, fix: "retry the command".into() });
        }
        if response.members.iter().any(|member| member.member_id != response.member_id) {
            self.env.sleep(LIBRDKAFKA_JOIN_INTERVAL).await;
        }
        Ok(parking)
    }

    /// Waits until all members have joined, and then parks them by starting the next rebalance.
    async fn rejoin_and_park(
        &self,
        member_id: &str,
        assignors: &[String],
    ) -> Result<(JoinGroupResponse, FenceHold, Parking), LinkerError> {
        loop {
            self.remove_trigger().await?;
            let connection = self.connection_for(&self.trigger_id).await?;
            let joined =
                self.begin(&connection, self.join(member_id, assignors, self.subscription())).await?;
            let response = self.await_join_response(joined, HELD_REJOIN_TIMEOUT, &mut Vec::new()).await?;
            if let Some(code) = ResponseError::try_from_code(response.error_code) {
                self.prepare_retry(code, "JoinGroup")?;
                continue;
            }
            // The trigger must not join earlier: a broker that reads ahead would add it to this generation.
            // The members wait for the holder's assignment.
            let trigger = self.begin(&connection, self.join_as_trigger(assignors, &[])).await?;
            self.local_state.lock().trigger = Some(connection);
            // The holder must not release any member until the trigger has joined.
            let parked_hold = self.hold_of(&response, assignors);
            // If the trigger is accepted, its response arrives only when the rebalance completes.
            let rejection = async {
                ResponseError::try_from_code(trigger.wait_within(JOIN_TIMEOUT).await.ok()?.error_code)
            };
            let parking = tokio::select! {
                biased;
                code @ Some(_) = rejection => Parking::NoTrigger(code),
                // A heartbeat would not show this: Redpanda returns REBALANCE_IN_PROGRESS until the leader
                // has assigned.
                description = self.await_member_visible(&self.trigger_id, "") => {
                    if description?.is_some() { Parking::Ready } else { Parking::NoTrigger(None) }
                }
            };
            return Ok((response, parked_hold, parking));
        }
    }

    /// Completes a rebalance if the members were parked for a move that did not happen, or if their share or
    /// standby tasks have changed.
    ///
    /// # Errors
    /// The coordinator is unavailable, or rejects the request.
    pub async fn refresh_hold(&self, hold: &FenceHold) -> Result<Membership, LinkerError> {
        if !std::mem::take(&mut self.local_state.lock().is_parked) && !self.must_reassign() {
            return Ok(Membership::Present);
        }
        self.renew(&self.current_hold(hold)).await
    }

    /// Removes the trigger and the holder in one request. Parked members resume immediately, and other
    /// members at their next heartbeat. The group waits for the holder, so the holder leaves last; otherwise
    /// the trigger would briefly lead.
    ///
    /// # Errors
    /// The coordinator is unavailable, or rejects the request.
    pub async fn leave(&self, hold: &FenceHold, reason: &str) -> Result<(), LinkerError> {
        // A concurrent heartbeat of such a hold could remove members that have resumed.
        let _joining = if is_opaque(hold) { Some(self.joining.lock().await) } else { None };
        self.remove(vec![self.trigger(), by_id(&hold.member_id)], reason).await?;
        *self.local_state.lock() = super::HolderState::default();
        Ok(())
    }

    /// Removes all placeholders, and any holder and trigger by their instance IDs.
    ///
    /// # Errors
    /// As [`Holder::leave`].
    pub async fn leave_by_instance_id(&self, reason: &str) -> Result<(), LinkerError> {
        self.remove_placeholders().await?;
        let holder = MemberIdentity::default().with_group_instance_id(Some(text(&self.instance_id)));
        self.remove(vec![self.trigger(), holder], reason).await?;
        *self.local_state.lock() = super::HolderState::default();
        Ok(())
    }

    /// Whether `member` has the member ID that this process received last.
    pub fn is_own(&self, member: &GroupMember) -> bool {
        self.local_state.lock().hold.as_ref().is_some_and(|hold| hold.member_id == member.member_id)
    }

    /// The assignors that a described holder offers, as far as the description shows.
    pub fn assignors_of(holder: &GroupMember) -> Vec<String> {
        held_assignor(holder).map_or_else(|| super::offered_assignors(""), offered_opaque_assignors)
    }

    /// The membership with its current generation.
    pub(super) fn current_hold(&self, hold: &FenceHold) -> FenceHold {
        let latest = self.local_state.lock().hold.clone();
        latest.filter(|latest| latest.member_id == hold.member_id).unwrap_or_else(|| hold.clone())
    }

    /// Rejoins after this error code. A new coordinator loads the group's last stable generation, not the
    /// generation in which the members were parked. After ILLEGAL_GENERATION, they are therefore no longer
    /// parked.
    async fn renew_after(
        &self,
        code: ResponseError,
        known_hold: &FenceHold,
    ) -> Result<Membership, LinkerError> {
        if code == ResponseError::IllegalGeneration {
            let _joining = self.joining.lock().await;
            if self.current_hold(known_hold).generation == known_hold.generation {
                self.local_state.lock().is_parked = false;
            }
        }
        self.renew(known_hold).await
    }

    /// Completes a rebalance that waits for the holder: rejoins with the current member ID, and sends the
    /// assignments.
    async fn renew(&self, known_hold: &FenceHold) -> Result<Membership, LinkerError> {
        if is_opaque(known_hold) {
            return Box::pin(self.heartbeat_opaque(known_hold)).await;
        }
        let _joining = self.joining.lock().await;
        let is_parked = self.local_state.lock().is_parked;
        if self.current_hold(known_hold).generation != known_hold.generation
            || (is_parked && self.may_wait(known_hold))
        {
            return Ok(Membership::Present);
        }
        if is_parked {
            let mut local_state = self.local_state.lock();
            (local_state.is_parked, local_state.has_parking_expired) = (false, true);
        }
        // Members that consume a share are not removed for being slow. Only their own timeouts apply.
        let stop_timeout = self.share.lock().map_or(HELD_REJOIN_TIMEOUT, |_| None);
        let mut is_leader = false;
        for _ in 0..RENEWALS_MAX {
            match self.withhold(&known_hold.member_id, &known_hold.assignors, stop_timeout).await {
                // Revoked partitions are reassigned in the next generation, which starts immediately.
                Ok(Some(hold)) if !self.revoking().is_empty() => {
                    is_leader = true;
                    if !self.await_revocation(&hold, self.env.elapsed() + REVOCATION_TIMEOUT).await? {
                        return Ok(Membership::Present);
                    }
                }
                Ok(Some(_)) => return Ok(Membership::Present),
                Ok(None) => {}
                Err(error) => {
                    let lost = error.code().filter(|code| is_lost(*code));
                    return lost.map_or(Err(error), |code| self.membership_after_error("JoinGroup", code));
                }
            }
        }
        if is_leader {
            Ok(Membership::Present)
        } else {
            Ok(Membership::Gone("another member leads the group".into()))
        }
    }

    pub(super) fn membership_after_error(
        &self,
        api: &'static str,
        code: ResponseError,
    ) -> Result<Membership, LinkerError> {
        if is_lost(code) {
            return Ok(Membership::Gone(towpath_wire::client::code_name(code)));
        }
        Err(self.request_error("renew its membership", self.kafka_error(api, code)))
    }
}

/// How long members wait in their JoinGroup for the holder. Two of its heartbeat intervals may be added, and
/// Sarama times out after 30 s.
const JOIN_WAIT_MAX: Duration = Duration::from_secs(15);

/// The version of LeaveGroup with which an admin client removes members.
const BATCHED_LEAVE_SINCE: i16 = 3;

/// The maximum number of consecutive rebalances in one renewal.
const RENEWALS_MAX: usize = 5;

/// How long a renewal waits for members to revoke partitions. The next heartbeat detects slower members.
const REVOCATION_TIMEOUT: Duration = Duration::from_secs(1);

/// The membership may continue with another generation.
pub(super) fn is_another_generation(code: ResponseError) -> bool {
    matches!(code, ResponseError::RebalanceInProgress | ResponseError::IllegalGeneration)
}

/// The coordinator does not know this membership.
fn is_lost(code: ResponseError) -> bool {
    use ResponseError as E;
    matches!(code, E::UnknownMemberId | E::FencedInstanceId | E::GroupIdNotFound)
}
