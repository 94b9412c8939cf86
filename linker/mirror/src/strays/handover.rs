//! Hands the source's partitions over from the link to the watch that follows a completion.

use std::collections::BTreeSet;
use std::ops::Range;

use towpath_linker_base::error::Side;
use towpath_wire::client::TopicPartition;

use crate::Mirror;

/// What the link knows about a partition of the source when it stops.
pub struct SourceTail {
    pub id: TopicPartition,
    /// The link has read or written every offset before this one.
    pub end: i64,
    /// The range with the direct writes that the link has not copied.
    pub uncopied: Option<Range<i64>>,
    /// Whether the target may have received a part of `uncopied`.
    pub has_unknown_copy: bool,
    pub link_producers: BTreeSet<i64>,
}

impl Mirror {
    /// Runs `decide` while no copy of a direct write is in progress. The mirror must be paused, and `decide` must end all
    /// copying unless it fails.
    pub async fn hand_over<T, Decided: Future<Output = T>>(
        &self,
        decide: impl FnOnce(Vec<SourceTail>) -> Decided,
    ) -> T {
        let partitions = self.partitions();
        let mut locks = Vec::new();
        for mirrored in &partitions {
            locks.push(mirrored.replicator.copying.lock().await);
        }
        let mut tails = Vec::new();
        for mirrored in &partitions {
            let replicator = &mirrored.replicator;
            let mut tail = SourceTail {
                id: replicator.id.clone(),
                end: replicator.positions().source_high_watermark,
                uncopied: None,
                has_unknown_copy: false,
                link_producers: BTreeSet::new(),
            };
            if let Some(mapping) = replicator.mapping() {
                let mapping = mapping.lock();
                tail.end = mapping.end().source;
                tail.uncopied = mapping.strays(Side::Source);
                tail.has_unknown_copy = mapping.copying(Side::Source).is_some();
                tail.link_producers.extend(mapping.own_producers(Side::Source));
                tail.link_producers.extend(mapping.repairer(Side::Source).map(|repairer| repairer.id));
            }
            tails.push(tail);
        }
        decide(tails).await
    }
}
