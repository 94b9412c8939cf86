//! Rebuilds a lost snapshot from the batches in the segments.
//!
//! Compaction keeps the last batch of each producer, and a marker for as long as its transaction has a batch.
//! What only the WAL has recorded is lost: a mirror's halt, a gap at the end of its log, and the sequence
//! numbers of forwarded transactions.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use tokio::time::timeout;
use towpath_env::Problem;
use towpath_wire::batch::split;

use super::Snapshot;
use crate::metadata::entry::Gap;
use crate::metadata::{Image, PartitionId, SegmentRange};
use crate::partition::log_state::LogState;
use crate::storage::{SegmentError, SegmentStore, page_chunks};

const PARTITIONS_IN_FLIGHT: usize = 32;
const READ_BYTES_MAX: u64 = 4 << 20;
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

struct Rebuild<'a> {
    image: &'a Image,
    segments: &'a SegmentStore,
    read_bytes: AtomicU64,
}

pub(super) async fn rebuild(
    image: &Image,
    node_id: i32,
    segments: &SegmentStore,
) -> Result<Snapshot, Problem> {
    let rebuild = Rebuild { image, segments, read_bytes: AtomicU64::new(0) };
    let mut reads = Vec::new();
    let mut total_bytes = 0;
    for topic in image.stored_topics() {
        for index in topic.owned_by(node_id) {
            if image.placement((topic.id, index)).is_none_or(|placement| placement.handed.is_empty()) {
                total_bytes += image.segments(topic.id, index).map_or(0, |stored| stored.size_bytes());
                reads.push(rebuild.partition((topic.id, index)));
            }
        }
    }
    let mut all = stream::iter(reads).buffer_unordered(PARTITIONS_IN_FLIGHT).try_collect();
    let partitions = loop {
        if let Ok(result) = timeout(REPORT_INTERVAL, &mut all).await {
            break result.map_err(|error| not_rebuilt(node_id, &error))?;
        }
        let read_bytes = rebuild.read_bytes.load(Ordering::Relaxed);
        tracing::info!(broker = node_id, read_bytes, total_bytes, "rebuilding the producer state");
    };
    tracing::info!(broker = node_id, total_bytes, "rebuilt the producer state");
    Ok(Snapshot { partitions, is_rebuilt: true, ..Snapshot::default() })
}

/// A damaged segment is not skipped, because its aborted records would be visible after its repair.
fn not_rebuilt(node_id: i32, error: &SegmentError) -> Problem {
    let fix = match error {
        SegmentError::Store { .. } => "check the store and the network to it",
        _ => "repair that object or accept its loss with `towpath broker audit`",
    };
    Problem::new(format!("cannot rebuild the lost producer state of broker {node_id}: {error}"), fix)
}

/// Applies the accepted losses before `offset`. The audit has put the abort markers of a gap back, unless the
/// gap was too short for all the markers that it had to assume.
fn pass_gaps(log: &mut LogState, gaps: &mut BTreeSet<Gap>, offset: i64) {
    while let Some(gap) = gaps.first().copied().filter(|gap| gap.last_offset < offset) {
        gaps.remove(&gap);
        // The gap may have had any producer's latest epoch and sequence numbers.
        log.producers.0.clear();
        if log.transactions.aborted_from(gap.first_offset).count() as i64 > gap.last_offset - gap.first_offset
        {
            abort_undecided(log);
        }
    }
}

/// Aborts the open transactions without a batch since the last gap, whose markers may never come.
fn abort_undecided(log: &mut LogState) {
    for (producer_id, first_offset) in Vec::from_iter(log.transactions.open()) {
        if !log.producers.0.contains_key(&producer_id) {
            tracing::warn!(producer_id, first_offset, "aborted a transaction whose marker may be lost");
            log.transactions.ended(producer_id, log.log_end - 1, true);
        }
    }
}

impl Rebuild<'_> {
    async fn partition(&self, id: PartitionId) -> Result<(PartitionId, LogState), SegmentError> {
        let mut log = LogState::default();
        let Some(stored) = self.image.segments(id.0, id.1) else { return Ok((id, log)) };
        let accepted = self.image.damage.accepted.iter().filter(|gap| gap.partition == id);
        let mut gaps = accepted.copied().collect();
        for span in stored.spans() {
            for range in self.segments.ranges_of(span).await? {
                self.apply(&range, &mut log, &mut gaps).await?;
            }
        }
        pass_gaps(&mut log, &mut gaps, i64::MAX);
        abort_undecided(&mut log);
        Ok((id, log))
    }

    async fn apply(
        &self,
        range: &SegmentRange,
        log: &mut LogState,
        gaps: &mut BTreeSet<Gap>,
    ) -> Result<(), SegmentError> {
        // Compaction has removed all of its batches.
        if range.length == 0 {
            return Ok(());
        }
        let pages = self.segments.pages(range).await?;
        for chunk in Vec::from_iter(page_chunks(&pages, READ_BYTES_MAX)) {
            for batch in self.segments.pages_uncached(range, chunk).await?.into_iter().flat_map(split) {
                let batch = batch.map_err(|error| SegmentError::Damaged {
                    object: SegmentStore::segment_key(range.object),
                    reason: error.to_string(),
                })?;
                pass_gaps(log, gaps, batch.base_offset());
                log.append(&batch);
            }
        }
        log.transactions.advance(log.log_end);
        self.read_bytes.fetch_add(range.length.into(), Ordering::Relaxed);
        Ok(())
    }
}
