//! A topic changes just before a command or a record, so that no periodic check has found the change.

use kafka_protocol::messages::ApiKey;
use towpath_api::exit;
use towpath_linker_groups::positions::await_stable;
use towpath_plans::Side;
use towpath_plans::evidence::Body;
use towpath_plans::gates::{Risk, Verdict};
use towpath_plans::transition::MoveKind;
use towpath_tests::estate::cluster::Cluster;
use towpath_tests::mirroring::produce;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::create_partitions;

use super::configs::set;
use super::proof::figure;
use super::{Estate, FAMILY, GROUP, TOPIC, assert_done, partition, request};

const NEVER_MS: u64 = 3_600_000;

async fn linked() -> Estate {
    let estate = Estate::checking_topics_every(NEVER_MS, &[]).await;
    produce(&estate.source.client, &partition(), 5).await.unwrap();
    estate.commit(5).await;
    estate.link().await;
    estate.assert_equal().await;
    estate
}

async fn add_partition(cluster: &Cluster) {
    create_partitions(&cluster.client, TOPIC, 2).await.unwrap();
    produce(&cluster.client, &TopicPartition::new(TOPIC, 1), 10).await.unwrap();
}

async fn with_new_partition() -> Estate {
    let estate = linked().await;
    add_partition(&estate.source).await;
    estate
}

async fn committed_in_new_partition(cluster: &Cluster) -> Option<i64> {
    let ids = [TopicPartition::new(TOPIC, 1)];
    let committed = await_stable(&cluster.client, GROUP, &ids).await.unwrap();
    committed.get(&ids[0]).map(|at| at.offset)
}

fn mirrored_end_of_new_partition(estate: &Estate) -> Option<i64> {
    let placed = estate.service.family(FAMILY).unwrap().link.mirror.partition(&TopicPartition::new(TOPIC, 1));
    Some(placed?.replicator.positions().mirrored_to(Side::Source))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_partition_without_a_committed_offset_blocks_a_cutover() {
    let estate = with_new_partition().await;
    let operation = estate.move_group(MoveKind::Cutover).await;
    assert!(
        matches!(operation.exit_code, Some(exit::GATE_FAILED | exit::GATE_INCONCLUSIVE)),
        "{operation:#?}"
    );
    assert!(format!("{operation:?}").contains("views-1"), "{operation:#?}");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_diff_includes_a_new_partition() {
    let estate = with_new_partition().await;
    estate.assert_equal().await;
    assert_eq!(mirrored_end_of_new_partition(&estate), Some(10));
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_cutover_drains_a_new_partition() {
    let estate = with_new_partition().await;
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    assert_eq!(mirrored_end_of_new_partition(&estate), Some(10));
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_resumes_at_the_start_of_a_partition_that_is_added_after_its_gates() {
    let estate = linked().await;
    let fence = estate.source.pause_requests(ApiKey::SyncGroup);
    let adding = async {
        fence.await_first().await;
        add_partition(&estate.source).await;
        fence.release();
    };
    let (moved, ()) = tokio::join!(estate.move_group(MoveKind::Cutover), adding);
    assert_done(&moved);
    assert_eq!(mirrored_end_of_new_partition(&estate), Some(10));
    assert_eq!(committed_in_new_partition(&estate.target).await, Some(0));
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_diff_after_the_producer_cutover_includes_a_new_partition_of_the_target() {
    let estate = linked().await;
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    add_partition(&estate.target).await;
    estate.assert_equal().await;
    assert_eq!(mirrored_end_of_new_partition(&estate), Some(10));
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_after_the_producer_cutover_commits_the_start_of_a_new_partition() {
    let estate = linked().await;
    assert_done(&estate.move_group(MoveKind::Cutover).await);
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    add_partition(&estate.target).await;
    assert_done(&estate.move_group(MoveKind::Rollback).await);
    assert_eq!(committed_in_new_partition(&estate.source).await, Some(0));
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_needs_a_raised_size_limit_is_mirrored() {
    let estate = Estate::checking_topics_every(NEVER_MS, &[("max.message.bytes", "62")]).await;
    estate.link().await;
    estate.service.family(FAMILY).unwrap().link.topic_sync.sync_topics().await.unwrap();
    set(&estate.source, "max.message.bytes", "100000").await;
    produce(&estate.source.client, &partition(), 1).await.unwrap();
    estate.mirrored(Side::Source, 1).await;
    estate.assert_equal().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn direct_writes_to_a_new_partition_of_the_source_block_the_completion() {
    let estate = Estate::checking_topics_every(NEVER_MS, &[]).await;
    assert_done(&estate.try_link_groups(&[]).await);
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    let mut dry_run = request().allowing(Risk::NoStop);
    dry_run.dry_run = true;
    let complete = async || estate.service.complete_family(FAMILY, &dry_run).await.unwrap().ended().await;
    assert_done(&complete().await);

    add_partition(&estate.source).await;
    let blocked = complete().await;
    assert_ne!(blocked.exit_code, Some(exit::DONE), "{blocked:#?}");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_completion_that_accepts_an_unmirrored_partition_has_an_inconclusive_verdict() {
    let estate = linked().await;
    assert_done(&estate.move_group(MoveKind::Cutover).await);
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    estate.target.rules.lock().rejects_new_partitions = true;
    add_partition(&estate.source).await;
    let accepting = request().allowing(Risk::NoStop).allowing(Risk::Strays).allowing(Risk::Diff);
    assert_done(&estate.service.complete_family(FAMILY, &accepting).await.unwrap().ended().await);

    let mut last_verdict = None;
    let mut notes = String::new();
    for line in estate.service.evidence_lines(FAMILY).await.unwrap() {
        match line.entry().unwrap().body {
            Body::DiffVerdict { verdict, .. } => last_verdict = Some(verdict),
            Body::Noted { sentence } => notes.push_str(&sentence),
            _ => {}
        }
    }
    assert_eq!(last_verdict, Some(Verdict::Inconclusive));
    assert!(notes.contains("views-1 of the source is not mirrored"), "{notes}");
    assert_eq!(figure(&estate, "Not compared").await, "unknown");
    estate.stop().await;
}
