use bytes::Buf;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{FindCoordinatorRequest, InitProducerIdRequest, ProduceResponse};
use kafka_protocol::protocol::Decodable;
use towpath_wire::batch::Codec;

use super::*;
use crate::broker::tests::request_frame;
use crate::metadata::PRODUCER_ID_FIRST;
use crate::partition::tests::idempotent;

#[tokio::test]
async fn every_version_appends_and_returns_the_base_offset() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    for (expected, version) in (3..=11).enumerate() {
        let request = produce_request(name("orders"), 1, -1, Some(batch(1, 10).freeze()));
        let response = client.call(version, &request).await.unwrap();
        let partition = &response.responses[0].partition_responses[0];
        assert_eq!((partition.error_code, partition.base_offset), (0, expected as i64), "v{version}");
    }
    broker.stop().await;
}

#[tokio::test]
async fn versions_that_the_kafka_protocol_crate_lacks_have_their_own_layout() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    for version in 0..=2_u8 {
        let request = produce_request(name("orders"), 0, 1, Some(batch(1, 10).freeze()));
        // Versions 0 to 2 are version 3 without its transactional id: two bytes after the length and a header
        // of 10.
        let mut frame = request_frame(3, &request).to_vec();
        frame.drain(14..16);
        frame[3] -= 2;
        frame[7] = version;
        client.send(&frame).await;
        let mut answer = client.receive().await.unwrap();
        assert_eq!((answer.get_i32(), answer.get_i32()), (7, 1), "correlation id, topics");
        assert_eq!(answer.copy_to_bytes(2 + 6), &b"\0\x06orders"[..]);
        assert_eq!((answer.get_i32(), answer.get_i32(), answer.get_i16()), (1, 0, 0));
        assert_eq!(answer.get_i64(), i64::from(version), "base offset");
        if version >= 2 {
            assert_eq!(answer.get_i64(), -1, "log append time");
        }
        if version >= 1 {
            assert_eq!(answer.get_i32(), 0, "throttle");
        }
        assert!(answer.is_empty(), "v{version}");
    }
    broker.stop().await;
}

#[tokio::test]
async fn produces_sent_without_waiting_are_appended_and_answered_in_order() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    let request = produce_request(name("orders"), 0, -1, Some(batch(3, 100).freeze()));
    let mut frames = Vec::new();
    for _ in 0..200 {
        frames.extend_from_slice(&request_frame(9, &request));
    }
    client.send(&frames).await;
    for expected in 0..200 {
        let mut answer = client.receive().await.unwrap();
        answer.advance(5);
        let response = ProduceResponse::decode(&mut answer, 9).unwrap();
        assert_eq!(response.responses[0].partition_responses[0].base_offset, expected * 3);
    }
    broker.stop().await;
}

#[tokio::test]
async fn invalid_batches_are_refused_with_kafkas_error_codes() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    create(&mut client, "__consumer_offsets", 1).await;
    let good = || Some(batch(1, 10).freeze());
    let mut torn = batch(1, 10);
    let last = torn.len() - 1;
    torn[last] ^= 1;
    let cases = [
        (produce_request(name("nowhere"), 0, -1, good()), ResponseError::UnknownTopicOrPartition),
        (produce_request(name("orders"), 2, -1, good()), ResponseError::UnknownTopicOrPartition),
        (produce_request(name("orders"), -1, -1, good()), ResponseError::UnknownTopicOrPartition),
        (produce_request(name("orders"), 0, 2, good()), ResponseError::InvalidRequiredAcks),
        (produce_request(name("orders"), 0, -1, None), ResponseError::InvalidRecord),
        (produce_request(name("orders"), 0, -1, Some(Bytes::new())), ResponseError::InvalidRecord),
        (produce_request(name("orders"), 0, -1, Some(torn.freeze())), ResponseError::CorruptMessage),
        (
            produce_request(name("orders"), 0, -1, Some(batch(1, 2_000_000).freeze())),
            ResponseError::MessageTooLarge,
        ),
        (produce_request(name("__consumer_offsets"), 0, -1, good()), ResponseError::InvalidTopicException),
    ];
    for (request, expected) in cases {
        let response = client.call(9, &request).await.unwrap();
        let partition = &response.responses[0].partition_responses[0];
        assert_eq!(partition.error_code, expected.code(), "{expected:?}: {:?}", partition.error_message);
        assert!(partition.error_message.is_some());
        assert_eq!(partition.base_offset, -1);
    }
    assert_eq!(produce(&mut client, 0, batch(1, 10)).await.base_offset, 0, "nothing was appended");
    broker.stop().await;
}

