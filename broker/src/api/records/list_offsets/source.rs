//! Gives the members of forwarded groups the source's offsets. With the end of a lagging mirror,
//! `auto.offset.reset=latest` would start earlier on a redeployed instance than on the others.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::list_offsets_request::ListOffsetsTopic;
use kafka_protocol::messages::list_offsets_response::ListOffsetsTopicResponse;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{OffsetSpec, list_offsets};

use super::{End, special};
use crate::forward::NotForwarded;
use crate::metadata::Image;
use crate::state::BrokerState;

/// Replaces the results that depend on how far the mirror is. `results` has the order of `requested`.
pub(super) async fn replace(
    broker: &BrokerState,
    image: &Image,
    end: End,
    requested: &[ListOffsetsTopic],
    results: &mut [ListOffsetsTopicResponse],
) {
    let mut lookups: BTreeMap<_, (Vec<_>, Vec<_>)> = BTreeMap::new();
    for (topic, results) in requested.iter().zip(results) {
        let Some(mirror) = image.topic(&topic.name).and_then(|topic| topic.link()) else { continue };
        for (partition, result) in topic.partitions.iter().zip(&mut results.partitions) {
            let is_at_end =
                partition.timestamp == special::LATEST || (partition.timestamp >= 0 && result.offset < 0);
            if result.error_code == 0 && is_at_end {
                let (ids, results) =
                    lookups.entry((mirror.source_cluster_id.clone(), partition.timestamp)).or_default();
                ids.push(TopicPartition::new(topic.name.as_str(), partition.partition_index));
                results.push(result);
            }
        }
    }
    for ((cluster_id, timestamp), (ids, results)) in lookups {
        let spec = match (timestamp, end) {
            (special::LATEST, End::LastStable) => OffsetSpec::ReadCommittedLatest,
            (special::LATEST, _) => OffsetSpec::Latest,
            _ => OffsetSpec::At(timestamp),
        };
        let listed = match broker.forwarding.client(&cluster_id) {
            Ok(client) => list_offsets(client, &ids, spec).await.unwrap_or_default(),
            Err(NotForwarded::NotYet) => Default::default(),
            Err(NotForwarded::Unknown) => continue,
        };
        for (id, result) in ids.iter().zip(results) {
            result.leader_epoch = -1;
            match listed.get(id) {
                Some(Ok(found)) => (result.offset, result.timestamp) = (found.offset, found.timestamp_ms),
                _ => (result.offset, result.error_code) = (-1, ResponseError::NotLeaderOrFollower.code()),
            }
        }
    }
}
