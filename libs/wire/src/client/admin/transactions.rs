//! Producers and transactions: describe, list, fence.

use futures::future::BoxFuture;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::describe_producers_response::ProducerState;
use kafka_protocol::messages::describe_transactions_response::TransactionState;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, DescribeProducersRequest,
    DescribeTransactionsRequest, InitProducerIdRequest, ListTransactionsRequest, ProducerId, TransactionalId,
};
use kafka_protocol::protocol::{Request, StrBytes};

use super::fan_out::{by_topic, each, outcome, outcome_with_message, to_leader};
use super::{Each, ask_all_brokers, name, text};
use crate::client::observer::Outcomes;
use crate::client::{Client, ClientError, To, TopicPartition};

/// A producer in the producer state of a partition's leader (KIP-664).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActiveProducer {
    pub producer_id: i64,
    pub producer_epoch: i32,
    /// The last sequence number that it wrote.
    pub last_sequence: i32,
    /// The time of its last write, in UTC milliseconds.
    pub last_timestamp_ms: i64,
    /// The first offset of its open transaction, if one is open.
    pub transaction_start: Option<i64>,
    /// Whether it has written in a transaction.
    pub is_transactional: bool,
}

/// A transaction in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionListing {
    pub transactional_id: String,
    pub producer_id: i64,
    /// `Empty`, `Ongoing`, `PrepareCommit`, …
    pub state: String,
}

/// A producer id with its epoch, as assigned by the coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerIdentity {
    pub producer_id: i64,
    pub producer_epoch: i16,
}

/// AddPartitionsToTxn in the versions for clients, which are 3 and below.
pub fn add_partitions_request(
    transactional_id: &str,
    producer: ProducerIdentity,
    partitions: impl Iterator<Item = TopicPartition>,
) -> AddPartitionsToTxnRequest {
    let topics = by_topic(partitions.map(|id| (id, ())).collect()).into_iter().map(|(topic, partitions)| {
        let indexes = partitions.into_iter().map(|(index, ())| index).collect();
        AddPartitionsToTxnTopic::default().with_name(name(topic)).with_partitions(indexes)
    });
    AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(TransactionalId(text(transactional_id)))
        .with_v3_and_below_producer_id(ProducerId(producer.producer_id))
        .with_v3_and_below_producer_epoch(producer.producer_epoch)
        .with_v3_and_below_topics(topics.collect())
}

/// The error code for which [`add_partitions_request`] failed, or 0.
pub fn add_partitions_error(response: &AddPartitionsToTxnResponse) -> i16 {
    let results = response.results_by_topic_v3_and_below.iter().flat_map(|topic| &topic.results_by_partition);
    let errors = results.map(|result| result.partition_error_code).filter(|code| *code != 0);
    errors.min_by_key(|code| *code == ResponseError::OperationNotAttempted.code()).unwrap_or(0)
}

/// The producer state of each partition's leader; one request per broker.
///
/// # Errors
/// No leader answered; [`ClientError::Unsupported`] before Kafka 2.8.
pub fn describe_producers<'a>(
    client: &'a Client,
    partitions: &'a [TopicPartition],
) -> BoxFuture<'a, Result<Each<TopicPartition, Vec<ActiveProducer>>, ClientError>> {
    client.batched(|all| &all.producers, partitions.to_vec(), request_producers)
}

fn request_producers(
    client: &Client,
    partitions: Vec<TopicPartition>,
) -> Outcomes<'_, TopicPartition, Vec<ActiveProducer>> {
    Box::pin(async move {
        let items = partitions.into_iter().map(|id| (id, ())).collect();
        each(client, DescribeProducersRequest::KEY, items, to_leader, |connection, items| async move {
            let topics = by_topic(items).into_iter().map(|(topic, partitions)| {
                let indexes = partitions.into_iter().map(|(index, ())| index).collect();
                TopicRequest::default().with_name(name(topic)).with_partition_indexes(indexes)
            });
            let request = DescribeProducersRequest::default().with_topics(topics.collect());
            let answer = connection.send(request).await?;
            let mut outcomes = Vec::new();
            for topic in &answer.topics {
                for part in &topic.partitions {
                    let id = TopicPartition::new(topic.name.as_str(), part.partition_index);
                    let message = part.error_message.as_ref().map(StrBytes::as_str);
                    let producers = part.active_producers.iter().map(read_producer).collect();
                    let producers =
                        outcome_with_message("DescribeProducers", &id, part.error_code, message, producers);
                    outcomes.push((id, producers));
                }
            }
            Ok(outcomes)
        })
        .await
    })
}

fn read_producer(producer: &ProducerState) -> ActiveProducer {
    ActiveProducer {
        producer_id: producer.producer_id.0,
        producer_epoch: producer.producer_epoch,
        last_sequence: producer.last_sequence,
        last_timestamp_ms: producer.last_timestamp,
        is_transactional: producer.coordinator_epoch >= 0 || producer.current_txn_start_offset >= 0,
        transaction_start: Some(producer.current_txn_start_offset).filter(|&offset| offset >= 0),
    }
}

