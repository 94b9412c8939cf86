//! Dispatches request frames to the API handlers: checks the version, runs the wire guard, decodes the
//! request and encodes the response.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ApiKey, SaslAuthenticateRequest};
use kafka_protocol::protocol::{Decodable, Encodable};
use towpath_wire::frame::{FrameError, RequestHead, parse_request_head, response_header_version};
use towpath_wire::guard::check_request;
use towpath_wire::{private, versions};

use super::admin::*;
use super::bootstrap::*;
use super::cost::{Cost, Payer};
use super::groups::*;
use super::private::*;
use super::records::*;
use super::transactions::*;
use super::*;
use crate::acl::{Operation, Resource};
use crate::client::ClientContext;
use crate::principal::Principal;
use crate::quota::Stopwatch;
use crate::server::{Answer, CloseReason, Handler, Request, Response, Started, head as response_head};
use crate::state::BrokerState;
use crate::storage::Lease;

/// Dispatches the requests of one connection.
pub struct Dispatch {
    pub(super) broker: Arc<BrokerState>,
    client: ClientContext,
    /// Of the request that is being begun.
    pub(super) stopwatch: Option<Arc<Stopwatch>>,
    latest_api_key: Option<i16>,
    produce_version: Option<i16>,
}

/// A request, without its body, as handlers get it.
pub struct Call {
    pub broker: Arc<BrokerState>,
    /// The client that sent it.
    pub client: ClientContext,
    /// The request's header.
    pub head: RequestHead,
    /// The time spent on it, if there are quotas.
    pub stopwatch: Option<Arc<Stopwatch>>,
}

impl Dispatch {
    /// Dispatches the requests of `client`.
    pub fn new(broker: Arc<BrokerState>, client: ClientContext) -> Dispatch {
        Dispatch { broker, client, stopwatch: None, latest_api_key: None, produce_version: None }
    }

    fn call(&mut self, head: RequestHead) -> Call {
        let client_id = head.client_id.as_deref().unwrap_or_default();
        if *self.client.client_id != *client_id {
            self.client.client_id = Arc::from(client_id);
        }
        let (broker, client) = (Arc::clone(&self.broker), self.client.clone());
        Call { broker, client, head, stopwatch: self.stopwatch.clone() }
    }
}

impl Handler for Dispatch {
    fn head(&self, frame: &[u8]) -> Result<RequestHead, FrameError> {
        if !self.client.login.as_ref().is_some_and(|login| login.reads_tokens()) {
            return parse_request_head(frame);
        }
        Ok(RequestHead {
            api_key: ApiKey::SaslAuthenticate as i16,
            api_version: TOKEN,
            correlation_id: 0,
            client_id: Some(self.client.client_id.to_string()),
            body_start: 0,
        })
    }

    fn start(&mut self, request: Request) -> Started {
        let api_key = request.head.api_key;
        self.latest_api_key = Some(api_key);
        if api_key == PRODUCE {
            self.produce_version = Some(request.head.api_version);
        }
        if let Some(login) = &self.client.login {
            match login.admit(api_key, self.broker.env.elapsed()) {
                Ok(principal) => self.client.principal = principal,
                Err(reason) => {
                    return Started::Ordered(ready(refuse(&self.call(request.head), &reason)).boxed());
                }
            }
        }
        let started = match self.broker.cluster.clone().filter(|_| answers_from_state(api_key)) {
            Some(cluster) => Dispatch::new(Arc::clone(&self.broker), self.client.clone())
                .begin_in_cluster(cluster, request),
            None => self.begin_measured(request),
        };
        let lease = self.broker.partitions.lease();
        if lease.is_always() || !answers_from_state(api_key) {
            return started;
        }
        let lease = lease.clone();
        match started {
            Started::Ordered(answer) => Started::Ordered(leased(lease, answer).boxed()),
            Started::Ordering(ordering) => {
                Started::Ordering(ordering.map(|answer| leased(lease, answer).boxed()).boxed())
            }
        }
    }

    fn pipelines(&self, api_key: i16) -> bool {
        matches!(api_key, PRODUCE | private::MIRROR_APPEND | private::PEER)
    }

    fn principal(&self) -> Option<Principal> {
        match &self.client.login {
            Some(login) => login.principal(),
            None => Some(self.client.principal.clone()),
        }
    }

