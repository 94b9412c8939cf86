//! Configuration of the group coordinator; where Apache Kafka has the same setting, with its default.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::metadata::config::{
    CONSUMER_HEARTBEAT_INTERVAL, CONSUMER_SESSION_TIMEOUT, Configs, InvalidConfig,
};

/// Limits and timeouts of the group coordinator, in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct GroupConfig {
    /// The number of partitions with which `__consumer_offsets` is created (Kafka's
    /// `offsets.topic.num.partitions`).
    pub offsets_partitions: i32,
    /// The maximum size of the metadata of a committed offset (Kafka's `offset.metadata.max.bytes`).
    pub offset_metadata_bytes_max: usize,
    /// How long committed offsets are kept after their group becomes empty (Kafka's
    /// `offsets.retention.minutes`, KIP-211).
    pub offsets_retention_ms: i64,
    /// How often the broker checks for expired offsets (Kafka's `offsets.retention.check.interval.ms`).
    pub offsets_retention_check_ms: u64,
    /// The minimum session timeout that a classic member may request (Kafka's
    /// `group.min.session.timeout.ms`).
    pub session_timeout_min_ms: i32,
    /// The maximum session timeout that a classic member may request (Kafka's
    /// `group.max.session.timeout.ms`).
    pub session_timeout_max_ms: i32,
    /// The maximum number of members in a classic group (Kafka's `group.max.size`).
    pub members_max: usize,
    /// How long the first rebalance of an empty group waits for more members (Kafka's
    /// `group.initial.rebalance.delay.ms`).
    pub initial_rebalance_delay_ms: u64,
    /// The maximum number of groups. The broker rejects a join or commit that would create another group.
    /// Metric: `groups`.
    pub groups_max: usize,
    /// The maximum time for which the broker parks a held member's JoinGroup request. Keep it below the
    /// shortest request timeout of your clients, which is commonly 30 s. Metric: `group_joins_parked`.
    pub park_max_ms: u64,
    /// The time in which a held member must rejoin after a JoinGroup error or a disconnect. Otherwise, the
    /// member is removed.
    pub held_grace_ms: u64,
    /// How long the first member that joins after the switch step of a cutover waits for the other held
    /// members.
    pub switch_grace_ms: u64,
    /// How long the broker delays its response to a held group's OffsetFetch request. Metric:
    /// `group_fetches_parked`.
    pub fetch_park_max_ms: u64,
    /// The session timeout of KIP-848 members, unless their group sets `consumer.session.timeout.ms` (Kafka's
    /// `group.consumer.session.timeout.ms`).
    pub consumer_session_timeout_ms: u32,
    /// The minimum `consumer.session.timeout.ms` of a group (Kafka's
    /// `group.consumer.min.session.timeout.ms`).
    pub consumer_session_timeout_min_ms: u32,
    /// The maximum `consumer.session.timeout.ms` of a group (Kafka's
    /// `group.consumer.max.session.timeout.ms`).
    pub consumer_session_timeout_max_ms: u32,
    /// The heartbeat interval of KIP-848 members, unless their group sets `consumer.heartbeat.interval.ms`
    /// (Kafka's `group.consumer.heartbeat.interval.ms`).
    pub consumer_heartbeat_interval_ms: u32,
    /// The minimum `consumer.heartbeat.interval.ms` of a group (Kafka's
    /// `group.consumer.min.heartbeat.interval.ms`).
    pub consumer_heartbeat_interval_min_ms: u32,
    /// The maximum `consumer.heartbeat.interval.ms` of a group (Kafka's
    /// `group.consumer.max.heartbeat.interval.ms`).
    pub consumer_heartbeat_interval_max_ms: u32,
    /// The maximum heartbeat interval of KIP-848 members while a link owns their group. A rollback pauses the
    /// group for up to one interval.
    pub linked_heartbeat_interval_ms: u32,
    /// The maximum number of members in a KIP-848 group (Kafka's `group.consumer.max.size`). Metric:
    /// `consumer_group_members`.
    pub consumer_members_max: usize,
    /// The maximum size of the topic names and other text in a KIP-848 member's subscription.
    pub consumer_subscription_bytes_max: usize,
    /// Whether a group with members can change between the classic protocol and KIP-848
    /// (Kafka's `group.consumer.migration.policy`).
    pub consumer_migration_policy: MigrationPolicy,
}

