//! SyncGroup, Heartbeat and LeaveGroup of a forwarded group.
//!
//! A move gives the members an empty assignment, after which they send nothing for a heartbeat interval. So
//! the broker delays that SyncGroup response until the switch, and then returns REBALANCE_IN_PROGRESS
//! instead: the member joins the new coordinator at once. In a rollback, most eager members send no such
//! SyncGroup request ([`Group::can_return_in_one_join`]).

use std::time::Duration;

use kafka_protocol::ResponseError as E;
use tokio::time::timeout;

use super::roster::claims_nothing;
use super::{Forwarder, InFlight, Side};
use crate::group::classic::{LeaveInput, SyncInput, SyncResult};
use crate::group::state::Group;

const SYNC_DELAY_MAX_MS: u64 = 3_000;
const REBALANCE_POLL: Duration = Duration::from_millis(100);

fn sync_delay(session_ms: u64) -> Duration {
    Duration::from_millis(SYNC_DELAY_MAX_MS.min(session_ms / 3))
}

impl Forwarder<'_> {
    pub async fn sync(&self, input: SyncInput) -> SyncResult {
        let (side, switch_count) =
            self.choose(|group, _, _| (group.side_of(&input.member_id), group.roster.switch_count)).await;
        let synced = async {
            match side {
                Side::Target => Ok(self.sync_target(input).await),
                Side::Source(request) => self.sync_source(&input, &request).await,
                Side::Rejoin => Err(E::RebalanceInProgress),
            }
        };
        tokio::select! {
            biased;
            () = self.await_switch(switch_count) => SyncResult::error(E::RebalanceInProgress),
            synced = synced => synced.unwrap_or_else(SyncResult::error),
            () = self.ctx.closed.cancelled() => SyncResult::error(E::CoordinatorNotAvailable),
        }
    }

    async fn sync_target(&self, input: SyncInput) -> SyncResult {
        let id = input.member_id.clone();
        let response = self.broker.groups.sync(self.ctx, self.group_id(), input).await;
        let is_stopped = |group: &Group| group.classic.has_revoked(&id) || group.is_draining();
        let delay = self.change(|group, _, _| {
            let member = group.classic.members().find(|member| member.id == id)?;
            let owns_nothing = member.stream_thread().is_none() && claims_nothing(&member.protocols);
            (response.error.is_none() && owns_nothing && is_stopped(group))
                .then(|| sync_delay(member.session_timeout_ms.max(0) as u64))
        });
        let Some(delay) = delay else { return response };
        match timeout(delay, self.wait_until(|group| !is_stopped(group))).await {
            Ok(()) => SyncResult::error(E::RebalanceInProgress),
            Err(_) => response,
        }
    }

    async fn sync_source(&self, input: &SyncInput, request: &InFlight) -> Result<SyncResult, E> {
        let (member_id, instance_id) = (&input.member_id, input.instance_id.as_deref());
        let response = self.check_source_result(self.source.sync(input).await).await?;
        if let Some(error) = response.error {
            return Err(error);
        }
        let delay = self.update_roster(request, |roster, now| {
            let member = roster.record_activity(self.ctx, now, member_id, instance_id);
            member.assignment = Some(response.assignment.clone());
            member.owns_nothing().then(|| sync_delay(member.session_ms()))
        });
        // After a switch, the member counts as one without partitions, and must not learn of any.
        let delay = delay.ok_or(E::RebalanceInProgress)?;
        let Some(delay) = delay.filter(|_| self.change(|group, now, _| group.expects_switch(now))) else {
            return Ok(response);
        };
        // The holder may need another rebalance, which must not wait for this member.
        let rebalance = async {
            self.broker.env.sleep(REBALANCE_POLL).await;
            while matches!(self.source.heartbeat(member_id, instance_id, input.generation).await, Ok(Ok(())))
            {
                self.broker.env.sleep(REBALANCE_POLL).await;
            }
        };
        if timeout(delay, rebalance).await.is_ok() { Err(E::RebalanceInProgress) } else { Ok(response) }
    }

    pub async fn heartbeat(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<(), E> {
        self.recheck_foreign_topics().await;
        let side = self.choose(|group, now, _| match group.side_of(member_id) {
            Side::Target if self.may_forward_held(group, now, member_id) => Side::Rejoin,
            side => side,
        });
        let result = match side.await {
            Side::Target => {
                self.broker.groups.heartbeat(self.group_id(), member_id, instance_id, generation).await
            }
            Side::Source(request) => {
                self.heartbeat_source(member_id, instance_id, generation, &request).await
            }
            Side::Rejoin => Err(E::RebalanceInProgress),
        };
        // A switch during this request has removed the member from the coordinator that responded.
        if self.group.lock().roster.moved.contains_key(member_id) {
            Err(E::RebalanceInProgress)
        } else {
            result
        }
    }

    async fn heartbeat_source(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
        request: &InFlight,
    ) -> Result<(), E> {
        let result =
            self.check_source_result(self.source.heartbeat(member_id, instance_id, generation).await).await?;
        match result {
            Ok(()) | Err(E::RebalanceInProgress) => {
                let topics = self.update_roster(request, |roster, now| {
                    roster.record_activity(self.ctx, now, member_id, instance_id).topics.clone()
                });
                self.announce_client().await;
                // The member is held when it joins again.
                if !self.change(|group, now, _| self.may_forward(group, now, Ok(topics.unwrap_or_default())))
                {
                    return Err(E::RebalanceInProgress);
                }
            }
            Err(E::UnknownMemberId | E::FencedInstanceId) => {
                let removed =
                    self.update_roster(request, |roster, _| roster.members.remove(member_id)).flatten();
                // franz-go reports UNKNOWN_MEMBER_ID to the application if a heartbeat returns it, but not if
                // a join does.
                if result == Err(E::UnknownMemberId) && removed.is_some_and(|member| member.owns_nothing()) {
                    return Err(E::RebalanceInProgress);
                }
            }
            Err(_) => {}
        }
        result
    }

    /// Returns one result for each member, in their order.
    pub async fn leave(&self, leaving: &[LeaveInput]) -> Result<Vec<Result<(), E>>, E> {
        let request = self.choose(|group, _, _| {
            self.remove_from_source(
                leaving.iter().filter_map(|member| group.roster.departed.remove_entry(&member.member_id)),
            );
            group.forwards().then(|| group.roster.begin_request())
        });
        let request = request.await;
        let mut results = self.broker.groups.leave(self.group_id(), leaving).await?;
        if request.is_some() && results.contains(&Err(E::UnknownMemberId)) {
            let on_source = self.check_source_result(self.source.leave(leaving).await).await?;
            results = results.into_iter().zip(on_source).map(|(here, there)| here.or(there)).collect();
        }
        let roster = &mut self.group.lock().roster;
        for (member, result) in leaving.iter().zip(&mut results) {
            roster.members.remove(&member.member_id);
            if roster.moved.remove(&member.member_id).is_some() {
                *result = Ok(());
            }
        }
        Ok(results)
    }
}
