//! The transactional IDs that belong to one partition of `__transaction_state`.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kafka_protocol::ResponseError;
use parking_lot::{Mutex, RwLock};
use tokio_util::sync::CancellationToken;
use towpath_wire::batch::BatchBuilder;

use super::connections::Connections;
use super::forecast::Forecast;
use super::forwarded::AtSource;
use super::metrics::TransactionMetrics;
use super::record::{encode_key, encode_value};
use super::state::Transaction;
use crate::partition::{Origin, Partition, Refusal};

/// An ID counts towards `ids_max` once for each such part of its length.
const COUNTED_ID_BYTES: usize = 256;

/// One transactional ID in memory.
pub(super) struct Entry {
    pub id: Arc<str>,
    /// As the log has it, durable or not. `None` before the first record and after a tombstone.
    pub state: Option<Transaction>,
    /// The offset after its latest record. A response about the ID is sent once the log is durable up to
    /// there.
    pub written_to: i64,
    /// `Damage::wal_lost_version` when the open transaction began or was loaded.
    pub wal_lost_version: Option<u64>,
    pub connections: Connections,
    pub forecast: Forecast,
    pub at_source: Arc<tokio::sync::Mutex<AtSource>>,
    /// Set while a task writes the markers of a prepared transaction, and cancelled when that task ends.
    pub completion: Option<CancellationToken>,
    /// The shard no longer lists this entry, and may have another one for the ID.
    pub is_removed: bool,
}

pub(super) struct Shard {
    /// Its leader epoch is the coordinator epoch.
    pub log: Arc<Partition>,
    is_loaded: AtomicBool,
    /// An ID without an entry may have its state in a missing or corrupt segment.
    pub has_gap: AtomicBool,
    /// Never locked while an entry is.
    entries: RwLock<HashMap<Arc<str>, Arc<Mutex<Entry>>>>,
    /// The IDs with an open transaction.
    open: Mutex<HashSet<Arc<str>>>,
    metrics: Arc<TransactionMetrics>,
}

impl Shard {
    pub fn new(log: Arc<Partition>, metrics: Arc<TransactionMetrics>) -> Shard {
        let is_empty = log.offsets().log_end == 0;
        Shard {
            log,
            is_loaded: AtomicBool::new(is_empty),
            has_gap: AtomicBool::new(!is_empty),
            entries: RwLock::default(),
            open: Mutex::default(),
            metrics,
        }
    }

    pub fn is_loaded(&self) -> bool {
        self.is_loaded.load(Ordering::Acquire)
    }

    pub fn serves(&self, id: &str) -> bool {
        self.is_loaded()
            && (!self.has_gap.load(Ordering::Acquire)
                || self.find(id).is_some_and(|entry| entry.lock().state.is_some()))
    }

    /// Installs the states that were read from the log, and begins to serve requests.
    pub fn loaded(&self, states: HashMap<String, Transaction>) {
        for (id, state) in states {
            let entry = self.find_or_insert(&id);
            let mut entry = entry.lock();
            entry.written_to = self.log.offsets().high_watermark;
            // Unlike a restart, a transfer leaves the producer's old connections open.
            entry.connections.shares_epoch = self.log.shared.is_clustered;
            self.set(&mut entry, Some(state));
        }
        self.is_loaded.store(true, Ordering::Release);
    }

    pub fn find(&self, id: &str) -> Option<Arc<Mutex<Entry>>> {
        self.entries.read().get(id).cloned()
    }

    pub fn find_or_insert(&self, id: &str) -> Arc<Mutex<Entry>> {
        let mut entries = self.entries.write();
        let entry = entries.entry(id.into()).or_insert_with_key(|id| {
            self.metrics.ids.add(weight(id));
            let (id, connections) = (Arc::clone(id), Connections::default());
            Arc::new(Mutex::new(Entry {
                id,
                state: None,
                written_to: 0,
                wal_lost_version: None,
                connections,
                forecast: Forecast::default(),
                at_source: Arc::default(),
                completion: None,
                is_removed: false,
            }))
        });
        Arc::clone(entry)
    }

    /// Removes the entry of an ID, unless it has a state again.
    pub fn remove_if_unused(&self, id: &str) {
        let mut entries = self.entries.write();
        let Some(entry) = entries.get(id).cloned() else { return };
        let mut entry = entry.lock();
        if entry.state.is_none() {
            entry.is_removed = true;
            entries.remove(id);
            self.metrics.ids.sub(weight(id));
        }
    }

    pub fn all(&self) -> Vec<Arc<Mutex<Entry>>> {
        self.entries.read().values().cloned().collect()
    }

    /// The entries that have an open transaction now.
    pub fn open(&self) -> Vec<Arc<Mutex<Entry>>> {
        let ids: Vec<_> = self.open.lock().iter().cloned().collect();
        ids.iter().filter_map(|id| self.find(id)).collect()
    }

    /// Queues the record of a state, or a tombstone, and updates the entry.
    pub fn write(
        &self,
        entry: &mut Entry,
        state: Option<Transaction>,
        now_ms: i64,
    ) -> Result<(), ResponseError> {
        let failed = |error: &dyn std::fmt::Display| {
            tracing::info!(transactional_id = &*entry.id, %error, "cannot write the state of a transaction");
            ResponseError::CoordinatorNotAvailable
        };
        let mut batch = BatchBuilder::new(0);
        batch.append(now_ms, Some(&encode_key(&entry.id)), state.as_ref().map(encode_value).as_deref(), &[]);
        let batch = batch.build().map_err(|error| failed(&error))?;
        let batch = self.log.validate(batch, Origin::Coordinator);
        let appended =
            batch.and_then(|batch| self.log.append_validated(batch)).map_err(|error| match error.reason {
                Refusal::Moved => ResponseError::NotCoordinator,
                _ => failed(&error),
            })?;
        entry.written_to = appended.base_offset + 1;
        self.set(entry, state);
        Ok(())
    }

    fn set(&self, entry: &mut Entry, state: Option<Transaction>) {
        let is_open =
            |state: &Option<Transaction>| state.as_ref().is_some_and(|state| state.status.is_open());
        match (is_open(&entry.state), is_open(&state)) {
            (false, true) => {
                entry.wal_lost_version = self.log.shared.metadata.image().damage.wal_lost_version;
                self.open.lock().insert(Arc::clone(&entry.id));
                self.metrics.open.inc();
            }
            (true, false) => {
                self.open.lock().remove(&entry.id);
                self.metrics.open.dec();
            }
            _ => {}
        }
        entry.state = state;
    }
}

impl Drop for Shard {
    fn drop(&mut self) {
        self.metrics.ids.sub(self.entries.get_mut().keys().map(|id| weight(id)).sum());
        self.metrics.open.sub(self.open.get_mut().len() as i64);
    }
}

/// How much an ID counts towards `ids_max`.
pub(super) fn weight(id: &str) -> i64 {
    id.len().div_ceil(COUNTED_ID_BYTES) as i64
}

/// The partition of a transactional ID, as in Kafka: the absolute value of Java's `String.hashCode`, modulo
/// the partition count. Stored states depend on this function.
pub(super) fn index_of(id: &str, partitions: usize) -> usize {
    let hash = id.encode_utf16().fold(0i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)));
    hash.checked_abs().unwrap_or(0) as usize % partitions.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_has_the_partition_that_kafka_chooses() {
        // Java's hash codes are 97, -1008770331 and Integer.MIN_VALUE.
        assert_eq!(["a", "orders", "polygenelubricants"].map(|id| index_of(id, 50)), [47, 31, 0]);
    }
}
