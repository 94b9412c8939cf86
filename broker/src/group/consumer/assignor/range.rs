//! The assignor `range`.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::{Assignee, Subscribed};
use crate::group::records::PartitionSet;

/// Divides each topic into consecutive ranges. Static members come first, in the order of their instance ids,
/// so that a restart does not change their ranges. The first members get the remainder.
pub(super) fn assign(topics: &BTreeMap<Uuid, Subscribed>, members: &[Assignee]) -> Vec<PartitionSet> {
    let mut order: Vec<(usize, &Assignee)> = members.iter().enumerate().collect();
    order.sort_by_key(|(_, member)| (member.instance_id.is_none(), member.instance_id, member.member_id));
    let mut assigned = vec![PartitionSet::new(); members.len()];
    for (id, topic) in topics {
        // Members beyond the number of partitions get none.
        let subscribers = order.iter().filter(|(_, member)| topic.includes(member));
        let subscribers: Vec<usize> =
            subscribers.map(|(index, _)| *index).take(topic.partitions as usize).collect();
        let count = subscribers.len() as i32;
        let mut start = 0;
        for (rank, index) in (0..).zip(subscribers) {
            let end = start + topic.partitions / count + i32::from(rank < topic.partitions % count);
            assigned[index].extend((start..end).map(|partition| (*id, partition)));
            start = end;
        }
    }
    assigned
}
