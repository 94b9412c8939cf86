//! The holder: an ordinary static member of the source group that keeps all other members without partitions.
//! They remain members and see no error. If a group is split between both clusters, the holder assigns them
//! the partitions that are consumed here (`share`).
//!
//! The holder leads the group and gives each member an empty assignment; `stop` describes how it becomes the
//! leader. So that the members can resume immediately, it *parks* them: they wait in their JoinGroup, because
//! a rebalance waits while one member is missing. No API reports which members have joined, so the holder
//! joins too, and receives its response once all have. Then a second member, the *rebalance trigger*, joins
//! and starts the next rebalance, in which the holder is the missing member.
//!
//! Tested on Apache Kafka 2.8.2, 3.9.1 and 4.1.1 with members of the Java client, librdkafka and
//! kafka-python; see `docs/internals/group-protocol.md`.

mod adoption;
mod cooperative;
mod eager;
mod feasibility;
mod keeping;
mod opaque;
pub(crate) mod overlooked;
mod placeholders;
mod round_robin;
mod share;
mod stop;
mod streams;
mod subscription;
mod unconfirmed;
mod vacate;
mod withdraw;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, GroupId, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
};
use kafka_protocol::protocol::{Request, StrBytes};
use parking_lot::Mutex;
use tokio::sync::watch;
use towpath_env::Env;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::transition::FenceHold;
use towpath_wire::client::admin::{GroupMember, GroupType};
use towpath_wire::client::{BrokerContact, Client, ClientError, Connection, Pending, To};
use towpath_wire::consumer::streams::{Task, VERSION_MIN, passive_subscription};
use towpath_wire::consumer::{ASSIGNORS, PROTOCOL_TYPE, STREAMS, can_own_nothing};

use self::eager::PipelinedJoins;
use self::share::GroupAssignment;
use self::subscription::{OwnSubscription, UNREADABLE};
use self::unconfirmed::UnconfirmedEvictions;
use crate::identity::{DYNAMIC_JOIN_VERSION, Identity};
use crate::members::{self, Members};
use crate::session::SessionTimeout;
use crate::static_member::{self, Join, SYNC_VERSION, text};

pub use self::feasibility::opaque_obstacle;
pub use self::keeping::Parking;
pub use self::opaque::{held_assignor, is_opaque, opaque_assignor};
pub use self::stop::{Removed, ResumeTimes, Stop};

/// The group state in which every member has its assignment.
const STABLE: &str = "Stable";
/// The state of a group that waits for its members to join.
const PREPARING: &str = "PreparingRebalance";
/// The version of ConsumerGroupHeartbeat that identifies Kafka 4.0 and later, which converts classic groups
/// to KIP-848 groups.
const CONVERTS_SINCE: i16 = 1;
/// The holder's rebalance timeout. It exceeds every session timeout, so no rebalance completes without the
/// holder.
const REBALANCE_MS: i32 = 3_600_000;
/// The rebalance timeout while members consume a share. It limits their pause if the service is down.
const REBALANCE_SHARED_MS: i32 = 60_000;
/// The session timeout of the rebalance trigger and of placeholders, which expire unless they are removed.
const TEMPORARY_SESSION_MS: i32 = 10_000;
/// The timeout of a JoinGroup that waits for no other member: `group.initial.rebalance.delay.ms` and a
/// margin.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// The poll interval while the holder waits for the group's state to change.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The poll interval while the holder waits for the coordinator to process a JoinGroup request.
const JOIN_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The time that members get to fetch their assignment. The next rebalance makes a slower member miss it.
const SYNCED_WITHIN: Duration = Duration::from_millis(100);
/// Members that are not busy send SyncGroup within this time. The first member that revokes starts the next
/// rebalance, so a member that sends SyncGroup later needs one more generation.
const SYNC_SENT_WITHIN: Duration = Duration::from_millis(30);
/// librdkafka sends a JoinGroup at most once a second (`rkcg_join_intvl`).
const LIBRDKAFKA_JOIN_INTERVAL: Duration = Duration::from_millis(1_050);
/// The fraction of the stop's timeout that the holder may spend on requesting new member IDs. Together with
/// the wait in `displace_leader`, this must end within `pause_max`.
const ID_SEARCH_FRACTION: f64 = 0.2;
/// How long one of Towpath's members may take to appear in the group after its JoinGroup request.
const JOIN_VISIBLE_WITHIN: Duration = Duration::from_secs(5);
/// How long held members may take to rejoin. Slower members are removed, which is harmless because they own
/// no partitions.
const HELD_REJOIN_TIMEOUT: Option<Duration> = Some(Duration::from_secs(10));

