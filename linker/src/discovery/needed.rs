//! Estimates how many offsets `start: needed` would copy: the largest lag of each partition, and as many as
//! the last hour has added.

use std::collections::BTreeMap;

use towpath_plans::discovery::TopicRole;
use towpath_plans::start::{NEEDED_MARGIN_MS, TopicHistory};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{OffsetSpec, list_offsets};

use super::Scan;
use super::groups::Groups;
use super::topics::{PARTITIONS_MAX, Topic, Topics};

impl Scan<'_> {
    /// A partition whose lookup fails counts as copied whole.
    pub(super) async fn estimate_needed(&mut self, topics: &mut Topics, groups: &Groups) {
        let mut lowest = lowest_committed(topics, groups);
        lowest.retain(|id, offset| {
            topics.partition(id).and_then(|it| it.start).is_some_and(|start| start < *offset)
        });
        let ids = Vec::from_iter(lowest.keys().cloned());
        let an_hour_ago = OffsetSpec::At(self.client.env().now_ms() - NEEDED_MARGIN_MS);
        for (batch, some) in ids.chunks(PARTITIONS_MAX).enumerate() {
            self.pace.next("estimating the needed history", batch * PARTITIONS_MAX, ids.len()).await;
            for (id, listed) in list_offsets(self.client, some, an_hour_ago).await.unwrap_or_default() {
                if let (Ok(listed), Some(committed)) = (listed, lowest.get(&id))
                    && let Some(partition) = topics.partition_mut(&id.topic, id.partition)
                    && let (Some(start), Some(end)) = (partition.start, partition.end.latest())
                {
                    let last_hour = if listed.offset < 0 { 0 } else { (end - listed.offset).max(0) };
                    partition.unneeded_offsets =
                        (end.min(*committed) - last_hour - start).max(0).unsigned_abs();
                }
            }
        }
    }
}

fn lowest_committed(topics: &Topics, groups: &Groups) -> BTreeMap<TopicPartition, i64> {
    let may_omit = |topic: &&Topic| {
        topic.facts.role != TopicRole::Streams
            && topic.facts.configs.as_ref().is_some_and(|configs| {
                let history = TopicHistory {
                    name: &topic.facts.name,
                    is_compacted: configs.is_compacted,
                    retention_ms: configs.retention_ms,
                    retention_bytes: configs.retention_bytes,
                };
                history.copied_whole().is_none()
            })
    };
    let mut lowest = BTreeMap::new();
    for group in groups.values() {
        let read = group.facts.topics.iter().flatten().filter_map(|name| topics.get(name));
        for id in read.filter(may_omit).flat_map(Topic::ids) {
            let offset = group.committed.get(&id).copied().unwrap_or(0);
            lowest.entry(id).and_modify(|known| *known = offset.min(*known)).or_insert(offset);
        }
    }
    lowest
}
