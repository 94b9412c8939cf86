//! The connections that all watches share. A cluster is found by its ID, because the configuration of a later migration
//! may give its name to another cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use towpath_env::Env;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_wire::client::ClusterObserver;

/// Within this time, one failed attempt to connect serves all watches.
const CONNECT_BACKOFF: Duration = Duration::from_secs(5);

pub(super) struct Clusters {
    config: Arc<ServiceConfig>,
    env: Env,
    by_id: Mutex<BTreeMap<String, Arc<Slot>>>,
}

#[derive(Default)]
struct Slot {
    connection: tokio::sync::Mutex<Connection>,
    /// Merges the polls of all watches.
    observer: ClusterObserver,
}

#[derive(Default)]
enum Connection {
    #[default]
    Untried,
    Open(Box<Cluster>),
    Failed {
        at: Duration,
        message: String,
        fix: String,
    },
    /// Every configured cluster has another ID.
    Unconfigured,
}

impl Clusters {
    pub fn new(config: Arc<ServiceConfig>, env: Env) -> Clusters {
        Clusters { config, env, by_id: Mutex::default() }
    }

    /// The cluster with this ID, which was called `name`.
    pub async fn find(&self, name: &str, id: &str, side: Side) -> Result<Cluster, LinkerError> {
        let slot = self.by_id.lock().entry(id.to_owned()).or_default().clone();
        let mut connection = slot.connection.lock().await;
        loop {
            match &*connection {
                Connection::Open(cluster) => return Ok(Cluster::clone(cluster)),
                Connection::Unconfigured => {
                    return Err(LinkerError::refused(
                        format!("no configured cluster has its ID {id}"),
                        "if the cluster still exists, add it to the service configuration, and restart the service",
                    ));
                }
                Connection::Failed { at, message, fix } if self.env.elapsed() < *at + CONNECT_BACKOFF => {
                    return Err(LinkerError::refused(message, fix));
                }
                Connection::Failed { .. } | Connection::Untried => {}
            }
            *connection = match Box::pin(self.connect(name, id, side)).await {
                Ok(Some(cluster)) => {
                    slot.observer.add(&cluster.client);
                    Connection::Open(Box::new(cluster))
                }
                Ok(None) => Connection::Unconfigured,
                Err(error) => {
                    let (message, fix) = error.message_and_fix();
                    Connection::Failed { at: self.env.elapsed(), message, fix }
                }
            };
        }
    }

    async fn connect(&self, name: &str, id: &str, side: Side) -> Result<Option<Cluster>, LinkerError> {
        let mut names = Vec::from_iter(self.config.clusters.keys());
        names.sort_by_key(|configured| *configured != name);
        let mut failure = None;
        for configured in names {
            match Cluster::connect(&self.config, configured, side, &self.env).await {
                Ok(cluster) if cluster.id == id => return Ok(Some(cluster)),
                Ok(_) => {}
                Err(error) if configured == name => return Err(error),
                Err(error) => failure = Some(error),
            }
        }
        failure.map_or(Ok(None), Err)
    }

    /// Whether the service has found out that its configuration lacks this cluster.
    pub fn is_unconfigured(&self, id: &str) -> bool {
        let slot = self.by_id.lock().get(id).cloned();
        slot.is_some_and(|slot| {
            slot.connection.try_lock().is_ok_and(|it| matches!(*it, Connection::Unconfigured))
        })
    }

    /// Drops a connection whose address now leads to another cluster.
    pub fn forget(&self, id: &str) {
        self.by_id.lock().remove(id);
    }

    pub fn disconnect(&self) {
        self.by_id.lock().clear();
    }
}
