//! Reads: from the tail in memory, or from segments through the block cache. Never skips a batch.

use std::collections::HashMap;

use bytes::Bytes;
use towpath_wire::batch::{Batch, views};

use super::{AbortedTransaction, Isolation, Partition, ReadError, ReadResult, State};
use crate::metadata::SegmentRange;
use crate::partition::transactions::TransactionIndex;
use crate::storage::{
    FilePages, RANGES_AHEAD_MAX, RangeRead, RangeResults, ReadLimits, SegmentError, SegmentRead, is_small,
    size_bytes,
};

/// How often a read restarts because its segment was merged or expired meanwhile.
const ATTEMPTS_MAX: usize = 5;

/// What a read does next, decided under the partition's lock.
enum Plan {
    Done(ReadResult),
    /// Older than what is in memory.
    Segments(Older),
}

/// The state that a read of segments was planned with.
#[derive(Clone, Copy)]
struct Older {
    /// Read up to this offset.
    end: i64,
    /// The tail's start when the lock was held: what lies below is in segments.
    tail_start: i64,
    /// [`State::aborted_forgotten`] when the lock was held.
    aborted_forgotten: u64,
    /// The batches are sent on without a look inside: they may stay in files.
    only_sent: bool,
    /// The read ends with the first range that has batches, since each range costs a round trip.
    one_range: bool,
}

impl Older {
    /// `None` unless a read at `from` begins in segments.
    fn of(state: &State, from: i64, isolation: Isolation) -> Option<Older> {
        let end = state.read_end(isolation);
        let tail_start = state.tail.start();
        if from >= tail_start || from >= end || from < state.offsets().log_start {
            return None;
        }
        let only_sent = match isolation {
            Isolation::ReadCommitted => state.log.transactions.aborted().next().is_none(),
            Isolation::ReadUncommitted => true,
        };
        Some(Older {
            end,
            tail_start,
            aborted_forgotten: state.aborted_forgotten,
            only_sent,
            one_range: false,
        })
    }
}

/// A fetch whose ranges the caller reads together with those of other partitions.
pub(crate) struct PlannedFetch {
    from: i64,
    isolation: Isolation,
    older: Older,
    ranges: Vec<SegmentRange>,
    /// One for each of the first `ranges`.
    pub reads: Vec<RangeRead>,
}

impl PlannedFetch {
    /// Chooses the reads for about `room` bytes of batches. Returns how much memory they need.
    pub fn choose_reads(&mut self, mut room: usize) -> usize {
        let end = self.older.end.min(self.older.tail_start);
        for range in self.ranges.iter().take_while(|range| range.base_offset < end) {
            let length = range.length as usize;
            // The next fetch would need the rest of a small range, and might have to request all of it again.
            if room == 0 || (is_small(range) && length > room && !self.reads.is_empty()) {
                break;
            }
            self.reads.push(RangeRead { range: *range, from: self.from, bytes_max: room });
            // Only the object's footer knows exactly how much is left of the first range.
            let offsets_left = range.last_offset - self.from.max(range.base_offset) + 1;
            let share = offsets_left as f64 / (range.last_offset - range.base_offset + 1) as f64;
            room = room.saturating_sub((length as f64 * share) as usize);
        }
        self.reads.iter().map(RangeRead::held_bytes).sum()
    }
}

impl Partition {
    /// Complete batches from the one that holds `from` (or the next one) on, up to the isolation's bound.
    /// Empty when `from` is at or above that bound.
    pub async fn read(
        &self,
        from: i64,
        limits: ReadLimits,
        isolation: Isolation,
    ) -> Result<ReadResult, ReadError> {
        self.find(from, limits, isolation, false).await
    }

    /// As [`Partition::read`], for batches that are only sent on: some may stay in files until then.
    pub async fn fetch(
        &self,
        from: i64,
        limits: ReadLimits,
        isolation: Isolation,
    ) -> Result<ReadResult, ReadError> {
        let read = self.find(from, limits, isolation, true).await?;
        self.traffic.fetched(read.size_bytes());
        if read.from_segments
            && !self.shared.config.store_is_folder
            && let Some(last) = read.batches.last().and_then(last_offset)
            && let Ok(ranges) = self.next_ranges(last + 1, RANGES_AHEAD_MAX).await
        {
            self.prefetch(from, last + 1, &ranges);
        }
        Ok(read)
    }

