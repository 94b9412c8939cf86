//! The gate that checks whether the schema IDs in a family's records mean the same on the destination
//! cluster.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::evaluate::Finding;
use super::{Gate, GateName, Risk, Verdict};
use crate::Side;
use crate::model::{Plan, Schemas, format_count};

/// The maximum number of items that the gate lists.
const LISTED_MAX: usize = 5;

/// What the registries say about the schemas of some topics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemasObserved {
    /// Both clusters name the same registry, so nothing else was observed.
    pub is_shared: bool,
    /// Why a registry could not be queried, and the fix.
    pub problem: Option<(String, String)>,
    pub topics: Vec<TopicSchemas>,
}

/// The schemas of one topic. Each is named by its ID or GUID.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicSchemas {
    pub topic: String,
    /// How many records were read.
    pub records_read: u64,
    /// How many offsets were skipped between and after these records.
    pub offsets_unread: u64,
    /// How many partitions have not been read at all.
    pub partitions_unread: u64,
    /// Schemas that are the same in both registries.
    pub equal: BTreeSet<String>,
    /// Schemas that the destination's registry lacks.
    pub missing: BTreeSet<String>,
    /// IDs that mean another schema in the destination's registry.
    pub different: BTreeSet<String>,
    /// IDs that every key or every value begins with, and that neither registry knows.
    pub unknown: BTreeSet<String>,
    /// IDs that only the destination's registry knows, although no producer has written on that side.
    #[serde(default)]
    pub uncompared: BTreeSet<String>,
    /// Schemas in a format that the configured registries cannot resolve.
    #[serde(default)]
    pub unchecked: BTreeSet<String>,
    /// Whether the destination's registry is Apicurio, whose own export keeps both kinds of ID.
    #[serde(default)]
    pub needs_export: bool,
    /// `keys` or `values`, if some begin like a schema ID and were taken for plain data.
    pub plain: BTreeSet<String>,
}

/// Evaluates the gate for a move to the side `to`.
pub fn evaluate_schemas(plan: &Plan, to: Side, seen: &SchemasObserved) -> Gate {
    let limit = format!("each schema id resolves to the same schema on the {to}");
    let mut gate = finding(plan, to, seen).gate(GateName::Schemas, limit);
    if gate.verdict != Verdict::Pass {
        gate.overrides.push(Risk::Schemas.into());
    }
    gate
}

