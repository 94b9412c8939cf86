//! The brokers' defaults for the configs that decide which records a topic retains.
//!
//! The link turns the source's defaults into overrides of each mirror topic. A tool such as Terraform removes the
//! overrides that its own definition lacks, and after `complete` no link restores them.

use std::collections::BTreeMap;

const POLICY: &str = "cleanup.policy";
const RETENTION_MS: &str = "retention.ms";

/// Each topic config, with the broker config that has its default.
const BROKER_NAMES: [(&str, &str); 6] = [
    (POLICY, "log.cleanup.policy"),
    ("delete.retention.ms", "log.cleaner.delete.retention.ms"),
    ("max.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms"),
    ("min.compaction.lag.ms", "log.cleaner.min.compaction.lag.ms"),
    ("retention.bytes", "log.retention.bytes"),
    (RETENTION_MS, "log.retention.ms"),
];

/// The known values, by the name of the topic config.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetentionConfigs(BTreeMap<&'static str, String>);

/// An override without which a topic would retain less, or may.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NeededOverride {
    pub key: &'static str,
    pub value: String,
    /// `None` if the cluster does not report it.
    pub default: Option<String>,
}

impl RetentionConfigs {
    pub fn of_topic(value: impl Fn(&str) -> Option<String>) -> RetentionConfigs {
        RetentionConfigs(BROKER_NAMES.iter().filter_map(|&(key, _)| Some((key, value(key)?))).collect())
    }

    pub fn of_broker(value: impl Fn(&str) -> Option<String>) -> RetentionConfigs {
        let mut configs =
            BTreeMap::from_iter(BROKER_NAMES.iter().filter_map(|&(key, name)| Some((key, value(name)?))));
        // Kafka uses the finest unit that is set.
        let units =
            [("log.retention.ms", 1), ("log.retention.minutes", 60_000), ("log.retention.hours", 3_600_000)];
        let ms = units
            .into_iter()
            .find_map(|(name, unit)| Some(value(name)?.parse::<i128>().ok()?.saturating_mul(unit)));
        configs.extend(ms.map(|ms| (RETENTION_MS, ms.max(-1).to_string())));
        RetentionConfigs(configs)
    }

    /// For each config, the value that retains the most. The brokers of one cluster can differ.
    pub fn longest(all: impl IntoIterator<Item = RetentionConfigs>) -> RetentionConfigs {
        let mut longest: BTreeMap<&str, String> = BTreeMap::new();
        for (key, value) in all.into_iter().flat_map(|configs| configs.0) {
            if longest.get(key).is_none_or(|known| retains_less(key, known, &value)) {
                longest.insert(key, value);
            }
        }
        RetentionConfigs(longest)
    }

    pub fn has_retention_time(&self) -> bool {
        self.0.get(RETENTION_MS).is_some_and(|value| normalized(RETENTION_MS, value).is_some())
    }

    /// The valid values, under the names of the broker configs.
    pub fn for_brokers(&self) -> impl Iterator<Item = (&'static str, String)> {
        BROKER_NAMES.iter().filter_map(|&(key, name)| Some((name, normalized(key, self.0.get(key)?)?)))
    }

    /// Those configs of a topic that are `undeclared` overrides, and that the default of one of the `brokers`
    /// cannot replace.
    pub fn needed_overrides(
        &self,
        undeclared: impl Fn(&str) -> bool,
        brokers: &[RetentionConfigs],
    ) -> Vec<NeededOverride> {
        let mut needed = Vec::new();
        for (&key, value) in self.0.iter().filter(|(key, _)| undeclared(key) && self.has_effect(key)) {
            let defaults = Vec::from_iter(brokers.iter().filter_map(|broker| broker.0.get(key)));
            let shorter = defaults.iter().copied().find(|default| retains_less(key, default, value));
            if shorter.is_some() || defaults.len() < brokers.len().max(1) {
                needed.push(NeededOverride { key, value: value.clone(), default: shorter.cloned() });
            }
        }
        needed
    }

