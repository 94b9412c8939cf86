//! What a scan has observed on one cluster. A value that the scan could not observe is `None`, and a gap
//! gives the cause.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::gates::TargetWal;
use crate::topics::{TopicRequest, is_cluster_topic};

/// The topics, groups and applications of a cluster. A null value was not observed; an empty list was
/// observed to be empty, unless `gaps` has an entry for that section.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Inventory {
    /// The cluster's name in plans.
    pub cluster: String,
    /// The cluster's ID.
    pub cluster_id: String,
    /// The number of brokers.
    pub brokers: u64,
    /// The principal that scanned the cluster.
    pub principal: String,
    /// When the scan began, in milliseconds since the epoch.
    pub observed_ms: i64,
    /// Whether the cluster enforces ACLs.
    pub has_authorizer: Option<bool>,
    /// The topics that the principal may describe, sorted by name.
    pub topics: Vec<TopicFacts>,
    /// The listed groups, sorted by ID.
    pub groups: Vec<GroupFacts>,
    /// Transactional producers.
    pub transactions: Option<Vec<TransactionFacts>>,
    /// The principals that ACLs allow to use topics or groups.
    pub principals: Option<Vec<PrincipalFacts>>,
    /// Client quotas.
    pub quotas: Option<Vec<QuotaFacts>>,
    /// What determines the quotas of Towpath's clients; absent in the scans of earlier versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub towpath: Option<TowpathIdentity>,
    /// Kafka Connect clusters that keep their state on this cluster.
    pub connect_clusters: Vec<ConnectFacts>,
    /// The topics of MirrorMaker 2; null if no topic has one of its names.
    pub mirror_maker: Option<MirrorMakerFacts>,
    /// What the scan could not see.
    pub gaps: Vec<InventoryGap>,
    /// The guarantees that the cluster cannot give as a source.
    #[serde(default)]
    pub limits: Vec<ClusterLimit>,
    /// Whether the cluster uses ZooKeeper, where old consumers can commit offsets that the scan cannot see.
    #[serde(default)]
    pub uses_zookeeper: bool,
}

/// The fix of a gap that no permission closes.
pub const NOT_REPORTED_FIX: &str = "this cluster does not report them; ask the applications' owners";

/// How to find and migrate the groups that commit their offsets to ZooKeeper.
pub const ZOOKEEPER_GROUPS_FIX: &str =
    "list them with `zookeeper-shell.sh HOST ls /consumers`, and upgrade them to the Java consumer first";

/// A guarantee that a source cannot give, because it is old or omits a part of the protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterLimit {
    /// A phrase that follows the cluster's name, such as `lacks topic IDs`.
    pub cause: String,
    /// What that means for a migration.
    pub consequence: String,
    /// What to do about it.
    pub fix: String,
}

impl ClusterLimit {
    pub fn message(&self, cluster: &str) -> String {
        format!("{cluster} {}: {}", self.cause, self.consequence)
    }
}

impl Inventory {
    pub fn topic(&self, name: &str) -> Option<&TopicFacts> {
        self.topics.binary_search_by(|topic| topic.name.as_str().cmp(name)).ok().map(|at| &self.topics[at])
    }

    pub(super) fn topics_beginning_with(&self, prefix: &str) -> &[TopicFacts] {
        let from = &self.topics[self.topics.partition_point(|topic| topic.name.as_str() < prefix)..];
        &from[..from.partition_point(|topic| topic.name.starts_with(prefix))]
    }

    pub fn group(&self, name: &str) -> Option<&GroupFacts> {
        self.groups.binary_search_by(|group| group.name.as_str().cmp(name)).ok().map(|at| &self.groups[at])
    }

    /// Whether the scan has seen all of a section.
    pub fn is_complete(&self, section: InventorySection) -> bool {
        self.gaps.iter().all(|gap| gap.section != section)
    }

    pub fn connectors(&self) -> impl Iterator<Item = &ConnectorFacts> {
        self.connect_clusters.iter().flat_map(|cluster| cluster.connectors.iter().flatten())
    }
}

/// A part of the cluster that the scan could not see.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct InventoryGap {
    /// The part of the inventory that is incomplete.
    pub section: InventorySection,
    /// What is not visible, and why.
    pub cause: String,
    /// The command that grants the missing permission, or another action.
    pub fix: String,
    /// What to consider before applying the fix.
    pub caveat: Option<String>,
}

