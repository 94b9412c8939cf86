//! A pass of log compaction has finished.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Rejection;
use crate::metadata::image::Image;

/// Advances the offset up to which a partition is compacted: below it no key has more than one record.
/// Follows the [`super::SegmentsMerged`] of the pass. Repeating it is no error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompactionAdvanced {
    pub topic_id: Uuid,
    pub partition: i32,
    /// The first offset that no pass has compacted yet.
    pub offset: i64,
}

impl CompactionAdvanced {
    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        let (topic_id, partition) = (self.topic_id, self.partition);
        if !image.topics_by_id.contains_key(&topic_id) {
            return Err(Rejection::UnknownTopic(topic_id));
        }
        let Some(held) = image.partition(topic_id, partition).map(|held| held.compacted_to) else {
            return Err(Rejection::UnknownPartition { topic_id, partition });
        };
        if self.offset < held {
            return Err(Rejection::CompactionBackward { topic_id, partition, held, asked: self.offset });
        }
        let index = partition as usize; // not negative: the partition exists
        image.change_topic(topic_id, |topic| topic.partitions[index].compacted_to = self.offset);
        Ok(())
    }
}
