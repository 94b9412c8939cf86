use bytes::{Buf, BufMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::CreatableTopicConfig;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{
    DeleteRecordsRequest, DeleteRecordsResponse, FetchRequest, ListOffsetsRequest, ProduceResponse,
};
use kafka_protocol::protocol::Decodable;
use towpath_wire::batch::{patch_base_offset, views};
use towpath_wire::private::{
    LINK_TOPICS, LinkTopicsRequest, LinkTopicsResponse, MIRROR_APPEND, MirrorAppendPartition,
    MirrorAppendRequest, MirrorAppendResponse, MirrorAppendTopic, PartitionEnd, TopicsOp, Writes, code,
};
use uuid::Uuid;

use super::*;
use crate::broker::tests::request_frame;
use crate::metadata::config::{MIRROR_LINK, MIRROR_SOURCE_CLUSTER_ID, MIRROR_SOURCE_TOPIC_ID};

const SOURCE_TOPIC: Uuid = Uuid::from_u128(9);

fn append(base_offset: i64, records: i64) -> MirrorAppendRequest {
    let mut batch = batch(records, 10);
    patch_base_offset(&mut batch, base_offset);
    let partition = MirrorAppendPartition {
        index: 0,
        from_offset: base_offset,
        source_leader_epoch: 3,
        source_log_start: 0,
        source_high_watermark: base_offset + records,
        log_end: -1,
        records: batch.freeze(),
    };
    let topic = MirrorAppendTopic {
        name: "views".to_owned(),
        source_topic_id: SOURCE_TOPIC,
        partitions: [partition].into(),
    };
    MirrorAppendRequest {
        link: "link".to_owned(),
        source_cluster_id: "source".to_owned(),
        timeout_ms: 10_000,
        topics: [topic].into(),
    }
}

fn frame(request: &MirrorAppendRequest) -> BytesMut {
    private_frame(MIRROR_APPEND, &request.encode().concat())
}

fn private_frame(api_key: i16, body: &[u8]) -> BytesMut {
    let mut frame = BytesMut::new();
    frame.put_i32(10 + body.len() as i32);
    frame.put_i16(api_key);
    frame.put_i16(0);
    frame.put_i32(7);
    frame.put_i16(-1);
    frame.put_slice(body);
    frame
}

async fn answer(client: &mut RawClient) -> (i16, i64) {
    let mut answer = client.receive().await.unwrap();
    assert_eq!(answer.get_i32(), 7);
    let response = MirrorAppendResponse::decode(answer).unwrap();
    let partition = &response.topics[0].partitions[0];
    (partition.error_code, partition.log_end)
}

async fn mirror(client: &mut RawClient) {
    let configs = [
        (MIRROR_LINK, "link".to_owned()),
        (MIRROR_SOURCE_CLUSTER_ID, "source".to_owned()),
        (MIRROR_SOURCE_TOPIC_ID, SOURCE_TOPIC.to_string()),
    ];
    let configs = configs.map(|(key, value)| {
        CreatableTopicConfig::default()
            .with_name(StrBytes::from_static_str(key))
            .with_value(Some(StrBytes::from_string(value)))
    });
    let topic = CreatableTopic::default()
        .with_name(name("views"))
        .with_num_partitions(1)
        .with_replication_factor(-1)
        .with_configs(configs.into());
    let request = CreateTopicsRequest::default().with_topics([topic].into());
    assert_eq!(client.call(7, &request).await.unwrap().topics[0].error_code, 0);
}

#[tokio::test]
async fn mirrored_batches_sent_without_waiting_keep_their_order_and_their_offsets() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    mirror(&mut client).await;
    let offsets: Vec<i64> = (0..100).map(|number| number * 4).collect();
    for offset in &offsets {
        client.send(&frame(&append(*offset, 4))).await;
    }
    for offset in &offsets {
        assert_eq!(answer(&mut client).await, (0, offset + 4));
    }
    use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
    let partition = FetchPartition::default()
        .with_partition_max_bytes(1 << 20)
        .with_current_leader_epoch(3)
        .with_fetch_offset(0);
    let topic = FetchTopic::default().with_topic(name("views")).with_partitions([partition].into());
    let request =
        FetchRequest::default().with_max_bytes(1 << 20).with_topics([topic].into()).with_session_epoch(-1);
    let response = client.call(11, &request).await.unwrap();
    let records = response.responses[0].partitions[0].records.clone().unwrap();
    let read: Vec<i64> = views(&records).map(|batch| batch.unwrap().base_offset()).collect();
    assert_eq!(read, offsets);
    broker.stop().await;
}

#[tokio::test]
async fn only_its_link_appends_to_a_mirror_topic_and_a_link_only_to_its_mirror_topics() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    mirror(&mut client).await;
    let request = produce_request(name("views"), 0, -1, Some(batch(1, 10).freeze()));
    let response = client.call(9, &request).await.unwrap();
    let error = response.responses[0].partition_responses[0].error_code;
    assert_eq!(error, ResponseError::PolicyViolation.code());
    let mut elsewhere = append(0, 1);
    elsewhere.topics[0].name = "orders".to_owned();
    client.send(&frame(&elsewhere)).await;
    assert_eq!(answer(&mut client).await.0, code::NOT_MIRROR_TOPIC);
    let mut other_link = append(0, 1);
    other_link.link = "other".to_owned();
    client.send(&frame(&other_link)).await;
    assert_eq!(answer(&mut client).await.0, code::NOT_MIRROR_TOPIC);
    let partition = ListOffsetsPartition::default().with_current_leader_epoch(-1).with_timestamp(-1);
    let topic = ListOffsetsTopic::default().with_name(name("views")).with_partitions([partition].into());
    let response = client.call(5, &ListOffsetsRequest::default().with_topics([topic].into())).await.unwrap();
    assert_eq!(response.topics[0].partitions[0].offset, 0);
    broker.stop().await;
}

