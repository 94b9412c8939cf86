//! Reads and writes segment objects and snapshots in the object store.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use object_store::path::Path;
use object_store::{
    Error as StoreError, GetOptions, GetRange, GetResult, ObjectMeta, ObjectStore, ObjectStoreExt,
    PutOptions, PutPayload,
};
use towpath_env::retry::{Failure, RetryPolicy, retry};
use towpath_env::{Env, Problem};
use towpath_shared_log::write_pace::WritePace;

use super::cache::{Block, BlockCache, BlockKey};
use super::chunk::{byte_range, page_chunks, split_chunk};
use super::content::content;
use super::damage::KnownDamage;
use super::file_pages::Files;
use super::format::{ObjectIndex, PageInfo, Segment, TRAILER_BYTES, Trailer, disagreement};
use super::pages::Pages;
use super::parallel::Spans;
use super::prefetch::Prefetches;
use crate::metadata::entry::Gap;
use crate::metadata::{ObjectId, SegmentRange, Span};
use crate::storage::{StorageConfig, StorageMetrics};

/// Bytes read from an object's end, to get trailer and footer with one request in most cases.
const FOOTER_GUESS_BYTES: u64 = 32 * 1024;
/// Number of locks for cache misses, chosen by partition, so that concurrent reads fetch a page once.
const FETCH_LANES: usize = 64;

/// How long a read is retried while the store is busy or unreachable: less than clients wait for a fetch.
const READ_RETRIES: RetryPolicy = RetryPolicy::within(Duration::from_secs(10));

/// Why a segment could not be read or written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SegmentError {
    /// The object does not exist: it was deleted after a merge, or lost.
    #[error("object {object} is missing")]
    Gone { object: String },
    /// The store failed.
    #[error("object {object}: {reason}")]
    Store {
        object: String,
        /// The store's error.
        reason: String,
    },
    /// The object's content is wrong.
    #[error("object {object} is corrupt: {reason}")]
    Damaged {
        object: String,
        /// What is wrong with it.
        reason: String,
    },
}

impl SegmentError {
    /// A failure of the store says nothing about the object.
    pub(crate) fn is_damage(&self) -> bool {
        !matches!(self, SegmentError::Store { .. })
    }
}

/// The store's segments, with their cache.
pub struct SegmentStore {
    store: Arc<dyn ObjectStore>,
    pub(super) env: Env,
    pub(super) cache: BlockCache,
    /// Apart from `cache`, because every fetch of a replay needs the same index page, and its records would
    /// evict that page.
    pub(super) index_pages: BlockCache,
    pub(super) prefetches: Prefetches,
    pub(super) spans: Spans,
    pub(crate) damage: KnownDamage,
    lanes: Vec<tokio::sync::Mutex<()>>,
    /// As `lanes`, for the indexes of objects.
    index_lanes: Vec<tokio::sync::Mutex<()>>,
    pub(crate) write_pace: WritePace,
    paces_puts: bool,
    metrics: StorageMetrics,
    /// `None`: the store is not a folder.
    pub(super) files: Option<Files>,
}

impl SegmentStore {
    /// Segments in `store`.
    pub fn new(
        store: Arc<dyn ObjectStore>,
        config: &StorageConfig,
        env: Env,
        metrics: StorageMetrics,
    ) -> SegmentStore {
        let gauge = metrics.fetch_files.clone();
        let files = config.store_is_folder.then(|| Files::new(config.fetch_files_max, gauge));
        SegmentStore {
            store,
            env,
            cache: BlockCache::new(config.block_cache_bytes_max, metrics.block_cache_bytes.clone()),
            index_pages: BlockCache::new(
                config.block_cache_bytes_max,
                metrics.maintenance.index_cache_bytes.clone(),
            ),
            prefetches: Prefetches::new(config, metrics.prefetched_bytes.clone()),
            spans: Spans::new(),
            damage: KnownDamage::default(),
            index_lanes: (0..FETCH_LANES).map(|_| tokio::sync::Mutex::new(())).collect(),
            write_pace: WritePace::default(),
            paces_puts: config.paces_uploads(),
            lanes: (0..FETCH_LANES).map(|_| tokio::sync::Mutex::new(())).collect(),
            metrics,
            files,
        }
    }

