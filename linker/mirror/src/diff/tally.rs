//! Counts the classes of a partition's offsets on both sides. Pure.
//!
//! The offset map divides the work, so that no offset is counted twice. The comparison of ranges classifies
//! the offsets that the map pairs, and advances the *frontier*. [`super::unmapped`] follows it, and
//! classifies all other offsets.

use std::collections::BTreeSet;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use towpath_linker_base::error::Side;
use towpath_plans::diff::{
    Difference, DifferenceKind, OffsetAccount, OffsetClasses, OffsetRange, PartitionProgress, SideAccount,
};

use crate::maps::{Both, Crossing, OffsetMapping};

pub(super) const SIDES: [Side; 2] = [Side::Source, Side::Target];

/// Each side has its own offsets here. A partition without an offset map has identical offsets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Tally {
    from: Both<i64>,
    /// Every mapped offset before these has a class.
    pub(super) frontier: Both<i64>,
    /// Every offset before these has a class.
    pub(super) settled: Both<i64>,
    /// Offsets without a record count as markers here; see `is_compacted`.
    classes: Both<OffsetClasses>,
    /// Whether either side was ever seen to compact the topic. A consumer cannot distinguish a marker from a
    /// removed record.
    pub(super) is_compacted: bool,
}

impl Tally {
    /// Begins at the first offset that either side still has.
    pub(super) fn new(log_start: Both<i64>, mapping: Option<&OffsetMapping>) -> Tally {
        let source = log_start.source.min(counterpart(mapping, Side::Target, log_start.target));
        let target = log_start.target.min(counterpart(mapping, Side::Source, source));
        let from = Both { source, target };
        Tally { from, frontier: from, settled: from, classes: Both::default(), is_compacted: false }
    }

    /// Continues the progress that an earlier version saved of a partition with identical offsets and without
    /// differences.
    pub(super) fn of_equal(progress: &PartitionProgress) -> Tally {
        let mut tally = Tally::new(Both { source: progress.from, target: progress.from }, None);
        let others = progress.through.abs_diff(progress.from).saturating_sub(progress.records);
        let expired = progress.expired.iter().map(OffsetRange::offsets).sum::<u64>().min(others);
        let classes = OffsetClasses {
            equal: progress.records,
            expired,
            marker_or_aborted: others - expired,
            ..OffsetClasses::default()
        };
        tally.advance(progress.through, &classes, None);
        tally.settled = tally.frontier;
        tally
    }

    /// Both sides were read from the frontier up to the source offset `to`.
    pub(super) fn compared(
        &mut self,
        to: i64,
        equal: u64,
        found: &[Difference],
        mapping: Option<&OffsetMapping>,
    ) {
        let range = self.frontier.source..to;
        let mut different = BTreeSet::new();
        for difference in found {
            different.insert(difference.offset);
            if let DifferenceKind::Reordered { target_offset } = difference.kind {
                different.insert(target_offset);
            }
        }
        different.retain(|offset| {
            range.contains(offset)
                && mapping.is_none_or(|mapping| mapping.record(Side::Source, *offset).is_some())
        });
        let different = different.len() as u64;
        let others = mapped(mapping, range) - different;
        // The map may have been trimmed since the records were read. Those offsets count as expired.
        let equal = equal.min(others);
        let classes =
            OffsetClasses { equal, different, marker_or_aborted: others - equal, ..OffsetClasses::default() };
        self.advance(to, &classes, mapping);
    }

    /// One side has deleted the records from the frontier up to the source offset `to`.
    pub(super) fn expired(&mut self, to: i64, mapping: Option<&OffsetMapping>) {
        let expired = mapped(mapping, self.frontier.source..to);
        self.advance(to, &OffsetClasses { expired, ..OffsetClasses::default() }, mapping);
    }

    fn advance(&mut self, to: i64, classes: &OffsetClasses, mapping: Option<&OffsetMapping>) {
        self.classes.source.merge(classes);
        self.classes.target.merge(classes);
        self.frontier.source = to;
        self.follow(mapping);
    }

    /// The target can get unmapped offsets while the source gets none.
    pub(super) fn follow(&mut self, mapping: Option<&OffsetMapping>) {
        let target = counterpart(mapping, Side::Source, self.frontier.source);
        self.frontier.target = self.frontier.target.max(target);
        // If a direct write has expired, the span of its copy must begin where that log starts. Otherwise the
        // copy looks invented.
        let is_cut = |crossing: &Crossing| {
            crossing.records > 0
                && SIDES.iter().any(|&side| crossing.offsets[side].start < self.frontier[side])
                && SIDES.iter().any(|&side| crossing.offsets[side].end > self.frontier[side])
        };
        let cuts_crossing = mapping.is_some_and(|mapping| mapping.crossings().iter().any(is_cut));
        if !cuts_crossing && SIDES.iter().all(|side| self.unclassified(*side) == 0) {
            self.settled = self.frontier;
        }
    }

    /// Adds the classes of the unmapped offsets before `to`.
    pub(super) fn settle(&mut self, to: Both<i64>, classes: &Both<OffsetClasses>) {
        for side in SIDES {
            self.classes[side].merge(&classes[side]);
            self.settled[side] = self.settled[side].max(to[side]);
        }
    }

    /// The number of offsets before the frontier that have no class yet.
    pub(super) fn unclassified(&self, side: Side) -> u64 {
        self.frontier[side].abs_diff(self.from[side]).saturating_sub(self.classes[side].total())
    }

    pub(super) fn has_reached(&self, ends: Both<i64>) -> bool {
        SIDES.iter().all(|side| self.settled[*side] >= ends[*side])
    }

    /// The account for a diff that had to reach `ends`.
    pub(super) fn account(&self, ends: Both<i64>) -> OffsetAccount {
        let [source, target] = SIDES.map(|side| {
            let mut classes = self.classes[side];
            if self.is_compacted {
                classes.compacted += std::mem::take(&mut classes.marker_or_aborted);
            }
            let unsettled = self.frontier[side].abs_diff(self.settled[side]);
            let arrived_later =
                if self.settled[side] >= ends[side] { self.unclassified(side).min(unsettled) } else { 0 };
            SideAccount {
                from: self.from[side],
                to: self.frontier[side].max(ends[side]),
                classes,
                arrived_later,
            }
        });
        OffsetAccount::balanced(source, target)
    }
}

fn counterpart(mapping: Option<&OffsetMapping>, side: Side, offset: i64) -> i64 {
    mapping.map_or(offset, |mapping| mapping.next_counterpart(side, offset))
}

/// The number of these source offsets that have a counterpart.
fn mapped(mapping: Option<&OffsetMapping>, offsets: Range<i64>) -> u64 {
    let all = offsets.end.abs_diff(offsets.start);
    all - mapping.map_or(0, |mapping| length(&mapping.unmapped(Side::Source, offsets)))
}

pub(super) fn length(ranges: &[Range<i64>]) -> u64 {
    ranges.iter().map(|range| range.end.abs_diff(range.start)).sum()
}
