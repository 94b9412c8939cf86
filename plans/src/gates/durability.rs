//! The gate that keeps producers from moving onto topics that can lose records which the source would have
//! kept.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::evaluate::Finding;
use super::{Gate, GateName, Risk, Verdict, quoted};
use crate::alarms::{Alarm, AlarmKind};
use crate::model::format_count;

/// The maximum number of topics that the gate lists.
const LISTED_MAX: usize = 3;
const LAGGING_MAX: Duration = Duration::from_secs(600);

/// How one cluster protects the records of a topic. `None` stands for a config that the cluster does not
/// report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Durability {
    /// Of the partition that has the fewest.
    pub replicas: usize,
    /// How many of these replicas are not in sync.
    pub lagging_replicas: usize,
    pub min_in_sync: Option<usize>,
    pub has_unclean_elections: bool,
    pub is_tiered: bool,
    pub cleanup_policy: Option<String>,
    pub retention_ms: Option<i64>,
    pub retention_bytes: Option<i64>,
    pub delete_retention_ms: Option<i64>,
    pub min_compaction_lag_ms: Option<i64>,
    pub max_message_bytes: Option<i64>,
}

impl Durability {
    /// The fewest replicas that have a record which was acknowledged with `acks=all`.
    pub fn acknowledging_replicas(&self) -> usize {
        self.min_in_sync.unwrap_or(1).min(self.replicas)
    }

    fn replication(&self) -> Replication {
        let Durability { replicas, min_in_sync, has_unclean_elections, is_tiered, .. } = *self;
        Replication { replicas, min_in_sync, has_unclean_elections, is_tiered }
    }

    fn in_sync_replicas(&self) -> usize {
        self.replicas - self.lagging_replicas
    }

    fn may_clean_by(&self, policy: &str) -> bool {
        self.cleanup_policy.as_ref().is_none_or(|policies| policies.contains(policy))
    }
}

/// The part of [`Durability`] that `--accept durability` accepts for good. Retention has its own alarms, and lagging
/// replicas are meant to catch up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replication {
    replicas: usize,
    min_in_sync: Option<usize>,
    has_unclean_elections: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_tiered: bool,
}

impl From<Replication> for Durability {
    fn from(
        Replication { replicas, min_in_sync, has_unclean_elections, is_tiered }: Replication,
    ) -> Durability {
        Durability { replicas, min_in_sync, has_unclean_elections, is_tiered, ..Durability::default() }
    }
}

/// A side is `None` if its cluster did not describe the topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicDurability {
    pub topic: String,
    pub source: Option<Durability>,
    pub target: Option<Durability>,
}

impl TopicDurability {
    /// How the target's replication is weaker than both the source's and the `accepted` one. `None` if a
    /// cluster did not describe the topic.
    fn weaker_replication(
        &self,
        accepted: Option<&Replication>,
        disk: Option<LocalDisk>,
    ) -> Option<Weaknesses> {
        let (source, target) = self.source.as_ref().zip(self.target.as_ref())?;
        let mut needed = source.replication();
        if let Some(accepted) = accepted {
            needed.replicas = needed.replicas.min(accepted.replicas);
            needed.min_in_sync = needed.min_in_sync.min(accepted.min_in_sync);
            needed.has_unclean_elections |= accepted.has_unclean_elections;
            needed.is_tiered &= accepted.is_tiered;
        }
        // The source's policy decides whether the topic can be tiered. The target's policy has another alarm.
        let watched = |replication: Replication, lagging_replicas| Durability {
            lagging_replicas,
            cleanup_policy: source.cleanup_policy.clone(),
            ..replication.into()
        };
        Some(Weaknesses::of(
            &TopicDurability {
                topic: self.topic.clone(),
                source: Some(watched(needed, 0)),
                target: Some(watched(target.replication(), target.lagging_replicas)),
            },
            disk,
        ))
    }
}

/// What the bundled broker keeps only on a local disk. Each of its topics then counts as one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocalDisk {
    Store,
    /// The records that are acknowledged, but not uploaded yet.
    Wal,
}

