//! Finds Kafka Connect clusters and their connectors in the config and status topics (Kafka's
//! `KafkaConfigBackingStore` and `KafkaStatusBackingStore`).
//!
//! Configurations and stack traces contain secrets. Only the class, the group ID and the names of existing
//! topics leave this module.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use towpath_acl::Operation::Read;
use towpath_plans::discovery::{
    ConnectFacts, ConnectorFacts, InventorySection, OffsetKeys, TopicFacts, TopicRole, is_mirror_maker_key,
};
use towpath_plans::gates::Resource;
use towpath_wire::batch::RecordView;
use towpath_wire::client::TopicPartition;

use super::Scan;
use super::gaps::Need;
use super::groups::Groups;
use super::topics::Topics;
use crate::connectors::config::{Config, class, consumer_group, listed, named_topics, signal_group, value};
use crate::sampling::records_of;

/// Fetches of up to 1 MB for each partition.
const FETCHES_MAX: usize = 32;
const CONNECTORS: Need = Need { section: InventorySection::Connectors, what: "connectors", operation: Read };

/// The topics whose sampled records have the formats of Connect.
#[derive(Default)]
pub(super) struct ConnectTopics {
    configs: Vec<String>,
    statuses: Vec<String>,
    offsets: Vec<String>,
    /// The topics among `offsets` that have offsets of MirrorMaker 2.
    mirror_offsets: Vec<String>,
}

/// The latest value of each key of a topic.
type Latest = BTreeMap<String, Value>;

impl ConnectTopics {
    pub fn recognise(&mut self, topic: &TopicFacts, records: &[RecordView]) {
        const CONFIG_FIELDS: [(&str, &str); 6] = [
            ("session-key", "algorithm"),
            ("connector-", "properties"),
            ("task-", "properties"),
            ("commit-", "tasks"),
            ("target-state-", "state"),
            ("restart-connector-", "include-tasks"),
        ];
        if topic.configs.as_ref().is_some_and(|configs| !configs.is_compacted) {
            return;
        }
        let keyed = || records.iter().filter_map(|record| Some((key_of(record)?, record)));
        let is_config = |(key, record): (&str, &RecordView)| {
            let has = |field: &str| value_of(record).is_some_and(|value| value.get(field).is_some());
            CONFIG_FIELDS.iter().any(|(prefix, field)| key.starts_with(prefix) && has(field))
        };
        let is_status = |key: &str| {
            ["status-connector-", "status-task-", "status-topic-"].iter().any(|one| key.starts_with(one))
        };
        let is_offset =
            |key: &str| serde_json::from_str::<(String, serde_json::Map<String, Value>)>(key).is_ok();
        if topic.partitions == 1 && keyed().any(is_config) {
            self.configs.push(topic.name.clone());
        } else if keyed().any(|(key, _)| is_status(key)) {
            self.statuses.push(topic.name.clone());
        } else if keyed().any(|(key, _)| is_offset(key)) {
            self.offsets.push(topic.name.clone());
            if keyed().any(|(key, _)| is_mirror_maker_key(key)) {
                self.mirror_offsets.push(topic.name.clone());
            }
        }
    }
}

