//! Topics: create, add partitions, delete.

use std::collections::BTreeMap;

use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::{CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest};
use kafka_protocol::protocol::StrBytes;
use towpath_env::retry::Failure;

use super::fan_out::outcome_with_message;
use super::{ConfigResource, ConfigSource, ConfigValue, Each, describe_configs, name, text, timeout_ms};
use crate::client::{Capability, Client, ClientError, To};

/// A topic to create.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NewTopic {
    pub name: String,
    /// Number of partitions; −1: the cluster's default.
    pub partitions: i32,
    /// Replicas of each partition; −1: the cluster's default.
    pub replication_factor: i16,
    /// Topic configs that differ from the cluster's defaults.
    pub configs: BTreeMap<String, String>,
}

impl NewTopic {
    /// A topic with the cluster's default replication and configs.
    pub fn new(name: impl Into<String>, partitions: i32) -> NewTopic {
        NewTopic { name: name.into(), partitions, replication_factor: -1, configs: BTreeMap::new() }
    }

    /// Adds a config.
    pub fn with_config(mut self, name: impl Into<String>, value: impl Into<String>) -> NewTopic {
        self.configs.insert(name.into(), value.into());
        self
    }
}

/// Creates topics and returns the outcome of each. With `validate_only` nothing is created.
///
/// # Errors
/// The request as a whole failed; [`ClientError::OutcomeUnknown`] when it may have been carried out.
pub async fn create_topics(
    client: &Client,
    topics: &[NewTopic],
    validate_only: bool,
) -> Result<Each<String, ()>, ClientError> {
    let mut topics: Vec<_> = topics.iter().map(creatable).collect();
    if !client.offers(Capability::TopicDefaults) {
        Box::pin(fill_defaults(client, &mut topics)).await;
    }
    let request = CreateTopicsRequest::default()
        .with_topics(topics)
        .with_timeout_ms(timeout_ms(client))
        .with_validate_only(validate_only);
    let answer = client.send(To::Controller, request).await?;
    let outcomes = answer.topics.iter().map(|topic| {
        let message = topic.error_message.as_ref().map(StrBytes::as_str);
        let name = topic.name.to_string();
        let outcome = outcome_with_message("CreateTopics", &name, topic.error_code, message, ());
        (name, outcome)
    });
    Ok(outcomes.collect())
}

/// What a cluster gives a new topic that specifies nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicDefaults {
    /// `None` if the cluster does not report it.
    pub replication_factor: Option<u16>,
    /// Empty if the cluster does not report them.
    pub configs: BTreeMap<String, ConfigValue>,
}

/// Reads the defaults by validating a topic of this name (KIP-525), which needs no permission on the cluster.
///
/// # Errors
/// The request failed, or the cluster would reject such a topic.
pub async fn topic_defaults(client: &Client, topic: &str) -> Result<TopicDefaults, ClientError> {
    let mut topics = vec![creatable(&NewTopic::new(topic, 1))];
    if !client.offers(Capability::TopicDefaults) {
        Box::pin(fill_defaults(client, &mut topics)).await;
        let replication_factor = u16::try_from(topics[0].replication_factor).ok();
        return Ok(TopicDefaults { replication_factor, configs: BTreeMap::new() });
    }
    let request = CreateTopicsRequest::default()
        .with_topics(topics)
        .with_timeout_ms(timeout_ms(client))
        .with_validate_only(true);
    let response = client.send(To::Controller, request).await?;
    let Some(result) = response.topics.first() else { return Ok(TopicDefaults::default()) };
    let configs = result.configs.iter().flatten().map(|config| {
        let value = config.value.as_ref().map(|value| value.to_string());
        (
            config.name.to_string(),
            ConfigValue { value, source: ConfigSource::Default, read_only: config.read_only },
        )
    });
    let defaults = TopicDefaults {
        replication_factor: u16::try_from(result.replication_factor).ok(),
        configs: configs.collect(),
    };
    outcome_with_message("CreateTopics", &topic, result.error_code, result.error_message.as_deref(), defaults)
}

