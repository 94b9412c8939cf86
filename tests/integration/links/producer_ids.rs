//! Producers on both sides of a migration from one bundled broker to another.

use std::path::Path;

use kafka_protocol::messages::InitProducerIdRequest;
use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use towpath_broker::{Broker, BrokerConfig};
use towpath_env::Env;
use towpath_linker::producers::Direct;
use towpath_plans::Side;
use towpath_plans::gates::Risk;
use towpath_plans::transition::MoveKind;
use towpath_tests::estate::cluster::Cluster;
use towpath_tests::estate::{Estate, FAMILY, LIMIT, TOPIC, assert_done, partition, request, serve, topic};
use towpath_tests::mirroring::{RawLog, ends};
use towpath_tests::ports::Port;
use towpath_tests::wait;
use towpath_wire::batch::BatchBuilder;
use towpath_wire::client::To;
use towpath_wire::client::admin::create_topic;

async fn new_producer_id(cluster: &Cluster) -> i64 {
    let request = InitProducerIdRequest::default().with_transactional_id(None);
    let response = cluster.client.send_up_to(To::Any, request, 4).await.unwrap();
    assert_eq!(response.error_code, 0);
    response.producer_id.0
}

async fn write(cluster: &Cluster, producer_id: i64, sequence: i32, value: &str) {
    let mut batch = BatchBuilder::new(0).producer(producer_id, 0, sequence);
    batch.append(Env::real().now_ms(), None, Some(value.as_bytes()), &[]);
    cluster.produce(batch).await;
}

/// A job that starts a new producer for each of its 20 records.
async fn run_job(cluster: &Cluster) {
    for _ in 0..20 {
        write(cluster, new_producer_id(cluster).await, 0, "job").await;
    }
}

/// Takes two offsets, with the marker.
async fn commit_transaction(cluster: &Cluster) {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", cluster.address.to_string()).set("transactional.id", "billing");
    let committed = tokio::task::spawn_blocking(move || {
        let producer: BaseProducer = config.create().unwrap();
        producer.init_transactions(LIMIT).unwrap();
        producer.begin_transaction().unwrap();
        producer.send(BaseRecord::<str, str>::to(TOPIC).partition(0).payload("invoice")).unwrap();
        producer.commit_transaction(LIMIT).unwrap();
    });
    committed.await.unwrap();
}

async fn end_of(cluster: &Cluster) -> i64 {
    ends(&cluster.client, TOPIC).await.unwrap()[0]
}

async fn between(folder: tempfile::TempDir, source: Cluster, target: Cluster) -> Estate {
    let service = serve(&folder, &source, &target).await;
    Estate { source, target, service, folder }
}

async fn start_source(data: &Path, config: BrokerConfig) -> Cluster {
    let source = Cluster::without_proxy(data, config).await;
    create_topic(&source.client, topic(&[])).await.unwrap();
    source
}

async fn two_bundled_brokers() -> Estate {
    let folder = tempfile::tempdir().unwrap();
    let source = start_source(&folder.path().join("a"), BrokerConfig::default()).await;
    let target = Cluster::without_proxy(&folder.path().join("b"), source.forwarding_config()).await;
    between(folder, source, target).await
}

async fn move_producers(estate: &Estate, kind: MoveKind) {
    let direct = Direct { accept: true, ..Direct::default() };
    let moved = estate.service.move_producers(kind, FAMILY, direct, &request()).await;
    assert_done(&moved.unwrap().ended().await);
}

