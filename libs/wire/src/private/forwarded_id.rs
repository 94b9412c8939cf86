//! The part of a forwarded producer's ID on the source that names the forwarding cluster.
//! `broker/src/partition/producer_alias.rs` has the rest.

const FIRST_ID: i64 = 1 << 62;
const CLUSTER_AT: u32 = 42;
const CLUSTER_MASK: i64 = (1 << 20) - 1;
/// The bits that name the cluster.
const CLUSTER_BITS: i64 = CLUSTER_MASK << CLUSTER_AT;

/// The bits that name this cluster. They are never 0, as they are in translated IDs.
pub fn cluster_bits(cluster_id: &str) -> i64 {
    // FNV-1a: the same in every version.
    let hash = cluster_id.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    let folded = (hash ^ (hash >> 20) ^ (hash >> 40)) as i64 & CLUSTER_MASK;
    folded.max(1) << CLUSTER_AT
}

/// Whether this cluster has forwarded the batches of an idempotent producer that has this ID on the source.
pub fn is_forwarded_by(producer_id: i64, cluster_id: &str) -> bool {
    producer_id >= FIRST_ID && producer_id & CLUSTER_BITS == cluster_bits(cluster_id)
}
