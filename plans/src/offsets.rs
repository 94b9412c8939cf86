//! The limits and the cost of `offsets: identical`, which `discover`, `link` and the mirror share.

use std::ops::Range;

use towpath_acl::Operation;

use crate::Side;
use crate::gates::{Resource, Right, Stage};

/// The longest gap that the link pads, and the most offsets without a record in a compacted partition that
/// keeps its offsets.
pub const PADDING_MAX: i64 = 100_000;
/// A cautious rate of filling for a whole family, on a target with three replicas.
const FILLED_PER_S: u64 = 300_000;
/// The last deletion in a partition waits for the followers' next fetch. Four partitions wait at a time.
const FILLING_MS_PER_PARTITION: u64 = 250;
/// The time for the config changes before and after a filling.
const FILLING_MS_MIN: u64 = 3_000;
/// A cautious rate of padding for one partition.
const PADDED_PER_S: u64 = 50;

/// Whom different offsets hurt.
pub const AFFECTED: &str =
    "applications that store offsets outside Kafka (Spark, Flink, some sinks) would skip or repeat records";

/// Why padding needs WriteTxnMarkers to be exact. A coordinator sends a marker again if it has no response.
pub const INEXACT_PADDING: &str =
    "a broker restart can repeat a transaction marker, which shifts the offsets of later records";

/// The estimated time to fill this many offsets, which are spread over this many partitions.
pub fn filling_ms(offsets: u64, partitions: u64) -> u64 {
    FILLING_MS_MIN + partitions * FILLING_MS_PER_PARTITION + offsets / (FILLED_PER_S / 1_000)
}

/// The estimated time to pad this many offsets of one partition.
pub fn padding_ms(offsets: u64) -> u64 {
    offsets.saturating_mul(1_000 / PADDED_PER_S)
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
    fn searches_differ_only_within_the_offsets_that_both_clusters_have() {
        assert_eq!(between_searches(Some(539), Some(5), 0..600), 5..539);
        assert_eq!(between_searches(Some(100), None, 100..600), 100..600);
        // One cluster has applied its retention, or the mirror lags.
        assert!(between_searches(Some(100), Some(50), 100..600).is_empty());
        assert!(between_searches(Some(700), None, 100..600).is_empty());
        assert!(between_searches(Some(700), Some(50), Range { start: 700, end: 600 }).is_empty());
    }
}
