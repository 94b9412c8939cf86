//! A bundled broker behind a proxy that hides its private APIs, so that the link treats it as a Kafka
//! cluster. [`Rules`] add what Kafka clusters do and the bundled broker does not.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::{Bytes, BytesMut};
use futures::future::{FutureExt, ready};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsResponse, BrokerId, CreatePartitionsResponse, CreateTopicsRequest,
    CreateTopicsResponse, DeleteRecordsRequest, DescribeGroupsResponse, EndTxnResponse, FetchRequest,
    FetchResponse, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, InitProducerIdResponse,
    JoinGroupRequest, JoinGroupResponse, ListOffsetsRequest, ListOffsetsResponse, MetadataResponse,
    OffsetFetchResponse, ProduceRequest, ProduceResponse, ProducerId, ResponseHeader, TopicName,
    WriteTxnMarkersRequest,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion};
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use towpath_broker::{Broker, BrokerConfig, SourceConfig};
use towpath_env::Env;
use towpath_wire::batch::{Batch, BatchBuilder, split};
use towpath_wire::client::{Client, Records, To};
use towpath_wire::frame::RequestHead;
use towpath_wire::versions::is_private;

use super::{LIMIT, TOPIC};
use crate::mirroring::connect;
use crate::proxy::{self, Connection, Hooks, Next, Upstream, edited, encoded};

const FRAME_BYTES_MAX: usize = 64 << 20;
const DEBUGGING_REPLICA: BrokerId = BrokerId(-2);
/// A resting family fetches with this version at the end of the log that it writes.
const WRITTEN_END_FETCH_VERSION: i16 = 10;
/// A JoinGroup without a response after this time waits for its rebalance.
const JOIN_HANDLED_WITHIN: Duration = Duration::from_millis(50);

