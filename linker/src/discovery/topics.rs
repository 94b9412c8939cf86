//! Scans topics: their configs, sizes, offsets, write rates and producer IDs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use towpath_acl::Operation::{Describe, DescribeConfigs, Read};
use towpath_acl::WILDCARD;
use towpath_linker_base::cluster::limits::has_old_format;
use towpath_linker_mirror::write::padding::describe_writers;
use towpath_plans::discovery::{
    InventorySection, LeaderShare, NOT_REPORTED_FIX, TopicConfigFacts, TopicFacts, TopicRole,
};
use towpath_plans::gates::Resource;
use towpath_wire::client::admin::{
    ConfigValue, Each, OffsetSpec, describe_topic_configs, list_offsets, topic_operations,
};
use towpath_wire::client::{Capability, ClientError, To, TopicMetadata, TopicPartition};

use super::gaps::Need;
use super::probes::PROBE;
use super::{Allowed, Scan};

/// Topics in one request. A DescribeConfigs response has about 2 kB for each.
const TOPICS_MAX: usize = 250;
/// Partitions in one batch of requests.
pub(super) const PARTITIONS_MAX: usize = 2_000;

const TOPICS: Need = Need { section: InventorySection::Topics, what: "topics", operation: Describe };
const CONFIGS: Need =
    Need { section: InventorySection::Configs, what: "topic configs", operation: DescribeConfigs };
const SIZES: Need = Need { section: InventorySection::Sizes, what: "partition sizes", operation: Describe };
const OFFSETS: Need = Need { section: InventorySection::Offsets, what: "offsets", operation: Describe };
const PRODUCERS: Need = Need { section: InventorySection::Producers, what: "producers", operation: Read };

#[derive(Default)]
pub(super) struct Topics {
    by_name: BTreeMap<String, Topic>,
    /// The topics in the brokers' log directories that Metadata has not listed.
    unlisted: BTreeSet<String>,
}

impl std::ops::Deref for Topics {
    type Target = BTreeMap<String, Topic>;

    fn deref(&self) -> &Self::Target {
        &self.by_name
    }
}

impl std::ops::DerefMut for Topics {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.by_name
    }
}

pub(super) struct Topic {
    pub facts: TopicFacts,
    pub allowed: Allowed,
    /// The partitions that have a leader, by index.
    pub partitions: BTreeMap<i32, Partition>,
    /// By producer ID: whether the producer is transactional.
    pub producers: BTreeMap<i64, bool>,
}

#[derive(Default)]
pub(super) struct Partition {
    pub leader: i32,
    pub start: Option<i64>,
    pub end: Measured,
    bytes: Measured,
    /// An estimate of the offsets that `start: needed` would omit.
    pub unneeded_offsets: u64,
}

/// The first and the latest observation of a number that grows.
#[derive(Clone, Copy, Default)]
pub(super) struct Measured(Option<[(Duration, i64); 2]>);

impl Measured {
    fn record(&mut self, at: Duration, value: i64) {
        self.0 = Some([self.0.map_or((at, value), |[first, _]| first), (at, value)]);
    }

    pub fn latest(self) -> Option<i64> {
        self.0.map(|[_, (_, value)]| value)
    }

    /// `None` after a single observation.
    fn per_second(self) -> Option<f64> {
        let [(first_at, first), (latest_at, latest)] = self.0?;
        (latest_at > first_at).then(|| (latest - first).max(0) as f64 / (latest_at - first_at).as_secs_f64())
    }
}

impl Partition {
    /// The number of offsets between the log start and the high watermark.
    pub fn offsets(&self) -> Option<u64> {
        Some((self.end.latest()? - self.start?).max(0).unsigned_abs())
    }

    /// Retention makes the growth of the log too low, and compaction the mean size of an offset. So the
    /// higher rate counts.
    fn share(&self) -> Option<LeaderShare> {
        let bytes = self.bytes.latest()?.max(0).unsigned_abs();
        let bytes_per_offset =
            self.offsets().filter(|count| *count > 0).map_or(0.0, |count| bytes as f64 / count as f64);
        let by_offsets = self.end.per_second().unwrap_or(0.0) * bytes_per_offset;
        let bytes_per_s = self.bytes.per_second().unwrap_or(0.0).max(by_offsets).round() as u64;
        let unneeded_bytes = (self.unneeded_offsets as f64 * bytes_per_offset) as u64;
        Some(LeaderShare { broker_id: self.leader, bytes, bytes_per_s, unneeded_bytes })
    }
}

