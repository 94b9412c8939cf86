//! Each application moves alone: no other team, no order of the plan and no rollback keeps it stopped.

use std::sync::Arc;

use kafka_protocol::messages::ApiKey;
use serde_json::json;
use towpath_api::{FamilyStatus, MigrateBody, OffsetsState, Request, exit};
use towpath_linker::status;
use towpath_linker_base::operation::Operation;
use towpath_plans::Side;
use towpath_plans::alarms::{AlarmKind, FixAction, FixCommand};
use towpath_plans::transition::{GroupState, MoveKind};
use towpath_tests::estate::commit_offset;
use towpath_tests::mirroring::{ends, produce};
use towpath_tests::wait;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{NewTopic, create_topic};

use super::identical::{assert_identical, starting_at};
use super::member::Member;
use super::{Estate, FAMILY, GROUP, LIMIT, TOPIC, assert_done, assert_fails_with, partition, request};

const DEAD_LETTERS: &str = "views.DLT";
/// The other team's group. It has no members, so no migration moves it.
const OTHER: &str = "audit";

fn dead_letters() -> TopicPartition {
    TopicPartition::new(DEAD_LETTERS, 0)
}

async fn link(estate: &Estate, keys: &str) {
    let plan = format!(
        "family: {FAMILY}\nsource: legacy\ntarget: cluster\n{keys}\nlink: {{ sync_interval: 500ms }}\n\
         gates: {{ lag_max: 10m, uncompared_max: 10m }}\n"
    );
    assert_done(&estate.service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await);
}

/// Two groups with these further keys have consumed the source's ten records. There is one dead letter.
async fn two_readers(own: &str, other: &str, keys: &str) -> Estate {
    let estate = Estate::checking_topics_every(200, &[]).await;
    let source = &estate.source.client;
    create_topic(source, NewTopic::new(DEAD_LETTERS, 1)).await.unwrap();
    produce(source, &dead_letters(), 1).await.unwrap();
    produce(source, &partition(), 10).await.unwrap();
    estate.commit(10).await;
    commit_offset(source, OTHER, TOPIC, 10).await;
    let groups = format!("[{{ name: {GROUP}, pause_max: 20s, {own} }}, {{ name: {OTHER}, {other} }}]");
    link(&estate, &format!("topics: [{TOPIC}, {DEAD_LETTERS}]\ngroups: {groups}\n{keys}")).await;
    estate.mirrored(Side::Source, 10).await;
    estate.assert_equal().await;
    estate
}

async fn migrate(estate: &Estate, options: serde_json::Value) -> Arc<Operation> {
    let body: MigrateBody = serde_json::from_value(options).unwrap();
    estate.service.migrate(FAMILY, &body, &request()).await.unwrap()
}

fn status_of(estate: &Estate) -> FamilyStatus {
    status::family(&estate.service.family(FAMILY).unwrap())
}

fn state_of(estate: &Estate, group: &str) -> GroupState {
    estate.service.family(FAMILY).unwrap().movers[group].state()
}

async fn reach(estate: &Estate, operation: &Operation, state: GroupState) {
    let reached =
        wait::until(
            "the group to move",
            LIMIT,
            async || Ok((state_of(estate, GROUP) == state).then_some(())),
        );
    reached.await.unwrap_or_else(|error| {
        panic!("{error}: {:#?} {:#?}", operation.view().steps, status_of(estate).next)
    });
}

async fn join(estate: &Estate, side: Side, name: &str) -> Member {
    let cluster = if side == Side::Source { &estate.source } else { &estate.target };
    Member::join(cluster, name, "range", &[TOPIC]).await
}

async fn fix_of(estate: &Estate, kind: AlarmKind) -> FixCommand {
    let alarm = wait::until("the alarm", LIMIT, async || {
        Ok(status_of(estate).alarm_details.into_iter().find(|alarm| alarm.kind == kind))
    });
    alarm.await.unwrap().fix.command.unwrap()
}

