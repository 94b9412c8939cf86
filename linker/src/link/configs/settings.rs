//! Which configs of a source topic are copied to its mirror, from whatever level they come. Pure.
//!
//! A topic's effective configs come from the topic, the brokers (`log.retention.hours`, `message.max.bytes`,
//! …) and Kafka's defaults, which differ between versions. A source returns the effective value, and that is
//! what is compared. Configs that affect producers and consumers are set on the mirror topic itself, even
//! where the target's default is the same: otherwise a change of that default would reach the mirror, and
//! delete what the source keeps.

use std::collections::BTreeMap;

use towpath_linker_base::cluster::TargetFeatures;
use towpath_wire::client::admin::{ConfigSource, ConfigValue};

/// All configs of a topic, as its cluster describes them.
pub type Configs = BTreeMap<String, ConfigValue>;

/// Prefix of Towpath's own configs.
pub(crate) const OWN_CONFIGS: &str = "towpath.";
/// The configs that affect clients: which records are accepted, how long they are retained, and how they are
/// compacted.
pub(super) const COPIED: &[&str] = &[
    "cleanup.policy",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    MESSAGE_BYTES,
    AFTER,
    BEFORE,
    TIMESTAMPS,
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];
/// The configs that decide which records a topic deletes. With its own defaults, a target could delete
/// records that the source keeps.
pub(crate) const RETAINING: [&str; 3] = towpath_plans::removal::EXPIRY_CONFIGS;
pub(crate) const MESSAGE_BYTES: &str = "max.message.bytes";
pub(super) const TIMESTAMPS: &str = "message.timestamp.type";
/// Both bounds in one, until Kafka 3.9; it applies where they are not set (KIP-937).
pub(super) const DIFFERENCE: &str = "message.timestamp.difference.max.ms";
pub(super) const BEFORE: &str = "message.timestamp.before.max.ms";
pub(super) const AFTER: &str = "message.timestamp.after.max.ms";
/// Before Kafka 4.0 the default of all three bounds.
const NO_BOUND: &str = "9223372036854775807";
/// A bound that the link has suspended. A Kafka cluster checks mirrored records like new ones, and would
/// reject a backlog. The value is as good as [`NO_BOUND`], and tells the link's own setting from an
/// operator's without any state in the service.
pub(crate) const SUSPENDED: &str = "9223372036854775806";

/// The configs that depend on how a cluster is operated, and are not kept equal; but see
/// [`super::durability`]. A difference is reported if the entry has a reason.
const CLUSTER_SPECIFIC: &[(&str, Option<&str>)] = &[
    (MIN_IN_SYNC, Some("the object store replicates the target's data")),
    (UNCLEAN_ELECTIONS, Some("the target has no replica that can miss an acknowledged record")),
    ("segment.bytes", Some(OWN_SEGMENTS)),
    ("segment.ms", Some(OWN_SEGMENTS)),
    ("segment.index.bytes", None),
    ("segment.jitter.ms", None),
    ("leader.replication.throttled.replicas", None),
    ("follower.replication.throttled.replicas", None),
    ("message.format.version", None),
    ("message.downconversion.enable", None),
    ("index.interval.bytes", None),
    ("flush.messages", None),
    ("flush.ms", None),
    ("file.delete.delay.ms", None),
    ("preallocate", None),
    (TIERING, None),
    ("local.retention.ms", None),
    ("local.retention.bytes", None),
    ("remote.log.copy.disable", None),
    ("remote.log.delete.on.disable", None),
];
pub(crate) const MIN_IN_SYNC: &str = "min.insync.replicas";
pub(crate) const TIERING: &str = "remote.storage.enable";
pub(crate) const UNCLEAN_ELECTIONS: &str = "unclean.leader.election.enable";
const OWN_SEGMENTS: &str = "the target sizes its segments by its own limits";
/// Copied from the topic's own configs only: stored batches are already compressed as the brokers' config
/// says.
const COMPRESSION: (&str, &str) = ("compression.type", "the target stores batches as they are sent");

pub(crate) fn value<'a>(configs: &'a Configs, key: &str) -> Option<&'a str> {
    configs.get(key)?.value.as_deref()
}

