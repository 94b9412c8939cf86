//! A topic's effective configs, parsed for the storage and the partitions.

use super::{BrokerDefaults, Configs, items, topic_config};

/// The effective settings of one topic: set values over defaults.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicSettings {
    /// What happens to old records.
    pub cleanup: Cleanup,
    /// How long records are kept, ms; `None`: forever.
    pub retention_ms: Option<i64>,
    /// Most bytes a partition keeps; `None`: no limit.
    pub retention_bytes: Option<u64>,
    /// Largest segment, bytes.
    pub segment_bytes: u64,
    /// Longest time a segment stays open, ms.
    pub segment_ms: i64,
    /// Largest record batch, bytes.
    pub message_bytes_max: usize,
    /// Whose clock sets the timestamps.
    pub timestamp_type: TimestampType,
    /// How far a timestamp may lie before the broker's clock, ms.
    pub timestamp_before_max_ms: i64,
    /// How far a timestamp may lie after the broker's clock, ms.
    pub timestamp_after_max_ms: i64,
    /// How long tombstones and markers stay readable, ms.
    pub delete_retention_ms: i64,
    /// Shortest time a record stays uncompacted, ms.
    pub compaction_lag_min_ms: i64,
    /// Longest time a record may stay uncompacted, ms.
    pub compaction_lag_max_ms: i64,
    /// Share of uncompacted data at which compaction begins.
    pub dirty_ratio_min: f64,
}

/// `cleanup.policy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cleanup {
    /// By retention.
    pub delete: bool,
    /// By key.
    pub compact: bool,
}

/// `message.timestamp.type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimestampType {
    /// The producer's clock.
    CreateTime,
    /// The broker's clock.
    LogAppendTime,
}

/// The value of a config that is set on a topic with these configs, or else on brokers. An invalid value
/// (written by another version) counts as not set.
pub fn value_set<'a>(name: &str, configs: &'a Configs, brokers: BrokerDefaults<'a>) -> Option<&'a str> {
    let config = topic_config(name)?;
    let own = configs.get(name).map(String::as_str);
    own.into_iter().chain(brokers.values(config)).find(|value| config.validate(value).is_ok())
}

impl TopicSettings {
    /// The effective settings: the topic's configs, then the brokers' defaults, then Kafka's.
    pub fn of(configs: &Configs, brokers: BrokerDefaults) -> TopicSettings {
        let set = |name: &str| value_set(name, configs, brokers);
        let text = |name: &str| {
            let default = || topic_config(name).and_then(|config| config.default);
            set(name).or_else(default).unwrap_or_default()
        };
        // Every default parses (the tables' tests check it), so the zero is never used.
        let number = |name: &str| text(name).trim().parse::<i64>().unwrap_or(0);
        // Before Kafka 3.6 one key set both limits. It applies where the newer keys are not set.
        let skew = |name: &str| match set("message.timestamp.difference.max.ms") {
            Some(both) if set(name).is_none() => both.trim().parse().unwrap_or(i64::MAX),
            _ => number(name),
        };
        let policies = text("cleanup.policy");
        TopicSettings {
            cleanup: Cleanup {
                delete: items(policies).any(|policy| policy == "delete"),
                compact: items(policies).any(|policy| policy == "compact"),
            },
            retention_ms: Some(number("retention.ms")).filter(|ms| *ms >= 0),
            retention_bytes: u64::try_from(number("retention.bytes")).ok(),
            segment_bytes: number("segment.bytes").unsigned_abs(),
            segment_ms: number("segment.ms"),
            message_bytes_max: usize::try_from(number("max.message.bytes")).unwrap_or(0),
            timestamp_type: match text("message.timestamp.type") {
                "LogAppendTime" => TimestampType::LogAppendTime,
                _ => TimestampType::CreateTime,
            },
            timestamp_before_max_ms: skew("message.timestamp.before.max.ms"),
            timestamp_after_max_ms: skew("message.timestamp.after.max.ms"),
            delete_retention_ms: number("delete.retention.ms"),
            compaction_lag_min_ms: number("min.compaction.lag.ms"),
            compaction_lag_max_ms: number("max.compaction.lag.ms"),
            dirty_ratio_min: text("min.cleanable.dirty.ratio").trim().parse().unwrap_or(0.5),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_configs_a_topic_has_kafkas_defaults() {
        let settings = TopicSettings::of(&Configs::new(), BrokerDefaults::default());
        assert_eq!(settings.cleanup, Cleanup { delete: true, compact: false });
        assert_eq!(settings.retention_ms, Some(604_800_000));
        assert_eq!(settings.retention_bytes, None);
        assert_eq!(settings.segment_bytes, 1 << 30);
        assert_eq!(settings.message_bytes_max, 1_048_588);
        assert_eq!(settings.timestamp_type, TimestampType::CreateTime);
        assert_eq!(settings.timestamp_after_max_ms, 3_600_000);
    }

    #[test]
    fn set_values_override_defaults_unless_they_are_invalid() {
        let configs = [
            ("cleanup.policy", "compact"),
            ("retention.ms", "-1"),
            ("retention.bytes", "100"),
            ("max.message.bytes", "a lot"),
            ("message.timestamp.type", "LogAppendTime"),
        ];
        let configs = configs.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let settings = TopicSettings::of(&configs, BrokerDefaults::default());
        assert_eq!(settings.cleanup, Cleanup { delete: false, compact: true });
        assert_eq!((settings.retention_ms, settings.retention_bytes), (None, Some(100)));
        assert_eq!(settings.message_bytes_max, 1_048_588);
        assert_eq!(settings.timestamp_type, TimestampType::LogAppendTime);
    }

    #[test]
    fn defaults_of_the_broker_and_then_of_all_brokers_apply_where_the_topic_has_no_value() {
        let configs = |configs: &[(&str, &str)]| -> Configs {
            configs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
        };
        let own = configs(&[("log.retention.ms", "2"), ("log.cleanup.policy", "shred")]);
        let shared = configs(&[
            ("log.retention.ms", "3"),
            ("log.cleanup.policy", "compact"),
            ("message.max.bytes", "9"),
        ]);
        let brokers = BrokerDefaults { own: Some(&own), shared: Some(&shared) };
        let settings = TopicSettings::of(&configs(&[("max.message.bytes", "7")]), brokers);
        assert_eq!((settings.message_bytes_max, settings.retention_ms), (7, Some(2)));
        assert!(settings.cleanup.compact, "an invalid value is skipped");
    }

    #[test]
    fn the_key_of_older_clients_limits_timestamps_in_both_directions() {
        let mut configs =
            Configs::from([("message.timestamp.difference.max.ms".to_owned(), "5000".to_owned())]);
        let skew = |configs: &Configs| {
            let settings = TopicSettings::of(configs, BrokerDefaults::default());
            (settings.timestamp_before_max_ms, settings.timestamp_after_max_ms)
        };
        assert_eq!(skew(&configs), (5_000, 5_000));
        configs.insert("message.timestamp.after.max.ms".to_owned(), "60".to_owned());
        assert_eq!(skew(&configs), (5_000, 60));
    }
}
