//! The default names that frameworks give to an application's retry, dead letter, reply and state topics.

use std::collections::BTreeMap;

use crate::discovery::TopicRole;
use crate::gates::is_changelog_topic;

const SEPARATORS: [char; 3] = ['-', '.', '_'];
const FAILURE_WORDS: [&str; 7] = ["retry", "retries", "dlt", "dlq", "dead", "deadletter", "deadletters"];
const KSQL: &str = "_confluent-ksql-";

/// A group, as far as the names of its other topics derive from it.
pub struct Consumer<'a> {
    pub group: &'a str,
    /// The topics that it consumes in its own family. An archiver of many families writes the dead letters of
    /// none.
    pub inputs: Vec<&'a str>,
    pub client_ids: Vec<&'a str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompanionKind {
    /// The application produces to the topic.
    Output,
    /// The application also restores its state from the topic.
    State,
    /// The server that runs the application needs the topic.
    Server,
}

/// A topic whose name shows that it belongs to an application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Companion {
    pub topic: String,
    pub kind: CompanionKind,
    /// Completes "its name is that of …".
    pub role: &'static str,
}

/// The consumer's companions among the sorted `topics`. `consumers_of` returns the groups that consume a
/// topic.
pub fn companions(
    consumer: &Consumer<'_>,
    topics: &[&str],
    consumers_of: &dyn Fn(&str) -> Vec<String>,
) -> Vec<Companion> {
    use CompanionKind::{Output, Server, State};
    const FAILURES: &str = "a retry or dead letter topic";
    let group = consumer.group;
    // The config of a sink connector names its topics.
    if group.starts_with("connect-")
        || consumer.client_ids.iter().any(|id| id.starts_with("connector-consumer-"))
    {
        return Vec::new();
    }
    let exists = |name: &str| topics.binary_search(&name).is_ok();
    let mut found: BTreeMap<String, (CompanionKind, &'static str)> = BTreeMap::new();
    let mut add = |name: &str, kind: CompanionKind, role: &'static str| {
        if exists(name) {
            found.insert(name.to_owned(), (kind, role));
        }
    };
    // SmallRye derives its names from the channel, which the default client ID contains.
    let channels = consumer.client_ids.iter().filter_map(|id| id.strip_prefix("kafka-consumer-"));
    let inputs = consumer
        .inputs
        .iter()
        .map(|input| retried_topic(input).filter(|base| exists(base)).unwrap_or(*input));
    for base in inputs.chain(channels).chain((!exists(group)).then_some(group)) {
        let longer = beginning_with(topics, base);
        let of_base: Vec<&str> =
            longer.iter().copied().filter(|topic| is_failure_suffix(&topic[base.len()..])).collect();
        // Spring appends the topic's suffix to the group ID too, which identifies the application among the
        // topic's consumers.
        let mut owners = Vec::new();
        for topic in &of_base {
            let consumers = consumers_of(topic);
            owners.extend(
                consumers.iter().filter_map(|it| it.strip_suffix(&topic[base.len()..]).map(str::to_owned)),
            );
        }
        let is_owner = |owner: &String| {
            group.strip_prefix(owner.as_str()).is_some_and(|it| it.is_empty() || is_failure_suffix(it))
        };
        if owners.is_empty()
            || owners.iter().any(is_owner)
            || owners.iter().all(|it| !consumers_of(base).contains(it))
        {
            of_base.iter().for_each(|topic| add(topic, Output, FAILURES));
        }
        // Spring's custom suffixes, as in `orders-listener1-0` and `orders-listener1-dlt`, also show in the
        // group IDs.
        let has_own_group =
            |topic: &str| consumers_of(topic).contains(&format!("{group}{}", &topic[base.len()..]));
        for topic in longer {
            let stem = topic.strip_suffix("-dlt").filter(|stem| stem.len() > base.len() && !exists(stem));
            if let Some(stem) = stem.filter(|_| has_own_group(topic)) {
                for sibling in beginning_with(topics, stem).iter().filter(|sibling| has_own_group(sibling)) {
                    add(sibling, Output, FAILURES);
                }
            }
            let after_group =
                topic[base.len()..].strip_prefix(SEPARATORS).and_then(|rest| rest.strip_prefix(group));
            if after_group.is_some_and(is_failure_suffix) {
                add(topic, Output, FAILURES);
            }
        }
        for prefix in ["dead-letter-topic-", "dlq.", "dlq-", "dlt.", "dlt-"] {
            add(&format!("{prefix}{base}"), Output, FAILURES);
        }
        add(&format!("error.{base}.{group}"), Output, "a dead letter topic of Spring Cloud Stream");
        // NestJS appends `-server` and `-client` to the group ID.
        if group.ends_with("-server") {
            add(&format!("{base}.reply"), Output, "a reply topic of NestJS");
        } else if let Some(requests) = base.strip_suffix(".reply").filter(|_| group.ends_with("-client")) {
            add(requests, Output, "a request topic of NestJS");
        }
    }
    for prefix in [format!("changelog__{group}--"), format!("repartition__{group}--")] {
        beginning_with(topics, &prefix)
            .iter()
            .for_each(|topic| add(topic, State, "a state topic of Quix Streams"));
    }
    let is_faust = |id: &str| exists(&format!("{id}-__assignor-__leader"));
    if is_faust(group) {
        for topic in beginning_with(topics, &format!("{group}-")) {
            let is_of_other =
                topic.match_indices('-').any(|(end, _)| end > group.len() && is_faust(&topic[..end]));
            if topic.ends_with("-changelog") && !is_of_other {
                add(topic, State, "a table of Faust");
            }
        }
        for input in consumer.inputs.iter().filter(|input| input.ends_with("-repartition")) {
            add(input, Output, "a repartition topic of Faust");
        }
    }
    if let Some((service, _)) = group.strip_prefix(KSQL).and_then(|rest| rest.split_once("query_")) {
        add(&format!("{KSQL}{service}_command_topic"), Server, "the command topic of ksqlDB");
        add(&format!("{service}ksql_processing_log"), Server, "the processing log of ksqlDB");
    }
    found.into_iter().map(|(topic, (kind, role))| Companion { topic, kind, role }).collect()
}

