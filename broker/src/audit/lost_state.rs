//! Finds the aborted transactions whose markers were in a gap. If the producer state is lost too, the gap may
//! have had the abort marker of any transaction that was open there, so each of those gets one.

use std::collections::{BTreeSet, HashMap};

use towpath_env::Problem;
use towpath_wire::batch::split;

use super::assess::content;
use super::salvage::{Salvaged, salvage};
use crate::metadata::entry::Gap;
use crate::metadata::{Image, PartitionId, SegmentRange};
use crate::partition::log_state::LogState;
use crate::partition::stored_states;
use crate::storage::{SegmentError, SegmentStore};

pub(super) type States = HashMap<PartitionId, LogState>;

pub(super) async fn states_of(
    image: &Image,
    segments: &SegmentStore,
    partitions: BTreeSet<PartitionId>,
) -> Result<States, Problem> {
    let mut stored = stored_states(image, segments).await?;
    let mut states = States::new();
    for id in partitions {
        let state = match stored.remove(&id) {
            Some(state) => state,
            None => assume_aborts(image, segments, id).await.map_err(super::repair::interrupted)?,
        };
        states.insert(id, state);
    }
    Ok(states)
}

async fn assume_aborts(
    image: &Image,
    segments: &SegmentStore,
    id: PartitionId,
) -> Result<LogState, SegmentError> {
    let mut log = LogState::default();
    let Some(stored) = image.segments(id.0, id.1) else { return Ok(log) };
    for range in segments.ranges_from(stored, 0, usize::MAX).await? {
        let Salvaged { batches, mut gaps, .. } = read(image, segments, range).await?;
        for batch in batches {
            gaps.extract_if(.., |gap| gap.last_offset < batch.base_offset())
                .for_each(|gap| abort_open(&mut log, gap));
            log.append(&batch);
        }
        gaps.into_iter().for_each(|gap| abort_open(&mut log, gap));
    }
    Ok(log)
}

fn abort_open(log: &mut LogState, gap: Gap) {
    for (marker, (producer_id, _)) in (gap.first_offset..).zip(Vec::from_iter(log.transactions.open())) {
        log.transactions.ended(producer_id, marker.min(gap.last_offset), true);
    }
}

async fn read(image: &Image, segments: &SegmentStore, range: SegmentRange) -> Result<Salvaged, SegmentError> {
    let pages = async { segments.pages_uncached(&range, &segments.pages(&range).await?).await };
    match pages.await {
        Ok(pages) => Ok(Salvaged {
            range,
            batches: pages.into_iter().flat_map(split).flatten().collect(),
            gaps: Vec::new(),
        }),
        Err(error) if error.is_damage() => {
            salvage(image, &[range], &content(segments, range.object).await?).pop().ok_or(error)
        }
        Err(error) => Err(error),
    }
}
