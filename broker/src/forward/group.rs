//! Requests to a source's group coordinator, in the versions that the source supports. `group::forwarded`
//! decides what is sent.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use kafka_protocol::ResponseError as E;
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, GroupId, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest,
    OffsetCommitRequest, OffsetFetchRequest, SyncGroupRequest,
};
use kafka_protocol::protocol::{Request, StrBytes};
use tokio::time::timeout;
use towpath_wire::client::admin::{GroupDescription, describe_groups};
use towpath_wire::client::{Client, ClientError, Connection, To};

use super::Bypass;
use crate::client::SourceConnections;
use crate::group::classic::{JoinInput, JoinResult, JoinedMember, LeaveInput, SyncInput, SyncResult};
use crate::group::consumer::{HeartbeatInput, HeartbeatResult, Rejection};
use crate::group::records::{OffsetRecord, by_topic};
use crate::group::{Commit, FetchedTopic};
use crate::storage::Lease;

/// Longer than Kafka's `offsets.commit.timeout.ms`.
const RESPONSE_WITHIN: Duration = Duration::from_secs(7);
/// JoinGroup and SyncGroup wait for the other members. The client's own timeout ends the wait earlier.
const REBALANCE_WITHIN: Duration = Duration::from_secs(24 * 3_600);
/// JoinGroup behaves the same up to this version, and Kafka 4.0 lacks the first two versions.
const PLAIN_JOIN_UNTIL: i16 = 3;
const STATIC_JOIN_SINCE: i16 = 5;
const BATCHED_LEAVE_SINCE: i16 = 3;
const SINGLE_GROUP_FETCH_UNTIL: i16 = 7;
/// The leader epochs of one cluster mean nothing on the other. A Java consumer that sees a higher epoch than
/// its cluster's waits for newer metadata forever.
const NO_EPOCH: i32 = -1;

/// Why a request has no response that the client may see.
#[derive(Debug)]
pub enum SourceFailure {
    Unreachable(String),
    /// The error concerns the broker's user, and would be fatal to the client.
    Denied(E),
    Bypass(Bypass),
}

impl From<ClientError> for SourceFailure {
    fn from(error: ClientError) -> SourceFailure {
        match error.code() {
            Some(code @ (E::GroupAuthorizationFailed | E::TopicAuthorizationFailed)) => {
                SourceFailure::Denied(code)
            }
            _ => SourceFailure::Unreachable(error.to_string()),
        }
    }
}

/// Committed offsets on the source.
#[derive(Default)]
pub struct SourceOffsets {
    pub topics: Vec<FetchedTopic>,
    /// The partitions whose offset an open transaction may still change (KIP-447).
    pub unstable: BTreeSet<(String, i32)>,
}

/// One group on a source, as one client connection reaches it.
#[derive(Clone)]
pub struct SourceGroup {
    /// `None` until the source has responded for the first time.
    pub client: Option<Client>,
    pub bypass: Option<Bypass>,
    /// The source cannot fence a broker that has been replaced.
    pub lease: Lease,
    pub group_id: String,
    pub client_id: Arc<str>,
    pub connections: SourceConnections,
}

impl SourceGroup {
    pub fn client(&self) -> Result<&Client, SourceFailure> {
        if let Some(bypass) = self.bypass {
            return Err(SourceFailure::Bypass(bypass));
        }
        self.client.as_ref().ok_or_else(|| {
            SourceFailure::Unreachable("the broker has not reached it since its start".to_owned())
        })
    }

    /// Whether the source is older than Kafka 2.3, so that static members are dynamic ones there.
    pub fn ignores_instance_ids(&self) -> bool {
        self.client.as_ref().is_some_and(|client| !client.supports(JoinGroupRequest::KEY, STATIC_JOIN_SINCE))
    }

    /// Whether the coordinator responds to this join with MEMBER_ID_REQUIRED instead of adding the member
    /// (KIP-394).
    pub async fn requires_member_id(&self, input: &JoinInput) -> Result<bool, SourceFailure> {
        let connection = self.take_connection().await?;
        let version = connection.version_up_to::<JoinGroupRequest>(input.version.max(PLAIN_JOIN_UNTIL))?;
        self.connections.0.lock().insert(self.group_id.clone(), connection);
        Ok(version > PLAIN_JOIN_UNTIL && input.member_id.is_empty() && input.instance_id.is_none())
    }

