//! ListPartitionReassignments: the pinned partitions that have not reached their broker yet.

use std::collections::HashSet;

use kafka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kafka_protocol::messages::{
    BrokerId, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};

use crate::api::routing::Routing;
use crate::api::topics::topic_name;
use crate::client::ClientContext;
use crate::state::BrokerState;

pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    _version: i16,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let image = broker.metadata.image();
    let routing = Routing::new(broker, ctx, &image);
    let requested: Option<HashSet<(&str, i32)>> = request.topics.as_ref().map(|topics| {
        topics
            .iter()
            .flat_map(|topic| topic.partition_indexes.iter().map(|index| (topic.name.as_str(), *index)))
            .collect()
    });
    let topics = image.topics_by_name.values().map(|topic| {
        let ongoing = (0..).zip(&topic.partitions).filter_map(|(index, partition)| {
            let placement = partition.placement.as_ref()?;
            let target = image.pinned_owner(placement).or(placement.pinned.first().copied())?;
            let is_requested =
                requested.as_ref().is_none_or(|requested| requested.contains(&(topic.name.as_str(), index)));
            let removing =
                Some(BrokerId(placement.owner)).filter(|owner| !placement.pinned.contains(&owner.0));
            (is_requested && target != placement.owner).then(|| {
                OngoingPartitionReassignment::default()
                    .with_partition_index(index)
                    .with_replicas(routing.replicas(partition).all)
                    .with_adding_replicas(vec![BrokerId(target)])
                    .with_removing_replicas(removing.into_iter().collect())
            })
        });
        OngoingTopicReassignment::default()
            .with_name(topic_name(&topic.name))
            .with_partitions(ongoing.collect())
    });
    let topics = topics.filter(|topic| !topic.partitions.is_empty()).collect();
    ListPartitionReassignmentsResponse::default().with_error_message(None).with_topics(topics)
}