impl Topic {
    fn new(name: &str, metadata: &TopicMetadata) -> Topic {
        let led = metadata.partitions.iter().filter_map(|partition| {
            Some((partition.index, Partition { leader: partition.leader?, ..Partition::default() }))
        });
        let partitions: BTreeMap<i32, Partition> = led.collect();
        let facts = TopicFacts {
            name: name.to_owned(),
            id: (!metadata.topic_id.is_nil()).then(|| metadata.topic_id.to_string()),
            role: if metadata.internal { TopicRole::Cluster } else { TopicRole::of_name(name) },
            partitions: metadata.partitions.len() as u64,
            offline_partitions: (metadata.partitions.len() - partitions.len()) as u64,
            replication_factor: metadata.partitions.first().map_or(0, |first| first.replicas.len() as u64),
            ..TopicFacts::default()
        };
        Topic { facts, allowed: Allowed::UNKNOWN, partitions, producers: BTreeMap::new() }
    }

    /// Whether the scan needs more of the topic than its size.
    pub fn is_examined(&self) -> bool {
        self.facts.role != TopicRole::Cluster
    }

    pub fn ids(&self) -> impl Iterator<Item = TopicPartition> {
        self.partitions.keys().map(|&index| TopicPartition::new(self.facts.name.as_str(), index))
    }

    /// A total is known only if every partition has contributed to it.
    pub fn into_facts(self) -> TopicFacts {
        let (mut facts, partitions) = (self.facts, self.partitions);
        if facts.offline_partitions > 0 {
            return facts;
        }
        facts.offsets = partitions.values().map(Partition::offsets).sum();
        facts.deleted_offsets =
            partitions.values().map(|partition| partition.start.map(i64::unsigned_abs)).sum();
        let rate: Option<f64> = partitions.values().map(|partition| partition.end.per_second()).sum();
        facts.records_per_s = rate.map(|rate| (rate * 100.0).round() / 100.0);
        if let Some(shares) = partitions.values().map(Partition::share).collect::<Option<Vec<_>>>() {
            facts.partition_bytes_per_s_max = shares.iter().map(|share| share.bytes_per_s).max();
            let mut leaders: BTreeMap<i32, LeaderShare> = BTreeMap::new();
            for LeaderShare { broker_id, bytes, bytes_per_s, unneeded_bytes } in shares {
                let leader =
                    leaders.entry(broker_id).or_insert(LeaderShare { broker_id, ..Default::default() });
                leader.bytes += bytes;
                leader.unneeded_bytes += unneeded_bytes;
                leader.bytes_per_s += bytes_per_s;
            }
            facts.leaders = leaders.into_values().collect();
            facts.bytes = Some(facts.leaders.iter().map(|leader| leader.bytes).sum());
            facts.bytes_per_s = Some(facts.leaders.iter().map(|leader| leader.bytes_per_s).sum());
        }
        facts
    }
}

impl Topics {
    pub fn into_values(self) -> impl Iterator<Item = Topic> {
        self.by_name.into_values()
    }

    pub fn partition(&self, id: &TopicPartition) -> Option<&Partition> {
        self.get(&id.topic)?.partitions.get(&id.partition)
    }

    pub fn partition_mut(&mut self, topic: &str, index: i32) -> Option<&mut Partition> {
        self.get_mut(topic)?.partitions.get_mut(&index)
    }
}

/// An outcome for each of `keys`, also if the request failed as a whole.
pub(super) fn outcomes<K: Ord + Clone, V>(keys: &[K], result: Result<Each<K, V>, ClientError>) -> Each<K, V> {
    result.unwrap_or_else(|error| keys.iter().map(|key| (key.clone(), Err(error.clone()))).collect())
}

