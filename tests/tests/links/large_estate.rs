//! The families of a large cluster share its listings and surveys, and still see every change.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::{join_all, try_join_all};
use towpath_api::exit;
use towpath_broker::{Broker, BrokerConfig};
use towpath_env::Env;
use towpath_linker_groups::survey::{Denied, GroupSurvey};
use towpath_plans::transition::MoveKind;
use towpath_tests::daemon;
use towpath_tests::mirroring::{broker, connect};
use towpath_wire::client::admin::{NewTopic, create_topic};

use super::{FAMILY, Sides, request, serve};

const FAMILIES: usize = 12;

fn plan(family: usize, topics_of: usize) -> String {
    format!(
        "family: f{family}\nsource: legacy\ntarget: towpath\ntopics: [{{ pattern: 't{topics_of}-.*' }}]\n"
    )
}

async fn requests(broker: &Broker, api: &str) -> usize {
    let (_, metrics) = daemon::get(&broker.http_address().unwrap().to_string(), "/metrics").await.unwrap();
    let prefix = format!("towpath_broker_requests_total{{api=\"{api}\"}} ");
    let count = metrics.lines().find_map(|it| it.strip_prefix(prefix.as_str()));
    count.map_or(0, |count| count.parse().unwrap())
}

/// The DescribeQuorum requests stand for the shared observations, because only the gates send them.
#[tokio::test(flavor = "multi_thread")]
async fn the_groups_of_a_wave_share_the_observations_of_their_gates() {
    for count in [16, 32] {
        let folder = tempfile::tempdir().unwrap();
        let listen = ([127, 0, 0, 1], 0).into();
        let data = folder.path().join("source");
        let mut config = BrokerConfig { listen, http: Some(listen), data, ..BrokerConfig::default() };
        config.groups.initial_rebalance_delay_ms = 0;
        let source = Broker::start(config, Env::real()).await.unwrap();
        let target = broker(&folder.path().join("target"), 0).await.unwrap();
        let client = connect(&source.address().to_string()).await.unwrap();
        create_topic(&client, NewTopic::new("views", 1)).await.unwrap();
        let service = serve(folder.path(), &source, &target).await;
        let sides = Sides { source, target, service, folder };
        let groups = Vec::from_iter((0..count).map(|number| format!("g{number}")));
        assert_eq!(sides.link(&groups.join(", ")).await.exit_code, Some(exit::DONE));

        let running = sides.service.family(FAMILY).unwrap();
        let request = request();
        let before = requests(&sides.source, "DescribeQuorum").await;
        join_all(running.movers.values().map(|mover| mover.blocked(MoveKind::Cutover, &request))).await;
        let sent = requests(&sides.source, "DescribeQuorum").await - before;
        assert!((1..count * 3 / 4).contains(&sent), "{sent} requests for {count} groups");
        drop(running);
        sides.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_checks_share_their_requests_and_a_later_check_sees_a_new_topic() {
    let folder = tempfile::tempdir().unwrap();
    let listen = ([127, 0, 0, 1], 0).into();
    let config = BrokerConfig {
        listen,
        http: Some(listen),
        data: folder.path().join("source"),
        ..BrokerConfig::default()
    };
    let source = Broker::start(config, Env::real()).await.unwrap();
    let target = broker(&folder.path().join("target"), 0).await.unwrap();
    let client = connect(&source.address().to_string()).await.unwrap();
    let create =
        async |name: &str, partitions| create_topic(&client, NewTopic::new(name, partitions)).await.unwrap();
    create("wide", 2_001).await;
    for family in 0..FAMILIES {
        create(&format!("t{family}-a"), 1).await;
    }
    let service = serve(folder.path(), &source, &target).await;
    let plans = Vec::from_iter((0..FAMILIES).map(|family| plan(family, family)));

    let checked = try_join_all(plans.iter().map(|plan| service.check("plan.yaml", plan, &[]))).await.unwrap();
    let listings = BTreeSet::from_iter(checked.iter().map(|it| Arc::as_ptr(&it.listings.source)));
    assert!(listings.len() <= FAMILIES / 2, "{} listings", listings.len());

    let survey = GroupSurvey::default();
    let before = requests(&source, "ListGroups").await;
    join_all(checked.iter().map(|it| survey.refresh(&it.source, Denied::Retry))).await;
    assert_eq!(
        requests(&source, "ListGroups").await - before,
        2,
        "the first caller's, and one for all that came later"
    );

    create("t0-b", 1).await;
    assert_eq!(service.check("plan.yaml", &plans[0], &[]).await.unwrap().topics, ["t0-a", "t0-b"]);

    let request = request();
    for link in
        try_join_all(plans.iter().map(|plan| service.link("plan.yaml", plan, &request))).await.unwrap()
    {
        assert_eq!(link.ended().await.exit_code, Some(exit::DONE));
    }
    let conflict = service.check("plan.yaml", &plan(FAMILIES, 3), &[]).await.err().unwrap().to_string();
    assert!(conflict.contains("topic t3-a is already mirrored by family f3"), "{conflict}");

    create("t1-b", 1).await;
    let link = service.family("f1").unwrap().link.clone();
    link.follow.sync_topics().await.unwrap();
    assert_eq!(Vec::from_iter(link.mirror.topics()), ["t1-a", "t1-b"]);
    Sides { source, target, service, folder }.stop().await;
}
