//! SyncGroup: handled by the group coordinator in [`crate::group`].

use bytes::Bytes;
use kafka_protocol::messages::{SyncGroupRequest, SyncGroupResponse};
use kafka_protocol::protocol::StrBytes;

use crate::client::ClientContext;
use crate::group::Forwarder;
use crate::group::classic::SyncInput;
use crate::state::{BrokerState, check_member};

pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    _version: i16,
    request: SyncGroupRequest,
) -> SyncGroupResponse {
    if let Err(error) = check_member(broker, ctx, "SyncGroup", &request.group_id) {
        return SyncGroupResponse::default().with_error_code(error.code());
    }
    let owned = |text: &Option<StrBytes>| text.as_ref().map(|text| text.to_string());
    // Copied out of the frame: a group outlives its requests.
    let parts = request
        .assignments
        .iter()
        .map(|part| (part.member_id.to_string(), Bytes::copy_from_slice(&part.assignment)));
    let input = SyncInput {
        member_id: request.member_id.to_string(),
        instance_id: owned(&request.group_instance_id),
        generation: request.generation_id,
        protocol_type: owned(&request.protocol_type),
        protocol: owned(&request.protocol_name),
        assignments: parts.collect(),
    };
    let answer = match Forwarder::of(broker, ctx, &request.group_id) {
        Some(forwarder) => Box::pin(forwarder.sync(input)).await,
        None => broker.groups.sync(ctx, &request.group_id, input).await,
    };
    SyncGroupResponse::default()
        .with_error_code(answer.error.map_or(0, |error| error.code()))
        .with_protocol_type(answer.protocol_type.map(StrBytes::from_string))
        .with_protocol_name(answer.protocol.map(StrBytes::from_string))
        .with_assignment(answer.assignment)
}