/// Whether the topic uses the tiered storage of Apache Kafka, Confluent or Redpanda.
pub(crate) fn is_tiered(configs: &Configs) -> bool {
    [TIERING, "confluent.tier.enable", "redpanda.remote.write"]
        .iter()
        .any(|key| value(configs, key) == Some("true"))
}

/// The configs to set on the mirror of a topic that has these.
fn wanted(source: &Configs) -> BTreeMap<String, String> {
    let mut wanted: BTreeMap<String, String> = source
        .iter()
        .filter(|(name, config)| {
            let left = is_left(name) || name.starts_with(OWN_CONFIGS) || *name == DIFFERENCE;
            !left && (config.source == ConfigSource::Resource || COPIED.contains(&name.as_str()))
        })
        .filter_map(|(name, config)| Some((name.clone(), config.value.clone()?)))
        .collect();
    if let Some(both) = source.get(DIFFERENCE).and_then(|config| config.value.as_ref()) {
        for bound in [BEFORE, AFTER] {
            let value = wanted.entry(bound.to_owned()).or_insert_with(|| both.clone());
            if value == NO_BOUND {
                value.clone_from(both);
            }
        }
    }
    wanted
}

/// Whether the topic itself has each config that a link copies from every version of Kafka. Clients set few
/// of them, or none.
pub(crate) fn are_set_by_link(target: &Configs) -> bool {
    let mut always = COPIED.iter().filter(|name| ![BEFORE, AFTER, "max.compaction.lag.ms"].contains(*name));
    always.all(|name| target.get(*name).is_some_and(|config| config.source == ConfigSource::Resource))
}

/// The changes that would give the source's topic the target's configs. `None` resets a config to its
/// default. The timestamp type is not copied, so that records keep their timestamps.
pub(crate) fn wanted_back(source: &Configs, target: &Configs) -> BTreeMap<String, Option<String>> {
    let differs = |key: &String, value: &String| {
        source.get(key).is_some_and(|there| there.value.as_ref() != Some(value))
    };
    let mut at_target = wanted(target);
    at_target.extend(suspended(source, target));
    let set = at_target.into_iter().filter(|(key, value)| key != TIMESTAMPS && differs(key, value));
    let mut changes: BTreeMap<String, Option<String>> = set.map(|(key, value)| (key, Some(value))).collect();
    for (key, there) in source {
        let here = target.get(key).map(|here| here.source);
        let is_left = is_left(key) || COPIED.contains(&key.as_str());
        let was_unset = here.is_some_and(|here| here != ConfigSource::Resource);
        if there.source == ConfigSource::Resource && was_unset && !is_left {
            changes.insert(key.clone(), None);
        }
    }
    changes
}

/// The source's timestamp bounds that are suspended on the target. They apply there once producers have
/// moved.
fn suspended(source: &Configs, target: &Configs) -> BTreeMap<String, String> {
    let mut wanted = wanted(source);
    let is_suspended =
        |key: &&str| target.get(*key).is_some_and(|held| held.value.as_deref() == Some(SUSPENDED));
    let bounds = [BEFORE, AFTER].into_iter().filter(is_suspended);
    bounds.map(|key| (key.to_owned(), wanted.remove(key).unwrap_or_else(|| NO_BOUND.to_owned()))).collect()
}

/// Describes a config that is to be set to `value` on the target.
pub(crate) fn described(key: &str, value: &str) -> String {
    match value {
        SUSPENDED => format!("{key}: no limit until the producer cutover"),
        _ => format!("{key}: source {value}"),
    }
}

/// A config that differs and is not copied.
pub(super) struct Uncopied {
    pub key: String,
    pub values: String,
    pub outcome: String,
}

impl Uncopied {
    fn new(key: &str, values: impl Into<String>, outcome: impl Into<String>) -> Uncopied {
        Uncopied { key: key.to_owned(), values: values.into(), outcome: outcome.into() }
    }
}

fn left(source: &Configs, target: &Configs) -> Vec<Uncopied> {
    let reported = CLUSTER_SPECIFIC.iter().filter_map(|(name, why)| Some((*name, (*why)?)));
    let brokers_compress =
        source.get(COMPRESSION.0).is_some_and(|config| config.source != ConfigSource::Resource);
    let differing = reported.chain(brokers_compress.then_some(COMPRESSION)).filter_map(|(name, why)| {
        let there = source.get(name)?.value.as_deref()?;
        let here = target.get(name)?.value.as_deref()?;
        (there != here).then(|| {
            Uncopied::new(name, format!("source {there}, target {here}"), format!("not copied: {why}"))
        })
    });
    differing.collect()
}

