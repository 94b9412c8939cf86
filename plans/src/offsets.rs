//! The limits and the cost of identical offsets, which `discover`, `link` and the mirror share.

use std::cmp::Reverse;
use std::ops::Range;

use towpath_acl::Operation;

use crate::Side;
use crate::gates::{Resource, Right, Stage};

/// The most offsets without a record that the link pads in the history of a compacted partition, around direct
/// writes, or to make offsets identical again.
pub const PADDING_MAX: i64 = 100_000;
/// A cautious rate of filling for a whole family, on a target with three replicas.
const FILLED_PER_S: u64 = 300_000;
/// The last deletion in a partition waits for the followers' next fetch. Four partitions wait at a time.
const FILLING_MS_PER_PARTITION: u64 = 250;
/// The time for the config changes before and after a filling.
const FILLING_MS_MIN: u64 = 3_000;
/// A cautious rate of padding for one partition.
const PADDED_PER_S: u64 = 50;
/// A person decides whether identical offsets are worth a longer filling and padding.
pub const UNASKED_MS_MAX: u64 = 3_600_000;

/// Whom different offsets hurt.
pub const AFFECTED: &str =
    "applications that store offsets outside Kafka (Spark, Flink, some sinks) would skip or repeat records";

/// Why padding needs WriteTxnMarkers to be exact. A coordinator sends a marker again if it has no response.
pub const INEXACT_PADDING: &str =
    "a broker restart can repeat a transaction marker, which shifts the offsets of later records";

/// The estimated time to fill this many offsets, which are spread over this many partitions.
pub fn filling_ms(offsets: u64, partitions: u64) -> u64 {
    FILLING_MS_MIN + topic_filling_ms(offsets, partitions)
}

/// What one topic adds to [`filling_ms`].
pub fn topic_filling_ms(offsets: u64, partitions: u64) -> u64 {
    partitions * FILLING_MS_PER_PARTITION + offsets / (FILLED_PER_S / 1_000)
}

/// The estimated time to pad this many offsets of one partition.
pub fn padding_ms(offsets: u64) -> u64 {
    offsets.saturating_mul(1_000 / PADDED_PER_S)
}

/// The slowest topics, without which the others together need no decision. Each topic has its estimated time.
pub fn slow_topics(mut estimates: Vec<(String, u64)>) -> Vec<String> {
    estimates.sort_by_key(|(_, ms)| Reverse(*ms));
    let mut remaining_ms: u64 = estimates.iter().map(|(_, ms)| ms).sum();
    let mut slow = Vec::new();
    for (topic, ms) in estimates {
        if remaining_ms <= UNASKED_MS_MAX {
            break;
        }
        remaining_ms -= ms;
        slow.push(topic);
    }
    slow
}

/// The fix that gives up the identical offsets of `topics`. The line replaces the plan's present one, so it
/// repeats the topics in `listed`.
pub fn translation_fix(listed: &[String], topics: &[String]) -> String {
    format!(
        "if no application stores these offsets outside Kafka, set `translate_offsets_of: [{}]` in the plan",
        [listed, topics].concat().join(", ")
    )
}

/// Whether an empty transaction takes two offsets on this cluster, so that it cannot pad the offset of a
/// single marker.
pub fn pads_inexactly(cluster_id: &str) -> bool {
    cluster_id.starts_with("redpanda.")
}

/// The permission for WriteTxnMarkers, from Kafka 3.8 on. It also allows changing every ACL, so Towpath
/// prints its command, but neither requires nor grants it.
pub fn exact_padding_right(side: Side) -> Right {
    let purpose = "pad offsets exactly (before Kafka 3.8, grant ClusterAction instead)";
    Right { side, ..Right::new(Stage::Optional, Resource::Cluster, &[Operation::Alter], purpose) }
}

/// The offsets that only one cluster delivers to a consumer that starts at the result of the same search by
/// timestamp. `common` are the offsets that both clusters have. Without a result, it starts at the end.
pub fn between_searches(source: Option<i64>, target: Option<i64>, common: Range<i64>) -> Range<i64> {
    let start = |found: Option<i64>| found.unwrap_or(common.end).max(common.start).min(common.end);
    start(source).min(start(target))..start(source).max(start(target))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_as_many_topics_need_a_decision_as_make_the_family_slow() {
        let minutes = |topic: &str, minutes: u64| (topic.to_owned(), minutes * 60_000);
        assert!(slow_topics(vec![minutes("a", 30), minutes("b", 30)]).is_empty());
        assert_eq!(slow_topics(vec![minutes("a", 30), minutes("b", 500), minutes("c", 40)]), ["b", "c"]);
    }

    #[test]
    fn searches_differ_only_within_the_offsets_that_both_clusters_have() {
        assert_eq!(between_searches(Some(539), Some(5), 0..600), 5..539);
        assert_eq!(between_searches(Some(100), None, 100..600), 100..600);
        // One cluster has applied its retention, or the mirror lags.
        assert!(between_searches(Some(100), Some(50), 100..600).is_empty());
        assert!(between_searches(Some(700), None, 100..600).is_empty());
        assert!(between_searches(Some(700), Some(50), Range { start: 700, end: 600 }).is_empty());
    }
}
