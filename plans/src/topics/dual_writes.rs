//! Distinguishes a producer that has changed clusters from one that writes each record to both.
//!
//! Both cause direct writes. The records of the first must be copied. The link has already mirrored the other write
//! of the second, so a copy would leave each record twice on both clusters.

use std::collections::{BTreeMap, BTreeSet};

use crate::Side;
use crate::alarms::{Alarm, AlarmKind};
use crate::gates::shell_word;
use crate::model::format_count;

/// The two writes of one record have timestamps that differ by at most this much.
pub const APART_MS_MAX: i64 = 1_000;
/// A few equal records can be chance, such as the heartbeats of two instances.
const EQUAL_MIN: usize = 5;

/// What identifies a record on both clusters. Its headers can differ, because tracing adds one for each send.
#[derive(Clone, Copy, Debug)]
pub struct SampledRecord {
    /// Of the key and the value.
    pub hash: [u8; 32],
    pub timestamp_ms: i64,
}

/// How many sampled direct writes the other cluster has received too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Comparison {
    equal: usize,
    sampled: usize,
}

impl Comparison {
    /// `others` are the records that clients wrote to the other cluster at the time of the `direct` writes. A content
    /// that occurs repeatedly on one cluster shows nothing, so it never counts as equal.
    pub fn of(direct: &[SampledRecord], others: &[SampledRecord]) -> Comparison {
        let others = unique(others);
        let is_equal = |(hash, timestamp_ms): &(&[u8; 32], &i64)| {
            others
                .get(*hash)
                .is_some_and(|other_ms| other_ms.abs_diff(**timestamp_ms) <= APART_MS_MAX.unsigned_abs())
        };
        Comparison { equal: unique(direct).iter().filter(is_equal).count(), sampled: direct.len() }
    }

    pub fn shows_dual_writes(self) -> bool {
        self.equal >= EQUAL_MIN && 2 * self.equal >= self.sampled
    }

    /// For a sample of any size. A wrong suspicion only delays a copy until a person decides.
    pub fn suggests_dual_writes(self) -> bool {
        self.equal > 0 && 2 * self.equal >= self.sampled
    }

    pub fn include(&mut self, other: Comparison) {
        self.equal += other.equal;
        self.sampled += other.sampled;
    }

    pub fn is_all_equal(self) -> bool {
        self.equal == self.sampled
    }
}

/// A topic with a sample that shows dual writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DualWrites {
    pub topic: String,
    /// The cluster that has the direct writes.
    pub side: Side,
    /// Of all samples of the topic.
    pub comparison: Comparison,
}

/// What happens to the family's direct writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectWriteState {
    /// The link has copied them, or copies them without a command.
    Copied,
    /// They wait, and the other cluster has every sampled one.
    SampledAreEqual,
    /// They wait, and some are not known to be on the other cluster.
    Mixed,
}

impl DualWrites {
    pub fn cause(&self) -> String {
        format!(
            "a producer seems to write each record of {} to both clusters: {} of {} on the {} are equal to records that \
             the {} received at the same time",
            self.topic,
            self.comparison.equal,
            format_count(self.comparison.sampled, "sampled direct write"),
            self.side,
            self.side.other()
        )
    }

    /// A sample cannot prove that every direct write is a duplicate. Discarding them therefore needs the owners' word,
    /// and is not offered if a sample contradicts it.
    pub fn fix(&self, family: &str, state: DirectWriteState) -> String {
        let (family, side, other) = (shell_word(family), self.side, self.side.other());
        let copy = format!(
            "`towpath strays copy {family} --accept dual-writes`, which doubles the equal records on the {other} too"
        );
        let discard = match side {
            Side::Source => {
                format!("leave them on the source with `towpath complete {family} --accept strays`")
            }
            Side::Target => {
                "remove them as in docs/guides/moving-producers.md#a-producer-that-writes-to-both-clusters"
                    .to_owned()
            }
        };
        let then = match state {
            DirectWriteState::Copied => {
                "inform the owners of the consumers, which have received these records twice".to_owned()
            }
            DirectWriteState::SampledAreEqual => format!(
                "if the owners confirm that no other producer has written directly to the {side}, copy none of the direct \
                 writes, and {discard}; otherwise run {copy}"
            ),
            DirectWriteState::Mixed => {
                format!("the {other} may lack other direct writes of the family, so run {copy}")
            }
        };
        format!("make the producer write only to the {other}; {then}")
    }

    pub fn alarm(&self, family: &str, state: DirectWriteState) -> Alarm {
        Alarm::new(AlarmKind::DualWrites, self.cause(), self.fix(family, state)).of_topic(&self.topic)
    }
}

/// The timestamps of the contents that occur once.
fn unique(records: &[SampledRecord]) -> BTreeMap<[u8; 32], i64> {
    let mut timestamps = BTreeMap::new();
    let mut repeated = BTreeSet::new();
    for record in records {
        if timestamps.insert(record.hash, record.timestamp_ms).is_some() {
            repeated.insert(record.hash);
        }
    }
    timestamps.retain(|hash, _| !repeated.contains(hash));
    timestamps
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a record's content.
    fn records(contents: &str, timestamp_ms: i64) -> Vec<SampledRecord> {
        contents.bytes().map(|content| SampledRecord { hash: [content; 32], timestamp_ms }).collect()
    }

    #[test]
    fn only_many_distinct_records_at_the_same_time_are_dual_writes() {
        for (direct, others, apart_ms, is_dual) in [
            ("abcde", "edcbaxyz", 20, true),
            ("abcdefghij", "abcde", 0, true),
            ("abcdefghijk", "abcde", 0, false),
            ("abcd", "abcd", 0, false),
            ("abcde", "abcde", 5_000, false),
            ("aaaaaaaa", "aaaaaaaa", 0, false),
            ("abcde", "abcdeabcde", 0, false),
        ] {
            let comparison = Comparison::of(&records(direct, 0), &records(others, apart_ms));
            assert_eq!(comparison.shows_dual_writes(), is_dual, "{direct} {others}");
        }
    }
}
