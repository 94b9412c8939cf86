//! AddPartitionsToTxn: adds partitions to a producer's transaction, all of them or none.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};

use super::{OldConnection, error_code, for_response, requester};
use crate::acl::{Operation, Resource};
use crate::client::ClientContext;
use crate::forward::NotForwarded;
use crate::metadata::Image;
use crate::partition::Refusal;
use crate::state::BrokerState;

const API: &str = "AddPartitionsToTxn";
const PRODUCER_FENCED_SINCE: i16 = 2;

pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    version: i16,
    request: AddPartitionsToTxnRequest,
) -> Result<AddPartitionsToTxnResponse, OldConnection> {
    let access = broker.authorizer.access(ctx, API);
    let (id, topics) = (&request.v3_and_below_transactional_id, &request.v3_and_below_topics);
    let allowed = access.check(Operation::Write, Resource::transactional_id(id));
    let image = broker.metadata.image();
    let (mut partitions, mut checks) = (Vec::new(), Vec::new());
    for topic in topics {
        let writable = allowed
            .and_then(|()| access.check(Operation::Write, Resource::topic(&topic.name)))
            .and_then(|()| partition_count(broker, ctx, version, &image, &topic.name));
        for index in &topic.partitions {
            partitions.push((topic.name.as_str(), *index));
            checks.push(writable.and_then(|count| {
                if (0..count).contains(index) { Ok(()) } else { Err(ResponseError::UnknownTopicOrPartition) }
            }));
        }
    }
    let added = if allowed.is_ok() && checks.iter().all(Result::is_ok) {
        let from = requester(ctx, id, request.v3_and_below_producer_id, request.v3_and_below_producer_epoch);
        let has_mirror =
            topics.iter().any(|topic| image.topic(&topic.name).is_some_and(|topic| topic.link().is_some()));
        for_response(if has_mirror {
            broker.transactions.add_forwarded(from, &partitions).await
        } else {
            broker.transactions.add_partitions(from, &partitions).await
        })?
    } else {
        Err(ResponseError::OperationNotAttempted)
    };
    let mut checks = checks.into_iter();
    let results = topics.iter().map(|topic| {
        let results = topic.partitions.iter().zip(&mut checks).map(|(index, check)| {
            if let Err(error) = check.and(added) {
                broker.topic_uses.rejected(ctx, &topic.name, error);
            }
            let code =
                check.and(added).err().map_or(0, |error| error_code(error, version >= PRODUCER_FENCED_SINCE));
            AddPartitionsToTxnPartitionResult::default()
                .with_partition_index(*index)
                .with_partition_error_code(code)
        });
        AddPartitionsToTxnTopicResult::default()
            .with_name(topic.name.clone())
            .with_results_by_partition(results.collect())
    });
    Ok(AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(results.collect()))
}

/// The number of partitions of a topic that accepts transactions.
fn partition_count(
    broker: &BrokerState,
    ctx: &ClientContext,
    version: i16,
    image: &Image,
    name: &str,
) -> Result<i32, ResponseError> {
    let topic = image.topic(name).ok_or(ResponseError::UnknownTopicOrPartition)?;
    if topic.internal {
        return Err(ResponseError::TopicAuthorizationFailed);
    }
    if let Some(mirror) = topic.link()
        && broker.forwarding.source(&mirror.source_cluster_id).err() == Some(NotForwarded::Unknown)
    {
        // The response has no field for the reason.
        let reason = format!("{name}: {}", Refusal::LinkedTransaction { link: mirror.link.clone() });
        broker.refusals.log_request(ctx, API, version, &reason);
        return Err(ResponseError::PolicyViolation);
    }
    if let Err(reason) = broker.forwarding.check_writer(image, topic, &ctx.principal) {
        broker.refusals.log_request(ctx, API, version, &reason);
        return Err(if reason.is_retriable() {
            ResponseError::CoordinatorLoadInProgress
        } else {
            ResponseError::TopicAuthorizationFailed
        });
    }
    Ok(topic.partitions.len() as i32)
}
