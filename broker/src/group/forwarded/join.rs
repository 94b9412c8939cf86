//! JoinGroup of a forwarded group. One request of a client can outlast a change of the coordinator, and
//! continues on the other side.

use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use kafka_protocol::ResponseError as E;
use towpath_wire::consumer::Subscription;

use super::eligibility::classic_topics;
use super::roster::{Generation, claims_nothing};
use super::{Forwarder, InFlight};
use crate::forward::group::SourceFailure;
use crate::group::classic::{Effects, JoinInput, JoinResult, LeaveInput, MEMBER_ID_REQUIRED_SINCE, Now};
use crate::group::state::Group;

/// How often one request is sent to a coordinator. With [`HOLDER_POLL`], a member waits 20 s for the holder
/// to leave.
const ATTEMPTS_MAX: usize = 200;
const HOLDER_POLL: Duration = Duration::from_millis(100);

/// One request of a client.
struct Join {
    /// Its `member_id` changes when the broker gets a new ID for the member. Clients take their ID from the
    /// response.
    input: JoinInput,
    /// The ID under which the roster lists the member.
    roster_id: String,
    /// The client has no ID yet, and expects MEMBER_ID_REQUIRED.
    requests_id: bool,
    /// The member's ID in [`super::Roster::moved`], if it comes from this broker's coordinator.
    returning_id: Option<String>,
}

