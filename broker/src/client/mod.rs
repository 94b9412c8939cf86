//! The client at the other end of a connection.

mod endpoint;
mod in_flight;
mod library;
pub(crate) mod mute;

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use towpath_wire::client::Connection;

pub use self::endpoint::Endpoint;
pub use self::in_flight::{Produced, ProducesInFlight};
pub use self::library::Library;
use self::mute::Mute;
use crate::principal::Principal;
use crate::security::Login;

/// The sender of a request. One per connection and client id.
#[derive(Clone)]
pub struct ClientContext {
    /// Number of the connection, unique while this process lives.
    pub connection_id: u64,
    /// The client id of the request's header; empty without one.
    pub client_id: Arc<str>,
    /// The client's address as Kafka shows it in group descriptions: `/127.0.0.1`.
    pub client_host: Arc<str>,
    /// The client's address.
    pub peer: SocketAddr,
    /// The listener through which it came.
    pub endpoint: Arc<Endpoint>,
    /// Its login by SASL; `None`: this listener has none.
    pub login: Option<Arc<Login>>,
    /// Who the client is.
    pub principal: Principal,
    /// Mutes its connection.
    pub mute: Mute,
    pub produces: ProducesInFlight,
    /// Fires when the client has gone or the broker stops; long waits end then.
    pub closed: CancellationToken,
    /// Fires when the outcome of a staged or relayed produce request of this connection is unknown.
    pub staging_failed: CancellationToken,
    /// Set by the first ApiVersions request.
    pub announced_library: Arc<OnceLock<Library>>,
    /// They close with this connection.
    pub source_connections: SourceConnections,
}

/// One client connection's idle connections to source coordinators, by group. Clients cannot share them,
/// because a broker reads nothing else from a connection while a JoinGroup waits.
#[derive(Clone, Default)]
pub struct SourceConnections(pub Arc<Mutex<HashMap<String, Arc<Connection>>>>);

impl ClientContext {
    /// The context of a new connection, before its first request.
    pub fn through(
        endpoint: Arc<Endpoint>,
        connection_id: u64,
        peer: SocketAddr,
        closed: CancellationToken,
    ) -> ClientContext {
        let address = match peer.ip() {
            IpAddr::V6(ip) => ip.to_ipv4_mapped().map_or(IpAddr::V6(ip), IpAddr::V4),
            ip => ip,
        };
        ClientContext {
            connection_id,
            client_id: Arc::from(""),
            client_host: Arc::from(format!("/{address}")),
            peer,
            login: endpoint.protocol.is_sasl().then(Arc::default),
            endpoint,
            principal: Principal::anonymous(),
            mute: Mute::default(),
            produces: ProducesInFlight::default(),
            closed,
            staging_failed: CancellationToken::new(),
            announced_library: Arc::default(),
            source_connections: SourceConnections::default(),
        }
    }

    pub fn library(&self) -> Library {
        self.announced_library.get().copied().unwrap_or(Library::MaybeKafkaJs)
    }

    /// Whether the client ID is that of a linking service, of any version. This grants no permission.
    pub fn is_link(&self) -> bool {
        self.client_id.ends_with("-link")
    }

    /// The context of a test's connection, which came through a listener without authentication.
    #[cfg(test)]
    pub fn new(connection_id: u64, peer: SocketAddr, closed: CancellationToken) -> ClientContext {
        let endpoint = Endpoint::plaintext(SocketAddr::from(([127, 0, 0, 1], 9092)));
        ClientContext::through(Arc::new(endpoint), connection_id, peer, closed)
    }

    /// Whether the client has logged in, or need not.
    pub fn has_logged_in(&self) -> bool {
        self.login.as_ref().is_none_or(|login| login.is_done())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clients_host_reads_as_kafka_shows_it() {
        let host = |peer: &str| {
            ClientContext::new(1, peer.parse().unwrap(), CancellationToken::new()).client_host.to_string()
        };
        assert_eq!(host("127.0.0.1:5"), "/127.0.0.1");
        assert_eq!(host("[::ffff:10.0.0.7]:5"), "/10.0.0.7");
    }
}
