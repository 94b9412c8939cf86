//! Decides which groups can have `redeploy: rolling`, and says why the others cannot.

use super::applications::companions_of;
use super::findings::may_commit_unobserved;
use super::inventory::{GroupFacts, GroupForwarding, Inventory};
use crate::gates::{Obstacle, is_internal_topic};
use crate::topics::is_state_topic;

impl GroupForwarding {
    /// Why no group can be forwarded.
    pub fn obstacle(self) -> Option<Obstacle> {
        let (reason, fix) = match self {
            Self::Available => return None,
            Self::KafkaTarget => (
                "the target is a Kafka cluster, which does not forward requests",
                "run `towpath cutover --when-ready` before the owner redeploys",
            ),
            Self::OldBroker => ("the target's broker is too old to forward groups", "upgrade the broker"),
            Self::UnknownSource => (
                "the target's broker has no connection to the source",
                "add the source under `sources:` in the broker configuration, and restart the broker",
            ),
            Self::NoAuthorizer => (
                "only the source enforces ACLs, so any client of the target could join the group and commit its offsets",
                "enable authorization on the target (docs/guides/broker-authentication.md#acls)",
            ),
        };
        Some(Obstacle { reason: reason.into(), fix: fix.into() })
    }
}

fn keeps_state(inventory: &Inventory, group: &GroupFacts) -> bool {
    let is_state = |topic: &str| is_state_topic(&group.name, topic) || is_internal_topic(&group.name, topic);
    let of_streams = inventory.topics_beginning_with(&group.name);
    let of_quix = inventory.topics_beginning_with(&format!("changelog__{}", group.name));
    of_streams.iter().chain(of_quix).any(|topic| is_state(&topic.name)) && {
        let topics: Vec<&str> = inventory.topics.iter().map(|topic| topic.name.as_str()).collect();
        companions_of(inventory, group, group.consumed(), &topics).iter().any(|it| is_state(&it.topic))
    }
}

/// Why the group must be held on every target.
pub(super) fn held_because(inventory: &Inventory, group: &GroupFacts) -> Option<&'static str> {
    let mut transactions = inventory.transactions.iter().flatten();
    let mut members = group.members.iter().flatten();
    if group.streams.is_some() {
        Some("Kafka Streams cannot run on both clusters at once")
    } else if keeps_state(inventory, group) {
        Some("the application restores its state from changelog topics")
    } else if transactions.any(|producer| producer.groups.contains(&group.name)) {
        Some("the offsets are committed in transactions")
    } else if group.commits_without_members || may_commit_unobserved(group, inventory.observed_ms) {
        Some("the consumers may use assign() instead of joining the group")
    } else if group.has_regex {
        Some("the members subscribe by a regular expression of KIP-848")
    } else if group.must_stop {
        Some("the members must leave the group for a cutover")
    } else if members.any(|member| member.client_id.starts_with("connector-consumer-")) {
        Some("a sink connector moves to another Connect cluster")
    } else if group.members.is_none() {
        Some("the members are not visible")
    } else {
        None
    }
}
