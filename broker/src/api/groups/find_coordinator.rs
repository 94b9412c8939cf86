//! FindCoordinator: the owner of the group's or the transactional ID's partition of the internal topic.

use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{BrokerId, FindCoordinatorRequest, FindCoordinatorResponse};
use kafka_protocol::protocol::StrBytes;
use tokio::time::timeout;

use crate::acl::{Operation, Resource};
use crate::api::api_error::ApiError;
use crate::api::routing::{Node, Routing};
use crate::authorizer::Access;
use crate::client::{ClientContext, Library};
use crate::group::OFFSETS_TOPIC;
use crate::metadata::Image;
use crate::state::BrokerState;
use crate::transaction::STATE_TOPIC;

/// `key_type` of consumer groups.
const GROUP: i8 = 0;
/// `key_type` of transactional ids.
const TRANSACTION: i8 = 1;
/// librdkafka's transactional producer gives up after three responses without a group coordinator, and then
/// waits for ever. Kafka names the previous coordinator until it has a new one.
const TAKEOVER_WAIT: Duration = Duration::from_secs(4);

pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    version: i16,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let access = broker.authorizer.access(ctx, "FindCoordinator");

    // Batched from version 4 on (KIP-699).
    if version >= 4 {
        let mut coordinators = Vec::with_capacity(request.coordinator_keys.len());
        for key in &request.coordinator_keys {
            coordinators.push(find(broker, ctx, &access, request.key_type, key).await);
        }
        return FindCoordinatorResponse::default().with_coordinators(coordinators);
    }
    let found = find(broker, ctx, &access, request.key_type, &request.key).await;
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

async fn find(
    broker: &BrokerState,
    ctx: &ClientContext,
    access: &Access<'_>,
    key_type: i8,
    key: &StrBytes,
) -> Coordinator {
    if let Err(error) = check(access, key_type, key) {
        return none(key, &error.into());
    }
    if !matches!(key_type, GROUP | TRANSACTION) {
        let message = format!("unknown coordinator key type {key_type}");
        return none(key, &ApiError::new(ResponseError::InvalidRequest, message));
    }
    match coordinator(broker, ctx, key_type, key).await {
        Some(node) => Coordinator::default()
            .with_key(key.clone())
            .with_node_id(node.id)
            .with_host(node.host)
            .with_port(node.port),
        None => none(key, &ResponseError::CoordinatorNotAvailable.into()),
    }
}

async fn coordinator(broker: &BrokerState, ctx: &ClientContext, key_type: i8, key: &str) -> Option<Node> {
    let before = broker.metadata.image();
    let Some(cluster) = &broker.cluster else {
        return Routing::new(broker, ctx, &before).node(broker.config.node_id);
    };
    let (topic, index) = match key_type {
        GROUP => (OFFSETS_TOPIC, broker.groups.index_of(key).await.ok()?),
        _ => (STATE_TOPIC, broker.transactions.index_of(key).await.ok()?),
    };
    if before.topic(topic).is_none() {
        cluster.propagate().await;
    }
    let find = |image: &Image| {
        Routing::new(broker, ctx, image).listed_node(image.placement((image.topic(topic)?.id, index))?.owner)
    };
    if key_type == GROUP && ctx.library() == Library::Librdkafka {
        let _ = timeout(TAKEOVER_WAIT, broker.metadata.wait_for(|image| find(image).is_some())).await;
    }
    find(&broker.metadata.image())
}

fn none(key: &StrBytes, refused: &ApiError) -> Coordinator {
    Coordinator::default()
        .with_key(key.clone())
        .with_node_id(BrokerId(-1))
        .with_port(-1)
        .with_error_code(refused.code())
        .with_error_message(refused.text())
}
