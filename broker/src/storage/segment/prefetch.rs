//! Prefetches pages from a remote store for consumers that read a partition sequentially.
//!
//! A consumer sends one fetch at a time, so without this each of its fetches would wait for a round trip to
//! the store. Prefetched chunks have their own budget, and enter the block cache only when a consumer
//! reaches them. So they neither evict pages that are being read, nor are they evicted before they are read.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use prometheus::IntGauge;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use super::chunk::{byte_range, page_chunks};
use super::format::PageInfo;
use super::parallel::is_small;
use super::store::{SegmentError, SegmentStore};
use crate::metadata::{ObjectId, SegmentRange};
use crate::storage::StorageConfig;

/// A consumer that has not fetched for this long no longer counts, and a chunk that no consumer approached in
/// this time is dropped.
const EXPIRY: Duration = Duration::from_secs(30);
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const READERS_MAX: usize = 1 << 16;
/// How many ranges ahead of a consumer are prefetched. Each needs a request, and another one for its object's
/// index.
pub(crate) const RANGES_AHEAD_MAX: usize = 8;
/// With many readers, chunks shrink so that each reader's chunk stays in the block cache, but not below a
/// typical fetch.
const CHUNK_BYTES_MIN: u64 = 1 << 20;

/// A topic ID, a partition, and the offset at which a consumer's next fetch would begin.
type Reader = (Uuid, i32, i64);

/// The chunks that were requested ahead of consumers.
pub(super) struct Prefetches {
    state: Mutex<State>,
    bytes_max: u64,
    read_ahead_bytes: u64,
    block_cache_bytes: u64,
    bytes_metric: IntGauge,
}

#[derive(Default)]
struct State {
    /// When each reader last fetched.
    readers: HashMap<Reader, Duration>,
    /// By object and the position of the first page.
    chunks: BTreeMap<(ObjectId, u64), Chunk>,
    bytes: u64,
    expiry_check_at: Duration,
}

struct Chunk {
    pages: Vec<PageInfo>,
    contents: AbortOnDropHandle<Result<Vec<Bytes>, SegmentError>>,
    wanted_at: Duration,
}

fn size_bytes(pages: &[PageInfo]) -> u64 {
    let bytes = byte_range(pages);
    bytes.end - bytes.start
}

impl State {
    fn chunk_with(&self, object: ObjectId, page: &PageInfo) -> Option<(ObjectId, u64)> {
        let (key, chunk) = self.chunks.range((object, 0)..=(object, page.position)).next_back()?;
        byte_range(&chunk.pages).contains(&page.position).then_some(*key)
    }

    fn expire(&mut self, now: Duration) {
        if now >= self.expiry_check_at {
            self.expiry_check_at = now + EXPIRY_CHECK_INTERVAL;
            self.readers.retain(|_, fetched_at| now < *fetched_at + EXPIRY);
            self.chunks.retain(|_, chunk| now < chunk.wanted_at + EXPIRY);
            self.bytes = self.chunks.values().map(|chunk| size_bytes(&chunk.pages)).sum();
        }
    }
}

impl Prefetches {
    pub(super) fn new(config: &StorageConfig, bytes_metric: IntGauge) -> Prefetches {
        Prefetches {
            state: Mutex::default(),
            bytes_max: config.prefetch_bytes_max as u64,
            read_ahead_bytes: config.read_ahead_bytes as u64,
            block_cache_bytes: config.block_cache_bytes_max as u64,
            bytes_metric,
        }
    }

    /// How much one request reads.
    pub(super) fn chunk_bytes(&self) -> u64 {
        let readers = self.state.lock().readers.len();
        self.cache_share(readers).max(CHUNK_BYTES_MIN).min(self.read_ahead_bytes)
    }

    /// How much each of so many readers can keep in the block cache.
    pub(super) fn cache_share(&self, readers: usize) -> u64 {
        self.block_cache_bytes / 2 / readers.max(1) as u64
    }

    /// Whether a chunk contains the page. A consumer is approaching that chunk, however slowly, so it does
    /// not expire.
    pub(super) fn covers(&self, object: ObjectId, page: &PageInfo, now: Duration) -> bool {
        let mut state = self.state.lock();
        let chunk = state.chunk_with(object, page).and_then(|key| state.chunks.get_mut(&key));
        chunk.map(|chunk| chunk.wanted_at = now).is_some()
    }

