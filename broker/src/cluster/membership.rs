//! What a process remembers from one registration to the next, and how a registration ends without a
//! shutdown.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::timeout;
use towpath_env::Problem;

use super::Cluster;
use super::heartbeats::HEARTBEAT_INTERVAL;
use crate::maintenance::successor;
use crate::metadata::{Image, Incarnation, Metadata};
use crate::state::BrokerState;
use crate::storage::{FencedBy, WalError};

/// How long a broker keeps its clients once it has lost the store, and has heard no other broker for the failure
/// timeout.
const ISOLATED_MAX: Duration = Duration::from_secs(2);
const REFRESH_MAX: Duration = Duration::from_secs(5);

/// A single broker has one too, because it also repeats its start.
#[derive(Default)]
pub struct Membership {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The latest registration of this process, even if the outcome of its entry is unknown.
    own: Option<Incarnation>,
    /// The metadata of the current attempt to start, once that attempt has registered.
    metadata: Option<Metadata>,
    replaced_by: Option<FencedBy>,
}

impl Membership {
    pub fn begin_attempt(&self) {
        self.state.lock().metadata = None;
    }

    /// Only a new process may replace a running one. Otherwise two processes with one node ID would keep
    /// fencing each other.
    pub fn claim(&self, image: &Image, node_id: i32) -> Result<(), Problem> {
        let (mut state, current) = (self.state.lock(), image.incarnation(node_id));
        let replaced = state
            .own
            .filter(|own| own.epoch < current.epoch && (image.cluster.is_none() || image.is_live(current)));
        if let Some(by) = replaced.and_then(|own| successor(image, node_id, own.epoch)) {
            state.replaced_by = Some(by.clone());
            return Err(WalError::Fenced(by).problem());
        }
        state.own = Some(Incarnation { node_id, epoch: current.epoch + 1 });
        Ok(())
    }

    pub fn registered(&self, own: Incarnation, metadata: Metadata) {
        *self.state.lock() = State { own: Some(own), metadata: Some(metadata), replaced_by: None };
    }

    pub fn replaced_by(&self) -> Option<FencedBy> {
        self.state.lock().replaced_by.clone()
    }

    /// Whether the registration of the current attempt has ended.
    pub async fn has_ended(&self) -> bool {
        let registration = {
            let state = self.state.lock();
            state.own.zip(state.metadata.clone())
        };
        let Some((own, metadata)) = registration else { return false };
        // The attempt may have found the fence in the WAL before it has read the entry.
        let _ = timeout(REFRESH_MAX, metadata.refresh()).await;
        metadata.image().incarnation(own.node_id) != own
    }
}

/// An idle broker would not find the fence in its WAL, and neither would a broker without the store. The
/// clients of the latter would wait for their request timeouts, although other brokers already serve their
/// partitions.
pub(super) async fn stop_when_evicted(broker: Arc<BrokerState>, cluster: Arc<Cluster>) {
    let own = cluster.me;
    tokio::select! {
        () = cluster.metadata.wait_for(|image| image.incarnation(own.node_id) != own) => {}
        () = cluster.evicted.cancelled() => {}
        () = await_isolation(&cluster) => tracing::warn!("this broker reaches neither the object store nor another broker"),
    }
    cluster.evicted.cancel();
    broker.partitions.shared.wal.abort();
}

async fn await_isolation(cluster: &Cluster) {
    // The intervals are counted instead of measured, so that a pause of this broker does not count.
    let mut isolated_for = Duration::ZERO;
    while isolated_for <= ISOLATED_MAX {
        cluster.env.sleep(HEARTBEAT_INTERVAL).await;
        let peers = cluster.peers.borrow();
        let is_isolated =
            cluster.has_lost_store() && !peers.is_empty() && !peers.values().any(|peer| cluster.hears(peer));
        isolated_for = if is_isolated { isolated_for + HEARTBEAT_INTERVAL } else { Duration::ZERO };
    }
}
