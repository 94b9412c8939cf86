//! Distinguishes a group's redeployed instances on the target from the members of another application that
//! has the same group ID.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use towpath_plans::Plan;
use towpath_plans::discovery::printable;
use towpath_wire::private::{LinkGroupMember, LinkGroupState};

/// Kafka hides subscriptions during a rebalance. A new member counts as an instance after this time even so,
/// because the members of some assignors are held in a rebalance that does not end.
const HIDDEN_MAX: Duration = Duration::from_secs(10);

/// The topics by which the instances of a group are recognized.
pub struct GroupTopics<'a> {
    pub plan: &'a Plan,
    /// The subscriptions of the group's members on the source.
    pub subscribed: &'a BTreeSet<String>,
}

impl GroupTopics<'_> {
    pub fn contains(&self, topic: &str) -> bool {
        self.subscribed.contains(topic)
            || self.plan.mirrors(topic)
            || self.plan.uses.iter().any(|used| used == topic)
    }

    /// Whether the member is known to subscribe only to other topics.
    pub fn is_foreign(&self, member: &LinkGroupMember) -> bool {
        !member.topics.is_empty() && !member.topics.iter().any(|topic| self.contains(topic))
    }
}

/// Names a member and its first topic.
pub fn describe_subscriber(member: &LinkGroupMember) -> String {
    let topic = member.topics.first().map_or("other topics", String::as_str);
    format!("{} at {} subscribes to {}", printable(&member.client_id), member.client_host, printable(topic))
}

enum Kind {
    Instance,
    /// A member of another application.
    Foreign(Box<LinkGroupMember>),
    /// A rebalance has hidden the subscription since this time of the monotonic clock.
    Hidden(Duration),
}

/// What the polls have shown of each member on the target, by member ID.
#[derive(Default)]
pub struct TargetMembers(BTreeMap<String, Kind>);

impl TargetMembers {
    pub fn observe(&mut self, state: &LinkGroupState, topics: &GroupTopics<'_>, now: Duration) {
        let is_rebalancing =
            matches!(state.classic_state.as_str(), "PreparingRebalance" | "CompletingRebalance");
        let mut before = std::mem::take(&mut self.0);
        for member in &state.members {
            let kind = if topics.is_foreign(member) {
                Kind::Foreign(Box::new(member.clone()))
            } else if member.topics.is_empty() && is_rebalancing {
                match before.remove(&member.member_id) {
                    Some(Kind::Hidden(since)) if now >= since + HIDDEN_MAX => Kind::Instance,
                    Some(known) => known,
                    None => Kind::Hidden(now),
                }
            } else {
                Kind::Instance
            };
            self.0.insert(member.member_id.clone(), kind);
        }
    }

    pub fn is_instance(&self, member_id: &str) -> bool {
        matches!(self.0.get(member_id), Some(Kind::Instance))
    }

    /// One member of another application.
    pub fn foreign(&self) -> Option<&LinkGroupMember> {
        self.0.values().find_map(|kind| match kind {
            Kind::Foreign(member) => Some(member.as_ref()),
            Kind::Instance | Kind::Hidden(_) => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a member counts after polls that are 6 s apart. A poll without topics has found a rebalance.
    fn counts_after(polls: &[&str]) -> bool {
        let plan =
            Plan::from_yaml("plan.yaml", "family: views\nsource: legacy\ntarget: towpath\ntopics: [views]\n")
                .unwrap();
        let subscribed = BTreeSet::from(["retries".to_owned()]);
        let mut members = TargetMembers::default();
        for (poll, index) in polls.iter().zip(0_u64..) {
            let topics = poll.split_whitespace().map(str::to_owned).collect();
            let state = LinkGroupState {
                classic_state: if poll.is_empty() { "PreparingRebalance" } else { "Stable" }.to_owned(),
                members: vec![LinkGroupMember {
                    member_id: "a".to_owned(),
                    topics,
                    ..LinkGroupMember::default()
                }],
                ..LinkGroupState::default()
            };
            members.observe(
                &state,
                &GroupTopics { plan: &plan, subscribed: &subscribed },
                Duration::from_secs(6 * index),
            );
        }
        members.is_instance("a")
    }

    #[test]
    fn an_instance_subscribes_to_a_topic_of_the_group() {
        assert!(counts_after(&["logs views"]));
        assert!(counts_after(&["retries"]));
        assert!(!counts_after(&["logs"]));
    }

    #[test]
    fn a_rebalance_delays_a_new_member_and_changes_no_known_member() {
        assert!(!counts_after(&["", ""]));
        assert!(counts_after(&["", "", ""]));
        assert!(counts_after(&["views", ""]));
        assert!(!counts_after(&["logs", "", "", ""]));
    }
}
