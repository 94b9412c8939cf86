//! Detects that a route may lead to another broker process than before. No response reports a restart.

use std::time::Duration;

use super::{Client, ClientError, To};

/// The connection that a route had at one time. The times are on the monotonic clock.
#[derive(Clone, Debug)]
pub struct BrokerContact {
    address: String,
    opened_at: Duration,
    seen_at: Duration,
}

impl BrokerContact {
    /// Whether the broker has not restarted since `earlier`, and the route still leads to it. Any connection
    /// that was already open then shows this, so a client may lend or change its connections in between.
    pub fn continues(&self, earlier: &BrokerContact) -> bool {
        self.address == earlier.address && self.opened_at <= earlier.seen_at
    }
}

impl Client {
    /// The contact with the broker that `to` names, through the connection that a heartbeat would use.
    ///
    /// # Errors
    /// The broker is unknown or unreachable.
    pub async fn contact(&self, to: &To) -> Result<BrokerContact, ClientError> {
        let client = self.short_lane().map_or(self, |lane| &lane.client);
        let connection = client.shared_connection(to).await?;
        Ok(BrokerContact {
            address: connection.address().to_owned(),
            opened_at: connection.opened_at,
            seen_at: self.env().elapsed(),
        })
    }
}
