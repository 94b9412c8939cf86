//! The holder: an ordinary static member of the source's group that keeps all others without partitions, while they stay
//! members and see no error. Of a group that is on both sides it gives them those that are read here (`share`).
//!
//! It leads the group and gives each member an empty assignment. To get there, and to let the others go on, it *parks* them:
//! they have given up their partitions, have committed, and wait in their JoinGroup. A group waits so while one member is
//! missing. Since no API tells who has joined, the holder joins too, and its answer comes once everybody has. Right after that
//! a second member, the *bell*, joins and begins the next rebalance, in which now the holder is missing. Both requests
//! are pipelined on one connection: hardly any leader is fast enough to assign partitions in between, and if one was, the
//! holder's SyncGroup tells. Members of an eager assignor take a shorter way, as a rule (`eager`).
//!
//! Tried on Apache Kafka 2.8.2, 3.9.1 and 4.1.1 with members of the Java client, librdkafka and kafka-python; see
//! `docs/groups.md`.

mod eager;
mod keeping;
mod share;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, GroupId, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
};
use kafka_protocol::protocol::Request;
use parking_lot::Mutex;
use tokio::sync::watch;
use towpath_env::Env;
use towpath_plans::transition::FenceHold;
use towpath_wire::client::admin::{GroupMember, GroupType};
use towpath_wire::client::{Client, ClientError, Connection, Pending, To};
use towpath_wire::consumer::{ASSIGNORS, NO_PARTITIONS, PROTOCOL_TYPE, can_own_nothing, is_cooperative};

use self::eager::Queued;
use self::share::Dealt;
use super::fence::SESSIONS_MS;
use super::members::{self, Members};
use super::static_member::{self, JOIN_VERSION, Join, SYNC_VERSION, text};
use crate::error::{LinkerError, Side};
use crate::failpoint;

/// The state of a group in which everybody has an assignment.
const STABLE: &str = "Stable";
/// The state of a group whose leader is assigning partitions.
const COMPLETING: &str = "CompletingRebalance";
/// Version of ConsumerGroupHeartbeat from Kafka 4.0 on, which turns groups of the classic protocol into such of KIP-848.
const CONVERTS_SINCE: i16 = 1;
/// Longer than any session: the group waits for the holder in each rebalance, and does not go on without it.
const REBALANCE_MS: i32 = 3_600_000;
/// The same while members read partitions of their own: they stand still for no longer when nobody acts for the holder.
const REBALANCE_SHARED_MS: i32 = 60_000;
/// After it the bell would be gone, if nobody removed it.
const BELL_SESSION_MS: i32 = 10_000;
/// How long a coordinator may take for a join that waits for nobody: `group.initial.rebalance.delay.ms` and a margin.
const JOIN_MAX: Duration = Duration::from_secs(60);
/// Between two looks at a state that comes by itself.
const LOOK_AGAIN: Duration = Duration::from_millis(5);
/// How long an assignment takes that was sent, at most.
const ASSIGNED_MAX: Duration = Duration::from_secs(2);
/// librdkafka sends a JoinGroup at most once a second (`rkcg_join_intvl`).
const JOINS_EVERY: Duration = Duration::from_millis(1_050);
/// The bell's join follows the holder's at once.
const BELL_MAX: Duration = Duration::from_secs(5);
/// How often another leader may be faster than the bell, before its members lose their place.
const RACES_MAX: usize = 5;
/// How long held members may take to join again. They own nothing: whoever takes longer loses its place, and nothing else.
const HELD_MAX: Option<Duration> = Some(Duration::from_secs(10));

/// The holder of one group.
pub struct Holder {
    client: Client,
    env: Env,
    group: String,
    instance_id: String,
    bell_id: String,
    /// Index in [`SESSIONS_MS`] of the longest one that the cluster allows.
    session: AtomicUsize,
    /// Members are to have the partitions from this one on; `None`: none.
    share: Mutex<Option<i32>>,
    kept: Mutex<Kept>,
    /// Held while the holder joins.
    joining: tokio::sync::Mutex<()>,
    /// See [`Holder::read_on`].
    read_on: watch::Sender<Option<Duration>>,
}

