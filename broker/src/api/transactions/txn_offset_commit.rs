//! TxnOffsetCommit: commits a group's offsets as part of a producer's transaction.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};

use super::{OldConnection, for_response, requester};
use crate::acl::{Operation, Resource};
use crate::client::ClientContext;
use crate::group::{Commit, CommittedOffset, Notice};
use crate::state::BrokerState;
use crate::transaction::Enlisting;

/// Older clients do not retry COORDINATOR_LOAD_IN_PROGRESS (KAFKA-7296).
const LOAD_IN_PROGRESS_SINCE: i16 = 2;
const TRANSACTION_ABORTABLE_SINCE: i16 = 4;
/// From this version on, no AddOffsetsToTxn precedes the request (KIP-890).
const IMPLICIT_SINCE: i16 = 5;

pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    version: i16,
    request: TxnOffsetCommitRequest,
) -> Result<TxnOffsetCommitResponse, OldConnection> {
    let access = broker.authorizer.access(ctx, "TxnOffsetCommit");
    let from = requester(ctx, &request.transactional_id, request.producer_id, request.producer_epoch);
    let may_commit = access
        .check(Operation::Write, Resource::transactional_id(from.transactional_id))
        .and_then(|()| access.check(Operation::Read, Resource::group(&request.group_id)));
    let allowed: Vec<_> = request
        .topics
        .iter()
        .map(|topic| may_commit.and_then(|()| access.check(Operation::Read, Resource::topic(&topic.name))))
        .collect();
    let accepted = request.topics.iter().zip(&allowed).filter(|(_, allowed)| allowed.is_ok());
    let offsets = accepted.flat_map(|(topic, _)| {
        topic.partitions.iter().map(|partition| CommittedOffset {
            topic: topic.name.to_string(),
            partition: partition.partition_index,
            offset: partition.committed_offset,
            leader_epoch: partition.committed_leader_epoch,
            metadata: partition.committed_metadata.as_ref().map(|text| text.to_string()).unwrap_or_default(),
        })
    });
    let commit = Commit {
        version,
        member_id: request.member_id.to_string(),
        instance_id: request.group_instance_id.as_ref().map(|id| id.to_string()),
        generation: request.generation_id,
        retention_ms: -1,
        offsets: offsets.collect(),
    };
    let enlisting = if version >= IMPLICIT_SINCE { Enlisting::Implicit } else { Enlisting::Explicit };
    let count = commit.offsets.len();
    if count > 0 {
        Notice::Transactional { group: request.group_id.to_string() }.apply(broker);
    }
    let results = match count {
        0 => Ok(Vec::new()),
        _ => for_response(
            broker.transactions.commit_offsets(from, &request.group_id, commit, enlisting).await,
        )?,
    };
    if let Err(error) = results {
        broker.topic_uses.rejected(ctx, crate::group::OFFSETS_TOPIC, error);
    }
    let mut results = results.unwrap_or_else(|error| vec![Err(error); count]).into_iter();
    let topics = request.topics.iter().zip(allowed).map(|(topic, allowed)| {
        let partitions = topic.partitions.iter().map(|partition| {
            // One result per accepted offset, in their order.
            let result = allowed.and_then(|()| results.next().unwrap_or(Ok(())));
            TxnOffsetCommitResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(result.err().map_or(0, |error| for_version(error, version).code()))
        });
        TxnOffsetCommitResponseTopic::default()
            .with_name(topic.name.clone())
            .with_partitions(partitions.collect())
    });
    Ok(TxnOffsetCommitResponse::default().with_topics(topics.collect()))
}

fn for_version(error: ResponseError, version: i16) -> ResponseError {
    use ResponseError as E;
    match error {
        E::ProducerFenced => E::InvalidProducerEpoch,
        // After a failover. Every version of the clients aborts the transaction after this error.
        E::UnknownProducerId => E::IllegalGeneration,
        E::TransactionAbortable if version < TRANSACTION_ABORTABLE_SINCE => E::InvalidTxnState,
        E::CoordinatorLoadInProgress if version < LOAD_IN_PROGRESS_SINCE => E::CoordinatorNotAvailable,
        error => error,
    }
}
