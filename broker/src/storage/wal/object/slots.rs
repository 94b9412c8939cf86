//! Requests of an object WAL to the store: single reads, lists and deletes, and creating a slot until its
//! outcome is known.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use object_store::{Error as StoreError, GetResultPayload, ObjectStore, ObjectStoreExt, PutMode, PutPayload};
use parking_lot::Mutex;
use towpath_env::Env;
use towpath_env::retry::RetryPolicy;
use towpath_shared_log::advice;
use uuid::Uuid;

use super::slot::{self, Slot, SlotId};
use crate::storage::metrics::WalMetrics;
use crate::storage::wal::{StoreFailure, WalOpenError};

/// A put may take one request timeout for each this many bytes, and at least one.
const BYTES_PER_TIMEOUT: f64 = (8 << 20) as f64;

/// The slots of one WAL.
pub(super) struct Slots {
    store: Arc<dyn ObjectStore>,
    node_id: i32,
    wal_id: Uuid,
    request_timeout: Duration,
    /// The last failed request, and when it failed.
    last_failure: Mutex<Option<(Duration, StoreFailure)>>,
    pub env: Env,
    pub metrics: WalMetrics,
}

/// Why a slot could not be read.
#[derive(Debug)]
pub(super) enum ReadError {
    /// The object is not a valid slot.
    Damaged(&'static str),
    /// The store failed; it may answer later.
    Store(StoreFailure),
}

/// The outcome of creating a slot.
#[derive(Debug)]
pub(super) enum Created {
    /// It is ours; a request that began at this time created it, or found it created.
    Mine { began: Duration },
    /// Another broker created it first.
    Theirs(Slot),
    /// The object there is not a valid slot.
    Damaged(&'static str),
}

impl Slots {
    pub fn new(
        store: Arc<dyn ObjectStore>,
        node_id: i32,
        wal_id: Uuid,
        request_timeout: Duration,
        env: Env,
        metrics: WalMetrics,
    ) -> Slots {
        Slots { store, node_id, wal_id, request_timeout, last_failure: Mutex::default(), env, metrics }
    }

    /// The broker whose slots they are.
    pub fn node_id(&self) -> i32 {
        self.node_id
    }

    /// The id of one slot.
    pub fn id(&self, epoch: i64, slot: u64) -> SlotId {
        SlotId { node_id: self.node_id, wal_id: self.wal_id, epoch, slot }
    }

    /// Reads a slot; `None`: it does not exist. One request.
    pub async fn read(&self, id: SlotId) -> Result<Option<Slot>, ReadError> {
        match self.get(id).await.map_err(ReadError::Store)? {
            Some(object) => slot::decode(id, &object).map(Some).map_err(ReadError::Damaged),
            None => Ok(None),
        }
    }

    /// Whether the slot is a fence, of any WAL; `None`: unknown. One request.
    pub async fn is_fence(&self, id: SlotId) -> Option<bool> {
        self.get(id).await.ok()?.and_then(|object| slot::is_fence(&object))
    }

    /// The timeout applies to each part of the body: a slot may be large, and concurrent reads share the
    /// bandwidth.
    async fn get(&self, id: SlotId) -> Result<Option<Bytes>, StoreFailure> {
        let path = id.path();
        let get = async {
            match self.store.get(&path).await {
                Ok(found) => Ok(Some(found)),
                Err(StoreError::NotFound { .. }) => Ok(None),
                Err(error) => Err(error),
            }
        };
        let (object, timeout) = (path.as_ref(), self.request_timeout);
        let Some(found) = self.request("get", object, timeout, get).await? else { return Ok(None) };
        let mut body = match found.payload {
            GetResultPayload::Stream(body) => body,
            GetResultPayload::File(..) => futures::stream::once(found.bytes()).boxed(),
        };
        let mut parts = Vec::new();
        while let Some(part) = self.within("get", object, timeout, body.try_next()).await? {
            parts.push(part);
        }
        Ok(Some(PutPayload::from_iter(parts).into()))
    }

    /// As [`Slots::read`], repeated for a while when the store fails.
    pub async fn read_with_retries(
        &self,
        id: SlotId,
        policy: RetryPolicy,
    ) -> Result<Option<Slot>, ReadError> {
        let mut delays = policy.delays(&self.env);
        loop {
            match self.read(id).await {
                Err(ReadError::Store(why)) => match delays.next_delay() {
                    Some(delay) => self.env.sleep(delay).await,
                    None => return Err(ReadError::Store(why)),
                },
                read => return read,
            }
        }
    }

    /// Creates a slot unless it exists; retries until the outcome is known.
    pub async fn create(&self, id: SlotId, nonce: Uuid, payload: PutPayload) -> Created {
        let mut delays = RetryPolicy::FOREVER.delays(&self.env);
        let first = self.env.elapsed();
        loop {
            if let Some(created) = self.try_create(id, nonce, payload.clone(), first).await {
                return created;
            }
            delays.wait().await;
        }
    }

    /// As [`Slots::create`], with one more put beside the first after `delay`. Slots are acknowledged in order,
    /// so one slow request would delay all later ones. Both puts have the same bytes, and either may win.
    pub async fn create_hedged(
        &self,
        id: SlotId,
        nonce: Uuid,
        payload: PutPayload,
        delay: Duration,
    ) -> Created {
        let first = self.env.elapsed();
        let hedge = async {
            self.env.sleep(delay).await;
            self.try_create(id, nonce, payload.clone(), first).await
        };
        tokio::select! {
            biased;
            created = self.create(id, nonce, payload.clone()) => created,
            Some(created) = hedge => created,
        }
    }

