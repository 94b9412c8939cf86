//! The simulated network to the coordinator, with serial or concurrent request handling, lost responses and
//! broken connections.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use futures::future::{BoxFuture, FutureExt, MaybeDone, maybe_done};
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::leave_group_response::MemberResponse;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};
use parking_lot::Mutex;
use tokio::io::{AsyncWriteExt, DuplexStream};
use tokio::sync::{mpsc, watch};
use towpath_env::Env;
use towpath_wire::frame::{parse_request_head, read_frame, write_frame};

use super::consumer::TOPIC;
use super::coordinator::{Coordinator, text};
use super::seats::ConsumerGroup;

const HOST: &str = "kafka";
const PORT: i32 = 9092;
pub const ADDRESS: &str = "kafka:9092";
/// The maximum one-way latency.
const LATENCY_MAX_US: u64 = 2_000;
const STREAM_BYTES: usize = 1 << 20;
/// How long a busy broker leaves a request unread, at most: time enough for a leader to assign.
const STALL_MAX_MS: u64 = 30;

/// What the simulated cluster offers.
const APIS: &[(ApiKey, i16, i16)] = &[
    (ApiKey::Metadata, 0, 12),
    (ApiKey::OffsetCommit, 2, 8),
    (ApiKey::FindCoordinator, 0, 3),
    (ApiKey::JoinGroup, 0, 9),
    (ApiKey::Heartbeat, 0, 4),
    (ApiKey::LeaveGroup, 0, 5),
    (ApiKey::SyncGroup, 0, 5),
    (ApiKey::DescribeGroups, 0, 5),
    (ApiKey::ApiVersions, 0, 3),
    (ApiKey::DescribeConfigs, 1, 4),
];
/// The highest versions of Kafka 0.11.
const OLD_VERSIONS: &[(ApiKey, i16)] = &[
    (ApiKey::OffsetCommit, 3),
    (ApiKey::JoinGroup, 2),
    (ApiKey::Heartbeat, 1),
    (ApiKey::LeaveGroup, 1),
    (ApiKey::SyncGroup, 1),
    (ApiKey::DescribeGroups, 1),
];
const KIP_848_APIS: &[(ApiKey, i16, i16)] =
    &[(ApiKey::ConsumerGroupHeartbeat, 0, 1), (ApiKey::ConsumerGroupDescribe, 0, 1)];

/// The response to a request that is being handled. `None`: the connection closes.
type Response<'a> = MaybeDone<BoxFuture<'a, Option<Bytes>>>;

pub struct Network {
    env: Env,
    coordinator: Arc<Coordinator>,
    /// Replaces the classic coordinator.
    pub consumer_group: OnceLock<Arc<Mutex<ConsumerGroup>>>,
    /// How many partitions the topic has.
    partitions: i32,
    /// One in this many responses is lost, and its connection closes. 0 disables losses.
    pub loses_one_in: Mutex<u64>,
    /// Whether the broker is slow to read some requests.
    pub is_busy: Mutex<bool>,
    /// Whether the broker is slow to read every request.
    pub is_overloaded: Mutex<bool>,
    /// Whether the broker handles a connection's next request while a JoinGroup or SyncGroup waits, as
    /// Redpanda and AutoMQ do.
    pub reads_ahead: Mutex<bool>,
    /// The broker reads no request before this time.
    pub frozen_until: Mutex<Duration>,
    /// Whether the connections that open from now on ignore `frozen_until`, as if a quota had muted the others.
    pub serves_new_connections: Mutex<bool>,
    /// Whether `group.max.size` is readable, which placeholders require.
    pub shows_configs: Mutex<bool>,
    /// The coordinator restarts after this many further requests.
    pub restarts_in: Mutex<Option<u64>>,
    /// Counts up when all connections break.
    broken: watch::Sender<u64>,
}

