//! The setup folder of an earlier scan. New plans name its clusters, so it must lead to those of the command line.

use std::path::{Path, PathBuf};

use towpath_env::Env;
use towpath_linker::discovery::{UNNAMED_TARGET, only_other_cluster, target_facts};
use towpath_linker_base::config::ServiceConfig;
use towpath_plans::Side;
use towpath_plans::discovery::{Inventory, TargetFacts};
use towpath_wire::client::{Client, ClientConfig};

use super::{BROKER_FILE, FOLDER, SERVICE_FILE};
use crate::failure::Failure;

pub struct KeptSetup {
    file: PathBuf,
    config: ServiceConfig,
    /// Whether the folder configures a bundled broker as the target.
    pub has_broker: bool,
}

impl KeptSetup {
    /// `None` if the folder of these plans has no service configuration.
    pub fn read(plans: &Path) -> Result<Option<KeptSetup>, Failure> {
        let file = plans.join(FOLDER).join(SERVICE_FILE);
        if !file.exists() {
            return Ok(None);
        }
        let config = ServiceConfig::read(&file)?;
        Ok(Some(KeptSetup { has_broker: file.with_file_name(BROKER_FILE).exists(), file, config }))
    }

    /// # Errors
    /// The configured cluster of this name is not known to be the one that `given` leads to.
    pub async fn check(&self, side: Side, name: &str, given: &ClientConfig) -> Result<(), Failure> {
        let file = self.file.display();
        let message = match self.config.client(name) {
            Ok(configured) if is_same_cluster(&configured, given).await => return Ok(()),
            Ok(configured) => format!(
                "{file} has the {side} {}, so the plans would not use {}",
                configured.bootstrap.join(","),
                given.bootstrap.join(",")
            ),
            Err(_) => format!("{file} has no cluster {name}, which the plans would name as their {side}"),
        };
        Err(Failure::caller(message, "repeat the command with a new folder for --plans"))
    }

    /// What the configured target supports.
    pub async fn target(&self, source: &Inventory) -> TargetFacts {
        let name = only_other_cluster(&self.config, &source.cluster).unwrap_or(UNNAMED_TARGET);
        target_facts(&self.config, name, source, &Env::real()).await
    }
}

async fn is_same_cluster(one: &ClientConfig, other: &ClientConfig) -> bool {
    if one.bootstrap.iter().any(|address| other.bootstrap.contains(address)) {
        return true;
    }
    let (one, other) = tokio::join!(cluster_id(one), cluster_id(other));
    one.is_some() && one == other
}

async fn cluster_id(config: &ClientConfig) -> Option<String> {
    let client = Client::connect(config.clone(), Env::real()).await.ok()?;
    client.close();
    Some(client.cluster_id())
}
