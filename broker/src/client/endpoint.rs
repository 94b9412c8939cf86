//! One of the broker's listeners, with the address that it advertises to its clients.

use std::net::SocketAddr;

use towpath_wire::client::{Mechanism, Protocol};

use crate::security::ServerTls;

/// A listener that is open.
pub struct Endpoint {
    /// The name in Kafka's tools.
    pub name: String,
    /// Whether it encrypts, and whether clients log in by SASL.
    pub protocol: Protocol,
    /// Where it listens.
    pub address: SocketAddr,
    /// The host and port that its clients connect to.
    pub advertised: (String, u16),
    /// The mechanisms by which clients can log in; none without SASL.
    pub mechanisms: Vec<Mechanism>,
    /// Its certificates; `None`: it does not encrypt.
    pub tls: Option<ServerTls>,
}

impl std::fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}://{}", self.name, self.address)
    }
}

impl Endpoint {
    /// A listener without encryption and authentication.
    pub fn plaintext(address: SocketAddr) -> Endpoint {
        Endpoint {
            name: Protocol::Plaintext.to_string(),
            protocol: Protocol::Plaintext,
            address,
            advertised: (address.ip().to_string(), address.port()),
            mechanisms: Vec::new(),
            tls: None,
        }
    }
}
