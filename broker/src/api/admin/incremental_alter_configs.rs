//! IncrementalAlterConfigs: sets and deletes configs, appends to lists and subtracts from them (KIP-339).

use std::collections::{BTreeMap, BTreeSet, HashMap};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};

use super::describe_configs::{check, check_broker_name, resource};
use crate::acl::Operation;
use crate::api::api_error::ApiError;
use crate::authorizer::Access;
use crate::client::ClientContext;
use crate::metadata::config::{self, ConfigDef, ConfigType, Configs};
use crate::metadata::entry::{ConfigResource, ConfigsAltered};
use crate::metadata::{Entry, Image};
use crate::state::BrokerState;

/// How the names of Towpath's own configs begin.
pub const TOWPATH_KEYS: &str = "towpath.";

/// Operations on the wire (Kafka's `AlterConfigOp.OpType`).
mod operation {
    pub const SET: i8 = 0;
    pub const DELETE: i8 = 1;
    pub const APPEND: i8 = 2;
    pub const SUBTRACT: i8 = 3;
}

/// Answers one IncrementalAlterConfigs request. Each resource succeeds or fails alone.
pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    _version: i16,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let mut times_named = HashMap::new();
    for asked in &request.resources {
        *times_named.entry((asked.resource_type, asked.resource_name.clone())).or_insert(0) += 1;
    }
    let access = broker.authorizer.access(ctx, "IncrementalAlterConfigs");
    let mut responses = Vec::with_capacity(request.resources.len());
    for asked in request.resources {
        let key = (asked.resource_type, asked.resource_name.clone());
        let altered = if times_named[&key] > 1 {
            Err(ApiError::new(ResponseError::InvalidRequest, "the request lists this resource twice"))
        } else if let Err(refused) = check(&access, Operation::AlterConfigs, key.0, &key.1) {
            Err(refused)
        } else {
            alter(broker, &access, &asked, request.validate_only).await
        };
        let response =
            AlterConfigsResourceResponse::default().with_resource_type(key.0).with_resource_name(key.1);
        responses.push(match altered {
            Ok(()) => response.with_error_message(None),
            Err(refused) => response.with_error_code(refused.code()).with_error_message(refused.text()),
        });
    }
    IncrementalAlterConfigsResponse::default().with_responses(responses)
}

/// Towpath's own configs say which link may write to a topic, so only the linking service sets them.
pub fn check_own_configs<'a>(
    access: &Access,
    mut changed: impl Iterator<Item = &'a str>,
) -> Result<(), ApiError> {
    if changed.any(|key| key.starts_with(TOWPATH_KEYS)) {
        access.check_link()?;
    }
    Ok(())
}

/// Alters configs, or only validates the change.
pub async fn apply(
    broker: &BrokerState,
    altered: ConfigsAltered,
    validate_only: bool,
) -> Result<(), ApiError> {
    if let ConfigResource::Group(name) = &altered.resource {
        let mut all = broker.metadata.image().group_configs.get(name).cloned().unwrap_or_default();
        all.retain(|key, _| !altered.removed.contains(key));
        all.extend(altered.set.clone());
        let checked = broker.config.groups.check_group_configs(&altered.set, &all);
        checked.map_err(|error| ApiError::new(ResponseError::InvalidConfig, error.to_string()))?;
    }
    if matches!(&altered.resource, ConfigResource::Broker(name) if !name.is_empty())
        && let Some(def) = config::CLUSTER_WIDE.iter().find(|def| altered.set.contains_key(def.name))
    {
        let message = format!("{} applies to all brokers; fix: set it with --entity-default", def.name);
        return Err(ApiError::new(ResponseError::InvalidConfig, message));
    }
    let entry = Entry::ConfigsAltered(altered.clone());
    if validate_only {
        entry.validate()?;
        return Ok(Image::clone(&broker.metadata.image()).apply(&entry)?);
    }
    let image = broker.metadata.propose(entry).await?;
    warn_of_unapplied(&image, &altered.resource, &altered.set);
    Ok(())
}

/// Warns about configs that are stored but have no effect here. Mirror topics copy their source's configs,
/// which had their effect there.
pub fn warn_of_unapplied(image: &Image, resource: &ConfigResource, set: &Configs) {
    if let ConfigResource::Topic(name) = resource
        && image.topic(name).is_some_and(|topic| topic.link().is_some())
    {
        return;
    }
    if let Some(codec) = set.get("compression.type").filter(|codec| *codec != "producer") {
        tracing::warn!(
            "compression.type={codec} of {resource} is not applied: batches are stored as their producers sent them; fix: \
             set compression.type in the producers"
        );
    }
}

