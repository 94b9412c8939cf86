//! Tombstones an object: the first half of its deletion.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Rejection;
use crate::metadata::ObjectId;
use crate::metadata::image::Image;

/// Tombstones an unreferenced object: later commits of its id are rejected, so it can be deleted after the
/// grace period.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectTombstoned {
    pub object: ObjectId,
    /// A version of the image in which no range referred to the object. If the table lacks the object, the
    /// entry is void once any object that was committed later has left the table: it may be this one.
    #[serde(default)]
    pub checked_at: u64,
}

impl ObjectTombstoned {
    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        if let Some(held) = image.objects.get(&self.object)
            && held.live_ranges > 0
        {
            return Err(Rejection::ObjectInUse { object: self.object, live_ranges: held.live_ranges });
        }
        let is_known =
            image.objects.contains_key(&self.object) || image.tombstoned.contains_key(&self.object);
        if !is_known && self.checked_at < image.sealed_through {
            return Err(Rejection::MayBeSealed(self.object));
        }
        image.objects.remove(self.object);
        let version = image.version;
        Arc::make_mut(&mut image.tombstoned).entry(self.object).or_insert(version);
        Ok(())
    }
}
