//! A group that cannot receive records raises an alarm, whatever the cause is. A slow group raises none.

mod incidents;
mod shared_group_id;

use std::path::Path;
use std::sync::Arc;

use serde_json::{Value, json};
use towpath_api::doctor::CheckResult;
use towpath_api::{FamilyStatus, OperationView, Request, exit};
use towpath_env::Env;
use towpath_linker::doctor::examine;
use towpath_linker::producers::Direct;
use towpath_linker::service::Service;
use towpath_linker::status;
use towpath_plans::alarms::{Alarm, AlarmKind, FixAction, Severity};
use towpath_plans::gates::Risk;
use towpath_plans::transition::MoveKind;
use towpath_tests::estate::cluster::Cluster;
use towpath_tests::estate::{Estate, commit_offset, open_service, serve_in, service_config};
use towpath_tests::mirroring::{broker, produce};
use towpath_tests::transactional::{Producer, Protocol};
use towpath_tests::wait;
use towpath_wire::client::admin::{NewTopic, create_topic, delete_topics};
use towpath_wire::client::{Client, TopicPartition};

use crate::kafka_target::member::Member;
use crate::permissions::estate::{PASSWORD, bundled};
use crate::{FAMILY, LIMIT, request};

const TOPICS: [&str; 2] = ["carts", "views"];

#[derive(PartialEq)]
pub(crate) enum Target {
    Bundled,
    Kafka,
}

async fn start(kind: Target) -> Estate {
    let folder = tempfile::tempdir().unwrap();
    let source = Cluster::start(&folder.path().join("source"), false).await;
    let target = Cluster::start(&folder.path().join("target"), kind == Target::Kafka).await;
    let address = |cluster: &Cluster| json!({ "bootstrap": cluster.address });
    let service = serve(folder.path(), address(&source), address(&target)).await;
    Estate { source, target, service, folder }
}

/// See [`link`]. The group `ranker` has moved.
pub(crate) async fn with_moved_group(kind: Target) -> Estate {
    let estate = start(kind).await;
    link(&estate.service, &estate.source.client).await;
    cut_over_ranker(&estate.service).await;
    estate
}

pub(crate) async fn with_moved_producers() -> Estate {
    let estate = with_moved_group(Target::Kafka).await;
    let request = request();
    let moved = estate.service.move_producers(MoveKind::Cutover, FAMILY, Direct::default(), &request);
    done(moved.await.unwrap().ended().await);
    estate
}

async fn pause(estate: &Estate) {
    done(estate.service.pause(FAMILY, &request()).await.unwrap().ended().await);
}

/// Opens a transaction with one record on the source.
async fn begin_transaction(estate: &Estate, topic: &str) -> Producer {
    let mut producer = Producer::new(&estate.source.client, "till", Protocol::V1, 5 * LIMIT);
    producer.init().await.unwrap();
    producer.send(&[(partition(topic), vec![("key".into(), "value".into())])].into()).await.unwrap();
    producer
}

async fn serve(folder: &Path, source: Value, target: Value) -> Arc<Service> {
    serve_in(folder, &service_config(folder, json!({ "legacy": source, "modern": target }), 200)).await
}

/// Each topic has ten records, of which the groups `audit` and `ranker` have consumed none.
async fn link(service: &Arc<Service>, source: &Client) {
    link_with(service, source, &request()).await;
}

async fn link_with(service: &Arc<Service>, source: &Client, linking: &Request) {
    for topic in TOPICS {
        create_topic(source, NewTopic::new(topic, 1)).await.unwrap();
        produce(source, &partition(topic), 10).await.unwrap();
        commit_offset(source, "audit", topic, 0).await;
        commit_offset(source, "ranker", topic, 0).await;
    }
    let plan = format!(
        "family: {FAMILY}\nsource: legacy\ntarget: modern\ntopics: [carts, views]\nlink: {{ sync_interval: 500ms }}\n\
         groups: [{{ name: audit, freshness_max: 1s }}, {{ name: ranker, pause_max: 20s, freshness_max: 1s }}]\n\
         gates: {{ lag_max: 10m, uncompared_max: 10m }}\n"
    );
    done(service.link("plan.yaml", &plan, linking).await.unwrap().ended().await);
    done(service.diff(FAMILY, false, &request()).await.unwrap().ended().await);
}

async fn cut_over_ranker(service: &Arc<Service>) {
    let request = Request { accept_outage: true, ..request() };
    done(
        service.move_groups(MoveKind::Cutover, FAMILY, Some("ranker"), &request).await.unwrap().ended().await,
    );
}

pub(crate) fn partition(topic: &str) -> TopicPartition {
    TopicPartition::new(topic, 0)
}

#[track_caller]
pub(crate) fn done(view: OperationView) {
    assert_eq!(view.exit_code, Some(exit::DONE), "{view:#?}");
}

