//! Classifies the unmapped records that have no counterpart. Each is a difference unless something explains
//! it. Pure.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::ops::Range;

use towpath_plans::diff::OffsetClasses;

use super::super::tally::SIDES;
use super::span::{Bounds, Fingerprint};
use crate::maps::{Both, Crossing};

/// The latest record of some keys in one log.
pub(super) type LatestByKey = HashMap<[u8; 32], Fingerprint>;

pub(super) struct Unpaired {
    bounds: Bounds,
    /// The records that are not explained yet, in order.
    pub(super) records: Both<Vec<Fingerprint>>,
    pub(super) classes: Both<OffsetClasses>,
}

/// A difference, with the offset of its record on each side that has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mismatch {
    Missing(i64),
    Extra(i64),
    Altered(Both<i64>),
}

impl Unpaired {
    /// Explains the records whose counterparts the other side may have deleted.
    pub(super) fn new(bounds: Bounds, mut records: Both<Vec<Fingerprint>>) -> Unpaired {
        let mut classes = Both::<OffsetClasses>::default();
        for side in SIDES {
            let other = side.other();
            let log_start = bounds.log_start[other];
            if log_start < bounds.from[other] {
                continue;
            }
            let is_cut = |one: &&Crossing| one.records > 0 && one.offsets[other].start < log_start;
            let cut: Vec<&Crossing> = bounds.crossings.iter().filter(is_cut).collect();
            classes[side].expired = remove(&mut records[side], |record| {
                cut.iter().any(|one| one.offsets[side].contains(&record.offset))
            });
        }
        Unpaired { bounds, records, classes }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.records.source.is_empty() && self.records.target.is_empty()
    }

    /// Explains the source's records in these sorted ranges, which the link omits on purpose.
    pub(super) fn explain_omitted(&mut self, omitted: &[Range<i64>]) {
        self.classes.source.omitted += remove(&mut self.records.source, |record| {
            let next = omitted.partition_point(|range| range.end <= record.offset);
            omitted.get(next).is_some_and(|range| range.contains(&record.offset))
        });
    }

    /// Explains the records whose counterparts a log cleaner may have removed.
    pub(super) fn explain_compacted(&mut self, latest: &Both<LatestByKey>) {
        for side in SIDES {
            let other = side.other();
            self.classes[side].compacted += remove(&mut self.records[side], |record| {
                let Some(key) = &record.key else { return false };
                if latest[side].get(key).is_none_or(|here| here.offset > record.offset) {
                    return true;
                }
                match latest[other].get(key) {
                    None => record.is_tombstone,
                    // A record after the span may not have reached this side yet.
                    Some(there) => there.content == record.content || there.offset >= self.bounds.to[other],
                }
            });
        }
    }

    /// Classifies the remaining records. Two records with the same key and timestamp are one altered record.
    pub(super) fn mismatches(&mut self) -> Vec<Mismatch> {
        let records = std::mem::take(&mut self.records);
        if self.bounds.has_overflowed {
            SIDES.iter().for_each(|&side| self.classes[side].not_compared += records[side].len() as u64);
            return Vec::new();
        }
        SIDES.iter().for_each(|&side| self.classes[side].different += records[side].len() as u64);
        let mut on_target = HashMap::<_, VecDeque<i64>>::new();
        for record in &records.target {
            on_target.entry((record.key, record.timestamp_ms)).or_default().push_back(record.offset);
        }
        let mut mismatches = Vec::new();
        for record in &records.source {
            let similar = on_target.get_mut(&(record.key, record.timestamp_ms)).and_then(VecDeque::pop_front);
            mismatches.push(match similar {
                Some(target) => Mismatch::Altered(Both { source: record.offset, target }),
                None => Mismatch::Missing(record.offset),
            });
        }
        let extra: BTreeSet<i64> = on_target.into_values().flatten().collect();
        mismatches.extend(extra.into_iter().map(Mismatch::Extra));
        mismatches
    }
}

/// Returns the number of removed records.
fn remove(records: &mut Vec<Fingerprint>, is_explained: impl Fn(&Fingerprint) -> bool) -> u64 {
    records.extract_if(.., |record| is_explained(record)).count() as u64
}
