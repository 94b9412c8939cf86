//! The steps of a backup. The command and the brokers communicate only through these entries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Rejection;
use crate::metadata::{Image, IndexObject, ObjectId};

/// About 150 KB of a checkpoint. `erasure check` must know every destination, so none is ever dropped.
const DESTINATIONS_MAX: usize = 1_024;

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
    /// The restored topics that some broker may not serve yet.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unconfirmed_topics: BTreeSet<Uuid>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunningBackup {
    pub id: Uuid,
    /// Versions of the image.
    pub begun_at: u64,
    pub renewed_at: u64,
    /// The object that has the metadata to back up, once the brokers have taken their cut.
    pub checkpoint: Option<IndexObject>,
    /// The controller's time at the cut (UTC ms).
    pub cut_ms: Option<i64>,
}

/// When the backups at one destination began (UTC ms).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptBackups {
    pub oldest_ms: i64,
    /// Of the complete backups of this store. A restored store also remembers the backups of its original.
    pub newest_ms: Option<i64>,
    /// The destination is on the disk of the store.
    pub shares_disk: bool,
}

impl Backups {
    /// Whether a running backup may need an object that was tombstoned in this version of the image.
    pub fn pins(&self, tombstoned_at: u64) -> bool {
        self.running.values().any(|backup| backup.begun_at <= tombstoned_at)
    }

    /// The age of the newest complete backup.
    pub fn age_ms(&self, now_ms: i64) -> Option<u64> {
        self.kept.values().filter_map(|kept| kept.age_ms(now_ms)).min()
    }

    /// The age of the newest complete backup that would survive the loss of the store's disk.
    pub fn separate_age_ms(&self, now_ms: i64) -> Option<u64> {
        self.kept.values().filter(|kept| !kept.shares_disk).filter_map(|kept| kept.age_ms(now_ms)).min()
    }
}

impl KeptBackups {
    fn age_ms(&self, now_ms: i64) -> Option<u64> {
        self.newest_ms.map(|newest_ms| now_ms.saturating_sub(newest_ms).max(0) as u64)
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
        time_ms: i64,
    },
    Renewed,
    Finished(KeptBackups),
    Abandoned,
    /// An operator has deleted the finished backups at the destination.
    Forgotten,
}

impl BackupChanged {
    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        let Backups { running, kept, .. } = Arc::make_mut(&mut image.backups);
        let version = image.version;
        let own = running.get_mut(&self.destination).filter(|backup| backup.id == self.id);
        match (&self.step, own) {
            (BackupStep::Forgotten, _) => drop(kept.remove(&self.destination)),
            (BackupStep::Begun, None)
                if kept.len() >= DESTINATIONS_MAX && !kept.contains_key(&self.destination) =>
            {
                return Err(Rejection::Other(towpath_env::Problem::new(
                    format!("this store already has backups at {DESTINATIONS_MAX} destinations"),
                    "use one of them again, or delete one and run `towpath broker backup --forget` for it",
                )));
            }
            (BackupStep::Begun, None) => {
                let backup = RunningBackup {
                    id: self.id,
                    begun_at: version,
                    renewed_at: version,
                    checkpoint: None,
                    cut_ms: None,
                };
                running.insert(self.destination.clone(), backup);
            }
            (_, None) => {
                return Err(Rejection::Other(towpath_env::Problem::new(
                    "another backup to the same destination has begun, or this one was paused for too long",
                    "run one backup at a time; the next one continues where this one has stopped",
                )));
            }
            (BackupStep::Begun | BackupStep::Renewed, Some(backup)) => backup.renewed_at = version,
            (BackupStep::Cut { checkpoint, temporary, time_ms }, Some(backup)) => {
                backup.cut_ms = Some(*time_ms);
                backup.checkpoint.get_or_insert(*checkpoint);
                Arc::make_mut(&mut image.tombstoned)
                    .extend(temporary.iter().map(|object| (*object, version)));
            }
            (BackupStep::Finished(times), Some(_)) => {
                running.remove(&self.destination);
                kept.insert(self.destination.clone(), *times);
            }
            (BackupStep::Abandoned, Some(_)) => drop(running.remove(&self.destination)),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_destination_beyond_the_limit_is_rejected_and_none_is_dropped() {
        let mut image = Image::default();
        let mut back_up = |number: usize| {
            let finished =
                BackupStep::Finished(KeptBackups { oldest_ms: 1, newest_ms: Some(1), shares_disk: false });
            [BackupStep::Begun, finished].into_iter().try_for_each(|step| {
                BackupChanged { destination: number.to_string(), id: Uuid::nil(), step }.apply(&mut image)
            })
        };
        (0..DESTINATIONS_MAX).for_each(|number| back_up(number).unwrap());
        assert!(back_up(DESTINATIONS_MAX).is_err());
        back_up(0).unwrap();
        assert_eq!(image.backups.kept.len(), DESTINATIONS_MAX);
    }
}