fn finding(plan: &Plan, to: Side, seen: &SchemasObserved) -> Finding {
    const ACCEPT: &str = "or add --accept schemas";
    if let Some((cause, fix)) = &seen.problem {
        return Finding::of(Verdict::Inconclusive, "unknown", cause, format!("{fix}, {ACCEPT}"));
    }
    if seen.is_shared {
        return Finding::pass("both clusters use the same registry");
    }
    let each = |pick: fn(&TopicSchemas) -> &BTreeSet<String>| -> Vec<String> {
        let ids = seen.topics.iter().flat_map(|topic| pick(topic).iter().map(move |id| (id, &topic.topic)));
        ids.map(|(id, topic)| format!("{id} of {topic}")).collect()
    };
    let sum = |pick: fn(&TopicSchemas) -> u64| seen.topics.iter().map(pick).sum::<u64>();
    let ids =
        seen.topics.iter().flat_map(|topic| topic.equal.iter().chain(&topic.missing).chain(&topic.different));
    let ids = ids.chain(seen.topics.iter().flat_map(|topic| &topic.unchecked));
    let ids = format_count(ids.collect::<BTreeSet<_>>().len(), "schema id");
    let records = format_count(sum(|topic| topic.records_read), "record");
    let observed = match sum(|topic| topic.offsets_unread + topic.partitions_unread) {
        0 => format!("{ids} in all {records}"),
        _ => format!(
            "{ids} in the topics' subjects and a sample of {records} ({} not read)",
            format_count(sum(|topic| topic.offsets_unread), "offset")
        ),
    };
    let cluster = if to == Side::Target { &plan.target } else { &plan.source };

    let different = each(|topic| &topic.different);
    if !different.is_empty() {
        return Finding::fail(
            observed,
            format!("the registry of {cluster} has another schema under id {}", listed(&different)),
            format!(
                "ids in records are never rewritten; give the clients of {cluster} a registry or context without \
                 these ids, and set it as clusters.{cluster}.schema_registry.url, {ACCEPT}"
            ),
        );
    }
    let missing = each(|topic| &topic.missing);
    if !missing.is_empty() {
        let reason = format!("the registry of {cluster} lacks schema {}", listed(&missing));
        let fix = match (to, plan.schemas) {
            _ if seen.topics.iter().any(|topic| topic.needs_export) => format!(
                "import the schemas with their ids into the registry of {cluster}, with Apicurio's /admin/export and /admin/import"
            ),
            (Side::Target, Schemas::Copy) => {
                format!("resolve the alarm about schemas in `towpath status {}`", plan.family)
            }
            (Side::Target, Schemas::Own) => {
                "set `schemas: copy` in the topic's plan and link it again".to_owned()
            }
            (Side::Source, _) => {
                format!("import these schemas with their ids into the registry of {cluster}")
            }
        };
        return Finding::fail(observed, reason, format!("{fix}, {ACCEPT}"));
    }
    let unchecked = each(|topic| &topic.unchecked);
    if !unchecked.is_empty() {
        return Finding::of(
            Verdict::Inconclusive,
            observed,
            format!(
                "the records appear to use schema {}, which these registries cannot check",
                listed(&unchecked)
            ),
            "if the clients keep their registry, add --accept schemas; to compare the ids of two Apicurio registries, set \
             each `schema_registry.url` to an address that ends in /apis/ccompat/v6 or v7",
        );
    }
    let unknown = each(|topic| &topic.unknown);
    if !unknown.is_empty() {
        return Finding::of(
            Verdict::Inconclusive,
            observed,
            format!("the records appear to use schema {}, which neither registry knows", listed(&unknown)),
            format!("check `schema_registry.url` of both clusters in the service configuration, {ACCEPT}"),
        );
    }
    let uncompared = each(|topic| &topic.uncompared);
    if !uncompared.is_empty() {
        return Finding::of(
            Verdict::Inconclusive,
            observed,
            format!(
                "only the registry of {cluster} knows schema {}, so it was not compared",
                listed(&uncompared)
            ),
            format!("check `schema_registry.url` of both clusters in the service configuration, {ACCEPT}"),
        );
    }
    if let unread @ 1.. = sum(|topic| topic.partitions_unread) {
        return Finding::of(
            Verdict::Inconclusive,
            observed,
            format!("no record has been read yet from {}", format_count(unread, "partition")),
            format!("retry when the service has sampled each partition, {ACCEPT}"),
        );
    }
    match each(|topic| &topic.plain).as_slice() {
        [] => Finding::pass(observed),
        plain => {
            let reason = format!("the limit is met; the {} are taken for plain binary data", listed(plain));
            Finding::of(Verdict::Pass, observed, reason, "")
        }
    }
}

fn listed(items: &[String]) -> String {
    match items.split_at_checked(LISTED_MAX) {
        Some((first, more @ [_, ..])) => format!("{} and {} more", first.join(", "), more.len()),
        _ => items.join(", "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gate_passes_only_on_what_was_observed() {
        let seven = || BTreeSet::from(["7".to_owned()]);
        let read = TopicSchemas {
            topic: "views".into(),
            records_read: 2,
            equal: seven(),
            ..TopicSchemas::default()
        };
        for (topic, verdict, says) in [
            (read.clone(), Verdict::Pass, "1 schema id in all 2 records"),
            (
                TopicSchemas { offsets_unread: 9, ..read.clone() },
                Verdict::Pass,
                "a sample of 2 records (9 offsets not read)",
            ),
            (
                TopicSchemas { partitions_unread: 1, ..read.clone() },
                Verdict::Inconclusive,
                "from 1 partition",
            ),
            (
                TopicSchemas { unknown: seven(), ..read.clone() },
                Verdict::Inconclusive,
                "neither registry knows",
            ),
            (
                TopicSchemas { missing: seven(), ..read.clone() },
                Verdict::Fail,
                "modern lacks schema 7 of views",
            ),
            (TopicSchemas { different: seven(), ..read.clone() }, Verdict::Fail, "another schema under id 7"),
        ] {
            let seen = SchemasObserved { topics: vec![topic], ..SchemasObserved::default() };
            let gate = evaluate_schemas(&Plan::new("views", "legacy", "modern"), Side::Target, &seen);
            assert!(gate.verdict == verdict && format!("{gate:?}").contains(says), "{gate:?}");
        }
    }
}
