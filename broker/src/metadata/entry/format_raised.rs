//! Raises the format of the store. A broker that cannot read the new format stops at this entry.

use serde::{Deserialize, Serialize};

use super::Rejection;
use crate::metadata::{Format, Image, Incarnation};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormatRaised {
    pub format: Format,
    /// The brokers that can read the format. The entry is void if any other broker is live, such as one that
    /// has just been restarted with an older version.
    pub readers: Vec<Incarnation>,
}

impl FormatRaised {
    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        for node_id in image.brokers.keys().copied() {
            let is_live = image.member(node_id).is_none_or(|member| member.state.is_live());
            if is_live && !self.readers.contains(&image.incarnation(node_id)) {
                return Err(Rejection::BrokerState(node_id));
            }
        }
        image.format = image.format.max(self.format);
        Ok(())
    }
}
