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
use kafka_protocol::messages::JoinGroupRequest;
use tokio::sync::watch;
use towpath_plans::transition::FenceHold;
use towpath_wire::client::Pending;
use towpath_wire::client::admin::GroupMember;
use towpath_wire::consumer::{ASSIGNORS, is_cooperative};

use super::{BELL_MAX, HELD_MAX, Holder, JOIN_MAX, JOIN_VERSION, RACES_MAX, STABLE, by_id};
use crate::error::LinkerError;
use crate::failpoint;
use crate::groups::members::{self, Members};

/// The id of the pending member, once the coordinator has answered; `None`: it gave none.
pub(super) type PendingMember = Shared<BoxFuture<'static, Option<String>>>;

/// How long a group waits for the pending member of a service that died: the default `group.min.session.timeout.ms`.
const PENDING_SESSION_MS: i32 = 6_000;
/// The state of a group that waits for its members to join.
const PREPARING: &str = "PreparingRebalance";
/// How often their leader may be faster. It wins one round in three where it shares two busy cores with its coordinator.
const ROUNDS_MAX: usize = 8;
/// Members fetch their assignment in this time. The next rebalance would leave a slower one without it.
const SYNCED_WITHIN: Duration = Duration::from_millis(100);
/// Between two looks for a join that is on its way.
const LOOK_AGAIN: Duration = Duration::from_millis(1);

/// What came of one rebalance.
enum Round {
    /// Nobody has a partition, and the group waits for the pending member with this id.
    Parked { pending: String },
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
        for _ in 0..ROUNDS_MAX {
            match self.park_eager(seen, assignors, patience, evicted).await? {
                Round::Parked { pending } => return self.lead_parked(&pending, assignors, evicted).await,
                Round::Unknown => break,
                Round::Assigned => {
                    self.read_on.send_replace(Some(self.env.elapsed()));
                    self.env.sleep(SYNCED_WITHIN).await;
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
        let dynamic = bell.clone().with_group_instance_id(None).with_session_timeout_ms(PENDING_SESSION_MS);
        let first = connection.begin(&bell, JOIN_VERSION).await.map_err(failed)?;
        let pending = member_id_of(connection.begin(&dynamic, JOIN_VERSION).await.map_err(failed)?);
        let second = connection.begin(&bell, JOIN_VERSION).await.map_err(failed)?;
        {
            let mut kept = self.kept.lock();
            (kept.bell, kept.pending) = (Some(connection), Some(pending.clone()));
        }
        let (first, late) = self.answered(first, Some(patience)).await?;
        evicted.extend(late);
        let pending = pending.await;
        let now = tokio::select! {
            biased;
            second = second.wait_within(JOIN_MAX) => {
                let is_stable = second.is_ok_and(|it| it.error_code == 0 && it.generation_id == first.generation_id);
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
            Some(pending) if is_parked => Round::Parked { pending },
            _ if now.state == STABLE => Round::Assigned,
            _ => Round::Unknown,
        })
    }

    /// The holder takes the bell's place, and removes all others, the pending member last.
    async fn lead_parked(
        &self,
        pending: &str,
        assignors: &[String],
        evicted: &mut Vec<GroupMember>,
    ) -> Result<Option<FenceHold>, LinkerError> {
        let ((), connection) = tokio::try_join!(self.hush(), self.connection())?;
        let failed = |error| self.failed("join", error);
        let (answer, removed) = loop {
            let joined = connection.begin(&self.join("", assignors, self.led()), JOIN_VERSION).await;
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
            let Some(seen) = seen.filter(|seen| seen.state == PREPARING) else { return Ok(None) };
            failpoint::reach(|| "holder:before:evict".into());
            let ids = seen.live.iter().map(|member| member.member_id.as_str()).chain([pending]);
            self.remove(ids.map(by_id).collect(), members::EVICTION_REASON).await?;
            self.kept.lock().pending = None;
            failpoint::reach(|| "holder:after:evict".into());
            break (answered.await?.0, seen.live);
        };
        if answer.error_code != 0 || answer.leader != answer.member_id {
            // The group may have gone on just before they were removed.
            evicted.extend(removed);
            return Ok(None);
        }
        let mut hold = self.assign(&answer, &connection, assignors).await?;
        // Each member that comes back starts a rebalance, which the holder still leads.
        for _ in 0..RACES_MAX {
            if hold.is_none() {
                let led = self.withhold(&answer.member_id, assignors, self.led(), HELD_MAX).await?;
                hold = led.map(|(hold, _)| hold);
            }
        }
        Ok(hold)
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
        let Some(pending) = self.kept.lock().pending.clone() else { return Ok(()) };
        if let Some(id) = pending.await {
            self.await_join(&self.instance_id, "").await?;
            self.remove(vec![by_id(&id)], "the holder has joined").await?;
        }
        self.kept.lock().pending = None;
        Ok(())
    }

    /// Removes the pending member, if there is one, and the bell.
    pub(in crate::groups) async fn remove_pending(&self) -> Result<(), LinkerError> {
        let Some(pending) = self.kept.lock().pending.take() else { return Ok(()) };
        // The request for its id may still wait behind the bell's first join.
        self.remove(vec![self.bell()], "the members go on").await?;
        let Ok(Some(id)) = tokio::time::timeout(BELL_MAX, pending).await else { return Ok(()) };
        self.remove(vec![self.bell(), by_id(&id)], "the members go on").await
    }
}

fn member_id_of(asked: Pending<JoinGroupRequest>) -> PendingMember {
    let id = async move {
        let answer = asked.wait().await.ok()?;
        (answer.error_code == ResponseError::MemberIdRequired.code()).then(|| answer.member_id.to_string())
    };
    id.boxed().shared()
}