#[derive(Default)]
pub struct Rules {
    /// Every log ends here at the latest, as after a truncation.
    pub end_max: Option<i64>,
    /// Each request ends its connection, as at a load balancer without a broker behind it.
    pub closes_connections: bool,
    /// Batches are acknowledged at this offset.
    pub acknowledges_at: Option<i64>,
    /// Replicas that each partition reports beside its leader.
    pub followers: i32,
    /// Configs that a policy forbids, in new topics and in changes.
    pub forbidden: Vec<&'static str>,
    /// Configs that make a new topic fail with `INVALID_CONFIG`, which Kafka checks before its policy.
    pub invalid: Vec<&'static str>,
    /// CreatePartitions requests fail with `POLICY_VIOLATION`.
    pub rejects_new_partitions: bool,
    /// The topics of all CreateTopics requests.
    pub requested_topics: Vec<CreatableTopic>,
    /// The number of IncrementalAlterConfigs requests.
    pub config_requests: usize,
    /// `group.max.session.timeout.ms`.
    pub session_ms_max: Option<i32>,
    /// Configs that a policy requires of new topics.
    pub required: Vec<&'static str>,
    /// `max.message.bytes` of a cluster with `compression.type=uncompressed`, counting only the values of
    /// records.
    pub uncompressed_bytes_max: Option<usize>,
    /// A connection's next request is handled while its JoinGroup waits, as by Redpanda and AutoMQ.
    pub reads_ahead: bool,
    /// JoinGroup requests of these groups fail with `GROUP_AUTHORIZATION_FAILED`.
    pub denied_groups: Vec<&'static str>,
    /// Fetches fail with `TOPIC_AUTHORIZATION_FAILED`.
    pub denies_fetches: bool,
    /// ListOffsets fails for every partition.
    pub hides_offsets: bool,
    /// OffsetFetch fails for every group.
    pub hides_commits: bool,
    /// The number of topics in each ListOffsets request for log end offsets.
    pub log_end_requests: Vec<usize>,
    /// The delay of each request.
    pub round_trip: Duration,
    /// The additional delay of each Produce request.
    pub produce_delay: Duration,
    /// Each Produce request in that delay has a clone, so a connection that ends is no longer counted.
    pub delayed_produces: Arc<()>,
    /// The number of Produce requests that arrived while another connection had one in that delay.
    pub concurrent_produces: usize,
    /// This many further ones of those are written, and their connection is closed instead of a response.
    pub lost_produce_responses: usize,
    /// The `max_bytes` of all Fetch requests.
    pub fetch_sizes: BTreeSet<i32>,
    /// The number of further fetches that are throttled.
    pub throttled_fetches: usize,
    /// The throttle time of each Produce response.
    pub produce_throttle_ms: i32,
    /// Only the Produce request with this number is throttled, and its connection is not read meanwhile.
    pub muted_produce: Option<usize>,
    /// The first sequence number of each Produce request, if `muted_produce` is set.
    pub produced_sequences: Vec<i32>,
    /// The number of Produce requests that were in the socket before the response to the previous request.
    pub pipelined_produces: usize,
    /// Whether the throttle time of `muted_produce` has passed.
    pub has_unmuted: bool,
    /// WriteTxnMarkers is not offered.
    pub denies_markers: bool,
    /// InitProducerId requests fail with `CLUSTER_AUTHORIZATION_FAILED`.
    pub denies_producer_ids: bool,
    /// EndTxn requests fail with `TRANSACTIONAL_ID_AUTHORIZATION_FAILED`.
    pub denies_end_txn: bool,
    /// The tests' partition gets another marker after each successful EndTxn, as if a coordinator had sent it
    /// twice. The periodic check of the permissions also sends EndTxn, but ends no transaction.
    pub repeats_markers: bool,
    /// Searches by timestamp find nothing, as while a segment with deleted markers exists.
    pub hides_timestamps: bool,
    /// How long each DeleteRecords request lets the leader wait for its followers.
    pub deletion_timeouts_ms: Vec<i32>,
    /// DescribeGroups fails for this group.
    pub undescribed_group: Option<&'static str>,
    /// Metadata denies the topics that do not exist, as it does without Describe on all topics.
    pub denies_unknown_topics: bool,
    /// Runs at the first JoinGroup request.
    pub on_join: Option<Box<dyn FnOnce() + Send>>,
    /// See [`Cluster::pause_requests`].
    pub paused: Option<PausedRequests>,
    /// Fetches omit the batches with these base offsets, as after a compaction.
    pub compacted: Vec<i64>,
    /// Becomes `None` when the broker gets the request.
    pub late_produce: Option<LateProduce>,
}

/// The next Produce request with `acks=all` loses its connection, and reaches the broker just before a later one.
pub struct LateProduce {
    /// The number of Produce requests that the broker gets first.
    pub overtaken_by: usize,
    pub request: Option<Bytes>,
}

impl Rules {
    fn mutes_now(&self) -> bool {
        self.muted_produce == Some(self.produced_sequences.len())
    }
}

#[derive(Clone)]
pub struct PausedRequests {
    api: ApiKey,
    arrived: CancellationToken,
    released: CancellationToken,
}

impl PausedRequests {
    pub async fn await_first(&self) {
        timeout(LIMIT, self.arrived.cancelled()).await.expect("no request has arrived");
    }

    pub fn release(self) {
        self.released.cancel();
    }
}

pub struct Cluster {
    pub address: SocketAddr,
    pub client: Client,
    pub rules: Arc<Mutex<Rules>>,
    pub broker: Broker,
    proxy: Option<JoinHandle<()>>,
}

impl Cluster {
    /// `hides_private_apis`: a link needs that of its target only.
    pub async fn start(data: &Path, hides_private_apis: bool) -> Cluster {
        Cluster::start_at(TcpListener::bind("127.0.0.1:0").await.unwrap(), data, hides_private_apis).await
    }

    /// Stops a source, runs `while_stopped`, and starts it on `data` at the same address, without rules.
    pub async fn restarted(mut self, data: &Path, while_stopped: impl FnOnce()) -> Cluster {
        let proxy = self.proxy.take().unwrap();
        proxy.abort();
        drop(proxy.await);
        let listener = TcpListener::bind(self.address).await.unwrap();
        self.stop().await;
        while_stopped();
        Cluster::start_at(listener, data, false).await
    }

