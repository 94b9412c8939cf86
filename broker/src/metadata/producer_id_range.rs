//! The producer IDs that a cluster allocates, and the IDs that mirrored batches get instead of those.
//!
//! A partition deduplicates, fences and ends transactions by producer ID, so two producers must never share
//! one. Another bundled cluster can have allocated the same IDs as this one, even to producers that still run:
//! stores of version 0.6 all began at [`PRODUCER_ID_FIRST`]. The mirror therefore translates every ID that
//! this cluster could allocate into one that no cluster allocates.
//!
//! ```text
//! bit 62   20 bits: 0   5 bits: number of translations, 0 in an allocated ID   37 bits: the allocated ID
//! ```

use std::ops::Range;

use super::Image;

/// The lowest producer ID of a bundled cluster. Apache Kafka allocates its IDs from 0.
pub const PRODUCER_ID_FIRST: i64 = 1 << 62;
/// The IDs that are left to the producers of version 0.6.
const SHARED_IDS: i64 = 1 << 28;
const TRANSLATIONS_AT: u32 = 37;
const TRANSLATIONS_MAX: i64 = 31;
/// More IDs than a cluster allocates in its life.
const ALLOCATED_MAX: i64 = 1 << TRANSLATIONS_AT;

impl Image {
    /// Where this cluster begins to allocate. It differs between clusters, because a running producer takes
    /// its ID along when its bootstrap name is switched.
    pub fn first_producer_id(&self) -> i64 {
        let spread = i64::from(crc32c::crc32c(self.cluster_id.as_bytes()) >> 2);
        self.backups.restored_producer_id.unwrap_or(PRODUCER_ID_FIRST + SHARED_IDS + spread)
    }

    /// The IDs of this cluster, or of its restore, with those that it has skipped.
    pub fn producer_id_range(&self) -> Range<i64> {
        let start = self.backups.restored_producer_id.unwrap_or(PRODUCER_ID_FIRST);
        start..start + ALLOCATED_MAX
    }

    /// Whether a producer of this cluster can have this ID, possibly since before a restore.
    pub fn may_allocate(&self, producer_id: i64) -> bool {
        (PRODUCER_ID_FIRST..PRODUCER_ID_FIRST + ALLOCATED_MAX).contains(&producer_id)
            || self.producer_id_range().contains(&producer_id)
    }

    /// The ID that a producer of a source has in mirror topics. The ID of an earlier migration is translated
    /// again, so that it stays apart from the IDs of that migration's target.
    pub fn mirrored_producer_id(&self, source_id: i64) -> i64 {
        let end_of_translated = PRODUCER_ID_FIRST + (TRANSLATIONS_MAX + 1) * ALLOCATED_MAX;
        if !self.may_allocate(source_id) && !(PRODUCER_ID_FIRST..end_of_translated).contains(&source_id) {
            return source_id;
        }
        let translations = (source_id >> TRANSLATIONS_AT) & TRANSLATIONS_MAX;
        PRODUCER_ID_FIRST + (translations % TRANSLATIONS_MAX + 1) * ALLOCATED_MAX + source_id % ALLOCATED_MAX
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use towpath_env::Env;

    use super::*;

    fn cluster(cluster_id: &str) -> Image {
        Image { cluster_id: cluster_id.to_owned(), ..Image::default() }
    }

    fn restored(original: &Image, now_ms: i64) -> Image {
        let mut image = original.clone();
        image.become_new_cluster(&Env::seeded(1, now_ms));
        image
    }

    #[tokio::test(start_paused = true)]
    async fn clusters_begin_at_different_ids_and_allocate_none_that_they_mirror() {
        let (a, b, now_ms) = (cluster("a"), cluster("b"), 1_800_000_000_000);
        let clusters = [restored(&a, now_ms), restored(&a, now_ms + 1), a, b];
        let firsts = BTreeSet::from_iter(clusters.iter().map(Image::first_producer_id));
        assert_eq!(firsts.len(), clusters.len());
        for target in &clusters {
            assert!(target.may_allocate(target.first_producer_id()));
            for id in firsts.iter().copied().chain([PRODUCER_ID_FIRST]) {
                let mirrored = target.mirrored_producer_id(id);
                assert!(!target.may_allocate(mirrored), "{id} becomes {mirrored}");
                assert_eq!(mirrored as u32, id as u32, "the diff compares these bits");
            }
            for kept in [-1, 0, 7, PRODUCER_ID_FIRST - 1] {
                assert_eq!(target.mirrored_producer_id(kept), kept);
            }
        }
    }

    #[test]
    fn the_producers_of_successive_migrations_keep_different_ids() {
        let image = cluster("a");
        let ids = std::iter::successors(Some(PRODUCER_ID_FIRST), |id| Some(image.mirrored_producer_id(*id)));
        let ids = Vec::from_iter(ids.take(100));
        assert_eq!(BTreeSet::from_iter(&ids).len(), 32);
        assert!(ids[1..].iter().all(|id| !image.may_allocate(*id)));
    }
}
