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

/// Direct writes whose records the other cluster has received too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DualWrites {
    pub topic: String,
    /// The cluster that has the direct writes.
    pub side: Side,
    equal: usize,
    sampled: usize,
}

impl DualWrites {
    /// `others` are the records that clients wrote to the other cluster at the time of the `direct` writes. A content
    /// that occurs repeatedly on one cluster shows nothing, so it never counts as equal.
    pub fn find(
        topic: &str,
        side: Side,
        direct: &[SampledRecord],
        others: &[SampledRecord],
    ) -> Option<DualWrites> {
        let others = unique(others);
        let is_equal = |(hash, timestamp_ms): &(&[u8; 32], &i64)| {
            others
                .get(*hash)
                .is_some_and(|other_ms| other_ms.abs_diff(**timestamp_ms) <= APART_MS_MAX.unsigned_abs())
        };
        let equal = unique(direct).iter().filter(is_equal).count();
        let sampled = direct.len();
        (equal >= EQUAL_MIN && 2 * equal >= sampled).then(|| DualWrites {
            topic: topic.to_owned(),
            side,
            equal,
            sampled,
        })
    }

    pub fn cause(&self) -> String {
        format!(
            "a producer seems to write each record of {} to both clusters: {} of {} on the {} are equal to records that \
             the {} received at the same time",
            self.topic,
            self.equal,
            format_count(self.sampled, "sampled direct write"),
            self.side,
            self.side.other()
        )
    }

    /// The fix while the direct writes have not been copied.
    pub fn fix(&self, family: &str) -> String {
        let duplicates = match self.side {
            Side::Source => format!(
                "copy none of them, and leave them on the source with `towpath complete {} --accept strays`",
                shell_word(family)
            ),
            Side::Target => {
                "remove them as in docs/guides/linking.md#copying-a-topic-again, with --accept strays in \
                             place of the copy of direct writes"
                    .to_owned()
            }
        };
        format!(
            "make the producer write only to the {}; the {} has these records twice: {duplicates}",
            self.side.other(),
            self.side
        )
    }

    /// `are_copied`: the link copies direct writes without a command.
    pub fn alarm(&self, family: &str, are_copied: bool) -> Alarm {
        let fix = if are_copied {
            format!(
                "make the producer write only to the {}, and inform the owners of the consumers, which have received these \
                 records twice",
                self.side.other()
            )
        } else {
            self.fix(family)
        };
        Alarm::new(AlarmKind::DualWrites, self.cause(), fix).of_topic(&self.topic)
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
            let found =
                DualWrites::find("views", Side::Source, &records(direct, 0), &records(others, apart_ms));
            assert_eq!(found.is_some(), is_dual, "{direct} {others}");
        }
    }
}
