//! Deletes old backups, and the objects that no backup needs.
//!
//! An object is deleted only if the summaries and the contents of all remaining backups could be read, and none of them
//! names it. It must also have been listed before the command's cut, so a backup that begins meanwhile cannot need it.

use std::collections::HashSet;
use std::time::Duration;

use towpath_env::Problem;

use super::catalog::{Catalog, list_backups};
use super::{Backup, Location, segments};
use crate::metadata::Image;

const DAY_MS: i64 = 24 * 3_600_000;
const DEFAULT_PERIOD_MS: i64 = 7 * DAY_MS;

impl Catalog {
    /// For how long the destination keeps its backups. A command without a period must not shorten that of a schedule.
    pub fn period_ms(&self, requested: Option<Duration>, now_ms: i64) -> i64 {
        if let Some(period) = requested {
            return i64::try_from(period.as_millis()).unwrap_or(i64::MAX);
        }
        if let Some(period_ms) = self.backups.last().and_then(|newest| newest.keep_ms) {
            return period_ms;
        }
        // Version 0.6 has recorded no period, so this is the shortest one that explains all backups.
        let oldest_ms = self.backups.iter().map(|backup| backup.began_ms).fold(now_ms, i64::min);
        (((now_ms - oldest_ms) / DAY_MS + 1) * DAY_MS).max(DEFAULT_PERIOD_MS)
    }

    /// Follows a new backup. Deletes the backups that began before `oldest_ms`, and returns the others.
    pub async fn expire(&self, at: &Location, oldest_ms: i64) -> Result<Vec<Backup>, Problem> {
        let backups = list_backups(at, "").await?.require_readable(at)?;
        let (expired, kept): (Vec<_>, Vec<_>) =
            backups.into_iter().partition(|backup| backup.began_ms < oldest_ms);
        self.delete(at, &expired, &kept, HashSet::new()).await?;
        Ok(kept)
    }

    /// Precedes a backup of `cut` that does not fit. Deletes the backups that began before `oldest_ms`, except the newest
    /// complete one, and what failed backups have copied in vain. Returns whether anything was deleted.
    pub async fn make_room(
        &self,
        at: &Location,
        oldest_ms: i64,
        store: &Location,
        cut: &Image,
    ) -> Result<bool, Problem> {
        // An earlier backup may have the only intact copy of damaged records.
        let Some(mut needed) = segments::keys_of_intact_store(store, cut).await? else { return Ok(false) };
        // They are small, and the next backup may need any of them.
        needed.extend(self.sizes.keys().filter(|key| key.starts_with("files/")).cloned());
        self.cancel_running(at).await?;
        let mut kept = list_backups(at, "").await?.require_readable(at)?;
        let newest_complete = kept.iter().rposition(|backup| backup.is_complete).unwrap_or(0);
        let expired =
            Vec::from_iter(kept.extract_if(..newest_complete, |backup| backup.began_ms < oldest_ms));
        Ok(self.delete(at, &expired, &kept, needed).await? > 0)
    }

    /// Returns the number of deleted objects.
    async fn delete(
        &self,
        at: &Location,
        expired: &[Backup],
        kept: &[Backup],
        mut needed: HashSet<String>,
    ) -> Result<usize, Problem> {
        for backup in kept {
            needed.extend(backup.needed_keys(at).await?);
        }
        for backup in expired {
            backup.remove(at).await?;
        }
        let unneeded = Vec::from_iter(self.sizes.keys().filter(|key| !needed.contains(*key)).cloned());
        at.delete(&unneeded).await?;
        Ok(unneeded.len())
    }
}