#[derive(Default)]
struct Kept {
    /// The membership with its present generation.
    hold: Option<FenceHold>,
    /// What members have in it.
    dealt: Option<Dealt>,
    /// Whether everybody waits to join, for want of the holder.
    is_parked: bool,
    /// The bell's connection; its JoinGroup waits there.
    bell: Option<Arc<Connection>>,
    /// What waits behind it while eager members are stopped.
    queued: Option<Queued>,
    /// When eager members that were removed have had time to come back, on the monotonic clock.
    returned_at: Duration,
}

/// How members are stopped.
#[derive(Clone, Copy, Debug)]
pub struct Stop {
    /// They give up their partitions and commit first.
    pub in_order: bool,
    /// How long they may take for what they have polled. After it they lose their place, and what they did not commit comes
    /// again.
    pub patience: Duration,
}

/// A group that is stopped.
#[derive(Clone, Debug)]
pub struct Stopped {
    /// The holder's membership.
    pub hold: FenceHold,
    /// Who did not stop in order: what these had not committed comes again.
    pub evicted: Vec<GroupMember>,
}

impl Holder {
    /// The holder of `group` for the link of `family`.
    pub fn new(client: Client, env: Env, group: &str, family: &str) -> Holder {
        Holder {
            client,
            env,
            group: group.into(),
            instance_id: format!("towpath-holder-{family}"),
            bell_id: format!("towpath-bell-{family}"),
            session: AtomicUsize::new(0),
            share: Mutex::default(),
            kept: Mutex::default(),
            joining: tokio::sync::Mutex::default(),
            read_on: watch::Sender::new(None),
        }
    }

    /// The instance ids of holder and bell.
    pub fn instance_ids(&self) -> [&str; 2] {
        [&self.instance_id, &self.bell_id]
    }

    /// Whether the members of a group can be held: consumers of the classic protocol, but for Kafka Streams.
    pub fn can_hold(seen: &Members) -> bool {
        seen.group_type == GroupType::Classic && can_own_nothing(&seen.protocol_type, &seen.protocol)
    }

    /// Whether the holder can also give them partitions: an assignor of their own may tell them more than that.
    pub fn can_share(seen: &Members) -> bool {
        Holder::can_hold(seen) && (seen.protocol.is_empty() || ASSIGNORS.contains(&seen.protocol.as_str()))
    }

    /// Takes the partitions of all members, who stay and wait, or go on with those that [`Holder::gives`] names. A holder with
    /// the same instance id is taken over.
    ///
    /// # Errors
    /// The coordinator cannot be asked, or refuses for a reason that no retry changes.
    pub async fn stop(&self, seen: &Members, mut how: Stop) -> Result<Stopped, LinkerError> {
        let _joining = self.joining.lock().await;
        self.remove_pending().await?;
        *self.kept.lock() = Kept::default();
        let assignors = offered(&seen.protocol);
        let mut evicted = Vec::new();
        if how.in_order && self.can_stop_eager(seen) {
            let began = self.env.elapsed();
            if let Some(hold) =
                Box::pin(self.stop_eager(seen, &assignors, how.patience, &mut evicted)).await?
            {
                return Ok(Stopped { hold, evicted });
            }
            tracing::info!(group = self.group, "one rebalance did not stop the members; starting another");
            let since = self.read_on.borrow().map_or(began, |at| at.max(began));
            how.patience = how.patience.saturating_sub(self.env.elapsed() - since).max(JOINS_EVERY);
        }
        let mut member_id = String::new();
        // At once: they lose their place as soon as the holder has asked for its own, which it gets before they can be back.
        let mut patience = Some(if how.in_order { how.patience } else { Duration::ZERO });
        let is_alone = seen.live.is_empty();
        if is_alone || !how.in_order {
            let patience = if is_alone { HELD_MAX } else { patience };
            if let Some((hold, evicted)) =
                self.withhold("", &assignors, self.subscription(), patience).await?
            {
                return Ok(Stopped { hold, evicted });
            }
        }
        // Somebody was back in between; all have lost their place once.
        if !how.in_order {
            evicted.clone_from(&seen.live);
        }
        let mut own_nothing = false;
        for _ in 0..RACES_MAX {
            let (answer, late) = self.gather(&member_id, &assignors, patience).await?;
            member_id = answer.member_id.to_string();
            if !late.is_empty() {
                evicted.extend(late);
                patience = None;
            }
            let hold = self.hold_of(&answer, &assignors);
            // The holder leads if their leader has just left. Then eager members have nothing any more; cooperative ones read on.
            let leads = answer.leader == answer.member_id;
            own_nothing = leads && !is_cooperative(answer.protocol_name.as_deref().unwrap_or_default())
                || self.is_parked_behind(&hold).await? && self.withdraw(&hold, &answer.leader).await?;
            if own_nothing {
                break;
            }
        }
        // They come back at once.
        failpoint::reach(|| "holder:before:evict".into());
        let (removed, hold) = self.take_over(&member_id, &assignors).await?;
        if !own_nothing {
            evicted.extend(removed);
        }
        failpoint::reach(|| "holder:after:evict".into());
        let hold = match hold {
            Some(hold) => hold,
            None => self.lead(member_id, &assignors).await?,
        };
        Ok(Stopped { hold, evicted })
    }

