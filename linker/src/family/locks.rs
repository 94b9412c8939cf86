//! One change of a family at a time. Each family has a lock of its own: a cluster that hangs delays no other
//! family.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

/// The locks of all families, by name.
#[derive(Default)]
pub(crate) struct FamilyLocks {
    by_family: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
}

impl FamilyLocks {
    /// Locks the family; waits while another task changes it.
    pub(crate) async fn acquire(&self, family: &str) -> OwnedMutexGuard<()> {
        let lock = self.by_family.lock().entry(family.to_owned()).or_default().clone();
        lock.lock_owned().await
    }

    /// Whether a task holds the family's lock.
    pub(crate) fn is_locked(&self, family: &str) -> bool {
        self.by_family.lock().get(family).is_some_and(|lock| lock.try_lock().is_err())
    }
}
