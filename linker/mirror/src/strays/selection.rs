//! Selects the direct writes among fetched batches, and forms the batches of their copies. Pure.
//!
//! A selection stays valid while a worker fetches. Its offsets precede the end of the offset map, which only
//! grows at that end, and the map has each of the link's producer IDs before a batch with that ID is sent.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use towpath_wire::batch::{BatchError, views};
use towpath_wire::client::admin::ReadBatches;
use towpath_wire::private::is_forwarded_by;

use crate::maps::Author;
use crate::outgoing_batches::{Gaps, Merging, OutgoingBatch, SizeLimit};

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum ReadPurpose {
    /// Only the offsets are needed, so no batches are merged.
    Count,
    Copy(SizeLimit),
}

#[derive(Serialize, Deserialize)]
pub(super) struct Selection {
    pub offsets: Range<i64>,
    /// The parts of `offsets` without a counterpart, in order.
    pub unmapped: Vec<Range<i64>>,
    pub own_producers: Vec<i64>,
    /// The producer of the mirrored records on this side.
    pub mirror: Option<Author>,
    /// A late batch of an earlier epoch is harmless in a repartition topic, where a purge has ended that epoch.
    pub ignores_earlier_epochs: bool,
    /// The ID of a target that forwards producers. If such a request timed out, its producer has retried it.
    pub forwarder: Option<String>,
    pub keeps_offsets: bool,
    pub purpose: ReadPurpose,
}

/// The direct writes of one fetch, without their bytes.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct SelectedWrites {
    /// The offsets that the fetch has covered. Earlier offsets of the selection were deleted.
    pub(super) offsets: Range<i64>,
    pub(super) batches: Vec<BatchOutline>,
    /// The offset of an unmapped batch of the mirror, which the broker must have appended twice.
    pub(super) repeated_batch: Option<i64>,
    /// Whether the log cleaner has removed records at unmapped offsets.
    #[serde(default)]
    pub(super) has_gaps: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) struct BatchOutline {
    pub bytes: usize,
    pub timestamp_ms: i64,
    pub parts: Vec<RecordRun>,
}

/// Direct writes with no other record between them.
#[derive(Serialize, Deserialize)]
pub(super) struct RecordRun {
    pub offsets: Range<i64>,
    pub records: i64,
}

impl BatchOutline {
    fn of(outgoing_batches: &[OutgoingBatch], bytes: usize) -> BatchOutline {
        let mut parts: Vec<RecordRun> = Vec::new();
        for outgoing in outgoing_batches {
            match parts.last_mut() {
                Some(last) if last.offsets.end == outgoing.offsets.start => {
                    last.offsets.end = outgoing.offsets.end;
                    last.records += outgoing.records();
                }
                Some(_) | None => {
                    parts.push(RecordRun { offsets: outgoing.offsets.clone(), records: outgoing.records() })
                }
            }
        }
        let timestamp_ms =
            outgoing_batches.iter().map(|outgoing| outgoing.batch.max_timestamp_ms()).max().unwrap_or(-1);
        BatchOutline { bytes, timestamp_ms, parts }
    }

    pub fn offsets(&self) -> Range<i64> {
        let ends = self.parts.first().zip(self.parts.last());
        ends.map_or(0..0, |(first, last)| first.offsets.start..last.offsets.end)
    }

    pub fn records(&self) -> i64 {
        self.parts.iter().map(|part| part.records).sum()
    }
}

impl Selection {
    /// For a copy, also returns the batch of each outline. `read` is `None` if all offsets were deleted.
    pub fn apply(
        &self,
        read: Option<ReadBatches>,
    ) -> Result<(SelectedWrites, Vec<OutgoingBatch>), BatchError> {
        let end = self.offsets.end;
        let Some(read) = read else {
            return Ok((SelectedWrites { offsets: end..end, ..SelectedWrites::default() }, Vec::new()));
        };
        let offsets = read.from..read.next_offset().min(end);
        let repeated_batch = self.mirror.and_then(|mirror| {
            let batches = views(&read.records).map_while(Result::ok);
            let mirrored = batches.filter(|it| {
                it.producer_id() == mirror.id
                    && (it.producer_epoch() == mirror.epoch || !self.ignores_earlier_epochs)
            });
            mirrored.map(|batch| batch.base_offset()).find(|offset| self.is_unmapped(*offset))
        });
        let has_gaps = self.has_gaps(&read);
        let ReadPurpose::Copy(limit) = self.purpose else {
            let all = BatchOutline::of(&self.outgoing_batches(read, SizeLimit::default())?, 0);
            return Ok((
                SelectedWrites { offsets, batches: vec![all], repeated_batch, has_gaps },
                Vec::new(),
            ));
        };
        let outgoing_batches = self.outgoing_batches(read, limit)?;
        let mut batches = Vec::new();
        let mut copies = Vec::new();
        for mut mergeable in outgoing_batches
            .chunk_by(|one, next| !self.keeps_offsets || one.offsets.end == next.offsets.start)
        {
            while let Some((copy, count)) = OutgoingBatch::merge_first(mergeable.iter(), limit, Merging::NEAR)
            {
                batches.push(BatchOutline::of(&mergeable[..count], copy.batch.size_bytes()));
                copies.push(copy);
                mergeable = &mergeable[count..];
            }
        }
        Ok((SelectedWrites { offsets, batches, repeated_batch, has_gaps }, copies))
    }

