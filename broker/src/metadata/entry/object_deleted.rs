//! Removes a deleted object from the metadata: the second half of its deletion.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Rejection;
use crate::metadata::ObjectId;
use crate::metadata::image::Image;

/// Removes the tombstone of an object that was deleted. A late put or commit must not bring the object back:
/// from now on only objects begun after the tombstone can be committed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectDeleted {
    pub object: ObjectId,
}

impl ObjectDeleted {
    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        let Some(tombstoned_at) = Arc::make_mut(&mut image.tombstoned).remove(&self.object) else {
            return Err(Rejection::ObjectNotTombstoned(self.object));
        };
        image.born_floor = image.born_floor.max(tombstoned_at + 1);
        Ok(())
    }
}
