//! AlterPartitionReassignments: pins partitions to brokers of a cluster. A single broker accepts only itself
//! as replica.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_request::ReassignablePartition;
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, BrokerId,
};

use super::api_error::{ApiError, check_partition_exists};
use super::topics::node_id;
use crate::metadata::entry::PartitionPinned;
use crate::metadata::{Entry, Image};
use crate::server::ClientContext;
use crate::shared::Shared;

/// Answers one AlterPartitionReassignments request. Each partition succeeds or fails alone.
pub async fn handle(
    broker: &Shared,
    _ctx: &ClientContext,
    _version: i16,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let image = broker.metadata.image();
    let mut pins = Vec::new();
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|asked| {
            let result = ReassignablePartitionResponse::default()
                .with_partition_index(asked.partition_index)
                .with_error_message(None);
            match reassign(broker, &image, &topic.name, asked) {
                Ok(pin) => {
                    pins.extend(pin.map(Entry::PartitionPinned));
                    result
                }
                Err(refused) => result.with_error_code(refused.code()).with_error_message(refused.text()),
            }
        });
        let partitions = partitions.collect();
        ReassignableTopicResponse::default().with_name(topic.name).with_partitions(partitions)
    });
    let topics = topics.collect();
    let failed = broker.metadata.propose_all(pins).await.err().map(ApiError::from);
    AlterPartitionReassignmentsResponse::default()
        .with_error_code(failed.as_ref().map_or(0, ApiError::code))
        .with_error_message(failed.and_then(|failed| failed.text()))
        .with_allow_replication_factor_change(request.allow_replication_factor_change)
        .with_responses(topics)
}

fn reassign(
    broker: &Shared,
    image: &Image,
    topic: &str,
    asked: &ReassignablePartition,
) -> Result<Option<PartitionPinned>, ApiError> {
    check_partition_exists(image, topic, asked.partition_index)?;
    if let Some(partition) = image.topic(topic).map(|topic| (topic.id, asked.partition_index))
        && let Some(placement) = image.placement(partition)
    {
        match &asked.replicas {
            Some(replicas) => {
                return Ok(Some(PartitionPinned { partition, replicas: members(image, replicas)? }));
            }
            None if placement.pinned.is_empty() => {}
            None => return Ok(Some(PartitionPinned { partition, replicas: Vec::new() })),
        }
    }
    let this = node_id(broker);
    match &asked.replicas {
        None => Err(ApiError::new(ResponseError::NoReassignmentInProgress, "no reassignment is in progress")),
        Some(replicas) if **replicas == [this] => Ok(None),
        Some(_) => Err(ApiError::new(
            ResponseError::InvalidReplicaAssignment,
            format!(
                "broker {} serves every partition, and the object store replicates the data; fix: assign the \
                 partition to [{}]",
                this.0, this.0
            ),
        )),
    }
}

fn members(image: &Image, replicas: &[BrokerId]) -> Result<Vec<i32>, ApiError> {
    let known: Vec<i32> = image.members().map(|(node_id, _)| node_id).collect();
    let replicas: Vec<i32> = replicas.iter().map(|replica| replica.0).collect();
    if replicas.is_empty()
        || known.iter().filter(|node_id| replicas.contains(node_id)).count() != replicas.len()
    {
        let message =
            format!("the replicas are not distinct brokers of this cluster; fix: choose from {known:?}");
        return Err(ApiError::new(ResponseError::InvalidReplicaAssignment, message));
    }
    Ok(replicas)
}