impl Scan<'_> {
    /// Also sets the role of Connect's topics.
    pub(super) async fn connect_clusters(
        &mut self,
        mut found: ConnectTopics,
        topics: &mut Topics,
        groups: &Groups,
    ) -> Vec<ConnectFacts> {
        found.configs.sort();
        let mut statuses: BTreeMap<&String, Latest> = BTreeMap::new();
        for name in &found.statuses {
            statuses.insert(name, self.latest_values(topics, name, "status-").await.unwrap_or_default());
        }
        let mut clusters = Vec::new();
        for name in &found.configs {
            let configs = self.latest_values(topics, name, "connector-").await;
            let status_topic = status_topic(name, configs.as_ref(), &statuses).cloned();
            let status = status_topic.as_ref().and_then(|topic| statuses.remove(topic)).unwrap_or_default();
            let workers: BTreeSet<&str> =
                status.values().filter_map(|value| value["worker_id"].as_str()).collect();
            clusters.push(ConnectFacts {
                group: None,
                config_topic: Some(name.clone()),
                status_topic,
                workers: workers.into_iter().map(str::to_owned).collect(),
                connectors: configs
                    .map(|configs| connectors(&configs, &status, &|topic| topics.contains_key(topic))),
            });
        }
        let stems: BTreeSet<String> = found.configs.iter().map(|name| stem(name)).collect();
        for (name, topic) in topics.iter_mut().filter(|_| !stems.is_empty()) {
            // An empty status or offsets topic has only its name.
            let is_compacted = topic.facts.configs.as_ref().is_some_and(|configs| configs.is_compacted);
            let is_sibling = is_compacted
                && (name.contains("offset") || name.contains("status"))
                && stems.contains(&stem(name));
            if is_sibling
                || [&found.configs, &found.statuses, &found.offsets].iter().any(|names| names.contains(name))
            {
                topic.facts.role = TopicRole::Connect;
            }
        }
        let unmatched = match_groups(&mut clusters, groups);
        if unmatched.len() > clusters.iter().filter(|cluster| cluster.group.is_none()).count() {
            let cause = format!(
                "connectors: no config topic was found for the Connect groups {}",
                unmatched.join(", ")
            );
            self.gaps.add(
                CONNECTORS.section,
                cause,
                "scan with Read on the workers' config and status topics",
            );
            let without_topics = |group| ConnectFacts { group: Some(group), ..ConnectFacts::default() };
            clusters.extend(unmatched.into_iter().map(without_topics));
        }
        clusters
    }

    /// The offsets of MirrorMaker 2 name the topics that it writes. `IdentityReplicationPolicy` leaves no
    /// other trace.
    pub(super) async fn mirror_maker_keys(&mut self, found: &ConnectTopics, topics: &Topics) -> OffsetKeys {
        let mut keys = OffsetKeys::new();
        for name in &found.mirror_offsets {
            if let Some(latest) = self.latest_values(topics, name, "[").await {
                keys.insert(name.clone(), latest.into_keys().collect());
            }
        }
        keys
    }

    /// The values of the keys that begin with `prefix`. `None`, with a gap, if the topic cannot be read to
    /// its end.
    async fn latest_values(&mut self, topics: &Topics, name: &str, prefix: &str) -> Option<Latest> {
        let (mut latest, partitions) = (Latest::new(), &topics.get(name)?.partitions);
        for (done, (&index, partition)) in partitions.iter().enumerate() {
            let (log, offsets) =
                (TopicPartition::new(name, index), partition.start?..partition.end.latest()?);
            let read = self
                .read_log(&log, offsets, FETCHES_MAX, ("reading connectors", done, partitions.len()))
                .await;
            let part = read
                .inspect_err(|error| self.gaps.failed(CONNECTORS, Resource::Topic(name.into()), error))
                .ok()?;
            if !part.is_whole {
                let cause = format!("connectors: partition {log} is larger than {FETCHES_MAX} MB");
                self.gaps.add(
                    CONNECTORS.section,
                    cause,
                    "lower the topic's segment.bytes, so that the broker compacts it",
                );
                return None;
            }
            for record in records_of(part.batches.into_iter()) {
                let Some(key) = key_of(&record).filter(|key| key.starts_with(prefix)) else { continue };
                match value_of(&record) {
                    Some(value) => latest.insert(key.to_owned(), value),
                    None => latest.remove(key),
                };
            }
        }
        Some(latest)
    }
}

fn key_of(record: &RecordView) -> Option<&str> {
    std::str::from_utf8(record.key.as_deref()?).ok()
}

fn value_of(record: &RecordView) -> Option<Value> {
    serde_json::from_slice(record.value.as_deref()?).ok()
}

/// What the names of one cluster's topics, and often its group ID, have in common.
fn stem(name: &str) -> String {
    const WORDS: [&str; 7] = ["config", "configs", "offset", "offsets", "status", "statuses", "storage"];
    name.split(['.', '-', '_']).filter(|word| !WORDS.contains(word)).collect()
}

