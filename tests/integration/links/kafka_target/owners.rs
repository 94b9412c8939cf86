//! What the status and the handbook tell each owner while a family moves.

use kafka_protocol::messages::ApiKey;
use towpath_api::{FamilyStatus, MigrateBody, Request};
use towpath_linker::status;
use towpath_plans::Side;
use towpath_plans::gates::Risk;
use towpath_plans::owners::{Answer, OwnerAnswer};
use towpath_plans::transition::MoveKind;
use towpath_tests::mirroring::produce;
use towpath_tests::wait;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{NewTopic, create_topic};
use towpath_wording::handbook;

use super::member::Member;
use super::{Estate, FAMILY, GROUP, LIMIT, TOPIC, assert_done, partition, request};

fn status_of(estate: &Estate) -> FamilyStatus {
    match estate.service.family(FAMILY) {
        Ok(running) => status::family(&running),
        Err(_) => estate.service.ended_family(FAMILY, &[]).unwrap(),
    }
}

/// Waits for this answer, and checks its address.
async fn told(estate: &Estate, name: &str, answer: Answer, side: Side, reason: &str) -> OwnerAnswer {
    let found = wait::until("the answer", LIMIT, async || {
        let mut owners = status_of(estate).owners.into_iter();
        Ok(owners.find(|it| {
            it.name == name && (it.answer, it.side) == (answer, side) && it.reason.contains(reason)
        }))
    });
    let found =
        found.await.unwrap_or_else(|_| panic!("{name} {answer:?} {reason}: {:#?}", status_of(estate).owners));
    let cluster = if side == Side::Source { "legacy" } else { "cluster" };
    assert_eq!(found.bootstrap, estate.service.config().clusters[cluster].bootstrap);
    found
}

async fn migrate(estate: &Estate, paused: Option<bool>) {
    let body = MigrateBody { paused, ..MigrateBody::default() };
    estate.service.migrate(FAMILY, &body, &request()).await.unwrap();
}

