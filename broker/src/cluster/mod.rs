//! Several brokers on one store. Each partition has one owner, which the metadata names, and each broker has
//! its own object WAL.
//!
//! The store's put-if-absent decides everything: who owns a partition, and where a WAL ends. Requests between
//! brokers only make that faster. A wrong suspicion therefore costs a pause and a new registration, and never
//! a record.
//!
//! `heartbeats` and `freshness` run from the registration on. `detector`, `load` and `balancer` start once
//! the broker serves.

mod balancer;
mod commits;
mod config;
mod detector;
mod freshness;
mod heartbeats;
mod lifecycle;
mod load;
mod membership;
mod metrics;
mod placement;
mod preflight;
mod requests;
mod same_store;
mod transfer;
mod transport;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use towpath_env::Env;

pub use lifecycle::{drain, serve};
pub use membership::Membership;
pub use requests::{Envelope, FailoverStep, PeerError, PeerRequest, encode_failure, encode_response};
pub use transfer::{prepare, transfer};
#[cfg(test)]
pub use transport::Lane;
pub use transport::{Tcp, Transport};

use crate::background::Background;
use crate::config::ClusterConfig;
pub(crate) use crate::config::LEASE;
use crate::metadata::entry::{BrokerStateChanged, StateChange};
use crate::metadata::{Entry, Image, Incarnation, Member, Metadata, ProposeError};

/// One broker's view of its cluster.
pub struct Cluster {
    pub me: Incarnation,
    pub env: Env,
    pub metadata: Metadata,
    /// Of this broker's registration.
    token: uuid::Uuid,
    /// The brokers that may be using another copy of the store, as they were when this one registered.
    unproven: Mutex<BTreeMap<i32, Member>>,
    config: ClusterConfig,
    has_authorizer: bool,
    /// The name of the listener for other brokers.
    listener: String,
    transport: Arc<dyn Transport>,
    /// The other live brokers, by node ID.
    peers: watch::Sender<BTreeMap<i32, heartbeats::Peer>>,
    /// When this broker last learned that another one was declared down or replaced.
    lost_peer_at: Mutex<Option<Duration>>,
    /// Set once the broker serves.
    commits: OnceLock<mpsc::Sender<commits::Commit>>,
    /// When each broker failed, if its connections were closed then.
    crashed_at: Mutex<BTreeMap<i32, Duration>>,
    /// Fires once no other broker can be fresh without knowing of this one.
    introduced: CancellationToken,
    /// Fires when this broker has lost its registration, or must assume so.
    pub evicted: CancellationToken,
    reads: freshness::Reads,
    loads: Mutex<load::Loads>,
    /// When the partitions of the transfer in progress were frozen.
    frozen_since: watch::Sender<Option<Duration>>,
    metrics: metrics::ClusterMetrics,
    tasks: Background,
    /// Ends all tasks.
    pub left: CancellationToken,
}

impl Cluster {
    /// Runs a task until the broker has left the cluster.
    pub fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn_until(name, self.left.clone(), Box::pin(task));
    }

    pub fn tasks(&self) -> &Background {
        &self.tasks
    }

    async fn change_state(
        &self,
        broker: Incarnation,
        change: StateChange,
    ) -> Result<Arc<Image>, ProposeError> {
        self.metadata.propose(Entry::BrokerStateChanged(BrokerStateChanged { broker, change })).await
    }
}
