//! Makes the members' own leader take all partitions from its members, itself included. They revoke and
//! commit as in any rebalance, and are removed once a stable generation shows that they neither own nor are
//! assigned a partition.
//!
//! Cooperative members need this because they keep their partitions while they join. Eager members need it on
//! a cluster without static membership, where nothing else shows that they have stopped, and if their leader
//! is always faster than the rebalance trigger. The leader's assignor decides only whether an attempt
//! succeeds.

use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::{
    DescribeGroupsRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest,
};
use kafka_protocol::protocol::Request;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::failpoint;
use towpath_wire::client::admin::GroupMember;
use towpath_wire::client::{ClientError, Connection, Pending, TopicPartition};
use towpath_wire::consumer::{NO_PARTITIONS, Subscription, is_cooperative, read_assignment};

use super::feasibility::Claim;
use super::placeholders::Placeholders;
use super::stop::StopState;
use super::subscription::{ClientLibrary, OwnSubscription, StickyFormat};
use super::{
    Holder, JOIN_POLL_INTERVAL, JOIN_TIMEOUT, JOIN_VISIBLE_WITHIN, LIBRDKAFKA_JOIN_INTERVAL, STABLE,
    SYNC_SENT_WITHIN, SYNC_VERSION, SYNCED_WITHIN, TEMPORARY_SESSION_MS, static_member,
};
use crate::identity::{DYNAMIC_JOIN_VERSION, LEAVE_MANY_VERSION};
use crate::members::PLACEHOLDER;

/// A member that misses its assignment needs one more generation.
const GENERATIONS_MAX: usize = 32;
/// franz-go sends its first heartbeat 500 ms after a cooperative rebalance.
const FRANZ_GO_HEARTBEAT: Duration = Duration::from_millis(500);
const FRANZ_GO_REJOINS_WITHIN: Duration = Duration::from_millis(700);
/// Removed members notice at their next heartbeat, after 3 s by default.
const REJOINED_WITHIN: Duration = Duration::from_millis(3_200);

/// How the leader is brought to assign its members nothing, in the order of the attempts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Method {
    /// The holder claims to own all partitions, from a later generation than the members. The Java client's
    /// assignor believes the later claim, and withholds a partition from its next owner until the holder has
    /// revoked it (KIP-429).
    Claims,
    /// There is one placeholder for each partition. A sticky assignor leaves each the partition that it
    /// claims, because that is balanced. `range` and `roundrobin` serve the members in the order of their
    /// IDs, in which the placeholders come first.
    Placeholders,
    /// Kafka 2.3 has static members, but does not show them. Most assignors serve static members first.
    StaticPlaceholders,
}

struct VacateAttempt {
    is_cooperative: bool,
    has_franz_go: bool,
    sticky: StickyFormat,
    /// Whether the members consume until the next generation begins. A single eager member does, because no
    /// other member delays it.
    consumes_until_joined: bool,
    /// Whether some partitions have no consumer already.
    is_paused: bool,
    topics: Vec<String>,
    partitions: Vec<TopicPartition>,
    placeholders: Placeholders,
    /// The latest generation that the holder has joined.
    generation: i32,
}

impl VacateAttempt {
    fn subscription<'a>(&'a self, owned: &'a [TopicPartition]) -> OwnSubscription<'a> {
        OwnSubscription::Owner {
            topics: &self.topics,
            owned,
            generation: self.generation + 1,
            sticky: self.sticky,
        }
    }
}

impl Holder {
    /// Makes one attempt, after the generation that the holder has `joined` as a follower. The next rebalance
    /// is then either led by the holder, or returns the partitions to the members. `false`: no attempt is
    /// possible, and the group is unchanged.
    pub(super) async fn vacate(
        &self,
        stopping: &mut StopState<'_>,
        joined: &JoinGroupResponse,
        is_paused: bool,
    ) -> Result<bool, LinkerError> {
        let Some(mut vacating) = self.prepare_vacating(stopping, joined, is_paused).await? else {
            return Ok(false);
        };
        let has_stopped = self.run_generations(stopping, &mut vacating).await?;
        if !vacating.placeholders.connected_members.is_empty() {
            self.remove_placeholders().await?;
        }
        if !has_stopped {
            let hides_static_members =
                self.client.supports(JoinGroupRequest::KEY, static_member::JOIN_VERSION)
                    && !self.client.supports(LeaveGroupRequest::KEY, LEAVE_MANY_VERSION);
            stopping.method = match stopping.method {
                _ if vacating.placeholders.connected_members.is_empty() => Some(Method::Placeholders),
                Some(Method::StaticPlaceholders) => None,
                _ => hides_static_members.then_some(Method::StaticPlaceholders),
            };
            stopping.removed.obstacle =
                Some("the leader did not assign the partitions to Towpath's members".into());
        }
        stopping.has_paused_partitions = true;
        Ok(true)
    }

