//! The source requires a login and has ACLs. No record reaches a more open target until a person accepts that.

use std::path::Path;
use std::sync::Arc;

use serde_json::{Value, json};
use tokio::net::TcpListener;
use towpath_api::{MigrateBody, OperationView, PlanText, Request, exit};
use towpath_broker::Broker;
use towpath_linker::service::Service;
use towpath_plans::gates::Risk;
use towpath_tests::estate::cluster::hide_private_apis;
use towpath_tests::estate::{assert_done, request, serve_in, service_config};
use towpath_tests::mirroring::produce;
use towpath_tests::wait;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{NewTopic, OffsetSpec, create_topic, list_offset};

use super::estate::{Cluster, FAMILY, LIMIT, TOPIC, bundled, listeners, login};
use crate::discovery::commands::add_acls;
use crate::starvation::raised;

const PLAN: &str =
    "family: product-views\nsource: legacy\ntarget: modern\ntopics: [{ pattern: 'views.*' }]\n";
const LATE: &str = "views-eu";

fn privileged() -> Value {
    json!(["User:ANONYMOUS", "User:towpath"])
}

async fn start_source(folder: &Path) -> (Broker, Cluster) {
    let settings = json!({ "producer_ids_from_zero": true, "super_users": privileged() });
    let (broker, source) = bundled(folder, "source", settings).await;
    add_topic(&source, TOPIC).await;
    (broker, source)
}

async fn add_topic(source: &Cluster, name: &str) {
    add_acls(&source.admin, &format!("--allow-principal User:ranker --operation Read --topic {name}")).await;
    create_topic(&source.admin, NewTopic::new(name, 1)).await.unwrap();
    produce(&source.admin, &TopicPartition::new(name, 0), 3).await.unwrap();
}

fn with_login(folder: &Path, cluster: &Cluster) -> Value {
    json!({ "bootstrap": cluster.address, "security": login(folder, "towpath") })
}

async fn serve(folder: &Path, source: &Cluster, target: Value) -> Arc<Service> {
    let clusters = json!({ "legacy": with_login(folder, source), "modern": target });
    let service = serve_in(folder, &service_config(folder, clusters, 100)).await;
    wait::until("the families to run", LIMIT, async || Ok(service.ready().ok())).await.unwrap();
    service
}

async fn link(service: &Arc<Service>, request: &Request) -> OperationView {
    service.link("plan.yaml", PLAN, request).await.unwrap().ended().await
}

async fn has_topic(cluster: &Cluster, name: &str) -> bool {
    cluster.admin.metadata_all().await.unwrap().topics.contains_key(name)
}

async fn await_end(cluster: &Cluster, topic: &str, end: i64) {
    let has_end = async || {
        let listed = list_offset(&cluster.admin, &TopicPartition::new(topic, 0), OffsetSpec::Latest).await;
        Ok(listed.ok().filter(|listed| listed.offset == end))
    };
    wait::until("the records to be mirrored", LIMIT, has_end).await.unwrap();
}

async fn assert_link_needs_override(folder: &Path, target: &Cluster, address: Value, cause: &str) {
    let (at_source, source) = start_source(folder).await;
    let service = serve(folder, &source, address).await;
    let dry_run = Request { dry_run: true, ..request() };
    let plans = vec![PlanText { file: "plan.yaml".into(), yaml: PLAN.into() }];
    let body = MigrateBody { plans, ..MigrateBody::default() };
    let migration = service.migrate(FAMILY, &body, &dry_run).await.unwrap().ended().await;
    for blocked in [migration, link(&service, &dry_run).await, link(&service, &request()).await] {
        assert_eq!(blocked.exit_code, Some(exit::GATE_FAILED), "{blocked:#?}");
        assert_eq!(blocked.overrides, [Risk::OpenTarget.into()]);
        assert!(blocked.problem.as_ref().unwrap().contains(cause), "{blocked:#?}");
    }
    assert!(!has_topic(target, TOPIC).await);

    assert_done(&link(&service, &request().allowing(Risk::OpenTarget)).await);
    await_end(target, TOPIC, 3).await;
    service.close().await;
    at_source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bundled_broker_without_logins_gets_no_protected_topic() {
    let folder = tempfile::tempdir().unwrap();
    let settings = json!({ "authorizer": "none", "link_principals": ["User:ANONYMOUS"] });
    let (broker, target) = bundled(folder.path(), "target", settings).await;
    let address = json!({ "bootstrap": target.admin.config().bootstrap[0] });
    assert_link_needs_override(folder.path(), &target, address, "needs no login").await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kafka_without_an_authorizer_gets_no_protected_topic() {
    let folder = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let settings = json!({ "authorizer": "none", "listeners": listeners(Some(&address)) });
    let (broker, mut target) = bundled(folder.path(), "target", settings).await;
    let proxy = hide_private_apis(listener, target.address.parse().unwrap());
    target.address = address;
    assert_link_needs_override(
        folder.path(),
        &target,
        with_login(folder.path(), &target),
        "has no authorizer",
    )
    .await;
    proxy.abort();
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exposed_topic_that_joins_later_waits_for_a_person_also_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let (at_source, source) = start_source(folder).await;
    let (at_target, target) = bundled(folder, "target", json!({ "super_users": privileged() })).await;
    add_acls(&target.admin, &format!("--allow-principal User:* --operation Read --topic {LATE}")).await;
    let mut service = serve(folder, &source, with_login(folder, &target)).await;
    assert_done(&link(&service, &request()).await);
    add_topic(&source, LATE).await;
    for end in [4, 5] {
        raised(&service, |alarm| {
            alarm.cause.contains(LATE) && alarm.fix.text.contains("--accept open-target")
        })
        .await;
        produce(&source.admin, &TopicPartition::new(TOPIC, 0), 1).await.unwrap();
        await_end(&target, TOPIC, end).await;
        assert!(!has_topic(&target, LATE).await);
        service.close().await;
        drop(service);
        service = serve(folder, &source, with_login(folder, &target)).await;
    }
    assert_eq!(link(&service, &request()).await.exit_code, Some(exit::GATE_FAILED));

    assert_done(&link(&service, &request().allowing(Risk::OpenTarget)).await);
    await_end(&target, LATE, 3).await;
    service.close().await;
    at_target.stop().await;
    at_source.stop().await;
}
