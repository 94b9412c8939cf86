//! A transactional producer that sends single requests, and a `read_committed` consumer.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{Buf, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request as KafkaRequest, StrBytes};
use tokio_util::sync::CancellationToken;
use towpath_wire::batch::{BatchBuilder, split};
use towpath_wire::frame::parse_request_head;

use crate::api::Dispatch;
use crate::broker::tests::request_frame;
use crate::client::ClientContext;
use crate::partition::ProducerEpoch;
use crate::server::{Answer, Handler, Request, Started};
use crate::state::BrokerState;

pub const TOPIC: &str = "orders";
pub const GROUP: &str = "billing";
pub const TIMEOUT_MS: i32 = 60_000;
/// Stands for a closed connection.
pub const CLOSED: ResponseError = ResponseError::NetworkException;

pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

pub fn result(code: i16) -> Result<(), ResponseError> {
    ResponseError::try_from_code(code).map_or(Ok(()), Err)
}

/// A clone is the same instance on the same connection.
#[derive(Clone)]
pub struct Producer {
    pub broker: Arc<BrokerState>,
    pub client: ClientContext,
    pub id: StrBytes,
    pub is_v2: bool,
    pub topic: &'static str,
    pub current: ProducerEpoch,
    pub sequences: HashMap<i32, i32>,
    /// The member ID and generation of its consumer.
    pub member: (StrBytes, i32),
}

fn connection() -> ClientContext {
    static CONNECTIONS: AtomicU64 = AtomicU64::new(1);
    let id = CONNECTIONS.fetch_add(1, Ordering::Relaxed);
    ClientContext::new(id, "127.0.0.1:5".parse().unwrap(), CancellationToken::new())
}

impl Producer {
    pub fn new(broker: &Arc<BrokerState>, id: &str, is_v2: bool) -> Producer {
        Producer {
            broker: Arc::clone(broker),
            client: connection(),
            id: text(id),
            is_v2,
            topic: TOPIC,
            current: ProducerEpoch { id: -1, epoch: -1 },
            sequences: HashMap::new(),
            member: (text(""), -1),
        }
    }

    pub fn reconnect(&mut self, broker: &Arc<BrokerState>) {
        (self.broker, self.client) = (Arc::clone(broker), connection());
    }

    pub async fn call<R: KafkaRequest>(
        &self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, ResponseError> {
        let frame = BytesMut::from(&request_frame(version, request)[4..]);
        let request = Request { head: parse_request_head(&frame).unwrap(), frame };
        let answer = match Dispatch::new(Arc::clone(&self.broker), self.client.clone()).start(request) {
            Started::Ordered(answer) => answer,
            Started::Ordering(ordering) => ordering.await,
        };
        let Answer::Send(mut response) = answer.await else { return Err(CLOSED) };
        let mut frame = response.copy_to_bytes(response.remaining());
        frame.advance(if R::Response::header_version(version) >= 1 { 9 } else { 8 });
        Ok(R::Response::decode(&mut frame, version).unwrap())
    }

    pub fn init_request(&self) -> InitProducerIdRequest {
        InitProducerIdRequest::default()
            .with_transactional_id(Some(self.id.clone().into()))
            .with_transaction_timeout_ms(TIMEOUT_MS)
            .with_producer_id(self.current.id.into())
            .with_producer_epoch(self.current.epoch)
    }

    /// Initializes the producer, or bumps its epoch.
    pub async fn init(&mut self) -> Result<(), ResponseError> {
        let response = self.call(5, &self.init_request()).await?;
        result(response.error_code)?;
        self.current = ProducerEpoch { id: response.producer_id.0, epoch: response.producer_epoch };
        self.sequences.clear();
        Ok(())
    }

    /// AddPartitionsToTxn: one result per partition.
    pub async fn add(&self, version: i16, indexes: &[i32]) -> Vec<Result<(), ResponseError>> {
        let topic = add_partitions_to_txn_request::AddPartitionsToTxnTopic::default()
            .with_name(text(self.topic).into())
            .with_partitions(indexes.to_vec());
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.id.clone().into())
            .with_v3_and_below_producer_id(self.current.id.into())
            .with_v3_and_below_producer_epoch(self.current.epoch)
            .with_v3_and_below_topics(vec![topic]);
        let Ok(response) = self.call(version, &request).await else { return vec![Err(CLOSED)] };
        let results = &response.results_by_topic_v3_and_below[0].results_by_partition;
        results.iter().map(|one| result(one.partition_error_code)).collect()
    }

    /// A request with one record for each partition, whose key and value are `value`.
    pub fn produce_request(&self, indexes: &[i32], value: &str) -> ProduceRequest {
        let partitions = indexes.iter().map(|index| {
            let sequence = self.sequences.get(index).copied().unwrap_or(0);
            let mut batch =
                BatchBuilder::new(0).producer(self.current.id, self.current.epoch, sequence).transactional();
            let key = value.split('=').next().map(str::as_bytes);
            batch.append(self.broker.env.now_ms(), key, Some(value.as_bytes()), &[]);
            let records = Some(batch.build().unwrap().freeze());
            produce_request::PartitionProduceData::default().with_index(*index).with_records(records)
        });
        let topic = produce_request::TopicProduceData::default()
            .with_name(text(self.topic).into())
            .with_partition_data(partitions.collect());
        ProduceRequest::default()
            .with_transactional_id(Some(self.id.clone().into()))
            .with_acks(-1)
            .with_timeout_ms(10_000)
            .with_topic_data(vec![topic])
    }

