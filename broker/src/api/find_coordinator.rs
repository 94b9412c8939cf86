//! FindCoordinator: this broker coordinates every group and every transactional ID.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{BrokerId, FindCoordinatorRequest, FindCoordinatorResponse};
use kafka_protocol::protocol::StrBytes;

use super::api_error::ApiError;
use super::topics::node_id;
use crate::api::Shared;
use crate::security::Access;
use crate::security::acl::{Operation, Resource};
use crate::server::ClientContext;

/// `key_type` of consumer groups.
const GROUP: i8 = 0;
/// `key_type` of transactional ids.
const TRANSACTION: i8 = 1;

/// Answers one FindCoordinator request.
pub async fn handle(
    broker: &Shared,
    ctx: &ClientContext,
    version: i16,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let access = broker.authorizer.access(ctx, "FindCoordinator");
    let find = |key: &StrBytes| match check(&access, request.key_type, key) {
        Ok(()) => find(broker, ctx, request.key_type, key),
        Err(error) => none(key, &error.into()),
    };
    // Batched from version 4 on (KIP-699).
    if version >= 4 {
        let coordinators = request.coordinator_keys.iter().map(find).collect();
        return FindCoordinatorResponse::default().with_coordinators(coordinators);
    }
    let found = find(&request.key);
    // As in Kafka: the message of a success is "NONE" up to version 3, and empty from version 4 on.
    let message = if found.error_code == 0 { Some("NONE".into()) } else { found.error_message };
    FindCoordinatorResponse::default()
        .with_error_code(found.error_code)
        .with_error_message(message)
        .with_node_id(found.node_id)
        .with_host(found.host)
        .with_port(found.port)
}

fn check(access: &Access, key_type: i8, key: &str) -> Result<(), ResponseError> {
    match key_type {
        GROUP => access.check(Operation::Describe, Resource::group(key)),
        TRANSACTION => access.check(Operation::Describe, Resource::transactional_id(key)),
        _ => Ok(()),
    }
}

fn find(broker: &Shared, ctx: &ClientContext, key_type: i8, key: &StrBytes) -> Coordinator {
    if !matches!(key_type, GROUP | TRANSACTION) {
        let message = format!("unknown coordinator key type {key_type}");
        return none(key, &ApiError::new(ResponseError::InvalidRequest, message));
    }
    let (host, port) = &ctx.endpoint.advertised;
    Coordinator::default()
        .with_key(key.clone())
        .with_node_id(node_id(broker))
        .with_host(StrBytes::from_string(host.clone()))
        .with_port(i32::from(*port))
}

fn none(key: &StrBytes, refused: &ApiError) -> Coordinator {
    Coordinator::default()
        .with_key(key.clone())
        .with_node_id(BrokerId(-1))
        .with_port(-1)
        .with_error_code(refused.code())
        .with_error_message(refused.text())
}
