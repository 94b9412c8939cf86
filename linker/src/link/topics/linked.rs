//! The IDs of the topics that a link was made for, and what each cluster has under their names now.
//!
//! The periodic comparison updates the states ([`super::gone`]). An offset is committed only after
//! [`TopicSync::observe_changes`], because a topic can be deleted and created again between two comparisons.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::try_join_all;
use parking_lot::Mutex;
use tokio::sync::Notify;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::safeguard::Safeguard;
use towpath_linker_mirror::SourceTopic;
use towpath_plans::alarms::Fix;
use towpath_plans::topics::identity::{
    ChangedTopic, LinkedTopic, TopicChange, TopicChanges, TopicPhase, TopicState,
};
use towpath_wire::client::admin::describe_topic_configs;
use towpath_wire::client::{ClusterMetadata, TopicMetadata};
use uuid::Uuid;

use super::sync::{MIRROR_LINK, MIRROR_SOURCE_CLUSTER, TopicSync};

pub(crate) const BOTH_SIDES: &[Side] = &[Side::Source, Side::Target];

const LOOK_UP: &str = "look up the linked topics";

/// Why the states of topics are observed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    Comparison,
    Commit,
}

/// The link that a topic of the bundled broker names in its configs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MirrorOwner {
    Nobody,
    ThisLink,
    OtherLink,
}

#[derive(Default)]
pub(crate) struct LinkedTopics {
    topics: Mutex<BTreeMap<String, WatchedTopic>>,
    /// Notified when the journal may lack a change.
    changed: Notify,
}

#[derive(Clone)]
pub(crate) struct WatchedTopic {
    pub record: LinkedTopic,
    /// As of the last comparison.
    pub change: TopicChange,
    /// Why the journaled restart of the topic has failed.
    pub failure: Option<String>,
}

impl LinkedTopics {
    /// Continues with the journal's record of a topic.
    pub(crate) fn load(&self, name: &str, record: LinkedTopic, failure: Option<String>) {
        let mut change = TopicChange::default();
        if record.is_source_gone() {
            change.source = TopicState::Deleted;
        } else if matches!(record.phase, TopicPhase::Restarting(_)) {
            change.target = TopicState::Deleted;
        }
        self.topics.lock().insert(name.to_owned(), WatchedTopic { record, change, failure });
    }

    /// Adds a topic that the link has begun to mirror, or the ID that an upgraded source has given it.
    pub(super) fn note_mirrored(&self, name: &str, source_id: Uuid, target_id: Uuid) {
        let mut topics = self.topics.lock();
        match topics.get_mut(name).filter(|known| known.record.phase != TopicPhase::Retired) {
            Some(known) if known.record.source_id.is_nil() && !source_id.is_nil() => {
                known.record.source_id = source_id;
            }
            Some(_) => return,
            None => {
                let record = LinkedTopic { source_id, target_id, phase: TopicPhase::Mirrored };
                let topic = WatchedTopic { record, change: TopicChange::default(), failure: None };
                topics.insert(name.to_owned(), topic);
            }
        }
        self.changed.notify_one();
    }

    /// Returns the states of both sides afterwards.
    pub(super) fn set_state(&self, name: &str, side: Side, state: TopicState) -> TopicChange {
        let mut topics = self.topics.lock();
        let Some(known) = topics.get_mut(name) else { return TopicChange::default() };
        if known.change.on(side) != state {
            known.change.set(side, state);
            if known.change.is_unchanged() {
                // A pending restart was based on outdated metadata. It must not delete the topic later.
                known.record.phase = TopicPhase::Mirrored;
                known.failure = None;
            } else if matches!(known.record.phase, TopicPhase::Mirrored | TopicPhase::SourceGone) {
                let is_same = known.change.source == TopicState::Same;
                known.record.phase = if is_same { TopicPhase::Mirrored } else { TopicPhase::SourceGone };
            }
            self.changed.notify_one();
        }
        known.change
    }