/// The group runs on the source, and has consumed its ten records.
async fn with_running_group() -> (Estate, Member) {
    let estate = Estate::start(&[]).await;
    produce(&estate.source.client, &partition(), 10).await.unwrap();
    estate.commit(0).await;
    let old = Member::join(&estate.source, "old", "range", &[TOPIC]).await;
    old.await_delivered(10).await;
    estate.link().await;
    (estate, old)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_owner_who_obeys_is_led_to_the_target_and_after_a_rollback_is_armed_back_again() {
    let (estate, old) = with_running_group().await;
    told(&estate, GROUP, Answer::Wait, Side::Source, "`towpath migrate product-views`").await;
    told(&estate, TOPIC, Answer::Wait, Side::Source, "after the producer cutover").await;
    let waits = status_of(&estate).next.unwrap().waiting_for;
    assert!(waits.iter().all(|wait| wait.group.is_none()), "{waits:?}");

    migrate(&estate, None).await;
    let answer = told(&estate, GROUP, Answer::Redeploy, Side::Target, "1 of 1 instance").await;
    let waits = status_of(&estate).next.unwrap().waiting_for;
    assert!(waits.iter().any(|wait| wait.fix == answer.instruction()), "{waits:?}");
    old.stop().await;
    let new = Member::join(&estate.target, "new", "range", &[TOPIC]).await;
    told(&estate, GROUP, Answer::Done, Side::Target, "every running instance").await;
    told(&estate, TOPIC, Answer::Wait, Side::Target, "not been observed for a minute").await;

    let armed = Request { when_ready_ms: Some(600_000), ..request() };
    let rollback = estate.service.move_groups(MoveKind::Rollback, FAMILY, Some(GROUP), &armed).await.unwrap();
    told(&estate, GROUP, Answer::Redeploy, Side::Source, "a rollback is armed").await;
    new.stop().await;
    let old = Member::join(&estate.source, "old", "range", &[TOPIC]).await;
    assert_done(&rollback.ended().await);
    told(&estate, GROUP, Answer::Wait, Side::Source, "rolled back").await;
    // Without the option, the command would be blocked by an owner who was told to wait.
    assert_eq!(
        status_of(&estate).next.unwrap().command,
        "towpath cutover product-views --group ranker --when-ready"
    );
    old.stop().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revert_after_the_migration_has_one_fix() {
    let (estate, old) = with_running_group().await;
    old.stop().await;
    let new = Member::join(&estate.target, "new", "range", &[TOPIC]).await;
    let migration =
        estate.service.migrate(FAMILY, &MigrateBody::default(), &request()).await.unwrap().ended().await;
    assert_done(&migration);
    assert!(migration.steps.iter().any(|step| step.text.contains("no longer follow")), "{migration:#?}");
    new.stop().await;
    let old = Member::join(&estate.source, "old", "range", &[TOPIC]).await;

    let command = format!("towpath rollback {FAMILY} --group {GROUP}");
    told(&estate, GROUP, Answer::Wait, Side::Target, &command).await;
    let status = status_of(&estate);
    assert_eq!(status.alarm_details[0].fix.text, format!("run `{command}`"));
    assert_eq!(status.next.unwrap().command, command);
    assert_done(&estate.move_group(MoveKind::Rollback).await);
    produce(&estate.source.client, &partition(), 1).await.unwrap();
    old.await_delivered(1).await;
    old.stop().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_claims_no_rollback_before_its_end_and_no_cutover_while_owners_return() {
    let (estate, old) = with_running_group().await;
    old.stop().await;
    let new = Member::join(&estate.target, "new", "range", &[TOPIC]).await;
    estate.assert_equal().await;
    assert_done(&estate.move_group(MoveKind::Cutover).await);

    let paused = estate.source.pause_requests(ApiKey::DescribeGroups);
    let forced = Request { accept_outage: true, ..request() };
    let rollback =
        estate.service.move_groups(MoveKind::Rollback, FAMILY, Some(GROUP), &forced).await.unwrap();
    let waits = wait::until("the rollback to begin", LIMIT, async || {
        let waits = format!("{:?}", status_of(&estate).next);
        Ok(waits.contains("in progress for group").then_some(waits))
    });
    assert!(!waits.await.unwrap().contains("was rolled back"));
    estate.source.rules.lock().paused = None;
    paused.release();
    assert_done(&rollback.ended().await);

    told(&estate, GROUP, Answer::Redeploy, Side::Source, "rolled back").await;
    let action = status_of(&estate).next.unwrap().action;
    assert!(action.ends_with("until then, the instances of ranker belong on legacy"), "{action}");
    new.stop().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_completion_leaves_the_producer_cutover_to_a_running_migration() {
    let (estate, old) = with_running_group().await;
    let refusal = || estate.service.family(FAMILY).unwrap().producers.check_moved().unwrap_err().one_line();
    assert!(refusal().contains("--producers"), "{}", refusal());
    migrate(&estate, None).await;
    told(&estate, GROUP, Answer::Redeploy, Side::Target, "1 of 1 instance").await;
    assert!(refusal().contains("`migrate` cuts them over"), "{}", refusal());
    old.stop().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_of_an_owner_who_redeploys_during_a_pause_begins_with_the_outage() {
    let (estate, old) = with_running_group().await;
    migrate(&estate, None).await;
    migrate(&estate, Some(true)).await;
    told(&estate, GROUP, Answer::Wait, Side::Source, "the migration is paused").await;
    old.stop().await;
    let new = Member::join(&estate.target, "new", "range", &[TOPIC]).await;
    let answer = told(&estate, GROUP, Answer::Wait, Side::Source, "the group has stopped").await;

    let page = handbook::page(&estate.service.handbook(FAMILY, GROUP).await.unwrap(), None);
    let start = page.split("\n\n").nth(1).unwrap().split_whitespace().collect::<Vec<_>>().join(" ");
    let action = format!("start instances with bootstrap.servers={}", answer.bootstrap);
    assert!(start.contains("the group has stopped") && start.contains(&action), "{page}");

    produce(&estate.source.client, &partition(), 5).await.unwrap();
    let resumed = Member::join(&estate.source, "old", "range", &[TOPIC]).await;
    resumed.await_delivered(5).await;
    resumed.stop().await;
    new.stop().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shared_group_waits_for_the_mirror_of_the_topics_that_it_uses() {
    let estate = Estate::start(&[]).await;
    produce(&estate.source.client, &partition(), 10).await.unwrap();
    estate.commit(0).await;
    let old = Member::join(&estate.source, "old", "range", &[TOPIC]).await;
    old.await_delivered(10).await;
    let owner = format!("family: input\nsource: legacy\ntarget: cluster\ntopics: [{TOPIC}]\n");
    let shared = format!(
        "family: {FAMILY}\nsource: legacy\ntarget: cluster\ntopics: []\nuses: [{TOPIC}]\ngroups: [{GROUP}]\n"
    );
    for plan in [owner, shared] {
        assert_done(&estate.service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await);
    }
    assert_done(&estate.service.diff("input", false, &request()).await.unwrap().ended().await);
    migrate(&estate, None).await;
    told(&estate, GROUP, Answer::Redeploy, Side::Target, "1 of 1 instance").await;
    assert_done(&estate.service.pause("input", &request()).await.unwrap().ended().await);
    told(&estate, GROUP, Answer::Wait, Side::Source, "the mirror of family input").await;
    old.stop().await;
    estate.stop().await;
}

/// A family without groups whose producers are cut over. `views` and `clicks` have old records.
async fn with_moved_producers() -> Estate {
    let estate = Estate::start(&[]).await;
    create_topic(&estate.source.client, NewTopic::new("clicks", 1)).await.unwrap();
    produce(&estate.source.client, &partition(), 10).await.unwrap();
    let plan = format!("family: {FAMILY}\nsource: legacy\ntarget: cluster\ntopics: [{TOPIC}, clicks]\n");
    assert_done(&estate.service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await);
    estate.mirrored(Side::Source, 10).await;
    estate.assert_equal().await;
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    estate
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_topic_of_a_forgotten_producer_is_named() {
    let estate = with_moved_producers().await;
    told(&estate, "clicks", Answer::Wait, Side::Target, "not been observed for a minute").await;
    assert_eq!(status_of(&estate).next.unwrap().action, "complete the migration");

    produce(&estate.target.client, &partition(), 3).await.unwrap();
    produce(&estate.source.client, &TopicPartition::new("clicks", 0), 3).await.unwrap();
    told(&estate, "clicks", Answer::Redeploy, Side::Target, "in the last minute").await;
    told(&estate, TOPIC, Answer::Wait, Side::Target, "a producer writes to cluster").await;
    let status = status_of(&estate);
    assert_eq!(status.source_writes.unwrap().topics, ["clicks"]);
    assert_eq!(status.next.unwrap().action, "redeploy the producers that still write to clicks on legacy");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_completed_family_still_answers_its_producers() {
    let estate = with_moved_producers().await;
    let completion = estate.service.complete_family(FAMILY, &request().allowing(Risk::NoStop)).await.unwrap();
    assert_done(&completion.ended().await);
    told(&estate, TOPIC, Answer::Done, Side::Target, "no producer is known").await;
    produce(&estate.source.client, &partition(), 3).await.unwrap();
    let late = told(&estate, TOPIC, Answer::Redeploy, Side::Target, "in the last minute").await;
    let owners = estate.service.producer_handbook(FAMILY).unwrap().owners;
    assert_eq!(Vec::from_iter(owners.iter().map(|it| it.answer)), [Answer::Done, Answer::Redeploy]);
    assert_eq!(owners[1], late);
    estate.stop().await;
}
