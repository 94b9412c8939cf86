//! The condition of the gate `kafkajs` is watched after the producer cutover.

use bytes::BytesMut;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, RequestHeader, TopicName};
use kafka_protocol::protocol::Encodable;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use towpath_api::Request;
use towpath_broker::Broker;
use towpath_env::Env;
use towpath_linker::producers::Direct;
use towpath_plans::transition::MoveKind;
use towpath_tests::estate::{FAMILY, LIMIT, TOPIC, assert_done, request, serve_in, service_config};
use towpath_tests::mirroring::{broker, connect};
use towpath_tests::wait;
use towpath_wire::client::admin::{NewTopic, create_topic};

/// Sends Produce as KafkaJS does: with version 7, and without ApiVersions.
async fn produce_as_kafkajs(broker: &Broker) {
    let topic = TopicProduceData::default()
        .with_name(TopicName(TOPIC.into()))
        .with_partition_data(vec![PartitionProduceData::default()]);
    let mut frame = BytesMut::new();
    let header = RequestHeader::default().with_request_api_version(7).with_client_id(Some("kafkajs".into()));
    header.encode(&mut frame, 1).unwrap();
    ProduceRequest::default().with_acks(1).with_topic_data(vec![topic]).encode(&mut frame, 7).unwrap();
    let mut socket = TcpStream::connect(broker.address()).await.unwrap();
    socket.write_u32(frame.len() as u32).await.unwrap();
    socket.write_all(&frame).await.unwrap();
    socket.read_u32().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kafkajs_producer_that_starts_after_the_cutover_raises_an_alarm() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let source = broker(&folder.join("source"), 0).await.unwrap();
    let address = source.address().to_string();
    create_topic(&connect(&address).await.unwrap(), NewTopic::new(TOPIC, 1)).await.unwrap();
    let mut targets = Vec::new();
    for id in [1, 2] {
        let config = json!({
            "node_id": id, "listen": "127.0.0.1:0", "data": folder.join(id.to_string()), "cluster": {},
            "store": format!("file://{}/store", folder.display()), "wal": "object",
            "sources": { "legacy": { "bootstrap": address } },
        });
        targets.push(Broker::start(serde_json::from_value(config).unwrap(), Env::real()).await.unwrap());
    }
    let clusters = json!({ "legacy": { "bootstrap": address }, "cluster": { "bootstrap": targets[0].address().to_string() } });
    let service = serve_in(folder, &service_config(folder, clusters, 200)).await;
    let plan = format!("family: {FAMILY}\nsource: legacy\ntarget: cluster\ntopics: [{TOPIC}]\n");
    assert_done(&service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await);
    let direct = Direct { accept: true, ..Direct::default() };
    let request = Request { accept_outage: true, ..request() };
    let moved = service.move_producers(MoveKind::Cutover, FAMILY, direct, &request).await;
    assert_done(&moved.unwrap().ended().await);

    for target in &targets {
        produce_as_kafkajs(target).await;
    }
    let running = service.family(FAMILY).unwrap();
    let alarm = async || Ok(running.alarms().into_iter().find(|it| it.cause.contains("KafkaJS can lose")));
    let alarm = wait::until("the alarm", LIMIT, alarm).await.unwrap();
    assert!(alarm.cause.contains("kafkajs at 127.0.0.1"), "{alarm}");
    service.close().await;
    futures::future::join_all(targets.into_iter().map(Broker::stop)).await;
    source.stop().await;
}
