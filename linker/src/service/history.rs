//! Keeps the operations in the object store, so that the console can show them after a restart or a takeover.
//!
//! The history is not evidence: it is unsigned, written in the background, and limited to
//! `limits.operations_kept_max`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use towpath_api::{OperationState, OperationView};
use towpath_env::Env;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{OperationSummary, Operations};
use towpath_linker_base::state::journal::Journal;

use crate::handles::Handles;
use crate::tasks::Tasks;

const FOLDER: &str = "linker/history";
/// Operations that end together are saved together.
const SAVE_DELAY: Duration = Duration::from_millis(200);
/// Each save rewrites the whole index, so a long history is saved less often.
const SAVE_DELAY_PER_OPERATION: Duration = Duration::from_millis(2);
const SAVE_DELAY_MAX: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The time for the last write when the service stops.
const LAST_SAVE_MAX: Duration = Duration::from_secs(1);

/// Owns the history in the store.
pub struct History {
    config: Arc<ServiceConfig>,
    env: Env,
    store: Arc<dyn ObjectStore>,
    journal: Journal,
    operations: Arc<Operations>,
    tasks: Tasks,
    /// The index in the store, oldest first; `None` until it has been read.
    index: Mutex<Option<Vec<OperationSummary>>>,
}

impl History {
    pub(crate) fn new(shared: &Handles) -> Arc<History> {
        Arc::new(History {
            config: shared.config.clone(),
            env: shared.env.clone(),
            store: shared.store.clone(),
            journal: shared.journal.clone(),
            operations: shared.operations.clone(),
            tasks: shared.tasks.clone(),
            index: Default::default(),
        })
    }

    /// The operations of this service and of its predecessors, newest first.
    pub fn list(&self) -> Vec<OperationSummary> {
        let saved = self.index.lock().clone().unwrap_or_default();
        let mut all = self.merged_with(&saved);
        all.reverse();
        all
    }

    /// Whether [`History::list`] includes the operations of earlier services yet.
    pub fn has_read_history(&self) -> bool {
        self.index.lock().is_some()
    }

    /// An operation that has ended, as the store has it.
    ///
    /// # Errors
    /// The store fails.
    pub async fn saved_operation(&self, id: &str) -> Result<Option<OperationView>, LinkerError> {
        let is_listed = self.index.lock().iter().flatten().any(|saved| saved.id == id);
        if is_listed { self.read_history(id).await } else { Ok(None) }
    }

    pub(super) fn keep_history(self: &Arc<Self>) {
        let history = self.clone();
        self.tasks.spawn(async move {
            history.tasks.stop().run_until_cancelled(history.save_changes()).await;
        });
    }

    /// For a service whose operations have all ended.
    pub(super) async fn save_last_history(&self) {
        if self.config.console.enabled {
            drop(tokio::time::timeout(LAST_SAVE_MAX, self.save_history()).await);
        }
    }

