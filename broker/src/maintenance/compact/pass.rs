//! One pass over one partition: find the last record of each key in the new part, then rewrite the log up to
//! there, range by range from its start, and finally move the boundary.
//!
//! ```text
//! scan  [first dirty, end)            keys ─▶ map; the end is where the map is full, or the bound
//! clean [log start, end)   run by run: read ─▶ clean ─▶ put object ─▶ SegmentsMerged
//! CompactionAdvanced { end }
//! ```
//!
//! Each committed run is valid by itself: for every record that it removed, the log has a later one with the
//! same key. So a pass may end anywhere; the next one begins at the same boundary and finds less to do. Runs
//! in which nothing changes are written only where they join small ranges: merging skips the compacted
//! part of a log.
//!
//! A pass skips the ranges that it cannot read. It then keeps the later tombstones and leaves the boundary, so
//! that a repair cannot bring a deleted key back.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use towpath_wire::batch::{Batch, BatchError, split};

use super::cleaner::{Bounds, Cleaned, Cleaner, Counts, Known};
use super::dirty::Candidate;
use super::key_map::KeyMap;
use super::key_scan::KeyScan;
use super::pace::{Pace, Piece};
use crate::jobs::Job;
use crate::maintenance::expiry::retention_window_ms;
use crate::maintenance::replace::{Replaced, Replacement};
use crate::metadata::entry::{CompactionAdvanced, Entry};
use crate::metadata::{ProposeError, SegmentRange, Span};
use crate::partition::{Partition, PartitionContext, View};
use crate::storage::{PageInfo, Pages, SegmentError, page_chunks};

/// Why a pass ended before its end. What it had committed stays.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Interrupted {
    /// Retention, DeleteRecords, a merge or the topic's deletion came first.
    #[error("its segments changed concurrently")]
    Changed,
    /// The store or the metadata failed.
    #[error("{0}")]
    Failed(String),
    /// More would stay of a segment than may be held in memory until it is written.
    #[error(
        "more than {bytes_max} bytes of the segment at offset {offset} would be retained (compact_range_bytes_max)"
    )]
    TooLarge {
        /// Where it begins.
        offset: i64,
        /// The bound.
        bytes_max: usize,
    },
    /// A segment is damaged or missing, so the boundary cannot move.
    #[error("at offset {offset}: {reason}")]
    Damaged {
        /// Where.
        offset: i64,
        /// What is wrong.
        reason: String,
    },
}

/// A pass that came to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Done {
    /// The boundary now.
    pub compacted_to: i64,
    pub counts: Counts,
    /// The map was full: the next pass has more to do.
    pub is_full: bool,
}

pub(super) struct Pass {
    shared: Arc<PartitionContext>,
    partition: Arc<Partition>,
    pace: Pace,
    /// Of the whole partition, from its log start on.
    ranges: Vec<SegmentRange>,
    first_dirty: i64,
    bound: i64,
    /// The error of each unreadable range or index page, by its last offset.
    gaps: BTreeMap<i64, Interrupted>,
}

/// Work on the bytes of pages; an error says at which offset.
type PageWork<S, T> = fn(&mut S, Vec<Bytes>) -> Result<T, (i64, BatchError)>;

/// Neighbouring ranges that become one.
#[derive(Default)]
struct Run {
    ranges: Vec<SegmentRange>,
    batches: Vec<Batch>,
    bytes: usize,
    is_changed: bool,
}

/// A range after cleaning.
#[derive(Default)]
struct CleanRange {
    batches: Vec<Batch>,
    bytes: usize,
    is_changed: bool,
}

impl Pass {
    /// A pass over this candidate.
    pub async fn new(candidate: &Candidate) -> Result<Pass, Interrupted> {
        let Candidate { partition, first_dirty, bound, .. } = candidate;
        let shared = partition.shared.clone();
        let log_start = partition.offsets().log_start;
        let mut ranges = Vec::new();
        let mut gaps = BTreeMap::new();
        for span in partition.segments().spans_from(log_start) {
            match shared.segments.ranges_of(span).await {
                Ok(found) => ranges.extend(found.into_iter().filter(|range| range.last_offset >= log_start)),
                Err(error) if error.is_damage() => {
                    let offset = span.last_offset();
                    gaps.insert(offset, Interrupted::Damaged { offset, reason: error.to_string() });
                }
                Err(error) => return Err(Interrupted::Failed(error.to_string())),
            }
        }
        let pace = Pace::new(shared.env.clone(), shared.config.compact_bytes_per_second_max);
        Ok(Pass {
            shared,
            partition: partition.clone(),
            pace,
            ranges,
            first_dirty: *first_dirty,
            bound: *bound,
            gaps,
        })
    }

