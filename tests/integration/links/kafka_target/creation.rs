//! Mirror topics keep the source's durability and retention, and their creation spares the target's
//! controller.

use towpath_api::{Request, exit};
use towpath_linker::producers::Direct;
use towpath_linker::status;
use towpath_plans::Side;
use towpath_plans::transition::MoveKind;
use towpath_tests::mirroring::produce;
use towpath_tests::wait;
use towpath_wire::client::admin::{NewTopic, QuotaEntity, alter_client_quotas, create_topic};

use super::configs::{config, set};
use super::{Estate, FAMILY, LIMIT, TOPIC, assert_done, assert_fails_with, partition, request, topic};

const MIN_IN_SYNC: &str = "min.insync.replicas";
const TIERING: &str = "remote.storage.enable";

/// Links every topic whose name begins with [`TOPIC`].
async fn link_pattern(estate: &Estate) {
    let plan =
        format!("family: {FAMILY}\nsource: legacy\ntarget: cluster\ntopics: [{{ pattern: '{TOPIC}.*' }}]\n");
    assert_done(&estate.service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await);
}

async fn compare_topics(estate: &Estate) -> Result<(), String> {
    estate
        .service
        .family(FAMILY)
        .unwrap()
        .link
        .topic_sync
        .sync_topics()
        .await
        .map_err(|error| error.one_line())
}

async fn add_topic(estate: &Estate, suffix: usize, partitions: i32) {
    create_topic(&estate.source.client, NewTopic::new(format!("{TOPIC}-{suffix}"), partitions))
        .await
        .unwrap();
}

async fn limit_mutations(estate: &Estate, per_second: f64) {
    let everyone = QuotaEntity([("client-id".to_owned(), None)].into());
    let quota = [(everyone, [("controller_mutation_rate".to_owned(), Some(per_second))].into())].into();
    assert!(alter_client_quotas(&estate.target.client, &quota).await.unwrap().values().all(Result::is_ok));
}

