//! A real Kafka Streams application is moved while its input is produced at the source, and counts every
//! record once.

pub mod application;

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use towpath_api::{OperationView, exit};
use towpath_broker::{Broker, BrokerConfig, SourceConfig};
use towpath_env::Env;
use towpath_linker::producers::Direct;
use towpath_linker::service::Service;
use towpath_linker_base::operation::Operation;
use towpath_plans::transition::MoveKind;
use towpath_tests::clients::ClientKind;
use towpath_tests::clients::reading::WholeTopic;
use towpath_tests::folder::Folder;
use towpath_tests::kafka::{Kafka, KafkaOptions, Pool};
use towpath_tests::mirroring::{connect, ends, produce};
use towpath_tests::process::Process;
use towpath_tests::wait;
use towpath_wire::client::admin::{NewTopic, create_topic, offset_fetch_all};
use towpath_wire::client::{Client, TopicPartition};

use crate::estate::{FAMILY, GROUP, TOPIC, request, serve, wait_for_step, without_successors};

const REPARTITION: &str = "ranker-by-key-repartition";
const CHANGELOG: &str = "ranker-counts-changelog";
const OUTPUT: &str = "totals";
const EXACTLY_ONCE: &str = "exactly_once_v2";
const AT_LEAST_ONCE: &str = "at_least_once";
const LIMIT: Duration = Duration::from_secs(120);

/// The source with its load, and the service.
struct Migration {
    kafka: Kafka,
    source: Client,
    service: Arc<Service>,
    load: JoinHandle<()>,
    stop_load: CancellationToken,
    folder: Folder,
}

impl Migration {
    async fn start(kafka: Kafka, target: &str) -> Migration {
        let folder = Folder::new("towpath-streams-").unwrap();
        let source = connect(&kafka.bootstrap()).await.unwrap();
        for topic in [TOPIC, OUTPUT] {
            create_topic(&source, NewTopic::new(topic, 1)).await.unwrap();
        }
        let service = serve(folder.path(), &kafka.bootstrap(), target).await;
        let (client, stop_load) = (source.clone(), CancellationToken::new());
        let stopped = stop_load.clone();
        let load = tokio::spawn(async move {
            let mut pace = tokio::time::interval(Duration::from_millis(50));
            while !stopped.is_cancelled() {
                produce(&client, &TopicPartition::new(TOPIC, 0), 5).await.unwrap();
                pace.tick().await;
            }
        });
        Migration { kafka, source, service, load, stop_load, folder }
    }

    /// Starts an instance, and waits until it has counted more records.
    async fn instance(&self, name: &str, bootstrap: &str, guarantee: &str) -> Process {
        let client = connect(bootstrap).await.unwrap();
        let counted = async || {
            let committed = offset_fetch_all(&client, GROUP, false).await.unwrap_or_default();
            committed.get(&TopicPartition::new(REPARTITION, 0)).map_or(0, |at| at.offset)
        };
        let before = counted().await;
        let mut instance = application::start(self.folder.path(), name, bootstrap, guarantee).await.unwrap();
        let counting = wait::until("the instance to count", LIMIT, async || {
            assert_eq!(instance.exit_status()?, None, "see {name}.log");
            Ok((counted().await > before).then_some(()))
        });
        counting.await.unwrap();
        instance
    }

    async fn link(&self, topics: &[&str], writes: &[&str]) {
        let plan = format!(
            "family: {FAMILY}\nsource: legacy\ntarget: towpath\ntopics: [{}]\n\
             groups: [{{ name: {GROUP}, writes: [{}], fence: wait, pause_max: 60s }}]\nlink: {{ sync_interval: 500ms }}\n",
            topics.join(", "),
            writes.join(", ")
        );
        assert_done(&self.service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await);
    }

    async fn link_all(&self) {
        self.link(&[TOPIC, REPARTITION, CHANGELOG, OUTPUT], &[REPARTITION, CHANGELOG, OUTPUT]).await;
    }

    async fn cut_over_group(&self) -> OperationView {
        let request = without_successors();
        ended(&self.service.move_groups(MoveKind::Cutover, FAMILY, Some(GROUP), &request).await.unwrap())
            .await
    }

    async fn move_with_producers(&self, verb: MoveKind) -> OperationView {
        let request = without_successors();
        ended(&self.service.move_producers(verb, FAMILY, Direct::default(), &request).await.unwrap()).await
    }

    async fn end_load(&mut self) {
        self.stop_load.cancel();
        (&mut self.load).await.unwrap();
    }

