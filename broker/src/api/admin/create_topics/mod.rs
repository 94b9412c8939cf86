//! CreateTopics, and automatic creation by Metadata requests.

pub(crate) mod adopt;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use kafka_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use kafka_protocol::protocol::StrBytes;

use super::describe_configs::{Described, describe_topic};
use super::incremental_alter_configs::{check_own_configs, warn_of_unapplied};
use super::partition_limits;
use crate::acl::{Operation, Resource};
use crate::api::api_error::ApiError;
use crate::api::replication_factor;
use crate::api::topics::check_assignment;
use crate::authorizer::Access;
use crate::client::ClientContext;
use crate::metadata::config::MIRROR_LINK;
use crate::metadata::entry::{ConfigResource, PARTITIONS_MAX, TopicCreated};
use crate::metadata::{Entry, Image, Rejection, TopicImage};
use crate::state::BrokerState;

/// Partition count or replication factor that stands for the broker's default.
const DEFAULT: i32 = -1;

/// From this version on clients understand THROTTLING_QUOTA_EXCEEDED (KIP-599).
const STRICT_QUOTA_VERSION: i16 = 6;

/// Kafka's internal topics: internal also when a client creates them.
const INTERNAL_TOPICS: [&str; 2] = ["__consumer_offsets", "__transaction_state"];

/// Answers one CreateTopics request. Each topic succeeds or fails alone.
pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    version: i16,
    request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    let access = broker.authorizer.access(ctx, "CreateTopics");
    // As in Kafka, either right will do.
    let creates_all = access.allows(Operation::Create, Resource::CLUSTER);
    let check = |name: &str| {
        if creates_all { Ok(()) } else { access.check(Operation::Create, Resource::topic(name)) }
    };
    let mut times_named = HashMap::new();
    for topic in &request.topics {
        *times_named.entry(topic.name.clone()).or_insert(0) += 1;
    }
    let requested = request.topics.iter().map(|topic| requested_partitions(broker, topic));
    let within_limit = partition_limits::check_request(requested.sum());
    let mut results = Vec::with_capacity(request.topics.len());
    for asked in &request.topics {
        broker.topic_uses.requested(&broker.metadata.image(), ctx, &asked.name);
        let created = if times_named[&asked.name] > 1 {
            Err(ApiError::new(ResponseError::InvalidRequest, "the request lists this topic twice"))
        } else if let Err(error) = check(&asked.name) {
            Err(error.into())
        } else if let Err(error) = &within_limit {
            Err(error.clone())
        } else {
            create(broker, ctx, version, &access, asked, request.validate_only).await
        };
        results.push(match created {
            Ok(topic) => described(broker, &access, &topic, version),
            Err(refused) => failed(asked, &hide_others(broker, &access, &asked.name, refused)),
        });
    }
    CreateTopicsResponse::default().with_topics(results)
}

/// A topic with an invalid count gets an error of its own, and counts as one partition.
fn requested_partitions(broker: &BrokerState, topic: &CreatableTopic) -> usize {
    let count = match topic.num_partitions {
        DEFAULT if topic.assignments.is_empty() => broker.config.partitions_default as usize,
        DEFAULT => topic.assignments.len(),
        count => count as usize,
    };
    if (1..=PARTITIONS_MAX as usize).contains(&count) { count } else { 1 }
}

/// Leaves the name of another topic out of an error if the client may not describe that one.
fn hide_others(broker: &BrokerState, access: &Access, name: &str, refused: ApiError) -> ApiError {
    let image = broker.metadata.image();
    let is_hidden = |other: &str| !access.allows(Operation::Describe, Resource::topic(other));
    let hides = refused.error == ResponseError::InvalidTopicException
        && image.colliding_topic(name).is_some_and(is_hidden);
    if hides {
        ApiError::new(
            refused.error,
            "the name collides with an existing topic that differs only in '.' and '_'",
        )
    } else {
        refused
    }
}

