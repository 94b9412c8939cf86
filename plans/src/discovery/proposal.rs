//! Names the families, estimates their mirrors, and puts them in order.

use std::collections::{BTreeMap, BTreeSet};

use super::family::FindingSeverity::{Blocker, Note, Warning};
use super::family::{EdgeRelation, EstateNode, LeftOut, NodeKind, Proposal, ProposedFamily};
use super::findings::Findings;
use super::grouping::{Component, GroupingOptions, group};
use super::inventory::{Inventory, InventorySection, LeaderShare, TargetFacts, TopicFacts, TopicRole};
use super::leftovers::is_of_tool;
use super::naming::{common_words, family_name, format_size, listed};
use crate::Plan;
use crate::gates::UnsupportedGroup;
use crate::model::{BrokerLoad, format_count};

/// Divides an estate into families. The same inventory always gives the same proposal.
pub fn propose(inventory: &Inventory, target: &TargetFacts, options: &GroupingOptions) -> Proposal {
    let grouping = group(inventory, target, options);
    let mut taken = BTreeSet::new();
    let mut families: Vec<ProposedFamily> =
        grouping.components.into_iter().map(|component| family(inventory, component, &mut taken)).collect();
    let owners: BTreeMap<String, String> = families
        .iter()
        .flat_map(|family| family.topics.iter().map(|topic| (topic.clone(), family.name.clone())))
        .collect();
    let findings = Findings::new(inventory, target, &families, &grouping.shared_principals);
    for family in &mut families {
        let used: BTreeSet<&String> = family.uses.iter().filter_map(|topic| owners.get(topic)).collect();
        family.depends_on = used.into_iter().cloned().collect();
        family.findings = findings.of(family);
        family.reason = reason(inventory, family);
    }
    let left_out = left_out(inventory, &families);
    Proposal { families: in_order(inventory, families), left_out }
}

fn family(inventory: &Inventory, component: Component, taken: &mut BTreeSet<String>) -> ProposedFamily {
    let names = |kind: NodeKind| -> Vec<String> {
        component.nodes.iter().filter(|node| node.kind == kind).map(|node| node.name.clone()).collect()
    };
    let used = component.edges.iter().filter(|edge| edge.relation == EdgeRelation::Uses);
    let mut family = ProposedFamily {
        topics: names(NodeKind::Topic),
        uses: used.map(|edge| edge.to.name.clone()).collect::<BTreeSet<_>>().into_iter().collect(),
        groups: names(NodeKind::Group),
        transactions: names(NodeKind::Transaction),
        connectors: names(NodeKind::Connector),
        principals: names(NodeKind::Principal),
        edges: component.edges.into_iter().collect(),
        ..ProposedFamily::default()
    };
    let topics: Vec<&TopicFacts> = family.topics.iter().filter_map(|topic| inventory.topic(topic)).collect();
    family.name = family_name(wanted_name(&family, &topics), taken);
    family.partitions = topics.iter().map(|topic| topic.partitions).sum();
    family.bytes = topics.iter().map(|topic| topic.bytes).sum();
    family.bytes_per_s = topics.iter().map(|topic| topic.bytes_per_s).sum();
    family.mirror_ms = family
        .bytes
        .and_then(|_| Plan::new("", "", "").estimate(&loads(&topics, |share| share.bytes)).catch_up_ms);
    if family.bytes.is_some() && inventory.is_complete(InventorySection::Groups) {
        let loads = loads(&topics, |share| share.bytes.saturating_sub(share.unneeded_bytes));
        let needed = Plan::new("", "", "").estimate(&loads);
        family.needed_bytes = Some(needed.held_bytes);
        family.needed_mirror_ms = needed.catch_up_ms;
    }
    family
}

