//! Workers copy to the bundled broker and back, and the service replaces a worker that is denied. The other
//! tests with a Kafka target are in `kafka_target/workers.rs`.

use serde_json::json;
use std::sync::Arc;
use tokio::net::TcpListener;
use towpath_api::{Outcome, Request, exit};
use towpath_env::Env;
use towpath_linker::producers::Direct;
use towpath_linker::service::{Service, status};
use towpath_plans::Side;
use towpath_plans::acls::Operation;
use towpath_plans::alarms::AlarmKind;
use towpath_plans::transition::MoveKind;
use towpath_tests::estate::cluster::hide_private_apis;
use towpath_tests::mirroring::{RawLog, connect, ends, partitions, produce, same_bytes};
use towpath_tests::{wait, workers};
use towpath_wire::batch::BatchBuilder;
use towpath_wire::client::admin::{NewTopic, create_topic};
use towpath_wire::client::{Client, To, TopicPartition};
use towpath_wire::private::{MirrorAppendPartition, MirrorAppendRequest, MirrorAppendTopic};

use super::compaction::{Entry, cluster, lay_out};
use super::kafka_target::assert_done;
use super::own_writes::{first_partition, forwarding};
use super::permissions::estate::{
    Acl, RestrictedService, bundled, forwarding_to, listeners, login, producer_at_source,
};
use super::permissions::migration::Command;
use super::{FAMILY, LIMIT, Sides, request, serve};

/// The size of a topic's batches without the markers, because the service writes the padding itself.
pub(super) async fn record_bytes(client: &Client, topic: &str) -> u64 {
    let mut bytes = 0;
    for id in partitions(client, topic).await.unwrap() {
        let log = RawLog::read(client, &id).await.unwrap();
        bytes += log.views().filter(|it| !it.is_control()).map(|it| it.size_bytes() as u64).sum::<u64>();
    }
    bytes
}

/// Without this check, a test would also pass if the service had replaced its workers.
pub(super) async fn assert_written_by_workers(service: &Arc<Service>, bytes: u64) {
    assert!(bytes > 0);
    let reported = wait::until("the workers to report their writes", LIMIT, async || {
        let written: u64 = workers::loads(service).iter().map(|load| load.written_bytes).sum();
        Ok((written >= bytes).then_some(()))
    })
    .await;
    let loads = workers::loads(service);
    assert!(reported.is_ok() && loads.iter().all(|load| load.failed_jobs == 0), "{bytes} bytes: {loads:#?}");
}

async fn link(service: &Arc<Service>, target: &str, keys: &str) {
    let plan = format!("family: {FAMILY}\nsource: legacy\ntarget: {target}\ngroups: []\n{keys}\n");
    assert_done(&service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await);
}

async fn await_same_ends(source: &Client, target: &Client, topic: &str) {
    wait::until("both sides to have the same end offsets", LIMIT, async || {
        Ok((ends(source, topic).await? == ends(target, topic).await?).then_some(()))
    })
    .await
    .unwrap();
}

async fn await_assignment(service: &Arc<Service>) {
    wait::until("the family to use the workers", LIMIT, async || {
        let shares = service.family(FAMILY).unwrap().link.mirror.worker_shares();
        let has_all = shares.len() == service.workers().members().len();
        Ok((has_all && shares.iter().any(|share| share.partitions > 0)).then_some(()))
    })
    .await
    .unwrap();
}

