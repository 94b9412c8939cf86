//! A service with an empty store replaces one that has moved a family's producers.

use std::path::Path;
use std::sync::Arc;

use towpath_api::{Request, exit};
use towpath_broker::{Broker, BrokerConfig, SourceConfig};
use towpath_env::Env;
use towpath_linker::producers::Direct;
use towpath_linker::service::Service;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::Operation;
use towpath_plans::gates::Risk;
use towpath_plans::transition::{GroupState, MoveKind};
use towpath_tests::mirroring::{connect, ends, produce};
use towpath_tests::transactional::{Producer, Protocol};
use towpath_tests::wait;
use towpath_wire::client::admin::{
    CommitAs, CommittedOffset, NewTopic, create_topic, offset_commit, offset_fetch_all,
};
use towpath_wire::client::{Client, TopicPartition};

use super::{FAMILY, LIMIT, Sides, request};

const PLAN: &str = "family: product-views\nsource: legacy\ntarget: towpath\ntopics: [views]\n\
    groups: [{ name: early, pause_max: 30s }, { name: late, pause_max: 30s }]\n";

fn views() -> TopicPartition {
    TopicPartition::new("views", 0)
}

fn without_members() -> Request {
    request().allowing(Risk::MembersReady).allowing(Risk::Memberless)
}

async fn done(operation: Result<Arc<Operation>, LinkerError>) {
    let ended = operation.unwrap().ended().await;
    assert_eq!(ended.exit_code, Some(exit::DONE), "{ended:#?}");
}

async fn client(broker: &Broker) -> Client {
    connect(&broker.address().to_string()).await.unwrap()
}

/// The service's claim on a family expires after five seconds.
async fn serve(folder: &Path, source: &Broker, target: &Broker) -> Arc<Service> {
    let text = format!(
        "clusters:\n  legacy: {{ bootstrap: \"{}\" }}\n  towpath: {{ bootstrap: \"{}\" }}\n\
         store: \"file://{2}/journal\"\ndata: \"{2}/linker\"\nlimits: {{ fetch_wait_ms: 100, topic_check_ms: 500 }}\n",
        source.address(),
        target.address(),
        folder.display(),
    );
    let config = ServiceConfig::parse(&text, "service.yaml").unwrap();
    Service::open(config, Env::real(), prometheus::Registry::new()).await.unwrap()
}

/// The group `early` and the producers have moved. The source has 15 of the target's 22 offsets.
async fn after_the_loss() -> Sides {
    let folder = tempfile::tempdir().unwrap();
    let config_of = |name| {
        let data = folder.path().join(name);
        let mut config = BrokerConfig { listen: ([127, 0, 0, 1], 0).into(), data, ..BrokerConfig::default() };
        config.groups.initial_rebalance_delay_ms = 0;
        config
    };
    let source = Broker::start(config_of("source"), Env::real()).await.unwrap();
    let legacy = SourceConfig { bootstrap: source.address().to_string(), ..SourceConfig::default() };
    let config = BrokerConfig { sources: [("legacy".to_owned(), legacy)].into(), ..config_of("target") };
    let target = Broker::start(config, Env::real()).await.unwrap();
    let on_source = client(&source).await;
    create_topic(&on_source, NewTopic::new("views", 1)).await.unwrap();
    produce(&on_source, &views(), 10).await.unwrap();
    let offsets = [(views(), CommittedOffset { offset: 4, leader_epoch: -1, metadata: None })].into();
    for group in ["early", "late"] {
        offset_commit(&on_source, group, &CommitAs::NonMember, &offsets).await.unwrap();
    }

    let lost = serve(&folder.path().join("lost"), &source, &target).await;
    done(lost.link("plan.yaml", PLAN, &request()).await).await;
    done(lost.move_groups(MoveKind::Cutover, FAMILY, Some("early"), &without_members()).await).await;
    let direct = Direct { accept: true, ..Direct::default() };
    done(lost.move_producers(MoveKind::Cutover, FAMILY, direct, &request()).await).await;
    let on_target = client(&target).await;
    // The source gets padding instead of the aborted record and its marker.
    let mut producer = Producer::new(&on_target, "till", Protocol::V1, LIMIT);
    producer.init().await.unwrap();
    producer.send(&[(views(), vec![("key".into(), "aborted".into())])].into()).await.unwrap();
    producer.abort().await.unwrap();
    produce(&on_target, &views(), 3).await.unwrap();
    await_end(&on_source, 15).await;
    lost.close().await;
    produce(&on_target, &views(), 7).await.unwrap();

    let service = serve(folder.path(), &source, &target).await;
    Sides { source, target, service, folder }
}

async fn await_end(source: &Client, end: i64) {
    let has_all = async || Ok((ends(source, "views").await? == [end]).then_some(()));
    wait::until("the write-back", LIMIT, has_all).await.unwrap();
}

async fn take_over(service: &Arc<Service>) -> Result<Arc<Operation>, LinkerError> {
    let link = async || match service.link("plan.yaml", PLAN, &request()).await {
        Err(error) if error.one_line().contains("is owned by") => Ok(None),
        result => Ok(Some(result)),
    };
    wait::until("the lost service's claim to expire", LIMIT, link).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_replacement_resumes_the_write_back_and_moves_every_group() {
    let sides = Box::pin(after_the_loss()).await;
    let service = &sides.service;
    done(take_over(service).await).await;
    assert_eq!(
        sides.groups(),
        [("early".into(), GroupState::OnTarget), ("late".into(), GroupState::OnSource)]
    );
    await_end(&client(&sides.source).await, 22).await;
    done(service.diff(FAMILY, false, &request()).await).await;

    done(service.move_groups(MoveKind::Cutover, FAMILY, Some("late"), &without_members()).await).await;
    let committed = offset_fetch_all(&client(&sides.target).await, "late", false).await.unwrap();
    assert_eq!(committed[&views()].offset, 4);
    done(service.move_groups(MoveKind::Rollback, FAMILY, Some("early"), &without_members()).await).await;
    let request = request().allowing(Risk::StrandedTransactions);
    done(service.move_producers(MoveKind::Rollback, FAMILY, Direct::default(), &request).await).await;
    sides.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_replacement_rejects_offsets_that_a_direct_write_has_shifted() {
    let sides = Box::pin(after_the_loss()).await;
    produce(&client(&sides.source).await, &views(), 1).await.unwrap();
    let error = take_over(&sides.service).await.err().unwrap().one_line();
    assert!(error.contains("the clusters differ at offset 15 of views-0"), "{error}");
    sides.stop().await;
}
