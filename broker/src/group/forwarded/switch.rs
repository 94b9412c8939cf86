//! Moves the members of a forwarded group between the two coordinators when its route changes.

use std::sync::Arc;
use std::time::Duration;

use towpath_wire::private::{
    ForwardingState, GroupOp, LinkGroupError, LinkGroupRequest, LinkGroupResponse, code,
};

use super::Forwarder;
use super::roster::{DEFAULT_SESSION_MS, ForwardedMember, claims_nothing};
use crate::client::SourceConnections;
use crate::forward::group::{SourceFailure, SourceGroup};
use crate::group::classic::{Effects, JoinInput, LeaveInput, Now};
use crate::group::consumer::HeartbeatInput;
use crate::group::state::Group;

const REMOVAL_ATTEMPTS: usize = 10;
const REMOVAL_RETRY: Duration = Duration::from_secs(1);

impl Group {
    /// Rejects an operation that would take the partitions from forwarded members before they have committed.
    pub(in crate::group) fn check_forwarded(&mut self, op: &GroupOp, now: Now) -> Result<(), LinkGroupError> {
        self.roster.expire(now);
        if *op != (GroupOp::Forward { settings: None }) || self.roster.members.is_empty() {
            return Ok(());
        }
        Err(LinkGroupError {
            code: code::ROUTE_CONFLICT,
            message: "instances consume through the target, and would be held".to_owned(),
            fix: Some("keep `redeploy: rolling`, or first redeploy the instances to the source".to_owned()),
        })
    }

    pub(in crate::group) fn has_forwarded_members(&self) -> bool {
        !self.roster.members.is_empty()
    }

    /// Whether a rollback can keep the members in their first join, and continue that join on the source.
    /// librdkafka would delay a second join by a second, unless it has revoked partitions in between.
    ///
    /// These two assignors are all of librdkafka's eager ones. With another assignor, a join may claim
    /// partitions.
    pub(in crate::group) fn can_return_in_one_join(&self) -> bool {
        self.forwarding().is_some()
            && matches!(self.classic.protocol(), Some("range" | "roundrobin"))
            && self.classic.members().all(|member| claims_nothing(&member.protocols))
    }

    /// Applies a new route, before the coordinator releases its held members.
    pub(in crate::group) fn follow_forwarding(
        &mut self,
        was_forwarding: bool,
        now: Now,
        effects: &mut Effects,
    ) {
        let stays_frozen = self.is_draining() && self.roster.freeze.is_some();
        if stays_frozen || (was_forwarding && self.forwards()) {
            return;
        }
        (self.roster.freeze, self.roster.adopted_members) = (None, 0);
        if self.forwards() {
            self.return_members(now, effects);
        } else if was_forwarding || self.has_forwarded_members() {
            self.receive_members(now, effects);
        }
    }

    /// Members without partitions become held members. The others get UNKNOWN_MEMBER_ID, and drop their
    /// partitions.
    fn receive_members(&mut self, now: Now, effects: &mut Effects) {
        self.roster.switch_count += 1;
        self.roster.foreign_topics.clear();
        for (id, member) in std::mem::take(&mut self.roster.members) {
            if let Some(join) = member.join.as_ref().filter(|_| member.owns_nothing()) {
                self.roster.moved.insert(id.clone(), now.mono_ms + member.session_ms());
                if self.consumer.is_none() && !member.closed.is_cancelled() {
                    self.classic.add_idle(
                        now,
                        JoinInput { new_member_id: id.clone(), ..join.clone() },
                        member.generation.id,
                        effects,
                    );
                }
            }
            if !member.is_provisional {
                self.roster.departed.insert(id, member);
            }
        }
    }

    fn return_members(&mut self, now: Now, effects: &mut Effects) {
        self.roster.switch_count += 1;
        self.roster.moved.clear();
        // After a cutover that is undone, the source still has the members.
        self.roster.members.append(&mut self.roster.departed);
        let ids = self.member_ids();
        self.send_to_source(now, ids, effects);
    }

    /// Removes held members from this coordinator. Their waiting joins continue on the source.
    pub(super) fn send_to_source(&mut self, now: Now, ids: Vec<String>, effects: &mut Effects) {
        self.roster.moved.extend(ids.iter().map(|id| (id.clone(), now.mono_ms + DEFAULT_SESSION_MS)));
        let leaving: Vec<_> =
            ids.into_iter().map(|member_id| LeaveInput { member_id, instance_id: None }).collect();
        match &mut self.consumer {
            Some(consumer) => drop(consumer.leave(now, &leaving, effects)),
            None => drop(self.classic.leave(now, &leaving, effects)),
        }
    }
}

impl Forwarder<'_> {
    /// Executes an operation of the link, including its requests to the source.
    pub async fn link_group(&self, request: LinkGroupRequest) -> LinkGroupResponse {
        let op = request.op.clone();
        let mut response = self.broker.groups.link_group(request).await;
        let (None, Some(state)) = (&response.error, &mut response.state) else { return response };
        let not_frozen = match op {
            GroupOp::Freeze { attempt, for_ms } => self.freeze(attempt, for_ms).await.err(),
            GroupOp::Thaw => {
                self.thaw();
                None
            }
            GroupOp::Confirm { identical } => {
                self.confirm(identical);
                None
            }
            _ => None,
        };
        self.change(|group, now, _| {
            // Not while the route is `draining`: the holder would have to rebalance during the pause.
            if !group.is_draining() {
                self.remove_from_source(std::mem::take(&mut group.roster.departed));
            }
            let return_obstacle = self.return_obstacle(group, now);
            state.forwarding = group.forwarding_state(now).map(|state| ForwardingState {
                not_frozen,
                return_obstacle,
                ..state
            });
        });
        response
    }

    /// Removes members in the background, so that the source's next rebalance does not wait for their
    /// sessions to expire.
    pub(super) fn remove_from_source(&self, members: impl IntoIterator<Item = (String, ForwardedMember)>) {
        let mut members: Vec<_> = members.into_iter().collect();
        if members.is_empty() {
            return;
        }
        let source = SourceGroup { connections: SourceConnections::default(), ..self.source.clone() };
        let (env, group) = (self.broker.env.clone(), Arc::clone(&self.group));
        self.broker.groups.inner.spawn("the removal of members from the source", async move {
            for _ in 0..REMOVAL_ATTEMPTS {
                let Err(failure) = remove(&source, &members).await else { return };
                tracing::info!(
                    group = source.group_id,
                    ?failure,
                    "cannot remove departed members from the source yet"
                );
                env.sleep(REMOVAL_RETRY).await;
                // A KIP-848 member keeps its ID when it returns to the source.
                members.retain(|(id, _)| !group.lock().roster.members.contains_key(id));
            }
        });
    }
}

/// A member that the source rejects is gone already.
async fn remove(source: &SourceGroup, members: &[(String, ForwardedMember)]) -> Result<(), SourceFailure> {
    let mut classic = Vec::new();
    for (id, member) in members {
        if member.uses_consumer_protocol {
            let leave = HeartbeatInput { member_id: id.clone(), epoch: -1, ..HeartbeatInput::default() };
            let _ = source.consumer_heartbeat(&leave).await?;
        } else {
            classic.push(LeaveInput { member_id: id.clone(), instance_id: None });
        }
    }
    if !classic.is_empty() {
        source.leave(&classic).await?;
    }
    Ok(())
}
