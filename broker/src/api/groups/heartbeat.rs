//! Heartbeat: handled by the group coordinator in [`crate::group`].

use kafka_protocol::messages::{HeartbeatRequest, HeartbeatResponse};

use crate::client::ClientContext;
use crate::group::Forwarder;
use crate::state::{BrokerState, check_member};

pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    _version: i16,
    request: HeartbeatRequest,
) -> HeartbeatResponse {
    if let Err(error) = check_member(broker, ctx, "Heartbeat", &request.group_id) {
        return HeartbeatResponse::default().with_error_code(error.code());
    }
    let instance_id = request.group_instance_id.as_deref();
    let (member_id, generation) = (&request.member_id, request.generation_id);
    let beat = match Forwarder::of(broker, ctx, &request.group_id) {
        Some(forwarder) => Box::pin(forwarder.heartbeat(member_id, instance_id, generation)).await,
        None => broker.groups.heartbeat(&request.group_id, member_id, instance_id, generation).await,
    };
    HeartbeatResponse::default().with_error_code(beat.err().map_or(0, |error| error.code()))
}
