//! Reading: entries in order, the end of the log, and the trim boundary, below which slots may be deleted.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{Error as ObjectError, ObjectMeta, ObjectStoreExt};
use towpath_env::retry::{Failure, RetryPolicy, retry};

use crate::entry::Stored;
use crate::log::{is_refusal, within};
use crate::{LogError, SharedLog};

/// Concurrent requests while catching up.
const READS_IN_FLIGHT: u64 = 32;
/// The same while the entries are small: then round trips, and not bytes, determine the time.
const SMALL_READS_IN_FLIGHT: u64 = 256;
/// A reader that finds this many small entries in one round is catching up, and not following the log's end.
const CATCHING_UP_FROM: u64 = 4;
/// The largest average size of entries that count as small.
const SMALL_ENTRY_BYTES: usize = 64 << 10;
/// One call returns no more entries than this (or slightly more).
const READ_ENTRIES_MAX: usize = 4_096;
/// One call stops after this many bytes.
const READ_BYTES_MAX: usize = 32 << 20;
/// The time limit for one page of a listing. A bucket with many delete markers needs seconds to fill a page.
pub(crate) const PAGE_TIMEOUT: Duration = Duration::from_secs(40);

/// The objects directly in one folder, by the numbers that name them.
pub(crate) type Listing = BTreeMap<u64, ObjectMeta>;

impl SharedLog {
    /// The entries from `index` on, in order; empty at the end of the log. Returns at most 4,096 entries or
    /// about 32 MiB: call again from the last index plus one until there are none.
    ///
    /// At the end of the log it costs one request. [`LogError::Trimmed`] when `index` is below the trim
    /// boundary.
    pub async fn read_from(&self, index: u64) -> Result<Vec<(u64, Bytes)>, LogError> {
        let mut entries = Vec::new();
        let (mut next, mut bytes) = (index, 0);
        // Begins with the entries that are known to exist, then raises the concurrency with each round.
        let mut width = (self.known_end().saturating_sub(index)).clamp(1, READS_IN_FLIGHT);
        'all: while entries.len() < READ_ENTRIES_MAX && bytes < READ_BYTES_MAX {
            let mut window = futures::stream::iter(next..next + width)
                .map(|index| self.get_entry_or_spare(index))
                .buffered(width as usize);
            while let Some(stored) = window.try_next().await? {
                let Some(stored) = stored else { break 'all };
                bytes += stored.payload.len();
                self.remember(next, stored.nonce);
                entries.push((next, stored.payload));
                next += 1;
            }
            let small = bytes <= entries.len() * SMALL_ENTRY_BYTES;
            let growth = if small && width >= CATCHING_UP_FROM { 4 } else { 2 };
            width = (width * growth).min(if small { SMALL_READS_IN_FLIGHT } else { READS_IN_FLIGHT });
        }
        // After the reads: no slot that was read, or found empty, can have been trimmed before.
        let boundary = self.proved_boundary(index).await?;
        if boundary > index {
            return Err(LogError::Trimmed { prefix: self.inner.prefix.clone(), index, boundary });
        }
        if !entries.is_empty() {
            self.learn_end(next);
        }
        Ok(entries)
    }

    /// Whether [`SharedLog::read_from`] has stopped after these entries because the log ended, so that no
    /// further call is needed.
    pub fn reaches_end(entries: &[(u64, Bytes)]) -> bool {
        entries.len() < READ_ENTRIES_MAX
            && entries.iter().map(|(_, payload)| payload.len()).sum::<usize>() < READ_BYTES_MAX
    }

    /// Fails with [`LogError::Hole`] if an entry exists after `end`, where reading stopped: then the entry at
    /// `end` was deleted, and an append there would fork the log's history. Costs a listing: for start-up.
    pub async fn check_no_hole(&self, end: u64) -> Result<(), LogError> {
        let later = self.entries(Some(end)).await?.into_iter().filter(|index| *index > end).min();
        match later {
            // Another writer may have appended since.
            Some(later) if self.get_entry(end).await?.is_none() => {
                Err(LogError::Hole { index: end, path: self.entry_path(end).to_string(), later })
            }
            _ => Ok(()),
        }
    }

    /// The indexes of all entries, or of those after one. Costs a listing: never on a hot path.
    pub(crate) async fn entries(&self, after: Option<u64>) -> Result<Vec<u64>, LogError> {
        Ok(self.list_entries(after).await?.into_keys().collect())
    }

    pub(crate) async fn list_entries(&self, after: Option<u64>) -> Result<Listing, LogError> {
        self.list(&Path::from(self.inner.prefix.clone()), after.map(|index| self.entry_path(index))).await
    }

    async fn list(&self, folder: &Path, after: Option<Path>) -> Result<Listing, LogError> {
        self.with_retries(|| async {
            // The store may have lost the first request, or may only be slow.
            let second = async {
                self.inner.env.sleep(self.inner.options.request_timeout).await;
                self.list_once(folder, after.as_ref()).await
            };
            tokio::select! {
                biased;
                listed = self.list_once(folder, after.as_ref()) => listed,
                Ok(listed) = second => Ok(listed),
            }
        })
        .await
    }

