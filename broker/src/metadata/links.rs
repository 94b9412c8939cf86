//! What the image of a cluster has about links: their pauses of producers, and the state that travels with
//! their partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use towpath_wire::private::Forwarded;

use super::Image;

/// No broker whose image has a hold admits produce requests or new transactions for its topics. That includes
/// the new owner of a partition, so partitions may be transferred meanwhile.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerHold {
    /// Random.
    pub id: u64,
    pub attempt: u64,
    pub topics: BTreeSet<String>,
    /// After this time, any broker ends the hold.
    pub for_ms: u64,
}

/// What the owner of a linked partition keeps in memory. A transfer hands it over; a restart or a takeover
/// resets it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LinkProgress {
    pub forwarded: Forwarded,
    /// The markers of forwarded transactions that follow `forwarded` on the source, or will.
    pub markers_due: i64,
    /// The latest producers that the source has acknowledged, by their ID there.
    pub producers: BTreeMap<i64, SourceProducer>,
    /// The records before this offset were deleted on request, so the link deletes them on the source too.
    pub deleted_before: i64,
    /// Only set in a transfer: the owner's own value can be awaited.
    pub written_back: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceProducer {
    /// The offset after its last batch.
    pub end: i64,
    /// The number of that batch's transaction.
    pub transaction: Option<u32>,
}

impl Image {
    /// By the name of the link.
    pub fn holds(&self) -> impl Iterator<Item = (&String, &ProducerHold)> {
        self.cluster.iter().flat_map(|cluster| &cluster.holds)
    }

    pub fn hold_of(&self, link: &str) -> Option<&ProducerHold> {
        self.cluster.as_ref()?.holds.get(link)
    }

    /// A broker that has failed cannot confirm that its forwarded requests have settled.
    pub(super) fn end_holds(&mut self) {
        if let Some(cluster) = &mut self.cluster {
            Arc::make_mut(cluster).holds.clear();
        }
    }
}
