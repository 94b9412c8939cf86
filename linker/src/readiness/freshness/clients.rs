//! The Kafka clients that measure freshness. Operators must be able to limit measurements with a quota, so these
//! clients have their own client ID, and share their polls and connections only with each other.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::OnceCell;
use towpath_linker_base::error::LinkerError;
use towpath_plans::Side;
use towpath_wire::client::{Client, ClusterObserver, SpareConnections};

use super::Freshness;
use crate::link::Link;

/// A request outlasts a short freeze of a broker, so that its response shows the state at the end of the freeze.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// What the clients of all families share on one cluster.
#[derive(Default)]
pub(crate) struct SharedPolls {
    observer: ClusterObserver,
    spares: Arc<SpareConnections>,
}

/// One client for each side, which connects on first use.
#[derive(Default)]
pub(super) struct Clients([OnceCell<Client>; 2]);

impl Clients {
    pub fn from_link(link: &Link) -> Clients {
        Clients([&link.source, &link.target].map(|cluster| OnceCell::new_with(Some(cluster.client.clone()))))
    }

    pub async fn of(&self, freshness: &Freshness, side: Side) -> Result<&Client, LinkerError> {
        let connect = || async move {
            let cluster = freshness.family.connect(side, "freshness", REQUEST_TIMEOUT).await?;
            let shared = freshness.shared_polls.of(&cluster);
            shared.observer.add(&cluster.client);
            cluster.client.use_spares(&shared.spares);
            Ok(cluster.client)
        };
        self.0[side as usize].get_or_try_init(connect).await
    }

    /// See [`Client::lend_connections`].
    pub fn lend_connections(&self, lends: bool) {
        for client in self.0.iter().filter_map(OnceCell::get) {
            client.lend_connections(lends);
        }
    }
}
