//! Whether a family's plan gets `offsets: identical`, and which topics have other offsets on a Kafka target.

use std::collections::BTreeSet;

use super::family::{FamilyFinding, FindingKind, FindingSeverity, ProposedFamily};
use super::inventory::{GroupForwarding, Inventory, TargetFacts, TopicFacts, TopicRole};
use super::naming::listed;
use crate::model::{format_count, format_rounded};
use crate::offsets::{AFFECTED, filling_ms};

/// A longer filling is the operator's decision.
const CHEAP_MS_MAX: u64 = 30 * 60_000;

pub(super) fn findings(
    inventory: &Inventory,
    target: &TargetFacts,
    family: &ProposedFamily,
) -> Vec<FamilyFinding> {
    if target.group_forwarding != Some(GroupForwarding::KafkaTarget) || family.topics.is_empty() {
        return Vec::new();
    }
    let topics: Vec<&TopicFacts> = family.topics.iter().filter_map(|topic| inventory.topic(topic)).collect();
    let with_metadata = groups_with_metadata(inventory, family);
    let mut metadata_note = String::new();
    if !with_metadata.is_empty() {
        metadata_note = format!(
            "; with different offsets, a move drops the commit metadata of {}, and records that it lists as finished \
             are redelivered",
            listed(&with_metadata)
        );
    }
    let different = |subjects: Vec<String>, remedy: String| FamilyFinding {
        kind: FindingKind::DifferentOffsets,
        severity: FindingSeverity::Warning,
        message: format!(
            "offsets can differ on the target, so {AFFECTED}: {}{metadata_note}",
            listed(&subjects)
        ),
        subjects,
        remedy,
    };
    let cost = match cheap_filling(inventory, target, &topics, !with_metadata.is_empty()) {
        Ok(cost) => cost,
        Err(reason) => {
            let remedy = format!(
                "translate their offsets with `towpath offsets translate`; `offsets: identical` is not proposed, because {reason}"
            );
            return vec![different(family.topics.clone(), remedy)];
        }
    };
    vec![FamilyFinding {
        kind: FindingKind::IdenticalOffsets,
        severity: FindingSeverity::Note,
        subjects: family.topics.clone(),
        message: format!("the plan keeps the source's offsets on the target; {cost}{metadata_note}"),
        remedy: "remove `offsets: identical` if no application stores offsets outside Kafka or in commit metadata; otherwise consider the \
                 permission for exact padding that `towpath plan permissions` prints"
            .into(),
    }]
}

/// The groups that consume the family's topics, and whose commit metadata may refer to offsets. A shared group
/// counts too, although it has a plan of its own.
fn groups_with_metadata(inventory: &Inventory, family: &ProposedFamily) -> Vec<String> {
    let groups = inventory.groups.iter().filter(|group| {
        group.has_unknown_metadata && group.consumed().iter().any(|topic| family.topics.contains(topic))
    });
    groups.map(|group| group.name.clone()).collect()
}

/// The cost of the filling, or why identical offsets are slow or harmful.
fn cheap_filling(
    inventory: &Inventory,
    target: &TargetFacts,
    topics: &[&TopicFacts],
    has_commit_metadata: bool,
) -> Result<String, String> {
    if !target.can_pad {
        return Err("the target cannot pad offsets exactly".into());
    }
    let kept = || topics.iter().filter(|topic| topic.role != TopicRole::Streams);
    let offsets: Option<u64> = kept().map(|topic| topic.deleted_offsets).sum();
    let offsets = offsets.ok_or("some log start offsets are not visible")?;
    let partitions: u64 =
        kept().filter(|topic| topic.deleted_offsets != Some(0)).map(|topic| topic.partitions).sum();
    let time_ms = filling_ms(offsets, partitions);
    let cost = format!("filling {} takes about {}", format_count(offsets, "offset"), format_rounded(time_ms));
    if time_ms > CHEAP_MS_MAX {
        return Err(cost);
    }
    if let Some(topic) = kept().find(|topic| is_compacted(topic)) {
        return Err(format!(
            "the compacted topic {} may have too many gaps, and some old clients return their padding as records (with the key, \
             `towpath link --dry-run` counts the gaps)",
            topic.name
        ));
    }
    let cost = if offsets == 0 { "no topic needs filling".to_owned() } else { cost };
    let transactional: BTreeSet<&String> =
        inventory.transactions.iter().flatten().flat_map(|one| &one.topics).collect();
    let drawback = if let Some(topic) = kept().find(|topic| transactional.contains(&topic.name)) {
        format!(
            "padding the transactions of {} would make searches by timestamp return earlier offsets",
            topic.name
        )
    } else if inventory.transactions.is_none()
        && let Some(topic) = kept().find(|topic| topic.producers.is_none())
    {
        format!(
            "{} may have transactions, whose padding would make searches by timestamp return earlier offsets",
            topic.name
        )
    } else {
        return Ok(cost);
    };
    // The metadata has been observed, whereas nothing shows that an application searches by timestamp.
    if has_commit_metadata { Ok(format!("{cost}, but {drawback}")) } else { Err(drawback) }
}

fn is_compacted(topic: &TopicFacts) -> bool {
    topic.configs.as_ref().is_some_and(|configs| configs.is_compacted)
}
