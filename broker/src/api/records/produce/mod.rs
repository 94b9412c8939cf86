//! Produce: appends record batches to partitions, and acknowledges them once they are durable.
//!
//! `request::produce` parses the request (the kafka-protocol crate lacks versions below 3) and finds the byte
//! range of each records field; the frame is then split there without a copy. [`start`] appends to the log
//! before it returns, in the order of requests; the future that it returns waits for durability.
//!
//! Before the producer cutover, requests for mirror topics are forwarded to the source (`crate::forward`).

mod blocked;
pub(crate) mod lingering;
mod mirror_maker;
pub(crate) mod relayed;
pub(crate) mod staged;
mod transactional;

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use futures::FutureExt;
use futures::future::{BoxFuture, join_all, ready};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse, TopicProduceResponse,
};
use kafka_protocol::messages::{ProduceResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use tokio::sync::oneshot;
use tokio::time::timeout;
use towpath_wire::batch::{Codec, views};
use towpath_wire::client::Records;
use towpath_wire::convert;
use towpath_wire::frame::RequestHead;
use uuid::Uuid;

use self::lingering::KafkaJs;
use self::transactional::{Header, TransactionalBatch};
use crate::acl::{Operation, Resource};
use crate::api::dispatch::{Call, encoded, refuse};
use crate::api::routing::{Leader, Routing};
use crate::api::topics::partition_of;
use crate::authorizer::Access;
use crate::forward::{Acknowledged, Admission, Bypass, NotForwarded, ProduceSettings, Write};
use crate::handover::{Admitted, Passing};
use crate::metadata::{Image, TopicImage};
use crate::partition::mirror::ForwardedAs;
use crate::partition::{AppendError, Appended, Origin, Partition, producer_alias};
use crate::principal::Principal;
use crate::request::produce::{PartitionData, ProduceData, TopicRef};
use crate::server::{Answer, CloseReason, Response, head};
use crate::state::BrokerState;
use crate::storage::FlushReason;

/// Versions up to this one may carry message formats v0 and v1; later ones carry v2 only.
const OLD_FORMATS_VERSION_MAX: i16 = 2;
/// Versions from this one on may carry batches compressed with zstd (KIP-110).
const ZSTD_VERSION: i16 = 7;
/// Versions from this one on can name a partition's new leader.
const CURRENT_LEADER_VERSION: i16 = 10;
/// From this version on clients throttle themselves (KIP-219); for older ones the broker delays the response
/// while too much waits for the store.
const CLIENT_THROTTLE_VERSION: i16 = 6;
/// How much longer than the client's timeout a topic's source may take: it has the same.
const FORWARD_MARGIN: Duration = Duration::from_secs(1);
/// Longest wait for durability, whatever timeout the client sends.
const TIMEOUT_MAX: Duration = Duration::from_secs(600);

/// Appends the batches, in the order of requests; the future that it returns waits until they are durable.
/// Only a broker of a cluster may have to wait before it appends.
pub async fn start(call: Call, frame: BytesMut) -> BoxFuture<'static, Answer> {
    let version = call.head.api_version;
    call.broker.quotas.produced(&call.client, frame.len());
    let mut request = match crate::request::produce::read(&frame, call.head.body_start, version) {
        Ok(request) => request,
        Err(error) => return ready(refuse(&call, &error)).boxed(),
    };
    let acks = request.acks;
    let limit = wait_limit(&request);
    if call.broker.cluster.is_some() && begins_in_unknown_partition(&call.broker, &request, &frame) {
        // If this fails, the batch is rejected as for a partition that does not exist.
        let _ = timeout(limit, call.broker.metadata.refresh()).await;
    }
    let kafkajs = KafkaJs::of(&call, &request, &frame);
    // Without a response, KafkaJS reuses the sequence number for its next call, which would then be
    // acknowledged as a duplicate.
    if kafkajs == Some(KafkaJs::Idempotent) && call.client.closed.is_cancelled() {
        return ready(Answer::Close(CloseReason::Stopping)).boxed();
    }
    if kafkajs.is_some() {
        lingering::record_activity(&call);
    }
    let largest_batch = blocked::largest_batch(&call, &request);
    let remote = staged::split_off(&call, &mut request, &frame);
    let Some(appended) = relayed::append(&call, request, frame).await else {
        return ready(Answer::Close(CloseReason::Staging)).boxed();
    };
    let awaited = largest_batch.and_then(|bytes| {
        blocked::track(&call, bytes, blocked::appended_records(&appended) + remote.record_count())
    });
    let staged = remote.stage(&call, awaited.as_ref().and_then(|awaited| awaited.urgency));
    async move {
        let _in_flight = awaited;
        let Some(mut response) = staged.merge(await_all(&call.broker, appended, limit).await).await else {
            return Answer::Close(CloseReason::Staging);
        };
        if kafkajs.is_some() {
            lingering::record_activity(&call);
        }
        record_rejections(&call, &response);
        name_new_leaders(&call, &mut response);
        answer(&call, acks, response).await
    }
    .boxed()
}