impl LocalDisk {
    pub fn cause(self) -> &'static str {
        match self {
            LocalDisk::Store => "the broker's store is a folder on one disk",
            LocalDisk::Wal => "the broker's write-ahead log is on one disk",
        }
    }

    pub fn fix(self) -> &'static str {
        match self {
            LocalDisk::Store => {
                "move the store to a bucket (docs/guides/backup.md#moving-a-folder-store-to-s3)"
            }
            LocalDisk::Wal => "restart the broker with `wal: object`, and without a folder as `wal_store`",
        }
    }
}

/// The topics of a family.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DurabilityObserved {
    pub topics: Vec<TopicDurability>,
    /// The target's address.
    pub bootstrap: String,
    /// Why the topics of a bundled target have one replica.
    pub disk: Option<LocalDisk>,
}

/// The ways in which one target topic is weaker than its source topic, or may be.
#[derive(Default)]
struct Weaknesses {
    is_certain: bool,
    differences: Vec<String>,
    /// The fixes that come before the change of configs.
    steps: Vec<String>,
    /// The arguments of `--add-config`.
    configs: Vec<String>,
}

impl Weaknesses {
    fn of(observed: &TopicDurability, disk: Option<LocalDisk>) -> Weaknesses {
        let topic = &observed.topic;
        let mut found = Weaknesses::default();
        let (Some(source), Some(target)) = (&observed.source, &observed.target) else {
            found.differences.push("not described".into());
            found.steps.push(format!(
                "check that {topic} exists on both clusters, and that the service has DescribeConfigs on it"
            ));
            return found;
        };
        if let Some(disk) = disk
            && target.replicas < source.replicas
        {
            found.is_certain = true;
            found.differences.push(format!(
                "{}, but the source has {} replicas",
                disk.cause(),
                source.replicas
            ));
            found.steps.push(disk.fix().into());
        } else if target.replicas < source.replicas {
            found.is_certain = true;
            found.differences.push(format!(
                "{} instead of {}",
                format_count(target.replicas, "replica"),
                source.replicas
            ));
            found.steps.push(format!(
                "give {topic} {} replicas on the target with kafka-reassign-partitions.sh",
                source.replicas
            ));
        } else if target.in_sync_replicas() < source.in_sync_replicas() {
            found.is_certain = true;
            found.differences.push(format!("{} in sync", format_count(target.in_sync_replicas(), "replica")));
            found.steps.push(format!("wait until the target's replicas of {topic} are in sync"));
        } else if target.acknowledging_replicas() < source.acknowledging_replicas() {
            // With too few replicas in sync, this config would make the target reject every write.
            found.add_config("min.insync.replicas", source.acknowledging_replicas(), target.min_in_sync);
        }
        if target.has_unclean_elections && !source.has_unclean_elections {
            found.add_config("unclean.leader.election.enable", false, Some(true));
        }
        // Apache Kafka cannot tier a compacted topic.
        if source.is_tiered && !target.is_tiered && !source.may_clean_by("compact") {
            found.is_certain = true;
            found.differences.push("no tiered storage".into());
            found.steps.push(format!("enable tiered storage on the target's brokers and for {topic}, with the source's local retention"));
        }
        if let Some(policy) = &source.cleanup_policy
            && ["compact", "delete"].iter().any(|it| target.may_clean_by(it) && !source.may_clean_by(it))
        {
            found.add_config("cleanup.policy", policy, target.cleanup_policy.as_ref());
        }
        if source.may_clean_by("delete") {
            found.compare_limit("retention.ms", source.retention_ms, target.retention_ms);
            found.compare_limit("retention.bytes", source.retention_bytes, target.retention_bytes);
        }
        if source.may_clean_by("compact") {
            found.compare_limit(
                "delete.retention.ms",
                source.delete_retention_ms,
                target.delete_retention_ms,
            );
            let lag_ms = source.min_compaction_lag_ms.filter(|ms| *ms > 0);
            found.compare_limit("min.compaction.lag.ms", lag_ms, target.min_compaction_lag_ms);
        }
        found.compare_limit("max.message.bytes", source.max_message_bytes, target.max_message_bytes);
        found
    }

