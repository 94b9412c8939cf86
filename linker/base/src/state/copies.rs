//! Keeps a service on a restored or copied store from acting beside the original's service.
//!
//! The copy has the original's plans and armed moves, so its service would hold the same groups and write the same
//! tables. Only evidence blocks the start: after a disaster, the original cannot be read, and no override is needed.

use std::sync::Arc;
use std::time::Duration;

use object_store::path::Path;
use object_store::{Error as ObjectError, ObjectStore, ObjectStoreExt};
use towpath_env::Env;
use towpath_shared_log::{is_missing_folder, open_store};

use super::lease::{LEASE, Lease};
use crate::error::LinkerError;

/// For all requests of the check. An original that is slower counts as lost.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// Checks that the store at `url` is not a copy of a store that a service still uses.
///
/// # Errors
/// The original can be read, and its service has not stopped cleanly.
pub async fn require_original(store: &Arc<dyn ObjectStore>, url: &str, env: &Env) -> Result<(), LinkerError> {
    let Ok(Some(lease)) = tokio::time::timeout(CHECK_TIMEOUT, lease_of_original(store, url, env)).await
    else {
        return Ok(());
    };
    let Lease { store_url, who, .. } = lease;
    Err(LinkerError::refused(
        format!("this store is a copy of {store_url}, which {who} uses"),
        format!(
            "start the service on the original; if this store replaces it for good, stop that service with SIGTERM, \
             or delete {}/{LEASE}",
            store_url.trim_end_matches('/')
        ),
    ))
}

async fn lease_of_original(store: &Arc<dyn ObjectStore>, url: &str, env: &Env) -> Option<Lease> {
    let original_url = Lease::read(store).await.ok()??.store_url;
    if original_url.is_empty() || original_url == url || is_missing_folder(&original_url).await {
        return None;
    }
    let original = open_store(&original_url).await.ok()?;
    let lease = Lease::read(&original).await.ok()?.filter(|lease| !lease.released)?;
    // One store can have several URLs, such as a folder that two machines mount in different places.
    let probe = Path::from(format!("probe/{}", env.uuid().simple()));
    store.put(&probe, "towpath probe".into()).await.ok()?;
    let is_other_store = matches!(original.head(&probe).await, Err(ObjectError::NotFound { .. }));
    let _ = store.delete(&probe).await;
    is_other_store.then_some(Lease { store_url: original_url, ..lease })
}
