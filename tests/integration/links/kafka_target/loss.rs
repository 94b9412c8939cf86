//! The side that the link writes loses records that it had acknowledged.

use towpath_api::Outcome;
use towpath_linker::status;
use towpath_plans::Side;
use towpath_plans::alarms::{AlarmKind, FixAction, FixCommand};
use towpath_plans::gates::Risk;
use towpath_plans::transition::{GroupState, LinkState, MoveKind};
use towpath_tests::mirroring::produce;
use towpath_tests::wait;
use towpath_wire::client::admin::create_topic;

use super::{Estate, FAMILY, GROUP, LIMIT, assert_done, assert_fails_with, partition, request, topic};

/// Thirteen records are mirrored and compared, and the group has consumed them.
async fn quiet_estate() -> Estate {
    let estate = Estate::start(&[]).await;
    produce(&estate.source.client, &partition(), 13).await.unwrap();
    estate.commit(13).await;
    estate.link().await;
    estate.assert_equal().await;
    estate
}

/// The command of the halt's alarm. The partition's status must have the same.
fn command_of_halt(estate: &Estate) -> Option<FixCommand> {
    let status = status::family(&estate.service.family(FAMILY).unwrap());
    let alarm = status.alarm_details.iter().find(|alarm| alarm.kind == AlarmKind::MirrorHalted).unwrap();
    assert_eq!(status.topics[0].partitions[0].halted.as_ref().unwrap().command, alarm.fix.command);
    alarm.fix.command.clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_of_a_halt_lead_from_the_target_to_a_cancelled_link() {
    let estate = quiet_estate().await;
    assert_done(&estate.move_group(MoveKind::Cutover).await);
    estate.target.rules.lock().end_max = Some(10);
    estate.halted().await;
    assert_eq!(command_of_halt(&estate), Some(FixAction::Rollback.of(FAMILY)));
    assert_done(&estate.move_group(MoveKind::Rollback).await);
    assert_eq!(command_of_halt(&estate), Some(FixAction::Cancel.of(FAMILY)));
    assert_done(&estate.service.cancel(FAMILY, &request()).await.unwrap().ended().await);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_halt_after_the_producer_cutover_offers_the_completion_that_its_diff_does_not_block() {
    let estate = quiet_estate().await;
    assert_done(&estate.move_group(MoveKind::Cutover).await);
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    produce(&estate.target.client, &partition(), 7).await.unwrap();
    estate.mirrored(Side::Target, 20).await;
    estate.source.rules.lock().end_max = Some(15);
    estate.halted().await;
    assert_eq!(command_of_halt(&estate), Some(FixAction::Complete.of(FAMILY).accepting(Risk::Diff)));
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quiet_partition_halts_when_the_target_loses_records_and_its_group_can_roll_back() {
    let estate = quiet_estate().await;
    assert_done(&estate.move_group(MoveKind::Cutover).await);
    estate.target.rules.lock().end_max = Some(10);
    let halt = estate.halted().await;
    assert!(
        halt.contains("the target no longer has records that it acknowledged: offsets 10 to 12 are lost"),
        "{halt}"
    );
    let resumed = estate.service.resume(FAMILY, vec![partition()], &request()).await.unwrap().ended().await;
    assert_fails_with(&resumed, "the target ends at offset 10, but the offset map ends at 13");
    assert_done(&estate.move_group(MoveKind::Rollback).await);
    assert_fails_with(&estate.move_group(MoveKind::Cutover).await, "offsets 10 to 12 are lost");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cutover_is_undone_when_the_target_loses_records_after_the_gates() {
    let estate = quiet_estate().await;
    let target = estate.target.rules.clone();
    estate.source.rules.lock().on_join = Some(Box::new(move || target.lock().end_max = Some(10)));
    assert_fails_with(&estate.move_group(MoveKind::Cutover).await, "offsets 10 to 12 are lost");
    assert_eq!(estate.service.family(FAMILY).unwrap().movers[GROUP].record().state, GroupState::OnSource);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn producers_do_not_return_to_a_source_that_has_lost_what_was_written_back() {
    let estate = quiet_estate().await;
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    produce(&estate.target.client, &partition(), 7).await.unwrap();
    estate.mirrored(Side::Target, 20).await;
    estate.source.rules.lock().end_max = Some(15);
    let blocked = estate.move_producers(MoveKind::Rollback).await;
    assert_fails_with(
        &blocked,
        "the source no longer has records that it acknowledged: offsets 15 to 19 are lost",
    );
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loss_that_only_an_acknowledgement_shows_stays_a_halt_after_a_restart() {
    let estate = quiet_estate().await;
    estate.target.rules.lock().acknowledges_at = Some(10);
    produce(&estate.source.client, &partition(), 3).await.unwrap();
    assert!(estate.halted().await.contains("offsets 10 to 12 are lost"));
    let mapping = estate.replicator().mapping().unwrap().clone();
    wait::until("the loss to be saved", LIMIT, async || {
        let mapping = mapping.lock();
        Ok(mapping.is_saved(mapping.write_ahead()).then_some(()))
    })
    .await
    .unwrap();
    let estate = estate.restarted().await;
    assert!(estate.halted().await.contains("offsets 10 to 12 are lost"));

    estate.target.rules.lock().acknowledges_at = None;
    assert_done(&estate.service.resume(FAMILY, vec![partition()], &request()).await.unwrap().ended().await);
    estate.mirrored(Side::Source, 16).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_mirror_halts_until_it_can_compare_its_last_record() {
    let estate = quiet_estate().await.restarted().await;
    // The link first reads the batches that it wrote after it had saved the offset map.
    estate.mirrored(Side::Source, 13).await;
    // Throttled reads decide nothing, so the mirror retries until it is denied.
    estate.target.rules.lock().throttled_fetches = 20;
    estate.target.rules.lock().denies_fetches = true;
    produce(&estate.source.client, &partition(), 3).await.unwrap();
    let halt = estate.halted().await;
    assert!(halt.contains("cannot read the last mirrored record"), "{halt}");
    assert_eq!(estate.replicator().positions().mirrored_to(Side::Source), 13);

    let running = estate.service.family(FAMILY).unwrap();
    wait::until("the journal to record the halt", LIMIT, async || {
        Ok((running.record().state == LinkState::Halted).then_some(()))
    })
    .await
    .unwrap();
    estate.target.rules.lock().denies_fetches = false;
    let resumed = estate.service.resume(FAMILY, Vec::new(), &request()).await.unwrap().ended().await;
    assert_done(&resumed);
    let Some(Outcome::LinkState(outcome)) = &resumed.outcome else { panic!("{resumed:#?}") };
    assert_eq!(outcome.link.state, LinkState::Mirroring);
    estate.mirrored(Side::Source, 16).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fewer_replicas_and_unclean_elections_on_the_target_are_warnings() {
    let unclean = [("unclean.leader.election.enable", "true")];
    let estate = Estate::start(&unclean).await;
    create_topic(&estate.target.client, topic(&unclean)).await.unwrap();
    estate.source.rules.lock().followers = 2;
    estate.link().await;
    let differences = estate.differences();
    for warning in
        ["replicas: source 3, target 1: warning", "unclean.leader.election.enable: target true: warning"]
    {
        assert!(differences.iter().any(|one| one.starts_with(warning)), "{differences:#?}");
    }
    estate.target.rules.lock().followers = 2;
    estate.service.family(FAMILY).unwrap().link.topic_sync.sync_topics().await.unwrap();
    assert!(!estate.differences().iter().any(|one| one.starts_with("replicas")));
    estate.stop().await;
}