/// Many applications only log a failed send, so the linking service raises an alarm.
fn record_rejections(call: &Call, response: &ProduceResponse) {
    for topic in &response.responses {
        for error in
            topic.partition_responses.iter().filter_map(|it| ResponseError::try_from_code(it.error_code))
        {
            let image = call.broker.metadata.image();
            if let Some(found) = image.topic(&topic.name).or_else(|| image.visible_topic(topic.topic_id)) {
                call.broker.topic_uses.rejected(&call.client, &found.name, error);
            }
        }
    }
}

fn wait_limit(request: &ProduceData) -> Duration {
    Duration::from_millis(request.timeout_ms.max(1) as u64).min(TIMEOUT_MAX)
}

/// Whether an idempotent producer's first batch is for a partition that another broker may have created a
/// moment ago. If that batch were rejected and the second one accepted, the first one could never be
/// appended.
fn begins_in_unknown_partition(broker: &BrokerState, request: &ProduceData, frame: &[u8]) -> bool {
    let image = broker.metadata.image();
    request.topics.iter().any(|topic| {
        let count = topic.topic.find(&image).map_or(0, |topic| topic.partitions.len() as i32);
        let unknown = topic.partitions.iter().filter(|data| data.index >= count);
        let mut batches = unknown.filter_map(|data| views(frame.get(data.records.clone()?)?).next()?.ok());
        batches.any(|batch| batch.producer_id() >= 0 && batch.base_sequence() == 0)
    })
}

impl TopicRef {
    pub(crate) fn find<'a>(&self, image: &'a Image) -> Option<&'a Arc<TopicImage>> {
        match self {
            TopicRef::Name(name) => image.topic(name),
            TopicRef::Id(id) => image.visible_topic(*id),
        }
    }
}

/// Lets the producer retry at once, without a Metadata request (KIP-951).
fn name_new_leaders(call: &Call, response: &mut ProduceResponse) {
    if call.broker.cluster.is_none() || call.head.api_version < CURRENT_LEADER_VERSION {
        return;
    }
    let image = call.broker.metadata.image();
    let routing = Routing::new(&call.broker, &call.client, &image);
    for topic in &mut response.responses {
        let Some(found) = image.topic(&topic.name).or_else(|| image.visible_topic(topic.topic_id)) else {
            continue;
        };
        for partition in &mut topic.partition_responses {
            let Some(Leader { node, epoch }) = routing.redirect(found, partition.index, partition.error_code)
            else {
                continue;
            };
            partition.current_leader =
                LeaderIdAndEpoch::default().with_leader_id(node.id).with_leader_epoch(epoch);
            if !response.node_endpoints.iter().any(|known| known.node_id == node.id) {
                let endpoint = NodeEndpoint::default().with_node_id(node.id).with_host(node.host);
                response.node_endpoints.push(endpoint.with_port(node.port).with_rack(node.rack));
            }
        }
    }
}

struct TopicAppends {
    name: TopicName,
    id: Uuid,
    /// By partition index.
    partitions: Vec<(i32, Outcome)>,
}

/// The result for one partition.
type Outcome = Result<Accepted, Failure>;

/// Where batches have gone.
enum Accepted {
    /// Into the log here.
    Here(Arc<Partition>, Appended),
    /// To the topic's source, which answers.
    Forwarded(Arc<Partition>, oneshot::Receiver<Acknowledged>),
    /// To the partition's new owner.
    Relayed(relayed::Relayed),
    /// Nowhere yet: the topic's producers change the cluster that they write to.
    Later(oneshot::Receiver<Outcome>),
}

struct Failure {
    code: i16,
    message: String,
    /// The invalid records, where single ones are at fault (KIP-467).
    records: Vec<BatchIndexAndErrorMessage>,
}

impl Failure {
    fn new(error: ResponseError, message: impl Into<String>) -> Failure {
        Failure { code: error.code(), message: message.into(), records: Vec::new() }
    }
}

