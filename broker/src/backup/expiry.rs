//! Deletes old backups, and the objects that no backup needs.
//!
//! An object is deleted only if the summaries and the contents of all remaining backups could be read, and none of them
//! names it. It must also have been listed before the command's cut, so a backup that begins meanwhile cannot need it.
//! A backup that a reader has pinned does not expire.

use std::collections::HashSet;
use std::time::Duration;

use towpath_env::Problem;

use super::catalog::{Catalog, list_backups};
use super::pin::Pins;
use super::{Backup, Location, backup_key, segments};
use crate::metadata::Image;

const DAY_MS: i64 = 24 * 3_600_000;
const DEFAULT_PERIOD_MS: i64 = 7 * DAY_MS;

/// Decides which backups have expired.
pub(super) struct Expiry<'a> {
    /// The store that is backed up, which can have pins too.
    pub store: &'a Location,
    pub now_ms: i64,
    /// The backups that began earlier have expired, unless they are pinned.
    pub oldest_ms: i64,
}

struct Deletion {
    kept: Vec<Backup>,
    deleted_objects: usize,
}

impl Catalog {
    /// For how long the destination keeps its backups. A command without a period must not shorten that of a schedule.
    pub fn period_ms(&self, requested: Option<Duration>, now_ms: i64) -> i64 {
        if let Some(period) = requested {
            return i64::try_from(period.as_millis()).unwrap_or(i64::MAX);
        }
        let recorded_ms = self.backups.iter().rev().find_map(|backup| backup.keep_ms);
        match (self.backups.last(), recorded_ms) {
            (Some(newest), Some(period_ms)) if newest.keep_ms.is_some() => period_ms,
            _ => {
                let times = Vec::from_iter(self.backups.iter().map(|backup| backup.began_ms));
                inferred_period_ms(&times, self.reserved_ms, now_ms).max(recorded_ms.unwrap_or(0))
            }
        }
    }

    /// Follows a new backup. Deletes the expired backups, and returns the others.
    pub async fn expire(&self, at: &Location, expiry: &Expiry<'_>) -> Result<Vec<Backup>, Problem> {
        let backups = list_backups(at, "").await?.require_readable(at)?;
        let candidates = backups.len();
        Ok(self.delete(at, expiry, backups, candidates, HashSet::new()).await?.kept)
    }

    /// Precedes a backup of `cut` that does not fit. Deletes the expired backups, except the newest intact one, and what
    /// failed backups have copied in vain. Returns the number of those backups, or `None` if no object was deleted.
    pub async fn make_room(
        &self,
        at: &Location,
        expiry: &Expiry<'_>,
        cut: &Image,
    ) -> Result<Option<usize>, Problem> {
        // An earlier backup may have the only intact copy of damaged records.
        let Some(mut needed) = segments::keys_of_intact_store(expiry.store, cut).await? else {
            return Ok(None);
        };
        // They are small, and the next backup may need any of them.
        needed.extend(self.files());
        self.cancel_running(at).await?;
        let backups = list_backups(at, "").await?.require_readable(at)?;
        let mut newest_intact = 0;
        for (index, backup) in backups.iter().enumerate().rev() {
            if self.is_restorable(at, backup).await? {
                newest_intact = index;
                break;
            }
        }
        let count_before = backups.len();
        let Deletion { kept, deleted_objects } =
            self.delete(at, expiry, backups, newest_intact, needed).await?;
        Ok((deleted_objects > 0).then_some(count_before - kept.len()))
    }

    async fn is_restorable(&self, at: &Location, backup: &Backup) -> Result<bool, Problem> {
        let Some(image) = backup.image(at).await?.filter(|_| backup.is_complete) else { return Ok(false) };
        let keys = segments::keys_in_backup(at, &image).await?;
        Ok(keys.is_some_and(|keys| keys.iter().all(|key| self.sizes.contains_key(key))))
    }