    fn has_effect(&self, key: &str) -> bool {
        let needed_policy = if key.starts_with("retention.") { "delete" } else { "compact" };
        key == POLICY || self.0.get(POLICY).is_none_or(|policy| policy.contains(needed_policy))
    }
}

/// The value in a form that Kafka accepts, if there is one. Redpanda reports "no limit" as -1 or as `u64::MAX`.
fn normalized(key: &str, value: &str) -> Option<String> {
    if key == POLICY {
        let is_valid = value.split(',').all(|policy| ["compact", "delete"].contains(&policy.trim()));
        return is_valid.then(|| value.to_owned());
    }
    let number = value.parse::<i128>().ok()?;
    let limit = i64::try_from(number).ok().filter(|limit| *limit >= 0);
    let valid = match key {
        RETENTION_MS | "retention.bytes" => limit.unwrap_or(-1),
        "min.compaction.lag.ms" => limit?,
        "max.compaction.lag.ms" if number == 0 => return None,
        _ => limit.unwrap_or(i64::MAX),
    };
    Some(valid.to_string())
}

fn retains_less(key: &str, value: &str, other: &str) -> bool {
    if key == POLICY {
        return ["compact", "delete"].iter().any(|policy| value.contains(policy) && !other.contains(policy));
    }
    // A negative value means no limit.
    let limit = |value: &str| value.parse::<u64>().unwrap_or(u64::MAX);
    limit(value) < limit(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broker(configs: &[(&str, &str)]) -> RetentionConfigs {
        RetentionConfigs::of_broker(|name| Some(configs.iter().find(|config| config.0 == name)?.1.to_owned()))
    }

    #[test]
    fn the_retention_time_is_read_in_each_unit_and_the_longest_is_kept() {
        let month = broker(&[("log.retention.hours", "720")]);
        let minute = broker(&[("log.retention.hours", "720"), ("log.retention.minutes", "1")]);
        let unlimited = broker(&[("log.retention.hours", "-1")]);
        assert_eq!(
            [&month, &minute, &unlimited].map(|it| it.0[RETENTION_MS].as_str()),
            ["2592000000", "60000", "-1"]
        );
        assert_eq!(RetentionConfigs::longest([minute, unlimited.clone(), month]), unlimited);
    }

    #[test]
    fn an_override_is_needed_unless_every_broker_is_known_to_retain_as_much() {
        let of = |policy, ms| broker(&[("log.cleanup.policy", policy), ("log.retention.ms", ms)]);
        for (topic, brokers, expected) in [
            (of("delete", "9"), vec![of("delete", "9"), of("delete", "-1")], vec![]),
            (of("delete", "9"), vec![of("delete", "9"), of("delete", "8")], vec![RETENTION_MS]),
            (of("compact", "9"), vec![of("delete", "8")], vec![POLICY]),
            (of("delete", "9"), vec![of("delete", "9"), broker(&[])], vec![POLICY, RETENTION_MS]),
            (of("delete", "9"), vec![], vec![POLICY, RETENTION_MS]),
        ] {
            let needed = topic.needed_overrides(|_| true, &brokers);
            assert_eq!(Vec::from_iter(needed.iter().map(|it| it.key)), expected, "{brokers:?}");
        }
    }

    #[test]
    fn brokers_get_only_values_that_kafka_accepts() {
        for (name, reported, expected) in [
            ("log.retention.bytes", "18446744073709551615", Some("-1")),
            ("log.retention.ms", "18446744073709551615", Some("-1")),
            ("log.retention.ms", "9", Some("9")),
            ("log.retention.ms", "null", None),
            ("log.cleaner.delete.retention.ms", "-1", Some("9223372036854775807")),
            ("log.cleaner.max.compaction.lag.ms", "0", None),
            ("log.cleaner.min.compaction.lag.ms", "-1", None),
            ("log.cleanup.policy", "compact,delete", Some("compact,delete")),
            ("log.cleanup.policy", "none", None),
        ] {
            let configs = broker(&[(name, reported)]);
            let written = configs.for_brokers().next().map(|(_, value)| value);
            assert_eq!(written.as_deref(), expected, "{name}={reported}");
        }
    }
}
