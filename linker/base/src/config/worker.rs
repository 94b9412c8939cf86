//! The configuration of a worker: the clusters and their logins.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Deserialize;
use serde::de::IgnoredAny;
use towpath_wire::client::ClientConfig;

use super::{ClusterConfig, default_name, parse_yaml, read_text, resolve_logins};
use crate::error::LinkerError;

/// Ignores all other keys, so that a worker can use the service's file without the secrets that it refers to.
#[derive(Debug, Deserialize)]
pub struct WorkerConfig {
    clusters: BTreeMap<String, ClusterConfig>,
    /// The service's name, for `plan permissions`. A running worker receives the name from the service.
    #[serde(default = "default_name")]
    name: String,
    store: Option<IgnoredAny>,
    data: Option<IgnoredAny>,
}

impl WorkerConfig {
    pub fn read(path: &Path) -> Result<WorkerConfig, LinkerError> {
        let place = path.display().to_string();
        let mut config: WorkerConfig = parse_yaml(&read_text(path)?, &place)?;
        resolve_logins(&mut config.clusters, &place)?;
        Ok(config)
    }

    pub fn is_service_file(&self) -> bool {
        self.store.is_some() || self.data.is_some()
    }

    /// By the names of the clusters.
    pub fn clients(&self) -> BTreeMap<String, ClientConfig> {
        self.clusters.iter().map(|(name, cluster)| (name.clone(), cluster.client(&self.name))).collect()
    }
}