impl Forwarder<'_> {
    pub async fn join(&self, input: JoinInput) -> JoinResult {
        let groups = &self.broker.groups;
        let (config, own_id) = (&groups.inner.config, input.member_id.clone());
        // Otherwise this error would first appear at the cutover.
        if !(config.session_timeout_min_ms..=config.session_timeout_max_ms)
            .contains(&input.session_timeout_ms)
        {
            return JoinResult::error(E::InvalidSessionTimeout, &own_id);
        }
        self.recheck_foreign_topics().await;
        let requests_id = own_id.is_empty() && input.version >= MEMBER_ID_REQUIRED_SINCE;
        let mut join = Join { input, roster_id: own_id.clone(), requests_id, returning_id: None };
        for _ in 0..ATTEMPTS_MAX {
            let Some(request) =
                self.choose(|group, now, effects| self.begin_join(group, now, &mut join, effects)).await
            else {
                let response = groups.join(self.ctx, self.group_id(), join.input.clone()).await;
                if response.error != Some(E::UnknownMemberId)
                    || !self.group.lock().roster.moved.contains_key(&response.member_id)
                {
                    return response;
                }
                join.roster_id = response.member_id;
                continue;
            };
            match self.join_source(&mut join, &request).await {
                Ok(None) => {}
                Ok(Some(response)) => return response,
                Err(error) => {
                    self.update_roster(&request, |roster, now| {
                        if join.input.member_id.is_empty()
                            || !(error.is_retriable() || error == E::RebalanceInProgress)
                        {
                            roster.members.remove(&join.roster_id);
                        } else {
                            roster.record_activity(self.ctx, now, &join.roster_id, None);
                        }
                    });
                    return JoinResult::error(error, &own_id);
                }
            }
        }
        JoinResult::error(E::CoordinatorNotAvailable, &own_id)
    }

    /// Chooses the side and the member ID for one attempt. `None` is this broker's coordinator.
    fn begin_join(
        &self,
        group: &mut Group,
        now: Now,
        join: &mut Join,
        effects: &mut Effects,
    ) -> Option<InFlight> {
        let Join { input, roster_id, returning_id, .. } = join;
        if !group.forwards()
            || !self.may_forward(group, now, classic_topics(&input.protocol_type, &input.protocols))
        {
            group.roster.moved.remove(roster_id);
            if group.forwards() {
                self.remove_from_source(group.roster.members.remove_entry(roster_id));
            }
            if group.has_member(roster_id) {
                input.member_id.clone_from(roster_id);
            }
            return None;
        }
        if group.has_member(roster_id) {
            group.send_to_source(now, vec![roster_id.clone()], effects);
        }
        let roster = &mut group.roster;
        let earlier = roster.members.remove(roster_id);
        // A static member sends no LeaveGroup when it closes, so the rebalance would wait for its previous
        // session to expire.
        if input.instance_id.is_some() && self.source.ignores_instance_ids() {
            let previous = roster
                .members
                .iter()
                .find(|(_, other)| other.instance_id == input.instance_id && other.closed.is_cancelled());
            let previous = previous.map(|(id, _)| id.clone());
            self.remove_from_source(previous.and_then(|id| roster.members.remove_entry(&id)));
        }
        if roster.moved.contains_key(roster_id) {
            *returning_id = Some(roster_id.clone());
            // A member that claims partitions must get UNKNOWN_MEMBER_ID, because others may have consumed
            // them since.
            if earlier.is_none() && claims_nothing(&input.protocols) {
                input.member_id.clear();
            }
        }
        *roster_id = if input.member_id.is_empty() {
            self.broker.groups.new_member_id(input)
        } else {
            input.member_id.clone()
        };
        roster.members.extend(earlier.map(|member| (roster_id.clone(), member)));
        let member = roster.record_activity(self.ctx, now, roster_id, input.instance_id.as_deref());
        member.is_provisional = input.member_id.is_empty();
        member.topics = classic_topics(&input.protocol_type, &input.protocols).unwrap_or_default();
        (member.join, member.assignment) = (Some(input.clone()), None);
        member.expires_ms += input.rebalance_timeout_ms.max(0) as u64;
        Some(roster.begin_request())
    }

    /// One attempt on the source. `None`: another attempt follows.
    async fn join_source(&self, join: &mut Join, request: &InFlight) -> Result<Option<JoinResult>, E> {
        if let Some(id) = &join.returning_id
            && !self.check_source_result(self.source.requires_member_id(&join.input).await).await?
        {
            self.update_roster(request, |roster, _| roster.moved.remove(id));
        }
        let mut pending = self.source.clone().join(join.input.clone()).boxed();
        let result = tokio::select! {
            result = &mut pending => result,
            () = self.await_switch(request.switch_count) => {
                self.abandon(join, pending);
                return Ok(None);
            }
            () = self.ctx.closed.cancelled() => return Err(E::CoordinatorNotAvailable),
        };
        let response = self.check_source_result(result).await?;
        let is_moving = join.returning_id.is_some() || self.change(|group, now, _| group.expects_switch(now));
        match response.error {
            None | Some(E::MemberIdRequired) => {}
            // The holder has removed the member. librdkafka would wait a second before its next join, and
            // miss the switch.
            Some(E::UnknownMemberId) if is_moving && claims_nothing(&join.input.protocols) => {
                join.input.member_id.clear();
                return Ok(None);
            }
            // The holder, which is about to leave, does not offer this member's assignor.
            Some(E::InconsistentGroupProtocol) if join.returning_id.is_some() => {
                self.broker.env.sleep(HOLDER_POLL).await;
                return Ok(None);
            }
            Some(error) => return Err(error),
        }
        // A leader assigns only the topics in its own cluster's metadata, so nobody would consume the others.
        let subscribed: Vec<String> = response
            .members
            .iter()
            .filter_map(|member| Subscription::read(&member.metadata))
            .flat_map(|read| read.topics)
            .collect();
        let foreign_topics = self.unmirrored(&subscribed);
        let is_final = foreign_topics.is_empty() && (response.error.is_none() || join.requests_id);
        let recorded = self.update_roster(request, |roster, now| {
            let earlier = roster.members.remove(&join.roster_id);
            let instance_id = join.input.instance_id.as_deref();
            roster
                .members
                .retain(|_, other| instance_id.is_none() || other.instance_id.as_deref() != instance_id);
            roster.members.extend(earlier.map(|member| (response.member_id.clone(), member)));
            roster.foreign_topics.extend(foreign_topics);
            let member = roster.record_activity(self.ctx, now, &response.member_id, instance_id);
            member.is_provisional = false;
            if response.error.is_none() {
                member.generation = Generation { id: response.generation, leader: response.leader.clone() };
            }
        });
        if recorded.is_none() {
            self.abandon(join, ready(Ok(response)).boxed());
            return Ok(None);
        }
        join.roster_id.clone_from(&response.member_id);
        join.input.member_id.clone_from(&response.member_id);
        self.announce_client().await;
        Ok(is_final.then_some(response))
    }

    /// A join without a member ID creates a member on the source that only its response names. That member is
    /// removed, or the source's next rebalance would wait for its session to expire.
    fn abandon(&self, join: &Join, pending: BoxFuture<'static, Result<JoinResult, SourceFailure>>) {
        if !join.input.member_id.is_empty() {
            return;
        }
        let source = self.source.clone();
        self.broker.groups.inner.spawn("the removal of a member from the source", async move {
            if let Ok(JoinResult { member_id, error: None | Some(E::MemberIdRequired), .. }) = pending.await {
                // After a failure, the member's session expires.
                let _ = source.leave(&[LeaveInput { member_id, instance_id: None }]).await;
            }
        });
    }
}