    fn files(&self) -> impl Iterator<Item = String> {
        self.sizes.keys().filter(|key| key.starts_with("files/")).cloned()
    }

    /// All keys that the backup needs. Fails if they are unknown.
    async fn needed_by(&self, at: &Location, backup: &Backup) -> Result<Vec<String>, Problem> {
        let mut needed = backup.own_keys().concat();
        if let Some(contents) = backup.contents(at).await? {
            needed.extend(contents.objects.into_iter().chain(contents.damaged).map(backup_key));
            needed.extend(contents.files.into_values());
        } else if let Some(image) = backup.image(at).await?
            && let Some(keys) = segments::keys_in_backup(at, &image).await?
        {
            needed.extend(keys.into_iter().chain(self.files()));
        } else {
            return Err(backup.blocks_expiry(at));
        }
        Ok(needed)
    }

    /// Only the first `candidates` of the backups can expire.
    async fn delete(
        &self,
        at: &Location,
        expiry: &Expiry<'_>,
        mut kept: Vec<Backup>,
        candidates: usize,
        mut needed: HashSet<String>,
    ) -> Result<Deletion, Problem> {
        let pins = Pins::read(at, expiry.store, expiry.now_ms).await?;
        let is_expired = |backup: &mut Backup| backup.began_ms < expiry.oldest_ms && !pins.contain(backup);
        let expired = Vec::from_iter(kept.extract_if(..candidates, is_expired));
        for backup in &kept {
            needed.extend(self.needed_by(at, backup).await?);
        }
        for backup in &expired {
            backup.remove(at).await?;
        }
        // A reader writes its pin and then reads the summary, while this command has deleted the summary and now reads
        // the pins. At least one of the two therefore notices the other.
        let pins = Pins::read(at, expiry.store, expiry.now_ms).await?;
        for backup in expired.into_iter().filter(|backup| pins.contain(backup)) {
            backup.write_summary(at).await?;
            needed.extend(self.needed_by(at, &backup).await?);
            kept.push(backup);
        }
        kept.sort_by_key(|backup| (backup.version, backup.began_ms));
        let unneeded = Vec::from_iter(self.sizes.keys().filter(|key| !needed.contains(*key)).cloned());
        at.delete(&unneeded).await?;
        Ok(Deletion { kept, deleted_objects: unneeded.len() })
    }
}

/// Version 0.6 has recorded no period. `times` are those of its backups, and `reserved_ms` that of the first one ever.
fn inferred_period_ms(times: &[i64], reserved_ms: Option<i64>, now_ms: i64) -> i64 {
    let oldest_ms = times.iter().copied().fold(now_ms, i64::min);
    let newest_ms = times.iter().copied().fold(oldest_ms, i64::max);
    let has_expired_backups = reserved_ms.is_some_and(|reserved_ms| reserved_ms < oldest_ms - DAY_MS);
    if has_expired_backups && newest_ms - oldest_ms <= DEFAULT_PERIOD_MS {
        return DEFAULT_PERIOD_MS;
    }
    // The period is at least as long as the oldest backup has been kept.
    (((now_ms - oldest_ms) / DAY_MS + 1) * DAY_MS).max(DEFAULT_PERIOD_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_inferred_period_is_the_default_only_if_the_destination_has_shown_no_longer_one() {
        let days = |oldest: i64, newest: i64, reserved: i64| {
            let times = [oldest, newest].map(|age| 1 - age * DAY_MS);
            inferred_period_ms(&times, Some(-reserved * DAY_MS), 0) / DAY_MS
        };
        assert_eq!(days(10, 3, 300), 7, "a default schedule that has stalled");
        assert_eq!(days(10, 3, 10), 10, "nothing has expired yet");
        assert_eq!(days(93, 3, 300), 93);
        assert_eq!(inferred_period_ms(&[], None, 0), DEFAULT_PERIOD_MS);
    }
}