    fn muted_until(&self) -> Duration {
        self.client.mute.until()
    }

    fn client_is_stuck(&self) -> Option<BoxFuture<'static, ()>> {
        let cluster = self.broker.cluster.as_ref()?;
        (self.latest_api_key == Some(ApiKey::AddOffsetsToTxn as i16))
            .then(|| add_offsets_to_txn::await_stuck_producer(Arc::clone(cluster)).boxed())
    }

    /// KafkaJS may omit the records of a closed connection from its retry, so a possible duplicate is the
    /// smaller harm.
    fn processes_late_requests(&self) -> bool {
        self.produce_version
            .is_some_and(|version| produce::relayed::applies(&self.broker, &self.client, version))
    }

    fn name(&self, api_key: i16) -> &'static str {
        name(api_key)
    }

    fn unreadable(&self, reason: &CloseReason) {
        self.broker.refusals.log_unreadable(&self.client, reason);
    }
}

/// Whether an answer would be wrong once another broker has taken over.
fn answers_from_state(api_key: i16) -> bool {
    const STATELESS: [ApiKey; 3] = [ApiKey::ApiVersions, ApiKey::SaslHandshake, ApiKey::SaslAuthenticate];
    // `peer` decides for each request: heartbeats must not cost requests to the store.
    api_key != private::PEER && !STATELESS.iter().any(|api| *api as i16 == api_key)
}

/// Sends the answer only if this broker still holds its lease; closes the connection otherwise.
async fn leased(lease: Lease, answer: BoxFuture<'static, Answer>) -> Answer {
    match answer.await {
        Answer::Send(response) => match lease.check().await {
            Ok(()) => Answer::Send(response),
            Err(reason) => Answer::Close(CloseReason::Lease(reason)),
        },
        other => other,
    }
}

impl Dispatch {
    pub(super) fn begin(&mut self, request: Request) -> Started {
        let Request { head, frame } = request;
        let (key, version) = (head.api_key, head.api_version);
        let call = self.call(head);
        if (key, version) == (ApiKey::SaslAuthenticate as i16, TOKEN) {
            return Started::Ordered(answer_token(call, frame.freeze()).boxed());
        }
        if self.broker.refusals.outdated.rejects(&call.client, key, version, self.broker.env.elapsed()) {
            let reason = "this consumer cannot fetch, because it uses the protocol before Kafka 0.11; fix: upgrade the client";
            return Started::Ordered(ready(refuse(&call, &reason)).boxed());
        }
        if !versions::is_supported(key, version) {
            let body =
                frame.get(call.head.body_start..).filter(|_| call.client.has_logged_in()).unwrap_or_default();
            if let Some(topic) = crate::server::topic_of_outdated_read(key, version, body) {
                self.broker.topic_uses.rejected(&call.client, topic, ResponseError::UnsupportedVersion);
            }
            return Started::Ordered(ready(refuse_version(&call)).boxed());
        }
        let budget = if call.client.has_logged_in() {
            self.broker.config.limits.decoded_bytes_max
        } else {
            LOGIN_DECODED_BYTES_MAX
        };
        let size = match check_request(key, version, &frame[call.head.body_start..], budget) {
            Ok(size) => size,
            Err(error) => return Started::Ordered(ready(refuse(&call, &error)).boxed()),
        };
        let cost = match Cost::of(key, size, &self.broker.config.limits) {
            Ok(cost) => cost,
            Err(error) => return Started::Ordered(ready(refuse(&call, &error)).boxed()),
        };
        if let Some(old) = old_versions::OldVersion::of(&call.head) {
            return old.begin(self, call, &frame);
        }
        let payer = Payer::of(&call);
        if let Err(error) = check_needs(&call) {
            let cost = cost.at_least(frame.len(), &self.broker.config.limits);
            return cost.run(payer, async move { refused::answer(&call, frame.freeze(), error) }.boxed());
        }
        match key {
            PRODUCE => cost.run_produce(payer, produce::start(call, frame).boxed()),
            private::PEER => Started::Ordered(peer::start(call, frame.freeze())),
            private::MIRROR_APPEND => Started::Ordering(mirror_append::start(call, frame.freeze()).boxed()),
            FETCH => cost.run_fetch(payer, fetch::answer(call, frame.freeze()).boxed()),
            // No other client's requests may delay a rebalance or a move.
            JOIN_GROUP | SYNC_GROUP | private::LINK_GROUP | private::LINK_TOPICS => {
                Started::Ordered(answer(call, frame.freeze()).boxed())
            }
            _ => cost.run(payer, answer(call, frame.freeze()).boxed()),
        }
    }
}

