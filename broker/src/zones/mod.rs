//! Keeps record bytes inside their availability zone by passing them through the object store, whose traffic
//! is free in a region.
//!
//! For each owner of partitions, every other zone has one *front* (`placement`), which serves that zone's
//! clients:
//!
//! ```text
//! fetch     owner's WAL slots and segments ─▶ front (`reader`) ─▶ consumer    the owner sends directions, and wakes the front (`watch`)
//! produce   producer ─▶ front (`lanes`) ─▶ staging object ─▶ owner (`inbox`)  the front sends the object's name
//! ```
//!
//! The owner still decides everything. A front never infers anything about a log from its own metadata, and
//! recovery never needs a staging object. `api/private/fronts`, `api/records/fetch/collect/front`, `api/records/produce/staged` and
//! `api/relay` handle Kafka's requests.

mod inbox;
mod lanes;
pub(crate) mod message;
pub(crate) mod placement;
pub(crate) mod reader;
pub(crate) mod staging;
mod traffic;
pub(crate) mod watch;

use std::sync::Arc;

use prometheus::Registry;
use towpath_env::Env;

pub(crate) use traffic::Traffic;

use crate::cluster::Cluster;
use crate::config::BrokerConfig;
use crate::partition;

/// A broker's state as a front and as an owner.
pub struct Zones {
    pub(crate) traffic: Traffic,
    pub(crate) reader: reader::Reader,
    lanes: lanes::Lanes,
    watches: watch::Watches,
    pub(crate) inbox: inbox::Inbox,
    node_id: i32,
    /// The most bytes of produce requests that may wait for one owner.
    lane_bytes_max: usize,
    storage: Arc<partition::PartitionContext>,
    cluster: Option<Arc<Cluster>>,
    env: Env,
}

impl Zones {
    pub(crate) fn new(
        config: &BrokerConfig,
        storage: Arc<partition::PartitionContext>,
        cluster: Option<Arc<Cluster>>,
        env: Env,
        registry: &Registry,
    ) -> prometheus::Result<Zones> {
        let limits = &config.limits;
        Ok(Zones {
            traffic: Traffic::new(config.rack.clone(), registry)?,
            reader: Default::default(),
            lanes: Default::default(),
            watches: Default::default(),
            inbox: Default::default(),
            node_id: config.node_id,
            lane_bytes_max: limits.inflight_request_bytes_max.saturating_add(limits.request_bytes_max),
            storage,
            cluster,
            env,
        })
    }
}
