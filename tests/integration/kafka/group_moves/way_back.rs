//! The way back: kept open while the group is on the target, taken with Towpath or without it, and given up.

use towpath_api::{Request, exit};
use towpath_plans::OperationKind;
use towpath_plans::gates::Risk;
use towpath_plans::transition::{GroupState, MoveKind};
use towpath_tests::kafka::KafkaOptions;
use towpath_tests::mirroring::connect;
use towpath_tests::wait;
use towpath_wire::client::admin::{NewTopic, create_topic, describe_groups};

use crate::estate::{
    EVICT, FAMILY, GROUP, Group, KafkaMigration, LIMIT, Moved, PARTITIONS, Sheet, TOPIC, WAIT, WAITS,
    committed_at, request, wait_for_step, with_acls,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_completion_needs_no_deny_acl_but_records_one() {
    let Moved { estate, mut writer, mut early, .. } =
        KafkaMigration::with_moved_group(with_acls(), EVICT).await;
    let dry = Request { dry_run: true, ..request() };
    let done = (Some(exit::DONE), String::new());
    // The service learns of the first commits only at its next poll.
    let mover = estate.service().family(FAMILY).unwrap().movers[GROUP].clone();
    wait::until("the service to see the commits", LIMIT, async || Ok(mover.check_progress().ok()))
        .await
        .unwrap();
    assert_eq!(estate.complete(&dry).await, done);
    assert_eq!(estate.complete(&dry.clone().allowing(Risk::NoStop)).await, done);
    assert!(estate.evidence().await.contains("--accept no-stop"));
    estate.acl(&["--add", "--deny-principal", "User:*", "--operation", "Read"]).await;
    estate.deny_service().await;
    assert_eq!(estate.complete(&request()).await, done);
    assert_eq!(estate.record().state, GroupState::Completed);
    assert!(estate.evidence().await.contains("a deny ACL for User:* on group ranker"));
    early.wait_for_commits(1).await;
    early.stop();
    writer.stop();
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_commit_that_the_source_refused_is_repeated_when_nothing_moves_any_more() {
    let Moved { estate, mut writer, mut early, .. } =
        KafkaMigration::with_moved_group(with_acls(), EVICT).await;
    estate.deny_service().await;
    early.wait_for_commits(1).await;
    estate.wait_for_alarm("committed offsets are not synced").await;
    early.stop();
    writer.stop();
    estate.allow_service().await;
    estate.wait_for_source_commits(&early).await;
    // What stood there meanwhile is not taken for another client's commit.
    assert!(!estate.evidence().await.contains("straggler"));
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_rollback_that_waits_for_members_says_so_once_and_keeps_the_source_up() {
    let kafka = KafkaOptions::new("3.9.1");
    let Moved { estate, mut writer, mut early, .. } = KafkaMigration::with_moved_group(kafka, WAIT).await;
    estate.wait_for_gates(MoveKind::Rollback).await;
    // A fence that the group needs is not released, whatever was known when it was asked for.
    let asked = estate.service().operations().begin(OperationKind::FenceRelease, FAMILY, &request());
    let mover = estate.service().family(FAMILY).unwrap().movers[GROUP].clone();
    let refused = mover.release_left_behind(&request(), &asked).await;
    assert_eq!(refused.exit_code, exit::FAILED, "{refused:?}");

    let rollback = estate.begin(MoveKind::Rollback).await;
    wait_for_step(&rollback, WAITS).await;
    let busy = mover.release_left_behind(&request(), &asked).await;
    assert!(busy.problem.unwrap().message.contains("an operation is in progress"));
    // Twice, so that it looked again in between.
    for _ in 0..2 {
        early.wait_for_commits(1).await;
        let at: Vec<i64> = (0..PARTITIONS).filter_map(|partition| early.committed(partition)).collect();
        wait::until("the source to follow", LIMIT, async || {
            let there = estate.source_positions().await;
            let reached = at.iter().zip(0..).all(|(at, partition)| there.get(&partition) >= Some(at));
            Ok(reached.then_some(()))
        })
        .await
        .unwrap();
    }
    assert_eq!(rollback.view().steps.iter().filter(|step| step.text == WAITS).count(), 1);
    early.stop();
    let ended = rollback.ended().await;
    assert_eq!(ended.exit_code, Some(exit::DONE));
    let mut returned = Group::start(&estate.legacy(), 1);
    returned.wait_for_commits(1).await;
    returned.stop();
    writer.stop();
    // And on to the target again, with the service gone.
    estate.close_service().await;
    let outcome = serde_json::json!(ended.outcome);
    let sheet = outcome["moves"][0]["recovery_sheet"].as_str().unwrap();
    let sheet = Sheet::new(sheet, estate.kafka.tools());
    sheet.run("--members").await.unwrap();
    sheet.run("--reset-offsets").await.unwrap();
    let there = committed_at(&estate.towpath(), "ranker-recovered").await;
    let stopped: Vec<Option<i64>> = (0..PARTITIONS).map(|partition| early.committed(partition)).collect();
    assert_eq!(there.into_values().map(Some).collect::<Vec<_>>(), stopped);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn the_recovery_sheet_of_a_cutover_brings_the_group_back_without_towpath() {
    let options = KafkaOptions::new("3.9.1").property("group.max.session.timeout.ms", "7000");
    let Moved { estate, mut writer, mut early, document } =
        KafkaMigration::with_moved_group(options, EVICT).await;
    writer.stop();
    early.stop();
    estate.wait_for_source_commits(&early).await;
    let sheet = Sheet::new(document["recovery_sheet"].as_str().unwrap(), estate.kafka.tools());
    sheet.run("--members").await.unwrap();
    estate.close_service().await;
    wait::until("the fence to end", LIMIT, async || {
        sheet.run("--max-messages").await?;
        Ok(sheet.run("--state").await.ok().filter(|state| state.contains("Empty")))
    })
    .await
    .unwrap();
    let stands = sheet.run("--offsets").await.unwrap();
    assert!(stands.contains(TOPIC), "{stands}");
    // Nothing was committed on the way: it stands where the group stopped on the target.
    estate.wait_for_source_commits(&early).await;
    sheet.run("--reset-offsets").await.unwrap();
    let positions = document["positions"].as_array().unwrap();
    let began: Vec<i64> = positions.iter().filter_map(|at| at["source_offset"].as_i64()).collect();
    let there = committed_at(&estate.legacy(), GROUP).await;
    assert_eq!(there.into_values().collect::<Vec<_>>(), began);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn held_members_read_on_with_the_recovery_sheet_alone() {
    for version in ["2.8.2", "3.9.1", "4.1.1"] {
        held_members_read_on_with_the_sheet_alone(version).await;
    }
}

async fn held_members_read_on_with_the_sheet_alone(version: &str) {
    let (estate, mut writer, mut group) =
        KafkaMigration::with_live_group(KafkaOptions::new(version), "pause_max: 30s").await;
    let mut early = Group::start(&estate.towpath(), 1);
    estate.wait_for_gates(MoveKind::Cutover).await;
    let document = estate.run(MoveKind::Cutover).await;
    early.wait_for_commits(1).await;
    let before = group.delivered();
    early.stop();
    estate.wait_for_source_commits(&early).await;
    let source = connect(&estate.legacy()).await.unwrap();
    let at_source = async || describe_groups(&source, &[GROUP]).await?.remove(GROUP).unwrap();
    // A rebalance under way would end without the holder's help.
    wait::until("the member to be held", LIMIT, async || {
        let seen = at_source().await?;
        Ok((seen.state == "Stable" && seen.members.len() == 2).then_some(()))
    })
    .await
    .unwrap();
    // The tool takes it for a topic of the application, and would delete it.
    let changelog = format!("{GROUP}-KSTREAM-REDUCE-STATE-STORE-0000000001-changelog");
    create_topic(&source, NewTopic::new(&changelog, 1)).await.unwrap();
    estate.close_service().await;
    assert_eq!(group.delivered(), before, "nobody reads at the source before it is asked to");
    let text = document["recovery_sheet"].as_str().unwrap();
    assert!(text.contains("older than Kafka 3.4, use --bootstrap-servers instead of"), "{text}");
    let option = if version == "2.8.2" { "--bootstrap-servers" } else { "--bootstrap-server" };
    let text = text.replace("reset.sh --bootstrap-server", &format!("reset.sh {option}"));
    let sheet = Sheet::new(&text, estate.kafka.tools());
    sheet.run("--force").await.unwrap();
    group.wait_for_commits(1).await;
    let members = sheet.run("--offsets").await.unwrap();
    assert!(members.contains("member-0"), "{members}");
    assert_eq!(at_source().await.unwrap().members.len(), 1, "no rebalance will wait for the holder");
    assert_eq!(source.metadata(&[&changelog]).await.unwrap().topics[&changelog].error, None);
    let ends = writer.stop();
    group.wait_until_committed(&ends).await;
    group.stop();
    let twice: Vec<_> = group.offsets().intersection(&early.offsets()).copied().collect();
    assert_eq!(twice, [], "all that was read on the target stood at the source");
    estate.stop().await;
}
