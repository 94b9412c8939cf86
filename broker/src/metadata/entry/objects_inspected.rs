//! Records which objects have dead bytes. The time is in the metadata, so that restarts and changes of owner
//! do not postpone the rewrite of such an object.

use serde::{Deserialize, Serialize};

use super::Rejection;
use crate::metadata::{Contents, Image, ObjectId, Totals};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectsInspected {
    pub time_ms: i64,
    pub with_dead_bytes: Vec<ObjectId>,
    /// From the footers of objects with unknown contents.
    pub measured: Vec<(ObjectId, Totals)>,
}

impl ObjectsInspected {
    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        for (object, totals) in &self.measured {
            image.objects.change(*object, |row| {
                row.contents = Contents::Records(*totals);
                row.committed_at = image.version + 1;
            });
        }
        for object in &self.with_dead_bytes {
            image.objects.change(*object, |row| row.dead_since_ms = row.dead_since_ms.or(Some(self.time_ms)));
        }
        if !image.dropped.is_empty() {
            image.dropped_since_ms.get_or_insert(self.time_ms);
        }
        Ok(())
    }
}