    pub async fn join(self, input: JoinInput) -> Result<JoinResult, SourceFailure> {
        let protocols = input.protocols.iter().map(|protocol| {
            JoinGroupRequestProtocol::default()
                .with_name(text(&protocol.name))
                .with_metadata(protocol.metadata.clone())
        });
        let request = JoinGroupRequest::default()
            .with_group_id(self.id())
            .with_member_id(text(&input.member_id))
            .with_group_instance_id(input.instance_id.as_deref().map(text))
            .with_session_timeout_ms(input.session_timeout_ms)
            .with_rebalance_timeout_ms(input.rebalance_timeout_ms)
            .with_protocol_type(text(&input.protocol_type))
            .with_protocols(protocols.collect());
        let response = self
            .call(&request, input.version.max(PLAIN_JOIN_UNTIL), |response| vec![response.error_code])
            .await?;
        if let Some(error) = E::try_from_code(response.error_code) {
            return Ok(JoinResult::error(error, &response.member_id));
        }
        let members = response.members.into_iter().map(|member| JoinedMember {
            member_id: member.member_id.to_string(),
            instance_id: member.group_instance_id.map(|id| id.to_string()),
            metadata: member.metadata,
        });
        Ok(JoinResult {
            error: None,
            generation: response.generation_id,
            // A source before Kafka 2.5 does not return it.
            protocol_type: Some(input.protocol_type),
            protocol: response.protocol_name.map(|name| name.to_string()),
            leader: response.leader.to_string(),
            skip_assignment: response.skip_assignment,
            member_id: response.member_id.to_string(),
            members: members.collect(),
        })
    }

    pub async fn sync(&self, input: &SyncInput) -> Result<SyncResult, SourceFailure> {
        /// From the next version on, Kafka requires the protocol's type and name.
        const WITHOUT_PROTOCOL_UNTIL: i16 = 4;
        let assignments = input.assignments.iter().map(|(member_id, assignment)| {
            SyncGroupRequestAssignment::default()
                .with_member_id(text(member_id))
                .with_assignment(assignment.clone())
        });
        let request = SyncGroupRequest::default()
            .with_group_id(self.id())
            .with_member_id(text(&input.member_id))
            .with_group_instance_id(input.instance_id.as_deref().map(text))
            .with_generation_id(input.generation)
            .with_protocol_type(input.protocol_type.as_deref().map(text))
            .with_protocol_name(input.protocol.as_deref().map(text))
            .with_assignments(assignments.collect());
        let version_max = if input.protocol.is_some() { i16::MAX } else { WITHOUT_PROTOCOL_UNTIL };
        let response = self.call(&request, version_max, |response| vec![response.error_code]).await?;
        Ok(SyncResult {
            error: E::try_from_code(response.error_code),
            protocol_type: input.protocol_type.clone(),
            protocol: input.protocol.clone(),
            // Copied out of the frame, because the roster keeps it.
            assignment: Bytes::copy_from_slice(&response.assignment),
        })
    }