    /// One put; `None` if the slot may not exist yet. The slot's earliest put began at `first`.
    async fn try_create(
        &self,
        id: SlotId,
        nonce: Uuid,
        payload: PutPayload,
        first: Duration,
    ) -> Option<Created> {
        let path = id.path();
        let timeouts = (payload.content_length() as f64 / BYTES_PER_TIMEOUT).max(1.0);
        let began = self.env.elapsed();
        let put = self.store.put_opts(&path, payload, PutMode::Create.into());
        match self.request("put", path.as_ref(), self.request_timeout.mul_f64(timeouts), put).await {
            Ok(_) => return Some(Created::Mine { began }),
            Err(failure) => {
                tracing::debug!(error = %failure, "outcome of a put unknown; reading the slot back")
            }
        }
        // Also after "already exists": S3 returns it when two puts collide and neither wins, and when the
        // HTTP client below retries a put that had succeeded.
        match self.read(id).await {
            Ok(Some(slot)) if slot.nonce == nonce => Some(Created::Mine { began: first }),
            Ok(Some(slot)) => Some(Created::Theirs(slot)),
            Err(ReadError::Damaged(why)) => Some(Created::Damaged(why)),
            Ok(None) | Err(ReadError::Store(_)) => None,
        }
    }

    /// The slots of this broker, or those after a given one: epoch, slot and size. One listing.
    pub async fn list(&self, after: Option<SlotId>) -> Result<Vec<(i64, u64, u64)>, StoreFailure> {
        self.metrics.requests.with_label_values(&["list"]).inc();
        let prefix = slot::prefix(self.node_id);
        let folder = prefix.as_str().into();
        // Names sort by slot, so only what a running predecessor puts meanwhile can make this long.
        let names = match after {
            Some(id) => self.store.list_with_offset(Some(&folder), &id.path()),
            None => self.store.list(Some(&folder)),
        };
        let listed = names.try_filter_map(|object| async move {
            let id = SlotId::of_path(object.location.as_ref());
            Ok(id.map(|(epoch, slot)| (epoch, slot, object.size)))
        });
        listed.try_collect().await.map_err(|error| store_failure("list", &prefix, &error))
    }

    /// Deletes slots, in as few requests as the store allows. Slots that do not exist are no failure.
    pub async fn delete(&self, slots: &[(i64, u64)]) -> Result<(), StoreFailure> {
        self.metrics.requests.with_label_values(&["delete"]).inc_by(slots.len() as u64);
        let paths: Vec<_> = slots.iter().map(|(epoch, slot)| Ok(self.id(*epoch, *slot).path())).collect();
        let mut deleted = self.store.delete_stream(futures::stream::iter(paths).boxed());
        while let Some(deleted) = deleted.next().await {
            match deleted {
                Ok(_) | Err(StoreError::NotFound { .. }) => {}
                Err(error) => return Err(store_failure("delete", &slot::prefix(self.node_id), &error)),
            }
        }
        Ok(())
    }

    /// The last failed request, if it failed since `then`.
    pub fn failure_since(&self, then: Duration) -> Option<StoreFailure> {
        let last = self.last_failure.lock();
        last.as_ref().filter(|(at, _)| *at >= then).map(|(_, failure)| failure.clone())
    }

    /// The error of a start that gives up on a request: the last failure since it began, or else the timeout.
    pub fn gave_up(&self, since: Duration, request: &'static str, object: &str) -> WalOpenError {
        let silent = || {
            let reason = format!("not finished within {:?}", self.env.elapsed() - since);
            StoreFailure { request, object: object.to_owned(), reason, fix: SILENT.to_owned() }
        };
        WalOpenError::Store(self.failure_since(since).unwrap_or_else(silent).into())
    }

    /// Remembers a failed request.
    pub fn note(&self, failure: StoreFailure) {
        *self.last_failure.lock() = Some((self.env.elapsed(), failure));
    }

    /// Counts one request and runs it with a timeout.
    async fn request<T>(
        &self,
        request: &'static str,
        object: &str,
        timeout: Duration,
        answer: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreFailure> {
        self.metrics.requests.with_label_values(&[request]).inc();
        self.within(request, object, timeout, answer).await
    }

    /// Waits for a response or a part of one, and remembers a failure.
    async fn within<T>(
        &self,
        request: &'static str,
        object: &str,
        timeout: Duration,
        answer: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreFailure> {
        let failure = match tokio::time::timeout(timeout, answer).await {
            Ok(Ok(answer)) => return Ok(answer),
            Ok(Err(error)) => store_failure(request, object, &error),
            Err(_) => {
                let reason = format!("no response within {timeout:?} (wal_request_timeout_ms)");
                StoreFailure { request, object: object.to_owned(), reason, fix: SILENT.to_owned() }
            }
        };
        self.note(failure.clone());
        Err(failure)
    }
}

/// The fix for a request without an answer.
pub(super) const SILENT: &str =
    "check that the store is available, and check AWS_ENDPOINT_URL, DNS, routes and firewalls";

fn store_failure(request: &'static str, object: &str, error: &StoreError) -> StoreFailure {
    StoreFailure {
        request,
        object: object.to_owned(),
        reason: advice::message(error),
        fix: advice::fix(error),
    }
}