/// The status topic with a similar name, or else the one that has the most of the connectors.
fn status_topic<'s>(
    config_topic: &str,
    configs: Option<&Latest>,
    statuses: &BTreeMap<&'s String, Latest>,
) -> Option<&'s String> {
    let scored = statuses.iter().map(|(name, status)| {
        let keys = configs.into_iter().flat_map(|configs| configs.keys());
        let shared = keys.filter(|key| status.contains_key(&format!("status-{key}"))).count();
        ((stem(name) == stem(config_topic), shared), *name)
    });
    scored.filter(|(score, _)| *score != (false, 0)).max().map(|(_, name)| name)
}

fn connectors(configs: &Latest, status: &Latest, exists: &dyn Fn(&str) -> bool) -> Vec<ConnectorFacts> {
    // Workers record each topic that a connector has used (KIP-558).
    let mut active: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (topic, connector) in
        status.keys().filter_map(|key| key.strip_prefix("status-topic-")?.split_once(":connector-"))
    {
        active.entry(connector).or_default().push(topic);
    }
    let facts = configs.iter().filter_map(|(key, config)| {
        let name = key.strip_prefix("connector-")?;
        let properties = config["properties"].as_object().into_iter().flatten();
        let config: Config =
            properties.filter_map(|(key, text)| Some((key.clone(), text.as_str()?.to_owned()))).collect();
        let existing = |keys: &[&str], more: &[&str]| {
            let names = keys.iter().flat_map(|key| listed(&config, key));
            let names = names.chain(more.iter().map(|topic| (*topic).to_owned()));
            names.filter(|topic| exists(topic)).collect::<BTreeSet<_>>().into_iter().collect::<Vec<_>>()
        };
        let named = named_topics(name, &config);
        let named: Vec<&str> = named.iter().map(|topic| topic.name.as_str()).collect();
        let used = active.get(name).map(Vec::as_slice).unwrap_or_default();
        let state = status.get(&format!("status-{key}")).and_then(|value| value["state"].as_str());
        let mut facts = ConnectorFacts {
            name: name.to_owned(),
            class: class(&config).to_owned(),
            state: state.map(str::to_owned),
            ..ConnectorFacts::default()
        };
        // The source connectors of MirrorMaker 2 also have `topics`, which names topics of another cluster.
        if value(&config, "topics").or(value(&config, "topics.regex")).is_some()
            && !facts.class.contains("Mirror")
        {
            facts.group = Some(consumer_group(name, &config));
            facts.reads = existing(&["topics"], used);
            facts.writes = existing(&[], &named);
            facts.writes.retain(|topic| !facts.reads.contains(topic));
        } else {
            facts.group = signal_group(name, &config);
            facts.writes = existing(&["topic", "kafka.topic"], &[used, named.as_slice()].concat());
        }
        Some(facts)
    });
    facts.collect()
}

/// Sets the group of each cluster, and returns the groups of workers that match none. Connect does not store
/// its group ID.
fn match_groups(clusters: &mut [ConnectFacts], groups: &Groups) -> Vec<String> {
    let mut unmatched: Vec<_> =
        groups.values().map(|group| &group.facts).filter(|group| group.protocol_type == "connect").collect();
    let is_only_pair = (clusters.len(), unmatched.len()) == (1, 1);
    for cluster in clusters {
        let topic = cluster.config_topic.as_deref().unwrap_or_default();
        let found = unmatched.iter().position(|group| {
            // The client ID of a worker ends with its advertised address in recent versions.
            let mut clients = group.members.iter().flatten().map(|member| &member.client_id);
            let has_worker =
                clients.any(|client| cluster.workers.iter().any(|worker| client.ends_with(worker.as_str())));
            let is_mirror_maker = group
                .name
                .strip_suffix("-mm2")
                .is_some_and(|alias| topic == format!("mm2-configs.{alias}.internal"));
            is_only_pair || has_worker || is_mirror_maker || stem(&group.name) == stem(topic)
        });
        cluster.group = found.map(|index| unmatched.remove(index).name.clone());
    }
    unmatched.into_iter().map(|group| group.name.clone()).collect()
}