/// The directions in which a group with members may change its protocol. An empty group always may.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum MigrationPolicy {
    Bidirectional,
    /// From the classic protocol to the consumer protocol.
    Upgrade,
    /// From the consumer protocol to the classic protocol.
    Downgrade,
    Disabled,
}

impl MigrationPolicy {
    pub fn name(self) -> &'static str {
        self.into()
    }
}

impl GroupConfig {
    /// The session timeout and the heartbeat interval of a KIP-848 group with these group configs. A stored value
    /// outside the broker's current bounds counts as the bound.
    pub fn consumer_timeouts_ms(&self, configs: &Configs) -> [u64; 2] {
        self.group_keys().map(|(key, default, bounds)| {
            let bounded = |value: u32| value.min(*bounds.end()).max(*bounds.start());
            u64::from(number(configs, key).map_or(default, bounded))
        })
    }

    /// Checks the values that a request sets on a group against the broker's bounds. `all` has the group's
    /// configs after the request.
    pub fn check_group_configs(&self, set: &Configs, all: &Configs) -> Result<(), InvalidConfig> {
        let invalid = |key: &str, value: u64, must: String| {
            Err(InvalidConfig::Value { name: key.to_owned(), value: value.to_string(), must })
        };
        for (key, _, bounds) in self.group_keys() {
            if let Some(value) = number(set, key).filter(|value| !bounds.contains(value)) {
                let must = format!(
                    "from {} to {}, the bounds in the broker configuration",
                    bounds.start(),
                    bounds.end()
                );
                return invalid(key, value.into(), must);
            }
        }
        let [session_timeout_ms, heartbeat_interval_ms] = self.consumer_timeouts_ms(all);
        if session_timeout_ms <= heartbeat_interval_ms {
            let must =
                format!("greater than {CONSUMER_HEARTBEAT_INTERVAL}, which is {heartbeat_interval_ms}");
            return invalid(CONSUMER_SESSION_TIMEOUT, session_timeout_ms, must);
        }
        Ok(())
    }

    /// The group configs of KIP-848, each with its default and bounds.
    pub fn group_keys(&self) -> [(&'static str, u32, RangeInclusive<u32>); 2] {
        let sessions = self.consumer_session_timeout_min_ms..=self.consumer_session_timeout_max_ms;
        let intervals = self.consumer_heartbeat_interval_min_ms..=self.consumer_heartbeat_interval_max_ms;
        [
            (CONSUMER_SESSION_TIMEOUT, self.consumer_session_timeout_ms, sessions),
            (CONSUMER_HEARTBEAT_INTERVAL, self.consumer_heartbeat_interval_ms, intervals),
        ]
    }
}

fn number(configs: &Configs, key: &str) -> Option<u32> {
    configs.get(key)?.trim().parse().ok()
}

impl Default for GroupConfig {
    fn default() -> GroupConfig {
        GroupConfig {
            offsets_partitions: 50,
            offset_metadata_bytes_max: 4_096,
            offsets_retention_ms: 7 * 24 * 60 * 60 * 1_000,
            offsets_retention_check_ms: 600_000,
            session_timeout_min_ms: 6_000,
            session_timeout_max_ms: 1_800_000,
            members_max: i32::MAX as usize,
            initial_rebalance_delay_ms: 3_000,
            groups_max: 100_000,
            park_max_ms: 20_000,
            held_grace_ms: 10_000,
            switch_grace_ms: 1_500,
            fetch_park_max_ms: 3_000,
            consumer_session_timeout_ms: 45_000,
            consumer_session_timeout_min_ms: 45_000,
            consumer_session_timeout_max_ms: 60_000,
            consumer_heartbeat_interval_ms: 5_000,
            consumer_heartbeat_interval_min_ms: 5_000,
            consumer_heartbeat_interval_max_ms: 15_000,
            linked_heartbeat_interval_ms: 500,
            consumer_members_max: i32::MAX as usize,
            consumer_subscription_bytes_max: 1 << 20,
            consumer_migration_policy: MigrationPolicy::Bidirectional,
        }
    }
}
