//! Tombstones an object: the first half of its deletion.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Rejection;
use crate::metadata::image::Image;
use crate::metadata::segments::ObjectId;

/// Tombstones an unreferenced object: later commits of its id are rejected, so it can be deleted after the
/// grace period.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectTombstoned {
    /// The object.
    pub object: ObjectId,
}

impl ObjectTombstoned {
    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        if let Some(held) = image.objects.get(&self.object)
            && held.live_ranges > 0
        {
            return Err(Rejection::ObjectInUse { object: self.object, live_ranges: held.live_ranges });
        }
        if image.objects.contains_key(&self.object) {
            Arc::make_mut(&mut image.objects).remove(&self.object);
        }
        let version = image.version;
        Arc::make_mut(&mut image.tombstoned).entry(self.object).or_insert(version);
        Ok(())
    }
}
