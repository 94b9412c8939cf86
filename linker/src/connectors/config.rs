//! What a connector's config says about its topics, its own Kafka clients and its offsets. Discovery and
//! preflight share these rules.
//!
//! Connect tracks only the topics of records that pass through a task (KIP-558). It does not track a dead
//! letter topic, or the topics of clients that the connector creates itself, such as Debezium's schema
//! history.

use std::collections::{BTreeMap, BTreeSet};

/// Its values can be secrets.
pub type Config = BTreeMap<String, String>;

/// The keys that begin with these words name topics of other systems, or topics that each Connect cluster has
/// for itself.
const FOREIGN_KEYS: [&str; 13] = [
    "aws",
    "azure",
    "camel",
    "confluent",
    "cps",
    "gcp",
    "jms",
    "mqtt",
    "offsets",
    "predicates",
    "pulsar",
    "sns",
    "transforms",
];

/// What a connector does with a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Output,
    /// The connector writes the topic, and reads all of it at each start.
    State,
    /// The connector consumes commands from the topic.
    Signals,
    /// Only the name of the key suggests a topic. The value may be a secret, unless such a topic exists.
    Presumed,
}

/// A topic that a config names or implies. It may not exist.
pub struct NamedTopic<'c> {
    pub name: String,
    pub key: &'c str,
    pub purpose: Purpose,
}

/// The connector's topics, except the inputs of a sink and the topics of a source connector's data.
pub fn named_topics<'c>(connector: &str, config: &'c Config) -> Vec<NamedTopic<'c>> {
    let mut named = Vec::new();
    let mut add = |key: &'c str, name: String, purpose| named.push(NamedTopic { name, key, purpose });
    for key in config.keys() {
        let is_foreign = key.split('.').next().is_some_and(|word| FOREIGN_KEYS.contains(&word));
        let purpose = match key.as_str() {
            "errors.deadletterqueue.topic.name" | "notification.sink.topic.name" => Purpose::Output,
            "schema.history.internal.kafka.topic" | "database.history.kafka.topic" => Purpose::State,
            "signal.kafka.topic" => Purpose::Signals,
            "kafka.topic" => continue,
            _ if !is_foreign && (key.ends_with(".topic") || key.ends_with(".topic.name")) => {
                Purpose::Presumed
            }
            _ => continue,
        };
        if let Some(name) = value(config, key) {
            add(key, name.replace("${connector}", connector), purpose);
        }
    }
    // Debezium's `AbstractTopicNamingStrategy`. The second key of each pair is that of Debezium 1.
    let prefix = value(config, "topic.prefix").or(value(config, "database.server.name"));
    if let Some(prefix) = prefix.filter(|_| class(config).contains("debezium")) {
        let delimiter = value(config, "topic.delimiter").unwrap_or(".");
        if value(config, "heartbeat.interval.ms").is_some_and(|interval| interval != "0") {
            let heartbeat =
                value(config, "topic.heartbeat.prefix").or(value(config, "heartbeat.topics.prefix"));
            let name = [heartbeat.unwrap_or("__debezium-heartbeat"), prefix].join(delimiter);
            add("heartbeat.interval.ms", name, Purpose::Presumed);
        }
        if has(config, "provide.transaction.metadata", "true") {
            let name = [prefix, value(config, "topic.transaction").unwrap_or("transaction")].join(delimiter);
            add("provide.transaction.metadata", name, Purpose::Presumed);
        }
        if config.keys().any(|key| key.contains(".history."))
            && !has(config, "include.schema.changes", "false")
        {
            add("include.schema.changes", prefix.to_owned(), Purpose::Presumed);
        }
        if listed(config, "signal.enabled.channels").contains("kafka")
            && value(config, "signal.kafka.topic").is_none()
        {
            add("signal.kafka.topic", format!("{prefix}-signal"), Purpose::Signals);
        }
    }
    named
}

