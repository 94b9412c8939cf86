//! What the service learns about the batches that a worker has fetched from one partition. Pure.
//!
//! An outline grows with the gaps between the records, and not with the number of batches.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use towpath_linker_base::error::Side;
use towpath_wire::batch::{Batch, BatchError, views};

use super::call::Handle;
use crate::arrivals::ArrivalEvent;
use crate::maps::OffsetMapping;
use crate::outgoing_batches::DECOMPRESSED_BATCH_BYTES_MAX;

/// A grant consists of whole runs, so longer runs would leave room for few partitions in a job.
const RUN_BYTES_MAX: usize = 256 << 10;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Outline {
    /// The size of the complete batches.
    pub bytes: usize,
    /// The offset after the last complete batch, and that batch's leader epoch.
    pub end: Option<(i64, i32)>,
    pub timestamp_ms: i64,
    pub arrivals: Vec<ArrivalEvent>,
    /// Empty unless the link writes as a producer.
    pub runs: Vec<RecordRun>,
    /// See [`gapless_end`].
    #[serde(default)]
    pub gapless_end: i64,
}

/// Consecutive offsets, each of which has a committed record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecordRun {
    pub offsets: Range<i64>,
    pub bytes: usize,
    /// The lowest of its batches' timestamps.
    pub timestamp_ms: i64,
    /// The producer ID, if the fetch has named it as one of the link's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link_producer: Option<i64>,
}

/// One partition of a fetch whose batches a worker retains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecordsId {
    pub job: u64,
    pub index: usize,
}

/// The worker frees the batches of a fetch when this is dropped.
pub(crate) struct RetainedFetch {
    pub handle: Handle,
    /// The producer IDs that the worker has searched for.
    pub link_producers: BTreeSet<i64>,
}

#[derive(Clone)]
pub(crate) struct RetainedRecords {
    pub fetch: Arc<RetainedFetch>,
    pub index: usize,
}

impl RetainedRecords {
    /// Whether the link got another producer ID during the fetch, so that the worker may have taken the link's own
    /// copies for an application's records.
    pub fn is_outdated(&self, mapping: &OffsetMapping, origin: Side) -> bool {
        mapping.own_producers(origin).any(|id| !self.fetch.link_producers.contains(&id))
    }

    pub fn id(&self) -> RecordsId {
        RecordsId { job: self.fetch.handle.id, index: self.index }
    }
}

/// The log cleaner has removed no record or marker of a fetch from offset `from` up to this offset.
pub(crate) fn gapless_end(records: &[u8], from: i64) -> i64 {
    let mut end = from;
    for batch in views(records).map_while(Result::ok) {
        if batch.base_offset() > end
            || i64::from(batch.record_count()) < batch.next_offset() - batch.base_offset()
        {
            break;
        }
        end = end.max(batch.next_offset());
    }
    end
}

/// The runs of committed batches.
///
/// # Errors
/// A batch is corrupt. Its header would make the offset map skip the wrong offsets.
pub(crate) fn runs_of(
    batches: &[Batch],
    link_producers: &BTreeSet<i64>,
) -> Result<Vec<RecordRun>, BatchError> {
    let mut runs: Vec<RecordRun> = Vec::new();
    let mut push = |new: RecordRun| match runs.last_mut() {
        Some(last)
            if last.offsets.end == new.offsets.start
                && last.link_producer == new.link_producer
                && last.bytes < RUN_BYTES_MAX =>
        {
            last.offsets.end = new.offsets.end;
            last.bytes += new.bytes;
            last.timestamp_ms = last.timestamp_ms.min(new.timestamp_ms);
        }
        Some(_) | None => runs.push(new),
    };
    for batch in batches {
        batch.check_crc()?;
        let link_producer = link_producers.get(&batch.producer_id()).copied();
        let timestamp_ms = batch.max_timestamp_ms();
        let offsets = batch.base_offset()..batch.next_offset();
        if i64::from(batch.record_count()) == offsets.end - offsets.start {
            push(RecordRun { offsets, bytes: batch.size_bytes(), timestamp_ms, link_producer });
            continue;
        }
        let bytes = batch.size_bytes().div_ceil(batch.record_count().max(1) as usize);
        for record in batch.records(DECOMPRESSED_BATCH_BYTES_MAX)? {
            let offset = record?.offset;
            push(RecordRun { offsets: offset..offset + 1, bytes, timestamp_ms, link_producer });
        }
    }
    Ok(runs)
}

