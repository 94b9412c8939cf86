//! Moves a broker from the disk WAL to the object WAL without a loss.
//!
//! After a crash, the disk WAL has acknowledged records that the store lacks. The broker then starts once with that WAL
//! and without listeners, uploads the records, and seals the WAL as a clean stop would. A crash at any point leaves
//! either the unsealed WAL, with which the next start repeats this, or the sealed one.

use std::sync::Arc;
use std::time::Duration;

use prometheus::Registry;
use towpath_env::Problem;

use super::register_alone;
use crate::cluster::Membership;
use crate::config::address;
use crate::metadata::Metadata;
use crate::metadata::entry::BrokerRegistered;
use crate::partition::{Partitions, WalLocation};
use crate::storage::{Registration, StorageConfig, Stores, WalKind};

/// A full backlog takes less at the lowest speed that the broker assumes of a store.
const UPLOAD_MAX: Duration = Duration::from_mins(10);

/// Does nothing unless the broker changes to the object WAL, and its disk WAL is not sealed.
pub(super) async fn upload_before_switch(
    config: &StorageConfig,
    registered: BrokerRegistered,
    metadata: &Metadata,
    membership: &Membership,
    stores: &Arc<Stores>,
) -> Result<(), Problem> {
    let is_unsealed = || WalLocation::has_unsealed_disk_wal(&metadata.image(), config.node_id);
    if config.wal == WalKind::Disk || !is_unsealed() {
        return Ok(());
    }
    tracing::info!("uploading the disk WAL before the change to the object WAL");
    let config = StorageConfig {
        wal: WalKind::Disk,
        wal_store: None,
        lost_wal_store: None,
        // Only the seal uploads, so that it never has to interrupt another upload.
        upload_at_start: false,
        sweep_at_start: false,
        ..config.clone()
    };
    let location = WalLocation::claim(&config, &metadata.image())?;
    let address = address(&registered.host, registered.port);
    let own = Registration { epoch: register_alone(registered, metadata, membership).await?, address };
    let (env, registry) = (stores.env.clone(), Registry::new());
    let opening = Partitions::open(location, config, metadata.clone(), own, stores.clone(), env, &registry);
    opening.await?.seal(UPLOAD_MAX).await;
    if is_unsealed() {
        return Err(Problem::new(
            "the disk WAL could not be uploaded before the change to the object WAL",
            "check the store, and start the broker again with the same data directory",
        ));
    }
    Ok(())
}