    /// For a command that reads everything once.
    pub(crate) fn uncached(store: &Arc<dyn ObjectStore>, env: &Env) -> Result<SegmentStore, Problem> {
        let metrics = StorageMetrics::register(&prometheus::Registry::new());
        let metrics = metrics.map_err(|error| Problem::without_fix(format!("bug: {error}")))?;
        let config = StorageConfig { block_cache_bytes_max: 0, ..StorageConfig::default() };
        Ok(SegmentStore::new(store.clone(), &config, env.clone(), metrics))
    }

    /// The key of a segment object.
    pub fn segment_key(object: ObjectId) -> String {
        format!("segments/{object}")
    }

    /// Puts a segment, retrying until it succeeds, and caches its index.
    pub(crate) async fn put_segment(&self, segment: Segment) {
        let Segment { object, chunks, index, footer_bytes, .. } = segment;
        self.put(&SegmentStore::segment_key(object), chunks).await;
        self.cache.put((object, None), Block::Index(Arc::new(index)), footer_bytes * 2);
    }

    /// Puts an object under a unique name, retrying until it succeeds. Since no other writer uses the name,
    /// repeating a put with an unknown outcome is safe. (With put-if-absent it would not be: S3 also answers
    /// "already exists" when two puts collide and neither wins.)
    pub async fn put(&self, key: &str, chunks: Vec<Bytes>) {
        let payload = PutPayload::from_iter(chunks);
        let result = retry(&self.env, RetryPolicy::FOREVER, || async {
            let (store, path, payload) = (self.store.clone(), Path::from(key), payload.clone());
            let mut options = PutOptions::default();
            if self.paces_puts {
                options.extensions.insert(self.write_pace.clone());
            }
            let put = async move { store.put_opts(&path, payload, options).await };
            // A folder is written by blocking threads. An S3 client hashes the whole object in one poll,
            // which would stall acknowledgements, and it shares its connections with urgent requests.
            let put = match &self.files {
                Some(_) => self.env.bulk().enter(put).await,
                None => self.env.bulk().offload(put).await,
            };
            match put {
                Ok(_) => Ok(()),
                Err(error) => {
                    tracing::warn!(key, %error, "put failed; retrying");
                    Err(Failure::Transient(error))
                }
            }
        });
        // Without a time limit it only ends with success.
        let _ = result.await;
    }

    /// As [`SegmentStore::put`], for an object that an acknowledgement waits for: it is neither paced nor
    /// bulk work.
    pub(crate) async fn put_urgently(&self, key: &str, chunks: Vec<Bytes>) -> Result<(), SegmentError> {
        let (path, payload) = (Path::from(key), PutPayload::from_iter(chunks));
        self.with_retries(|| self.store.put(&path, payload.clone()))
            .await
            .map(drop)
            .map_err(|error| failed(key, error))
    }

    /// Reads a whole object.
    pub async fn get(&self, key: &str) -> Result<Bytes, SegmentError> {
        let path = Path::from(key);
        let got = self.with_retries(|| async { self.store.get(&path).await?.bytes().await }).await;
        got.map_err(|error| failed(key, error))
    }

    /// Deletes an object; a missing one is no error.
    pub async fn delete(&self, key: &str) -> Result<(), SegmentError> {
        let deleted = self.store.delete(&Path::from(key)).await;
        match deleted {
            Ok(()) | Err(StoreError::NotFound { .. }) => Ok(()),
            Err(error) => Err(failed(key, error)),
        }
    }

