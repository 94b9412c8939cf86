//! The local cache, on sled: the diff's progress.
//!
//! It may be deleted at any time: everything in it is rebuilt from the two clusters. Flushing it protects
//! against a crash of the process, not against power loss. sled keeps an exclusive lock on its folder.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Linked;
use crate::error::LinkerError;

/// Bytes that sled may keep in memory.
const MEMORY_BYTES_MAX: u64 = 16 << 20;
/// sled flushes by itself this often, ms.
const FLUSH_EVERY_MS: u64 = 1_000;

/// The cache of one service. Cheap to clone.
#[derive(Clone)]
pub struct Cache {
    storage: Storage,
    place: String,
    /// Precedes every key.
    prefix: String,
}

/// Replaces sled in a simulation, which cannot replay sled's threads.
pub type SimulatedCache = Arc<Mutex<BTreeMap<String, Vec<u8>>>>;

#[derive(Clone)]
enum Storage {
    Sled { db: sled::Db, notes: sled::Tree },
    Simulated(SimulatedCache),
}

impl Cache {
    /// Opens the cache under `data`, or creates an empty one.
    ///
    /// # Errors
    /// The folder cannot be written, is damaged, or is open in another process.
    pub fn open(data: &Path) -> Result<Cache, LinkerError> {
        let place = data.join("cache");
        if let Some(notes) = towpath_env::simulation::storage("cache") {
            return Ok(Cache {
                storage: Storage::Simulated(notes),
                place: place.display().to_string(),
                prefix: String::new(),
            });
        }
        let failed = |error: sled::Error| LinkerError::Cache {
            place: place.display().to_string(),
            problem: error.to_string(),
        };
        let db = sled::Config::new()
            .path(&place)
            .cache_capacity(MEMORY_BYTES_MAX)
            .flush_every_ms(Some(FLUSH_EVERY_MS))
            .open()
            .map_err(failed)?;

        let notes = db.open_tree("notes").map_err(failed)?;
        Ok(Cache {
            storage: Storage::Sled { db, notes },
            place: place.display().to_string(),
            prefix: String::new(),
        })
    }

    /// The notes of one migration. Before Kafka 2.8, no topic ID shows that a note is about other clusters.
    pub fn of_migration(&self, linked: &Linked) -> Cache {
        if linked.earlier_migrations == 0 {
            return self.clone();
        }
        Cache { prefix: format!("{}/", linked.stored_name()), ..self.clone() }
    }

    fn prefixed(&self, key: &str) -> String {
        format!("{}{key}", self.prefix)
    }

    /// Reads a note: any small state that can be rebuilt. One that does not parse counts as absent.
    ///
    /// # Errors
    /// sled fails.
    pub fn note<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, LinkerError> {
        let key = self.prefixed(key);
        let found = match &self.storage {
            Storage::Sled { notes, .. } => notes.get(key).map_err(|error| self.failed(&error))?,
            Storage::Simulated(notes) => notes.lock().get(&key).cloned().map(sled::IVec::from),
        };
        Ok(found.and_then(|bytes| serde_json::from_slice(&bytes).ok()))
    }

    /// Writes a note.
    ///
    /// # Errors
    /// sled fails.
    pub fn set_note<T: Serialize>(&self, key: &str, value: &T) -> Result<(), LinkerError> {
        let key = self.prefixed(key);
        let bytes = serde_json::to_vec(value).map_err(|error| LinkerError::Bug(error.to_string()))?;
        match &self.storage {
            Storage::Sled { notes, .. } => {
                drop(notes.insert(key, bytes).map_err(|error| self.failed(&error))?)
            }
            Storage::Simulated(notes) => drop(notes.lock().insert(key, bytes)),
        }
        Ok(())
    }

    /// Removes a note.
    ///
    /// # Errors
    /// sled fails.
    pub fn remove_note(&self, key: &str) -> Result<(), LinkerError> {
        let key = self.prefixed(key);
        match &self.storage {
            Storage::Sled { notes, .. } => drop(notes.remove(key).map_err(|error| self.failed(&error))?),
            Storage::Simulated(notes) => drop(notes.lock().remove(&key)),
        }
        Ok(())
    }

    /// Waits until everything written so far is on disk.
    ///
    /// # Errors
    /// sled fails.
    pub async fn flush(&self) -> Result<(), LinkerError> {
        if let Storage::Sled { db, .. } = &self.storage {
            db.flush_async().await.map_err(|error| self.failed(&error))?;
        }
        Ok(())
    }

    fn failed(&self, error: &sled::Error) -> LinkerError {
        LinkerError::Cache { place: self.place.clone(), problem: error.to_string() }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[tokio::test]
    async fn notes_survive_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let cache = Cache::open(folder.path()).unwrap();
        cache.set_note("diff/views", &vec![1, 2]).unwrap();
        cache.flush().await.unwrap();
        drop(cache);
        // sled's own threads may hold its lock a moment longer.
        std::fs::File::open(folder.path().join("cache/db")).unwrap().lock().unwrap();
        let cache = Cache::open(folder.path()).unwrap();
        assert_eq!(cache.note::<Vec<i32>>("diff/views").unwrap(), Some(vec![1, 2]));
    }
}
