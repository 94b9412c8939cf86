//! Stops the members of an eager assignor with a single rebalance. They have revoked and committed when they join, so all that is left
//! to know is that their leader gave them nothing new. A second rebalance would tell, but librdkafka waits a second before it joins one.
//!
//! The coordinator tells too. A static member that joins without its member id starts a rebalance in `CompletingRebalance`, which
//! discards the leader's assignment, and starts none in `Stable` (`updateStaticMemberAndRebalance` in Kafka 2.8 and 3.9,
//! `updateStaticMemberThenRebalanceOrCompleteJoin` in 4.1). So the bell joins twice, back to back. In between it asks for a member id
//! and never uses it: the group waits for this *pending* member (KIP-394), until the holder has taken everybody's place.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt, Shared};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{JoinGroupRequest, JoinGroupResponse};
use tokio::sync::watch;
use towpath_plans::transition::FenceHold;
use towpath_wire::client::Pending;
use towpath_wire::client::admin::GroupMember;
use towpath_wire::consumer::{ASSIGNORS, is_cooperative};

use super::{BELL_MAX, BELL_SESSION_MS, HELD_MAX, Holder, JOIN_MAX, JOIN_VERSION, Kept, STABLE, by_id};
use crate::error::LinkerError;
use crate::failpoint;
use crate::groups::members::{self, Members};

/// An answer that may still be on its way; `None`: it was lost.
type Answer = Shared<BoxFuture<'static, Option<JoinGroupResponse>>>;

/// The two requests behind the bell's first join. The coordinator reads them even if the stop is given up.
#[derive(Clone)]
pub(super) struct Queued {
    pending: Answer,
    second: Answer,
}

impl Queued {
    /// `None`: the coordinator gave none.
    async fn pending_id(&self) -> Option<String> {
        let answer = self.pending.clone().await?;
        (answer.error_code == ResponseError::MemberIdRequired.code()).then(|| answer.member_id.to_string())
    }
}

/// How long the pending member is relied on: half of its session.
const PARKED_MAX: Duration = Duration::from_millis(BELL_SESSION_MS as u64 / 2);
/// The state of a group that waits for its members to join.
const PREPARING: &str = "PreparingRebalance";
/// How often their leader may be faster. It wins one round in three where it shares two busy cores with its coordinator.
const ROUNDS_MAX: usize = 8;
/// Removed members join again in this time: librdkafka waits a second, is refused, and waits another.
const RETURNED_WITHIN: Duration = Duration::from_millis(2_200);
/// Members fetch their assignment in this time. The next rebalance would leave a slower one without it.
pub(super) const SYNCED_WITHIN: Duration = Duration::from_millis(100);
/// Between two looks for a join that is on its way.
const LOOK_AGAIN: Duration = Duration::from_millis(1);

/// What came of one rebalance.
enum Round {
    /// Nobody has a partition, and the group waits for the pending member with this id, at least `until` then.
    Parked { pending: String, until: Duration },
    /// Their leader was faster than the bell: the members read on.
    Assigned,
    /// Members came or left, or the coordinator refused something.
    Unknown,
}

/// Whether members are known to revoke everything before they join.
fn is_eager(assignor: &str) -> bool {
    ASSIGNORS.contains(&assignor) && !is_cooperative(assignor)
}

impl Holder {
    /// Whether one rebalance can stop this group. Not if it keeps a share here: it is released without being parked, so each member must
    /// have heard by then what it no longer owns.
    pub(super) fn can_stop_eager(&self, seen: &Members) -> bool {
        seen.state == STABLE
            && seen.fence.is_none()
            && is_eager(&seen.protocol)
            && self.share.lock().is_none()
    }

    /// `None`: the members may have partitions again, and the pending member may be left. Either way, members that lost their place
    /// out of order are added to `evicted`.
    pub(super) async fn stop_eager(
        &self,
        seen: &Members,
        assignors: &[String],
        patience: Duration,
        evicted: &mut Vec<GroupMember>,
    ) -> Result<Option<FenceHold>, LinkerError> {
        let mut seen = seen.clone();
        for _ in 0..ROUNDS_MAX {
            match self.park_eager(&seen, assignors, patience, evicted).await? {
                Round::Parked { pending, until } => {
                    return self.lead_parked(&pending, until, assignors, evicted).await;
                }
                Round::Unknown => break,
                Round::Assigned => {
                    self.read_on.send_replace(Some(self.env.elapsed()));
                    self.env.sleep(SYNCED_WITHIN).await;
                    seen = self.look(&self.instance_ids()).await?;
                    self.remove_pending().await?;
                }
            }
        }
        Ok(None)
    }

    /// When members last got their partitions back while they were being stopped, on the monotonic clock. That ended their pause.
    pub fn read_on(&self) -> watch::Receiver<Option<Duration>> {
        self.read_on.subscribe()
    }