/// Whether the config is specific to a cluster.
pub(super) fn is_left(name: &str) -> bool {
    CLUSTER_SPECIFIC.iter().any(|(left, _)| *left == name)
}

/// [`wanted`] for this kind of target. A Kafka cluster preserves a record's timestamp only with `CreateTime`.
pub(crate) fn wanted_on(features: TargetFeatures, source: &Configs) -> BTreeMap<String, String> {
    let mut wanted = wanted(source);
    if !features.keeps_offsets {
        wanted.insert(TIMESTAMPS.to_owned(), "CreateTime".to_owned());
        for (key, _) in bounds(source) {
            wanted.insert(key, SUSPENDED.to_owned());
        }
    }
    wanted
}

/// [`wanted`] while producers write to the target. A Kafka target keeps `CreateTime`, unless its operator has
/// chosen the source's type.
pub(super) fn wanted_after_cutover(
    features: TargetFeatures,
    source: &Configs,
    target: &Configs,
) -> BTreeMap<String, String> {
    let mut wanted = wanted(source);
    if !features.keeps_offsets && value(source, TIMESTAMPS) != value(target, TIMESTAMPS) {
        wanted.insert(TIMESTAMPS.to_owned(), "CreateTime".to_owned());
    }
    wanted.extend(suspended(source, target));
    wanted
}

/// The limits that a topic sets on the timestamps of new records.
fn bounds(source: &Configs) -> impl Iterator<Item = (String, String)> {
    wanted(source)
        .into_iter()
        .filter(|(key, value)| [BEFORE, AFTER].contains(&key.as_str()) && value != NO_BOUND)
}

/// [`left`] on this kind of target.
pub(super) fn left_on(features: TargetFeatures, source: &Configs, target: &Configs) -> Vec<Uncopied> {
    let mut left = left(source, target);
    if !features.copies_cluster_configs {
        left.iter_mut().for_each(|config| {
            config.outcome = "not copied: the config is specific to each cluster".to_owned()
        });
    }
    if !features.keeps_offsets
        && source.get(TIMESTAMPS).is_some_and(|config| config.value.as_deref() == Some("LogAppendTime"))
        && value(target, TIMESTAMPS) != Some("LogAppendTime")
    {
        let why = "not copied: records keep the timestamps that the source assigned";
        left.push(Uncopied::new(TIMESTAMPS, "source LogAppendTime, target CreateTime", why));
    }
    let suspended = suspended(source, target);
    for (key, value) in bounds(source).filter(|(key, _)| suspended.contains_key(key)) {
        let why = "not copied until the producer cutover, because it would reject mirrored records";
        left.push(Uncopied::new(&key, format!("source {value}, target no limit"), why));
    }
    if features.relies_on_replicas && is_tiered(source) && !is_tiered(target) {
        let warning =
            "warning: the target's disks must hold the topic's whole retention; enable tiered storage there";
        left.push(Uncopied::new("tiered storage", "source enabled, target disabled", warning));
    }
    // The target may elect a leader that lacks acknowledged records, whatever the source does.
    if features.relies_on_replicas && value(target, UNCLEAN_ELECTIONS) == Some("true") {
        let warning =
            "warning: an election can lose acknowledged records; set it to false on the target's topic";
        left.retain(|config| config.key != UNCLEAN_ELECTIONS);
        left.push(Uncopied::new(UNCLEAN_ELECTIONS, "target true", warning));
    }
    left
}

