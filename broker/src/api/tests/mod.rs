//! Tests of the APIs over TCP, against an embedded broker.

mod access;
mod admin;
mod consumer_groups;
mod fetch;
mod forwarded_groups;
mod limits;
mod mirror;
mod object_wal;
mod produce;
mod quotas;
mod topics;
mod transactions;
mod zones;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{CreateTopicsRequest, ProduceRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use tempfile::TempDir;
use towpath_wire::batch::BatchBuilder;

use crate::Broker;
use crate::broker::tests::{RawClient, broker};
use crate::config::Limits;

/// 2025-01-01.
const NOW_MS: i64 = 1_735_689_600_000;

/// A broker with the topic `orders` of two partitions, and a connection to it.
pub(crate) async fn broker_with_orders() -> (Broker, RawClient, TempDir) {
    let (broker, directory) = broker(Limits::default()).await;
    let mut client = RawClient::connect(&broker).await;
    create(&mut client, "orders", 2).await;
    (broker, client, directory)
}

async fn create(client: &mut RawClient, topic: &'static str, partitions: i32) {
    create_with(client, topic, partitions, &[]).await;
}

async fn create_with(
    client: &mut RawClient,
    topic: &'static str,
    partitions: i32,
    configs: &[(&'static str, &'static str)],
) {
    let configs = configs.iter().map(|(name, value)| {
        CreatableTopicConfig::default()
            .with_name(StrBytes::from_static_str(name))
            .with_value(Some(StrBytes::from_static_str(value)))
    });
    let topic = CreatableTopic::default()
        .with_name(name(topic))
        .with_num_partitions(partitions)
        .with_replication_factor(-1)
        .with_configs(configs.collect());
    let request = CreateTopicsRequest::default().with_topics(Vec::from([topic])).with_timeout_ms(10_000);
    let response = client.call(7, &request).await.unwrap();
    assert_eq!(response.topics[0].error_code, 0, "{:?}", response.topics[0].error_message);
}

fn name(topic: &'static str) -> TopicName {
    TopicName(StrBytes::from_static_str(topic))
}

/// A batch of `count` records with a value of `value_bytes` each, one ms apart.
pub(crate) fn batch(count: i64, value_bytes: usize) -> BytesMut {
    let mut batch = BatchBuilder::new(0);
    for record in 0..count {
        batch.append(NOW_MS + record, Some(b"key"), Some(&vec![b'v'; value_bytes]), &[]);
    }
    batch.build().unwrap()
}

fn produce_request(topic: TopicName, partition: i32, acks: i16, records: Option<Bytes>) -> ProduceRequest {
    let partition = PartitionProduceData::default().with_index(partition).with_records(records);
    let topic = TopicProduceData::default().with_name(topic).with_partition_data(Vec::from([partition]));
    ProduceRequest::default().with_acks(acks).with_timeout_ms(10_000).with_topic_data(Vec::from([topic]))
}

async fn produce(client: &mut RawClient, partition: i32, records: BytesMut) -> PartitionProduceResponse {
    let request = produce_request(name("orders"), partition, -1, Some(records.freeze()));
    let mut response = client.call(9, &request).await.unwrap();
    response.responses.remove(0).partition_responses.remove(0)
}
