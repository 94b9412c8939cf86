//! The last state that the clusters agreed on, for each config, ACL, quota and credential of a family. Neither
//! cluster can report that state later, so it is kept in the object store.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::state::FamilyRecord;
use towpath_plans::acls::AgreedAcls;
use towpath_plans::changes::{Agreed, RetentionIntent};
use towpath_plans::model::Security;
use towpath_plans::transition::LinkState;

const STORE_MAX: Duration = Duration::from_secs(5);

/// By the name of the value. A value that neither cluster has is not listed.
pub(super) type AgreedValues = BTreeMap<String, Agreed>;

/// By topic. A topic is listed from its first comparison on.
pub(crate) type AgreedTopics = BTreeMap<String, AgreedTopic>;

/// By topic.
pub(crate) type Intents = BTreeMap<String, RetentionIntent>;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct AgreedTopic {
    /// The topic's IDs on the source and on the target. A topic that is created again begins from scratch.
    pub(super) ids: [String; 2],
    pub(super) configs: AgreedValues,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) uncopied_deletions: Vec<UncopiedDeletion>,
    /// `None` if an earlier version has stored this topic.
    pub(super) retention: Option<RetentionIntent>,
}

impl AgreedTopic {
    pub(super) fn intent(&self) -> RetentionIntent {
        self.retention.clone().unwrap_or_else(|| RetentionIntent::from_agreed(&self.configs))
    }
}

/// A deletion that still waited for a group on `side` when the producers moved there.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct UncopiedDeletion {
    pub(super) side: Side,
    pub(super) partition: i32,
    pub(super) before: i64,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct AgreedAccess {
    #[serde(flatten)]
    pub(super) acls: AgreedAcls,
    pub(super) quotas: AgreedValues,
    pub(super) credentials: AgreedValues,
}

/// The stored state of one family. Each part has one writer.
pub(crate) struct Agreements {
    pub topics: Stored<AgreedTopics>,
    pub access: Stored<AgreedAccess>,
}

impl Agreements {
    pub async fn read(
        store: &Arc<dyn ObjectStore>,
        record: &FamilyRecord,
    ) -> Result<Agreements, LinkerError> {
        let linked = &record.linked;
        let (source, target) = (linked.source_cluster_id.as_str(), linked.target_cluster_id.as_str());
        let path =
            |part: &str| Path::from_iter(["linker", "agreed", source, target, &linked.plan.family, part]);
        let topics = Stored::read(store.clone(), path("topics"), &record.link.state).await?;
        let access = match linked.plan.security {
            Security::Copy => Stored::read(store.clone(), path("access"), &record.link.state).await?,
            Security::Own => Stored::default(),
        };
        Ok(Agreements { topics, access })
    }
}

/// One object of the store, which is written only after a change. The default exists only in memory.
#[derive(Default)]
pub(crate) struct Stored<T> {
    location: Option<(Arc<dyn ObjectStore>, Path)>,
    value: Mutex<T>,
    is_unsaved: AtomicBool,
}

impl<T: Clone + Default + PartialEq + Serialize + DeserializeOwned> Stored<T> {
    /// A new link deletes the state of a cancelled one, because the changes between the two links are none that
    /// it must follow or undo.
    async fn read(
        store: Arc<dyn ObjectStore>,
        path: Path,
        link: &LinkState,
    ) -> Result<Stored<T>, LinkerError> {
        let read = async { store.get(&path).await?.bytes().await };
        let read = tokio::time::timeout(STORE_MAX, read).await.map_err(|error| failed(&path, error))?;
        let value = match read {
            Ok(_) if *link == LinkState::Created => {
                let deleted = tokio::time::timeout(STORE_MAX, store.delete(&path)).await;
                deleted.map_err(|error| failed(&path, error))?.map_err(|error| failed(&path, error))?;
                T::default()
            }
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| failed(&path, error))?,
            Err(object_store::Error::NotFound { .. }) => T::default(),
            Err(error) => return Err(failed(&path, error)),
        };
        Ok(Stored {
            location: Some((store, path)),
            value: Mutex::new(value),
            is_unsaved: AtomicBool::new(false),
        })
    }

    pub(super) fn get(&self) -> T {
        self.value.lock().clone()
    }

    pub(super) fn with<R>(&self, read: impl FnOnce(&T) -> R) -> R {
        read(&self.value.lock())
    }

    pub(super) fn set(&self, value: &T) {
        let mut current = self.value.lock();
        if *current != *value {
            current.clone_from(value);
            self.is_unsaved.store(true, Ordering::SeqCst);
        }
    }

    /// Must not run at the same time as [`Stored::set`].
    pub(super) async fn save(&self) -> Result<(), LinkerError> {
        let Some((store, path)) = &self.location else { return Ok(()) };
        if !self.is_unsaved.load(Ordering::SeqCst) {
            return Ok(());
        }
        let bytes = serde_json::to_vec(&self.get()).map_err(|error| failed(path, error))?;
        let put = tokio::time::timeout(STORE_MAX, store.put(path, bytes.into())).await;
        put.map_err(|error| failed(path, error))?.map_err(|error| failed(path, error))?;
        self.is_unsaved.store(false, Ordering::SeqCst);
        Ok(())
    }
}

fn failed(path: &Path, error: impl std::fmt::Display) -> LinkerError {
    LinkerError::refused(
        format!("cannot use {path} in the object store: {error}"),
        "restore the object store (`store:`), or delete the object if it is damaged",
    )
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;

    use super::*;

    #[tokio::test]
    async fn a_new_link_does_not_continue_with_the_state_of_a_cancelled_one() {
        let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        let path = Path::from("topics");
        store.put(&path, br#"{"views":{}}"#.to_vec().into()).await.unwrap();
        for (link, topics) in [(LinkState::Mirroring, 1), (LinkState::Created, 0), (LinkState::Mirroring, 0)]
        {
            let stored = Stored::<AgreedTopics>::read(store.clone(), path.clone(), &link).await.unwrap();
            assert_eq!(stored.get().len(), topics, "{link:?}");
        }
    }
}
