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
    /// When a store of an earlier format was upgraded (UTC ms); `None` for a new store.
    #[serde(default)]
    pub upgraded_ms: Option<i64>,
}

impl FormatRaised {
    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        for node_id in image.brokers.keys().copied() {
            let is_live = image.member(node_id).is_none_or(|member| member.state.is_live());
            if is_live && !self.readers.contains(&image.incarnation(node_id)) {
                return Err(Rejection::BrokerState(node_id));
            }
        }
        if image.format == Format::V1 {
            image.upgraded_ms = self.upgraded_ms;
        }
        image.format = image.format.max(self.format);
        Ok(())
    }
}

impl Image {
    /// The format in which the store was created. It selects the defaults that an upgrade must not change.
    pub fn created_in(&self) -> Format {
        if self.upgraded_ms.is_some() { Format::V1 } else { self.format }
    }

    /// The time up to which brokers stored a batch's max timestamp without comparing it with the records.
    /// The index can understate the timestamps of those records.
    pub fn unvalidated_until_ms(&self) -> Option<i64> {
        if self.format == Format::V1 { Some(i64::MAX) } else { self.upgraded_ms }
    }
}