    /// In the next generation nobody has a partition: the holder says so in the name of their leader, right behind its own join.
    /// `true`: nobody has had any since they joined. Members of a cooperative assignor read on while they wait to join, and give
    /// up theirs only now; others may have been given some by a leader that was faster than the bell.
    async fn withdraw(&self, hold: &FenceHold, leader: &str) -> Result<bool, LinkerError> {
        self.hush().await?;
        let seen = self.look(&[&self.instance_id]).await?;
        let leading = seen.live.iter().find(|member| member.member_id == leader);
        let instance_id = match leading {
            Some(leading) => leading.instance_id.clone().unwrap_or_default(),
            None if leader == hold.member_id => hold.instance_id.clone(),
            None => return Ok(false),
        };
        let all = seen.live.iter().map(|member| &member.member_id).chain([&hold.member_id]);
        let nothing = all.map(|id| (text(id), no_partitions())).collect();
        let as_leader = FenceHold {
            member_id: leader.to_owned(),
            instance_id,
            generation: hold.generation + 1,
            ..hold.clone()
        };
        let assigns = static_member::sync(&self.group, &as_leader, nothing);
        let connection = self.connection().await?;
        let join = self.join(&hold.member_id, &hold.assignors, self.subscription());
        let failed = |error| self.failed("join", error);
        let joined = connection.begin(&join, JOIN_VERSION).await.map_err(failed)?;
        // Where their leader asks too, only the last of both is answered: the group says what became of it.
        drop(connection.begin(&assigns, SYNC_VERSION).await.map_err(failed)?);
        self.answered(joined, HELD_MAX).await?;
        let until = self.env.elapsed() + ASSIGNED_MAX;
        loop {
            let seen = self.look(&self.instance_ids()).await?;
            if seen.state == COMPLETING && self.env.elapsed() < until {
                self.env.sleep(LOOK_AGAIN).await;
                continue;
            }
            // Only a stable group shows what its members have; one of whom gives something up is not.
            let own_nothing = |member: &GroupMember| member.claimed.is_empty() && member.assigned.is_empty();
            return Ok(seen.state == STABLE && seen.live.iter().all(own_nothing));
        }
    }

    /// Removes everybody and joins right behind that, on one connection. Whoever was removed needs a round trip to be back, and
    /// librdkafka a second: so the holder is alone as a rule, leads, and waits for nobody. Returns who was removed, and no hold if
    /// another one leads.
    async fn take_over(
        &self,
        member_id: &str,
        assignors: &[String],
    ) -> Result<(Vec<GroupMember>, Option<FenceHold>), LinkerError> {
        let seen = self.look(&self.instance_ids()).await?;
        let leaving = seen.live.iter().map(|member| by_id(&member.member_id)).chain([self.bell()]).collect();
        let leave = self.leaving(leaving, members::EVICTION_REASON);
        let join = self.join(member_id, assignors, self.led());
        let failed = |error| self.failed("take the place of the others", error);
        let connection = self.connection().await?;
        let version = connection.version::<LeaveGroupRequest>().map_err(failed)?;
        let left = connection.begin(&leave, version).await.map_err(failed)?;
        let joined = connection.begin(&join, JOIN_VERSION).await.map_err(failed)?;
        members::read_leave(&self.group, Ok(left.wait().await.map_err(failed)?))?;
        self.kept.lock().bell = None;
        let led = self.assign_behind(joined, &connection, (assignors, HELD_MAX)).await?;
        Ok((seen.live, led.map(|(hold, _)| hold)))
    }

