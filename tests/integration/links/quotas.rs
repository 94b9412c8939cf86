//! The source's quotas: forwarded producers keep their own, `discover` compares Towpath's, and the status
//! shows throttling.

use futures::future::join_all;
use kafka_protocol::messages::ProduceResponse;
use towpath_api::ThrottledClient;
use towpath_env::Env;
use towpath_plans::discovery::{FindingKind, FindingSeverity};
use towpath_tests::mirroring::{broker, connect, produce};
use towpath_tests::wait;
use towpath_wire::batch::BatchBuilder;
use towpath_wire::client::admin::{NewTopic, QuotaEntity, alter_client_quotas, create_topic};
use towpath_wire::client::{Client, Records, To};
use towpath_wire::private::{LinkTopicsRequest, TopicsOp};

use super::discovery::commands::discover;
use super::own_writes::{first_partition, forwarding};
use super::{FAMILY, LIMIT, Sides};

/// `client_id` is `None` for the default of all client IDs.
async fn set_quota(admin: &Client, client_id: Option<&str>, key: &str, limit: f64) {
    let entity = QuotaEntity([("client-id".to_owned(), client_id.map(str::to_owned))].into());
    let limits = [(key.to_owned(), Some(limit))].into();
    let outcomes = alter_client_quotas(admin, &[(entity, limits)].into()).await.unwrap();
    assert!(outcomes.values().all(Result::is_ok), "{outcomes:?}");
}

/// Produces one record of this size on a new connection.
async fn produce_as(cluster: &Client, client_id: &str, bytes: usize) -> ProduceResponse {
    let config = cluster.config().clone().with_client_id(client_id);
    let connection = cluster.connection_with(To::Leader("views".into(), 0), &config).await.unwrap();
    let mut batch = BatchBuilder::new(0);
    batch.append(Env::real().now_ms(), None, Some(&vec![7; bytes]), &[]);
    let records = Records { topic: "views".into(), partition: 0, batches: batch.build().unwrap().freeze() };
    let pending = connection.begin_produce(-1, LIMIT, [&records]).await.unwrap();
    let response = pending.wait_within(LIMIT).await.unwrap();
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0, "{response:?}");
    response
}

async fn throttled(sides: &Sides) -> Vec<ThrottledClient> {
    let running = sides.service.family(FAMILY).unwrap();
    let listed =
        async || Ok(Some(towpath_linker::status::family(&running).throttled).filter(|it| !it.is_empty()));
    wait::until("the status to show throttling", LIMIT, listed).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_producer_delays_no_other_and_the_status_names_it() {
    let (sides, source, target) = forwarding(NewTopic::new("views", 1), |_| ()).await;
    // Each client ID may send 10 kB at once.
    set_quota(&source, None, "producer_byte_rate", 1_000.0).await;
    let bulk = produce_as(&target, "bulk", 500_000).await;
    assert!(bulk.throttle_time_ms > 400_000, "{bulk:?}");

    // There are more clients than connections to the source, and their responses overtake each other.
    let names: Vec<String> = (0..100).map(|number| format!("web-{number}")).collect();
    for _ in 0..3 {
        let responses = join_all(names.iter().map(|name| produce_as(&target, name, 1_000))).await;
        assert!(responses.iter().all(|response| response.throttle_time_ms == 0));
    }
    let describe = LinkTopicsRequest {
        link: FAMILY.into(),
        topics: vec!["views".into()],
        op: TopicsOp::Describe,
        check_forwarding: None,
    };
    let range = target.link_topics(&describe).await.unwrap().topics[0].forwarded[0];
    assert_eq!((range.from, range.to, range.passed_over_ms), (0, 301, 0), "no offset is a direct write");

    let expected = ThrottledClient {
        cluster: "legacy".into(),
        client_id: "bulk".into(),
        is_forwarded: true,
        request: "Produce".into(),
        throttle_ms: bulk.throttle_time_ms as u64,
    };
    assert_eq!(throttled(&sides).await, [expected]);
    sides.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_shows_that_the_source_throttles_the_mirror() {
    let (sides, source, _) = forwarding(NewTopic::new("views", 1), |_| ()).await;
    set_quota(&source, Some("towpath-link"), "consumer_byte_rate", 1_000.0).await;
    for _ in 0..4 {
        produce_as(&source, "shop", 9_000).await;
    }
    let [mirror] = &throttled(&sides).await[..] else { panic!("only one client has a quota") };
    let sentence = mirror.to_string();
    assert!(sentence.starts_with("legacy throttles Towpath's client \"towpath-link\": "), "{sentence}");
    assert_eq!(mirror.request, "Fetch");
    sides.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn discover_warns_of_the_quotas_of_both_clusters() {
    let folder = tempfile::tempdir().unwrap();
    let source = broker(&folder.path().join("source"), 0).await.unwrap();
    let target = broker(&folder.path().join("target"), 0).await.unwrap();
    let on_source = connect(&source.address().to_string()).await.unwrap();
    let on_target = connect(&target.address().to_string()).await.unwrap();
    create_topic(&on_source, NewTopic::new("views", 1)).await.unwrap();
    produce(&on_source, &first_partition(), 1_000).await.unwrap();
    set_quota(&on_source, Some("towpath-link"), "consumer_byte_rate", 1.0).await;
    set_quota(&on_target, Some("towpath-link-diff"), "consumer_byte_rate", 1.0).await;

    let arguments =
        format!("--bootstrap {} --target-bootstrap {} --sample 1ms", source.address(), target.address());
    let mut findings = discover(folder.path(), &arguments).await.proposal.families.remove(0).findings;
    findings.retain(|finding| {
        finding.kind == FindingKind::Quotas && finding.severity == FindingSeverity::Warning
    });
    let [mirror, diff] = &findings[..] else { panic!("{findings:#?}") };
    assert!(mirror.message.contains("client-id=towpath-link limits the mirror"), "{mirror:?}");
    assert!(diff.message.starts_with("on target, ") && diff.message.contains("limits the diff"), "{diff:?}");
    target.stop().await;
    source.stop().await;
}