    fn fixes(&self, topic: &str, bootstrap: &str) -> Vec<String> {
        let mut fixes = self.steps.clone();
        if !self.configs.is_empty() {
            fixes.push(format!(
                "kafka-configs.sh --bootstrap-server {bootstrap} --alter --entity-type topics --entity-name {} --add-config {}",
                quoted(topic),
                quoted(&self.configs.join(","))
            ));
        }
        fixes
    }

    fn compare_limit(&mut self, key: &str, source: Option<i64>, target: Option<i64>) {
        let limit = |value: i64| if value < 0 { i64::MAX } else { value };
        if let Some(source) = source
            && target.is_none_or(|target| limit(target) < limit(source))
        {
            self.add_config(key, source, target);
        }
    }

    fn add_config<T: std::fmt::Display>(&mut self, key: &str, source: T, target: Option<T>) {
        self.is_certain |= target.is_some();
        self.differences.push(match target {
            Some(target) => format!("{key} {target} instead of {source}"),
            None => format!("{key} not reported"),
        });
        self.configs.push(format!("{key}={source}"));
    }
}

impl DurabilityObserved {
    /// What `--accept durability` accepts, by topic.
    pub fn target_replication(&self) -> BTreeMap<String, Replication> {
        self.topics
            .iter()
            .filter_map(|it| Some((it.topic.clone(), it.target.as_ref()?.replication())))
            .collect()
    }

    /// Disregards the target's lagging replicas unless they have lagged for [`LAGGING_MAX`], because replicas lag
    /// after every restart of a broker. `since` has the time from which each topic's replicas have lagged.
    pub fn disregard_brief_lag(&mut self, since: &mut BTreeMap<String, Duration>, now: Duration) {
        for TopicDurability { topic, target, .. } in &mut self.topics {
            let Some(target) = target else { continue };
            if target.lagging_replicas == 0 {
                since.remove(topic);
            } else if now < *since.entry(topic.clone()).or_insert(now) + LAGGING_MAX {
                target.lagging_replicas = 0;
            }
        }
    }

    /// The alarms after the producer cutover. A topic that was not described keeps its `previous` alarm.
    pub fn alarms(&self, accepted: &BTreeMap<String, Replication>, previous: &[Alarm]) -> Vec<Alarm> {
        let mut alarms = Vec::new();
        for observed in &self.topics {
            let topic = &observed.topic;
            let Some(found) = observed.weaker_replication(accepted.get(topic), self.disk) else {
                alarms.extend(
                    previous.iter().find(|alarm| alarm.subject.topic.as_ref() == Some(topic)).cloned(),
                );
                continue;
            };
            if !found.differences.is_empty() {
                let cause =
                    format!("{topic} is less durable on the target: {}", found.differences.join(", "));
                let fix = found.fixes(topic, &self.bootstrap).join("; ");
                alarms.push(Alarm::new(AlarmKind::DurabilityReduced, cause, fix).of_topic(topic));
            }
        }
        alarms
    }

    pub(super) fn gate(&self) -> Gate {
        self.finding().gate(GateName::Durability, "every topic as durable as on the source".into())
    }

