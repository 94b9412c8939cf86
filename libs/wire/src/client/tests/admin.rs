//! Admin verbs: one request per broker, an outcome for each item.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::*;
use parking_lot::Mutex;

use super::mock::{Call, Mock, Reply, answer, metadata, offering};
use crate::client::TopicPartition;
use crate::client::admin::{OffsetSpec, empty_tails, list_offsets, offset_fetch_all, offset_fetch_groups};

/// Answers each partition with its index as the offset; `code` may fail some.
pub(super) fn offsets(call: &Call, code: impl Fn(i32) -> i16) -> Reply {
    let request = call.read::<ListOffsetsRequest>();
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let index = partition.partition_index;
            ListOffsetsPartitionResponse::default()
                .with_partition_index(index)
                .with_offset(i64::from(index))
                .with_error_code(code(index))
        });
        ListOffsetsTopicResponse::default()
            .with_name(topic.name.clone())
            .with_partitions(partitions.collect())
    });
    answer::<ListOffsetsRequest>(call.version, &ListOffsetsResponse::default().with_topics(topics.collect()))
}

#[tokio::test]
async fn many_partitions_take_one_request_per_broker_and_only_what_failed_is_repeated() {
    let second_calls = AtomicUsize::new(0);
    let second = Mock::start(move |call: &Call| {
        (call.api == ApiKey::ListOffsets).then(|| {
            let first = second_calls.fetch_add(1, Ordering::Relaxed) == 0;
            offsets(call, |index| if first && index == 3 { 6 } else { 0 })
        })
    })
    .await;
    let addresses = Arc::new(Mutex::new(Vec::<String>::new()));
    let known = addresses.clone();
    let first = Mock::start(move |call: &Call| match call.api {
        ApiKey::Metadata => {
            let known = known.lock();
            Some(answer::<MetadataRequest>(call.version, &metadata(&[(1, &known[0]), (2, &known[1])])))
        }
        ApiKey::ListOffsets => Some(offsets(call, |index| if index == 2 { 29 } else { 0 })),
        _ => None,
    })
    .await;
    addresses.lock().extend([first.address.clone(), second.address.clone()]);

    let client = first.client().await;
    let partitions: Vec<_> = (0..4).map(|index| TopicPartition::new("t", index)).collect();
    let found = list_offsets(&client, &partitions, OffsetSpec::Latest).await.unwrap();
    let found: BTreeMap<i32, _> = found.into_iter().map(|(id, outcome)| (id.partition, outcome)).collect();
    for index in [0, 1, 3] {
        assert_eq!(found[&index].as_ref().unwrap().offset, i64::from(index));
    }
    let error = found[&2].as_ref().unwrap_err();
    assert_eq!(error.code(), Some(ResponseError::TopicAuthorizationFailed));
    assert!(error.to_string().contains("t-2") && error.fix().is_some(), "{error}");

    assert_eq!(first.count(ApiKey::ListOffsets), 1);
    let repeated = second.calls(ApiKey::ListOffsets);
    assert_eq!(repeated.len(), 2);
    let again = repeated[1].read::<ListOffsetsRequest>();
    assert_eq!((again.topics.len(), again.topics[0].partitions.len()), (1, 1));
    assert_eq!(again.topics[0].partitions[0].partition_index, 3);
}

/// Partition N ends at offset 10 + N, and only `with_batch` has a batch.
fn fetched(call: &Call, with_batch: Option<i32>) -> Reply {
    let partitions = (0..4).map(|index| {
        PartitionData::default()
            .with_partition_index(index)
            .with_high_watermark(10 + i64::from(index))
            .with_records((with_batch == Some(index)).then(|| Bytes::from_static(b"a batch")))
    });
    let topic = FetchableTopicResponse::default()
        .with_topic(TopicName("t".to_owned().into()))
        .with_partitions(partitions.collect());
    answer::<FetchRequest>(call.version, &FetchResponse::default().with_responses(vec![topic]))
}

#[tokio::test]
async fn only_an_answer_without_any_batch_proves_that_partitions_hold_nothing_more() {
    let calls = AtomicUsize::new(0);
    let mock = Mock::start(move |call: &Call| match call.api {
        ApiKey::Fetch => {
            let first = calls.fetch_add(1, Ordering::Relaxed) == 0;
            // One batch is all that the request has room for: the others are left empty, whatever they hold.
            Some(fetched(call, first.then_some(2)))
        }
        ApiKey::ListOffsets => Some(offsets(call, |_| 0)),
        _ => None,
    })
    .await;
    let client = mock.client().await;
    let asked: Vec<_> = (0..4).map(|index| (TopicPartition::new("t", index), 5)).collect();
    let mut ends = Vec::new();
    for _ in 0..2 {
        let found = empty_tails(&client, &asked).await.unwrap();
        ends.push(found.into_values().map(Result::unwrap).collect::<Vec<_>>());
    }
    assert_eq!(ends, [vec![None; 4], vec![Some(10), Some(11), Some(12), Some(13)]]);
    // One request for all, on the connection that there is.
    let calls = mock.calls(ApiKey::Fetch);
    assert_eq!((calls.len(), calls[0].read::<FetchRequest>().topics[0].partitions.len()), (2, 4));
    assert!(calls.iter().all(|call| call.connection == 0));
}