    async fn prepare_vacating(
        &self,
        stopping: &mut StopState<'_>,
        joined: &JoinGroupResponse,
        is_paused: bool,
    ) -> Result<Option<VacateAttempt>, LinkerError> {
        let Some(method) = stopping.method else { return Ok(None) };
        let description = self.describe_group(&[&self.instance_id]).await?;
        if description.state != STABLE {
            stopping.removed.obstacle = None;
            return Ok(None);
        }
        let planned = self.plan_claim(&description, method).await?;
        stopping.removed.obstacle = planned.as_ref().err().map(|obstacle| obstacle.reason.clone());
        let Ok(Claim { topics, partitions, placeholders }) = planned else { return Ok(None) };
        let is_cooperative = is_cooperative(&description.protocol);
        let leader = description.live.iter().find(|member| member.member_id == joined.leader.as_str());
        let mut vacating = VacateAttempt {
            sticky: leader.map_or(StickyFormat::Plain, |leader| StickyFormat::of(&leader.metadata)),
            is_cooperative,
            has_franz_go: is_cooperative
                && description
                    .live
                    .iter()
                    .any(|member| ClientLibrary::of(&member.metadata) == ClientLibrary::FranzGo),
            consumes_until_joined: is_cooperative || (stopping.avoids_race && description.live.len() == 1),
            is_paused,
            topics,
            partitions,
            placeholders: Placeholders::default(),
            generation: joined.generation_id,
        };
        if placeholders == 0 {
            return Ok(Some(vacating));
        }
        match self.connect_placeholders(placeholders, &self.hold_of(joined, &[]), is_paused).await {
            Ok(placeholders) => vacating.placeholders = placeholders,
            Err(obstacle) => {
                (stopping.method, stopping.removed.obstacle) = (None, Some(obstacle));
                return Ok(None);
            }
        }
        Ok(Some(vacating))
    }