    async fn start_at(listener: TcpListener, data: &Path, hides_private_apis: bool) -> Cluster {
        let address = listener.local_addr().unwrap();
        let advertised = Some((address.ip().to_string(), address.port()));
        let broker = broker(data, BrokerConfig { advertised, ..BrokerConfig::default() }).await;
        let rules = Arc::<Mutex<Rules>>::default();
        let relay = Relay { broker: broker.address(), rules: rules.clone(), hides_private_apis };
        let proxy = Some(relay.listen(listener));
        let client = connect(&address.to_string()).await.unwrap();
        Cluster { address, client, rules, broker, proxy }
    }

    /// No rules apply to this cluster.
    pub async fn without_proxy(data: &Path, config: BrokerConfig) -> Cluster {
        Cluster::of(broker(data, config).await).await
    }

    /// No rules apply to a broker that the test has started itself.
    pub async fn of(broker: Broker) -> Cluster {
        let client = connect(&broker.address().to_string()).await.unwrap();
        Cluster { address: broker.address(), client, rules: Arc::default(), broker, proxy: None }
    }

    /// The configuration of a bundled broker that has this cluster as its source `legacy`.
    pub fn forwarding_config(&self) -> BrokerConfig {
        let legacy = SourceConfig { bootstrap: self.address.to_string(), ..SourceConfig::default() };
        BrokerConfig { sources: [("legacy".to_owned(), legacy)].into(), ..BrokerConfig::default() }
    }

    /// Appends one batch to the tests' partition.
    pub async fn produce(&self, batch: BatchBuilder) {
        let records = Records { topic: TOPIC.into(), partition: 0, batches: batch.build().unwrap().freeze() };
        let connection = self.client.connection(To::Leader(TOPIC.into(), 0)).await.unwrap();
        let pending = connection.begin_produce(-1, LIMIT, [&records]).await.unwrap();
        let response = pending.wait_within(LIMIT).await.unwrap();
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }

    /// The requests of this API wait in the proxy until they are released.
    pub fn pause_requests(&self, api: ApiKey) -> PausedRequests {
        let paused =
            PausedRequests { api, arrived: CancellationToken::new(), released: CancellationToken::new() };
        self.rules.lock().paused = Some(paused.clone());
        paused
    }

    pub async fn stop(self) {
        self.proxy.iter().for_each(JoinHandle::abort);
        self.broker.stop().await;
    }
}

pub async fn broker(data: &Path, config: BrokerConfig) -> Broker {
    let mut config = BrokerConfig { listen: ([127, 0, 0, 1], 0).into(), data: data.to_owned(), ..config };
    config.groups.initial_rebalance_delay_ms = 0;
    Broker::start(config, Env::real()).await.unwrap()
}

/// A proxy without rules, for a broker that advertises the address of `listener`.
pub fn hide_private_apis(listener: TcpListener, broker: SocketAddr) -> JoinHandle<()> {
    Relay { broker, rules: Arc::default(), hides_private_apis: true }.listen(listener)
}

struct Relay {
    broker: SocketAddr,
    rules: Arc<Mutex<Rules>>,
    hides_private_apis: bool,
}