#[tokio::test]
async fn an_empty_answer_proves_nothing_before_the_local_log() {
    // With the highest version of ListOffsets: only from 8 on there is tiered storage.
    let (with, without) = ([Some(10), Some(11), Some(12), None], [Some(10), Some(11), Some(12), Some(13)]);
    for (version_max, expected) in [(8, with), (7, without)] {
        let mock = Mock::start(move |call: &Call| match call.api {
            ApiKey::ApiVersions => {
                let offered = [
                    (ApiKey::ApiVersions, 0, 4),
                    (ApiKey::Metadata, 0, 12),
                    (ApiKey::Fetch, 4, 12),
                    (ApiKey::ListOffsets, 1, version_max),
                ];
                Some(answer::<ApiVersionsRequest>(call.version, &offering(&offered)))
            }
            ApiKey::Fetch => Some(fetched(call, None)),
            // The local log of partition N begins at offset N.
            ApiKey::ListOffsets => Some(offsets(call, |_| 0)),
            _ => None,
        })
        .await;
        let asked: Vec<_> = (0..4).map(|index| (TopicPartition::new("t", index), 2)).collect();
        let ends = empty_tails(&mock.client().await, &asked).await.unwrap();
        assert_eq!(ends.into_values().map(Result::unwrap).collect::<Vec<_>>(), expected);
        let listed = mock.calls(ApiKey::ListOffsets);
        let timestamps =
            listed.iter().map(|call| call.read::<ListOffsetsRequest>().topics[0].partitions[0].timestamp);
        // EARLIEST_LOCAL_TIMESTAMP; an older broker would take it for a time.
        assert_eq!(timestamps.collect::<Vec<_>>(), vec![-4; usize::from(version_max == 8)]);
    }
}

#[tokio::test]
async fn a_pending_transactional_commit_is_waited_out() {
    let calls = AtomicUsize::new(0);
    let mock = Mock::start(move |call: &Call| {
        (call.api == ApiKey::OffsetFetch).then(|| {
            let unstable = calls.fetch_add(1, Ordering::Relaxed) == 0;
            // The other partition is fine both times: what is unstable leaves nothing to use.
            let partitions = [(0, 5, 0), (1, 7, if unstable { 88 } else { 0 }), (2, -1, 0)];
            let partitions = partitions.map(|(index, offset, code)| {
                OffsetFetchResponsePartition::default()
                    .with_partition_index(index)
                    .with_committed_offset(offset)
                    .with_error_code(code)
            });
            let topic = OffsetFetchResponseTopic::default()
                .with_name(TopicName("t".to_owned().into()))
                .with_partitions(partitions.to_vec());
            let response = OffsetFetchResponse::default().with_topics(vec![topic]);
            answer::<OffsetFetchRequest>(call.version, &response)
        })
    })
    .await;
    let offsets = offset_fetch_all(&mock.client().await, "g", true).await.unwrap();
    let offsets: Vec<_> = offsets.iter().map(|(id, offset)| (id.partition, offset.offset)).collect();
    assert_eq!(offsets, [(0, 5), (1, 7)]);
    let calls = mock.calls(ApiKey::OffsetFetch);
    assert_eq!(calls.len(), 2);
    assert!(calls[0].version == 7 && calls[0].read::<OffsetFetchRequest>().require_stable);
}

/// A coordinator of groups that have committed the length of their name in `t-0`; group `bad` may not be
/// seen.
fn positions_of_groups(call: &Call) -> Reply {
    let request = call.read::<OffsetFetchRequest>();
    let code = |group: &GroupId| if group.as_str() == "bad" { 30 } else { 0 };
    let (index, t) = (0, TopicName("t".to_owned().into()));
    let response = if call.version >= 8 {
        let groups = request.groups.iter().map(|group| {
            let partition = OffsetFetchResponsePartitions::default()
                .with_partition_index(index)
                .with_committed_offset(group.group_id.len() as i64);
            let topic =
                OffsetFetchResponseTopics::default().with_name(t.clone()).with_partitions(vec![partition]);
            OffsetFetchResponseGroup::default()
                .with_group_id(group.group_id.clone())
                .with_error_code(code(&group.group_id))
                .with_topics(vec![topic])
        });
        OffsetFetchResponse::default().with_groups(groups.collect())
    } else {
        let partition = OffsetFetchResponsePartition::default()
            .with_partition_index(index)
            .with_committed_offset(request.group_id.len() as i64);
        let topic = OffsetFetchResponseTopic::default().with_name(t).with_partitions(vec![partition]);
        OffsetFetchResponse::default().with_error_code(code(&request.group_id)).with_topics(vec![topic])
    };
    answer::<OffsetFetchRequest>(call.version, &response)
}

#[tokio::test]
async fn positions_of_many_groups_are_one_request_where_the_broker_can_and_one_each_where_not() {
    for (version_max, requests) in [(9, 1), (7, 3)] {
        let mock = Mock::start(move |call: &Call| match call.api {
            ApiKey::ApiVersions => {
                let offered = [
                    (ApiKey::Metadata, 0, 12),
                    (ApiKey::FindCoordinator, 0, 3),
                    (ApiKey::OffsetFetch, 1, version_max),
                ];
                Some(answer::<ApiVersionsRequest>(call.version, &offering(&offered)))
            }
            ApiKey::OffsetFetch => Some(positions_of_groups(call)),
            _ => None,
        })
        .await;
        let found = offset_fetch_groups(&mock.client().await, &["a", "bad", "long"]).await.unwrap();
        let at =
            |group: &str| found[group].as_ref().map(|offsets| offsets[&TopicPartition::new("t", 0)].offset);
        assert_eq!((at("a").unwrap(), at("long").unwrap()), (1, 4));
        assert_eq!(at("bad").unwrap_err().code(), Some(ResponseError::GroupAuthorizationFailed));
        assert_eq!(mock.count(ApiKey::OffsetFetch), requests, "up to version {version_max}");
    }
}
