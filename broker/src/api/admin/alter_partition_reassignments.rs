//! AlterPartitionReassignments: pins partitions to brokers of a cluster, or changes a topic's replication factor.
//! A single broker accepts only itself as a replica.

use std::collections::BTreeSet;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, BrokerId,
};

use crate::api::api_error::{ApiError, check_partition_exists};
use crate::api::replication_factor;
use crate::api::topics::node_id;
use crate::client::ClientContext;
use crate::metadata::entry::{ConfigResource, ConfigsAltered, PartitionPinned};
use crate::metadata::{Entry, Image};
use crate::state::BrokerState;

/// Answers one AlterPartitionReassignments request. Each partition succeeds or fails alone.
pub async fn handle(
    broker: &BrokerState,
    _ctx: &ClientContext,
    _version: i16,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let image = broker.metadata.image();
    let mut entries = Vec::new();
    let topics = request.topics.into_iter().map(|topic| {
        let factor = new_factor(broker, &image, &topic);
        let current_factor = image.topic(&topic.name).map(|topic| replication_factor::of(topic));
        if let Some(factor) = factor
            && request.allow_replication_factor_change
        {
            entries.push(Entry::ConfigsAltered(ConfigsAltered {
                resource: ConfigResource::Topic(topic.name.to_string()),
                set: replication_factor::as_config(factor),
                removed: Vec::new(),
            }));
        }
        let partitions = topic.partitions.iter().map(|asked| {
            let result = ReassignablePartitionResponse::default()
                .with_partition_index(asked.partition_index)
                .with_error_message(None);
            let outcome = match factor {
                None => reassign(broker, &image, &topic.name, asked),
                Some(_) if request.allow_replication_factor_change || factor == current_factor => Ok(None),
                Some(_) => Err(ApiError::new(
                    ResponseError::InvalidReplicationFactor,
                    "the request does not allow a change of the replication factor",
                )),
            };
            match outcome {
                Ok(pin) => {
                    entries.extend(pin.map(Entry::PartitionPinned));
                    result
                }
                Err(refused) => result.with_error_code(refused.code()).with_error_message(refused.text()),
            }
        });
        let partitions = partitions.collect();
        ReassignableTopicResponse::default().with_name(topic.name).with_partitions(partitions)
    });
    let topics = topics.collect();
    let failed = broker.metadata.propose_all(entries).await.err().map(ApiError::from);
    AlterPartitionReassignmentsResponse::default()
        .with_error_code(failed.as_ref().map_or(0, ApiError::code))
        .with_error_message(failed.and_then(|failed| failed.text()))
        .with_allow_replication_factor_change(request.allow_replication_factor_change)
        .with_responses(topics)
}

/// The new replication factor, if the request changes nothing else: it adds or removes replicas in all
/// partitions, and keeps their leaders. Pinning these partitions would take them from the balancer for good.
fn new_factor(broker: &BrokerState, image: &Image, requested: &ReassignableTopic) -> Option<usize> {
    let topic = image.topic(&requested.name)?;
    let factor = requested.partitions.first()?.replicas.as_ref()?.len();
    let mut indexes = BTreeSet::new();
    for partition in &requested.partitions {
        let replicas = partition.replicas.as_ref()?;
        let placement =
            topic.partitions.get(usize::try_from(partition.partition_index).ok()?)?.placement.as_ref();
        let owner = placement.map_or(node_id(broker), |placement| BrokerId(placement.owner));
        if replicas.len() != factor
            || replicas.first() != Some(&owner)
            || replicas.iter().any(|replica| !image.brokers.contains_key(&replica.0))
            || placement.is_some_and(|placement| !placement.pinned.is_empty())
        {
            return None;
        }
        indexes.insert(partition.partition_index);
    }
    // A repetition of the request pins nothing either.
    let concerns_factor = factor > 1 || replication_factor::of(topic) > 1;
    (indexes.len() == topic.partitions.len() && concerns_factor).then_some(factor)
}

fn reassign(
    broker: &BrokerState,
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
