//! DescribeGroups: handled by the group coordinator in [`crate::group`].

use futures::FutureExt;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::{DescribeGroupsRequest, DescribeGroupsResponse, GroupId};
use kafka_protocol::protocol::StrBytes;

use crate::acl::{Operation, Resource};
use crate::api::repeats::retain_first;
use crate::api::topics::OPERATIONS_NOT_REQUESTED;
use crate::authorizer::Access;
use crate::client::ClientContext;
use crate::group::{self, Forwarder};
use crate::state::BrokerState;

/// The state of a group that does not exist, or that is not a classic group.
const DEAD: &str = "Dead";
/// From this version on such a group also has an error (KIP-1043).
const NOT_FOUND_SINCE: i16 = 6;

pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    version: i16,
    mut request: DescribeGroupsRequest,
) -> DescribeGroupsResponse {
    retain_first(&mut request.groups, Clone::clone);
    let access = broker.authorizer.access(ctx, "DescribeGroups");
    let mut groups = Vec::new();
    for id in request.groups {
        let described = describe(broker, ctx, &access, version, id).await;
        let operations = if request.include_authorized_operations && described.error_code == 0 {
            access.operations(Resource::group(&described.group_id))
        } else {
            OPERATIONS_NOT_REQUESTED
        };
        groups.push(described.with_authorized_operations(operations));
    }
    DescribeGroupsResponse::default().with_groups(groups)
}

async fn describe(
    broker: &BrokerState,
    ctx: &ClientContext,
    access: &Access<'_>,
    version: i16,
    id: GroupId,
) -> DescribedGroup {
    let allowed = access.check(Operation::Describe, Resource::group(&id));
    let found = match allowed.map(|()| Forwarder::for_tool(broker, ctx, &id)) {
        Ok(Some(forwarder)) => match forwarder.describe_classic().boxed().await {
            Ok(Some(described)) => return described,
            other => other.map(|_| None),
        },
        Ok(None) => broker.groups.describe(&id),
        Err(error) => Err(error),
    };
    let response = DescribedGroup::default().with_group_id(id);
    match found {
        Err(error) => response.with_error_code(error.code()),
        Ok(None) if version >= NOT_FOUND_SINCE => {
            let message =
                format!("group {} does not exist, or is not a classic group", response.group_id.as_str());
            response
                .with_group_state(StrBytes::from_static_str(DEAD))
                .with_error_code(ResponseError::GroupIdNotFound.code())
                .with_error_message(Some(StrBytes::from_string(message)))
        }
        Ok(None) => response.with_group_state(StrBytes::from_static_str(DEAD)),
        Ok(Some(group)) => response
            .with_group_state(StrBytes::from_static_str(group.state))
            .with_protocol_type(StrBytes::from_string(group.protocol_type))
            .with_protocol_data(StrBytes::from_string(group.protocol))
            .with_members(group.members.into_iter().map(member).collect()),
    }
}

fn member(member: group::DescribedMember) -> DescribedGroupMember {
    DescribedGroupMember::default()
        .with_member_id(StrBytes::from_string(member.member_id))
        .with_group_instance_id(member.instance_id.map(StrBytes::from_string))
        .with_client_id(StrBytes::from_string(member.client_id))
        .with_client_host(StrBytes::from_string(member.client_host))
        .with_member_metadata(member.metadata)
        .with_member_assignment(member.assignment)
}