    /// Becomes the leader of a group in which nobody owns a partition, and says what they get.
    async fn lead(&self, mut member_id: String, assignors: &[String]) -> Result<FenceHold, LinkerError> {
        loop {
            // Somebody who came just now may lead: so the group is parked behind each try.
            let (answer, _) = self.gather(&member_id, assignors, None).await?;
            member_id = answer.member_id.to_string();
            if answer.leader != answer.member_id {
                // Until the next rebalance has begun, a member that is removed would wait for ever.
                self.is_parked_behind(&self.hold_of(&answer, assignors)).await?;
                self.evict().await?;
                continue;
            }
            if let Some((hold, _)) = self.withhold(&member_id, assignors, self.led(), HELD_MAX).await? {
                return Ok(hold);
            }
        }
    }

    /// Lets the members of a parked group in, and says as their leader what each gets: nothing, but for its share of a group
    /// that is on both sides. Members that take longer than `patience` lose their place; they are returned. `None`: another
    /// one leads, or the next rebalance has begun.
    async fn withhold(
        &self,
        member_id: &str,
        assignors: &[String],
        metadata: Bytes,
        patience: Option<Duration>,
    ) -> Result<Option<(FenceHold, Vec<GroupMember>)>, LinkerError> {
        self.hush().await?;
        let connection = self.connection().await?;
        let request = self.join(member_id, assignors, metadata);
        let failed = |error| self.failed("join", error);
        let joined = connection.begin(&request, JOIN_VERSION).await.map_err(failed)?;
        self.assign_behind(joined, &connection, (assignors, patience)).await
    }

    /// The second half of [`Holder::withhold`], once the holder's join is on its way.
    async fn assign_behind(
        &self,
        joined: Pending<JoinGroupRequest>,
        connection: &Connection,
        (assignors, patience): (&[String], Option<Duration>),
    ) -> Result<Option<(FenceHold, Vec<GroupMember>)>, LinkerError> {
        let (answer, late) = self.answered(joined, patience).await?;
        if let Some(code) = ResponseError::try_from_code(answer.error_code) {
            return self.again(code, "JoinGroup").map(|()| None);
        }
        let hold = self.hold_of(&answer, assignors);
        if answer.leader != answer.member_id {
            return Ok(None);
        }
        let (assignments, dealt) = self.deal(&answer).await?;
        let request = static_member::sync(&self.group, &hold, assignments);
        let answer = connection.send_version(request, SYNC_VERSION).await;
        let answer = answer.map_err(|error| self.failed("complete its join", error))?;
        if let Some(code) = ResponseError::try_from_code(answer.error_code) {
            return self.again(code, "SyncGroup").map(|()| None);
        }
        let mut kept = self.kept.lock();
        (kept.hold, kept.dealt) = (Some(hold.clone()), Some(dealt));
        Ok(Some((hold, late)))
    }

    /// The answer to a join, which comes once everybody has joined. Members that take longer than `patience` lose their place;
    /// they are returned.
    async fn answered(
        &self,
        joined: Pending<JoinGroupRequest>,
        patience: Option<Duration>,
    ) -> Result<(JoinGroupResponse, Vec<GroupMember>), LinkerError> {
        let mut answered = std::pin::pin!(joined.wait_within(JOIN_MAX + patience.unwrap_or_default()));
        let mut late = Vec::new();
        let answer = match patience {
            None => answered.await,
            Some(patience) => tokio::select! {
                biased;
                answer = &mut answered => answer,
                () = self.env.sleep(patience) => {
                    late = self.evict().await?;
                    answered.await
                }
            },
        };
        Ok((answer.map_err(|error| self.failed("join", error))?, late))
    }

    async fn look(&self, ours: &[&str]) -> Result<Members, LinkerError> {
        members::look(&self.client, Side::Source, &self.group, ours).await
    }

    async fn connection(&self) -> Result<Arc<Connection>, LinkerError> {
        let connection = self.client.connection(self.coordinator()).await;
        connection.map_err(|error| self.failed("reach its coordinator", error))
    }

