//! Finds the partitions that were added since the last comparison. A move or a diff that relied on the mirror's
//! partitions alone would omit their records.

use std::time::Duration;

use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::topics::identity::{ChangedTopic, TopicState};
use towpath_wire::client::{ClusterMetadata, TopicPartition};

use super::linked::{BOTH_SIDES, topic_state};
use super::sync::TopicSync;

/// How long a command waits for the mirror to add new partitions.
pub(crate) const NEW_PARTITIONS_WAIT_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl TopicSync {
    /// The clusters whose new partitions the link mirrors.
    pub(crate) fn followed_sides(&self) -> &'static [Side] {
        match self.mirror.origin() {
            Side::Source => &[Side::Source],
            Side::Target => BOTH_SIDES,
        }
    }

    /// Queries the clusters, and waits until the mirror has their new partitions.
    ///
    /// # Errors
    /// A cluster does not respond, or a partition is still not mirrored.
    pub(crate) async fn check_new_partitions(&self) -> Result<(), LinkerError> {
        let topics = Vec::from_iter(self.context.mirrored());
        let listed = self.list_topics(&topics, self.followed_sides()).await?;
        let deadline = self.mirror.env.elapsed() + NEW_PARTITIONS_WAIT_MAX;
        match self.await_new_partitions(&listed, deadline).await {
            Some(ChangedTopic { reason, fix }) => Err(LinkerError::refused(reason, fix)),
            None => Ok(()),
        }
    }

    /// Waits until the mirror has the listed partitions of its topics. Returns one that it still lacks at
    /// `deadline`, on the monotonic clock.
    pub(crate) async fn await_new_partitions(
        &self,
        listed: &[(Side, ClusterMetadata)],
        deadline: Duration,
    ) -> Option<ChangedTopic> {
        let env = &self.mirror.env;
        for (side, metadata) in listed {
            while let Some(id) = self.first_unmirrored(*side, metadata) {
                self.mirror.request_metadata_refresh();
                if self.has_problem_with(&id.topic) || env.elapsed() >= deadline {
                    return Some(ChangedTopic {
                        reason: format!("partition {id} of the {side} is not mirrored yet"),
                        fix: format!(
                            "resolve any alarm in `towpath status {}`, then retry",
                            self.mirror.link
                        ),
                    });
                }
                env.sleep(POLL_INTERVAL).await;
            }
        }
        None
    }

    fn first_unmirrored(&self, side: Side, metadata: &ClusterMetadata) -> Option<TopicPartition> {
        if !self.followed_sides().contains(&side) {
            return None;
        }
        for (name, known) in self.linked.active(|name| metadata.topics.contains_key(name)) {
            let topic = &metadata.topics[&name];
            let linked_id = match side {
                Side::Source => known.record.source_id,
                Side::Target => known.record.target_id,
            };
            let state = topic_state(linked_id, false, Some(topic));
            if state != Some(TopicState::Same) || !known.change.is_unchanged() {
                continue;
            }
            let mut ids = topic.partitions.iter().map(|one| TopicPartition::new(name.as_str(), one.index));
            if let Some(id) = ids.find(|id| self.mirror.partition(id).is_none()) {
                return Some(id);
            }
        }
        None
    }
}
