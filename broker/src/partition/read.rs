//! Reads: from the tail in memory, or from segments through the block cache. Never skips a batch.

use std::collections::HashMap;

use bytes::Bytes;
use towpath_wire::batch::{Batch, views};

use super::{AbortedTransaction, Isolation, Partition, ReadError, ReadLimits, ReadResult, State};
use crate::partition::transactions::TransactionIndex;
use crate::storage::{FilePages, SegmentError, SegmentRead, size_bytes};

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
            && let Some(last) = read.batches.last().and_then(last_offset)
        {
            self.prefetch(from, last + 1);
        }
        Ok(read)
    }

    fn prefetch(&self, from: i64, next: i64) {
        let (image, tail_start) = (self.shared.metadata.image(), self.state.lock().tail.start());
        if let Some(held) = image.segments(self.name.topic_id, self.name.index) {
            let ahead = held.from(next);
            let ahead = &ahead[..ahead.partition_point(|range| range.base_offset < tail_start)];
            self.shared.segments.prefetch((self.name.topic_id, self.name.index), from, next, ahead);
        }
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
                Plan::Segments(older) => Older { only_sent: only_sent && older.only_sent, ..older },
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
        let end = state.read_end(isolation);
        let tail_start = state.tail.start();
        if from < tail_start && from < end {
            let aborted_forgotten = state.aborted_forgotten;
            let only_sent = match isolation {
                Isolation::ReadCommitted => state.log.transactions.aborted().next().is_none(),
                Isolation::ReadUncommitted => true,
            };
            return Ok(Plan::Segments(Older { end, tail_start, aborted_forgotten, only_sent }));
        }
        // Under the same lock: an upload may move the tail's start past `from` as soon as it is released.
        let batches = self.counted(state.tail.read(from, end, limits));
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
        mut limits: ReadLimits,
    ) -> Result<SegmentRead, SegmentError> {
        let (image, segments) = (self.shared.metadata.image(), &self.shared.segments);
        let mut all = SegmentRead::default();
        let Some(held) = image.segments(self.name.topic_id, self.name.index) else { return Ok(all) };
        let mut bytes = 0;
        for range in held.from(from).iter().take_while(|range| range.base_offset < older.end) {
            let mut read = match older.only_sent {
                true => segments.fetch(range, from, older.end, limits).await?,
                false => segments.read(range, from, older.end, limits).await?,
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
            if read.limited || (limits.bytes_max == 0 && bytes > 0) {
                break;
            }
        }
        self.shared.metrics.read_bytes.with_label_values(&["segment"]).inc_by(bytes as u64);
        Ok(all)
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
            let all = Older { end: i64::MAX, tail_start, aborted_forgotten: 0, only_sent: false };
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
