//! CreatePartitions: adds partitions to topics.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};

use super::partition_limits;
use crate::acl::{Operation, Resource};
use crate::api::api_error::ApiError;
use crate::api::topics::check_assignment;
use crate::client::ClientContext;
use crate::metadata::entry::{PARTITIONS_MAX, PartitionsAdded};
use crate::metadata::{Entry, Rejection};
use crate::state::BrokerState;

/// From this version on clients understand THROTTLING_QUOTA_EXCEEDED (KIP-599).
const STRICT_QUOTA_VERSION: i16 = 3;

/// Answers one CreatePartitions request. Each topic succeeds or fails alone.
pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    version: i16,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let access = broker.authorizer.access(ctx, "CreatePartitions");
    let image = broker.metadata.image();
    let valid = request.topics.iter().filter(|topic| topic.count <= PARTITIONS_MAX);
    let added = valid.filter_map(|topic| {
        let existing = image
            .topic(&topic.name)
            .filter(|it| access.allows(Operation::Alter, Resource::topic(&it.name)))?;
        usize::try_from(topic.count).ok()?.checked_sub(existing.partitions.len())
    });
    let within_limit = partition_limits::check_request(added.sum());
    let mut results = Vec::with_capacity(request.topics.len());
    for asked in request.topics {
        let grown = match access.check(Operation::Alter, Resource::topic(&asked.name)) {
            Ok(()) if within_limit.is_err() => within_limit.clone(),
            Ok(()) => grow(broker, ctx, version, &asked, request.validate_only).await,
            Err(error) => Err(error.into()),
        };
        let result = CreatePartitionsTopicResult::default().with_name(asked.name);
        results.push(match grown {
            Ok(()) => result,
            Err(refused) => result.with_error_code(refused.code()).with_error_message(refused.text()),
        });
    }
    CreatePartitionsResponse::default().with_results(results)
}

async fn grow(
    broker: &BrokerState,
    ctx: &ClientContext,
    version: i16,
    asked: &CreatePartitionsTopic,
    validate_only: bool,
) -> Result<(), ApiError> {
    let image = broker.metadata.image();
    let Some(topic) = image.topic(&asked.name) else {
        let message = format!("topic '{}' does not exist", asked.name.as_str());
        return Err(ApiError::new(ResponseError::UnknownTopicOrPartition, message));
    };
    if topic.internal {
        let message = format!(
            "the coordinators find their state by the partition count of '{}', so it is fixed",
            topic.name
        );
        return Err(ApiError::new(ResponseError::InvalidTopicException, message));
    }
    let added = i64::from(asked.count) - topic.partitions.len() as i64;
    if let Some(assignments) = asked.assignments.as_ref().filter(|_| added > 0) {
        if assignments.len() as i64 != added {
            let message = format!("a manual assignment must list each of the {added} new partitions once");
            return Err(ApiError::new(ResponseError::InvalidReplicaAssignment, message));
        }
        assignments.iter().try_for_each(|assigned| check_assignment(broker, &assigned.broker_ids))?;
    }
    if asked.count > PARTITIONS_MAX {
        // Checked here, because the metadata entry knows the topic by its id only.
        let topic = topic.name.clone();
        return Err(Rejection::PartitionLimit { topic, asked: asked.count }.into());
    }
    if added > 0 {
        broker.quotas.mutate(ctx, added as usize, version >= STRICT_QUOTA_VERSION)?;
    }
    let entry = Entry::PartitionsAdded(PartitionsAdded { topic_id: topic.id, total: asked.count });
    if validate_only {
        return partition_limits::validate(broker, &entry).map(drop);
    }
    partition_limits::propose(broker, entry).await?;
    tracing::info!(topic = topic.name, partitions = asked.count, "partitions added");
    Ok(())
}
