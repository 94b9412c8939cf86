//! A broker registers at its start.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Rejection;
use crate::address::address;
use crate::metadata::image::{BrokerImage, Image};

/// Registers a broker under its node id; a later registration replaces an earlier one and raises the epoch.
/// Rejected if the broker must be alone and another one is registered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerRegistered {
    pub node_id: i32,
    /// Advertised host.
    pub host: String,
    /// Advertised port.
    pub port: u16,
    /// Zone, if any.
    #[serde(default)]
    pub rack: Option<String>,
    /// The broker must be the only one: it serves every partition itself, because it is not in a cluster. A
    /// second broker would assign the same offsets again.
    #[serde(default)]
    pub alone: bool,
}

impl BrokerRegistered {
    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        if image.cluster.is_some() {
            return Err(Rejection::IsACluster);
        }
        let other = image.brokers.iter().find(|(node_id, _)| self.alone && **node_id != self.node_id);
        if let Some((&node_id, held)) = other {
            return Err(Rejection::NotAlone { node_id, address: address(&held.host, held.port) });
        }
        self.register(image);
        Ok(())
    }

    pub(super) fn register(&self, image: &mut Image) {
        let brokers = Arc::make_mut(&mut image.brokers);
        let epoch = brokers.get(&self.node_id).map_or(0, |held| held.epoch + 1);
        let broker = BrokerImage { host: self.host.clone(), port: self.port, rack: self.rack.clone(), epoch };
        brokers.insert(self.node_id, broker);
        image.claim_restored_state(self.node_id);
    }
}
