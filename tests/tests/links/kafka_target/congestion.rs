//! A backlog of small compressed batches keeps its order on a slow or distant target.

use std::time::Duration;

use towpath_env::Env;
use towpath_tests::mirroring::{RawLog, ends};
use towpath_tests::wait;
use towpath_wire::batch::{BatchBuilder, Codec, RecordView};
use towpath_wire::client::admin::{NewTopic, create_topic};
use towpath_wire::client::{Records, To, TopicPartition};

use super::proxy::Cluster;
use super::{Estate, FAMILY, LIMIT, assert_done, request};

const ORDERS: &str = "orders";
const PARTITIONS: i32 = 4;
/// Each has one record.
const BATCHES: usize = 60;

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

/// Mirrors the backlog, checks the records of each partition, and returns the number of batches on the target.
async fn mirror(estate: &Estate) -> usize {
    let plan = format!("family: {FAMILY}\nsource: legacy\ntarget: cluster\ntopics: [{ORDERS}]\n");
    assert_done(&estate.service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await);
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
    estate.target.rules.lock().produce_delay = Duration::from_millis(50);
    assert_eq!(mirror(&estate).await, BATCHES * PARTITIONS as usize);
    assert!(estate.target.rules.lock().delayed_produces_max > 1);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_distant_target_gets_merged_batches() {
    let estate = estate_with_backlog().await;
    estate.target.rules.lock().round_trip = Duration::from_millis(15);
    assert!(mirror(&estate).await < BATCHES);
    estate.stop().await;
}
