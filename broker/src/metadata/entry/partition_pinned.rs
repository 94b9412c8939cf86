//! A reassignment pins a partition to brokers, or a cancellation returns it to the balancer.

use serde::{Deserialize, Serialize};

use super::Rejection;
use crate::metadata::{Image, PartitionId};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionPinned {
    pub partition: PartitionId,
    /// In the order of preference; empty removes the pin.
    pub replicas: Vec<i32>,
}

impl PartitionPinned {
    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        let (topic_id, partition) = self.partition;
        let placement = image.placement(self.partition).cloned();
        let mut placement = placement.ok_or(Rejection::UnknownPartition { topic_id, partition })?;
        placement.pinned.clone_from(&self.replicas);
        image.change_partition(self.partition, |partition| partition.placement = Some(placement));
        Ok(())
    }
}
