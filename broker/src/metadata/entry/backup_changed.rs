//! The steps of a backup. The command and the brokers communicate only through these entries.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Rejection;
use crate::metadata::{Image, IndexObject, ObjectId};

/// The number of destinations whose finished backups are remembered.
const DESTINATIONS_MAX: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backups {
    /// By the URL of the destination.
    pub running: BTreeMap<String, RunningBackup>,
    /// By the URL of the destination.
    pub kept: BTreeMap<String, KeptBackups>,
    /// The first producer ID since this store was restored as a new cluster.
    pub restored_producer_id: Option<i64>,
    /// The IDs of the topics that were linked at that time. Their links belong to the original cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub linked_at_restore: Vec<Uuid>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunningBackup {
    pub id: Uuid,
    /// Versions of the image.
    pub begun_at: u64,
    pub renewed_at: u64,
    /// The object that has the metadata to back up, once the brokers have taken their cut.
    pub checkpoint: Option<IndexObject>,
}

/// When the backups at one destination began (UTC ms).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptBackups {
    pub oldest_ms: i64,
    pub newest_ms: i64,
}

impl Backups {
    /// Whether a running backup may need an object that was tombstoned in this version of the image.
    pub fn pins(&self, tombstoned_at: u64) -> bool {
        self.running.values().any(|backup| backup.begun_at <= tombstoned_at)
    }

    /// The age of the newest finished backup.
    pub fn age_ms(&self, now_ms: i64) -> Option<u64> {
        self.kept.values().map(|kept| now_ms.saturating_sub(kept.newest_ms).max(0) as u64).min()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupChanged {
    pub destination: String,
    pub id: Uuid,
    pub step: BackupStep,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupStep {
    /// Replaces any running backup to the same destination, whose command may have been killed.
    Begun,
    /// `temporary` has the objects that exist only for this backup.
    Cut {
        checkpoint: IndexObject,
        temporary: Vec<ObjectId>,
    },
    Renewed,
    Finished(KeptBackups),
    Abandoned,
}

impl BackupChanged {
    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        let Backups { running, kept, .. } = Arc::make_mut(&mut image.backups);
        let version = image.version;
        let own = running.get_mut(&self.destination).filter(|backup| backup.id == self.id);
        match (&self.step, own) {
            (BackupStep::Begun, None) => {
                let backup =
                    RunningBackup { id: self.id, begun_at: version, renewed_at: version, checkpoint: None };
                running.insert(self.destination.clone(), backup);
            }
            (_, None) => {
                return Err(Rejection::Other(towpath_env::Problem::new(
                    "another backup to the same destination has begun, or this one was paused for too long",
                    "run one backup at a time; the next one continues where this one has stopped",
                )));
            }
            (BackupStep::Begun | BackupStep::Renewed, Some(backup)) => backup.renewed_at = version,
            (BackupStep::Cut { checkpoint, temporary }, Some(backup)) => {
                backup.checkpoint.get_or_insert(*checkpoint);
                Arc::make_mut(&mut image.tombstoned)
                    .extend(temporary.iter().map(|object| (*object, version)));
            }
            (BackupStep::Finished(times), Some(_)) => {
                running.remove(&self.destination);
                kept.insert(self.destination.clone(), *times);
                if kept.len() > DESTINATIONS_MAX {
                    let stalest_ms = kept.values().map(|times| times.newest_ms).min();
                    kept.retain(|_, times| Some(times.newest_ms) != stalest_ms);
                }
            }
            (BackupStep::Abandoned, Some(_)) => drop(running.remove(&self.destination)),
        }
        Ok(())
    }
}
