//! Compares the offsets that the offset map does not pair: direct writes, their copies, and gaps. It follows
//! the comparison of ranges, one [`Span`] at a time.
//!
//! A step changes a span only after its reads have succeeded, so the future can be dropped at any time. A
//! restart repeats the span.

mod logs;
mod remote;
mod span;
#[cfg(test)]
mod tests;
mod unpaired;

use std::collections::HashSet;
use std::ops::Range;
use std::time::Duration;

use towpath_linker_base::error::{LinkerError, Side};
use towpath_wire::client::TopicPartition;

use self::logs::{Logs, Window};
pub(crate) use self::remote::PairJob;
use self::span::Span;
use self::unpaired::{Mismatch, Unpaired};
use super::comparison::{ComparisonLimits, Found};
use super::inspector::SideError;
use super::reader::{PartitionRange, ReadError};
use super::run::Diff;
use super::tally::SIDES;
use super::topics::{self, TopicSettings};
use crate::maps::Both;

/// One step reads a window of this many partitions.
const PARTITIONS_PER_STEP: usize = 64;
const WINDOW_OFFSETS_MAX: i64 = 4_096;
/// The records of one step's partitions that may wait for their counterparts; about 200 bytes each.
const UNPAIRED_MAX: usize = 1 << 20;
const VACANT_RANGES_MAX: usize = 256;
/// After this time, the comparison of ranges has its next turn.
const TIME_SLICE: Duration = Duration::from_secs(10);

/// The state of one partition that a restart may lose.
#[derive(Clone, Debug, Default)]
pub(super) struct Unmapped {
    span: Option<Span>,
    /// See [`Span::open`].
    vacant: Both<Vec<Range<i64>>>,
}

impl Unmapped {
    /// The comparison of ranges has read these offsets, and found no unmapped record.
    pub(super) fn note_vacant(&mut self, side: Side, offsets: Range<i64>) {
        let vacant = &mut self.vacant[side];
        let has_room = vacant.len() < VACANT_RANGES_MAX;
        match vacant.last_mut() {
            Some(last) if last.end == offsets.start => last.end = offsets.end,
            _ if has_room => vacant.push(offsets),
            _ => {}
        }
    }

    /// The progress within the current span.
    pub(super) fn offsets_read(&self) -> u64 {
        self.span.as_ref().map_or(0, Span::offsets_read)
    }
}

/// The open spans of the service, or their copies in a worker.
trait Spans: Sync {
    fn with_span<T>(&self, id: &TopicPartition, with: impl FnOnce(&mut Span) -> T) -> Option<T>;
    fn settings(&self, id: &TopicPartition) -> TopicSettings;
}

impl Spans for Diff {
    fn with_span<T>(&self, id: &TopicPartition, with: impl FnOnce(&mut Span) -> T) -> Option<T> {
        self.partitions.lock().get_mut(id)?.unmapped.span.as_mut().map(with)
    }

    fn settings(&self, id: &TopicPartition) -> TopicSettings {
        self.partitions.lock().get(id).map(|partition| partition.settings).unwrap_or_default()
    }
}

impl Diff {
    /// Classifies the unmapped offsets before the frontiers of these partitions, and returns whether more
    /// work is waiting. The caller holds `comparing`.
    pub(super) async fn compare_unmapped(
        &self,
        mut ids: Vec<TopicPartition>,
        limits: &ComparisonLimits,
    ) -> Result<bool, LinkerError> {
        ids.retain(|id| self.open_span(id));
        let worker_progress = self.read_spans_on_workers(&ids, limits).await;
        ids.retain(|id| !worker_progress.unfinished.contains(id));
        let has_more = self.finish_spans(ids, limits).await?;
        self.suspend_workers(worker_progress.failed, limits);
        Ok(has_more || worker_progress.has_more)
    }