async fn await_second_dead_letter_on_source(estate: &Estate) {
    let copied = wait::until("the source to have the dead letter", LIMIT, async || {
        Ok((ends(&estate.source.client, DEAD_LETTERS).await? == [2]).then_some(()))
    });
    copied.await.unwrap_or_else(|error| panic!("{error}: {:#?}", status_of(estate).next));
}

async fn writer_waits_for_nobody(own: &str, other: &str) {
    let estate = two_readers(own, other, "").await;
    let migration = migrate(&estate, json!({})).await;
    let writer = join(&estate, Side::Target, "redeployed").await;
    reach(&estate, &migration, GroupState::OnTarget).await;
    produce(&estate.target.client, &dead_letters(), 1).await.unwrap();
    await_second_dead_letter_on_source(&estate).await;
    assert_eq!(state_of(&estate, OTHER), GroupState::OnSource);
    produce(&estate.source.client, &partition(), 2).await.unwrap();
    writer.await_delivered(2).await;
    assert_eq!(writer.stop().await, [10, 11]);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_writer_does_not_wait_for_another_writer_of_its_topic() {
    writer_waits_for_nobody("writes: [views.DLT]", "writes: [views.DLT]").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undeclared_writer_and_its_first_dead_letter_do_not_wait_for_an_exactly_once_application() {
    writer_waits_for_nobody("", "writes: [views.DLT], transactional_ids: [audit-0]").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exactly_once_application_does_not_stay_stopped_for_another_team() {
    let own = "writes: [views.DLT], transactional_ids: [ranker-0], no_other_outputs: true";
    writer_waits_for_nobody(own, "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_fixes_for_a_stopped_writer_and_for_its_output_work_without_the_other_team() {
    let estate =
        two_readers("writes: [views.DLT]", "writes: [views.DLT], transactional_ids: [audit-0]", "").await;
    let writer = join(&estate, Side::Target, "redeployed").await;
    assert_eq!(
        fix_of(&estate, AlarmKind::GroupStopped).await,
        FixAction::Cutover.of(FAMILY).for_group(GROUP)
    );
    let moved = estate.service.move_groups(MoveKind::Cutover, FAMILY, Some(GROUP), &request()).await;
    assert_done(&moved.unwrap().ended().await);
    produce(&estate.target.client, &dead_letters(), 1).await.unwrap();
    assert_eq!(fix_of(&estate, AlarmKind::DirectWrites).await, FixAction::CutoverProducers.of(FAMILY));
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    await_second_dead_letter_on_source(&estate).await;
    writer.stop().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_writer_does_not_resume_before_its_earlier_output_is_on_the_target() {
    let estate = two_readers("writes: [views.DLT]", "", "").await;
    let mirror = estate.target.pause_requests(ApiKey::Produce);
    produce(&estate.source.client, &dead_letters(), 1).await.unwrap();
    mirror.await_first().await;
    let undone = estate.move_group(MoveKind::Cutover).await;
    assert_eq!(state_of(&estate, GROUP), GroupState::OnSource, "{undone:#?}");
    estate.target.rules.lock().paused = None;
    mirror.release();
    assert_done(&estate.move_group(MoveKind::Cutover).await);
    assert_eq!(ends(&estate.target.client, DEAD_LETTERS).await.unwrap(), [2]);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_early_write_does_not_keep_a_redeployed_reader_stopped() {
    let estate = two_readers("", "", "").await;
    let old = join(&estate, Side::Source, "old").await;
    produce(&estate.target.client, &partition(), 1).await.unwrap();
    fix_of(&estate, AlarmKind::DirectWrites).await;
    produce(&estate.source.client, &partition(), 1).await.unwrap();
    estate.mirrored(Side::Source, 11).await;
    let migration = migrate(&estate, json!({})).await;
    old.await_delivered(1).await;
    old.stop().await;
    let reader = join(&estate, Side::Target, "redeployed").await;
    reach(&estate, &migration, GroupState::OnTarget).await;
    reader.await_delivered(1).await;
    assert_eq!(reader.stop().await[0], 10, "the early write");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_consumers_on_the_source_receive_the_records_of_a_producer_that_is_redeployed_early() {
    let estate = two_readers("", "", "").await;
    let reader = join(&estate, Side::Source, "old").await;
    migrate(&estate, json!({})).await;
    produce(&estate.target.client, &partition(), 10).await.unwrap();
    reader.await_delivered(10).await;
    assert_eq!(reader.stop().await, Vec::from_iter(10..20));
    assert_eq!(state_of(&estate, GROUP), GroupState::OnSource);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_after_an_early_write_names_its_fix_and_prints_the_redelivery() {
    let estate = two_readers("", "", "").await;
    produce(&estate.target.client, &partition(), 1).await.unwrap();
    fix_of(&estate, AlarmKind::DirectWrites).await;
    produce(&estate.source.client, &partition(), 2).await.unwrap();
    estate.mirrored(Side::Source, 12).await;
    estate.commit(12).await;
    let blocked = estate.move_group(MoveKind::Cutover).await;
    assert_fails_with(&blocked, &format!("run `towpath cutover {FAMILY} --producers` first"));
    assert!(!format!("{:?}", blocked.problem).contains("strays copy"), "{blocked:#?}");

    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    let moved = estate.move_group(MoveKind::Cutover).await;
    assert_done(&moved);
    assert!(moved.steps.iter().any(|step| step.text.contains("no direct write is skipped")), "{moved:#?}");
    assert!(format!("{moved:?}").contains("has_repeated_offsets: true"), "{moved:#?}");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_cutover_leaves_an_ordinary_writer_running_that_is_not_redeployed() {
    let estate = two_readers("writes: [views.DLT]", "", "").await;
    let writer = join(&estate, Side::Source, "old").await;
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    assert_eq!(state_of(&estate, GROUP), GroupState::OnSource);
    writer.stop().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_follows_its_instances_before_its_turn_and_outside_the_window() {
    let estate = two_readers("after: [audit]", "", "waves: { canary: audit, soak: 1h }").await;
    let hour = (estate.service.family(FAMILY).unwrap().link.env.now_ms() / 3_600_000 + 12) % 24;
    let migration = migrate(&estate, json!({ "window": format!("{hour:02}:00-{hour:02}:30") })).await;
    let member = join(&estate, Side::Target, "redeployed").await;
    reach(&estate, &migration, GroupState::OnTarget).await;
    member.stop().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_does_not_follow_while_a_person_has_paused_the_migration() {
    let estate = two_readers("", "", "").await;
    let migration = migrate(&estate, json!({})).await;
    migrate(&estate, json!({ "paused": true })).await;
    let member = join(&estate, Side::Target, "redeployed").await;
    // The alarm comes five seconds after the group could have followed.
    assert_eq!(fix_of(&estate, AlarmKind::GroupStopped).await.action, FixAction::Cutover);
    assert_eq!(state_of(&estate, GROUP), GroupState::OnSource);
    migrate(&estate, json!({ "paused": false })).await;
    reach(&estate, &migration, GroupState::OnTarget).await;
    member.stop().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_follows_a_revert_and_then_the_next_redeploy() {
    let estate = two_readers("", "", "").await;
    let migration = migrate(&estate, json!({})).await;
    let mut delivered = Vec::new();
    for (side, state) in [
        (Side::Target, GroupState::OnTarget),
        (Side::Source, GroupState::OnSource),
        (Side::Target, GroupState::OnTarget),
    ] {
        let member = join(&estate, side, "instance").await;
        reach(&estate, &migration, state).await;
        produce(&estate.source.client, &partition(), 1).await.unwrap();
        member.await_delivered(1).await;
        let is_polled = || {
            let status = status_of(&estate);
            let group = status.groups.iter().find(|it| it.record.group == GROUP).unwrap();
            let members = if side == Side::Source { group.source_members } else { group.target_members };
            members > 0 && group.observed_ms > group.record.since_ms
        };
        wait::until("a poll of the member", LIMIT, async || Ok(is_polled().then_some(()))).await.unwrap();
        let waits = format!("{:?}", status_of(&estate).next);
        assert!(!waits.contains("was rolled back"), "{waits}");
        delivered.extend(member.stop().await);
    }
    assert_eq!(delivered, [10, 11, 12]);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_that_would_stop_the_application_is_blocked_and_its_fix_waits_for_the_redeploy() {
    let estate = two_readers("", "", "").await;
    let new = join(&estate, Side::Target, "new").await;
    assert_done(&estate.move_group(MoveKind::Cutover).await);
    let roll_back = async |request: Request| {
        estate.service.move_groups(MoveKind::Rollback, FAMILY, Some(GROUP), &request).await.unwrap()
    };
    let blocked = roll_back(Request { dry_run: true, ..request() }).await.ended().await;
    assert_eq!(blocked.exit_code, Some(exit::GATE_FAILED), "{blocked:#?}");
    assert_fails_with(&blocked, &format!("towpath rollback {FAMILY} --group {GROUP} --when-ready"));
    assert_done(&roll_back(Request { dry_run: true, accept_outage: true, ..request() }).await.ended().await);

    let armed = roll_back(Request { when_ready_ms: Some(600_000), ..request() }).await;
    let old = join(&estate, Side::Source, "old").await;
    assert_done(&armed.ended().await);
    produce(&estate.source.client, &partition(), 1).await.unwrap();
    old.await_delivered(1).await;
    assert_eq!((old.stop().await, new.stop().await), (vec![10], vec![]));
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_group_ends_the_wait_of_a_filling_and_the_offsets_stay_identical() {
    let estate = starting_at(100, &[]).await;
    create_topic(&estate.source.client, NewTopic::new("visits", 1)).await.unwrap();
    estate.commit(107).await;
    link(&estate, "topics: [visits]\noffsets: identical").await;
    let is_identical = || status_of(&estate).offsets.is_some_and(|it| it.state == OffsetsState::Identical);
    wait::until("the first topic", LIMIT, async || Ok(is_identical().then_some(()))).await.unwrap();
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    let bystander: rdkafka::consumer::BaseConsumer = rdkafka::ClientConfig::new()
        .set("bootstrap.servers", estate.target.address.to_string())
        .set("group.id", OTHER)
        .create()
        .unwrap();
    rdkafka::consumer::Consumer::subscribe(&bystander, &["visits"]).unwrap();
    let has_joined = || {
        let _ = bystander.poll(std::time::Duration::ZERO);
        rdkafka::consumer::Consumer::assignment(&bystander).unwrap().count() > 0
    };
    wait::until("the bystander", LIMIT, async || Ok(has_joined().then_some(()))).await.unwrap();

    link(
        &estate,
        &format!(
            "topics: [{TOPIC}, visits]\noffsets: identical\ngroups: [{{ name: {GROUP}, pause_max: 20s }}]"
        ),
    )
    .await;
    let migration = migrate(&estate, json!({})).await;
    let waits = || format!("{:?}", status_of(&estate).offsets).contains("subscribes by pattern");
    wait::until("the filling to wait", LIMIT, async || Ok(waits().then_some(()))).await.unwrap();
    let member = join(&estate, Side::Target, "redeployed").await;
    reach(&estate, &migration, GroupState::OnTarget).await;
    member.await_delivered(3).await;
    produce(&estate.target.client, &partition(), 1).await.unwrap();
    assert_identical(&estate, 100..111).await;
    member.await_delivered(4).await;
    assert_eq!(member.stop().await, [107, 108, 109, 110]);
    tokio::task::spawn_blocking(move || drop(bystander)).await.unwrap();
    estate.stop().await;
}
