//! Applications that use more than their group's topics: a service whose output reaches the target before the
//! producer cutover, and a subscription that no link mirrors.

use std::sync::Arc;

use towpath_api::{FamilyStatus, MigrateBody, Request};
use towpath_linker::status;
use towpath_linker_base::operation::Operation;
use towpath_plans::Side;
use towpath_plans::alarms::{Alarm, AlarmKind, FixAction, Severity};
use towpath_plans::transition::MoveKind;
use towpath_tests::mirroring::{ends, produce};
use towpath_tests::wait;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{CommitAs, CommittedOffset, NewTopic, create_topic, offset_commit};

use super::member::Member;
use super::{Estate, FAMILY, GROUP, LIMIT, TOPIC, assert_done, assert_fails_with, partition, request};

const FREQUENT_CHECK_MS: u64 = 200;

fn status_of(estate: &Estate) -> FamilyStatus {
    status::family(&estate.service.family(FAMILY).unwrap())
}

async fn raised(estate: &Estate, kind: AlarmKind) -> Alarm {
    let found = wait::until("the alarm", LIMIT, async || {
        Ok(status_of(estate).alarm_details.into_iter().find(|alarm| alarm.kind == kind))
    });
    found.await.unwrap()
}

fn is_cutover_early(estate: &Estate) -> bool {
    status_of(estate).next.unwrap().action.contains("cut over the producers early")
}

async fn migrate(estate: &Estate) -> Arc<Operation> {
    estate.service.migrate(FAMILY, &MigrateBody::default(), &request()).await.unwrap()
}

/// The group has consumed the source's ten records, which are mirrored and compared.
async fn link_consumed_topic(estate: &Estate) {
    produce(&estate.source.client, &partition(), 10).await.unwrap();
    estate.commit(10).await;
    estate.link().await;
    estate.mirrored(Side::Source, 10).await;
    estate.assert_equal().await;
}

/// Links the family of a service's input, and cuts its group over.
async fn move_service(estate: &Estate) {
    let (source, input) = (&estate.source.client, TopicPartition::new("clicks", 0));
    create_topic(source, NewTopic::new("clicks", 1)).await.unwrap();
    produce(source, &input, 1).await.unwrap();
    let offsets = [(input, CommittedOffset { offset: 1, leader_epoch: -1, metadata: None })].into();
    offset_commit(source, "scorer", &CommitAs::NonMember, &offsets).await.unwrap();
    let plan = "family: clicks\nsource: legacy\ntarget: cluster\ntopics: [clicks]\n\
                groups: [{ name: scorer, pause_max: 20s }]\ngates: { lag_max: 10m, uncompared_max: 10m }\n";
    let (service, request) = (&estate.service, Request { accept_outage: true, ..request() });
    assert_done(&service.link("clicks.yaml", plan, &request).await.unwrap().ended().await);
    assert_done(&service.diff("clicks", false, &request).await.unwrap().ended().await);
    let moved = service.move_groups(MoveKind::Cutover, "clicks", Some("scorer"), &request);
    assert_done(&moved.await.unwrap().ended().await);
}

/// A producer has written five records to the target.
async fn with_early_writes() -> Estate {
    let estate = Estate::checking_topics_every(FREQUENT_CHECK_MS, &[]).await;
    link_consumed_topic(&estate).await;
    produce(&estate.target.client, &partition(), 5).await.unwrap();
    let alarm = raised(&estate, AlarmKind::DirectWrites).await;
    assert_eq!(alarm.fix.command, Some(FixAction::CutoverProducers.of(FAMILY)), "{alarm}");
    estate
}

