//! Consumers and faults that a plan does not show: each is reported, and blocks the command that would harm
//! it.

mod complete;
mod cutover;
mod faust;
mod monitors;
mod pause;
mod redeployed;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};
use tokio::task::JoinHandle;
use towpath_api::{FamilyStatus, OperationView, Request, exit};
use towpath_broker::{Broker, BrokerConfig};
use towpath_linker::status;
use towpath_plans::transition::MoveKind;
use towpath_tests::estate::cluster::{Cluster, broker};
use towpath_tests::estate::commit_offset;
use towpath_tests::mirroring::{connect, produce};
use towpath_tests::wait;
use towpath_wire::client::admin::{NewTopic, create_topic, describe_groups};
use towpath_wire::client::{Client, TopicPartition};

use crate::{FAMILY, LIMIT, request, serve};

const RECORDS: i64 = 1_000;

type Estate = towpath_tests::estate::Estate<Broker>;

/// Topic `views` has records, and the planned group `ranker` has a committed offset.
async fn start() -> Estate {
    with_source(BrokerConfig::default()).await
}

async fn with_source(config: BrokerConfig) -> Estate {
    let folder = tempfile::tempdir().unwrap();
    let source = Cluster::without_proxy(&folder.path().join("source/data"), config).await;
    let target = broker(&folder.path().join("target/data"), source.forwarding_config()).await;
    create_topic(&source.client, NewTopic::new("views", 1)).await.unwrap();
    produce(&source.client, &views(), RECORDS as usize).await.unwrap();
    commit(&source.client, "ranker", 1).await;
    let service = serve(folder.path(), &source.broker, &target).await;
    Estate { source, target, service, folder }
}

async fn link(estate: &Estate) -> OperationView {
    let plan = format!(
        "family: {FAMILY}\nsource: legacy\ntarget: towpath\ntopics: [views]\nlink: {{ sync_interval: 500ms }}\n\
         groups: [{{ name: ranker, fence: evict, pause_max: 30s, freshness_max: 1s }}]\n"
    );
    done(estate.service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await)
}

async fn move_group(estate: &Estate, kind: MoveKind, dry_run: bool) -> OperationView {
    let request = Request { dry_run, accept_outage: true, ..request() };
    estate.service.move_groups(kind, FAMILY, Some("ranker"), &request).await.unwrap().ended().await
}

fn status_of(estate: &Estate) -> FamilyStatus {
    status::family(&estate.service.family(FAMILY).unwrap())
}

fn views() -> TopicPartition {
    TopicPartition::new("views", 0)
}

#[track_caller]
fn done(view: OperationView) -> OperationView {
    assert_eq!(view.exit_code, Some(exit::DONE), "{view:#?}");
    view
}

#[track_caller]
fn assert_blocked(view: &OperationView, exit_code: u8, parts: &[&str]) {
    assert_eq!(view.exit_code, Some(exit_code), "{view:#?}");
    let problem = view.problem.as_deref().unwrap();
    for part in parts {
        assert!(problem.contains(part), "{part:?} is not in: {problem}");
    }
}

async fn commit(client: &Client, group: &str, offset: i64) {
    commit_offset(client, group, "views", offset).await;
}

/// A consumer of `views` that runs until it is stopped or dropped.
struct Application {
    stop: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl Application {
    /// A member of `group` that commits nothing. Returns when the member has its partition.
    async fn member(broker: &Broker, group: &str) -> Application {
        let bootstrap = broker.address().to_string();
        let mut config = rdkafka::ClientConfig::new();
        config.set("bootstrap.servers", &bootstrap).set("group.id", group).set("enable.auto.commit", "false");
        let consumer: BaseConsumer = config.create().unwrap();
        consumer.subscribe(&["views"]).unwrap();
        let stop = Arc::<AtomicBool>::default();
        let stopped = stop.clone();
        let task = tokio::task::spawn_blocking(move || {
            while !stopped.load(Ordering::Relaxed) {
                consumer.poll(Duration::from_millis(50));
            }
        });
        let (application, client) = (Application { stop, task }, connect(&bootstrap).await.unwrap());
        wait::until("the member to have its partition", LIMIT, async || {
            let described = describe_groups(&client, &[group]).await?.remove(group).and_then(Result::ok);
            Ok(described.filter(|group| group.members.iter().any(|member| !member.assigned.is_empty())))
        })
        .await
        .unwrap();
        application
    }

    /// Commits ever higher offsets without joining `group`, as a consumer does that uses `assign()`.
    fn assigned(client: &Client, group: &'static str) -> Application {
        let (client, stop) = (client.clone(), Arc::<AtomicBool>::default());
        let stopped = stop.clone();
        let task = tokio::spawn(async move {
            let mut checkpoints = tokio::time::interval(Duration::from_millis(100));
            for offset in (2..RECORDS).take_while(|_| !stopped.load(Ordering::Relaxed)) {
                commit(&client, group, offset).await;
                checkpoints.tick().await;
            }
        });
        Application { stop, task }
    }

    async fn stop(mut self) {
        self.stop.store(true, Ordering::Relaxed);
        (&mut self.task).await.unwrap();
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}