    /// Whether a fetch at `from` reads segments that are not files of this machine.
    pub(crate) fn needs_remote_store(&self, from: i64, isolation: Isolation) -> bool {
        !self.shared.config.store_is_folder && Older::of(&self.state.lock(), from, isolation).is_some()
    }

    /// Looks up the next `count_max` ranges. `None` unless a fetch at `from` begins in segments.
    pub(crate) async fn plan_fetch(
        &self,
        from: i64,
        isolation: Isolation,
        count_max: usize,
    ) -> Option<PlannedFetch> {
        let older = Older::of(&self.state.lock(), from, isolation)?;
        // A plan without ranges leads to `fetch`, which reports the error.
        let ranges = self.next_ranges(from, count_max).await.unwrap_or_default();
        Some(PlannedFetch { from, isolation, older, ranges, reads: Vec::new() })
    }

    /// The batches before the first read that is incomplete or has failed. `None` if there are none: only
    /// [`Partition::fetch`] handles gaps, oversized batches, and objects that are replaced or damaged.
    pub(crate) fn finish_fetch(
        &self,
        plan: &PlannedFetch,
        results: RangeResults,
        mut limits: ReadLimits,
    ) -> Option<Result<ReadResult, ReadError>> {
        let PlannedFetch { from, isolation, older, .. } = *plan;
        let mut all = SegmentRead::default();
        'ranges: for (range, found) in plan.ranges.iter().zip(results) {
            let found = match found {
                Some(Ok(found)) => found,
                Some(Err(error @ SegmentError::Store { .. })) if all.batches.is_empty() => {
                    return Some(Err(self.unreadable(from, error)));
                }
                Some(Err(_)) | None => break,
            };
            for run in &found.batches {
                all.add(range.object, run, from, older.end, &mut limits).ok()?;
                if all.limited {
                    break 'ranges;
                }
            }
            if found.limited {
                break;
            }
        }
        let last = all.batches.last().and_then(last_offset)?;
        let read = {
            let state = self.state.lock();
            // As in `find`: these batches may have records of a transaction that is no longer listed.
            if state.aborted_forgotten != older.aborted_forgotten {
                return None;
            }
            ReadResult { from_segments: true, ..result(&state, from, all.batches, isolation) }
        };
        self.shared.metrics.read_bytes.with_label_values(&["segment"]).inc_by(read.size_bytes() as u64);
        self.traffic.fetched(read.size_bytes());
        self.prefetch(from, last + 1, &plan.ranges);
        Some(Ok(read))
    }

    async fn next_ranges(&self, from: i64, count_max: usize) -> Result<Vec<SegmentRange>, SegmentError> {
        let image = self.shared.metadata.image();
        match image.segments(self.name.topic_id, self.name.index) {
            Some(held) => self.shared.segments.ranges_from(held, from, count_max).await,
            None => Ok(Vec::new()),
        }
    }

    fn prefetch(&self, from: i64, next: i64, ranges: &[SegmentRange]) {
        let tail_start = self.state.lock().tail.start();
        let ahead = &ranges[ranges.partition_point(|range| range.last_offset < next)..];
        let ahead = &ahead[..ahead.partition_point(|range| range.base_offset < tail_start)];
        self.shared.segments.prefetch(self.id(), from, next, ahead);
    }

    async fn find(
        &self,
        from: i64,
        limits: ReadLimits,
        isolation: Isolation,
        only_sent: bool,
    ) -> Result<ReadResult, ReadError> {
        let mut attempts = 0;
        loop {
            let older = match self.plan(from, limits, isolation)? {
                Plan::Done(result) => return Ok(result),
                // To list the aborted transactions among them, the batches must be in memory.
                Plan::Segments(older) => Older {
                    only_sent: only_sent && older.only_sent,
                    one_range: only_sent && !self.shared.config.store_is_folder,
                    ..older
                },
            };
            let read = match self.read_segments(from, older, limits).await {
                Ok(read) => read,
                // Deleted or merged meanwhile: plan again.
                Err(SegmentError::Gone { .. }) if attempts < ATTEMPTS_MAX => {
                    attempts += 1;
                    continue;
                }
                Err(error) => return Err(self.unreadable(from, error)),
            };
            // Empty but limited: there is a next batch, but it is too large or not visible yet.
            if !read.batches.is_empty() || !read.in_files.is_empty() || read.limited {
                let state = self.state.lock();
                // Compaction forgot an aborted transaction meanwhile: these batches may still hold its
                // records.
                if state.aborted_forgotten != older.aborted_forgotten {
                    continue;
                }
                let found = result(&state, from, read.batches, isolation);
                return Ok(ReadResult { in_files: read.in_files, from_segments: true, ..found });
            }
            // Only a gap up to the tail, if the tail still begins where it did.
            if let Some(found) = self.tail_after_gap(from, older, limits, isolation) {
                return Ok(found);
            }
        }
    }

    fn plan(&self, from: i64, limits: ReadLimits, isolation: Isolation) -> Result<Plan, ReadError> {
        let state = self.state.lock();
        let offsets = state.offsets();
        if from < offsets.log_start || from > offsets.log_end {
            return Err(ReadError::OffsetOutOfRange {
                partition: self.name.clone(),
                offset: from,
                log_start: offsets.log_start,
                high_watermark: offsets.high_watermark,
            });
        }
        if let Some(older) = Older::of(&state, from, isolation) {
            return Ok(Plan::Segments(older));
        }
        // Under the same lock: an upload may move the tail's start past `from` as soon as it is released.
        let batches = self.counted(state.tail.read(from, state.read_end(isolation), limits));
        Ok(Plan::Done(result(&state, from, batches, isolation)))
    }

    /// The tail's batches up to the end that was planned with; `None` when an upload moved the tail's start.
    fn tail_after_gap(
        &self,
        from: i64,
        older: Older,
        limits: ReadLimits,
        isolation: Isolation,
    ) -> Option<ReadResult> {
        let state = self.state.lock();
        if state.tail.start() != older.tail_start {
            return None;
        }
        let batches = self.counted(state.tail.read(from, older.end, limits));
        Some(result(&state, from, batches, isolation))
    }

    /// The bytes of the tail's batches, counted in the metrics.
    fn counted(&self, batches: Vec<Batch>) -> Vec<Bytes> {
        let bytes: usize = batches.iter().map(Batch::size_bytes).sum();
        self.shared.metrics.read_bytes.with_label_values(&["tail"]).inc_by(bytes as u64);
        batches.into_iter().map(Batch::into_bytes).collect()
    }

    async fn read_segments(
        &self,
        from: i64,
        older: Older,
        limits: ReadLimits,
    ) -> Result<SegmentRead, SegmentError> {
        let mut all = SegmentRead::default();
        let result = self.read_ranges(from, older, limits, &mut all).await;
        let bytes = size_bytes(&all.batches, &all.in_files);
        match result {
            // The next read begins at the damage, and reports it.
            Err(error) if error.is_damage() && bytes > 0 => all.limited = true,
            result => result?,
        }
        self.shared.metrics.read_bytes.with_label_values(&["segment"]).inc_by(bytes as u64);
        Ok(all)
    }

    async fn read_ranges(
        &self,
        from: i64,
        older: Older,
        mut limits: ReadLimits,
        all: &mut SegmentRead,
    ) -> Result<(), SegmentError> {
        let (image, segments) = (self.shared.metadata.image(), &self.shared.segments);
        let Some(held) = image.segments(self.name.topic_id, self.name.index) else { return Ok(()) };
        let mut bytes = 0;
        let mut next = from;
        while let Some(range) = segments.ranges_from(held, next, 1).await?.first()
            && range.base_offset < older.end
        {
            next = range.last_offset + 1;
            let mut read = if older.only_sent {
                segments.fetch(range, from, older.end, limits).await?
            } else {
                segments.read(range, from, older.end, limits).await?
            };
            // Batches in memory are sent before those in files, so none may follow a file.
            if !all.in_files.is_empty() && !read.batches.is_empty() {
                all.limited = true;
                break;
            }
            if self.shared.appended_lately() {
                read.in_files.iter_mut().for_each(FilePages::share_disk);
            }
            let found = size_bytes(&read.batches, &read.in_files);
            all.batches.extend(read.batches);
            all.in_files.extend(read.in_files);
            bytes += found;
            limits.bytes_max = limits.bytes_max.saturating_sub(found);
            limits.at_least_one &= bytes == 0;
            all.limited = read.limited;
            if read.limited || (bytes > 0 && (limits.bytes_max == 0 || older.one_range)) {
                break;
            }
        }
        Ok(())
    }

    /// The first batch that ends at or after `at`, durable or not.
    pub(crate) async fn held_at(&self, at: i64) -> Result<Option<Batch>, SegmentError> {
        loop {
            let tail_start = {
                let state = self.state.lock();
                if at >= state.tail.start() {
                    return Ok(state.tail.from(at).next().cloned());
                }
                state.tail.start()
            };
            let one = ReadLimits { bytes_max: 0, at_least_one: true };
            let all =
                Older { end: i64::MAX, tail_start, aborted_forgotten: 0, only_sent: false, one_range: false };
            let read = self.read_segments(at, all, one).await?;
            if let Some(bytes) = read.batches.into_iter().next() {
                return Ok(Batch::new(bytes).ok());
            }
            let state = self.state.lock();
            if state.tail.start() == tail_start {
                return Ok(state.tail.from(at).next().cloned());
            }
        }
    }

    pub(crate) fn unreadable(&self, offset: i64, error: SegmentError) -> ReadError {
        let log_start = self.offsets().log_start;
        if offset < log_start {
            let high_watermark = self.offsets().high_watermark;
            return ReadError::OffsetOutOfRange {
                partition: self.name.clone(),
                offset,
                log_start,
                high_watermark,
            };
        }
        tracing::error!(partition = %self.name, offset, %error, "could not read a segment");
        match error {
            SegmentError::Store { reason, .. } => {
                ReadError::Store { partition: self.name.clone(), offset, reason }
            }
            SegmentError::Gone { object } => ReadError::Damaged {
                partition: self.name.clone(),
                offset,
                object,
                reason: "the object is missing".to_owned(),
            },
            SegmentError::Damaged { object, reason } => {
                ReadError::Damaged { partition: self.name.clone(), offset, object, reason }
            }
        }
    }
}

