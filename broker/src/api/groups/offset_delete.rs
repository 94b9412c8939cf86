//! OffsetDelete: handled by the group coordinator in [`crate::group`].

use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use kafka_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse};

use crate::acl::{Operation, Resource};
use crate::client::ClientContext;
use crate::state::BrokerState;

pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    _version: i16,
    request: OffsetDeleteRequest,
) -> OffsetDeleteResponse {
    let access = broker.authorizer.access(ctx, "OffsetDelete");
    if let Err(error) = access.check(Operation::Delete, Resource::group(&request.group_id)) {
        return OffsetDeleteResponse::default().with_error_code(error.code());
    }
    let allowed: Vec<Result<(), ResponseError>> = request
        .topics
        .iter()
        .map(|topic| access.check(Operation::Read, Resource::topic(&topic.name)))
        .collect();
    let partitions: Vec<_> = request
        .topics
        .iter()
        .zip(&allowed)
        .filter(|(_, allowed)| allowed.is_ok())
        .flat_map(|(topic, _)| topic.partitions.iter().map(|at| (topic.name.to_string(), at.partition_index)))
        .collect();
    let results = match broker.groups.delete_offsets(&request.group_id, &partitions).await {
        Ok(results) => results,
        Err(error) => return OffsetDeleteResponse::default().with_error_code(error.code()),
    };
    let mut results = results.into_iter();
    let topics = request.topics.iter().zip(allowed).map(|(topic, allowed)| {
        let partitions = topic.partitions.iter().map(|at| {
            // One result per partition of an allowed topic, in their order.
            let result = allowed.and_then(|()| results.next().unwrap_or(Ok(())));
            OffsetDeleteResponsePartition::default()
                .with_partition_index(at.partition_index)
                .with_error_code(result.err().map_or(0, |error| error.code()))
        });
        OffsetDeleteResponseTopic::default()
            .with_name(topic.name.clone())
            .with_partitions(partitions.collect())
    });
    OffsetDeleteResponse::default().with_topics(topics.collect())
}