async fn link_topics(client: &mut RawClient, op: TopicsOp) -> LinkTopicsResponse {
    let request = LinkTopicsRequest {
        link: "link".to_owned(),
        topics: vec!["views".to_owned()],
        op,
        check_forwarding: None,
    };
    client.send(&private_frame(LINK_TOPICS, &request.encode())).await;
    let answer = client.receive().await.unwrap().split_off(4);
    LinkTopicsResponse::decode(&answer).unwrap()
}

#[tokio::test]
async fn what_producers_send_while_their_topic_changes_clusters_waits_and_is_appended_behind_the_mirror() {
    let (broker, mut link, _directory) = broker_with_orders().await;
    mirror(&mut link).await;
    link.send(&frame(&append(0, 4))).await;
    assert_eq!(answer(&mut link).await, (0, 4));
    let end = |offset| vec![PartitionEnd { topic: "views".to_owned(), partition: 0, offset }];
    let to_target = |attempt, offset| TopicsOp::Move { attempt, to: Writes::Target, ends: end(offset) };

    let not_held = link_topics(&mut link, to_target(1, 4)).await;
    assert_eq!(not_held.error.unwrap().code, code::ROUTE_CONFLICT);
    let held = link_topics(&mut link, TopicsOp::Hold { attempt: 1, for_ms: 60_000 }).await;
    assert!(held.error.is_none() && held.topics[0].is_held && !held.topics[0].forwards);

    let mut producer = RawClient::connect(&broker).await;
    let request = produce_request(name("views"), 0, -1, Some(batch(2, 10).freeze()));
    producer.send(&request_frame(9, &request)).await;
    producer.send(&request_frame(9, &request)).await;
    // The mirror goes on meanwhile. Then the link's end is not the one that it named.
    link.send(&frame(&append(4, 1))).await;
    assert_eq!(answer(&mut link).await, (0, 5));
    assert_eq!(link_topics(&mut link, TopicsOp::Describe).await.topics[0].writes, Some(Writes::Source));
    let moved = link_topics(&mut link, to_target(1, 5)).await;
    assert_eq!((moved.error, moved.topics[0].writes), (None, Some(Writes::Target)));
    for base_offset in [5, 7] {
        let mut answer = producer.receive().await.unwrap().split_off(5);
        let response = ProduceResponse::decode(&mut answer, 9).unwrap();
        let partition = &response.responses[0].partition_responses[0];
        assert_eq!((partition.error_code, partition.base_offset), (0, base_offset));
    }
    // Nobody but clients writes here now, and a repeated request changes nothing.
    link.send(&frame(&append(9, 1))).await;
    assert_eq!(answer(&mut link).await.0, code::NOT_MIRROR_TOPIC);
    assert!(link_topics(&mut link, to_target(1, 5)).await.error.is_none());

    // Nothing is deleted before the source has it.
    let before = DeleteRecordsPartition::default().with_offset(7);
    let delete = DeleteRecordsRequest::default().with_topics(vec![
        DeleteRecordsTopic::default().with_name(name("views")).with_partitions(vec![before]),
    ]);
    for (written_back, log_start) in [(6, -1), (7, 7)] {
        link_topics(&mut link, TopicsOp::WrittenBack { ends: end(written_back) }).await;
        assert_eq!(producer.call(1, &delete).await.unwrap().topics[0].partitions[0].low_watermark, log_start);
    }

    // A deletion that still waits ends with the rollback.
    let mut waiting = delete.with_timeout_ms(10_000);
    waiting.topics[0].partitions[0].offset = 9;
    producer.send(&request_frame(1, &waiting)).await;
    link_topics(&mut link, TopicsOp::Hold { attempt: 2, for_ms: 60_000 }).await;
    let wrong = TopicsOp::Move { attempt: 2, to: Writes::Source, ends: end(8) };
    assert_eq!(link_topics(&mut link, wrong).await.error.unwrap().code, code::ROUTE_CONFLICT);
    link_topics(&mut link, TopicsOp::Hold { attempt: 3, for_ms: 60_000 }).await;
    let back = TopicsOp::Move { attempt: 3, to: Writes::Source, ends: end(9) };
    assert_eq!(link_topics(&mut link, back).await.topics[0].writes, Some(Writes::Source));
    let rejected =
        DeleteRecordsResponse::decode(&mut producer.receive().await.unwrap().split_off(4), 1).unwrap();
    assert_eq!(rejected.topics[0].partitions[0].error_code, ResponseError::PolicyViolation.code());
    link.send(&frame(&append(9, 1))).await;
    assert_eq!(answer(&mut link).await, (0, 10));

    // An ordinary topic belongs to no link.
    assert_eq!(link_topics(&mut link, TopicsOp::Forget).await.topics[0].writes, None);
    assert_eq!(link_topics(&mut link, TopicsOp::Describe).await.error.unwrap().code, code::NOT_MIRROR_TOPIC);
    let response = producer.call(9, &request).await.unwrap();
    assert_eq!(response.responses[0].partition_responses[0].base_offset, 10);
    broker.stop().await;
}
