//! Clients that everybody has forgotten, after a completion and after a producer cutover to the bundled broker.

use std::process::Command;
use std::time::Duration;

use kafka_protocol::messages::ApiKey;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use towpath_api::{FamilyStatus, OperationView, Request, SourceWatch, exit};
use towpath_env::Env;
use towpath_linker::http::Api;
use towpath_linker::producers::Direct;
use towpath_linker::service::Service;
use towpath_linker::status;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_groups::kafka_group::KafkaGroup;
use towpath_plans::Side;
use towpath_plans::alarms::{Alarm, AlarmKind, FixAction};
use towpath_plans::evidence::verify;
use towpath_plans::gates::Risk;
use towpath_plans::transition::MoveKind;
use towpath_tests::clients::built;
use towpath_tests::estate::cluster::{Cluster, LateProduce, hide_private_apis};
use towpath_tests::estate::{
    Estate, FAMILY, GROUP, LIMIT, TOPIC, assert_done, partition, request, serve, topic,
};
use towpath_tests::mirroring::{RawLog, produce};
use towpath_tests::process::output_of;
use towpath_tests::transactional::{Producer, Protocol};
use towpath_tests::wait;
use towpath_wire::batch::BatchBuilder;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{NewTopic, create_topic, delete_records, delete_topics, describe_groups};
use towpath_wording::report::report_model;

use crate::kafka_target::member::Member;

const MINUTE_MS: i64 = 60_000;
const DAY_MS: i64 = 24 * 60 * MINUTE_MS;

/// Writes a record with the key `key`.
async fn write_at(cluster: &Cluster, value: &str, timestamp_ms: i64) {
    let mut batch = BatchBuilder::new(0);
    batch.append(timestamp_ms, Some(b"key"), Some(value.as_bytes()), &[]);
    cluster.produce(batch).await;
}

async fn write(cluster: &Cluster, value: &str) {
    write_at(cluster, value, Env::real().now_ms()).await;
}

async fn values(cluster: &Cluster) -> Vec<String> {
    let log = RawLog::read(&cluster.client, &partition()).await.unwrap();
    let records =
        log.views().filter(|batch| !batch.is_control()).flat_map(|batch| batch.records(1 << 20).unwrap());
    records.map(|record| String::from_utf8(record.unwrap().value.unwrap().into()).unwrap()).collect()
}

/// Restarts the service with a clock that is ahead, after `meanwhile`.
async fn restart_later(
    estate: Estate,
    ahead_ms: i64,
    meanwhile: impl AsyncFnOnce(&Cluster, &Cluster),
) -> Estate {
    let Estate { source, target, service, folder } = estate;
    service.close().await;
    drop(service);
    meanwhile(&source, &target).await;
    let config = std::fs::read_to_string(folder.path().join("service.yaml")).unwrap();
    let config = ServiceConfig::parse(&config, "service.yaml").unwrap();
    let service = wait::until("the service to open", LIMIT, async || {
        let env = Env::seeded(Env::real().random_u64(), Env::real().now_ms() + ahead_ms);
        Ok(Service::open(config.clone(), env, prometheus::Registry::new()).await.ok())
    });
    let service = service.await.unwrap();
    wait::until("the service to be ready", LIMIT, async || Ok(service.ready().ok())).await.unwrap();
    Estate { source, target, service, folder }
}

/// The topic has three days of history, so its quiet period is 25 hours. The target is a Kafka cluster.
async fn cut_over(configs: &[(&str, &str)], groups: &[&str]) -> Estate {
    let estate = Estate::start(configs).await;
    write_at(&estate.source, "old", Env::real().now_ms() - 3 * DAY_MS).await;
    write(&estate.source, "recent").await;
    if !groups.is_empty() {
        estate.commit(1).await;
    }
    assert_done(&estate.try_link_groups(groups).await);
    estate.mirrored(Side::Source, 2).await;
    estate.assert_equal().await;
    if !groups.is_empty() {
        let old = Member::join(&estate.source, "old", "range", &[TOPIC]).await;
        old.await_delivered(1).await;
        let new = Member::join(&estate.target, "new", "range", &[TOPIC]).await;
        assert_done(&estate.move_group(MoveKind::Cutover).await);
        old.stop().await;
        new.stop().await;
    }
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    estate
}

