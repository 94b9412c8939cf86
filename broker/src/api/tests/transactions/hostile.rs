//! Random requests of the transactional APIs, in the name of a real producer.

use bytes::Bytes;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::Request;
use towpath_wire::guard::sample;
use towpath_wire::versions::range;

use super::client::text;
use super::*;

/// Sends a request with random fields in a random version. Half of the time, `personalize` lets it pass the
/// first checks.
async fn send_random<R: Request>(producer: &Producer, personalize: impl Fn(&mut R)) {
    let mut random = || producer.broker.env.random_u64() >> 32;
    let (min, max) = range(R::KEY).unwrap();
    let version = min + (random() % (max - min + 1) as u64) as i16;
    let body = sample::request(R::KEY, version, &mut random).unwrap();
    let mut request = R::decode(&mut Bytes::from(body), version).unwrap();
    if random() % 2 == 0 {
        personalize(&mut request);
    }
    producer
        .call(version, &request)
        .await
        .unwrap_or_else(|error| panic!("API {} v{version}: {error}", R::KEY));
}

#[tokio::test(start_paused = true)]
async fn random_requests_get_a_response_and_leave_no_hanging_transaction() {
    let mut cluster = Cluster::start().await;
    for round in 0..100 {
        let mut producer = cluster.producer("payments", round % 2 == 0).await;
        producer.send(&[0], "value").await.unwrap();
        let (id, epoch) = (ProducerId(producer.current.id), producer.current.epoch);
        let name = || TransactionalId(producer.id.clone());
        send_random(&producer, |request: &mut AddPartitionsToTxnRequest| {
            request.v3_and_below_transactional_id = name();
            (request.v3_and_below_producer_id, request.v3_and_below_producer_epoch) = (id, epoch);
            request.v3_and_below_topics.iter_mut().for_each(|topic| topic.name = text(TOPIC).into());
        })
        .await;
        send_random(&producer, |request: &mut AddOffsetsToTxnRequest| {
            (request.transactional_id, request.producer_id, request.producer_epoch) = (name(), id, epoch);
        })
        .await;
        send_random(&producer, |request: &mut TxnOffsetCommitRequest| {
            (request.transactional_id, request.producer_id, request.producer_epoch) = (name(), id, epoch);
            request.generation_id = -1;
            for topic in &mut request.topics {
                topic.name = text(TOPIC).into();
                topic.partitions.iter_mut().for_each(|partition| partition.partition_index &= 3);
            }
        })
        .await;
        send_random(&producer, |request: &mut WriteTxnMarkersRequest| {
            for marker in &mut request.markers {
                (marker.producer_id, marker.producer_epoch) = (id, epoch);
                for topic in &mut marker.topics {
                    topic.name = text(TOPIC).into();
                    topic.partition_indexes.iter_mut().for_each(|index| *index &= 3);
                }
            }
        })
        .await;
        send_random(&producer, |request: &mut EndTxnRequest| {
            (request.transactional_id, request.producer_id, request.producer_epoch) = (name(), id, epoch);
        })
        .await;
        send_random(&producer, |request: &mut InitProducerIdRequest| request.transactional_id = Some(name()))
            .await;
        send_random(&producer, |request: &mut DescribeTransactionsRequest| {
            request.transactional_ids.push(name())
        })
        .await;
        send_random(&producer, |request: &mut ListTransactionsRequest| request.state_filters.clear()).await;
    }
    cluster.crash_and_restart().await;
    cluster.producer("payments", true).await;
    assert!(cluster.is_stable());
}
