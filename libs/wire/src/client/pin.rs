//! Keeps clients on one cluster when an address starts to lead to another, as a bootstrap name does after a
//! DNS change.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::BoxFuture;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use serde::{Deserialize, Serialize};
use towpath_env::Env;

use super::cluster::ClusterMetadata;
use super::config::ClientConfig;
use super::dial;
use super::error::ClientError;
use super::learned::Learned;
use super::route::fetch_metadata;

const OTHER_CLUSTER_FIX: &str =
    "in Towpath's configuration, set `bootstrap` to addresses that stay with the original cluster";
/// The remembered brokers are tried concurrently, and any one of them is enough.
const BROKERS_MAX: usize = 16;
const STORE_INTERVAL: Duration = Duration::from_secs(2);
const BOOTSTRAP_INTERVAL: Duration = Duration::from_secs(5);

/// The cluster that a configuration must lead to. Clones share it, so it also applies to clients that already
/// exist.
#[derive(Clone, Debug, Default)]
pub struct ClusterPin(Learned<Pinned>);

#[derive(Clone, Default)]
struct Pinned {
    /// Empty while any cluster is accepted.
    cluster_id: String,
    brokers: Vec<String>,
    /// The addresses that led to another cluster at their last use.
    switched: BTreeSet<String>,
}

impl ClusterPin {
    /// From now on, a broker with another cluster ID is unreachable.
    pub fn set(&self, cluster_id: &str) {
        let mut pinned = self.0.lock();
        if pinned.cluster_id != cluster_id {
            *pinned = Pinned { cluster_id: cluster_id.to_owned(), ..Pinned::default() };
        }
    }

    /// Accepts any cluster again.
    pub fn clear(&self) {
        *self.0.lock() = Pinned::default();
    }

    /// Whether connections are checked.
    pub fn is_set(&self) -> bool {
        !self.0.lock().cluster_id.is_empty()
    }

    /// The addresses that the pinned cluster advertised last.
    pub fn brokers(&self) -> Vec<String> {
        self.0.lock().brokers.clone()
    }

    /// Whether the address led to another cluster at its last use.
    pub fn is_switched(&self, address: &str) -> bool {
        self.0.lock().switched.contains(address)
    }

    /// Connects to the bootstrap addresses now and then, because a client that knows the brokers would not
    /// notice their switch. Never returns.
    pub async fn watch_bootstrap(config: &ClientConfig, env: &Env) {
        loop {
            env.sleep(BOOTSTRAP_INTERVAL).await;
            let brokers = config.pin.brokers();
            for address in config.bootstrap.iter().filter(|address| !brokers.contains(address)) {
                if config.pin.is_set()
                    && let Ok(connection) = dial::open(address, config, env).await
                {
                    connection.close();
                }
            }
        }
    }

    /// Adopts addresses that were observed earlier, unless they belong to another cluster or newer ones are
    /// known.
    pub fn restore(&self, cluster_id: &str, brokers: Vec<String>) {
        let mut pinned = self.0.lock();
        if pinned.cluster_id == cluster_id && pinned.brokers.is_empty() {
            pinned.brokers = brokers;
            pinned.brokers.truncate(BROKERS_MAX);
        }
    }

    /// Rejects the metadata of another cluster, and remembers the brokers of the pinned cluster.
    pub(super) fn observe(&self, address: &str, metadata: &ClusterMetadata) -> Result<(), ClientError> {
        let mut pinned = self.0.lock();
        if pinned.cluster_id.is_empty() {
            return Ok(());
        }
        if metadata.cluster_id.is_empty() {
            return Err(ClientError::NoBroker { what: "the cluster ID".to_owned() });
        }
        if metadata.cluster_id != pinned.cluster_id {
            let reason = format!(
                "the address now leads to cluster {}, not to {}",
                metadata.cluster_id, pinned.cluster_id
            );
            if pinned.switched.insert(address.to_owned()) {
                tracing::warn!(address, "{reason}; fix: {OTHER_CLUSTER_FIX}");
            }
            return Err(ClientError::Unreachable {
                is_advertised: false,
                address: address.to_owned(),
                reason,
                fix: OTHER_CLUSTER_FIX.to_owned(),
            });
        }
        pinned.switched.remove(address);
        if !metadata.brokers.is_empty() {
            pinned.brokers =
                metadata.brokers.values().take(BROKERS_MAX).map(|broker| broker.address.clone()).collect();
        }
        Ok(())
    }
}

/// The ID of the cluster that a new connection to `address` reaches. The pin of `config` neither applies nor
/// changes.
pub fn cluster_id_at<'a>(
    address: &'a str,
    config: &'a ClientConfig,
    env: &'a Env,
) -> BoxFuture<'a, Result<String, ClientError>> {
    Box::pin(async move {
        let config = ClientConfig { pin: ClusterPin::default(), ..config.clone() };
        let connection = dial::open(address, &config, env).await?;
        let metadata = fetch_metadata(&connection, Some(&[]), &config.pin).await;
        connection.close();
        let cluster_id = metadata?.cluster_id;
        if cluster_id.is_empty() {
            return Err(ClientError::NoBroker { what: "the cluster ID".to_owned() });
        }
        Ok(cluster_id)
    })
}

impl ClientError {
    /// Whether the address leads to another cluster than the pinned one.
    pub fn is_other_cluster(&self) -> bool {
        self.fix() == Some(OTHER_CLUSTER_FIX)
    }
}

/// A pin in an object store, with which a process finds its cluster after a restart.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedPin {
    bootstrap: Vec<String>,
    /// The cluster that the bootstrap addresses led to.
    pub cluster_id: String,
    /// The addresses that this cluster advertised.
    pub brokers: Vec<String>,
}

impl SavedPin {
    /// Waits until the store responds. Ignores a damaged object, and one that predates a change of the
    /// configured addresses.
    pub async fn load(
        config: &ClientConfig,
        store: &dyn ObjectStore,
        path: &Path,
        env: &Env,
    ) -> Option<SavedPin> {
        loop {
            let read = async { store.get(path).await?.bytes().await };
            match read.await {
                Ok(bytes) => {
                    let saved: SavedPin = serde_json::from_slice(&bytes).ok()?;
                    return (saved.bootstrap == config.bootstrap).then_some(saved);
                }
                Err(object_store::Error::NotFound { .. }) => return None,
                Err(error) => tracing::info!(%path, %error, "cannot read the brokers' addresses; retrying"),
            }
            env.sleep(STORE_INTERVAL).await;
        }
    }

    /// Saves the pin of `config` whenever it has changed. Never returns.
    pub async fn keep_saved(config: &ClientConfig, store: &dyn ObjectStore, path: &Path, env: &Env) {
        let mut saved: Option<SavedPin> = None;
        loop {
            let current = SavedPin::of(config);
            if !current.brokers.is_empty() && saved.as_ref() != Some(&current) {
                let text = serde_json::json!(current).to_string();
                match store.put(path, text.into()).await {
                    Ok(_) => saved = Some(current),
                    Err(error) => {
                        tracing::info!(%path, %error, "cannot save the brokers' addresses; retrying")
                    }
                }
            }
            env.sleep(STORE_INTERVAL).await;
        }
    }

    fn of(config: &ClientConfig) -> SavedPin {
        let pinned = config.pin.0.lock();
        SavedPin {
            bootstrap: config.bootstrap.clone(),
            cluster_id: pinned.cluster_id.clone(),
            brokers: pinned.brokers.clone(),
        }
    }
}
