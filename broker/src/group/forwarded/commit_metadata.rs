//! The commit metadata of a forwarded group after the producer cutover.
//!
//! Metadata can list records after the committed offset as finished. The link confirms an offset only once the
//! record is written back, and until then a direct write can give that offset to another record on the source. A
//! member on the other cluster would skip that record. Metadata of an unknown format therefore passes only when
//! the link has confirmed every offset that its author may have read. Otherwise it is dropped, and reported.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::timeout;
use towpath_commit_metadata::MetadataKind;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{OffsetSpec, list_offsets};

use super::Forwarder;
use super::offsets::{STALLED_FOR_MS, WRITE_BACK_TIMEOUT};
use super::roster::Roster;
use crate::cluster::PeerRequest;
use crate::partition::HighWatermarks;

type Partitions = BTreeSet<TopicPartition>;
/// A partition is absent if its leader has not responded.
type EndOffsets = BTreeMap<TopicPartition, i64>;

impl Forwarder<'_> {
    /// Drops a member ID, whose loss is harmless, and returns the partitions whose metadata needs a confirmation.
    pub(super) fn screen_metadata<'m>(
        &self,
        offsets: impl Iterator<Item = (&'m str, i32, &'m mut String)>,
    ) -> Partitions {
        let image = self.broker.metadata.image();
        let mut unknown = Partitions::new();
        for (topic, partition, metadata) in offsets {
            if !image.topic(topic).is_some_and(|topic| topic.is_written_back()) {
                continue;
            }
            match MetadataKind::of(Some(metadata.as_str())) {
                MetadataKind::Portable => {}
                MetadataKind::MemberId => metadata.clear(),
                MetadataKind::Unknown => {
                    unknown.insert(TopicPartition::new(topic, partition));
                }
            }
        }
        unknown
    }

    /// For a commit: the partitions in which a forwarded member may have read unconfirmed offsets.
    pub(super) async fn unconfirmed_on_target(&self, partitions: Partitions) -> Partitions {
        if partitions.is_empty() {
            return partitions;
        }
        // Asynchronous commits would queue up behind a long transaction, each with its own wait.
        let waits = self.change(|group, now, _| group.roster.metadata_stalled_until_ms <= now.mono_ms);
        let mut ends = EndOffsets::new();
        let confirmation = async {
            ends = self.target_ends(&partitions).await;
            if waits {
                self.wait_until(|group| group.roster.confirms_all(&ends)).await;
            }
        };
        let has_timed_out = timeout(WRITE_BACK_TIMEOUT, confirmation).await.is_err();
        self.change(|group, now, _| {
            if has_timed_out {
                group.roster.metadata_stalled_until_ms = now.mono_ms + STALLED_FOR_MS;
            }
            group.roster.unconfirmed(partitions, &ends)
        })
    }

    /// For fetched offsets: the partitions in which a member on the source may have read unconfirmed offsets.
    pub(super) async fn unconfirmed_on_source(&self, partitions: Partitions) -> Partitions {
        if partitions.is_empty() {
            return partitions;
        }
        let mut ends = EndOffsets::new();
        let confirmation = async {
            ends = self.source_ends(&partitions).await;
            self.wait_until(|group| group.roster.confirms_all(&ends)).await;
        };
        let _ = timeout(WRITE_BACK_TIMEOUT, confirmation).await;
        self.group.lock().roster.unconfirmed(partitions, &ends)
    }

    pub(super) fn report_dropped_metadata(&self, id: TopicPartition) {
        self.change(|group, now, _| group.roster.dropped_metadata = Some((id, now.mono_ms)));
    }

    async fn target_ends(&self, partitions: &Partitions) -> EndOffsets {
        let image = self.broker.metadata.image();
        let topic_id = |id: &TopicPartition| Some(image.topic(&id.topic)?.id);
        let topic_ids = Vec::from_iter(BTreeSet::from_iter(partitions.iter().filter_map(topic_id)));
        let mut listed = self.broker.partitions.high_watermarks(&topic_ids);
        // During a transfer, both owners may list a partition.
        let end_in = |listed: &HighWatermarks, id: &TopicPartition| {
            let of_topic = listed.iter().filter(|(listed_id, _)| Some(*listed_id) == topic_id(id));
            let ends = of_topic.flat_map(|(_, ends)| ends);
            ends.filter(|(index, _)| *index == id.partition).map(|(_, end)| *end).max()
        };
        if let Some(cluster) = &self.broker.cluster
            && partitions.iter().any(|id| end_in(&listed, id).is_none())
        {
            let others = cluster.call_all::<HighWatermarks>(PeerRequest::HighWatermarks(topic_ids)).await;
            listed.extend(others.into_values().flatten());
        }
        partitions.iter().filter_map(|id| Some((id.clone(), end_in(&listed, id)?))).collect()
    }

    async fn source_ends(&self, partitions: &Partitions) -> EndOffsets {
        let Ok(client) = self.source.client() else { return EndOffsets::new() };
        let ids = Vec::from_iter(partitions.iter().cloned());
        let listed = Box::pin(list_offsets(client, &ids, OffsetSpec::Latest)).await.unwrap_or_default();
        listed.into_iter().filter_map(|(id, end)| Some((id, end.ok()?.offset))).collect()
    }
}

impl Roster {
    fn confirms(&self, id: &TopicPartition, end: i64) -> bool {
        end <= self.confirmed.get(&(id.topic.clone(), id.partition)).copied().unwrap_or(0)
    }

    fn confirms_all(&self, ends: &EndOffsets) -> bool {
        ends.iter().all(|(id, end)| self.confirms(id, *end))
    }

    fn unconfirmed(&self, mut partitions: Partitions, ends: &EndOffsets) -> Partitions {
        partitions.retain(|id| ends.get(id).is_none_or(|end| !self.confirms(id, *end)));
        partitions
    }
}