    /// Runs the pass. May be cancelled at any point.
    pub async fn run(mut self) -> Result<Done, Interrupted> {
        let view = self.compacted_view()?;
        let known = {
            let state = self.partition.state.lock();
            Arc::new(Known::new(state.log.transactions.aborted(), &state.log.producers))
        };
        let scan = self.scan(known.clone()).await?;
        let (end, is_full) = (scan.end(), scan.is_full());
        let Pass { first_dirty, bound, .. } = self;
        if end == first_dirty && self.gaps.is_empty() {
            // A gap without a batch.
            self.advance(bound).await?;
            return Ok(Done { compacted_to: bound, counts: Counts::default(), is_full: false });
        }
        let bounds = Bounds {
            end,
            now_ms: self.shared.env.now_ms(),
            delete_retention_ms: view.settings.delete_retention_ms,
        };
        let cleaner = self.clean(Cleaner::new(bounds, known, scan.into_map())).await?;
        if let Some((_, damage)) = self.gaps.pop_first() {
            return Err(damage);
        }
        let counts = cleaner.counts();
        self.partition.forget_aborted(&cleaner.forgotten());
        self.shared.metrics.compaction.map_bytes.set(0);
        self.advance(end).await?;
        if counts.records_kept < counts.records_read {
            // Otherwise reads from memory would still return the removed records.
            self.partition.drop_tail_before(end);
        }
        Ok(Done { compacted_to: end, counts, is_full })
    }

    /// The partition's view, if its topic is still compacted here. A pass takes long, and the policy may
    /// change meanwhile: what it has removed until then is gone, the rest stays.
    fn compacted_view(&self) -> Result<Arc<View>, Interrupted> {
        let view = self.partition.view();
        let view = view.filter(|view| view.settings.cleanup.compact);
        view.ok_or(Interrupted::Changed)
    }

    async fn scan(&mut self, known: Arc<Known>) -> Result<KeyScan, Interrupted> {
        let Pass { first_dirty, bound, .. } = *self;
        let ranges = self.ranges.clone();
        let dirty = || ranges.iter().filter(|range| range.last_offset >= first_dirty);
        let offsets = dirty().take_while(|range| range.base_offset < bound);
        let keys: i64 = offsets.map(|range| range.last_offset - range.base_offset + 1).sum();
        let mut hash_key = [0; blake3::KEY_LEN];
        self.shared.env.fill(&mut hash_key);
        let map = KeyMap::new(self.shared.config.compact_map_bytes_max, keys as usize, hash_key);
        self.shared.metrics.compaction.map_bytes.set(map.bytes() as i64);
        let mut scan = KeyScan::new(known, map, first_dirty, bound);
        for range in dirty() {
            let Some(pages) = self.pages(range).await? else { continue };
            let from = pages.partition_point(|page| page.last_offset < first_dirty);
            for chunk in page_chunks(&pages[from..], self.shared.config.read_ahead_bytes as u64) {
                let Some(bytes) = self.read(range, chunk).await? else { break };
                let goes_on;
                (scan, goes_on) = self.work(chunk, bytes, scan, scan_pages).await?;
                if !goes_on {
                    return Ok(scan);
                }
            }
        }
        Ok(scan)
    }

    async fn clean(&mut self, mut cleaner: Cleaner) -> Result<Cleaner, Interrupted> {
        let end = cleaner.end();
        let config = &self.shared.clone().config;
        let mut run = Run::default();
        let window_ms = retention_window_ms(&self.compacted_view()?.settings);
        let mut window = 0;
        for range in std::mem::take(&mut self.ranges).iter().take_while(|range| range.base_offset < end) {
            if let Some((&gap_end, _)) = self.gaps.range(..=range.last_offset).next_back() {
                cleaner.follows_gap = true;
                if run.ranges.last().is_some_and(|last| last.last_offset < gap_end) {
                    self.commit(std::mem::take(&mut run)).await?;
                }
            }
            // With `compact,delete`, records that every pass joined with younger ones would never expire.
            if range.max_timestamp_ms / window_ms > window && run.bytes > 0 {
                self.commit(std::mem::take(&mut run)).await?;
            }
            window = window.max(range.max_timestamp_ms / window_ms);
            let cleaned;
            (cleaner, cleaned) = self.clean_range(range, cleaner, &mut run).await?;
            if self.gaps.contains_key(&range.last_offset) {
                continue;
            }
            let is_small = (range.length as usize) < config.merge_run_bytes / 2;
            let goes_along = cleaned.is_changed || is_small;
            // A run without a batch would become an empty object: it is joined with its neighbour instead.
            if run.bytes > 0 && (!goes_along || run.bytes + cleaned.bytes > config.compact_object_bytes_max) {
                self.commit(std::mem::take(&mut run)).await?;
            }
            if goes_along || !run.ranges.is_empty() {
                run.ranges.push(*range);
                run.batches.extend(cleaned.batches);
                run.bytes += cleaned.bytes;
                run.is_changed |= cleaned.is_changed;
            }
            self.shared.metrics.compaction.buffered_bytes.set(run.bytes as i64);
        }
        self.commit(run).await?;
        Ok(cleaner)
    }

