//! Finds the partitions that the source has added since the last comparison. A move or a diff that relied on the
//! mirror's partitions alone would omit their records.

use std::time::Duration;

use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::topics::identity::{ChangedTopic, TopicState};
use towpath_wire::client::{ClusterMetadata, TopicPartition};

use super::follow::Follow;
use super::linked_topics::topic_state;

const WAIT_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Follow {
    /// Queries the source, and waits until the mirror has its new partitions.
    ///
    /// # Errors
    /// A partition is still not mirrored.
    pub(crate) async fn check_new_partitions(&self) -> Result<(), LinkerError> {
        let topics = Vec::from_iter(self.mirrored());
        if topics.is_empty() || self.mirror.origin() != Side::Source {
            return Ok(());
        }
        let listing = tokio::time::timeout(WAIT_MAX, self.mirror.source.metadata(&topics));
        // The caller's own requests report a source that fails.
        let Ok(Ok(source)) = listing.await else { return Ok(()) };
        match self.await_new_partitions(&source).await {
            Some(ChangedTopic { reason, fix }) => Err(LinkerError::refused(reason, fix)),
            None => Ok(()),
        }
    }

    /// Waits until the mirror has the partitions that `source` lists for its topics. Returns one that it still lacks.
    pub(crate) async fn await_new_partitions(&self, source: &ClusterMetadata) -> Option<ChangedTopic> {
        let env = &self.mirror.env;
        let deadline = env.elapsed() + WAIT_MAX;
        loop {
            let id = self.first_unmirrored(source)?;
            self.mirror.placement_stale();
            if self.has_problem_with(&id.topic) || env.elapsed() >= deadline {
                return Some(ChangedTopic {
                    reason: format!("partition {id} of the source is not mirrored yet"),
                    fix: format!("resolve any alarm in `towpath status {}`, then retry", self.mirror.link),
                });
            }
            env.sleep(POLL_INTERVAL).await;
        }
    }

    fn first_unmirrored(&self, source: &ClusterMetadata) -> Option<TopicPartition> {
        if self.mirror.origin() != Side::Source {
            return None;
        }
        for (name, known) in self.linked.active(|name| source.topics.contains_key(name)) {
            let topic = &source.topics[&name];
            let state = topic_state(known.record.source_id, false, Some(topic));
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
