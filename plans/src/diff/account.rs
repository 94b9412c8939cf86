//! The account of a partition: on each side, every offset belongs to exactly one class. The class "not
//! compared" is the remainder, so offsets that the diff overlooks cannot pass.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Side;
use crate::gates::Verdict;

/// Numbers of offsets, by what the diff observed there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OffsetClasses {
    /// Records that the other side has with the same contents, including direct writes and their copies.
    pub equal: u64,
    /// Offsets with a difference.
    pub different: u64,
    /// Offsets at which a consumer receives nothing, in a topic without compaction: markers, padding and
    /// aborted records.
    pub marker_or_aborted: u64,
    /// Offsets of a compacted topic whose record either side has removed. Includes the topic's markers and
    /// aborted records.
    pub compacted: u64,
    /// Offsets that either side deleted before the diff read them.
    pub expired: u64,
    /// Records that the link omits on purpose: those of forwarded requests that timed out, and that their
    /// producers retried.
    pub omitted: u64,
    /// All other offsets.
    pub not_compared: u64,
}

impl OffsetClasses {
    /// Each class with its name, in the order in which reports show them.
    pub fn named(&self) -> [(&'static str, u64); 7] {
        let Self { equal, different, marker_or_aborted, compacted, expired, omitted, not_compared } = *self;
        [
            ("equal", equal),
            ("different", different),
            ("marker or aborted", marker_or_aborted),
            ("compacted", compacted),
            ("expired", expired),
            ("omitted on purpose", omitted),
            ("not compared", not_compared),
        ]
    }

    /// Saturates, because the numbers may come from an untrusted bundle.
    pub fn total(&self) -> u64 {
        self.named().iter().fold(0, |sum, (_, count)| sum.saturating_add(*count))
    }

    pub fn merge(&mut self, other: &OffsetClasses) {
        *self = OffsetClasses {
            equal: self.equal.saturating_add(other.equal),
            different: self.different.saturating_add(other.different),
            marker_or_aborted: self.marker_or_aborted.saturating_add(other.marker_or_aborted),
            compacted: self.compacted.saturating_add(other.compacted),
            expired: self.expired.saturating_add(other.expired),
            omitted: self.omitted.saturating_add(other.omitted),
            not_compared: self.not_compared.saturating_add(other.not_compared),
        };
    }
}

/// The offsets of one side of a partition, in that side's numbering.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SideAccount {
    /// The first offset.
    pub from: i64,
    /// One past the last offset.
    pub to: i64,
    /// The classes, whose sum is `to - from`.
    pub classes: OffsetClasses,
    /// The part of `not_compared` that follows the end offset which the diff had to reach. It does not affect
    /// the verdict.
    pub arrived_later: u64,
}

/// The offsets of one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OffsetAccount {
    /// The offsets of the source.
    pub source: SideAccount,
    /// The offsets of the target.
    pub target: SideAccount,
}

impl OffsetAccount {
    /// Counts the offsets without a class as not compared. Counts that contradict each other prove nothing,
    /// so then no offset counts as compared.
    pub fn balanced(source: SideAccount, target: SideAccount) -> OffsetAccount {
        let with_remainder = |mut side: SideAccount| {
            side.classes.not_compared += side.to.abs_diff(side.from).saturating_sub(side.classes.total());
            side
        };
        let account = OffsetAccount { source: with_remainder(source), target: with_remainder(target) };
        if account.check().is_ok() {
            return account;
        }
        let unproven = |SideAccount { from, to, .. }| {
            with_remainder(SideAccount { from, to: to.max(from), ..SideAccount::default() })
        };
        OffsetAccount { source: unproven(source), target: unproven(target) }
    }

    pub fn sides(&self) -> [(Side, SideAccount); 2] {
        [(Side::Source, self.source), (Side::Target, self.target)]
    }

    /// The best verdict that these counts support.
    pub fn verdict(&self) -> Verdict {
        let sides = [self.source, self.target];
        if sides.iter().any(|side| side.classes.different > 0) {
            Verdict::Fail
        } else if sides.iter().any(|side| side.classes.not_compared > side.arrived_later) {
            Verdict::Inconclusive
        } else {
            Verdict::Pass
        }
    }

    /// # Errors
    /// Names the sum that is wrong.
    pub fn check(&self) -> Result<(), String> {
        for (side, SideAccount { from, to, classes, arrived_later }) in self.sides() {
            let total = classes.total();
            if to.checked_sub(from).and_then(|offsets| u64::try_from(offsets).ok()) != Some(total) {
                return Err(format!(
                    "the {side} has the offsets from {from} to {to}, but their classes add up to {total}"
                ));
            }
            if arrived_later > classes.not_compared {
                return Err(format!("more offsets of the {side} arrived later than were not compared"));
            }
        }
        let (source, target) = (self.source.classes.equal, self.target.classes.equal);
        if source != target {
            return Err(format!("{source} records are equal on the source, but {target} on the target"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn side(to: i64, equal: u64) -> SideAccount {
        SideAccount {
            to,
            classes: OffsetClasses { equal, ..OffsetClasses::default() },
            ..SideAccount::default()
        }
    }

    #[test]
    fn offsets_without_a_class_are_not_compared_and_do_not_pass() {
        let account = OffsetAccount::balanced(side(1_700, 1_200), side(1_200, 1_200));
        assert_eq!((account.source.classes.not_compared, account.verdict()), (500, Verdict::Inconclusive));
        assert_eq!(OffsetAccount::balanced(side(9, 9), side(9, 9)).verdict(), Verdict::Pass);
    }

    #[test]
    fn contradictory_counts_prove_nothing() {
        for (source, target) in [(side(9, 10), side(10, 10)), (side(9, 9), side(8, 8))] {
            let account = OffsetAccount::balanced(source, target);
            assert_eq!((account.check(), account.source.classes.not_compared), (Ok(()), 9));
        }
    }
}
