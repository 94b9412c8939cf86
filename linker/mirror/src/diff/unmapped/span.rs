//! Pairs the direct writes in a span of both logs with their copies. Pure.
//!
//! The offset map joins old crossings, so it does not say which copy belongs to which direct write. The
//! records are paired by their contents instead. That also keeps the result independent of the code that
//! copied them.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use towpath_linker_base::error::Side;
use towpath_plans::diff::{CompactedDiff, ContentDigest, Difference, DifferenceKind, OffsetClasses, Record};

use super::super::tally::{SIDES, Tally, length};
use crate::maps::{Both, Crossing, OffsetMapping};

/// Further records that are out of order count as equal. The verdict is `fail` already.
const REORDERED_MAX: usize = 1 << 16;

/// What is kept of a record until its counterpart has been read.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Fingerprint {
    pub(super) offset: i64,
    pub(super) content: ContentDigest,
    pub(super) key: Option<[u8; 32]>,
    pub(super) timestamp_ms: i64,
    pub(super) is_tombstone: bool,
}

impl Fingerprint {
    pub(super) fn of(record: &Record) -> Fingerprint {
        Fingerprint {
            offset: record.offset,
            content: record.content(),
            key: record.key.as_deref().map(CompactedDiff::key_name),
            timestamp_ms: record.timestamp_ms,
            is_tombstone: record.value.is_none(),
        }
    }
}