/// The holder of one group.
pub struct Holder {
    client: Client,
    env: Env,
    group: String,
    instance_id: String,
    trigger_id: String,
    pub(crate) identity: Identity,
    pub(crate) session: SessionTimeout,
    /// The lowest partition number that is assigned to the members. `None`: they get no partitions.
    share: Mutex<Option<i32>>,
    /// See [`Holder::set_standby_tasks`].
    standby: Mutex<Vec<Task>>,
    /// The version of the subscription that the holder offers to Kafka Streams.
    streams_version: AtomicI32,
    /// A member's user data in the format of a custom assignor. Towpath's members send a copy, so that the
    /// members' leader can decode it.
    custom_user_data: Mutex<Option<Bytes>>,
    local_state: Mutex<HolderState>,
    unconfirmed: UnconfirmedEvictions,
    /// Locked while the holder joins.
    joining: tokio::sync::Mutex<()>,
    /// See [`Holder::resume_times`].
    resume_times: watch::Sender<ResumeTimes>,
}

#[derive(Default)]
struct HolderState {
    /// The membership with its current generation.
    hold: Option<FenceHold>,
    /// What the holder assigned in that generation.
    assignment: Option<GroupAssignment>,
    /// Whether all members wait in JoinGroup for the holder to rejoin.
    is_parked: bool,
    /// Whether the latest parking reached its time limit.
    has_parking_expired: bool,
    /// The generation whose members wait for the holder to rejoin, and since when that is known, on the
    /// monotonic clock.
    waiting: Option<(i32, Duration)>,
    /// The members that were in the group when the stop began, or that the holder has assigned partitions
    /// since.
    owners: BTreeSet<String>,
    /// The connection on which the rebalance trigger's JoinGroup request waits.
    trigger: Option<Arc<Connection>>,
    /// The requests that are pipelined behind that JoinGroup while eager members are stopped.
    pipelined_joins: Option<PipelinedJoins>,
    /// When the removed members should have rejoined, on the monotonic clock.
    rejoin_expected_at: Duration,
    /// When a group with opaque assignments needs its next generation, on the monotonic clock.
    generation_due: Duration,
    /// The latest contact with the coordinator that knows all of the holder's assignors.
    coordinator: Option<BrokerContact>,
}

impl Holder {
    /// The holder of `group` for the link of `family`.
    pub fn new(client: Client, env: Env, group: &str, family: &str) -> Holder {
        let instance_id = format!("towpath-holder-{family}");
        Holder {
            identity: Identity::new(&client, group, &instance_id),
            client,
            env,
            group: group.into(),
            instance_id,
            trigger_id: format!("towpath-bell-{family}"),
            session: SessionTimeout::new(),
            share: Mutex::default(),
            standby: Mutex::default(),
            streams_version: AtomicI32::new(VERSION_MIN),
            custom_user_data: Mutex::default(),
            local_state: Mutex::default(),
            unconfirmed: UnconfirmedEvictions::default(),
            joining: tokio::sync::Mutex::default(),
            resume_times: watch::Sender::default(),
        }
    }

    /// The instance IDs of the holder and the rebalance trigger.
    pub fn instance_ids(&self) -> [&str; 2] {
        [&self.instance_id, &self.trigger_id]
    }

    /// Whether the members of a group can be held: consumers of the classic protocol, and Kafka Streams from
    /// 2.6 on.
    pub fn can_hold(description: &Members) -> bool {
        let is_supported_streams = description.protocol == STREAMS
            && (description.is_rebalancing()
                || description.live.iter().all(|member| member.streams.is_some()));
        description.group_type == GroupType::Classic
            && (can_own_nothing(&description.protocol_type, &description.protocol) || is_supported_streams)
    }

    /// Whether the holder can also assign partitions to the members. That requires a standard assignor,
    /// because a custom assignment may contain more than partitions.
    pub fn can_share(description: &Members) -> bool {
        Holder::can_hold(description)
            && !description.is_streams()
            && (description.protocol.is_empty() || ASSIGNORS.contains(&description.protocol.as_str()))
    }

