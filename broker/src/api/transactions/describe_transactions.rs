//! DescribeTransactions: the producer and the current transaction of transactional IDs (KIP-664).

use kafka_protocol::messages::describe_transactions_response::{TopicData, TransactionState};
use kafka_protocol::messages::{DescribeTransactionsRequest, DescribeTransactionsResponse, ProducerId};
use kafka_protocol::protocol::StrBytes;

use crate::acl::{Operation, Resource};
use crate::api::repeats::retain_first;
use crate::api::topics::topic_name;
use crate::authorizer::Access;
use crate::client::ClientContext;
use crate::state::BrokerState;
use crate::transaction::Transaction;

pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    _version: i16,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let access = broker.authorizer.access(ctx, "DescribeTransactions");
    let mut ids = request.transactional_ids;
    retain_first(&mut ids, Clone::clone);
    let mut states = Vec::with_capacity(ids.len());
    for id in ids {
        let found = match access.check(Operation::Describe, Resource::transactional_id(&id)) {
            Ok(()) => broker.transactions.describe(&id).await,
            Err(error) => Err(error),
        };
        let state = match found {
            Ok(transaction) => described(&access, transaction),
            Err(error) => TransactionState::default().with_error_code(error.code()),
        };
        states.push(state.with_transactional_id(id));
    }
    DescribeTransactionsResponse::default().with_transaction_states(states)
}

fn described(access: &Access, transaction: Transaction) -> TransactionState {
    let visible = transaction
        .partitions
        .into_iter()
        .filter(|(topic, _)| access.allows(Operation::Describe, Resource::topic(topic)));
    let topics = visible.map(|(topic, indexes)| {
        TopicData::default().with_topic(topic_name(&topic)).with_partitions(indexes.into_iter().collect())
    });
    TransactionState::default()
        .with_transaction_state(StrBytes::from_static_str(transaction.status.name()))
        .with_transaction_timeout_ms(transaction.timeout_ms)
        .with_transaction_start_time_ms(transaction.started_ms)
        .with_producer_id(ProducerId(transaction.producer.id))
        .with_producer_epoch(transaction.producer.epoch)
        .with_topics(topics.collect())
}
