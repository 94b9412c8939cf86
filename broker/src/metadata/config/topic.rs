//! Topic configs.

use super::{ConfigDef, ConfigType, Rule};

/// The only link that may append to a mirror topic.
pub const MIRROR_LINK: &str = "towpath.mirror.link";
pub const MIRROR_SOURCE_CLUSTER_ID: &str = "towpath.mirror.source.cluster.id";
/// The topic's id at the source, to detect a topic that was deleted and created again.
pub const MIRROR_SOURCE_TOPIC_ID: &str = "towpath.mirror.source.topic.id";
pub const MIRROR_STATE: &str = "towpath.mirror.state";
/// How often the topic's producers have returned from here to the source.
pub const MIRROR_RETURNS: &str = "towpath.mirror.returns";
/// Set while the mirror has records whose deletion on the source its link does not repeat.
pub const MIRROR_RETENTION: &str = "towpath.mirror.retention";
/// Stored among a topic's configs, which brokers of all versions keep, but never described to clients.
pub const REPLICATION_FACTOR: &str = "towpath.replication.factor";
/// [`MIRROR_STATE`] while the link is the only writer.
pub const MIRRORING: &str = "mirroring";
/// [`MIRROR_STATE`] of a topic whose clients write here, while its link writes everything back to the source.
pub const WRITTEN_BACK: &str = "written-back";
/// [`MIRROR_STATE`] of a topic that no link has to do with any more.
pub const PROMOTED: &str = "promoted";

