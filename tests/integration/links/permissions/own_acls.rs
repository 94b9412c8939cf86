//! The ACLs that Towpath writes or needs on the source, apart from copies.

use serde_json::json;
use towpath_api::Request;
use towpath_linker::producers::Direct;
use towpath_plans::Side;
use towpath_plans::acls::{Operation, ResourceType};
use towpath_plans::transition::MoveKind;
use towpath_tests::estate::{assert_done, request};

use super::Brokers;
use super::estate::{Acl, FAMILY, RestrictedService, bundled, forwarding_to, producer_at_source};
use super::migration::Command;

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_keeps_the_owners_denial_and_does_not_open_the_topic() {
    let folder = tempfile::tempdir().unwrap();
    let settings = json!({
        "producer_ids_from_zero": true, "allow_everyone_if_no_acl_found": true,
        "super_users": ["User:ANONYMOUS", "User:towpath", "User:forwarder"],
    });
    let (at_source, source) = bundled(folder.path(), "source", settings).await;
    let (at_target, target) = bundled(folder.path(), "target", forwarding_to(folder.path(), &source)).await;
    let estate = RestrictedService::start(folder.path(), source, target, false, "").await;
    let grant = Acl { principal: "User:worker".into(), ..producer_at_source() };
    let denial = Acl { allows: false, ..grant.clone() };
    estate.add([&grant, &denial]).await;
    estate.succeeds(Command::Link).await;
    estate.both_sides_end_at(10).await;
    let cut_over = async || {
        let direct = Direct { accept: true, deny: true, ..Direct::default() };
        let request = Request { accept_outage: true, ..request() };
        let moved = estate.service.move_producers(MoveKind::Cutover, FAMILY, direct, &request).await;
        assert_done(&moved.unwrap().ended().await);
    };
    cut_over().await;
    estate.move_producers_when_ready(MoveKind::Rollback).await;
    estate.produce_as("worker", folder.path(), Side::Source).await.unwrap_err();

    cut_over().await;
    estate.remove([&grant, &denial, &producer_at_source()]).await;
    estate.remove(estate.granted.iter().filter(|acl| acl.side == Side::Source)).await;
    estate.move_producers_when_ready(MoveKind::Rollback).await;
    let written = estate.produce_as("ranker", folder.path(), Side::Source).await;
    assert!(written.is_err(), "the topic has lost its last ACL");
    Brokers { brokers: [at_target, at_source], folder }.stop(estate).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_printed_permissions_let_the_link_read_the_claims_on_its_source() {
    let (brokers, estate) = Brokers::start(json!({})).await;
    assert!(estate.optional.iter().any(|acl| acl.side == Side::Source && acl.name == "__towpath-claims"));
    brokers.stop(estate).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_without_acls_moves_to_a_target_that_allows_everyone() {
    let (brokers, mut estate) = Brokers::start(json!({ "allow_everyone_if_no_acl_found": true })).await;
    estate.add(&estate.optional).await;
    let is_on_resource = |acl: &&Acl| acl.side == Side::Target && acl.kind != ResourceType::Cluster;
    estate.remove(estate.granted.iter().chain(&estate.optional).filter(is_on_resource)).await;
    estate.remove([&producer_at_source()]).await;
    let forwarder = |acl: &&Acl| acl.principal == "User:forwarder";
    estate.remove(estate.granted.iter().chain(&estate.optional).filter(forwarder)).await;
    let of_cluster = Acl {
        side: Side::Target,
        principal: "User:towpath".into(),
        kind: ResourceType::Cluster,
        name: "kafka-cluster".into(),
        operation: Operation::Alter,
        ..producer_at_source()
    };
    estate.add([&of_cluster]).await;
    estate.plan.push_str("security: copy\n");
    estate.succeeds(Command::Link).await;
    estate.both_sides_end_at(10).await;
    let dry_run = Request { dry_run: true, ..request() };
    let moved = estate.service.move_groups(MoveKind::Cutover, FAMILY, None, &dry_run).await;
    let problem = moved.unwrap().ended().await.problem.unwrap_or_default();
    assert!(!problem.contains("access"), "{problem}");
    brokers.stop(estate).await;
}