    /// Whether all members have stopped and were removed.
    async fn run_generations(
        &self,
        stopping: &mut StopState<'_>,
        vacating: &mut VacateAttempt,
    ) -> Result<bool, LinkerError> {
        let connection = self.connection().await?;
        let mut eviction_deadline = self.env.elapsed() + stopping.stop_timeout;
        for _ in 0..GENERATIONS_MAX {
            let Some(joined) =
                self.join_with_placeholders(&connection, stopping, vacating, eviction_deadline).await?
            else {
                return Ok(false);
            };
            vacating.generation = joined.generation_id;
            if !std::mem::replace(&mut vacating.is_paused, true) && vacating.consumes_until_joined {
                self.postpone_pause();
                eviction_deadline = self.env.elapsed() + stopping.stop_timeout;
            }
            let joined_at = self.env.elapsed();
            let Some(group) = self.sync_and_describe(&connection, &joined).await? else { continue };
            let (mut stopped, mut is_revoking) = (Vec::new(), false);
            for member in consumers(&group, &joined) {
                if !read_assignment(&member.member_assignment).is_empty() {
                    return Ok(false);
                }
                if vacating.is_cooperative && !subscription(member).owned.is_empty() {
                    is_revoking = true
                } else {
                    stopped.push(member)
                }
            }
            if is_revoking {
                self.await_next_rebalance(
                    &self.hold_of(&joined, &[]),
                    self.env.elapsed() + LIBRDKAFKA_JOIN_INTERVAL,
                )
                .await?;
                // The members that have stopped would delay this rebalance until their next heartbeat.
                // franz-go members stay, because their heartbeat comes early.
                stopped.retain(|member| ClientLibrary::of(&member.member_metadata) != ClientLibrary::FranzGo);
                self.remove_stopped(&stopped).await?;
                continue;
            }
            // Each member fetches its empty assignment first.
            self.env.sleep(SYNCED_WITHIN).await;
            if vacating.has_franz_go {
                // franz-go reports its removal to the application, unless it is waiting in a JoinGroup
                // request.
                self.remove_placeholders().await?;
                // If this rebalance began too late for that first heartbeat, the members notice it with a
                // regular one.
                let now = self.env.elapsed();
                let awaits_regular = now + SYNCED_WITHIN > joined_at + FRANZ_GO_HEARTBEAT
                    && now + REJOINED_WITHIN < eviction_deadline;
                self.env.sleep(if awaits_regular { REJOINED_WITHIN } else { FRANZ_GO_REJOINS_WITHIN }).await;
            } else if stopping.avoids_race && self.env.elapsed() + REJOINED_WITHIN < eviction_deadline {
                // An eager subscription does not reveal franz-go, but a leader that is this fast often is
                // franz-go.
                self.remove_placeholders().await?;
                self.env.sleep(REJOINED_WITHIN).await;
            } else if !self.can_remove_joining()
                && self.send_heartbeat(&self.hold_of(&joined, &[])).await?.is_some()
            {
                continue;
            }
            failpoint::reach(|| "holder:before:evict".into());
            self.remove_stopped(&stopped).await?;
            failpoint::reach(|| "holder:after:evict".into());
            self.local_state.lock().rejoin_expected_at = self.env.elapsed() + REJOINED_WITHIN;
            return Ok(true);
        }
        Ok(false)
    }

    async fn remove_stopped(&self, stopped: &[&DescribedGroupMember]) -> Result<(), LinkerError> {
        let member = |described: &&DescribedGroupMember| GroupMember {
            member_id: described.member_id.to_string(),
            instance_id: described.group_instance_id.as_ref().map(ToString::to_string),
            client_id: described.client_id.to_string(),
            client_host: described.client_host.to_string(),
            ..GroupMember::default()
        };
        let members: Vec<GroupMember> = stopped.iter().map(member).collect();
        self.evict_members(&members).await
    }

    /// Returns the holder's response when all members have joined. `None`: the coordinator has rejected a
    /// placeholder.
    async fn join_with_placeholders(
        &self,
        connection: &Connection,
        stopping: &mut StopState<'_>,
        vacating: &mut VacateAttempt,
        eviction_deadline: Duration,
    ) -> Result<Option<JoinGroupResponse>, LinkerError> {
        let are_static = stopping.method == Some(Method::StaticPlaceholders);
        let version = if are_static { static_member::JOIN_VERSION } else { DYNAMIC_JOIN_VERSION };
        let mut joins = Vec::new();
        for (placeholder, partition) in
            vacating.placeholders.connected_members.iter().zip(&vacating.partitions)
        {
            let subscription = vacating.subscription(std::slice::from_ref(partition));
            let join = self
                .join(&placeholder.member_id, &stopping.assignors, subscription)
                .with_group_instance_id(
                    are_static.then(|| static_member::text(&format!("{PLACEHOLDER}-{}", joins.len()))),
                )
                .with_session_timeout_ms(TEMPORARY_SESSION_MS);
            let own = &placeholder.connection;
            let sent = async { own.begin(&join, own.version_up_to::<JoinGroupRequest>(version)?).await };
            joins.push(sent.await.map_err(|error| self.request_error("add a placeholder", error))?);
        }
        let limit = JOIN_TIMEOUT + stopping.stop_timeout;
        let mut responses = std::pin::pin!(try_join_all(joins.into_iter().map(|join| accepted(join, limit))));
        // The rebalance waits for the holder, so the holder joins last.
        let count = vacating.placeholders.connected_members.len();
        if vacating.placeholders.connected_members.iter().any(|placeholder| placeholder.member_id.is_empty())
        {
            tokio::select! {
                biased;
                _ = &mut responses => return Ok(None),
                have_joined = self.await_placeholders(count) => if !have_joined? { return Ok(None) },
            }
        }
        let owned = if count == 0 { &vacating.partitions[..] } else { &[] };
        let join = self.join(&stopping.member_id, &stopping.assignors, vacating.subscription(owned));
        let join = self.begin(connection, join).await?;
        let stop_timeout = Some(eviction_deadline.saturating_sub(self.env.elapsed()));
        let joined = self.await_join_response(join, stop_timeout, &mut stopping.removed.late).await?;
        if let Some(code) = ResponseError::try_from_code(joined.error_code) {
            self.client.forget_route(&self.coordinator());
            return Err(self.request_error("join", self.kafka_error("JoinGroup", code)));
        }
        let Ok(responses) = responses.await else { return Ok(None) };
        for (placeholder, response) in vacating.placeholders.connected_members.iter_mut().zip(responses) {
            placeholder.member_id = response.member_id.to_string();
            if response.leader == response.member_id {
                let sent = self.begin_empty_sync(&placeholder.connection, &response).await;
                drop(sent.map_err(|error| self.request_error("complete its join", error))?);
            }
        }
        Ok(Some(joined))
    }

