//! DescribeConfigs: configs of topics, of this broker, and of consumer groups, which include a group's route.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kafka_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use kafka_protocol::protocol::StrBytes;

use crate::acl::{Operation, Resource};
use crate::api::api_error::ApiError;
use crate::api::repeats;
use crate::authorizer::Access;
use crate::client::{ClientContext, Endpoint};
use crate::config::address;
use crate::metadata::TopicImage;
use crate::metadata::config::{
    BROKER_CONFIGS, BrokerDefaults, ConfigDef, Configs, DELETED_TOPIC_RETENTION, GROUP_ATTEMPT,
    GROUP_CONFIGS, GROUP_LINK, GROUP_ROUTE, TOPIC_CONFIGS,
};
use crate::server::connections_max;
use crate::state::BrokerState;

/// Resource types on the wire (Kafka's `ConfigResource.Type`).
pub mod resource {
    /// A topic, by name.
    pub const TOPIC: i8 = 2;
    /// A broker, by id; the empty name stands for all brokers.
    pub const BROKER: i8 = 4;
    /// A consumer group, by id.
    pub const GROUP: i8 = 32;
}

/// Where a value comes from (Kafka's `DescribeConfigsResponse.ConfigSource`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum Source {
    /// Set on the topic.
    Topic = 1,
    /// Set on this broker while it runs.
    DynamicBroker = 2,
    /// Set on all brokers while they run.
    DynamicDefaultBroker = 3,
    /// The broker's own file or command line.
    Broker = 4,
    /// Kafka's default.
    Default = 5,
    /// Set on the group.
    Group = 8,
}

/// One config with its current value.
pub struct Described {
    /// Its definition.
    pub def: &'static ConfigDef,
    /// The effective value.
    pub value: Synonym,
    /// The values that it overrides, the next one in precedence first.
    pub overridden: Vec<Synonym>,
}

/// A value, with the key and the level where it is set.
pub struct Synonym {
    /// The key: topic configs have other names on brokers (`log.retention.ms` for `retention.ms`).
    pub name: &'static str,
    pub value: String,
    /// Where it is set.
    pub source: Source,
}

pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    version: i16,
    mut request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    for resource in &mut request.resources {
        // As in Kafka, an empty list requests all.
        resource.configuration_keys.take_if(|keys| keys.is_empty());
    }
    let resources = repeats::merge(
        request.resources,
        |resource| (resource.resource_type, resource.resource_name.clone()),
        |resource| &mut resource.configuration_keys,
    );
    let shape = Shape {
        synonyms: request.include_synonyms,
        documentation: version >= 3 && request.include_documentation,
        types: version >= 3,
    };
    let access = broker.authorizer.access(ctx, "DescribeConfigs");
    let results = resources.iter().map(|asked| {
        let result = DescribeConfigsResult::default()
            .with_resource_type(asked.resource_type)
            .with_resource_name(asked.resource_name.clone());
        let allowed = check(&access, Operation::DescribeConfigs, asked.resource_type, &asked.resource_name);
        match allowed.and_then(|()| describe(broker, ctx, asked)) {
            Ok(configs) => {
                let keys = asked.configuration_keys.as_deref();
                let asked_for = |config: &Described| {
                    keys.is_none_or(|keys| keys.iter().any(|key| **key == *config.def.name))
                };
                let configs = configs.into_iter().filter(asked_for).map(|config| shape.show(config));
                result.with_configs(configs.collect())
            }
            Err(refused) => result.with_error_code(refused.code()).with_error_message(refused.text()),
        }
    });
    DescribeConfigsResponse::default().with_results(results.collect())
}

/// Checks that the client may describe or alter the configs of a resource. Those of brokers belong to the
/// cluster.
pub fn check(access: &Access, operation: Operation, resource_type: i8, name: &str) -> Result<(), ApiError> {
    let resource = match resource_type {
        resource::TOPIC => Resource::topic(name),
        resource::GROUP => Resource::group(name),
        _ => Resource::CLUSTER,
    };
    Ok(access.check(operation, resource)?)
}

/// The configs of a topic: those that it sets, those that brokers set for all topics, and Kafka's defaults.
pub fn describe_topic(broker: &BrokerState, topic: &TopicImage) -> Vec<Described> {
    let image = broker.metadata.image();
    let brokers = BrokerDefaults::of(&image.broker_configs, broker.config.node_id);
    let described = TOPIC_CONFIGS.iter().filter_map(|def| {
        let own = synonym(def.name, Some(&topic.configs), Source::Topic);
        let name = def.broker_name.unwrap_or(def.name);
        let of_brokers = def.broker_name.into_iter().flat_map(|name| dynamic(name, brokers));
        Described::of(def, own.into_iter().chain(of_brokers).chain(default(name, def)))
    });
    described.collect()
}