    /// The offset in the first partition, or the first error.
    pub async fn produce(&self, version: i16, request: &ProduceRequest) -> Result<i64, ResponseError> {
        let responses = self.call(version, request).await?.responses.remove(0).partition_responses;
        for response in &responses {
            assert_eq!(response.error_code != 0, response.base_offset == -1, "{response:?}");
            result(response.error_code)?;
        }
        Ok(responses[0].base_offset)
    }

    /// Adds the partitions as the producer's protocol does, and writes a record to each. The key ends before
    /// a `=` in `value`.
    pub async fn send(&mut self, indexes: &[i32], value: &str) -> Result<i64, ResponseError> {
        if !self.is_v2 {
            self.add(3, indexes).await.remove(0)?;
        }
        let offset =
            self.produce(if self.is_v2 { 12 } else { 10 }, &self.produce_request(indexes, value)).await?;
        indexes.iter().for_each(|index| *self.sequences.entry(*index).or_default() += 1);
        Ok(offset)
    }

    /// Commits an offset of [`GROUP`] for partition 0 in the transaction.
    pub async fn send_offset(&self, offset: i64) -> Result<(), ResponseError> {
        if !self.is_v2 {
            let request = AddOffsetsToTxnRequest::default()
                .with_transactional_id(self.id.clone().into())
                .with_producer_id(self.current.id.into())
                .with_producer_epoch(self.current.epoch)
                .with_group_id(text(GROUP).into());
            result(self.call(3, &request).await?.error_code)?;
        }
        self.commit_offset(if self.is_v2 { 5 } else { 3 }, offset).await
    }

    pub async fn commit_offset(&self, version: i16, offset: i64) -> Result<(), ResponseError> {
        let partition = txn_offset_commit_request::TxnOffsetCommitRequestPartition::default()
            .with_committed_offset(offset);
        let topic = txn_offset_commit_request::TxnOffsetCommitRequestTopic::default()
            .with_name(text(self.topic).into())
            .with_partitions(vec![partition]);
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(self.id.clone().into())
            .with_producer_id(self.current.id.into())
            .with_producer_epoch(self.current.epoch)
            .with_group_id(text(GROUP).into())
            .with_member_id(self.member.0.clone())
            .with_generation_id(self.member.1)
            .with_topics(vec![topic]);
        result(self.call(version, &request).await?.topics[0].partitions[0].error_code)
    }

    /// The committed offset of [`GROUP`] for partition 0.
    pub async fn fetch_offset(&self, require_stable: bool) -> Result<i64, ResponseError> {
        let topic = offset_fetch_request::OffsetFetchRequestTopic::default()
            .with_name(text(TOPIC).into())
            .with_partition_indexes(vec![0]);
        let request = OffsetFetchRequest::default()
            .with_group_id(text(GROUP).into())
            .with_require_stable(require_stable)
            .with_topics(Some(vec![topic]));
        let response = self.call(7, &request).await?;
        result(response.error_code)?;
        let partition = &response.topics[0].partitions[0];
        result(partition.error_code).map(|()| partition.committed_offset)
    }

    pub async fn commit(&mut self) -> Result<(), ResponseError> {
        self.end(true).await
    }

    pub async fn abort(&mut self) -> Result<(), ResponseError> {
        self.end(false).await
    }

    async fn end(&mut self, committed: bool) -> Result<(), ResponseError> {
        let request = EndTxnRequest::default()
            .with_transactional_id(self.id.clone().into())
            .with_producer_id(self.current.id.into())
            .with_producer_epoch(self.current.epoch)
            .with_committed(committed);
        let response = self.call(if self.is_v2 { 5 } else { 3 }, &request).await?;
        result(response.error_code)?;
        if self.is_v2 {
            self.current = ProducerEpoch { id: response.producer_id.0, epoch: response.producer_epoch };
            self.sequences.clear();
        }
        Ok(())
    }

    pub async fn describe(&self) -> Result<describe_transactions_response::TransactionState, ResponseError> {
        let request =
            DescribeTransactionsRequest::default().with_transactional_ids(vec![self.id.clone().into()]);
        let state = self.call(0, &request).await?.transaction_states.remove(0);
        result(state.error_code).map(|()| state)
    }
}

/// Fetches one batch at a time, and skips aborted records as Kafka's consumer does.
pub async fn read_committed(broker: &Arc<BrokerState>, topic: &str, index: i32) -> Vec<String> {
    let client = Producer::new(broker, "", false);
    let topic_id = broker.metadata.image().topic(topic).unwrap().id;
    let mut next = broker.partitions.get(topic_id, index).unwrap().offsets().log_start;
    let mut values = Vec::new();
    loop {
        let partition = fetch_request::FetchPartition::default()
            .with_partition(index)
            .with_fetch_offset(next)
            .with_partition_max_bytes(1);
        let asked = fetch_request::FetchTopic::default()
            .with_topic(text(topic).into())
            .with_partitions(vec![partition]);
        let request =
            FetchRequest::default().with_isolation_level(1).with_max_bytes(1).with_topics(vec![asked]);
        let data = client.call(12, &request).await.unwrap().responses.remove(0).partitions.remove(0);
        result(data.error_code).unwrap();
        let Some(batch) = split(data.records.unwrap_or_default()).next() else { return values };
        let batch = batch.unwrap();
        next = batch.next_offset();
        let aborted: HashSet<i64> =
            data.aborted_transactions.iter().flatten().map(|one| one.producer_id.0).collect();
        if !batch.is_control() && !aborted.contains(&batch.producer_id()) {
            let records = batch.records(1 << 20).unwrap().map(|record| record.unwrap().value.unwrap());
            values.extend(records.map(|value| String::from_utf8_lossy(&value).into_owned()));
        }
    }
}