/// What a client needs before an API answers it, if the broker has an authorizer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Needs {
    /// Nothing: the answer names the broker, and nothing in it.
    Nothing,
    /// This right on the cluster, for the whole request.
    Cluster(Operation),
    /// Rights on the topics, groups and other resources that the request or its answer names. The handler
    /// asks for each.
    EachResource,
    /// To be one of `link_principals`.
    Link,
}

/// Checks what a client needs for the whole request.
fn check_needs(call: &Call) -> Result<(), ResponseError> {
    let Call { broker, client, head, .. } = call;
    if !broker.authorizer.is_on() {
        return Ok(());
    }
    let access = || broker.authorizer.access(client, name(head.api_key));
    match needs(head.api_key) {
        Some(Needs::Nothing | Needs::EachResource) => Ok(()),
        Some(Needs::Cluster(operation)) => access().check(operation, Resource::CLUSTER),
        Some(Needs::Link) => access().check_link(),
        // Nobody has said who may send it.
        None => Err(ResponseError::ClusterAuthorizationFailed),
    }
}

fn needs(api_key: i16) -> Option<Needs> {
    match api_key {
        // The handlers check: `broker_principals` apply without an authorizer too, and the status is also for
        // operators.
        private::PEER | private::DESCRIBE_BROKERS => Some(Needs::EachResource),
        key if towpath_wire::versions::is_private(key) => Some(Needs::Link),
        _ => APIS.iter().find(|(key, ..)| *key as i16 == api_key).map(|(.., needs)| *needs),
    }
}

const PRODUCE: i16 = ApiKey::Produce as i16;
const FETCH: i16 = ApiKey::Fetch as i16;
const JOIN_GROUP: i16 = ApiKey::JoinGroup as i16;
const SYNC_GROUP: i16 = ApiKey::SyncGroup as i16;

/// Memory that a request may take once decoded while its client has not logged in. Those of a login have no
/// lists; a frame full of tagged fields would take many times its size.
const LOGIN_DECODED_BYTES_MAX: usize = 16 * 1024;

/// Stands for the version of a SASL message without Kafka's headers: clients that chose their mechanism by
/// version 0 of SaslHandshake send those.
const TOKEN: i16 = -1;

/// Answers such a message in kind. As in Kafka, a login that fails has no answer.
async fn answer_token(call: Call, message: Bytes) -> Answer {
    let request = SaslAuthenticateRequest::default().with_auth_bytes(message);
    let response = sasl_authenticate::handle(&call.broker, &call.client, 0, request).await;
    match response.error_code {
        0 => Answer::Send(Response::frame(BytesMut::zeroed(4), Vec::from([response.auth_bytes]))),
        _ => Answer::Close(CloseReason::Unauthenticated("authentication failed".to_owned())),
    }
}

/// Refuses an unsupported version. A newer client may send an ApiVersions version that this broker does not
/// know, and then expects the supported versions in a response of version 0 (KIP-511). For other APIs no
/// response would be readable.
fn refuse_version(call: &Call) -> Answer {
    let key = call.head.api_key;
    if key == ApiKey::ApiVersions as i16 {
        return encoded(&call.head, 0, &api_versions::unsupported_version());
    }
    let reason = match versions::range(key) {
        Some((min, max)) => format!("this broker supports versions {min} to {max}"),
        None => format!("this broker does not support API key {key}"),
    };
    refuse(call, &reason)
}

/// Logs the reason and closes the connection: no response could carry it.
pub fn refuse(call: &Call, reason: &dyn Display) -> Answer {
    let (api, version) = (name(call.head.api_key), call.head.api_version);
    call.broker.refusals.log_request(&call.client, api, version, reason);
    Answer::Close(CloseReason::Request(format!("{api} v{version}: {reason}")))
}

/// Decodes the request, calls its handler and encodes the response.
async fn answer(call: Call, frame: Bytes) -> Answer {
    match dispatch(&call, frame.slice(call.head.body_start..)).await {
        Ok(answer) if has_request_quota(&call) => call.with_throttle_time(answer, call.throttle_ms()),
        Ok(answer) => answer,
        // The request passed the guard, so guard and decoder disagree about its layout.
        Err(error) => refuse(&call, &error),
    }
}