impl From<Bypass> for Failure {
    fn from(error: Bypass) -> Failure {
        let code = if error.is_retriable() {
            ResponseError::NotEnoughReplicas
        } else {
            ResponseError::TopicAuthorizationFailed
        };
        Failure::new(code, error.to_string())
    }
}

impl From<AppendError> for Failure {
    fn from(error: AppendError) -> Failure {
        let records = error.rejected_records().iter().map(|(index, fault)| {
            BatchIndexAndErrorMessage::default()
                .with_batch_index(*index)
                .with_batch_index_error_message(Some(StrBytes::from_string(fault.to_string())))
        });
        Failure { code: error.code(), records: records.collect(), message: error.to_string() }
    }
}

async fn append_all(call: &Call, request: ProduceData, frame: BytesMut) -> Vec<TopicAppends> {
    let (broker, version) = (&call.broker, call.head.api_version);
    let access = broker.authorizer.access(&call.client, "Produce");
    let image = broker.metadata.image();
    let mut cutter = Cutter { rest: frame, cut: 0 };
    // The transactional batches are appended together at the end, and their outcomes are stored at these
    // positions.
    let (mut in_transaction, mut positions) = (Vec::new(), Vec::new());
    let topics = request.topics.into_iter().enumerate().map(|(topic_at, topic)| {
        let found = find(&access, &image, &topic.topic);
        let linked = found.ok().filter(|topic| topic.active_link().is_some());
        let partitions = topic.partitions.into_iter().enumerate().map(|(at, data)| {
            let records = cutter.take(&data);
            if let Some(topic) = linked.filter(|topic| (data.index as usize) < topic.partitions.len()) {
                let write = Write {
                    client: &call.client,
                    version,
                    batch: records.as_deref().unwrap_or_default(),
                    staging_delay_ms: call.staging_delay_ms(&image),
                };
                broker.forwarding.producers.record((topic.id, data.index), &write, broker.env.now_ms());
            }
            let appended = match (&found, request.acks) {
                (Ok(topic), acks @ -1..=1) => {
                    accept(broker, topic, &data, records, version).and_then(|(partition, records)| {
                        let Some(header) = Header::of(&records) else {
                            return append(call, topic, partition, records, acks, request.timeout_ms);
                        };
                        broker.forwarding.check_writer(&image, topic, &call.client.principal)?;
                        in_transaction.push(TransactionalBatch { partition, records, header });
                        positions.push((topic_at, at));
                        Err(Failure::new(ResponseError::OperationNotAttempted, ""))
                    })
                }
                (Ok(_), acks) => Err(Failure::new(
                    ResponseError::InvalidRequiredAcks,
                    format!("acks={acks}: only -1, 0 and 1 are valid"),
                )),
                (Err(error @ ResponseError::TopicAuthorizationFailed), _) => {
                    Err(Failure::new(*error, error.to_string()))
                }
                (Err(error), _) => Err(Failure::new(*error, "the topic does not exist")),
            };
            (data.index, appended)
        });
        let partitions = partitions.collect();
        match topic.topic {
            TopicRef::Name(name) => {
                TopicAppends { name: TopicName(StrBytes::from_string(name)), id: Uuid::nil(), partitions }
            }
            TopicRef::Id(id) => TopicAppends { name: TopicName::default(), id, partitions },
        }
    });
    let mut topics: Vec<TopicAppends> = topics.collect();
    if !in_transaction.is_empty() {
        let outcomes = transactional::append(
            call,
            &access,
            request.transactional_id.as_deref(),
            request.timeout_ms,
            in_transaction,
        )
        .await;
        for ((topic_at, at), outcome) in positions.into_iter().zip(outcomes) {
            topics[topic_at].partitions[at].1 = outcome;
        }
    }
    topics
}

fn find<'a>(
    access: &Access,
    image: &'a Image,
    topic: &TopicRef,
) -> Result<&'a Arc<TopicImage>, ResponseError> {
    match topic {
        TopicRef::Name(name) => {
            access.check(Operation::Write, Resource::topic(name))?;
            image.topic(name).ok_or(ResponseError::UnknownTopicOrPartition)
        }
        TopicRef::Id(id) => {
            let topic = image.visible_topic(*id).ok_or(ResponseError::UnknownTopicId)?;
            access.check(Operation::Write, Resource::topic(&topic.name))?;
            Ok(topic)
        }
    }
}

