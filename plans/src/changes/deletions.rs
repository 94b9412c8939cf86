//! Decides which groups delay the copy of a deletion. A cluster's administrator sees only that cluster's committed
//! offsets, and cannot know that a group on the other cluster still needs the records.

use std::collections::BTreeMap;

use crate::Side;
use crate::transition::{GroupMove, Route};

/// Whether a planned group consumes this partition on `side`. During a move, both sides count. `record` is `None`
/// if the group has never moved.
pub fn consumes_on(record: Option<&GroupMove>, side: Side, partition: i32) -> bool {
    let Some(record) = record else { return side == Side::Source };
    match record.route() {
        Route::Source => side == Side::Source,
        Route::Draining => true,
        Route::Target if record.is_of_target(partition) => side == Side::Target,
        Route::Target => side == Side::Source,
    }
}

/// The first offset of the partition that a group still needs; `None` if it does not consume the topic.
/// `committed` has the group's offsets in that topic, by partition.
pub fn first_needed(committed: &BTreeMap<i32, i64>, partition: i32) -> Option<i64> {
    if committed.is_empty() {
        return None;
    }
    Some(committed.get(&partition).copied().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transition::GroupState;

    #[test]
    fn a_group_delays_deletions_on_the_side_of_each_partition() {
        let sides = |record: Option<&GroupMove>, partition| {
            [Side::Source, Side::Target].map(|side| consumes_on(record, side, partition))
        };
        let linked = GroupMove::new("views", "ranker", 0);
        let partial = GroupMove { state: GroupState::OnTarget, share: Some(1), ..linked.clone() };
        let moving = GroupMove { state: GroupState::Draining, ..linked };
        assert_eq!(sides(None, 0), [true, false]);
        assert_eq!(sides(Some(&partial), 0), [false, true]);
        assert_eq!(sides(Some(&partial), 1), [true, false]);
        assert_eq!(sides(Some(&moving), 0), [true, true]);
    }

    #[test]
    fn a_group_needs_all_of_a_partition_in_which_it_has_not_committed_yet() {
        let committed = BTreeMap::from([(0, 7)]);
        assert_eq!([0, 1].map(|partition| first_needed(&committed, partition)), [Some(7), Some(0)]);
        assert_eq!(first_needed(&BTreeMap::new(), 0), None);
    }
}