/// The unmapped offsets from the settled offsets of a [`Tally`] up to `to`. The span contains the copy of
/// each of its direct writes, and the original of each of its copies.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Span {
    pub(super) bounds: Bounds,
    sides: Both<SpanSide>,
    pub(super) classes: Both<OffsetClasses>,
    /// The offsets of the pair that was found last.
    last_pair: Both<i64>,
    reordered: Vec<Difference>,
    /// Whether any record was left without a counterpart.
    has_unpaired: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Bounds {
    pub(super) from: Both<i64>,
    pub(super) to: Both<i64>,
    /// The log start offsets when the span was last read.
    pub(super) log_start: Both<i64>,
    pub(super) crossings: Vec<Crossing>,
    /// Whether records were given up to limit memory. Their counterparts may still follow.
    pub(super) has_overflowed: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct SpanSide {
    unread: VecDeque<Range<i64>>,
    /// The number of unmapped offsets that were read. A record's *rank* is this number at its offset.
    read: u64,
    paired_rank: u64,
    /// Records without a counterpart so far, with their ranks.
    #[serde(serialize_with = "to_list", deserialize_with = "from_list")]
    unpaired: ByContent,
}

type ByContent = BTreeMap<(ContentDigest, i64), (Fingerprint, u64)>;

/// The keys of a JSON object must be strings.
fn to_list<S: Serializer>(records: &ByContent, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(records.values())
}

fn from_list<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ByContent, D::Error> {
    let records = Vec::<(Fingerprint, u64)>::deserialize(deserializer)?;
    Ok(records.into_iter().map(|(record, rank)| ((record.content, record.offset), (record, rank))).collect())
}

impl Span {
    /// The longest span before the frontier; `None` if it is empty. In the sorted ranges `vacant`, the
    /// comparison of ranges has found no unmapped record, so they are not read again.
    pub(super) fn open(
        tally: &Tally,
        mapping: &OffsetMapping,
        vacant: &Both<Vec<Range<i64>>>,
    ) -> Option<Span> {
        let from = tally.settled;
        let mut to = end_of_span(tally.frontier, mapping);
        let mut sides = Both::<SpanSide>::default();
        let mut classes = Both::<OffsetClasses>::default();
        for side in SIDES {
            let frontier = tally.frontier[side];
            let start = mapping.start()[side].min(frontier).max(from[side]);
            to[side] = to[side].max(start);
            if to[side] == from[side] {
                continue;
            }
            // The map forgets the offsets that both sides have deleted. Nothing else explains an offset that
            // it does not list.
            let unlisted =
                tally.unclassified(side).saturating_sub(length(&mapping.unmapped(side, start..frontier)));
            classes[side].expired = unlisted.min(start.abs_diff(from[side]));
            classes[side].not_compared = unlisted - classes[side].expired;
            for gap in mapping.unmapped(side, start..to[side]) {
                let around = vacant[side].get(vacant[side].partition_point(|range| range.end < gap.end));
                // An open transaction may have hidden direct writes from that comparison.
                let has_direct_writes =
                    mapping.crossings().iter().any(|one| overlap(&one.offsets[side], &gap));
                if around.is_some_and(|range| range.start <= gap.start) && !has_direct_writes {
                    classes[side].marker_or_aborted += gap.end.abs_diff(gap.start);
                } else {
                    sides[side].unread.push_back(gap);
                }
            }
        }
        if to == from {
            return None;
        }
        let is_inside =
            |one: &&Crossing| SIDES.iter().any(|&side| overlap(&one.offsets[side], &(from[side]..to[side])));
        let crossings = mapping.crossings().iter().filter(is_inside).cloned().collect();
        Some(Span {
            bounds: Bounds { from, to, log_start: mapping.start(), crossings, has_overflowed: false },
            sides,
            classes,
            last_pair: Both { source: -1, target: -1 },
            reordered: Vec::new(),
            has_unpaired: false,
        })
    }

    pub(super) fn is_read(&self) -> bool {
        self.sides.source.unread.is_empty() && self.sides.target.unread.is_empty()
    }

    pub(super) fn offsets_read(&self) -> u64 {
        self.sides.source.read + self.sides.target.read
    }

    pub(super) fn offsets_unread(&self) -> u64 {
        let gaps = self.sides.source.unread.iter().chain(&self.sides.target.unread);
        gaps.map(|gap| gap.end.abs_diff(gap.start)).sum()
    }

    pub(super) fn expire(&mut self, side: Side, log_start: i64) {
        self.bounds.log_start[side] = log_start;
        while let Some(gap) = self.sides[side].pop_before(log_start) {
            self.classes[side].expired += gap.end.abs_diff(gap.start);
        }
    }

    /// The offsets to read next. `None` while `side` is ahead of the other side, so that few records wait for
    /// their counterparts.
    pub(super) fn window(&self, side: Side, offsets_max: i64) -> Option<Range<i64>> {
        let (here, there) = (&self.sides[side], &self.sides[side.other()]);
        let is_ahead = !here.unpaired.is_empty()
            && (there.unpaired.is_empty() || here.read - here.paired_rank > there.read - there.paired_rank);
        if is_ahead && !there.unread.is_empty() {
            return None;
        }
        let first = here.unread.front()?;
        let start = first.start;
        let mut limit = start.saturating_add(offsets_max);
        // Compaction leaves gaps of any length, which have no record to keep in memory.
        if !self.bounds.crossings.iter().any(|one| overlap(&one.offsets[side], first)) {
            limit = limit.max(first.end);
        }
        let last = here.unread.iter().take_while(|gap| gap.start < limit).last()?;
        Some(start..last.end.min(limit))
    }

    /// Takes all committed records of the window that ends at `end`, in order.
    pub(super) fn take(&mut self, side: Side, end: i64, records: &[Fingerprint]) {
        while let Some(gap) = self.sides[side].pop_before(end) {
            let [first, last] =
                [gap.start, gap.end].map(|offset| records.partition_point(|record| record.offset < offset));
            self.classes[side].marker_or_aborted += gap.end.abs_diff(gap.start) - (last - first) as u64;
            for record in &records[first..last] {
                self.pair(side, *record, self.sides[side].read - gap.end.abs_diff(record.offset));
            }
        }
    }

    fn pair(&mut self, side: Side, record: Fingerprint, rank: u64) {
        let there = &mut self.sides[side.other()];
        let mut same = there.unpaired.range((record.content, i64::MIN)..=(record.content, i64::MAX));
        let Some((&found, &(counterpart, counterpart_rank))) = same.next() else {
            self.sides[side].unpaired.insert((record.content, record.offset), (record, rank));
            return;
        };
        there.unpaired.remove(&found);
        there.paired_rank = there.paired_rank.max(counterpart_rank);
        self.sides[side].paired_rank = rank;
        self.classes.source.equal += 1;
        self.classes.target.equal += 1;
        let mut pair = Both::default();
        (pair[side], pair[side.other()]) = (record.offset, counterpart.offset);
        let last = std::mem::replace(&mut self.last_pair, pair);
        if counterpart.offset < last[side.other()] && self.reordered.len() < REORDERED_MAX {
            let kind = DifferenceKind::Reordered { target_offset: pair.target };
            self.reordered.push(Difference { offset: pair.source, kind });
        }
    }

    pub(super) fn unpaired_count(&self) -> usize {
        self.sides.source.unpaired.len() + self.sides.target.unpaired.len()
    }

    /// The records without a counterpart, in order. Before the span is read, only the older half of the side
    /// that has more of them.
    pub(super) fn unpaired(&self) -> Both<Vec<Fingerprint>> {
        let mut records = Both::<Vec<Fingerprint>>::default();
        for side in SIDES {
            let (here, there) = (&self.sides[side].unpaired, &self.sides[side.other()].unpaired);
            records[side].extend(here.values().map(|(record, _)| *record));
            records[side].sort_by_key(|record| record.offset);
            if !self.is_read() {
                records[side].truncate(if here.len() < there.len() { 0 } else { here.len() / 2 });
            }
        }
        records
    }

    /// Replaces records of [`Span::unpaired`] by their classes.
    pub(super) fn classify(&mut self, records: &Both<Vec<Fingerprint>>, classes: &Both<OffsetClasses>) {
        for side in SIDES {
            for record in &records[side] {
                self.sides[side].unpaired.remove(&(record.content, record.offset));
                self.has_unpaired = true;
            }
            self.classes[side].merge(&classes[side]);
        }
    }

    /// Returns the copies that are out of order, and counts them as different. The order is unknown if
    /// records with the same contents may have been removed, and undefined between the direct writes of the
    /// two sides.
    pub(super) fn take_reordered(&mut self, is_compacted: bool) -> Vec<Difference> {
        let has_one_direction = self.bounds.crossings.windows(2).all(|pair| pair[0].side == pair[1].side);
        if is_compacted || self.has_unpaired || !has_one_direction {
            return Vec::new();
        }
        for side in SIDES {
            self.classes[side].equal -= self.reordered.len() as u64;
            self.classes[side].different += self.reordered.len() as u64;
        }
        std::mem::take(&mut self.reordered)
    }
}

impl SpanSide {
    /// Removes the first unread offsets before `end`.
    fn pop_before(&mut self, end: i64) -> Option<Range<i64>> {
        let gap = self.unread.front_mut().filter(|gap| gap.start < end)?;
        let popped = gap.start..gap.end.min(end);
        gap.start = popped.end;
        if gap.is_empty() {
            self.unread.pop_front();
        }
        self.read += popped.end.abs_diff(popped.start);
        Some(popped)
    }
}

/// The highest offsets up to `end` that separate no direct write from its copy.
fn end_of_span(mut end: Both<i64>, mapping: &OffsetMapping) -> Both<i64> {
    for side in SIDES {
        let other = side.other();
        if let Some(uncopied) = mapping.strays(side) {
            end[side] = end[side].min(uncopied.start);
        }
        if let Some(copying) = mapping.copying(side) {
            let earlier = mapping.crossings().iter().filter(|one| one.side == side);
            let lands_from = earlier.map(|one| one.offsets[other].end).fold(copying.lands_from, i64::max);
            end[other] = end[other].min(lands_from);
        }
    }
    loop {
        let before = end;
        for Crossing { offsets, .. } in mapping.crossings().iter().rev().filter(|one| one.records > 0) {
            if offsets.source.end > end.source || offsets.target.end > end.target {
                end.source = end.source.min(offsets.source.start);
                end.target = end.target.min(offsets.target.start);
            }
        }
        if end == before {
            return end;
        }
    }
}

fn overlap(one: &Range<i64>, other: &Range<i64>) -> bool {
    one.start.max(other.start) < one.end.min(other.end)
}
