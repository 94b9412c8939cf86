//! Transactions on the topics of a link. Their producers change clusters only between two transactions: while the link pauses the
//! producers, a transaction that has one of its topics continues to its end, and no other transaction gets one.

use kafka_protocol::ResponseError;

use super::coordinator::{Inner, Transactions};
use super::state::Transaction;

impl Transactions {
    /// The transactional ID of an open transaction that has one of these topics. It locks every ID, so it also finds a
    /// transaction that passed [`Inner::check_linked`] just before the topics were paused.
    pub fn open_on(&self, topics: &[String]) -> Result<Option<String>, ResponseError> {
        let has_any = |state: &Transaction| state.partitions.keys().any(|topic| topics.contains(topic));
        Ok(self.list(|id, state| has_any(state).then(|| id.to_owned()))?.pop())
    }
}

impl Inner {
    /// Checks the topics that a transaction is about to get. The caller holds the lock of the transactional ID.
    pub(super) fn check_linked(
        &self,
        before: Option<&Transaction>,
        after: &Transaction,
    ) -> Result<(), ResponseError> {
        let had = || before.into_iter().flat_map(|state| state.partitions.keys());
        for name in after.partitions.keys().filter(|name| !had().any(|known| known == *name)) {
            // In this order: a pause ends only after the image shows where the producers write.
            let (is_paused, image) = (self.handover.is_held(name), self.metadata.image());
            let link_of = |name: &str| image.topic(name)?.active_link();
            let Some(link) = link_of(name) else { continue };
            let is_mirror = image.topic(name).is_some_and(|topic| topic.link().is_some());
            if is_mirror || (is_paused && !had().any(|known| link_of(known) == Some(link))) {
                return Err(ResponseError::ConcurrentTransactions);
            }
        }
        Ok(())
    }
}
