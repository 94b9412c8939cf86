//! Two clusters and the service between them, in the process of a test. A step that fails panics.

pub mod cluster;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use towpath_api::{OperationView, Request, exit};
use towpath_broker::Broker;
use towpath_env::Env;
use towpath_linker::producers::Direct;
use towpath_linker::service::Service;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_mirror::partition::replicator::Replicator;
use towpath_plans::Side;
use towpath_plans::evidence::Actor;
use towpath_plans::transition::MoveKind;
use towpath_wire::client::admin::{CommitAs, CommittedOffset, NewTopic, create_topic, offset_commit};
use towpath_wire::client::{Client, TopicPartition};

use self::cluster::Cluster;
use crate::wait;
use crate::workers::{default_count, scale_to};

pub const FAMILY: &str = "product-views";
pub const LIMIT: Duration = Duration::from_secs(60);
pub const TOPIC: &str = "views";
pub const GROUP: &str = "ranker";
const TOPIC_CHECK_MS: u64 = 1_000;

pub fn partition() -> TopicPartition {
    TopicPartition::new(TOPIC, 0)
}

pub struct Estate<Target = Cluster> {
    pub source: Cluster,
    pub target: Target,
    pub service: Arc<Service>,
    pub folder: tempfile::TempDir,
}

impl Estate<Broker> {
    pub async fn stop(self) {
        self.service.close().await;
        self.target.stop().await;
        self.source.stop().await;
    }
}

impl Estate {
    /// The target behaves as a Kafka cluster. The source has a topic of one partition with these configs.
    pub async fn start(configs: &[(&str, &str)]) -> Estate {
        Estate::checking_topics_every(TOPIC_CHECK_MS, configs).await
    }

    pub async fn checking_topics_every(topic_check_ms: u64, configs: &[(&str, &str)]) -> Estate {
        let folder = tempfile::tempdir().unwrap();
        let source = Cluster::start(&folder.path().join("source"), false).await;
        let target = Cluster::start(&folder.path().join("target"), true).await;
        create_topic(&source.client, topic(configs)).await.unwrap();
        let service = serve_checking(&folder, &source, &target, topic_check_ms).await;
        Estate { source, target, service, folder }
    }

    /// Changes the configuration for the next restart.
    pub fn configure(&self, edit: impl FnOnce(&mut Value)) {
        let path = self.folder.path().join("service.yaml");
        let mut config: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        edit(&mut config);
        std::fs::write(path, config.to_string()).unwrap();
    }

    /// Workers that the test has attached itself do not join the new service.
    pub async fn restarted(self) -> Estate {
        let Estate { source, target, service, folder } = self;
        let workers = service.workers().members().len().min(default_count().unwrap());
        service.close().await;
        drop(service);
        let service =
            open_service(&std::fs::read_to_string(folder.path().join("service.yaml")).unwrap()).await;
        scale_to(&service, workers).await.unwrap();
        wait::until("the family to run", LIMIT, async || Ok(service.family(FAMILY).ok())).await.unwrap();
        Estate { source, target, service, folder }
    }

    pub async fn try_link(&self) -> OperationView {
        self.try_link_groups(&[GROUP]).await
    }

    /// `group` has the settings of the plan's group.
    pub async fn try_link_with(&self, group: &str) -> OperationView {
        self.try_link_plan(&format!("{{ name: {GROUP}, {group} }}")).await
    }

    pub async fn try_link_groups(&self, names: &[&str]) -> OperationView {
        let groups: Vec<String> =
            names.iter().map(|name| format!("{{ name: {name}, pause_max: 20s }}")).collect();
        self.try_link_plan(&groups.join(", ")).await
    }

    pub async fn try_link_plan(&self, groups: &str) -> OperationView {
        let plan = format!(
            "family: {FAMILY}\nsource: legacy\ntarget: cluster\ntopics: [{TOPIC}]\n\
             groups: [{groups}]\noffsets: translated\n\
             gates: {{ lag_max: 10m, uncompared_max: 10m }}\n"
        );
        self.service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await
    }

    pub async fn link(&self) {
        assert_done(&self.try_link().await);
    }

    pub async fn link_with(&self, group: &str) {
        assert_done(&self.try_link_with(group).await);
    }

    pub fn replicator(&self) -> Arc<Replicator> {
        self.service.family(FAMILY).unwrap().link.mirror.partition(&partition()).unwrap().replicator
    }

