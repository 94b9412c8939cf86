//! Digests of compared ranges of ordinals, with which a later diff verifies rows that the topic no longer
//! has.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::spill::Entry;
use crate::State;

/// A report has at most this many ranges, plus one per partition.
const RANGES_MAX: i64 = 64;
const RANGE_ORDINALS_MIN: i64 = 65_536;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeDigest {
    pub partition: i32,
    /// The first ordinal.
    pub from: i64,
    /// The ordinal after the last one.
    pub to: i64,
    pub rows: u64,
    pub oldest_ms: i64,
    /// Identifies the table, the digest's key, and the erasures and masks that had changed rows.
    pub basis: String,
    pub digest: String,
}

/// Does not depend on the order in which rows are added.
#[derive(Default)]
struct Sum {
    rows: u64,
    digest: u128,
}

impl Sum {
    fn add(&mut self, row: &Entry) {
        self.rows += 1;
        // An odd factor loses no bit of the digest, and ties the contents to the ordinal.
        self.digest = self.digest.wrapping_add(row.digest.wrapping_mul(((row.ordinal as u128) << 1) | 1));
    }

    fn equals(&self, range: &RangeDigest) -> bool {
        self.rows == range.rows && u128::from_str_radix(&range.digest, 16) == Ok(self.digest)
    }
}

/// The ranges of an earlier diff, and what the table contains in them now.
pub(super) struct Recorded(Vec<(RangeDigest, Sum)>);

impl Recorded {
    pub fn new(mut ranges: Vec<RangeDigest>) -> Recorded {
        ranges.sort_by_key(|range| (range.partition, range.from));
        Recorded(ranges.into_iter().map(|range| (range, Sum::default())).collect())
    }

    fn index_of(&self, row: &Entry) -> Option<usize> {
        let index =
            self.0.partition_point(|(range, _)| (range.partition, range.to) <= (row.partition, row.ordinal));
        let (range, _) = self.0.get(index)?;
        (range.partition == row.partition && range.from <= row.ordinal).then_some(index)
    }

    pub fn add(&mut self, row: &Entry) {
        if let Some(index) = self.index_of(row) {
            self.0[index].1.add(row);
        }
    }

    pub fn verifies(&self, row: &Entry) -> bool {
        self.index_of(row).map(|index| &self.0[index]).is_some_and(|(range, sum)| sum.equals(range))
    }

    pub fn changed(&self) -> Vec<&RangeDigest> {
        self.0.iter().filter(|(range, sum)| !sum.equals(range)).map(|(range, _)| range).collect()
    }
}

struct Verified {
    sum: Sum,
    from: i64,
    to: i64,
    oldest_ms: i64,
    last_unverified: Option<i64>,
}

/// Collects the ranges of this diff.
pub(super) struct Ranges {
    width: i64,
    ranges: BTreeMap<(i32, i64), Verified>,
}

impl Ranges {
    pub fn new(state: &State) -> Ranges {
        let ordinals: i64 = state.partitions.iter().map(|position| position.next_ordinal).sum();
        Ranges { width: (ordinals / RANGES_MAX + 1).max(RANGE_ORDINALS_MIN), ranges: BTreeMap::new() }
    }

    fn of(&mut self, row: &Entry) -> &mut Verified {
        let empty = Verified {
            sum: Sum::default(),
            from: i64::MAX,
            to: 0,
            oldest_ms: i64::MAX,
            last_unverified: None,
        };
        self.ranges.entry((row.partition, row.ordinal / self.width)).or_insert(empty)
    }

    pub fn verified(&mut self, row: &Entry) {
        let range = self.of(row);
        range.sum.add(row);
        range.from = range.from.min(row.ordinal);
        range.to = range.to.max(row.ordinal.saturating_add(1));
        range.oldest_ms = range.oldest_ms.min(row.timestamp_ms);
    }

    pub fn unverified(&mut self, row: &Entry) {
        let range = self.of(row);
        range.last_unverified = range.last_unverified.max(Some(row.ordinal));
    }

    /// A digest vouches for all rows of its range, so a range with an unverified row is omitted.
    pub fn finish(self, basis: &str) -> Vec<RangeDigest> {
        let whole = self
            .ranges
            .into_iter()
            .filter(|(_, range)| range.sum.rows > 0 && range.last_unverified < Some(range.from));
        whole
            .map(|((partition, _), Verified { sum, from, to, oldest_ms, .. })| RangeDigest {
                partition,
                from,
                to,
                rows: sum.rows,
                oldest_ms,
                basis: basis.to_owned(),
                digest: format!("{:032x}", sum.digest),
            })
            .collect()
    }
}
