//! ConsumerGroupDescribe (KIP-848): handled by the group coordinator in [`crate::group`].

use std::collections::BTreeSet;

use futures::FutureExt;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::consumer_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};
use kafka_protocol::messages::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse};
use kafka_protocol::protocol::StrBytes;

use crate::acl::{Operation, Resource};
use crate::api::api_error::ApiError;
use crate::api::repeats::retain_first;
use crate::api::topics::{OPERATIONS_NOT_REQUESTED, topic_name};
use crate::authorizer::Access;
use crate::client::ClientContext;
use crate::group::Forwarder;
use crate::group::consumer::{self, ConsumerGroup};
use crate::group::records::{PartitionSet, by_topic};
use crate::metadata::Image;
use crate::state::BrokerState;

/// The member types of version 1 (KIP-1099).
const CLASSIC_MEMBER: i8 = 0;
const CONSUMER_MEMBER: i8 = 1;

pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    _version: i16,
    mut request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let access = broker.authorizer.access(ctx, "ConsumerGroupDescribe");
    retain_first(&mut request.group_ids, Clone::clone);
    let mut groups = Vec::new();
    for id in request.group_ids {
        let described = describe(broker, ctx, &access, &id).await.unwrap_or_else(|error| {
            DescribedGroup::default().with_error_code(error.code()).with_error_message(error.text())
        });
        let operations = if request.include_authorized_operations && described.error_code == 0 {
            access.operations(Resource::group(&id))
        } else {
            OPERATIONS_NOT_REQUESTED
        };
        groups.push(described.with_group_id(id).with_authorized_operations(operations));
    }
    ConsumerGroupDescribeResponse::default().with_groups(groups)
}

async fn describe(
    broker: &BrokerState,
    ctx: &ClientContext,
    access: &Access<'_>,
    id: &str,
) -> Result<DescribedGroup, ApiError> {
    access.check(Operation::Describe, Resource::group(id))?;
    if id.is_empty() {
        return Err(ResponseError::InvalidGroupId.into());
    }
    let image = broker.metadata.image();
    let found = match Forwarder::for_tool(broker, ctx, id) {
        Some(forwarder) => forwarder.describe_consumer().boxed().await?,
        None => broker.groups.read_consumer_group(id, |found| group(&image, found))?,
    };
    let Some(described) = found else {
        let message = format!("group {id} does not exist, or does not use the consumer protocol");
        return Err(ApiError::new(ResponseError::GroupIdNotFound, message));
    };
    let assignments =
        described.members.iter().flat_map(|member| [&member.assignment, &member.target_assignment]);
    let topics = assignments.flat_map(|assignment| &assignment.topic_partitions);
    let topics: BTreeSet<&str> = topics.map(|topic| topic.topic_name.as_str()).collect();
    if !topics.into_iter().all(|topic| access.allows(Operation::Describe, Resource::topic(topic))) {
        let message = "the group consumes a topic that the client may not describe";
        return Err(ApiError::new(ResponseError::TopicAuthorizationFailed, message));
    }
    Ok(described)
}

fn group(image: &Image, group: &ConsumerGroup) -> DescribedGroup {
    DescribedGroup::default()
        .with_group_state(StrBytes::from_static_str(group.state().name()))
        .with_group_epoch(group.epoch())
        .with_assignment_epoch(group.assignment_epoch())
        .with_assignor_name(StrBytes::from_static_str(group.assignor().name()))
        .with_members(group.members().iter().map(|(id, found)| member(image, id, found)).collect())
}

fn member(image: &Image, id: &str, member: &consumer::Member) -> Member {
    let text = |text: &str| StrBytes::from_string(text.to_owned());
    let metadata = &member.metadata;
    Member::default()
        .with_member_id(text(id))
        .with_instance_id(member.instance_id().map(text))
        .with_rack_id(metadata.rack_id.as_deref().map(text))
        .with_member_epoch(member.current.epoch)
        .with_client_id(text(&metadata.client_id))
        .with_client_host(text(&metadata.client_host))
        .with_subscribed_topic_names(metadata.topic_names.iter().map(|name| topic_name(name)).collect())
        .with_subscribed_topic_regex(Some(text(metadata.regex.as_deref().unwrap_or_default())))
        .with_assignment(assignment(image, &member.current.assigned))
        .with_target_assignment(assignment(image, &member.target))
        .with_member_type(if member.is_classic() { CLASSIC_MEMBER } else { CONSUMER_MEMBER })
}

/// The partitions of the topics that still exist.
fn assignment(image: &Image, partitions: &PartitionSet) -> Assignment {
    let topics = by_topic(partitions).into_iter().filter_map(|(id, indexes)| {
        let name = topic_name(&image.visible_topic(id)?.name);
        Some(TopicPartitions::default().with_topic_id(id).with_topic_name(name).with_partitions(indexes))
    });
    Assignment::default().with_topic_partitions(topics.collect())
}