/// Creates `name` with the broker's defaults, for a client that requested its metadata.
pub async fn auto_create(
    broker: &BrokerState,
    ctx: &ClientContext,
    name: &str,
) -> Result<Arc<TopicImage>, ApiError> {
    broker.quotas.mutate(ctx, broker.config.partitions_default as usize, false)?;
    let entry = entry(broker, name, broker.config.partitions_default, BTreeMap::new());
    let created = propose(broker, entry).await;
    if let Some(cluster) = &broker.cluster {
        cluster.propagate().await;
    }
    match created {
        // Another request created it first.
        Err(refused) if refused.error == ResponseError::TopicAlreadyExists => {
            let image = broker.metadata.image();
            image.topic(name).cloned().ok_or(refused)
        }
        created => created,
    }
}

async fn create(
    broker: &BrokerState,
    ctx: &ClientContext,
    version: i16,
    access: &Access<'_>,
    asked: &CreatableTopic,
    validate_only: bool,
) -> Result<Arc<TopicImage>, ApiError> {
    let partitions = partition_count(broker, asked)?;
    let mut configs = BTreeMap::new();
    for config in &asked.configs {
        let Some(value) = &config.value else {
            let message = format!("null value not supported for topic config {}", config.name);
            return Err(ApiError::new(ResponseError::InvalidConfig, message));
        };
        configs.insert(config.name.to_string(), value.to_string());
    }
    check_own_configs(access, configs.keys().map(String::as_str))?;
    let factor = match asked.assignments.first() {
        Some(assigned) => assigned.broker_ids.len(),
        None => usize::try_from(asked.replication_factor).unwrap_or(1),
    };
    if factor > 1 {
        configs.extend(replication_factor::as_config(factor));
    }
    let entry = entry(broker, &asked.name, partitions, configs);
    let current = broker.metadata.image();
    match (entry.configs.get(MIRROR_LINK), current.topic(&entry.name)) {
        (Some(link), Some(existing)) if adopt::is_ordinary(existing) => {
            if validate_only {
                Entry::TopicCreated(entry.clone()).validate().map_err(ApiError::from)?;
                return Ok(Arc::clone(existing));
            }
            let image = Box::pin(adopt::replace(broker, existing.id, &entry, link)).await?;
            return created(&image, &entry);
        }
        (None, None) if broker.topic_uses.is_reserved(&current, &entry.name) => {
            let message = format!(
                "topic '{}' exists on the source of a migration, and is not mirrored yet; fix: link a plan that mirrors it, or \
                 add it to `ignored_topics` in a linked plan",
                entry.name
            );
            return Err(ApiError::new(ResponseError::PolicyViolation, message));
        }
        _ => {}
    }
    if !validate_only && !broker.quotas.are_set() {
        return propose(broker, entry).await;
    }
    let image = partition_limits::validate(broker, &Entry::TopicCreated(entry.clone()))?;
    // As in Kafka, what is only validated counts too, and what is refused for another reason does not.
    broker.quotas.mutate(ctx, partitions as usize, version >= STRICT_QUOTA_VERSION)?;
    if validate_only { created(&image, &entry) } else { propose(broker, entry).await }
}

fn entry(
    broker: &BrokerState,
    name: &str,
    partitions: i32,
    mut configs: BTreeMap<String, String>,
) -> TopicCreated {
    let internal = INTERNAL_TOPICS.contains(&name);
    if internal {
        // Retention would delete the state of the coordinators.
        configs.entry("cleanup.policy".to_owned()).or_insert_with(|| "compact".to_owned());
    }
    TopicCreated { name: name.to_owned(), id: broker.env.uuid(), partitions, configs, internal }
}

async fn propose(broker: &BrokerState, entry: TopicCreated) -> Result<Arc<TopicImage>, ApiError> {
    let image = partition_limits::propose(broker, Entry::TopicCreated(entry.clone())).await?;
    tracing::info!(topic = entry.name, partitions = entry.partitions, id = %entry.id, "topic created");
    warn_of_unapplied(&image, &ConfigResource::Topic(entry.name.clone()), &entry.configs);
    created(&image, &entry)
}

fn created(image: &Image, entry: &TopicCreated) -> Result<Arc<TopicImage>, ApiError> {
    // Missing if it was deleted again before this image.
    image.topic_by_id(entry.id).cloned().ok_or_else(|| Rejection::UnknownTopic(entry.id).into())
}