    /// Waits until everybody has joined, and parks them there. Members that take longer than `patience` lose their place; they
    /// are returned.
    async fn gather(
        &self,
        member_id: &str,
        assignors: &[String],
        patience: Option<Duration>,
    ) -> Result<(JoinGroupResponse, Vec<GroupMember>), LinkerError> {
        loop {
            self.hush().await?;
            let connection = self.connection().await?;
            let request = self.join(member_id, assignors, self.subscription());
            let failed = |error| self.failed("join", error);
            let joined = connection.begin(&request, JOIN_VERSION).await.map_err(failed)?;
            // Its answer is not waited for: it comes when the group goes on.
            drop(connection.begin(&self.join_as_bell(assignors), JOIN_VERSION).await.map_err(failed)?);
            self.kept.lock().bell = Some(connection);
            let (answer, late) = tokio::select! {
                biased;
                answered = self.answered(joined, patience) => answered?,
                Err(error) = self.replace_pending() => return Err(error),
            };
            if let Some(code) = ResponseError::try_from_code(answer.error_code) {
                self.again(code, "JoinGroup")?;
                continue;
            }
            if answer.leader == answer.member_id {
                self.await_bell(&self.hold_of(&answer, assignors)).await?;
            }
            return Ok((answer, late));
        }
    }

    /// Whether the bell rang before another leader assigned partitions: then a SyncGroup is answered with the next rebalance.
    async fn is_parked_behind(&self, hold: &FenceHold) -> Result<bool, LinkerError> {
        // It may wait for a moment, and everything behind it on the same connection.
        let connection = self.connection().await?;
        let request = static_member::sync(&self.group, hold, Vec::new());
        let answer = connection.send_version(request, SYNC_VERSION).await;
        let answer = answer.map_err(|error| self.failed("wait for the others", error))?;
        Ok(ResponseError::try_from_code(answer.error_code) == Some(ResponseError::RebalanceInProgress))
    }

    /// The bell's join comes right behind the holder's. Until it is there the holder, who leads, must not let anybody go.
    async fn await_bell(&self, hold: &FenceHold) -> Result<(), LinkerError> {
        if self.next_rebalance(hold, self.env.elapsed() + BELL_MAX).await? {
            return Ok(());
        }
        Err(LinkerError::Answer {
            side: Side::Source,
            problem: format!("group {} has no place for two more members", self.group),
            fix: "raise group.max.size of the source's brokers by two".into(),
        })
    }

    /// Whether the next rebalance begins before `until`, on the monotonic clock.
    async fn next_rebalance(&self, hold: &FenceHold, until: Duration) -> Result<bool, LinkerError> {
        while self.env.elapsed() < until {
            match self.beat(hold).await? {
                None => self.env.sleep(LOOK_AGAIN).await,
                Some(_) => return Ok(true),
            }
        }
        Ok(false)
    }

    /// The bell leaves, if there is one.
    async fn hush(&self) -> Result<(), LinkerError> {
        self.remove(vec![self.bell()], "the members go on").await?;
        self.kept.lock().bell = None;
        Ok(())
    }

    fn bell(&self) -> MemberIdentity {
        MemberIdentity::default().with_group_instance_id(Some(text(&self.bell_id)))
    }

    /// Removes everybody but the holder; returns who was not ours.
    async fn evict(&self) -> Result<Vec<GroupMember>, LinkerError> {
        let seen = self.look(&self.instance_ids()).await?;
        let ids: Vec<&str> = seen.live.iter().map(|member| member.member_id.as_str()).collect();
        members::leave(&self.client, &self.group, &ids, members::EVICTION_REASON).await?;
        Ok(seen.live)
    }

    fn leaving(&self, leaving: Vec<MemberIdentity>, reason: &str) -> LeaveGroupRequest {
        let members = leaving.into_iter().map(|member| member.with_reason(Some(text(reason)))).collect();
        LeaveGroupRequest::default().with_group_id(GroupId(text(&self.group))).with_members(members)
    }

    /// Returns whether the last of them is known to have been in the group.
    async fn remove(&self, leaving: Vec<MemberIdentity>, reason: &str) -> Result<bool, LinkerError> {
        let answer = match self.client.send(self.coordinator(), self.leaving(leaving, reason)).await {
            Err(error) if error.is_outcome_unknown() => return Ok(false),
            answer => answer.map_err(|error| self.failed("leave", error))?,
        };
        let was_there =
            answer.error_code == 0 && answer.members.last().is_some_and(|last| last.error_code == 0);
        members::read_leave(&self.group, Ok(answer)).map(|()| was_there)
    }