impl Hooks for Relay {
    /// One request at a time, as Kafka handles a connection; but see [`Rules::reads_ahead`].
    async fn on_request(
        self: Arc<Self>,
        head: RequestHead,
        request: Bytes,
        connection: &mut Connection,
    ) -> Result<Next> {
        let (api, version) = (ApiKey::try_from(head.api_key).ok(), head.api_version);
        if self.rules.lock().closes_connections {
            return Ok(Next::Close);
        }
        if let Some(rejection) = self.rejection(&head, request.slice(head.body_start..))? {
            connection.respond(ready(Ok(rejection)));
            return Ok(Next::Continue);
        }
        let paused = self.rules.lock().paused.clone();
        if let Some(paused) = paused
            && api == Some(paused.api)
        {
            paused.arrived.cancel();
            paused.released.cancelled().await;
        }
        if api == Some(ApiKey::Produce) && self.withholds_produce(&head, &request).await? {
            return Ok(Next::Close);
        }
        let round_trip = self.rules.lock().round_trip;
        if !round_trip.is_zero() {
            tokio::time::sleep(round_trip).await;
        }
        let is_concurrent = api == Some(ApiKey::Produce) && self.delay_produce().await;
        let is_produce = api == Some(ApiKey::Produce);
        let mutes = is_produce && self.rules.lock().mutes_now();
        // The client's next request must be in the socket, so that it waits there.
        if mutes {
            connection.client.peek(&mut [0]).await?;
        }
        if is_produce && matches!(connection.client.peek(&mut [0]).now_or_never(), Some(Ok(1))) {
            self.rules.lock().pipelined_produces += 1;
        }
        let has_removed_batches = api == Some(ApiKey::Fetch) && !self.rules.lock().compacted.is_empty();
        let request = if has_removed_batches { enlarged_fetch(&head, &request)? } else { request };
        connection.broker.send(request).await?;
        if is_concurrent && self.loses_response() {
            connection.broker.receive().await?;
            return Ok(Next::Close);
        }
        let reads_ahead = api == Some(ApiKey::JoinGroup) && self.rules.lock().reads_ahead;
        let reader = &connection.broker.reader;
        if reads_ahead && timeout(JOIN_HANDLED_WITHIN, reader.lock().await.peek(&mut [0])).await.is_err() {
            let waiting = std::mem::replace(&mut connection.broker, Upstream::connect(self.broker).await?);
            connection.respond(async move { waiting.receive().await });
        } else {
            let response = connection.broker.receive().await?;
            let repeats_marker = api == Some(ApiKey::EndTxn) && self.rules.lock().repeats_markers;
            if repeats_marker && has_ended_transaction(response.clone(), version)? {
                self.append_marker().await?;
            }
            connection.respond(ready(self.changed(api, version, response)));
        }
        if mutes {
            let throttle_ms = self.rules.lock().produce_throttle_ms;
            tokio::time::sleep(Duration::from_millis(throttle_ms as u64)).await;
            self.rules.lock().has_unmuted = true;
        }
        Ok(Next::Continue)
    }
}

impl Relay {
    fn listen(self, listener: TcpListener) -> JoinHandle<()> {
        tokio::spawn(proxy::run(listener, self.broker, Arc::new(self)))
    }

    /// Applies [`Rules::late_produce`], and returns whether `request` is the late one.
    async fn withholds_produce(&self, head: &RequestHead, request: &Bytes) -> Result<bool> {
        let due = {
            let mut rules = self.rules.lock();
            let Some(late) = &mut rules.late_produce else { return Ok(false) };
            if ProduceRequest::decode(&mut request.slice(head.body_start..), head.api_version)?.acks != -1 {
                return Ok(false);
            }
            let Some(withheld) = late.request.clone() else {
                late.request = Some(request.clone());
                return Ok(true);
            };
            if late.overtaken_by > 0 {
                late.overtaken_by -= 1;
                return Ok(false);
            }
            rules.late_produce = None;
            withheld
        };
        let mut broker = Upstream::connect(self.broker).await?;
        broker.send(due).await?;
        broker.receive().await?;
        Ok(false)
    }

    /// Returns whether the request arrived while another one was delayed.
    async fn delay_produce(&self) -> bool {
        let (delay, is_concurrent, _delayed) = {
            let rules = &mut *self.rules.lock();
            if rules.produce_delay.is_zero() {
                return false;
            }
            let is_concurrent = Arc::strong_count(&rules.delayed_produces) > 1;
            rules.concurrent_produces += usize::from(is_concurrent);
            (rules.produce_delay, is_concurrent, rules.delayed_produces.clone())
        };
        tokio::time::sleep(delay).await;
        is_concurrent
    }

