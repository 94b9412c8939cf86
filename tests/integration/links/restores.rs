//! What links see when the bundled broker is restored from a backup. The service shares the broker's store.

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use tokio::sync::watch;
use towpath_api::OperationView;
use towpath_broker::backup::{self, BackupOptions, Location};
use towpath_broker::{Broker, BrokerConfig, SourceConfig};
use towpath_env::Env;
use towpath_linker::producers::Direct;
use towpath_linker::service::{Service, Standby};
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::Operation;
use towpath_plans::evidence::verify;
use towpath_plans::gates::Risk;
use towpath_plans::transition::{GroupState, MoveKind};
use towpath_tests::estate::{assert_done, commit_offset, open_service, service_config};
use towpath_tests::mirroring::{connect, ends, produce};
use towpath_tests::ports::Port;
use towpath_tests::wait;
use towpath_wire::client::admin::{NewTopic, create_topic, delete_topics};
use towpath_wire::client::{Client, TopicPartition};

use super::{FAMILY, LIMIT, request};

const PLAN: &str = "family: product-views\nsource: legacy\ntarget: towpath\ntopics: [views]\n\
    groups: [{ name: ranker, pause_max: 30s }]\ngates: { lag_max: 10m, uncompared_max: 10m }\n";

/// What outlives the target. Its stores have the names `original` and `restored`.
struct Site {
    source: Broker,
    target_port: Port,
    folder: tempfile::TempDir,
}

impl Site {
    /// Both sides have 10 records, and the group is on the target.
    async fn in_migration() -> (Site, Broker, Arc<Service>) {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("source");
        let mut config = BrokerConfig { listen: ([127, 0, 0, 1], 0).into(), data, ..BrokerConfig::default() };
        config.groups.initial_rebalance_delay_ms = 0;
        let source = Broker::start(config, Env::real()).await.unwrap();
        let on_source = client(&source).await;
        create_topic(&on_source, NewTopic::new("views", 1)).await.unwrap();
        write(&source, 10).await.unwrap();
        commit_offset(&on_source, "ranker", "views", 4).await;
        let site = Site { source, target_port: Port::reserve().unwrap(), folder };
        let target = site.broker("original", &site.target_port).await;
        let service = site.serve("original").await;
        done(service.link("plan.yaml", PLAN, &request()).await).await;
        await_end(&target, 10).await;
        cut_over_group(&service).await;
        (site, target, service)
    }

    async fn location(&self, name: &str) -> Location {
        let url = format!("file://{}/{name}", self.folder.path().display());
        Location {
            store: towpath_shared_log::open_store(&url).await.unwrap(),
            url,
            role: towpath_shared_log::StoreRole::Main,
            env: Env::real(),
        }
    }

    async fn broker(&self, store: &str, port: &Port) -> Broker {
        let legacy = SourceConfig { bootstrap: self.source.address().to_string(), ..SourceConfig::default() };
        let mut config = BrokerConfig {
            listen: port.address().parse().unwrap(),
            data: self.folder.path().join(format!("data-{store}")),
            store: Some(self.location(store).await.url),
            sources: [("legacy".to_owned(), legacy)].into(),
            ..BrokerConfig::default()
        };
        // The broker then notices a backup within a second.
        config.storage.maintenance_interval = Duration::from_secs(1);
        Broker::start(config, Env::real()).await.unwrap()
    }

    async fn serve(&self, store: &str) -> Arc<Service> {
        // Otherwise the restored journal would receive the rollback of the previous service.
        let _ = std::fs::remove_file(self.folder.path().join("linker/undelivered-decisions.jsonl"));
        let clusters = json!({
            "legacy": { "bootstrap": self.source.address() },
            "towpath": { "bootstrap": self.target_port.address() },
        });
        let mut config = service_config(self.folder.path(), clusters, 500);
        config["store"] = json!(self.location(store).await.url);
        open_service(&config.to_string()).await
    }

    async fn back_up(&self, name: &str) {
        let options = BackupOptions {
            name: name.into(),
            keep: Some(Duration::ZERO),
            shares_disk: false,
            progress: watch::Sender::default(),
        };
        backup::create(&self.location("original").await, &self.location("backups").await, options)
            .await
            .unwrap();
    }

