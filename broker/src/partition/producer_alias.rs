//! The producer ids that forwarded producers use on their source.
//!
//! A cluster remembers the last sequence numbers of each idempotent producer, and rejects a sequence gap. A
//! producer that writes to its source through this broker, then to this broker, and then to the source again
//! would have such a gap. So it gets a new id on the source each time, and the mirror restores the original
//! id in its batches. The id also includes this cluster, because several Towpath clusters may forward to one
//! source, and their ids can have the same low bits.
//!
//! ```text
//! bit 62   20 bits: this cluster   1 bit: restored   9 bits: number of producer rollbacks   the low 32 bits of the id
//! ```
//!
//! The bit marks the ids that a restored cluster has allocated. Producers from before the restore may still run,
//! with the same low bits.

use towpath_wire::batch::{patch_producer_id, views};
use towpath_wire::private::{cluster_bits, is_forwarded_by};

use crate::metadata::{Image, PRODUCER_ID_FIRST};

const RETURNS_AT: u32 = 32;
const RETURNS_MASK: i64 = (1 << 9) - 1;
const RESTORED: i64 = 1 << 41;
const OWN_MASK: i64 = (1 << RETURNS_AT) - 1;

/// Gives a forwarded batch the id that its producer has at the source, whose producers have returned so
/// often. Plain batches stay.
pub fn to_source(batches: &mut [u8], image: &Image, returns: u32) {
    let alias = at_source(batches, image, returns);
    if alias != producer_id(batches) {
        patch_producer_id(batches, alias);
    }
}

/// The producer id that [`to_source`] leaves in these batches.
pub fn at_source(batches: &[u8], image: &Image, returns: u32) -> i64 {
    let id = producer_id(batches);
    if !is_own(id, image) {
        return id;
    }
    let returns = (i64::from(returns) & RETURNS_MASK) << RETURNS_AT;
    let restored = if id > PRODUCER_ID_FIRST + OWN_MASK { RESTORED } else { 0 };
    PRODUCER_ID_FIRST | cluster_bits(&image.cluster_id) | restored | returns | (id & OWN_MASK)
}

fn producer_id(batches: &[u8]) -> i64 {
    views(batches).next().and_then(Result::ok).map_or(-1, |batch| batch.producer_id())
}

/// The producer's own id, of a batch that comes back from the source; `None`: it was not forwarded by this
/// cluster.
pub fn from_source(id: i64, image: &Image) -> Option<i64> {
    let start = if id & RESTORED == 0 { PRODUCER_ID_FIRST } else { image.producer_id_range().start };
    is_forwarded_by(id, &image.cluster_id).then(|| start + ((id - start) & OWN_MASK))
}

/// Whether a producer id is one of this cluster's that have an alias.
pub fn is_own(id: i64, image: &Image) -> bool {
    let starts = [PRODUCER_ID_FIRST, image.producer_id_range().start];
    starts.into_iter().any(|start| (start..=start + OWN_MASK).contains(&id))
}

#[cfg(test)]
mod tests {
    use towpath_env::Env;
    use towpath_wire::batch::Batch;

    use super::*;
    use crate::partition::tests::{NOW_MS, idempotent};

    fn cluster(cluster_id: &str) -> Image {
        let mut image = Image::default();
        cluster_id.clone_into(&mut image.cluster_id);
        image
    }

    #[tokio::test(start_paused = true)]
    async fn a_producer_has_another_id_at_the_source_each_time_and_its_own_here() {
        let (original, other) = (cluster("AHRoLWthZmthLUxRTlp6dA"), cluster("CVVWz2X0T-u6byEOqKNAEA"));
        let mut restored = original.clone();
        restored.become_new_cluster(&Env::seeded(1, NOW_MS));
        let producers = [
            (&original, PRODUCER_ID_FIRST + 1_234),
            (&original, original.first_producer_id()),
            (&restored, restored.first_producer_id() + OWN_MASK),
            (&restored, restored.first_producer_id()),
            // Producers from before the restore.
            (&restored, original.first_producer_id()),
            (&restored, PRODUCER_ID_FIRST + (restored.first_producer_id() & OWN_MASK)),
        ];
        for (image, own) in producers {
            let mut seen = vec![own];
            for returns in [0, 1] {
                let mut batch = idempotent(own, 0, 5, &["a"]);
                to_source(&mut batch, image, returns);
                let batch = Batch::new(batch.freeze()).unwrap();
                batch.check_crc().unwrap();
                assert!(!seen.contains(&batch.producer_id()) && batch.producer_id() > 0);
                assert_eq!(from_source(batch.producer_id(), image), Some(own));
                assert_eq!(from_source(batch.producer_id(), &other), None);
                seen.push(batch.producer_id());
            }
        }
    }

    #[test]
    fn batches_of_nobody_and_of_the_sources_own_producers_stay_as_they_are() {
        let image = cluster("AHRoLWthZmthLUxRTlp6dA");
        for id in [-1, 7] {
            let mut batch = idempotent(id, 0, 5, &["a"]);
            let before = batch.clone();
            to_source(&mut batch, &image, 3);
            assert_eq!(batch, before);
            assert_eq!(from_source(id, &image), None);
        }
    }
}