async fn assert_equal(service: &Arc<Service>) {
    assert_done(&service.diff(FAMILY, false, &request()).await.unwrap().ended().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_copy_transactions_and_compacted_gaps_byte_for_byte() {
    use Entry::{Abort, Commit, InTransaction, Removed, Value};
    let sides = Sides::start().await;
    workers::scale_to(&sides.service, 2).await.unwrap();
    let source = cluster("legacy", &sides.source).await;
    let target = cluster("towpath", &sides.target).await;
    let log =
        [Value("a"), Removed, InTransaction("b"), Abort, InTransaction("c"), Commit, Removed, Value("d")];
    lay_out(&source, "prices", &log).await;
    link(&sides.service, "towpath", "topics: [prices]").await;
    await_same_ends(&source.client, &target.client, "prices").await;
    same_bytes(&source.client, &target.client, "prices").await.unwrap();
    assert_equal(&sides.service).await;
    assert_written_by_workers(&sides.service, record_bytes(&target.client, "prices").await).await;
    sides.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_that_join_a_running_family_mirror_it_and_write_it_back() {
    let (sides, source, target) = forwarding(NewTopic::new("views", 1), |_| ()).await;
    workers::scale_to(&sides.service, 2).await.unwrap();
    await_assignment(&sides.service).await;
    produce(&target, &first_partition(), 100).await.unwrap();
    assert_equal(&sides.service).await;
    let moved = sides.service.move_producers(MoveKind::Cutover, FAMILY, Direct::default(), &request()).await;
    assert_done(&moved.unwrap().ended().await);
    produce(&target, &first_partition(), 200).await.unwrap();
    await_same_ends(&source, &target, "views").await;
    assert_equal(&sides.service).await;
    assert_written_by_workers(&sides.service, record_bytes(&source, "views").await).await;
    sides.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_find_a_record_that_differs_on_the_bundled_broker() {
    let sides = Sides::start().await;
    let source = connect(&sides.source.address().to_string()).await.unwrap();
    let target = connect(&sides.target.address().to_string()).await.unwrap();
    link(&sides.service, "towpath", "topics: [views]").await;
    assert_done(&sides.service.pause(FAMILY, &request()).await.unwrap().ended().await);
    produce(&source, &first_partition(), 1).await.unwrap();
    produce(&source, &first_partition(), 5).await.unwrap();

    // The last batch is equal, so that only the diff can notice the first one.
    let original = RawLog::read(&source, &first_partition()).await.unwrap();
    let mut altered = BatchBuilder::new(0);
    altered.append(Env::real().now_ms(), Some(b"key-0"), Some(b"altered"), &[]);
    let mut records = altered.build().unwrap();
    records.extend_from_slice(&original.batches[1]);
    let partition = MirrorAppendPartition { log_end: -1, records: records.freeze(), ..Default::default() };
    let source_topic_id = source.metadata(&["views"]).await.unwrap().topics["views"].topic_id;
    let append = MirrorAppendRequest {
        link: FAMILY.into(),
        source_cluster_id: source.cluster_id(),
        timeout_ms: 30_000,
        topics: vec![MirrorAppendTopic {
            name: "views".into(),
            source_topic_id,
            partitions: vec![partition],
        }],
    };
    let response = target.mirror_append(To::Leader("views".into(), 0), &append).await.unwrap();
    assert_eq!(response.topics[0].partitions[0].log_end, 6, "{response:?}");

    // A new service resumes at the end of the target's log.
    let Sides { source, target, service, folder } = sides;
    service.close().await;
    drop(service);
    let service = serve(folder.path(), &source, &target).await;
    workers::scale_to(&service, 2).await.unwrap();
    wait::until("the family to run", LIMIT, async || Ok(service.family(FAMILY).ok())).await.unwrap();
    assert_done(&service.resume(FAMILY, Vec::new(), &request()).await.unwrap().ended().await);
    assert_workers_find_one_difference(&service).await;
    Sides { source, target, service, folder }.stop().await;
}

/// The mirror must have had nothing to read, so that the workers' reads are those of the diff.
pub(super) async fn assert_workers_find_one_difference(service: &Arc<Service>) {
    await_assignment(service).await;
    let diff = service.diff(FAMILY, true, &request()).await.unwrap().ended().await;
    assert_eq!(diff.exit_code, Some(exit::DIFFERENCES), "{diff:#?}");
    assert!(matches!(&diff.outcome, Some(Outcome::Diff(report)) if report.differences == 1), "{diff:#?}");
    wait::until("the workers to report their reads", LIMIT, async || {
        Ok(workers::loads(service).iter().any(|load| load.read_bytes > 0).then_some(()))
    })
    .await
    .unwrap();
}

pub(super) async fn assert_workers_share_the_bandwidth(
    service: &Arc<Service>,
    target_name: &str,
    source: &Client,
    target: &Client,
) {
    workers::scale_to(service, 4).await.unwrap();
    create_topic(source, NewTopic::new("history", 4)).await.unwrap();
    for batch in 0..120 {
        produce(source, &TopicPartition::new("history", batch % 4), 500).await.unwrap();
    }
    let clock = Env::real();
    link(service, target_name, "topics: [history]\nlink: { bandwidth_max: 500KB }").await;
    await_same_ends(source, target, "history").await;
    let seconds = clock.elapsed().as_secs_f64();
    // Each worker waits only after its fetch. With a limit for each worker, the factor would be 0.25.
    let seconds_min = 0.7 * record_bytes(source, "history").await as f64 / 500_000.0;
    assert!(seconds > seconds_min, "{seconds} s, at least {seconds_min} s");
    assert_written_by_workers(service, record_bytes(target, "history").await).await;
    assert_eq!(workers::loads(service).iter().filter(|load| load.written_bytes > 0).count(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_bandwidth_of_the_plan_limits_the_sum_of_all_workers() {
    let sides = Sides::start().await;
    let source = connect(&sides.source.address().to_string()).await.unwrap();
    let target = connect(&sides.target.address().to_string()).await.unwrap();
    assert_workers_share_the_bandwidth(&sides.service, "towpath", &source, &target).await;
    sides.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_small_families_leave_no_worker_idle() {
    let sides = Sides::start().await;
    let service = &sides.service;
    workers::scale_to(service, 4).await.unwrap();
    let source = connect(&sides.source.address().to_string()).await.unwrap();
    for name in ["orders", "prices"] {
        create_topic(&source, NewTopic::new(name, 2)).await.unwrap();
        let plan = format!("family: {name}\nsource: legacy\ntarget: towpath\ngroups: []\ntopics: [{name}]\n");
        assert_done(&service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await);
    }
    let partitions = Vec::from_iter(service.worker_statuses().iter().map(|worker| worker.partitions));
    assert_eq!(partitions, [1; 4]);
    sides.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_service_copies_and_compares_for_a_worker_that_is_denied() {
    for (is_kafka, denied_on) in [(false, "legacy"), (false, "modern"), (true, "legacy"), (true, "modern")] {
        let folder = tempfile::tempdir().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let advertised = if is_kafka { Some(address.as_str()) } else { None };
        let (source_broker, source) =
            bundled(folder.path(), "source", json!({ "producer_ids_from_zero": true })).await;
        let (target_broker, mut target) =
            bundled(folder.path(), "target", json!({ "listeners": listeners(advertised) })).await;
        let proxy = hide_private_apis(listener, target.address.parse().unwrap());
        if is_kafka {
            target.address = address;
        }
        let estate = RestrictedService::start(folder.path(), source, target, is_kafka, "").await;
        let service = &estate.service;
        let mut spec = workers::spec(service, "denied").unwrap();
        // This user has no ACL.
        spec.clusters.get_mut(denied_on).unwrap().security =
            serde_json::from_value(login(folder.path(), "worker")).unwrap();
        workers::attach(service, spec).await.unwrap();

        assert_done(&service.link("plan.yaml", &estate.plan, &request()).await.unwrap().ended().await);
        wait::until("the worker to report a denied request", LIMIT, async || {
            let load = workers::loads(service).remove(0);
            Ok((load.failed_jobs > 0).then_some(()))
        })
        .await
        .unwrap_or_else(|error| panic!("is_kafka: {is_kafka}, denied on {denied_on}: {error}"));
        await_same_ends(&estate.source.admin, &estate.target.admin, "views").await;
        assert_equal(service).await;
        let placed = service.family(FAMILY).unwrap().link.mirror.partition(&first_partition()).unwrap();
        assert_eq!(placed.replicator.halted(), None);
        service.close().await;
        proxy.abort();
        target_broker.stop().await;
        source_broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_that_keeps_failing_raises_an_alarm() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let (source_broker, source) = bundled(folder, "source", json!({ "producer_ids_from_zero": true })).await;
    let (target_broker, target) = bundled(folder, "target", json!({ "listeners": listeners(None) })).await;
    let estate = RestrictedService::start(folder, source, target, false, "").await;
    let service = &estate.service;
    let mut spec = workers::spec(service, "denied").unwrap();
    // This user has no ACL.
    spec.clusters.get_mut("legacy").unwrap().security =
        serde_json::from_value(login(folder, "worker")).unwrap();
    workers::attach(service, spec).await.unwrap();
    assert_done(&service.link("plan.yaml", &estate.plan, &request()).await.unwrap().ended().await);

    // The suspensions before the alarm take 15 s.
    let alarm = wait::until("the alarm", 2 * LIMIT, async || {
        Ok(status(service).alarm_details.into_iter().find(|alarm| alarm.kind == AlarmKind::WorkerFailing))
    })
    .await
    .unwrap();
    assert!(alarm.cause.contains("worker denied") && alarm.cause.contains("may not read"), "{alarm}");
    service.close().await;
    target_broker.stop().await;
    source_broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workers_own_login_is_exempt_but_an_applications_login_is_not() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let (source_broker, source) = bundled(folder, "source", json!({ "producer_ids_from_zero": true })).await;
    let (target_broker, target) = bundled(folder, "target", forwarding_to(folder, &source)).await;
    let estate = RestrictedService::start(folder, source, target, false, "").await;
    estate.grant_everything().await;
    for operation in [Operation::Read, Operation::Write, Operation::DescribeConfigs] {
        estate.add([&Acl { principal: "User:worker".into(), operation, ..producer_at_source() }]).await;
    }
    let service = &estate.service;
    let spec_of = |user: &str| {
        let mut spec = workers::spec(service, user).unwrap();
        spec.clusters.get_mut("legacy").unwrap().security =
            serde_json::from_value(login(folder, user)).unwrap();
        spec
    };
    workers::attach(service, spec_of("worker")).await.unwrap();
    // Without the target, this worker reports the producer's principal but gets no partition.
    let mut as_producer = spec_of("shop");
    as_producer.clusters.remove("modern");
    workers::attach(service, as_producer).await.unwrap();

    let (exit_code, warnings) = estate.run(Command::Link, false).await;
    assert!(exit_code == exit::DONE && !warnings.contains("User:worker"), "{warnings}");
    estate.both_sides_end_at(10).await;
    estate.succeeds(Command::Group(MoveKind::Cutover)).await;
    let direct = Direct { accept: true, deny: true, ..Direct::default() };
    let request = Request { accept_outage: true, ..request() };
    let moved = service.move_producers(MoveKind::Cutover, FAMILY, direct, &request).await;
    assert_done(&moved.unwrap().ended().await);
    estate.produce_as_shop(folder, Side::Source).await.unwrap_err();
    estate.produce_as_shop(folder, Side::Target).await.unwrap();
    estate.both_sides_end_at(11).await;
    assert_written_by_workers(service, record_bytes(&estate.source.admin, "views").await).await;

    estate.succeeds(Command::Complete).await;
    service.close().await;
    target_broker.stop().await;
    source_broker.stop().await;
}
