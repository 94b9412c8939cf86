//! Reads the ranges of many partitions in parallel from a remote store.
//!
//! A quiet partition has a few kilobytes in each object, so one request per range would take minutes. Small
//! ranges that are neighbours in an object form a *span*, which one request reads. Such a range is a single
//! page, whose position and checksum follow from the metadata, so the object's footer is not needed either.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::cache::Block;
use super::chunk::page_chunks;
use super::format::{PAGE_BYTES, PageInfo, disagreement, sum_all};
use super::read::SegmentRead;
use super::store::{SegmentError, SegmentStore, checksum_mismatch};
use crate::metadata::{ObjectId, SegmentRange};
use crate::storage::ReadLimits;

/// Concurrent reads of one fetch.
const READS_INFLIGHT: usize = 32;
/// Concurrent requests for spans of the whole broker, including those that have outlasted their fetch.
const SPANS_INFLIGHT: usize = 64;
const SPAN_BYTES_MAX: u64 = 1 << 20;
/// Downloading this much of other partitions is faster than another request.
const GAP_BYTES_MAX: u64 = 64 * 1024;
/// The cache's own memory for an entry, which can exceed the page of a quiet partition.
const CACHE_ENTRY_BYTES: usize = 192;

/// Up to `bytes_max` of a range, from the offset `from` on. A small range is always read completely.
#[derive(Clone, Copy)]
pub(crate) struct RangeRead {
    pub range: SegmentRange,
    pub from: i64,
    pub bytes_max: usize,
}

impl RangeRead {
    /// About how much memory the result takes.
    pub fn held_bytes(&self) -> usize {
        self.bytes_max.max(PAGE_BYTES).min(self.range.length as usize)
    }
}

/// The result of each [`RangeRead`] of a partition; `None` if it was not complete at the deadline.
pub(crate) type RangeResults = Vec<Option<Result<SegmentRead, SegmentError>>>;

/// Where a result belongs. In this order, every partition gets its first range before any gets its second.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    range: usize,
    partition: usize,
}

type SpanLock = tokio::sync::Mutex<()>;

/// The spans that are being read.
pub(super) struct Spans {
    locks: Mutex<HashMap<(ObjectId, u64), Weak<SpanLock>>>,
    requests: Semaphore,
}

impl Spans {
    pub fn new() -> Spans {
        Spans { locks: Mutex::default(), requests: Semaphore::new(SPANS_INFLIGHT) }
    }

    fn lock_of(&self, first: &SegmentRange) -> Arc<SpanLock> {
        let mut locks = self.locks.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let entry = locks.entry((first.object, first.position)).or_default();
        let lock = entry.upgrade().unwrap_or_default();
        *entry = Arc::downgrade(&lock);
        lock
    }
}

/// Whether a range fits into one page.
pub(crate) fn is_small(range: &SegmentRange) -> bool {
    range.length as usize <= PAGE_BYTES
}

fn end_position(range: &SegmentRange) -> u64 {
    range.position + u64::from(range.length)
}

impl SegmentStore {
    /// Reads until `deadline`, but at least until the first range of the first partition has a result. Reads
    /// that are then in progress continue, so that the next fetch finds their pages in the cache.
    pub(crate) async fn read_parallel(
        self: &Arc<Self>,
        partitions: &[&[RangeRead]],
        deadline: Duration,
    ) -> Vec<RangeResults> {
        let mut results: Vec<RangeResults> = partitions.iter().map(|reads| vec![None; reads.len()]).collect();
        let groups = groups(partitions);
        let large = groups.iter().filter(|group| !is_small(&group[0].1.range)).count();
        let ahead_bytes = self.prefetches.cache_share(large).max(2 * PAGE_BYTES as u64);
        let mut waiting = groups.into_iter().map(|group| {
            let (places, reads): (Vec<Place>, Vec<RangeRead>) = group.into_iter().unzip();
            tokio::spawn(self.clone().read_group(reads, ahead_bytes)).map(|found| (places, found))
        });
        let mut running: FuturesUnordered<_> = waiting.by_ref().take(READS_INFLIGHT).collect();
        let mut has_first = partitions.first().is_none_or(|reads| reads.is_empty());
        loop {
            let left = deadline.saturating_sub(self.env.elapsed());
            let done = tokio::select! {
                biased;
                done = running.next() => done,
                () = self.env.sleep(left), if has_first => None,
            };
            let Some((places, found)) = done else { return results };
            has_first |= places.contains(&Place::default());
            // A task that has panicked leaves its ranges unread.
            for (place, result) in places.into_iter().zip(found.unwrap_or_default()) {
                results[place.partition][place.range] = Some(result);
            }
            if self.env.elapsed() < deadline {
                running.extend(waiting.next());
            }
        }
    }

