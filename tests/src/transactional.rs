//! A transactional producer that sends each request itself, in the protocol before or after KIP-890 part 2.
//!
//! Unlike a client library, it needs no JVM for the newer protocol, and it reports whether a request was
//! rejected or has an unknown outcome. All partitions of one call must have the same leader.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, ApiKey, EndTxnRequest, GroupId, InitProducerIdRequest,
    ProduceRequest, ProducerId, TopicName, TransactionalId, TxnOffsetCommitRequest,
};
use kafka_protocol::protocol::{Request, StrBytes};
use towpath_wire::batch::BatchBuilder;
use towpath_wire::client::{Client, Connection, To, TopicPartition, code_name};

/// A request is retried for this long: a broker may be restarting.
const RETRIES_MAX: Duration = Duration::from_secs(120);
/// The Java producer's pause after `CONCURRENT_TRANSACTIONS`.
const BACKOFF: Duration = Duration::from_millis(20);

/// The transaction protocol, numbered as Kafka's feature `transaction.version`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The producer adds partitions and groups to the transaction, and keeps its epoch.
    V1,
    /// KIP-890 part 2: the broker adds them, and every transaction has a new epoch.
    V2,
}

/// Why a call did not succeed.
#[derive(Clone, Debug)]
pub enum Failure {
    /// The broker returned an error that is not retriable.
    Rejected {
        /// The request's API.
        api: ApiKey,
        /// The broker's error.
        error: ResponseError,
        /// Whether an earlier attempt may have taken effect.
        was_retried: bool,
    },
    /// The call has no usable response, so its outcome is unknown.
    Unknown(String),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Rejected { api, error, .. } => write!(f, "{api:?}: {}", code_name(*error)),
            Failure::Unknown(reason) => f.write_str(reason),
        }
    }
}

impl std::error::Error for Failure {}

/// The keys and values of one batch.
pub type Records = Vec<(Bytes, Bytes)>;

/// One instance of a transactional id. After a [`Failure`], call [`Producer::init`] or
/// [`Producer::bump_epoch`].
pub struct Producer {
    client: Client,
    transactional_id: String,
    protocol: Protocol,
    timeout: Duration,
    producer_id: ProducerId,
    epoch: i16,
    sequences: BTreeMap<TopicPartition, i32>,
    /// The partitions of the open transaction, in [`Protocol::V1`].
    added: BTreeSet<TopicPartition>,
    connections: Vec<(To, Arc<Connection>)>,
}

impl Producer {
    /// A producer that has no producer id yet. `timeout` is its `transaction.timeout.ms`.
    pub fn new(client: &Client, transactional_id: &str, protocol: Protocol, timeout: Duration) -> Producer {
        Producer {
            client: client.clone(),
            transactional_id: transactional_id.to_owned(),
            protocol,
            timeout,
            producer_id: ProducerId(-1),
            epoch: -1,
            sequences: BTreeMap::new(),
            added: BTreeSet::new(),
            connections: Vec::new(),
        }
    }

    /// Fences all other instances, and aborts their open transaction.
    ///
    /// # Errors
    /// The coordinator's.
    pub async fn init(&mut self) -> Result<(), Failure> {
        (self.producer_id, self.epoch) = (ProducerId(-1), -1);
        self.bump_epoch().await
    }