fn creation_requests(estate: &Estate) -> usize {
    estate.target.rules.lock().requested_topics.len()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_gets_the_replication_and_tiering_of_its_source() {
    let configs = [(MIN_IN_SYNC, "3"), (TIERING, "true"), ("local.retention.ms", "60000")];
    let estate = Estate::start(&configs).await;
    estate.source.rules.lock().followers = 3;
    estate.target.rules.lock().followers = 3;
    estate.link().await;
    assert_eq!(estate.target.rules.lock().requested_topics.last().unwrap().replication_factor, 4);
    for (key, value) in configs {
        assert_eq!(config(&estate.target, key).await, value);
    }
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn too_few_replicas_block_the_producers_until_they_are_added() {
    let estate = Estate::start(&[(MIN_IN_SYNC, "2")]).await;
    estate.source.rules.lock().followers = 2;
    create_topic(&estate.target.client, topic(&[])).await.unwrap();
    estate.link().await;
    assert_eq!(config(&estate.target, MIN_IN_SYNC).await, "1");
    assert_fails_with(&estate.move_producers(MoveKind::Cutover).await, "1 replica instead of 3");

    estate.target.rules.lock().followers = 2;
    compare_topics(&estate).await.unwrap();
    assert_eq!(config(&estate.target, MIN_IN_SYNC).await, "2");
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_without_tiering_is_reported_and_needs_an_override() {
    let estate = Estate::start(&[(TIERING, "true")]).await;
    estate.target.rules.lock().invalid = vec![TIERING];
    estate.link().await;
    assert!(estate.differences().iter().any(|one| one.starts_with("tiered storage")));
    assert_fails_with(&estate.move_producers(MoveKind::Cutover).await, "no tiered storage");

    let accepting = Request { accept: vec!["durability".parse().unwrap()], ..request() };
    let moving =
        estate.service.move_producers(MoveKind::Cutover, FAMILY, Direct::default(), &accepting).await;
    assert_done(&moving.unwrap().ended().await);
    assert_done(&estate.move_producers(MoveKind::Rollback).await);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_retention_is_not_omitted_when_another_config_is_rejected_first() {
    for key in ["retention.ms", "retention.bytes", "cleanup.policy"] {
        let estate = Estate::start(&[("compression.type", "zstd")]).await;
        estate.target.rules.lock().invalid = vec!["compression.type"];
        estate.target.rules.lock().forbidden = vec![key];
        assert_eq!(estate.try_link().await.exit_code, Some(exit::RUNNING), "{key}");
        assert!(estate.target.client.metadata(&[TOPIC]).await.unwrap().topics[TOPIC].error.is_some());
        estate.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deletion_is_not_enabled_without_the_retention_of_the_source() {
    let estate = Estate::start(&[("cleanup.policy", "compact")]).await;
    estate.link().await;
    estate.target.rules.lock().forbidden = vec!["retention.ms"];
    set(&estate.source, "retention.ms", "-1").await;
    set(&estate.source, "cleanup.policy", "compact,delete").await;
    compare_topics(&estate).await.unwrap();
    assert_eq!(config(&estate.target, "cleanup.policy").await, "compact");
    assert_fails_with(&estate.move_producers(MoveKind::Cutover).await, "instead of -1");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_configs_are_searched_once_and_not_repeated_in_each_comparison() {
    let estate = Estate::start(&[]).await;
    for suffix in 1..20 {
        add_topic(&estate, suffix, 1).await;
    }
    estate.target.rules.lock().forbidden = vec!["delete.retention.ms", "max.message.bytes"];
    link_pattern(&estate).await;
    assert!(creation_requests(&estate) <= 3 * 20, "{}", creation_requests(&estate));

    estate.target.rules.lock().forbidden.push("retention.ms");
    add_topic(&estate, 20, 1).await;
    let problem = compare_topics(&estate).await.unwrap_err();
    let creations = creation_requests(&estate);
    let changes = estate.target.rules.lock().config_requests;
    assert_eq!(compare_topics(&estate).await, Err(problem));
    assert_eq!(creation_requests(&estate), creations);
    assert_eq!(estate.target.rules.lock().config_requests, changes);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_link_waits_for_the_mutation_quota() {
    let estate = Estate::start(&[]).await;
    add_topic(&estate, 1, 24).await;
    add_topic(&estate, 2, 1).await;
    limit_mutations(&estate, 2.0).await;
    link_pattern(&estate).await;
    assert_eq!(estate.service.family(FAMILY).unwrap().link.mirror.topics().len(), 3);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_link_sends_no_creation_and_keeps_mirroring() {
    let estate = Estate::start(&[]).await;
    link_pattern(&estate).await;
    limit_mutations(&estate, 0.01).await;
    let before = creation_requests(&estate);
    for suffix in 1..5 {
        add_topic(&estate, suffix, 5).await;
    }
    for _ in 0..2 {
        let problem = compare_topics(&estate).await.unwrap_err();
        assert!(problem.contains("controller_mutation_rate"), "{problem}");
    }
    // The first topic exhausts the quota, and the second one is throttled.
    assert_eq!(creation_requests(&estate), before + 2);
    produce(&estate.source.client, &partition(), 3).await.unwrap();
    estate.mirrored(Side::Source, 3).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_weakness_after_the_cutover_raises_an_alarm_unless_it_was_accepted() {
    let estate = Estate::checking_topics_every(100, &[(MIN_IN_SYNC, "2")]).await;
    estate.source.rules.lock().followers = 3;
    estate.target.rules.lock().followers = 2;
    estate.link().await;
    let accepting = Request { accept: vec!["durability".parse().unwrap()], ..request() };
    let moving =
        estate.service.move_producers(MoveKind::Cutover, FAMILY, Direct::default(), &accepting).await;
    assert_done(&moving.unwrap().ended().await);
    let running = estate.service.family(FAMILY).unwrap();
    let await_alarm = async |text: &str, is_active: bool| {
        let is_listed = || status::family(&running).alarms.iter().any(|alarm| alarm.contains(text));
        wait::until(text, LIMIT, async || Ok((is_listed() == is_active).then_some(()))).await.unwrap();
    };
    for (key, weak, strong) in [(MIN_IN_SYNC, "1", "2"), ("unclean.leader.election.enable", "true", "false")]
    {
        set(&estate.target, key, weak).await;
        await_alarm(&format!("less durable on the target: {key} {weak}"), true).await;
        set(&estate.target, key, strong).await;
        await_alarm("less durable", false).await;
    }
    estate.target.rules.lock().followers = 0;
    await_alarm("1 replica instead of 3", true).await;
    estate.stop().await;
}