    async fn read_group(
        self: Arc<Self>,
        reads: Vec<RangeRead>,
        ahead_bytes: u64,
    ) -> Vec<Result<SegmentRead, SegmentError>> {
        if !is_small(&reads[0].range) {
            return vec![self.read_large(reads[0], ahead_bytes).await];
        }
        let bulk = self.env.bulk().clone();
        bulk.offload(async move { self.read_span(&reads).await }).await
    }

    /// Reads ahead by at most `ahead_bytes`, or else the partitions of one fetch would evict each other.
    async fn read_large(&self, read: RangeRead, ahead_bytes: u64) -> Result<SegmentRead, SegmentError> {
        let RangeRead { range, from, bytes_max } = read;
        let pages = self.pages(&range).await?;
        let rest = &pages[pages.partition_point(|page| page.last_offset < from)..];
        let near = page_chunks(rest, bytes_max as u64 + ahead_bytes).next().unwrap_or_default();
        let limits = ReadLimits { bytes_max, at_least_one: false };
        let mut found = self.read_pages(&range, near, from, i64::MAX, limits).await?;
        found.limited |= near.len() < rest.len();
        Ok(found)
    }

    async fn read_span(&self, reads: &[RangeRead]) -> Vec<Result<SegmentRead, SegmentError>> {
        let lock = self.spans.lock_of(&reads[0].range);
        let _reading = lock.lock().await;
        let cached: Vec<_> = reads.iter().map(|read| (&read.range, self.cached_range(&read.range))).collect();
        let missing = cached.iter().filter(|(_, page)| page.is_none());
        let start = missing.clone().map(|(range, _)| range.position).min().unwrap_or(0);
        let end = missing.map(|(range, _)| end_position(range)).max().unwrap_or(0);
        let mut content = Ok(Bytes::new());
        if start < end {
            let _permit = self.spans.requests.acquire().await;
            content = self.read_bytes(reads[0].range.object, start..end).await;
        }
        let results = cached.into_iter().map(|(range, page)| {
            let page = match page {
                Some(page) => page,
                None => self.check_and_cache(range, start, &content.clone()?)?,
            };
            Ok(SegmentRead { batches: vec![page], ..SegmentRead::default() })
        });
        results.collect()
    }

    /// The page of a small range, out of `content` that begins at byte `start` of its object.
    fn check_and_cache(
        &self,
        range: &SegmentRange,
        start: u64,
        content: &[u8],
    ) -> Result<Bytes, SegmentError> {
        let SegmentRange { object, base_offset, last_offset, max_timestamp_ms, position, length, .. } =
            *range;
        let at = (position - start) as usize;
        let bytes = content.get(at..at + length as usize).unwrap_or_default();
        let checksum = sum_all(0, bytes);
        let page = PageInfo { base_offset, last_offset, max_timestamp_ms, position, length, checksum };
        if !page.is_valid(bytes) || disagreement(range, &[page]).is_some() {
            return Err(checksum_mismatch(object, &page));
        }
        // A slice would keep the whole span in memory.
        let bytes = Bytes::copy_from_slice(bytes);
        self.cache.put((object, Some(position)), Block::Page(bytes.clone()), bytes.len() + CACHE_ENTRY_BYTES);
        Ok(bytes)
    }

    /// All bytes of a small range, if they need no request.
    pub(super) fn cached_range(&self, range: &SegmentRange) -> Option<Bytes> {
        // An empty range has the position of the next partition's page.
        if range.length == 0 {
            return Some(Bytes::new());
        }
        let page = self.cached_page(&(range.object, Some(range.position)));
        page.filter(|page| page.len() == range.length as usize)
    }
}

/// Divides the reads into spans and single large ranges, in the order in which they should start.
fn groups(partitions: &[&[RangeRead]]) -> Vec<Vec<(Place, RangeRead)>> {
    let mut all = Vec::new();
    for (partition, reads) in partitions.iter().enumerate() {
        all.extend(reads.iter().enumerate().map(|(range, read)| (Place { range, partition }, *read)));
    }
    all.sort_by_key(|(_, read)| (read.range.object, read.range.position));
    let mut groups: Vec<Vec<(Place, RangeRead)>> = Vec::new();
    for (place, read) in all {
        match groups.last_mut() {
            Some(group) if extends_span(group, &read.range) => group.push((place, read)),
            _ => groups.push(vec![(place, read)]),
        }
    }
    groups.sort_by_cached_key(|group| group.iter().map(|(place, _)| *place).min());
    groups
}

fn extends_span(group: &[(Place, RangeRead)], next: &SegmentRange) -> bool {
    let (first, last) = (&group[0].1.range, &group[group.len() - 1].1.range);
    first.object == next.object
        && is_small(first)
        && is_small(next)
        && next.position <= end_position(last) + GAP_BYTES_MAX
        && end_position(next) - first.position <= SPAN_BYTES_MAX
}
