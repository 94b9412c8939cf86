//! DescribeTopicPartitions: topics and their partitions, page by page (KIP-966).

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use kafka_protocol::messages::{DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse};

use crate::acl::{Operation, Resource};
use crate::api::replication_factor::{self, Listed};
use crate::api::routing::Routing;
use crate::api::topics::topic_name;
use crate::authorizer::Access;
use crate::client::ClientContext;
use crate::metadata::{Image, PartitionImage};
use crate::state::BrokerState;

/// Most partitions of one page, whatever the client requests (Kafka's `max.request.partition.size.limit`).
const PAGE_PARTITIONS_MAX: usize = 2_000;

pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    _version: i16,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let access = broker.authorizer.access(ctx, "DescribeTopicPartitions");
    let image = broker.metadata.image();
    let mut names: Vec<String> = if request.topics.is_empty() {
        let names = image.topics_by_name.keys();
        names.filter(|name| access.allows(Operation::Describe, Resource::topic(name))).cloned().collect()
    } else {
        request.topics.iter().map(|topic| topic.name.to_string()).collect()
    };
    request.topics.iter().for_each(|topic| broker.topic_uses.requested(&image, ctx, &topic.name));
    names.sort_unstable();
    names.dedup();
    let mut first = 0;
    if let Some(cursor) = &request.cursor {
        names.retain(|name| name.as_str() >= cursor.topic_name.as_str());
        let resumes = names.first().is_some_and(|name| **name == *cursor.topic_name.as_str());
        first = if resumes { usize::try_from(cursor.partition_index).unwrap_or(0) } else { 0 };
    }
    let asked = usize::try_from(request.response_partition_limit).unwrap_or(0);
    page(
        &Routing::new(broker, ctx, &image),
        &access,
        &image,
        &names,
        first,
        asked.clamp(1, PAGE_PARTITIONS_MAX),
    )
}

/// Describes `names` in order, from partition `first` of the first topic on, up to `remaining` partitions.
fn page(
    routing: &Routing,
    access: &Access,
    image: &Image,
    names: &[String],
    mut first: usize,
    mut remaining: usize,
) -> DescribeTopicPartitionsResponse {
    let mut response = DescribeTopicPartitionsResponse::default();
    for name in names {
        if remaining == 0 {
            response.next_cursor = Some(cursor(name, first));
            break;
        }
        let topic = DescribeTopicPartitionsResponseTopic::default().with_name(Some(topic_name(name)));
        if let Err(error) = access.check(Operation::Describe, Resource::topic(name)) {
            response.topics.push(topic.with_error_code(error.code()));
            continue;
        }
        let topic = topic.with_topic_authorized_operations(access.operations(Resource::topic(name)));
        let Some(found) = image.topic(name) else {
            let error = match crate::metadata::validate_topic_name(name) {
                Ok(()) => ResponseError::UnknownTopicOrPartition,
                Err(_) => ResponseError::InvalidTopicException,
            };
            response.topics.push(topic.with_error_code(error.code()));
            continue;
        };
        let factor = replication_factor::for_tools(found);
        let shown: Vec<_> = (first..found.partitions.len())
            .take(remaining)
            .map(|index| describe(routing, index, &found.partitions[index], factor))
            .collect();
        let next = first + shown.len();
        remaining -= shown.len();
        response
            .topics
            .push(topic.with_topic_id(found.id).with_is_internal(found.internal).with_partitions(shown));
        if next < found.partitions.len() {
            response.next_cursor = Some(cursor(name, next));
            break;
        }
        first = 0;
    }
    response
}

fn cursor(name: &str, partition: usize) -> Cursor {
    Cursor::default().with_topic_name(topic_name(name)).with_partition_index(partition as i32)
}

fn describe(
    routing: &Routing,
    index: usize,
    partition: &PartitionImage,
    factor: Listed,
) -> DescribeTopicPartitionsResponsePartition {
    let replicas = routing.listed_replicas(partition, factor);
    DescribeTopicPartitionsResponsePartition::default()
        .with_partition_index(index as i32)
        .with_leader_id(replicas.leader)
        .with_leader_epoch(partition.leader_epoch)
        .with_replica_nodes(replicas.all)
        .with_isr_nodes(replicas.in_sync)
        .with_offline_replicas(replicas.offline)
        .with_eligible_leader_replicas(Some(Vec::new()))
        .with_last_known_elr(Some(Vec::new()))
}
