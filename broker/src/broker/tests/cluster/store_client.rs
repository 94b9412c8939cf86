//! One broker's connection to a store: the request timeout, on which reads of segments rely, and faults of
//! single kinds of requests.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::BoxStream;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};

use super::network::{Network, extend_trace};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(32);

/// Requests that wait until the fault ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hold {
    MetadataReads,
    MetadataPuts,
    /// The puts take effect.
    MetadataPutResponses,
    WalReads,
    WalPuts,
}

impl Hold {
    pub const ALL: [Hold; 5] =
        [Hold::MetadataReads, Hold::MetadataPuts, Hold::MetadataPutResponses, Hold::WalReads, Hold::WalPuts];
}

pub struct StoreClient {
    store: Arc<dyn ObjectStore>,
    /// See `Network::unmounted`.
    mount_point: InMemory,
    network: Arc<Network>,
    node_id: i32,
}

impl StoreClient {
    pub fn new(store: Arc<dyn ObjectStore>, network: Arc<Network>, node_id: i32) -> StoreClient {
        StoreClient { store, mount_point: InMemory::new(), network, node_id }
    }

    fn at(&self, path: Option<&Path>) -> &dyn ObjectStore {
        let is_unmounted = |path: &Path| {
            self.network.unmounted.lock().iter().any(|prefix| path.as_ref().starts_with(prefix.as_str()))
        };
        if path.is_some_and(is_unmounted) { &self.mount_point } else { &*self.store }
    }

    async fn pass(&self, path: &Path, hold: Hold) {
        let folder = if matches!(hold, Hold::WalReads | Hold::WalPuts) { "wal/" } else { "metadata/" };
        while path.as_ref().starts_with(folder) && self.network.held.lock().contains(&(self.node_id, hold)) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

async fn limited<T>(request: impl Future<Output = Result<T>>) -> Result<T> {
    let result = tokio::time::timeout(REQUEST_TIMEOUT, request).await;
    result.map_err(|elapsed| Error::Generic { store: "StoreClient", source: elapsed.into() })?
}

#[async_trait::async_trait]
impl ObjectStore for StoreClient {
    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        extend_trace(&self.network.trace, path.as_ref().as_bytes());
        payload.iter().for_each(|chunk| extend_trace(&self.network.trace, chunk));
        limited(async {
            self.pass(path, Hold::MetadataPuts).await;
            self.pass(path, Hold::WalPuts).await;
            let result = self.at(Some(path)).put_opts(path, payload, options).await;
            self.pass(path, Hold::MetadataPutResponses).await;
            result
        })
        .await
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        limited(self.store.put_multipart_opts(path, options)).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        limited(async {
            self.pass(path, Hold::MetadataReads).await;
            self.pass(path, Hold::WalReads).await;
            self.at(Some(path)).get_opts(path, options).await
        })
        .await
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.store.delete_stream(paths)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.at(prefix).list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        limited(self.at(prefix).list_with_delimiter(prefix)).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        limited(self.store.copy_opts(from, to, options)).await
    }
}

impl fmt::Display for StoreClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.store)
    }
}

impl fmt::Debug for StoreClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}
