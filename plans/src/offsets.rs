//! The limits and the cost of `offsets: identical`, which `discover`, `link` and the mirror share.

/// The longest gap that the link pads, and the most offsets without a record in a compacted partition that
/// keeps its offsets.
pub const PADDING_MAX: i64 = 100_000;
/// A cautious rate of filling for a whole family.
const FILLED_PER_S: u64 = 2_000_000;
/// The time for the config changes before and after a filling.
const FILLING_MS_MIN: u64 = 3_000;
/// A cautious rate of padding for one partition.
pub const PADDED_PER_S: u64 = 50;

/// Whom different offsets hurt.
pub const AFFECTED: &str =
    "applications that store offsets outside Kafka (Spark, Flink, some sinks) would skip or repeat records";

/// The estimated time to fill this many offsets.
pub fn filling_ms(offsets: u64) -> u64 {
    FILLING_MS_MIN + offsets / (FILLED_PER_S / 1_000)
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
