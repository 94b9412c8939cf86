//! A store that is checked for put-if-absent while it is in use.
//!
//! A bucket can lose that guarantee at any time: Ceph 16 ignores `If-None-Match` once versioning is turned on. Each
//! writer of a log would then replace the entries of the others, and believe that it has won their slots. A
//! put-if-absent is therefore sent only if the store has recently rejected one for an object that exists.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::BoxStream;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMode,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;
use tokio::sync::watch;
use towpath_env::{Env, Problem};

use crate::advice;
use crate::probe::CHANGE_INTERVAL;

/// The folder of the objects that the checks try to create again. Deleting such an object does no harm.
pub const CHECK_FOLDER: &str = "probe/put-if-absent";
/// The first put may create the object, and so may the second if a sweep has deleted the object in between.
const CREATIONS_MAX: u32 = 2;
const RATE_LIMITED_MAX: u32 = 3;

pub struct CheckedStore {
    store: Arc<dyn ObjectStore>,
    env: Env,
    /// `None` for a folder, whose hard links have no setting that could change.
    object: Option<Path>,
    checks: Mutex<Checks>,
    violation: watch::Sender<Option<Problem>>,
}

struct Checks {
    /// When the last successful check began, by [`Env::elapsed`].
    passed_at: Option<Duration>,
    /// A put-if-absent waits for a new check unless the last one is younger than this.
    valid_for: Duration,
}

impl CheckedStore {
    /// Each `writer` has its own object, because a store may limit the rate of writes to one name. With a `valid_for`
    /// of zero, a check precedes every put-if-absent.
    pub fn new(
        store: Arc<dyn ObjectStore>,
        url: &str,
        writer: &str,
        valid_for: Duration,
        env: Env,
    ) -> Arc<CheckedStore> {
        let object = (!url.starts_with("file:")).then(|| Path::from(CHECK_FOLDER).join(writer));
        let checks = Mutex::new(Checks { passed_at: None, valid_for });
        Arc::new(CheckedStore { store, env, object, checks, violation: watch::Sender::new(None) })
    }

    /// Has a problem from a failed check until the next successful one. An outage is no such failure.
    pub fn violation(&self) -> watch::Receiver<Option<Problem>> {
        self.violation.subscribe()
    }

    /// Checks the store now.
    ///
    /// # Errors
    /// The store has failed, or has replaced an object that it had to keep.
    pub async fn check(&self) -> Result<()> {
        let Some(object) = &self.object else { return Ok(()) };
        let (mut creations, mut rate_limited) = (0, 0);
        while creations <= CREATIONS_MAX {
            let began = self.env.elapsed();
            match self.store.put_opts(object, "towpath probe".into(), PutMode::Create.into()).await {
                Ok(_) => creations += 1,
                Err(Error::AlreadyExists { .. } | Error::Precondition { .. }) => {
                    self.checks.lock().passed_at = Some(began);
                    self.violation.send_if_modified(|violation| violation.take().is_some());
                    return Ok(());
                }
                Err(error) if advice::is_rate_limited(&error) && rate_limited < RATE_LIMITED_MAX => {
                    rate_limited += 1;
                    // Otherwise this limit would also allow only one entry of a log in each interval.
                    self.extend_validity(CHANGE_INTERVAL);
                    self.env.sleep(CHANGE_INTERVAL).await;
                }
                Err(error) => return Err(error),
            }
        }
        let problem = Problem::new(
            "the store no longer enforces put-if-absent (If-None-Match: *), so a write could replace another",
            "undo the last change of the bucket or its gateway; on Ceph, where versioning has this effect, stop \
             Towpath, copy all objects to a bucket without versioning, and start Towpath there",
        );
        self.checks.lock().passed_at = None;
        self.violation.send_replace(Some(problem.clone()));
        Err(Error::NotSupported { source: Box::new(problem) })
    }

    fn extend_validity(&self, time: Duration) {
        let mut checks = self.checks.lock();
        checks.valid_for = checks.valid_for.max(time);
    }

    fn has_valid_check(&self) -> bool {
        let checks = self.checks.lock();
        checks.passed_at.is_some_and(|passed_at| self.env.elapsed() < passed_at + checks.valid_for)
    }
}

#[async_trait]
impl ObjectStore for CheckedStore {
    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        if matches!(options.mode, PutMode::Create) && !self.has_valid_check() {
            self.check().await?;
        }
        self.store.put_opts(path, payload, options).await
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.store.put_multipart_opts(path, options).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.store.get_opts(path, options).await
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.store.delete_stream(paths)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.store.list(prefix)
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.store.list_with_offset(prefix, offset)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.store.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.store.copy_opts(from, to, options).await
    }
}

impl fmt::Display for CheckedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.store.fmt(f)
    }
}

impl fmt::Debug for CheckedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CheckedStore({})", self.store)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use object_store::ObjectStoreExt;
    use object_store::memory::InMemory;

    use super::*;
    use crate::SharedLog;
    use crate::fault::{Faults, FaultyStore};

    async fn checked_log(
        store: &Arc<FaultyStore>,
        writer: &str,
        env: &Env,
    ) -> (Arc<CheckedStore>, SharedLog) {
        let checked = CheckedStore::new(store.clone(), "s3://bucket", writer, Duration::ZERO, env.clone());
        (checked.clone(), SharedLog::open(checked, "log", env.clone()).await.unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn a_lagging_writer_replaces_no_entry_while_the_store_ignores_conditions() {
        let env = Env::seeded(1, 0);
        let store = FaultyStore::new(Arc::new(InMemory::new()), env.clone(), Faults::NONE);
        let (_, first) = checked_log(&store, "first", &env).await;
        let (checked, second) = checked_log(&store, "second", &env).await;
        first.append("first".into()).await.unwrap();
        store.set_faults(Faults { ignores_conditions: true, ..Faults::NONE });
        let problem = second.append("second".into()).await.unwrap_err().problem();
        assert_eq!(Some(problem), *checked.violation().borrow());
        store.set_faults(Faults::NONE);
        store.delete(&Path::from(CHECK_FOLDER).join("second")).await.unwrap();
        assert_eq!(second.append("second".into()).await.unwrap(), 1);
        assert_eq!(*checked.violation().borrow(), None);
        assert_eq!(first.read_from(0).await.unwrap()[0], (0, Bytes::from("first")));
    }

    #[tokio::test(start_paused = true)]
    async fn a_limit_of_one_write_a_second_to_a_name_does_not_limit_the_log() {
        let env = Env::seeded(1, 0);
        let faults = Faults { change_interval: Duration::from_secs(1), ..Faults::NONE };
        let store = FaultyStore::new(Arc::new(InMemory::new()), env.clone(), faults);
        let (_, log) = checked_log(&store, "writer", &env).await;
        for _ in 0..100 {
            log.append(Bytes::new()).await.unwrap();
            env.sleep(Duration::from_millis(100)).await;
        }
        assert!(env.elapsed() < Duration::from_secs(12), "{:?}", env.elapsed());
    }
}
