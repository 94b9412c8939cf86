//! Merges the queued batches of a partition before they are due, on other threads and without the map's lock.
//!
//! A job is [`OutgoingBatch::merged`]: it gets the batches of an offset range, and returns one batch. It has
//! no producer ID and changes no state. The batches stay in their queue, so a result can always be discarded.

use std::sync::{Arc, OnceLock};

use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use towpath_env::simulation::spawn_blocking;
use towpath_linker_base::error::Side;

use super::PartitionQueue;
use crate::Mirror;
use crate::limits::cores;
use crate::outgoing_batches::{Merging, OutgoingBatch};

/// The merge of a queued batch with those that follow it.
pub(super) struct Merge {
    /// The number of batches, including the first.
    pub(super) count: usize,
    /// Set when the job has ended; to `None` if it has failed.
    pub(super) result: Arc<OnceLock<Option<OutgoingBatch>>>,
}

/// The jobs of one writer. Each is a task, so that a throttled writer withholds no permit from other writers.
pub(super) struct Merges {
    pub(super) jobs: JoinSet<()>,
    threads: Arc<Semaphore>,
}

impl Merges {
    pub(super) fn new(threads: Arc<Semaphore>) -> Merges {
        Merges { jobs: JoinSet::new(), threads }
    }

    fn begin(&mut self, group: Vec<OutgoingBatch>) -> Merge {
        let count = group.len();
        // Copying uncompressed records takes less time than waking a thread.
        if !group.iter().any(OutgoingBatch::is_compressed) {
            return Merge { count, result: Arc::new(OnceLock::from(OutgoingBatch::merged(&group))) };
        }
        let result = Arc::new(OnceLock::new());
        let merge = Merge { count, result: result.clone() };
        let threads = self.threads.clone();
        self.jobs.spawn(async move {
            let _thread = threads.acquire_owned().await;
            // The partition was rewound or halted while the job waited.
            if Arc::strong_count(&result) == 1 {
                return;
            }
            let merged = spawn_blocking(move || OutgoingBatch::merged(&group)).await;
            let _ = result.set(merged.ok().flatten());
        });
        merge
    }
}

impl PartitionQueue {
    /// Begins the merges for the partition's next requests. `busy_partitions` share the cores.
    pub(super) fn merge_ahead(
        &mut self,
        mirror: &Mirror,
        side: Side,
        merging: Merging,
        busy_partitions: usize,
        merges: &mut Merges,
    ) {
        let Some(first) = self.waiting.front().and_then(|first| first.records.outgoing()) else { return };
        if self.waiting.len() < 2 || !merging.applies_to(first) {
            return;
        }
        let requests =
            if first.is_compressed() { 1 + cores::available().div_ceil(busy_partitions) } else { 1 };
        let mut from = 0;
        for _ in 0..requests {
            let Some(first) = self.waiting.get(from) else { return };
            if let Some(merge) = &first.merge {
                from += merge.count;
                continue;
            }
            let group = {
                let mapping = self.mapping.lock();
                let unmerged =
                    self.ready(from, mirror, side, &mapping).take_while(|next| next.merge.is_none());
                OutgoingBatch::group(
                    unmerged.map_while(|next| next.records.outgoing()),
                    self.size_limit,
                    merging,
                )
            };
            let count = group.len();
            // A group at the end of the queue may grow before it is due.
            if count == 0 || (from > 0 && from + count == self.waiting.len()) {
                return;
            }
            if count > 1 {
                self.waiting[from].merge = Some(merges.begin(group));
            }
            from += count;
        }
    }
}

#[cfg(test)]
mod tests {
    use towpath_wire::batch::{Batch, BatchBuilder, Codec};

    use super::*;

    fn outgoing(offset: i64) -> OutgoingBatch {
        let mut builder = BatchBuilder::new(offset).codec(Codec::Zstd);
        builder.append(5, None, Some(b"value"), &[]);
        OutgoingBatch {
            offsets: offset..offset + 1,
            batch: Batch::new(builder.build().unwrap().freeze()).unwrap(),
        }
    }

    #[tokio::test]
    async fn writers_share_the_threads_and_do_not_wait_for_each_other() {
        let threads = Arc::new(Semaphore::new(0));
        let mut throttled = Merges::new(threads.clone());
        let mut active = Merges::new(threads.clone());
        let first = throttled.begin(vec![outgoing(0), outgoing(1)]);
        let second = active.begin(vec![outgoing(7), outgoing(8)]);
        tokio::task::yield_now().await;
        assert!(first.result.get().is_none() && second.result.get().is_none());

        threads.add_permits(1);
        active.jobs.join_next().await.unwrap().unwrap();
        let offsets = |merge: &Merge| merge.result.get().cloned().flatten().map(|outgoing| outgoing.offsets);
        assert_eq!((offsets(&first), offsets(&second)), (Some(0..2), Some(7..9)));
    }
}
