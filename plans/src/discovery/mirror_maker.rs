//! Recognises MirrorMaker 2 by the topic names of its `DefaultReplicationPolicy` (KIP-382), and by the keys
//! of its offsets, which also reveal the topics of other policies.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use super::inventory::MirrorMakerFacts;
use super::naming::listed;
use crate::model::Plan;

/// The keys of the topics that may have the offsets of MirrorMaker 2, by topic.
pub type OffsetKeys = BTreeMap<String, BTreeSet<String>>;

/// Whether one of the three connectors of MirrorMaker 2 has written this key. Their names are arbitrary.
pub fn is_mirror_maker_key(key: &str) -> bool {
    const FIELDS: [&[&str]; 3] = [
        &["cluster", "partition", "topic"],
        &["group", "partition", "topic"],
        &["sourceClusterAlias", "targetClusterAlias"],
    ];
    let Ok((_, partition)) = serde_json::from_str::<(String, BTreeMap<String, serde_json::Value>)>(key)
    else {
        return false;
    };
    FIELDS.iter().any(|fields| partition.keys().eq(fields.iter()))
}

/// The source partition in the key of an offset of `MirrorSourceConnector`.
#[derive(Deserialize)]
struct CopiedPartition {
    cluster: String,
    topic: String,
}

impl CopiedPartition {
    fn from_key(key: &str) -> Option<CopiedPartition> {
        let (_connector, partition): (String, CopiedPartition) = serde_json::from_str(key).ok()?;
        Some(partition)
    }

    /// The default policy adds the alias and `replication.policy.separator`, and `IdentityReplicationPolicy`
    /// adds nothing.
    fn local_topic(&self, topics: &BTreeSet<&str>) -> Option<String> {
        let CopiedPartition { cluster, topic } = self;
        let prefixed = [".", "_", "-", "__", ""].map(|separator| format!("{cluster}{separator}{topic}"));
        prefixed.into_iter().chain([topic.clone()]).find(|name| topics.contains(name.as_str()))
    }
}

impl MirrorMakerFacts {
    /// The remote topics, by the topic in which a dedicated MirrorMaker 2 cluster stores how far it has
    /// copied them.
    pub fn by_offsets_topic(&self) -> BTreeMap<String, Vec<&str>> {
        let mut flows: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for topic in &self.remote_topics {
            if let Some((alias, _)) = topic.split_once('.') {
                flows.entry(format!("mm2-offsets.{alias}.internal")).or_default().push(topic.as_str());
            }
        }
        flows.retain(|offsets, _| self.internal_topics.contains(offsets));
        for (offsets, copied) in &self.copied_topics {
            let remote = flows.entry(offsets.clone()).or_default();
            remote.extend(copied.iter().map(String::as_str));
            remote.sort_unstable();
            remote.dedup();
        }
        flows
    }

    /// The flows whose remote topics a plan moves without their offsets.
    pub fn missing_offsets(&self, plan: &Plan) -> Vec<MissingOffsets> {
        let mut missing = Vec::new();
        for (offsets, mut remote) in self.by_offsets_topic() {
            remote.retain(|topic| plan.mirrors(topic));
            if remote.is_empty() || plan.accounts_for(&offsets) {
                continue;
            }
            let message = format!(
                "MirrorMaker 2 writes {}, and would copy every record again on the target without its offsets in {offsets}",
                listed(&remote)
            );
            let fix = format!(
                "add {offsets} to `topics`, or to `uses` if another plan mirrors it; if that replication flow is retired, add the \
                 topic to `ignored_topics`"
            );
            missing.push(MissingOffsets { offsets_topic: offsets, message, fix });
        }
        missing
    }
}

/// Why a plan must also mirror an offsets topic.
#[derive(Debug)]
pub struct MissingOffsets {
    pub offsets_topic: String,
    pub message: String,
    pub fix: String,
}

/// `None` if no topic has the name of one of its internal topics, or one of its offsets.
pub fn mirror_maker(topics: &[&str], keys: &OffsetKeys) -> Option<MirrorMakerFacts> {
    let aliases: BTreeSet<&str> = topics.iter().filter_map(|topic| alias_in(topic)).collect();
    let mut copied_topics = copied_topics(topics, keys);
    if aliases.is_empty() && copied_topics.is_empty() {
        return None;
    }
    let written: BTreeSet<String> = copied_topics.values().flatten().cloned().collect();
    // The offsets topic of a Connect cluster that also runs other connectors stays with that cluster.
    copied_topics.retain(|offsets, _| {
        keys.get(offsets).is_some_and(|keys| keys.iter().all(|key| is_mirror_maker_key(key)))
    });
    let exists = |name: String| topics.contains(&name.as_str());
    // By default, the offset syncs are on the source of a flow, and are named after its destination.
    let is_destination = |alias: &&str| exists(format!("mm2-offset-syncs.{alias}.internal"));
    // A dedicated cluster creates its Connect topics for both directions, also if only one is enabled.
    let is_origin = |alias: &&str| {
        !is_destination(alias)
            || exists(format!("{alias}.checkpoints.internal"))
            || exists(format!("{alias}.heartbeats"))
    };
    let origins: BTreeSet<&str> = aliases.iter().copied().filter(is_origin).collect();
    let mut facts = MirrorMakerFacts::default();
    for topic in topics {
        let is_remote = topic.split_once('.').is_some_and(|(alias, _)| origins.contains(alias))
            || written.contains(*topic);
        if alias_in(topic).is_some()
            || copied_topics.contains_key(*topic)
            || *topic == "heartbeats"
            || (is_remote && topic.ends_with(".heartbeats"))
        {
            facts.internal_topics.push((*topic).to_owned());
        } else if is_remote {
            facts.remote_topics.push((*topic).to_owned());
        }
    }
    facts.destinations = aliases.iter().copied().filter(is_destination).map(str::to_owned).collect();
    facts.aliases = aliases.into_iter().map(str::to_owned).collect();
    facts.copied_topics = copied_topics;
    Some(facts)
}

/// Whether the name is usual for the offsets topic of a Connect cluster.
pub fn is_named_like_offsets(topic: &str) -> bool {
    topic.contains("offsets") && !topic.starts_with("__")
}

/// Whether the name is usual for the offsets topic of a Connect cluster that runs only MirrorMaker 2.
pub fn is_named_like_mirror_offsets(topic: &str) -> bool {
    is_named_like_offsets(topic) && (topic.contains("mirror") || topic.contains("mm2"))
}

/// The topics that MirrorMaker 2 writes, by the topic that has their offsets.
pub fn copied_topics(topics: &[&str], keys: &OffsetKeys) -> BTreeMap<String, BTreeSet<String>> {
    let topics: BTreeSet<&str> = topics.iter().copied().collect();
    let mut flows: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (offsets, keys) in keys {
        for partition in keys.iter().filter_map(|key| CopiedPartition::from_key(key)) {
            let is_heartbeats = partition.topic.rsplit('.').next() == Some("heartbeats");
            if !is_heartbeats && let Some(topic) = partition.local_topic(&topics) {
                flows.entry(offsets.clone()).or_default().insert(topic);
            }
        }
    }
    flows
}

fn alias_in(topic: &str) -> Option<&str> {
    const PREFIXES: [&str; 4] = ["mm2-configs.", "mm2-offsets.", "mm2-status.", "mm2-offset-syncs."];
    let name = topic.strip_suffix(".internal")?;
    name.strip_suffix(".checkpoints").or_else(|| PREFIXES.iter().find_map(|prefix| name.strip_prefix(prefix)))
}
