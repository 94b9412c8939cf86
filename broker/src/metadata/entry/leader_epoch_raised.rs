//! Raises a partition's advertised leader epoch.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Rejection;
use crate::metadata::image::{EpochStart, Image};

/// Raises a partition's leader epoch. On a mirror this happens before the first batch of that epoch becomes
/// visible: if a commit carries an epoch above the advertised one, Java consumers read nothing and report no
/// error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderEpochRaised {
    pub topic_id: Uuid,
    pub partition: i32,
    /// The new epoch: above the current one, or equal if that has no start offset yet.
    pub epoch: i32,
    /// The first offset of this epoch.
    pub start_offset: i64,
}

impl LeaderEpochRaised {
    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        let (topic_id, partition) = (self.topic_id, self.partition);
        if !image.topics_by_id.contains_key(&topic_id) {
            return Err(Rejection::UnknownTopic(topic_id));
        }
        let Some(held) = image.partition(topic_id, partition) else {
            return Err(Rejection::UnknownPartition { topic_id, partition });
        };
        let last = held.epoch_starts.last();
        let rises = self.epoch >= held.leader_epoch
            && last.is_none_or(|last| self.epoch > last.epoch && self.start_offset >= last.start_offset);
        if !rises {
            return Err(Rejection::LeaderEpochBackward {
                topic_id,
                partition,
                held: held.leader_epoch,
                asked: self.epoch,
            });
        }
        let start = EpochStart { epoch: self.epoch, start_offset: self.start_offset };
        let index = partition as usize; // not negative: the partition exists
        image.change_topic(topic_id, |topic| {
            let held = &mut topic.partitions[index];
            held.leader_epoch = self.epoch;
            // Remove epochs without records, as Kafka's epoch cache does.
            held.epoch_starts.retain(|earlier| earlier.start_offset < start.start_offset);
            held.epoch_starts.push(start);
        });
        Ok(())
    }
}