fn result(state: &State, from: i64, batches: Vec<Bytes>, isolation: Isolation) -> ReadResult {
    let offsets = state.offsets();
    let aborted = match isolation {
        Isolation::ReadCommitted => aborted_among(&state.log.transactions, from, &batches),
        Isolation::ReadUncommitted => Vec::new(),
    };
    ReadResult {
        batches,
        high_watermark: offsets.high_watermark,
        last_stable: offsets.last_stable,
        log_start: offsets.log_start,
        aborted,
        in_files: Vec::new(),
        from_segments: false,
    }
}

/// The aborted transactions with a record or their marker among these batches.
pub(crate) fn aborted_among(
    transactions: &TransactionIndex,
    from: i64,
    batches: &[Bytes],
) -> Vec<AbortedTransaction> {
    let Some(last) = batches.last().and_then(last_offset) else { return Vec::new() };
    if transactions.aborted().next().is_none() {
        return Vec::new();
    }
    let mut read = HashMap::<i64, Vec<i64>>::new();
    for batch in batches.iter().flat_map(|bytes| views(bytes)).filter_map(Result::ok) {
        // A marker whose record compaction removed ends nothing.
        let counts = batch.is_transactional() && !(batch.is_control() && batch.record_count() == 0);
        if counts {
            read.entry(batch.producer_id()).or_default().push(batch.base_offset());
        }
    }
    transactions.aborted_in(from, last + 1, |aborted| {
        let of_producer = read.get(&aborted.producer_id);
        let next =
            of_producer.and_then(|all| all.get(all.partition_point(|base| *base < aborted.first_offset)));
        next.is_some_and(|base| *base <= aborted.last_offset)
    })
}

/// Offset of the last record in a run of complete batches.
fn last_offset(batches: &Bytes) -> Option<i64> {
    views(batches).filter_map(Result::ok).last().map(|batch| batch.last_offset())
}
