//! Whether the topics that a group consumes are still those for which its offsets were made, whichever link owns
//! them.

use std::collections::BTreeSet;
use std::time::Duration;

use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::safeguard::Safeguard;
use towpath_plans::topics::identity::{ChangedTopic, TopicChanges};
use towpath_plans::transition::{MoveKind, Position};
use towpath_wire::client::ClusterMetadata;

use super::owning_links::{OwningLink, Topics};
use crate::link::topics::linked::BOTH_SIDES;
use crate::link::topics::new_partitions::NEW_PARTITIONS_WAIT_MAX;

pub fn topics_of(positions: &[Position]) -> BTreeSet<String> {
    positions.iter().map(|at| at.topic.clone()).collect()
}

#[derive(Default)]
struct Listing {
    metadata: Vec<(Side, ClusterMetadata)>,
    by_link: Vec<(OwningLink, TopicChanges)>,
}

impl Topics {
    /// What the owning links have found at their last comparisons.
    pub fn known_changes(&self) -> TopicChanges {
        let mut changes = TopicChanges::default();
        if Safeguard::TopicIds.is_on() {
            for owner in self.owning_links() {
                changes.merge(owner.link.topic_sync.linked.changes());
            }
        }
        changes
    }

    /// Queries `sides`. Call this after reading committed offsets, and before committing them elsewhere.
    ///
    /// # Errors
    /// A cluster does not respond, or the state of a topic is unknown.
    pub async fn observe_changes(
        &self,
        topics: &BTreeSet<String>,
        sides: &[Side],
    ) -> Result<TopicChanges, LinkerError> {
        let mut changes = TopicChanges::default();
        for (_, of_link) in Box::pin(self.changes_by_link(topics, sides)).await?.by_link {
            changes.merge(of_link);
        }
        Ok(changes)
    }

    /// The first of these topics that either cluster has deleted or re-created. Also waits until new partitions are
    /// mirrored, and reports one that is not, except for a rollback.
    ///
    /// # Errors
    /// As [`Topics::observe_changes`].
    pub async fn changed_topic(
        &self,
        verb: MoveKind,
        topics: &[String],
    ) -> Result<Option<ChangedTopic>, LinkerError> {
        let topics: BTreeSet<String> = topics.iter().cloned().collect();
        let Listing { metadata, by_link } = Box::pin(self.changes_by_link(&topics, BOTH_SIDES)).await?;
        if let Some(changed) =
            by_link.iter().find_map(|(owner, changes)| owner.link.topic_sync.first_of(changes))
        {
            return Ok(Some(changed));
        }
        for (owner, _) in &by_link {
            let deadline = owner.link.env.elapsed() + NEW_PARTITIONS_WAIT_MAX;
            let unmirrored = owner.link.topic_sync.await_new_partitions(&metadata, deadline).await;
            if unmirrored.is_some() && verb == MoveKind::Cutover {
                return Ok(unmirrored);
            }
        }
        Ok(None)
    }

    /// Queries the clusters, and waits until all partitions of these topics are mirrored. Returns one that is not
    /// mirrored after `wait_max`.
    ///
    /// # Errors
    /// A cluster does not respond.
    pub async fn await_new_partitions(
        &self,
        topics: &[String],
        wait_max: Duration,
    ) -> Result<Option<ChangedTopic>, LinkerError> {
        let topics: BTreeSet<String> = topics.iter().cloned().collect();
        let (owners, linked) = self.owners_and_linked(&topics);
        let Some(first) = owners.first() else { return Ok(None) };
        let mut sides = BOTH_SIDES.to_vec();
        sides.retain(|side| owners.iter().any(|owner| owner.link.topic_sync.followed_sides().contains(side)));
        let listed = first.link.topic_sync.list_topics(&linked, &sides).await?;
        let deadline = first.link.env.elapsed() + wait_max;
        let mut unmirrored = None;
        for owner in &owners {
            let of_link = owner.link.topic_sync.await_new_partitions(&listed, deadline).await;
            unmirrored = unmirrored.or(of_link);
        }
        Ok(unmirrored)
    }

    /// A shared group consumes the topics of many links, so each cluster gets one request for all of them.
    async fn changes_by_link(
        &self,
        topics: &BTreeSet<String>,
        sides: &[Side],
    ) -> Result<Listing, LinkerError> {
        let (owners, linked) = self.owners_and_linked(topics);
        let Some(first) = owners.first() else { return Ok(Listing::default()) };
        let listed = first.link.topic_sync.list_topics(&linked, sides).await?;
        let mut by_link = Vec::new();
        for owner in owners {
            let changes = owner.link.topic_sync.changes_in(topics, &listed).await?;
            by_link.push((owner, changes));
        }
        Ok(Listing { metadata: listed, by_link })
    }

    /// The links that mirror any of `topics`, and the topics among them that these links mirror.
    fn owners_and_linked(&self, topics: &BTreeSet<String>) -> (Vec<OwningLink>, Vec<String>) {
        let mut owners = Vec::new();
        let mut linked = Vec::new();
        if !topics.is_empty() {
            for owner in self.owning_links() {
                let own = owner.link.topic_sync.linked_among(topics);
                if !own.is_empty() {
                    linked.extend(own);
                    owners.push(owner);
                }
            }
        }
        (owners, linked)
    }
}