async fn complete(estate: &Estate, request: &Request) -> OperationView {
    estate.service.complete_family(FAMILY, request).await.unwrap().ended().await
}

async fn completed(configs: &[(&str, &str)], groups: &[&str]) -> Estate {
    let estate = cut_over(configs, groups).await;
    // The link writes this record back, and the watch must not take it for a late write.
    write(&estate.target, "moved").await;
    assert_done(&complete(&estate, &request().allowing(Risk::MembersReady)).await);
    estate
}

fn ended(estate: &Estate) -> FamilyStatus {
    estate.service.ended_family(FAMILY, &[]).unwrap()
}

async fn await_watch(estate: &Estate, what: &str, is_reached: impl Fn(&SourceWatch) -> bool) -> SourceWatch {
    wait::until(what, LIMIT, async || Ok(ended(estate).source_watch.filter(&is_reached))).await.unwrap()
}

async fn await_counts(estate: &Estate, copied: u64, uncopied: u64) -> SourceWatch {
    await_watch(estate, "the late writes", |watch| {
        watch.late_writes.iter().any(|late| (late.copied, late.uncopied) == (copied, uncopied))
    })
    .await
}

#[track_caller]
fn only_alarm(status: &FamilyStatus) -> &Alarm {
    let [alarm] = status.alarm_details.as_slice() else { panic!("{:#?}", status.alarms) };
    alarm
}

async fn copy(estate: &Estate, request: &Request) -> OperationView {
    estate.service.copy_strays(FAMILY, request).await.unwrap().ended().await
}

/// The report's verdict, and its figure of lost records.
async fn report(estate: &Estate) -> (String, String) {
    let bundle = estate.service.evidence_bundle(FAMILY).await.unwrap();
    let model = report_model(&bundle, &verify(&bundle, None).unwrap());
    let lost = model.tiles.iter().find(|tile| tile.label == "Lost or different").unwrap();
    (format!("{:?}: {}", model.verdict.tone, model.verdict.sentence), lost.value.clone())
}

