//! What outlives a process: the object stores, and each service's cache.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::BoxStream;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;
use towpath_linker_base::state::cache::SimulatedCache;
use towpath_shared_log::fault::{Faults, FaultyStore};

use crate::faults::{self, Point};
use crate::world::{self, Host, now};
use crate::{history, idle};

const HEALTHY: Faults = Faults { round_trip: Duration::from_millis(4), ..Faults::NONE };

static OBJECTS: Mutex<BTreeMap<String, Arc<InMemory>>> = Mutex::new(BTreeMap::new());
static CACHES: Mutex<BTreeMap<Host, SimulatedCache>> = Mutex::new(BTreeMap::new());
/// The faults of each service's store client, and when they end.
static FAULTS: Mutex<BTreeMap<Host, (Faults, u64)>> = Mutex::new(BTreeMap::new());

pub fn cache() -> SimulatedCache {
    CACHES.lock().entry(world::current()).or_default().clone()
}

pub fn store(url: &str) -> Arc<dyn ObjectStore> {
    let objects = OBJECTS.lock().entry(url.to_owned()).or_default().clone();
    if !world::current().is_service() {
        return objects;
    }
    Arc::new(ServiceStore(FaultyStore::new(objects, world::env(), HEALTHY)))
}

pub fn disturb(host: Host, faults: Faults, for_ms: u64) {
    FAULTS.lock().insert(host, (faults, now() + for_ms));
}

pub fn deny(host: Host, for_ms: u64) {
    disturb(host, Faults { refusals: 1_000, ..Faults::NONE }, for_ms);
}

pub fn restore(host: Host) {
    FAULTS.lock().remove(&host);
}

#[derive(Debug)]
struct ServiceStore(Arc<FaultyStore>);

impl ServiceStore {
    fn with_current_faults(&self) -> &FaultyStore {
        let active = FAULTS.lock().get(&world::current()).copied().filter(|(_, until)| now() < *until);
        self.0.set_faults(active.map_or(HEALTHY, |(faults, _)| faults));
        &self.0
    }
}

/// The request timeout of a real store's client.
async fn limited<T>(request: impl Future<Output = Result<T>>) -> Result<T> {
    let timed_out = || Err(object_store::Error::Generic { store: "simulated", source: "timeout".into() });
    world::within(30_000, request).await.unwrap_or_else(timed_out)
}

#[async_trait::async_trait]
impl ObjectStore for ServiceStore {
    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        let log = ["journal", "maps", "evidence"].into_iter().find(|log| path.as_ref().contains(log));
        let reach = |edge| log.map(|log| faults::reach(Point::Write, &format!("{edge}:write:{log}")));
        reach("before");
        while !world::is_up(world::current()) || world::runs_from(world::current()) > now() {
            world::sleep(10).await;
        }
        payload.iter().for_each(|chunk| history::add_to_checksum(chunk));
        idle::count_store_write();
        tracing::debug!(%path, ?payload);
        let result = limited(self.with_current_faults().put_opts(path, payload, options)).await;
        reach("after");
        result
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        limited(self.with_current_faults().put_multipart_opts(path, options)).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        limited(self.with_current_faults().get_opts(path, options)).await
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.with_current_faults().delete_stream(paths)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.with_current_faults().list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        limited(self.with_current_faults().list_with_delimiter(prefix)).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        limited(self.with_current_faults().copy_opts(from, to, options)).await
    }
}

impl fmt::Display for ServiceStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the simulated store")
    }
}
