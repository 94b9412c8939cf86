//! In a cluster, a link pauses the producers of its topics on every broker, or ends that pause.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Rejection;
use crate::metadata::{Image, ProducerHold};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducersHeld {
    pub link: String,
    /// `None` ends the hold.
    pub hold: Option<ProducerHold>,
    /// Voids this entry, and those that are proposed with it, unless the link's current hold has this ID.
    pub expected: Option<u64>,
}

impl ProducersHeld {
    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        if self.expected.is_some() && self.expected != image.hold_of(&self.link).map(|hold| hold.id) {
            return Err(Rejection::HoldEnded);
        }
        if let Some(cluster) = image.cluster.as_mut().map(Arc::make_mut) {
            match &self.hold {
                Some(hold) => cluster.holds.insert(self.link.clone(), hold.clone()),
                None => cluster.holds.remove(&self.link),
            };
        }
        Ok(())
    }
}