    async fn back_up_and_restore(&self) {
        self.back_up("last").await;
        let backups = self.location("backups").await;
        let last = backup::find_backup(&backups, "last").await.unwrap();
        let (original, restored) = (self.location("original").await, self.location("restored").await);
        backup::restore(&backups, last, &restored, Some(&original), watch::Sender::default()).await.unwrap();
    }

    async fn replace(&self, target: Broker) -> Broker {
        target.stop().await;
        self.broker("restored", &self.target_port).await
    }

    async fn stop(self, target: Broker, service: &Service) {
        service.close().await;
        target.stop().await;
        self.source.stop().await;
    }
}

async fn done(operation: Result<Arc<Operation>, LinkerError>) -> OperationView {
    let ended = operation.unwrap().ended().await;
    assert_done(&ended);
    ended
}

async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    wait::until(what, LIMIT, async || Ok(holds().await.then_some(()))).await.unwrap();
}

async fn client(broker: &Broker) -> Client {
    connect(&broker.address().to_string()).await.unwrap()
}

async fn write(broker: &Broker, count: usize) -> anyhow::Result<i64> {
    produce(&client(broker).await, &TopicPartition::new("views", 0), count).await
}

async fn end(broker: &Broker) -> i64 {
    ends(&client(broker).await, "views").await.unwrap()[0]
}

async fn await_end(broker: &Broker, offset: i64) {
    until("the link to copy the records", async || end(broker).await == offset).await;
}

async fn cut_over_group(service: &Arc<Service>) {
    let request = request().allowing(Risk::MembersReady).allowing(Risk::Memberless);
    done(service.move_groups(MoveKind::Cutover, FAMILY, None, &request).await).await;
}

async fn cut_over_producers(service: &Arc<Service>) {
    let direct = Direct { accept: true, ..Direct::default() };
    done(service.move_producers(MoveKind::Cutover, FAMILY, direct, &request()).await).await;
}

