//! What the target had when each family was linked. Neither cluster can report that later, so it is kept in
//! the object store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use serde::{Deserialize, Serialize};
use towpath_linker_base::error::LinkerError;

const STORE_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct History {
    /// The number of the first link of each family, counted from 0.
    pub families: BTreeMap<String, usize>,
    pub links: usize,
    /// For each topic that exists on both clusters, the number of the link that first saw it; 0 if a link has
    /// created it.
    pub on_both: BTreeMap<String, usize>,
    /// The topics that appeared on a Kafka target without the configs of a link.
    pub created_by_clients: BTreeSet<String>,
    /// The topics that existed on the target before their link, while Kafka Streams ran there.
    pub adopted: BTreeSet<String>,
    /// For each adopted topic whose partition count has changed, the member IDs of the stream threads that
    /// ran on the target.
    pub stale_members: BTreeMap<String, BTreeSet<String>>,
}

impl History {
    /// Whether the topic was created on the target after the family was linked.
    pub fn has_appeared(&self, family: &str, topic: &str) -> bool {
        self.families
            .get(family)
            .is_some_and(|linked| self.on_both.get(topic).is_none_or(|seen| seen > linked))
    }
}

/// The history of one source and one target.
pub(super) struct StoredHistory {
    store: Arc<dyn ObjectStore>,
    path: Path,
    cached: tokio::sync::Mutex<Option<Arc<History>>>,
}

impl StoredHistory {
    pub fn new(store: Arc<dyn ObjectStore>, source_id: &str, target_id: &str) -> StoredHistory {
        let path = Path::from_iter(["linker", "topics", source_id, target_id]);
        StoredHistory { store, path, cached: tokio::sync::Mutex::default() }
    }

    pub async fn read(&self) -> Result<Arc<History>, LinkerError> {
        let mut cached = self.cached.lock().await;
        self.load(&mut cached).await
    }

    pub async fn change(&self, change: impl FnOnce(&mut History)) -> Result<(), LinkerError> {
        let mut cached = self.cached.lock().await;
        let before = self.load(&mut cached).await?;
        let mut after = History::clone(&before);
        change(&mut after);
        if after != *before {
            let bytes = serde_json::to_vec(&after).map_err(|error| self.failed(error))?;
            let put = tokio::time::timeout(STORE_MAX, self.store.put(&self.path, bytes.into())).await;
            put.map_err(|error| self.failed(error))?.map_err(|error| self.failed(error))?;
            *cached = Some(Arc::new(after));
        }
        Ok(())
    }

    async fn load(&self, cached: &mut Option<Arc<History>>) -> Result<Arc<History>, LinkerError> {
        if let Some(history) = cached {
            return Ok(history.clone());
        }
        let read = async { self.store.get(&self.path).await?.bytes().await };
        let history = match tokio::time::timeout(STORE_MAX, read).await.map_err(|error| self.failed(error))? {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| self.failed(error))?,
            Err(object_store::Error::NotFound { .. }) => History::default(),
            Err(error) => return Err(self.failed(error)),
        };
        Ok(cached.insert(Arc::new(history)).clone())
    }

    fn failed(&self, error: impl std::fmt::Display) -> LinkerError {
        LinkerError::refused(
            format!("cannot use {} in the object store: {error}", self.path),
            "restore the object store (`store:`), or delete the object if it is damaged",
        )
    }
}
