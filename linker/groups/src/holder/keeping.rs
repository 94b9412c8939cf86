//! Keeps a group held, and releases it.

use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::JoinGroupResponse;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::transition::FenceHold;
use towpath_wire::client::admin::{CommitAs, GroupMember, offset_commit};

use super::opaque::{held_assignor, is_opaque, offered_opaque};
use super::{HELD_REJOIN_TIMEOUT, Holder, JOIN_MAX, JOINS_EVERY, SYNCED_WITHIN, by_id, static_member, text};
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
            return Box::pin(self.keep_opaque(hold)).await;
        }
        let present = self.present(hold);
        match self.beat(&present).await? {
            None => Box::pin(self.offer_assignors_again(&present)).await,
            Some(code) if is_another_generation(code) => self.renew_after(code, &present).await,
            Some(code) => self.membership_after_error("Heartbeat", code),
        }
    }

    /// Rejoins if the holder is alone, and the coordinator may have loaded the group again. A coordinator
    /// stores only the selected assignor of each member, and would then reject every consumer that uses
    /// another one. No response reports that load, so a break in the contact with the coordinator stands for it.
    async fn offer_assignors_again(&self, present: &FenceHold) -> Result<Membership, LinkerError> {
        let coordinator = self.client.contact(&self.coordinator()).await;
        let coordinator = coordinator.map_err(|error| self.failed("reach its coordinator", error))?;
        let is_same =
            self.kept.lock().coordinator.as_ref().is_some_and(|earlier| coordinator.continues(earlier));
        // When the last other member leaves, the holder rejoins anyway.
        let must_rejoin = !is_same && self.describe_group(&self.instance_ids()).await?.live.is_empty();
        let membership = if must_rejoin { self.renew(present).await? } else { Membership::Present };
        self.kept.lock().coordinator = Some(coordinator);
        Ok(membership)
    }

    /// Checks that the holder is still a member, without completing a rebalance in progress. That is safe,
    /// because no member gets a partition until the holder rejoins. Once the members have waited for
    /// `WAIT_MAX`, the rebalance is completed nevertheless.
    ///
    /// # Errors
    /// The coordinator is unavailable.
    pub async fn stands(&self, hold: &FenceHold) -> Result<Membership, LinkerError> {
        if is_opaque(hold) {
            return Box::pin(self.keep_opaque(hold)).await;
        }
        let present = self.present(hold);
        match self.beat(&present).await? {
            None => Ok(Membership::Present),
            Some(ResponseError::RebalanceInProgress) if self.may_wait(&present) => Ok(Membership::Present),
            Some(code) if is_another_generation(code) => self.renew_after(code, &present).await,
            Some(code) => self.membership_after_error("Heartbeat", code),
        }
    }

    /// Whether the members may continue to wait in the rebalance that follows this generation. The first call
    /// starts the clock.
    pub(super) fn may_wait(&self, hold: &FenceHold) -> bool {
        let now = self.env.elapsed();
        let mut kept = self.kept.lock();
        let known = kept.waiting.filter(|(generation, _)| *generation == hold.generation);
        let (_, since) = *kept.waiting.insert(known.unwrap_or((hold.generation, now)));
        now < since + WAIT_MAX
    }

    /// [`Parking::Expired`] if that is how the latest parking ended.
    pub fn parking(&self) -> Parking {
        if self.kept.lock().has_parking_expired { Parking::Expired } else { Parking::Ready }
    }

    /// Sends one heartbeat, and returns the response's error code, if any.
    pub(super) async fn beat(&self, hold: &FenceHold) -> Result<Option<ResponseError>, LinkerError> {
        let request = static_member::heartbeat(&self.group, hold)
            .with_group_instance_id(self.sent_instance_id().await?);
        let answer = self.client.send(self.coordinator(), request).await;
        let answer = answer.map_err(|error| self.failed("send a heartbeat", error))?;
        Ok(ResponseError::try_from_code(answer.error_code))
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
            let present = self.present(hold);
            let Some(code) = self.try_commit(&present, offsets).await? else {
                return Ok(Membership::Present);
            };
            if !is_another_generation(code) {
                return self.membership_after_error("OffsetCommit", code);
            }
            if let gone @ Membership::Gone(_) = self.renew_after(code, &present).await? {
                return Ok(gone);
            }
        }
        // Another rebalance has started. The caller's next attempt commits the offsets.
        let code = ResponseError::RebalanceInProgress;
        Err(self.failed("commit", self.kafka("OffsetCommit", code)))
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
        for outcome in outcomes.map_err(|error| self.failed("commit", error))?.into_values() {
            let Err(error) = outcome else { continue };
            match error.code().filter(|code| is_another_generation(*code) || is_lost(*code)) {
                Some(code) => return Ok(Some(code)),
                None => return Err(self.failed("commit", error)),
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
        self.kept.lock().has_parking_expired = false;
        let returned_at = self.kept.lock().returned_at;
        self.env.sleep(returned_at.saturating_sub(self.env.elapsed())).await;
        if self.share.lock().is_some() {
            self.heartbeat(hold).await?;
            self.env.sleep(SYNCED_WITHIN).await;
            return Ok(Parking::Ready);
        }
        let joining = self.joining.lock().await;
        if self.kept.lock().is_parked {
            return Ok(Parking::Ready);
        }
        let present = self.present(hold);
        let (id, assignors) = (&present.member_id, &present.assignors);
        let mut renewals = 0..RENEWALS_MAX;
        // Each member must have received an empty assignment, because kafka-python keeps its fetch position
        // in a partition that it is assigned twice in a row.
        let (answer, gathered, parking) = loop {
            let last_members = self
                .kept
                .lock()
                .assignment
                .as_ref()
                .map(|assignment| assignment.members.clone())
                .unwrap_or_default();
            if last_members.iter().any(|member| member != id) {
                self.env.sleep(SYNCED_WITHIN).await;
            }
            let (answer, gathered, parking) = self.gather(id, assignors).await?;
            let mut ids = answer.members.iter().map(|member| member.member_id.as_str());
            let all_were_assigned = ids.all(|one| one == id || last_members.contains(one));
            // The loop may give up: members that still join by then are new, and have no fetch position.
            if all_were_assigned || parking != Parking::Ready || renewals.next().is_none() {
                break (answer, gathered, parking);
            }
            self.withhold(id, assignors, HELD_REJOIN_TIMEOUT).await?;
        };
        {
            let mut kept = self.kept.lock();
            kept.hold = Some(gathered.clone());
            kept.is_parked = parking == Parking::Ready;
            kept.waiting = Some((gathered.generation, self.env.elapsed()));
        }
        drop(joining);
        // Without the trigger, the members wait in SyncGroup, and the coordinator rejects commits until they
        // have an assignment.
        if parking != Parking::Ready
            && let Membership::Gone(why) = self.renew(&gathered).await?
        {
            let problem = format!("the holder of group {} has lost its membership: {why}", self.group);
            return Err(LinkerError::Answer { side: Side::Source, problem, fix: "retry the command".into() });
        }
        if answer.members.iter().any(|member| member.member_id != answer.member_id) {
            self.env.sleep(JOINS_EVERY).await;
        }
        Ok(parking)
    }

    /// Waits until all members have joined, and then parks them by starting the next rebalance.
    async fn gather(
        &self,
        member_id: &str,
        assignors: &[String],
    ) -> Result<(JoinGroupResponse, FenceHold, Parking), LinkerError> {
        loop {
            self.remove_trigger().await?;
            let connection = self.connection_for(&self.trigger_id).await?;
            let joined =
                self.begin(&connection, self.join(member_id, assignors, self.subscription())).await?;
            let answer = self.answered(joined, HELD_REJOIN_TIMEOUT, &mut Vec::new()).await?;
            if let Some(code) = ResponseError::try_from_code(answer.error_code) {
                self.again(code, "JoinGroup")?;
                continue;
            }
            // The trigger must not join earlier: a broker that reads ahead would add it to this generation.
            // The members wait for the holder's assignment.
            let trigger = self.begin(&connection, self.join_as_trigger(assignors, &[])).await?;
            self.kept.lock().trigger = Some(connection);
            // The holder must not release any member until the trigger has joined.
            let gathered = self.hold_of(&answer, assignors);
            // If the trigger is accepted, its response arrives only when the rebalance completes.
            let refusal =
                async { ResponseError::try_from_code(trigger.wait_within(JOIN_MAX).await.ok()?.error_code) };
            let parking = tokio::select! {
                biased;
                code @ Some(_) = refusal => Parking::NoTrigger(code),
                // A heartbeat would not show this: Redpanda returns REBALANCE_IN_PROGRESS until the leader
                // has assigned.
                seen = self.await_join(&self.trigger_id, "") => {
                    if seen?.is_some() { Parking::Ready } else { Parking::NoTrigger(None) }
                }
            };
            return Ok((answer, gathered, parking));
        }
    }

    /// Completes a rebalance if the members were parked for a move that did not happen, or if their share or
    /// standby tasks have changed.
    ///
    /// # Errors
    /// The coordinator is unavailable, or rejects the request.
    pub async fn hold_again(&self, hold: &FenceHold) -> Result<Membership, LinkerError> {
        if !std::mem::take(&mut self.kept.lock().is_parked) && !self.must_reassign() {
            return Ok(Membership::Present);
        }
        self.renew(&self.present(hold)).await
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
        *self.kept.lock() = super::HolderState::default();
        Ok(())
    }

    /// Removes all placeholders, and any holder and trigger by their instance IDs.
    ///
    /// # Errors
    /// As [`Holder::leave`].
    pub async fn leave_by_name(&self, reason: &str) -> Result<(), LinkerError> {
        self.remove_placeholders().await?;
        let holder = MemberIdentity::default().with_group_instance_id(Some(text(&self.instance_id)));
        self.remove(vec![self.trigger(), holder], reason).await?;
        *self.kept.lock() = super::HolderState::default();
        Ok(())
    }

    /// Whether `member` has the member ID that this process received last.
    pub fn is_own(&self, member: &GroupMember) -> bool {
        self.kept.lock().hold.as_ref().is_some_and(|hold| hold.member_id == member.member_id)
    }

    /// The assignors that a described holder offers, as far as the description shows.
    pub fn assignors_of(holder: &GroupMember) -> Vec<String> {
        held_assignor(holder).map_or_else(|| super::offered(""), offered_opaque)
    }

    /// The membership with its current generation.
    pub(super) fn present(&self, hold: &FenceHold) -> FenceHold {
        let kept = self.kept.lock().hold.clone();
        kept.filter(|kept| kept.member_id == hold.member_id).unwrap_or_else(|| hold.clone())
    }

    /// Rejoins after this error code. A new coordinator loads the group's last stable generation, not the
    /// generation in which the members were parked. After ILLEGAL_GENERATION, they are therefore no longer
    /// parked.
    async fn renew_after(&self, code: ResponseError, seen: &FenceHold) -> Result<Membership, LinkerError> {
        if code == ResponseError::IllegalGeneration {
            let _joining = self.joining.lock().await;
            if self.present(seen).generation == seen.generation {
                self.kept.lock().is_parked = false;
            }
        }
        self.renew(seen).await
    }

    /// Completes a rebalance that waits for the holder: rejoins with the current member ID, and sends the
    /// assignments.
    async fn renew(&self, seen: &FenceHold) -> Result<Membership, LinkerError> {
        if is_opaque(seen) {
            return Box::pin(self.keep_opaque(seen)).await;
        }
        let _joining = self.joining.lock().await;
        let is_parked = self.kept.lock().is_parked;
        if self.present(seen).generation != seen.generation || (is_parked && self.may_wait(seen)) {
            return Ok(Membership::Present);
        }
        if is_parked {
            let mut kept = self.kept.lock();
            (kept.is_parked, kept.has_parking_expired) = (false, true);
        }
        // Members that consume a share are not removed for being slow. Only their own timeouts apply.
        let stop_timeout = self.share.lock().map_or(HELD_REJOIN_TIMEOUT, |_| None);
        let mut leads = false;
        for _ in 0..RENEWALS_MAX {
            match self.withhold(&seen.member_id, &seen.assignors, stop_timeout).await {
                // Revoked partitions are reassigned in the next generation, which starts immediately.
                Ok(Some(hold)) if !self.revoking().is_empty() => {
                    leads = true;
                    if !self.await_revocation(&hold, self.env.elapsed() + REVOKED_MAX).await? {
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
        if leads {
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
        Err(self.failed("renew its membership", self.kafka(api, code)))
    }
}

/// How long members wait in their JoinGroup for the holder. Two of its heartbeat intervals may be added, and
/// Sarama times out after 30 s.
const WAIT_MAX: Duration = Duration::from_secs(15);

/// The maximum number of consecutive rebalances in one renewal.
const RENEWALS_MAX: usize = 5;

/// How long a renewal waits for members to revoke partitions. The next heartbeat detects slower members.
const REVOKED_MAX: Duration = Duration::from_secs(1);

/// The membership may continue with another generation.
pub(super) fn is_another_generation(code: ResponseError) -> bool {
    matches!(code, ResponseError::RebalanceInProgress | ResponseError::IllegalGeneration)
}

/// The coordinator does not know this membership.
fn is_lost(code: ResponseError) -> bool {
    use ResponseError as E;
    matches!(code, E::UnknownMemberId | E::FencedInstanceId | E::GroupIdNotFound)
}