    fn set_target_id(&self, name: &str, target_id: Uuid) {
        if let Some(known) = self.topics.lock().get_mut(name) {
            known.record.target_id = target_id;
            self.changed.notify_one();
        }
    }

    /// Whether the link mirrors a topic of this name, or has done so.
    pub(crate) fn contains(&self, name: &str) -> bool {
        self.topics.lock().contains_key(name)
    }

    /// The topics that have not ended.
    pub(crate) fn active(&self, is_wanted: impl Fn(&str) -> bool) -> BTreeMap<String, WatchedTopic> {
        let mut active = BTreeMap::new();
        for (name, known) in self.topics.lock().iter() {
            if known.record.phase != TopicPhase::Retired && is_wanted(name) {
                active.insert(name.clone(), known.clone());
            }
        }
        active
    }

    /// What the journal should have.
    pub(crate) fn records(&self) -> BTreeMap<String, LinkedTopic> {
        self.topics.lock().iter().map(|(name, known)| (name.clone(), known.record.clone())).collect()
    }

    /// As of the last comparison.
    pub(crate) fn changes(&self) -> TopicChanges {
        let mut changes = TopicChanges::default();
        for (name, known) in self.topics.lock().iter() {
            if known.record.phase != TopicPhase::Retired && !known.change.is_unchanged() {
                changes.insert(name.clone(), known.change);
            }
        }
        changes
    }

    /// Describes the change, as far as the link can know it.
    pub(crate) fn reason(&self, name: &str, change: TopicChange) -> String {
        let reason = change.reason(name);
        let lacks_id = self.topics.lock().get(name).is_some_and(|known| known.record.source_id.is_nil());
        if lacks_id && matches!(change.source, TopicState::Recreated { .. }) {
            format!(
                "{reason}, or the source has truncated its log (without topic IDs, the two look the same)"
            )
        } else {
            reason
        }
    }

    /// Resolves when [`LinkedTopics::records`] or [`LinkedTopics::changes`] may have changed.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }
}

/// Compares a cluster's metadata with the topic `linked_id`. `None` if the metadata is inconclusive. `was_gone`
/// decides where there is no ID to compare.
pub(crate) fn topic_state(
    linked_id: Uuid,
    was_gone: bool,
    found: Option<&TopicMetadata>,
) -> Option<TopicState> {
    let recreated = TopicState::Recreated { partitions: found?.partitions.len() as i32 };
    match SourceTopic::of(linked_id, found) {
        SourceTopic::WithoutId if was_gone => Some(recreated),
        SourceTopic::Same | SourceTopic::WithoutId => Some(TopicState::Same),
        SourceTopic::Recreated => Some(recreated),
        SourceTopic::Deleted => Some(TopicState::Deleted),
        SourceTopic::Unknown => None,
    }
}

impl TopicSync {
    /// Queries `sides` for these topics. For any other side, the result has the states of the last comparison.
    ///
    /// # Errors
    /// A cluster does not respond, or the state of a topic is unknown.
    pub(crate) async fn observe_changes(
        &self,
        topics: &BTreeSet<String>,
        sides: &[Side],
    ) -> Result<TopicChanges, LinkerError> {
        let listed = self.list_topics(&self.linked_among(topics), sides).await?;
        self.changes_in(topics, &listed).await
    }

    /// Those of `topics` that the link has mirrored, and that have not ended.
    pub(crate) fn linked_among(&self, topics: &BTreeSet<String>) -> Vec<String> {
        self.linked.active(|name| topics.contains(name)).into_keys().collect()
    }

    /// Requests the metadata of these topics, which may belong to any link between the same clusters.
    ///
    /// # Errors
    /// A cluster does not respond.
    pub(crate) async fn list_topics(
        &self,
        topics: &[String],
        sides: &[Side],
    ) -> Result<Vec<(Side, ClusterMetadata)>, LinkerError> {
        if topics.is_empty() || Safeguard::TopicIds.is_off() {
            return Ok(Vec::new());
        }
        let mut requests = Vec::new();
        for &side in sides {
            requests.push(async move {
                let listed = self.mirror.client(side).metadata(topics).await;
                listed.map(|listed| (side, listed)).map_err(LinkerError::cluster(side, LOOK_UP))
            });
        }
        try_join_all(requests).await
    }