/// Replaces -1 by the controller's defaults. If the cluster hides them, a topic gets one partition and up to
/// three replicas.
async fn fill_defaults(client: &Client, topics: &mut [CreatableTopic]) {
    let controller = Vec::from_iter(client.controller().map(ConfigResource::Broker));
    let described = describe_configs(client, &controller).await.unwrap_or_default();
    let default = |name: &str| {
        described
            .values()
            .flatten()
            .find_map(|configs| configs.get(name)?.value.as_ref()?.parse::<i16>().ok())
    };
    for topic in topics {
        if topic.num_partitions < 0 {
            topic.num_partitions = default("num.partitions").unwrap_or(1).into();
        }
        if topic.replication_factor < 0 {
            topic.replication_factor =
                default("default.replication.factor").unwrap_or(client.brokers().len().min(3) as i16);
        }
    }
}

fn creatable(topic: &NewTopic) -> CreatableTopic {
    let configs = topic.configs.iter().map(|(name, value)| {
        CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value)))
    });
    CreatableTopic::default()
        .with_name(name(topic.name.clone()))
        .with_num_partitions(topic.partitions)
        .with_replication_factor(topic.replication_factor)
        .with_configs(configs.collect())
}

/// Creates one topic and waits until each partition has a leader.
///
/// # Errors
/// As [`create_topics`]; `TopicAlreadyExists` when it exists.
pub async fn create_topic(client: &Client, topic: NewTopic) -> Result<(), ClientError> {
    let created = create_topics(client, std::slice::from_ref(&topic), false).await?;
    for outcome in created.into_values() {
        outcome?;
    }
    client
        .retrying(|| async {
            let metadata = client.metadata(&[&topic.name]).await.map_err(Failure::Permanent)?;
            let ready = metadata.topics.get(&topic.name).is_some_and(|found| {
                let wanted = usize::try_from(topic.partitions).unwrap_or(1);
                found.error.is_none()
                    && found.partitions.len() >= wanted
                    && found.partitions.iter().all(|partition| partition.leader.is_some())
            });
            let missing =
                || ClientError::NoBroker { what: format!("a leader of each partition of {}", topic.name) };
            if ready { Ok(()) } else { Err(Failure::Transient(missing())) }
        })
        .await
}

/// Deletes topics and returns the outcome of each.
///
/// # Errors
/// As [`create_topics`].
pub async fn delete_topics<T: AsRef<str>>(
    client: &Client,
    topics: &[T],
) -> Result<Each<String, ()>, ClientError> {
    let request = DeleteTopicsRequest::default()
        .with_topic_names(topics.iter().map(|topic| name(topic.as_ref().to_owned())).collect())
        .with_timeout_ms(timeout_ms(client));
    let answer = client.send(To::Controller, request).await?;
    let outcomes = answer.responses.iter().map(|topic| {
        let name = topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default();
        let message = topic.error_message.as_ref().map(StrBytes::as_str);
        let outcome = outcome_with_message("DeleteTopics", &name, topic.error_code, message, ());
        (name, outcome)
    });
    Ok(outcomes.collect())
}

/// Increases the number of a topic's partitions to `total`.
///
/// # Errors
/// As [`create_topics`]; `InvalidPartitions` when it has as many already.
pub async fn create_partitions(client: &Client, topic: &str, total: i32) -> Result<(), ClientError> {
    let change = CreatePartitionsTopic::default()
        .with_name(name(topic.to_owned()))
        .with_count(total)
        .with_assignments(None);
    let request =
        CreatePartitionsRequest::default().with_topics(vec![change]).with_timeout_ms(timeout_ms(client));
    let answer = client.send(To::Controller, request).await?;
    for result in &answer.results {
        let message = result.error_message.as_ref().map(StrBytes::as_str);
        outcome_with_message("CreatePartitions", &topic, result.error_code, message, ())?;
    }
    Ok(())
}
