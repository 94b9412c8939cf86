//! The bundled broker becomes the only copy of replicated topics only if its store and its WAL are in a bucket.

use serde_json::json;
use towpath_api::{OperationView, Outcome, Request, exit};
use towpath_broker::{BrokerConfig, WalKind};
use towpath_linker::producers::Direct;
use towpath_plans::gates::Risk;
use towpath_plans::transition::MoveKind;
use towpath_tests::estate::cluster::Cluster;
use towpath_tests::estate::{Estate, assert_done, partition, serve_in, service_config, topic};
use towpath_tests::mirroring::produce;
use towpath_wire::client::admin::create_topic;

use crate::discovery::commands::towpath;
use crate::{FAMILY, request};

const BUCKET: Option<&str> = Some("memory://");

/// The source behaves as a Kafka cluster. Also returns the warnings of `link`.
async fn linked(source_replicas: i32, store: Option<&str>, wal: WalKind) -> (Estate, String) {
    let folder = tempfile::tempdir().unwrap();
    let source = Cluster::start(&folder.path().join("source"), true).await;
    source.rules.lock().followers = source_replicas - 1;
    let config =
        BrokerConfig { store: store.map(str::to_owned), wal: Some(wal), ..source.forwarding_config() };
    let target = Cluster::without_proxy(&folder.path().join("target"), config).await;
    create_topic(&source.client, topic(&[])).await.unwrap();
    produce(&source.client, &partition(), 3).await.unwrap();
    let clusters =
        json!({ "legacy": { "bootstrap": source.address }, "modern": { "bootstrap": target.address } });
    let service = serve_in(folder.path(), &service_config(folder.path(), clusters, 200)).await;
    let plan = format!(
        "family: {FAMILY}\nsource: legacy\ntarget: modern\ntopics: [views]\ngates: {{ lag_max: 10m, uncompared_max: 10m }}\n"
    );
    let linked = service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await;
    let Some(Outcome::Link(outcome)) = linked.outcome else { panic!("{linked:#?}") };
    assert_done(&service.diff(FAMILY, false, &request()).await.unwrap().ended().await);
    (Estate { source, target, service, folder }, outcome.warnings.join("\n"))
}

async fn cut_over(estate: &Estate, request: &Request) -> OperationView {
    let direct = Direct { accept: true, ..Direct::default() };
    estate.service.move_producers(MoveKind::Cutover, FAMILY, direct, request).await.unwrap().ended().await
}

async fn complete(estate: &Estate, request: &Request) -> OperationView {
    estate.service.complete_family(FAMILY, request).await.unwrap().ended().await
}

#[track_caller]
fn assert_blocked(operation: &OperationView, cause: &str) {
    assert_eq!(operation.exit_code, Some(exit::GATE_FAILED), "{operation:#?}");
    let problem = operation.problem.as_ref().unwrap();
    assert!(problem.contains(cause) && problem.contains("--accept durability"), "{problem}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_or_a_wal_on_one_disk_needs_one_override_for_three_replicas() {
    for (store, wal, cause) in [
        (None, WalKind::Object, "store is a folder"),
        (BUCKET, WalKind::Disk, "write-ahead log is on one disk"),
    ] {
        let (estate, warnings) = linked(3, store, wal).await;
        assert_blocked(&cut_over(&estate, &request()).await, cause);
        assert!(warnings.contains(cause), "{warnings}");
        assert_done(&cut_over(&estate, &request().allowing(Risk::Durability)).await);
        assert_done(&complete(&estate, &request()).await);
        estate.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_needs_no_override_for_three_replicas() {
    let (estate, warnings) = linked(3, BUCKET, WalKind::Object).await;
    assert!(!warnings.contains("durability"), "{warnings}");
    assert_done(&cut_over(&estate, &request()).await);
    assert_done(&complete(&estate, &request()).await);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_that_are_added_after_the_producer_cutover_block_the_completion() {
    let (estate, _) = linked(1, None, WalKind::Disk).await;
    assert_done(&cut_over(&estate, &request()).await);
    assert_done(&complete(&estate, &Request { dry_run: true, ..request() }).await);
    estate.source.rules.lock().followers = 2;
    assert_blocked(&complete(&estate, &request()).await, "store is a folder");
    assert_done(&complete(&estate, &request().allowing(Risk::Durability)).await);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn discover_asks_for_a_bucket_only_if_the_source_has_replicas() {
    let estate = Estate::start(&[]).await;
    produce(&estate.source.client, &partition(), 1).await.unwrap();
    estate.commit(1).await;
    for followers in [0, 2] {
        estate.source.rules.lock().followers = followers;
        let arguments = format!(
            "discover --bootstrap {} --rate 1000 --sample 1ms --plans plans-{followers}",
            estate.source.address
        );
        let text = towpath(estate.folder.path(), &arguments).await.unwrap();
        assert_eq!(text.contains("s3://BUCKET/PREFIX"), followers > 0, "{text}");
    }
    estate.stop().await;
}
