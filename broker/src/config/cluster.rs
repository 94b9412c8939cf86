//! The key `cluster:` of the broker's configuration.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use towpath_wire::client::Security;

use crate::principal::Principal;

/// The longest lease of a WAL, and how long a broker relies on its metadata. The latter must be the same on
/// all brokers.
pub(crate) const LEASE: Duration = Duration::from_millis(1_500);

/// How a broker works with the other brokers of its store.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClusterConfig {
    /// The name of the listener that other brokers connect to (Kafka's `inter.broker.listener.name`). If
    /// unset, it is the first listener.
    pub listener: Option<String>,
    /// The only principals that may send the requests of brokers. It is required unless the listener is
    /// `PLAINTEXT` on loopback and the broker has no authorizer. `User:ANONYMOUS` allows every host that
    /// reaches a listener without authentication.
    pub broker_principals: Vec<Principal>,
    /// How the broker connects and authenticates to the other brokers.
    pub security: Security,
    /// Moves partitions to new brokers and away from overloaded ones. Drains, takeovers and reassignments
    /// work without it.
    pub balance: bool,
    /// The balancer tolerates any imbalance while no broker's load is above this many bytes per second.
    pub balance_load_min: u64,
    /// A broker is declared down when no other broker has received a heartbeat from it for this long (Kafka's
    /// `broker.session.timeout.ms`). A broker whose port refuses connections is declared down at once.
    pub failure_timeout_ms: u64,
}

impl Default for ClusterConfig {
    fn default() -> ClusterConfig {
        ClusterConfig {
            listener: None,
            broker_principals: Vec::new(),
            security: Security::default(),
            balance: true,
            balance_load_min: 256 * 1024,
            failure_timeout_ms: 9_000,
        }
    }
}