    async fn park_eager(
        &self,
        before: &Members,
        assignors: &[String],
        patience: Duration,
        evicted: &mut Vec<GroupMember>,
    ) -> Result<Round, LinkerError> {
        let connection = self.connection().await?;
        let failed = |error| self.failed("join", error);
        let bell = self.join_as_bell(assignors);
        let dynamic = bell.clone().with_group_instance_id(None);
        let first = connection.begin(&bell, JOIN_VERSION).await.map_err(failed)?;
        let queued = Queued {
            pending: answer_to(connection.begin(&dynamic, JOIN_VERSION).await.map_err(failed)?),
            second: answer_to(connection.begin(&bell, JOIN_VERSION).await.map_err(failed)?),
        };
        {
            let mut kept = self.kept.lock();
            (kept.bell, kept.queued) = (Some(connection), Some(queued.clone()));
        }
        let (first, late) = self.answered(first, Some(patience)).await?;
        evicted.extend(late);
        let until = self.env.elapsed() + PARKED_MAX;
        let pending = queued.pending_id().await;
        let now = tokio::select! {
            biased;
            second = queued.second => {
                let is_stable = second.is_some_and(|it| it.error_code == 0 && it.generation_id == first.generation_id);
                return Ok(if is_stable { Round::Assigned } else { Round::Unknown });
            }
            now = self.await_join(&self.bell_id, &first.member_id) => now?,
        };
        let Some(now) = now else { return Ok(Round::Unknown) };
        // A member that came or left may have started this rebalance, after an assignment.
        let ids = |seen: &Members| seen.live.iter().map(|one| one.member_id.clone()).collect::<BTreeSet<_>>();
        let leads = first.leader == first.member_id;
        let is_parked = first.error_code == 0
            && is_eager(first.protocol_name.as_deref().unwrap_or_default())
            && now.state == PREPARING
            && (leads || ids(&now) == ids(before));
        Ok(match pending {
            Some(pending) if is_parked => Round::Parked { pending, until },
            _ if now.state == STABLE => Round::Assigned,
            _ => Round::Unknown,
        })
    }

    /// The holder takes the bell's place, and removes all others, the pending member last.
    async fn lead_parked(
        &self,
        pending: &str,
        until: Duration,
        assignors: &[String],
        evicted: &mut Vec<GroupMember>,
    ) -> Result<Option<FenceHold>, LinkerError> {
        let connection = self.connection().await?;
        // A coordinator that has taken the group over knows neither the bell nor the pending member.
        if !self.remove(vec![self.bell()], "the holder takes its place").await? {
            return Ok(None);
        }
        let failed = |error| self.failed("join", error);
        let answer = loop {
            // Their leader reads this subscription if the stop ends here.
            let joined = connection.begin(&self.join("", assignors, self.subscription()), JOIN_VERSION).await;
            let mut answered = std::pin::pin!(self.answered(joined.map_err(failed)?, HELD_MAX));
            let seen = tokio::select! {
                biased;
                early = &mut answered => match ResponseError::try_from_code(early?.0.error_code) {
                    Some(code @ ResponseError::InvalidSessionTimeout) => {
                        self.again(code, "JoinGroup")?;
                        continue;
                    }
                    _ => return Ok(None),
                },
                seen = self.await_join(&self.instance_id, "") => seen?,
            };
            let Some(seen) = seen.filter(|seen| seen.state == PREPARING && self.env.elapsed() < until) else {
                return Ok(None);
            };
            failpoint::reach(|| "holder:before:evict".into());
            let ids = seen.live.iter().map(|member| member.member_id.as_str()).chain([pending]);
            if !self.remove(ids.map(by_id).collect(), members::EVICTION_REASON).await? {
                // The group may have gone on without the pending member. If only this request was lost, that one is still to be removed.
                evicted.extend(seen.live);
                return Ok(None);
            }
            *self.kept.lock() = Kept { returned_at: self.env.elapsed() + RETURNED_WITHIN, ..Kept::default() };
            failpoint::reach(|| "holder:after:evict".into());
            break answered.await?.0;
        };
        if answer.error_code != 0 || answer.leader != answer.member_id {
            return Ok(None);
        }
        // Each member that comes back starts a rebalance, which the holder still leads.
        for _ in 0..ROUNDS_MAX {
            let join = self.join(&answer.member_id, assignors, self.led());
            let joined = connection.begin(&join, JOIN_VERSION).await.map_err(failed)?;
            if let Some((hold, _)) = self.assign_behind(joined, &connection, (assignors, HELD_MAX)).await? {
                return Ok(Some(hold));
            }
        }
        Ok(None)
    }

    /// The group, once our `instance_id` is in it under another member id than `old`; `None`: its join was not taken.
    async fn await_join(&self, instance_id: &str, old: &str) -> Result<Option<Members>, LinkerError> {
        let until = self.env.elapsed() + BELL_MAX;
        while self.env.elapsed() < until {
            let seen = self.look(&[instance_id]).await?;
            if seen.fence.as_ref().is_some_and(|ours| ours.member_id != old) {
                return Ok(Some(seen));
            }
            self.env.sleep(LOOK_AGAIN).await;
        }
        Ok(None)
    }

    /// Removes the pending member once the holder has joined. Any earlier, parked members would read for another heartbeat interval.
    pub(super) async fn replace_pending(&self) -> Result<(), LinkerError> {
        let Some(queued) = self.kept.lock().queued.clone() else { return Ok(()) };
        if let Some(id) = queued.pending_id().await {
            self.await_join(&self.instance_id, "").await?;
            self.remove(vec![by_id(&id)], "the holder has joined").await?;
        }
        self.kept.lock().queued = None;
        Ok(())
    }

    /// Removes the pending member, if there is one, and the bell.
    pub(in crate::groups) async fn remove_pending(&self) -> Result<(), LinkerError> {
        let Some(queued) = self.kept.lock().queued.clone() else { return Ok(()) };
        // Each removal answers the join that waits, and lets the next request in.
        while queued.second.clone().now_or_never().is_none() {
            self.remove(vec![self.bell()], "the members go on").await?;
            self.env.sleep(super::LOOK_AGAIN).await;
        }
        let pending = queued.pending_id().await.map(|id| by_id(&id));
        self.remove([self.bell()].into_iter().chain(pending).collect(), "the members go on").await?;
        self.kept.lock().queued = None;
        Ok(())
    }
}

fn answer_to(join: Pending<JoinGroupRequest>) -> Answer {
    join.wait_within(JOIN_MAX).map(Result::ok).boxed().shared()
}
