//! Announces that something has changed in a family, so that no task has to poll the service's own memory.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

/// The journal, the operations and the registry of families announce their changes here. Cheap to clone.
#[derive(Clone, Default)]
pub struct FamilyChanges(Arc<Mutex<HashMap<String, watch::Sender<()>>>>);

impl FamilyChanges {
    pub fn announce(&self, family: &str) {
        let mut senders = self.0.lock();
        if senders.get(family).is_some_and(|sender| sender.send(()).is_err()) {
            senders.remove(family);
        }
    }

    /// Subscribe before reading the state, so that no change is missed. The channel never closes.
    pub fn subscribe(&self, family: &str) -> watch::Receiver<()> {
        self.0.lock().entry(family.to_owned()).or_default().subscribe()
    }
}
