//! The server-side assignors, which compute a group's target assignment.

mod range;
mod uniform;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use uuid::Uuid;

use crate::group::records::PartitionSet;
use crate::group::topics::Topic;

/// The assignors that a member can name in `group.remote.assignor`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::EnumString, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Assignor {
    /// Balances the number of partitions, and moves as few as possible.
    Uniform,
    /// Gives each member one range of each topic, so that topics with equal partition counts are
    /// co-partitioned.
    Range,
}

/// One member as an assignor sees it.
pub(super) struct Assignee<'a> {
    pub member_id: &'a str,
    pub instance_id: Option<&'a str>,
    /// The index of its subscription.
    pub subscription: usize,
    pub previous: &'a PartitionSet,
}

/// One topic that members subscribe to.
struct Subscribed {
    partitions: i32,
    /// The indexes of the subscriptions that contain the topic, in ascending order.
    subscriptions: Vec<usize>,
}

impl Assignor {
    pub fn name(self) -> &'static str {
        self.into()
    }

    pub(super) fn named(name: &str) -> Option<Assignor> {
        name.parse().ok()
    }

    /// Gives each partition of the subscriptions to one subscriber, and returns the partitions in the order
    /// of `members`.
    pub(super) fn assign(self, subscriptions: &[Vec<Topic>], members: &[Assignee]) -> Vec<PartitionSet> {
        let mut topics: BTreeMap<Uuid, Subscribed> = BTreeMap::new();
        for (index, subscription) in subscriptions.iter().enumerate() {
            for topic in subscription {
                let new = || Subscribed { partitions: topic.partitions, subscriptions: Vec::new() };
                topics.entry(topic.id).or_insert_with(new).subscriptions.push(index);
            }
        }
        match self {
            Assignor::Uniform => uniform::assign(&topics, subscriptions.len(), members),
            Assignor::Range => range::assign(&topics, members),
        }
    }
}

impl Subscribed {
    fn includes(&self, member: &Assignee) -> bool {
        self.subscriptions.binary_search(&member.subscription).is_ok()
    }
}
