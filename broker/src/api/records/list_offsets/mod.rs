//! ListOffsets: the earliest offset, the latest, that of a timestamp, or that of the largest timestamp.

mod source;

use std::collections::HashMap;

use futures::FutureExt;
use futures::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};

use crate::acl::{Operation, Resource};
use crate::api::topics::{check_leader_epoch, partition_by_name};
use crate::client::ClientContext;
use crate::metadata::Image;
use crate::partition::{OffsetAndTime, Partition, ReadError};
use crate::state::BrokerState;

/// Negative timestamps with a special meaning (Kafka's `ListOffsetsRequest`).
mod special {
    pub const LATEST: i64 = -1;
    pub const EARLIEST: i64 = -2;
    pub const MAX_TIMESTAMP: i64 = -3;
    pub const EARLIEST_LOCAL: i64 = -4;
    pub const LATEST_TIERED: i64 = -5;

    pub fn is_supported(timestamp: i64, version: i16) -> bool {
        match timestamp {
            EARLIEST.. => true,
            MAX_TIMESTAMP => version >= 7,
            EARLIEST_LOCAL => version >= 8,
            LATEST_TIERED => version >= 9,
            _ => false,
        }
    }
}

/// The replica id of tools that want to see a leader's log as it is
/// (`ListOffsetsRequest.DEBUGGING_REPLICA_ID`).
const DEBUGGER: i32 = -2;

/// Where a partition ends for whoever asks.
#[derive(Clone, Copy)]
enum End {
    HighWatermark,
    LastStable,
    Log,
}

pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    version: i16,
    request: ListOffsetsRequest,
) -> ListOffsetsResponse {
    let access = broker.authorizer.access(ctx, "ListOffsets");
    let image = broker.metadata.image();
    // Isolation exists from version 2 on.
    let end = match request.replica_id.0 {
        DEBUGGER => End::Log,
        _ if version >= 2 && request.isolation_level == 1 => End::LastStable,
        _ => End::HighWatermark,
    };
    let allowed: Vec<_> = request
        .topics
        .iter()
        .map(|topic| access.check(Operation::Describe, Resource::topic(&topic.name)))
        .collect();
    let is_debugger = matches!(end, End::Log);
    if !is_debugger {
        let topics = request.topics.iter().zip(&allowed).filter(|(_, allowed)| allowed.is_ok());
        await_forwarded(broker, &image, topics.map(|(topic, _)| topic)).await;
    }
    // A link resumes mirroring at the end offset, so that offset must not include records that the log lacks.
    let counts_forwarded = !is_debugger && !ctx.is_link();
    let mut times_named: HashMap<(&str, i32), usize> = HashMap::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            *times_named.entry((&topic.name, partition.partition_index)).or_default() += 1;
        }
    }
    let mut topics = Vec::with_capacity(request.topics.len());
    for (topic, allowed) in request.topics.iter().zip(allowed) {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for asked in &topic.partitions {
            let found = match allowed {
                // As in Kafka. Each lookup of a timestamp can read and decompress records.
                Ok(()) if times_named[&(topic.name.as_str(), asked.partition_index)] > 1 => {
                    Err(ResponseError::InvalidRequest.code())
                }
                Ok(()) if !special::is_supported(asked.timestamp, version) => {
                    Err(ResponseError::UnsupportedVersion.code())
                }
                Ok(()) => find(broker, &image, &topic.name, asked, end, counts_forwarded).await,
                Err(error) => Err(error.code()),
            };
            partitions.push(response(asked, found, version));
        }
        topics.push(
            ListOffsetsTopicResponse::default().with_name(topic.name.clone()).with_partitions(partitions),
        );
    }
    if counts_forwarded && broker.forwarding.members.contains(ctx, broker.env.elapsed()) {
        source::replace(broker, &image, end, &request.topics, &mut topics).boxed().await;
    }
    ListOffsetsResponse::default().with_topics(topics)
}

