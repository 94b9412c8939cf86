//! Finds the configs with which the target keeps fewer records than the source.
//!
//! The source is the copy for a rollback, so the link never copies such a value to it. The usual cause is a
//! topic operator, such as Strimzi's, which periodically removes the overrides that its own definition of the
//! topic lacks.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_wire::client::admin::ConfigSource;

use super::settings::{Configs, value};

const POLICY: &str = "cleanup.policy";
const MESSAGE_BYTES: &str = "max.message.bytes";
const WATCHED: [&str; 7] = [
    POLICY,
    "retention.ms",
    "retention.bytes",
    "delete.retention.ms",
    "min.compaction.lag.ms",
    "max.compaction.lag.ms",
    MESSAGE_BYTES,
];
/// The link restores an override within seconds, so the alarm must last until the operator's next
/// reconciliation.
const ALARM_MS: u64 = AlarmKind::RetentionChanged.lasts_ms();
const ALARM_MINUTES: u64 = ALARM_MS / 60_000;
/// An operator changes all topics alike. Further configs are reported when these have been fixed.
const REPORTED_MAX: usize = 10;

/// Whether the target's value of `key` deletes records that the source's value keeps.
pub(super) fn deletes_more(key: &str, source: &Configs, target: &Configs) -> bool {
    let has = |configs: &Configs, policy: &str| value(configs, POLICY).unwrap_or("delete").contains(policy);
    let policy = match key {
        POLICY => return ["compact", "delete"].into_iter().any(|it| has(target, it) && !has(source, it)),
        "retention.ms" | "retention.bytes" => "delete",
        "delete.retention.ms" | "min.compaction.lag.ms" | "max.compaction.lag.ms" => "compact",
        _ => return false,
    };
    (has(source, policy) || has(target, policy)) && is_lower(key, source, target)
}

/// Whether the target's limit is lower than the source's. A negative value means no limit.
fn is_lower(key: &str, source: &Configs, target: &Configs) -> bool {
    let limit = |configs: &Configs| {
        let limit: i64 = value(configs, key)?.parse().ok()?;
        Some(if limit < 0 { i64::MAX } else { limit })
    };
    limit(source).zip(limit(target)).is_some_and(|(source, target)| target < source)
}

/// What the comparisons of one link have shown, by topic and config.
#[derive(Default)]
pub(super) struct RetentionWatch {
    topics: Mutex<BTreeMap<String, BTreeMap<&'static str, WatchedConfig>>>,
}

#[derive(Default)]
struct WatchedConfig {
    /// Whether the target's topic has had an override. A topic that was created beforehand has none at first.
    was_overridden: bool,
    /// The value that both sides had at the latest comparison.
    shared: Option<String>,
    finding: Option<Finding>,
}

struct Finding {
    cause: Cause,
    on_source: String,
    on_target: String,
    last_seen: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// The override is gone, so the target's default applies.
    Removed,
    /// The override has another value.
    Changed,
    /// The same, while the target follows the source. The link restores the source's value.
    Overwritten,
}

impl RetentionWatch {
    /// Returns the overrides to restore on the target. `is_copied_back` says whether the source follows the
    /// target in a config.
    pub fn observe(
        &self,
        topic: &str,
        source: &Configs,
        target: &Configs,
        is_copied_back: impl Fn(&str) -> bool,
        now: Duration,
    ) -> BTreeMap<String, String> {
        let mut topics = self.topics.lock();
        let configs = topics.entry(topic.to_owned()).or_default();
        let mut removed = BTreeMap::new();
        for key in WATCHED {
            let (Some(on_source), Some(on_target)) = (value(source, key), value(target, key)) else {
                continue;
            };
            let is_overridden = target.get(key).is_some_and(|it| it.source == ConfigSource::Resource);
            let watched = configs.entry(key).or_default();
            watched.was_overridden |= is_overridden;
            let is_removed = !is_overridden && (watched.was_overridden || is_copied_back(key));
            let was_equal = watched.shared.as_deref() == Some(on_source);
            watched.shared = (on_source == on_target).then(|| on_source.to_owned());
            let deletes = deletes_more(key, source, target);
            let rejects = key == MESSAGE_BYTES && is_lower(key, source, target);
            let cause = if is_removed && (deletes || rejects) {
                removed.insert(key.to_owned(), on_source.to_owned());
                Cause::Removed
            } else if deletes && is_copied_back(key) {
                Cause::Changed
            } else if deletes && was_equal {
                Cause::Overwritten
            } else {
                // A removal is harmless once the source has the target's default too.
                watched.finding.take_if(|it| it.cause == Cause::Changed || it.on_target == on_source);
                continue;
            };
            watched.finding = Some(Finding {
                cause,
                on_source: on_source.into(),
                on_target: on_target.into(),
                last_seen: now,
            });
        }
        removed
    }

