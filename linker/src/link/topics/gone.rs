//! Detects the linked topics that a cluster has deleted or re-created, and halts their partitions.
//!
//! A starting broker gives the same response for a topic that it does not know yet as for a deleted one. A new
//! controller on ZooKeeper first sends its brokers no topics, and then all topics, once the brokers have opened
//! their partitions (`KafkaController.onControllerFailover` in 2.8). That can take many seconds.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use parking_lot::Mutex;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_mirror::partition::replicator::HaltKind;
use towpath_plans::topics::identity::{TopicChange, TopicState};
use towpath_wire::client::ClusterMetadata;

use super::linked::Occasion;
use super::sync::TopicSync;
use crate::link::context::Selected;

/// How long a topic must be missing to count as deleted, on a cluster that lists others.
const GONE_FOR: Duration = Duration::from_secs(2);
/// The same on a cluster that lists none: it may have been the last, or the only one that the service may see.
const STARTS_WITHIN: Duration = Duration::from_secs(30);
/// A source that takes this long to list its topics may have restarted meanwhile.
const AWAY_AFTER: Duration = Duration::from_secs(5);
/// A cluster may also have restarted if a comparison is this late.
const COMPARISON_DELAY_MAX: Duration = Duration::from_secs(20);

/// When each linked topic was first and last found missing on a side, on the monotonic clock.
#[derive(Default)]
pub(super) struct GoneSince(Mutex<BTreeMap<(Side, String), Range<Duration>>>);

impl GoneSince {
    /// Forgets missing topics if the source, which `took` this long to list them, may have restarted. A topic
    /// that is missing after each of two starts of a broker was not missing in between.
    pub(super) fn note_response(&self, took: Duration, has_answered: bool) {
        if !has_answered || took > AWAY_AFTER {
            self.0.lock().retain(|(side, _), _| *side != Side::Source);
        }
    }

    /// Notes that `topic` is missing `now`; returns for how long it has been.
    fn note_missing(&self, side: Side, topic: &str, now: Duration, gap_max: Duration) -> Duration {
        let mut all = self.0.lock();
        let missing = all.entry((side, topic.to_owned())).or_insert(now..now);
        if now > missing.end + gap_max {
            missing.start = now;
        }
        missing.end = now;
        now - missing.start
    }

    fn forget(&self, side: Side, topic: &str) {
        self.0.lock().remove(&(side, topic.to_owned()));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// Whether either cluster has not listed the topic at the last comparison.
    pub(crate) fn is_missing(&self, topic: &str) -> bool {
        self.0.lock().keys().any(|(_, name)| name == topic)
    }
}

impl TopicSync {
    /// Halts the linked topics that were deleted on the source, or deleted and re-created.
    pub(super) async fn check_gone(&self, source: &ClusterMetadata) {
        if let Err(error) = Box::pin(self.update_states(Side::Source, source)).await {
            tracing::info!(link = %self.mirror.link, error = error.one_line(), "cannot check the source's topic IDs");
        }
    }

    /// Whether a linked topic is missing or has changed on either side.
    pub(super) fn is_gone(&self, topic: &str) -> bool {
        self.gone_since.is_missing(topic) || self.linked.changes().contains(topic)
    }

    /// Like [`TopicSync::check_gone`], for the target. Removes every topic that has changed on either side from `selected`, so that
    /// the comparison neither creates it again nor alters another topic of its name.
    pub(super) async fn exclude_changed(
        &self,
        target: &ClusterMetadata,
        selected: &mut Selected<'_>,
    ) -> Result<(), LinkerError> {
        Box::pin(self.update_states(Side::Target, target)).await?;
        let changes = self.linked.changes();
        selected.retain(|name, _| !changes.contains(name) && !self.gone_since.is_missing(name));
        Ok(())
    }

    async fn update_states(&self, side: Side, listed: &ClusterMetadata) -> Result<(), LinkerError> {
        let known = self.linked.active(|_| true);
        let states = self.observe_states(side, &known, listed, Occasion::Comparison).await?;
        let now = self.mirror.env.elapsed();
        let gap_max = Duration::from_millis(self.mirror.limits.topic_check_ms) + COMPARISON_DELAY_MAX;
        let mut all_topics = None;
        for (name, topic) in &known {
            let state = states.get(name).copied();
            if state != Some(TopicState::Deleted) {
                self.gone_since.forget(side, name);
            } else if topic.change.on(side) != TopicState::Deleted {
                let missing_for = self.gone_since.note_missing(side, name, now, gap_max);
                // The list of all topics is expensive.
                if missing_for >= GONE_FOR && all_topics.is_none() {
                    all_topics = self.mirror.client(side).metadata_all_uncached().await.ok();
                }
                if !is_deleted(name, missing_for, all_topics.as_ref()) {
                    continue;
                }
            }
            let Some(state) = state else { continue };
            let change = self.linked.set_state(name, side, state);
            if !change.is_unchanged() {
                self.halt_topic(name, change);
            } else if !topic.change.is_unchanged() {
                tracing::info!(topic = name, %side, "the cluster lists the topic again, with the same id");
                self.clear_topic(name);
            }
        }
        Ok(())
    }

    fn halt_topic(&self, topic: &str, change: TopicChange) {
        let is_recreated = |state| matches!(state, TopicState::Recreated { .. });
        let kind = if is_recreated(change.source) || is_recreated(change.target) {
            HaltKind::TopicRecreated
        } else {
            HaltKind::TopicDeleted
        };
        for placed in self.mirror.partitions() {
            if placed.replicator.id.topic == topic {
                self.mirror.halt_permanently(&placed.replicator, kind, self.linked.reason(topic, change));
            }
        }
    }

    fn clear_topic(&self, topic: &str) {
        for placed in self.mirror.partitions() {
            let replicator = &placed.replicator;
            if replicator.id.topic == topic
                && matches!(replicator.halt_kind(), Some(HaltKind::TopicDeleted | HaltKind::TopicRecreated))
            {
                replicator.clear();
            }
        }
    }
}

/// `all`: the cluster's list of all topics, if it gave one.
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
