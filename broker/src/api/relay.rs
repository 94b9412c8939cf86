//! A client whose ID names its zone takes a front for the leader, also in requests without records. The front
//! relays such a request to the owners in other zones, and replaces its own NOT_LEADER_OR_FOLLOWER with their
//! results.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    ApiKey, DeleteRecordsResponse, DescribeProducersResponse, ListOffsetsResponse,
    OffsetForLeaderEpochResponse, TopicName, delete_records_response, describe_producers_response,
    list_offsets_response, offset_for_leader_epoch_response,
};
use kafka_protocol::protocol::Decodable;
use towpath_wire::guard::check_request;

use super::dispatch::{Call, read};
use super::records::{delete_records, describe_producers, list_offsets, offset_for_leader_epoch};
use crate::zones::message::{self, Blob, Request};
use crate::zones::placement;

/// A response with one result per partition.
pub(super) trait PerPartition: Decodable {
    type Partition: Clone;

    /// Each result, after its topic and index and its error code.
    fn results(&mut self) -> Vec<((TopicName, i32), i16, &mut Self::Partition)>;
}

macro_rules! per_partition {
    ($response:ty, $partition:ty, $name:ident, $index:ident) => {
        impl PerPartition for $response {
            type Partition = $partition;

            fn results(&mut self) -> Vec<((TopicName, i32), i16, &mut $partition)> {
                let mut results = Vec::new();
                for topic in &mut self.topics {
                    for result in &mut topic.partitions {
                        results.push(((topic.$name.clone(), result.$index), result.error_code, result));
                    }
                }
                results
            }
        }
    };
}

per_partition!(
    ListOffsetsResponse,
    list_offsets_response::ListOffsetsPartitionResponse,
    name,
    partition_index
);
per_partition!(
    OffsetForLeaderEpochResponse,
    offset_for_leader_epoch_response::EpochEndOffset,
    topic,
    partition
);
per_partition!(
    DeleteRecordsResponse,
    delete_records_response::DeleteRecordsPartitionResult,
    name,
    partition_index
);
per_partition!(
    DescribeProducersResponse,
    describe_producers_response::PartitionResponse,
    name,
    partition_index
);

/// Completes this broker's response to the request `body`. The partitions of an unreachable owner keep their
/// retriable error.
pub(super) async fn complete<R: PerPartition>(call: &Call, body: Bytes, mut response: R) -> R {
    let (image, not_leader) = (call.broker.metadata.image(), ResponseError::NotLeaderOrFollower.code());
    let Some(zone) = call.fronted_zone(None, &image) else { return response };
    let mut missing = BTreeMap::new();
    for ((topic, index), error_code, result) in response.results() {
        let owner =
            image.topic(&topic).and_then(|topic| placement::remote_owner(&image, (topic.id, index), zone));
        missing.extend(
            owner.filter(|_| error_code == not_leader).map(|owner| ((owner, (topic, index)), result)),
        );
    }
    let owners: BTreeSet<i32> = missing.keys().map(|(owner, _)| *owner).collect();
    let request = &Request::Relay { sender: call.sender(), body: Blob::new(&body) };
    let calls = owners.into_iter().map(|owner| async move {
        let relayed = message::call::<Option<Blob>>(&call.broker.zones, owner, request).await.ok()??;
        Some((owner, relayed.decode_response::<R>(call.head.api_key, call.head.api_version)?))
    });
    for (owner, mut relayed) in join_all(calls).await.into_iter().flatten() {
        for (partition, _, result) in relayed.results() {
            if let Some(own) = missing.remove(&(owner, partition)) {
                own.clone_from(result);
            }
        }
    }
    drop(missing);
    response
}

/// The owner's response; `None` for a request that is not relayed, or malformed.
pub(crate) async fn respond(Call { broker, client, head, .. }: &Call, body: &Blob) -> Option<Blob> {
    let (body, v) = (body.bytes()?, head.api_version);
    check_request(head.api_key, v, &body, broker.config.limits.decoded_bytes_max).ok()?;
    match ApiKey::try_from(head.api_key).ok()? {
        ApiKey::ListOffsets => {
            Blob::encode(&list_offsets::handle(broker, client, v, read(body, v).ok()?).await, v)
        }
        ApiKey::OffsetForLeaderEpoch => {
            Blob::encode(&offset_for_leader_epoch::handle(broker, client, v, read(body, v).ok()?).await, v)
        }
        ApiKey::DeleteRecords => {
            Blob::encode(&delete_records::handle(broker, client, v, read(body, v).ok()?).await, v)
        }
        ApiKey::DescribeProducers => {
            Blob::encode(&describe_producers::handle(broker, client, v, read(body, v).ok()?).await, v)
        }
        _ => None,
    }
}