    /// Aborts the open transaction and continues with a new epoch (KIP-360).
    ///
    /// # Errors
    /// The coordinator's, for example if another instance has fenced this one.
    pub async fn bump_epoch(&mut self) -> Result<(), Failure> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(self.id()))
            .with_transaction_timeout_ms(self.timeout.as_millis() as i32)
            .with_producer_id(self.producer_id)
            .with_producer_epoch(self.epoch);
        let version = self.version(4, 5);
        let response = self.call(self.coordinator(), &request, version, |r| vec![r.error_code]).await?;
        self.begin_epoch(response.producer_id, response.producer_epoch);
        Ok(())
    }

    /// Writes one batch to each partition in one request, and returns their base offsets.
    ///
    /// # Errors
    /// The first error of a partition. The other batches may have been written.
    pub async fn send(
        &mut self,
        batches: &BTreeMap<TopicPartition, Records>,
    ) -> Result<BTreeMap<TopicPartition, i64>, Failure> {
        let Some(first) = batches.keys().next() else { return Ok(BTreeMap::new()) };
        if self.protocol == Protocol::V1 {
            self.add_partitions(batches.keys()).await?;
        }
        let mut data = Vec::new();
        for (id, records) in batches {
            let sequence = self.sequences.entry(id.clone()).or_default();
            let mut batch =
                BatchBuilder::new(0).producer(self.producer_id.0, self.epoch, *sequence).transactional();
            *sequence += records.len() as i32;
            for (key, value) in records {
                batch.append(self.client.env().now_ms(), Some(key), Some(value), &[]);
            }
            let batch = batch.build().map_err(|error| Failure::Unknown(error.to_string()))?.freeze();
            data.push((
                id,
                PartitionProduceData::default().with_index(id.partition).with_records(Some(batch)),
            ));
        }
        let topics = by_topic(data)
            .map(|(name, data)| TopicProduceData::default().with_name(name).with_partition_data(data));
        let request = ProduceRequest::default()
            .with_transactional_id(Some(self.id()))
            .with_acks(-1)
            .with_timeout_ms(30_000)
            .with_topic_data(topics.collect());
        let (leader, version) = (To::Leader(first.topic.clone(), first.partition), self.version(11, 12));
        let response = self.call(leader, &request, version, |response| {
            let partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
            partitions.map(|partition| partition.error_code).collect()
        });
        let mut offsets = BTreeMap::new();
        for topic in response.await?.responses {
            for partition in topic.partition_responses {
                offsets
                    .insert(TopicPartition::new(topic.name.as_str(), partition.index), partition.base_offset);
            }
        }
        if offsets.keys().eq(batches.keys()) {
            Ok(offsets)
        } else {
            Err(Failure::Unknown("Produce: the response names other partitions".to_owned()))
        }
    }

    /// Adds offsets of a group without members to the transaction.
    ///
    /// # Errors
    /// The coordinators'.
    pub async fn send_offsets(
        &mut self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<(), Failure> {
        let group_id = GroupId(StrBytes::from_string(group.to_owned()));
        if self.protocol == Protocol::V1 {
            let request = AddOffsetsToTxnRequest::default()
                .with_transactional_id(self.id())
                .with_producer_id(self.producer_id)
                .with_producer_epoch(self.epoch)
                .with_group_id(group_id.clone());
            self.call(self.coordinator(), &request, 3, |response| vec![response.error_code]).await?;
        }
        let partitions = offsets.iter().map(|(id, offset)| {
            let partition = TxnOffsetCommitRequestPartition::default().with_partition_index(id.partition);
            (id, partition.with_committed_offset(*offset))
        });
        let topics = by_topic(partitions).map(|(name, partitions)| {
            TxnOffsetCommitRequestTopic::default().with_name(name).with_partitions(partitions)
        });
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(self.id())
            .with_group_id(group_id)
            .with_producer_id(self.producer_id)
            .with_producer_epoch(self.epoch)
            .with_topics(topics.collect());
        let version = self.version(3, 5);
        let response = self.call(To::Coordinator(group.to_owned()), &request, version, |response| {
            response.topics.iter().flat_map(|topic| &topic.partitions).map(|each| each.error_code).collect()
        });
        response.await.map(drop)
    }

    /// Commits the open transaction.
    ///
    /// # Errors
    /// The coordinator's.
    pub async fn commit(&mut self) -> Result<(), Failure> {
        self.end(true).await
    }

    /// Aborts the open transaction.
    ///
    /// # Errors
    /// The coordinator's.
    pub async fn abort(&mut self) -> Result<(), Failure> {
        self.end(false).await
    }

    async fn end(&mut self, committed: bool) -> Result<(), Failure> {
        let request = EndTxnRequest::default()
            .with_transactional_id(self.id())
            .with_producer_id(self.producer_id)
            .with_producer_epoch(self.epoch)
            .with_committed(committed);
        let version = self.version(3, 5);
        let response = self.call(self.coordinator(), &request, version, |r| vec![r.error_code]).await?;
        match self.protocol {
            Protocol::V1 => self.added.clear(),
            Protocol::V2 => self.begin_epoch(response.producer_id, response.producer_epoch),
        }
        Ok(())
    }

    async fn add_partitions(&mut self, ids: impl Iterator<Item = &TopicPartition>) -> Result<(), Failure> {
        let new = ids.filter(|id| self.added.insert((*id).clone())).map(|id| (id, id.partition));
        let topics: Vec<_> = by_topic(new)
            .map(|(name, indexes)| {
                AddPartitionsToTxnTopic::default().with_name(name).with_partitions(indexes)
            })
            .collect();
        if topics.is_empty() {
            return Ok(());
        }
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.id())
            .with_v3_and_below_producer_id(self.producer_id)
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(topics);
        let response = self.call(self.coordinator(), &request, 3, |response| {
            let topics = response.results_by_topic_v3_and_below.iter();
            topics
                .flat_map(|topic| &topic.results_by_partition)
                .map(|each| each.partition_error_code)
                .collect()
        });
        response.await.map(drop)
    }

    fn begin_epoch(&mut self, producer_id: ProducerId, epoch: i16) {
        (self.producer_id, self.epoch) = (producer_id, epoch);
        self.sequences.clear();
        self.added.clear();
    }

    /// Sends the request until it succeeds or is rejected. `error_codes` lists all codes in a response.
    async fn call<R: Request + 'static>(
        &mut self,
        to: To,
        request: &R,
        version: i16,
        error_codes: impl Fn(&R::Response) -> Vec<i16>,
    ) -> Result<R::Response, Failure> {
        let api = ApiKey::try_from(R::KEY).map_err(|()| Failure::Unknown(format!("API {}", R::KEY)))?;
        let env = self.client.env().clone();
        let (deadline, mut was_retried) = (env.elapsed() + RETRIES_MAX, false);
        loop {
            let reason = match self.attempt(&to, request, version).await {
                Err(error) => {
                    self.client.forget_route(&to);
                    error.to_string()
                }
                Ok(response) => {
                    let errors = error_codes(&response).into_iter().filter_map(ResponseError::try_from_code);
                    match errors.min_by_key(|error| is_retriable(*error)) {
                        None => return Ok(response),
                        Some(error @ ResponseError::ConcurrentTransactions) => code_name(error),
                        Some(error) if is_retriable(error) => {
                            // The leader or coordinator may have changed.
                            self.client.forget_route(&to);
                            self.connections.retain(|(known, _)| *known != to);
                            code_name(error)
                        }
                        Some(error) => return Err(Failure::Rejected { api, error, was_retried }),
                    }
                }
            };
            if env.elapsed() > deadline {
                return Err(Failure::Unknown(format!(
                    "{api:?}: still failing after {RETRIES_MAX:?}: {reason}"
                )));
            }
            was_retried = true;
            env.sleep(BACKOFF).await;
        }
    }

    async fn attempt<R: Request + 'static>(
        &mut self,
        to: &To,
        request: &R,
        version: i16,
    ) -> Result<R::Response, towpath_wire::client::ClientError> {
        self.connections.retain(|(_, connection)| connection.is_usable());
        let connection = match self.connections.iter().find(|(known, _)| known == to) {
            Some((_, connection)) => connection.clone(),
            None => {
                let connection = self.client.connection(to.clone()).await?;
                self.connections.push((to.clone(), connection.clone()));
                connection
            }
        };
        connection.begin(request, version).await?.wait().await
    }

    fn id(&self) -> TransactionalId {
        TransactionalId(StrBytes::from_string(self.transactional_id.clone()))
    }

    fn coordinator(&self) -> To {
        To::TransactionCoordinator(self.transactional_id.clone())
    }

    fn version(&self, of_v1: i16, of_v2: i16) -> i16 {
        match self.protocol {
            Protocol::V1 => of_v1,
            Protocol::V2 => of_v2,
        }
    }
}

fn is_retriable(error: ResponseError) -> bool {
    error.is_retriable() || error == ResponseError::ConcurrentTransactions
}

fn by_topic<'a, T>(
    items: impl IntoIterator<Item = (&'a TopicPartition, T)>,
) -> impl Iterator<Item = (TopicName, Vec<T>)> {
    let mut topics: BTreeMap<TopicName, Vec<T>> = BTreeMap::new();
    for (id, item) in items {
        topics.entry(TopicName(StrBytes::from_string(id.topic.clone()))).or_default().push(item);
    }
    topics.into_iter()
}
