//! The scan and its advice must not harm the other clients of a cluster.

use std::time::Duration;

use bytes::{BufMut, Bytes};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::{FetchRequest, GroupId, JoinGroupRequest, SyncGroupRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use serde_json::json;
use towpath_env::Env;
use towpath_linker::discovery::{DiscoveryConfig, ScanHooks, ScanOptions, scan};
use towpath_plans::discovery::{FindingKind, GroupingOptions, Inventory, TargetFacts, propose};
use towpath_tests::authority::Authority;
use towpath_tests::mirroring::{broker, connect};
use towpath_wire::client::admin::{NewTopic, QuotaEntity, alter_client_quotas, create_topics};
use towpath_wire::client::{Client, ClientConfig, ThrottleWatch, To};

use super::commands::add_acls;
use super::{commit, topic_with};
use crate::permissions::estate::bundled;

/// Makes `group` stable with one member that has no partitions.
async fn subscribe(client: &Client, group: &'static str, topics: &[&str]) {
    let text = StrBytes::from_static_str;
    let mut subscription = vec![0, 0];
    subscription.put_i32(topics.len() as i32);
    for topic in topics {
        subscription.put_i16(topic.len() as i16);
        subscription.put_slice(topic.as_bytes());
    }
    subscription.put_i32(-1);
    let protocol =
        JoinGroupRequestProtocol::default().with_name(text("range")).with_metadata(Bytes::from(subscription));
    let join = JoinGroupRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_session_timeout_ms(300_000)
        .with_rebalance_timeout_ms(300_000)
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![protocol]);
    // Version 3 admits a member at its first request.
    let joined = client.send_version(To::Coordinator(group.into()), join, 3).await.unwrap();
    let sync = SyncGroupRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_generation_id(joined.generation_id)
        .with_member_id(joined.member_id);
    assert_eq!(client.send_version(To::Coordinator(group.into()), sync, 2).await.unwrap().error_code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_with_a_certificate_knows_its_principal_and_locks_no_client_out() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let authority = Authority::new(folder.path()).unwrap();
    for name in ["broker", "towpath"] {
        authority.certify(name, false).unwrap();
    }
    let tls =
        json!({ "certificate": path("broker.pem"), "key": path("broker.key"), "client_ca": path("ca.pem") });
    let changes = json!({ "allow_everyone_if_no_acl_found": true, "listeners": [
        { "name": "ADMIN", "address": "127.0.0.1:0", "protocol": "PLAINTEXT" },
        { "name": "USERS", "address": "127.0.0.1:0", "protocol": "SSL", "tls": tls },
    ]});
    let (broker, cluster) = bundled(folder.path(), "source", changes).await;
    let admin = &cluster.admin;
    let hidden: Vec<String> = (0..21).map(|number| format!("t.{number}")).collect();
    let names = hidden.iter().map(String::as_str).chain(["a", "b"]);
    create_topics(admin, &Vec::from_iter(names.map(|name| NewTopic::new(name, 1))), false).await.unwrap();
    futures::future::join_all(hidden.iter().map(|group| commit(admin, group, &["b"]))).await;
    subscribe(admin, "joined", &["a", "missing", "t.0"]).await;
    // The prefix also denies one of the scan's two unused names.
    add_acls(
        admin,
        "--allow-principal User:shop --operation Read --resource-pattern-type prefixed --topic t --group t",
    )
    .await;
    add_acls(admin, "--allow-principal User:CN=towpath --operation All --topic a --topic b").await;

    let tls = json!({
        "ca": path("ca.pem"), "cert": path("towpath.pem"), "key": path("towpath.key"), "server_name": "localhost",
    });
    let security = serde_json::from_value(json!({ "protocol": "SSL", "tls": tls })).unwrap();
    let config = ClientConfig::new(&cluster.address, security);
    let options = ScanOptions { sample: Duration::ZERO, requests_per_s_max: 1_000, reads_records: false };
    let scanned =
        async || scan("legacy", config.clone(), &Env::real(), options, ScanHooks::default()).await.unwrap();
    let has_fix = |inventory: &Inventory, part: &str| {
        inventory.gaps.iter().any(|gap| gap.fix.contains(part) && gap.caveat.is_some())
    };

    let open = scanned().await;
    assert!(open.gaps.iter().all(|gap| !gap.fix.contains('*')), "{:#?}", open.gaps);
    assert!(has_fix(&open, "--topic 't.20'") && has_fix(&open, "--group 't.20'"), "{:#?}", open.gaps);
    assert_eq!(open.principal, "User:CN=towpath");
    assert_eq!(open.group("joined").unwrap().hidden_topics, ["t.0"]);
    let families = propose(&open, &TargetFacts::default(), &GroupingOptions::default()).families;
    assert_eq!(Vec::from_iter(families.iter().map(|family| &family.name)), ["b", "a"]);
    assert_eq!(families[1].findings[0].kind, FindingKind::ConsumesHiddenTopic);

    add_acls(admin, "--allow-principal User:shop --operation Read --topic * --group *").await;
    let closed = scanned().await;
    assert!(has_fix(&closed, "--topic '*'") && has_fix(&closed, "--group '*'"), "{:#?}", closed.gaps);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_reports_that_its_fetch_was_throttled() {
    let folder = tempfile::tempdir().unwrap();
    let source = broker(folder.path(), 0).await.unwrap();
    let admin = connect(&source.address().to_string()).await.unwrap();
    // The quota allows this batch once in its window of ten seconds.
    topic_with(&admin, "views", "delete", &[("k", &vec![7; 90_000])]).await;
    let entity = QuotaEntity([("client-id".to_owned(), Some("scan".to_owned()))].into());
    let limits = [("consumer_byte_rate".to_owned(), Some(10_000.0))].into();
    alter_client_quotas(&admin, &[(entity, limits)].into()).await.unwrap();

    let watch = ThrottleWatch::default();
    let config = ClientConfig { throttle_watch: Some(watch.clone()), ..admin.config().clone() };
    let client = Client::connect(config.with_client_id("scan"), Env::real()).await.unwrap();
    let partition = FetchPartition::default().with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default()
        .with_topic(TopicName(StrBytes::from_static_str("views")))
        .with_partitions(vec![partition]);
    let fetch = FetchRequest::default().with_topics(vec![topic]);
    for is_throttled in [false, true] {
        let response = client.send(To::Leader("views".into(), 0), fetch.clone()).await.unwrap();
        assert_eq!(response.throttle_time_ms > 0, is_throttled);
        assert_eq!(watch.take().as_millis(), response.throttle_time_ms as u128);
    }
    source.stop().await;
}

#[test]
fn the_service_fetches_no_records_for_its_scans_by_default() {
    assert!(!DiscoveryConfig::default().reads_records);
}