    pub fn alarms(&self, now: Duration) -> Vec<Alarm> {
        let topics = self.topics.lock();
        let mut alarms = Vec::new();
        for (topic, configs) in topics.iter() {
            for (key, watched) in configs {
                if let Some(finding) = &watched.finding
                    && finding.is_active(now)
                    && alarms.len() < REPORTED_MAX
                {
                    alarms.push(finding.alarm(topic, key));
                }
            }
        }
        alarms
    }
}

impl Finding {
    /// The link does not restore a changed override, so only a later comparison ends that finding.
    fn is_active(&self, now: Duration) -> bool {
        self.cause == Cause::Changed || now < self.last_seen + Duration::from_millis(ALARM_MS)
    }

    fn alarm(&self, topic: &str, key: &str) -> Alarm {
        let Finding { on_source, on_target, .. } = self;
        let if_intended = format!("if the change is intended, set {key}={on_target} on both clusters");
        let in_tool = format!(
            "set {key}={on_source} in the tool that manages the target's topics, such as a Strimzi KafkaTopic, or give MirrorMaker 2 \
             sync.topic.configs.enabled=false; {if_intended}"
        );
        let (cause, fix) = match self.cause {
            Cause::Removed => (
                format!(
                    "{key}={on_source} was removed from {topic} on the target in the last {ALARM_MINUTES} minutes, and \
                     the default {on_target} can delete or reject records that the source keeps"
                ),
                in_tool,
            ),
            Cause::Overwritten => (
                format!(
                    "{key}={on_target} was set for {topic} on the target in the last {ALARM_MINUTES} minutes, and can delete records \
                     that the source keeps"
                ),
                in_tool,
            ),
            Cause::Changed => (
                format!(
                    "with {key}={on_target}, the target deletes records of {topic} that the source keeps"
                ),
                format!("set {key}={on_source} on the target; {if_intended}"),
            ),
        };
        Alarm::new(AlarmKind::RetentionChanged, cause, fix).of_topic(topic).named(key)
    }
}

#[cfg(test)]
mod tests {
    use towpath_wire::client::admin::ConfigValue;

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

    #[test]
    fn only_a_change_on_the_target_raises_the_alarm_before_the_producer_cutover() {
        let kept = |ms| configs("delete", "retention.ms", ms, ConfigSource::Resource);
        for (polls, alarms) in [
            ([("-1", "-1"), ("-1", "9"), ("-1", "-1")], 1),
            ([("9", "9"), ("-1", "9"), ("-1", "-1")], 0),
            ([("-1", "-1"), ("-1", "9"), ("9", "9")], 0),
        ] {
            let watch = RetentionWatch::default();
            for (source, target) in polls {
                watch.observe("views", &kept(source), &kept(target), |_| false, Duration::ZERO);
            }
            assert_eq!(watch.alarms(Duration::ZERO).len(), alarms, "{polls:?}");
        }
    }

    #[test]
    fn the_alarm_about_a_changed_override_lasts_until_a_comparison_ends_it() {
        let kept = |ms| configs("delete", "retention.ms", ms, ConfigSource::Resource);
        let watch = RetentionWatch::default();
        let later = Duration::from_secs(3_600);
        watch.observe("views", &kept("-1"), &kept("9"), |_| true, Duration::ZERO);
        assert_eq!(watch.alarms(later).len(), 1);
        watch.observe("views", &kept("-1"), &kept("-1"), |_| true, later);
        assert!(watch.alarms(later).is_empty());
    }

    #[test]
    fn the_alarm_about_a_removed_override_outlasts_its_restoration() {
        let watch = RetentionWatch::default();
        let source = configs("delete", "retention.ms", "-1", ConfigSource::Resource);
        let default = configs("delete", "retention.ms", "9", ConfigSource::Default);
        for (second, target, alarms) in
            [(0, &default, 0), (5, &source, 0), (10, &default, 1), (130, &source, 1), (310, &source, 0)]
        {
            let now = Duration::from_secs(second);
            watch.observe("views", &source, target, |_| false, now);
            assert_eq!(watch.alarms(now).len(), alarms, "at {second} s");
        }
    }
}
