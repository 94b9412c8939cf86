//! Holds a group whose assignments have user data in an unknown format, such as a Faust application. Its
//! members would fail on any assignment of the holder's, so they get none: the group stays in a rebalance
//! that waits for the holder.
//!
//! A coordinator stores a group only with an assignment. So the holder first joins a generation of the
//! members' own leader, and keeps that member ID. The next coordinator loads that generation, and waits for
//! the holder too. The members have new IDs by then, so their stored assignments are void.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::JoinGroupResponse;
use towpath_linker_base::error::LinkerError;
use towpath_plans::transition::FenceHold;
use towpath_wire::client::Connection;
use towpath_wire::client::admin::GroupMember;
use towpath_wire::consumer::NO_PARTITIONS;

use super::eager::SecondJoin;
use super::keeping::is_another_generation;
use super::stop::{FREE_RACES, ROUNDS_MIN};
use super::{
    HELD_REJOIN_TIMEOUT, Holder, HolderState, JOIN_TIMEOUT, PREPARING, Removed, STABLE, SYNCED_WITHIN, Stop,
    offered_assignors, opaque_obstacle,
};
use crate::fence::{JOIN_RETRY_BACKOFF, Membership};
use crate::members::Members;

/// The last of such a holder's assignors, which marks its membership in the journal.
const MARKER: &str = "towpath-opaque";
/// Followed by the assignor, this is the holder's client ID. The description of a rebalancing group shows no
/// assignor otherwise.
const CLIENT_ID_PREFIX: &str = "towpath-holder:";
/// A new generation restarts the rebalance timeout, which must not end before the holder's session would.
const GENERATION_INTERVAL: Duration = Duration::from_secs(600);

/// The group's assignor, if its assignments are opaque, or if the group is held for that reason.
pub fn opaque_assignor(description: &Members) -> Option<String> {
    // KafkaJS, whose assignors are spelled this way, ignores that data, and would run out of retries in an
    // open rebalance.
    if !description.protocol.ends_with("Assigner")
        && description.live.iter().any(|member| member.has_opaque_assignment)
    {
        Some(description.protocol.clone())
    } else {
        description.fence.iter().chain(&description.live).find_map(held_assignor).map(str::to_owned)
    }
}

/// Whether the members of this hold wait in a rebalance.
pub fn is_opaque(hold: &FenceHold) -> bool {
    hold.assignors.last().is_some_and(|last| last == MARKER)
}

pub fn held_assignor(holder: &GroupMember) -> Option<&str> {
    holder.client_id.strip_prefix(CLIENT_ID_PREFIX)
}

pub(super) fn offered_opaque_assignors(assignor: &str) -> Vec<String> {
    [offered_assignors(assignor), vec![MARKER.into()]].concat()
}

impl Holder {
    /// As [`Holder::can_hold`], on this cluster. Opaque assignments require static membership.
    ///
    /// # Errors
    /// The coordinator does not respond.
    pub async fn can_hold_here(&self, description: &Members) -> Result<bool, LinkerError> {
        Ok(Holder::can_hold(description)
            && (opaque_assignor(description).is_none() || self.is_static().await?))
    }

