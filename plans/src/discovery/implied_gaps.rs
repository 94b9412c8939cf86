//! The gaps that no request reports as an error, but that follow from what the scan has observed.

use super::inventory::{Inventory, InventoryGap, InventorySection};
use crate::gates::{UnsupportedGroup, quoted};
use crate::model::format_count;

/// The topics in which coordinators keep their state, with what each holds.
const COORDINATOR_TOPICS: [(&str, InventorySection, &str); 2] = [
    ("__consumer_offsets", InventorySection::Groups, "groups"),
    ("__transaction_state", InventorySection::Transactions, "transactional IDs"),
];

impl Inventory {
    /// Completes `gaps` at the end of a scan.
    pub fn add_implied_gaps(&mut self) {
        let implied: Vec<InventoryGap> = without_coordinator(self).chain(without_topics(self)).collect();
        self.gaps.extend(implied);
        self.gaps.sort_by_key(|gap| gap.section);
        if !self.is_complete(InventorySection::Transactions) {
            self.transactions.take_if(|listed| listed.is_empty());
        }
    }
}

/// Each broker lists only the groups and transactions of the partitions that it leads.
fn without_coordinator(inventory: &Inventory) -> impl Iterator<Item = InventoryGap> {
    let is_degraded = inventory.topics.iter().any(|topic| topic.offline_partitions > 0);
    COORDINATOR_TOPICS.into_iter().filter_map(move |(name, section, what)| {
        let cause = match inventory.topic(name).map(|topic| topic.offline_partitions) {
            Some(offline @ 1..) => {
                format!("{what}: {name} has {} without a leader", format_count(offline, "partition"))
            }
            None if is_degraded && inventory.has_authorizer != Some(false) => {
                format!("{what}: some partitions have no leader, and ACLs may hide that {name} is affected")
            }
            _ => return None,
        };
        let fix = "restore the brokers of the offline partitions, and scan again".to_owned();
        Some(InventoryGap { section, cause, fix, caveat: None })
    })
}

/// DescribeGroups does not describe share groups and streams groups, and a share group has no committed
/// offsets.
fn without_topics(inventory: &Inventory) -> impl Iterator<Item = InventoryGap> {
    inventory.groups.iter().filter(|group| group.consumed().is_empty()).filter_map(|group| {
        let tool = match UnsupportedGroup::of(&group.group_type)? {
            UnsupportedGroup::Share => "kafka-share-groups.sh",
            UnsupportedGroup::Streams => "kafka-streams-groups.sh",
        };
        Some(InventoryGap {
            section: InventorySection::Groups,
            cause: format!(
                "the topics of {} group {}: the scan cannot describe it",
                group.group_type, group.name
            ),
            fix: format!("list them with {tool} --describe --group {}", quoted(&group.name)),
            caveat: None,
        })
    })
}