    /// Evaluates the result of [`TopicSync::list_topics`].
    ///
    /// # Errors
    /// The state of a topic is unknown.
    pub(crate) async fn changes_in(
        &self,
        topics: &BTreeSet<String>,
        listed: &[(Side, ClusterMetadata)],
    ) -> Result<TopicChanges, LinkerError> {
        let mut changes = TopicChanges::default();
        if Safeguard::TopicIds.is_off() {
            return Ok(changes);
        }
        let known = self.linked.active(|name| topics.contains(name));
        let mut observed = Vec::new();
        for (side, metadata) in listed {
            let states = Box::pin(self.observe_states(*side, &known, metadata, Occasion::Commit)).await?;
            observed.push((*side, states));
        }
        for (name, topic) in &known {
            let mut change = topic.change;
            for (side, states) in &observed {
                let state = states.get(name).copied();
                if state != Some(topic.change.on(*side)) {
                    self.mirror.request_metadata_refresh();
                }
                // A starting broker also reports a topic as unknown, so only the comparison confirms a deletion.
                let is_confirmed = topic.change.on(*side) == TopicState::Deleted;
                match state.filter(|state| *state != TopicState::Deleted || is_confirmed) {
                    Some(state) => change.set(*side, state),
                    None => {
                        return Err(LinkerError::Answer {
                            side: *side,
                            problem: format!("the cluster does not currently list topic {name}"),
                            fix: format!("check `towpath status {}`, then retry", self.mirror.link),
                        });
                    }
                }
            }
            changes.insert(name.clone(), change);
        }
        Ok(changes)
    }

    /// # Errors
    /// Either cluster has deleted or re-created one of these topics, or that is unknown.
    pub(crate) async fn check_topic_ids(&self, topics: &BTreeSet<String>) -> Result<(), LinkerError> {
        let changes = Box::pin(self.observe_changes(topics, BOTH_SIDES)).await?;
        match self.first_of(&changes) {
            Some(ChangedTopic { reason, fix }) => Err(LinkerError::refused(reason, fix)),
            None => Ok(()),
        }
    }

    /// The first topic that the last comparison has found deleted or re-created.
    pub(crate) fn known_changed_topic(&self) -> Option<ChangedTopic> {
        self.first_of(&self.linked.changes())
    }

    pub(crate) fn first_of(&self, changes: &TopicChanges) -> Option<ChangedTopic> {
        let (topic, change) = changes.iter().next()?;
        Some(ChangedTopic {
            reason: self.linked.reason(topic, *change),
            fix: self.fix_of_change(topic, *change).text,
        })
    }

    /// Why the journaled restart of a topic has failed.
    pub(crate) fn restart_failure(&self, topic: &str) -> Option<String> {
        self.linked.topics.lock().get(topic)?.failure.clone()
    }

    pub(crate) fn fix_of_change(&self, topic: &str, change: TopicChange) -> Fix {
        change.fix(&self.mirror.link, topic, self.mirror.origin())
    }

