//! Offsets of partitions: list, look up by time or leader epoch, and delete the records before one.

use futures::future::BoxFuture;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{DeleteRecordsRequest, ListOffsetsRequest, OffsetForLeaderEpochRequest};
use kafka_protocol::protocol::{Message, Request, VersionRange};

use super::fan_out::{Answered, by_topic, each, outcome, to_leader};
use super::{CONSUMER, DEBUGGER, Each, name, timeout_ms};
use crate::client::observer::Outcomes;
use crate::client::{Client, ClientError, Connection, TopicPartition};

/// Which offset of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The log start offset.
    Earliest,
    /// The high watermark.
    Latest,
    /// The leader's log end: also what its followers do not have yet, and no consumer can read.
    LogEnd,
    /// The last stable offset.
    ReadCommittedLatest,
    /// The record with the highest timestamp (KIP-734, Kafka 3.0).
    MaxTimestamp,
    /// The first offset on the leader's own disk; earlier ones are in tiered storage (KIP-405, ListOffsets
    /// v8).
    EarliestLocal,
    /// The first record at or after this time, in UTC milliseconds.
    At(i64),
}

/// The result of a lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedOffset {
    /// The offset; −1 when no record is at or after the requested time.
    pub offset: i64,
    /// The record's timestamp; −1 if the lookup returns none.
    pub timestamp_ms: i64,
    /// The leader epoch of the record; −1 when unknown.
    pub leader_epoch: i32,
}

/// The end of a leader epoch, according to the partition's leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    /// The highest epoch up to the requested one; −1 when there is none.
    pub leader_epoch: i32,
    /// The offset after its last record; −1 when there is none.
    pub end_offset: i64,
}

/// One offset of each partition; one request per broker.
///
/// # Errors
/// No leader answered; otherwise each partition has its own outcome.
pub fn list_offsets<'a>(
    client: &'a Client,
    partitions: &'a [TopicPartition],
    spec: OffsetSpec,
) -> BoxFuture<'a, Result<Each<TopicPartition, ListedOffset>, ClientError>> {
    use OffsetSpec::{At, Earliest, EarliestLocal, Latest, LogEnd, MaxTimestamp, ReadCommittedLatest};
    let ids = partitions.to_vec();
    match spec {
        Earliest => client.batched(|all| &all.log_starts, ids, |client, ids| list(client, ids, Earliest)),
        Latest => client.batched(|all| &all.high_watermarks, ids, |client, ids| list(client, ids, Latest)),
        ReadCommittedLatest => {
            client.batched(|all| &all.last_stable, ids, |client, ids| list(client, ids, ReadCommittedLatest))
        }
        // No poll of an idle client needs these, and a search by time reads the broker's disk.
        LogEnd | MaxTimestamp | EarliestLocal | At(_) => list(client, ids, spec),
    }
}

fn list(
    client: &Client,
    partitions: Vec<TopicPartition>,
    spec: OffsetSpec,
) -> Outcomes<'_, TopicPartition, ListedOffset> {
    let items = partitions.into_iter().map(|id| (id, ())).collect();
    Box::pin(each(client, ListOffsetsRequest::KEY, items, to_leader, move |connection, items| async move {
        list_offsets_at(&connection, items, spec).await
    }))
}

/// One offset of each partition, from the broker that leads them all.
pub(super) async fn list_offsets_at<I>(
    leader: &Connection,
    partitions: Vec<(TopicPartition, I)>,
    spec: OffsetSpec,
) -> Answered<TopicPartition, ListedOffset> {
    let topics = by_topic(partitions).into_iter().map(|(topic, partitions)| {
        let partitions = partitions.into_iter().map(|(index, _)| {
            ListOffsetsPartition::default()
                .with_partition_index(index)
                .with_current_leader_epoch(-1)
                .with_timestamp(spec.timestamp())
        });
        ListOffsetsTopic::default().with_name(name(topic)).with_partitions(partitions.collect())
    });
    let request = ListOffsetsRequest::default()
        .with_replica_id(if spec == OffsetSpec::LogEnd { DEBUGGER } else { CONSUMER })
        .with_isolation_level(i8::from(spec == OffsetSpec::ReadCommittedLatest))
        .with_topics(topics.collect());
    let versions = VersionRange { min: spec.since(), max: ListOffsetsRequest::VERSIONS.max };
    let version = leader.versions().choose::<ListOffsetsRequest>(leader.address(), versions)?;
    let answer = leader.send_version(request, version).await?;
    let mut outcomes = Vec::new();
    for topic in &answer.topics {
        for part in &topic.partitions {
            let id = TopicPartition::new(topic.name.as_str(), part.partition_index);
            let found = ListedOffset {
                offset: part.offset,
                timestamp_ms: part.timestamp,
                leader_epoch: part.leader_epoch,
            };
            let found = outcome("ListOffsets", &id, part.error_code, found);
            outcomes.push((id, found));
        }
    }
    Ok(outcomes)
}