impl Described {
    /// `None` if no value is set: Towpath's own keys and deprecated ones have no defaults, so that Kafka's
    /// tools see the same configs as on Kafka.
    fn of(def: &'static ConfigDef, values: impl IntoIterator<Item = Synonym>) -> Option<Described> {
        let mut values = values.into_iter();
        values.next().map(|value| Described { def, value, overridden: values.collect() })
    }
}

fn synonym(name: &'static str, set: Option<&Configs>, source: Source) -> Option<Synonym> {
    set?.get(name).map(|value| Synonym { name, value: value.clone(), source })
}

/// The values that were set on brokers while they ran (`kafka-configs --entity-type brokers`).
fn dynamic(name: &'static str, brokers: BrokerDefaults) -> impl Iterator<Item = Synonym> {
    let own = synonym(name, brokers.own, Source::DynamicBroker);
    own.into_iter().chain(synonym(name, brokers.shared, Source::DynamicDefaultBroker))
}

fn default(name: &'static str, def: &ConfigDef) -> Option<Synonym> {
    def.default.map(|value| Synonym { name, value: value.to_owned(), source: Source::Default })
}

fn describe(
    broker: &BrokerState,
    ctx: &ClientContext,
    asked: &DescribeConfigsResource,
) -> Result<Vec<Described>, ApiError> {
    let name = asked.resource_name.as_str();
    match asked.resource_type {
        resource::TOPIC => describe_topic_named(broker, name),
        resource::BROKER => describe_broker(broker, ctx, name),
        resource::GROUP => Ok(describe_group(broker, name)),
        other => Err(ApiError::new(
            ResponseError::InvalidRequest,
            format!(
                "resource type {other} has no configs; fix: describe topics (2), brokers (4) or groups (32)"
            ),
        )),
    }
}

fn describe_topic_named(broker: &BrokerState, name: &str) -> Result<Vec<Described>, ApiError> {
    if let Err(error) = crate::metadata::validate_topic_name(name) {
        return Err(ApiError::new(ResponseError::InvalidTopicException, error.to_string()));
    }
    let image = broker.metadata.image();
    let Some(topic) = image.topic(name) else {
        return Err(ApiError::new(
            ResponseError::UnknownTopicOrPartition,
            format!("topic '{name}' does not exist"),
        ));
    };
    Ok(describe_topic(broker, topic))
}

fn describe_group(broker: &BrokerState, name: &str) -> Vec<Described> {
    let mut set = broker.metadata.image().group_configs.get(name).cloned().unwrap_or_default();
    if let Some(view) = broker.groups.route(name) {
        set.insert(GROUP_LINK.to_owned(), view.link);
        set.insert(GROUP_ROUTE.to_owned(), view.route.to_owned());
        set.insert(GROUP_ATTEMPT.to_owned(), view.attempt.to_string());
    }
    let defaults =
        broker.config.groups.group_keys().map(|(key, value, _)| (key.to_owned(), value.to_string()));
    let defaults = Configs::from(defaults);
    let described = GROUP_CONFIGS.iter().filter_map(|def| {
        let own = synonym(def.name, Some(&set), Source::Group);
        Described::of(def, own.into_iter().chain(synonym(def.name, Some(&defaults), Source::Default)))
    });
    described.collect()
}

fn describe_broker(
    broker: &BrokerState,
    ctx: &ClientContext,
    name: &str,
) -> Result<Vec<Described>, ApiError> {
    check_broker_name(broker, name)?;
    let image = broker.metadata.image();
    let brokers = BrokerDefaults::of(&image.broker_configs, broker.config.node_id);
    if name.is_empty() {
        let described = BROKER_CONFIGS.iter().filter_map(|def| {
            Described::of(def, synonym(def.name, brokers.shared, Source::DynamicDefaultBroker))
        });
        return Ok(described.collect());
    }
    let from_file = broker_values(broker, &ctx.endpoint);
    let described = BROKER_CONFIGS.iter().filter_map(|def| {
        let fixed =
            synonym(def.name, Some(&from_file), Source::Broker).into_iter().chain(default(def.name, def));
        Described::of(def, dynamic(def.name, brokers).chain(fixed))
    });
    Ok(described.collect())
}