#[tokio::test]
async fn a_refused_batch_lists_its_invalid_records() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    create_with(&mut client, "prices", 1, &[("cleanup.policy", "compact")]).await;
    let mut batch = BatchBuilder::new(0).codec(Codec::Lz4);
    for record in 0..100 {
        let key = (record % 10 != 3).then_some(&b"key"[..]);
        batch.append(NOW_MS, key, Some(b"value"), &[]);
    }
    let request = produce_request(name("prices"), 0, -1, Some(batch.build().unwrap().freeze()));
    for version in [7, 9] {
        let response = client.call(version, &request).await.unwrap();
        let partition = &response.responses[0].partition_responses[0];
        assert_eq!(partition.error_code, ResponseError::InvalidRecord.code());
        // KIP-467 came with version 8.
        let named: Vec<i32> = partition.record_errors.iter().map(|record| record.batch_index).collect();
        let expected: Vec<i32> =
            if version == 9 { (0..10).map(|ten| ten * 10 + 3).collect() } else { Vec::new() };
        assert_eq!(named, expected, "v{version}");
        for record in &partition.record_errors {
            let message = record.batch_index_error_message.as_ref().unwrap();
            assert!(message.contains("without a key"), "{message}");
        }
    }
    broker.stop().await;
}

#[tokio::test]
async fn zstd_is_accepted_from_version_7_on() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    let mut batch = BatchBuilder::new(0).codec(Codec::Zstd);
    batch.append(NOW_MS, None, Some(b"value"), &[]);
    let request = produce_request(name("orders"), 0, -1, Some(batch.build().unwrap().freeze()));
    for (version, expected) in [(6, ResponseError::UnsupportedCompressionType.code()), (7, 0)] {
        let response = client.call(version, &request).await.unwrap();
        assert_eq!(response.responses[0].partition_responses[0].error_code, expected, "v{version}");
    }
    broker.stop().await;
}

#[tokio::test]
async fn acks_0_gets_no_response_and_an_error_closes_the_connection() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    client.send(&request_frame(9, &produce_request(name("orders"), 0, 0, Some(batch(1, 10).freeze())))).await;
    // The next response is that of the next request.
    assert_eq!(produce(&mut client, 0, batch(1, 10)).await.base_offset, 1);
    client
        .send(&request_frame(9, &produce_request(name("nowhere"), 0, 0, Some(batch(1, 10).freeze()))))
        .await;
    assert_eq!(client.receive().await, None);
    broker.stop().await;
}

#[tokio::test]
async fn producer_ids_begin_in_the_clusters_own_range_and_are_unique() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    let request = InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(1);
    for expected in 0..3 {
        let response = client.call(4, &request).await.unwrap();
        assert_eq!((response.error_code, response.producer_epoch), (0, 0));
        assert_eq!(response.producer_id.0, broker.shared.metadata.image().first_producer_id() + expected);
    }
    broker.stop().await;
}

#[tokio::test]
async fn a_found_coordinator_has_kafkas_message() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    let group = StrBytes::from_static_str("g");
    let request = FindCoordinatorRequest::default().with_key(group.clone());
    assert_eq!(client.call(3, &request).await.unwrap().error_message.as_deref(), Some("NONE"));
    let request = FindCoordinatorRequest::default().with_coordinator_keys(Vec::from([group]));
    let found = client.call(4, &request).await.unwrap().coordinators.remove(0);
    assert_eq!((found.error_code, found.error_message.as_deref()), (0, Some("")));
    broker.stop().await;
}

#[tokio::test]
async fn a_batch_under_an_id_of_version_0_6_is_a_duplicate_unless_the_log_has_other_records() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    let mut send = async |epoch, values: [&str; 2]| {
        let batch = idempotent(PRODUCER_ID_FIRST, epoch, 0, &values);
        let response = produce(&mut client, 0, batch).await;
        (response.error_code, response.base_offset, response.log_start_offset)
    };
    let (of_source, of_target) = (["a", "b"], ["c", "d"]);
    let unknown_id = ResponseError::UnknownProducerId.code();
    assert_eq!(send(0, of_source).await, (0, 0, 0));
    assert_eq!(send(0, of_source).await, (0, 0, 0));
    assert_eq!(send(0, of_target).await, (unknown_id, -1, 0));
    assert_eq!(send(1, of_target).await, (0, 2, 0));

    let image = broker.shared.metadata.image();
    let partition =
        crate::api::topics::partition_of(&broker.shared, image.topic("orders").unwrap(), 0).unwrap();
    partition.delete_records(3).await.unwrap();
    assert_eq!(send(1, of_target).await, (0, 2, 3));
    assert_eq!(send(1, of_source).await, (unknown_id, -1, 3));
    partition.delete_records(4).await.unwrap();
    assert_eq!(send(1, of_target).await, (0, 2, 4));
    broker.stop().await;
}
