//! Lookups of topics and partitions that many APIs share.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{BrokerId, TopicName};
use kafka_protocol::protocol::StrBytes;

use super::api_error::ApiError;
use crate::metadata::{Image, TopicImage};
use crate::partition::Partition;
use crate::state::BrokerState;

/// `authorized_operations` when the client did not request them.
pub const OPERATIONS_NOT_REQUESTED: i32 = i32::MIN;

/// A topic's name on the wire.
pub fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}

/// This broker's id on the wire.
pub fn node_id(broker: &BrokerState) -> BrokerId {
    BrokerId(broker.config.node_id)
}

/// Checks a manual replica assignment. Scripts written for a larger cluster name other brokers. They are
/// accepted: the object store keeps the copies, and the brokers choose the leaders.
pub fn check_assignment(broker: &BrokerState, assigned: &[BrokerId]) -> Result<(), ApiError> {
    let brokers: Vec<i32> = broker.metadata.image().brokers.keys().copied().collect();
    let is_set = !assigned.is_empty() && BTreeSet::from_iter(assigned).len() == assigned.len();
    let message = match broker.config.strict_replication_factor {
        true if !is_set || assigned.iter().any(|id| !brokers.contains(&id.0)) => {
            format!("strict_replication_factor is set: a partition can be assigned to {brokers:?} only")
        }
        false if !is_set || assigned.iter().any(|id| id.0 < 0) => {
            "a partition must be assigned to at least one broker, without duplicates".to_owned()
        }
        _ => return Ok(()),
    };
    Err(ApiError::new(ResponseError::InvalidReplicaAssignment, message))
}

/// The partition `index` of the topic `name`.
pub fn partition_by_name(
    broker: &BrokerState,
    image: &Image,
    name: &str,
    index: i32,
) -> Result<Arc<Partition>, ResponseError> {
    let topic = image.topic(name).ok_or(ResponseError::UnknownTopicOrPartition)?;
    partition_of(broker, topic, index)
}

/// The partition `index` of `topic`.
pub fn partition_of(
    broker: &BrokerState,
    topic: &TopicImage,
    index: i32,
) -> Result<Arc<Partition>, ResponseError> {
    let known = usize::try_from(index).is_ok_and(|index| index < topic.partitions.len());
    if !known {
        return Err(ResponseError::UnknownTopicOrPartition);
    }
    let partition = broker.partitions.get(topic.id, index);
    if broker.cluster.is_some() {
        return partition
            .filter(|partition| !partition.is_frozen())
            .ok_or(ResponseError::NotLeaderOrFollower);
    }
    // Created but not open yet; the client retries.
    partition.ok_or(ResponseError::LeaderNotAvailable)
}

/// Compares the client's leader epoch with the partition's (KIP-320); -1 skips the check.
pub fn check_leader_epoch(partition: &Partition, client_epoch: i32) -> Result<(), ResponseError> {
    match client_epoch {
        -1 => Ok(()),
        epoch if epoch < partition.leader_epoch() => Err(ResponseError::FencedLeaderEpoch),
        epoch if epoch > partition.leader_epoch() => Err(ResponseError::UnknownLeaderEpoch),
        _ => Ok(()),
    }
}
