//! Stops the members of an eager assignor with a single rebalance. They have revoked and committed when they
//! join, so it only remains to confirm that their leader gave them nothing new. A second rebalance would
//! confirm it, but librdkafka waits a second before it joins one.
//!
//! The coordinator's behavior confirms it too. A static member that joins without its member ID starts a
//! rebalance in `CompletingRebalance`, which discards the leader's assignment, and starts none in `Stable`
//! (`updateStaticMemberAndRebalance` in Kafka 2.8 and 3.9, `updateStaticMemberThenRebalanceOrCompleteJoin` in
//! 4.1). So the trigger joins twice, back to back. In between it requests a member ID and never uses it: the
//! group waits for this *pending* member (KIP-394), until the holder has joined and removed all other
//! members.
//!
//! Apache Kafka reads the requests behind the first join only when that join completes. Redpanda and AutoMQ
//! read them at once: the second join replaces the first, and the pending member keeps the rebalance open.
//! The holder then polls with three requests, back to back, of which only the last one can wait: the pending
//! member leaves, a new one is requested, and the trigger joins again. If all members have joined, the first
//! request completes the rebalance, and the other two have their usual effect. If not, they restore the
//! previous state.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt, Shared};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest};
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::failpoint;
use towpath_plans::transition::FenceHold;
use towpath_wire::client::{Connection, Pending};
use towpath_wire::consumer::{ASSIGNORS, is_cooperative};

use super::stop::StopState;
use super::vacate::Method;
use super::{
    HELD_REJOIN_TIMEOUT, Holder, HolderState, JOIN_POLL_INTERVAL, JOIN_TIMEOUT, JOIN_VISIBLE_WITHIN,
    LIBRDKAFKA_JOIN_INTERVAL, POLL_INTERVAL, PREPARING, STABLE, SYNCED_WITHIN, TEMPORARY_SESSION_MS, by_id,
};
use crate::members::{self, Members};

/// A JoinGroup response that may still be pending. `None`: the response was lost.
type SharedJoinResponse = Shared<BoxFuture<'static, Option<JoinGroupResponse>>>;

/// The two requests behind the trigger's first join. The coordinator processes them even if the stop is
/// cancelled.
#[derive(Clone)]
pub(super) struct PipelinedJoins {
    pending: SharedJoinResponse,
    second: SharedJoinResponse,
    /// The pending member of the previous poll. The request that removes it may be lost.
    replaced: Option<String>,
}

impl PipelinedJoins {
    /// `None` if the coordinator returned no member ID.
    async fn pending_id(&self) -> Option<String> {
        let join_response = self.pending.clone().await?;
        (join_response.error_code == ResponseError::MemberIdRequired.code())
            .then(|| join_response.member_id.to_string())
    }
}

/// After this many lost races, the members are stopped with placeholders, which takes two more rebalances.
const LOST_RACES_MAX: usize = 3;
/// How long the pending member is relied on: half of its session.
pub(super) const PARKED_MAX: Duration = Duration::from_millis(TEMPORARY_SESSION_MS as u64 / 2);
/// The time between two polls of a broker that reads ahead. Each poll may add this time to the pause.
const READ_AHEAD_POLL_INTERVAL: Duration = Duration::from_millis(40);
/// Removed members join again in this time: librdkafka waits a second, is rejected, and waits another.
const REJOINED_WITHIN: Duration = Duration::from_millis(2_200);

/// The result of one rebalance.
enum RebalanceOutcome {
    /// No member has a partition. The group waits for the `pending` member, at least until `deadline`.
    Parked { pending: String, deadline: Duration },
    /// The members' leader was faster than the trigger, so the members have resumed consuming.
    Assigned,
    /// Members joined or left, or a response was lost.
    Unknown,
    /// The coordinator rejected the trigger, or the members use another assignor now.
    Rejected,
}

/// The group after the second JoinGroup request of the rebalance trigger.
pub(super) struct SecondJoin {
    pub now: Members,
    /// Whether the group had left `CompletingRebalance` before. The leader may then have assigned partitions,
    /// and a member may have started the current rebalance.
    pub was_late: bool,
}

/// Whether members are known to revoke everything before they join.
pub(super) fn is_eager(assignor: &str) -> bool {
    ASSIGNORS.contains(&assignor) && !is_cooperative(assignor)
}

