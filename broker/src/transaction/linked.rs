//! Transactions on the topics of a link. Their producers change clusters only between two transactions: while
//! the link pauses the producers, a transaction that has one of its topics continues to its end, and no other
//! transaction gets one.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::ResponseError;

use super::coordinator::{Inner, Transactions};
use super::shard::Entry;
use super::state::Transaction;
use crate::forward::Forwarding;
use crate::handover::Handover;

/// Why a transaction gets POLICY_VIOLATION.
pub const MIXED_TRANSACTION: &str = "a transaction on a mirror topic runs on the topic's source, so it cannot include consumer \
    offsets or topics that are written elsewhere; fix: run the application on the source until `towpath cutover FAMILY --producers`";

/// What the coordinator needs for the topics of links.
pub struct Links {
    pub handover: Arc<Handover>,
    pub forwarding: Arc<Forwarding>,
}

impl Transactions {
    /// Checks that no open transaction has one of these topics, and returns the partitions of
    /// `__transaction_state` that it has searched. It locks every ID, so it also finds a transaction that
    /// passed [`Inner::check_linked`] just before the pause.
    pub fn check_none_open(&self, topics: &[String]) -> Result<BTreeSet<i32>, String> {
        let mut searched = BTreeSet::new();
        let has_any = |state: &Transaction| state.partitions.keys().any(|topic| topics.contains(topic));
        for shard in self.inner.shards().into_iter().filter(|shard| shard.is_loaded()) {
            for entry in shard.all() {
                let entry = entry.lock();
                if entry.state.as_ref().is_some_and(has_any) {
                    return Err(format!("the transaction of {} has not ended", entry.id));
                }
            }
            searched.insert(shard.log.name.index);
        }
        Ok(searched)
    }
}

impl Inner {
    /// Checks the topics that a transaction is about to get.
    pub(super) fn check_linked(&self, entry: &Entry, after: &Transaction) -> Result<(), ResponseError> {
        let had = || entry.state.iter().flat_map(|state| state.partitions.keys());
        for name in after.partitions.keys().filter(|name| !had().any(|known| known == *name)) {
            // In this order: a pause ends only after the image shows where the producers write.
            let (is_paused, image) = (self.handover.is_held(name), self.metadata.image());
            let link_of = |name: &str| image.topic(name)?.active_link();
            if is_paused && !had().any(|known| link_of(known) == link_of(name)) {
                return Err(ResponseError::ConcurrentTransactions);
            }
            let source =
                image.topic(name).and_then(|topic| topic.link()).map(|mirror| &mirror.source_cluster_id);
            if source != after.forwarded().map(|counterpart| &counterpart.cluster_id) {
                // A first topic is on the wrong side only if its producers have just moved.
                let is_first = had().next().is_none();
                return Err(if is_first {
                    ResponseError::ConcurrentTransactions
                } else {
                    self.reject_mixed(&entry.id)
                });
            }
        }
        Ok(())
    }

    /// An owner that has not learned of a producer rollback yet must not append the batches of a forwarded
    /// transaction.
    pub(super) fn check_not_mirrored(
        &self,
        state: &Transaction,
        partitions: &[(&str, i32)],
    ) -> Result<(), ResponseError> {
        let is_mirror =
            |name: &str| self.metadata.image().topic(name).is_some_and(|topic| topic.link().is_some());
        if state.forwarded().is_some() && partitions.iter().any(|(topic, _)| is_mirror(topic)) {
            Err(ResponseError::ConcurrentTransactions)
        } else {
            Ok(())
        }
    }

    /// Most responses have no field for the reason.
    pub(super) fn reject_mixed(&self, transactional_id: &str) -> ResponseError {
        if let Some(repeated) = self.link_warnings.due() {
            tracing::warn!(transactional_id, repeated, "{MIXED_TRANSACTION}");
        }
        ResponseError::PolicyViolation
    }
}
