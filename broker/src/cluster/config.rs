//! The key `cluster:` of the broker's configuration.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use towpath_env::Problem;
use towpath_wire::client::{Protocol, Security};

use super::heartbeats::HEARTBEAT_INTERVAL;
use crate::config::BrokerConfig;
use crate::security::{AuthorizerKind, Principal};
use crate::server::Endpoint;
use crate::storage::WalKind;

/// How a broker works with the other brokers of its store.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClusterConfig {
    /// The name of the listener that other brokers connect to (Kafka's `inter.broker.listener.name`). If unset, it is the first
    /// listener.
    pub listener: Option<String>,
    /// The only principals that may send the requests of brokers. It is required unless the listener is `PLAINTEXT` on loopback and
    /// the broker has no authorizer. `User:ANONYMOUS` allows every host that reaches a listener without authentication.
    pub broker_principals: Vec<Principal>,
    /// How the broker connects and authenticates to the other brokers.
    pub security: Security,
    /// Moves partitions to new brokers and away from overloaded ones. Drains, takeovers and reassignments work without it.
    pub balance: bool,
    /// The balancer tolerates any imbalance while no broker's load is above this many bytes per second.
    pub balance_load_min: u64,
    /// A broker is declared down when no other broker has received a heartbeat from it for this long.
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
            failure_timeout_ms: 1_000,
        }
    }
}

impl ClusterConfig {
    pub(super) fn failure_timeout(&self) -> Duration {
        Duration::from_millis(self.failure_timeout_ms)
    }

    /// Checks the configuration, and returns the listener for other brokers.
    pub(crate) fn check<'a>(
        &self,
        broker: &BrokerConfig,
        endpoints: &'a [Arc<Endpoint>],
    ) -> Result<&'a Endpoint, Problem> {
        if broker.wal != WalKind::Object {
            return Err(Problem::new(
                "a cluster cannot use the disk WAL, because no other broker could recover it",
                "set `wal: object`",
            ));
        }
        let least = 3 * HEARTBEAT_INTERVAL;
        if self.failure_timeout() < least {
            let message = format!("cluster.failure_timeout_ms: {} is too small", self.failure_timeout_ms);
            return Err(Problem::new(message, format!("set it to at least {}", least.as_millis())));
        }
        let Some(endpoint) = endpoints
            .iter()
            .find(|endpoint| self.listener.as_ref().is_none_or(|name| *name == endpoint.name))
        else {
            let names: Vec<_> = endpoints.iter().map(|endpoint| &endpoint.name).collect();
            return Err(Problem::new(
                "cluster.listener is not the name of a listener",
                format!("set it to one of {names:?}"),
            ));
        };
        let Endpoint { name, protocol, address, .. } = &**endpoint;
        if self.security.protocol != *protocol {
            return Err(Problem::new(
                format!(
                    "listener {name:?} uses {protocol}, but the broker would connect to other brokers with {}",
                    self.security.protocol
                ),
                format!("set cluster.security to the protocol {protocol} and the broker's credentials"),
            ));
        }
        let is_open = *protocol == Protocol::Plaintext
            && address.ip().is_loopback()
            && broker.authorizer == AuthorizerKind::None;
        if self.broker_principals.is_empty() && !is_open {
            return Err(Problem::new(
                format!("every client of listener {name:?} could act as a broker"),
                "list the brokers' principals in cluster.broker_principals; User:ANONYMOUS trusts the network instead",
            ));
        }
        Ok(endpoint)
    }
}
