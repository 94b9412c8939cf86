//! Voids the entries that are proposed with it unless their proposer still owns the partitions.

use serde::{Deserialize, Serialize};

use super::Rejection;
use crate::metadata::{Image, Incarnation, PartitionId};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnerChecked {
    pub owner: Incarnation,
    pub partitions: Vec<PartitionId>,
}

impl OwnerChecked {
    pub(super) fn apply(&self, image: &Image) -> Result<(), Rejection> {
        image.check_epoch(self.owner.node_id, self.owner.epoch)?;
        self.partitions.iter().try_for_each(|id| image.check_owner(self.owner.node_id, *id))
    }
}