    async fn list_once(&self, folder: &Path, after: Option<&Path>) -> Result<Listing, LogError> {
        let depth = folder.parts().count() + 1;
        let mut objects = match after {
            Some(after) => self.inner.store.list_with_offset(Some(folder), after),
            None => self.inner.store.list(Some(folder)),
        };
        let mut listed = Listing::new();
        while let Some(object) = within(PAGE_TIMEOUT, "list", folder, objects.try_next()).await? {
            if object.location.parts().count() == depth
                && let Some(number) = object.location.filename().and_then(|name| name.parse().ok())
            {
                listed.insert(number, object);
            }
        }
        Ok(listed)
    }

    /// Finds the end by exponential, then binary search, from the known end or from `from`, whichever is
    /// higher. `from` is zero or the index after a taken slot. One request when the known end is the end.
    pub(crate) async fn find_end(&self, from: u64) -> Result<u64, LogError> {
        loop {
            let mut taken_below = from.max(self.known_end()).max(self.inner.known.lock().boundary);
            let begun_at = taken_below;
            let mut free = None;
            let mut step = 1;
            while free.is_none() {
                let at = taken_below + step - 1;
                if self.exists(at).await? {
                    taken_below = at + 1;
                    step *= 2;
                } else {
                    free = Some(at);
                }
            }
            let mut free = free.unwrap_or(taken_below);
            while taken_below < free {
                let at = taken_below + (free - taken_below) / 2;
                if self.exists(at).await? {
                    taken_below = at + 1;
                } else {
                    free = at;
                }
            }
            if self.proved_boundary(begun_at).await? <= begun_at {
                self.learn_end(taken_below);
                return Ok(taken_below);
            }
        }
    }

    /// The trim boundary: from memory if that is recent enough to judge `index` by, else from the store.
    pub(crate) async fn proved_boundary(&self, index: u64) -> Result<u64, LogError> {
        {
            let known = self.inner.known.lock();
            let age = self.inner.env.elapsed().saturating_sub(known.boundary_read_at);
            if known.boundary > index || age < self.inner.options.trim_grace / 2 {
                return Ok(known.boundary);
            }
        }
        self.read_boundary().await
    }

    /// Reads the boundary: the highest name under `trim/`.
    pub(crate) async fn read_boundary(&self) -> Result<u64, LogError> {
        let begun_at = self.inner.env.elapsed();
        let boundary = self.numbers_under("trim").await?.into_iter().max().unwrap_or(0);
        self.learn_boundary(boundary, begun_at);
        Ok(boundary)
    }

    pub(crate) fn learn_boundary(&self, boundary: u64, read_at: Duration) {
        let seen_at = self.inner.env.elapsed();
        let mut known = self.inner.known.lock();
        known.boundary = known.boundary.max(boundary);
        known.boundary_read_at = known.boundary_read_at.max(read_at);
        known.end = known.end.max(boundary);
        if boundary > 0 {
            known.boundaries_seen.entry(boundary).or_insert(seen_at);
        }
    }

    /// The indexes of the objects in one folder of the log, ascending. Costs a listing: never on a hot path.
    pub(crate) async fn numbers_under(&self, folder: &str) -> Result<Vec<u64>, LogError> {
        Ok(self.list_under(folder).await?.into_keys().collect())
    }

    pub(crate) async fn list_under(&self, folder: &str) -> Result<Listing, LogError> {
        self.list(&Path::from(format!("{}/{folder}", self.inner.prefix)), None).await
    }

    async fn get_entry_or_spare(&self, index: u64) -> Result<Option<Stored>, LogError> {
        match self.get_entry(index).await {
            Err(error @ LogError::Corrupt { .. }) => {
                let Some(spare) = self.read_spare(index).await? else { return Err(error) };
                tracing::warn!(%error, "the entry is corrupt; reading its spare");
                Ok(Some(spare))
            }
            read => read,
        }
    }

    pub(crate) async fn get_entry(&self, index: u64) -> Result<Option<Stored>, LogError> {
        self.with_retries(|| self.get_entry_once(index)).await
    }

    async fn exists(&self, index: u64) -> Result<bool, LogError> {
        let path = self.entry_path(index);
        self.with_retries(|| async {
            match self.request("look for", &path, self.inner.store.head(&path)).await {
                Ok(_) => Ok(true),
                Err(LogError::Store { source: ObjectError::NotFound { .. }, .. }) => Ok(false),
                Err(error) => Err(error),
            }
        })
        .await
    }

    /// Retries an idempotent request.
    pub(crate) async fn with_retries<T, F, Fut>(&self, mut request: F) -> Result<T, LogError>
    where
        F: FnMut() -> Fut,
        Fut: Future<Output = Result<T, LogError>>,
    {
        let policy = RetryPolicy::within(self.inner.options.retry_total);
        retry(&self.inner.env, policy, || {
            let attempt = request();
            async {
                attempt.await.map_err(|error| match error {
                    LogError::Timeout { .. } => Failure::Transient(error),
                    LogError::Store { source: ObjectError::NotFound { .. }, .. } => Failure::Permanent(error),
                    LogError::Store { .. } if !is_refusal(&error) => Failure::Transient(error),
                    _ => Failure::Permanent(error),
                })
            }
        })
        .await
    }
}