async fn cut_over(estate: &Estate) {
    estate.commit(0).await;
    estate.link().await;
    estate.mirrored(Side::Source, end_of(&estate.source).await).await;
    estate.assert_equal().await;
    assert_done(&estate.move_group(MoveKind::Cutover).await);
    move_producers(estate, MoveKind::Cutover).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_records_of_new_producers_are_stored_after_a_migration_and_after_the_next_one() {
    let estate = two_bundled_brokers().await;
    // The test write.
    new_producer_id(&estate.target).await;
    run_job(&estate.source).await;
    cut_over(&estate).await;
    run_job(&estate.target).await;
    assert_eq!(end_of(&estate.target).await, 40);
    estate.mirrored(Side::Target, 40).await;
    estate.assert_equal().await;
    let accepting = request().allowing(Risk::NoStop).allowing(Risk::Strays);
    assert_done(&estate.service.complete_family(FAMILY, &accepting).await.unwrap().ended().await);

    let Estate { source: retired, target: source, service, folder: _first_folder } = estate;
    service.close().await;
    retired.stop().await;
    // This target has had no test write.
    let folder = tempfile::tempdir().unwrap();
    let target = Cluster::without_proxy(&folder.path().join("c"), source.forwarding_config()).await;
    let estate = between(folder, source, target).await;
    cut_over(&estate).await;
    run_job(&estate.target).await;
    assert_eq!(end_of(&estate.target).await, 60);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_producer_whose_id_the_source_has_also_used_keeps_its_records_through_every_move() {
    let estate = two_bundled_brokers().await;
    // Two clusters of an earlier version have allocated the same IDs.
    let id = new_producer_id(&estate.target).await;
    for sequence in 0..5 {
        write(&estate.source, id, sequence, "on the source").await;
    }
    estate.commit(0).await;
    estate.link().await;
    estate.mirrored(Side::Source, 5).await;

    write(&estate.target, id, 0, "forwarded").await;
    commit_transaction(&estate.target).await;
    assert_eq!(end_of(&estate.source).await, 8);
    cut_over(&estate).await;
    // The retry is recognized, although the source has stored the original.
    write(&estate.target, id, 0, "forwarded").await;
    write(&estate.target, id, 1, "on the target").await;
    commit_transaction(&estate.target).await;
    assert_eq!(end_of(&estate.target).await, 11);
    estate.mirrored(Side::Target, 11).await;
    move_producers(&estate, MoveKind::Rollback).await;
    write(&estate.target, id, 2, "forwarded again").await;
    estate.mirrored(Side::Source, 12).await;
    estate.assert_equal().await;
    let log = RawLog::read(&estate.target.client, &partition()).await.unwrap();
    let own = log.views().filter(|batch| batch.producer_id() == id).map(|batch| batch.base_offset());
    assert_eq!(Vec::from_iter(own), [5, 8, 11]);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_direct_write_to_a_restored_source_is_not_taken_for_a_forwarded_one() {
    /// A restored cluster derives its first ID from the time.
    const RESTORED_ID: i64 = (1 << 62) + (1_800_000_000_000 << 16);
    let estate = two_bundled_brokers().await;
    write(&estate.source, RESTORED_ID, 0, "early").await;
    cut_over(&estate).await;
    write(&estate.source, RESTORED_ID, 1, "late").await;
    estate.service.copy_strays(FAMILY, &request()).await.unwrap().ended().await;
    assert_eq!(end_of(&estate.target).await, 2);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_that_allocates_the_ids_of_kafka_halts_the_mirror_until_its_fix_is_applied() {
    let folder = tempfile::tempdir().unwrap();
    let like_kafka = || BrokerConfig { producer_ids_from_zero: true, ..BrokerConfig::default() };
    let source = start_source(&folder.path().join("a"), like_kafka()).await;
    run_job(&source).await;
    let (port, data) = (Port::reserve().unwrap(), folder.path().join("b"));
    let start_target = async |config: BrokerConfig| {
        let config = BrokerConfig { listen: port.address().parse().unwrap(), data: data.clone(), ..config };
        let broker = Broker::start(config, Env::real()).await.unwrap();
        Cluster::of(broker).await
    };
    let mut estate = between(folder, source, start_target(like_kafka()).await).await;
    estate.link().await;
    let halt = estate.halted().await;
    assert!(halt.contains("remove `producer_ids_from_zero`") && halt.contains("towpath resume"), "{halt}");

    estate.target.stop().await;
    estate.target = start_target(BrokerConfig::default()).await;
    assert_done(&estate.service.resume(FAMILY, Vec::new(), &request()).await.unwrap().ended().await);
    let has_all = async || Ok((end_of(&estate.target).await == 20).then_some(()));
    wait::until("the mirror to catch up", LIMIT, has_all).await.unwrap();
    estate.stop().await;
}
