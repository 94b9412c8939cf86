//! `towpath serve --standby`: a service that waits until no other one is active.

use std::sync::Arc;

use prometheus::Registry;
use tokio::sync::watch;
use towpath_env::Env;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::state::succession::{Active, Succession};
use towpath_shared_log::{StoreError, check_mount};

use super::Service;
use super::startup::Prepared;
use crate::claims::own_name;

/// A linking service in waiting. It does nothing on either cluster.
pub struct Standby {
    prepared: Prepared,
    succession: Succession,
}

impl Standby {
    /// Opens store and cache, and reads the journal without taking it over.
    ///
    /// # Errors
    /// As [`Service::open`]: what would keep it from serving is found now.
    pub async fn open(config: ServiceConfig, env: Env, registry: Registry) -> Result<Standby, LinkerError> {
        let prepared = Prepared::open(config, env, registry).await?;
        check_mount(&prepared.config.store).map_err(StoreError::Unusable)?;
        let who = own_name(&prepared.config);
        let succession = Succession::open(prepared.store.clone(), prepared.env.clone(), who).await?;
        Ok(Standby { prepared, succession })
    }

    /// The service that is active.
    pub fn active(&self) -> watch::Receiver<Active> {
        self.succession.active()
    }

    /// Resolves once the active service is gone, and this one has taken over.
    pub async fn service(self) -> Arc<Service> {
        let journal = self.succession.journal().await;
        tracing::info!("taking over: no other linking service is active");
        self.prepared.serve(journal)
    }
}