/// The partition and its records in message format 2, if a request of this version may write them there.
fn accept(
    broker: &BrokerState,
    topic: &TopicImage,
    data: &PartitionData,
    records: Option<BytesMut>,
    version: i16,
) -> Result<(Arc<Partition>, BytesMut), Failure> {
    if topic.internal {
        let message = format!("topic '{}' is internal; clients can't produce to it", topic.name);
        return Err(Failure::new(ResponseError::InvalidTopicException, message));
    }
    let partition = partition_of(broker, topic, data.index).map_err(|error| {
        let cause =
            if error == ResponseError::NotLeaderOrFollower { "has another leader" } else { "does not exist" };
        Failure::new(error, format!("partition {} of topic '{}' {cause}", data.index, topic.name))
    })?;
    let Some(records) = records.filter(|records| !records.is_empty()) else {
        return Err(Failure::new(ResponseError::InvalidRecord, format!("{}: no records", partition.name())));
    };
    let records = if convert::needs_conversion(&records) {
        up_convert(broker, &partition, records, version)?
    } else {
        records
    };
    if version < ZSTD_VERSION && is_zstd(&records) {
        let message = format!(
            "{}: Produce v{version} does not allow zstd; fix: use another compression.type or a newer client",
            partition.name()
        );
        return Err(Failure::new(ResponseError::UnsupportedCompressionType, message));
    }
    Ok((partition, records))
}

fn append(
    call: &Call,
    topic: &TopicImage,
    partition: Arc<Partition>,
    records: BytesMut,
    acks: i16,
    timeout_ms: i32,
) -> Outcome {
    if topic.active_link().is_none() {
        let appended = partition.append(records, Origin::Client)?;
        return Ok(Accepted::Here(partition, appended));
    }
    mirror_maker::check_write_to_linked_topic(call)?;
    let timeout = Duration::from_millis(timeout_ms.max(1) as u64).min(TIMEOUT_MAX);
    let request = ProduceSettings { client_id: Arc::clone(&call.client.client_id), acks, timeout };
    let shared = Arc::clone(&call.broker);
    let sender = call.client.principal.clone();
    let admitted = call.broker.handover.admit(&topic.name, move |passing| {
        append_to_linked(&shared, &sender, partition, records, request, passing)
    });
    match admitted {
        Admitted::Now(outcome) => outcome,
        Admitted::Later(outcome) => Ok(Accepted::Later(outcome)),
    }
}

/// Appends to a topic that a link copies: here or at its source, wherever its producers write now.
fn append_to_linked(
    broker: &BrokerState,
    sender: &Principal,
    partition: Arc<Partition>,
    mut records: BytesMut,
    request: ProduceSettings,
    passing: Passing,
) -> Outcome {
    let (name, image) = (partition.name(), broker.metadata.image());
    let topic = image.visible_topic(name.topic_id);
    // The source comes first, because the sender can be checked only once the source has responded.
    let mirror = topic.and_then(|topic| topic.link());
    let forwarded = mirror.map(|mirror| (mirror, broker.forwarding.source(&mirror.source_cluster_id)));
    if let Some(topic) = topic {
        broker.forwarding.check_writer(&image, topic, sender)?;
    }
    if let Some((mirror, source)) = forwarded {
        match source {
            Ok(source) => {
                // Written before its producers moved, or mirrored meanwhile: the source would not know it any
                // more.
                let repeated = partition.repeated(&records);
                let producer_id = producer_alias::at_source(&records, &image, mirror.returns);
                let forwarded_as = ForwardedAs { producer_id, transaction: None, starts_at_zero: false };
                let tracked = partition.begin_forwarding(&records, forwarded_as)?;
                let admission = Admission::Gate { _passing: passing };
                partition.shift_for_source(&mut records, None);
                producer_alias::to_source(&mut records, &image, mirror.returns);
                let topic = name.topic.to_string();
                let records = Records { topic, partition: name.index, batches: records.freeze() };
                return Ok(match repeated {
                    None => {
                        Accepted::Forwarded(partition, source.forward(records, request, admission, tracked))
                    }
                    Some(original) => {
                        source.mark_mirrored(&records);
                        Accepted::Here(partition, original)
                    }
                });
            }
            Err(NotForwarded::NotYet) => {
                let message = format!("{}: the source cluster is not reachable yet", partition.name());
                return Err(Failure::new(ResponseError::LeaderNotAvailable, message));
            }
            // The append says why it is refused.
            Err(NotForwarded::Unknown) => {}
        }
    }
    let appended = partition.append(records, Origin::Client)?;
    Ok(Accepted::Here(partition, appended))
}