/// Whether the time spent on such requests counts towards their client's quota. Those of links are exempt, as
/// Kafka's brokers are among themselves. Nobody is known before the login: all would share one quota, and a
/// few could use it up.
fn has_request_quota(call: &Call) -> bool {
    const LOGIN: [ApiKey; 2] = [ApiKey::SaslHandshake, ApiKey::SaslAuthenticate];
    let api_key = call.head.api_key;
    call.client.has_logged_in()
        && !versions::is_private(api_key)
        && !LOGIN.iter().any(|api| *api as i16 == api_key)
}

/// Why a request could not be decoded.
pub type DecodeError = Box<dyn std::error::Error + Send + Sync>;

/// Calls the handler of the request's API.
async fn dispatch(call: &Call, body: Bytes) -> Result<Answer, DecodeError> {
    let Call { broker, client: ctx, head, .. } = call;
    let (broker, v) = (&**broker, head.api_version);
    let private_response = match head.api_key {
        private::LINK_GROUP => {
            Some(link_group::handle(broker, ctx, v, private::LinkGroupRequest::decode(&body)?).await.encode())
        }
        private::LINK_TOPICS => {
            Some(link_topics::handle(&call.broker, private::LinkTopicsRequest::decode(&body)?).await.encode())
        }
        private::DESCRIBE_BROKERS => Some(describe_brokers::handle(broker, ctx).boxed().await.encode()),
        private::TOPIC_USE => {
            Some(topic_use::handle(broker, private::TopicUseRequest::decode(&body)?).boxed().await.encode())
        }
        private::INSPECT_STORE => Some(
            Box::pin(inspect_store::handle(broker, private::InspectStoreRequest::decode(&body)?))
                .await
                .encode(),
        ),
        _ => None,
    };
    if let Some(response) = private_response {
        return Ok(Answer::Send(Response::frame(
            response_head(head.correlation_id, 0, 0),
            Vec::from([response]),
        )));
    }
    let Ok(api) = ApiKey::try_from(head.api_key) else { return Ok(refuse_version(call)) };
    let b = body;
    Ok(match api {
        ApiKey::AddOffsetsToTxn => {
            reply_or_close(call, add_offsets_to_txn::handle(broker, ctx, v, read(b, v)?).await)
        }
        ApiKey::AddPartitionsToTxn => {
            reply_or_close(call, add_partitions_to_txn::handle(broker, ctx, v, read(b, v)?).await)
        }
        ApiKey::AlterClientQuotas => {
            reply(call, &alter_client_quotas::handle(broker, ctx, v, read(b, v)?).await)
        }
        ApiKey::AlterConfigs => reply(call, &alter_configs::handle(broker, ctx, v, read(b, v)?).await),
        ApiKey::AlterPartitionReassignments => {
            reply(call, &alter_partition_reassignments::handle(broker, ctx, v, read(b, v)?).await)
        }
        ApiKey::AlterUserScramCredentials => {
            reply(call, &alter_user_scram_credentials::handle(broker, ctx, v, read(b, v)?).await)
        }
        ApiKey::ApiVersions => reply(call, &api_versions::handle(broker, ctx, v, read(b, v)?).await),
        ApiKey::ConsumerGroupDescribe => {
            reply(call, &consumer_group_describe::handle(broker, ctx, v, read(b, v)?).await)
        }
        ApiKey::ConsumerGroupHeartbeat => {
            reply(call, &consumer_group_heartbeat::handle(broker, ctx, v, read(b, v)?).await)
        }
        ApiKey::CreateAcls => reply(call, &create_acls::handle(broker, ctx, v, read(b, v)?).await),
        ApiKey::CreatePartitions => {
            reply(call, &create_partitions::handle(broker, ctx, v, read(b, v)?).await)
        }
        ApiKey::CreateTopics => reply(call, &create_topics::handle(broker, ctx, v, read(b, v)?).await),
        ApiKey::DeleteAcls => reply(call, &delete_acls::handle(broker, ctx, v, read(b, v)?).await),
        ApiKey::DeleteGroups => reply(call, &delete_groups::handle(broker, ctx, v, read(b, v)?).await),
        ApiKey::DeleteRecords => reply(
            call,
            &relay::complete(call, b.clone(), delete_records::handle(broker, ctx, v, read(b, v)?).await)
                .boxed()
                .await,
        ),
        ApiKey::DeleteTopics => reply(call, &delete_topics::handle(broker, ctx, v, read(b, v)?).await),
        ApiKey::DescribeAcls => reply(call, &describe_acls::handle(broker, ctx, v, read(b, v)?).await),
        ApiKey::DescribeClientQuotas => {
            reply(call, &describe_client_quotas::handle(broker, ctx, v, read(b, v)?).await)
        }
        ApiKey::DescribeCluster => reply(call, &describe_cluster::handle(broker, ctx, v, read(b, v)?).await),
        ApiKey::DescribeConfigs => reply(call, &describe_configs::handle(broker, ctx, v, read(b, v)?).await),
        ApiKey::DescribeGroups => reply(call, &describe_groups::handle(broker, ctx, v, read(b, v)?).await),
        ApiKey::DescribeLogDirs => reply(call, &describe_log_dirs::handle(broker, ctx, v, read(b, v)?).await),
        ApiKey::DescribeProducers => reply(
            call,
            &relay::complete(call, b.clone(), describe_producers::handle(broker, ctx, v, read(b, v)?).await)
                .boxed()
                .await,
        ),
        ApiKey::DescribeQuorum => reply(call, &describe_quorum::handle(broker, ctx, v, read(b, v)?).await),
        ApiKey::DescribeTopicPartitions => {
            reply(call, &describe_topic_partitions::handle(broker, ctx, v, read(b, v)?).await)
        }
        ApiKey::DescribeTransactions => {
            reply(call, &describe_transactions::handle(broker, ctx, v, read(b, v)?).await)
        }
        ApiKey::DescribeUserScramCredentials => {
            reply(call, &describe_user_scram_credentials::handle(broker, ctx, v, read(b, v)?).await)
        }
        ApiKey::ElectLeaders => reply(call, &elect_leaders::handle(broker, ctx, v, read(b, v)?).await),
        ApiKey::EndTxn => reply_or_close(call, end_txn::handle(broker, ctx, v, read(b, v)?).await),
        ApiKey::FindCoordinator => reply(call, &find_coordinator::handle(broker, ctx, v, read(b, v)?).await),
        ApiKey::Heartbeat => reply(call, &heartbeat::handle(broker, ctx, v, read(b, v)?).await),
        ApiKey::IncrementalAlterConfigs => {
            reply(call, &incremental_alter_configs::handle(broker, ctx, v, read(b, v)?).await)
        }
        ApiKey::InitProducerId => reply(call, &init_producer_id::handle(broker, ctx, v, read(b, v)?).await),
        ApiKey::JoinGroup => reply(call, &join_group::handle(broker, ctx, v, read(b, v)?).await),
        ApiKey::LeaveGroup => reply(call, &leave_group::handle(broker, ctx, v, read(b, v)?).await),
        ApiKey::ListConfigResources => {
            reply(call, &list_config_resources::handle(broker, ctx, v, read(b, v)?).await)
        }
        ApiKey::ListGroups => reply(call, &list_groups::handle(broker, ctx, v, read(b, v)?).await),
        ApiKey::ListOffsets => reply(
            call,
            &relay::complete(call, b.clone(), list_offsets::handle(broker, ctx, v, read(b, v)?).await)
                .boxed()
                .await,
        ),
        ApiKey::ListPartitionReassignments => {
            reply(call, &list_partition_reassignments::handle(broker, ctx, v, read(b, v)?).await)
        }
        ApiKey::ListTransactions => {
            reply(call, &list_transactions::handle(broker, ctx, v, read(b, v)?).await)
        }
        ApiKey::Metadata => reply(call, &metadata::handle(broker, ctx, v, read(b, v)?).await),
        ApiKey::OffsetCommit => reply(call, &offset_commit::handle(broker, ctx, v, read(b, v)?).await),
        ApiKey::OffsetDelete => reply(call, &offset_delete::handle(broker, ctx, v, read(b, v)?).await),
        ApiKey::OffsetFetch => reply(call, &offset_fetch::handle(broker, ctx, v, read(b, v)?).await),
        ApiKey::OffsetForLeaderEpoch => reply(
            call,
            &relay::complete(
                call,
                b.clone(),
                offset_for_leader_epoch::handle(broker, ctx, v, read(b, v)?).await,
            )
            .boxed()
            .await,
        ),
        ApiKey::SaslAuthenticate => {
            last_if_refused(ctx, reply(call, &sasl_authenticate::handle(broker, ctx, v, read(b, v)?).await))
        }
        ApiKey::SaslHandshake => {
            last_if_refused(ctx, reply(call, &sasl_handshake::handle(broker, ctx, v, read(b, v)?).await))
        }
        ApiKey::SyncGroup => reply(call, &sync_group::handle(broker, ctx, v, read(b, v)?).await),
        ApiKey::TxnOffsetCommit => {
            reply_or_close(call, txn_offset_commit::handle(broker, ctx, v, read(b, v)?).await)
        }
        ApiKey::WriteTxnMarkers => reply(call, &write_txn_markers::handle(broker, ctx, v, read(b, v)?).await),
        _ => refuse_version(call),
    })
}