    /// Waits for the chunk that contains `page`, and returns its pages. `None` also if its request failed:
    /// the caller's own request then finds the current error.
    pub(super) async fn take(
        &self,
        object: ObjectId,
        page: &PageInfo,
    ) -> Option<(Vec<PageInfo>, Vec<Bytes>)> {
        let chunk = {
            let mut state = self.state.lock();
            let key = state.chunk_with(object, page)?;
            let chunk = state.chunks.remove(&key)?;
            state.bytes -= size_bytes(&chunk.pages);
            self.bytes_metric.set(state.bytes as i64);
            chunk
        };
        Some((chunk.pages, chunk.contents.await.ok()?.ok()?))
    }

    /// Records a fetch. If it continued an earlier one, returns how many bytes may be prefetched for its
    /// consumer. A client that only reads a record here and there causes no prefetching.
    fn fetched(&self, before: Reader, after: Reader, now: Duration) -> Option<u64> {
        let mut state = self.state.lock();
        state.expire(now);
        self.bytes_metric.set(state.bytes as i64);
        let is_sequential = state.readers.remove(&before).is_some();
        if state.readers.len() < READERS_MAX {
            state.readers.insert(after, now);
        }
        let share = self.bytes_max / state.readers.len() as u64;
        (is_sequential && self.bytes_max > 0).then_some(share)
    }
}

impl SegmentStore {
    /// Frees the chunks of consumers that have stopped.
    pub(crate) fn expire_prefetches(&self) {
        let mut state = self.prefetches.state.lock();
        state.expire(self.env.elapsed());
        self.prefetches.bytes_metric.set(state.bytes as i64);
    }

    /// Prefetches for a consumer whose fetch began at `from` and ended before `next`. `ahead` are the
    /// partition's ranges from `next` on that are not in the tail cache.
    pub(crate) fn prefetch(
        self: &Arc<Self>,
        (topic_id, partition): (Uuid, i32),
        from: i64,
        next: i64,
        ahead: &[SegmentRange],
    ) {
        if self.files.is_some() {
            return;
        }
        let now = self.env.elapsed();
        let Some(share) =
            self.prefetches.fetched((topic_id, partition, from), (topic_id, partition, next), now)
        else {
            return;
        };
        let chunk_bytes = self.prefetches.chunk_bytes();
        let window = share.max(chunk_bytes);
        // Indexes are requested beyond the window, so that the window does not stall at the start of each
        // object. Small ranges are left to the next fetch, which reads many of them with one request.
        let ranges: Vec<SegmentRange> =
            ahead.iter().take(RANGES_AHEAD_MAX).filter(|range| !is_small(range)).copied().collect();
        if ranges.is_empty() {
            return;
        }
        let segments = self.clone();
        tokio::spawn(async move {
            // All indexes are requested at once, but the nearest pages do not wait for the later indexes.
            let indexes = join_all(ranges.iter().map(|range| segments.pages(range)));
            tokio::join!(indexes, segments.request_window(&ranges, next, window, chunk_bytes));
        });
    }

    async fn request_window(
        self: &Arc<Self>,
        ranges: &[SegmentRange],
        next: i64,
        window: u64,
        chunk_bytes: u64,
    ) {
        let mut ahead = 0;
        for range in ranges {
            let Ok(pages) = self.pages(range).await else { return };
            // Pages that a consumer is waiting for are neither cached nor listed here, and would be requested
            // twice.
            let _not_fetching = self.lane(range).lock().await;
            let mut pages = &pages[pages.partition_point(|page| page.last_offset < next)..];
            while let Some(first) = pages.first() {
                if ahead >= window {
                    return;
                }
                let chunk = page_chunks(pages, chunk_bytes).next().unwrap_or_default();
                let is_missing = self.is_missing(range.object, first);
                let alike =
                    chunk.iter().skip(1).take_while(|page| self.is_missing(range.object, page) == is_missing);
                let (run, rest) = pages.split_at(1 + alike.count());
                if is_missing && !self.request(range, run) {
                    return;
                }
                (ahead, pages) = (ahead + size_bytes(run), rest);
            }
        }
    }

    /// Starts the request for a chunk, unless the budget is exhausted.
    fn request(self: &Arc<Self>, range: &SegmentRange, pages: &[PageInfo]) -> bool {
        let mut state = self.prefetches.state.lock();
        if state.bytes + size_bytes(pages) > self.prefetches.bytes_max {
            return false;
        }
        state.bytes += size_bytes(pages);
        self.prefetches.bytes_metric.set(state.bytes as i64);
        let key = (range.object, byte_range(pages).start);
        let (segments, range, wanted) = (self.clone(), *range, pages.to_vec());
        let bulk = self.env.bulk().clone();
        let read = async move { segments.pages_uncached(&range, &wanted).await };
        let contents = AbortOnDropHandle::new(tokio::spawn(async move { bulk.offload(read).await }));
        state.chunks.insert(key, Chunk { pages: pages.to_vec(), contents, wanted_at: self.env.elapsed() });
        true
    }
}
