//! DeleteTopics: by name, from version 6 on by id too (KIP-516).

use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse};

use crate::acl::{Operation, Resource};
use crate::api::api_error::ApiError;
use crate::api::topics::topic_name;
use crate::authorizer::Access;
use crate::client::ClientContext;
use crate::metadata::TopicImage;
use crate::state::BrokerState;
use crate::trash;

/// From this version on clients understand THROTTLING_QUOTA_EXCEEDED (KIP-599).
const STRICT_QUOTA_VERSION: i16 = 5;
/// From this version on clients understand TOPIC_DELETION_DISABLED (KIP-322).
const DISABLED_VERSION: i16 = 3;

/// Answers one DeleteTopics request. Each topic succeeds or fails alone.
pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    version: i16,
    request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    let asked: Vec<DeleteTopicState> = match version {
        6.. => request.topics,
        _ => request
            .topic_names
            .into_iter()
            .map(|name| DeleteTopicState::default().with_name(Some(name)))
            .collect(),
    };
    let access = broker.authorizer.access(ctx, "DeleteTopics");
    let mut responses = Vec::with_capacity(asked.len());
    for topic in asked {
        let result =
            DeletableTopicResult::default().with_name(topic.name.clone()).with_topic_id(topic.topic_id);
        responses.push(match delete(broker, ctx, version, &access, &topic).await {
            Ok(deleted) => result.with_name(Some(topic_name(&deleted.name))).with_topic_id(deleted.id),
            Err(refused) => result.with_error_code(refused.code()).with_error_message(refused.text()),
        });
    }
    DeleteTopicsResponse::default().with_responses(responses)
}

async fn delete(
    broker: &BrokerState,
    ctx: &ClientContext,
    version: i16,
    access: &Access<'_>,
    asked: &DeleteTopicState,
) -> Result<Arc<TopicImage>, ApiError> {
    let image = broker.metadata.image();
    if !trash::is_deletion_enabled(&image) {
        let error = if version >= DISABLED_VERSION {
            ResponseError::TopicDeletionDisabled
        } else {
            ResponseError::InvalidRequest
        };
        return Err(ApiError::new(error, "topic deletion is disabled; fix: set delete.topic.enable=true"));
    }
    // As in Kafka, either right will do.
    let deletes_all = access.allows(Operation::Delete, Resource::CLUSTER);
    let check = |operation, name: &str| {
        if deletes_all { Ok(()) } else { access.check(operation, Resource::topic(name)) }
    };
    let topic = match &asked.name {
        Some(name) if !asked.topic_id.is_nil() => {
            let message = format!(
                "the request has both the name and the id of topic '{}'; fix: send only one of them",
                name.as_str()
            );
            return Err(ApiError::new(ResponseError::InvalidRequest, message));
        }
        Some(name) => {
            check(Operation::Describe, name)?;
            image.topic(name).ok_or_else(|| {
                ApiError::new(
                    ResponseError::UnknownTopicOrPartition,
                    format!("topic '{}' does not exist", name.as_str()),
                )
            })?
        }
        None => image.visible_topic(asked.topic_id).ok_or_else(|| {
            ApiError::new(ResponseError::UnknownTopicId, format!("no topic has the id {}", asked.topic_id))
        })?,
    };
    check(Operation::Delete, &topic.name)?;
    if topic.internal {
        let message = format!("topic '{}' is internal and can't be deleted", topic.name);
        return Err(ApiError::new(ResponseError::InvalidTopicException, message));
    }
    broker.quotas.mutate(ctx, topic.partitions.len(), version >= STRICT_QUOTA_VERSION)?;
    broker
        .metadata
        .propose(trash::deletion(&image, topic, broker.env.now_ms(), Some(&ctx.principal)))
        .await?;
    tracing::info!(topic = topic.name, id = %topic.id, "topic deleted");
    Ok(Arc::clone(topic))
}
