//! Logs rejected requests and connections, rate-limited. The protocol often carries no reason: the client
//! sees a closed connection or an error code at best, and its owner finds the reason here.

use std::borrow::Cow;
use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use towpath_env::rate_limit::{RateLimit, RateLimits};

use super::CloseReason;
use super::outdated::OutdatedConsumers;
use crate::client::ClientContext;

/// A client's repeated fault is logged once in this time.
const INTERVAL: Duration = Duration::from_secs(60);
/// Most lines about the clients of one address in that time.
const LINES_MAX: usize = 20;
/// Addresses that have lines in that time.
const ADDRESSES_MAX: usize = 50;

/// Writes one line per client, fault and [`INTERVAL`].
pub struct Refusals {
    requests: RateLimits<Arc<str>, Fault>,
    connections: RateLimit,
    pub outdated: OutdatedConsumers,
}

/// Client id, and API or what else is wrong. Many clients share an id: that of their library.
type Fault = (Arc<str>, Cow<'static, str>);

impl Default for Refusals {
    fn default() -> Refusals {
        let requests = RateLimits::every(INTERVAL, ADDRESSES_MAX, LINES_MAX);
        Refusals { requests, connections: RateLimit::every(INTERVAL), outdated: OutdatedConsumers::default() }
    }
}

impl Refusals {
    /// Logs that `peer` was refused because the limit of `open` connections is reached.
    pub fn log_connection(&self, peer: SocketAddr, open: usize, fix: &str) {
        if let Some(repeated) = self.connections.due() {
            tracing::warn!(%peer, open, repeated, fix, "connection rejected: too many connections are open");
        }
    }

    /// Logs that `client`'s request was refused.
    pub fn log_request(&self, client: &ClientContext, api: &'static str, version: i16, reason: &dyn Display) {
        if let Some(repeated) = self.due(client, api.into()) {
            let (client_id, peer) = (&*client.client_id, client.peer);
            tracing::warn!(client_id, %peer, api, version, repeated, %reason, "request rejected");
        }
    }

    /// Logs that `client` sent something that is not a request. Its id is known from earlier requests on the
    /// connection.
    pub fn log_unreadable(&self, client: &ClientContext, reason: &CloseReason) {
        if let Some(repeated) = self.due(client, reason.label().into()) {
            let (client_id, peer) = (&*client.client_id, client.peer);
            tracing::warn!(client_id, %peer, repeated, %reason, "request rejected");
        }
    }

    /// Logs that a client did not get in: its handshake, certificate or login failed.
    pub fn log_unauthenticated(&self, client: &ClientContext, reason: &dyn Display) {
        // The reason names the user: that of one must not hide that of another.
        if let Some(repeated) = self.due(client, reason.to_string().into()) {
            let (listener, client_id, peer) = (&client.endpoint.name, &*client.client_id, client.peer);
            tracing::warn!(listener, client_id, %peer, repeated, %reason, "client not authenticated");
        }
    }

    /// Whether a line is due, and how many refusals before it had none.
    fn due(&self, client: &ClientContext, fault: Cow<'static, str>) -> Option<u64> {
        self.requests.due(Arc::clone(&client.client_host), (Arc::clone(&client.client_id), fault)).ok()
    }
}

#[cfg(test)]
mod tests {
    use tokio_util::sync::CancellationToken;

    use super::*;

    fn client(host: &str, id: &str) -> ClientContext {
        let peer = format!("{host}:5").parse().unwrap();
        ClientContext { client_id: id.into(), ..ClientContext::new(1, peer, CancellationToken::new()) }
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_is_logged_once_a_minute_with_the_number_of_repetitions() {
        let refusals = Refusals::default();
        let here = client("10.0.0.7", "a");
        assert_eq!(refusals.due(&here, "Fetch".into()), Some(0));
        assert_eq!(refusals.due(&here, "Produce".into()), Some(0), "another API is another fault");
        assert_eq!(refusals.due(&client("10.0.0.8", "a"), "Fetch".into()), Some(0), "another machine");
        for _ in 0..7 {
            assert_eq!(refusals.due(&here, "Fetch".into()), None);
        }
        tokio::time::advance(INTERVAL).await;
        assert_eq!(refusals.due(&here, "Fetch".into()), Some(7));
        assert_eq!(refusals.due(&here, "Fetch".into()), None);
    }

    #[tokio::test(start_paused = true)]
    async fn clients_that_change_their_names_do_not_fill_the_log_nor_silence_others() {
        let refusals = Refusals::default();
        let due = |host, id: u32| refusals.due(&client(host, &id.to_string()), "Fetch".into());
        assert_eq!((0..1_000).filter(|id| due("10.0.0.7", *id).is_some()).count(), LINES_MAX);
        assert_eq!(due("10.0.0.8", 0), Some(0));
        tokio::time::advance(INTERVAL).await;
        assert_eq!(due("10.0.0.7", 2_000), Some(0));
    }
}
