//! All partitions of this broker, kept in sync with the metadata.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::log_state::LogState;
use super::open::opened;
use super::{Partition, PartitionContext, State};
use crate::metadata::{Image, TopicImage};

/// Opens and drops partitions as topics are created, extended and deleted, and as partitions change their
/// owner.
pub(crate) struct PartitionRegistry {
    shared: Arc<PartitionContext>,
    open: RwLock<Open>,
}

type Topics = Arc<HashMap<Uuid, Arc<TopicImage>>>;

struct Open {
    partitions: HashMap<(Uuid, i32), Arc<Partition>>,
    /// All of them in a fixed order. Computed when needed, dropped when they change.
    ordered: Option<Arc<[Arc<Partition>]>>,
    /// The topics that `partitions` reflects, and the version of their image.
    topics: Topics,
    version: u64,
    /// When a partition was last opened.
    arrived_at: Duration,
}

impl PartitionRegistry {
    pub fn new(
        shared: Arc<PartitionContext>,
        partitions: HashMap<(Uuid, i32), Arc<Partition>>,
    ) -> PartitionRegistry {
        shared.metrics.partitions.set(partitions.len() as i64);
        let open = Open {
            partitions,
            ordered: None,
            topics: Topics::default(),
            version: 0,
            arrived_at: shared.env.elapsed(),
        };
        PartitionRegistry { shared, open: RwLock::new(open) }
    }

    /// The partition, if it exists and this broker owns it.
    pub fn get(&self, topic_id: Uuid, index: i32) -> Option<Arc<Partition>> {
        let find = || self.open.read().partitions.get(&(topic_id, index)).cloned();
        // A frozen partition may have left and returned.
        let is_settled = |partition: &Arc<Partition>| !self.shared.is_clustered || !partition.is_frozen();
        find().filter(is_settled).or_else(|| {
            // It may have been created or received a moment ago.
            self.sync(&self.shared.metadata.image());
            find()
        })
    }

    pub fn since_last_arrival(&self) -> Duration {
        self.sync(&self.shared.metadata.image());
        self.shared.env.elapsed().saturating_sub(self.open.read().arrived_at)
    }

    /// Every partition, in a fixed order. Cheap: they are sorted only when they have changed.
    pub fn all(&self) -> Arc<[Arc<Partition>]> {
        if let Some(ordered) = &self.open.read().ordered {
            return ordered.clone();
        }
        let mut open = self.open.write();
        let Open { partitions, ordered, .. } = &mut *open;
        let in_order = ordered.get_or_insert_with(|| {
            let mut all: Vec<_> = partitions.values().cloned().collect();
            all.sort_unstable_by_key(|partition| (partition.name.topic_id, partition.name.index));
            all.into()
        });
        in_order.clone()
    }

    /// Opens partitions that are new in the image and drops those that are gone. Looks only at topics that
    /// have changed: the cost of a new topic does not grow with the number of partitions.
    pub fn sync(&self, image: &Image) {
        let mut open = self.open.write();
        // Another task may have applied a newer image: going back would drop the partitions that it opened.
        if image.version < open.version || Arc::ptr_eq(&open.topics, &image.topics_by_id) {
            return;
        }
        open.version = image.version;
        let before = std::mem::replace(&mut open.topics, image.topics_by_id.clone());
        let mut gone = Vec::new();
        if before.keys().any(|topic_id| image.topic_by_id(*topic_id).is_none()) {
            let dropped =
                open.partitions.extract_if(|(topic_id, _), _| image.topic_by_id(*topic_id).is_none());
            gone.extend(dropped.map(|(_, partition)| partition));
        }
        let (mut left, mut has_new) = (Vec::new(), false);
        let own = self.shared.incarnation();
        // Under a later epoch, the partitions of this node ID belong to another process.
        let is_current = !self.shared.is_clustered || image.incarnation(own.node_id) == own;
        let is_known =
            |topic: &Arc<TopicImage>| before.get(&topic.id).is_some_and(|before| Arc::ptr_eq(before, topic));
        for topic in image.topics_by_id.values().filter(|topic| !is_known(topic)) {
            for (index, held) in topic.partitions.iter().enumerate() {
                let id = (topic.id, index as i32);
                match open.partitions.get(&id) {
                    Some(partition) if partition.tenure == held.tenure() => {
                        partition.set_trashed(image.trash.contains(topic));
                        continue;
                    }
                    Some(_) => left.extend(open.partitions.remove(&id)),
                    None => {}
                }
                if !is_current || !held.is_owned_by(own.node_id) {
                    continue;
                }
                match LogState::received(id, held) {
                    Ok(log) => {
                        let log = log.unwrap_or(LogState { log_end: held.log_start, ..LogState::default() });
                        open.partitions
                            .insert(id, opened(&self.shared, topic.clone(), id.1, State::new(log)));
                        open.arrived_at = self.shared.env.elapsed();
                        has_new = true;
                    }
                    Err(problem) => tracing::error!("{problem}"),
                }
            }
        }
        if !gone.is_empty() || !left.is_empty() || has_new {
            open.ordered = None;
        }
        self.shared.metrics.partitions.set(open.partitions.len() as i64);
        // Under the lock, so that every caller finds them retired once its own call returns.
        left.iter().for_each(|partition| partition.retire());
        drop(open);
        if has_new && self.shared.is_clustered {
            self.shared.upload.notify_one();
        }
        gone.iter().for_each(|partition| partition.drop_log());
    }

    /// Follows the metadata until the broker stops.
    pub async fn follow_metadata(self: Arc<Self>, stopping: CancellationToken) {
        let mut changes = self.shared.metadata.changes();
        loop {
            self.sync(&self.shared.metadata.image());
            let changed = tokio::select! {
                changed = changes.changed() => changed,
                () = stopping.cancelled() => return,
            };
            if changed.is_err() {
                return;
            }
        }
    }
}
