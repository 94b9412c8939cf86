//! Distinguishes a topic that was deleted on the source from one that a starting broker does not know yet.
//! The response is the same for both.
//!
//! A new controller on ZooKeeper first sends its brokers no topics, and then all topics, once the brokers
//! have opened their partitions (`KafkaController.onControllerFailover` in 2.8). That can take many seconds.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use towpath_linker_mirror::SourceTopic;
use towpath_linker_mirror::replicator::HaltKind;
use towpath_wire::client::ClusterMetadata;

use super::follow::Follow;

/// How long a topic must be missing to count as deleted, on a source that lists others.
const GONE_FOR: Duration = Duration::from_secs(2);
/// The same on a source that lists none: it may have been the last, or the only one that the service may see.
const STARTS_WITHIN: Duration = Duration::from_secs(30);
/// A source that takes this long to list its topics may have restarted meanwhile.
const AWAY_AFTER: Duration = Duration::from_secs(5);

/// When each mirrored topic was first missing, on the monotonic clock.
#[derive(Default)]
pub(super) struct GoneSince(Mutex<BTreeMap<String, Duration>>);

impl GoneSince {
    /// Forgets missing topics if the source, which `took` this long to list them, may have restarted. A topic
    /// that is missing after each of two starts of a broker was not missing in between.
    pub(super) fn note_response(&self, took: Duration, has_answered: bool) {
        if !has_answered || took > AWAY_AFTER {
            self.0.lock().clear();
        }
    }

    /// Notes that `topic` is missing `now`; returns for how long it has been.
    fn note_missing(&self, topic: &str, now: Duration) -> Duration {
        now - *self.0.lock().entry(topic.to_owned()).or_insert(now)
    }

    fn forget(&self, topic: &str) {
        self.0.lock().remove(topic);
    }

    /// Whether `topic` has been missing for [`GONE_FOR`].
    fn is_gone(&self, topic: &str, now: Duration) -> bool {
        self.0.lock().get(topic).is_some_and(|since| now - *since >= GONE_FOR)
    }
}

impl Follow {
    /// Halts mirrored topics that were deleted on the source, or deleted and re-created.
    pub(super) async fn check_gone(&self, source: &ClusterMetadata) {
        let now = self.mirror.env.elapsed();
        // The list of all topics is expensive.
        let all = match self.is_about_to_halt(now) {
            true => self.mirror.source.metadata_all_uncached().await.ok(),
            false => None,
        };
        for placed in self.mirror.partitions() {
            let replicator = &placed.replicator;
            let topic = &replicator.id.topic;
            let mirrored = replicator.source_topic_id();
            let halt = |kind: HaltKind, gone: &str| {
                let reason = format!(
                    "topic {topic} was {gone} on the source while it was linked; the mirror topic keeps its records \
                     (topic id {mirrored}, up to offset {})",
                    replicator.positions().target_log_end
                );
                self.mirror.halt_permanently(replicator, kind, reason);
            };
            let found = SourceTopic::of(mirrored, source.topics.get(topic));
            if found != SourceTopic::Deleted {
                self.gone_since.forget(topic);
            }
            match found {
                SourceTopic::Deleted => {
                    if is_deleted(topic, self.gone_since.note_missing(topic, now), all.as_ref()) {
                        halt(HaltKind::TopicDeleted, "deleted");
                    }
                }
                SourceTopic::Recreated => halt(HaltKind::TopicRecreated, "deleted and re-created"),
                SourceTopic::Same if replicator.halt_kind() == Some(HaltKind::TopicDeleted) => {
                    tracing::info!(partition = %replicator.id, "the source lists the topic again, with the same id");
                    replicator.clear();
                }
                SourceTopic::Same | SourceTopic::WithoutId | SourceTopic::Unknown => {}
            }
        }
    }

    /// Whether the topic of a partition that still runs has been missing for a while.
    fn is_about_to_halt(&self, now: Duration) -> bool {
        self.mirror.partitions().iter().any(|placed| {
            self.gone_since.is_gone(&placed.replicator.id.topic, now) && placed.replicator.halted().is_none()
        })
    }
}

/// `all`: the source's list of all topics, if it gave one.
fn is_deleted(topic: &str, missing_for: Duration, all: Option<&ClusterMetadata>) -> bool {
    let is_left_out = all.is_some_and(|all| !all.topics.is_empty() && !all.topics.contains_key(topic));
    missing_for >= if is_left_out { GONE_FOR } else { STARTS_WITHIN }
}

#[cfg(test)]
mod tests {
    use towpath_wire::client::TopicMetadata;
    use uuid::Uuid;

    use super::*;

    /// After how many seconds the topic `views` counts as deleted.
    fn deleted_after(listed: Option<&[&str]>) -> Option<u64> {
        let topic =
            TopicMetadata { topic_id: Uuid::nil(), internal: false, error: None, partitions: Vec::new() };
        let all = listed.map(|names| ClusterMetadata {
            topics: names.iter().map(|name| ((*name).to_owned(), topic.clone())).collect(),
            ..ClusterMetadata::default()
        });
        (0..60).find(|seconds| is_deleted("views", Duration::from_secs(*seconds), all.as_ref()))
    }

    #[test]
    fn a_source_that_lists_no_other_topic_gets_time_to_start() {
        assert_eq!(deleted_after(Some(&["carts"])), Some(2));
        assert_eq!(deleted_after(Some(&[])), Some(30));
        assert_eq!(deleted_after(None), Some(30));
        // It has just learned its topics.
        assert_eq!(deleted_after(Some(&["carts", "views"])), Some(30));
    }
}