/// Waits for the mirror to copy the forwarded records that were acknowledged before this request.
async fn await_forwarded(
    broker: &BrokerState,
    image: &Image,
    topics: impl Iterator<Item = &ListOffsetsTopic>,
) {
    let mut behind = Vec::new();
    for topic in topics {
        let asked = topic.partitions.iter().filter(|asked| asked.timestamp != special::EARLIEST);
        let found = asked
            .filter_map(|asked| partition_by_name(broker, image, &topic.name, asked.partition_index).ok());
        behind.extend(found.filter(|partition| partition.forwarded_end().is_some()));
    }
    join_all(behind.iter().map(|partition| partition.await_forwarded(i64::MAX))).await;
}

fn response(
    asked: &ListOffsetsPartition,
    found: Result<Option<OffsetAndTime>, i16>,
    version: i16,
) -> ListOffsetsPartitionResponse {
    let response = ListOffsetsPartitionResponse::default()
        .with_partition_index(asked.partition_index)
        .with_offset(-1)
        .with_timestamp(-1)
        .with_leader_epoch(-1);
    match found {
        Ok(None) => response,
        Ok(Some(found)) => response
            .with_offset(found.offset)
            .with_timestamp(found.timestamp_ms)
            .with_leader_epoch(if version >= 4 { found.leader_epoch } else { -1 }),
        Err(code) => response.with_error_code(code),
    }
}

async fn find(
    broker: &BrokerState,
    image: &Image,
    topic: &str,
    asked: &ListOffsetsPartition,
    end: End,
    counts_forwarded: bool,
) -> Result<Option<OffsetAndTime>, i16> {
    let partition =
        partition_by_name(broker, image, topic, asked.partition_index).map_err(|error| error.code())?;
    check_leader_epoch(&partition, asked.current_leader_epoch).map_err(|error| error.code())?;
    let found = match asked.timestamp {
        special::LATEST => {
            let forwarded = counts_forwarded.then(|| latest_forwarded(&partition, end)).flatten();
            return Ok(Some(forwarded.unwrap_or_else(|| latest(&partition, end))));
        }
        // To clients, the log is that of a topic without tiered storage.
        special::EARLIEST | special::EARLIEST_LOCAL => return Ok(Some(earliest(&partition))),
        special::LATEST_TIERED => return Ok(None),
        special::MAX_TIMESTAMP => partition.max_timestamp().await,
        timestamp => partition.offset_for_time(timestamp).await,
    };
    let found = found.map_err(|error| log_error(&error))?;
    // A record that this reader may not see yet does not count as found.
    Ok(found.filter(|found| found.offset < bound(&partition, end)))
}

fn log_error(error: &ReadError) -> i16 {
    tracing::warn!(%error, "cannot look up an offset");
    error.code()
}

fn bound(partition: &Partition, end: End) -> i64 {
    let offsets = partition.offsets();
    match end {
        End::HighWatermark => offsets.high_watermark,
        End::LastStable => offsets.last_stable,
        End::Log => offsets.log_end,
    }
}

fn latest(partition: &Partition, end: End) -> OffsetAndTime {
    OffsetAndTime { offset: bound(partition, end), timestamp_ms: -1, leader_epoch: partition.end_epoch() }
}

/// The end of the acknowledged records, if the mirror has not reached it and no open transaction hides it
/// from this client.
fn latest_forwarded(partition: &Partition, end: End) -> Option<OffsetAndTime> {
    let offset = partition.forwarded_end()?;
    let offsets = partition.offsets();
    let is_hidden = matches!(end, End::LastStable) && offsets.last_stable < offsets.high_watermark;
    // No epoch: the source may have written these records under a later one, and clients would detect a
    // truncation.
    (!is_hidden).then_some(OffsetAndTime { offset, timestamp_ms: -1, leader_epoch: -1 })
}

fn earliest(partition: &Partition) -> OffsetAndTime {
    // No epoch: the first batch may be deleted, and the epoch of another one would make clients check for
    // truncation.
    OffsetAndTime { offset: partition.offsets().log_start, timestamp_ms: -1, leader_epoch: -1 }
}