    fn finding(&self) -> Finding {
        let mut weak: Vec<_> =
            self.topics.iter().map(|it| (&it.topic, Weaknesses::of(it, self.disk))).collect();
        weak.retain(|(_, found)| !found.differences.is_empty());
        let observed =
            format!("{} of {}", self.topics.len() - weak.len(), format_count(self.topics.len(), "topic"));
        if weak.is_empty() {
            return Finding::pass(observed);
        }
        let mut listed = Vec::new();
        let mut fixes = Vec::new();
        for (topic, found) in weak.iter().take(LISTED_MAX) {
            listed.push(format!("{topic} ({})", found.differences.join(", ")));
            fixes.extend(found.fixes(topic, &self.bootstrap));
        }
        if weak.len() > LISTED_MAX {
            listed.push(format!("and {}", format_count(weak.len() - LISTED_MAX, "more topic")));
        }
        // All topics of a bundled target have the same fix.
        fixes.dedup();
        let listed = listed.join(", ");
        let fix = format!("{}; or pass --accept durability", fixes.join("; "));
        let finding = if weak.iter().any(|(_, found)| found.is_certain) {
            Finding::fail(observed, format!("less durable on the target: {listed}"), fix)
        } else {
            Finding::of(Verdict::Inconclusive, observed, format!("cannot be compared: {listed}"), fix)
        };
        finding.offering(Risk::Durability)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source() -> Durability {
        Durability {
            replicas: 3,
            min_in_sync: Some(2),
            has_unclean_elections: false,
            is_tiered: true,
            cleanup_policy: Some("delete".into()),
            retention_ms: Some(1_000),
            retention_bytes: Some(-1),
            max_message_bytes: Some(500),
            ..Durability::default()
        }
    }

    fn gate(target: Option<Durability>) -> Gate {
        let topics = vec![TopicDurability { topic: "views".into(), source: Some(source()), target }];
        DurabilityObserved { topics, bootstrap: "modern:9092".into(), disk: None }.gate()
    }

    #[test]
    fn each_weakness_fails_with_its_fix() {
        for (target, fix) in [
            (Durability { replicas: 2, ..source() }, "give views 3 replicas"),
            (Durability { lagging_replicas: 2, min_in_sync: Some(1), ..source() }, "are in sync; or pass"),
            (Durability { max_message_bytes: Some(499), ..source() }, "max.message.bytes=500"),
            (Durability { min_in_sync: Some(1), ..source() }, "min.insync.replicas=2"),
            (Durability { has_unclean_elections: true, ..source() }, "unclean.leader.election.enable=false"),
            (Durability { is_tiered: false, ..source() }, "enable tiered storage"),
            (
                Durability { cleanup_policy: Some("compact,delete".into()), ..source() },
                "cleanup.policy=delete",
            ),
            (Durability { retention_ms: Some(999), ..source() }, "retention.ms=1000"),
            (Durability { retention_bytes: Some(1 << 40), ..source() }, "retention.bytes=-1"),
        ] {
            let gate = gate(Some(target));
            assert!(gate.verdict == Verdict::Fail && gate.fix.contains(fix), "{gate:?}");
        }
    }

    #[test]
    fn lost_tiering_and_a_lasting_lag_raise_the_alarm() {
        let causes = |target: Durability, since: &mut BTreeMap<String, Duration>, now| {
            let topics =
                vec![TopicDurability { topic: "views".into(), source: Some(source()), target: Some(target) }];
            let mut observed = DurabilityObserved { topics, bootstrap: "modern:9092".into(), disk: None };
            observed.disregard_brief_lag(since, now);
            observed.alarms(&BTreeMap::new(), &[]).into_iter().map(|alarm| alarm.cause).collect::<String>()
        };
        let since = &mut BTreeMap::new();
        assert!(
            causes(Durability { is_tiered: false, ..source() }, since, Duration::ZERO).contains("tiered")
        );
        let lagging = || Durability { lagging_replicas: 2, ..source() };
        assert_eq!(causes(lagging(), since, Duration::ZERO), "");
        assert!(causes(lagging(), since, LAGGING_MAX).contains("1 replica in sync"));
        assert_eq!(causes(source(), since, 2 * LAGGING_MAX), "");
        assert_eq!(causes(lagging(), since, 3 * LAGGING_MAX), "");
    }

    #[test]
    fn an_equal_or_stronger_topic_passes() {
        let stronger = Durability { replicas: 4, min_in_sync: Some(3), retention_ms: Some(-1), ..source() };
        assert_eq!([gate(Some(source())).verdict, gate(Some(stronger)).verdict], [Verdict::Pass; 2]);
    }

    #[test]
    fn what_the_target_does_not_report_does_not_pass() {
        for target in [
            None,
            Some(Durability { min_in_sync: None, ..source() }),
            Some(Durability { retention_ms: None, ..source() }),
        ] {
            assert_eq!(gate(target).verdict, Verdict::Inconclusive);
        }
    }

    #[test]
    fn the_fix_never_demands_more_in_sync_replicas_than_the_topic_has() {
        let gate = gate(Some(Durability { replicas: 1, min_in_sync: Some(1), ..source() }));
        assert!(!gate.fix.contains("min.insync.replicas"), "{gate:?}");
    }
}
