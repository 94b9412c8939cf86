//! Recognises MirrorMaker 2 by the topic names of its `DefaultReplicationPolicy` (KIP-382).

use std::collections::BTreeSet;

use super::inventory::MirrorMakerFacts;

/// `None` if no topic has the name of one of its internal topics.
pub fn mirror_maker(topics: &[&str]) -> Option<MirrorMakerFacts> {
    let aliases: BTreeSet<&str> = topics.iter().filter_map(|topic| alias_in(topic)).collect();
    if aliases.is_empty() {
        return None;
    }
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
        let is_remote = topic.split_once('.').is_some_and(|(alias, _)| origins.contains(alias));
        if alias_in(topic).is_some()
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
    Some(facts)
}

fn alias_in(topic: &str) -> Option<&str> {
    const PREFIXES: [&str; 4] = ["mm2-configs.", "mm2-offsets.", "mm2-status.", "mm2-offset-syncs."];
    let name = topic.strip_suffix(".internal")?;
    name.strip_suffix(".checkpoints").or_else(|| PREFIXES.iter().find_map(|prefix| name.strip_prefix(prefix)))
}
