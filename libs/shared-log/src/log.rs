//! Appending: which writer wins a slot, and how it learns that it did.
//!
//! Rules, and why they make the log linearizable:
//!
//! - Entry N is written by put-if-absent, and only by a writer that knows slot N-1 to be taken. So the log
//!   has no holes, and binary search finds its end.
//! - A put with an unknown outcome is resolved by reading the slot: the nonce identifies the entry's writer.
//!   If the slot is empty, the same bytes are put again, so a late arrival of the first put changes nothing.
//!   "Already exists" is checked by reading as well: S3 also answers 409 when two puts raced and neither won.
//! - Put-if-absent protects only slots that still exist, and trimming deletes slots. So a put (or a read)
//!   counts only if the trim boundary was at or below its slot when read less than half a grace period ago;
//!   otherwise the boundary is read again first. Deletion begins a full grace period after the boundary
//!   moved.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use object_store::path::Path;
use object_store::{Error as ObjectError, ObjectStore, ObjectStoreExt, PutMode, PutPayload};
use parking_lot::Mutex;
use towpath_env::Env;
use towpath_env::retry::RetryPolicy;
use uuid::Uuid;

use crate::LogError;
use crate::entry::{self, Stored};

/// The time of a larger put depends on the bandwidth.
const SMALL_PUT_BYTES: usize = 256 << 10;
/// More than the entries between two checkpoints.
const NONCES_MAX: usize = 4_096;

/// The time that a body of this size adds to a time limit. A connection that transfers less than 1 MB/s counts
/// as broken.
pub(crate) fn transfer_time(size_bytes: u64) -> Duration {
    Duration::from_millis(size_bytes / 1_000)
}

/// A linearizable log under one prefix of a store. Cheap to clone; clones share what they know of the log.
#[derive(Clone)]
pub struct SharedLog {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) store: Arc<dyn ObjectStore>,
    pub(crate) prefix: String,
    pub(crate) env: Env,
    pub(crate) options: LogOptions,
    pub(crate) known: Mutex<Known>,
    /// One append per handle at a time: two would only compete for the same slot.
    append_lock: tokio::sync::Mutex<()>,
}

/// What this handle knows of the log: lower bounds, which may lag behind the store.
#[derive(Default)]
pub(crate) struct Known {
    /// Every slot below it is taken, or was until it was trimmed.
    pub(crate) end: u64,
    /// The trim boundary: slots below it may be deleted.
    pub(crate) boundary: u64,
    /// When (by `Env::elapsed`) the last read of `boundary` began.
    pub(crate) boundary_read_at: Duration,
    /// When each boundary was first seen by this handle.
    pub(crate) boundaries_seen: BTreeMap<u64, Duration>,
    /// Of the latest entries, once an [`crate::IntegrityCheck`] needs them.
    pub(crate) nonces: Option<BTreeMap<u64, Uuid>>,
}

/// The outcome of a conditional append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Appended {
    /// The entry is in the slot.
    Written,
    /// Another entry is.
    Taken,
}

/// The outcome of putting an entry into a slot.
enum Slot {
    Mine,
    Theirs,
    /// The slot is below the trim boundary: the entry does not count.
    Trimmed,
}

/// Limits of one log.
#[derive(Clone, Copy, Debug)]
pub struct LogOptions {
    /// Largest entry, bytes.
    pub entry_bytes_max: usize,
    /// Time limit of one request. Each megabyte of a body adds a second.
    pub request_timeout: Duration,
    /// A shorter limit for the first attempt to read an entry, or to put a small one. A store leaves single
    /// requests hanging, and a second attempt is then faster than waiting.
    pub first_attempt_timeout: Option<Duration>,
    /// How long an operation retries failed requests.
    pub retry_total: Duration,
    /// The grace period: trimmed entries are deleted no sooner than this after the boundary passed them.
    pub trim_grace: Duration,
    /// Whether each entry gets a second copy, which costs a second put.
    pub has_spares: bool,
}

impl Default for LogOptions {
    /// 256 MiB, 10 s, 30 s, 10 min.
    fn default() -> LogOptions {
        LogOptions {
            entry_bytes_max: 256 << 20,
            request_timeout: Duration::from_secs(10),
            first_attempt_timeout: None,
            retry_total: Duration::from_secs(30),
            trim_grace: Duration::from_secs(600),
            has_spares: false,
        }
    }
}

