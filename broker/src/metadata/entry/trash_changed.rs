//! Deleted topics that can be restored. Such a topic only leaves `topics_by_name`. Its partitions keep their
//! owners, so the WAL, uploads, retention, takeovers and backups treat them like all others.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Rejection;
use crate::metadata::{Image, TopicImage};

/// By name, in the order of their deletions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trash(BTreeMap<String, Vec<TrashedTopic>>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashedTopic {
    pub id: Uuid,
    pub deleted_ms: i64,
    /// When the previous topic of this name was deleted, or 0.
    pub previous_deleted_ms: i64,
    /// Replaces the two times above for a topic that was restored and deleted again before a broker had served it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    earlier_use: Option<Use>,
    /// See [`TrashChanged::deleted_by`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleted_by: Option<String>,
    /// The size of the cluster before the deletion.
    pub cluster_partitions: usize,
    /// Above the epochs of the later topics of this name. See `Image::remember_deleted`.
    leader_epoch_min: i32,
}

/// The times after which, and until which, clients could commit offsets for a topic.
pub type Use = (i64, i64);

impl TrashedTopic {
    pub fn last_use(&self) -> Use {
        self.earlier_use.unwrap_or((self.previous_deleted_ms, self.deleted_ms))
    }
}

impl Trash {
    pub fn named(&self, name: &str) -> &[TrashedTopic] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    pub fn contains(&self, topic: &TopicImage) -> bool {
        self.named(&topic.name).iter().any(|trashed| trashed.id == topic.id)
    }

    pub fn iter(&self) -> impl Iterator<Item = &TrashedTopic> + Clone {
        self.0.values().flatten()
    }

    fn remove(&mut self, topic: &TopicImage) {
        self.0.retain(|_, named| {
            named.retain(|trashed| trashed.id != topic.id);
            !named.is_empty()
        });
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashChanged {
    pub topic_id: Uuid,
    /// Identifies the deletion, so that a late purge cannot remove a topic that was restored and deleted again.
    pub deleted_ms: i64,
    pub step: TrashStep,
    /// The principal of the DeleteTopics request, whose allowance the topic uses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleted_by: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TrashStep {
    Deleted,
    Restored,
    /// Every broker serves the restored topic.
    Confirmed,
    Purged,
}

impl TrashChanged {
    pub fn new(topic_id: Uuid, deleted_ms: i64, step: TrashStep) -> TrashChanged {
        TrashChanged { topic_id, deleted_ms, step, deleted_by: None }
    }

    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        let TrashChanged { topic_id: id, deleted_ms, step, .. } = *self;
        if step == TrashStep::Confirmed {
            Arc::make_mut(&mut image.backups).unconfirmed_topics.remove(&id);
            Arc::make_mut(&mut image.backups).uses_before_restore.remove(&id);
            return Ok(());
        }
        let topic = image.topic_by_id(id).cloned().ok_or(Rejection::UnknownTopic(id))?;
        let trashed = image.trash.named(&topic.name).iter().find(|trashed| trashed.id == id).cloned();
        match (step, trashed) {
            (TrashStep::Deleted, None) => {
                let cluster_partitions = image.topics_by_name.values().map(|it| it.partitions.len()).sum();
                image.release_name(&topic);
                let earlier_use = image.backups.uses_before_restore.get(&id).copied();
                let named = Arc::make_mut(&mut image.trash).0.entry(topic.name.clone()).or_default();
                let previous_deleted_ms = named.last().map_or(0, |previous| previous.deleted_ms);
                named.push(TrashedTopic {
                    id,
                    deleted_ms,
                    previous_deleted_ms,
                    earlier_use,
                    deleted_by: self.deleted_by.clone(),
                    cluster_partitions,
                    leader_epoch_min: 0,
                });
                // The registry of partitions visits only the topics that have changed.
                image.change_topic(id, |_| ());
            }
            (TrashStep::Restored, Some(trashed)) => {
                image.check_name_is_free(&topic.name)?;
                Arc::make_mut(&mut image.backups).unconfirmed_topics.insert(id);
                Arc::make_mut(&mut image.backups).uses_before_restore.insert(id, trashed.last_use());
                Arc::make_mut(&mut image.trash).remove(&topic);
                image.change_topic(id, |topic| {
                    for partition in &mut topic.partitions {
                        partition.leader_epoch = partition.leader_epoch.max(trashed.leader_epoch_min);
                    }
                });
            }
            (TrashStep::Purged, Some(trashed)) if trashed.deleted_ms == deleted_ms => {
                Arc::make_mut(&mut image.trash).remove(&topic);
                image.remove_partitions(id);
            }
            _ => return Err(Rejection::UnknownTopic(id)),
        }
        Ok(())
    }
}

impl Image {
    pub(super) fn release_name(&mut self, topic: &TopicImage) {
        Arc::make_mut(&mut self.topics_by_name).remove(&topic.name);
        self.remember_deleted(topic);
        if self.cluster.is_some() {
            let highest = topic.partitions.iter().map(|partition| partition.leader_epoch).fold(0, i32::max);
            for earlier in Arc::make_mut(&mut self.trash).0.get_mut(&topic.name).into_iter().flatten() {
                earlier.leader_epoch_min = earlier.leader_epoch_min.max(highest.saturating_add(1));
            }
        }
    }
}