    /// The states of the `known` topics on `side`, without the inconclusive ones. Requests the topics that
    /// `listed` lacks.
    pub(super) async fn observe_states(
        &self,
        side: Side,
        known: &BTreeMap<String, WatchedTopic>,
        listed: &ClusterMetadata,
        occasion: Occasion,
    ) -> Result<BTreeMap<String, TopicState>, LinkerError> {
        let mirror = &self.mirror;
        let mut unlisted: Vec<&String> = known.keys().collect();
        unlisted.retain(|name| !listed.topics.contains_key(*name));
        let requested = if unlisted.is_empty() {
            ClusterMetadata::default()
        } else {
            let response = mirror.client(side).metadata(&unlisted).await;
            response.map_err(LinkerError::cluster(side, LOOK_UP))?
        };
        let lacks_ids = side == Side::Source && known.values().any(|topic| topic.record.source_id.is_nil());
        let with_other_log = if lacks_ids { mirror.topics_with_other_source_log() } else { BTreeSet::new() };
        let mut states = BTreeMap::new();
        for (name, topic) in known {
            let found = requested.topics.get(name).or(listed.topics.get(name));
            let state = match side {
                Side::Source => {
                    let mut was_gone = topic.record.is_source_gone() || with_other_log.contains(name);
                    // A running mirror compares the last record itself.
                    if !was_gone
                        && topic.record.source_id.is_nil()
                        && occasion == Occasion::Commit
                        && mirror.is_idle()
                    {
                        was_gone = Box::pin(mirror.has_other_last_record(name)).await?;
                    }
                    topic_state(topic.record.source_id, was_gone, found)
                }
                Side::Target => self.state_on_target(name, topic, found).await?,
            };
            if let Some(state) = state {
                states.insert(name.clone(), state);
            }
        }
        Ok(states)
    }

    async fn state_on_target(
        &self,
        name: &str,
        topic: &WatchedTopic,
        found: Option<&TopicMetadata>,
    ) -> Result<Option<TopicState>, LinkerError> {
        let state = topic_state(topic.record.target_id, topic.change.target != TopicState::Same, found);
        let may_be_own = self.mirror.features.has_mirror_topics
            && matches!(state, Some(TopicState::Recreated { .. }))
            && !matches!(topic.record.phase, TopicPhase::Restarting(_));
        // Only the link creates a mirror topic. The known ID is then that of an empty topic which the link has
        // adopted, and which a broker with outdated metadata still listed.
        if let Some(found) = found
            && may_be_own
            && Box::pin(self.mirror_owner(name)).await? == MirrorOwner::ThisLink
        {
            self.linked.set_target_id(name, found.topic_id);
            return Ok(Some(TopicState::Same));
        }
        Ok(state)
    }

    pub(crate) async fn mirror_owner(&self, name: &str) -> Result<MirrorOwner, LinkerError> {
        let failed = || LinkerError::cluster(Side::Target, format!("describe {name}"));
        let mut described = describe_topic_configs(&self.mirror.target, &[name]).await.map_err(failed())?;
        let configs = described.remove(name).transpose().map_err(failed())?.unwrap_or_default();
        let value = |key: &str| configs.get(key).and_then(|config| config.value.as_deref()).unwrap_or("");
        let (link, cluster_id) = (value(MIRROR_LINK), value(MIRROR_SOURCE_CLUSTER));
        if link.is_empty() {
            Ok(MirrorOwner::Nobody)
        } else if link == self.mirror.link && cluster_id == self.mirror.source_cluster_id {
            Ok(MirrorOwner::ThisLink)
        } else {
            Ok(MirrorOwner::OtherLink)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_ids_a_topic_that_returns_after_its_deletion_is_another_one() {
        let state = |id, was_gone| {
            let found = TopicMetadata { topic_id: id, internal: false, error: None, partitions: Vec::new() };
            topic_state(id, was_gone, Some(&found))
        };
        assert_eq!(state(Uuid::nil(), false), Some(TopicState::Same));
        assert_eq!(state(Uuid::nil(), true), Some(TopicState::Recreated { partitions: 0 }));
        assert_eq!(state(Uuid::from_u128(1), true), Some(TopicState::Same));
        assert_eq!(topic_state(Uuid::nil(), false, None), None);
    }

    #[test]
    fn without_ids_the_reason_also_names_a_truncation() {
        let change =
            TopicChange { source: TopicState::Recreated { partitions: 1 }, target: TopicState::Same };
        for id in [Uuid::nil(), Uuid::from_u128(1)] {
            let linked = LinkedTopics::default();
            linked.note_mirrored("views", id, id);
            assert_eq!(linked.reason("views", change).contains("truncated"), id.is_nil());
        }
    }
}