/// Decodes the body of a request that passed the guard.
pub fn read<R: Decodable>(mut body: Bytes, version: i16) -> Result<R, DecodeError> {
    Ok(R::decode(&mut body, version)?)
}

fn reply<M: Encodable>(call: &Call, response: &M) -> Answer {
    encoded(&call.head, call.head.api_version, response)
}

fn reply_or_close<M: Encodable>(call: &Call, response: Result<M, transactions::OldConnection>) -> Answer {
    match response {
        Ok(response) => reply(call, &response),
        Err(transactions::OldConnection) => Answer::Close(CloseReason::Replaced),
    }
}

/// A client whose login failed gets this answer and no other.
fn last_if_refused(client: &ClientContext, answer: Answer) -> Answer {
    match answer {
        Answer::Send(response) if client.login.as_ref().is_some_and(|login| login.has_failed()) => {
            Answer::Last(response, CloseReason::Unauthenticated("authentication failed".to_owned()))
        }
        other => other,
    }
}

/// Encodes `response` as the answer to `head`, in `version`.
pub fn encoded<M: Encodable>(head: &RequestHead, version: i16, response: &M) -> Answer {
    let header_version = response_header_version(head.api_key, version).unwrap_or(0);
    match Response::encode(head.correlation_id, header_version, version, response) {
        Ok(response) => Answer::Send(response),
        Err(error) => Answer::Close(CloseReason::Bug(error.to_string())),
    }
}