    fn join(&self, member_id: &str, assignors: &[String], metadata: Bytes) -> JoinGroupRequest {
        let join = Join {
            group: &self.group,
            member_id,
            instance_id: &self.instance_id,
            session_ms: SESSIONS_MS[self.session.load(Ordering::Relaxed)],
            rebalance_ms: if self.share.lock().is_some() { REBALANCE_SHARED_MS } else { REBALANCE_MS },
            protocol_type: PROTOCOL_TYPE,
            protocols: assignors.iter().map(|name| (name.as_str(), metadata.clone())).collect(),
        };
        join.request()
    }

    fn join_as_bell(&self, assignors: &[String]) -> JoinGroupRequest {
        self.join("", assignors, self.subscription())
            .with_group_instance_id(Some(text(&self.bell_id)))
            .with_session_timeout_ms(BELL_SESSION_MS)
    }

    /// What another leader reads: a consumer of no topic. It differs each time, so that joining begins a rebalance.
    fn subscription(&self) -> Bytes {
        let mut metadata = BytesMut::new();
        metadata.put_i16(0);
        metadata.put_i32(0);
        metadata.put_i32(size_of::<u64>() as i32);
        metadata.put_u64(self.env.random_u64());
        metadata.freeze()
    }

    /// The same once the holder leads, and nobody else reads it. From Kafka 4 on, a member of KIP-848 that joins turns the
    /// group into one of its kind, and starts everybody. What the coordinator cannot read keeps it from that.
    fn led(&self) -> Bytes {
        match self.client.supports(ConsumerGroupHeartbeatRequest::KEY, CONVERTS_SINCE) {
            true => Bytes::from_static(&[0]),
            false => self.subscription(),
        }
    }

    fn hold_of(&self, answer: &JoinGroupResponse, assignors: &[String]) -> FenceHold {
        FenceHold {
            member_id: answer.member_id.to_string(),
            instance_id: self.instance_id.clone(),
            generation: answer.generation_id,
            since_ms: self.env.now_ms(),
            assignors: assignors.to_vec(),
        }
    }

    /// `Ok`: another try may succeed.
    fn again(&self, code: ResponseError, api: &'static str) -> Result<(), LinkerError> {
        use ResponseError as E;
        match code {
            E::InvalidSessionTimeout if self.session.load(Ordering::Relaxed) + 1 < SESSIONS_MS.len() => {
                self.session.fetch_add(1, Ordering::Relaxed);
                Ok(())
            }
            E::RebalanceInProgress | E::IllegalGeneration => Ok(()),
            code if code.is_retriable() => {
                self.client.forget_route(&self.coordinator());
                Ok(())
            }
            code => Err(self.failed("join", self.kafka(api, code))),
        }
    }

    fn coordinator(&self) -> To {
        To::Coordinator(self.group.clone())
    }

    fn kafka(&self, api: &'static str, code: ResponseError) -> ClientError {
        ClientError::Kafka { api, subject: format!("group {}", self.group), code, message: None }
    }

    fn failed(&self, what: &str, error: ClientError) -> LinkerError {
        LinkerError::cluster(Side::Source, format!("the holder of group {} cannot {what}", self.group))(error)
    }
}

/// The assignors that the holder offers: first the one that the members use.
fn offered(current: &str) -> Vec<String> {
    let others = ASSIGNORS.into_iter().filter(|name| *name != current);
    [current].into_iter().filter(|name| !name.is_empty()).chain(others).map(str::to_owned).collect()
}

fn by_id(member_id: &str) -> MemberIdentity {
    MemberIdentity::default().with_member_id(text(member_id))
}

fn no_partitions() -> Bytes {
    Bytes::from_static(NO_PARTITIONS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_members_own_assignor_is_offered_first_and_once() {
        assert_eq!(offered("sticky"), ["sticky", "range", "roundrobin", "cooperative-sticky"]);
        assert_eq!(offered("own").first().map(String::as_str), Some("own"));
        assert_eq!(offered(""), ASSIGNORS);
    }
}