/// The transactions of all coordinators, filtered by `producer_ids` unless that is empty.
///
/// # Errors
/// A broker failed to answer. The list would be incomplete, and transactions would seem not to exist.
pub async fn list_transactions(
    client: &Client,
    producer_ids: &[i64],
) -> Result<Vec<TransactionListing>, ClientError> {
    let request = ListTransactionsRequest::default()
        .with_producer_id_filters(producer_ids.iter().map(|&id| ProducerId(id)).collect());
    list(client, &request).await
}

/// The transactions that their producers have neither committed nor aborted.
///
/// # Errors
/// As [`list_transactions`].
pub async fn list_open_transactions(client: &Client) -> Result<Vec<TransactionListing>, ClientError> {
    list(client, &ListTransactionsRequest::default().with_state_filters(vec![text("Ongoing")])).await
}

async fn list(
    client: &Client,
    request: &ListTransactionsRequest,
) -> Result<Vec<TransactionListing>, ClientError> {
    let mut transactions = Vec::new();
    for answer in ask_all_brokers(client, request).await? {
        outcome("ListTransactions", &"a broker", answer.error_code, ())?;
        transactions.extend(answer.transaction_states.iter().map(|state| TransactionListing {
            transactional_id: state.transactional_id.to_string(),
            producer_id: state.producer_id.0,
            state: state.transaction_state.to_string(),
        }));
    }
    Ok(transactions)
}

/// The start time of a transactional id's open transaction, in UTC milliseconds; `None`: there is none.
///
/// # Errors
/// The coordinator's error; [`ClientError::Unsupported`] before Kafka 3.0.
pub async fn transaction_began_ms(
    client: &Client,
    transactional_id: &str,
) -> Result<Option<i64>, ClientError> {
    let found = describe_transaction(client, transactional_id).await?;
    Ok(found.map(|found| found.transaction_start_time_ms).filter(|began_ms| *began_ms > 0))
}

/// Whether no producer has initialized this transactional ID since [`fence_producer`].
///
/// # Errors
/// As [`transaction_began_ms`].
pub async fn is_fenced(client: &Client, transactional_id: &str) -> Result<bool, ClientError> {
    let found = describe_transaction(client, transactional_id).await?;
    Ok(found.is_some_and(|found| found.transaction_timeout_ms == TRANSACTION_TIMEOUT_MS))
}

async fn describe_transaction(
    client: &Client,
    transactional_id: &str,
) -> Result<Option<TransactionState>, ClientError> {
    let request = DescribeTransactionsRequest::default()
        .with_transactional_ids(vec![TransactionalId(text(transactional_id))]);
    let answer = client.send(To::TransactionCoordinator(transactional_id.to_owned()), request).await?;
    let Some(found) = answer.transaction_states.into_iter().next() else { return Ok(None) };
    let subject = format_args!("transactional id {transactional_id}");
    outcome("DescribeTransactions", &subject, found.error_code, Some(found))
}

/// Fences the producer of a transactional id (InitProducerId) and aborts its open transaction.
///
/// # Errors
/// The coordinator's error.
pub async fn fence_producer(
    client: &Client,
    transactional_id: &str,
) -> Result<ProducerIdentity, ClientError> {
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(TransactionalId(text(transactional_id))))
        .with_transaction_timeout_ms(TRANSACTION_TIMEOUT_MS)
        .with_producer_id(ProducerId(-1))
        .with_producer_epoch(-1);
    let answer = client.send(To::TransactionCoordinator(transactional_id.to_owned()), request).await?;
    let subject = format_args!("transactional id {transactional_id}");
    let identity =
        ProducerIdentity { producer_id: answer.producer_id.0, producer_epoch: answer.producer_epoch };
    outcome("InitProducerId", &subject, answer.error_code, identity)
}

/// A new producer id, for an idempotent producer without transactions.
///
/// # Errors
/// The cluster does not answer, or refuses: no right to IdempotentWrite (before Kafka 2.8), or to write any
/// topic.
pub async fn new_producer(client: &Client) -> Result<ProducerIdentity, ClientError> {
    let request = InitProducerIdRequest::default()
        .with_transactional_id(None)
        .with_transaction_timeout_ms(TRANSACTION_TIMEOUT_MS)
        .with_producer_id(ProducerId(-1))
        .with_producer_epoch(-1);
    let answer = client.send(To::Any, request).await?;
    let identity =
        ProducerIdentity { producer_id: answer.producer_id.0, producer_epoch: answer.producer_epoch };
    outcome("InitProducerId", &"a producer", answer.error_code, identity)
}

/// Never takes effect, since no transaction is started. The coordinator reports it until the next
/// InitProducerId, so [`is_fenced`] recognizes this unusual value. It must be below the broker's
/// `transaction.max.timeout.ms`.
const TRANSACTION_TIMEOUT_MS: i32 = 997;
