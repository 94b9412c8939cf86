//! Compares which records two sets of topic configs keep. Pure.

use crate::link::configs::settings::{Configs, value};

const POLICY: &str = "cleanup.policy";

/// Whether the value of `key` in `changed` deletes records that its value in `other` keeps.
pub(crate) fn deletes_more(key: &str, other: &Configs, changed: &Configs) -> bool {
    let has = |configs: &Configs, policy: &str| value(configs, POLICY).unwrap_or("delete").contains(policy);
    let policy = match key {
        POLICY => return ["compact", "delete"].into_iter().any(|it| has(changed, it) && !has(other, it)),
        "retention.ms" | "retention.bytes" => "delete",
        "delete.retention.ms" | "min.compaction.lag.ms" | "max.compaction.lag.ms" => "compact",
        _ => return false,
    };
    (has(other, policy) || has(changed, policy)) && is_lower(key, other, changed)
}

/// Whether the limit in `changed` is lower than that in `other`. A negative value means no limit.
pub(crate) fn is_lower(key: &str, other: &Configs, changed: &Configs) -> bool {
    let limit = |configs: &Configs| {
        let limit: i64 = value(configs, key)?.parse().ok()?;
        Some(if limit < 0 { i64::MAX } else { limit })
    };
    limit(other).zip(limit(changed)).is_some_and(|(other, changed)| changed < other)
}

#[cfg(test)]
mod tests {
    use towpath_wire::client::admin::{ConfigSource, ConfigValue};

    use super::*;

    fn configs(policy: &str, key: &str, value: &str, source: ConfigSource) -> Configs {
        let config = |value: &str| ConfigValue { value: Some(value.into()), source, read_only: false };
        let mut configs = Configs::from([(POLICY.to_owned(), config(policy))]);
        configs.insert(key.to_owned(), config(value));
        configs
    }

    #[test]
    fn a_lower_limit_or_another_policy_deletes_more() {
        for (policy, key, source, target, expected) in [
            ("delete", "retention.ms", "-1", "9", true),
            ("delete", "retention.ms", "9", "-1", false),
            ("delete", "retention.bytes", "10", "9", true),
            ("compact", "retention.ms", "-1", "9", false),
            ("compact", "min.compaction.lag.ms", "9", "0", true),
            ("delete", "delete.retention.ms", "9", "0", false),
            ("", POLICY, "delete", "compact,delete", true),
            ("", POLICY, "compact", "delete", true),
            ("", POLICY, "compact,delete", "compact", false),
        ] {
            let [source, target] =
                [source, target].map(|it| configs(policy, key, it, ConfigSource::Resource));
            assert_eq!(deletes_more(key, &source, &target), expected, "{source:?} {target:?}");
        }
    }
}