    /// Waits until the link has mirrored what `side` has before `end`.
    pub async fn mirrored(&self, side: Side, end: i64) {
        let replicator = self.replicator();
        wait::until("the mirror to catch up", LIMIT, async || {
            assert_eq!(replicator.halted(), None);
            Ok((replicator.positions().mirrored_to(side) >= end).then_some(()))
        })
        .await
        .unwrap();
    }

    /// Waits for the partition to halt, and returns the reason with its fix.
    pub async fn halted(&self) -> String {
        let replicator = self.replicator();
        let halt = wait::until("the halt", LIMIT, async || Ok(replicator.halted())).await.unwrap();
        format!("{}; fix: {}", halt.reason, halt.fix)
    }

    /// The differences that `status` lists.
    pub fn differences(&self) -> Vec<String> {
        let differences = self.service.family(FAMILY).unwrap().link.topic_sync.differences();
        differences.into_iter().map(|one| format!("{}: {}", one.what, one.outcome)).collect()
    }

    /// The group has no members, and this committed offset on the source.
    pub async fn commit(&self, offset: i64) {
        commit_offset(&self.source.client, GROUP, TOPIC, offset).await;
    }

    pub async fn assert_equal(&self) {
        assert_done(&self.service.diff(FAMILY, false, &request()).await.unwrap().ended().await);
    }

    pub async fn move_group(&self, verb: MoveKind) -> OperationView {
        let request = Request { accept_outage: true, ..request() };
        self.service.move_groups(verb, FAMILY, Some(GROUP), &request).await.unwrap().ended().await
    }

    pub async fn move_producers(&self, verb: MoveKind) -> OperationView {
        self.service.move_producers(verb, FAMILY, Direct::default(), &request()).await.unwrap().ended().await
    }

    pub async fn stop(self) {
        self.service.close().await;
        self.target.stop().await;
        self.source.stop().await;
    }
}

pub fn topic(configs: &[(&str, &str)]) -> NewTopic {
    configs.iter().fold(NewTopic::new(TOPIC, 1), |topic, (key, value)| topic.with_config(*key, *value))
}

pub async fn serve(folder: &tempfile::TempDir, source: &Cluster, target: &Cluster) -> Arc<Service> {
    serve_checking(folder, source, target, TOPIC_CHECK_MS).await
}

async fn serve_checking(
    folder: &tempfile::TempDir,
    source: &Cluster,
    target: &Cluster,
    topic_check_ms: u64,
) -> Arc<Service> {
    let clusters =
        json!({ "legacy": { "bootstrap": source.address }, "cluster": { "bootstrap": target.address } });
    let service = serve_in(folder.path(), &service_config(folder.path(), clusters, topic_check_ms)).await;
    scale_to(&service, default_count().unwrap()).await.unwrap();
    service
}

pub fn service_config(folder: &Path, clusters: Value, topic_check_ms: u64) -> Value {
    json!({
        "clusters": clusters,
        "store": format!("file://{}/journal", folder.display()),
        "data": folder.join("linker"),
        "limits": { "fetch_wait_ms": 100, "topic_check_ms": topic_check_ms },
    })
}

/// Keeps the configuration in `service.yaml`, for commands and for [`Estate::restarted`].
pub async fn serve_in(folder: &Path, config: &Value) -> Arc<Service> {
    std::fs::write(folder.join("service.yaml"), config.to_string()).unwrap();
    open_service(&config.to_string()).await
}

pub async fn open_service(config: &str) -> Arc<Service> {
    let config = ServiceConfig::parse(config, "service.yaml").unwrap();
    // A service that has just been closed releases its cache when its last task has ended.
    let open =
        async || Ok(Service::open(config.clone(), Env::real(), prometheus::Registry::new()).await.ok());
    wait::until("the service to open", LIMIT, open).await.unwrap()
}

/// Commits an offset of partition 0, without joining the group.
pub async fn commit_offset(client: &Client, group: &str, topic: &str, offset: i64) {
    let offset = CommittedOffset { offset, leader_epoch: -1, metadata: None };
    let offsets = [(TopicPartition::new(topic, 0), offset)].into();
    let results = offset_commit(client, group, &CommitAs::NonMember, &offsets).await.unwrap();
    assert!(results.values().all(Result::is_ok), "{results:?}");
}

#[track_caller]
pub fn assert_done(operation: &OperationView) {
    assert_eq!(operation.exit_code, Some(exit::DONE), "{operation:#?}");
}

pub fn request() -> Request {
    Request::by(Actor { name: "test".into(), authenticated: false, role: "unauthenticated".into() })
}