    /// Deletes objects, as many per request as the store allows. Returns those that no longer exist.
    pub(crate) async fn delete_all(&self, keys: Vec<String>) -> HashSet<String> {
        if keys.is_empty() {
            return HashSet::new();
        }
        let paths = keys.iter().map(|key| Ok(Path::from(key.as_str()))).collect::<Vec<_>>();
        let mut results = self.store.delete_stream(futures::stream::iter(paths).boxed());
        let mut gone = HashSet::new();
        while let Some(result) = results.next().await {
            match result {
                Ok(path) => drop(gone.insert(path.to_string())),
                // The path in the error includes the store's prefix.
                Err(StoreError::NotFound { path, .. }) => {
                    gone.extend(keys.iter().find(|key| path.ends_with(key.as_str())).cloned());
                }
                Err(error) => tracing::info!(%error, "cannot delete objects yet"),
            }
        }
        gone
    }

    /// Lists everything in a folder. Never on a hot path.
    pub(crate) fn list(&self, folder: &str) -> BoxStream<'static, object_store::Result<ObjectMeta>> {
        self.store.list(Some(&Path::from(folder)))
    }

    /// The pages of one range, in order.
    pub async fn pages(&self, range: &SegmentRange) -> Result<Arc<Pages>, SegmentError> {
        let pages = self.index(range.object).await.and_then(|index| {
            let pages = index.get(&(range.topic_id, range.partition));
            pages.filter(|pages| disagreement(range, pages).is_none()).cloned().ok_or_else(|| {
                // Another segment has this name, and its footer must not outlast a repair.
                self.cache.remove(&(range.object, None));
                damaged(range.object, "its footer differs from the metadata".to_owned())
            })
        });
        pages.inspect_err(|error| self.suspect(range, error))
    }

    pub(crate) fn suspect(&self, range: &SegmentRange, error: &SegmentError) {
        self.damage.suspect(Gap::of(Span::Range(range)), error);
    }

    /// The bytes of one page. The pages after it are read ahead with the same request.
    pub async fn page(
        &self,
        range: &SegmentRange,
        pages: &[PageInfo],
        index: usize,
    ) -> Result<Bytes, SegmentError> {
        let page = &pages[index];
        let key = (range.object, Some(page.position));
        if let Some(bytes) = self.cached_page(&key) {
            return Ok(bytes);
        }
        let _fetching = self.lane(range).lock().await;
        if let Some(Block::Page(bytes)) = self.cache.get(&key) {
            return Ok(bytes);
        }
        let (fetched, contents) = match self.prefetches.take(range.object, page).await {
            Some(prefetched) => prefetched,
            None => {
                let ahead =
                    page_chunks(&pages[index..], self.prefetches.chunk_bytes()).next().unwrap_or_default();
                let missing =
                    ahead.iter().skip(1).take_while(|next| self.is_missing(range.object, next)).count();
                let fetched = &ahead[..ahead.len().min(1 + missing)];
                match self.pages_uncached(range, fetched).await {
                    // The corrupt page may be a later one.
                    Err(SegmentError::Damaged { .. }) if fetched.len() > 1 => {
                        (vec![*page], self.pages_uncached(range, &[*page]).await?)
                    }
                    contents => (fetched.to_vec(), contents?),
                }
            }
        };
        let mut wanted = Bytes::new();
        for (next, bytes) in fetched.iter().zip(contents) {
            if next.position == page.position {
                wanted = bytes.clone();
            }
            let size_bytes = bytes.len();
            self.cache.put((range.object, Some(next.position)), Block::Page(bytes), size_bytes);
        }
        Ok(wanted)
    }

    pub(super) fn lane(&self, range: &SegmentRange) -> &tokio::sync::Mutex<()> {
        &self.lanes[(range.topic_id.as_u128() as usize).wrapping_add(range.partition as usize) % FETCH_LANES]
    }

    /// Whether a page is neither cached nor being prefetched.
    pub(super) fn is_missing(&self, object: ObjectId, page: &PageInfo) -> bool {
        !self.cache.holds(&(object, Some(page.position)))
            && !self.prefetches.covers(object, page, self.env.elapsed())
    }

    /// The bytes of consecutive pages with one request, bypassing the cache: for work that reads everything
    /// once.
    pub async fn pages_uncached(
        &self,
        range: &SegmentRange,
        pages: &[PageInfo],
    ) -> Result<Vec<Bytes>, SegmentError> {
        let content = self.read_bytes(range.object, byte_range(pages)).await;
        let content = content.inspect_err(|error| self.suspect(range, error))?;
        let pages = pages.to_vec();
        let check = async move {
            // Something outside of the broker may have truncated the object.
            let checked = split_chunk(&pages, &content)
                .map(|(page, bytes)| bytes.filter(|bytes| page.is_valid(bytes)).ok_or(*page));
            checked.collect::<Result<_, PageInfo>>()
        };
        self.env.bulk().run(check).await.map_err(|page| {
            let error = checksum_mismatch(range.object, &page);
            self.damage.suspect(Gap::within(range, page.base_offset, page.last_offset), &error);
            error
        })
    }

    pub(super) fn cached_page(&self, key: &BlockKey) -> Option<Bytes> {
        let found = self.cache.get(key);
        let result = if found.is_some() { "hit" } else { "miss" };
        self.metrics.block_cache_lookups.with_label_values(&[result]).inc();
        match found? {
            Block::Page(bytes) => Some(bytes),
            Block::Index(_) | Block::Ranges(_) => None,
        }
    }

    /// A byte range of an object, without the cache: what is merged is not read again soon.
    pub(crate) async fn read_bytes(
        &self,
        object: ObjectId,
        bytes: Range<u64>,
    ) -> Result<Bytes, SegmentError> {
        if bytes.is_empty() {
            return Ok(Bytes::new());
        }
        self.get_range(object, GetRange::Bounded(bytes)).await
    }

    /// The pages of a range, out of `bytes` that begin at byte `start` of its object. Each page is checked,
    /// and all of them against the metadata.
    pub(crate) fn verified(
        &self,
        range: &SegmentRange,
        index: &ObjectIndex,
        start: u64,
        bytes: &Bytes,
    ) -> Result<Vec<(PageInfo, Bytes)>, SegmentError> {
        let wrong = |what: &str| {
            let SegmentRange { topic_id, partition, base_offset, last_offset, .. } = range;
            damaged(
                range.object,
                format!("{topic_id}-{partition}, offsets {base_offset} to {last_offset}: {what}"),
            )
        };
        let pages = index.get(&(range.topic_id, range.partition));
        let pages = pages.ok_or_else(|| wrong("not in the object's footer"))?;
        if let Some(what) = disagreement(range, pages) {
            return Err(wrong(what));
        }
        let mut verified = Vec::with_capacity(pages.len());
        for page in pages.iter() {
            let from = page
                .position
                .checked_sub(start)
                .ok_or_else(|| wrong("a page begins before the bytes read"))? as usize;
            let content = bytes.get(from..from + page.length as usize).map(|found| bytes.slice_ref(found));
            let content = content.ok_or_else(|| wrong("the object is truncated"))?;
            if !page.is_valid(&content) {
                return Err(wrong(&format!(
                    "the checksum of the page at byte {} does not match",
                    page.position
                )));
            }
            verified.push((*page, content));
        }
        Ok(verified)
    }

    /// The index of an object, from its footer.
    pub(crate) async fn index(&self, object: ObjectId) -> Result<Arc<ObjectIndex>, SegmentError> {
        let key = (object, None);
        if let Some(Block::Index(index)) = self.cache.get(&key) {
            return Ok(index);
        }
        let _fetching = self.index_lanes[object.0.as_u128() as usize % FETCH_LANES].lock().await;
        if let Some(Block::Index(index)) = self.cache.get(&key) {
            return Ok(index);
        }
        let tail = self.get_range(object, GetRange::Suffix(FOOTER_GUESS_BYTES)).await?;
        let trailer = tail.len().checked_sub(TRAILER_BYTES).and_then(|at| Trailer::decode(&tail[at..]));
        let trailer = trailer.ok_or_else(|| damaged(object, "its trailer is invalid".to_owned()))?;
        let length = trailer.footer_length as usize;
        let footer = match tail.len().checked_sub(TRAILER_BYTES + length) {
            Some(start) => tail.slice(start..start + length),
            None => {
                let start = trailer.footer_position;
                self.get_range(object, GetRange::Bounded(start..start + length as u64)).await?
            }
        };
        let index = trailer.decode_footer(&footer);
        let index = Arc::new(
            index.ok_or_else(|| damaged(object, "the checksum of its footer does not match".to_owned()))?,
        );
        self.cache.put(key, Block::Index(index.clone()), footer.len() * 2);
        Ok(index)
    }

    async fn get_range(&self, object: ObjectId, range: GetRange) -> Result<Bytes, SegmentError> {
        let (path, options) = range_request(object, range);
        let get = || async {
            match self.get_unless_truncated(&path, &options).await? {
                Some(found) => content(&self.env, found).await.map(Some),
                None => Ok(None),
            }
        };
        self.with_retries(get)
            .await
            .map_err(|error| failed(path.as_ref(), error))?
            .ok_or_else(|| truncated(object))
    }

    /// As [`SegmentStore::get_range`], without the content.
    pub(super) async fn find(&self, object: ObjectId, range: GetRange) -> Result<GetResult, SegmentError> {
        let (path, options) = range_request(object, range);
        let find = || self.get_unless_truncated(&path, &options);
        self.with_retries(find)
            .await
            .map_err(|error| failed(path.as_ref(), error))?
            .ok_or_else(|| truncated(object))
    }

    /// `object_store` has one kind of error for an outage and for a range beyond the end of an object.
    async fn get_unless_truncated(
        &self,
        path: &Path,
        options: &GetOptions,
    ) -> Result<Option<GetResult>, StoreError> {
        let found = self.store.get_opts(path, options.clone()).await;
        let start = match &options.range {
            Some(GetRange::Bounded(bytes)) => bytes.start,
            _ => 0,
        };
        if let Err(StoreError::Generic { source, .. }) = &found
            && source.to_string().to_lowercase().contains("range")
            && self.store.head(path).await?.size <= start
        {
            return Ok(None);
        }
        found.map(Some)
    }

    /// Retries a read until the store answers, the error is permanent, or the time of [`READ_RETRIES`] is
    /// over.
    async fn with_retries<T, F, Fut>(&self, mut read: F) -> Result<T, StoreError>
    where
        F: FnMut() -> Fut,
        Fut: Future<Output = Result<T, StoreError>>,
    {
        retry(&self.env, READ_RETRIES, || {
            let attempt = read();
            async {
                attempt.await.map_err(|error| match error {
                    StoreError::Generic { .. } => Failure::Transient(error),
                    _ => Failure::Permanent(error),
                })
            }
        })
        .await
    }
}

/// Path and options of a request for a range of a segment.
fn range_request(object: ObjectId, range: GetRange) -> (Path, GetOptions) {
    let options = GetOptions { range: Some(range), ..GetOptions::default() };
    (Path::from(SegmentStore::segment_key(object)), options)
}

fn failed(key: &str, error: StoreError) -> SegmentError {
    match error {
        StoreError::NotFound { .. } => SegmentError::Gone { object: key.to_owned() },
        error => SegmentError::Store { object: key.to_owned(), reason: error.to_string() },
    }
}

fn truncated(object: ObjectId) -> SegmentError {
    damaged(object, "it is truncated".to_owned())
}

pub(super) fn checksum_mismatch(object: ObjectId, page: &PageInfo) -> SegmentError {
    damaged(object, format!("the checksum of the page at byte {} does not match", page.position))
}

pub(super) fn damaged(object: ObjectId, reason: String) -> SegmentError {
    SegmentError::Damaged { object: SegmentStore::segment_key(object), reason }
}

#[cfg(test)]
mod tests;