    /// Rejoins, and completes the rebalance as the leader. The members get no partitions, except for their
    /// share of a group that is split between both clusters. Members that do not join within `stop_timeout`
    /// are removed. For `None`, see [`Holder::assign`].
    async fn withhold(
        &self,
        member_id: &str,
        assignors: &[String],
        stop_timeout: Option<Duration>,
    ) -> Result<Option<FenceHold>, LinkerError> {
        let (joined, connection) = self.rejoin(member_id, assignors, stop_timeout, &mut Vec::new()).await?;
        self.assign(&joined, &connection, assignors).await
    }

    /// Joins as the leader, and waits for all others as [`Holder::await_join_response`] does.
    async fn rejoin(
        &self,
        member_id: &str,
        assignors: &[String],
        stop_timeout: Option<Duration>,
        late: &mut Vec<GroupMember>,
    ) -> Result<(JoinGroupResponse, Arc<Connection>), LinkerError> {
        self.remove_trigger().await?;
        let connection = self.connection().await?;
        Ok((self.join_as_leader(&connection, member_id, assignors, stop_timeout, late).await?, connection))
    }

    async fn join_as_leader(
        &self,
        connection: &Connection,
        member_id: &str,
        assignors: &[String],
        stop_timeout: Option<Duration>,
        late: &mut Vec<GroupMember>,
    ) -> Result<JoinGroupResponse, LinkerError> {
        loop {
            let join =
                self.begin(connection, self.join(member_id, assignors, self.leader_subscription())).await?;
            let joined = self.await_join_response(join, stop_timeout, late).await?;
            if !self.session.retries_after(&joined) {
                return Ok(joined);
            }
        }
    }

    /// Completes the rebalance as the leader. `None`: another member leads, or the holder must rejoin.
    async fn assign(
        &self,
        joined: &JoinGroupResponse,
        connection: &Connection,
        assignors: &[String],
    ) -> Result<Option<FenceHold>, LinkerError> {
        if let Some(code) = ResponseError::try_from_code(joined.error_code) {
            return self.prepare_retry(code, "JoinGroup").map(|()| None);
        }
        if joined.leader != joined.member_id {
            return Ok(None);
        }
        let hold = self.hold_of(joined, assignors);
        let (assignments, assignment) = self.compute_assignment(joined).await?;
        // The holder joined with a readable subscription, before it knew that it leads. No member will start
        // another generation, so the holder must rejoin to prevent a conversion to KIP-848.
        let is_convertible =
            self.can_convert() && joined.members.iter().all(|member| member.metadata != UNREADABLE);
        if is_convertible && assignment.revoking.is_empty() {
            return Ok(None);
        }
        if !assignment.revoking.is_empty() {
            self.env.sleep(SYNC_SENT_WITHIN).await;
        }
        if !self.sync(connection, &hold, assignments).await? {
            return Ok(None);
        }
        let coordinator = self.client.contact(&self.coordinator()).await;
        let mut local_state = self.local_state.lock();
        local_state.coordinator = coordinator.ok();
        local_state.owners.retain(|id| assignment.members.contains(id));
        local_state.owners.extend(assignment.assigned.iter().cloned());
        (local_state.hold, local_state.assignment) = (Some(hold.clone()), Some(assignment));
        Ok(Some(hold))
    }

    /// Sends SyncGroup. Returns whether this generation became stable.
    async fn sync(
        &self,
        connection: &Connection,
        hold: &FenceHold,
        assignments: Vec<(StrBytes, Bytes)>,
    ) -> Result<bool, LinkerError> {
        let request = static_member::sync(&self.group, hold, assignments)
            .with_group_instance_id(self.sent_instance_id().await?);
        let response = connection.send_up_to(request, SYNC_VERSION).await;
        let response = response.map_err(|error| self.request_error("complete its join", error))?;
        match ResponseError::try_from_code(response.error_code) {
            Some(code) => self.prepare_retry(code, "SyncGroup").map(|()| false),
            None => Ok(true),
        }
    }

