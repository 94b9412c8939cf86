//! A group that is split between both clusters: its members here consume the partitions below its share, and
//! its members on the source consume the others.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use towpath_wire::client::TopicPartition;
use towpath_wire::consumer::{assign, is_cooperative, read_assignment, write_assignment};

use super::backing::Backing;
use super::classic::State;
use super::coordinator::Inner;
use super::state::Group;

impl Group {
    /// The partitions below this one are read here; `None`: all or none.
    pub fn share(&self) -> Option<i32> {
        self.route.as_ref().and_then(|route| route.share)
    }

    /// Whether a consumer without membership must wait for an offset that it asks for: it would read here
    /// what the source's members read. A request that names no partition never waits: kafka-go sends one
    /// after an empty assignment.
    pub fn is_elsewhere(&self, topics: &[(String, Vec<i32>)]) -> bool {
        let share = self.share().filter(|_| self.member_count() == 0);
        let is_elsewhere = |index: &i32| self.is_held() || share.is_some_and(|share| *index >= share);
        topics.iter().flat_map(|(_, indexes)| indexes).any(is_elsewhere)
    }

    /// What each member gets in the generation that is being formed, where the coordinator assigns.
    pub fn assignments(&self, backing: &dyn Backing) -> Option<Vec<(String, Bytes)>> {
        let share = self.share()?;
        let members = self.classic.awaits_assignment()?;
        let cooperative = is_cooperative(self.classic.protocol().unwrap_or_default());
        let assigned = assign(&members, |topic| given(backing, topic, share), cooperative);
        Some(assigned.into_iter().map(|(id, partitions)| (id, write_assignment(&partitions))).collect())
    }

    /// Whether its share has partitions that nobody was given: a topic has grown.
    fn lacks_partitions(&self, backing: &dyn Backing) -> bool {
        let Some(share) = self.share().filter(|_| self.classic.state() == State::Stable) else {
            return false;
        };
        let members = self.classic.subscriptions();
        let topics: BTreeSet<&String> = members.values().flat_map(|member| &member.topics).collect();
        let all = topics.iter().map(|topic| given(backing, topic, share).len()).sum::<usize>();
        let assigned = self.classic.members().flat_map(|member| read_assignment(&member.assignment));
        assigned.collect::<BTreeSet<TopicPartition>>().len() < all
    }
}

impl Inner {
    /// Gives new partitions to somebody. Members look out for them only if they lead.
    pub fn assign_new_partitions(&self) {
        for group in self.all() {
            if group.lock().lacks_partitions(&*self.backing) {
                self.change(&group, |group, now, fx| group.classic.reassign(now, fx));
            }
        }
    }
}

/// The partitions of a topic that are read here.
fn given(backing: &dyn Backing, topic: &str, share: i32) -> Range<i32> {
    0..share.min(backing.partitions_of(topic))
}
