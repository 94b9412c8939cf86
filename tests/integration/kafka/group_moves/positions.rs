//! Where a group resumes: at committed offsets below the log start, and in partitions without one.

use std::collections::BTreeMap;

use towpath_api::exit;
use towpath_plans::transition::MoveKind;
use towpath_tests::mirroring::connect;
use towpath_tests::wait;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{CommitAs, CommittedOffset, delete_records, offset_commit};

use crate::estate::{
    EVICT, GROUP, Group, KafkaMigration, LIMIT, TOPIC, committed_at, fill, without_successors,
};

/// The group commits these offsets at the source and is gone.
pub async fn commit(estate: &KafkaMigration, offsets: &[(i32, i64)]) {
    let source = connect(&estate.legacy()).await.unwrap();
    let committed = offsets.iter().map(|(partition, offset)| {
        let offset = CommittedOffset { offset: *offset, leader_epoch: -1, metadata: None };
        (TopicPartition::new(TOPIC, *partition), offset)
    });
    let outcomes = offset_commit(&source, GROUP, &CommitAs::NonMember, &committed.collect()).await.unwrap();
    assert!(outcomes.into_values().all(|outcome| outcome.is_ok()));
}

/// The source deletes the records before these offsets.
async fn delete(estate: &KafkaMigration, before: &[(i32, i64)]) {
    let source = connect(&estate.legacy()).await.unwrap();
    let starts = before.iter().map(|(partition, offset)| (TopicPartition::new(TOPIC, *partition), *offset));
    let starts: Vec<_> = starts.collect();
    let outcomes = delete_records(&source, &starts).await.unwrap();
    assert!(outcomes.into_values().all(|outcome| outcome.is_ok()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_group_below_the_log_start_moves_there_and_back_and_reads_what_it_would_have() {
    let estate = KafkaMigration::start("3.9.1").await;
    let legacy = estate.legacy();
    // One partition is cut before its position, of one every record is gone, and one never had any.
    fill(&legacy, 0, 100);
    fill(&legacy, 1, 100);
    commit(&estate, &[(0, 20), (1, 30)]).await;
    delete(&estate, &[(0, 50), (1, 100)]).await;
    estate.link_with(EVICT).await;
    let lost = "views-0: offsets 20 to 49 were deleted before the move, and the group had not consumed them";
    let ending = estate.dry_run(MoveKind::Cutover, exit::DONE).await;
    assert!(ending.outcome.to_string().contains(lost), "{:#}", ending.outcome);

    let moved = estate.execute(MoveKind::Cutover, without_successors()).await;
    assert_eq!(moved.exit_code, exit::DONE, "{moved:#?}");
    assert!(estate.evidence().await.contains(lost));
    assert_eq!(committed_at(&estate.towpath(), GROUP).await, BTreeMap::from([(0, 20), (1, 100), (2, 0)]));
    let mut there = Group::start(&estate.towpath(), 1);
    fill(&legacy, 1, 10);
    fill(&legacy, 2, 10);
    there.wait_until_committed(&BTreeMap::from([(0, 100), (1, 110), (2, 10)])).await;
    there.stop();
    assert_eq!([0, 1, 2].map(|partition| there.first_delivered(partition)), [Some(50), Some(100), Some(0)]);

    // It is slow on the target too.
    fill(&legacy, 0, 100);
    estate.dry_run(MoveKind::Rollback, exit::DONE).await;
    let back = estate.execute(MoveKind::Rollback, without_successors()).await;
    assert_eq!(back.exit_code, exit::DONE, "{back:#?}");
    assert_eq!(committed_at(&legacy, GROUP).await, BTreeMap::from([(0, 100), (1, 110), (2, 10)]));
    let mut returned = Group::start(&legacy, 1);
    fill(&legacy, 1, 1);
    returned.wait_until_committed(&BTreeMap::from([(0, 200), (1, 111)])).await;
    returned.stop();
    assert_eq!([0, 1].map(|partition| returned.first_delivered(partition)), [Some(100), Some(110)]);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_partition_without_a_committed_offset_starts_as_planned_and_has_none_after_a_rollback() {
    let estate = KafkaMigration::start("4.1.1").await;
    let legacy = estate.legacy();
    // One partition was read, one has old records that the group never read, and one has none.
    fill(&legacy, 0, 10);
    fill(&legacy, 1, 1_000);
    commit(&estate, &[(0, 10)]).await;
    estate.link_with(EVICT).await;
    let refused = estate.dry_run(MoveKind::Cutover, exit::GATE_FAILED).await.problem.unwrap();
    for part in ["views-1 (1000 records)", "earliest", "latest", "`uncommitted: "] {
        assert!(refused.contains(part), "{part}: {refused}");
    }
    assert!(!refused.contains("views-2"), "nothing is there to be read: {refused}");

    // The empty partition's end is where a member stands there.
    let given = [("none", vec![], vec![]), ("latest", vec![(1, 1_000), (2, 0)], vec![(2, 0)])];
    for (rule, positions, kept) in given {
        estate.link_with(&format!("{EVICT}, uncommitted: {rule}")).await;
        estate.dry_run(MoveKind::Cutover, exit::DONE).await;
        let moved = estate.execute(MoveKind::Cutover, without_successors()).await;
        assert_eq!(moved.exit_code, exit::DONE, "{moved:#?}");
        let expected: BTreeMap<i32, i64> = [(0, 10)].into_iter().chain(positions).collect();
        assert_eq!(committed_at(&estate.towpath(), GROUP).await, expected, "{rule}");
        estate.dry_run(MoveKind::Rollback, exit::DONE).await;
        let back = estate.execute(MoveKind::Rollback, without_successors()).await;
        assert_eq!(back.exit_code, exit::DONE, "{back:#?}");
        let expected: BTreeMap<i32, i64> = [(0, 10)].into_iter().chain(kept).collect();
        assert_eq!(committed_at(&legacy, GROUP).await, expected, "{rule}");
    }

    // A consumer whose own rule is `latest` reads none of the old records, and all of the new ones.
    estate.link_with(&format!("{EVICT}, uncommitted: none")).await;
    estate.dry_run(MoveKind::Cutover, exit::DONE).await;
    estate.execute(MoveKind::Cutover, without_successors()).await;
    let mut there = Group::start_with(&estate.towpath(), 1, &[("auto.offset.reset", "latest")]);
    wait::until("its first record", LIMIT, async || {
        fill(&legacy, 1, 1);
        Ok((there.delivered() > 0).then_some(()))
    })
    .await
    .unwrap();
    there.stop();
    assert!(there.first_delivered(1) >= Some(1_000), "{:?}", there.first_delivered(1));
    estate.dry_run(MoveKind::Rollback, exit::DONE).await;
    estate.execute(MoveKind::Rollback, without_successors()).await;
    let back = committed_at(&legacy, GROUP).await;
    assert_eq!(back.get(&1).copied(), there.committed(1), "it has read on");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_rollback_keeps_the_offset_of_a_partition_that_was_empty_at_the_cutover() {
    let estate = KafkaMigration::start("4.1.1").await;
    let legacy = estate.legacy();
    fill(&legacy, 0, 10);
    commit(&estate, &[(0, 10)]).await;
    estate.link_with(EVICT).await;
    for verb in [MoveKind::Cutover, MoveKind::Rollback] {
        estate.dry_run(verb, exit::DONE).await;
        let moved = estate.execute(verb, without_successors()).await;
        assert_eq!(moved.exit_code, exit::DONE, "{moved:#?}");
        fill(&legacy, 1, 20);
    }
    assert_eq!(committed_at(&legacy, GROUP).await, BTreeMap::from([(0, 10), (1, 0), (2, 0)]));
    estate.stop().await;
}