    async fn begin(
        &self,
        connection: &Connection,
        mut join: JoinGroupRequest,
    ) -> Result<Pending<JoinGroupRequest>, LinkerError> {
        let request_error = |error| self.request_error("join", error);
        if !self.is_static().await? && join.group_instance_id.as_deref() == Some(self.instance_id.as_str()) {
            join.member_id =
                text(&self.identity.member_id_for_join(&join.member_id).await.map_err(request_error)?);
            // An old coordinator keeps the timeout of a member's first join, which must therefore suit a
            // later, full cutover.
            join.rebalance_timeout_ms = REBALANCE_MS;
        }
        self.identity.begin_join(connection, join).await.map_err(request_error)
    }

    async fn is_static(&self) -> Result<bool, LinkerError> {
        Ok(self.sent_instance_id().await?.is_some())
    }

    async fn sent_instance_id(&self) -> Result<Option<StrBytes>, LinkerError> {
        self.identity
            .sent_instance_id()
            .await
            .map_err(|error| self.request_error("reach its coordinator", error))
    }

    async fn member_ids_of(&self, client_id: &str) -> Result<Vec<String>, LinkerError> {
        self.identity
            .member_ids_of(client_id)
            .await
            .map_err(|error| self.request_error("describe its group", error))
    }

    /// Before Kafka 2.2, a member that is removed while its JoinGroup request waits may never get a response.
    /// The Java client then hangs for five minutes.
    fn can_remove_joining(&self) -> bool {
        self.client.supports(JoinGroupRequest::KEY, DYNAMIC_JOIN_VERSION + 1)
    }

    /// Waits for the JoinGroup response, which arrives when all members have joined. After `stop_timeout`,
    /// the other members are removed and added to `late`, if the coordinator can remove them safely.
    async fn await_join_response(
        &self,
        joined: Pending<JoinGroupRequest>,
        stop_timeout: Option<Duration>,
        late: &mut Vec<GroupMember>,
    ) -> Result<JoinGroupResponse, LinkerError> {
        let mut pending_response =
            std::pin::pin!(joined.wait_within(JOIN_TIMEOUT + stop_timeout.unwrap_or_default()));
        let evict_after = if self.can_remove_joining() { stop_timeout } else { None };
        let response = match evict_after {
            None => pending_response.await,
            Some(stop_timeout) => tokio::select! {
                biased;
                response = &mut pending_response => response,
                () = self.env.sleep(stop_timeout) => {
                    late.extend(self.evict().await?);
                    pending_response.await
                }
            },
        };
        response.map_err(|error| self.request_error("join", error))
    }

    async fn describe_group(&self, ours: &[&str]) -> Result<Members, LinkerError> {
        members::describe_group(&self.client, Side::Source, &self.group, ours).await
    }

    /// Polls until `instance_id` is in the group with a member ID other than `old`, and returns that
    /// description. `None`: the member did not appear in time.
    async fn await_member_visible(
        &self,
        instance_id: &str,
        old: &str,
    ) -> Result<Option<Members>, LinkerError> {
        let deadline = self.env.elapsed() + JOIN_VISIBLE_WITHIN;
        while self.env.elapsed() < deadline {
            let description = self.describe_group(&[instance_id]).await?;
            if description.fence.as_ref().is_some_and(|ours| ours.member_id != old) {
                return Ok(Some(description));
            }
            self.env.sleep(JOIN_POLL_INTERVAL).await;
        }
        Ok(None)
    }

    async fn connection(&self) -> Result<Arc<Connection>, LinkerError> {
        self.connection_for(&self.instance_id).await
    }

    async fn connection_for(&self, instance_id: &str) -> Result<Arc<Connection>, LinkerError> {
        let connection = self.identity.connection(instance_id).await;
        connection.map_err(|error| self.request_error("reach its coordinator", error))
    }

    /// Whether the next rebalance begins before `deadline`, on the monotonic clock.
    async fn await_next_rebalance(&self, hold: &FenceHold, deadline: Duration) -> Result<bool, LinkerError> {
        while self.env.elapsed() < deadline {
            match self.send_heartbeat(hold).await? {
                None => self.env.sleep(POLL_INTERVAL).await,
                Some(_) => return Ok(true),
            }
        }
        Ok(false)
    }