/// The words that its topics begin with, or else the topic with the most edges, or else a group.
fn wanted_name<'f>(family: &'f ProposedFamily, topics: &[&'f TopicFacts]) -> &'f str {
    let derived = family.edges.iter().filter(|edge| edge.relation == EdgeRelation::OwnsByName);
    let derived: BTreeSet<&String> = derived.map(|edge| &edge.to.name).collect();
    let own = topics.iter().filter(|topic| {
        topic.role == TopicRole::Application
            && !derived.contains(&topic.name)
            && !topic.name.ends_with("-__assignor-__leader")
    });
    let own: Vec<&str> = own.map(|topic| topic.name.as_str()).collect();
    let mut edges: BTreeMap<&str, usize> = BTreeMap::new();
    for edge in family.edges.iter().filter(|edge| edge.to.kind == NodeKind::Topic) {
        *edges.entry(&edge.to.name).or_default() += 1;
    }
    let central = own.iter().rev().copied().max_by_key(|topic| edges.get(topic));
    let other = family.groups.first().or(family.topics.first());
    common_words(&own).or(central).or(other.map(String::as_str)).unwrap_or_default()
}

fn loads(topics: &[&TopicFacts], copied_bytes: fn(&LeaderShare) -> u64) -> Vec<BrokerLoad> {
    let mut loads: BTreeMap<i32, BrokerLoad> = BTreeMap::new();
    for share in topics.iter().flat_map(|topic| &topic.leaders) {
        let empty = BrokerLoad { broker_id: share.broker_id, held_bytes: 0, incoming_bytes_per_s: 0 };
        let load = loads.entry(share.broker_id).or_insert(empty);
        load.held_bytes += copied_bytes(share);
        load.incoming_bytes_per_s += share.bytes_per_s;
    }
    loads.into_values().collect()
}

fn members(inventory: &Inventory, family: &ProposedFamily) -> usize {
    family.groups.iter().filter_map(|group| inventory.group(group)).map(|group| group.member_count()).sum()
}

/// Lowest risk first: by blockers, warnings, groups, members and size. A family follows the families whose
/// topics it uses.
fn in_order(inventory: &Inventory, mut families: Vec<ProposedFamily>) -> Vec<ProposedFamily> {
    families.sort_by_cached_key(|family| {
        let findings = (family.count(Blocker), family.count(Warning));
        (findings, family.groups.len(), members(inventory, family), family.bytes, family.name.clone())
    });
    let mut placed: BTreeSet<String> = BTreeSet::new();
    let (mut ordered, mut waiting) = (Vec::with_capacity(families.len()), Vec::new());
    for family in families {
        waiting.push(family);
        while let Some(ready) =
            waiting.iter().position(|family| family.depends_on.iter().all(|used| placed.contains(used)))
        {
            let family = waiting.remove(ready);
            placed.insert(family.name.clone());
            ordered.push(family);
        }
    }
    // Grouping has merged every cycle, so no family is still waiting.
    ordered.extend(waiting);
    ordered
}

fn reason(inventory: &Inventory, family: &ProposedFamily) -> String {
    let mut parts = Vec::new();
    if !family.depends_on.is_empty() {
        parts.push(format!("uses the topics of {}", listed(&family.depends_on)));
    }
    let mut risks: Vec<&str> = family
        .findings
        .iter()
        .filter(|finding| finding.severity != Note)
        .map(|one| one.kind.label())
        .collect();
    risks.dedup();
    parts.push(if risks.is_empty() { "no blockers or warnings".to_owned() } else { risks.join(", ") });
    if !family.groups.is_empty() {
        let (groups, members) = (family.groups.len(), members(inventory, family));
        parts.push(format!("{} with {}", format_count(groups, "group"), format_count(members, "member")));
    }
    parts.extend(family.bytes.filter(|_| !family.topics.is_empty()).map(format_size));
    parts.join("; ")
}

fn left_out(inventory: &Inventory, families: &[ProposedFamily]) -> Vec<LeftOut> {
    let topics: BTreeSet<&String> = families.iter().flat_map(|family| &family.topics).collect();
    let groups: BTreeSet<&String> = families.iter().flat_map(|family| &family.groups).collect();
    let of_topics = inventory.topics.iter().filter(|topic| !topics.contains(&topic.name)).map(|topic| {
        let reason = match topic.role {
            TopicRole::Connect => "it has the state of a Connect cluster",
            TopicRole::MirrorMaker => "it is an internal topic of MirrorMaker 2",
            TopicRole::SchemaRegistry => "it has the state of a schema registry",
            _ => "it is an internal topic of the cluster",
        };
        LeftOut { node: EstateNode::new(NodeKind::Topic, &topic.name), reason: reason.into() }
    });
    let of_groups = inventory.groups.iter().filter(|group| !groups.contains(&group.name)).map(|group| {
        let reason = if !group.is_consumer() {
            format!("its protocol type is {}, so it consumes no topic", group.protocol_type)
        } else if let Some(unsupported) = UnsupportedGroup::of(&group.group_type) {
            format!("{}; {}", unsupported.reason(&group.name), unsupported.fix())
        } else if group.name.is_empty() {
            "a plan cannot name a group with an empty ID".into()
        } else if is_of_tool(group) {
            "a command-line tool has generated its ID for a single run".into()
        } else if group.topics.is_none() {
            "its topics are not visible".into()
        } else {
            "it consumes no visible topic that a plan can mirror".into()
        };
        LeftOut { node: EstateNode::new(NodeKind::Group, &group.name), reason }
    });
    of_topics.chain(of_groups).collect()
}