    fn has_gaps(&self, read: &ReadBatches) -> bool {
        let mut next = read.from;
        for batch in views(&read.records).map_while(Result::ok) {
            let is_whole = i64::from(batch.record_count()) == batch.next_offset() - batch.base_offset();
            let gap = next..if is_whole { batch.base_offset() } else { batch.next_offset() };
            if !gap.is_empty() && self.unmapped.iter().any(|it| it.start < gap.end && gap.start < it.end) {
                return true;
            }
            next = batch.next_offset();
        }
        false
    }

    fn is_unmapped(&self, offset: i64) -> bool {
        let next = self.unmapped.partition_point(|range| range.end <= offset);
        self.unmapped.get(next).is_some_and(|range| range.contains(&offset))
    }

    fn outgoing_batches(
        &self,
        read: ReadBatches,
        limit: SizeLimit,
    ) -> Result<Vec<OutgoingBatch>, BatchError> {
        let from = read.from;
        let gaps = if self.keeps_offsets { Gaps::Kept } else { Gaps::Closed };
        let is_direct_write = |records: Range<i64>| {
            from <= records.start && records.end <= self.offsets.end && self.is_unmapped(records.start)
        };
        let mut outgoing_batches = Vec::new();
        for batch in read.into_committed().take_while(|batch| batch.base_offset() < self.offsets.end) {
            let is_forwarded = self
                .forwarder
                .as_ref()
                .is_some_and(|cluster_id| is_forwarded_by(batch.producer_id(), cluster_id));
            if !is_forwarded && !self.own_producers.contains(&batch.producer_id()) {
                outgoing_batches.extend(OutgoingBatch::of(&batch, limit, gaps, is_direct_write)?);
            }
        }
        Ok(outgoing_batches)
    }
}

#[cfg(test)]
mod tests {
    use towpath_wire::batch::BatchBuilder;
    use towpath_wire::private::cluster_bits;

    use super::*;

    const OWN: i64 = 7;

    /// Each batch has two records.
    fn fetched(from: i64) -> Option<ReadBatches> {
        let mut records = Vec::new();
        let forwarded = (1 << 62) | cluster_bits("target");
        for (index, producer_id) in [1, 2, OWN, 1, forwarded, 1, 1].into_iter().enumerate() {
            let mut batch = BatchBuilder::new(2 * index as i64).producer(producer_id, 0, 0);
            batch.append(1, None, Some(b"a"), &[]);
            batch.append(1, None, Some(b"b"), &[]);
            records.extend_from_slice(&batch.build().unwrap());
        }
        Some(ReadBatches { from, records: records.into(), aborted: Vec::new() })
    }

    fn selection() -> Selection {
        Selection {
            offsets: 0..11,
            unmapped: vec![0..6, 8..11],
            own_producers: vec![OWN],
            mirror: None,
            ignores_earlier_epochs: false,
            forwarder: Some("target".to_owned()),
            keeps_offsets: false,
            purpose: ReadPurpose::Copy(SizeLimit::default()),
        }
    }

    #[test]
    fn deleted_mapped_forwarded_later_and_own_records_are_not_selected() {
        for purpose in [ReadPurpose::Count, ReadPurpose::Copy(SizeLimit::default())] {
            let (selected, _) = Selection { purpose, ..selection() }.apply(fetched(1)).unwrap();
            assert_eq!((selected.offsets, selected.batches.len()), (1..11, 1));
            let parts = selected.batches[0].parts.iter().map(|part| (part.offsets.clone(), part.records));
            assert_eq!(Vec::from_iter(parts), [(1..4, 3), (10..11, 1)]);
        }
    }

    #[test]
    fn only_an_unmapped_batch_of_the_mirror_is_a_repetition() {
        let mirror = Some(Author { id: OWN, epoch: 1, sequence: 2 });
        for (unmapped, expected) in [(vec![0..6, 8..11], Some(4)), (vec![0..4, 8..11], None)] {
            let (selected, _) = Selection { mirror, unmapped, ..selection() }.apply(fetched(0)).unwrap();
            assert_eq!(selected.repeated_batch, expected);
        }
    }

    #[test]
    fn a_copy_that_keeps_its_offsets_ends_at_each_gap() {
        let (selected, copies) = Selection { keeps_offsets: true, ..selection() }.apply(fetched(0)).unwrap();
        let expected = [(0..4, 4), (10..11, 1)];
        assert_eq!(Vec::from_iter(selected.batches.iter().map(|it| (it.offsets(), it.records()))), expected);
        assert_eq!(Vec::from_iter(copies.iter().map(|it| (it.offsets.clone(), it.records()))), expected);
    }

    #[test]
    fn a_fetch_covers_no_offsets_after_its_last_batch() {
        let (selected, _) = Selection { offsets: 0..100, ..selection() }.apply(fetched(0)).unwrap();
        assert_eq!(selected.offsets, 0..14);
    }
}
