//! A family leaves a source that has failed, and gets its tail when the source returns.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rdkafka::producer::{FutureProducer, FutureRecord};
use serde_json::json;
use towpath_api::outcome::FailoverOutcome;
use towpath_api::{FamilyStatus, OperationView, Outcome, Request, exit};
use towpath_env::Env;
use towpath_linker::producers::Direct;
use towpath_linker::service::Service;
use towpath_linker::status;
use towpath_plans::Side;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::failover::Failover;
use towpath_plans::gates::Risk;
use towpath_plans::source_watch::WatchedPartition;
use towpath_plans::transition::MoveKind;
use towpath_tests::estate::cluster::{Cluster, Rules};
use towpath_tests::estate::{
    FAMILY, GROUP, LIMIT, TOPIC, assert_done, commit_offset, open_service, partition, request, serve_in,
    service_config, topic,
};
use towpath_tests::mirroring::produce;
use towpath_tests::transactional::{Producer, Protocol};
use towpath_tests::wait;
use towpath_wire::batch::BatchBuilder;
use towpath_wire::client::admin::{
    NewTopic, OffsetSpec, create_topic, delete_records, delete_topics, describe_groups, list_offset,
    offset_fetch_all, read_batches,
};
use towpath_wire::client::{Client, TopicPartition};
use towpath_wire::private::{GroupOp, LinkGroupRequest};

use super::kafka_target::member::Member;

const OUTPUT: &str = "totals";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    Bundled,
    Kafka,
}

struct Sites {
    source: Cluster,
    target: Cluster,
    kind: Target,
    service: Arc<Service>,
    folder: tempfile::TempDir,
}

impl Sites {
    /// The link has mirrored 100 records, and has synced the offset 40 of each group.
    async fn start(kind: Target, groups: &[&str]) -> Sites {
        let folder = tempfile::tempdir().unwrap();
        let source = Cluster::start(&folder.path().join("source"), false).await;
        let data = folder.path().join("target");
        let target = match kind {
            Target::Bundled => Cluster::without_proxy(&data, source.forwarding_config()).await,
            Target::Kafka => Cluster::start(&data, true).await,
        };
        let clusters =
            json!({ "legacy": { "bootstrap": source.address }, "new": { "bootstrap": target.address } });
        let service = serve_in(folder.path(), &service_config(folder.path(), clusters, 1_000)).await;
        create_topic(&source.client, topic(&[])).await.unwrap();
        create_topic(&source.client, NewTopic::new(OUTPUT, 1)).await.unwrap();
        produce(&source.client, &partition(), 100).await.unwrap();
        let plan = format!(
            "family: {FAMILY}\nsource: legacy\ntarget: new\ntopics: [{TOPIC}, {OUTPUT}]\ngroups: [{}]\n\
             link: {{ sync_interval: 200ms }}\ngates: {{ lag_max: 10m, uncompared_max: 10m }}\n",
            groups.join(", ")
        );
        assert_done(&service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await);
        assert_done(&service.diff(FAMILY, false, &request()).await.unwrap().ended().await);
        let sites = Sites { source, target, kind, service, folder };
        for group in sites.service.family(FAMILY).unwrap().movers.keys() {
            sites.commit_and_sync(group, 40, 40).await;
        }
        sites
    }

    async fn commit_and_sync(&self, group: &str, committed: i64, synced: i64) {
        commit_offset(&self.source.client, group, TOPIC, committed).await;
        let is_synced = async || Ok((self.offset_on_target(group).await == Some(synced)).then_some(()));
        wait::until("the offset to be synced", LIMIT, is_synced).await.unwrap();
    }

    async fn offset_on_target(&self, group: &str) -> Option<i64> {
        if self.kind == Target::Kafka {
            let committed = offset_fetch_all(&self.target.client, group, false).await.unwrap();
            return committed.get(&partition()).map(|at| at.offset);
        }
        let request = LinkGroupRequest { link: FAMILY.into(), group: group.into(), op: GroupOp::Describe };
        let state = self.target.client.link_group(&request).await.unwrap().state.unwrap();
        state.offsets.iter().find(|at| at.topic == TOPIC).map(|at| at.offset)
    }

    async fn stall_mirror(&self) {
        assert_done(&self.service.pause(FAMILY, &request()).await.unwrap().ended().await);
    }

    fn lose_source(&self) {
        self.source.rules.lock().closes_connections = true;
    }

    async fn try_fail_over(&self, request: Request) -> OperationView {
        let request = request.allowing(Risk::SourceLost);
        self.service.move_groups(MoveKind::Cutover, FAMILY, None, &request).await.unwrap().ended().await
    }