/// Whether the members revoked all partitions in the one rebalance between two descriptions. For a custom
/// assignor, this is inferred from their subscriptions. `None`: the descriptions are inconclusive.
pub(super) fn has_revoked(assignor: &str, before: &Members, after: &Members) -> Option<bool> {
    if ASSIGNORS.contains(&assignor) {
        return Some(is_eager(assignor));
    }
    if after.live.iter().any(|member| !member.claimed.is_empty()) {
        return Some(false);
    }
    let mut owners = before.live.iter().filter(|member| !member.assigned.is_empty());
    let has_joined = owners.any(|owner| after.live.iter().any(|member| member.member_id == owner.member_id));
    let is_idle = after.live.iter().all(|member| member.assigned.is_empty());
    // A holder that replaces an earlier holder starts no rebalance.
    let id = |description: &Members| description.fence.as_ref().map(|holder| holder.member_id.clone());
    let has_rebalanced = before.fence.is_none() || id(before) == id(after);
    match after.state == STABLE {
        true if has_joined && has_rebalanced => Some(true),
        true if is_idle => Some(false),
        _ => None,
    }
}

impl Holder {
    /// Makes one attempt to stop the members. `None`: they may have partitions again.
    pub(super) async fn stop_eager(
        &self,
        stopping: &mut StopState<'_>,
    ) -> Result<Option<FenceHold>, LinkerError> {
        match self.park_eager(stopping).await? {
            RebalanceOutcome::Parked { pending, deadline } => {
                match self.lead_parked(&pending, deadline, stopping).await? {
                    Some(hold) => return Ok(Some(hold)),
                    None => stopping.eager = None,
                }
            }
            RebalanceOutcome::Assigned => {
                stopping.extra_rounds += 1;
                self.env.sleep(SYNCED_WITHIN).await;
                // Partitions that the leader has assigned to the trigger are still paused.
                if stopping.trigger_topics.is_empty() {
                    self.end_pause();
                }
                stopping.description = self.describe_group(&self.instance_ids()).await?;
                if stopping.extra_rounds >= LOST_RACES_MAX
                    && stopping.method.is_some()
                    && self.plan_claim(&stopping.description, Method::Placeholders).await?.is_ok()
                {
                    (stopping.eager, stopping.avoids_race) = (None, true);
                }
                return self.remove_pending().await.map(|()| None);
            }
            RebalanceOutcome::Unknown => {}
            RebalanceOutcome::Rejected => stopping.eager = None,
        }
        self.remove_pending().await?;
        // The parked members now resume, which ends their pause.
        let deadline = self.env.elapsed() + LIBRDKAFKA_JOIN_INTERVAL + SYNCED_WITHIN;
        loop {
            stopping.description = self.describe_group(&self.instance_ids()).await?;
            self.env.sleep(SYNCED_WITHIN).await;
            if stopping.description.state == STABLE {
                self.end_pause();
                return Ok(None);
            }
            if self.env.elapsed() >= deadline {
                return Ok(None);
            }
        }
    }

    async fn park_eager(&self, stopping: &mut StopState<'_>) -> Result<RebalanceOutcome, LinkerError> {
        let Some((first, pipelined_joins)) = self.await_members(stopping).await? else {
            return Ok(RebalanceOutcome::Unknown);
        };
        let deadline = self.env.elapsed() + PARKED_MAX;
        // The descriptions begin at once: while the coordinator is slow to read the queued requests, a whole
        // generation can pass.
        let second_join = if first.error_code != 0
            || first.protocol_name.as_deref() != stopping.eager.as_deref()
        {
            Err(RebalanceOutcome::Rejected)
        } else {
            tokio::select! {
                biased;
                second = pipelined_joins.second.clone() => {
                    let is_stable = second.is_some_and(|it| it.error_code == 0 && it.generation_id == first.generation_id);
                    Err(if is_stable { RebalanceOutcome::Assigned } else { RebalanceOutcome::Unknown })
                }
                now = self.await_second_join(&first.member_id) => now?.ok_or(RebalanceOutcome::Unknown),
            }
        };
        if pipelined_joins
            .pending
            .clone()
            .await
            .is_some_and(|it| it.error_code == ResponseError::GroupMaxSizeReached.code())
        {
            return Err(self.group_full_error());
        }
        let SecondJoin { now, was_late } = match second_join {
            Ok(second_join) => second_join,
            Err(round) => return Ok(round),
        };
        let pending = pipelined_joins.pending_id().await;
        // A member that joined or left may have started this rebalance, after an assignment.
        let ids = |description: &Members| {
            description.live.iter().map(|one| one.member_id.clone()).collect::<BTreeSet<_>>()
        };
        let is_leader = first.leader == first.member_id;
        let is_parked =
            now.state == PREPARING && (is_leader || (!was_late && ids(&now) == ids(&stopping.description)));
        Ok(match pending {
            Some(pending) if is_parked => RebalanceOutcome::Parked { pending, deadline },
            _ if now.state == STABLE => RebalanceOutcome::Assigned,
            _ => RebalanceOutcome::Unknown,
        })
    }

