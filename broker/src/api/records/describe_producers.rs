//! DescribeProducers: the active producers of a partition, with their open transactions (KIP-664).

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use kafka_protocol::messages::{DescribeProducersRequest, DescribeProducersResponse, ProducerId};

use crate::acl::{Operation, Resource};
use crate::api::repeats::retain_first_partitions;
use crate::api::topics::partition_by_name;
use crate::authorizer::Access;
use crate::client::ClientContext;
use crate::metadata::{Image, validate_topic_name};
use crate::partition::ProducerRow;
use crate::state::BrokerState;

pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    _version: i16,
    mut request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    retain_first_partitions(request.topics.iter_mut().map(|it| (&it.name, &mut it.partition_indexes)));
    let access = broker.authorizer.access(ctx, "DescribeProducers");
    let image = broker.metadata.image();
    let topics = request.topics.into_iter().map(|topic| describe(broker, &access, &image, topic));
    DescribeProducersResponse::default().with_topics(topics.collect())
}

fn describe(broker: &BrokerState, access: &Access, image: &Image, topic: TopicRequest) -> TopicResponse {
    let allowed = match validate_topic_name(&topic.name) {
        Ok(()) => access.check(Operation::Read, Resource::topic(&topic.name)),
        Err(_) => Err(ResponseError::InvalidTopicException),
    };
    let partitions = topic.partition_indexes.iter().map(|index| {
        let response = PartitionResponse::default().with_partition_index(*index);
        match allowed.and_then(|()| partition_by_name(broker, image, &topic.name, *index)) {
            Ok(partition) => {
                response.with_active_producers(partition.producers().into_iter().map(producer).collect())
            }
            Err(error) => response.with_error_code(error.code()),
        }
    });
    TopicResponse::default().with_partitions(partitions.collect()).with_name(topic.name)
}

fn producer(row: ProducerRow) -> ProducerState {
    ProducerState::default()
        .with_producer_id(ProducerId(row.producer_id))
        .with_producer_epoch(i32::from(row.producer_epoch))
        .with_last_sequence(row.last_sequence)
        .with_last_timestamp(row.last_timestamp_ms)
        .with_coordinator_epoch(row.coordinator_epoch)
        .with_current_txn_start_offset(row.transaction_start)
}