    /// [`Holder::stop`] for members of this assignor, which need not have joined yet.
    ///
    /// # Errors
    /// As [`Holder::stop`].
    pub async fn stop_opaque(
        &self,
        assignor: &str,
        description: &Members,
        options: Stop,
        removed: &mut Removed,
    ) -> Result<FenceHold, LinkerError> {
        let _joining = self.joining.lock().await;
        *self.local_state.lock() = HolderState::default();
        let (began, mut rounds) = (self.env.elapsed(), 0);
        let earlier = description.fence.as_ref().filter(|ours| held_assignor(ours).is_some());
        if description.fence.is_some() && earlier.is_none() {
            // A static member that is replaced keeps its client ID.
            self.leave_by_instance_id("the group needs another kind of hold").await?;
        }
        let mut hold = self.hold_of(&JoinGroupResponse::default(), &offered_opaque_assignors(assignor));
        hold.member_id = earlier.map(|ours| ours.member_id.clone()).unwrap_or_default();
        // If an earlier holder is taken over, no member's leader may assign partitions again.
        let (mut is_stored, mut in_order) = (earlier.is_some(), options.in_order && earlier.is_none());
        let mut before = description.clone();
        while rounds < ROUNDS_MIN + FREE_RACES {
            rounds += 1;
            let has_stopped = if !is_stored {
                let connection = self.identity.connection_as(&format!("{CLIENT_ID_PREFIX}{assignor}")).await;
                let connection =
                    connection.map_err(|error| self.request_error("reach its coordinator", error))?;
                let join = self
                    .begin(&connection, self.join(&hold.member_id, &hold.assignors, self.subscription()))
                    .await?;
                let stop_timeout =
                    if before.live.is_empty() { HELD_REJOIN_TIMEOUT } else { Some(options.stop_timeout) };
                let joined = self.await_join_response(join, stop_timeout, &mut removed.late).await?;
                if let Some(code) = ResponseError::try_from_code(joined.error_code) {
                    self.prepare_retry(code, "JoinGroup")?;
                    self.env.sleep(JOIN_RETRY_BACKOFF).await;
                    continue;
                }
                hold = self.hold_of(&joined, &hold.assignors);
                let is_leader = joined.leader == joined.member_id;
                is_stored = !is_leader && self.sync(&connection, &hold, Vec::new()).await?;
                is_leader
            } else if in_order {
                self.park_opaque(&hold, &before, options.stop_timeout, &mut removed.late).await?
            } else {
                removed.late.extend(before.live.clone());
                true
            };
            if has_stopped {
                if self.next_generation(&hold).await? {
                    return Ok(self.current_hold(&hold));
                }
                in_order = false;
            }
            self.env.sleep(SYNCED_WITHIN).await;
            before = self.describe_group(&self.instance_ids()).await?;
            if before.state == STABLE {
                self.end_pause();
            }
            if let Some(obstacle) = opaque_obstacle(&before) {
                (in_order, removed.obstacle) = (false, Some(obstacle.reason));
            }
        }
        Err(self.not_stopped_error(rounds, self.env.elapsed() - began))
    }

    /// One race as in `eager`, in which the absent holder keeps the next rebalance open. Returns whether no
    /// member has a partition.
    async fn park_opaque(
        &self,
        hold: &FenceHold,
        before: &Members,
        stop_timeout: Duration,
        late: &mut Vec<GroupMember>,
    ) -> Result<bool, LinkerError> {
        let request_error = |error| self.request_error("join", error);
        let (own, other) = tokio::try_join!(self.connection(), self.connection())?;
        let trigger = self.join_as_trigger(&hold.assignors, &[]);
        self.remove_trigger().await?;
        let first = self.begin(&other, trigger.clone()).await?;
        self.await_member_visible(&self.trigger_id, "").await?.ok_or_else(|| self.group_full_error())?;
        let join = self.begin(&own, self.join(&hold.member_id, &hold.assignors, self.subscription())).await?;
        let mut second = self.begin(&own, trigger.clone()).await?;
        let joined = self.await_join_response(join, Some(stop_timeout), late).await?;
        let mut first = first.wait_within(JOIN_TIMEOUT).await.map_err(request_error)?;
        if first.error_code == ResponseError::FencedInstanceId.code() {
            // A broker that reads ahead has replaced the first join with the second.
            first = second.wait_within(JOIN_TIMEOUT).await.map_err(request_error)?;
            second = self.begin(&own, trigger).await?;
        }
        if let Some(code) = ResponseError::try_from_code(joined.error_code) {
            return self.prepare_retry(code, "JoinGroup").map(|()| false);
        }
        let Some(SecondJoin { now, was_late }) = self.await_second_join(&first.member_id).await? else {
            return Ok(false);
        };
        let is_ours = joined.leader == joined.member_id || joined.leader == first.member_id;
        let ids = |description: &Members| {
            description.live.iter().map(|one| one.member_id.clone()).collect::<BTreeSet<_>>()
        };
        if now.state != PREPARING || !(is_ours || (!was_late && ids(&now) == ids(before))) {
            return Ok(false);
        }
        self.remove_trigger().await?;
        Ok(second.wait_within(JOIN_TIMEOUT).await.map_err(request_error)?.error_code
            == ResponseError::UnknownMemberId.code())
    }