/// A part of the inventory that needs a request, and usually a permission, of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum InventorySection {
    Topics,
    Configs,
    Sizes,
    Offsets,
    Records,
    Groups,
    Commits,
    Producers,
    Transactions,
    Acls,
    Quotas,
    Connectors,
}

/// One topic.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TopicFacts {
    /// Topic name.
    pub name: String,
    /// The topic ID, which changes when the topic is deleted and created again; absent if the cluster has no
    /// topic IDs.
    #[serde(default)]
    pub id: Option<String>,
    /// What the topic is for.
    pub role: TopicRole,
    /// The number of partitions.
    pub partitions: u64,
    /// The number of partitions without a leader.
    pub offline_partitions: u64,
    /// The number of replicas of its first partition.
    pub replication_factor: u64,
    /// The size of one replica of all partitions.
    pub bytes: Option<u64>,
    /// The end offsets minus the start offsets. Compaction and transaction markers make the number of records
    /// smaller.
    pub offsets: Option<u64>,
    /// The sum of the log start offsets, which `offsets: identical` fills on a Kafka target.
    #[serde(default)]
    pub deleted_offsets: Option<u64>,
    /// The rate at which the end offsets advanced during the scan.
    pub records_per_s: Option<f64>,
    /// The rate at which one replica grew during the scan.
    pub bytes_per_s: Option<u64>,
    /// The same rate for its busiest partition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition_bytes_per_s_max: Option<u64>,
    /// The size and the write rate by leader; empty if sizes are not visible.
    pub leaders: Vec<LeaderShare>,
    /// Retention, compaction and timestamp type.
    pub configs: Option<TopicConfigFacts>,
    /// The number of idempotent and transactional producer IDs that the leaders remember. Kafka does not
    /// track other producers.
    pub producers: Option<u64>,
    /// The schema IDs and GUIDs in the latest records of one partition. Binary data can resemble a schema ID.
    pub schema_ids: Option<Vec<String>>,
    /// Whether those records include a batch that KafkaJS has written without idempotence.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_kafkajs_batches: bool,
}

/// What a topic is for. Only `application` and `streams` topics belong to a family even if no group consumes
/// them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum TopicRole {
    #[default]
    Application,
    /// A changelog or repartition topic.
    Streams,
    /// The config, status or offsets topic of a Connect cluster.
    Connect,
    MirrorMaker,
    SchemaRegistry,
    /// An internal topic of the brokers or of their vendor's tools.
    Cluster,
}

impl TopicRole {
    /// The role that a topic's name shows.
    pub fn of_name(topic: &str) -> TopicRole {
        // The topics of tools that manage a cluster are not proposed, but a plan can name them.
        const VENDORS: &str = "_confluent- _confluent_ _redpanda. __redpanda __amazon_msk_ __strimzi_ __strimzi- __CruiseControl \
                               __KafkaCruiseControl __remote_log_metadata __confluent. __automq_ __auto_balancer_";
        match topic {
            _ if is_cluster_topic(topic) => TopicRole::Cluster,
            "_schemas" => TopicRole::SchemaRegistry,
            _ if VENDORS.split(' ').any(|own| topic.starts_with(own))
                && !topic.starts_with("_confluent-ksql-") =>
            {
                TopicRole::Cluster
            }
            _ => TopicRole::Application,
        }
    }

    /// Whether the topic has the data of an application, and must therefore be migrated.
    pub fn is_data(self) -> bool {
        matches!(self, TopicRole::Application | TopicRole::Streams)
    }
}

/// The partitions of a topic that one broker leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LeaderShare {
    /// Broker ID.
    pub broker_id: i32,
    /// The size of the partitions.
    pub bytes: u64,
    /// Their write rate.
    pub bytes_per_s: u64,
    /// An estimate of the part of `bytes` that `start: needed` would omit.
    #[serde(default)]
    pub unneeded_bytes: u64,
}

/// The configs of a topic that affect a migration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopicConfigFacts {
    /// `retention.ms`; null for no limit, also if `cleanup.policy` lacks `delete`.
    pub retention_ms: Option<u64>,
    /// `retention.bytes`; null for no limit, also if `cleanup.policy` lacks `delete`.
    pub retention_bytes: Option<u64>,
    /// Whether `cleanup.policy` includes `compact`.
    pub is_compacted: bool,
    /// `message.timestamp.type`.
    pub timestamp_type: String,
    /// `remote.storage.enable`. The topic's `bytes` then cover only the local log.
    pub is_tiered: bool,
    /// Whether `message.format.version` is below 0.11.
    #[serde(default)]
    pub has_old_format: bool,
}

