//! An object store with injected faults, for simulations here and in the crates that use a store.
//!
//! Wraps a store without faults. Which request fails, and how, is drawn from the [`Env`], so that a seed
//! replays it.

use std::collections::HashMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::thread::{self, ThreadId};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, ObjectStoreExt, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;
use towpath_env::Env;

/// How many of 1,000 requests have which fault, and which guarantees the store lacks.
#[derive(Clone, Copy, Debug)]
pub struct Faults {
    /// A put that takes effect, but whose answer is an error.
    pub lost_answers: u32,
    /// A put that is answered with an error now and takes effect after up to [`Faults::delay_max`].
    pub late_puts: u32,
    /// A request that is refused (503) without effect.
    pub refusals: u32,
    /// A put-if-absent answered with "already exists" although the object does not exist (S3's 409).
    pub conflicts: u32,
    /// A put that the store's client retries after it took effect: "already exists" although it succeeded.
    pub own_conflicts: u32,
    /// A request that is never answered; a put may or may not take effect.
    pub silences: u32,
    /// Every other request waits up to this long before, and again after, it takes effect.
    pub delay_max: Duration,
    /// Every request takes this much longer: half before it takes effect, and half after.
    pub round_trip: Duration,
    /// The speed at which each put and get transfers its body; 0 is unlimited.
    pub bytes_per_second: u64,
    /// How long a listing takes; it shows the store as it is halfway.
    pub listing: Duration,
    /// A put-if-absent waits this long for each earlier one of the same object that is in progress.
    pub lock_wait: Duration,
    /// A put or delete is rejected with 429 for this long after another one of the same name, as on Google
    /// Cloud Storage.
    pub change_interval: Duration,
    /// A put is rejected if the objects would exceed this size with it.
    pub quota_bytes: Option<u64>,
    /// Treats every put-if-absent as a plain put.
    pub ignores_conditions: bool,
    /// Implements put-if-absent as a check followed by a put: two concurrent ones both succeed.
    pub non_atomic_create: bool,
    /// Returns the whole object, whatever the range.
    pub ignores_ranges: bool,
    /// Listings are empty.
    pub hides_from_listings: bool,
    /// Every request panics, as a bug in a store's client would.
    pub panics: bool,
}

impl Faults {
    /// No faults.
    pub const NONE: Faults = Faults {
        lost_answers: 0,
        late_puts: 0,
        refusals: 0,
        conflicts: 0,
        own_conflicts: 0,
        silences: 0,
        delay_max: Duration::ZERO,
        round_trip: Duration::ZERO,
        bytes_per_second: 0,
        listing: Duration::ZERO,
        lock_wait: Duration::ZERO,
        change_interval: Duration::ZERO,
        quota_bytes: None,
        ignores_conditions: false,
        non_atomic_create: false,
        ignores_ranges: false,
        hides_from_listings: false,
        panics: false,
    };

    /// Every fault that a conforming store may have, often.
    pub const STORMY: Faults = Faults {
        lost_answers: 50,
        late_puts: 50,
        refusals: 100,
        conflicts: 30,
        own_conflicts: 50,
        silences: 10,
        delay_max: Duration::from_millis(200),
        ..Faults::NONE
    };
}

/// The store with injected faults.
pub struct FaultyStore {
    inner: Arc<dyn ObjectStore>,
    env: Env,
    faults: Mutex<Faults>,
    requests: Mutex<Requests>,
    last_put_thread: Mutex<Option<ThreadId>>,
    /// One lock per object, for [`Faults::lock_wait`].
    locks: Mutex<HashMap<Path, Arc<tokio::sync::Mutex<()>>>>,
    changes: Arc<Changes>,
}

/// When each name was last changed, for [`Faults::change_interval`].
#[derive(Default)]
struct Changes(Mutex<HashMap<Path, Duration>>);

impl Changes {
    fn admit(&self, location: &Path, now: Duration, interval: Duration) -> Result<()> {
        let mut changes = self.0.lock();
        changes.retain(|_, changed_at| now < *changed_at + interval);
        if changes.contains_key(location) {
            return Err(broken("429 Too Many Requests"));
        }
        changes.extend((!interval.is_zero()).then(|| (location.clone(), now)));
        Ok(())
    }
}

/// The number of requests, by kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Requests {
    /// Puts of either kind.
    pub puts: u64,
    /// Reads and heads.
    pub gets: u64,
    /// Listings.
    pub lists: u64,
    /// Deletions, of any number of objects at once.
    pub deletes: u64,
}

enum Fate {
    Fine,
    LostAnswer,
    Late,
    Refused,
    Conflict,
    OwnConflict,
    Silence,
}