fn partition_count(broker: &BrokerState, asked: &CreatableTopic) -> Result<i32, ApiError> {
    if !asked.assignments.is_empty() {
        return assigned_count(broker, asked);
    }
    // A mirror topic gets its source's factor, however few brokers this cluster has.
    if !asked.configs.iter().any(|config| config.name.as_str() == MIRROR_LINK) {
        check_replication_factor(broker, asked.replication_factor)?;
    }
    match asked.num_partitions {
        DEFAULT => Ok(broker.config.partitions_default),
        count if count >= 1 => Ok(count),
        count => Err(ApiError::new(
            ResponseError::InvalidPartitions,
            format!("{count} partitions: the number must be larger than 0, or -1 for the default"),
        )),
    }
}

/// Connect, Streams and most scripts request 3 replicas. Any number is accepted: the object store keeps the
/// copies.
fn check_replication_factor(broker: &BrokerState, factor: i16) -> Result<(), ApiError> {
    let brokers = broker.metadata.image().up_brokers().count().max(1);
    let plural = if brokers == 1 { "" } else { "s" };
    let message = match factor {
        -1 | 1 => return Ok(()),
        2.. if !broker.config.strict_replication_factor || factor as usize <= brokers => return Ok(()),
        2.. => format!(
            "replication factor {factor}: this cluster has {brokers} broker{plural}, and strict_replication_factor is set; fix: use \
             replication factor 1 or -1"
        ),
        _ => format!("replication factor {factor}: it must be at least 1, or -1 for the default"),
    };
    Err(ApiError::new(ResponseError::InvalidReplicationFactor, message))
}

/// The partition count of a manual assignment, which must list the partitions 0, 1, 2, …
fn assigned_count(broker: &BrokerState, asked: &CreatableTopic) -> Result<i32, ApiError> {
    if asked.num_partitions != DEFAULT || i32::from(asked.replication_factor) != DEFAULT {
        let message = "a manual assignment needs -1 as partition count and as replication factor";
        return Err(ApiError::new(ResponseError::InvalidRequest, message));
    }
    let mut indexes: Vec<i32> = asked.assignments.iter().map(|assigned| assigned.partition_index).collect();
    indexes.sort_unstable();
    let consecutive = indexes.iter().enumerate().all(|(expected, index)| *index == expected as i32);
    if !consecutive {
        let message = "a manual assignment must list the partitions 0, 1, 2, … once";
        return Err(ApiError::new(ResponseError::InvalidReplicaAssignment, message));
    }
    asked.assignments.iter().try_for_each(|assigned| check_assignment(broker, &assigned.broker_ids))?;
    Ok(indexes.len() as i32)
}

fn described(
    broker: &BrokerState,
    access: &Access,
    topic: &TopicImage,
    version: i16,
) -> CreatableTopicResult {
    let configs = describe_topic(broker, topic).into_iter().map(|config: Described| {
        CreatableTopicConfigs::default()
            .with_name(StrBytes::from_static_str(config.def.name))
            .with_value(Some(StrBytes::from_string(config.value.value)))
            .with_read_only(config.def.read_only)
            .with_config_source(config.value.source as i8)
    });
    let result = CreatableTopicResult::default()
        .with_name(crate::api::topics::topic_name(&topic.name))
        .with_topic_id(topic.id)
        .with_error_message(None);
    if version < 5 {
        return result;
    }
    if !access.allows(Operation::DescribeConfigs, Resource::topic(&topic.name)) {
        return result.with_topic_config_error_code(ResponseError::TopicAuthorizationFailed.code());
    }
    result
        .with_num_partitions(topic.partitions.len() as i32)
        .with_replication_factor(replication_factor::of(topic) as i16)
        .with_configs(Some(configs.collect()))
}

fn failed(asked: &CreatableTopic, refused: &ApiError) -> CreatableTopicResult {
    CreatableTopicResult::default()
        .with_name(asked.name.clone())
        .with_error_code(refused.code())
        .with_error_message(refused.text())
}
