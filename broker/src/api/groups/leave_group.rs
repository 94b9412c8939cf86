//! LeaveGroup: handled by the group coordinator in [`crate::group`].

use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::leave_group_response::MemberResponse;
use kafka_protocol::messages::{LeaveGroupRequest, LeaveGroupResponse};

use crate::client::ClientContext;
use crate::group::Forwarder;
use crate::group::classic::LeaveInput;
use crate::state::{BrokerState, check_member};

/// From this version on a request lists members, each with its own result (KIP-345).
const BATCHED_SINCE: i16 = 3;

pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    version: i16,
    request: LeaveGroupRequest,
) -> LeaveGroupResponse {
    if let Err(error) = check_member(broker, ctx, "LeaveGroup", &request.group_id) {
        return LeaveGroupResponse::default().with_error_code(error.code());
    }
    let members = if version >= BATCHED_SINCE {
        request.members
    } else {
        vec![MemberIdentity::default().with_member_id(request.member_id).with_group_instance_id(None)]
    };
    let leaving: Vec<_> = members
        .iter()
        .map(|member| LeaveInput {
            member_id: member.member_id.to_string(),
            instance_id: member.group_instance_id.as_ref().map(|id| id.to_string()),
        })
        .collect();
    let code =
        |result: &Result<(), kafka_protocol::ResponseError>| result.err().map_or(0, |error| error.code());
    let left = match Forwarder::of(broker, ctx, &request.group_id) {
        Some(forwarder) => Box::pin(forwarder.leave(&leaving)).await,
        None => broker.groups.leave(&request.group_id, &leaving).await,
    };
    let results = match left {
        Ok(results) => results,
        Err(error) => return LeaveGroupResponse::default().with_error_code(error.code()),
    };
    if version < BATCHED_SINCE {
        return LeaveGroupResponse::default().with_error_code(results.first().map_or(0, code));
    }
    let members = members.into_iter().zip(&results).map(|(member, result)| {
        MemberResponse::default()
            .with_member_id(member.member_id)
            .with_group_instance_id(member.group_instance_id)
            .with_error_code(code(result))
    });
    LeaveGroupResponse::default().with_members(members.collect())
}