    /// Whether the next generation is due before `deadline`, after one in which members have to revoke
    /// partitions.
    ///
    /// After its removal, kafka-python still claims the partitions that it has lost. It has nothing to
    /// revoke, so it does not rejoin by itself. Such a claim is not ignored, because another client might
    /// still consume. The holder starts the next generation instead, in which each member states again what
    /// it owns.
    async fn await_revocation(&self, hold: &FenceHold, deadline: Duration) -> Result<bool, LinkerError> {
        let may_be_stale = self.revoking().is_disjoint(&self.local_state.lock().owners);
        let rebalance_at = self.env.elapsed() + SYNCED_WITHIN;
        if may_be_stale && rebalance_at < deadline {
            return self.await_next_rebalance(hold, rebalance_at).await.map(|_| true);
        }
        self.await_next_rebalance(hold, deadline).await
    }

    /// Removes the rebalance trigger, if it is in the group.
    async fn remove_trigger(&self) -> Result<(), LinkerError> {
        self.remove(vec![self.trigger()], "the members resume consuming").await?;
        self.local_state.lock().trigger = None;
        Ok(())
    }

    fn trigger(&self) -> MemberIdentity {
        MemberIdentity::default().with_group_instance_id(Some(text(&self.trigger_id)))
    }

    /// Removes all members except Towpath's own, and returns them.
    async fn evict(&self) -> Result<Vec<GroupMember>, LinkerError> {
        let description = self.describe_group(&self.instance_ids()).await?;
        self.evict_late(&description.live).await?;
        Ok(description.live)
    }

    async fn evict_late(&self, late: &[GroupMember]) -> Result<(), LinkerError> {
        if !late.is_empty() {
            ResumeTimes::record_removal(&self.resume_times, self.env.elapsed());
        }
        self.evict_members(late).await
    }

    async fn evict_members(&self, evicted: &[GroupMember]) -> Result<(), LinkerError> {
        let ids: Vec<&str> = evicted.iter().map(|member| member.member_id.as_str()).collect();
        let request = members::leave(&self.client, &self.group, &ids, members::EVICTION_REASON);
        self.unconfirmed.track(&self.env, evicted, Box::pin(request)).await
    }

    /// Removes the `leaving` members. Returns whether the last one is known to have been in the group.
    async fn remove(&self, leaving: Vec<MemberIdentity>, reason: &str) -> Result<bool, LinkerError> {
        if !self.is_static().await? {
            return self.remove_dynamic(leaving, reason).await.map(|()| false);
        }
        let response = match self.client.send(self.coordinator(), self.leave_request(leaving, reason)).await {
            Err(error) if error.is_outcome_unknown() => return Ok(false),
            response => response.map_err(|error| self.request_error("leave", error))?,
        };
        let was_member =
            response.error_code == 0 && response.members.last().is_some_and(|last| last.error_code == 0);
        members::read_leave(&self.group, Ok(response)).map(|()| was_member)
    }

    /// Removes the members one after the other, because their order matters.
    async fn remove_dynamic(&self, leaving: Vec<MemberIdentity>, reason: &str) -> Result<(), LinkerError> {
        for member in leaving {
            let ids = match &member.group_instance_id {
                Some(instance_id) => self.member_ids_of(instance_id).await?,
                None => vec![member.member_id.to_string()],
            };
            let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
            members::leave(&self.client, &self.group, &ids, reason).await?;
        }
        Ok(())
    }

    fn leave_request(&self, leaving: Vec<MemberIdentity>, reason: &str) -> LeaveGroupRequest {
        let members = leaving.into_iter().map(|member| member.with_reason(Some(text(reason)))).collect();
        LeaveGroupRequest::default().with_group_id(GroupId(text(&self.group))).with_members(members)
    }

    fn join(
        &self,
        member_id: &str,
        assignors: &[String],
        subscription: OwnSubscription<'_>,
    ) -> JoinGroupRequest {
        let metadata = |assignor: &str| match subscription {
            OwnSubscription::NoTopics { .. } | OwnSubscription::Topics(_) if assignor == STREAMS => {
                passive_subscription(
                    self.streams_version.load(Ordering::Relaxed),
                    self.env.random_u64().into(),
                )
            }
            OwnSubscription::NoTopics { .. } if assignors.first().is_some_and(|first| first == assignor) => {
                let copied = self.custom_user_data.lock().clone();
                copied
                    .map_or_else(|| subscription.encode(assignor), |data| subscription::with_user_data(&data))
            }
            _ => subscription.encode(assignor),
        };
        let join = Join {
            group: &self.group,
            member_id,
            instance_id: &self.instance_id,
            session_ms: self.session.requested_ms(),
            rebalance_ms: if self.share.lock().is_some() { REBALANCE_SHARED_MS } else { REBALANCE_MS },
            protocol_type: PROTOCOL_TYPE,
            protocols: assignors.iter().map(|name| (name.as_str(), metadata(name))).collect(),
        };
        join.request()
    }