    /// Waits until the trigger has replaced its membership `first_id`. `None`: the coordinator has not
    /// processed that request.
    pub(super) async fn await_second_join(&self, first_id: &str) -> Result<Option<SecondJoin>, LinkerError> {
        let (deadline, mut was_late) = (self.env.elapsed() + JOIN_VISIBLE_WITHIN, false);
        while self.env.elapsed() < deadline {
            let now = self.describe_group(&[&self.trigger_id, &self.instance_id]).await?;
            let trigger =
                now.fence.as_ref().filter(|ours| ours.instance_id.as_ref() == Some(&self.trigger_id));
            if trigger.is_some_and(|trigger| trigger.member_id != first_id) {
                return Ok(Some(SecondJoin { now, was_late }));
            }
            was_late |= [STABLE, PREPARING].contains(&now.state.as_str());
            self.env.sleep(JOIN_POLL_INTERVAL).await;
        }
        Ok(None)
    }

    /// Starts a rebalance. Returns the trigger's response at its end, and the requests behind that join.
    /// `None`: a response was lost.
    async fn await_members(
        &self,
        stopping: &mut StopState<'_>,
    ) -> Result<Option<(JoinGroupResponse, PipelinedJoins)>, LinkerError> {
        let mut connection = self.connection().await?;
        let trigger = self.join_as_trigger(&stopping.assignors, &stopping.trigger_topics);
        let eviction_deadline = self.env.elapsed() + stopping.stop_timeout;
        let first = self.begin(&connection, trigger.clone()).await?;
        failpoint::delay(&self.env, "holder:before:second-join").await;
        let mut pipelined_joins = self.pipeline_joins(&connection, &trigger, None).await?;
        let mut first =
            self.await_join_response(first, Some(stopping.stop_timeout), &mut stopping.removed.late).await?;
        let (mut idle, mut has_evicted) = (None, false);
        while first.error_code == ResponseError::FencedInstanceId.code()
            && let Some(pending) = pipelined_joins.pending_id().await
        {
            // Another connection: a broker may limit the requests that it reads behind a waiting one.
            let next = match idle.take() {
                Some(idle) => idle,
                None => self.connection().await?,
            };
            let waiting = pipelined_joins.second;
            tokio::select! {
                biased;
                early = waiting.clone() => if !is_success(early) {
                    return Ok(None);
                },
                () = self.env.sleep(READ_AHEAD_POLL_INTERVAL) => if self.env.elapsed()
                    >= eviction_deadline + JOIN_TIMEOUT
                {
                    return Ok(None);
                } else if self.env.elapsed() >= eviction_deadline
                    && !std::mem::replace(&mut has_evicted, true)
                {
                    stopping.removed.late.extend(self.evict().await?);
                },
            }
            let leave = self.leave_request(vec![by_id(&pending)], "the rebalance may complete");
            let sent = async { next.begin(&leave, next.version::<LeaveGroupRequest>()?).await };
            drop(sent.await.map_err(|error| self.request_error("leave", error))?);
            pipelined_joins = self.pipeline_joins(&next, &trigger, Some(pending)).await?;
            idle = Some(std::mem::replace(&mut connection, next));
            first = tokio::select! {
                biased;
                response = waiting => match response {
                    Some(response) => response,
                    None => return Ok(None),
                },
                false = pipelined_joins.second.clone().map(is_success) => return Ok(None),
            };
        }
        Ok(Some((first, pipelined_joins)))
    }

    /// Requests a pending member, and sends the trigger's next join.
    async fn pipeline_joins(
        &self,
        connection: &Arc<Connection>,
        trigger: &JoinGroupRequest,
        replaced: Option<String>,
    ) -> Result<PipelinedJoins, LinkerError> {
        let pipelined_joins = PipelinedJoins {
            pending: shared_response(
                self.begin(connection, trigger.clone().with_group_instance_id(None)).await?,
            ),
            second: shared_response(self.begin(connection, trigger.clone()).await?),
            replaced,
        };
        let mut local_state = self.local_state.lock();
        (local_state.trigger, local_state.pipelined_joins) =
            (Some(connection.clone()), Some(pipelined_joins.clone()));
        Ok(pipelined_joins)
    }