/// Whether Kafka Streams, Faust or Quix Streams would give this name to a changelog topic of the group.
pub fn is_state_topic(group: &str, topic: &str) -> bool {
    let of_quix = topic.strip_prefix("changelog__").and_then(|rest| rest.strip_prefix(group));
    is_changelog_topic(group, topic) || of_quix.is_some_and(|rest| rest.starts_with("--"))
}

/// Whether the name shows that an application or a server restores its state from all of the topic's records,
/// even if the topic is not compacted.
pub fn holds_state(topic: &str) -> bool {
    // Debezium has no default name for its schema history. These are the names of its examples.
    const SCHEMA_HISTORIES: [&str; 3] = ["schemahistory", "schemachanges", "dbhistory"];
    let letters = topic.to_ascii_lowercase().replace(SEPARATORS, "");
    topic.ends_with("-changelog")
        || topic.starts_with("changelog__")
        || (topic.starts_with(KSQL) && topic.ends_with("_command_topic"))
        || SCHEMA_HISTORIES.iter().any(|name| letters.contains(name))
        || is_per_cluster(topic, |_| false)
}

/// Whether each cluster has a topic of its own under this name: the state of Kafka Connect, a schema
/// registry, MirrorMaker 2 or a vendor's tools.
pub fn is_per_cluster(topic: &str, exists: impl Fn(&str) -> bool) -> bool {
    const CONNECT: [[&str; 2]; 3] = [["configs", "config"], ["offsets", "offset"], ["statuses", "status"]];
    let is_of_connect = CONNECT.as_flattened().iter().any(|word| {
        topic.rsplit_once(word).is_some_and(|(before, after)| {
            (before.trim_matches(SEPARATORS) == "connect" && after.is_empty())
                || CONNECT
                    .iter()
                    .all(|forms| forms.iter().any(|form| exists(&format!("{before}{form}{after}"))))
        })
    });
    is_of_connect
        || TopicRole::of_name(topic) != TopicRole::Application
        || ["_schema", "kafkasql-", "mm2-", "strimzi.cruisecontrol."]
            .iter()
            .any(|prefix| topic.starts_with(prefix))
        || topic.ends_with(".checkpoints.internal")
}

fn beginning_with<'s, 't>(sorted: &'s [&'t str], prefix: &str) -> &'s [&'t str] {
    let from = &sorted[sorted.partition_point(|name| *name < prefix)..];
    &from[..from.partition_point(|name| name.starts_with(prefix))]
}

/// Such as `-retry-1000`, `.DLT`, `_retry_5s` and `-dead-letter-queue`.
fn is_failure_suffix(suffix: &str) -> bool {
    let Some(suffix) = suffix.strip_prefix(SEPARATORS).map(str::to_ascii_lowercase) else { return false };
    let mut words = suffix.split(SEPARATORS);
    words
        .next()
        .is_some_and(|first| FAILURE_WORDS.contains(&first.trim_end_matches(|c: char| c.is_ascii_digit())))
        && words.all(|word| {
            word.starts_with(|c: char| c.is_ascii_digit())
                || ["letter", "letters", "queue", "topic"].contains(&word)
        })
}

/// The topic whose records this topic retries. The consumer of a retry topic writes to the next one.
fn retried_topic(topic: &str) -> Option<&str> {
    let (base, suffix) = topic
        .split_at(topic.to_ascii_lowercase().rfind("retr")?.checked_sub(1).filter(|_| topic.is_ascii())?);
    is_failure_suffix(suffix).then_some(base)
}