    /// Keeps the holder's session alive, and the rebalance open.
    pub(super) async fn heartbeat_opaque(&self, hold: &FenceHold) -> Result<Membership, LinkerError> {
        let _joining = self.joining.lock().await;
        let hold = self.current_hold(hold);
        let code = self.send_heartbeat(&hold).await?;
        if let Some(code) = code.filter(|code| !is_another_generation(*code)) {
            return self.membership_after_error("Heartbeat", code);
        }
        let description = self.describe_group(&self.instance_ids()).await?;
        if description.live.iter().any(|member| {
            description.state == STABLE && member.instance_id.is_some() && !member.assigned.is_empty()
        }) {
            return Ok(Membership::Gone(
                "a new coordinator has restored the assignments of static members".into(),
            ));
        }
        let is_open =
            description.state == PREPARING || (description.state == STABLE && description.live.is_empty());
        let is_due = self.env.elapsed() >= self.local_state.lock().generation_due;
        if !is_open || is_due || code == Some(ResponseError::IllegalGeneration) {
            if !self.next_generation(&hold).await? {
                return Ok(Membership::Gone("another member leads the group".into()));
            }
        } else if !self.may_wait(&hold) {
            // Their requests would time out. Clients rejoin after UNKNOWN_MEMBER_ID without notifying the
            // application.
            self.evict_members(&description.live).await?;
            self.local_state.lock().waiting = None;
        }
        Ok(Membership::Present)
    }

    /// Removes all members, and passes through a generation in which none gets an assignment. `false`: a new
    /// member has led it.
    async fn next_generation(&self, hold: &FenceHold) -> Result<bool, LinkerError> {
        let connection = self.connection().await?;
        let description = self.describe_group(&self.instance_ids()).await?;
        // A member that is removed while it waits for its assignment gets no response.
        if description.is_rebalancing() && description.state != PREPARING && !description.live.is_empty() {
            self.open_rebalance(&connection, hold).await?;
        }
        self.remove_trigger().await?;
        self.evict().await?;
        let joined = loop {
            let join = self
                .begin(&connection, self.join(&hold.member_id, &hold.assignors, self.leader_subscription()))
                .await?;
            let joined = self.await_join_response(join, HELD_REJOIN_TIMEOUT, &mut Vec::new()).await?;
            if !self.session.retries_after(&joined) {
                break joined;
            }
        };
        if let Some(code) = ResponseError::try_from_code(joined.error_code) {
            self.client.forget_route(&self.coordinator());
            return Err(self.request_error("join", self.kafka_error("JoinGroup", code)));
        }
        let hold = self.hold_of(&joined, &hold.assignors);
        let own = vec![(joined.member_id.clone(), Bytes::from_static(NO_PARTITIONS))];
        if joined.members.len() != 1 || !self.sync(&connection, &hold, own).await? {
            self.open_rebalance(&connection, &hold).await?;
        }
        let is_leader = joined.leader == joined.member_id;
        let generation_due =
            if is_leader { self.env.elapsed() + GENERATION_INTERVAL } else { Duration::ZERO };
        *self.local_state.lock() = HolderState { hold: Some(hold), generation_due, ..HolderState::default() };
        Ok(is_leader)
    }

    /// The trigger joins and leaves, after which the group waits for the holder.
    async fn open_rebalance(&self, connection: &Connection, hold: &FenceHold) -> Result<(), LinkerError> {
        self.remove_trigger().await?;
        let _join = self.begin(connection, self.join_as_trigger(&hold.assignors, &[])).await?;
        self.await_member_visible(&self.trigger_id, "").await?.ok_or_else(|| self.group_full_error())?;
        self.remove_trigger().await
    }
}
