//! Group configs (KIP-1043's GROUP resource).

use super::{ConfigDef, ConfigType, Rule};

/// The side from which the group may consume during its move.
pub const GROUP_ROUTE: &str = "towpath.route";
/// The link that moves the group.
pub const GROUP_LINK: &str = "towpath.link";
/// The number of the group's last move.
pub const GROUP_ATTEMPT: &str = "towpath.attempt";

/// How often members of a KIP-848 group send a heartbeat.
pub const CONSUMER_HEARTBEAT_INTERVAL: &str = "consumer.heartbeat.interval.ms";
/// How long a member of a KIP-848 group may go without a heartbeat.
pub const CONSUMER_SESSION_TIMEOUT: &str = "consumer.session.timeout.ms";

/// Every group config.
pub const GROUP_CONFIGS: &[ConfigDef] = &[
    ConfigDef::new(
        CONSUMER_HEARTBEAT_INTERVAL,
        ConfigType::Int,
        "How often members of a KIP-848 group send a heartbeat, ms.",
    )
    .default("5000")
    .rule(Rule::AtLeast(1)),
    ConfigDef::new(
        CONSUMER_SESSION_TIMEOUT,
        ConfigType::Int,
        "A member of a KIP-848 group is removed after this long without a heartbeat, ms.",
    )
    .default("45000")
    .rule(Rule::AtLeast(1)),
    ConfigDef::new(
        GROUP_ROUTE,
        ConfigType::String,
        "The cluster on which this group may consume; unset for an ordinary group.",
    )
    .rule(Rule::OneOf(&["source", "draining", "target"]))
    .read_only(),
    ConfigDef::new(GROUP_LINK, ConfigType::String, "The link that this group belongs to.")
        .rule(Rule::NotEmpty)
        .read_only(),
    ConfigDef::new(GROUP_ATTEMPT, ConfigType::Long, "Number of the last move of this group.")
        .rule(Rule::AtLeast(0))
        .read_only(),
];
