//! ListTransactions: the transactional IDs, filtered by state, producer ID, duration and pattern (KIP-664,
//! KIP-994, KIP-1152).

use std::collections::HashSet;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::list_transactions_response::TransactionState;
use kafka_protocol::messages::{ListTransactionsRequest, ListTransactionsResponse, ProducerId};
use kafka_protocol::protocol::StrBytes;
use regex::{Regex, RegexBuilder};

use crate::acl::{Operation, Resource};
use crate::client::ClientContext;
use crate::state::BrokerState;

/// The states that Kafka's transaction coordinator knows.
const STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "Dead",
    "PrepareEpochFence",
];
/// Limits of a client's pattern, and of its compiled form.
const PATTERN_BYTES_MAX: usize = 32 * 1024;
const COMPILED_BYTES_MAX: usize = 1024 * 1024;

pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    _version: i16,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    let listed = match list(broker, ctx, &request) {
        Ok(listed) => listed,
        Err(error) => return ListTransactionsResponse::default().with_error_code(error.code()),
    };
    let unknown = request.state_filters.into_iter().filter(|state| !STATES.contains(&state.as_str()));
    ListTransactionsResponse::default()
        .with_unknown_state_filters(unknown.collect())
        .with_transaction_states(listed)
}

fn list(
    broker: &BrokerState,
    ctx: &ClientContext,
    request: &ListTransactionsRequest,
) -> Result<Vec<TransactionState>, ResponseError> {
    let access = broker.authorizer.access(ctx, "ListTransactions");
    let pattern = request.transactional_id_pattern.as_deref().filter(|pattern| !pattern.is_empty());
    let pattern =
        pattern.map(|pattern| compile(pattern).ok_or(ResponseError::InvalidRegularExpression)).transpose()?;
    let states: HashSet<&str> = request.state_filters.iter().map(StrBytes::as_str).collect();
    let producers: HashSet<i64> = request.producer_id_filters.iter().map(|id| id.0).collect();
    let now_ms = broker.env.now_ms();
    let mut listed = broker.transactions.list(|id, transaction| {
        let is_selected = (states.is_empty() || states.contains(transaction.status.name()))
            && (producers.is_empty() || producers.contains(&transaction.producer.id))
            && (request.duration_filter < 0 || now_ms - transaction.started_ms > request.duration_filter)
            && access.allows(Operation::Describe, Resource::transactional_id(id))
            && pattern.as_ref().is_none_or(|pattern| pattern.is_match(id));
        is_selected.then(|| {
            TransactionState::default()
                .with_transactional_id(StrBytes::from_string(id.to_owned()).into())
                .with_producer_id(ProducerId(transaction.producer.id))
                .with_transaction_state(StrBytes::from_static_str(transaction.status.name()))
        })
    })?;
    listed.sort_unstable_by(|one, other| one.transactional_id.cmp(&other.transactional_id));
    Ok(listed)
}

/// A pattern that must match the whole ID.
fn compile(pattern: &str) -> Option<Regex> {
    let build = |pattern: &str| RegexBuilder::new(pattern).size_limit(COMPILED_BYTES_MAX).build().ok();
    // It must be valid by itself: `a)|(b` would escape the anchors.
    build(Some(pattern).filter(|pattern| pattern.len() <= PATTERN_BYTES_MAX)?)?;
    build(&format!("^(?:{pattern})$"))
}
