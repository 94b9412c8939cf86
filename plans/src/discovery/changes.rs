//! Compares two scans of a cluster. Sizes, rates and lag change all the time, and are not compared.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::family::{FindingSeverity, Proposal};
use super::inventory::{Inventory, InventorySection};

/// One difference between two scans.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EstateChange {
    /// What happened.
    pub change: ChangeKind,
    /// `family`, `topic`, `group`, `transactional id`, `connector`, `principal` or `quota`.
    pub kind: String,
    /// Its name or ID.
    pub name: String,
    /// For `changed`: each property that differs.
    pub details: Vec<String>,
}

/// How a part of the estate differs from the earlier scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ChangeKind {
    Added,
    Removed,
    Changed,
    /// The earlier scan was incomplete, so the part may have existed then.
    NowVisible,
    /// The later scan is incomplete, so the part may still exist.
    NotVisible,
}

/// The observed properties of one part, each as a set of values.
type Properties = BTreeMap<&'static str, BTreeSet<String>>;

/// The parts of one kind by name.
struct Parts {
    kind: &'static str,
    is_complete: bool,
    by_name: BTreeMap<String, Properties>,
}

/// What differs between an earlier scan and a later one.
pub fn changes(earlier: (&Inventory, &Proposal), later: (&Inventory, &Proposal)) -> Vec<EstateChange> {
    let mut changes = Vec::new();
    for (before, after) in parts(earlier).iter().zip(&parts(later)) {
        for name in before.by_name.keys().chain(after.by_name.keys()).collect::<BTreeSet<_>>() {
            let (change, details) = match (before.by_name.get(name), after.by_name.get(name)) {
                (Some(before), Some(after)) => (ChangeKind::Changed, differences(before, after)),
                (None, _) if before.is_complete => (ChangeKind::Added, Vec::new()),
                (None, _) => (ChangeKind::NowVisible, Vec::new()),
                (_, None) if after.is_complete => (ChangeKind::Removed, Vec::new()),
                (_, None) => (ChangeKind::NotVisible, Vec::new()),
            };
            if change != ChangeKind::Changed || !details.is_empty() {
                changes.push(EstateChange { change, kind: after.kind.into(), name: name.clone(), details });
            }
        }
    }
    changes
}

/// A property that only one scan has observed is not a difference.
fn differences(before: &Properties, after: &Properties) -> Vec<String> {
    let both = after.iter().filter_map(|(name, after)| Some((name, before.get(name)?, after)));
    let differing = both.filter(|(_, before, after)| before != after).map(|(name, before, after)| {
        let removed = before.difference(after).map(|value| format!("-{value}"));
        let added = after.difference(before).map(|value| format!("+{value}"));
        format!("{name}: {}", removed.chain(added).collect::<Vec<_>>().join(" "))
    });
    differing.collect()
}

fn parts((inventory, proposal): (&Inventory, &Proposal)) -> [Parts; 7] {
    let set = |values: &[String]| Some(values.iter().cloned().collect::<BTreeSet<_>>());
    let one = |value: Option<String>| value.map(|value| BTreeSet::from([value]));
    let limit = |value: Option<u64>| value.map_or("unlimited".to_owned(), |value| value.to_string());
    let part = |name: &String, properties: Vec<(&'static str, Option<BTreeSet<String>>)>| {
        let observed = properties.into_iter().filter_map(|(name, values)| Some((name, values?)));
        (name.clone(), observed.collect::<Properties>())
    };
    // A list that depends on an incomplete section would report a hidden part as removed.
    let [sees_topics, sees_groups] =
        [InventorySection::Topics, InventorySection::Groups].map(|section| inventory.is_complete(section));
    let topic_set = |names: &[String]| set(names).filter(|_| sees_topics);
    let group_set = |names: &[String]| set(names).filter(|_| sees_groups);
    let families = proposal.families.iter().map(|family| {
        let risks = family.findings.iter().filter(|finding| finding.severity != FindingSeverity::Note);
        let risks = Some(risks.map(|finding| finding.kind.label().to_owned()).collect());
        let (topics, uses, groups) =
            (topic_set(&family.topics), topic_set(&family.uses), group_set(&family.groups));
        part(&family.name, vec![("topics", topics), ("uses", uses), ("groups", groups), ("findings", risks)])
    });
    let topics = inventory.topics.iter().map(|topic| {
        let configs = topic.configs.as_ref();
        let properties = vec![
            ("topic ID", one(topic.id.clone())),
            ("partitions", one(Some(topic.partitions.to_string()))),
            ("retention.ms", one(configs.map(|configs| limit(configs.retention_ms)))),
            ("retention.bytes", one(configs.map(|configs| limit(configs.retention_bytes)))),
            ("compacted", one(configs.map(|configs| configs.is_compacted.to_string()))),
            ("timestamp type", one(configs.map(|configs| configs.timestamp_type.clone()))),
        ];
        part(&topic.name, properties)
    });
    let groups = inventory.groups.iter().map(|group| {
        let properties = vec![
            ("type", one(Some(group.group_type.clone()))),
            ("assignor", one(group.assignor.clone())),
            ("topics", group.topics.as_deref().and_then(topic_set)),
            ("members", one(group.members.as_ref().map(|members| members.len().to_string()))),
        ];
        part(&group.name, properties)
    });
    let ids = inventory.transactions.iter().flatten().filter_map(|one| one.transactional_id.as_ref());
    let connectors = inventory.connectors().map(|connector| {
        let (reads, writes) = (set(&connector.reads), set(&connector.writes));
        part(
            &connector.name,
            vec![("state", one(connector.state.clone())), ("reads", reads), ("writes", writes)],
        )
    });
    let principals = inventory.principals.iter().flatten().map(|one| {
        part(
            &one.name,
            vec![
                ("writes", topic_set(&one.writes)),
                ("reads", topic_set(&one.reads)),
                ("groups", group_set(&one.groups)),
            ],
        )
    });
    let quotas = inventory.quotas.iter().flatten().map(|quota| {
        let limits = quota.limits.iter().map(|(key, limit)| format!("{key}={limit}"));
        part(&quota.entity, vec![("limits", Some(limits.collect()))])
    });
    let of = |kind, section, by_name| Parts { kind, is_complete: inventory.is_complete(section), by_name };
    [
        Parts { kind: "family", is_complete: sees_topics && sees_groups, by_name: families.collect() },
        of("topic", InventorySection::Topics, topics.collect()),
        of("group", InventorySection::Groups, groups.collect()),
        of("transactional id", InventorySection::Transactions, ids.map(|id| part(id, Vec::new())).collect()),
        Parts {
            kind: "connector",
            // Only sampled records show which topics are Connect's.
            is_complete: [InventorySection::Connectors, InventorySection::Records]
                .iter()
                .all(|section| inventory.is_complete(*section)),
            by_name: connectors.collect(),
        },
        of("principal", InventorySection::Acls, principals.collect()),
        of("quota", InventorySection::Quotas, quotas.collect()),
    ]
}
