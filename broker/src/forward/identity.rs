//! Keeps the brokers of a plain copy of the store from forwarding.
//!
//! A copy has the original's mirror topics, routes and open transactions. By forwarding, its brokers would write
//! to the source, take partitions from the source's consumers, and abort the original's transactions there. A
//! moved store looks the same, so its brokers forward as soon as a linking service claims a family on them.
//!
//! ```text
//! identity/marker       an object whose modification time or ETag a copy changes
//! identity/attributes   the bucket and those attributes, when the store was last known to be the original
//! ```

use std::sync::Arc;

use object_store::path::Path;
use object_store::{Error as StoreError, ObjectStoreExt, PutMode};
use tokio_util::sync::CancellationToken;
use towpath_env::retry::{Failure, RetryPolicy, retry};

use crate::storage::{Stores, attributes_of};

const MARKER: &str = "identity/marker";
const ATTRIBUTES: &str = "identity/attributes";

/// The tokens are events, which are cancelled when they have happened.
#[derive(Clone, Default)]
pub(super) struct Identity {
    /// A linking service has claimed a family on this broker.
    pub claimed: CancellationToken,
    /// This broker may forward.
    pub confirmed: CancellationToken,
}

impl Identity {
    pub async fn confirm(self, stores: Arc<Stores>, has_links: bool) {
        if !has_links {
            self.confirmed.cancel();
        }
        let read = || async { read(&stores).await.map_err(Failure::Transient) };
        let Ok((current, recorded)) = retry(&stores.env, RetryPolicy::FOREVER, read).await else { return };
        if has_links && recorded.as_ref().is_some_and(|recorded| *recorded != current) {
            tracing::info!(
                "the store was copied or moved, so this broker forwards nothing until a linking service connects"
            );
            self.claimed.cancelled().await;
        }
        self.confirmed.cancel();
        if recorded.as_ref() != Some(&current) {
            let path = Path::from(ATTRIBUTES);
            let put =
                || async { stores.main.put(&path, current.clone().into()).await.map_err(Failure::Transient) };
            let _ = retry(&stores.env, RetryPolicy::FOREVER, put).await;
        }
    }
}

/// Returns the current attributes, and the recorded ones.
async fn read(stores: &Stores) -> Result<(String, Option<String>), StoreError> {
    let (store, marker) = (&stores.main, Path::from(MARKER));
    let recorded = match store.get(&Path::from(ATTRIBUTES)).await {
        Err(StoreError::NotFound { .. }) => None,
        found => Some(String::from_utf8_lossy(&found?.bytes().await?).into_owned()),
    };
    let object = match store.head(&marker).await {
        Err(StoreError::NotFound { .. }) => {
            // If another broker was first, the next attempt finds its marker.
            store.put_opts(&marker, MARKER.into(), PutMode::Create.into()).await?;
            store.head(&marker).await?
        }
        found => found?,
    };
    let bucket = stores.main_bucket.as_deref().unwrap_or_default();
    Ok((format!("{bucket} {}", attributes_of(&object)), recorded))
}