    fn loses_response(&self) -> bool {
        let rules = &mut *self.rules.lock();
        let is_lost = rules.lost_produce_responses > 0;
        if is_lost {
            rules.lost_produce_responses -= 1;
        }
        is_lost
    }

    async fn append_marker(&self) -> Result<()> {
        let topic = WritableTxnMarkerTopic::default()
            .with_name(TopicName(TOPIC.into()))
            .with_partition_indexes(vec![0]);
        let marker = WritableTxnMarker::default()
            .with_producer_id(ProducerId((1 << 62) - 1))
            .with_coordinator_epoch(-1)
            .with_topics(vec![topic]);
        let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);
        let client = connect(&self.broker.to_string()).await?;
        let response = client.send(To::Leader(TOPIC.into(), 0), request).await?;
        assert_eq!(response.markers[0].topics[0].partitions[0].error_code, 0);
        client.close();
        Ok(())
    }

    /// The response to a request that breaks a rule. The link sends one topic in each of these requests.
    fn rejection(&self, head: &RequestHead, mut body: Bytes) -> Result<Option<Bytes>> {
        let (mut rules, version) = (self.rules.lock(), head.api_version);
        let violation = ResponseError::PolicyViolation.code();
        match ApiKey::try_from(head.api_key) {
            Ok(ApiKey::CreateTopics) => {
                let topic = CreateTopicsRequest::decode(&mut body, version)?.topics.remove(0);
                let has = |key: &&str| topic.configs.iter().any(|config| config.name.as_str() == *key);
                rules.requested_topics.push(topic.clone());
                let is_invalid = rules.invalid.iter().any(has);
                let code = if is_invalid { ResponseError::InvalidConfig.code() } else { violation };
                let is_rejected =
                    is_invalid || rules.forbidden.iter().any(has) || !rules.required.iter().all(has);
                let result = CreatableTopicResult::default().with_name(topic.name).with_error_code(code);
                let response = CreateTopicsResponse::default().with_topics(vec![result]);
                is_rejected.then(|| encoded(head.correlation_id, version, &response)).transpose()
            }
            Ok(ApiKey::IncrementalAlterConfigs) => {
                rules.config_requests += 1;
                let resource =
                    IncrementalAlterConfigsRequest::decode(&mut body, version)?.resources.remove(0);
                let is_rejected =
                    resource.configs.iter().any(|config| rules.forbidden.contains(&config.name.as_str()));
                let result = AlterConfigsResourceResponse::default().with_error_code(violation);
                let response = IncrementalAlterConfigsResponse::default().with_responses(vec![result]);
                is_rejected.then(|| encoded(head.correlation_id, version, &response)).transpose()
            }
            Ok(ApiKey::JoinGroup) => {
                let join = JoinGroupRequest::decode(&mut body, version)?;
                if rules.session_ms_max.is_some_and(|max| join.session_timeout_ms > max) {
                    let response = JoinGroupResponse::default()
                        .with_error_code(ResponseError::InvalidSessionTimeout.code());
                    return encoded(head.correlation_id, version, &response).map(Some);
                }
                let is_rejected = rules.denied_groups.contains(&join.group_id.as_str());
                let response = JoinGroupResponse::default()
                    .with_error_code(ResponseError::GroupAuthorizationFailed.code());
                is_rejected.then(|| encoded(head.correlation_id, version, &response)).transpose()
            }
            Ok(ApiKey::Fetch) => {
                rules.fetch_sizes.insert(FetchRequest::decode(&mut body, version)?.max_bytes);
                Ok(None)
            }
            Ok(ApiKey::ListOffsets) => {
                let request = ListOffsetsRequest::decode(&mut body, version)?;
                if request.replica_id == DEBUGGING_REPLICA {
                    rules.log_end_requests.push(request.topics.len());
                }
                Ok(None)
            }
            Ok(ApiKey::DeleteRecords) => {
                rules.deletion_timeouts_ms.push(DeleteRecordsRequest::decode(&mut body, version)?.timeout_ms);
                Ok(None)
            }
            Ok(ApiKey::CreatePartitions) if rules.rejects_new_partitions => {
                let result = CreatePartitionsTopicResult::default()
                    .with_name(TopicName(TOPIC.into()))
                    .with_error_code(violation);
                let response = CreatePartitionsResponse::default().with_results(vec![result]);
                encoded(head.correlation_id, version, &response).map(Some)
            }
            Ok(ApiKey::InitProducerId) if rules.denies_producer_ids => {
                let code = ResponseError::ClusterAuthorizationFailed.code();
                let response = InitProducerIdResponse::default().with_error_code(code);
                encoded(head.correlation_id, version, &response).map(Some)
            }
            Ok(ApiKey::EndTxn) if rules.denies_end_txn => {
                let code = ResponseError::TransactionalIdAuthorizationFailed.code();
                encoded(head.correlation_id, version, &EndTxnResponse::default().with_error_code(code))
                    .map(Some)
            }
            Ok(ApiKey::Produce) => {
                if rules.uncompressed_bytes_max.is_none() && rules.muted_produce.is_none() {
                    return Ok(None);
                }
                let mut topic = ProduceRequest::decode(&mut body, version)?.topic_data.remove(0);
                let batch = Batch::new(topic.partition_data.remove(0).records.context("no records")?)?;
                rules.produced_sequences.push(batch.base_sequence());
                let Some(bytes_max) = rules.uncompressed_bytes_max else { return Ok(None) };
                let values = batch.records(FRAME_BYTES_MAX)?.filter_map(|record| record.unwrap().value);
                let is_rejected = values.map(|value| value.len()).sum::<usize>() > bytes_max;
                let result = PartitionProduceResponse::default()
                    .with_error_code(ResponseError::MessageTooLarge.code());
                let topic = TopicProduceResponse::default()
                    .with_name(topic.name)
                    .with_partition_responses(vec![result]);
                let response = ProduceResponse::default().with_responses(vec![topic]);
                is_rejected.then(|| encoded(head.correlation_id, version, &response)).transpose()
            }
            _ => Ok(None),
        }
    }

    fn changed(&self, api: Option<ApiKey>, version: i16, frame: Bytes) -> Result<Bytes> {
        let rules = &mut *self.rules.lock();
        match api {
            // The error response to an unsupported version has another format, and stays as it is.
            Some(ApiKey::ApiVersions)
                if (self.hides_private_apis || rules.denies_markers) && frame[4..6] == [0, 0] =>
            {
                edited(frame, version, |response: &mut ApiVersionsResponse| {
                    response.api_keys.retain(|api| !(self.hides_private_apis && is_private(api.api_key)));
                    response.api_keys.retain(|api| {
                        !(rules.denies_markers && api.api_key == ApiKey::WriteTxnMarkers as i16)
                    });
                })
            }
            Some(ApiKey::ListOffsets) => edited(frame, version, |response: &mut ListOffsetsResponse| {
                for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                    partition.offset = partition.offset.min(rules.end_max.unwrap_or(i64::MAX));
                    if rules.hides_timestamps && partition.timestamp >= 0 {
                        (partition.offset, partition.timestamp) = (-1, -1);
                    }
                    if rules.hides_offsets {
                        partition.error_code = ResponseError::UnknownServerError.code();
                    }
                }
            }),
            Some(ApiKey::Fetch) if rules.throttled_fetches > 0 => {
                rules.throttled_fetches -= 1;
                edited(frame, version, |response: &mut FetchResponse| {
                    (response.throttle_time_ms, response.responses) = (1, Vec::new());
                })
            }
            Some(ApiKey::Fetch) if rules.denies_fetches => {
                edited(frame, version, |response: &mut FetchResponse| {
                    for partition in response.responses.iter_mut().flat_map(|topic| &mut topic.partitions) {
                        (partition.error_code, partition.records) =
                            (ResponseError::TopicAuthorizationFailed.code(), None);
                    }
                })
            }
            Some(ApiKey::Fetch) if !rules.compacted.is_empty() => {
                edited(frame, version, |response: &mut FetchResponse| {
                    for partition in response.responses.iter_mut().flat_map(|topic| &mut topic.partitions) {
                        let batches =
                            split(partition.records.take().unwrap_or_default()).map_while(Result::ok);
                        let kept = batches.filter(|batch| !rules.compacted.contains(&batch.base_offset()));
                        partition.records = Some(kept.flat_map(|batch| batch.bytes().to_vec()).collect());
                    }
                })
            }
            Some(ApiKey::Fetch) if rules.end_max.is_some() && version == WRITTEN_END_FETCH_VERSION => {
                edited(frame, version, |response: &mut FetchResponse| {
                    let code = ResponseError::OffsetOutOfRange.code();
                    let topic = FetchableTopicResponse::default()
                        .with_topic(TopicName(TOPIC.into()))
                        .with_partitions(vec![PartitionData::default().with_error_code(code)]);
                    response.responses = vec![topic];
                })
            }
            Some(ApiKey::Produce) => edited(frame, version, |response: &mut ProduceResponse| {
                if rules.muted_produce.is_none() || rules.mutes_now() {
                    response.throttle_time_ms = response.throttle_time_ms.max(rules.produce_throttle_ms);
                }
                for partition in
                    response.responses.iter_mut().flat_map(|topic| &mut topic.partition_responses)
                {
                    partition.base_offset = rules.acknowledges_at.unwrap_or(partition.base_offset);
                }
            }),
            Some(ApiKey::OffsetFetch) if rules.hides_commits => {
                edited(frame, version, |response: &mut OffsetFetchResponse| {
                    let code = ResponseError::UnknownServerError.code();
                    if response.groups.is_empty() {
                        response.error_code = code;
                    }
                    response.groups.iter_mut().for_each(|group| group.error_code = code);
                })
            }
            Some(ApiKey::DescribeGroups) => {
                edited(frame, version, |response: &mut DescribeGroupsResponse| {
                    for group in &mut response.groups {
                        if rules.undescribed_group == Some(group.group_id.as_str()) {
                            group.error_code = ResponseError::UnknownServerError.code();
                        }
                    }
                })
            }
            Some(ApiKey::Metadata) => edited(frame, version, |response: &mut MetadataResponse| {
                for topic in &mut response.topics {
                    if rules.denies_unknown_topics && topic.partitions.is_empty() {
                        topic.error_code = ResponseError::TopicAuthorizationFailed.code();
                    }
                }
                for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                    partition.replica_nodes.truncate(1);
                    partition.replica_nodes.extend((0..rules.followers).map(|index| BrokerId(100 + index)));
                    partition.isr_nodes.clone_from(&partition.replica_nodes);
                }
            }),
            Some(ApiKey::JoinGroup) => {
                rules.on_join.take().into_iter().for_each(|hook| hook());
                Ok(frame)
            }
            _ => Ok(frame),
        }
    }
}

/// Kafka returns the next remaining batch, however small a fetch is. So the broker's response must not end with
/// the batches that [`Rules::compacted`] removes from it.
fn enlarged_fetch(head: &RequestHead, request: &Bytes) -> Result<Bytes> {
    const BYTES_MIN: i32 = 64 << 10;
    let mut fetch = FetchRequest::decode(&mut request.slice(head.body_start..), head.api_version)?;
    fetch.max_bytes = fetch.max_bytes.max(BYTES_MIN);
    for partition in fetch.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        partition.partition_max_bytes = partition.partition_max_bytes.max(BYTES_MIN);
    }
    let mut enlarged = BytesMut::from(&request[..head.body_start]);
    fetch.encode(&mut enlarged, head.api_version)?;
    Ok(enlarged.freeze())
}

fn has_ended_transaction(mut frame: Bytes, version: i16) -> Result<bool> {
    ResponseHeader::decode(&mut frame, EndTxnResponse::header_version(version))?;
    Ok(EndTxnResponse::decode(&mut frame, version)?.error_code == 0)
}