    /// Reads the rest of the spans in the service, and classifies them. Returns whether more work is waiting.
    async fn finish_spans(
        &self,
        mut ids: Vec<TopicPartition>,
        limits: &ComparisonLimits,
    ) -> Result<bool, LinkerError> {
        let logs = Logs { spec: &self.comparison.spec, limits };
        let until = self.link.env.elapsed() + TIME_SLICE;
        while !ids.is_empty() {
            if self.link.env.elapsed() >= until || limits.stop.is_cancelled() {
                return Ok(true);
            }
            let next = ids.split_off(ids.len().saturating_sub(PARTITIONS_PER_STEP));
            match Box::pin(self.step(&logs, next)).await {
                Ok(unfinished) => ids.extend(unfinished),
                Err((_, ReadError::Stopped)) => return Ok(true),
                // The next round lists the log start offsets again.
                Err((_, ReadError::OutOfRange)) => {}
                Err((side, error)) => return Err(error.into_error(side)),
            }
        }
        Ok(false)
    }

    /// Returns whether the partition has a span.
    fn open_span(&self, id: &TopicPartition) -> bool {
        let Some(mapping) = self.mapping(id) else { return false };
        let is_produced = self.link.mirror.produces();
        let mut partitions = self.partitions.lock();
        let Some(partition) = partitions.get_mut(id) else { return false };
        let mapping = mapping.lock();
        let (tally, unmapped) = (&mut partition.checkpoint.tally, &mut partition.unmapped);
        // After a crash, the cache is ahead of the offset map until the mirror has read the ends of the logs
        // again.
        if is_produced && SIDES.iter().any(|&side| mapping.end()[side] < tally.frontier[side]) {
            return false;
        }
        tally.follow(Some(&mapping));
        for side in SIDES {
            unmapped.vacant[side].retain(|range| range.end > tally.settled[side]);
        }
        if unmapped.span.is_none() && tally.settled != tally.frontier {
            unmapped.span = Span::open(tally, &mapping, &unmapped.vacant);
        }
        unmapped.span.is_some()
    }

    /// Reads the next windows, and finishes the spans that are read. Returns the partitions that can
    /// continue.
    async fn step(
        &self,
        logs: &Logs<'_>,
        ids: Vec<TopicPartition>,
    ) -> Result<Vec<TopicPartition>, SideError> {
        let is_unread = |id: &TopicPartition| self.with_span(id, |span| !span.is_read()).unwrap_or(false);
        let mut reading = ids.clone();
        reading.retain(is_unread);
        if !reading.is_empty() {
            reading = read_windows(self, logs, reading).await?;
            reading.retain(is_unread);
        }
        for id in &ids {
            if !is_unread(id) {
                let found = self.classify_unpaired(logs, id).await?;
                self.finish_span(id, found);
            }
        }
        let unpaired = |id: &TopicPartition| self.with_span(id, |span| span.unpaired_count()).unwrap_or(0);
        while reading.iter().map(unpaired).sum::<usize>() > UNPAIRED_MAX {
            let Some(largest) = reading.iter().max_by_key(|id| unpaired(id)) else { break };
            self.with_span(largest, |span| span.bounds.has_overflowed = true);
            self.classify_unpaired(logs, largest).await?;
        }
        Ok(reading)
    }

    /// Gives a class to the records of [`Span::unpaired`], and returns the differences among them.
    async fn classify_unpaired(&self, logs: &Logs<'_>, id: &TopicPartition) -> Result<Vec<Found>, SideError> {
        let Some((bounds, records)) = self.with_span(id, |span| (span.bounds.clone(), span.unpaired()))
        else {
            return Ok(Vec::new());
        };
        let mut unpaired = Unpaired::new(bounds.clone(), records.clone());
        if self.link.mirror.features.forwards_producers {
            let forwarded = logs.forwarded(id, &unpaired.records.source).await?;
            unpaired.explain_omitted(&forwarded);
        }
        if !unpaired.is_empty() {
            explain_compacted(logs, id, &mut unpaired).await?;
        }
        let mut mismatches = unpaired.mismatches();
        // The comparison of ranges has reported the unmapped records of the source that are not direct
        // writes.
        if self
            .partitions
            .lock()
            .get(id)
            .is_some_and(|partition| partition.checkpoint.progress.counts.missing > 0)
        {
            mismatches.retain(|mismatch| match mismatch {
                Mismatch::Missing(offset) => {
                    bounds.crossings.iter().any(|one| one.offsets.source.contains(offset))
                }
                Mismatch::Extra(_) | Mismatch::Altered(_) => true,
            });
        }
        let found = logs.describe(id, mismatches).await?;
        self.with_span(id, |span| span.classify(&records, &unpaired.classes));
        Ok(found)
    }