    async fn save_changes(&self) {
        if !self.config.console.enabled {
            // The console may have been enabled earlier, so saved operations can still contain text from
            // records.
            while self.read_index().await.is_err() {
                self.env.sleep(RETRY_DELAY).await;
            }
            return;
        }
        loop {
            match self.save_history().await {
                Ok(()) => {
                    self.operations.changed().await;
                    let count = self.index.lock().as_ref().map_or(0, Vec::len) as u32;
                    self.env
                        .sleep((SAVE_DELAY_PER_OPERATION * count).clamp(SAVE_DELAY, SAVE_DELAY_MAX))
                        .await;
                }
                Err(error) => {
                    tracing::debug!(error = error.one_line(), "cannot save the history of operations yet");
                    self.env.sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Also removes the text of records that earlier versions have saved with the listed operations.
    async fn read_index(&self) -> Result<Vec<OperationSummary>, LinkerError> {
        // An entry that does not parse must not cost the others.
        let index: Vec<Value> = self.read_history("index").await?.unwrap_or_default();
        let index: Vec<OperationSummary> =
            index.into_iter().filter_map(|entry| serde_json::from_value(entry).ok()).collect();
        for operation in index.iter().filter(|one| one.verb.is_of_table()) {
            if let Some(mut saved) = self.read_history(&operation.id).await?
                && remove_record_text(&mut saved)
            {
                self.journal.check_ownership()?;
                self.write_history(&operation.id, &saved).await?;
            }
        }
        Ok(index)
    }

    async fn save_history(&self) -> Result<(), LinkerError> {
        if !self.has_read_history() {
            let index = self.read_index().await?;
            *self.index.lock() = Some(index);
        }
        let saved = self.index.lock().clone().unwrap_or_default();
        let index = self.merged_with(&saved);
        if index == saved {
            return Ok(());
        }
        self.journal.check_ownership()?;
        let complete: BTreeSet<&str> =
            saved.iter().filter(|one| one.ended_ms.is_some()).map(|one| one.id.as_str()).collect();
        for ended in index.iter().filter(|one| one.ended_ms.is_some() && !complete.contains(one.id.as_str()))
        {
            let view = self.operations.get(&ended.id).map(|operation| operation.view());
            if let Some(view) = view.filter(|view| view.state == OperationState::Ended) {
                self.write_history(&ended.id, &view).await?;
            }
        }
        // Before the index, so that a failure leaves no object that nothing lists.
        let kept: BTreeSet<&str> = index.iter().map(|one| one.id.as_str()).collect();
        for id in complete.difference(&kept) {
            match self.store.delete(&path_of(id)).await {
                Ok(()) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(store_failed(&error)),
            }
        }
        self.write_history("index", &index).await?;
        *self.index.lock() = Some(index);
        Ok(())
    }

    fn merged_with(&self, saved: &[OperationSummary]) -> Vec<OperationSummary> {
        let all = saved.iter().cloned().chain(self.operations.summaries());
        let all: BTreeMap<_, _> = all.map(|one| ((one.started_ms, one.id.clone()), one)).collect();
        let surplus = all.len().saturating_sub(self.config.limits.operations_kept_max);
        all.into_values().skip(surplus).collect()
    }

    /// An object that does not parse counts as absent, so that it cannot stop the history for ever.
    async fn read_history<T: for<'a> Deserialize<'a>>(&self, name: &str) -> Result<Option<T>, LinkerError> {
        match async { self.store.get(&path_of(name)).await?.bytes().await }.await {
            Ok(bytes) => Ok(serde_json::from_slice(&bytes).ok()),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(store_failed(&error)),
        }
    }

    async fn write_history(&self, name: &str, value: &impl Serialize) -> Result<(), LinkerError> {
        let json = serde_json::to_vec(value).map_err(|error| LinkerError::Bug(error.to_string()))?;
        self.store.put(&path_of(name), json.into()).await.map(drop).map_err(|error| store_failed(&error))
    }
}

/// Versions without `dropped_unnamed` listed names from the records in `dropped`. Returns whether any were
/// removed.
fn remove_record_text(operation: &mut Value) -> bool {
    let Some(Value::Object(status)) = operation.pointer_mut("/outcome/table") else { return false };
    let count = status.get("dropped").and_then(Value::as_array).map_or(0, Vec::len);
    if count == 0 || status.contains_key("dropped_unnamed") {
        return false;
    }
    status.insert("dropped".to_owned(), Value::Array(Vec::new()));
    status.insert("dropped_unnamed".to_owned(), count.into());
    true
}

fn path_of(name: &str) -> Path {
    Path::from(format!("{FOLDER}/{name}.json"))
}

fn store_failed(error: &object_store::Error) -> LinkerError {
    LinkerError::refused(
        format!("cannot access the history of operations in the store: {error}"),
        "check the store with `towpath doctor`",
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_dropped_names_of_earlier_versions_are_removed() {
        let saved = |status: Value| json!({ "verb": "table-erase", "outcome": { "table": status } });
        let mut earlier = saved(json!({ "dropped": ["to.ann@example.com"], "rows": 3 }));
        assert!(remove_record_text(&mut earlier));
        assert_eq!(earlier, saved(json!({ "dropped": [], "dropped_unnamed": 1, "rows": 3 })));
        assert!(!remove_record_text(&mut saved(json!({ "dropped": ["street"], "dropped_unnamed": 0 }))));
    }
}
