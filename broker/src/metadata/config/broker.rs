//! Broker configs.

use std::sync::LazyLock;

use super::{ConfigDef, ConfigType, Rule, TOPIC_CONFIGS};

/// The broker configs that tools read: settings from the broker's own file, which are read-only, and the
/// defaults of topic configs, which can be altered at runtime.
pub static BROKER_CONFIGS: LazyLock<Vec<ConfigDef>> = LazyLock::new(|| {
    let of_topics = TOPIC_CONFIGS.iter().filter_map(ConfigDef::on_brokers);
    let mut all: Vec<ConfigDef> = FROM_FILE.iter().copied().chain(CLUSTER_WIDE).chain(of_topics).collect();
    all.sort_unstable_by_key(|config| config.name);
    all
});

pub const DELETE_TOPIC_ENABLE: ConfigDef =
    ConfigDef::new("delete.topic.enable", ConfigType::Boolean, "Whether topics can be deleted.")
        .default("true");
pub const DELETED_TOPIC_RETENTION: ConfigDef = ConfigDef::new(
    "deleted.topic.retention.ms",
    ConfigType::Long,
    "How long a deleted topic can be restored, ms.",
)
.default("86400000")
.rule(Rule::AtLeast(0));
/// These can be altered at runtime, but not for a single broker.
pub const CLUSTER_WIDE: [ConfigDef; 2] = [DELETE_TOPIC_ENABLE, DELETED_TOPIC_RETENTION];

const FROM_FILE: &[ConfigDef] = &[
    ConfigDef::new("advertised.listeners", ConfigType::String, "The address that clients connect to.")
        .read_only(),
    ConfigDef::new(
        "allow.everyone.if.no.acl.found",
        ConfigType::Boolean,
        "Whether all users may use a resource without ACLs.",
    )
    .default("false")
    .read_only(),
    ConfigDef::new(
        "auto.create.topics.enable",
        ConfigType::Boolean,
        "Whether a request for an unknown topic creates it.",
    )
    .default("false")
    .read_only(),
    ConfigDef::new("broker.id", ConfigType::Int, "The node id.").read_only(),
    ConfigDef::new("broker.rack", ConfigType::String, "The broker's zone.").read_only(),
    ConfigDef::new(
        "default.replication.factor",
        ConfigType::Int,
        "Replicas of a new topic; the WAL and the store provide durability.",
    )
    .default("1")
    .read_only(),
    ConfigDef::new(
        "group.consumer.heartbeat.interval.ms",
        ConfigType::Int,
        "Default of consumer.heartbeat.interval.ms.",
    )
    .default("5000")
    .read_only(),
    ConfigDef::new(
        "group.consumer.assignors",
        ConfigType::List,
        "Server-side assignors of KIP-848 groups; the first is the default.",
    )
    .default("uniform,range")
    .read_only(),
    ConfigDef::new(
        "group.consumer.max.heartbeat.interval.ms",
        ConfigType::Int,
        "Largest consumer.heartbeat.interval.ms of a group.",
    )
    .default("15000")
    .read_only(),
    ConfigDef::new(
        "group.consumer.max.session.timeout.ms",
        ConfigType::Int,
        "Largest consumer.session.timeout.ms of a group.",
    )
    .default("60000")
    .read_only(),
    ConfigDef::new(
        "group.consumer.max.size",
        ConfigType::Int,
        "Maximum number of members of a KIP-848 group.",
    )
    .default("2147483647")
    .read_only(),
    ConfigDef::new(
        "group.consumer.migration.policy",
        ConfigType::String,
        "Whether a group with members can change between the classic protocol and KIP-848.",
    )
    .default("bidirectional")
    .read_only(),
    ConfigDef::new(
        "group.consumer.min.heartbeat.interval.ms",
        ConfigType::Int,
        "Smallest consumer.heartbeat.interval.ms of a group.",
    )
    .default("5000")
    .read_only(),
    ConfigDef::new(
        "group.consumer.min.session.timeout.ms",
        ConfigType::Int,
        "Smallest consumer.session.timeout.ms of a group.",
    )
    .default("45000")
    .read_only(),
    ConfigDef::new(
        "group.consumer.session.timeout.ms",
        ConfigType::Int,
        "Default of consumer.session.timeout.ms.",
    )
    .default("45000")
    .read_only(),
    ConfigDef::new(
        "group.initial.rebalance.delay.ms",
        ConfigType::Int,
        "How long a new classic group waits for more members, ms.",
    )
    .default("3000")
    .read_only(),
    ConfigDef::new(
        "group.max.session.timeout.ms",
        ConfigType::Int,
        "Longest session timeout of a classic member, ms.",
    )
    .default("1800000")
    .read_only(),
    ConfigDef::new("group.max.size", ConfigType::Int, "Maximum number of members of a classic group.")
        .default("2147483647")
        .read_only(),
    ConfigDef::new(
        "group.min.session.timeout.ms",
        ConfigType::Int,
        "Shortest session timeout of a classic member, ms.",
    )
    .default("6000")
    .read_only(),
    ConfigDef::new("listeners", ConfigType::String, "The address that this broker listens on.").read_only(),
    ConfigDef::new("max.connections", ConfigType::Int, "Maximum number of client connections.").read_only(),
    ConfigDef::new("node.id", ConfigType::Int, "The node id.").read_only(),
    ConfigDef::new("num.partitions", ConfigType::Int, "Partitions of a new topic if no count is given.")
        .default("1")
        .read_only(),
    ConfigDef::new(
        "offsets.retention.minutes",
        ConfigType::Int,
        "How long offsets of an empty group are kept, minutes.",
    )
    .default("10080")
    .read_only(),
    ConfigDef::new("offsets.topic.num.partitions", ConfigType::Int, "Partitions of __consumer_offsets.")
        .default("50")
        .read_only(),
    ConfigDef::new("transaction.max.timeout.ms", ConfigType::Int, "Longest transaction timeout, ms.")
        .default("900000")
        .read_only(),
    ConfigDef::new(
        "transaction.state.log.num.partitions",
        ConfigType::Int,
        "Partitions of __transaction_state.",
    )
    .default("50")
    .read_only(),
    ConfigDef::new(
        "transactional.id.expiration.ms",
        ConfigType::Int,
        "How long an unused transactional ID is kept, ms.",
    )
    .default("604800000")
    .read_only(),
];