    /// Replaces the trigger with the holder, and removes all other members, the pending member last.
    async fn lead_parked(
        &self,
        pending: &str,
        deadline: Duration,
        stopping: &mut StopState<'_>,
    ) -> Result<Option<FenceHold>, LinkerError> {
        let assignors = &stopping.assignors;
        let connection = self.connection().await?;
        // A coordinator that has taken the group over knows neither the trigger nor the pending member.
        if !self.remove(vec![self.trigger()], "replaced by the holder").await? {
            return Ok(None);
        }
        let join_response = loop {
            // The members' leader reads this subscription if the stop ends here.
            let joined = self.begin(&connection, self.join("", assignors, self.subscription())).await?;
            let mut parked = Vec::new();
            let mut pending_response =
                std::pin::pin!(self.await_join_response(joined, HELD_REJOIN_TIMEOUT, &mut parked));
            let description = tokio::select! {
                biased;
                early = &mut pending_response => match ResponseError::try_from_code(early?.error_code) {
                    Some(code @ ResponseError::InvalidSessionTimeout) => {
                        self.prepare_retry(code, "JoinGroup")?;
                        continue;
                    }
                    _ => return Ok(None),
                },
                description = self.await_member_visible(&self.instance_id, "") => description?,
            };
            let Some(description) = description
                .filter(|description| description.state == PREPARING && self.env.elapsed() < deadline)
            else {
                return Ok(None);
            };
            // The response can arrive after the description. A success means that a member, and not the
            // trigger, began this rebalance.
            let second = self
                .local_state
                .lock()
                .pipelined_joins
                .clone()
                .and_then(|pipelined_joins| pipelined_joins.second.now_or_never());
            if second.is_some_and(is_success) {
                return Ok(None);
            }
            failpoint::reach(|| "holder:before:evict".into());
            failpoint::wait(&self.env, "holder:before:evict").await;
            let ids = description.live.iter().map(|member| member.member_id.as_str()).chain([pending]);
            let request = Box::pin(self.remove(ids.map(by_id).collect(), members::EVICTION_REASON));
            if !self.unconfirmed.track(&self.env, &description.live, request).await? {
                // The rebalance may have completed without the pending member. If only this request was lost,
                // the pending member must still be removed.
                stopping.removed.late.extend(description.live);
                return Ok(None);
            }
            *self.local_state.lock() = HolderState {
                rejoin_expected_at: self.env.elapsed() + REJOINED_WITHIN,
                ..HolderState::default()
            };
            failpoint::reach(|| "holder:after:evict".into());
            break pending_response.await?;
        };
        if join_response.error_code != 0 || join_response.leader != join_response.member_id {
            if join_response.error_code == 0 {
                let may_be_python =
                    stopping.description.live.iter().filter(|member| member.metadata.starts_with(&[0, 0]));
                stopping.removed.bypassed.extend(may_be_python.cloned());
            }
            return Ok(None);
        }
        self.lead(&join_response, &connection, stopping).await.map(Some)
    }

    /// Removes the pending member, if there is one, and the trigger.
    pub(crate) async fn remove_pending(&self) -> Result<(), LinkerError> {
        let Some(pipelined_joins) = self.local_state.lock().pipelined_joins.clone() else { return Ok(()) };
        // Each removal completes the waiting JoinGroup, so that the broker reads the next pipelined request.
        while pipelined_joins.second.clone().now_or_never().is_none() {
            self.remove(vec![self.trigger()], "the members resume consuming").await?;
            self.env.sleep(POLL_INTERVAL).await;
        }
        let pending = pipelined_joins
            .pending_id()
            .await
            .into_iter()
            .chain(pipelined_joins.replaced)
            .map(|id| by_id(&id));
        self.remove([self.trigger()].into_iter().chain(pending).collect(), "the members resume consuming")
            .await?;
        self.local_state.lock().pipelined_joins = None;
        Ok(())
    }
}

fn is_success(response: Option<JoinGroupResponse>) -> bool {
    response.is_some_and(|response| response.error_code == 0)
}

fn shared_response(join: Pending<JoinGroupRequest>) -> SharedJoinResponse {
    join.wait_within(JOIN_TIMEOUT).map(Result::ok).boxed().shared()
}