pub(crate) fn setting(topic: &str, key: &str) -> String {
    format!("{topic} {key}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configs(all: &[(&str, &str, ConfigSource)]) -> Configs {
        let config = |(name, value, source): &(&str, &str, ConfigSource)| {
            let value = ConfigValue { value: Some((*value).to_owned()), source: *source, read_only: false };
            ((*name).to_owned(), value)
        };
        all.iter().map(config).collect()
    }

    #[test]
    fn what_producers_and_consumers_notice_is_copied_from_the_brokers_too() {
        let source = configs(&[
            ("retention.ms", "3600000", ConfigSource::Broker),
            ("max.message.bytes", "1048588", ConfigSource::Default),
            ("min.cleanable.dirty.ratio", "0.1", ConfigSource::Resource),
            ("compression.gzip.level", "5", ConfigSource::Broker),
            ("min.insync.replicas", "2", ConfigSource::Resource),
            ("segment.bytes", "1000", ConfigSource::Resource),
            ("leader.replication.throttled.replicas", "0:1", ConfigSource::Resource),
        ]);
        let expected = [
            ("max.message.bytes", "1048588"),
            ("min.cleanable.dirty.ratio", "0.1"),
            ("retention.ms", "3600000"),
        ];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(wanted(&source), expected.into());
    }

    #[test]
    fn the_old_timestamp_bound_sets_both_new_ones_where_they_are_not_set() {
        let bounds = |before: Option<&str>, both: &str| {
            let mut source = configs(&[(DIFFERENCE, both, ConfigSource::Broker)]);
            if let Some(before) = before {
                source.extend(configs(&[
                    (BEFORE, before, ConfigSource::Broker),
                    (AFTER, NO_BOUND, ConfigSource::Default),
                ]));
            }
            let wanted = wanted(&source);
            assert_eq!(wanted.len(), 2);
            (wanted[BEFORE].clone(), wanted[AFTER].clone())
        };
        assert_eq!(bounds(None, "5"), ("5".into(), "5".into()));
        assert_eq!(bounds(Some("7"), "5"), ("7".into(), "5".into()));
        // Set although it is no bound: the target's own default, that of 4.x, rejects records that the source
        // accepts.
        assert_eq!(bounds(Some(NO_BOUND), NO_BOUND), (NO_BOUND.into(), NO_BOUND.into()));
    }

    #[test]
    fn the_configs_that_differ_on_the_target_are_listed() {
        let at = |retention, ratio| {
            configs(&[
                ("retention.ms", retention, ConfigSource::Resource),
                ("min.cleanable.dirty.ratio", "0.5", ratio),
                ("message.timestamp.type", "CreateTime", ConfigSource::Resource),
                ("min.insync.replicas", "2", ConfigSource::Resource),
            ])
        };
        let source = at("1000", ConfigSource::Resource);
        assert_eq!(wanted_back(&source, &source), BTreeMap::new());
        let mut target = at("2000", ConfigSource::Default);
        target.get_mut("message.timestamp.type").unwrap().value = Some("LogAppendTime".into());
        let expected = [("min.cleanable.dirty.ratio", None), ("retention.ms", Some("2000".to_owned()))];
        assert_eq!(
            wanted_back(&source, &target),
            expected.map(|(key, value)| (key.to_owned(), value)).into()
        );
    }

    #[test]
    fn a_suspended_bound_never_reaches_the_source() {
        let source = configs(&[(BEFORE, "5", ConfigSource::Resource), (AFTER, "7", ConfigSource::Resource)]);
        let target = configs(&[
            (BEFORE, SUSPENDED, ConfigSource::Resource),
            (AFTER, NO_BOUND, ConfigSource::Resource),
        ]);
        assert_eq!(suspended(&source, &target), [(BEFORE.to_owned(), "5".to_owned())].into());
        assert_eq!(wanted_back(&source, &target), [(AFTER.to_owned(), Some(NO_BOUND.to_owned()))].into());
    }

    #[test]
    fn configs_that_are_not_copied_are_reported_where_they_differ_with_the_reason() {
        let source = configs(&[
            ("min.insync.replicas", "2", ConfigSource::Broker),
            ("compression.type", "zstd", ConfigSource::Broker),
            ("segment.ms", "604800000", ConfigSource::Default),
            ("preallocate", "true", ConfigSource::Broker),
        ]);
        let target = configs(&[
            ("min.insync.replicas", "1", ConfigSource::Default),
            ("compression.type", "producer", ConfigSource::Default),
            ("segment.ms", "604800000", ConfigSource::Default),
            ("preallocate", "false", ConfigSource::Default),
        ]);
        let reported: Vec<String> =
            left(&source, &target).into_iter().map(|it| format!("{}: {}", it.key, it.values)).collect();
        assert_eq!(
            reported,
            ["min.insync.replicas: source 2, target 1", "compression.type: source zstd, target producer"]
        );
    }
}
