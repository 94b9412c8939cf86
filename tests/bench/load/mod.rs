//! The clients: one set for all brokers, made so that the broker is what is measured.
//!
//! Batches are laid out once and sent again and again without a copy ([`batches`], [`produce`]); fetched
//! bytes are only counted ([`fetch`]). Load comes closed ([`closed`]: as fast as answers come) or open
//! ([`open`]: at a pace of its own, whatever the answers do). [`librdkafka`] shows what a client adds that
//! makes its batches itself.

pub mod batches;
pub mod closed;
pub mod fetch;
pub mod librdkafka;
pub mod open;
pub mod produce;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use towpath_env::Env;
use towpath_wire::client::{Client, ClientConfig, Protocol, Security, Tls};

/// A disk that has much to write keeps answers waiting.
const ANSWER_MAX: Duration = Duration::from_secs(60);
/// Beyond what any load here has in flight.
const IN_FLIGHT_MAX: usize = 8192;

/// Where a broker is reached, and how.
#[derive(Clone, Debug)]
pub struct Address {
    /// `host:port`.
    pub bootstrap: String,
    /// By TLS, with a certificate of this authority.
    pub ca: Option<PathBuf>,
}

impl Address {
    fn security(&self) -> Security {
        match &self.ca {
            None => Security::default(),
            Some(ca) => Security {
                protocol: Protocol::Ssl,
                tls: Some(Tls { ca: Some(ca.clone()), ..Tls::default() }),
                ..Security::default()
            },
        }
    }
}

/// A client of one broker. Each connection made from it is a client of its own to the broker.
pub async fn connect(address: &Address) -> Result<Client> {
    let config = ClientConfig {
        client_id: "bench".to_owned(),
        request_timeout: ANSWER_MAX,
        attempt_timeout: ANSWER_MAX,
        in_flight_max: IN_FLIGHT_MAX,
        ..ClientConfig::new(&address.bootstrap, address.security())
    };
    Ok(Client::connect(config, Env::real()).await?)
}

#[cfg(test)]
mod tests;
