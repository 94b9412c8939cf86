//! Quotas, set with Kafka's own tool: Apache Kafka 4.1.1 and the broker show them alike and throttle alike.
//! The mirror reads a backlog within a quota that it shares.

use std::time::Duration;

use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{CreateTopicsRequest, FetchRequest, ProduceRequest, TopicName};
use kafka_protocol::protocol::{Request, StrBytes};
use towpath_env::Env;
use towpath_tests::kafka::{KafkaOptions, Pool, Tool, Tools};
use towpath_tests::mirroring::{CAUGHT_UP_MAX, Link, broker, connect};
use towpath_tests::wait;
use towpath_wire::batch::BatchBuilder;
use towpath_wire::client::admin::{NewTopic, QuotaEntity, alter_client_quotas, create_topic};
use towpath_wire::client::{Client, ClientConfig, To};

const VERSION: &str = "4.1.1";
const TOPIC: &str = "views";
/// The client id that has quotas.
const LIMITED: &str = "web";
const RECORD_BYTES: usize = 50_000;

/// Each quota with the entity that `kafka-configs` sets it for.
const QUOTAS: [(&str, &[&str]); 3] = [
    (
        "producer_byte_rate=1000,consumer_byte_rate=6000,controller_mutation_rate=0.01",
        &["--entity-type", "clients", "--entity-name", LIMITED],
    ),
    (
        "request_percentage=12.5",
        &["--entity-type", "users", "--entity-name", "ann", "--entity-type", "clients", "--entity-default"],
    ),
    ("connection_creation_rate=500", &["--entity-type", "ips", "--entity-default"]),
];

/// What clients of one cluster see.
#[derive(Debug)]
struct Seen {
    /// What `kafka-configs --describe` prints.
    described: Vec<String>,
    /// Throttle times (ms) of a Produce request, of a second Fetch and of a second CreateTopics.
    throttled_ms: [i32; 3],
    /// Partitions in the responses to both Fetch requests.
    fetched: [usize; 2],
    /// Error codes of both CreateTopics requests.
    created: [i16; 2],
}

fn topic(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}

/// Sends a request as the limited client, on a connection that is not muted yet.
async fn ask<R: Request + 'static>(bootstrap: &str, version: i16, request: R) -> R::Response {
    let config = ClientConfig::plaintext(bootstrap).with_client_id(LIMITED);
    let client = Client::connect(config, Env::real()).await.unwrap();
    let response = client.connection(To::Any).await.unwrap().send_version(request, version).await.unwrap();
    client.close();
    response
}

fn production() -> ProduceRequest {
    let mut batch = BatchBuilder::new(0);
    batch.append(Env::real().now_ms(), None, Some(&[b'v'; RECORD_BYTES]), &[]);
    let data = PartitionProduceData::default().with_records(Some(batch.build().unwrap().freeze()));
    let topic = TopicProduceData::default().with_name(topic(TOPIC)).with_partition_data(vec![data]);
    ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(vec![topic])
}

/// Of one batch, without a session.
fn fetch(offset: i64) -> FetchRequest {
    let partition = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(1);
    let topic = FetchTopic::default().with_topic(topic(TOPIC)).with_partitions(vec![partition]);
    FetchRequest::default()
        .with_max_wait_ms(10_000)
        .with_min_bytes(1)
        .with_max_bytes(1_000_000)
        .with_session_epoch(-1)
        .with_topics(vec![topic])
}

fn creation(name: &str) -> CreateTopicsRequest {
    let topic =
        CreatableTopic::default().with_name(topic(name)).with_num_partitions(1).with_replication_factor(1);
    CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(30_000)
}