impl FaultyStore {
    /// Wraps `inner`.
    pub fn new(inner: Arc<dyn ObjectStore>, env: Env, faults: Faults) -> Arc<FaultyStore> {
        Arc::new(FaultyStore {
            inner,
            env,
            faults: Mutex::new(faults),
            requests: Mutex::default(),
            last_put_thread: Mutex::default(),
            locks: Mutex::default(),
            changes: Arc::default(),
        })
    }

    /// Replaces the faults, from the next request on.
    pub fn set_faults(&self, faults: Faults) {
        *self.faults.lock() = faults;
    }

    /// The requests so far.
    pub fn requests(&self) -> Requests {
        *self.requests.lock()
    }

    /// The thread on which the last put began. An S3 client hashes the whole body there, to sign the request.
    pub fn last_put_thread(&self) -> Option<ThreadId> {
        *self.last_put_thread.lock()
    }

    fn faults(&self) -> Faults {
        *self.faults.lock()
    }

    fn fate(&self) -> Fate {
        let faults = self.faults();
        assert!(!faults.panics, "the store's client has a bug");
        let mut left = (self.env.random_u64() % 1_000) as u32;
        let kinds = [
            (faults.lost_answers, Fate::LostAnswer),
            (faults.late_puts, Fate::Late),
            (faults.refusals, Fate::Refused),
            (faults.conflicts, Fate::Conflict),
            (faults.own_conflicts, Fate::OwnConflict),
            (faults.silences, Fate::Silence),
        ];
        for (share, fate) in kinds {
            if left < share {
                return fate;
            }
            left -= share;
        }
        Fate::Fine
    }

    fn some_delay(&self) -> Duration {
        let max_us = self.faults().delay_max.as_micros() as u64;
        Duration::from_micros(self.env.random_u64() % (max_us + 1))
    }

    async fn delay(&self) {
        wait(&self.env, self.some_delay() + self.faults().round_trip / 2).await;
    }

    /// Locks an object for a put-if-absent.
    async fn lock(&self, location: &Path) -> Option<tokio::sync::OwnedMutexGuard<()>> {
        let wait = Some(self.faults().lock_wait).filter(|wait| !wait.is_zero())?;
        let lock = self.locks.lock().entry(location.clone()).or_default().clone();
        let (guard, wait) = match lock.clone().try_lock_owned() {
            // Long enough for concurrent puts to find the lock taken.
            Ok(guard) => (guard, Duration::from_millis(1)),
            Err(_) => (lock.lock_owned().await, wait),
        };
        self.env.sleep(wait).await;
        Some(guard)
    }

    /// A listing; it shows the store as it is when `list` is called.
    fn listing(
        &self,
        list: impl FnOnce() -> BoxStream<'static, Result<ObjectMeta>> + Send + 'static,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.requests.lock().lists += 1;
        let faults = self.faults();
        if faults.hides_from_listings {
            return futures::stream::empty().boxed();
        }
        if let Fate::Refused = self.fate() {
            return futures::stream::once(async { Err(broken("503 Slow Down")) }).boxed();
        }
        let half = (faults.listing + faults.round_trip) / 2;
        if half.is_zero() {
            return list();
        }
        let env = self.env.clone();
        let listed = async move {
            env.sleep(half).await;
            let listed = list().collect::<Vec<_>>().await;
            env.sleep(half).await;
            futures::stream::iter(listed)
        };
        futures::stream::once(listed).flatten().boxed()
    }

    /// The fate of a request that changes nothing.
    async fn before_read(&self) -> Result<()> {
        self.delay().await;
        match self.fate() {
            Fate::Refused | Fate::LostAnswer => Err(broken("503 Slow Down")),
            Fate::Silence => std::future::pending().await,
            _ => Ok(()),
        }
    }
}

async fn wait(env: &Env, time: Duration) {
    if !time.is_zero() {
        env.sleep(time).await;
    }
}

/// How long a body of this size is in transit.
fn transfer_time(faults: Faults, bytes: usize) -> Duration {
    Duration::from_micros((bytes as u64 * 1_000_000).checked_div(faults.bytes_per_second).unwrap_or(0))
}

/// Delivers the body in parts, at the speed of [`Faults::bytes_per_second`].
async fn slowly(mut found: GetResult, env: Env, faults: Faults) -> Result<GetResult> {
    const PART_BYTES: usize = 1 << 20;
    let GetResultPayload::Stream(body) = found.payload else { return Ok(found) };
    let body = object_store::collect_bytes(body, None).await?;
    let parts: Vec<_> = body.chunks(PART_BYTES).map(|part| body.slice_ref(part)).collect();
    let delayed = futures::stream::iter(parts).then(move |part| {
        let env = env.clone();
        async move {
            wait(&env, transfer_time(faults, part.len())).await;
            Ok(part)
        }
    });
    found.payload = GetResultPayload::Stream(delayed.boxed());
    Ok(found)
}

