//! A client that finds leaders and coordinators, and retries as Kafka's clients do. Any error that is not
//! retriable fails the test.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request, StrBytes};
use tokio::time::{sleep, timeout};
use towpath_wire::batch::{BatchBuilder, split};

use super::network::{Network, response_of};
use super::world::ms;
use crate::broker::tests::request_frame;
use crate::partition::ProducerEpoch;
use crate::partition::tests::NOW_MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum To {
    Any,
    Leader(&'static str, i32),
    Group(&'static str),
    Transaction(&'static str),
}

pub struct Client {
    pub network: Arc<Network>,
    pub request_timeout: Duration,
    pub produce_version: i16,
    connection_id: u64,
    routes: HashMap<To, i32>,
}

fn next_connection() -> u64 {
    static CONNECTIONS: AtomicU64 = AtomicU64::new(1);
    CONNECTIONS.fetch_add(1, Ordering::Relaxed)
}

pub fn text<T: From<StrBytes>>(text: &'static str) -> T {
    StrBytes::from_static_str(text).into()
}

fn decode<R: Request>(version: i16, frame: Bytes) -> R::Response {
    R::Response::decode(&mut frame.slice(R::Response::header_version(version) as usize..), version).unwrap()
}

impl Client {
    pub fn new(network: Arc<Network>) -> Client {
        Client {
            network,
            request_timeout: ms(2_500),
            produce_version: 10,
            connection_id: next_connection(),
            routes: HashMap::new(),
        }
    }

    async fn exchange(&mut self, node_id: i32, frame: BytesMut) -> Option<Bytes> {
        let task = self.network.deliver(node_id, self.connection_id, frame, Duration::ZERO)?;
        let response = timeout(self.request_timeout, response_of(task)).await.ok().flatten();
        if response.is_none() {
            tracing::debug!(node_id, "no response");
            self.connection_id = next_connection();
        }
        response
    }

    /// One attempt at one broker.
    pub async fn send<R: Request>(&mut self, node_id: i32, version: i16, request: &R) -> Option<R::Response> {
        Some(decode::<R>(
            version,
            self.exchange(node_id, request_frame(version, request).split_off(4)).await?,
        ))
    }

    pub async fn partitions(
        &mut self,
        node_id: i32,
        topic: &'static str,
    ) -> Option<Vec<metadata_response::MetadataResponsePartition>> {
        let topic = metadata_request::MetadataRequestTopic::default().with_name(Some(text(topic)));
        Some(
            self.send(node_id, 9, &MetadataRequest::default().with_topics(Some(vec![topic])))
                .await?
                .topics
                .remove(0)
                .partitions,
        )
    }

    pub async fn route(&mut self, to: To) -> Option<i32> {
        let any = self.network.any_broker();
        let (key, key_type) = match (self.routes.remove(&to), to) {
            (_, To::Any) => return Some(any),
            (Some(known), _) => return Some(known),
            (_, To::Leader(topic, index)) => {
                return Some(self.partitions(any, topic).await?.get(index as usize)?.leader_id.0);
            }
            (_, To::Group(key)) => (key, 0),
            (_, To::Transaction(key)) => (key, 1),
        };
        Some(
            self.send(any, 3, &FindCoordinatorRequest::default().with_key(text(key)).with_key_type(key_type))
                .await?
                .node_id
                .0,
        )
    }

    /// Repeats a request until `read` finds no error code in its response.
    pub async fn call_raw<T>(&mut self, to: To, frame: BytesMut, read: impl Fn(Bytes) -> (i16, T)) -> T {
        let mut backoff = ms(10);
        loop {
            if let Some(node_id) = self.route(to).await
                && let Some((code, response)) = self.exchange(node_id, frame.clone()).await.map(&read)
            {
                let Some(error) = ResponseError::try_from_code(code) else {
                    self.routes.insert(to, node_id);
                    return response;
                };
                tracing::debug!(?to, node_id, api = frame[1], ?error, "retrying");
                let is_retriable = error.is_retriable() || error == ResponseError::ConcurrentTransactions;
                assert!(is_retriable, "API {} for {to:?} on broker {node_id}: {error:?}", frame[1]);
            }
            sleep(backoff).await;
            backoff = (2 * backoff).min(ms(200));
        }
    }

    pub async fn call<R: Request>(
        &mut self,
        to: To,
        version: i16,
        request: R,
        code: fn(&R::Response) -> i16,
    ) -> R::Response {
        let read = |frame| {
            let response = decode::<R>(version, frame);
            (code(&response), response)
        };
        self.call_raw(to, request_frame(version, &request).split_off(4), read).await
    }

    pub async fn create_topic(
        &mut self,
        name: &'static str,
        partitions: i32,
        configs: &[(&'static str, &'static str)],
    ) {
        use create_topics_request::{CreatableTopic, CreatableTopicConfig};
        let configs = configs
            .iter()
            .map(|(key, value)| {
                CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)))
            })
            .collect();
        let topic = CreatableTopic::default()
            .with_name(text(name))
            .with_num_partitions(partitions)
            .with_replication_factor(3)
            .with_configs(configs);
        self.call(To::Any, 7, CreateTopicsRequest::default().with_topics(vec![topic]), |response| {
            response.topics[0].error_code
        })
        .await;
    }

    pub async fn pin(&mut self, topic: &'static str, index: i32, to: Option<i32>) {
        use alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
        let partition = ReassignablePartition::default()
            .with_partition_index(index)
            .with_replicas(to.map(|to| vec![BrokerId(to)]));
        let topic = ReassignableTopic::default().with_name(text(topic)).with_partitions(vec![partition]);
        self.call(
            To::Any,
            0,
            AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]),
            |response| response.error_code,
        )
        .await;
    }

    pub async fn init_producer(&mut self, id: Option<&'static str>) -> ProducerEpoch {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(id.map(text))
            .with_transaction_timeout_ms(900_000);
        let response =
            self.call(id.map_or(To::Any, To::Transaction), 4, request, |response| response.error_code).await;
        ProducerEpoch { id: response.producer_id.0, epoch: response.producer_epoch }
    }

    /// Returns the offset of the record.
    pub async fn produce(&mut self, topic: &'static str, index: i32, batch: BatchBuilder, value: i64) -> i64 {
        let response = self
            .call(
                To::Leader(topic, index),
                self.produce_version,
                produce_request(topic, index, batch, value),
                produce_error,
            )
            .await;
        response.responses[0].partition_responses[0].base_offset
    }

    /// The committed values of a partition, once it has no open transaction.
    pub async fn read_all(&mut self, topic: &'static str, index: i32) -> Vec<i64> {
        let (mut values, mut next) = (Vec::new(), 0);
        loop {
            let code = |response: &FetchResponse| response.responses[0].partitions[0].error_code;
            let mut response =
                self.call(To::Leader(topic, index), 12, fetch_request(topic, index, next), code).await;
            let data = response.responses.remove(0).partitions.remove(0);
            let (records, end) = committed(&data);
            values.extend(records.into_iter().map(|(_, value)| value));
            next = end.unwrap_or(next);
            if next == data.high_watermark {
                return values;
            }
            tracing::debug!(
                topic,
                index,
                next,
                data.last_stable_offset,
                data.high_watermark,
                "not at the end"
            );
            sleep(ms(50)).await;
        }
    }

    pub async fn commit_offset(&mut self, group: &'static str, offset: i64) {
        use offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
        let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
        let topic =
            OffsetCommitRequestTopic::default().with_name(text("events")).with_partitions(vec![partition]);
        let request = OffsetCommitRequest::default().with_group_id(text(group)).with_topics(vec![topic]);
        self.call(To::Group(group), 7, request, |response| response.topics[0].partitions[0].error_code).await;
    }

    pub async fn committed_offset(&mut self, group: &'static str) -> i64 {
        let response = self.call(To::Group(group), 7, offset_fetch_request(group), offset_fetch_error).await;
        response.topics[0].partitions[0].committed_offset
    }
}