impl SharedLog {
    /// Opens the log under `prefix`; an empty prefix is an empty log.
    pub async fn open(store: Arc<dyn ObjectStore>, prefix: &str, env: Env) -> Result<SharedLog, LogError> {
        SharedLog::open_with(store, prefix, env, LogOptions::default()).await
    }

    /// Opens the log with the caller's limits. All handles of a log must use the same `trim_grace`.
    pub async fn open_with(
        store: Arc<dyn ObjectStore>,
        prefix: &str,
        env: Env,
        options: LogOptions,
    ) -> Result<SharedLog, LogError> {
        let prefix = prefix.trim_matches('/').to_owned();
        let (known, append_lock) = (Mutex::default(), tokio::sync::Mutex::new(()));
        let log = SharedLog { inner: Arc::new(Inner { store, prefix, env, options, known, append_lock }) };
        log.read_boundary().await?;
        Ok(log)
    }

    /// Another handle, which knows only what the store has now.
    pub async fn reopen(&self) -> Result<SharedLog, LogError> {
        let Inner { store, prefix, env, options, .. } = &*self.inner;
        SharedLog::open_with(store.clone(), prefix, env.clone(), *options).await
    }

    /// Appends an entry at the end and returns its index. When another writer wins the slot, tries the next.
    ///
    /// On [`LogError::Unknown`] the entry may be in the log now, later, or never; on any other error it is
    /// not.
    pub async fn append(&self, payload: Bytes) -> Result<u64, LogError> {
        let _guard = self.inner.append_lock.lock().await;
        let mut index = self.known_end();
        loop {
            match self.put_slot(index, &payload).await? {
                Slot::Mine => return Ok(index),
                Slot::Theirs => index = self.find_end(index + 1).await?,
                Slot::Trimmed => index = self.find_end(0).await?,
            }
        }
    }

    /// Appends an entry at `index` if that is the end of the log. [`LogError::Gap`] when `index` is past the
    /// end.
    pub async fn append_at(&self, index: u64, payload: Bytes) -> Result<Appended, LogError> {
        let _guard = self.inner.append_lock.lock().await;
        if index > self.known_end() {
            let end = self.find_end(0).await?;
            if index > end {
                return Err(LogError::Gap { prefix: self.inner.prefix.clone(), index, end });
            }
        }
        match self.put_slot(index, &payload).await? {
            Slot::Mine => Ok(Appended::Written),
            Slot::Theirs | Slot::Trimmed => Ok(Appended::Taken),
        }
    }

    /// The index of the next entry, as of this call: the log has every entry below it and none from it on.
    pub async fn end(&self) -> Result<u64, LogError> {
        self.find_end(0).await
    }

    /// The log's prefix in the store.
    pub fn prefix(&self) -> &str {
        &self.inner.prefix
    }

    /// Puts the entry into the slot unless another holds it. The slot before it must be taken.
    async fn put_slot(&self, index: u64, payload: &Bytes) -> Result<Slot, LogError> {
        self.check_size(payload.len())?;
        let path = self.entry_path(index);
        let nonce = self.inner.env.uuid();
        let body = entry::encode(index, nonce, payload);
        let mut delays = RetryPolicy::within(self.inner.options.retry_total).delays(&self.inner.env);
        // Whether an earlier put may have taken effect although it failed.
        let mut in_doubt = false;
        let mut limit = self.inner.options.first_attempt_timeout.filter(|_| body.len() <= SMALL_PUT_BYTES);
        loop {
            let created = match limit.take() {
                None => self.create(&path, &body).await,
                Some(limit) => {
                    let Ok(created) = tokio::time::timeout(limit, self.create(&path, &body)).await else {
                        in_doubt = true;
                        continue;
                    };
                    created
                }
            };
            match created {
                Ok(()) => return self.confirm(index, nonce, body, in_doubt).await,
                Err(error) if !in_doubt && is_refusal(&error) => return Err(error),
                // "Already exists" too: the store's client retries by itself, and may collide with its first
                // attempt.
                Err(error) => in_doubt |= !is_refusal(&error),
            }
            match self.get_entry_once(index).await {
                Ok(Some(stored)) if stored.nonce == nonce => {
                    return self.confirm(index, nonce, body, in_doubt).await;
                }
                Ok(Some(_)) => {
                    self.learn_end(index + 1);
                    return Ok(Slot::Theirs);
                }
                Err(error @ LogError::Corrupt { .. }) => {
                    return match self.read_spare(index).await? {
                        Some(_) => Ok(Slot::Theirs),
                        None => Err(error),
                    };
                }
                Ok(None) | Err(_) => {}
            }
            match delays.next_delay() {
                Some(delay) => self.inner.env.sleep(delay).await,
                None => return Err(LogError::Unknown { index, path: path.to_string() }),
            }
        }
    }