/// One group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct GroupFacts {
    /// Group ID.
    pub name: String,
    /// `classic`, `consumer`, `streams` or `share`.
    pub group_type: String,
    /// `consumer`, `connect` and so on; empty for a group that has only ever committed offsets.
    pub protocol_type: String,
    /// The coordinator's state of the group, such as `Stable`.
    pub state: String,
    /// The assignor; null while the group is empty or rebalancing.
    pub assignor: Option<String>,
    /// The members, without Towpath's own.
    pub members: Option<Vec<MemberFacts>>,
    /// The topics that the group subscribes to, or has committed offsets for.
    pub topics: Option<Vec<String>>,
    /// The topics that its members subscribe to, and that the principal may not describe. `topics` omits
    /// them.
    #[serde(default)]
    pub hidden_topics: Vec<String>,
    /// Whether its members subscribe to such a topic. The coordinator of a KIP-848 group does not name the
    /// topic.
    #[serde(default)]
    pub has_hidden_topics: bool,
    /// The topics that the group has committed offsets for, although it has members and none of them
    /// subscribes to these topics.
    #[serde(default)]
    pub unsubscribed_topics: Vec<String>,
    /// The sum of the end offsets minus the committed offsets.
    pub lag: Option<u64>,
    /// The number of partitions of its topics that have records and no committed offset.
    pub uncommitted_partitions: u64,
    /// Whether the committed offsets advanced during the scan although the group had no members.
    pub commits_without_members: bool,
    /// The time of the last commit of a group without members, in milliseconds since the epoch; null if it
    /// was not found.
    pub idle_since_ms: Option<i64>,
    /// The upper quartile of the recent times between two commits of a partition, in milliseconds; null if it
    /// was not observed.
    #[serde(default)]
    pub commit_interval_ms: Option<u64>,
    /// Whether a move must wait until the members have stopped, because they cannot be held without
    /// partitions.
    pub must_stop: bool,
    /// Whether the assignor is cooperative (KIP-429).
    pub is_cooperative: bool,
    /// Whether a member subscribes by a regular expression that the coordinator resolves (KIP-848).
    #[serde(default)]
    pub has_regex: bool,
    /// Whether a committed offset has metadata of an unknown format, which may refer to other offsets.
    #[serde(default)]
    pub has_unknown_metadata: bool,
    /// Present for a Kafka Streams application.
    pub streams: Option<StreamsFacts>,
    /// The topics that the application's producer IDs have written to, except its internal topics.
    pub writes: Vec<String>,
}

impl GroupFacts {
    pub fn member_count(&self) -> usize {
        self.members.as_ref().map_or(0, Vec::len)
    }

    /// Whether the group consumes topics. The groups of Connect workers and schema registries only elect a
    /// leader.
    pub fn is_consumer(&self) -> bool {
        matches!(self.protocol_type.as_str(), "" | "consumer" | "streams" | "share")
    }

    pub(super) fn consumed(&self) -> &[String] {
        self.topics.as_deref().unwrap_or_default()
    }

    pub(super) fn internal_topics(&self) -> &[String] {
        self.streams.as_ref().map_or(&[], |streams| &streams.internal_topics)
    }
}

/// A member of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct MemberFacts {
    /// `client.id`.
    pub client_id: String,
    /// The client's address, as the coordinator sees it.
    pub host: String,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<String>,
}

/// A Kafka Streams application.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StreamsFacts {
    /// What identifies the application, for example `its assignor`.
    pub recognised_by: String,
    /// Its changelog and repartition topics.
    pub internal_topics: Vec<String>,
}

/// A transactional producer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TransactionFacts {
    /// `transactional.id`; null if the cluster does not list it.
    pub transactional_id: Option<String>,
    /// Producer ID.
    pub producer_id: i64,
    /// The coordinator's state of its transaction, such as `Ongoing`.
    pub state: Option<String>,
    /// The topics whose leaders remember the producer ID, by default for one day after its last write.
    pub topics: Vec<String>,
    /// The groups whose offsets it commits.
    pub groups: Vec<String>,
}

impl TransactionFacts {
    /// Its transactional ID, or else its producer ID.
    pub fn name(&self) -> String {
        self.transactional_id.clone().unwrap_or_else(|| format!("producer ID {}", self.producer_id))
    }
}

/// What ACLs allow one principal. ACLs on `*` are not expanded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PrincipalFacts {
    /// The principal, such as `User:shop`.
    pub name: String,
    /// The existing topics that it may write.
    pub writes: Vec<String>,
    /// The existing topics that it may read.
    pub reads: Vec<String>,
    /// The existing groups that it may join.
    pub groups: Vec<String>,
    /// Whether an ACL allows it to read or write all topics, or to join all groups.
    pub has_wildcard: bool,
}