impl Scan<'_> {
    pub(super) async fn list_topics(&mut self) -> Result<Topics, ClientError> {
        const STEP: &str = "listing topics";
        self.pace.next(STEP, 0, 1).await;
        let mut topics = Topics::default();
        for (name, metadata) in self.client.metadata_all().await?.topics {
            topics.insert(name.clone(), Topic::new(&name, &metadata));
        }
        let names: Vec<String> = topics.keys().cloned().collect();
        for (batch, some) in names.chunks(TOPICS_MAX).enumerate() {
            self.pace.next(STEP, batch * TOPICS_MAX, names.len()).await;
            for (name, operations) in topic_operations(self.client, some.to_vec()).await? {
                topics.entry(name).and_modify(|topic| topic.allowed = Allowed(operations.allowed));
            }
        }
        Ok(topics)
    }

    /// Observes the size and the end offset of every partition once more.
    pub(super) async fn measure(&mut self, topics: &mut Topics) {
        self.measure_sizes(topics).await;
        self.list_offsets(topics, OffsetSpec::Latest).await;
    }

    async fn measure_sizes(&mut self, topics: &mut Topics) {
        if !self.allowed.may(Describe) {
            return self.gaps.denied(SIZES, Resource::Cluster);
        }
        self.pace.next("reading partition sizes", 0, 1).await;
        let (client, brokers) = (self.client, self.client.brokers());
        let request = DescribeLogDirsRequest::default().with_topics(None);
        let responses =
            join_all(brokers.iter().map(|broker| client.send(To::Broker(broker.id), request.clone())));
        for (broker, response) in brokers.iter().zip(responses.await) {
            let recorded = response
                .and_then(|response| record_sizes(topics, broker.id, &response, client.env().elapsed()));
            if let Err(error) = recorded {
                self.gaps.failed(SIZES, Resource::Cluster, &error);
            }
        }
    }

    async fn list_offsets(&mut self, topics: &mut Topics, spec: OffsetSpec) {
        let is_start = spec == OffsetSpec::Earliest;
        let step = if is_start { "listing start offsets" } else { "listing end offsets" };
        let ids: Vec<TopicPartition> = topics.values().flat_map(Topic::ids).collect();
        for (batch, some) in ids.chunks(PARTITIONS_MAX).enumerate() {
            self.pace.next(step, batch * PARTITIONS_MAX, ids.len()).await;
            let listed = outcomes(some, list_offsets(self.client, some, spec).await);
            let now = self.client.env().elapsed();
            for (id, listed) in listed {
                match (topics.partition_mut(&id.topic, id.partition), listed) {
                    (Some(partition), Ok(listed)) if is_start => partition.start = Some(listed.offset),
                    (Some(partition), Ok(listed)) => partition.end.record(now, listed.offset),
                    (_, Err(error)) => self.gaps.failed(OFFSETS, Resource::Topic(id.topic), &error),
                    (None, Ok(_)) => {}
                }
            }
        }
    }

    /// Reads start offsets, configs and producer IDs.
    pub(super) async fn describe_topics(&mut self, topics: &mut Topics) {
        self.list_offsets(topics, OffsetSpec::Earliest).await;
        let names = self.permitted(topics, CONFIGS);
        for (batch, some) in names.chunks(TOPICS_MAX).enumerate() {
            self.pace.next("reading topic configs", batch * TOPICS_MAX, names.len()).await;
            for (name, configs) in outcomes(some, describe_topic_configs(self.client, some).await) {
                match (topics.get_mut(&name), configs) {
                    (Some(topic), Ok(configs)) => topic.facts.configs = Some(config_facts(&configs)),
                    (_, Err(error)) => self.gaps.failed(CONFIGS, Resource::Topic(name), &error),
                    (None, Ok(_)) => {}
                }
            }
        }
        // The fallback would read every partition. The sample of records shows some producers instead.
        if !self.client.offers(Capability::ProducerState) {
            let cause = format!("{}: the cluster lacks DescribeProducers", PRODUCERS.what);
            return self.gaps.add(PRODUCERS.section, cause, NOT_REPORTED_FIX);
        }
        let names = self.permitted(topics, PRODUCERS);
        let ids: Vec<TopicPartition> =
            names.iter().filter_map(|name| topics.get(name)).flat_map(Topic::ids).collect();
        let mut failed = BTreeSet::new();
        for (batch, some) in ids.chunks(PARTITIONS_MAX).enumerate() {
            self.pace.next("describing producers", batch * PARTITIONS_MAX, ids.len()).await;
            for (id, producers) in outcomes(some, describe_writers(self.client, some).await) {
                match (topics.get_mut(&id.topic), producers) {
                    (Some(topic), Ok(producers)) => {
                        for producer in producers {
                            *topic.producers.entry(producer.producer_id).or_default() |=
                                producer.is_transactional;
                        }
                    }
                    (_, Err(error)) => {
                        failed.insert(id.topic.clone());
                        self.gaps.failed(PRODUCERS, Resource::Topic(id.topic), &error);
                    }
                    (None, Ok(_)) => {}
                }
            }
        }
        for name in names.into_iter().filter(|name| !failed.contains(name)) {
            topics.entry(name).and_modify(|topic| topic.facts.producers = Some(topic.producers.len() as u64));
        }
    }

    /// The examined topics on which the principal has the needed operation. The others become a gap.
    pub(super) fn permitted(&mut self, topics: &Topics, need: Need) -> Vec<String> {
        let mut names = Vec::new();
        for (name, topic) in topics.iter().filter(|(_, topic)| topic.is_examined()) {
            if topic.allowed.may(need.operation) {
                names.push(name.clone())
            } else {
                self.gaps.denied(need, Resource::Topic(name.clone()))
            }
        }
        names
    }

    /// Metadata omits the topics that the principal may not describe, but DescribeLogDirs lists them. Without
    /// the log directories, only a denied request for an unused name shows that topics may be hidden.
    pub(super) async fn find_hidden_topics(&mut self, topics: &Topics) {
        let has_directories = !self.gaps.has(SIZES);
        let mut names: Vec<&str> = topics.unlisted.iter().map(String::as_str).collect();
        names.retain(|name| TopicRole::of_name(name) != TopicRole::Cluster);
        names.extend((!has_directories).then_some(PROBE));
        let is_probe_denied = self.denied_topics(&names).await.contains(PROBE);
        // With allow.everyone.if.no.acl.found, the probe is allowed although ACLs hide topics.
        if !self.allowed.may(Describe) && !is_probe_denied {
            self.gaps.denied(Need { what: "topics that ACLs may hide", ..TOPICS }, Resource::Cluster);
        }
    }

    /// The unlisted `names` that the principal may not describe, which become a gap. The others do not exist,
    /// or are new.
    pub(super) async fn denied_topics(&mut self, names: &[&str]) -> BTreeSet<String> {
        let mut denied = BTreeSet::new();
        for (batch, some) in names.chunks(TOPICS_MAX).enumerate() {
            self.pace.next("checking for hidden topics", batch * TOPICS_MAX, names.len()).await;
            match self.client.metadata(some).await {
                Ok(metadata) => {
                    let is_denied =
                        |topic: &TopicMetadata| topic.error == Some(ResponseError::TopicAuthorizationFailed);
                    denied.extend(
                        metadata
                            .topics
                            .into_iter()
                            .filter(|(_, topic)| is_denied(topic))
                            .map(|(name, _)| name),
                    );
                }
                Err(error) => self.gaps.failed(TOPICS, Resource::Cluster, &error),
            }
        }
        for name in &denied {
            self.gaps
                .denied(TOPICS, Resource::Topic(if name == PROBE { WILDCARD.into() } else { name.clone() }));
        }
        denied
    }
}