    /// A created slot counts unless it is trimmed. If an earlier put of the same entry is in doubt, that one
    /// may have counted, been read and been trimmed since: then the outcome is unknown.
    async fn confirm(&self, index: u64, nonce: Uuid, body: Bytes, in_doubt: bool) -> Result<Slot, LogError> {
        let unknown = || LogError::Unknown { index, path: self.entry_path(index).to_string() };
        // The entry is written: if the boundary cannot be read, the outcome is unknown.
        let boundary = self.proved_boundary(index).await.map_err(|_| unknown())?;
        if boundary <= index {
            self.learn_end(index + 1);
            self.remember(index, nonce);
            self.write_spare(index, body);
            return Ok(Slot::Mine);
        }
        if in_doubt { Err(unknown()) } else { Ok(Slot::Trimmed) }
    }

    pub(crate) async fn create(&self, path: &Path, body: &Bytes) -> Result<(), LogError> {
        let payload = PutPayload::from_bytes(body.clone());
        let put = self.inner.store.put_opts(path, payload, PutMode::Create.into());
        self.transfer("create", path, body.len() as u64, put).await.map(drop)
    }

    /// Runs one request without a large body within its time limit.
    pub(crate) async fn request<T>(
        &self,
        action: &'static str,
        path: &Path,
        request: impl Future<Output = Result<T, ObjectError>>,
    ) -> Result<T, LogError> {
        self.transfer(action, path, 0, request).await
    }

    /// Sends or receives a body within the time limit for its size.
    pub(crate) async fn transfer<T>(
        &self,
        action: &'static str,
        path: &Path,
        size_bytes: u64,
        request: impl Future<Output = Result<T, ObjectError>>,
    ) -> Result<T, LogError> {
        within(self.inner.options.request_timeout + transfer_time(size_bytes), action, path, request).await
    }

    /// Reads the slot, without retries; `None`: it is empty.
    pub(crate) async fn get_entry_once(&self, index: u64) -> Result<Option<Stored>, LogError> {
        let path = self.entry_path(index);
        let get = async {
            let first = self.inner.store.get(&path);
            match self.inner.options.first_attempt_timeout {
                None => first.await,
                // The first attempt continues, because the store may only be slow.
                Some(limit) => tokio::select! {
                    found = first => found,
                    found = async { self.inner.env.sleep(limit).await; self.inner.store.get(&path).await } => found,
                },
            }
        };
        let bytes = match self.request("read", &path, get).await {
            Ok(found) => self.transfer("read", &path, found.meta.size, found.bytes()).await?,
            Err(LogError::Store { source: ObjectError::NotFound { .. }, .. }) => return Ok(None),
            Err(error) => return Err(error),
        };
        let stored = entry::decode(index, bytes);
        stored.map(Some).map_err(|reason| LogError::Corrupt { index, path: path.to_string(), reason })
    }

    fn check_size(&self, size_bytes: usize) -> Result<(), LogError> {
        let max_bytes = self.inner.options.entry_bytes_max.min(entry::PAYLOAD_BYTES_MAX);
        if size_bytes > max_bytes {
            return Err(LogError::TooLarge { size_bytes, max_bytes });
        }
        Ok(())
    }

    pub(crate) fn known_end(&self) -> u64 {
        self.inner.known.lock().end
    }

    pub(crate) fn learn_end(&self, end: u64) {
        let mut known = self.inner.known.lock();
        known.end = known.end.max(end);
    }

    pub(crate) fn remember(&self, index: u64, nonce: Uuid) {
        if let Some(nonces) = &mut self.inner.known.lock().nonces {
            nonces.entry(index).or_insert(nonce);
            if nonces.len() > NONCES_MAX {
                nonces.pop_first();
            }
        }
    }

    /// `PREFIX/00000000000000000042`: names sort as indexes do.
    pub(crate) fn entry_path(&self, index: u64) -> Path {
        Path::from(format!("{}/{index:020}", self.inner.prefix))
    }
}