    fn finish_span(&self, id: &TopicPartition, mut found: Vec<Found>) {
        let mut partitions = self.partitions.lock();
        let Some(partition) = partitions.get_mut(id) else { return };
        let Some(mut span) = partition.unmapped.span.take() else { return };
        let reordered = span.take_reordered(partition.checkpoint.tally.is_compacted);
        found.extend(reordered.into_iter().map(|difference| Found { difference, record: None }));
        self.log_differences(id, &found);
        self.with_sample_options(|sample_options| {
            partition.settle(span.bounds.to, &span.classes, found, sample_options)
        });
    }
}

/// Reads the next windows of these spans, and returns the partitions that had one.
async fn read_windows(
    spans: &impl Spans,
    logs: &Logs<'_>,
    mut ids: Vec<TopicPartition>,
) -> Result<Vec<TopicPartition>, SideError> {
    let windows = next_windows(spans, logs, &ids).await?;
    let (source, target) = tokio::try_join!(
        logs.fingerprints(Side::Source, &windows.source),
        logs.fingerprints(Side::Target, &windows.target),
    )?;
    for (side, records) in [(Side::Source, source), (Side::Target, target)] {
        for (Window { range, .. }, records) in windows[side].iter().zip(records) {
            spans.with_span(&range.id, |span| span.take(side, range.to, &records));
        }
    }
    ids.retain(|id| windows.source.iter().chain(&windows.target).any(|window| window.range.id == *id));
    Ok(ids)
}

async fn next_windows(
    spans: &impl Spans,
    logs: &Logs<'_>,
    ids: &[TopicPartition],
) -> Result<Both<Vec<Window>>, SideError> {
    let (source, target) =
        tokio::try_join!(logs.readable(Side::Source, ids), logs.readable(Side::Target, ids))?;
    let mut windows = Both::<Vec<Window>>::default();
    for id in ids {
        let (Some(source), Some(target)) = (source.get(id), target.get(id)) else { continue };
        let settings = spans.settings(id);
        spans.with_span(id, |span| {
            span.expire(Side::Source, source.start);
            span.expire(Side::Target, target.start);
            for (side, stable) in [(Side::Source, source.end), (Side::Target, target.end)] {
                // A reader stops at the last stable offset, so later records would look like gaps.
                if let Some(window) =
                    span.window(side, WINDOW_OFFSETS_MAX).filter(|window| window.end <= stable)
                {
                    let range = PartitionRange { id: id.clone(), from: window.start, to: window.end };
                    windows[side].push(Window { range, settings });
                }
            }
        });
    }
    Ok(windows)
}

async fn explain_compacted(
    logs: &Logs<'_>,
    id: &TopicPartition,
    unpaired: &mut Unpaired,
) -> Result<(), SideError> {
    let settings = topics::settings(logs.spec, &[&id.topic]).await;
    let settings =
        settings.map_err(|error| (Side::Source, error.into()))?.remove(&id.topic).unwrap_or_default();
    // A cleaner may remove a record ahead of the reader because of one after the reader's end. The second
    // search finds that one.
    for _ in 0..2 {
        if !settings.is_compacted || unpaired.is_empty() {
            break;
        }
        let keys: HashSet<[u8; 32]> = unpaired
            .records
            .source
            .iter()
            .chain(&unpaired.records.target)
            .filter_map(|record| record.key)
            .collect();
        let (source, target) = tokio::try_join!(
            logs.latest(Side::Source, id, settings, keys.clone()),
            logs.latest(Side::Target, id, settings, keys),
        )?;
        unpaired.explain_compacted(&Both { source, target });
    }
    Ok(())
}