/// Every topic config: Kafka's keys in alphabetical order, then obsolete ones, then Towpath's own.
pub const TOPIC_CONFIGS: &[ConfigDef] = &[
    ConfigDef::new(
        "cleanup.policy",
        ConfigType::List,
        "What happens to old records: delete them by retention, compact them by key, or both.",
    )
    .default("delete")
    .rule(Rule::OneOf(&["compact", "delete"]))
    .set_on_brokers_as("log.cleanup.policy"),
    ConfigDef::new(
        "compression.gzip.level",
        ConfigType::Int,
        "Accepted for compatibility: batches are stored as their producers sent them.",
    )
    .default("-1")
    .rule(Rule::Between(-1, 9))
    .set_on_brokers_as("compression.gzip.level"),
    ConfigDef::new(
        "compression.lz4.level",
        ConfigType::Int,
        "Accepted for compatibility: batches are stored as their producers sent them.",
    )
    .default("9")
    .rule(Rule::Between(1, 17))
    .set_on_brokers_as("compression.lz4.level"),
    ConfigDef::new(
        "compression.type",
        ConfigType::String,
        "Not applied: batches are stored as producers sent them; set compression.type in the producers.",
    )
    .default("producer")
    .rule(Rule::OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]))
    .set_on_brokers_as("compression.type"),
    ConfigDef::new(
        "compression.zstd.level",
        ConfigType::Int,
        "Accepted for compatibility: batches are stored as their producers sent them.",
    )
    .default("3")
    .rule(Rule::Between(-131072, 22))
    .set_on_brokers_as("compression.zstd.level"),
    ConfigDef::new(
        "delete.retention.ms",
        ConfigType::Long,
        "How long tombstones and markers of a compacted topic stay readable, ms.",
    )
    .default("86400000")
    .rule(Rule::AtLeast(0))
    .set_on_brokers_as("log.cleaner.delete.retention.ms"),
    ConfigDef::new(
        "file.delete.delay.ms",
        ConfigType::Long,
        "How long removed data is kept before it is deleted, ms.",
    )
    .default("60000")
    .rule(Rule::AtLeast(0))
    .set_on_brokers_as("log.segment.delete.delay.ms"),
    ConfigDef::new(
        "flush.messages",
        ConfigType::Long,
        "Accepted for compatibility: every acknowledged record is synced.",
    )
    .default("9223372036854775807")
    .rule(Rule::AtLeast(1))
    .set_on_brokers_as("log.flush.interval.messages"),
    ConfigDef::new(
        "flush.ms",
        ConfigType::Long,
        "Accepted for compatibility: every acknowledged record is synced.",
    )
    .default("9223372036854775807")
    .rule(Rule::AtLeast(0))
    .set_on_brokers_as("log.flush.interval.ms"),
    ConfigDef::new(
        "follower.replication.throttled.replicas",
        ConfigType::List,
        "Accepted for compatibility: there are no followers.",
    )
    .default(""),
    ConfigDef::new(
        "index.interval.bytes",
        ConfigType::Int,
        "Accepted for compatibility: the object index has its own interval.",
    )
    .default("4096")
    .rule(Rule::AtLeast(0))
    .set_on_brokers_as("log.index.interval.bytes"),
    ConfigDef::new(
        "leader.replication.throttled.replicas",
        ConfigType::List,
        "Accepted for compatibility: there are no followers.",
    )
    .default(""),
    ConfigDef::new(
        "local.retention.bytes",
        ConfigType::Long,
        "Accepted for compatibility: all data is in the object store.",
    )
    .default("-2")
    .rule(Rule::AtLeast(-2))
    .set_on_brokers_as("log.local.retention.bytes"),
    ConfigDef::new(
        "local.retention.ms",
        ConfigType::Long,
        "Accepted for compatibility: all data is in the object store.",
    )
    .default("-2")
    .rule(Rule::AtLeast(-2))
    .set_on_brokers_as("log.local.retention.ms"),
    ConfigDef::new(
        "max.compaction.lag.ms",
        ConfigType::Long,
        "Longest time a record may stay uncompacted, ms.",
    )
    .default("9223372036854775807")
    .rule(Rule::AtLeast(1))
    .set_on_brokers_as("log.cleaner.max.compaction.lag.ms"),
    ConfigDef::new("max.message.bytes", ConfigType::Int, "Largest record batch, bytes.")
        .default("1048588")
        .rule(Rule::AtLeast(0))
        .set_on_brokers_as("message.max.bytes"),
    ConfigDef::new(
        "message.timestamp.after.max.ms",
        ConfigType::Long,
        "How far a record's timestamp may be ahead of the broker's clock, ms.",
    )
    .default("3600000")
    .rule(Rule::AtLeast(0))
    .set_on_brokers_as("log.message.timestamp.after.max.ms"),
    ConfigDef::new(
        "message.timestamp.before.max.ms",
        ConfigType::Long,
        "How far a record's timestamp may be behind the broker's clock, ms.",
    )
    .default("9223372036854775807")
    .rule(Rule::AtLeast(0))
    .set_on_brokers_as("log.message.timestamp.before.max.ms"),
    ConfigDef::new(
        "message.timestamp.type",
        ConfigType::String,
        "Whether a record's timestamp is its create time or the log append time.",
    )
    .default("CreateTime")
    .rule(Rule::OneOf(&["CreateTime", "LogAppendTime"]))
    .set_on_brokers_as("log.message.timestamp.type"),
    ConfigDef::new(
        "min.cleanable.dirty.ratio",
        ConfigType::Double,
        "Share of uncompacted data at which compaction begins.",
    )
    .default("0.5")
    .rule(Rule::Fraction)
    .set_on_brokers_as("log.cleaner.min.cleanable.ratio"),
    ConfigDef::new(
        "min.compaction.lag.ms",
        ConfigType::Long,
        "Shortest time a record stays uncompacted, ms.",
    )
    .default("0")
    .rule(Rule::AtLeast(0))
    .set_on_brokers_as("log.cleaner.min.compaction.lag.ms"),
    ConfigDef::new(
        "min.insync.replicas",
        ConfigType::Int,
        "Accepted for compatibility: acknowledged records are durable with any value.",
    )
    .default("1")
    .rule(Rule::AtLeast(1))
    .set_on_brokers_as("min.insync.replicas"),
    ConfigDef::new("preallocate", ConfigType::Boolean, "Accepted for compatibility.")
        .default("false")
        .set_on_brokers_as("log.preallocate"),
    ConfigDef::new(
        "remote.log.copy.disable",
        ConfigType::Boolean,
        "Accepted for compatibility: all data is in the object store.",
    )
    .default("false"),
    ConfigDef::new(
        "remote.log.delete.on.disable",
        ConfigType::Boolean,
        "Accepted for compatibility: all data is in the object store.",
    )
    .default("false"),
    ConfigDef::new(
        "remote.storage.enable",
        ConfigType::Boolean,
        "Accepted for compatibility: all data is in the object store.",
    )
    .default("false"),
    ConfigDef::new(
        "retention.bytes",
        ConfigType::Long,
        "Maximum size of a partition, bytes; -1 is no limit.",
    )
    .default("-1")
    .set_on_brokers_as("log.retention.bytes"),
    ConfigDef::new("retention.ms", ConfigType::Long, "How long records are kept, ms; -1 is forever.")
        .default("604800000")
        .rule(Rule::AtLeast(-1))
        .set_on_brokers_as("log.retention.ms"),
    ConfigDef::new("segment.bytes", ConfigType::Int, "Largest segment, bytes.")
        .default("1073741824")
        .rule(Rule::AtLeast(14))
        .set_on_brokers_as("log.segment.bytes"),
    ConfigDef::new(
        "segment.index.bytes",
        ConfigType::Int,
        "Accepted for compatibility: the object index has its own size.",
    )
    .default("10485760")
    .rule(Rule::AtLeast(4))
    .set_on_brokers_as("log.index.size.max.bytes"),
    ConfigDef::new(
        "segment.jitter.ms",
        ConfigType::Long,
        "Accepted for compatibility: segments are cut by the upload.",
    )
    .default("0")
    .rule(Rule::AtLeast(0))
    .set_on_brokers_as("log.roll.jitter.ms"),
    ConfigDef::new("segment.ms", ConfigType::Long, "Longest time a segment stays open, ms.")
        .default("604800000")
        .rule(Rule::AtLeast(1))
        .set_on_brokers_as("log.roll.ms"),
    ConfigDef::new(
        "unclean.leader.election.enable",
        ConfigType::Boolean,
        "Accepted for compatibility: acknowledged records are never discarded.",
    )
    .default("false")
    .set_on_brokers_as("unclean.leader.election.enable"),
    // Removed in Kafka 4.0, and still sent by older tools. Without a default they are only listed where they
    // are set.
    ConfigDef::new(
        "message.downconversion.enable",
        ConfigType::Boolean,
        "Accepted for compatibility: batches are converted for clients that need it.",
    )
    .set_on_brokers_as("log.message.downconversion.enable"),
    ConfigDef::new(
        "message.format.version",
        ConfigType::String,
        "Accepted for compatibility: batches are stored in format 2.",
    )
    .rule(Rule::NotEmpty)
    .set_on_brokers_as("log.message.format.version"),
    ConfigDef::new(
        "message.timestamp.difference.max.ms",
        ConfigType::Long,
        "Default of message.timestamp.before.max.ms and message.timestamp.after.max.ms.",
    )
    .rule(Rule::AtLeast(0))
    .set_on_brokers_as("log.message.timestamp.difference.max.ms"),
    // Another spelling of remote.log.copy.disable, which existing topics may have set.
    ConfigDef::new(
        "remote.copy.disable",
        ConfigType::Boolean,
        "Accepted for compatibility: use remote.log.copy.disable.",
    ),
    ConfigDef::new(MIRROR_LINK, ConfigType::String, "The only link that may append to this mirror topic.")
        .rule(Rule::NotEmpty),
    ConfigDef::new(
        MIRROR_SOURCE_CLUSTER_ID,
        ConfigType::String,
        "Cluster id of the source that this topic mirrors.",
    )
    .rule(Rule::NotEmpty),
    ConfigDef::new(
        MIRROR_SOURCE_TOPIC_ID,
        ConfigType::String,
        "Topic id of the source topic that this topic mirrors.",
    )
    .rule(Rule::Uuid),
    ConfigDef::new(MIRROR_STATE, ConfigType::String, "State of the mirror, maintained by its link.")
        .rule(Rule::NotEmpty),
    ConfigDef::new(
        MIRROR_RETURNS,
        ConfigType::Int,
        "How often the producers were rolled back to the source.",
    ),
    ConfigDef::new(
        MIRROR_RETENTION,
        ConfigType::String,
        "Set by the link while the mirror applies its own retention, and accepts DeleteRecords.",
    )
    .rule(Rule::OneOf(&["own"])),
];