/// The consumer group of a sink connector.
pub fn consumer_group(connector: &str, config: &Config) -> String {
    value(config, "consumer.override.group.id").map_or_else(|| format!("connect-{connector}"), str::to_owned)
}

/// The group in which Debezium commits the signals that it has executed.
pub fn signal_group(connector: &str, config: &Config) -> Option<String> {
    let group = value(config, "signal.consumer.group.id").or(value(config, "signal.kafka.groupId"));
    let has_signals = named_topics(connector, config).iter().any(|topic| topic.purpose == Purpose::Signals);
    has_signals.then(|| group.unwrap_or("kafka-signal").to_owned())
}

/// An Iceberg sink stores the offsets of this topic in its tables, and discards the data files that lower
/// offsets announce.
pub(super) fn iceberg_control_topic(config: &Config) -> Option<&str> {
    class(config)
        .contains("IcebergSink")
        .then(|| value(config, "iceberg.control.topic").unwrap_or("control-iceberg"))
}

/// How a well-known sink uses Kafka's offsets in its external system. With lower offsets, it would skip
/// records or overwrite data.
pub(super) fn stored_offsets(config: &Config) -> Option<&'static str> {
    let is = |names: &[&str]| names.iter().any(|name| class(config).contains(name));
    if is(&["HdfsSink", "Hdfs3Sink", "SnowflakeSink", "SnowflakeStreamingSink"])
        || has(config, "exactlyOnce", "true")
    {
        Some("resumes at the offsets that it has stored outside Kafka")
    } else if is(&["S3Sink", "GcsSink", "AzureBlobStorageSink"]) {
        Some("names its files after offsets")
    } else if is(&["ElasticsearchSink", "OpensearchSink", "OpenSearchSink"]) {
        Some("uses offsets as the IDs or versions of documents")
    } else if has(config, "pk.mode", "kafka") || has(config, "primary.key.mode", "kafka") {
        Some("uses offsets as primary keys")
    } else {
        None
    }
}

/// The elements of a list that is separated by commas.
pub fn listed(config: &Config, key: &str) -> BTreeSet<String> {
    let names = config.get(key).into_iter().flat_map(|list| list.split(',')).map(str::trim);
    names.filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

pub fn class(config: &Config) -> &str {
    value(config, "connector.class").unwrap_or_default()
}

/// `None` also for an empty value.
pub fn value<'c>(config: &'c Config, key: &str) -> Option<&'c str> {
    config.get(key).map(|value| value.trim()).filter(|value| !value.is_empty())
}

pub(super) fn has(config: &Config, key: &str, expected: &str) -> bool {
    value(config, key).is_some_and(|value| value.eq_ignore_ascii_case(expected))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(config: &str) -> String {
        let pairs = config.split_whitespace().filter_map(|pair| pair.split_once('='));
        let config: Config = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        Vec::from_iter(named_topics("feed", &config).into_iter().map(|topic| topic.name)).join(" ")
    }

    #[test]
    fn a_config_names_or_implies_the_topics_that_connect_does_not_track() {
        let debezium = "connector.class=io.debezium.connector.mysql.MySqlConnector topic.prefix=db";
        let all = "schema.history.internal.kafka.topic=history heartbeat.interval.ms=1 \
                   provide.transaction.metadata=true signal.enabled.channels=source,kafka";
        assert_eq!(
            names(&format!("{debezium} {all}")),
            "history __debezium-heartbeat.db db.transaction db db-signal"
        );
        assert_eq!(names(&format!("{debezium} heartbeat.interval.ms=0")), "");
        assert_eq!(
            names("iceberg.control.topic=control reporter.error.topic.name=${connector}-error"),
            "control feed-error"
        );
        assert_eq!(
            names(
                "offsets.storage.topic=a confluent.topic=b mqtt.topic=c errors.deadletterqueue.topic.name="
            ),
            ""
        );
    }
}