/// As [`crate::outgoing_batches::to_mirror`]: the parts of `runs` to produce. The offset map skips the rest
/// of `offsets`.
pub(crate) fn runs_to_mirror(
    runs: &[RecordRun],
    offsets: Range<i64>,
    origin: Side,
    mapping: &mut OffsetMapping,
) -> Vec<RecordRun> {
    let mut wanted = Vec::new();
    let mut next = offsets.start;
    for run in runs {
        if run.link_producer.is_some_and(|id| mapping.is_own(origin, id)) {
            continue;
        }
        let length = run.offsets.end.abs_diff(run.offsets.start);
        while let Some(part) =
            mapping.first_unmirrored(origin, next.max(run.offsets.start)..run.offsets.end.min(offsets.end))
        {
            mapping.skip(origin, next..part.start);
            next = part.end;
            let bytes = (run.bytes as u64 * part.end.abs_diff(part.start)).div_ceil(length) as usize;
            wanted.push(RecordRun { offsets: part, bytes, ..*run });
        }
    }
    mapping.skip(origin, next..offsets.end);
    wanted
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use towpath_wire::batch::{BatchBuilder, patch_producer_id};
    use uuid::Uuid;

    use super::*;
    use crate::maps::{Author, Both, incarnation};
    use crate::outgoing_batches::{OutgoingBatch, SizeLimit, to_mirror};

    const LINK_PRODUCER: i64 = 2;

    fn batch(offsets: Range<i64>, producer_id: i64) -> Batch {
        let mut builder = BatchBuilder::new(offsets.start);
        for offset in offsets {
            builder.append(1, None, Some(&offset.to_be_bytes()), &[]);
        }
        let mut bytes = builder.build().unwrap();
        patch_producer_id(&mut bytes, producer_id);
        Batch::new(bytes.freeze()).unwrap()
    }

    fn original_offsets(outgoing: &OutgoingBatch) -> Vec<i64> {
        let values = outgoing
            .batch
            .records(DECOMPRESSED_BATCH_BYTES_MAX)
            .unwrap()
            .map(|it| it.unwrap().value.unwrap());
        values.map(|value| i64::from_be_bytes(value[..].try_into().unwrap())).collect()
    }

    proptest! {
        #[test]
        fn an_outline_selects_and_skips_the_same_offsets_as_the_batches(
            shapes in vec((0..3_i64, 1..6_i64, 0..4_i64), 1..12),
            skipped in vec((0..50_i64, 1..4_i64), 0..4),
            from in 0..3_i64,
            mirrored_to in 0..8_i64,
        ) {
            let mut batches = Vec::new();
            let mut end = 0;
            for (gap, records, producer_id) in shapes {
                batches.push(batch(end + gap..end + gap + records, producer_id));
                end += gap + records;
            }
            let start = Both { source: mirrored_to, target: 0 };
            let mut local = OffsetMapping::new(incarnation(Uuid::nil(), Uuid::nil()), start);
            local.set_copier_of(Side::Target, Author { id: LINK_PRODUCER, epoch: 0, sequence: 0 });
            for (offset, length) in skipped {
                local.skip(Side::Source, offset..offset + length);
            }
            let mut remote = local.clone();

            // Another partition of the fetch has the link's producer ID 3.
            let runs = runs_of(&batches, &BTreeSet::from([LINK_PRODUCER, 3])).unwrap();
            let runs = runs_to_mirror(&runs, from..end, Side::Source, &mut remote);
            let outgoing_batches = to_mirror(batches.into_iter(), from..end, Side::Source, SizeLimit::default(), &mut local);

            let expected: Vec<i64> = outgoing_batches.unwrap().iter().flat_map(original_offsets).collect();
            prop_assert_eq!(Vec::from_iter(runs.into_iter().flat_map(|run| run.offsets)), expected);
            for offset in 0..end {
                let [local, remote] = [&local, &remote].map(|it| it.is_any_skipped_or_mirrored(Side::Source, &(offset..offset + 1)));
                prop_assert_eq!(local, remote, "offset {}", offset);
            }
        }
    }
}