/// Name of an API for metrics and messages.
pub fn name(api_key: i16) -> &'static str {
    match api_key {
        private::MIRROR_APPEND => "MirrorAppend",
        private::LINK_GROUP => "LinkGroup",
        private::LINK_TOPICS => "LinkTopics",
        private::INSPECT_STORE => "InspectStore",
        private::TOPIC_USE => "TopicUse",
        private::DESCRIBE_BROKERS => "DescribeBrokers",
        private::PEER => "Peer",
        _ => APIS.iter().find(|(key, ..)| *key as i16 == api_key).map_or("unknown", |(_, name, _)| name),
    }
}

/// Kafka's APIs that this broker answers, with their names and what a client needs for them.
const APIS: &[(ApiKey, &str, Needs)] = &[
    (ApiKey::Produce, "Produce", Needs::EachResource),
    (ApiKey::Fetch, "Fetch", Needs::EachResource),
    (ApiKey::ListOffsets, "ListOffsets", Needs::EachResource),
    (ApiKey::Metadata, "Metadata", Needs::EachResource),
    (ApiKey::OffsetCommit, "OffsetCommit", Needs::EachResource),
    (ApiKey::OffsetFetch, "OffsetFetch", Needs::EachResource),
    (ApiKey::FindCoordinator, "FindCoordinator", Needs::EachResource),
    (ApiKey::JoinGroup, "JoinGroup", Needs::EachResource),
    (ApiKey::Heartbeat, "Heartbeat", Needs::EachResource),
    (ApiKey::LeaveGroup, "LeaveGroup", Needs::EachResource),
    (ApiKey::SyncGroup, "SyncGroup", Needs::EachResource),
    (ApiKey::DescribeGroups, "DescribeGroups", Needs::EachResource),
    (ApiKey::ListGroups, "ListGroups", Needs::EachResource),
    (ApiKey::SaslHandshake, "SaslHandshake", Needs::Nothing),
    (ApiKey::ApiVersions, "ApiVersions", Needs::Nothing),
    (ApiKey::CreateTopics, "CreateTopics", Needs::EachResource),
    (ApiKey::DeleteTopics, "DeleteTopics", Needs::EachResource),
    (ApiKey::DeleteRecords, "DeleteRecords", Needs::EachResource),
    (ApiKey::InitProducerId, "InitProducerId", Needs::EachResource),
    (ApiKey::OffsetForLeaderEpoch, "OffsetForLeaderEpoch", Needs::EachResource),
    (ApiKey::AddPartitionsToTxn, "AddPartitionsToTxn", Needs::EachResource),
    (ApiKey::AddOffsetsToTxn, "AddOffsetsToTxn", Needs::EachResource),
    (ApiKey::EndTxn, "EndTxn", Needs::EachResource),
    (ApiKey::WriteTxnMarkers, "WriteTxnMarkers", Needs::EachResource),
    (ApiKey::TxnOffsetCommit, "TxnOffsetCommit", Needs::EachResource),
    (ApiKey::DescribeAcls, "DescribeAcls", Needs::Cluster(Operation::Describe)),
    (ApiKey::CreateAcls, "CreateAcls", Needs::Cluster(Operation::Alter)),
    (ApiKey::DeleteAcls, "DeleteAcls", Needs::Cluster(Operation::Alter)),
    (ApiKey::DescribeConfigs, "DescribeConfigs", Needs::EachResource),
    (ApiKey::AlterConfigs, "AlterConfigs", Needs::EachResource),
    (ApiKey::DescribeLogDirs, "DescribeLogDirs", Needs::Cluster(Operation::Describe)),
    (ApiKey::SaslAuthenticate, "SaslAuthenticate", Needs::Nothing),
    (ApiKey::CreatePartitions, "CreatePartitions", Needs::EachResource),
    (ApiKey::DeleteGroups, "DeleteGroups", Needs::EachResource),
    (ApiKey::ElectLeaders, "ElectLeaders", Needs::Cluster(Operation::Alter)),
    (ApiKey::IncrementalAlterConfigs, "IncrementalAlterConfigs", Needs::EachResource),
    (ApiKey::AlterPartitionReassignments, "AlterPartitionReassignments", Needs::Cluster(Operation::Alter)),
    (ApiKey::ListPartitionReassignments, "ListPartitionReassignments", Needs::Cluster(Operation::Describe)),
    (ApiKey::OffsetDelete, "OffsetDelete", Needs::EachResource),
    (ApiKey::DescribeClientQuotas, "DescribeClientQuotas", Needs::Cluster(Operation::DescribeConfigs)),
    (ApiKey::AlterClientQuotas, "AlterClientQuotas", Needs::Cluster(Operation::AlterConfigs)),
    (
        ApiKey::DescribeUserScramCredentials,
        "DescribeUserScramCredentials",
        Needs::Cluster(Operation::Describe),
    ),
    (ApiKey::AlterUserScramCredentials, "AlterUserScramCredentials", Needs::Cluster(Operation::Alter)),
    (ApiKey::DescribeQuorum, "DescribeQuorum", Needs::Cluster(Operation::Describe)),
    (ApiKey::DescribeCluster, "DescribeCluster", Needs::EachResource),
    (ApiKey::DescribeProducers, "DescribeProducers", Needs::EachResource),
    (ApiKey::DescribeTransactions, "DescribeTransactions", Needs::EachResource),
    (ApiKey::ListTransactions, "ListTransactions", Needs::EachResource),
    (ApiKey::ConsumerGroupHeartbeat, "ConsumerGroupHeartbeat", Needs::EachResource),
    (ApiKey::ConsumerGroupDescribe, "ConsumerGroupDescribe", Needs::EachResource),
    (ApiKey::ListConfigResources, "ListConfigResources", Needs::Cluster(Operation::DescribeConfigs)),
    (ApiKey::DescribeTopicPartitions, "DescribeTopicPartitions", Needs::EachResource),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_advertised_api_has_a_name_and_says_who_may_send_it() {
        for (key, ..) in versions::BROKER_VERSIONS {
            assert_ne!(name(*key), "unknown", "API key {key}");
            assert!(needs(*key).is_some(), "API key {key}");
        }
    }
}