/// The quotas of one entity.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct QuotaFacts {
    /// The entity, such as `user=shop, client-id=<default>`.
    pub entity: String,
    /// The user that the entity names.
    pub user: Option<String>,
    /// The limits by key, such as `producer_byte_rate`.
    pub limits: BTreeMap<String, f64>,
}

/// The names under which a cluster sees Towpath's clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TowpathIdentity {
    /// The linking service's principal. The bundled broker is assumed to forward with the same one.
    pub principal: String,
    /// The linking service's name, with which its client IDs begin.
    pub service: String,
}

/// The client quotas of a target.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TargetQuotas {
    /// The number of brokers, each of which applies the quotas separately.
    pub brokers: u64,
    /// What determines the quotas of Towpath's clients.
    pub towpath: TowpathIdentity,
    /// The quotas; null if they are not visible.
    pub entities: Option<Vec<QuotaFacts>>,
}

/// A Kafka Connect cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConnectFacts {
    /// The workers' group; null if no group could be matched to the config topic.
    pub group: Option<String>,
    /// `config.storage.topic`.
    pub config_topic: Option<String>,
    /// `status.storage.topic`.
    pub status_topic: Option<String>,
    /// The advertised REST addresses of the workers that run its connectors.
    pub workers: Vec<String>,
    /// The connectors, sorted by name.
    pub connectors: Option<Vec<ConnectorFacts>>,
}

/// A connector. The scan keeps no other part of its configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConnectorFacts {
    /// Connector name.
    pub name: String,
    /// `connector.class`.
    pub class: String,
    /// The state in the status topic, such as `RUNNING`.
    pub state: Option<String>,
    /// The consumer group of a sink connector, or the group in which Debezium commits its signals; otherwise
    /// null.
    pub group: Option<String>,
    /// The existing topics that a sink connector consumes.
    pub reads: Vec<String>,
    /// The existing topics that the connector writes, and the others that its config names, such as a dead
    /// letter topic or a schema history.
    pub writes: Vec<String>,
}

/// The topics of MirrorMaker 2, recognised by their names and by its offsets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MirrorMakerFacts {
    /// The aliases of the other clusters.
    pub aliases: Vec<String>,
    /// The aliases of the clusters that it copies this cluster's topics to, if `offset-syncs.topic.location`
    /// has its default.
    #[serde(default)]
    pub destinations: Vec<String>,
    /// Its heartbeat, checkpoint, offset sync and Connect topics.
    pub internal_topics: Vec<String>,
    /// The topics that it copies to this cluster.
    pub remote_topics: Vec<String>,
    /// The topics that it has stored offsets for, by the topic that has those offsets and no others.
    #[serde(default)]
    pub copied_topics: BTreeMap<String, BTreeSet<String>>,
}

/// What is known of the cluster that the proposed plans move to.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TargetFacts {
    /// The cluster's name in plans.
    pub name: String,
    /// Whether producers can run transactions there; null if the cluster was not queried.
    pub has_transactions: Option<bool>,
    /// Whether transactions may write to a family's topics before its migration is completed; null if the
    /// cluster was not queried.
    #[serde(default)]
    pub has_linked_transactions: Option<bool>,
    /// Whether it is known to support the filling and padding of `offsets: identical`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub can_pad: bool,
    /// Whether it enforces ACLs; null if that is unknown.
    pub has_authorizer: Option<bool>,
    /// Whether it can forward consumer groups to the scanned cluster; absent if that is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group_forwarding: Option<GroupForwarding>,
    /// The requests that the bundled broker has received for topics of the scanned cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub requests: Vec<TopicRequest>,
    /// Its client quotas; absent if the cluster was not queried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quotas: Option<TargetQuotas>,
    /// Its object WAL; absent if it has none, or if that is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wal: Option<TargetWal>,
}

impl TargetFacts {
    /// A target that was not queried is taken to become a bundled broker on a new bucket.
    pub fn expected_wal(&self) -> Option<TargetWal> {
        let was_queried = self.quotas.is_some();
        if was_queried { self.wal } else { Some(TargetWal::DEFAULT) }
    }
}

/// Whether a target can forward the members of a group to a source, as `redeploy: rolling` requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum GroupForwarding {
    Available,
    KafkaTarget,
    OldBroker,
    UnknownSource,
    NoAuthorizer,
}
