//! The first records of a partition expire or are deleted.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Rejection;
use crate::metadata::image::Image;

/// Advances a partition's log start; ranges entirely before it are removed from the index. Repeating it is no
/// error.
///
/// Only valid from the newest registration of a broker: one that was replaced may have more in its log than
/// its successor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogStartAdvanced {
    /// The broker that serves the partition.
    pub node_id: i32,
    /// Its registration.
    pub epoch: i64,
    pub topic_id: Uuid,
    pub partition: i32,
    /// The new first offset.
    pub offset: i64,
}

impl LogStartAdvanced {
    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        image.check_epoch(self.node_id, self.epoch)?;
        let (topic_id, partition) = (self.topic_id, self.partition);
        image.check_owner(self.node_id, (topic_id, partition))?;
        if !image.topics_by_id.contains_key(&topic_id) {
            return Err(Rejection::UnknownTopic(topic_id));
        }
        let Some(held) = image.partition(topic_id, partition).map(|held| held.log_start) else {
            return Err(Rejection::UnknownPartition { topic_id, partition });
        };
        if self.offset < held {
            return Err(Rejection::LogStartBackward { topic_id, partition, held, asked: self.offset });
        }
        let index = partition as usize; // not negative: the partition exists
        image.change_topic(topic_id, |topic| topic.partitions[index].log_start = self.offset);
        image.drop_expired((topic_id, partition));
        Ok(())
    }
}