/// The resource of a request, and its current configs.
pub fn find(
    broker: &BrokerState,
    resource_type: i8,
    name: &str,
) -> Result<(ConfigResource, BTreeMap<String, String>), ApiError> {
    let image = broker.metadata.image();
    match resource_type {
        resource::TOPIC => match image.topic(name) {
            Some(topic) => Ok((ConfigResource::Topic(name.to_owned()), topic.configs.clone())),
            None => {
                let message = format!("topic '{name}' does not exist");
                Err(ApiError::new(ResponseError::UnknownTopicOrPartition, message))
            }
        },
        resource::GROUP if name.is_empty() => {
            Err(ApiError::new(ResponseError::InvalidRequest, "the group name is empty"))
        }
        resource::GROUP => {
            let set = image.group_configs.get(name).cloned().unwrap_or_default();
            Ok((ConfigResource::Group(name.to_owned()), set))
        }
        resource::BROKER => {
            check_broker_name(broker, name)?;
            let set = image.broker_configs.get(name).cloned().unwrap_or_default();
            Ok((ConfigResource::Broker(name.to_owned()), set))
        }
        other => Err(ApiError::new(
            ResponseError::InvalidRequest,
            format!(
                "configs of resource type {other} can't be altered; fix: alter topics (2), brokers (4) or groups (32)"
            ),
        )),
    }
}

async fn alter(
    broker: &BrokerState,
    access: &Access<'_>,
    asked: &AlterConfigsResource,
    validate_only: bool,
) -> Result<(), ApiError> {
    check_own_configs(access, asked.configs.iter().map(|config| config.name.as_str()))?;
    let (resource, current) = find(broker, asked.resource_type, &asked.resource_name)?;
    let mut altered = ConfigsAltered { resource, set: BTreeMap::new(), removed: Vec::new() };
    let mut seen = BTreeSet::new();
    for config in &asked.configs {
        if !seen.insert(config.name.clone()) {
            let message = format!("config {} is listed twice", config.name);
            return Err(ApiError::new(ResponseError::InvalidRequest, message));
        }
        change(&mut altered, config, &current)?;
    }
    apply(broker, altered, validate_only).await
}

fn change(
    altered: &mut ConfigsAltered,
    config: &AlterableConfig,
    current: &BTreeMap<String, String>,
) -> Result<(), ApiError> {
    let name = config.name.to_string();
    let def = definition(&altered.resource, &name);
    if config.config_operation == operation::DELETE {
        if let Some(def) = def.filter(|def| def.read_only) {
            let error = config::InvalidConfig::ReadOnly { name: def.name.to_owned() };
            return Err(ApiError::new(ResponseError::InvalidConfig, error.to_string()));
        }
        altered.removed.push(name);
        return Ok(());
    }
    let Some(value) = &config.value else {
        let message = format!("null value not supported for config {name}");
        return Err(ApiError::new(ResponseError::InvalidConfig, message));
    };
    let is_list = def.is_some_and(|def| def.kind == ConfigType::List);
    let now = current.get(&name).map(String::as_str).or(def.and_then(|def| def.default)).unwrap_or_default();
    let value = match config.config_operation {
        operation::SET => value.to_string(),
        operation::APPEND if is_list => with_items(now, value),
        operation::SUBTRACT if is_list => without_items(now, value),
        operation::APPEND | operation::SUBTRACT => {
            let message = format!("config {name} is not a list; fix: set or delete it");
            return Err(ApiError::new(ResponseError::InvalidConfig, message));
        }
        other => {
            return Err(ApiError::new(
                ResponseError::InvalidRequest,
                format!("unknown operation {other} on {name}"),
            ));
        }
    };
    altered.set.insert(name, value);
    Ok(())
}

fn definition(resource: &ConfigResource, name: &str) -> Option<&'static ConfigDef> {
    match resource {
        ConfigResource::Topic(_) => config::topic_config(name),
        ConfigResource::Group(_) => config::group_config(name),
        ConfigResource::Broker(_) => config::broker_config(name),
    }
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

fn with_items(now: &str, added: &str) -> String {
    let mut all: Vec<&str> = items(now).collect();
    for item in items(added) {
        if !all.contains(&item) {
            all.push(item);
        }
    }
    all.join(",")
}

fn without_items(now: &str, removed: &str) -> String {
    let removed: Vec<&str> = items(removed).collect();
    items(now).filter(|item| !removed.contains(item)).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_grow_without_repeating_and_shrink_to_nothing() {
        assert_eq!(with_items("delete", "compact, delete"), "delete,compact");
        assert_eq!(with_items("", "compact"), "compact");
        assert_eq!(without_items("delete,compact", "delete"), "compact");
        assert_eq!(without_items("delete", "delete"), "");
    }
}