fn is_zstd(records: &[u8]) -> bool {
    let first = views(records).next().and_then(Result::ok);
    first.is_some_and(|batch| batch.codec() == Ok(Codec::Zstd))
}

fn up_convert(
    broker: &BrokerState,
    partition: &Partition,
    records: BytesMut,
    version: i16,
) -> Result<BytesMut, Failure> {
    if version > OLD_FORMATS_VERSION_MAX {
        let message = format!("{}: Produce v{version} allows message format v2 only", partition.name());
        return Err(Failure::new(ResponseError::InvalidRecord, message));
    }
    convert::up_convert(records.freeze(), broker.config.limits.decoded_bytes_max).map_err(|error| {
        Failure::new(ResponseError::CorruptMessage, format!("{}: {error}", partition.name()))
    })
}

/// Splits the records fields off a frame, in their order, without copying.
struct Cutter {
    rest: BytesMut,
    cut: usize,
}

impl Cutter {
    fn take(&mut self, data: &PartitionData) -> Option<BytesMut> {
        let range = data.records.clone()?;
        drop(self.rest.split_to(range.start - self.cut));
        self.cut = range.end;
        Some(self.rest.split_to(range.len()))
    }
}

async fn await_all(broker: &BrokerState, topics: Vec<TopicAppends>, limit: Duration) -> ProduceResponse {
    let throttle_ms = AtomicI32::new(0);
    let throttle_ms = &throttle_ms;
    let waits = topics.into_iter().map(|topic| async move {
        let partitions = topic
            .partitions
            .into_iter()
            .map(|(index, appended)| await_durable(index, appended, limit, throttle_ms));
        TopicProduceResponse::default()
            .with_name(topic.name)
            .with_topic_id(topic.id)
            .with_partition_responses(join_all(partitions).await)
    });
    let responses = join_all(waits).await;
    for partition in responses.iter().flat_map(|topic| &topic.partition_responses) {
        if partition.error_code != 0 {
            let error = kafka_protocol::ResponseError::try_from_code(partition.error_code);
            let name = error.map_or_else(|| partition.error_code.to_string(), |error| format!("{error:?}"));
            broker.metrics.produce_errors.with_label_values(&[&name]).inc();
        }
    }
    let throttle_ms = throttle_ms.load(Ordering::Relaxed);
    ProduceResponse::default().with_responses(responses).with_throttle_time_ms(throttle_ms)
}

async fn source_response(
    partition: &Partition,
    response: oneshot::Receiver<Acknowledged>,
    limit: Duration,
) -> Result<Acknowledged, Failure> {
    tokio::select! {
        biased;
        response = timeout(limit + FORWARD_MARGIN, response) => match response {
            Ok(Ok(acknowledged)) => Ok(acknowledged),
            Ok(Err(_)) => Err(Failure::new(ResponseError::LeaderNotAvailable, "the broker is stopping")),
            Err(_) => {
                let message = format!("the topic's source cluster did not respond within {limit:?}");
                Err(Failure::new(ResponseError::RequestTimedOut, message))
            }
        },
        () = partition.mirroring_ended() => {
            Err(Failure::new(ResponseError::RequestTimedOut, "the topic has failed over from its source cluster"))
        }
    }
}