    /// Cleans a range. Commits the run before it as soon as both together exceed the size of an object. The
    /// result is incomplete if the range is among the gaps afterwards.
    async fn clean_range(
        &mut self,
        range: &SegmentRange,
        mut cleaner: Cleaner,
        run: &mut Run,
    ) -> Result<(Cleaner, CleanRange), Interrupted> {
        let config = &self.shared.clone().config;
        let mut whole = CleanRange::default();
        let Some(pages) = self.pages(range).await? else { return Ok((cleaner, whole)) };
        for chunk in page_chunks(&pages, config.read_ahead_bytes as u64) {
            let Some(bytes) = self.read(range, chunk).await? else { break };
            let part;
            (cleaner, part) = self.work(chunk, bytes, cleaner, clean_pages).await?;
            whole.is_changed |= part.is_changed;
            whole.bytes += part.bytes;
            whole.batches.extend(part.batches);
            let bytes_max = config.compact_range_bytes();
            if whole.bytes > bytes_max {
                return Err(Interrupted::TooLarge { offset: range.base_offset, bytes_max });
            }
            if run.bytes > 0 && run.bytes + whole.bytes > config.compact_object_bytes_max {
                self.commit(std::mem::take(run)).await?;
            }
            self.shared.metrics.compaction.buffered_bytes.set((run.bytes + whole.bytes) as i64);
        }
        Ok((cleaner, whole))
    }

    /// Runs `job` on a thread for blocking work, then sleeps to keep the pace.
    async fn work<S: Send + 'static, T: Send + 'static>(
        &self,
        pages: &[PageInfo],
        bytes: Vec<Bytes>,
        mut state: S,
        job: PageWork<S, T>,
    ) -> Result<(S, T), Interrupted> {
        let began = self.shared.env.elapsed();
        let size = bytes.iter().map(Bytes::len).sum::<usize>() as u64;
        let worked = crate::background::compute(move || job(&mut state, bytes).map(|result| (state, result)));
        let first = pages.first().map_or(0, |page| page.base_offset);
        let damaged = |offset: i64, reason| Interrupted::Damaged { offset: offset.max(first), reason };
        let worked = worked.await.map_err(|panic| damaged(first, format!("bug: {panic}")))?;
        let worked = worked.map_err(|(offset, error)| damaged(offset, error.to_string()))?;
        let busy = self.shared.env.elapsed() - began;
        self.pace.rest(Piece { bytes: size, took: busy, busy }).await;
        Ok(worked)
    }

    async fn pages(&mut self, range: &SegmentRange) -> Result<Option<Arc<Pages>>, Interrupted> {
        let pages = self.shared.segments.pages(range).await;
        self.unless_damaged(range, pages)
    }

    async fn read(
        &mut self,
        range: &SegmentRange,
        pages: &[PageInfo],
    ) -> Result<Option<Vec<Bytes>>, Interrupted> {
        let read = self.shared.segments.pages_uncached(range, pages).await;
        self.unless_damaged(range, read)
    }

    /// Adds a damaged range to the gaps.
    fn unless_damaged<T>(
        &mut self,
        range: &SegmentRange,
        read: Result<T, SegmentError>,
    ) -> Result<Option<T>, Interrupted> {
        match read {
            Ok(read) => Ok(Some(read)),
            Err(error @ SegmentError::Store { .. }) => Err(Interrupted::Failed(error.to_string())),
            Err(SegmentError::Gone { .. }) if !self.is_current(range) => Err(Interrupted::Changed),
            Err(error) => {
                let offset = range.last_offset;
                self.gaps.insert(offset, Interrupted::Damaged { offset, reason: error.to_string() });
                Ok(None)
            }
        }
    }

