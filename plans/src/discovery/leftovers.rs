//! Recognizes groups and committed offsets that no application needs.

use super::family::{FamilyFinding, FindingKind, FindingSeverity, ProposedFamily};
use super::inventory::{GroupFacts, Inventory};
use super::naming::listed;
use crate::gates::shell_option;

/// Whether one of Kafka's command-line tools has generated the group ID. Its next run has another ID, so no
/// member would ever follow the group to the target.
pub(super) fn is_of_tool(group: &GroupFacts) -> bool {
    let number =
        ["console-consumer-", "perf-consumer-"].iter().find_map(|prefix| group.name.strip_prefix(prefix));
    number.is_some_and(|number| number.parse::<u32>().is_ok())
}

/// A note for each group of the family that has offsets of topics that it no longer consumes.
pub(super) fn unused_offsets(inventory: &Inventory, family: &ProposedFamily) -> Vec<FamilyFinding> {
    let mut findings = Vec::new();
    for group in family.groups.iter().filter_map(|name| inventory.group(name)) {
        let topics = &group.unsubscribed_topics;
        if topics.is_empty() {
            continue;
        }
        let options: Vec<String> = topics.iter().map(|topic| shell_option("--topic", topic)).collect();
        findings.push(FamilyFinding {
            kind: FindingKind::Leftover,
            severity: FindingSeverity::Note,
            subjects: vec![group.name.clone()],
            message: format!("group {} has committed offsets for topics that no member subscribes to: {}", group.name, listed(topics)),
            remedy: format!(
                "the offsets move with the group; to separate the group from these topics, run kafka-consumer-groups.sh with \
                 --delete-offsets {} {}, and scan again",
                shell_option("--group", &group.name),
                options.join(" ")
            ),
        });
    }
    findings
}