/// [`list_offsets`] of one partition.
///
/// # Errors
/// The partition's error.
pub async fn list_offset(
    client: &Client,
    partition: &TopicPartition,
    spec: OffsetSpec,
) -> Result<ListedOffset, ClientError> {
    let found = list_offsets(client, std::slice::from_ref(partition), spec).await?;
    found.into_values().next().unwrap_or_else(|| Err(ClientError::NoBroker { what: partition.to_string() }))
}

/// Ends of leader epochs (KIP-320), one request per broker.
///
/// # Errors
/// As [`list_offsets`].
pub async fn epoch_ends(
    client: &Client,
    partitions: &[(TopicPartition, i32)],
) -> Result<Each<TopicPartition, EpochEnd>, ClientError> {
    let key = OffsetForLeaderEpochRequest::KEY;
    each(client, key, partitions.to_vec(), to_leader, |connection, items| async move {
        let topics = by_topic(items).into_iter().map(|(topic, partitions)| {
            let partitions = partitions.into_iter().map(|(index, epoch)| {
                OffsetForLeaderPartition::default()
                    .with_partition(index)
                    .with_current_leader_epoch(-1)
                    .with_leader_epoch(epoch)
            });
            OffsetForLeaderTopic::default().with_topic(name(topic)).with_partitions(partitions.collect())
        });
        let request =
            OffsetForLeaderEpochRequest::default().with_replica_id(CONSUMER).with_topics(topics.collect());
        let answer = connection.send(request).await?;
        let mut outcomes = Vec::new();
        for topic in &answer.topics {
            for part in &topic.partitions {
                let id = TopicPartition::new(topic.topic.as_str(), part.partition);
                let end = EpochEnd { leader_epoch: part.leader_epoch, end_offset: part.end_offset };
                let end = outcome("OffsetForLeaderEpoch", &id, part.error_code, end);
                outcomes.push((id, end));
            }
        }
        Ok(outcomes)
    })
    .await
}

/// Deletes the records before an offset (−1: all) and returns each partition's new log start offset.
///
/// # Errors
/// As [`list_offsets`].
pub async fn delete_records(
    client: &Client,
    before: &[(TopicPartition, i64)],
) -> Result<Each<TopicPartition, i64>, ClientError> {
    let timeout_ms = timeout_ms(client);
    let key = DeleteRecordsRequest::KEY;
    each(client, key, before.to_vec(), to_leader, |connection, items| async move {
        let topics = by_topic(items).into_iter().map(|(topic, partitions)| {
            let partitions = partitions.into_iter().map(|(index, offset)| {
                DeleteRecordsPartition::default().with_partition_index(index).with_offset(offset)
            });
            DeleteRecordsTopic::default().with_name(name(topic)).with_partitions(partitions.collect())
        });
        let request =
            DeleteRecordsRequest::default().with_topics(topics.collect()).with_timeout_ms(timeout_ms);
        let answer = connection.send(request).await?;
        let mut outcomes = Vec::new();
        for topic in &answer.topics {
            for part in &topic.partitions {
                let id = TopicPartition::new(topic.name.as_str(), part.partition_index);
                let start = outcome("DeleteRecords", &id, part.error_code, part.low_watermark);
                outcomes.push((id, start));
            }
        }
        Ok(outcomes)
    })
    .await
}

impl OffsetSpec {
    /// The first version of ListOffsets with this lookup. An older broker would take the negative timestamp
    /// for a time.
    fn since(self) -> i16 {
        match self {
            OffsetSpec::ReadCommittedLatest => 2,
            OffsetSpec::MaxTimestamp => 7,
            OffsetSpec::EarliestLocal => 8,
            OffsetSpec::Earliest | OffsetSpec::Latest | OffsetSpec::LogEnd | OffsetSpec::At(_) => 1,
        }
    }

    /// The timestamp that stands for it in ListOffsets (`ListOffsetsRequest.java`).
    fn timestamp(self) -> i64 {
        match self {
            OffsetSpec::Latest | OffsetSpec::LogEnd | OffsetSpec::ReadCommittedLatest => -1,
            OffsetSpec::Earliest => -2,
            OffsetSpec::MaxTimestamp => -3,
            OffsetSpec::EarliestLocal => -4,
            OffsetSpec::At(ms) => ms,
        }
    }
}