    fn join_as_trigger(&self, assignors: &[String], topics: &[String]) -> JoinGroupRequest {
        let subscription =
            if topics.is_empty() { self.subscription() } else { OwnSubscription::Topics(topics) };
        self.join("", assignors, subscription)
            .with_group_instance_id(Some(text(&self.trigger_id)))
            .with_session_timeout_ms(TEMPORARY_SESSION_MS)
    }

    /// The subscription for a generation that another member may lead. It has no topics, and differs in each
    /// join, so that the join starts a rebalance.
    fn subscription(&self) -> OwnSubscription<'static> {
        OwnSubscription::NoTopics { random: self.env.random_u64() as i32 }
    }

    /// The subscription for a generation that the holder leads, which no other member parses. From Kafka 4.0
    /// on, a joining KIP-848 member converts the group, and all members would get partitions. A subscription
    /// that the coordinator cannot parse prevents the conversion.
    fn leader_subscription(&self) -> OwnSubscription<'static> {
        if self.can_convert() { OwnSubscription::Unreadable } else { self.subscription() }
    }

    fn can_convert(&self) -> bool {
        self.client.supports(ConsumerGroupHeartbeatRequest::KEY, CONVERTS_SINCE)
    }

    fn hold_of(&self, response: &JoinGroupResponse, assignors: &[String]) -> FenceHold {
        let has_joined = response.error_code == 0 && !response.member_id.is_empty();
        FenceHold {
            member_id: response.member_id.to_string(),
            instance_id: self.instance_id.clone(),
            generation: response.generation_id,
            since_ms: self.env.now_ms(),
            assignors: assignors.to_vec(),
            session_timeout_ms: has_joined.then(|| self.session.grant(self.identity.dynamic_session_ms())),
        }
    }

    /// Prepares a retry after this error code, or fails if no retry can succeed.
    fn prepare_retry(&self, code: ResponseError, api: &'static str) -> Result<(), LinkerError> {
        use ResponseError as E;
        match code {
            E::InvalidSessionTimeout if self.session.shorten(self.session.requested_ms()) => Ok(()),
            E::RebalanceInProgress | E::IllegalGeneration => Ok(()),
            E::GroupMaxSizeReached => Err(self.group_full_error()),
            code if code.is_retriable() => {
                self.client.forget_route(&self.coordinator());
                Ok(())
            }
            code => Err(self.request_error("join", self.kafka_error(api, code))),
        }
    }

    fn group_full_error(&self) -> LinkerError {
        LinkerError::Answer {
            side: Side::Source,
            problem: format!("group {} cannot accept two more members", self.group),
            fix: "raise group.max.size on that cluster's brokers by two".into(),
        }
    }

    fn coordinator(&self) -> To {
        To::Coordinator(self.group.clone())
    }

    fn kafka_error(&self, api: &'static str, code: ResponseError) -> ClientError {
        ClientError::Kafka { api, subject: format!("group {}", self.group), code, message: None }
    }

    fn request_error(&self, what: &str, error: ClientError) -> LinkerError {
        LinkerError::cluster(Side::Source, format!("the holder of group {} cannot {what}", self.group))(error)
    }
}

/// The assignors that the holder offers: first the one that the members use.
fn offered_assignors(current: &str) -> Vec<String> {
    let others = ASSIGNORS.into_iter().chain([STREAMS]).filter(|name| *name != current);
    [current].into_iter().filter(|name| !name.is_empty()).chain(others).map(str::to_owned).collect()
}

fn by_id(member_id: &str) -> MemberIdentity {
    MemberIdentity::default().with_member_id(text(member_id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_members_own_assignor_is_offered_first_and_once() {
        assert_eq!(
            offered_assignors("sticky"),
            ["sticky", "range", "roundrobin", "cooperative-sticky", "stream"]
        );
        assert_eq!(offered_assignors("own").first().map(String::as_str), Some("own"));
        assert_eq!(offered_assignors("")[..4], ASSIGNORS);
    }
}