    fn is_current(&self, range: &SegmentRange) -> bool {
        match self.partition.segments().spans_from(range.base_offset).next() {
            Some(Span::Range(current)) => current == range,
            Some(Span::Page(page)) => page.base_offset <= range.base_offset,
            None => false,
        }
    }

    /// Only unsealed ranges can be replaced.
    async fn unseal(&self, run: &[SegmentRange]) -> Result<(), Interrupted> {
        let (Some(first), Some(last)) = (run.first(), run.last()) else { return Ok(()) };
        let offsets = first.base_offset..=last.last_offset;
        for page in self.partition.segments().pages() {
            if page.base_offset <= last.last_offset && page.last_offset >= first.base_offset {
                let unsealed = self.shared.unseal(*page, |range| offsets.contains(&range.base_offset)).await;
                unsealed.map_err(|error| Interrupted::Failed(error.to_string()))?;
            }
        }
        Ok(())
    }

    /// Writes a run as one object, which replaces the run's ranges.
    async fn commit(&self, run: Run) -> Result<(), Interrupted> {
        if !run.is_changed && run.ranges.len() < 2 {
            return Ok(());
        }
        let began = self.shared.env.elapsed();
        self.unseal(&run.ranges).await?;
        self.compacted_view()?;
        let image = self.shared.metadata.image();
        let generation = run.ranges.iter().filter_map(|range| image.objects.get(&range.object));
        let generation = generation.map(|held| held.generation).max().unwrap_or_default();
        let mut replacement = Replacement::new(&self.shared, generation);
        replacement.add_batches(&run.ranges, run.batches);
        let replace = async { self.shared.commit(vec![self.shared.write(replacement).await]).await };
        match self.shared.report_if_stuck(Job::Compaction, replace).await.as_slice() {
            [Replaced::Applied { .. }] => {}
            [Replaced::Closed] => return Err(Interrupted::Failed("the broker is stopping".to_owned())),
            _ => return Err(Interrupted::Changed),
        }
        self.shared.metrics.compaction.buffered_bytes.set(0);
        let took = self.shared.env.elapsed() - began;
        self.pace.rest(Piece { bytes: run.bytes as u64, took, busy: Duration::ZERO }).await;
        Ok(())
    }

    /// Moves the boundary: everything below `offset` is compacted. If this fails, the next pass begins where
    /// this one did and changes nothing.
    async fn advance(&self, offset: i64) -> Result<(), Interrupted> {
        let (topic_id, partition) = (self.partition.name.topic_id, self.partition.name.index);
        let entry = CompactionAdvanced { topic_id, partition, offset };
        match self.shared.metadata.propose(Entry::CompactionAdvanced(entry)).await {
            Ok(_) => Ok(()),
            Err(ProposeError::Rejected(_)) => Err(Interrupted::Changed),
            Err(error) => Err(Interrupted::Failed(error.to_string())),
        }
    }
}

fn each_batch(
    pages: Vec<Bytes>,
    mut each: impl FnMut(Batch) -> Result<bool, BatchError>,
) -> Result<bool, (i64, BatchError)> {
    let mut offset = 0;
    for page in pages {
        for batch in split(page) {
            let batch = batch.map_err(|error| (offset, error))?;
            offset = batch.base_offset();
            if !each(batch).map_err(|error| (offset, error))? {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

fn scan_pages(scan: &mut KeyScan, pages: Vec<Bytes>) -> Result<bool, (i64, BatchError)> {
    each_batch(pages, |batch| scan.add(&batch))
}

fn clean_pages(cleaner: &mut Cleaner, pages: Vec<Bytes>) -> Result<CleanRange, (i64, BatchError)> {
    let mut cleaned = CleanRange::default();
    each_batch(pages, |batch| {
        let stays = match cleaner.clean(&batch)? {
            // A copy: a slice would keep all of what was read with it in memory.
            Cleaned::Kept => Some(Bytes::copy_from_slice(batch.bytes())),
            Cleaned::Rewritten(bytes) => Some(bytes),
            Cleaned::Dropped => None,
        };
        cleaned.is_changed |= stays.as_ref() != Some(batch.bytes());
        cleaned.bytes += stays.as_ref().map_or(0, Bytes::len);
        cleaned.batches.extend(stays.map(Batch::new).transpose()?);
        Ok(true)
    })?;
    Ok(cleaned)
}
