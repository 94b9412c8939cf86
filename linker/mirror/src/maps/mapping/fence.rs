//! Keeps a sequence number from standing for two different records. Pure.
//!
//! A batch with an unknown outcome can still reach the broker, and the map identifies its records only by their
//! sequence numbers. If the log cleaner has removed one of these records when the link fetches them again, skipping
//! that offset would give each later record the number of its predecessor. A new epoch alone is no fence, because a
//! broker accepts the old epoch until it has appended a batch of the new one.
//!
//! However, a broker appends only one batch at each sequence number. The link therefore mirrors the records before
//! the gap, and then sends the first record after the gap alone, as a *probe*. The log shows which batch has won:
//!
//! - If the late batch has won, the map has not skipped the gap, and maps that batch as usual.
//! - If the probe has won, the late batch is out of sequence. The map skips the gap, and a new epoch begins, so that
//!   the sequence never reaches the batches that followed the late one.

use std::ops::Range;

use towpath_linker_base::error::Side;

use super::{OffsetMapping, TailBatch};

/// What the link does with a fetched range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FenceStep {
    /// The offsets before this one are mirrored or skipped as usual.
    MirrorTo(i64),
    /// Only the record at this offset is sent.
    Probe(i64),
    Discard,
    /// The partition must be fetched again from the end of the map.
    Rewind,
}

impl OffsetMapping {
    /// The origin's offset of the probe, until the log shows which batch has its sequence number.
    pub fn probe(&self, origin: Side) -> Option<i64> {
        let gap = self.notes.sides[origin].probed_gap.as_ref()?;
        (gap.start == self.end()[origin]).then_some(gap.end)
    }

    /// The origin's offset of the first record that is neither mirrored nor known to be removed.
    pub(super) fn next_to_mirror(&self, origin: Side) -> i64 {
        self.probe(origin).unwrap_or(self.end()[origin])
    }

    /// Whether a batch of the current epoch may have a record at or after `offset` that the map lacks.
    pub fn may_have_sent(&self, origin: Side, offset: i64) -> bool {
        offset.max(self.end()[origin]) < self.numbered_to[origin]
    }

    pub fn is_fencing(&self, origin: Side) -> bool {
        self.flight.stops_at.is_some() || self.flight.searched_to.is_some() || self.probe(origin).is_some()
    }

    /// Whether the records from `offset` on must wait for the records before a gap, or for the probe.
    pub fn is_behind_fence(&self, origin: Side, offset: i64) -> bool {
        let follows_probe = self.probe(origin).is_some_and(|probe| offset > probe);
        self.flight.stops_at.is_some_and(|gap| offset >= gap)
            || (follows_probe && self.flight.searched_to.is_none())
    }

    /// Returns true once, when the records before a gap are mirrored. The partition must then be rewound.
    pub fn take_reached_gap(&mut self, origin: Side) -> bool {
        let end = self.end()[origin];
        self.flight.stops_at.take_if(|gap| *gap <= end).is_some()
    }

    /// Decides about the `fetched` offsets, whose records to mirror are in the sorted ranges `records`.
    pub fn fence_step(
        &mut self,
        origin: Side,
        fetched: Range<i64>,
        records: &[Range<i64>],
        readable_end: i64,
    ) -> FenceStep {
        if self.is_behind_fence(origin, fetched.start) {
            return FenceStep::Discard;
        }
        let end = self.end()[origin];
        if self.flight.searched_to.is_none() && self.probe(origin).is_none() {
            let new_gap =
                self.first_new_gap(origin, &fetched, records).filter(|gap| self.may_have_sent(origin, *gap));
            let Some(gap) = new_gap.into_iter().chain(self.flight.stops_at).min() else {
                return FenceStep::MirrorTo(fetched.end);
            };
            if gap > end {
                self.flight.stops_at = Some(gap);
                return FenceStep::MirrorTo(gap.min(fetched.end));
            }
        }
        // A replica may still have records that precede an earlier probe, which can arrive late too.
        let from = self.flight.searched_to.take().unwrap_or(end).max(self.next_to_mirror(origin));
        if self.flight.stops_at.take().is_some()
            || fetched.start > from
            || self.flight.records > 0
            || self.renew_if_exhausted(origin.other())
        {
            return FenceStep::Rewind;
        }
        if let Some(first) =
            records.iter().find_map(|run| self.first_unmirrored(origin, run.start.max(from)..run.end))
        {
            self.notes.sides[origin].probed_gap = Some(end..first.start);
            self.revision += 1;
            self.write_ahead = self.revision;
            return FenceStep::Probe(first.start);
        }
        if fetched.end < readable_end {
            self.flight.searched_to = Some(fetched.end.max(from));
            return FenceStep::Discard;
        }
        self.skip_without_probe(origin, fetched.start);
        FenceStep::MirrorTo(fetched.end)
    }

    /// The first of the `fetched` offsets that has no record to mirror, and is not skipped yet.
    fn first_new_gap(&self, origin: Side, fetched: &Range<i64>, records: &[Range<i64>]) -> Option<i64> {
        let starts = [fetched.start].into_iter().chain(records.iter().map(|run| run.end.max(fetched.start)));
        let ends = records.iter().map(|run| run.start).chain([fetched.end]);
        starts
            .zip(ends)
            .find_map(|(start, end)| self.first_unmirrored(origin, start..end))
            .map(|gap| gap.start)
    }

    /// Skips the offsets before `to`, while no batch is in flight. If a late batch is still appended, its old epoch
    /// keeps it out of the map.
    pub fn skip_without_probe(&mut self, origin: Side, to: i64) {
        if self.may_have_sent(origin, 0) {
            self.renew_author(origin.other());
        }
        self.skip(origin, 0..to);
    }

    fn renew_author(&mut self, side: Side) {
        if let Some(author) = self.author(side) {
            self.set_author(side, author.renewed());
        }
    }

    /// As [`OffsetMapping::reconcile_tail`], if the link's first batch in the tail is the probe.
    ///
    /// # Errors
    /// As [`OffsetMapping::reconcile_tail`]. A further batch of the link is a late one, and contradicts the map.
    pub fn reconcile_probe(&mut self, side: Side, batches: &[TailBatch], end: i64) -> Result<(), i64> {
        if let Some(late) = batches.iter().filter(|batch| batch.sequence.is_some()).nth(1) {
            return Err(late.offsets.start);
        }
        self.skip(side.other(), 0..self.next_to_mirror(side.other()));
        self.reconcile_tail(side, batches, end)?;
        self.renew_author(side);
        Ok(())
    }
}
