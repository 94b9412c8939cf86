//! Keeps record bytes inside their availability zone by passing them through the object store, whose traffic is free in a region.
//!
//! For each owner of partitions, every other zone has one *front* (`placement`), which serves that zone's clients:
//!
//! ```text
//! fetch     owner's WAL slots and segments ─▶ front (`reader`) ─▶ consumer    the owner sends directions, and wakes the front (`watch`)
//! produce   producer ─▶ front (`lanes`) ─▶ staging object ─▶ owner (`inbox`)  the front sends the object's name
//! ```
//!
//! The owner still decides everything. A front never infers anything about a log from its own metadata, and recovery never needs a
//! staging object. `api/fetch/collect/front`, `api/produce/staged` and `api/relay` are the parts that handle Kafka's requests.

mod inbox;
mod lanes;
pub(crate) mod message;
pub(crate) mod placement;
mod reader;
pub(crate) mod staging;
mod traffic;
pub(crate) mod watch;

use prometheus::Registry;

pub(crate) use traffic::Traffic;

/// A broker's state as a front and as an owner.
pub struct Zones {
    pub(crate) traffic: Traffic,
    pub(crate) reader: reader::Reader,
    pub(crate) lanes: lanes::Lanes,
    watches: watch::Watches,
    inbox: inbox::Inbox,
}

impl Zones {
    pub(crate) fn new(zone: Option<String>, registry: &Registry) -> prometheus::Result<Zones> {
        Ok(Zones {
            traffic: Traffic::new(zone, registry)?,
            reader: Default::default(),
            lanes: Default::default(),
            watches: Default::default(),
            inbox: Default::default(),
        })
    }
}
