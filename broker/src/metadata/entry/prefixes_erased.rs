//! Follows a [`super::SegmentsMerged`] whose ranges omit the records below their log start offsets. Such a
//! range keeps its base offset, so the index alone does not show that those records are gone.

use serde::{Deserialize, Serialize};

use super::Rejection;
use crate::metadata::{Image, ObjectId, PartitionId};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrefixesErased {
    pub object: ObjectId,
    pub log_starts: Vec<(PartitionId, i64)>,
}

impl PrefixesErased {
    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        for &((topic_id, index), log_start) in &self.log_starts {
            let first = image.segments(topic_id, index).and_then(|segments| segments.spans().next());
            // The merge may have skipped this partition.
            if first.is_some_and(|first| first.object() == self.object) {
                image.change_partition((topic_id, index), |partition| partition.erased_to = log_start);
            }
        }
        Ok(())
    }
}
