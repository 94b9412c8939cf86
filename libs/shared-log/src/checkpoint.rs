//! Checkpoints, and trimming the entries that they replace.
//!
//! `PREFIX/checkpoint/N` holds the state after replaying all entries below N. `PREFIX/trim/N` is a trim
//! boundary: entries below N may be deleted. Boundaries are only added and the highest counts, so a lagging
//! writer cannot move it back.

use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{Error as ObjectError, GetOptions, ObjectMeta, ObjectStoreExt, PutPayload};

use crate::{LogError, SharedLog, entry, spares};

/// Checkpoints kept: the newest, and one more in case it is damaged.
const CHECKPOINTS_KEPT: usize = 2;
/// A larger checkpoint is read in parts of this size, because a store limits the speed of each connection.
const PART_BYTES: u64 = 2 << 20;
const PARTS_IN_FLIGHT: usize = 16;

impl SharedLog {
    /// Writes a checkpoint: the state after replaying all entries below `upto`. Two writers with the same
    /// `upto` must write the same state; the later put wins.
    pub async fn checkpoint(&self, upto: u64, body: Bytes) -> Result<(), LogError> {
        if body.len() > entry::PAYLOAD_BYTES_MAX {
            return Err(LogError::TooLarge { size_bytes: body.len(), max_bytes: entry::PAYLOAD_BYTES_MAX });
        }
        let bytes = entry::encode(upto, self.inner.env.uuid(), &body);
        drop(body);
        self.put_with_retries(self.numbered("checkpoint", upto), bytes).await
    }

    /// Writes a checkpoint, and trims the log up to the previous one. A replay then survives the loss of either
    /// checkpoint, and readers that lag a little still find their entries.
    pub async fn compact(&self, upto: u64, body: Bytes) -> Result<(), LogError> {
        self.checkpoint(upto, body).await?;
        self.trim_before(upto).await
    }

    /// The second half of [`SharedLog::compact`], for the checkpoint that was just written.
    pub async fn trim_before(&self, upto: u64) -> Result<(), LogError> {
        self.require_checkpoint(upto).await?;
        let earlier = self.numbers_under("checkpoint").await?.into_iter().filter(|other| *other < upto);
        self.trim(earlier.max().unwrap_or(0)).await
    }

    /// Deletes the checkpoints below the trim boundary at once, which no reader may use any more. A trim waits for the
    /// grace period instead, so that a plain copy of a store in use finds the checkpoint that it has listed.
    pub async fn delete_older_checkpoints(&self) -> Result<(), LogError> {
        let boundary = self.read_boundary().await?;
        let checkpoints = self.numbers_under("checkpoint").await?;
        let older = &checkpoints[..checkpoints.len().saturating_sub(CHECKPOINTS_KEPT)];
        for path in
            older.iter().filter(|upto| **upto < boundary).map(|upto| self.numbered("checkpoint", *upto))
        {
            match self.with_retries(|| self.request("delete", &path, self.inner.store.delete(&path))).await {
                Err(LogError::Store { source: ObjectError::NotFound { .. }, .. }) => {}
                deleted => deleted?,
            }
        }
        Ok(())
    }

    /// Writes a checkpoint in the place of damaged entries, and trims all of them. A reader that lags would otherwise
    /// take a missing entry for the end of the log.
    pub async fn replace_history(&self, upto: u64, body: Bytes) -> Result<(), LogError> {
        self.checkpoint(upto, body).await?;
        self.require_checkpoint(upto).await?;
        self.trim(upto).await
    }

    /// The newest readable checkpoint: its `upto` and its body. A damaged one is skipped for the one before
    /// it, or for the log's first entry, unless the entries in between are trimmed.
    pub async fn latest_checkpoint(&self) -> Result<Option<(u64, Bytes)>, LogError> {
        let mut previous_listing = None;
        loop {
            let numbers = self.numbers_under("checkpoint").await?;
            let mut damage = None;
            for &upto in numbers.iter().rev() {
                match self.read_checkpoint(upto).await {
                    Ok(Some(body)) if self.proved_boundary(upto).await? <= upto => {
                        self.learn_end(upto);
                        return Ok(Some((upto, body)));
                    }
                    Ok(_) => {}
                    Err(error @ LogError::Corrupt { .. }) => {
                        tracing::warn!(%error, "the checkpoint is corrupt; trying the previous checkpoint");
                        damage = Some(error);
                    }
                    Err(error) => return Err(error),
                }
            }
            let boundary = self.proved_boundary(0).await?;
            if boundary == 0 {
                return Ok(None);
            }
            // A writer may have replaced the listed checkpoints with a newer one.
            if previous_listing.as_ref() == Some(&numbers) {
                return Err(damage.unwrap_or_else(|| self.no_checkpoint(boundary)));
            }
            previous_listing = Some(numbers);
        }
    }