    pub async fn heartbeat(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<Result<(), E>, SourceFailure> {
        let request = HeartbeatRequest::default()
            .with_group_id(self.id())
            .with_member_id(text(member_id))
            .with_group_instance_id(instance_id.map(text))
            .with_generation_id(generation);
        Ok(outcome(self.call(&request, i16::MAX, |response| vec![response.error_code]).await?.error_code))
    }

    /// Returns one result for each member, in their order.
    pub async fn leave(&self, leaving: &[LeaveInput]) -> Result<Vec<Result<(), E>>, SourceFailure> {
        let request = LeaveGroupRequest::default().with_group_id(self.id());
        if !self.client()?.supports(LeaveGroupRequest::KEY, BATCHED_LEAVE_SINCE) {
            let mut results = Vec::new();
            for member in leaving {
                let request = request.clone().with_member_id(text(&member.member_id));
                let response = self
                    .call(&request, BATCHED_LEAVE_SINCE - 1, |response| vec![response.error_code])
                    .await?;
                results.push(outcome(response.error_code));
            }
            return Ok(results);
        }
        let members = leaving.iter().map(|member| {
            MemberIdentity::default()
                .with_member_id(text(&member.member_id))
                .with_group_instance_id(member.instance_id.as_deref().map(text))
        });
        let request = request.with_members(members.collect());
        let response = self.call(&request, i16::MAX, |response| vec![response.error_code]).await?;
        let code = |index: usize| {
            response.members.get(index).map_or(response.error_code, |member| member.error_code)
        };
        Ok((0..leaving.len()).map(code).map(outcome).collect())
    }

    /// Returns one result for each offset, in their order.
    pub async fn commit(&self, commit: &Commit) -> Result<Vec<Result<(), E>>, SourceFailure> {
        let mut topics: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for at in &commit.offsets {
            let partition = OffsetCommitRequestPartition::default()
                .with_partition_index(at.partition)
                .with_committed_offset(at.offset)
                .with_committed_leader_epoch(NO_EPOCH)
                .with_committed_metadata(Some(text(&at.metadata)));
            topics.entry(&at.topic).or_default().push(partition);
        }
        let topics = topics.into_iter().map(|(name, partitions)| {
            OffsetCommitRequestTopic::default().with_name(text(name).into()).with_partitions(partitions)
        });
        let request = OffsetCommitRequest::default()
            .with_group_id(self.id())
            .with_member_id(text(&commit.member_id))
            .with_group_instance_id(commit.instance_id.as_deref().map(text))
            .with_generation_id_or_member_epoch(commit.generation)
            .with_retention_time_ms(commit.retention_ms)
            .with_topics(topics.collect());
        let response = self.call(&request, commit.version, |response| {
            response
                .topics
                .iter()
                .flat_map(|topic| &topic.partitions)
                .map(|partition| partition.error_code)
                .collect()
        });
        let response = response.await?;
        let mut results = HashMap::new();
        for topic in &response.topics {
            for partition in &topic.partitions {
                results
                    .insert((topic.name.as_str(), partition.partition_index), outcome(partition.error_code));
            }
        }
        let results =
            commit.offsets.iter().map(|at| results.get(&(at.topic.as_str(), at.partition)).copied());
        Ok(results.map(|result| result.unwrap_or(Err(E::CoordinatorNotAvailable))).collect())
    }

    pub async fn fetch(
        &self,
        topics: &[(String, Vec<i32>)],
        require_stable: bool,
    ) -> Result<Result<SourceOffsets, E>, SourceFailure> {
        let topics = topics.iter().map(|(name, indexes)| {
            OffsetFetchRequestTopic::default()
                .with_name(text(name).into())
                .with_partition_indexes(indexes.clone())
        });
        let request = OffsetFetchRequest::default()
            .with_group_id(self.id())
            .with_topics(Some(topics.collect()))
            .with_require_stable(require_stable);
        let response = self.call(&request, SINGLE_GROUP_FETCH_UNTIL, |response| {
            let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            partitions.map(|partition| partition.error_code).chain([response.error_code]).collect()
        });
        let response = response.await?;
        let mut offsets = SourceOffsets::default();
        for topic in response.topics {
            let mut partitions = Vec::new();
            for at in topic.partitions {
                match E::try_from_code(at.error_code) {
                    None => {}
                    Some(E::UnstableOffsetCommit) => {
                        offsets.unstable.insert((topic.name.to_string(), at.partition_index));
                    }
                    // The client would take a missing offset for none, and reset its position.
                    Some(_) => return Ok(Err(E::CoordinatorLoadInProgress)),
                }
                let record = OffsetRecord {
                    offset: at.committed_offset,
                    leader_epoch: NO_EPOCH,
                    metadata: at.metadata.unwrap_or_default().to_string(),
                    commit_ms: -1,
                    expire_ms: None,
                    topic_id: None,
                };
                partitions.push((at.partition_index, Some(record)));
            }
            offsets.topics.push((topic.name.to_string(), partitions));
        }
        Ok(outcome(response.error_code).map(|()| offsets))
    }

    /// ConsumerGroupHeartbeat, with the source's topic IDs in both directions. It never sends a regular
    /// expression.
    pub async fn consumer_heartbeat(
        &self,
        input: &HeartbeatInput,
    ) -> Result<Result<HeartbeatResult, Rejection>, SourceFailure> {
        let owned = input.owned.as_ref().map(|owned| {
            let topics = by_topic(owned).into_iter();
            topics
                .map(|(id, indexes)| TopicPartitions::default().with_topic_id(id).with_partitions(indexes))
                .collect()
        });
        let names =
            input.topic_names.as_ref().map(|names| names.iter().map(|name| text(name).into()).collect());
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(self.id())
            .with_member_id(text(&input.member_id))
            .with_member_epoch(input.epoch)
            .with_instance_id(input.instance_id.as_deref().map(text))
            .with_rack_id(input.rack_id.as_deref().map(text))
            .with_rebalance_timeout_ms(input.rebalance_timeout_ms.unwrap_or(-1))
            .with_subscribed_topic_names(names)
            .with_server_assignor(input.assignor.as_deref().map(text))
            .with_topic_partitions(owned);
        let response = self.call(&request, input.version, |response| vec![response.error_code]).await?;
        if let Some(error) = E::try_from_code(response.error_code) {
            return Ok(Err(Rejection {
                error,
                message: response.error_message.map(|message| message.to_string()),
            }));
        }
        let assignment = response.assignment.map(|assignment| {
            let topics = assignment.topic_partitions.iter();
            topics.flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index))).collect()
        });
        Ok(Ok(HeartbeatResult {
            member_id: response.member_id.map_or_else(|| input.member_id.clone(), |id| id.to_string()),
            epoch: response.member_epoch,
            interval_ms: response.heartbeat_interval_ms.max(0) as u64,
            assignment,
        }))
    }

    /// `None` if the group does not exist.
    pub async fn describe(&self) -> Result<Option<GroupDescription>, SourceFailure> {
        let described = describe_groups(self.client()?, std::slice::from_ref(&self.group_id)).boxed().await?;
        match described.into_values().next().transpose() {
            Err(error) if error.code() == Some(E::GroupIdNotFound) => Ok(None),
            found => Ok(found?),
        }
    }

    pub fn id(&self) -> GroupId {
        text(&self.group_id).into()
    }

    /// The caller owns the connection, so a request that is dropped closes it and delays no later request.
    async fn take_connection(&self) -> Result<Arc<Connection>, SourceFailure> {
        let client = self.client()?;
        let idle = self.connections.0.lock().remove(&self.group_id);
        if let Some(connection) = idle.filter(|connection| connection.is_usable()) {
            return Ok(connection);
        }
        let config = client.config().clone().with_client_id(&*self.client_id);
        let opening = client.connection_with(To::Coordinator(self.group_id.clone()), &config).boxed();
        let opened = timeout(RESPONSE_WITHIN, opening).await;
        // A host that has died sends no reset, and would remain the cached coordinator after the source's
        // failover.
        if opened.is_err() {
            client.forget_route(&To::Coordinator(self.group_id.clone()));
        }
        Ok(opened
            .map_err(|_| SourceFailure::Unreachable(format!("no connection within {RESPONSE_WITHIN:?}")))??)
    }

    /// Sends a request, and follows one change of the coordinator. Any other retry is the client's decision.
    async fn call<R: Request + 'static>(
        &self,
        request: &R,
        version_max: i16,
        error_codes: fn(&R::Response) -> Vec<i16>,
    ) -> Result<R::Response, SourceFailure> {
        let (client, to) = (self.client()?, To::Coordinator(self.group_id.clone()));
        let waits = [JoinGroupRequest::KEY, SyncGroupRequest::KEY].contains(&R::KEY);
        for _ in 0..2 {
            let connection = self.take_connection().await?;
            self.lease.check().await.map_err(|error| SourceFailure::Unreachable(error.to_string()))?;
            let version = connection.version_up_to::<R>(version_max)?;
            let pending = Box::pin(connection.begin(request, version)).await?;
            let response = pending.wait_within(if waits { REBALANCE_WITHIN } else { RESPONSE_WITHIN }).await;
            let response = response.inspect_err(|_| client.forget_route(&to))?;
            let codes = error_codes(&response);
            let find = |errors: [E; 2]| errors.into_iter().find(|error| codes.contains(&error.code()));
            if find([E::NotCoordinator, E::CoordinatorNotAvailable]).is_some() {
                client.forget_route(&to);
                continue;
            }
            self.connections.0.lock().insert(self.group_id.clone(), connection);
            return match find([E::GroupAuthorizationFailed, E::TopicAuthorizationFailed]) {
                Some(error) => Err(SourceFailure::Denied(error)),
                None => Ok(response),
            };
        }
        Err(SourceFailure::Unreachable("the group's coordinator is not available".to_owned()))
    }
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn outcome(error_code: i16) -> Result<(), E> {
    E::try_from_code(error_code).map_or(Ok(()), Err)
}