fn broken(what: &'static str) -> Error {
    Error::Generic { store: "FaultyStore", source: what.into() }
}

fn exists(location: &Path) -> Error {
    Error::AlreadyExists { path: location.to_string(), source: "409 Conflict".into() }
}

#[async_trait]
impl ObjectStore for FaultyStore {
    async fn put_opts(&self, location: &Path, payload: PutPayload, opts: PutOptions) -> Result<PutResult> {
        self.requests.lock().puts += 1;
        *self.last_put_thread.lock() = Some(thread::current().id());
        self.changes.admit(location, self.env.elapsed(), self.faults().change_interval)?;
        if let Some(quota_bytes) = self.faults().quota_bytes {
            let sizes: Vec<_> = self.inner.list(None).map_ok(|object| object.size).try_collect().await?;
            if sizes.iter().sum::<u64>() + payload.content_length() as u64 > quota_bytes {
                return Err(broken("403 Forbidden: <Code>QuotaExceeded</Code>"));
            }
        }
        let mut opts = opts;
        if self.faults().ignores_conditions {
            opts.mode = PutMode::Overwrite;
        }
        let conditional = matches!(opts.mode, PutMode::Create);
        let _lock = if conditional { self.lock(location).await } else { None };
        if conditional && self.faults().non_atomic_create {
            if self.inner.head(location).await.is_ok() {
                return Err(exists(location));
            }
            opts.mode = PutMode::Overwrite;
        }
        self.delay().await;
        wait(&self.env, transfer_time(self.faults(), payload.content_length())).await;
        let fate = self.fate();
        match fate {
            Fate::Refused => return Err(broken("503 Slow Down")),
            Fate::Conflict if conditional => return Err(exists(location)),
            Fate::Late => {
                let (inner, env, delay) = (self.inner.clone(), self.env.clone(), self.some_delay() * 4);
                let location = location.clone();
                tokio::spawn(async move {
                    env.sleep(delay).await;
                    let _ = inner.put_opts(&location, payload, opts).await;
                });
                return Err(broken("connection reset before the answer"));
            }
            Fate::Silence if self.env.random_u64().is_multiple_of(2) => std::future::pending().await,
            _ => {}
        }
        let result = self.inner.put_opts(location, payload, opts).await;
        self.delay().await;
        match fate {
            Fate::LostAnswer => Err(broken("connection reset before the answer")),
            Fate::OwnConflict if conditional => Err(exists(location)),
            Fate::Silence => std::future::pending().await,
            _ => result,
        }
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        opts: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.inner.put_multipart_opts(location, opts).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.requests.lock().gets += 1;
        self.before_read().await?;
        let mut options = options;
        if self.faults().ignores_ranges {
            options.range = None;
        }
        let result = self.inner.get_opts(location, options).await;
        self.delay().await;
        match self.faults() {
            Faults { bytes_per_second: 0, .. } => result,
            faults => slowly(result?, self.env.clone(), faults).await,
        }
    }

    async fn get_ranges(&self, location: &Path, ranges: &[Range<u64>]) -> Result<Vec<Bytes>> {
        self.requests.lock().gets += 1;
        self.before_read().await?;
        wait(&self.env, self.faults().round_trip / 2).await;
        self.inner.get_ranges(location, ranges).await
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.requests.lock().deletes += 1;
        let (inner, env, round_trip) = (self.inner.clone(), self.env.clone(), self.faults().round_trip);
        let (changes, interval) = (self.changes.clone(), self.faults().change_interval);
        let deleted = async move {
            wait(&env, round_trip).await;
            let admit =
                move |location: Path| changes.admit(&location, env.elapsed(), interval).map(|()| location);
            inner.delete_stream(locations.map(move |location| admit(location?)).boxed())
        };
        futures::stream::once(deleted).flatten().boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let (inner, prefix) = (self.inner.clone(), prefix.cloned());
        self.listing(move || inner.list(prefix.as_ref()))
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let (inner, prefix, offset) = (self.inner.clone(), prefix.cloned(), offset.clone());
        self.listing(move || inner.list_with_offset(prefix.as_ref(), &offset))
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.requests.lock().lists += 1;
        self.before_read().await?;
        wait(&self.env, self.faults().round_trip / 2).await;
        self.inner.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.inner.copy_opts(from, to, options).await
    }
}

impl fmt::Display for FaultyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "FaultyStore({})", self.inner)
    }
}

impl fmt::Debug for FaultyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
