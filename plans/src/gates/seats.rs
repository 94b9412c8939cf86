//! Whether a KIP-848 group can be held on a Kafka cluster. If not, the group is fenced. This is part of the
//! gate `members`.

use serde::{Deserialize, Serialize};

use super::evaluate::Finding;
use crate::model::{GroupPlan, StopMode, format_duration};

/// The default of `group.consumer.heartbeat.interval.ms`.
const HEARTBEAT_INTERVAL_MS: u64 = 5_000;
const RANGE_ASSIGNOR: [&str; 2] = ["range", "org.apache.kafka.coordinator.group.assignor.RangeAssignor"];
/// Kafka downgrades a group in which only seats are left. Consumers can return only if it can be upgraded
/// again.
const UPGRADING_POLICIES: [&str; 2] = ["bidirectional", "upgrade"];

/// A KIP-848 group and the configs of its coordinator. A config is `None` if it cannot be read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeatsObserved {
    /// Whether the cluster has the protocol as Kafka 4.0 released it, and has it enabled.
    pub is_supported: bool,
    /// Whether the group has seats already.
    pub is_held: bool,
    /// The members that are not Towpath's.
    pub consumers: u64,
    /// How many members Towpath adds, at most.
    pub added_members: u64,
    /// The instance ID of a consumer that the assignor `range` would serve before the seats.
    pub preceding_instance_id: Option<String>,
    /// `group.consumer.assignors`.
    pub assignors: Option<String>,
    /// `group.consumer.migration.policy`.
    pub migration_policy: Option<String>,
    /// `group.consumer.max.size`.
    pub size_max: Option<u64>,
    /// The group's `consumer.heartbeat.interval.ms`, or the broker's default.
    pub heartbeat_interval_ms: Option<u64>,
}

/// Why a group cannot be held.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    /// The condition that is not met.
    pub reason: String,
    /// How to meet it.
    pub fix: String,
}

impl SeatsObserved {
    /// `pause_max` for these consumers.
    pub fn pause_max_ms(&self, group: &GroupPlan) -> u64 {
        let intervals = if group.adapts_pause_max() { 3 } else { 0 };
        group
            .application_pause_max_ms()
            .max(intervals * self.heartbeat_interval_ms.unwrap_or(HEARTBEAT_INTERVAL_MS))
    }
    /// Why a move with the limits of `group` cannot hold the consumers.
    pub fn obstacle(&self, group: &GroupPlan) -> Option<Obstacle> {
        let interval_ms = self.heartbeat_interval_ms.unwrap_or(HEARTBEAT_INTERVAL_MS);
        let waits = !self.is_held && self.consumers > 0 && group.held() == Some(StopMode::InOrder);
        let too_short = (waits && self.pause_max_ms(group) < 2 * interval_ms).then(|| Obstacle {
            reason: format!(
                "KIP-848 members stop at their next heartbeat, after up to {}, and pause_max is only {}",
                format_duration(interval_ms),
                format_duration(group.pause_max_ms)
            ),
            fix: format!(
                "raise groups[{}].pause_max to at least {}",
                group.name,
                format_duration(2 * interval_ms)
            ),
        });
        self.cluster_obstacle().or(too_short)
    }

    /// Why the group cannot have seats, whatever the plan says.
    pub fn cluster_obstacle(&self) -> Option<Obstacle> {
        let obstacle = |reason: String, fix: &str| Some(Obstacle { reason, fix: fix.to_owned() });
        if self.is_held {
            return None;
        }
        if !self.is_supported {
            let reason = "the cluster does not support KIP-848 as released in Kafka 4.0".into();
            return obstacle(
                reason,
                "upgrade the cluster, or restart the consumers with group.protocol=classic",
            );
        }
        if let Some(names) = &self.assignors
            && !names.split(',').any(|name| RANGE_ASSIGNOR.contains(&name.trim()))
        {
            let reason = format!("group.consumer.assignors ({names}) lacks `range`");
            return obstacle(reason, "append `range` to that config on the brokers");
        }
        if let Some(policy) = &self.migration_policy
            && !UPGRADING_POLICIES.contains(&policy.to_lowercase().as_str())
        {
            let reason = format!("group.consumer.migration.policy is `{policy}`");
            return obstacle(reason, "set that config to `bidirectional` on the brokers");
        }
        let needed = self.consumers + self.added_members;
        if let Some(size_max) = self.size_max.filter(|size_max| *size_max < needed) {
            let reason = format!(
                "Towpath adds up to {} members, and group.consumer.max.size is {size_max}",
                self.added_members
            );
            return obstacle(reason, &format!("raise that config on the brokers to at least {needed}"));
        }
        let id = self.preceding_instance_id.as_ref()?;
        let reason = format!("the group.instance.id `{id}` sorts before those of Towpath's members");
        obstacle(reason, "restart that consumer with an ID that begins with a letter or a digit")
    }

    /// The result of the gate `members`, once its other conditions are met.
    pub(super) fn finding(&self, group: &GroupPlan, observed: &str) -> Finding {
        if let Some(Obstacle { reason, fix }) = self.obstacle(group) {
            return Finding::pass(format!("{observed}: {reason}; to hold them, {fix}"));
        }
        let unchecked = match self.assignors {
            Some(_) => "",
            None => "; the brokers' configs cannot be read, and the move is undone if they prevent the hold",
        };
        Finding::pass(format!(
            "{observed}; KIP-848, held by up to {} more members (Java consumers need auto-commit or a rebalance \
             listener){unchecked}",
            self.added_members
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usual() -> SeatsObserved {
        SeatsObserved {
            is_supported: true,
            consumers: 2,
            added_members: 18,
            assignors: Some("uniform, range".into()),
            migration_policy: Some("BIDIRECTIONAL".into()),
            size_max: Some(20),
            ..SeatsObserved::default()
        }
    }

    #[test]
    fn the_default_pause_max_follows_the_heartbeat_interval() {
        let group = GroupPlan::named("ranker");
        for (heartbeat_interval_ms, expected_ms) in
            [(None, 15_000), (Some(500), 15_000), (Some(10_000), 30_000)]
        {
            let seen = SeatsObserved { heartbeat_interval_ms, ..usual() };
            assert_eq!((seen.pause_max_ms(&group), seen.obstacle(&group)), (expected_ms, None));
        }
        assert!(usual().obstacle(&GroupPlan { pins_pause_max: true, ..group }).is_some());
    }

    #[test]
    fn each_unmet_need_is_named() {
        let group = GroupPlan { pause_max_ms: 10_000, ..GroupPlan::named("ranker") };
        assert_eq!(usual().obstacle(&group), None);
        for (seen, says) in [
            (SeatsObserved::default(), "Kafka 4.0"),
            (SeatsObserved { assignors: Some("uniform,orange".into()), ..usual() }, "lacks `range`"),
            (SeatsObserved { migration_policy: Some("downgrade".into()), ..usual() }, "`downgrade`"),
            (SeatsObserved { size_max: Some(19), ..usual() }, "at least 20"),
            (SeatsObserved { preceding_instance_id: Some("!a".into()), ..usual() }, "`!a`"),
            (SeatsObserved { heartbeat_interval_ms: Some(6_000), ..usual() }, "pause_max to at least 12s"),
        ] {
            let Obstacle { reason, fix } = seen.obstacle(&group).unwrap();
            assert!(format!("{reason} {fix}").contains(says), "{reason}; {fix}");
            assert_eq!(SeatsObserved { is_held: true, ..seen }.obstacle(&group), None);
        }
    }
}
