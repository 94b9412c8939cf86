//! Deletes a topic.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Rejection;
use crate::metadata::image::Image;

/// About 400 KB of a checkpoint. A sweep stops at an orphan of a topic that was deleted before these.
const PURGED_TOPICS_MAX: usize = 10_000;

/// Deletes a topic with its ranges in the index; its objects lose their references.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicDeleted {
    pub topic_id: Uuid,
}

impl TopicDeleted {
    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        let topic =
            image.visible_topic(self.topic_id).cloned().ok_or(Rejection::UnknownTopic(self.topic_id))?;
        image.release_name(&topic);
        image.remove_partitions(topic.id);
        Ok(())
    }
}

impl Image {
    pub(super) fn remove_partitions(&mut self, topic_id: Uuid) {
        Arc::make_mut(&mut self.topics_by_id).remove(&topic_id);
        let purged = Arc::make_mut(&mut self.purged_topics);
        purged.push_front(topic_id);
        purged.truncate(PURGED_TOPICS_MAX);
        if let Some(segments) = Arc::make_mut(&mut self.segments).remove(&topic_id) {
            segments.iter().for_each(|partition| self.release(partition));
        }
    }
}
