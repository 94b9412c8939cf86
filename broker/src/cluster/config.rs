//! Validates the key `cluster:` against the rest of the broker's configuration.

use std::sync::Arc;
use std::time::Duration;

use towpath_env::Problem;
use towpath_wire::client::Protocol;

use super::heartbeats::HEARTBEAT_INTERVAL;
use crate::client::Endpoint;
use crate::config::{BrokerConfig, ClusterConfig};
use crate::storage::WalKind;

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
        if broker.wal_kind() != WalKind::Object {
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
        let is_unsecured_loopback =
            *protocol == Protocol::Plaintext && address.ip().is_loopback() && !broker.has_authorizer();
        if self.broker_principals.is_empty() && !is_unsecured_loopback {
            return Err(Problem::new(
                format!("every client of listener {name:?} could act as a broker"),
                "list the brokers' principals in cluster.broker_principals; User:ANONYMOUS trusts the network instead",
            ));
        }
        Ok(endpoint)
    }
}
