//! JoinGroup: handled by the group coordinator in [`crate::group`].

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::{JoinGroupRequest, JoinGroupResponse};
use kafka_protocol::protocol::StrBytes;

use crate::client::ClientContext;
use crate::group::Forwarder;
use crate::group::classic::{JoinInput, JoinResult, JoinedMember, Protocol};
use crate::state::{BrokerState, check_member};

/// From this version on the protocol name is nullable.
const NULLABLE_PROTOCOL_SINCE: i16 = 7;
/// A client lists one protocol for each of its assignors. The coordinator compares those of all members pairwise.
const PROTOCOLS_MAX: usize = 32;

pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    version: i16,
    request: JoinGroupRequest,
) -> JoinGroupResponse {
    let mut checked = check_member(broker, ctx, "JoinGroup", &request.group_id);
    if checked.is_ok() && request.protocols.len() > PROTOCOLS_MAX {
        checked = Err(ResponseError::InconsistentGroupProtocol);
    }
    if let Err(error) = checked {
        let protocol = (version < NULLABLE_PROTOCOL_SINCE).then(StrBytes::default);
        return JoinGroupResponse::default()
            .with_error_code(error.code())
            .with_generation_id(-1)
            .with_protocol_name(protocol);
    }
    let group = request.group_id.to_string();
    let input = input(ctx, version, request);
    let answer = match Forwarder::of(broker, ctx, &group) {
        Some(forwarder) => Box::pin(forwarder.join(input)).await,
        None => broker.groups.join(ctx, &group, input).await,
    };
    response(version, answer)
}

fn input(ctx: &ClientContext, version: i16, request: JoinGroupRequest) -> JoinInput {
    // Copied out of the frame: a group outlives its requests.
    let protocols = request.protocols.iter().map(|protocol| Protocol {
        name: protocol.name.to_string(),
        metadata: Bytes::copy_from_slice(&protocol.metadata),
    });
    JoinInput {
        version,
        member_id: request.member_id.to_string(),
        instance_id: request.group_instance_id.as_ref().map(|id| id.to_string()),
        client_id: ctx.client_id.to_string(),
        client_host: ctx.client_host.to_string(),
        connection_id: ctx.connection_id,
        session_timeout_ms: request.session_timeout_ms,
        rebalance_timeout_ms: if version >= 1 {
            request.rebalance_timeout_ms
        } else {
            request.session_timeout_ms
        },
        protocol_type: request.protocol_type.to_string(),
        protocols: protocols.collect(),
        new_member_id: String::new(),
    }
}

fn response(version: i16, answer: JoinResult) -> JoinGroupResponse {
    let text = |text: Option<String>| text.map(StrBytes::from_string);
    let protocol = text(answer.protocol);
    let protocol =
        if version >= NULLABLE_PROTOCOL_SINCE { protocol } else { Some(protocol.unwrap_or_default()) };
    JoinGroupResponse::default()
        .with_error_code(answer.error.map_or(0, |error| error.code()))
        .with_generation_id(answer.generation)
        .with_protocol_type(text(answer.protocol_type))
        .with_protocol_name(protocol)
        .with_leader(StrBytes::from_string(answer.leader))
        .with_skip_assignment(answer.skip_assignment)
        .with_member_id(StrBytes::from_string(answer.member_id))
        .with_members(answer.members.into_iter().map(member).collect())
}

fn member(member: JoinedMember) -> JoinGroupResponseMember {
    JoinGroupResponseMember::default()
        .with_member_id(StrBytes::from_string(member.member_id))
        .with_group_instance_id(member.instance_id.map(StrBytes::from_string))
        .with_metadata(member.metadata)
}
