//! A link that loses one of its clusters keeps its groups safe on the other.

use kafka_protocol::messages::ApiKey;
use serde_json::json;
use towpath_broker::BrokerConfig;
use towpath_linker::service::Service;
use towpath_plans::Side;
use towpath_plans::gates::Risk;
use towpath_plans::transition::MoveKind;
use towpath_tests::estate::cluster::{Cluster, broker};
use towpath_tests::estate::{
    Estate, FAMILY, GROUP, LIMIT, TOPIC, assert_done, commit_offset, open_service, partition, request,
    serve_in, service_config, topic,
};
use towpath_tests::mirroring::{connect, produce};
use towpath_tests::wait;
use towpath_wire::client::Client;
use towpath_wire::client::admin::{create_topic, describe_groups, offset_fetch_all};
use towpath_wire::private::{GroupOp, LinkGroupRequest};

use super::kafka_target::member::Member;

/// The group's committed offset on the bundled broker, once it differs from `earlier`.
async fn next_synced_offset(service: &Service, earlier: Option<i64>) -> i64 {
    let link = service.family(FAMILY).unwrap().link.clone();
    let request = LinkGroupRequest { link: FAMILY.into(), group: GROUP.into(), op: GroupOp::Describe };
    wait::until("the offset to be synced", LIMIT, async || {
        let state = link.target.client.link_group(&request).await?.state.unwrap();
        Ok(state.offsets.first().map(|at| at.offset).filter(|offset| Some(*offset) != earlier))
    })
    .await
    .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_has_passed_a_stalled_mirror_resumes_at_the_end_of_the_target() {
    let folder = tempfile::tempdir().unwrap();
    let source = Cluster::start(&folder.path().join("source"), false).await;
    let target = broker(&folder.path().join("target"), BrokerConfig::default()).await;
    let at_target = connect(&target.address().to_string()).await.unwrap();
    let clusters =
        json!({ "legacy": { "bootstrap": source.address }, "towpath": { "bootstrap": target.address() } });
    let service = serve_in(folder.path(), &service_config(folder.path(), clusters, 1_000)).await;
    create_topic(&source.client, topic(&[])).await.unwrap();
    produce(&source.client, &partition(), 100).await.unwrap();
    commit_offset(&source.client, GROUP, TOPIC, 40).await;
    let plan = format!(
        "family: {FAMILY}\nsource: legacy\ntarget: towpath\ntopics: [{TOPIC}]\n\
         groups: [{GROUP}]\nlink: {{ sync_interval: 1s }}\n"
    );
    assert_done(&service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await);
    assert_done(&service.diff(FAMILY, false, &request()).await.unwrap().ended().await);
    assert_eq!(next_synced_offset(&service, None).await, 40);

    // The mirror's last response has shown no lag.
    assert_done(&service.pause(FAMILY, &request()).await.unwrap().ended().await);
    let _fetches = source.pause_requests(ApiKey::Fetch);
    produce(&source.client, &partition(), 50).await.unwrap();
    commit_offset(&source.client, GROUP, TOPIC, 150).await;
    assert_eq!(next_synced_offset(&service, Some(40)).await, 100);

    source.stop().await;
    let accepted = request().allowing(Risk::SourceLost).allowing(Risk::Unmoved);
    assert_done(&service.complete_family(FAMILY, &accepted).await.unwrap().ended().await);
    assert_eq!(produce(&at_target, &partition(), 80).await.unwrap(), 100);
    let committed = offset_fetch_all(&at_target, GROUP, false).await.unwrap();
    assert_eq!(committed[&partition()].offset, 100);
    service.close().await;
    target.stop().await;
}

/// Restarts the service without the cluster `lost`. A consumer then joins on the other cluster, where the rebalance ends
/// only if the holder takes part in it.
async fn assert_held_after_a_restart_without(lost: Side, estate: Estate) {
    let Estate { source, target, service, folder } = estate;
    service.close().await;
    drop(service);
    let (lost, remaining) = if lost == Side::Source { (source, target) } else { (target, source) };
    lost.stop().await;
    let service = open_service(&std::fs::read_to_string(folder.path().join("service.yaml")).unwrap()).await;
    let member = Member::join(&remaining, "late", "range", &[TOPIC]).await;
    await_held(&remaining.client).await;
    assert!(service.family(FAMILY).is_err(), "the family cannot start");
    assert_eq!(member.stop().await, [0; 0]);
    service.close().await;
    remaining.stop().await;
}

async fn await_held(client: &Client) {
    let group = wait::until("the rebalance to end", LIMIT, async || {
        let group = describe_groups(client, &[GROUP]).await?.remove(GROUP).and_then(Result::ok);
        Ok(group.filter(|group| group.state == "Stable"))
    });
    let members = group.await.unwrap().members;
    assert_eq!(members.len(), 2, "{members:#?}");
    assert!(members.iter().all(|member| member.assigned.is_empty()), "{members:#?}");
}

async fn linked_estate() -> Estate {
    let estate = Estate::start(&[]).await;
    produce(&estate.source.client, &partition(), 3).await.unwrap();
    estate.commit(1).await;
    estate.link().await;
    estate.assert_equal().await;
    estate
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_starts_without_the_source_renews_the_hold_on_a_kafka_target() {
    assert_held_after_a_restart_without(Side::Source, linked_estate().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_starts_without_the_target_renews_the_hold_on_the_source() {
    let estate = linked_estate().await;
    assert_done(&estate.move_group(MoveKind::Cutover).await);
    assert_held_after_a_restart_without(Side::Target, estate).await;
}