    /// The output on `bootstrap` must count from 1 to the number of input records.
    async fn assert_exact(&self, bootstrap: &str) {
        let produced = ends(&self.source, TOPIC).await.unwrap()[0];
        let counts = wait::until("the last count", LIMIT, async || {
            let output = WholeTopic::read(
                &ClientKind::Rdkafka,
                bootstrap,
                OUTPUT,
                "read_committed",
                self.folder.path(),
            )
            .await?;
            let values = output.records.into_iter().filter_map(|record| record.value);
            let counts: Vec<i64> =
                values.map(|value| String::from_utf8_lossy(&value.0).parse().unwrap()).collect();
            Ok((counts.len() as i64 >= produced).then_some(counts))
        });
        let counts = counts.await.unwrap();
        let wrong = counts.iter().zip(1..).find(|(count, expected)| **count != *expected);
        assert_eq!((counts.len() as i64, wrong), (produced, None));
    }

    async fn stop(self) {
        self.service.close().await;
        // It is not reused: its transactional producers would outlive the topics and groups.
        drop(self.kafka);
    }
}

/// A move that is not blocked waits for a running application without a limit.
async fn ended(operation: &Operation) -> OperationView {
    let ended = tokio::time::timeout(LIMIT, operation.ended()).await;
    ended.unwrap_or_else(|_| panic!("{:#?}", *operation.watch().borrow()))
}

#[track_caller]
fn assert_done(operation: &OperationView) {
    assert_eq!(operation.exit_code, Some(exit::DONE), "{operation:#?}");
}

#[track_caller]
fn assert_blocked(operation: &OperationView, parts: &[&str]) {
    assert_eq!(operation.exit_code, Some(exit::GATE_FAILED), "{operation:#?}");
    let problem = operation.problem.as_deref().unwrap();
    for part in parts {
        assert!(problem.contains(part), "{part:?} is not in: {problem}");
    }
}

async fn lease(version: &str) -> Kafka {
    Pool::shared().lease(KafkaOptions::new(version)).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_fenced_exactly_once_application_is_blocked_until_its_move_to_kafka_is_exact() {
    let (source, target) = tokio::join!(lease("3.9.1"), lease("4.1.1"));
    let mut migration = Migration::start(source, &target.bootstrap()).await;
    let mut old = migration.instance("old", &migration.kafka.bootstrap(), EXACTLY_ONCE).await;

    migration.link(&[TOPIC, REPARTITION], &[]).await;
    let missing = format!("ranker is a Kafka Streams application: no link mirrors {CHANGELOG}");
    let traced = format!("producers write to {REPARTITION}, {CHANGELOG}, {OUTPUT}");
    assert_blocked(&migration.cut_over_group().await, &[&missing, &traced]);

    migration.link_all().await;
    assert_blocked(
        &migration.move_with_producers(MoveKind::Cutover).await,
        &["ranker uses transactions", "stop all instances"],
    );
    assert!(!migration.service.family(FAMILY).unwrap().link.mirrors_both_ways());

    old.terminate(LIMIT).await.unwrap();
    assert_done(&migration.move_with_producers(MoveKind::Cutover).await);
    let mut new = migration.instance("new", &target.bootstrap(), EXACTLY_ONCE).await;
    migration.end_load().await;
    migration.assert_exact(&target.bootstrap()).await;

    assert_blocked(&migration.move_with_producers(MoveKind::Rollback).await, &["stop all instances"]);
    new.terminate(LIMIT).await.unwrap();
    assert_done(&migration.move_with_producers(MoveKind::Rollback).await);
    migration.assert_exact(&migration.kafka.bootstrap()).await;
    migration.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "starts the application three times"]
async fn an_application_moves_to_the_bundled_broker_once_it_runs_without_transactions() {
    let (source, data) = (lease("4.1.1").await, tempfile::tempdir().unwrap());
    let legacy = SourceConfig { bootstrap: source.bootstrap(), ..SourceConfig::default() };
    let config = BrokerConfig {
        listen: ([127, 0, 0, 1], 0).into(),
        data: data.path().to_owned(),
        sources: [("legacy".to_owned(), legacy)].into(),
        ..BrokerConfig::default()
    };
    let broker = Broker::start(config, Env::real()).await.unwrap();
    let (legacy, target) = (source.bootstrap(), broker.address().to_string());
    let mut migration = Migration::start(source, &target).await;
    migration.instance("transactional", &legacy, EXACTLY_ONCE).await.terminate(LIMIT).await.unwrap();
    migration.link_all().await;
    assert_blocked(
        &migration.cut_over_group().await,
        &["ranker uses transactions", "which the bundled broker rejects on mirror topics"],
    );

    let mut old = migration.instance("old", &legacy, AT_LEAST_ONCE).await;
    let request = without_successors();
    let cutover =
        migration.service.move_groups(MoveKind::Cutover, FAMILY, Some(GROUP), &request).await.unwrap();
    wait_for_step(&cutover, "waiting for 1 member to leave the source").await;
    old.terminate(LIMIT).await.unwrap();
    assert_done(&ended(&cutover).await);
    let mut new = migration.instance("new", &target, AT_LEAST_ONCE).await;
    migration.end_load().await;
    migration.assert_exact(&target).await;
    new.terminate(LIMIT).await.unwrap();
    migration.stop().await;
    broker.stop().await;
}
