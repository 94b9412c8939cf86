//! Finds out which cluster each bootstrap address leads to, because a change in DNS or at a load balancer can
//! switch it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::timeout;
use towpath_wire::client::{Client, ClientError, cluster_id_at};
use towpath_wire::private::{FORWARDS_SINCE, LINK_GROUP};

use super::Cluster;
use super::forwarding::forwarding_access;
use crate::config::ServiceConfig;
use crate::error::Side;

/// The time limit for a new connection and its first request.
const ATTEMPT_MAX: Duration = Duration::from_secs(5);

/// Where an address leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Destination {
    /// The source or the target.
    Linked(Side),
    /// A third cluster, with its ID.
    Other(String),
    /// Why no cluster reported its ID.
    Unknown(String),
}

/// The result of one check of a source and its target.
#[derive(Debug, Default)]
pub struct ObservedAddresses {
    /// The source's `bootstrap`.
    pub source: BTreeMap<String, Destination>,
    /// The target's `bootstrap`.
    pub target: BTreeMap<String, Destination>,
    /// The source's `client_bootstrap`.
    pub clients: BTreeMap<String, Destination>,
    /// The addresses in the bundled broker's `sources` that no longer lead to the source.
    pub switched_in_broker: Vec<String>,
    /// Where each of these addresses led at the latest check that reached a cluster.
    pub last_known: BTreeMap<String, Destination>,
}

/// The latest observations, which all families of two clusters share.
pub struct Addresses {
    /// By the name of the cluster.
    client_addresses: BTreeMap<String, Vec<String>>,
    /// By the cluster IDs of source and target, and then by their names.
    latest: Mutex<BTreeMap<[String; 4], Arc<ObservedAddresses>>>,
}

impl Addresses {
    pub(super) fn new(config: &ServiceConfig) -> Addresses {
        let clusters = config.clusters.iter();
        Addresses {
            client_addresses: clusters.map(|(name, it)| (name.clone(), it.client_addresses())).collect(),
            latest: Mutex::default(),
        }
    }

    /// The addresses in the `client_bootstrap` of a cluster.
    pub fn of_clients(&self, cluster: &str) -> &[String] {
        self.client_addresses.get(cluster).map_or(&[], Vec::as_slice)
    }

    /// Empty before the first check.
    pub fn latest(&self, source: &Cluster, target: &Cluster) -> Arc<ObservedAddresses> {
        self.latest.lock().get(&key(source, target)).cloned().unwrap_or_default()
    }

    /// Opens a new connection to each address. Existing connections do not notice a switch.
    pub async fn check(&self, source: &Cluster, target: &Cluster) -> Arc<ObservedAddresses> {
        let before = self.latest(source, target);
        let (of_source, of_target, clients, in_broker) = tokio::join!(
            locate_all(&source.config.bootstrap, source, target, &before.source, Side::Source),
            locate_all(&target.config.bootstrap, source, target, &before.target, Side::Target),
            locate_all(self.of_clients(&source.name), source, target, &before.clients, Side::Source),
            timeout(ATTEMPT_MAX, Box::pin(switched_in_broker(source, target))),
        );
        let mut last_known = before.last_known.clone();
        for (address, destination) in of_source.iter().chain(&of_target).chain(&clients) {
            if !matches!(destination, Destination::Unknown(_)) {
                last_known.insert(address.clone(), destination.clone());
            }
        }
        let observed = Arc::new(ObservedAddresses {
            last_known,
            source: of_source,
            target: of_target,
            clients,
            switched_in_broker: in_broker.ok().flatten().unwrap_or_else(|| before.switched_in_broker.clone()),
        });
        self.latest.lock().insert(key(source, target), observed.clone());
        observed
    }
}

fn key(source: &Cluster, target: &Cluster) -> [String; 4] {
    [&source.id, &target.id, &source.name, &target.name].map(String::clone)
}

/// Each address is expected to lead where it did `before`, or else to the `usual` side.
async fn locate_all(
    addresses: &[String],
    source: &Cluster,
    target: &Cluster,
    before: &BTreeMap<String, Destination>,
    usual: Side,
) -> BTreeMap<String, Destination> {
    let mut attempts = Vec::new();
    for address in addresses {
        let expected = match before.get(address) {
            Some(Destination::Linked(side)) => *side,
            _ => usual,
        };
        attempts.push(locate(address, source, target, expected));
    }
    let destinations = join_all(attempts).await;
    addresses.iter().cloned().zip(destinations).collect()
}

/// The two clusters may need different logins. The login of the `expected` side comes first, because brokers
/// log each failure.
pub async fn locate(address: &str, source: &Cluster, target: &Cluster, expected: Side) -> Destination {
    let clusters = match expected {
        Side::Source => [source, target],
        Side::Target => [target, source],
    };
    let mut first_error = None;
    for cluster in clusters {
        let attempt = cluster_id_at(address, &cluster.config, cluster.client.env());
        match timeout(ATTEMPT_MAX, attempt).await {
            Ok(Ok(id)) if id == source.id => return Destination::Linked(Side::Source),
            Ok(Ok(id)) if id == target.id => return Destination::Linked(Side::Target),
            Ok(Ok(id)) => return Destination::Other(id),
            Ok(Err(error)) => {
                first_error.get_or_insert(error.to_string());
                if matches!(error, ClientError::Unreachable { .. }) {
                    break;
                }
            }
            Err(_) => break,
        }
    }
    let silent = || format!("{address} did not respond within {} s", ATTEMPT_MAX.as_secs());
    Destination::Unknown(first_error.unwrap_or_else(silent))
}

/// `None` if the broker does not report them now.
async fn switched_in_broker(source: &Cluster, target: &Cluster) -> Option<Vec<String>> {
    if !target.client.supports(LINK_GROUP, FORWARDS_SINCE) {
        return Some(Vec::new());
    }
    // The broker waits for the source before it responds. On a shared connection, that would delay the
    // requests of a move.
    let client = Client::connect(target.config.clone(), target.client.env().clone()).await.ok()?;
    let access = forwarding_access(&client, &source.id).await.ok()?;
    Some(access.map(|access| access.switched_addresses).unwrap_or_default())
}
