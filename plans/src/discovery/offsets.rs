//! What identical offsets cost on a Kafka target, and for which topics `link` will need a decision. The scan
//! reads no records, so only `link` finds the gaps that compaction and transactions have left.

use super::family::{FamilyFinding, FindingKind, FindingSeverity, ProposedFamily};
use super::inventory::{GroupForwarding, Inventory, TargetFacts, TopicRole};
use super::naming::listed;
use crate::model::{format_count, format_rounded};
use crate::offsets::{AFFECTED, filling_ms, slow_topics, topic_filling_ms, translation_fix};

pub(super) fn findings(
    inventory: &Inventory,
    target: &TargetFacts,
    family: &ProposedFamily,
) -> Vec<FamilyFinding> {
    if target.group_forwarding != Some(GroupForwarding::KafkaTarget) || family.topics.is_empty() {
        return Vec::new();
    }
    let decision = |subjects: Vec<String>, cause: String, remedy: String| {
        let mut message = format!("{cause}; with different offsets, {AFFECTED}");
        let with_metadata = groups_with_metadata(inventory, &subjects);
        if !with_metadata.is_empty() {
            message += &format!(
                ", and a move drops the commit metadata of {}, so records that it lists as finished are redelivered",
                listed(&with_metadata)
            );
        }
        FamilyFinding {
            kind: FindingKind::DifferentOffsets,
            severity: FindingSeverity::Warning,
            subjects,
            message,
            remedy,
        }
    };
    if !target.can_pad {
        let cause = "the target cannot pad offsets exactly".to_owned();
        let remedy =
            "if `link` names topics that cannot keep their offsets, set the key that it prints".to_owned();
        return vec![decision(family.topics.clone(), cause, remedy)];
    }
    let mut offsets = 0;
    let mut partitions = 0;
    let mut estimates = Vec::new();
    for topic in family.topics.iter().filter_map(|topic| inventory.topic(topic)) {
        let deleted = topic.deleted_offsets.unwrap_or(0);
        if topic.role != TopicRole::Streams && deleted > 0 {
            offsets += deleted;
            partitions += topic.partitions;
            estimates.push((topic.name.clone(), topic_filling_ms(deleted, topic.partitions)));
        }
    }
    if offsets == 0 {
        return Vec::new();
    }
    let cost = format!(
        "filling {} takes about {}",
        format_count(offsets, "offset"),
        format_rounded(filling_ms(offsets, partitions))
    );
    let slow = slow_topics(estimates);
    if !slow.is_empty() {
        let cause = format!("{cost}, mostly in {}, so `link` needs a decision", listed(&slow));
        let remedy = format!("set `offsets: identical` to wait; or {}", translation_fix(&[], &slow));
        return vec![decision(slow, cause, remedy)];
    }
    vec![FamilyFinding {
        kind: FindingKind::IdenticalOffsets,
        severity: FindingSeverity::Note,
        subjects: family.topics.clone(),
        message: format!("records keep their offsets on the target; {cost}"),
        remedy: "consider the permission for exact padding that `towpath plan permissions` prints".into(),
    }]
}

/// The groups that consume these topics, and whose commit metadata may refer to offsets. A shared group
/// counts too, although it has a plan of its own.
fn groups_with_metadata(inventory: &Inventory, topics: &[String]) -> Vec<String> {
    let groups = inventory.groups.iter().filter(|group| {
        group.has_unknown_metadata && group.consumed().iter().any(|topic| topics.contains(topic))
    });
    groups.map(|group| group.name.clone()).collect()
}
