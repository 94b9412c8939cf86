//! The journal's record of one group.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::state::{Entry, ReportedGap};
use towpath_plans::alarms::Alarm;
use towpath_plans::transition::GroupMove;

use super::retry::{RETRY_BACKOFF, wait_to_retry};
use crate::moves::batching::FamilyGroups;

/// One group's part of the journal.
#[derive(Clone)]
pub struct GroupJournal {
    family: Arc<FamilyGroups>,
    group: String,
    /// The default record, for a group that is not in the journal.
    unmoved: Arc<GroupMove>,
    /// Cancels the retries of a write when the group's task stops.
    stop: CancellationToken,
}

impl GroupJournal {
    pub fn new(family: Arc<FamilyGroups>, group: &str, stop: CancellationToken) -> GroupJournal {
        let unmoved = Arc::new(GroupMove::new(family.link.family(), group, family.link.env.now_ms()));
        GroupJournal { family, group: group.into(), unmoved, stop }
    }

    /// Reads the record without copying it. `read` runs under the journal's lock, and must take no other lock.
    pub fn with_record<T>(&self, read: impl FnOnce(&GroupMove) -> T) -> T {
        let link = &self.family.link;
        link.journal.with(|recorded| {
            let family = recorded.families.get(link.family());
            read(family.and_then(|family| family.groups.get(&self.group)).unwrap_or(self.unmoved.as_ref()))
        })
    }

    /// The group's current record. A group that is not in the journal is on the source.
    pub fn record(&self) -> GroupMove {
        let (family, group) = (self.family.link.family(), self.group.as_str());
        let journaled = self.family.link.journal.with(|recorded| {
            recorded.families.get(family).and_then(|family| family.groups.get(group)).cloned()
        });
        journaled.unwrap_or_else(|| GroupMove::new(family, group, self.family.link.env.now_ms()))
    }

    /// The alarms about past events that no person has acknowledged.
    pub fn incidents(&self) -> Vec<Alarm> {
        let link = &self.family.link;
        link.journal.with(|recorded| recorded.incidents_of(link.family(), &self.group).to_vec())
    }

    pub fn reported_gaps(&self) -> Vec<ReportedGap> {
        let link = &self.family.link;
        link.journal.with(|recorded| recorded.reported_gaps_of(link.family(), &self.group).to_vec())
    }

    /// Appends the entry, and retries until it is durable.
    ///
    /// # Errors
    /// Another service has taken over, this service is stopping, or the entry violates an invariant.
    pub async fn append(&self, entry: Entry) -> Result<(), LinkerError> {
        if let Entry::Group(record) = &entry {
            self.family.link.halt.check_change(&self.record(), record)?;
        }
        let mut delays = RETRY_BACKOFF.delays(&self.family.link.env);
        loop {
            match self.family.link.journal.append_with_others(entry.clone()).await {
                Ok(()) => return Ok(()),
                Err(error @ LinkerError::Superseded { .. }) => return Err(error),
                Err(error) => {
                    tracing::info!(group = self.group, %error, "cannot write the journal; retrying")
                }
            }
            wait_to_retry(&self.stop, &mut delays).await?;
        }
    }

    /// Proves that this service still owns the journal, by appending the record again. Call this before
    /// removing a member from the source whose member ID is not journaled.
    ///
    /// # Errors
    /// As [`GroupJournal::append`].
    pub async fn prove_ownership(&self, record: &GroupMove) -> Result<(), LinkerError> {
        self.append(Entry::Group(Box::new(record.clone()))).await
    }
}