impl Network {
    pub fn new(env: &Env, coordinator: &Arc<Coordinator>, partitions: i32) -> Arc<Network> {
        Arc::new(Network {
            env: env.clone(),
            partitions,
            coordinator: coordinator.clone(),
            consumer_group: OnceLock::new(),
            loses_one_in: Mutex::new(0),
            is_busy: Mutex::new(false),
            is_overloaded: Mutex::new(false),
            reads_ahead: Mutex::new(false),
            frozen_until: Mutex::default(),
            serves_new_connections: Mutex::new(false),
            shows_configs: Mutex::new(false),
            restarts_in: Mutex::new(None),
            broken: watch::Sender::new(0),
        })
    }

    /// The client's end of a new connection.
    pub fn connect(self: &Arc<Self>) -> io::Result<DuplexStream> {
        let (ours, theirs) = tokio::io::duplex(STREAM_BYTES);
        let (network, mut broken) = (self.clone(), self.broken.subscribe());
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = network.serve(theirs) => {}
                _ = broken.changed() => {}
            }
        });
        Ok(ours)
    }

    /// Restarts the coordinator, which breaks all connections.
    pub fn restart(&self) {
        super::tell(&self.env, || "the coordinator starts again".into());
        self.coordinator.restart();
        if let Some(group) = self.consumer_group.get() {
            group.lock().reload();
        }
        self.broken.send_modify(|times| *times += 1);
    }

    pub async fn travel(&self) {
        self.env.sleep(self.latency()).await;
    }

    /// Handles requests in order of arrival. A pipelined request waits for the previous response, unless the
    /// broker reads ahead. Responses are always in order.
    async fn serve(&self, io: DuplexStream) {
        let is_exempt = *self.serves_new_connections.lock();
        let (mut reader, mut writer) = tokio::io::split(io);
        let (arrive, mut arriving) = mpsc::unbounded_channel();
        let (start, mut started) = mpsc::unbounded_channel::<(i16, i32, Response<'_>)>();
        let (answer, mut answers) = mpsc::unbounded_channel();
        let reading = async {
            let mut at = Duration::ZERO;
            while let Ok(Some(frame)) = read_frame(&mut reader, STREAM_BYTES).await {
                at = at.max(self.env.elapsed() + self.latency());
                let _ = arrive.send((at, frame.freeze()));
            }
        };
        let working = async {
            while let Some((at, frame)) = arriving.recv().await {
                self.until(at).await;
                let frozen_until = *self.frozen_until.lock();
                if self.env.elapsed() < frozen_until && !is_exempt {
                    self.until(frozen_until).await;
                }
                if *self.is_overloaded.lock() {
                    self.env.sleep(Duration::from_millis(STALL_MAX_MS)).await;
                } else if *self.is_busy.lock() && self.env.random_u64().is_multiple_of(4) {
                    self.env.sleep(Duration::from_millis(self.env.random_u64() % STALL_MAX_MS)).await;
                }
                if self.restarts_now() {
                    return self.restart();
                }
                let Ok(head) = parse_request_head(&frame) else { return };
                let body = frame.slice(head.body_start..);
                let client = RequestHeader::decode(&mut frame.clone(), 1)
                    .ok()
                    .and_then(|header| header.client_id)
                    .unwrap_or_default();
                let mut response =
                    maybe_done(self.answer(head.api_key, head.api_version, client, body).boxed());
                let is_waiting = (&mut response).now_or_never().is_none();
                if is_waiting && !*self.reads_ahead.lock() {
                    (&mut response).await;
                }
                let _ = start.send((head.api_key, head.correlation_id, response));
            }
        };
        let responding = async {
            while let Some((api, correlation_id, mut response)) = started.recv().await {
                (&mut response).await;
                let Some(body) = Pin::new(&mut response).take_output().flatten() else { return };
                if api != ApiKey::ApiVersions as i16 && self.loses_this() {
                    return;
                }
                let parts = vec![Bytes::copy_from_slice(&i32::to_be_bytes(correlation_id)), body];
                let _ = answer.send((self.env.elapsed() + self.latency(), parts));
            }
        };
        let writing = async {
            while let Some((at, parts)) = answers.recv().await {
                self.until(at).await;
                if write_frame(&mut writer, parts).await.is_err() || writer.flush().await.is_err() {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            () = reading => {}
            () = working => {}
            () = responding => {}
            () = writing => {}
        }
    }

    fn restarts_now(&self) -> bool {
        let mut left = self.restarts_in.lock();
        let now = *left == Some(0);
        *left = left.and_then(|left| left.checked_sub(1));
        now
    }

    fn loses_this(&self) -> bool {
        let one_in = *self.loses_one_in.lock();
        one_in > 0 && self.env.random_u64().is_multiple_of(one_in)
    }

    fn latency(&self) -> Duration {
        Duration::from_micros(self.env.random_u64() % LATENCY_MAX_US)
    }

    async fn until(&self, at: Duration) {
        self.env.sleep(at.saturating_sub(self.env.elapsed())).await;
    }

    /// `None`: the connection closes.
    async fn answer(&self, api: i16, version: i16, client: StrBytes, mut body: Bytes) -> Option<Bytes> {
        let body = &mut body;
        let api = ApiKey::try_from(api).ok()?;
        if let Some(group) = self.consumer_group.get()
            && !matches!(api, ApiKey::ApiVersions | ApiKey::Metadata | ApiKey::FindCoordinator)
        {
            return group.lock().respond(api, version, body);
        }
        match api {
            ApiKey::ApiVersions => {
                let more = KIP_848_APIS.iter().filter(|_| self.consumer_group.get().is_some());
                let offered = APIS
                    .iter()
                    .filter(|(api, ..)| *api != ApiKey::DescribeConfigs || *self.shows_configs.lock())
                    .chain(more)
                    .map(|&(api, min, max)| {
                        let old = OLD_VERSIONS
                            .iter()
                            .find(|(old, _)| *old == api && *self.coordinator.is_old.lock());
                        let max = old.map_or(max, |(_, max)| *max);
                        ApiVersion::default()
                            .with_api_key(api as i16)
                            .with_min_version(min)
                            .with_max_version(max)
                    });
                let offered = ApiVersionsResponse::default().with_api_keys(offered.collect());
                encoded::<ApiVersionsRequest>(version, &offered)
            }
            ApiKey::Metadata => {
                let broker = MetadataResponseBroker::default()
                    .with_node_id(BrokerId(1))
                    .with_host(text(HOST))
                    .with_port(PORT);
                let partitions = (0..self.partitions).map(|index| {
                    MetadataResponsePartition::default()
                        .with_partition_index(index)
                        .with_leader_id(BrokerId(1))
                });
                let topic = MetadataResponseTopic::default()
                    .with_name(Some(TopicName(text(TOPIC))))
                    .with_partitions(partitions.collect());
                let answer = MetadataResponse::default()
                    .with_topics(vec![topic])
                    .with_brokers(vec![broker])
                    .with_cluster_id(Some(text("simulated")))
                    .with_controller_id(BrokerId(1));
                encoded::<MetadataRequest>(version, &answer)
            }
            ApiKey::FindCoordinator => {
                let answer = FindCoordinatorResponse::default()
                    .with_node_id(BrokerId(1))
                    .with_host(text(HOST))
                    .with_port(PORT);
                encoded::<FindCoordinatorRequest>(version, &answer)
            }
            ApiKey::JoinGroup => {
                let request = JoinGroupRequest::decode(body, version).ok()?;
                let answer = self.coordinator.join(&request, &client).await.ok()?;
                encoded::<JoinGroupRequest>(version, &answer)
            }
            ApiKey::SyncGroup => {
                let request = SyncGroupRequest::decode(body, version).ok()?;
                match self.coordinator.sync(&request).await {
                    Ok(answer) => encoded::<SyncGroupRequest>(version, &answer),
                    // Another SyncGroup with the same member ID has replaced this request, which blocks its
                    // connection forever.
                    Err(_) => std::future::pending().await,
                }
            }
            ApiKey::Heartbeat => {
                let code = self.coordinator.heartbeat(&HeartbeatRequest::decode(body, version).ok()?);
                let code = code.map_or(0, |code| code.code());
                encoded::<HeartbeatRequest>(version, &HeartbeatResponse::default().with_error_code(code))
            }
            ApiKey::LeaveGroup => {
                let request = LeaveGroupRequest::decode(body, version).ok()?;
                if version < 3 {
                    let leaving =
                        leave_group_request::MemberIdentity::default().with_member_id(request.member_id);
                    let code = self.coordinator.leave(&leaving).map_or(0, |code| code.code());
                    return encoded::<LeaveGroupRequest>(
                        version,
                        &LeaveGroupResponse::default().with_error_code(code),
                    );
                }
                let members = request.members.iter().map(|leaving| {
                    MemberResponse::default()
                        .with_member_id(leaving.member_id.clone())
                        .with_group_instance_id(leaving.group_instance_id.clone())
                        .with_error_code(self.coordinator.leave(leaving).map_or(0, |code| code.code()))
                });
                let answer = LeaveGroupResponse::default().with_members(members.collect());
                encoded::<LeaveGroupRequest>(version, &answer)
            }
            ApiKey::DescribeGroups => {
                let request = DescribeGroupsRequest::decode(body, version).ok()?;
                let group = self.coordinator.describe().with_group_id(request.groups.first()?.clone());
                let answer = DescribeGroupsResponse::default().with_groups(vec![group]);
                encoded::<DescribeGroupsRequest>(version, &answer)
            }
            ApiKey::DescribeConfigs => {
                let resource = DescribeConfigsRequest::decode(body, version).ok()?.resources.pop()?;
                let config = describe_configs_response::DescribeConfigsResourceResult::default()
                    .with_name(text("group.max.size"))
                    .with_value(Some(text("1000")));
                let result = describe_configs_response::DescribeConfigsResult::default()
                    .with_resource_type(resource.resource_type)
                    .with_resource_name(resource.resource_name)
                    .with_configs(vec![config]);
                encoded::<DescribeConfigsRequest>(
                    version,
                    &DescribeConfigsResponse::default().with_results(vec![result]),
                )
            }
            ApiKey::OffsetCommit => {
                let request = OffsetCommitRequest::decode(body, version).ok()?;
                encoded::<OffsetCommitRequest>(version, &self.commit(&request))
            }
            api => panic!("no answer to {api:?}"),
        }
    }

    fn commit(&self, request: &OffsetCommitRequest) -> OffsetCommitResponse {
        let offsets = request.topics.iter().flat_map(|topic| &topic.partitions);
        let offsets: Vec<(i32, i64)> =
            offsets.map(|partition| (partition.partition_index, partition.committed_offset)).collect();
        let instance = request.group_instance_id.as_ref().map(ToString::to_string);
        let member = (request.member_id.as_str(), instance.as_deref(), request.generation_id_or_member_epoch);
        let code = self.coordinator.commit(member, &offsets).map_or(0, |code| code.code());
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                OffsetCommitResponsePartition::default()
                    .with_partition_index(partition.partition_index)
                    .with_error_code(code)
            });
            OffsetCommitResponseTopic::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions.collect())
        });
        OffsetCommitResponse::default().with_topics(topics.collect())
    }
}

pub fn encoded<R: Request>(version: i16, answer: &R::Response) -> Option<Bytes> {
    let mut body = BytesMut::new();
    if R::Response::header_version(version) >= 1 {
        body.put_u8(0);
    }
    answer.encode(&mut body, version).ok()?;
    Some(body.freeze())
}
