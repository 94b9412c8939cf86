//! The main store, and the separate stores that contain WALs. The metadata names those by URL, so each broker
//! can open any of them.
//!
//! ```text
//! wal/NODE/EPOCH/SLOT   as in the main store
//! wal-ids/WAL_ID        written before the WAL is bound, and never deleted
//! wal-owner             the ID of the main store
//! wal-claim             distinguishes the main store from its copies
//! ```
//!
//! An empty WAL has no slots. Only its ID therefore tells it apart from an unmounted file system, a folder
//! that is not shared, or a bucket that was created again. A fence in such a place would stop no writer, and
//! recovery would lose its records.

mod claim;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use object_store::path::Path;
use object_store::{Error as StoreError, ObjectStore, ObjectStoreExt, PutMode};
use parking_lot::Mutex;
use tokio::time::timeout;
use towpath_env::retry::{Failure, RetryPolicy, retry};
use towpath_env::{Env, Problem};
use towpath_shared_log::{StoreRole, advice, is_missing_folder, open_store_in};
use uuid::Uuid;

pub(crate) use self::claim::attributes_of;
use self::claim::{Relation, belongs_to_original};
use super::SegmentError;

const OWNER: &str = "wal-owner";
const RETRIES: RetryPolicy = RetryPolicy::within(Duration::from_secs(10));
/// For one request with a few bytes.
const SMALL_TIMEOUT: Duration = Duration::from_secs(2);
/// For reading a whole slot.
const SLOT_TIMEOUT: Duration = Duration::from_secs(30);

type Client = Arc<dyn ObjectStore>;

/// Opens a WAL store; `None` if it is a folder that does not exist.
pub type OpenWalStore =
    Arc<dyn Fn(String) -> BoxFuture<'static, Result<Option<Client>, Problem>> + Send + Sync>;

/// Opens WAL stores with the settings of the process's environment.
pub fn open_by_url() -> OpenWalStore {
    Arc::new(|url: String| {
        async move {
            if is_missing_folder(&url).await {
                return Ok(None);
            }
            let opened = open_store_in(&url, &StoreRole::Wal.environment(&url)).await;
            opened.map(Some).map_err(|error| StoreRole::Wal.adapt(error.problem()))
        }
        .boxed()
    })
}

pub struct Stores {
    pub main: Client,
    open: OpenWalStore,
    opened: Mutex<BTreeMap<String, Client>>,
    /// The main store's URL, or empty for a folder. `None` in a command that only reads.
    pub(crate) main_bucket: Option<String>,
    /// The WAL stores that belonged to another main store at their last check.
    foreign: Mutex<BTreeMap<String, Relation>>,
    pub(crate) env: Env,
}

impl Stores {
    pub fn new(main: Client, open: OpenWalStore, env: Env) -> Arc<Stores> {
        Arc::new(Stores {
            main,
            open,
            opened: Mutex::default(),
            main_bucket: None,
            foreign: Mutex::default(),
            env,
        })
    }

    /// For a broker, a WAL store that belongs to another main store does not exist.
    pub fn of_broker(main: Client, url: &str, open: OpenWalStore, env: Env) -> Arc<Stores> {
        let bucket = if url.starts_with("file:") { "" } else { url.trim_end_matches('/') };
        let main_bucket = Some(bucket.to_owned());
        Arc::new(Stores { main, open, opened: Mutex::default(), main_bucket, foreign: Mutex::default(), env })
    }

    async fn find(&self, url: &str) -> Result<Option<Client>, Problem> {
        if let Some(known) = self.opened.lock().get(url) {
            return Ok(Some(known.clone()));
        }
        let Some(store) = (self.open)(url.to_owned()).await? else { return Ok(None) };
        let relation = self.relation(url, &store).boxed().await?;
        if !matches!(relation, Relation::Original) {
            self.foreign.lock().insert(url.to_owned(), relation);
            return Ok(None);
        }
        self.foreign.lock().remove(url);
        self.opened.lock().insert(url.to_owned(), store.clone());
        Ok(Some(store))
    }

    /// The WAL store with this URL, or the main store.
    pub async fn at(&self, url: Option<&str>) -> Result<Client, Problem> {
        let Some(url) = url else { return Ok(self.main.clone()) };
        self.find(url).await?.ok_or_else(|| {
            Problem::new(
                format!("the WAL store {url} does not exist"),
                "mount its file system, or create the folder",
            )
        })
    }

