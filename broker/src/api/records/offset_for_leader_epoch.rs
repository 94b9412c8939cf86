//! OffsetForLeaderEpoch: the end offset of a leader epoch, by which clients detect truncation (KIP-320).

use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderPartition;
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};

use crate::acl::{Operation, Resource};
use crate::api::topics::{check_leader_epoch, partition_by_name};
use crate::client::ClientContext;
use crate::metadata::Image;
use crate::state::BrokerState;

pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    _version: i16,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let access = broker.authorizer.access(ctx, "OffsetForLeaderEpoch");
    // As in Kafka, whose followers send this request too.
    let is_follower = access.allows(Operation::ClusterAction, Resource::CLUSTER);
    let image = broker.metadata.image();
    let topics = request.topics.into_iter().map(|topic| {
        let allowed = if is_follower {
            Ok(())
        } else {
            access.check(Operation::Describe, Resource::topic(&topic.topic))
        };
        let partitions = topic.partitions.iter().map(|asked| {
            let found = allowed.and_then(|()| end(broker, &image, &topic.topic, asked));
            response(asked.partition, found)
        });
        let partitions = partitions.collect();
        OffsetForLeaderTopicResult::default().with_partitions(partitions).with_topic(topic.topic)
    });
    OffsetForLeaderEpochResponse::default().with_topics(topics.collect())
}

/// The epoch and its end offset.
fn end(
    broker: &BrokerState,
    image: &Image,
    topic: &str,
    asked: &OffsetForLeaderPartition,
) -> Result<(i32, i64), ResponseError> {
    let partition = partition_by_name(broker, image, topic, asked.partition)?;
    check_leader_epoch(&partition, asked.current_leader_epoch)?;
    if partition.is_epoch_open_at_source(asked.leader_epoch) {
        // The request does not name the client's offset. Any end below that offset would make the client
        // rewind, so the fetch that follows decides whether the offset exists.
        return Ok((asked.leader_epoch, i64::MAX));
    }
    Ok(partition.epoch_end(asked.leader_epoch))
}

fn response(partition: i32, found: Result<(i32, i64), ResponseError>) -> EpochEndOffset {
    let response =
        EpochEndOffset::default().with_partition(partition).with_leader_epoch(-1).with_end_offset(-1);
    match found {
        Ok((epoch, end)) => response.with_leader_epoch(epoch).with_end_offset(end),
        Err(error) => response.with_error_code(error.code()),
    }
}
