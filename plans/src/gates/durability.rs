//! The gate that keeps producers from moving onto topics that can lose records which the source would have
//! kept.

use super::evaluate::Finding;
use super::{Gate, GateName, Risk, Verdict, quoted};
use crate::model::format_count;

/// The maximum number of topics that the gate lists.
const LISTED_MAX: usize = 3;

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

    fn in_sync_replicas(&self) -> usize {
        self.replicas - self.lagging_replicas
    }

    fn may_clean_by(&self, policy: &str) -> bool {
        self.cleanup_policy.as_ref().is_none_or(|policies| policies.contains(policy))
    }
}

/// A side is `None` if its cluster did not describe the topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicDurability {
    pub topic: String,
    pub source: Option<Durability>,
    pub target: Option<Durability>,
}

/// The topics of a family whose target is a Kafka cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DurabilityObserved {
    pub topics: Vec<TopicDurability>,
    /// The target's address.
    pub bootstrap: String,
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
    fn of(observed: &TopicDurability) -> Weaknesses {
        let topic = &observed.topic;
        let mut found = Weaknesses::default();
        let (Some(source), Some(target)) = (&observed.source, &observed.target) else {
            found.differences.push("not described".into());
            found.steps.push(format!(
                "check that {topic} exists on both clusters, and that the service has DescribeConfigs on it"
            ));
            return found;
        };
        if target.replicas < source.replicas {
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
    pub(super) fn gate(&self) -> Gate {
        self.finding().gate(GateName::Durability, "every topic as durable as on the source".into())
    }

    fn finding(&self) -> Finding {
        let mut weak: Vec<_> = self.topics.iter().map(|it| (&it.topic, Weaknesses::of(it))).collect();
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
            fixes.extend(found.steps.iter().cloned());
            if !found.configs.is_empty() {
                fixes.push(format!(
                    "kafka-configs.sh --bootstrap-server {} --alter --entity-type topics --entity-name {} --add-config {}",
                    self.bootstrap,
                    quoted(topic),
                    quoted(&found.configs.join(","))
                ));
            }
        }
        if weak.len() > LISTED_MAX {
            listed.push(format!("and {}", format_count(weak.len() - LISTED_MAX, "more topic")));
        }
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
        DurabilityObserved { topics, bootstrap: "modern:9092".into() }.gate()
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
