//! Applies the offset map's [`FenceStep`] to a chunk, before the map skips any of the chunk's offsets.

use std::ops::{ControlFlow, Range};

use towpath_linker_base::error::Side;
use towpath_wire::batch::BatchError;

use super::QueuedRecords;
use crate::maps::{FenceStep, OffsetMapping};
use crate::outgoing_batches::{Gaps, OutgoingBatch, SizeLimit, committed};
use crate::partition::chunk::Batches;
use crate::partition::replicator::{FetchedRange, Replicator};
use crate::workers::outline::{RecordRun, gapless_end, runs_of};

/// Continues with the offset up to which the chunk is mirrored as usual, or breaks with the records to queue instead.
///
/// # Errors
/// A batch is corrupt.
pub(super) fn check(
    replicator: &Replicator,
    mapping: &mut OffsetMapping,
    origin: Side,
    range: &FetchedRange,
    batches: &Batches,
) -> Result<ControlFlow<Vec<QueuedRecords>, i64>, BatchError> {
    let has_gaps = || match batches {
        Batches::InService(records, _) => gapless_end(records, range.from) < range.to,
        Batches::InWorker(_, outline) => outline.gapless_end < range.to,
    };
    let may_need_fence =
        mapping.is_fencing(origin) || (mapping.may_have_sent(origin, range.from) && has_gaps());
    if !may_need_fence {
        return Ok(ControlFlow::Continue(range.to));
    }
    let mut fetched = Vec::new();
    let mut runs = match batches {
        Batches::InService(records, aborted) => {
            fetched.extend(committed(records.clone(), aborted.clone()));
            runs_of(&fetched, &mapping.own_producers(origin).collect())?
        }
        Batches::InWorker(records, _) if records.is_outdated(mapping, origin) => {
            replicator.rewind(range.generation);
            return Ok(ControlFlow::Break(Vec::new()));
        }
        Batches::InWorker(_, outline) => outline.runs.clone(),
    };
    runs.retain(|run| run.link_producer.is_none_or(|id| !mapping.is_own(origin, id)));
    let offsets: Vec<Range<i64>> = runs.iter().map(|run| run.offsets.clone()).collect();
    let mut queued = Vec::new();
    match mapping.fence_step(origin, range.from..range.to, &offsets, replicator.readable_end()) {
        FenceStep::MirrorTo(to) => return Ok(ControlFlow::Continue(to)),
        FenceStep::Discard => {}
        FenceStep::Rewind => replicator.rewind(range.generation),
        FenceStep::Probe(offset) => {
            let probe = offset..offset + 1;
            if let Batches::InWorker(records, _) = batches {
                let run = runs.into_iter().find(|run| run.offsets.contains(&offset));
                let run = run.map(|run| RecordRun { offsets: probe, ..run });
                queued.extend(run.map(|run| QueuedRecords::InWorker(records.clone(), run)));
            } else if let Some(batch) = fetched.iter().find(|batch| offset < batch.next_offset()) {
                let outgoing =
                    OutgoingBatch::of(batch, SizeLimit::default(), Gaps::Closed, |records| records == probe)?;
                queued.extend(outgoing.into_iter().map(QueuedRecords::InService));
            }
        }
    }
    Ok(ControlFlow::Break(queued))
}
