//! ConsumerGroupHeartbeat (KIP-848): handled by the group coordinator in [`crate::group`].

use kafka_protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use kafka_protocol::protocol::StrBytes;

use crate::acl::{Operation, Resource};
use crate::client::ClientContext;
use crate::group::Forwarder;
use crate::group::consumer::{HeartbeatInput, HeartbeatResult, Rejection, Viewer};
use crate::group::records::{PartitionSet, by_topic};
use crate::state::BrokerState;

const API: &str = "ConsumerGroupHeartbeat";
/// The rebalance timeout of a member that has not changed it.
const UNCHANGED: i32 = -1;

pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    version: i16,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    match heartbeat(broker, ctx, version, request).await {
        Ok(answer) => ConsumerGroupHeartbeatResponse::default()
            .with_member_id(Some(StrBytes::from_string(answer.member_id)))
            .with_member_epoch(answer.epoch)
            .with_heartbeat_interval_ms(i32::try_from(answer.interval_ms).unwrap_or(i32::MAX))
            .with_assignment(answer.assignment.as_ref().map(assignment)),
        Err(Rejection { error, message }) => ConsumerGroupHeartbeatResponse::default()
            .with_error_code(error.code())
            .with_error_message(message.map(StrBytes::from_string)),
    }
}

async fn heartbeat(
    broker: &BrokerState,
    ctx: &ClientContext,
    version: i16,
    request: ConsumerGroupHeartbeatRequest,
) -> Result<HeartbeatResult, Rejection> {
    let access = broker.authorizer.access(ctx, API);
    access.check(Operation::Read, Resource::group(&request.group_id))?;
    for topic in request.subscribed_topic_names.iter().flatten() {
        access.check(Operation::Describe, Resource::topic(topic))?;
    }
    let text = |text: &Option<StrBytes>| text.as_ref().map(|text| text.to_string());
    let owned = request.topic_partitions.as_ref().map(|topics| {
        let partitions =
            topics.iter().flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index)));
        partitions.collect()
    });
    let names = request.subscribed_topic_names.as_ref();
    let input = HeartbeatInput {
        version,
        member_id: request.member_id.to_string(),
        epoch: request.member_epoch,
        instance_id: text(&request.instance_id),
        rack_id: text(&request.rack_id),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|ms| *ms != UNCHANGED),
        topic_names: names.map(|names| names.iter().map(|name| name.to_string()).collect()),
        regex: text(&request.subscribed_topic_regex),
        assignor: text(&request.server_assignor),
        owned,
        client_id: ctx.client_id.to_string(),
        client_host: ctx.client_host.to_string(),
        connection_id: ctx.connection_id,
        viewer: Some(Viewer { principal: ctx.principal.clone(), peer: ctx.peer }),
    };
    if let Some(forwarder) = Forwarder::of(broker, ctx, &request.group_id)
        && let Some(answer) = Box::pin(forwarder.consumer_heartbeat(&input)).await?
    {
        return Ok(answer);
    }
    // The ACLs are read when the coordinator resolves the expression, so that they are as new as its topics.
    let may_describe = |viewer: &Viewer, topic: &str| {
        let member = ClientContext { principal: viewer.principal.clone(), peer: viewer.peer, ..ctx.clone() };
        broker.authorizer.access(&member, API).allows(Operation::Describe, Resource::topic(topic))
    };
    broker.groups.consumer_heartbeat(&request.group_id, input, &may_describe).await
}

fn assignment(partitions: &PartitionSet) -> Assignment {
    let topics = by_topic(partitions).into_iter();
    let topics =
        topics.map(|(id, indexes)| TopicPartitions::default().with_topic_id(id).with_partitions(indexes));
    Assignment::default().with_topic_partitions(topics.collect())
}
