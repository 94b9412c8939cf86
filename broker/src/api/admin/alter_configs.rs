//! AlterConfigs: replaces all configs of a resource. IncrementalAlterConfigs superseded it (KIP-339).

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_configs_request::AlterConfigsResource;
use kafka_protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{AlterConfigsRequest, AlterConfigsResponse};

use super::describe_configs::check;
use super::incremental_alter_configs::{TOWPATH_KEYS, apply, check_own_configs, find};
use crate::acl::Operation;
use crate::api::api_error::ApiError;
use crate::authorizer::Access;
use crate::client::ClientContext;
use crate::metadata::entry::ConfigsAltered;
use crate::state::BrokerState;

/// Answers one AlterConfigs request. Each resource succeeds or fails alone.
pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    _version: i16,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    let access = broker.authorizer.access(ctx, "AlterConfigs");
    let mut responses = Vec::with_capacity(request.resources.len());
    for asked in request.resources {
        let altered = match check(&access, Operation::AlterConfigs, asked.resource_type, &asked.resource_name)
        {
            Ok(()) => alter(broker, &access, &asked, request.validate_only).await,
            refused => refused,
        };
        let response = AlterConfigsResourceResponse::default()
            .with_resource_type(asked.resource_type)
            .with_resource_name(asked.resource_name);
        responses.push(match altered {
            Ok(()) => response.with_error_message(None),
            Err(refused) => response.with_error_code(refused.code()).with_error_message(refused.text()),
        });
    }
    AlterConfigsResponse::default().with_responses(responses)
}

async fn alter(
    broker: &BrokerState,
    access: &Access<'_>,
    asked: &AlterConfigsResource,
    validate_only: bool,
) -> Result<(), ApiError> {
    let (resource, current) = find(broker, asked.resource_type, &asked.resource_name)?;
    let mut set = BTreeMap::new();
    for config in &asked.configs {
        let Some(value) = &config.value else {
            let message = format!("null value not supported for config {}", config.name);
            return Err(ApiError::new(ResponseError::InvalidConfig, message));
        };
        set.insert(config.name.to_string(), value.to_string());
    }
    let changed = set.iter().filter(|(key, value)| current.get(*key) != Some(*value));
    check_own_configs(access, changed.map(|(key, _)| key.as_str()))?;
    // Old tools leave keys that they do not know out of a request; that must not turn a mirror topic into an
    // ordinary one.
    let removed =
        current.into_keys().filter(|key| !set.contains_key(key) && !key.starts_with(TOWPATH_KEYS)).collect();
    apply(broker, ConfigsAltered { resource, set, removed }, validate_only).await
}
