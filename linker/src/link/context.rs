//! What the comparisons of topics, configs and retention share.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use towpath_api::Difference;
use towpath_linker_mirror::Mirror;
use towpath_linker_mirror::partition::replicator::Direction;
use towpath_plans::changes::Phase;
use towpath_plans::transition::ProducersMove;
use towpath_wire::client::{TopicMetadata, TopicPartition};

use super::agreements::{AgreedTopics, Stored};

/// The source's topics that a link mirrors, by name.
pub(crate) type Selected<'a> = BTreeMap<&'a String, &'a TopicMetadata>;

pub struct SyncContext {
    pub(super) mirror: Arc<Mirror>,
    /// The journal's record of the producers, if they have ever moved.
    pub(super) moved: Mutex<Option<ProducersMove>>,
    pub(super) agreed: Stored<AgreedTopics>,
    /// What the last comparison has found.
    pub(super) differences: Mutex<BTreeSet<Difference>>,
    /// Locked during a comparison, so that the mirror does not change its direction meanwhile.
    pub(crate) comparing: tokio::sync::Mutex<()>,
}

impl SyncContext {
    pub fn new(mirror: Arc<Mirror>, moved: Option<ProducersMove>) -> SyncContext {
        SyncContext {
            mirror,
            moved: Mutex::new(moved),
            agreed: Stored::default(),
            differences: Mutex::default(),
            comparing: tokio::sync::Mutex::default(),
        }
    }

    /// Keeps the configs that the clusters agree on in the store, instead of only in memory.
    pub(crate) fn with_agreed(self, agreed: Stored<AgreedTopics>) -> SyncContext {
        SyncContext { agreed, ..self }
    }

    /// The groups' routes do not matter for a change of a topic.
    pub(crate) fn phase(&self) -> Phase {
        match self.mirror.direction() {
            Direction::Forward => Phase::Linked,
            Direction::Back if self.mirror.features.forwards_producers => Phase::WritingBack,
            Direction::Back => Phase::BothWays,
        }
    }

    /// The topics that have partitions in the mirror.
    pub(crate) fn mirrored(&self) -> BTreeSet<String> {
        self.mirror.partitions().into_iter().map(|placed| placed.replicator.id.topic.clone()).collect()
    }

    pub(crate) fn differ(&self, found: &mut BTreeSet<Difference>, topic: &str, what: String, outcome: &str) {
        let difference = Difference { topic: topic.into(), what, outcome: outcome.into() };
        if !self.differences.lock().contains(&difference) {
            tracing::info!(topic, what = %difference.what, outcome, "source topic and mirror topic differ");
        }
        found.insert(difference);
    }
}

pub(crate) fn partitions(name: &str, topic: &TopicMetadata) -> Vec<TopicPartition> {
    topic.partitions.iter().map(|partition| TopicPartition::new(name, partition.index)).collect()
}