async fn await_early_writes_copied(estate: &Estate, migration: &Operation) {
    let copied = wait::until("the source to have the service's records", LIMIT, async || {
        Ok((ends(&estate.source.client, TOPIC).await? == [15]).then_some(()))
    });
    copied.await.unwrap_or_else(|error| panic!("{error}: {:#?}", migration.view()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_cuts_the_producers_over_early_and_then_moves_the_reader_without_duplicates() {
    let estate = with_early_writes().await;
    assert!(!is_cutover_early(&estate), "no service has moved");
    move_service(&estate).await;
    let migration = migrate(&estate).await;
    await_early_writes_copied(&estate, &migration).await;

    let reader = Member::join(&estate.target, "redeployed", "range", &[TOPIC]).await;
    let ended = wait::until("the migration to end", LIMIT, async || Ok(migration.view().exit_code));
    ended.await.unwrap_or_else(|error| panic!("{error}: {:#?}", migration.view()));
    assert_done(&migration.view());
    reader.await_delivered(5).await;
    assert_eq!(reader.stop().await, [10, 11, 12, 13, 14]);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_test_record_is_no_reason_to_cut_the_producers_over_early() {
    let estate = Estate::checking_topics_every(FREQUENT_CHECK_MS, &[]).await;
    link_consumed_topic(&estate).await;
    move_service(&estate).await;
    produce(&estate.target.client, &partition(), 1).await.unwrap();
    raised(&estate, AlarmKind::DirectWrites).await;
    assert!(!is_cutover_early(&estate));
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_diff_names_the_producer_cutover_as_the_fix_for_early_writes() {
    let estate = with_early_writes().await;
    let diff = estate.service.diff(FAMILY, false, &request()).await.unwrap().ended().await;
    let output = format!("{diff:#?}");
    assert!(output.contains(&format!("fix: run `{}`", FixAction::CutoverProducers.of(FAMILY))), "{output}");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn early_writes_do_not_keep_their_reader_held() {
    let estate = with_early_writes().await;
    let reader = Member::join(&estate.target, "redeployed", "range", &[TOPIC]).await;
    assert_done(&estate.move_group(MoveKind::Cutover).await);
    reader.await_delivered(5).await;
    assert_eq!(reader.stop().await, [10, 11, 12, 13, 14]);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_live_reader_does_not_move_once_a_mirrored_record_follows_the_early_writes() {
    let estate = with_early_writes().await;
    let reader = Member::join(&estate.source, "old", "range", &[TOPIC]).await;
    produce(&estate.source.client, &partition(), 1).await.unwrap();
    estate.mirrored(Side::Source, 11).await;
    assert_fails_with(&estate.move_group(MoveKind::Cutover).await, "exist on only one cluster");
    reader.stop().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_early_cutover_does_not_wait_for_the_soak_of_the_canary() {
    let estate = Estate::checking_topics_every(FREQUENT_CHECK_MS, &[]).await;
    produce(&estate.source.client, &partition(), 10).await.unwrap();
    estate.commit(10).await;
    let plan = format!(
        "family: {FAMILY}\nsource: legacy\ntarget: cluster\ntopics: [{TOPIC}]\n\
         groups: [{{ name: {GROUP}, pause_max: 20s }}, archiver]\nwaves: {{ canary: {GROUP}, soak: 1h }}\n\
         gates: {{ lag_max: 10m, uncompared_max: 10m }}\n"
    );
    assert_done(&estate.service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await);
    estate.mirrored(Side::Source, 10).await;
    estate.assert_equal().await;
    assert_done(&estate.move_group(MoveKind::Cutover).await);
    move_service(&estate).await;
    produce(&estate.target.client, &partition(), 5).await.unwrap();
    let migration = migrate(&estate).await;
    await_early_writes_copied(&estate, &migration).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_moves_nothing_before_the_first_starvation_check() {
    let estate = Estate::checking_topics_every(600_000, &[]).await;
    produce(&estate.source.client, &partition(), 10).await.unwrap();
    assert_done(&estate.try_link_groups(&[]).await);
    let migration = migrate(&estate).await;
    let waiting = wait::until("the migration to wait", LIMIT, async || {
        let steps = migration.view().steps;
        let has_step = |part: &str| steps.iter().any(|step| step.text.contains(part));
        Ok((has_step("next: cut over the producers") && has_step("records reach every group")).then_some(()))
    });
    waiting.await.unwrap_or_else(|error| panic!("{error}: {:#?}", migration.view()));
    assert_eq!(estate.service.family(FAMILY).unwrap().link.mirror.origin(), Side::Source);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_records_of_an_unmirrored_topic_that_a_moved_group_subscribes_to_are_counted() {
    let estate = Estate::checking_topics_every(FREQUENT_CHECK_MS, &[]).await;
    for cluster in [&estate.source, &estate.target] {
        create_topic(&cluster.client, NewTopic::new("prices", 1)).await.unwrap();
    }
    produce(&estate.source.client, &TopicPartition::new("prices", 0), 7).await.unwrap();
    link_consumed_topic(&estate).await;
    assert_done(&estate.move_group(MoveKind::Cutover).await);
    let member = Member::join(&estate.target, "redeployed", "range", &[TOPIC, "prices"]).await;
    let alarm = raised(&estate, AlarmKind::UnmirroredTopic).await;
    let starvation = alarm.starvation.as_ref().unwrap();
    assert_eq!(starvation.groups, [GROUP], "{alarm}");
    assert_eq!((starvation.records, alarm.severity), (7, Severity::Critical), "{alarm}");
    member.stop().await;
    estate.stop().await;
}