fn status_of(service: &Arc<Service>) -> FamilyStatus {
    status::family(&service.family(FAMILY).unwrap())
}

pub(crate) async fn raised(service: &Arc<Service>, is_wanted: impl Fn(&Alarm) -> bool) -> Alarm {
    let found = wait::until("the alarm", LIMIT, async || {
        Ok(status_of(service).alarm_details.into_iter().find(&is_wanted))
    });
    found.await.unwrap_or_else(|error| panic!("{error}: {:#?}", status_of(service).alarms))
}

pub(crate) async fn ended(service: &Arc<Service>, is_meant: impl Fn(&Alarm) -> bool) {
    let gone = wait::until("the end of the alarm", LIMIT, async || {
        Ok((!status_of(service).alarm_details.iter().any(&is_meant)).then_some(()))
    });
    gone.await.unwrap_or_else(|error| panic!("{error}: {:#?}", status_of(service).alarms));
}

fn starves(alarm: &Alarm) -> bool {
    alarm.starvation.is_some()
}

#[track_caller]
fn assert_ranker_lacks(alarm: &Alarm, records: u64) {
    let starvation = alarm.starvation.as_ref().unwrap();
    assert_eq!(starvation.groups, ["ranker"], "{alarm}");
    assert_eq!(starvation.topics, ["views"], "{alarm}");
    assert_eq!((starvation.records, alarm.severity), (records, Severity::Critical), "{alarm}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_mirror_starves_the_moved_group_but_neither_lag_nor_aborted_records_count() {
    let estate = with_moved_group(Target::Bundled).await;
    pause(&estate).await;
    begin_transaction(&estate, "carts").await.abort().await.unwrap();
    produce(&estate.source.client, &partition("views"), 7).await.unwrap();
    let alarm = raised(&estate.service, starves).await;
    assert_ranker_lacks(&alarm, 7);
    assert_eq!(alarm.fix.command, Some(FixAction::Resume.of(FAMILY)), "{alarm}");
    done(estate.service.resume(FAMILY, Vec::new(), &request()).await.unwrap().ended().await);
    ended(&estate.service, starves).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_blocks_the_copies_is_named_with_the_records_behind_it() {
    let estate = with_moved_producers().await;
    let mut producer = begin_transaction(&estate, "views").await;
    produce(&estate.source.client, &partition("views"), 20).await.unwrap();
    let alarm = raised(&estate.service, starves).await;
    assert_eq!(alarm.kind, AlarmKind::OpenTransaction, "{alarm}");
    assert_ranker_lacks(&alarm, 20);
    assert!(alarm.cause.contains("of till") && alarm.fix.text.contains("--start-offset 10"), "{alarm}");
    assert!(alarm.fix.text.contains("forceTerminateTransaction --transactionalId till`"), "{alarm}");
    let waits = status_of(&estate.service).next.unwrap().waiting_for;
    assert!(waits.iter().any(|wait| wait.who == "the end of a transaction"), "{waits:?}");
    assert!(waits.iter().all(|wait| wait.who != "the diff"), "{waits:?}");
    producer.commit().await.unwrap();
    ended(&estate.service, |alarm| starves(alarm) || alarm.kind == AlarmKind::OpenTransaction).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_records_of_a_source_topic_that_was_created_again_are_counted() {
    let estate = with_moved_producers().await;
    let source = &estate.source.client;
    delete_topics(source, &["views"]).await.unwrap();
    create_topic(source, NewTopic::new("views", 1)).await.unwrap();
    produce(source, &partition("views"), 4).await.unwrap();
    let alarm = raised(&estate.service, starves).await;
    assert_eq!(alarm.kind, AlarmKind::TopicRecreated, "{alarm}");
    assert_ranker_lacks(&alarm, 4);
    let alarms = status_of(&estate.service).alarm_details;
    assert!(alarms.iter().all(|alarm| alarm.kind != AlarmKind::MirrorHalted), "{alarms:#?}");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_whose_members_all_wait_starves_and_its_cutover_may_proceed() {
    let estate = start(Target::Kafka).await;
    link(&estate.service, &estate.source.client).await;
    let member = Member::join(&estate.target, "redeployed", "range", &TOPICS).await;
    let alarm = raised(&estate.service, starves).await;
    assert_eq!(alarm.starvation.as_ref().unwrap().groups, ["ranker"], "{alarm}");
    assert!(!alarm.stops_migration(), "{alarm}");
    member.stop().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_cannot_be_observed_is_unknown_and_ends_no_starvation() {
    let estate = with_moved_group(Target::Bundled).await;
    pause(&estate).await;
    produce(&estate.source.client, &partition("views"), 7).await.unwrap();
    raised(&estate.service, starves).await;
    estate.source.rules.lock().hides_offsets = true;
    raised(&estate.service, |alarm| alarm.kind == AlarmKind::StarvationUnknown).await;
    assert_ranker_lacks(&raised(&estate.service, starves).await, 7);
    let Estate { source, target, service, folder: _folder } = estate;
    source.stop().await;
    let outage = raised(&service, |alarm| alarm.kind == AlarmKind::ClusterUnreachable).await;
    assert_eq!(outage.starvation, None, "the pause began earlier");
    assert_ranker_lacks(&raised(&service, |alarm| alarm.kind == AlarmKind::Starvation).await, 7);
    service.close().await;
    target.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_restart_the_age_of_waiting_records_is_unknown_until_it_reaches_the_limit() {
    let estate = with_moved_group(Target::Bundled).await;
    pause(&estate).await;
    produce(&estate.source.client, &partition("views"), 7).await.unwrap();
    let estate = estate.restarted().await;
    raised(&estate.service, |alarm| alarm.kind == AlarmKind::StarvationUnknown).await;
    assert_ranker_lacks(&raised(&estate.service, starves).await, 7);
    ended(&estate.service, |alarm| alarm.kind == AlarmKind::StarvationUnknown).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_restart_waiting_records_are_reported_whatever_keeps_them_from_the_group() {
    let estate = with_moved_group(Target::Bundled).await;
    estate.source.rules.lock().denies_fetches = true;
    produce(&estate.source.client, &partition("views"), 7).await.unwrap();
    let estate = estate.restarted().await;
    raised(&estate.service, |alarm| alarm.subject.name.as_deref() == Some("restart")).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_request_has_the_end_offsets_of_all_families() {
    const FAMILIES: usize = 5;
    let estate = start(Target::Bundled).await;
    for family in 0..FAMILIES {
        let (topic, group) = (format!("views-{family}"), format!("ranker-{family}"));
        create_topic(&estate.source.client, NewTopic::new(topic.as_str(), 1)).await.unwrap();
        commit_offset(&estate.source.client, &group, &topic, 0).await;
        let plan = format!(
            "family: f{family}\nsource: legacy\ntarget: modern\ntopics: [{topic}]\ngroups: [{group}]\n"
        );
        done(estate.service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await);
    }
    let shared = wait::until("only requests for all families", LIMIT, async || {
        Ok(estate.target.rules.lock().log_end_requests.ends_with(&[FAMILIES; 5]).then_some(()))
    });
    shared.await.unwrap();
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_login_is_found_although_the_connections_stay_open_and_its_fix_needs_no_restart() {
    let folder = tempfile::tempdir().unwrap();
    let settings = json!({ "super_users": ["User:ANONYMOUS", "User:towpath"] });
    let (source, at_source) = bundled(folder.path(), "source", settings).await;
    let target = broker(&folder.path().join("target"), 0).await.unwrap();
    let password = folder.path().join("service-password");
    std::fs::write(&password, PASSWORD).unwrap();
    let sasl = json!({ "mechanism": "PLAIN", "username": "towpath", "password": format!("file:{}", password.display()) });
    let legacy =
        json!({ "bootstrap": at_source.address, "security": { "protocol": "SASL_PLAINTEXT", "sasl": sasl } });
    let service = serve(folder.path(), legacy, json!({ "bootstrap": target.address() })).await;
    link_with(&service, &at_source.admin, &request().allowing(Risk::OpenTarget)).await;
    cut_over_ranker(&service).await;

    std::fs::write(&password, "outdated").unwrap();
    let is_rejection = |alarm: &Alarm| alarm.kind == AlarmKind::LoginRejected;
    let alarm = raised(&service, is_rejection).await;
    assert!(alarm.fix.text.contains(&password.display().to_string()), "{alarm}");
    assert_eq!(status_of(&service).outages[0].families[0].dependent, ["ranker"]);
    let reported = wait::until("doctor to report the service's login", LIMIT, async || {
        let checks = examine(&folder.path().join("service.yaml"), &[], &Env::real()).await;
        Ok(checks.into_iter().find(|check| check.check == "service login"))
    });
    assert_eq!(reported.await.unwrap().result, CheckResult::Fail);

    std::fs::write(&password, PASSWORD).unwrap();
    ended(&service, is_rejection).await;

    // If nobody can correct the login, the applications continue on the target.
    std::fs::write(&password, "outdated").unwrap();
    service.close().await;
    drop(service);
    let service = open_service(&std::fs::read_to_string(folder.path().join("service.yaml")).unwrap()).await;
    let failover = request().allowing(Risk::SourceLost);
    let ended = service.move_groups(MoveKind::Cutover, FAMILY, None, &failover).await.unwrap().ended().await;
    assert_eq!(ended.exit_code, Some(exit::DONE), "{ended:#?}");
    let failover = service.failed_over_family(FAMILY, &[]).unwrap().failover.unwrap();
    assert!(failover.switched_ms.is_some(), "{failover:#?}");
    service.close().await;
    target.stop().await;
    source.stop().await;
}