/// `throttle_ms` is raised to what a source asks for.
async fn await_durable(
    index: i32,
    appended: Outcome,
    limit: Duration,
    throttle_ms: &AtomicI32,
) -> PartitionProduceResponse {
    let response = PartitionProduceResponse::default()
        .with_index(index)
        .with_base_offset(-1)
        .with_log_append_time_ms(-1)
        .with_log_start_offset(-1);
    let failed = |failure: Failure| {
        response
            .clone()
            .with_error_code(failure.code)
            .with_record_errors(failure.records)
            .with_error_message(Some(StrBytes::from_string(failure.message)))
    };
    let appended = match appended {
        Ok(Accepted::Later(outcome)) => match timeout(limit, outcome).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) => {
                return failed(Failure::new(ResponseError::LeaderNotAvailable, "the broker is stopping"));
            }
            Err(_) => {
                let message = format!("the producer cutover of this topic did not finish within {limit:?}");
                return failed(Failure::new(ResponseError::RequestTimedOut, message));
            }
        },
        appended => appended,
    };
    let (partition, appended) = match appended {
        Ok(Accepted::Here(partition, appended)) => (partition, appended),
        Ok(Accepted::Forwarded(partition, answered)) => {
            match source_response(&partition, answered, limit).await {
                Ok(Acknowledged { response, end, wal_end, throttle_ms: asked }) => {
                    if let Some(wal_end) = wal_end {
                        partition.shared.wal.expedite(wal_end, FlushReason::Transaction);
                        match timeout(limit, partition.logged(wal_end)).await {
                            Ok(Ok(())) => {}
                            Ok(Err(error)) => return failed(error.into()),
                            Err(_) => {
                                let message = format!("{}: not durable after {limit:?}", partition.name());
                                return failed(Failure::new(ResponseError::RequestTimedOut, message));
                            }
                        }
                    }
                    if let Some(end) = end {
                        partition.note_forwarded(end);
                    }
                    throttle_ms.fetch_max(asked, Ordering::Relaxed);
                    return response;
                }
                Err(failure) => return failed(failure),
            }
        }
        Ok(Accepted::Relayed(relayed)) => {
            let Some((response, asked)) = relayed.await else {
                let message = "the partition's new leader did not respond; the append may still succeed";
                return failed(Failure::new(ResponseError::RequestTimedOut, message));
            };
            throttle_ms.fetch_max(asked, Ordering::Relaxed);
            return response;
        }
        // It waits once.
        Ok(Accepted::Later(_)) => {
            return failed(Failure::new(
                ResponseError::NotLeaderOrFollower,
                "the topic's producers are being moved again",
            ));
        }
        Err(failure) => return failed(failure),
    };
    if let Some(retry) = &appended.unconfirmed_retry {
        match timeout(limit, Box::pin(partition.confirm_retry(retry, appended.base_offset))).await {
            Ok(Ok(())) => {}
            // Java repeats the batch for as long as the log start offset is unknown.
            Ok(Err(error)) => return failed(error.into()).with_log_start_offset(appended.log_start),
            Err(_) => {
                let message =
                    format!("{}: cannot read the original of a retry in {limit:?}", partition.name());
                return failed(Failure::new(ResponseError::RequestTimedOut, message));
            }
        }
    }
    match timeout(limit, appended.durable).await {
        Ok(Ok(())) => response
            .with_base_offset(appended.base_offset)
            .with_log_append_time_ms(appended.log_append_time_ms.unwrap_or(-1))
            .with_log_start_offset(appended.log_start),
        Ok(Err(error)) => {
            failed(Failure::new(ResponseError::KafkaStorageError, format!("{}: {error}", partition.name())))
        }
        Err(_) => failed(Failure::new(
            ResponseError::RequestTimedOut,
            format!("{}: not durable after {limit:?}; the append may still succeed", partition.name()),
        )),
    }
}

async fn answer(call: &Call, acks: i16, mut response: ProduceResponse) -> Answer {
    let Call { broker, head, .. } = call;
    let refused =
        response.responses.iter().flat_map(|topic| &topic.partition_responses).find(|p| p.error_code != 0);
    if acks == 0 {
        // As in Kafka: there is no response to carry the error, so the closed connection signals it.
        return match refused {
            Some(refused) => refuse(call, &refused.error_message.as_deref().unwrap_or_default()),
            None => Answer::Silent,
        };
    }
    let backlog_ms = broker.partitions.produce_throttle_ms();
    if backlog_ms > 0 && head.api_version < CLIENT_THROTTLE_VERSION {
        broker.env.sleep(Duration::from_millis(backlog_ms as u64)).await;
    }
    response.throttle_time_ms = response.throttle_time_ms.max(backlog_ms).max(call.throttle_ms());
    match head.api_version {
        0..=OLD_FORMATS_VERSION_MAX => Answer::Send(encode_old(head, &response)),
        version => encoded(head, version, &response),
    }
}

/// Encodes versions 0 to 2, which the kafka-protocol crate lacks. Version 2 has the layout of 3 and 4.
fn encode_old(request: &RequestHead, response: &ProduceResponse) -> Response {
    let version = request.api_version;
    let mut out = head(request.correlation_id, 0, 64);
    out.put_i32(response.responses.len() as i32);
    for topic in &response.responses {
        out.put_i16(topic.name.len() as i16);
        out.put_slice(topic.name.as_bytes());
        out.put_i32(topic.partition_responses.len() as i32);
        for partition in &topic.partition_responses {
            out.put_i32(partition.index);
            out.put_i16(partition.error_code);
            out.put_i64(partition.base_offset);
            if version >= 2 {
                out.put_i64(partition.log_append_time_ms);
            }
        }
    }
    if version >= 1 {
        out.put_i32(response.throttle_time_ms);
    }
    Response::frame(out, Vec::<Bytes>::new())
}