fn record_sizes(
    topics: &mut Topics,
    broker_id: i32,
    response: &DescribeLogDirsResponse,
    now: Duration,
) -> Result<(), ClientError> {
    let check = |code| ClientError::check("DescribeLogDirs", || format!("broker {broker_id}"), code, None);
    check(response.error_code)?;
    for topic in response.results.iter().flat_map(|directory| &directory.topics) {
        if !topics.contains_key(topic.name.as_str()) {
            topics.unlisted.insert(topic.name.to_string());
        }
        for replica in topic.partitions.iter().filter(|replica| !replica.is_future_key) {
            let partition = topics.partition_mut(&topic.name, replica.partition_index);
            if let Some(partition) = partition.filter(|partition| partition.leader == broker_id) {
                partition.bytes.record(now, replica.partition_size);
            }
        }
    }
    // Before version 3 (Kafka 3.2), a denied request has no error code and no directory.
    if response.results.is_empty() {
        check(ResponseError::ClusterAuthorizationFailed.code())?;
    }
    response.results.iter().try_for_each(|directory| check(directory.error_code))
}

fn config_facts(configs: &BTreeMap<String, ConfigValue>) -> TopicConfigFacts {
    let value = |key: &str| configs.get(key).and_then(|config| config.value.as_deref()).unwrap_or_default();
    // A limit of -1 does not parse.
    let limit = |key: &str| value(key).parse().ok().filter(|_| value("cleanup.policy").contains("delete"));
    TopicConfigFacts {
        retention_ms: limit("retention.ms"),
        retention_bytes: limit("retention.bytes"),
        is_compacted: value("cleanup.policy").contains("compact"),
        timestamp_type: value("message.timestamp.type").to_owned(),
        is_tiered: value("remote.storage.enable") == "true",
        has_old_format: has_old_format(configs),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deleted_segment_does_not_hide_the_write_rate() {
        let mut partition = Partition { start: Some(0), ..Partition::default() };
        for (second, end, bytes) in [(1, 900, 500_000), (11, 1_000, 100_000)] {
            partition.end.record(Duration::from_secs(second), end);
            partition.bytes.record(Duration::from_secs(second), bytes);
        }
        assert_eq!(
            partition.share(),
            Some(LeaderShare { broker_id: 0, bytes: 100_000, bytes_per_s: 1_000, unneeded_bytes: 0 })
        );
    }
}