    /// Reads a checkpoint back, because the entries that it replaces are about to be deleted.
    pub(crate) async fn require_checkpoint(&self, upto: u64) -> Result<(), LogError> {
        self.read_checkpoint(upto).await?.map(drop).ok_or_else(|| self.no_checkpoint(upto))
    }

    pub(crate) fn no_checkpoint(&self, boundary: u64) -> LogError {
        LogError::NoCheckpoint { prefix: self.inner.prefix.clone(), boundary }
    }

    /// The keys of the checkpoints that do not match their checksums. Reads every checkpoint.
    pub async fn corrupt_checkpoints(&self) -> Result<Vec<String>, LogError> {
        let mut keys = Vec::new();
        for upto in self.numbers_under("checkpoint").await? {
            match self.read_checkpoint(upto).await {
                Err(LogError::Corrupt { path, .. }) => keys.push(path),
                read => drop(read?),
            }
        }
        Ok(keys)
    }

    /// The caller must have written a checkpoint that replaces them.
    pub async fn delete_corrupt_checkpoints(&self) -> Result<(), LogError> {
        for path in self.corrupt_checkpoints().await?.into_iter().map(Path::from) {
            self.with_retries(|| self.request("delete", &path, self.inner.store.delete(&path))).await?;
        }
        Ok(())
    }

    /// Trims the entries below `upto`, which a checkpoint must cover. A later call deletes them, once the
    /// grace period has passed since this handle first saw the boundary.
    pub async fn trim(&self, upto: u64) -> Result<(), LogError> {
        let checkpoints = self.numbers_under("checkpoint").await?;
        let covered = checkpoints.last().copied().unwrap_or(0);
        if upto > covered {
            return Err(LogError::NotCheckpointed { prefix: self.inner.prefix.clone(), upto, covered });
        }
        let boundary = self.read_boundary().await?;
        if upto > boundary {
            let marker = entry::encode(upto, self.inner.env.uuid(), &[]);
            self.put_with_retries(self.numbered("trim", upto), marker).await?;
            self.read_boundary().await?;
        }
        self.delete_trimmed(checkpoints).await
    }

    /// Deletes the entries below the highest boundary whose grace period has passed, with older checkpoints
    /// and boundaries.
    async fn delete_trimmed(&self, checkpoints: Vec<u64>) -> Result<(), LogError> {
        let now = self.inner.env.elapsed();
        let deletable = {
            let known = self.inner.known.lock();
            let passed = known
                .boundaries_seen
                .iter()
                .rev()
                .find(|(_, seen_at)| now.saturating_sub(**seen_at) >= self.inner.options.trim_grace);
            passed.map(|(boundary, _)| *boundary)
        };
        let Some(deletable) = deletable else { return Ok(()) };
        let mut paths = Vec::new();
        // Listed, to include entries that a writer put below the boundary after a pause longer than the grace
        // period.
        let trimmed = self.entries(None).await?.into_iter().filter(|index| *index < deletable);
        paths.extend(trimmed.map(|index| self.entry_path(index)));
        if self.inner.options.has_spares {
            let trimmed =
                self.numbers_under(spares::FOLDER).await?.into_iter().filter(|index| *index < deletable);
            paths.extend(trimmed.map(|index| self.numbered(spares::FOLDER, index)));
        }
        let older = checkpoints.len().saturating_sub(CHECKPOINTS_KEPT);
        let obsolete = checkpoints[..older].iter().filter(|upto| **upto < deletable);
        paths.extend(obsolete.map(|upto| self.numbered("checkpoint", *upto)));
        let boundaries = self.numbers_under("trim").await?;
        let obsolete = boundaries.iter().filter(|boundary| **boundary < deletable);
        paths.extend(obsolete.map(|boundary| self.numbered("trim", *boundary)));
        let paths = futures::stream::iter(paths.into_iter().map(Ok)).boxed();
        let deleted = self.inner.store.delete_stream(paths);
        let mut deleted = std::pin::pin!(deleted);
        let mut outcome = Ok(());
        while let Some(result) = deleted.next().await {
            match result {
                Ok(_) | Err(ObjectError::NotFound { .. }) => {}
                // The next call lists it again.
                Err(source) => {
                    outcome =
                        Err(LogError::Store { action: "trim", path: self.inner.prefix.clone(), source });
                }
            }
        }
        self.inner.known.lock().boundaries_seen.retain(|boundary, _| *boundary >= deletable);
        outcome
    }

