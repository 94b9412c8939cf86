//! The cluster from which a group fetches a partition. The members that the clusters list decide. The
//! journal's route applies only to a partition that no member can consume.

use std::collections::{BTreeMap, BTreeSet};

use crate::Side;
use crate::transition::{GroupMove, Route};

/// The members of a group on both clusters, without Towpath's own.
#[derive(Clone, Debug, Default)]
pub struct Members {
    /// The members that connect to the source.
    pub on_source: usize,
    /// The members that the target forwards to the source's coordinator. They fetch from the target.
    pub forwarded: usize,
    /// Whether Towpath has a member in the source's group, so that a member without a partition is held.
    pub is_held_on_source: bool,
    /// By topic and partition: the cluster from which the owner in the source's group fetches.
    pub assigned: BTreeMap<String, BTreeMap<i32, Side>>,
    pub active_on_target: usize,
    pub held_on_target: usize,
    /// The topics of the members in the source's group; `None` if some are hidden.
    pub source_topics: Option<BTreeSet<String>>,
    /// The topics of the active members on the target; `None` if some are hidden.
    pub target_topics: Option<BTreeSet<String>>,
}

/// Who consumes one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readers {
    /// Members or jobs consume on this side, or would if they were running.
    On(Side),
    OnBothSides,
    /// The group belongs on this side, but all subscribers of the topic wait, or a move has stopped it.
    Stopped(Side),
}

impl Readers {
    /// Whether the group needs the partition's records on this side.
    pub fn need(self, side: Side) -> bool {
        match self {
            Readers::On(own) | Readers::Stopped(own) => own == side,
            Readers::OnBothSides => true,
        }
    }
}

impl Members {
    pub fn readers(&self, record: &GroupMove, topic: &str, partition: i32) -> Readers {
        let lacks_topic =
            |topics: &Option<BTreeSet<String>>| topics.as_ref().is_some_and(|it| !it.contains(topic));
        let in_source_group = match self.assigned.get(topic).and_then(|owners| owners.get(&partition)) {
            Some(side) => Some(*side),
            None if self.is_held_on_source || lacks_topic(&self.source_topics) => None,
            // A rebalance and some assignors hide the assignments.
            None if self.on_source > 0 => Some(Side::Source),
            None if self.forwarded > 0 => Some(Side::Target),
            None => None,
        };
        // The target does not list assignments, so only the journal has the extent of a partial cutover.
        let is_in_target_group =
            self.active_on_target > 0 && !lacks_topic(&self.target_topics) && record.is_of_target(partition);
        match (in_source_group, is_in_target_group) {
            (Some(Side::Source), true) => Readers::OnBothSides,
            (_, true) => Readers::On(Side::Target),
            (Some(side), false) => Readers::On(side),
            (None, false) => self.routed(record, partition),
        }
    }

    fn routed(&self, record: &GroupMove, partition: i32) -> Readers {
        let is_on_target = record.may_read_at_target() && record.is_of_target(partition);
        let side = if is_on_target { Side::Target } else { Side::Source };
        let members = self.on_source + self.forwarded + self.active_on_target + self.held_on_target;
        if members > 0 || record.route() == Route::Draining {
            Readers::Stopped(side)
        } else {
            Readers::On(side)
        }
    }
}