/// Accepts this broker's id, and the empty name, which stands for all brokers.
pub fn check_broker_name(broker: &BrokerState, name: &str) -> Result<(), ApiError> {
    let node_id = broker.config.node_id.to_string();
    if name.is_empty() || name == node_id {
        return Ok(());
    }
    let message = format!("unexpected broker id, expected {node_id} or empty, but received {name}");
    Err(ApiError::new(ResponseError::InvalidRequest, message))
}

/// The broker's own settings under Kafka's names. Of the listeners, clients see the one through which they
/// came.
fn broker_values(broker: &BrokerState, endpoint: &Endpoint) -> Configs {
    let config = &broker.config;
    let (host, port) = &endpoint.advertised;
    let mut values = Vec::from([
        ("advertised.listeners", format!("{}://{}", endpoint.name, address(host, *port))),
        ("allow.everyone.if.no.acl.found", config.allow_everyone_if_no_acl_found.to_string()),
        ("auto.create.topics.enable", config.auto_create_topics.to_string()),
        ("group.consumer.heartbeat.interval.ms", config.groups.consumer_heartbeat_interval_ms.to_string()),
        (
            "group.consumer.max.heartbeat.interval.ms",
            config.groups.consumer_heartbeat_interval_max_ms.to_string(),
        ),
        ("group.consumer.max.session.timeout.ms", config.groups.consumer_session_timeout_max_ms.to_string()),
        ("group.consumer.max.size", config.groups.consumer_members_max.min(i32::MAX as usize).to_string()),
        ("group.consumer.migration.policy", config.groups.consumer_migration_policy.name().to_string()),
        (
            "group.consumer.min.heartbeat.interval.ms",
            config.groups.consumer_heartbeat_interval_min_ms.to_string(),
        ),
        ("group.consumer.min.session.timeout.ms", config.groups.consumer_session_timeout_min_ms.to_string()),
        ("group.consumer.session.timeout.ms", config.groups.consumer_session_timeout_ms.to_string()),
        ("group.initial.rebalance.delay.ms", config.groups.initial_rebalance_delay_ms.to_string()),
        ("group.max.session.timeout.ms", config.groups.session_timeout_max_ms.to_string()),
        ("group.max.size", config.groups.members_max.min(i32::MAX as usize).to_string()),
        ("group.min.session.timeout.ms", config.groups.session_timeout_min_ms.to_string()),
        ("offsets.retention.minutes", (config.groups.offsets_retention_ms / 60_000).to_string()),
        ("offsets.topic.num.partitions", config.groups.offsets_partitions.to_string()),
        ("broker.id", config.node_id.to_string()),
        ("listeners", format!("{}://{}", endpoint.name, endpoint.address)),
        ("max.connections", connections_max(&config.limits).min(i32::MAX as usize).to_string()),
        ("node.id", config.node_id.to_string()),
        ("num.partitions", config.partitions_default.to_string()),
        ("transaction.max.timeout.ms", config.transactions.timeout_max_ms.to_string()),
        ("transaction.state.log.num.partitions", config.transactions.state_partitions.to_string()),
        (
            "transactional.id.expiration.ms",
            config.transactions.id_expiration_ms.min(i32::MAX.into()).to_string(),
        ),
    ]);
    if broker.metadata.image().created_in() == crate::metadata::Format::V1 {
        values.push((DELETED_TOPIC_RETENTION.name, "0".to_owned()));
    }
    if let Some(rack) = &config.rack {
        values.push(("broker.rack", rack.clone()));
    }
    values.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

/// Which optional fields the response has.
struct Shape {
    synonyms: bool,
    documentation: bool,
    types: bool,
}

impl Shape {
    fn show(&self, config: Described) -> DescribeConfigsResourceResult {
        let Described { def, value, overridden } = config;
        let mut shown = DescribeConfigsResourceResult::default()
            .with_name(StrBytes::from_static_str(def.name))
            .with_value(Some(StrBytes::from_string(value.value.clone())))
            .with_read_only(def.read_only)
            .with_config_source(value.source as i8)
            .with_documentation(self.documentation.then(|| StrBytes::from_static_str(def.doc)));
        if self.synonyms {
            shown.synonyms = [value].into_iter().chain(overridden).map(Synonym::show).collect();
        }
        if self.types {
            shown.config_type = def.kind.code();
        }
        shown
    }
}

impl Synonym {
    fn show(self) -> DescribeConfigsSynonym {
        DescribeConfigsSynonym::default()
            .with_name(StrBytes::from_static_str(self.name))
            .with_value(Some(StrBytes::from_string(self.value)))
            .with_source(self.source as i8)
    }
}