    async fn fail_over(&self, request: Request) -> FailoverOutcome {
        let ended = self.try_fail_over(request).await;
        assert_done(&ended);
        let Some(Outcome::Failover(outcome)) = ended.outcome else { panic!("{ended:#?}") };
        *outcome
    }

    /// Returns when the tails are counted, and the mirror runs.
    async fn return_source(&self) -> Failover {
        self.source.rules.lock().closes_connections = false;
        let returned = wait::until("the source's return", LIMIT, async || {
            let Ok(running) = self.service.family(FAMILY) else { return Ok(None) };
            Ok(if running.link.mirror.is_suspended() { None } else { status::family(&running).failover })
        });
        let failover = returned.await.unwrap();
        if self.service.family(FAMILY).unwrap().link.is_paused() {
            assert_done(&self.service.resume(FAMILY, Vec::new(), &request()).await.unwrap().ended().await);
        }
        failover
    }

    /// Waits for a status of the family while its source is away.
    async fn await_absence(&self, what: &str, is_reached: impl Fn(&FamilyStatus) -> bool) -> FamilyStatus {
        let status = async || Ok(self.service.failed_over_family(FAMILY, &[]).filter(&is_reached));
        wait::until(what, LIMIT, status).await.unwrap()
    }

    async fn copy_strays(&self, request: &Request) -> u64 {
        let ended = self.service.copy_strays(FAMILY, request).await.unwrap().ended().await;
        let Some(Outcome::StraysCopy(outcome)) = &ended.outcome else { panic!("{ended:#?}") };
        outcome.copied
    }

    async fn roll_back_producers(&self) -> OperationView {
        let request = request();
        let begun = self.service.move_producers(MoveKind::Rollback, FAMILY, Direct::default(), &request);
        begun.await.unwrap().ended().await
    }

    async fn move_group(&self, kind: MoveKind) -> OperationView {
        let request = Request { accept_outage: true, ..request() };
        self.service.move_groups(kind, FAMILY, Some(GROUP), &request).await.unwrap().ended().await
    }

    async fn await_mirror(&self) {
        let end = list_offset(&self.source.client, &partition(), OffsetSpec::Latest).await.unwrap().offset;
        let mirrored = self.service.family(FAMILY).unwrap().link.mirror.partition(&partition()).unwrap();
        let is_mirrored =
            async || Ok((mirrored.replicator.positions().mirrored_to(Side::Source) == end).then_some(()));
        wait::until("the mirror", LIMIT, is_mirrored).await.unwrap();
    }

    async fn await_records_on_target(&self, count: usize) {
        let has_all =
            async || Ok((values(&self.target.client, &partition()).await.len() == count).then_some(()));
        wait::until("the records on the target", LIMIT, has_all).await.unwrap();
    }

    /// Waits until both clusters have each of `count` records once.
    async fn await_same_records(&self, count: usize) {
        let on_source = wait::until("the write-back", LIMIT, async || {
            let on_source = values(&self.source.client, &partition()).await;
            Ok((on_source.len() >= count).then_some(on_source))
        });
        let mut on_source = on_source.await.unwrap();
        assert_eq!(on_source, values(&self.target.client, &partition()).await);
        on_source.dedup();
        assert_eq!(on_source.len(), count);
    }

    async fn restarted(self) -> Sites {
        let Sites { source, target, kind, service, folder } = self;
        service.close().await;
        drop(service);
        let service =
            open_service(&std::fs::read_to_string(folder.path().join("service.yaml")).unwrap()).await;
        Sites { source, target, kind, service, folder }
    }

    async fn stop(self) {
        self.service.close().await;
        self.target.stop().await;
        self.source.stop().await;
    }
}

/// The committed values, sorted.
async fn values(client: &Client, id: &TopicPartition) -> Vec<Bytes> {
    let mut remaining = 0..list_offset(client, id, OffsetSpec::ReadCommittedLatest).await.unwrap().offset;
    let mut values = Vec::new();
    while let Some(read) = read_batches(client, id, remaining.clone(), true).await.unwrap() {
        remaining.start = read.next_offset();
        for batch in read.into_committed() {
            values.extend(batch.records(1 << 20).unwrap().filter_map(|record| record.unwrap().value));
        }
    }
    values.sort();
    values
}

