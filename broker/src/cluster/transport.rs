//! The connections to other brokers.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use towpath_env::{Env, Problem};
use towpath_wire::client::{ClientConfig, ClientError, Connection, Security};

use super::PeerError;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const PIPELINED_MAX: usize = 1_024;
/// Unused connections that are kept for each broker.
const IDLE_MAX: usize = 64;

/// Responses arrive in the order of their connection, so slow requests must not share one with urgent
/// requests.
#[derive(Clone, Copy, Debug)]
pub enum Lane {
    Heartbeats,
    /// For requests that wait for nothing but the WAL.
    Pipelined,
    /// For the responses to relayed produce requests, which may also wait for a source cluster.
    Relays,
    /// A connection for one request at a time.
    Exclusive,
}

/// TCP, or the network of a simulation.
#[async_trait]
pub trait Transport: Send + Sync {
    /// One attempt. `limit` does not include the time to connect.
    async fn send(
        &self,
        address: &str,
        lane: Lane,
        request: Bytes,
        limit: Duration,
    ) -> Result<Bytes, PeerError>;

    /// Closes the connections to a broker that has left.
    fn forget(&self, _address: &str) {}
}

pub struct Tcp {
    config: ClientConfig,
    env: Env,
    brokers: Mutex<HashMap<String, Arc<Connections>>>,
}

#[derive(Default)]
struct Connections {
    heartbeats: tokio::sync::Mutex<Option<Arc<Connection>>>,
    pipelined: tokio::sync::Mutex<Option<Arc<Connection>>>,
    relays: tokio::sync::Mutex<Option<Arc<Connection>>>,
    idle: Mutex<Vec<Connection>>,
}

impl Tcp {
    pub fn new(security: Security, env: Env) -> Result<Tcp, Problem> {
        // The bootstrap address is never used: the metadata has the address of each broker.
        let config = ClientConfig::new("localhost:9092", security).with_client_id("towpath-broker");
        let config =
            ClientConfig { connect_timeout: CONNECT_TIMEOUT, in_flight_max: PIPELINED_MAX, ..config };
        config.validate().map_err(|error| misconfigured(&error).problem().within("cluster.security"))?;
        Ok(Tcp { config, env, brokers: Mutex::default() })
    }

    async fn connect(&self, address: &str) -> Result<Connection, PeerError> {
        let began = self.env.elapsed();
        Connection::open(address, &self.config, &self.env).await.map_err(|error| match error {
            ClientError::Unreachable { .. } if self.env.elapsed() - began < CONNECT_TIMEOUT => {
                PeerError::Refused(error.to_string())
            }
            ClientError::Config { .. } | ClientError::Tls { .. } | ClientError::Authentication { .. } => {
                misconfigured(&error)
            }
            error => unavailable(error),
        })
    }
}

#[async_trait]
impl Transport for Tcp {
    async fn send(
        &self,
        address: &str,
        lane: Lane,
        request: Bytes,
        limit: Duration,
    ) -> Result<Bytes, PeerError> {
        let connections = Arc::clone(self.brokers.lock().entry(address.to_owned()).or_default());
        let shared = match lane {
            Lane::Heartbeats => &connections.heartbeats,
            Lane::Pipelined => &connections.pipelined,
            Lane::Relays => &connections.relays,
            Lane::Exclusive => {
                let idle = std::iter::from_fn(|| connections.idle.lock().pop()).find(Connection::is_usable);
                let connection = match idle {
                    Some(connection) => connection,
                    None => self.connect(address).await?,
                };
                let response = connection.peer(request, limit).await.map_err(unavailable)?;
                let mut idle = connections.idle.lock();
                if idle.len() < IDLE_MAX {
                    idle.push(connection);
                }
                return Ok(response);
            }
        };
        // Without a limit, each waiting request would add its own attempt to connect to the wait of the
        // others.
        let slot = tokio::time::timeout(CONNECT_TIMEOUT, shared.lock()).await;
        let mut slot = slot.map_err(|_| PeerError::Unavailable(format!("cannot connect to {address}")))?;
        let connection = match slot.clone().filter(|connection| connection.is_usable()) {
            Some(connection) => connection,
            None => Arc::clone(slot.insert(Arc::new(self.connect(address).await?))),
        };
        drop(slot);
        connection.peer(request, limit).await.map_err(unavailable)
    }

    fn forget(&self, address: &str) {
        self.brokers.lock().remove(address);
    }
}

fn unavailable(error: ClientError) -> PeerError {
    PeerError::Unavailable(error.to_string())
}

fn misconfigured(error: &ClientError) -> PeerError {
    PeerError::Misconfigured {
        message: error.to_string(),
        fix: error.fix().unwrap_or("check cluster.security").to_owned(),
    }
}