async fn seen(tools: &Tools, bootstrap: &str) -> Seen {
    create_topic(&connect(bootstrap).await.unwrap(), NewTopic::new(TOPIC, 1)).await.unwrap();
    let mut described = Vec::new();
    for (quotas, entity) in QUOTAS {
        let alter = ["--bootstrap-server", bootstrap, "--alter", "--add-config", quotas];
        tools.run(Tool::Configs, &[&alter[..], entity].concat()).await.unwrap();
        let describe = ["--bootstrap-server", bootstrap, "--describe"];
        described.push(tools.run(Tool::Configs, &[&describe[..], entity].concat()).await.unwrap());
    }
    let produced = ask(bootstrap, 8, production()).await;
    assert_eq!(produced.responses[0].partition_responses[0].error_code, 0);
    ask(bootstrap, 8, production()).await;
    let (first, second) = (ask(bootstrap, 11, fetch(0)).await, ask(bootstrap, 11, fetch(1)).await);
    let (one, other) = (ask(bootstrap, 7, creation("one")).await, ask(bootstrap, 7, creation("other")).await);
    Seen {
        described,
        throttled_ms: [produced.throttle_time_ms, second.throttle_time_ms, other.throttle_time_ms],
        fetched: [first.responses.len(), second.responses.len()],
        created: [one.topics[0].error_code, other.topics[0].error_code],
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_broker_throttles_as_apache_kafka_does() {
    let mut kafka = Pool::shared().lease(KafkaOptions::new(VERSION)).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let towpath = broker(folder.path(), 0).await.unwrap();
    let tools = kafka.tools();
    let theirs = seen(&tools, &kafka.bootstrap()).await;
    let ours = seen(&tools, &towpath.address().to_string()).await;
    assert_eq!(ours.described, theirs.described);
    assert!(theirs.described[0].contains("producer_byte_rate=1000.0"), "{theirs:?}");
    assert_eq!((ours.fetched, ours.created), (theirs.fetched, theirs.created));
    assert_eq!((theirs.fetched, theirs.created), ([1, 0], [0, 89]), "THROTTLING_QUOTA_EXCEEDED");
    for (ours_ms, theirs_ms) in ours.throttled_ms.into_iter().zip(theirs.throttled_ms) {
        // Kafka measures in samples of a second, and the requests took some time.
        assert!(theirs_ms > 5_000 && ours_ms.abs_diff(theirs_ms) < 2_500, "{ours:?}\n{theirs:?}");
    }
    // Not for other tests: it has quotas now.
    kafka.stop().await.unwrap();
    towpath.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_java_producer_waits_as_it_is_told_and_loses_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let towpath = broker(folder.path(), 0).await.unwrap();
    let (tools, bootstrap) = (Tools::of(VERSION).await.unwrap(), towpath.address().to_string());
    create_topic(&connect(&bootstrap).await.unwrap(), NewTopic::new(TOPIC, 1)).await.unwrap();
    let alter = ["--bootstrap-server", &bootstrap, "--alter", "--add-config", "producer_byte_rate=50000"];
    let everybody = ["--entity-type", "users", "--entity-default"];
    tools.run(Tool::Configs, &[&alter[..], &everybody].concat()).await.unwrap();
    let servers = format!("bootstrap.servers={bootstrap}");
    // 600 KB, of which 500 KB may go at once.
    let load = ["--topic", TOPIC, "--num-records", "600", "--record-size", "1000", "--throughput", "-1"];
    let shown = ["--print-metrics", "--producer-props", &servers];
    let said = tools.run(Tool::ProducerPerformance, &[&load[..], &shown].concat()).await.unwrap();
    assert!(said.contains("600 records sent"), "{said}");
    let throttled = said.lines().find(|line| line.contains("produce-throttle-time-max")).unwrap();
    let longest_ms: f64 = throttled.rsplit(':').next().unwrap().trim().parse().unwrap();
    assert!(longest_ms > 0.0, "{said}");
    towpath.stop().await;
}

/// Fetches one batch as `config`'s client every second, and returns only by being dropped.
async fn keep_using_the_quota(config: ClientConfig) {
    let client = Client::connect(config, Env::real()).await.unwrap();
    let mut every_second = tokio::time::interval(Duration::from_secs(1));
    loop {
        every_second.tick().await;
        client.send_up_to(To::Leader(TOPIC.into(), 0), fetch(0), 11).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backlog_is_mirrored_while_another_reader_uses_the_quota() {
    const BATCHES: i64 = 20;
    let mut kafka = Pool::shared().lease(KafkaOptions::new(VERSION)).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let towpath = broker(folder.path(), 0).await.unwrap();
    let source = connect(&kafka.bootstrap()).await.unwrap();
    let target = connect(&towpath.address().to_string()).await.unwrap();
    create_topic(&source, NewTopic::new(TOPIC, 1)).await.unwrap();
    for _ in 0..BATCHES {
        let response = source.send_up_to(To::Leader(TOPIC.into(), 0), production(), 8).await.unwrap();
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }
    // The window of ten seconds has room for the backlog, but not together with the other reader's batches.
    let each_client = QuotaEntity([("client-id".to_owned(), None)].into());
    let limits = [("consumer_byte_rate".to_owned(), Some(102_000.0))].into();
    let outcomes = alter_client_quotas(&source, &[(each_client, limits)].into()).await.unwrap();
    assert!(outcomes.values().all(Result::is_ok), "{outcomes:?}");
    wait::until("the quota to apply", CAUGHT_UP_MAX, async || {
        let mut whole_backlog = fetch(0);
        whole_backlog.topics[0].partitions[0].partition_max_bytes = whole_backlog.max_bytes;
        Ok((ask(&kafka.bootstrap(), 11, whole_backlog).await.throttle_time_ms > 0).then_some(()))
    })
    .await
    .unwrap();

    let mirror = async {
        let link = Link::start(&source, &target, &[TOPIC]).await.unwrap();
        link.caught_up(&source, &target, &[TOPIC]).await.unwrap();
        link.stop().await.unwrap();
    };
    tokio::select! {
        biased;
        () = keep_using_the_quota(source.config().clone()) => {}
        () = mirror => {}
    }
    // Not for other tests: it has quotas now.
    kafka.stop().await.unwrap();
    towpath.stop().await;
}