fn copy_folder(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

fn problem(ended: &OperationView) -> &str {
    assert_ne!(ended.exit_code, Some(exit::DONE), "{ended:#?}");
    ended.problem.as_deref().unwrap()
}

async fn assert_the_tail_returns(kind: Target) {
    let sites = Sites::start(kind, &[GROUP]).await;
    sites.stall_mirror().await;
    produce(&sites.source.client, &partition(), 50).await.unwrap();
    sites.commit_and_sync(GROUP, 150, 100).await;
    assert!(problem(&sites.try_fail_over(request()).await).contains("so it is not lost"));
    let planned = sites.fail_over(Request { dry_run: true, ..request() }).await.failover;
    let views =
        |failover: &Failover| failover.boundaries.iter().find(|it| it.topic == TOPIC).unwrap().clone();
    assert_eq!((views(&planned).missing_offsets(), planned.groups[0].repeated_offsets), (Some(50), Some(50)));

    let member = Member::join(&sites.target, "standby", "range", &[TOPIC]).await;
    sites.lose_source();
    let decided = sites.fail_over(request()).await.failover;
    assert_eq!((views(&decided).source_offset, views(&decided).tail), (100, None));
    assert!(sites.fail_over(request()).await.is_repeated);
    assert_eq!(produce(&sites.target.client, &partition(), 80).await.unwrap(), 100);
    member.await_delivered(80).await;
    let sites = sites.restarted().await;
    assert_eq!(sites.service.ready(), Ok(()));

    let returned = sites.return_source().await;
    assert_eq!((returned.uncopied_records(), returned.repeated_offsets()), (50, 50));
    assert!(returned.are_tails_counted() && returned.groups[0].is_held);
    let is_written_back =
        async || Ok((values(&sites.source.client, &partition()).await.len() == 230).then_some(()));
    wait::until("the write-back", LIMIT, is_written_back).await.unwrap();
    assert!(problem(&sites.roll_back_producers().await).contains("towpath strays copy"));
    assert_eq!(values(&sites.target.client, &partition()).await.len(), 180);
    let alarms = status::family(&sites.service.family(FAMILY).unwrap()).alarm_details;
    assert!(alarms.iter().any(|alarm| alarm.cause.contains("tail of 50 records")), "{alarms:#?}");
    assert!(alarms.iter().all(|alarm| alarm.kind != AlarmKind::HoldExpired), "{alarms:#?}");

    assert_eq!(sites.copy_strays(&request()).await, 50);
    assert_eq!(sites.copy_strays(&request()).await, 0);
    sites.await_same_records(230).await;
    member.await_delivered(130).await;
    assert_eq!(member.stop().await, Vec::from_iter(100..230));
    assert_done(&sites.roll_back_producers().await);
    assert_done(&sites.move_group(MoveKind::Rollback).await);
    assert_eq!(produce(&sites.source.client, &partition(), 5).await.unwrap(), 230);
    assert_done(&sites.service.diff(FAMILY, false, &request()).await.unwrap().ended().await);
    sites.await_same_records(235).await;

    let evidence = sites.service.family(FAMILY).unwrap().link.ledger.bundle().await.unwrap();
    let states = Vec::from_iter(evidence.lines().filter(|line| line.contains(r#""failover":{"#)));
    assert_eq!(states.len(), 3, "{states:#?}");
    assert!(states[0].contains(r#""tail":null"#) && states[2].contains(r#""records":50,"uncopied":0"#));
    sites.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tail_returns_after_a_failover_to_the_bundled_broker() {
    assert_the_tail_returns(Target::Bundled).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tail_returns_after_a_failover_to_a_kafka_cluster() {
    assert_the_tail_returns(Target::Kafka).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_starts_without_the_source_fails_over_from_an_outdated_offset_map() {
    let sites = Sites::start(Target::Kafka, &[GROUP]).await;
    produce(&sites.source.client, &partition(), 20).await.unwrap();
    sites.await_records_on_target(120).await;
    sites.service.close().await;
    produce(&sites.source.client, &partition(), 7).await.unwrap();
    sites.lose_source();
    let sites = sites.restarted().await;
    sites.fail_over(request()).await;
    produce(&sites.target.client, &partition(), 3).await.unwrap();
    assert_eq!(sites.return_source().await.uncopied_records(), 7);
    assert_eq!(sites.copy_strays(&request()).await, 7);
    sites.await_same_records(130).await;
    sites.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_that_serves_only_its_groups_fails_over_at_their_current_offsets() {
    let sites = Sites::start(Target::Bundled, &[GROUP]).await;
    sites.service.close().await;
    commit_offset(&sites.source.client, GROUP, TOPIC, 90).await;
    sites.source.rules.lock().hides_offsets = true;
    let sites = sites.restarted().await;
    let failover = sites.fail_over(request()).await.failover;
    assert!(failover.cause.unwrap().contains("the end offset of totals-0 is not available"));
    assert_eq!(failover.groups[0].repeated_offsets, Some(0));
    assert_eq!(sites.offset_on_target(GROUP).await, Some(90));
    assert!(sites.service.journal().with(|it| it.families[FAMILY].groups[GROUP].fence.is_some()));
    sites.source.rules.lock().hides_offsets = false;
    assert_eq!(sites.return_source().await.uncopied_records(), 0);
    assert_done(&sites.roll_back_producers().await);
    sites.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_clients_of_a_half_dead_source_raise_alarms_and_are_held_as_soon_as_possible() {
    let sites = Sites::start(Target::Bundled, &[GROUP]).await;
    let forgotten = Member::join(&sites.source, "forgotten", "range", &[TOPIC]).await;
    forgotten.await_delivered(60).await;
    sites.source.rules.lock().hides_commits = true;
    sites.fail_over(request()).await;
    let is_of_group = |alarm: &Alarm| alarm.subject.group.as_deref() == Some(GROUP);
    let status =
        sites.await_absence("the group's alarm", |it| it.alarm_details.iter().any(is_of_group)).await;
    assert_eq!(status.alarm_details[0].kind, AlarmKind::SourceStillServes);

    produce(&sites.source.client, &partition(), 5).await.unwrap();
    let is_of_topic = |alarm: &Alarm| alarm.subject.topic.as_deref() == Some(TOPIC);
    sites.await_absence("the topic's alarm", |it| it.alarm_details.iter().any(is_of_topic)).await;
    produce(&sites.target.client, &partition(), 8).await.unwrap();
    let synced = sites.offset_on_target(GROUP).await.unwrap();
    let lag = |status: &FamilyStatus| status.groups[0].positions.first().and_then(|at| at.lag_messages);
    sites.await_absence("the lag on the target", |it| lag(it) == Some(108 - synced)).await;

    *sites.source.rules.lock() = Rules { hides_offsets: true, ..Rules::default() };
    let status = sites.await_absence("the hold", |it| it.groups[0].record.fence.is_some()).await;
    assert!(status.failover.unwrap().returned_ms.is_none());
    let mut groups = describe_groups(&sites.source.client, &[GROUP]).await.unwrap();
    let members = groups.remove(GROUP).unwrap().unwrap().members;
    assert!(members.iter().all(|member| member.assigned.is_empty()), "{members:#?}");

    sites.source.rules.lock().hides_offsets = false;
    assert_eq!(sites.return_source().await.uncopied_records(), 5);
    assert_eq!(sites.copy_strays(&request()).await, 5);
    sites.await_same_records(113).await;
    assert!(forgotten.stop().await.iter().all(|offset| *offset < 105));
    let evidence = sites.service.family(FAMILY).unwrap().link.ledger.bundle().await.unwrap();
    assert!(evidence.contains("has grown on legacy") && evidence.contains("cannot be held on legacy"));
    sites.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_that_returns_after_a_completion_without_it_raises_an_alarm() {
    let sites = Sites::start(Target::Kafka, &[GROUP]).await;
    sites.lose_source();
    sites.fail_over(request()).await;
    let accepted = request().allowing(Risk::SourceLost);
    assert_done(&sites.service.complete_family(FAMILY, &accepted).await.unwrap().ended().await);
    let alarms = |sites: &Sites| sites.service.ended_family(FAMILY, &[]).unwrap().alarm_details;
    assert_eq!(alarms(&sites), []);

    sites.service.close().await;
    sites.source.rules.lock().closes_connections = false;
    produce(&sites.source.client, &partition(), 5).await.unwrap();
    let sites = sites.restarted().await;
    let alarm = wait::until("the alarm", LIMIT, async || Ok(alarms(&sites).pop())).await.unwrap();
    assert_eq!(alarm.kind, AlarmKind::SourceStillServes);
    assert!(sites.service.copy_strays(FAMILY, &request()).await.is_err());
    assert_done(&sites.service.release_watch(FAMILY, None, &request()).unwrap().ended().await);
    assert_eq!(alarms(&sites), []);
    assert_eq!(values(&sites.target.client, &partition()).await.len(), 100);
    sites.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_redeliveries_in_a_used_topic_are_counted_in_the_offsets_of_the_source() {
    let sites = Sites::start(Target::Kafka, &[]).await;
    let translated = format!(
        "family: {FAMILY}\nsource: legacy\ntarget: new\ntopics: [{TOPIC}, {OUTPUT}]\noffsets: translated\n"
    );
    assert_done(&sites.service.link("plan.yaml", &translated, &request()).await.unwrap().ended().await);
    let mut producer = Producer::new(&sites.source.client, "orders", Protocol::V1, Duration::from_secs(600));
    producer.init().await.unwrap();
    producer.send(&BTreeMap::from([(partition(), vec![(Bytes::new(), Bytes::new())])])).await.unwrap();
    producer.commit().await.unwrap();
    produce(&sites.source.client, &partition(), 20).await.unwrap();
    let plan = format!(
        "family: readers\nsource: legacy\ntarget: new\ntopics: []\nuses: [{TOPIC}]\ngroups: [{GROUP}]\nlink: {{ sync_interval: 200ms }}\n"
    );
    commit_offset(&sites.source.client, GROUP, TOPIC, 110).await;
    assert_done(&sites.service.link("readers.yaml", &plan, &request()).await.unwrap().ended().await);
    // The target lacks the transaction's marker.
    sites.commit_and_sync(GROUP, 110, 109).await;
    let dry_run = Request { dry_run: true, ..request() }.allowing(Risk::SourceLost);
    let ended =
        sites.service.move_groups(MoveKind::Cutover, "readers", None, &dry_run).await.unwrap().ended().await;
    let Some(Outcome::Failover(outcome)) = ended.outcome else { panic!("{ended:#?}") };
    assert_eq!(outcome.failover.groups[0].repeated_offsets, Some(0));
    sites.stop().await;
}

/// Sends a record that the source acknowledges and the mirror does not copy. Returns a function that sends another.
async fn forward_into_the_tail(sites: &Sites) -> impl AsyncFn(&str) -> i64 + use<> {
    let producer: FutureProducer = rdkafka::ClientConfig::new()
        .set("bootstrap.servers", sites.target.address.to_string())
        .set("enable.idempotence", "true")
        .create()
        .unwrap();
    let send = async move |value: &str| {
        producer.send(FutureRecord::<(), _>::to(TOPIC).payload(value), LIMIT).await.unwrap().offset
    };
    assert_eq!(send("mirrored").await, 100);
    sites.await_records_on_target(101).await;
    sites.stall_mirror().await;
    assert_eq!(send("tail").await, 101);
    sites.lose_source();
    send
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idempotent_producer_continues_after_a_completion_without_the_source() {
    let sites = Sites::start(Target::Bundled, &[GROUP]).await;
    let send = forward_into_the_tail(&sites).await;
    sites.source.stop().await;
    let accepted = request().allowing(Risk::SourceLost).allowing(Risk::Unmoved);
    assert_done(&sites.service.complete_family(FAMILY, &accepted).await.unwrap().ended().await);
    assert_eq!(send("first").await, 101);
    assert_eq!(send("second").await, 102);
    sites.service.close().await;
    sites.target.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_record_in_the_tail_is_copied_and_its_producer_continues() {
    let sites = Sites::start(Target::Bundled, &[GROUP]).await;
    let send = forward_into_the_tail(&sites).await;
    sites.fail_over(request()).await;
    assert_eq!(send("failed over").await, 101);
    assert_eq!(sites.return_source().await.uncopied_records(), 1);
    assert_eq!(sites.copy_strays(&request()).await, 1);
    sites.await_same_records(103).await;
    assert_done(&sites.roll_back_producers().await);
    assert_eq!(send("failed back").await, 103);
    sites.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_only_the_source_has_committed_belongs_to_the_tail() {
    let sites = Sites::start(Target::Bundled, &[GROUP]).await;
    let mut producer = Producer::new(&sites.source.client, "orders", Protocol::V1, Duration::from_secs(600));
    producer.init().await.unwrap();
    let records = vec![(Bytes::from("key"), Bytes::from("in a transaction"))];
    producer.send(&BTreeMap::from([(partition(), records)])).await.unwrap();
    produce(&sites.source.client, &partition(), 2).await.unwrap();
    let replicator =
        sites.service.family(FAMILY).unwrap().link.mirror.partition(&partition()).unwrap().replicator;
    let is_mirrored = async || Ok((replicator.positions().mirrored_to(Side::Source) == 103).then_some(()));
    wait::until("the mirror", LIMIT, is_mirrored).await.unwrap();
    let diff = sites.service.family(FAMILY).unwrap().diff.clone();
    let is_compared = async || Ok(diff.report().partitions.iter().any(|it| it.through == 103).then_some(()));
    wait::until("the diff to pass the open transaction", LIMIT, is_compared).await.unwrap();
    drop(diff);
    sites.stall_mirror().await;
    producer.commit().await.unwrap();
    sites.lose_source();
    sites.fail_over(request()).await;
    produce(&sites.target.client, &partition(), 4).await.unwrap();
    assert_eq!(values(&sites.target.client, &partition()).await.len(), 106);
    assert_eq!(sites.return_source().await.uncopied_records(), 1);
    assert_eq!(sites.copy_strays(&request()).await, 1);
    sites.await_same_records(107).await;
    assert_done(&sites.service.diff(FAMILY, false, &request()).await.unwrap().ended().await);
    assert_done(&sites.roll_back_producers().await);
    sites.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_application_resumes_before_its_unmirrored_output_which_is_never_copied() {
    let application = format!("{{ name: {GROUP}, writes: [{OUTPUT}], transactional_ids: [ranker-1] }}");
    let sites = Sites::start(Target::Bundled, &[&application, "clock"]).await;
    let output = TopicPartition::new(OUTPUT, 0);
    sites.stall_mirror().await;
    produce(&sites.source.client, &output, 20).await.unwrap();
    commit_offset(&sites.source.client, GROUP, TOPIC, 60).await;
    for offset in [41, 42, 43] {
        sites.commit_and_sync("clock", offset, offset).await;
    }
    sites.lose_source();
    assert!(problem(&sites.try_fail_over(request()).await).contains("--accept exactly-once"));
    let outcome = sites.fail_over(request().allowing(Risk::ExactlyOnce)).await;
    assert!(outcome.warnings[0].contains("may count up to 60 records again"), "{outcome:#?}");
    assert_eq!(sites.offset_on_target(GROUP).await, Some(40));

    let returned = sites.return_source().await;
    assert!(returned.summary().contains("20 computed again"), "{}", returned.summary());
    assert_eq!(sites.copy_strays(&request()).await, 0);
    for blocked in [sites.move_group(MoveKind::Rollback).await, sites.roll_back_producers().await] {
        assert!(problem(&blocked).contains("has computed again"), "{blocked:#?}");
    }
    assert_eq!(sites.copy_strays(&request().allowing(Risk::DualWrites)).await, 20);
    sites.stop().await;
}

/// The source returns with its first 100 records, although the link has mirrored what `write` has added. The service
/// is stopped.
async fn with_shortened_source(kind: Target, write: impl AsyncFnOnce(&Client)) -> Sites {
    let mut sites = Sites::start(kind, &[GROUP]).await;
    let data = sites.folder.path().join("source");
    let earlier = sites.folder.path().join("earlier");
    sites.source = sites.source.restarted(&data, || copy_folder(&data, &earlier)).await;
    write(&sites.source.client).await;
    sites.await_mirror().await;
    sites.lose_source();
    sites.fail_over(request()).await;
    sites.service.close().await;
    sites.source = sites.source.restarted(&earlier, || ()).await;
    sites
}

/// The source returns without its last 10 mirrored records, and producers write `written` others before the service
/// starts.
async fn with_reassigned_offsets(kind: Target, written: usize) -> Sites {
    let write = async |source: &Client| _ = produce(source, &partition(), 10).await.unwrap();
    let sites = with_shortened_source(kind, write).await;
    if written > 0 {
        produce(&sites.source.client, &partition(), written).await.unwrap();
    }
    sites
}

async fn abort(source: &Client) {
    let mut producer = Producer::new(source, "orders", Protocol::V1, Duration::from_secs(600));
    producer.init().await.unwrap();
    producer.send(&BTreeMap::from([(partition(), vec![(Bytes::new(), Bytes::new())])])).await.unwrap();
    producer.abort().await.unwrap();
}

/// Records whose timestamps are `ahead_ms` after the current time.
fn events(count: usize, ahead_ms: i64) -> BatchBuilder {
    let mut batch = BatchBuilder::new(0);
    for _ in 0..count {
        batch.append(Env::real().now_ms() + ahead_ms, None, Some(b"event"), &[]);
    }
    batch
}

async fn delete_copies(sites: &Sites, before: i64) {
    let deleted = delete_records(&sites.target.client, &[(partition(), before)]).await.unwrap();
    assert!(deleted.values().all(Result::is_ok), "{deleted:?}");
}

/// Starts the service, and returns the first offset that it reports as lost.
async fn first_lost_offset(sites: Sites) -> Option<i64> {
    let sites = sites.restarted().await;
    let is_counted = sites.return_source().await.are_tails_counted();
    let lost = sites.service.family(FAMILY).unwrap().link.mirror.lost_at_return(&partition());
    assert_eq!(is_counted, lost.is_none());
    sites.stop().await;
    lost
}

#[tokio::test(flavor = "multi_thread")]
async fn reassigned_offsets_are_found_although_the_target_has_deleted_their_records() {
    let sites = with_reassigned_offsets(Target::Kafka, 15).await;
    delete_copies(&sites, 110).await;
    assert_eq!(first_lost_offset(sites).await, Some(100));
}

#[tokio::test(flavor = "multi_thread")]
async fn reassigned_offsets_with_old_timestamps_make_every_record_without_a_copy_suspect() {
    let sites = with_reassigned_offsets(Target::Kafka, 0).await;
    sites.source.produce(events(15, -3_600_000)).await;
    delete_copies(&sites, 110).await;
    assert_eq!(first_lost_offset(sites).await, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn reassigned_offsets_are_found_although_the_source_has_compacted_the_last_one() {
    let sites = with_reassigned_offsets(Target::Bundled, 9).await;
    assert_eq!(produce(&sites.source.client, &partition(), 1).await.unwrap(), 109);
    produce(&sites.source.client, &partition(), 5).await.unwrap();
    sites.source.rules.lock().compacted.push(109);
    assert_eq!(first_lost_offset(sites).await, Some(100));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_reassigned_offsets_of_an_aborted_transaction_are_found() {
    let sites = with_shortened_source(Target::Kafka, abort).await;
    sites.source.produce(events(5, -3_600_000)).await;
    assert_eq!(first_lost_offset(sites).await, Some(100));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_whole_source_that_ends_with_an_aborted_transaction_does_not_halt() {
    let sites = Sites::start(Target::Kafka, &[GROUP]).await;
    abort(&sites.source.client).await;
    sites.await_mirror().await;
    sites.lose_source();
    sites.fail_over(request()).await;
    assert_eq!(first_lost_offset(sites).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_whole_source_with_future_timestamps_does_not_halt_after_the_target_has_deleted_its_copies() {
    let sites = Sites::start(Target::Kafka, &[GROUP]).await;
    sites.source.produce(events(1, 600_000)).await;
    sites.await_records_on_target(101).await;
    sites.lose_source();
    sites.fail_over(request()).await;
    delete_copies(&sites, 101).await;
    assert_eq!(first_lost_offset(sites).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tail_is_a_lower_bound_if_only_a_timestamp_supports_its_boundary() {
    let sites = Sites::start(Target::Kafka, &[GROUP]).await;
    assert_eq!(produce(&sites.source.client, &partition(), 1).await.unwrap(), 100);
    sites.await_records_on_target(101).await;
    sites.lose_source();
    sites.fail_over(request()).await;
    delete_copies(&sites, 101).await;
    sites.service.close().await;
    sites.source.rules.lock().closes_connections = false;
    produce(&sites.source.client, &partition(), 2).await.unwrap();
    sites.source.rules.lock().compacted.push(100);
    let sites = sites.restarted().await;
    let summary = sites.return_source().await.summary();
    assert!(summary.contains("the tail has at least 2 records"), "{summary}");
    sites.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tail_is_a_lower_bound_if_the_offsets_before_its_boundary_have_expired() {
    let sites = with_reassigned_offsets(Target::Kafka, 12).await;
    let deleted = delete_records(&sites.source.client, &[(partition(), 110)]).await.unwrap();
    assert!(deleted.values().all(Result::is_ok), "{deleted:?}");
    let sites = sites.restarted().await;
    let summary = sites.return_source().await.summary();
    assert!(summary.contains("the tail has at least 2 records"), "{summary}");
    sites.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_journal_has_the_checksum_of_the_last_record() {
    let sites = Sites::start(Target::Kafka, &[GROUP]).await;
    sites.lose_source();
    let outcome = sites.fail_over(request()).await;
    let recorded =
        sites.service.journal().with(|recorded| recorded.families[FAMILY].failover.clone()).unwrap();
    assert!(recorded.boundaries.iter().any(|boundary| boundary.last_record.is_some()), "{recorded:?}");
    for published in [outcome.failover, sites.return_source().await] {
        assert!(published.boundaries.iter().all(|boundary| boundary.last_record.is_none()), "{published:?}");
    }
    sites.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_check_of_a_source_that_is_still_too_short_keeps_its_first_lost_offset() {
    let sites = with_reassigned_offsets(Target::Bundled, 4).await.restarted().await;
    sites.return_source().await;
    let mirror = sites.service.family(FAMILY).unwrap().link.mirror.clone();
    mirror.check_for_loss(&[partition()]).await.unwrap();
    assert_eq!(mirror.lost_at_return(&partition()), Some(100));
    sites.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_that_the_source_has_lost_are_not_blamed_on_a_client() {
    let mut sites = Sites::start(Target::Bundled, &[GROUP]).await;
    assert_done(&sites.move_group(MoveKind::Cutover).await);
    let await_commit = async |sites: &Sites, offset| {
        commit_offset(&sites.target.client, GROUP, TOPIC, offset).await;
        let on_source = async || {
            let committed = offset_fetch_all(&sites.source.client, GROUP, false).await?;
            Ok(committed.get(&partition()).filter(|at| at.offset == offset).map(drop))
        };
        wait::until("the commit on the source", LIMIT, on_source).await.unwrap();
    };
    await_commit(&sites, 50).await;
    let (data, earlier) = (sites.folder.path().join("source"), sites.folder.path().join("earlier"));
    sites.source = sites.source.restarted(&data, || copy_folder(&data, &earlier)).await;
    await_commit(&sites, 60).await;
    await_commit(&sites, 70).await;
    sites.lose_source();
    sites.fail_over(request()).await;
    sites.source = sites.source.restarted(&earlier, || ()).await;
    sites.return_source().await;
    await_commit(&sites, 80).await;
    let alarms = status::family(&sites.service.family(FAMILY).unwrap()).alarm_details;
    let blames_client =
        |alarm: &Alarm| matches!(alarm.kind, AlarmKind::JobOnInactiveSide | AlarmKind::ConsumedWhileInactive);
    assert!(!alarms.iter().any(blames_client), "{alarms:#?}");
    sites.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_that_has_reassigned_mirrored_offsets_halts_and_its_new_records_are_copied() {
    let sites = with_reassigned_offsets(Target::Bundled, 15).await.restarted().await;
    assert!(!sites.return_source().await.are_tails_counted());
    let status = status::family(&sites.service.family(FAMILY).unwrap());
    let halt =
        status.topics.iter().find(|it| it.name == TOPIC).unwrap().partitions[0].halted.clone().unwrap();
    assert!(
        halt.reason.contains("offsets 100 to 109 are lost") && halt.fix.contains("--accept diff"),
        "{halt:?}"
    );
    // The watch counts these records, so the evidence must not keep them as a lost tail.
    assert_eq!(status.failover.unwrap().uncopied_records(), 0);
    let copy = sites.service.copy_strays(FAMILY, &request()).await.unwrap().ended().await;
    assert!(problem(&copy).contains("copied only after the completion"), "{copy:#?}");
    let accepted = request().allowing(Risk::Diff).allowing(Risk::MembersReady);
    assert_done(&sites.service.complete_family(FAMILY, &accepted).await.unwrap().ended().await);
    sites.await_records_on_target(125).await;
    sites.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_completion_on_a_kafka_target_does_not_hand_a_recomputed_tail_to_the_watch() {
    let application = format!("{{ name: {GROUP}, writes: [{OUTPUT}], transactional_ids: [ranker-1] }}");
    let sites = Sites::start(Target::Kafka, &[&application]).await;
    sites.stall_mirror().await;
    produce(&sites.source.client, &TopicPartition::new(OUTPUT, 0), 20).await.unwrap();
    produce(&sites.source.client, &partition(), 5).await.unwrap();
    sites.lose_source();
    sites.fail_over(request().allowing(Risk::ExactlyOnce)).await;
    sites.return_source().await;
    let accepted = request().allowing(Risk::Strays).allowing(Risk::MembersReady);
    let blocked = sites.service.complete_family(FAMILY, &accepted).await.unwrap().ended().await;
    assert!(problem(&blocked).contains("towpath strays copy"), "{blocked:#?}");
    assert_eq!(sites.copy_strays(&request()).await, 5);
    assert_done(&sites.service.complete_family(FAMILY, &accepted).await.unwrap().ended().await);
    let watch = sites.service.journal().with(|it| it.families[FAMILY].source_watch.clone()).unwrap();
    assert_eq!(watch[OUTPUT].partitions, [WatchedPartition::at(20)]);
    sites.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_loss_of_the_source_has_a_tail_of_its_own() {
    let sites = Sites::start(Target::Kafka, &[GROUP]).await;
    let mut expected = 100;
    for tail in [5, 7] {
        sites.stall_mirror().await;
        produce(&sites.source.client, &partition(), tail).await.unwrap();
        sites.lose_source();
        assert!(sites.fail_over(request()).await.failover.summary().contains("unknown"));
        produce(&sites.target.client, &partition(), 3).await.unwrap();
        assert_eq!(sites.return_source().await.uncopied_records(), tail as u64);
        assert_eq!(sites.copy_strays(&request()).await, tail as u64);
        expected += tail + 3;
        sites.await_same_records(expected).await;
    }
    sites.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_the_returned_source_lacks_does_not_withhold_the_other_tails() {
    let sites = Sites::start(Target::Bundled, &[GROUP]).await;
    sites.stall_mirror().await;
    produce(&sites.source.client, &partition(), 5).await.unwrap();
    sites.service.close().await;
    assert!(delete_topics(&sites.source.client, &[OUTPUT]).await.unwrap().values().all(Result::is_ok));
    sites.lose_source();
    let sites = sites.restarted().await;
    sites.fail_over(request()).await;
    assert!(!sites.return_source().await.are_tails_counted());
    assert_eq!(sites.copy_strays(&request()).await, 5);
    sites.stop().await;
}
