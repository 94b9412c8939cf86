//! Shared connections for families that do not run. A cluster is found by its ID, because the configuration of a later
//! migration may give its name to another cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use towpath_env::Env;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_groups::survey::{Denied, GroupSurvey};
use towpath_wire::client::{Client, ClientConfig, ClusterObserver, ClusterPin};

/// Within this time, one failed attempt to connect serves all families.
const CONNECT_BACKOFF: Duration = Duration::from_secs(5);

pub(crate) struct Clusters {
    config: Arc<ServiceConfig>,
    env: Env,
    by_id: Mutex<BTreeMap<String, Arc<Slot>>>,
}

#[derive(Default)]
struct Slot {
    connection: tokio::sync::Mutex<Connection>,
    /// Merges the polls of all families.
    observer: ClusterObserver,
    survey: Arc<GroupSurvey>,
    /// When the last survey began, on the monotonic clock. Locked while one is in progress.
    surveyed_at: tokio::sync::Mutex<Option<Duration>>,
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
            match self.connect_unpinned(configured, side).await {
                Ok(cluster) if cluster.id == id => {
                    // The address of a retired source often leads to the target, whose groups must not be stopped.
                    cluster.config.pin.set(id);
                    return Ok(Some(cluster));
                }
                Ok(_) => {}
                Err(error) if configured == name => return Err(error),
                Err(error) => failure = Some(error),
            }
        }
        failure.map_or(Ok(None), Err)
    }

    /// The client has a pin of its own, because that of the configuration follows only the running families.
    async fn connect_unpinned(&self, name: &str, side: Side) -> Result<Cluster, LinkerError> {
        let config = ClientConfig { pin: ClusterPin::default(), ..self.config.client(name)? };
        let client = Client::connect(config.clone(), self.env.clone()).await;
        let client = client.map_err(LinkerError::cluster(side, format!("connect to cluster {name}")))?;
        Ok(Cluster { name: name.to_owned(), id: client.cluster_id(), client, config })
    }

    /// The cluster's groups, as of `age_max` ago or later.
    pub async fn survey(&self, cluster: &Cluster, age_max: Duration) -> Arc<GroupSurvey> {
        let slot = self.by_id.lock().entry(cluster.id.clone()).or_default().clone();
        let mut surveyed_at = slot.surveyed_at.lock().await;
        if surveyed_at.is_none_or(|at| self.env.elapsed() >= at + age_max) {
            *surveyed_at = Some(self.env.elapsed());
            Box::pin(slot.survey.refresh(cluster, Denied::Skip)).await;
        }
        slot.survey.clone()
    }

    /// Whether the service has found out that its configuration lacks this cluster.
    pub fn is_unconfigured(&self, id: &str) -> bool {
        let slot = self.by_id.lock().get(id).cloned();
        slot.is_some_and(|slot| {
            slot.connection.try_lock().is_ok_and(|it| matches!(*it, Connection::Unconfigured))
        })
    }

    pub fn disconnect(&self) {
        self.by_id.lock().clear();
    }
}