async fn members_on_source(estate: &Estate) -> usize {
    describe_groups(&estate.source.client, &[GROUP])
        .await
        .unwrap()
        .remove(GROUP)
        .unwrap()
        .unwrap()
        .members
        .len()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_write_is_copied_once_named_in_an_alarm_and_counted_in_the_evidence() {
    let estate = completed(&[], &[]).await;
    let watch = ended(&estate).source_watch.unwrap();
    assert!(!watch.can_switch_off && watch.quiet_until_ms > Env::real().now_ms() + DAY_MS, "{watch:?}");

    write(&estate.source, "late").await;
    await_counts(&estate, 1, 0).await;
    let status = ended(&estate);
    let alarm = only_alarm(&status);
    assert_eq!((alarm.kind, alarm.subject.topic.as_deref()), (AlarmKind::LateWrites, Some(TOPIC)));

    let estate = restart_later(estate, 0, async |source, _| {
        let mut producer = Producer::new(&source.client, "job", Protocol::V1, LIMIT);
        producer.init().await.unwrap();
        for (value, commits) in [("aborted", false), ("committed", true)] {
            producer.send(&[(partition(), vec![("key".into(), value.into())])].into()).await.unwrap();
            if commits { producer.commit().await.unwrap() } else { producer.abort().await.unwrap() }
        }
    })
    .await;
    await_counts(&estate, 2, 0).await;
    assert_eq!(values(&estate.target).await, ["old", "recent", "moved", "late", "committed"]);
    let (verdict, lost) = report(&estate).await;
    assert!(verdict.contains("the target received 2 records from the source") && lost == "0", "{verdict}");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_the_quiet_period_a_late_write_turns_the_report_red_until_the_printed_fix_copies_it() {
    let estate = restart_later(completed(&[], &[]).await, 2 * DAY_MS, async |_, _| {}).await;
    await_watch(&estate, "the source to be unneeded", |watch| watch.can_switch_off).await;

    write(&estate.source, "test").await;
    // The export itself must notice the record.
    let (verdict, lost) = report(&estate).await;
    assert!(verdict.starts_with("Bad: The target never received 1 record") && lost == "1", "{verdict}");
    assert!(!await_counts(&estate, 0, 1).await.can_switch_off);
    let fix = only_alarm(&ended(&estate)).fix.command.clone().unwrap();
    assert_eq!(fix, FixAction::CopyDirectWrites.of(FAMILY));

    for _ in 0..2 {
        assert_done(&copy(&estate, &request()).await);
        assert_eq!(values(&estate.target).await, ["old", "recent", "moved", "test"]);
    }
    assert_eq!(report(&estate).await.1, "0");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_write_that_the_source_deletes_before_its_copy_counts_as_lost() {
    let estate = restart_later(completed(&[], &[]).await, 2 * DAY_MS, async |_, _| {}).await;
    write(&estate.source, "deleted").await;
    write(&estate.source, "kept").await;
    await_counts(&estate, 0, 2).await;
    delete_records(&estate.source.client, &[(partition(), 4)]).await.unwrap();
    assert_done(&copy(&estate, &request()).await);
    assert_eq!(values(&estate.target).await, ["old", "recent", "moved", "kept"]);
    assert_eq!(report(&estate).await.1, "1");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_with_an_unknown_outcome_is_not_repeated() {
    let estate = completed(&[], &[]).await;
    // The first request reaches the broker just before its repetition.
    estate.target.rules.lock().late_produce = Some(LateProduce { overtaken_by: 0, request: None });
    write(&estate.source, "delayed").await;
    await_counts(&estate, 1, 0).await;
    assert!(estate.target.rules.lock().late_produce.is_none());

    // The service stops before the response, and its successor finds the batch in the log.
    let paused = estate.target.pause_requests(ApiKey::Produce);
    write(&estate.source, "unconfirmed").await;
    paused.await_first().await;
    let estate = restart_later(estate, 0, async |source, target| {
        paused.release();
        let has_arrived = async || Ok((values(target).await.len() == 5).then_some(()));
        wait::until("the copy to arrive", LIMIT, has_arrived).await.unwrap();
        write(source, "last").await;
    })
    .await;
    await_counts(&estate, 3, 0).await;
    assert_eq!(values(&estate.target).await, ["old", "recent", "moved", "delayed", "unconfirmed", "last"]);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_write_does_not_replace_a_newer_value_of_a_compacted_topic() {
    let estate = completed(&[("cleanup.policy", "compact")], &[]).await;
    let estate = restart_later(estate, 0, async |source, target| {
        let now_ms = Env::real().now_ms();
        write_at(source, "outdated", now_ms + 1).await;
        write_at(target, "newer", now_ms + 2).await;
    })
    .await;
    await_counts(&estate, 1, 0).await;
    assert_eq!(values(&estate.target).await[3..], ["newer", "outdated", "newer"]);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_the_target_has_already_are_copied_only_with_the_override() {
    let estate = completed(&[], &[]).await;
    write(&estate.source, "late").await;
    await_counts(&estate, 1, 0).await;
    write(&estate.target, "twice").await;
    write(&estate.source, "twice").await;
    let alarm = wait::until("the alarm", LIMIT, async || {
        Ok(ended(&estate).alarm_details.into_iter().find(|alarm| alarm.kind == AlarmKind::DualWrites))
    });
    assert!(alarm.await.unwrap().fix.text.contains("--accept dual-writes"));
    assert_eq!(copy(&estate, &request()).await.exit_code, Some(exit::GATE_FAILED));
    assert_eq!(values(&estate.target).await[4..], ["twice"]);
    assert_done(&copy(&estate, &request().allowing(Risk::DualWrites)).await);
    assert_eq!(values(&estate.target).await[4..], ["twice", "twice"]);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forgotten_consumer_receives_nothing_until_the_watch_is_ended() {
    let estate = restart_later(completed(&[], &[GROUP]).await, 0, async |_, _| {}).await;
    let forgotten = Member::join(&estate.source, "forgotten", "range", &[TOPIC]).await;
    let watch = await_watch(&estate, "the consumer", |watch| !watch.held_groups.is_empty()).await;
    assert_eq!(watch.held_groups[0].group, GROUP);
    assert_eq!(only_alarm(&ended(&estate)).kind, AlarmKind::LateConsumer);
    write(&estate.source, "late").await;
    await_counts(&estate, 1, 0).await;
    assert_eq!(forgotten.stop().await, [0i64; 0]);

    assert_done(&estate.service.release_watch(FAMILY, None, &request()).unwrap().ended().await);
    assert_eq!((ended(&estate).source_watch, members_on_source(&estate).await), (None, 0));
    let tester = Member::join(&estate.source, "tester", "range", &[TOPIC]).await;
    tester.await_delivered(1).await;
    tester.stop().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_that_ran_while_the_hold_had_expired_is_stopped_and_reported() {
    let estate = completed(&[], &[GROUP]).await;
    let mut forgotten = None;
    let estate = restart_later(estate, 0, async |source, _| {
        let holder = KafkaGroup::new(source.client.clone(), Env::real(), FAMILY, GROUP);
        holder.leave(None, "the session has expired").await.unwrap();
        write(source, "late").await;
        let member = Member::join(source, "forgotten", "range", &[TOPIC]).await;
        member.await_delivered(1).await;
        forgotten = Some(member);
    })
    .await;
    let has_committed = |alarm: &Alarm| alarm.cause.contains("may have processed records again");
    wait::until("the alarm", LIMIT, async || {
        Ok(ended(&estate).alarm_details.into_iter().find(has_committed))
    })
    .await
    .unwrap();
    write(&estate.source, "withheld").await;
    await_counts(&estate, 2, 0).await;
    assert_eq!(forgotten.unwrap().stop().await.last(), Some(&3));
    assert!(report(&estate).await.0.starts_with("Bad: "));
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_groups_are_released_when_either_cluster_has_deleted_the_topics() {
    for side in [Side::Source, Side::Target] {
        let estate = completed(&[], &[GROUP]).await;
        assert_eq!(members_on_source(&estate).await, 1);
        let estate = restart_later(estate, 0, async |source, target| {
            let cluster = if side == Side::Source { source } else { target };
            delete_topics(&cluster.client, &[TOPIC]).await.unwrap();
        })
        .await;
        wait::until("the release", LIMIT, async || Ok((members_on_source(&estate).await == 0).then_some(())))
            .await
            .unwrap();
        if side == Side::Source {
            // These could be the records of a migration back.
            create_topic(&estate.source.client, topic(&[])).await.unwrap();
            write(&estate.source, "returned").await;
            await_counts(&estate, 0, 1).await;
            assert_eq!(only_alarm(&ended(&estate)).kind, AlarmKind::DirectWrites);
        }
        estate.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_observed_producer_blocks_the_completion_for_a_minute() {
    let estate = cut_over(&[], &[]).await;
    write(&estate.source, "direct").await;
    estate.mirrored(Side::Source, 3).await;
    let blocked = complete(&estate, &request()).await;
    assert!(
        blocked.problem.as_ref().is_some_and(|text| text.contains("the last direct write to views")),
        "{blocked:#?}"
    );
    wait::until("the copy", LIMIT, async || Ok((values(&estate.target).await.len() == 3).then_some(())))
        .await
        .unwrap();
    assert_done(&estate.service.copy_strays(FAMILY, &request()).await.unwrap().ended().await);
    estate.service.family(FAMILY).unwrap().link.mirror.maps.save().await.unwrap();

    let estate = restart_later(estate, MINUTE_MS, async |_, _| {}).await;
    assert_done(&complete(&estate, &request()).await);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_override_for_all_families_covers_no_running_producer_and_one_for_its_family_loses_nothing() {
    let estate = cut_over(&[], &[]).await;
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", socket.local_addr().unwrap());
    let registry = prometheus::Registry::new();
    let api =
        Api::new(estate.service.config(), &registry, |_| Box::pin(async { Ok(Ok(String::new())) })).unwrap();
    let stop = CancellationToken::new();
    tokio::spawn(api.serve(estate.service.clone(), socket, stop.clone()));
    let complete = async |families: &str| {
        let mut command = Command::new(built("towpath").unwrap());
        command
            .args(["complete", families, "--accept", "strays", "--service", &url])
            .current_dir(estate.folder.path());
        output_of("complete", command, LIMIT).await
    };
    let mut written = Vec::new();
    let producing = async {
        let mut ticks = tokio::time::interval(Duration::from_millis(20));
        while !stop.is_cancelled() {
            written.push(format!("record {}", written.len()));
            write(&estate.source, written.last().unwrap()).await;
            ticks.tick().await;
        }
    };
    let commands = async {
        let _stop = stop.drop_guard_ref();
        estate.mirrored(Side::Source, 3).await;
        let output = complete("--all").await.unwrap_err().to_string();
        assert!(output.contains("--accept strays does not apply to product-views"), "{output}");
        complete(FAMILY).await.unwrap();
        await_watch(&estate, "a copy", |watch| watch.late_writes.iter().any(|late| late.copied > 0)).await;
    };
    tokio::join!(producing, commands);
    assert_done(&copy(&estate, &request()).await);
    assert_eq!(values(&estate.target).await[2..], written);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_that_cannot_be_read_gives_no_green_report() {
    let estate = completed(&[], &[]).await;
    let mut producer = Producer::new(&estate.source.client, "job", Protocol::V1, LIMIT);
    producer.init().await.unwrap();
    producer.send(&[(partition(), vec![("key".into(), "open".into())])].into()).await.unwrap();
    write(&estate.source, "acknowledged").await;
    assert_eq!(report(&estate).await.1, "unknown");
    producer.abort().await.unwrap();
    await_counts(&estate, 1, 0).await;
    assert_eq!(report(&estate).await.1, "0");

    estate.source.rules.lock().hides_offsets = true;
    await_watch(&estate, "the failure", |watch| watch.summary.contains("is not observed")).await;
    assert!(ended(&estate).alarm_details.iter().any(|alarm| alarm.kind == AlarmKind::SourceUnobserved));
    assert_eq!(report(&estate).await.1, "unknown");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_address_of_a_retired_source_may_lead_to_the_target() {
    let estate = completed(&[], &[GROUP]).await;
    await_watch(&estate, "an observation", |watch| watch.summary.contains("rest of the quiet period")).await;
    let application = Member::join(&estate.target, "application", "range", &[TOPIC]).await;
    let Estate { source, target, service, folder: _folder } = estate;
    let address = source.address;
    source.stop().await;
    let listener = wait::until("the port", LIMIT, async || Ok(TcpListener::bind(address).await.ok()));
    let relay = hide_private_apis(listener.await.unwrap(), target.broker.address());
    let is_noticed = async || {
        let watch = service.ended_family(FAMILY, &[]).unwrap().source_watch;
        Ok(watch.filter(|watch| watch.summary.contains("now leads to cluster")))
    };
    let noticed = wait::until("the switch to be noticed", 2 * LIMIT, is_noticed).await;
    let group = describe_groups(&target.client, &[GROUP]).await.unwrap().remove(GROUP).unwrap().unwrap();
    application.stop().await;
    noticed.unwrap();
    assert_eq!(Vec::from_iter(group.members.iter().map(|member| member.client_id.as_str())), ["application"]);
    service.close().await;
    relay.abort();
    target.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_topic_of_a_pattern_is_reported_until_another_family_links_it() {
    let estate = Estate::start(&[]).await;
    write(&estate.source, "recent").await;
    let link = async |family: &str, topics: &str| {
        let plan = format!(
            "family: {family}\nsource: legacy\ntarget: cluster\ntopics: [{topics}]\ngates: {{ lag_max: 10m, uncompared_max: 10m }}\n"
        );
        assert_done(&estate.service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await);
    };
    link(FAMILY, "{ pattern: 'views.*' }").await;
    estate.mirrored(Side::Source, 1).await;
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    assert_done(&complete(&estate, &request()).await);
    create_topic(&estate.source.client, NewTopic::new("views-tuesday", 1)).await.unwrap();
    produce(&estate.source.client, &TopicPartition::new("views-tuesday", 0), 427).await.unwrap();
    assert_eq!(report(&estate).await.1, "427");
    link("tuesday", "views-tuesday").await;
    assert_eq!(report(&estate).await.1, "0");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_during_a_copy_stays_the_latest_value() {
    let estate = completed(&[("cleanup.policy", "compact")], &[]).await;
    let paused = estate.target.pause_requests(ApiKey::InitProducerId);
    write_at(&estate.source, "outdated", Env::real().now_ms() + 1).await;
    paused.await_first().await;
    write_at(&estate.target, "newer", Env::real().now_ms() + 2).await;
    paused.release();
    await_counts(&estate, 1, 0).await;
    assert_eq!(values(&estate.target).await.last().unwrap(), "newer");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_outside_every_plan_raises_an_alarm() {
    let estate = completed(&[], &[]).await;
    let unplanned = Member::join(&estate.source, "report", "range", &[TOPIC]).await;
    unplanned.await_delivered(1).await;
    let estate = restart_later(estate, 0, async |_, _| {}).await;
    let alarm = wait::until("the alarm", LIMIT, async || Ok(ended(&estate).alarm_details.pop())).await;
    unplanned.stop().await;
    let alarm = alarm.unwrap();
    assert_eq!((alarm.kind, alarm.subject.group.as_deref()), (AlarmKind::LateConsumer, Some(GROUP)));
    estate.stop().await;
}

async fn bundled(direct: Direct, ahead_ms: i64) -> Estate {
    let folder = tempfile::tempdir().unwrap();
    let source = Cluster::start(&folder.path().join("source"), false).await;
    let target = Cluster::without_proxy(&folder.path().join("target"), source.forwarding_config()).await;
    create_topic(&source.client, topic(&[])).await.unwrap();
    write_at(&source, "old", Env::real().now_ms() - 3 * DAY_MS).await;
    write(&source, "recent").await;
    let service = serve(&folder, &source, &target).await;
    let mut estate = Estate { source, target, service, folder };
    assert_done(&estate.try_link_groups(&[]).await);
    estate.mirrored(Side::Source, 2).await;
    if ahead_ms > 0 {
        let blocked = estate.move_producers(MoveKind::Cutover).await;
        assert!(
            blocked.problem.as_ref().is_some_and(|text| text.contains("a producer of views")),
            "{blocked:#?}"
        );
        let saved = estate.folder.path().join("journal/linker/forwarded");
        let is_saved =
            async || Ok(std::fs::read_dir(&saved).ok().and_then(|mut files| files.next()).map(drop));
        wait::until("the time of the last write to be saved", LIMIT, is_saved).await.unwrap();
        estate = restart_later(estate, ahead_ms, async |_, _| {}).await;
    }
    let cutover = estate.service.move_producers(MoveKind::Cutover, FAMILY, direct, &request()).await.unwrap();
    assert_done(&cutover.ended().await);
    estate
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cutover_to_the_bundled_broker_waits_for_one_minute_and_the_link_copies_a_later_job() {
    let estate = bundled(Default::default(), MINUTE_MS).await;
    let running = estate.service.family(FAMILY).unwrap();
    let remaining_ms = running.producers.remaining_quiet_ms().await.unwrap();
    assert!(remaining_ms > DAY_MS.unsigned_abs(), "deny ACLs would make the job fail");

    write(&estate.source, "nightly").await;
    wait::until("the copy", LIMIT, async || Ok((values(&estate.target).await.len() == 3).then_some(())))
        .await
        .unwrap();
    let status = status::family(&running);
    let alarm = only_alarm(&status);
    assert_eq!((alarm.kind, alarm.subject.topic.as_deref()), (AlarmKind::LateWrites, Some(TOPIC)));
    assert_done(&estate.move_producers(MoveKind::Rollback).await);
    for cluster in [&estate.source, &estate.target] {
        assert_eq!(values(cluster).await, ["old", "recent", "nightly"]);
    }
    drop(running);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn direct_writes_that_the_completion_gives_up_count_as_lost() {
    let estate = bundled(Direct { accept: true, ..Default::default() }, 0).await;
    produce(&estate.source.client, &partition(), 427).await.unwrap();
    assert_eq!(complete(&estate, &request()).await.exit_code, Some(exit::GATE_FAILED));
    assert_done(&complete(&estate, &request().allowing(Risk::Strays)).await);
    let (verdict, lost) = report(&estate).await;
    assert!(verdict.starts_with("Bad: ") && lost == "427", "{lost} lost; {verdict}");
    write(&estate.source, "late").await;
    await_counts(&estate, 1, 0).await;
    assert_eq!(values(&estate.target).await, ["old", "recent", "late"]);
    estate.stop().await;
}