pub(crate) async fn within<T>(
    timeout: Duration,
    action: &'static str,
    path: &Path,
    request: impl Future<Output = Result<T, ObjectError>>,
) -> Result<T, LogError> {
    match tokio::time::timeout(timeout, request).await {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(source)) => Err(LogError::Store { action, path: path.to_string(), source }),
        Err(_) => {
            Err(LogError::Timeout { action, path: path.to_string(), timeout_ms: timeout.as_millis() as u64 })
        }
    }
}

/// Whether the store refused the request: it had no effect, and retrying cannot help.
pub(crate) fn is_refusal(error: &LogError) -> bool {
    matches!(
        error,
        LogError::Store {
            source: ObjectError::PermissionDenied { .. }
                | ObjectError::Unauthenticated { .. }
                | ObjectError::NotImplemented { .. }
                | ObjectError::NotSupported { .. }
                | ObjectError::InvalidPath { .. }
                | ObjectError::UnknownConfigurationKey { .. },
            ..
        }
    )
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;

    use super::*;
    use crate::fault::{Faults, FaultyStore};

    fn memory() -> Arc<FaultyStore> {
        FaultyStore::new(Arc::new(InMemory::new()), Env::seeded(1, 0), Faults::NONE)
    }

    #[tokio::test(start_paused = true)]
    async fn entries_come_back_in_order_after_reopening() {
        let (store, env) = (memory(), Env::seeded(2, 0));
        let log = SharedLog::open(store.clone(), "journal/", env.clone()).await.unwrap();
        for number in 0..100_u64 {
            assert_eq!(log.append(Bytes::from(number.to_string())).await.unwrap(), number);
        }
        let reopened = SharedLog::open(store, "journal", env).await.unwrap();
        assert_eq!(reopened.end().await.unwrap(), 100);
        let read = reopened.read_from(40).await.unwrap();
        let expected = (40..100_u64).map(|number| (number, Bytes::from(number.to_string())));
        assert_eq!(read, expected.collect::<Vec<_>>());
        assert_eq!(reopened.read_from(100).await.unwrap(), []);
    }

    #[tokio::test(start_paused = true)]
    async fn a_single_writer_pays_one_request_per_entry() {
        let store = memory();
        let log = SharedLog::open(store.clone(), "log", Env::seeded(2, 0)).await.unwrap();
        let before = store.requests();
        for _ in 0..50 {
            log.append(Bytes::from_static(b"x")).await.unwrap();
        }
        let after = store.requests();
        assert_eq!((after.puts - before.puts, after.gets, after.lists - before.lists), (50, 0, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_conditional_append_takes_only_the_end() {
        let (store, env) = (memory(), Env::seeded(2, 0));
        let one = SharedLog::open(store.clone(), "log", env.clone()).await.unwrap();
        let two = SharedLog::open(store, "log", env).await.unwrap();
        assert_eq!(one.append_at(0, Bytes::from_static(b"a")).await.unwrap(), Appended::Written);
        assert_eq!(two.append_at(0, Bytes::from_static(b"b")).await.unwrap(), Appended::Taken);
        assert!(matches!(two.append_at(5, Bytes::new()).await, Err(LogError::Gap { end: 1, .. })));
        assert_eq!(two.append_at(1, Bytes::from_static(b"c")).await.unwrap(), Appended::Written);
        assert_eq!(one.append(Bytes::from_static(b"d")).await.unwrap(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn an_append_is_unknown_when_the_store_never_answers() {
        let store = memory();
        let log = SharedLog::open(store.clone(), "log", Env::seeded(2, 0)).await.unwrap();
        store.set_faults(Faults { silences: 1_000, ..Faults::NONE });
        assert!(matches!(log.append(Bytes::new()).await, Err(LogError::Unknown { index: 0, .. })));
    }

    #[tokio::test(start_paused = true)]
    async fn a_damaged_entry_is_reported_and_not_skipped() {
        let store = Arc::new(InMemory::new());
        let log = SharedLog::open(store.clone(), "log", Env::seeded(2, 0)).await.unwrap();
        log.append(Bytes::from_static(b"fine")).await.unwrap();
        log.append(Bytes::from_static(b"damaged")).await.unwrap();
        let path = log.entry_path(1);
        let mut bytes = store.get(&path).await.unwrap().bytes().await.unwrap().to_vec();
        *bytes.last_mut().unwrap() ^= 1;
        store.put(&path, bytes.into()).await.unwrap();
        assert!(matches!(log.read_from(0).await, Err(LogError::Corrupt { index: 1, .. })));
    }
}
