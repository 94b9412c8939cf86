//! The steps of a backup. The command and the brokers communicate only through these entries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use towpath_wire::private::BackupDestination;
use uuid::Uuid;

use super::Rejection;
use super::trash_changed::Use;
use crate::metadata::{Image, IndexObject, ObjectId};

/// About 150 KB of a checkpoint. `erasure check` must know every destination, so none is ever dropped.
const DESTINATIONS_MAX: usize = 1_024;
const HOUR_MS: i64 = 3_600_000;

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
    /// Of the same topics. Only these times show to which topic an offset of version 0.6 belongs.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub uses_before_restore: BTreeMap<Uuid, Use>,
    /// By the URL of the destination, since its last complete backup.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub failed: BTreeMap<String, FailedBackups>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
    /// By the ID of each store that this one descends from through restores, the last version that they share.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub ancestors: BTreeMap<Uuid, u64>,
}

/// When the failed or partial backups to one destination began (UTC ms).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedBackups {
    first_ms: i64,
    previous_ms: i64,
    last_ms: i64,
}

/// The backup from which this store was restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    pub destination: String,
    pub began_ms: i64,
    /// See [`Backups::expiry_clock_ms`].
    pub expiry_clock_ms: i64,
    /// `None` until a broker has served the store.
    pub expiry_resumes_ms: Option<i64>,
}

impl Origin {
    /// The time that an operator has to keep what has expired since the backup.
    pub const EXPIRY_PAUSE_MS: i64 = 24 * HOUR_MS;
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
    /// An operator has stated that no further backup goes there.
    #[serde(default)]
    pub is_retired: bool,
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

    /// The time by which records, committed offsets and deleted topics expire. After a restore it stays at the time of
    /// the backup for a while, or the brokers would delete within seconds what the operator has restored the cluster for.
    pub fn expiry_clock_ms(&self, now_ms: i64) -> i64 {
        match &self.origin {
            Some(origin) if origin.expiry_resumes_ms.is_none_or(|resumes_ms| now_ms < resumes_ms) => {
                now_ms.min(origin.expiry_clock_ms)
            }
            _ => now_ms,
        }
    }

    /// The destinations that have a complete backup of this store, or whose backups fail.
    pub fn destinations(&self, now_ms: i64) -> Vec<BackupDestination> {
        let elapsed = |since_ms: i64| now_ms.saturating_sub(since_ms).max(0) as u64;
        // Until a restored cluster has a backup of its own, it depends on the one that it came from.
        let origin = self.origin.as_ref().filter(|_| self.age_ms(now_ms).is_none());
        let mut destinations = Vec::new();
        for url in BTreeSet::from_iter(self.kept.keys().chain(self.failed.keys())) {
            let kept = self.kept.get(url).filter(|kept| !kept.is_retired);
            let own_ms = kept.and_then(|kept| kept.newest_ms);
            let inherited_ms = origin
                .filter(|origin| origin.destination == *url && kept.is_some())
                .map(|origin| origin.began_ms);
            let failed = self.failed.get(url).filter(|failed| match own_ms {
                Some(newest_ms) => failed.last_ms > newest_ms,
                None => failed.may_be_scheduled(now_ms),
            });
            let age_ms = own_ms.or(inherited_ms).map(elapsed);
            let failing_ms = failed.map(|failed| elapsed(failed.first_ms));
            if age_ms.is_some() || failing_ms.is_some() {
                let is_inherited =
                    self.origin.as_ref().is_some_and(|origin| origin.destination == *url) && own_ms.is_none();
                destinations.push(BackupDestination { url: url.clone(), age_ms, failing_ms, is_inherited });
            }
        }
        destinations
    }

    fn record_failure(&mut self, destination: &str, began_ms: i64) {
        let first = FailedBackups { first_ms: began_ms, previous_ms: began_ms, last_ms: began_ms };
        let failed = self.failed.entry(destination.to_owned()).or_insert(first);
        *failed = FailedBackups { previous_ms: failed.last_ms, last_ms: began_ms, ..*failed };
        if self.failed.len() > DESTINATIONS_MAX {
            let oldest_ms = self.failed.values().map(|failed| failed.last_ms).min();
            self.failed.retain(|_, failed| Some(failed.last_ms) != oldest_ms);
        }
    }
}

impl FailedBackups {
    /// A destination that has never worked may be a typing error, or its schedule may have been corrected. Its failure
    /// therefore counts only until two further attempts would have been due.
    fn may_be_scheduled(&self, now_ms: i64) -> bool {
        let interval_ms = self.last_ms - self.previous_ms;
        now_ms < self.last_ms + (2 * interval_ms).clamp(HOUR_MS, 14 * 24 * HOUR_MS)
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
    /// When the backup began, if it has failed or is partial (UTC ms). Version 0.6 ignores an unknown field, but would
    /// stop at an unknown step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_ms: Option<i64>,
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
    /// A broker serves the store that was restored from the destination. See [`Backups::expiry_clock_ms`].
    Served {
        expiry_resumes_ms: i64,
    },
}

impl BackupChanged {
    pub fn new(destination: &str, id: Uuid, step: BackupStep) -> BackupChanged {
        BackupChanged { destination: destination.to_owned(), id, step, failed_ms: None }
    }

    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        self.apply_step(image)?;
        if let Some(began_ms) = self.failed_ms {
            Arc::make_mut(&mut image.backups).record_failure(&self.destination, began_ms);
        }
        Ok(())
    }

    fn apply_step(&self, image: &mut Image) -> Result<(), Rejection> {
        let Backups { running, kept, failed, origin, .. } = Arc::make_mut(&mut image.backups);
        let version = image.version;
        let own = running.get_mut(&self.destination).filter(|backup| backup.id == self.id);
        match (&self.step, own) {
            (BackupStep::Forgotten, _) => {
                kept.remove(&self.destination);
                failed.remove(&self.destination);
            }
            (BackupStep::Served { expiry_resumes_ms }, _) => {
                if let Some(origin) = origin {
                    origin.expiry_resumes_ms.get_or_insert(*expiry_resumes_ms);
                }
            }
            // The backup has failed before it could begin.
            (BackupStep::Abandoned, None) if self.failed_ms.is_some() => {}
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
                if self.failed_ms.is_none() {
                    failed.remove(&self.destination);
                }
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
            let finished = BackupStep::Finished(KeptBackups {
                oldest_ms: 1,
                newest_ms: Some(1),
                shares_disk: false,
                is_retired: false,
            });
            [BackupStep::Begun, finished].into_iter().try_for_each(|step| {
                BackupChanged::new(&number.to_string(), Uuid::nil(), step).apply(&mut image)
            })
        };
        (0..DESTINATIONS_MAX).for_each(|number| back_up(number).unwrap());
        assert!(back_up(DESTINATIONS_MAX).is_err());
        back_up(0).unwrap();
        assert_eq!(image.backups.kept.len(), DESTINATIONS_MAX);
    }
}
