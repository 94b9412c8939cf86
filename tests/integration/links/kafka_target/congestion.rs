//! A backlog of small compressed batches keeps its order on a slow or distant target.

use std::time::Duration;

use kafka_protocol::messages::{ApiKey, MetadataRequest};
use towpath_env::Env;
use towpath_tests::estate::cluster::{Cluster, Rules};
use towpath_tests::mirroring::{RawLog, ends};
use towpath_tests::wait;
use towpath_wire::batch::{BatchBuilder, Codec, RecordView};
use towpath_wire::client::admin::{NewTopic, create_topic};
use towpath_wire::client::{DISTANT_ROUND_TRIP, Records, To, TopicPartition};

use super::{Estate, FAMILY, LIMIT, assert_done, request, serve};

const ORDERS: &str = "orders";
const PARTITIONS: i32 = 4;
/// Each has one record.
const BATCHES: usize = 100;
/// The backlog lasts 10 s at this speed, and the partitions are spread after less than 2 s.
const PRODUCE_DELAY: Duration = Duration::from_millis(100);
/// After this many concurrent requests, the writer has had time to decide against merging.
const SPREAD_REQUESTS: usize = 30;

async fn estate_with_backlog() -> Estate {
    let estate = Estate::start(&[]).await;
    let source = &estate.source.client;
    create_topic(source, NewTopic::new(ORDERS, PARTITIONS)).await.unwrap();
    let connection = source.connection(To::Leader(ORDERS.into(), 0)).await.unwrap();
    for number in 0..BATCHES {
        let records = Vec::from_iter((0..PARTITIONS).map(|partition| {
            let mut batch = BatchBuilder::new(0).codec(Codec::Zstd);
            batch.append(Env::real().now_ms(), None, Some(format!("{partition}-{number}").as_bytes()), &[]);
            Records { topic: ORDERS.into(), partition, batches: batch.build().unwrap().freeze() }
        }));
        let pending = connection.begin_produce(-1, LIMIT, &records).await.unwrap();
        let response = pending.wait_within(LIMIT).await.unwrap();
        assert!(response.responses[0].partition_responses.iter().all(|result| result.error_code == 0));
    }
    estate
}

async fn log(cluster: &Cluster, partition: i32) -> RawLog {
    RawLog::read(&cluster.client, &TopicPartition::new(ORDERS, partition)).await.unwrap()
}

fn records(log: &RawLog) -> Vec<RecordView> {
    log.views().flat_map(|batch| batch.records(1 << 20).unwrap()).map(Result::unwrap).collect()
}

async fn link(estate: &Estate) {
    let plan = format!("family: {FAMILY}\nsource: legacy\ntarget: cluster\ntopics: [{ORDERS}]\n");
    assert_done(&estate.service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await);
}

/// On a busy machine, the first responses are as slow as those of a distant target, which gets merged batches.
async fn await_near_target(estate: &Estate) {
    let near = wait::until("a fast response of the target", LIMIT, async || {
        let Ok(running) = estate.service.family(FAMILY) else { return Ok(None) };
        let client = &running.link.mirror.target;
        let broker = To::Broker(client.brokers()[0].id);
        client.send(broker.clone(), MetadataRequest::default()).await?;
        Ok((client.round_trip(&broker).await? < DISTANT_ROUND_TRIP).then_some(()))
    });
    near.await.unwrap();
}

/// Links the family, and keeps the target slow until its rules meet `condition`.
async fn link_slowly_until(estate: &Estate, condition: fn(&Rules) -> bool) {
    let rules = &estate.target.rules;
    rules.lock().produce_delay = PRODUCE_DELAY;
    // The writer connects, and evaluates the distance, when it has its first batch.
    let fetches = estate.source.pause_requests(ApiKey::Fetch);
    tokio::join!(link(estate), async {
        await_near_target(estate).await;
        fetches.release();
    });
    wait::until("concurrent requests", LIMIT, async || Ok(condition(&rules.lock()).then_some(())))
        .await
        .unwrap();
    rules.lock().produce_delay = Duration::ZERO;
}

/// Waits for the backlog, checks the records of each partition, and returns the number of batches on the target.
async fn mirrored_batches(estate: &Estate) -> usize {
    wait::until("the mirror", LIMIT, async || {
        let ends = ends(&estate.target.client, ORDERS).await?;
        Ok(ends.iter().all(|end| *end >= BATCHES as i64).then_some(()))
    })
    .await
    .unwrap();
    let mut batches = 0;
    for partition in 0..PARTITIONS {
        let copy = log(&estate.target, partition).await;
        assert_eq!(records(&copy), records(&log(&estate.source, partition).await));
        batches += copy.views().count();
    }
    estate.assert_equal().await;
    batches
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_target_is_written_through_several_connections_without_merging() {
    let estate = estate_with_backlog().await;
    link_slowly_until(&estate, |rules| rules.concurrent_produces >= SPREAD_REQUESTS).await;
    assert_eq!(mirrored_batches(&estate).await, BATCHES * PARTITIONS as usize);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_record_is_written_once_and_in_order_if_one_of_several_connections_fails() {
    let estate = estate_with_backlog().await;
    estate.target.rules.lock().lost_produce_responses = 2;
    link_slowly_until(&estate, |rules| rules.lost_produce_responses == 0).await;
    mirrored_batches(&estate).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_distant_target_gets_merged_batches() {
    let Estate { source, target, service, folder } = estate_with_backlog().await;
    // A connection from before the delay would show that the target is near.
    service.close().await;
    drop(service);
    target.rules.lock().round_trip = Duration::from_millis(15);
    let service = serve(&folder, &source, &target).await;
    let estate = Estate { source, target, service, folder };
    link(&estate).await;
    assert!(mirrored_batches(&estate).await < BATCHES);
    estate.stop().await;
}
