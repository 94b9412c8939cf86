//! What an offset map records for `offsets: identical`. Pure.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use towpath_linker_base::error::Side;
use towpath_offset_map::{SourceOffset, TargetOffset};
use towpath_plans::offsets::PADDING_MAX;

use super::{Both, OffsetMapping, hull, offsets_of};

/// The state of a partition whose plan has, or once had, `offsets: identical`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Alignment {
    /// Nothing is mirrored until the target's log starts where the source's does.
    Filling { since_ms: i64 },
    /// Each record waits until the gap before it is padded.
    Identical,
    /// The partition cannot keep its offsets.
    Translated,
    /// The plan does not ask for identical offsets in this topic.
    Abandoned,
}

impl OffsetMapping {
    pub fn alignment(&self) -> Option<Alignment> {
        self.notes.alignment
    }

    pub fn is_filling(&self) -> bool {
        matches!(self.alignment(), Some(Alignment::Filling { .. }))
    }

    pub fn keeps_offsets(&self) -> bool {
        self.alignment() == Some(Alignment::Identical)
    }

    /// Also finds the records whose offsets differ already.
    pub fn set_alignment(&mut self, alignment: Alignment) {
        self.notes.alignment = Some(alignment);
        self.notes.parted = None;
        self.revision += 1;
        self.write_ahead = self.revision;
        let copies = self.copied().map(|crossing| crossing.offsets.clone());
        let known: Vec<_> = self.map.runs().iter().map(offsets_of).chain(copies).collect();
        for offsets in &known {
            self.note_offsets(offsets);
        }
    }

    /// The map begins at these offsets, so fillers are in no account of the diff.
    pub fn end_filling(&mut self, start: Both<i64>, alignment: Alignment) {
        let end = self.end();
        let start = Both { source: start.source.max(end.source), target: start.target.max(end.target) };
        self.advance(start);
        self.map.advance_start(SourceOffset(start.source), TargetOffset(start.target));
        self.set_alignment(alignment);
        self.was_filled = true;
    }

    /// The target's offsets of fillers that follow an application's record, so that the link cannot delete them.
    pub fn remaining_fillers(&self) -> Option<Range<i64>> {
        self.notes.remaining_fillers.clone()
    }

    pub fn set_remaining_fillers(&mut self, offsets: Range<i64>) {
        self.notes.remaining_fillers = Some(offsets);
        self.revision += 1;
    }

    /// A compacted history has too many gaps to pad. The target is instead filled by the sum of those gaps, and
    /// gets the history without them, so that the ends line up. A record before this offset therefore has a
    /// higher offset on the target, and later records keep their offsets.
    pub fn history_end(&self) -> Option<i64> {
        self.notes.history_end
    }

    /// The target was filled up to this offset, for a compacted history.
    pub fn begin_history(&mut self, target_offset: i64) {
        self.notes.history_end = Some(target_offset);
        self.revision += 1;
    }

    /// The offset that `side` will assign to the next record that is sent.
    pub fn next_assigned(&self, side: Side) -> i64 {
        self.padded_end(side) + self.flight.records
    }

    /// Whether the other side is so far ahead that no gap within these offsets of `origin` needs padding.
    pub fn absorbs_gaps(&self, origin: Side, offsets: &Range<i64>) -> bool {
        let lead = self.end()[origin.other()] - self.end()[origin];
        let length = offsets.end - offsets.start;
        lead >= length && lead >= length + self.known_gaps(origin)
    }

    /// Whether this process has ended the filling.
    pub fn was_filled(&self) -> bool {
        self.was_filled
    }

    /// The ranges that contain every record whose offsets differ, although the partition should keep them.
    pub fn parted(&self) -> Option<&Both<Range<i64>>> {
        self.notes.parted.as_ref()
    }

    /// The same records are at these offsets of the two sides.
    pub(super) fn note_offsets(&mut self, offsets: &Both<Range<i64>>) {
        if let Some(history_end) = &mut self.notes.history_end
            && offsets.source.start < offsets.target.start
            && offsets.target.start <= *history_end
        {
            *history_end = offsets.target.end.max(*history_end);
        } else if self.keeps_offsets() && offsets.source != offsets.target {
            let parted = self.notes.parted.get_or_insert_default();
            parted.source = hull(&parted.source, &offsets.source);
            parted.target = hull(&parted.target, &offsets.target);
        }
    }

    /// Whether both sides have reached `offset`, and have the same records before it.
    pub(super) fn is_identical_at(&self, offset: i64) -> bool {
        let is_settled = |side: Side| {
            (self.start()[side]..=self.end()[side]).contains(&offset)
                && self.strays(side).is_none_or(|uncopied| offset <= uncopied.start)
                && self.copying(side).is_none_or(|copying| offset <= copying.lands_from)
        };
        let parted = self.parted().map(|parted| hull(&parted.source, &parted.target));
        self.keeps_offsets()
            && self.history_end().is_none_or(|end| offset >= end)
            && is_settled(Side::Source)
            && is_settled(Side::Target)
            && parted.is_none_or(|parted| offset <= parted.start || offset >= parted.end)
    }

    /// Whether each known record from `offset` on has the same offset on both sides.
    pub fn is_identical_from(&self, offset: i64) -> bool {
        let is_before = |offsets: &Both<Range<i64>>| offsets.source.end.max(offsets.target.end) <= offset;
        for side in [Side::Source, Side::Target] {
            if self.strays(side).is_some() || self.copying(side).is_some() {
                return false;
            }
        }
        if self.keeps_offsets() {
            return self.history_end().is_none_or(|end| offset >= end) && self.parted().is_none_or(is_before);
        }
        let latest_runs = self.map.runs().iter().rev().map(offsets_of);
        self.end().source == self.end().target
            && [Side::Source, Side::Target].iter().all(|side| self.notes.sides[*side].skipped.is_empty())
            && self.copied().all(|crossing| is_before(&crossing.offsets))
            && latest_runs.take_while(|run| !is_before(run)).all(|run| run.source == run.target)
    }

    /// Whether each record for `side` waits for the padding before it. A long gap does not end identical offsets.
    /// But where they differ already, or a filling has ended early, records do not wait for hours.
    pub fn pads_every_gap(&self, side: Side) -> bool {
        let is_intact = self.parted().is_none() && self.start().source <= self.start().target;
        let gap = self.next_to_mirror(side.other()) - self.end()[side];
        self.keeps_offsets() && (is_intact || gap <= PADDING_MAX)
    }

    /// The padding that `side` needs for all gaps that the mirror has fetched.
    pub fn padding_ahead(&self, side: Side) -> i64 {
        if !self.pads_every_gap(side) {
            return 0;
        }
        (self.end()[side.other()] + self.known_gaps(side.other()) - self.padded_end(side)).max(0)
    }

    fn known_gaps(&self, origin: Side) -> i64 {
        self.notes.sides[origin].skipped.iter().map(|gap| gap.end - gap.start).sum()
    }

    /// Whether copies of direct writes will take offsets after the map's end on `side`. Until then, the size
    /// of a gap is unknown.
    pub fn awaits_copies(&self, side: Side) -> bool {
        self.strays(side.other()).is_some()
            || self.copied().any(|crossing| crossing.offsets[side].end > self.end()[side])
    }
}
