//! The producer ids that forwarded producers use on their source.
//!
//! A cluster remembers the last sequence numbers of each idempotent producer, and rejects a sequence gap. A
//! producer that writes to its source through this broker, then to this broker, and then to the source again
//! would have such a gap. So it gets a new id on the source each time, and the mirror restores the original
//! id in its batches. The id also includes this cluster, because several Towpath clusters may forward to one
//! source, and all allocate the same first ids.
//!
//! ```text
//! bit 62   20 bits: this cluster   10 bits: number of producer rollbacks   32 bits: the id's unique part on this cluster
//! ```

use towpath_wire::batch::{Batch, patch_producer_id, views};
use towpath_wire::private::{CLUSTER_BITS, cluster_bits, is_forwarded_by};

use crate::metadata::PRODUCER_ID_FIRST;

const RETURNS_AT: u32 = 32;
const RETURNS_MASK: i64 = (1 << 10) - 1;
const OWN_MASK: i64 = (1 << RETURNS_AT) - 1;

/// Gives a forwarded batch the id that its producer has at the source, whose producers have returned so
/// often. Plain batches stay.
pub fn to_source(batches: &mut [u8], cluster_id: &str, returns: u32) {
    let alias = at_source(batches, cluster_id, returns);
    if alias != producer_id(batches) {
        patch_producer_id(batches, alias);
    }
}

/// The producer id that [`to_source`] leaves in these batches.
pub fn at_source(batches: &[u8], cluster_id: &str, returns: u32) -> i64 {
    let id = producer_id(batches);
    if !(PRODUCER_ID_FIRST..=PRODUCER_ID_FIRST | OWN_MASK).contains(&id) {
        return id;
    }
    id | cluster_bits(cluster_id) | (i64::from(returns) & RETURNS_MASK) << RETURNS_AT
}

fn producer_id(batches: &[u8]) -> i64 {
    views(batches).next().and_then(Result::ok).map_or(-1, |batch| batch.producer_id())
}

/// The producer's own id, of a batch that comes back from the source; `None`: it was not forwarded by this
/// cluster.
pub fn from_source<B: AsRef<[u8]>>(batch: &Batch<B>, cluster_id: &str) -> Option<i64> {
    let id = batch.producer_id();
    is_forwarded_by(id, cluster_id).then_some(PRODUCER_ID_FIRST | id & OWN_MASK)
}

/// Whether a producer id is of this cluster's own numbers, as it gives them out.
pub fn is_own(id: i64) -> bool {
    id >= PRODUCER_ID_FIRST && id & CLUSTER_BITS == 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::tests::idempotent;

    #[test]
    fn a_producer_has_another_id_at_the_source_each_time_and_its_own_here() {
        let own = PRODUCER_ID_FIRST + 1_234;
        let (mut seen, cluster) = (vec![own], "AHRoLWthZmthLUxRTlp6dA");
        for (from, returns) in [(cluster, 0), (cluster, 1), ("CVVWz2X0T-u6byEOqKNAEA", 0)] {
            let mut batch = idempotent(own, 0, 5, &["a"]);
            to_source(&mut batch, from, returns);
            let batch = Batch::new(batch.freeze()).unwrap();
            batch.check_crc().unwrap();
            assert!(!seen.contains(&batch.producer_id()) && batch.producer_id() > 0);
            assert_eq!(from_source(&batch, cluster), (from == cluster).then_some(own));
            seen.push(batch.producer_id());
        }
    }

    #[test]
    fn batches_of_nobody_and_of_the_sources_own_producers_stay_as_they_are() {
        for id in [-1, 7] {
            let mut batch = idempotent(id, 0, 5, &["a"]);
            let before = batch.clone();
            to_source(&mut batch, "AHRoLWthZmthLUxRTlp6dA", 3);
            assert_eq!(batch, before);
            assert_eq!(from_source(&Batch::new(batch.freeze()).unwrap(), "AHRoLWthZmthLUxRTlp6dA"), None);
        }
    }
}
