//! In a cluster, a broker coordinates the groups of the partitions of `__consumer_offsets` that it owns.
//! Loads and unloads them as those partitions come and go.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use kafka_protocol::ResponseError;
use parking_lot::RwLock;
use tokio_util::sync::CancellationToken;

use super::backing::{OFFSETS_TOPIC, partition_of};
use super::coordinator::{Groups, Inner};
use super::{expire, load};
use crate::metadata::{Image, PartitionId};
use crate::partition::{Partition, Partitions};

/// The partitions from which the groups in memory were loaded, by index. A group writes only to these, so it
/// can never write to a later tenure of its partition.
pub(super) type LoadedPartitions = Arc<RwLock<HashMap<i32, Arc<Partition>>>>;

pub(super) async fn follow_owners(
    inner: Arc<Inner>,
    partitions: Partitions,
    loaded_partitions: LoadedPartitions,
) {
    let metadata = &partitions.shared.metadata;
    let mut changes = metadata.changes();
    let mut loads = HashMap::new();
    loop {
        let image = metadata.image();
        partitions.registry.sync(&image);
        let retired: Vec<i32> = loaded_partitions
            .read()
            .values()
            .filter(|log| log.is_retired())
            .map(|log| log.name.index)
            .collect();
        for index in retired {
            if let Some(load) = loads.remove(&index) {
                Load::cancel(load).await;
            }
            inner.unload(index);
            loaded_partitions.write().remove(&index);
        }
        for log in partitions.owned(&image, OFFSETS_TOPIC) {
            let index = log.name.index;
            loads.entry(index).or_insert_with(|| {
                loaded_partitions.write().insert(index, log);
                Load::start(&inner, index)
            });
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// The task that loads one partition.
struct Load {
    cancelled: CancellationToken,
    ended: CancellationToken,
}

impl Load {
    fn start(inner: &Arc<Inner>, index: i32) -> Load {
        let load = Load { cancelled: CancellationToken::new(), ended: CancellationToken::new() };
        let (owner, cancelled, ended) =
            (Arc::clone(inner), load.cancelled.clone(), load.ended.clone().drop_guard());
        inner.spawn("the loader of groups", async move {
            let _ended = ended;
            if cancelled.run_until_cancelled(load::load_partition(&owner, index)).await.is_some() {
                delete_offsets_of_missing_topics(&owner, index);
                cancelled.run_until_cancelled(load::reload_after_repair(&owner, index)).await;
            }
        });
        load
    }

    async fn cancel(self) {
        self.cancelled.cancel();
        self.ended.cancelled().await;
    }
}

/// No coordinator has seen the deletion of a topic while the partition was between two owners.
fn delete_offsets_of_missing_topics(inner: &Inner, index: i32) {
    let mut missing = HashSet::new();
    for group in inner.all() {
        let group = group.lock();
        if group.partition == index && !group.is_held() {
            missing.extend(
                group.offsets.keys().filter(|topic| inner.backing.partitions_of(topic) == 0).cloned(),
            );
        }
    }
    if let Some(metadata) = inner.backing.metadata() {
        missing.retain(|topic| metadata.image().ids_named(topic).next().is_none());
    }
    if !missing.is_empty() {
        expire::delete_offsets_of(inner, &missing);
    }
}

impl Groups {
    /// The group's partition of `__consumer_offsets`, which is created on first use. Any broker can compute
    /// the index.
    pub async fn index_of(&self, group_id: &str) -> Result<i32, ResponseError> {
        Ok(partition_of(group_id, self.inner.create_topic().await?))
    }

    /// Whether this broker owns a partition whose groups it has not loaded yet.
    pub fn is_loading(&self) -> bool {
        self.inner.backing.owned().into_iter().any(|index| !self.inner.loading.is_loaded(index))
    }

    /// The partitions with a group that a link is stopping or about to release. That progress is only in
    /// memory.
    pub fn moving_partitions(&self, image: &Image) -> HashSet<PartitionId> {
        let Some(topic) = image.topic(OFFSETS_TOPIC) else { return HashSet::new() };
        let moving = self.inner.all().into_iter().filter_map(|group| {
            let group = group.lock();
            let is_withdrawing = group.classic.withdrawn_until_ms().is_some()
                || group.consumer.as_ref().is_some_and(|consumer| consumer.is_withdrawing());
            (is_withdrawing || group.is_draining()).then_some((topic.id, group.partition))
        });
        moving.collect()
    }
}
