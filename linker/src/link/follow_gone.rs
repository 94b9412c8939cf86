//! Tells a topic that was deleted on the source from one that a starting broker does not know yet. Both get the same answer.
//!
//! A new controller on ZooKeeper first tells its brokers no topic at all, and then all of them, once the brokers have opened their
//! partitions (`KafkaController.onControllerFailover` in 2.8). That can take many seconds.

use std::collections::BTreeSet;
use std::time::Duration;

use towpath_wire::client::ClusterMetadata;

use super::follow::{Follow, RECREATED_FIX};
use crate::error::{LinkerError, Side};
use crate::mirror::SourceTopic;
use crate::mirror::replicator::Halt;

/// How long a topic must be missing to count as deleted, on a source that lists others.
const GONE_FOR: Duration = Duration::from_secs(2);
/// The same on a source that lists none: it may have been the last, or the only one that the service may see.
const STARTS_WITHIN: Duration = Duration::from_secs(30);
/// A source that takes this long to list its topics may have restarted meanwhile.
const AWAY_AFTER: Duration = Duration::from_secs(5);

impl Follow {
    /// The source was `asked` for its topics then. A topic that is missing after each of two starts of a broker was not missing in between.
    pub(super) fn note_answer(&self, asked: Duration, has_answered: bool) {
        if !has_answered || self.mirror.env.elapsed() - asked > AWAY_AFTER {
            self.gone_since.lock().clear();
        }
    }

    /// Halts mirrored topics that were deleted on the source, or deleted and re-created.
    ///
    /// # Errors
    /// The source does not answer.
    pub(super) async fn check_gone(&self, source: &ClusterMetadata) -> Result<(), LinkerError> {
        let confirmed = self.confirmed_gone().await?;
        let now = self.mirror.env.elapsed();
        let mut gone_since = self.gone_since.lock();
        for placed in self.mirror.partitions() {
            let replicator = &placed.replicator;
            let topic = &replicator.id.topic;
            let mirrored = replicator.source_topic_id();
            let was = |gone: &str| format!("topic {topic} was {gone} on the source");
            let halt = |gone: &str| Halt {
                reason: format!(
                    "{} under the link; the mirror keeps what it holds (topic id {mirrored}, up to offset {})",
                    was(gone),
                    replicator.positions().target_log_end
                ),
                fix: RECREATED_FIX.into(),
                since_ms: self.mirror.env.now_ms(),
            };
            let found = SourceTopic::of(mirrored, source.topics.get(topic));
            if found != SourceTopic::Deleted {
                gone_since.remove(topic);
            }
            match found {
                SourceTopic::Deleted => {
                    let since = *gone_since.entry(topic.clone()).or_insert(now);
                    if confirmed.contains(topic) || now - since >= STARTS_WITHIN {
                        replicator.halt(halt("deleted"));
                    }
                }
                SourceTopic::Recreated => {
                    replicator.halt_instead_of(&was("deleted"), halt("deleted and re-created"))
                }
                SourceTopic::Same
                    if replicator.halted().is_some_and(|halt| halt.reason.starts_with(&was("deleted"))) =>
                {
                    tracing::info!(partition = %replicator.id, "the source shows the topic again, under the same id");
                    replicator.clear();
                }
                SourceTopic::Same | SourceTopic::WithoutId | SourceTopic::Unknown => {}
            }
        }
        Ok(())
    }

    /// The topics that have been missing for a while, and that the list of all topics lacks too. That list is expensive, so it is asked
    /// for only when a partition is about to halt.
    async fn confirmed_gone(&self) -> Result<BTreeSet<String>, LinkerError> {
        let asked = self.mirror.env.elapsed();
        let mut missing = self.gone_since.lock().clone();
        missing.retain(|_, since| asked - *since >= GONE_FOR);
        let running = self.mirror.partitions().into_iter().map(|placed| placed.replicator);
        let suspects: BTreeSet<String> = running
            .filter(|replicator| missing.contains_key(&replicator.id.topic) && replicator.halted().is_none())
            .map(|replicator| replicator.id.topic.clone())
            .collect();
        if suspects.is_empty() {
            return Ok(suspects);
        }
        let all = self.mirror.source.metadata_all().await;
        self.note_answer(asked, all.is_ok());
        Ok(left_out(suspects, &all.map_err(LinkerError::cluster(Side::Source, "list topics"))?))
    }
}

/// Those of `topics` that a broker does not list among `all`, although it knows its topics.
fn left_out(mut topics: BTreeSet<String>, all: &ClusterMetadata) -> BTreeSet<String> {
    topics.retain(|topic| !all.topics.is_empty() && !all.topics.contains_key(topic));
    topics
}

#[cfg(test)]
mod tests {
    use towpath_wire::client::TopicMetadata;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_source_that_lists_no_topic_confirms_no_deletion() {
        let gone = |listed: &[&str]| {
            let topic =
                TopicMetadata { topic_id: Uuid::nil(), internal: false, error: None, partitions: Vec::new() };
            let topics = listed.iter().map(|name| ((*name).to_owned(), topic.clone())).collect();
            let all = ClusterMetadata { topics, ..ClusterMetadata::default() };
            !left_out(BTreeSet::from(["views".to_owned()]), &all).is_empty()
        };
        assert!(!gone(&[]));
        assert!(!gone(&["carts", "views"]));
        assert!(gone(&["carts"]));
    }
}
