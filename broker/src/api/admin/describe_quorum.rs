//! DescribeQuorum: the metadata log is in the object store, and this broker is its only voter.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_quorum_response::{
    Listener, Node, PartitionData, ReplicaState, TopicData,
};
use kafka_protocol::messages::{DescribeQuorumRequest, DescribeQuorumResponse};
use kafka_protocol::protocol::StrBytes;

use crate::api::topics::node_id;
use crate::client::ClientContext;
use crate::state::BrokerState;

/// Kafka describes the quorum of partition 0 of this topic.
const METADATA_LOG: &str = "__cluster_metadata";

pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    version: i16,
    request: DescribeQuorumRequest,
) -> DescribeQuorumResponse {
    let topics = request.topics.into_iter().map(|topic| {
        let is_metadata = *topic.topic_name == *METADATA_LOG;
        let partitions = topic.partitions.iter().map(|asked| match asked.partition_index {
            0 if is_metadata => quorum(broker),
            index => PartitionData::default()
                .with_partition_index(index)
                .with_error_code(ResponseError::UnknownTopicOrPartition.code())
                .with_error_message(None),
        });
        let partitions = partitions.collect();
        TopicData::default().with_topic_name(topic.topic_name).with_partitions(partitions)
    });
    let response = DescribeQuorumResponse::default().with_error_message(None).with_topics(topics.collect());
    if version < 2 {
        return response;
    }
    let (host, port) = &ctx.endpoint.advertised;
    let listener = Listener::default()
        .with_name(StrBytes::from_string(ctx.endpoint.name.clone()))
        .with_host(StrBytes::from_string(host.clone()))
        .with_port(*port);
    let node = Node::default().with_node_id(node_id(broker)).with_listeners(Vec::from([listener]));
    response.with_nodes(Vec::from([node]))
}

fn quorum(broker: &BrokerState) -> PartitionData {
    let image = broker.metadata.image();
    let end = i64::try_from(image.version).unwrap_or(i64::MAX);
    let now_ms = broker.env.now_ms();
    // As in Kafka, the leader reports the current time as its last fetch.
    let this = ReplicaState::default()
        .with_replica_id(node_id(broker))
        .with_log_end_offset(end)
        .with_last_fetch_timestamp(now_ms)
        .with_last_caught_up_timestamp(now_ms);
    PartitionData::default()
        .with_error_message(None)
        .with_leader_id(node_id(broker))
        .with_leader_epoch(i32::try_from(image.broker_epoch(broker.config.node_id)).unwrap_or(i32::MAX))
        .with_high_watermark(end)
        .with_current_voters(Vec::from([this]))
}
