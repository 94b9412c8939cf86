//! A group moves while a producer has a transaction open on the source.
//!
//! The tests write the source's topic with MirrorAppend, so that they control the offsets and timestamps of
//! each transaction.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};
use towpath_api::{Request, exit};
use towpath_env::Env;
use towpath_linker::link::topics::sync::{
    MIRROR_LINK, MIRROR_SOURCE_CLUSTER, MIRROR_SOURCE_TOPIC, MIRROR_STATE, MIRRORING,
};
use towpath_plans::Side;
use towpath_plans::transition::MoveKind;
use towpath_tests::wait;
use towpath_wire::batch::{Batch, BatchBuilder, ControlKind};
use towpath_wire::client::To;
use towpath_wire::client::admin::offset_fetch_all;
use towpath_wire::private::{MirrorAppendPartition, MirrorAppendRequest, MirrorAppendTopic};
use uuid::Uuid;

use super::{Estate, FAMILY, GROUP, LIMIT, TOPIC, assert_done, assert_fails_with, partition, request};

const UPSTREAM: &str = "upstream";
const UPSTREAM_TOPIC: Uuid = Uuid::from_u128(7);
pub(super) const PRODUCER: i64 = 9;

pub(super) async fn append(estate: &Estate, batch: BatchBuilder) {
    let batch = Batch::new(batch.build().unwrap().freeze()).unwrap();
    let partition = MirrorAppendPartition {
        index: 0,
        from_offset: batch.base_offset(),
        source_leader_epoch: 0,
        source_log_start: 0,
        source_high_watermark: batch.next_offset(),
        log_end: batch.next_offset(),
        records: batch.into_bytes(),
    };
    let topic = MirrorAppendTopic {
        name: TOPIC.into(),
        source_topic_id: UPSTREAM_TOPIC,
        partitions: vec![partition],
    };
    let request = MirrorAppendRequest {
        link: UPSTREAM.into(),
        source_cluster_id: UPSTREAM.into(),
        timeout_ms: 30_000,
        topics: vec![topic],
    };
    let response = estate.source.client.mirror_append(To::Leader(TOPIC.into(), 0), &request).await.unwrap();
    assert_eq!(response.topics[0].partitions[0].error_code, 0);
}

pub(super) fn five_records(offset: i64, sequence: i32) -> BatchBuilder {
    let mut batch = BatchBuilder::new(offset).producer(PRODUCER, 0, sequence).transactional();
    (0..5).for_each(|_| batch.append(Env::real().now_ms(), None, Some(b"value"), &[]));
    batch
}

pub(super) fn commit_marker(offset: i64) -> BatchBuilder {
    BatchBuilder::end_transaction(offset, ControlKind::Commit, PRODUCER, 0, 0, Env::real().now_ms())
}

/// The source's topic is empty, and accepts [`append`].
pub(super) async fn with_chosen_offsets() -> Estate {
    Estate::start(&[
        (MIRROR_LINK, UPSTREAM),
        (MIRROR_SOURCE_CLUSTER, UPSTREAM),
        (MIRROR_SOURCE_TOPIC, &UPSTREAM_TOPIC.to_string()),
        (MIRROR_STATE, MIRRORING),
    ])
    .await
}

/// Offsets 0 to 5 are a committed transaction with its marker, and 6 to 10 an open transaction.
async fn estate_with_open_transaction() -> Estate {
    let estate = with_chosen_offsets().await;
    append(&estate, five_records(0, 0)).await;
    append(&estate, commit_marker(5)).await;
    estate.commit(0).await;
    estate.link().await;
    estate.assert_equal().await;
    append(&estate, five_records(6, 5)).await;
    estate
}

async fn committed_on_target(estate: &Estate) -> i64 {
    offset_fetch_all(&estate.target.client, GROUP, false).await.unwrap()[&partition()].offset
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cutover_does_not_wait_for_a_transaction_that_the_group_has_not_read() {
    let estate = estate_with_open_transaction().await;
    estate.commit(6).await;
    assert_done(&estate.move_group(MoveKind::Cutover).await);
    assert_eq!(committed_on_target(&estate).await, 5);
    append(&estate, commit_marker(11)).await;
    estate.mirrored(Side::Source, 12).await;
    estate.assert_equal().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cutover_waits_for_the_transaction_in_which_the_group_has_committed() {
    let estate = estate_with_open_transaction().await;
    estate.commit(8).await;
    let request = Request { accept_outage: true, ..request() };
    let cutover = estate.service.move_groups(MoveKind::Cutover, FAMILY, Some(GROUP), &request).await.unwrap();
    let waits = "views-0 (open at offset 6, the group resumes at 8)";
    let mut views = cutover.watch();
    let is_waiting = views
        .wait_for(|view| view.exit_code.is_some() || view.steps.iter().any(|step| step.text.contains(waits)));
    assert_eq!(is_waiting.await.unwrap().exit_code, None);
    append(&estate, commit_marker(11)).await;
    append(&estate, five_records(12, 10)).await;
    assert_done(&cutover.ended().await);
    assert_eq!(committed_on_target(&estate).await, 7);
    estate.stop().await;
}

/// A member of the group on the source, which consumes and commits until it is dropped.
struct Member(Arc<AtomicBool>);

impl Member {
    /// Returns when the group has committed `offset`.
    async fn start(estate: &Estate, isolation_level: &str, offset: i64) -> Member {
        let mut config = rdkafka::ClientConfig::new();
        config.set("bootstrap.servers", estate.source.address.to_string()).set("group.id", GROUP);
        config.set("isolation.level", isolation_level).set("auto.commit.interval.ms", "100");
        let consumer: BaseConsumer = config.set("heartbeat.interval.ms", "100").create().unwrap();
        consumer.subscribe(&[TOPIC]).unwrap();
        let member = Member(Arc::default());
        let stopped = member.0.clone();
        std::thread::spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                consumer.poll(Duration::from_millis(50));
            }
        });
        wait::until("the member to commit", LIMIT, async || {
            let committed = offset_fetch_all(&estate.source.client, GROUP, false).await?;
            Ok((committed[&partition()].offset >= offset).then_some(()))
        })
        .await
        .unwrap();
        member
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_have_read_into_a_long_transaction_are_not_stopped() {
    let estate = estate_with_open_transaction().await;
    estate.link_with("pause_max: 2s").await;
    let _member = Member::start(&estate, "read_uncommitted", 11).await;
    let blocked = estate.move_group(MoveKind::Cutover).await;
    assert_eq!(blocked.exit_code, Some(exit::GATE_FAILED), "{blocked:#?}");
    assert_fails_with(&blocked, "ranker resumes at offset 11 of views-0, inside a transaction");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_transaction_does_not_block_members_that_read_committed_records() {
    let estate = estate_with_open_transaction().await;
    let mut old = BatchBuilder::new(11).producer(PRODUCER, 0, 10).transactional();
    old.append(Env::real().now_ms() - 60_000, None, Some(b"value"), &[]);
    append(&estate, old).await;
    let _member = Member::start(&estate, "read_committed", 5).await;
    assert_done(&estate.move_group(MoveKind::Cutover).await);
    assert_eq!(committed_on_target(&estate).await, 5);
    estate.stop().await;
}