    async fn read_checkpoint(&self, upto: u64) -> Result<Option<Bytes>, LogError> {
        let path = self.numbered("checkpoint", upto);
        let read = self.with_retries(|| async {
            loop {
                let found = self.request("read", &path, self.inner.store.get(&path)).await?;
                let object = found.meta.clone();
                if object.size <= PART_BYTES {
                    return self.transfer("read", &path, object.size, found.bytes()).await;
                }
                drop(found);
                if let Some(bytes) = self.read_in_parts(&path, &object).await? {
                    return Ok(bytes);
                }
            }
        });
        match read.await {
            Ok(bytes) => {
                let stored = entry::decode(upto, bytes);
                let damaged = |reason| LogError::Corrupt { index: upto, path: path.to_string(), reason };
                stored.map(|stored| Some(stored.payload)).map_err(damaged)
            }
            Err(LogError::Store { source: ObjectError::NotFound { .. }, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns `None` if another writer has replaced the object meanwhile: its parts would look corrupt.
    async fn read_in_parts(&self, path: &Path, object: &ObjectMeta) -> Result<Option<Bytes>, LogError> {
        let starts = futures::stream::iter((0..object.size).step_by(PART_BYTES as usize));
        let mut parts = starts.map(|start| self.read_part(path, object, start)).buffered(PARTS_IN_FLIGHT);
        let mut bytes = BytesMut::with_capacity(object.size as usize);
        while let Some(part) = parts.try_next().await? {
            let Some(part) = part else { return Ok(None) };
            bytes.extend_from_slice(&part);
        }
        Ok(Some(bytes.freeze()))
    }

    async fn read_part(
        &self,
        path: &Path,
        object: &ObjectMeta,
        start: u64,
    ) -> Result<Option<Bytes>, LogError> {
        self.with_retries(|| async {
            let range = start..object.size.min(start + PART_BYTES);
            let options = GetOptions { range: Some(range.into()), ..GetOptions::default() };
            let found = self.request("read", path, self.inner.store.get_opts(path, options)).await?;
            if found.meta.e_tag != object.e_tag {
                return Ok(None);
            }
            // The parts in flight may share one slow link.
            self.transfer("read", path, PART_BYTES * PARTS_IN_FLIGHT as u64, found.bytes()).await.map(Some)
        })
        .await
    }

    pub(crate) async fn put_with_retries(&self, path: Path, bytes: Bytes) -> Result<(), LogError> {
        self.with_retries(|| {
            let put = self.inner.store.put(&path, PutPayload::from_bytes(bytes.clone()));
            self.transfer("write", &path, bytes.len() as u64, put)
        })
        .await
        .map(drop)
    }

    pub(crate) fn numbered(&self, folder: &str, index: u64) -> Path {
        Path::from(format!("{}/{folder}/{index:020}", self.inner.prefix))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use object_store::ObjectStore;
    use object_store::memory::InMemory;
    use towpath_env::Env;

    use super::*;
    use crate::fault::{Faults, FaultyStore};
    use crate::{Appended, LogOptions};

    const GRACE: Duration = Duration::from_secs(600);

    async fn open(store: &Arc<InMemory>, env: &Env) -> SharedLog {
        let options = LogOptions { trim_grace: GRACE, ..LogOptions::default() };
        SharedLog::open_with(store.clone(), "log", env.clone(), options).await.unwrap()
    }

    async fn fill(log: &SharedLog, count: u64) {
        for _ in 0..count {
            log.append(Bytes::from_static(b"entry")).await.unwrap();
        }
    }

    #[tokio::test]
    async fn a_deleted_entry_is_not_taken_for_the_end_of_the_log() {
        let (store, env) = (Arc::new(InMemory::new()), Env::seeded(1, 0));
        let log = open(&store, &env).await;
        fill(&log, 5).await;
        log.check_no_hole(5).await.unwrap();
        // A reader that stopped earlier only lags.
        log.check_no_hole(3).await.unwrap();
        store.delete(&log.entry_path(3)).await.unwrap();
        let reader = open(&store, &env).await;
        let end = reader.read_from(0).await.unwrap().len() as u64;
        let refused = reader.check_no_hole(end).await.unwrap_err();
        assert!(matches!(refused, LogError::Hole { index: 3, later: 4, .. }), "{refused}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_compacted_log_survives_the_loss_of_any_one_checkpoint() {
        for compactions in 1..=3 {
            let (store, env) = (Arc::new(InMemory::new()), Env::seeded(1, 0));
            let log = open(&store, &env).await;
            for round in 1..=compactions {
                fill(&log, 3).await;
                log.compact(3 * round, Bytes::new()).await.unwrap();
                env.sleep(GRACE).await;
            }
            store.put(&log.numbered("checkpoint", 3 * compactions), "corrupt".into()).await.unwrap();
            let reader = open(&store, &env).await;
            let from = reader.latest_checkpoint().await.unwrap().map_or(0, |(upto, _)| upto);
            assert_eq!((from, reader.read_from(from).await.unwrap().len()), (3 * compactions - 3, 3));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_loss_of_the_only_usable_checkpoint_is_an_error() {
        let (store, env) = (Arc::new(InMemory::new()), Env::seeded(1, 0));
        let log = open(&store, &env).await;
        fill(&log, 9).await;
        log.checkpoint(4, Bytes::new()).await.unwrap();
        log.replace_history(8, Bytes::new()).await.unwrap();
        for upto in [8, 4] {
            store.delete(&log.numbered("checkpoint", upto)).await.unwrap();
            let error = open(&store, &env).await.latest_checkpoint().await.unwrap_err();
            assert!(matches!(error, LogError::NoCheckpoint { boundary: 8, .. }), "{error}");
        }
    }

    async fn entries_in(store: &InMemory) -> usize {
        let listed = store.list_with_delimiter(Some(&Path::from("log"))).await.unwrap();
        listed.objects.len()
    }

    /// Trims to `upto` and lets the grace period pass, so that the entries are deleted.
    async fn trim_and_delete(log: &SharedLog, env: &Env, upto: u64) {
        log.checkpoint(upto, Bytes::from_static(b"state")).await.unwrap();
        log.trim(upto).await.unwrap();
        env.sleep(GRACE).await;
        log.trim(upto).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn trimmed_entries_are_deleted_after_the_grace_period() {
        let (store, env) = (Arc::new(InMemory::new()), Env::seeded(1, 0));
        let log = open(&store, &env).await;
        fill(&log, 10).await;
        assert!(matches!(log.trim(5).await, Err(LogError::NotCheckpointed { covered: 0, .. })));
        log.checkpoint(8, Bytes::from_static(b"state")).await.unwrap();
        log.trim(8).await.unwrap();
        assert_eq!(entries_in(&store).await, 10);
        env.sleep(GRACE).await;
        log.trim(8).await.unwrap();
        assert_eq!(entries_in(&store).await, 2);
        assert!(matches!(log.read_from(7).await, Err(LogError::Trimmed { boundary: 8, .. })));
        let reopened = open(&store, &env).await;
        assert_eq!(reopened.latest_checkpoint().await.unwrap(), Some((8, Bytes::from_static(b"state"))));
        assert_eq!(reopened.read_from(8).await.unwrap().len(), 2);
        assert_eq!(reopened.append(Bytes::new()).await.unwrap(), 10);
    }

    #[tokio::test(start_paused = true)]
    async fn a_trim_deletes_the_spares_of_its_entries() {
        let (store, env) = (Arc::new(InMemory::new()), Env::seeded(1, 0));
        let options = LogOptions { trim_grace: GRACE, has_spares: true, ..LogOptions::default() };
        let log = SharedLog::open_with(store, "log", env.clone(), options).await.unwrap();
        fill(&log, 10).await;
        trim_and_delete(&log, &env, 8).await;
        assert_eq!(log.numbers_under(spares::FOLDER).await.unwrap(), [8, 9]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_writer_that_slept_through_a_trim_cannot_win_a_deleted_slot() {
        let (store, env) = (Arc::new(InMemory::new()), Env::seeded(1, 0));
        let (awake, asleep) = (open(&store, &env).await, open(&store, &env).await);
        fill(&awake, 10).await;
        assert_eq!(asleep.append_at(10, Bytes::new()).await.unwrap(), Appended::Written);
        fill(&awake, 10).await;
        trim_and_delete(&awake, &env, 20).await;
        // The sleeper still takes slot 11 for the end, and the store would let it create the object.
        assert_eq!(asleep.append_at(11, Bytes::from_static(b"void")).await.unwrap(), Appended::Taken);
        assert_eq!(asleep.append(Bytes::from_static(b"counts")).await.unwrap(), 21);
        let read = awake.read_from(20).await.unwrap();
        assert_eq!(read.last().unwrap(), &(21, Bytes::from_static(b"counts")));
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_that_slept_through_a_trim_gets_an_error_and_not_an_empty_log() {
        let (store, env) = (Arc::new(InMemory::new()), Env::seeded(1, 0));
        let (awake, asleep) = (open(&store, &env).await, open(&store, &env).await);
        fill(&awake, 10).await;
        trim_and_delete(&awake, &env, 9).await;
        assert!(matches!(asleep.read_from(0).await, Err(LogError::Trimmed { boundary: 9, .. })));
        assert_eq!(asleep.end().await.unwrap(), 10);
    }

    #[tokio::test(start_paused = true)]
    async fn a_damaged_checkpoint_is_skipped_while_the_entries_exist() {
        let (store, env) = (Arc::new(InMemory::new()), Env::seeded(1, 0));
        let log = open(&store, &env).await;
        fill(&log, 10).await;
        log.checkpoint(4, Bytes::from_static(b"four")).await.unwrap();
        log.checkpoint(8, Bytes::from_static(b"eight")).await.unwrap();
        let path = log.numbered("checkpoint", 8);
        store.put(&path, "damaged".into()).await.unwrap();
        assert_eq!(log.latest_checkpoint().await.unwrap(), Some((4, Bytes::from_static(b"four"))));
        trim_and_delete(&log, &env, 6).await;
        store.delete(&log.numbered("checkpoint", 6)).await.unwrap();
        assert!(matches!(log.latest_checkpoint().await, Err(LogError::Corrupt { index: 8, .. })));
    }

    #[tokio::test(start_paused = true)]
    async fn old_checkpoints_and_boundaries_do_not_pile_up() {
        let (store, env) = (Arc::new(InMemory::new()), Env::seeded(1, 0));
        let log = open(&store, &env).await;
        for round in 1..=20 {
            fill(&log, 5).await;
            trim_and_delete(&log, &env, round * 5).await;
        }
        let left = store.list(None).try_collect::<Vec<_>>().await.unwrap();
        assert!(left.len() <= 4, "{left:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn an_entry_that_counted_and_was_trimmed_before_its_writer_knew_is_not_written_twice() {
        let (store, env) = (Arc::new(InMemory::new()), Env::seeded(1, 0));
        let deaf = FaultyStore::new(store.clone(), env.clone(), Faults::NONE);
        let options = LogOptions { trim_grace: GRACE, retry_total: 4 * GRACE, ..LogOptions::default() };
        let writer = SharedLog::open_with(deaf.clone(), "log", env.clone(), options).await.unwrap();
        // Every put takes effect and every answer is lost.
        deaf.set_faults(Faults { lost_answers: 1_000, ..Faults::NONE });
        let append = tokio::spawn(async move { writer.append(Bytes::from_static(b"once")).await });
        env.sleep(Duration::from_secs(1)).await;
        let other = open(&store, &env).await;
        assert_eq!(other.read_from(0).await.unwrap(), [(0, Bytes::from_static(b"once"))]);
        fill(&other, 5).await;
        trim_and_delete(&other, &env, 3).await;
        deaf.set_faults(Faults::NONE);
        assert!(matches!(append.await.unwrap(), Err(LogError::Unknown { index: 0, .. })));
        assert_eq!(other.end().await.unwrap(), 6);
    }
}