pub fn idempotent(producer: ProducerEpoch, sequence: i64) -> BatchBuilder {
    BatchBuilder::new(0).producer(producer.id, producer.epoch, sequence as i32)
}

pub fn with_record(mut batch: BatchBuilder, value: i64) -> Bytes {
    batch.append(NOW_MS, None, Some(&value.to_be_bytes()), &[]);
    batch.build().unwrap().freeze()
}

pub fn produce_request(topic: &'static str, index: i32, batch: BatchBuilder, value: i64) -> ProduceRequest {
    let partition = produce_request::PartitionProduceData::default()
        .with_index(index)
        .with_records(Some(with_record(batch, value)));
    let topic = produce_request::TopicProduceData::default()
        .with_name(text(topic))
        .with_partition_data(vec![partition]);
    ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(vec![topic])
}

pub fn produce_error(response: &ProduceResponse) -> i16 {
    response.responses[0].partition_responses[0].error_code
}

pub fn fetch_request(topic: &'static str, index: i32, offset: i64) -> FetchRequest {
    let partition = fetch_request::FetchPartition::default()
        .with_partition(index)
        .with_fetch_offset(offset)
        .with_partition_max_bytes(1 << 20);
    let topic = fetch_request::FetchTopic::default().with_topic(text(topic)).with_partitions(vec![partition]);
    FetchRequest::default().with_isolation_level(1).with_topics(vec![topic])
}

pub fn offset_fetch_request(group: &'static str) -> OffsetFetchRequest {
    let topic = offset_fetch_request::OffsetFetchRequestTopic::default()
        .with_name(text("events"))
        .with_partition_indexes(vec![0]);
    OffsetFetchRequest::default()
        .with_group_id(text(group))
        .with_require_stable(true)
        .with_topics(Some(vec![topic]))
}

pub fn offset_fetch_error(response: &OffsetFetchResponse) -> i16 {
    response.topics.first().map_or(response.error_code, |topic| topic.partitions[0].error_code)
}

/// The offsets and values that a `read_committed` consumer returns, and the offset after the response.
pub fn committed(data: &fetch_response::PartitionData) -> (Vec<(i64, i64)>, Option<i64>) {
    let mut upcoming: Vec<_> = data.aborted_transactions.iter().flatten().collect();
    let (mut records, mut end, mut aborted) = (Vec::new(), None, HashSet::new());
    for batch in split(data.records.clone().unwrap_or_default()).map(Result::unwrap) {
        end = Some(batch.next_offset());
        aborted.extend(
            upcoming
                .extract_if(.., |one| one.first_offset <= batch.base_offset())
                .map(|one| one.producer_id.0),
        );
        if batch.is_control() {
            aborted.remove(&batch.producer_id());
        } else if !aborted.contains(&batch.producer_id()) {
            for record in batch.records(1 << 20).unwrap().map(Result::unwrap) {
                records
                    .push((record.offset, i64::from_be_bytes(record.value.unwrap()[..].try_into().unwrap())));
            }
        }
    }
    (records, end)
}
