//! Removes the state that came with a transfer, once the new owner's snapshot includes the partition.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Rejection;
use crate::metadata::{Image, PartitionId};

/// Committed together with that snapshot. The partitions are named, because an upload that was cut before a
/// partition arrived may be committed after the arrival.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandoffsAbsorbed {
    /// Each with its tenure.
    pub partitions: Vec<(PartitionId, u64)>,
}

impl HandoffsAbsorbed {
    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        for (id, tenure) in &self.partitions {
            image.change_partition(*id, |partition| {
                if let Some(placement) =
                    partition.placement.as_mut().filter(|placement| placement.tenure == *tenure)
                {
                    placement.handed = Bytes::new();
                    placement.link = None;
                }
            });
        }
        Ok(())
    }
}