    async fn await_placeholders(&self, count: usize) -> Result<bool, LinkerError> {
        let deadline = self.env.elapsed() + JOIN_VISIBLE_WITHIN;
        while self.member_ids_of(PLACEHOLDER).await?.len() < count {
            if self.env.elapsed() >= deadline {
                return Ok(false);
            }
            self.env.sleep(JOIN_POLL_INTERVAL).await;
        }
        Ok(true)
    }

    /// Sends the SyncGroup request of one of Towpath's members. If that member has become the leader, it
    /// assigns no partitions.
    async fn begin_empty_sync(
        &self,
        connection: &Connection,
        joined: &JoinGroupResponse,
    ) -> Result<Pending<SyncGroupRequest>, ClientError> {
        if joined.leader == joined.member_id {
            self.env.sleep(SYNC_SENT_WITHIN).await;
        }
        let nothing = Bytes::from_static(NO_PARTITIONS);
        let assignments =
            joined.members.iter().map(|member| (member.member_id.clone(), nothing.clone())).collect();
        let request = static_member::sync(&self.group, &self.hold_of(joined, &[]), assignments)
            .with_group_instance_id(None);
        connection.begin(&request, connection.version_up_to::<SyncGroupRequest>(SYNC_VERSION)?).await
    }

    /// The generation with its subscriptions and assignments. `None`: the next rebalance has begun, which
    /// hides them.
    async fn sync_and_describe(
        &self,
        connection: &Connection,
        joined: &JoinGroupResponse,
    ) -> Result<Option<DescribedGroup>, LinkerError> {
        let exchange = async {
            let synced = self.begin_empty_sync(connection, joined).await?;
            // Kafka reads this request directly after the assignment, usually before the first member has
            // revoked and rejoined.
            let version = connection.version::<DescribeGroupsRequest>()?;
            let described = connection.begin(&self.describe_request(), version).await?;
            if synced.wait().await?.error_code != 0 {
                return Ok(None);
            }
            Ok::<_, ClientError>(match described.wait().await?.groups.pop().filter(is_stable) {
                // A broker that reads ahead has described the group before the assignment.
                None => connection.send(self.describe_request()).await?.groups.pop().filter(is_stable),
                stable => stable,
            })
        };
        exchange.await.map_err(|error| self.request_error("complete its join", error))
    }
}

async fn accepted(join: Pending<JoinGroupRequest>, limit: Duration) -> Result<JoinGroupResponse, ()> {
    join.wait_within(limit).await.ok().filter(|response| response.error_code == 0).ok_or(())
}

fn is_stable(group: &DescribedGroup) -> bool {
    group.group_state.as_str() == STABLE
}

fn consumers<'a>(group: &'a DescribedGroup, holder: &JoinGroupResponse) -> Vec<&'a DescribedGroupMember> {
    let members = group.members.iter();
    members
        .filter(|member| member.member_id != holder.member_id && member.client_id.as_str() != PLACEHOLDER)
        .collect()
}

fn subscription(member: &DescribedGroupMember) -> Subscription {
    Subscription::read(&member.member_metadata).unwrap_or_default()
}