    /// Reserves a WAL store for one main store. The brokers of two clusters would otherwise delete each
    /// other's slots.
    pub async fn claim(&self, url: &str, store_id: Uuid) -> Result<(), Problem> {
        if self.create(url, OWNER, store_id.to_string().into()).await? == store_id.to_string() {
            return Ok(());
        }
        Err(Problem::new(
            format!("the WAL store {url} belongs to the brokers of another store"),
            "give each cluster its own prefix in wal_store",
        ))
    }

    /// False if the store has been deleted or emptied, or if another cluster has claimed it since.
    pub async fn is_claimed(&self, url: &str, store_id: Uuid) -> Result<bool, Problem> {
        Ok(self.read(url, OWNER, SMALL_TIMEOUT).await?.is_some_and(|owner| owner == store_id.to_string()))
    }

    pub async fn add_wal(&self, url: &str, wal_id: Uuid) -> Result<(), Problem> {
        self.create(url, &id_key(wal_id), wal_id.to_string().into()).await.map(drop)
    }

    pub async fn has_wal(&self, url: &str, wal_id: Uuid) -> Result<bool, Problem> {
        Ok(self.read(url, &id_key(wal_id), SMALL_TIMEOUT).await?.is_some())
    }

    /// Checks that this broker finds the WAL of broker `node_id` at `url`.
    pub async fn require_wal(&self, url: &str, node_id: i32, wal_id: Uuid) -> Result<(), Problem> {
        let cause = match self.has_wal(url, wal_id).await {
            Ok(true) => return Ok(()),
            Ok(false) if self.foreign.lock().contains_key(url) => return Err(belongs_to_original(url)),
            Ok(false) => format!("{url} does not contain {}", id_key(wal_id)),
            Err(problem) => problem.message,
        };
        Err(Problem::new(
            format!("cannot find the WAL of broker {node_id}: {cause}"),
            format!(
                "give every broker access to the same store at that URL; if the store is lost, start broker {node_id} \
                 with --accept-wal-loss"
            ),
        ))
    }

    /// Reads one slot of a separate store.
    pub async fn slot(&self, url: &str, key: &str) -> Result<Bytes, SegmentError> {
        let object = format!("{url}/{key}");
        match self.read(url, key, SLOT_TIMEOUT).await {
            Ok(found) => found.ok_or(SegmentError::Gone { object }),
            Err(problem) => Err(SegmentError::Store { object, reason: problem.message }),
        }
    }

    async fn read(&self, url: &str, key: &str, limit: Duration) -> Result<Option<Bytes>, Problem> {
        let Some(store) = self.find(url).await? else { return Ok(None) };
        self.read_from(&store, url, key, limit).await
    }

    async fn read_from(
        &self,
        store: &Client,
        url: &str,
        key: &str,
        limit: Duration,
    ) -> Result<Option<Bytes>, Problem> {
        let path = Path::from(key);
        let read = || async {
            match store.get(&path).await {
                Err(StoreError::NotFound { .. }) => Ok(None),
                found => found?.bytes().await.map(Some),
            }
        };
        retry(&self.env, RETRIES, || attempt(url, limit, read())).await
    }

    /// Creates an object unless it exists, and returns what it contains.
    async fn create(&self, url: &str, key: &str, content: Bytes) -> Result<Bytes, Problem> {
        self.create_in(&self.at(Some(url)).await?, url, key, content).await
    }

    async fn create_in(
        &self,
        store: &Client,
        url: &str,
        key: &str,
        content: Bytes,
    ) -> Result<Bytes, Problem> {
        let path = Path::from(key);
        let create = || async {
            match store.put_opts(&path, content.clone().into(), PutMode::Create.into()).await {
                Err(StoreError::AlreadyExists { .. }) => store.get(&path).await?.bytes().await,
                put => put.map(|_| content.clone()),
            }
        };
        retry(&self.env, RETRIES, || attempt(url, SMALL_TIMEOUT, create())).await
    }
}

fn id_key(wal_id: Uuid) -> String {
    format!("wal-ids/{wal_id}")
}

async fn attempt<T>(
    url: &str,
    limit: Duration,
    request: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, Failure<Problem>> {
    let problem = match timeout(limit, request).await {
        Ok(Ok(response)) => return Ok(response),
        Ok(Err(error)) => StoreRole::Wal.adapt(advice::problem(&error)),
        Err(_) => {
            Problem::new(format!("no response within {limit:?}"), "check the store and the network to it")
        }
    };
    Err(Failure::Transient(problem.within(format!("the WAL store {url}"))))
}