async fn roll_back_once_the_other_cluster_is_reported(service: &Arc<Service>) {
    let status = || json!(towpath_linker::service::status(service)).to_string();
    until("the status to name the cause", async || status().contains("now leads to cluster")).await;
    let state = || service.journal().recorded().families[FAMILY].groups["ranker"].state;
    assert_eq!(state(), GroupState::OnTarget);
    done(service.leave_lost_target(FAMILY, None, true, &request()).await).await;
    until("the rollback", async || matches!(state(), GroupState::SourceOnly | GroupState::OnSource)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_continues_after_the_store_of_a_stopped_broker_has_moved() {
    let (site, target, service) = Box::pin(Site::in_migration()).await;
    service.close().await;
    drop(service);
    target.stop().await;
    site.back_up_and_restore().await;
    let target = site.broker("restored", &site.target_port).await;
    let service = site.serve("restored").await;
    until("the family to start", async || service.family(FAMILY).is_ok()).await;
    write(&target, 2).await.unwrap();
    assert_eq!(end(&site.source).await, 12, "the broker still forwards");
    cut_over_producers(&service).await;
    write(&target, 3).await.unwrap();
    await_end(&site.source, 15).await;
    done(service.diff(FAMILY, true, &request()).await).await;
    site.stop(target, &service).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_service_mirrors_to_a_restored_cluster_until_the_family_is_linked_again() {
    let (site, target, running) = Box::pin(Site::in_migration()).await;
    site.back_up_and_restore().await;
    let target = site.replace(target).await;
    write(&site.source, 5).await.unwrap();
    roll_back_once_the_other_cluster_is_reported(&running).await;
    running.close().await;
    drop(running);
    let service = site.serve("restored").await;
    roll_back_once_the_other_cluster_is_reported(&service).await;
    assert_eq!(end(&target).await, 10);

    done(service.cancel(FAMILY, &request()).await).await;
    delete_topics(&client(&target).await, &["views"]).await.unwrap().remove("views").unwrap().unwrap();
    let target = site.replace(target).await;
    done(service.link("plan.yaml", PLAN, &request()).await).await;
    // Only this cancellation reaches the restored cluster, and deletes the group's old route.
    done(service.cancel(FAMILY, &request()).await).await;
    done(service.link("plan.yaml", PLAN, &request()).await).await;
    assert_eq!(write(&target, 1).await.unwrap(), 15, "the broker forwards again");
    done(service.diff(FAMILY, true, &request()).await).await;
    cut_over_group(&service).await;
    site.stop(target, &service).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_service_writes_back_from_a_restored_cluster() {
    let (site, target, running) = Box::pin(Site::in_migration()).await;
    cut_over_producers(&running).await;
    site.back_up_and_restore().await;
    write(&target, 2).await.unwrap();
    await_end(&site.source, 12).await;
    let target = site.replace(target).await;
    assert_eq!(write(&target, 5).await.unwrap(), 10);
    roll_back_once_the_other_cluster_is_reported(&running).await;
    running.close().await;
    drop(running);
    let service = site.serve("restored").await;
    roll_back_once_the_other_cluster_is_reported(&service).await;
    assert_eq!(end(&site.source).await, 12);
    site.stop(target, &service).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_evidence_of_a_completion_survives_a_restore() {
    let (site, target, service) = Box::pin(Site::in_migration()).await;
    cut_over_producers(&service).await;
    done(service.complete_family(FAMILY, &request()).await).await;

    let evidence = service.evidence_lines(FAMILY).await.unwrap();
    site.back_up_and_restore().await;
    service.close().await;
    drop(service);
    let target = site.replace(target).await;
    let service = site.serve("restored").await;
    until("the service to be ready", async || service.ready().is_ok()).await;
    verify(&service.evidence_bundle(FAMILY).await.unwrap(), None).unwrap();
    assert!(service.evidence_lines(FAMILY).await.unwrap().len() >= evidence.len());
    assert_eq!(write(&target, 1).await.unwrap(), 10);
    site.stop(target, &service).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_broker_beside_the_original_forwards_nothing() {
    let (site, target, service) = Box::pin(Site::in_migration()).await;
    site.back_up_and_restore().await;
    let port = Port::reserve().unwrap();
    let drill = site.broker("restored", &port).await;
    assert_eq!(write(&target, 1).await.unwrap(), 10);
    assert!(write(&drill, 1).await.is_err());
    assert_eq!(end(&site.source).await, 11);
    drill.stop().await;
    site.stop(target, &service).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_on_a_plain_copy_forwards_only_once_a_service_has_claimed_a_family_there() {
    let (site, target, service) = Box::pin(Site::in_migration()).await;
    service.close().await;
    drop(service);
    target.stop().await;
    for folders in [["original", "restored"], ["data-original", "data-restored"]] {
        assert!(
            Command::new("cp").arg("-r").args(folders).current_dir(&site.folder).status().unwrap().success()
        );
    }
    let forwards = async |broker: &Broker| until("forwarding", async || write(broker, 1).await.is_ok()).await;
    let target = site.broker("restored", &site.target_port).await;
    let port = Port::reserve().unwrap();
    let original = site.broker("original", &port).await;
    forwards(&original).await;
    original.stop().await;
    assert!(write(&target, 1).await.is_err());

    let service = site.serve("restored").await;
    forwards(&target).await;
    service.close().await;
    let target = site.replace(target).await;
    forwards(&target).await;
    assert_eq!(end(&site.source).await, 13);
    site.stop(target, &service).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_service_starts_on_a_restored_store_while_the_original_has_one() {
    let (site, target, service) = Box::pin(Site::in_migration()).await;
    site.back_up_and_restore().await;
    let open = async |store: &str| {
        let folder = tempfile::tempdir().unwrap();
        let mut config =
            service_config(folder.path(), json!({ "legacy": { "bootstrap": site.source.address() } }), 500);
        config["store"] = json!(site.location(store).await.url);
        let config = ServiceConfig::parse(&config.to_string(), "service.yaml").unwrap();
        Standby::open(config, Env::real(), Default::default()).await.map(drop)
    };
    assert!(open("restored").await.unwrap_err().to_string().contains("this store is a copy of"));
    std::os::unix::fs::symlink("original", site.folder.path().join("alias")).unwrap();
    open("alias").await.unwrap();
    service.close().await;
    open("restored").await.unwrap();
    site.stop(target, &service).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_is_unknown_until_the_backups_from_before_its_first_check_are_gone() {
    let (site, target, service) = Box::pin(Site::in_migration()).await;
    let waits = async || {
        let check = service.check_erasure(FAMILY, b"erased".to_vec(), None, request()).await;
        json!(check.unwrap().ended().await).to_string().contains("--forget")
    };
    site.back_up("before").await;
    assert!(waits().await);
    assert!(waits().await);
    site.back_up("after").await;
    assert!(!waits().await, "the first backup has expired");
    site.stop(target, &service).await;
}
