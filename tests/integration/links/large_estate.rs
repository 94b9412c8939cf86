//! The families of a large cluster share its listings and surveys, and still see every change.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use futures::future::{join_all, try_join_all};
use towpath_api::exit;
use towpath_broker::{Broker, BrokerConfig};
use towpath_env::Env;
use towpath_linker_groups::survey::{Denied, GroupSurvey};
use towpath_plans::transition::MoveKind;
use towpath_tests::mirroring::{broker, connect, produce};
use towpath_tests::{daemon, diffing, wait};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{CommitAs, CommittedOffset, NewTopic, create_topic, offset_commit};

use super::{FAMILY, LIMIT, Sides, request, serve};

const FAMILIES: usize = 12;
const SHARED_BY_GATES: [&str; 3] = ["DescribeAcls", "DescribeCluster", "DescribeQuorum"];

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

fn objects(folder: &Path) -> usize {
    let paths = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    paths.map(|path| if path.is_dir() { objects(&path) } else { 1 }).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_groups_of_a_wave_share_the_observations_of_their_gates_and_their_store_writes() {
    // A group that moves alone needs about twelve writes. The first eight groups share theirs only with each other.
    for (count, writes_per_group) in [(16, 11), (32, 9)] {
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
        let id = TopicPartition::new("views", 0);
        produce(&client, &id, 3).await.unwrap();
        let offsets = [(id, CommittedOffset { offset: 1, leader_epoch: -1, metadata: None })].into();
        let mut groups = Vec::new();
        for number in 0..count {
            offset_commit(&client, &format!("g{number}"), &CommitAs::NonMember, &offsets).await.unwrap();
            groups.push(format!("{{ name: g{number}, pause_max: 30s }}"));
        }
        // The time limits of the gates are not part of the claim.
        let plan = format!(
            "family: {FAMILY}\nsource: legacy\ntarget: towpath\ntopics: [views]\ngroups: [{}]\n\
             gates: {{ lag_max: 10m, uncompared_max: 10m }}\n",
            groups.join(", ")
        );
        let linked = sides.service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await;
        assert_eq!(linked.exit_code, Some(exit::DONE), "{:?}", linked.problem);

        let running = sides.service.family(FAMILY).unwrap();
        let request = request();
        let count_requests = || join_all(SHARED_BY_GATES.map(|api| requests(&sides.source, api)));
        let evaluate = || join_all(running.movers.values().map(|it| it.blocked(MoveKind::Cutover, &request)));
        // A group that still waits for the mirror, the diff or stable offsets would fall out of step.
        let ready = wait::until("the gates of all groups to pass", LIMIT, async || {
            Ok(evaluate().await.iter().all(Option::is_none).then_some(()))
        });
        ready.await.unwrap();
        let before = count_requests().await;
        evaluate().await;
        let after = count_requests().await;
        for (index, api) in SHARED_BY_GATES.into_iter().enumerate() {
            let sent = after[index] - before[index];
            assert!((1..count).contains(&sent), "{sent} {api} requests for {count} groups");
        }

        let store = sides.folder.path().join("journal");
        let count_writes = || objects(&store.join("linker/journal")) + objects(&store.join("evidence"));
        let before = count_writes();
        let cutover = sides.service.move_groups(MoveKind::Cutover, FAMILY, None, &request).await.unwrap();
        let ended = cutover.ended().await;
        assert_eq!(ended.exit_code, Some(exit::DONE), "{:?}", ended.problem);
        let writes = count_writes() - before;
        assert!((1..writes_per_group * count).contains(&writes), "{writes} store writes for {count} groups");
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

    // The service lists the groups too, so it starts after this count.
    let address = source.address().to_string();
    let callers = try_join_all((0..FAMILIES).map(|_| diffing::cluster("legacy", &address))).await.unwrap();
    let survey = GroupSurvey::default();
    let before = requests(&source, "ListGroups").await;
    join_all(callers.iter().map(|cluster| survey.refresh(cluster, Denied::Retry))).await;
    assert_eq!(
        requests(&source, "ListGroups").await - before,
        2,
        "the first caller's, and one for all that came later"
    );

    let service = serve(folder.path(), &source, &target).await;
    let plans = Vec::from_iter((0..FAMILIES).map(|family| plan(family, family)));

    let checked = try_join_all(plans.iter().map(|plan| service.check("plan.yaml", plan, &[]))).await.unwrap();
    let listings = BTreeSet::from_iter(checked.iter().map(|it| Arc::as_ptr(&it.listings.source)));
    assert!(listings.len() <= FAMILIES / 2, "{} listings", listings.len());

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
    link.topic_sync.sync_topics().await.unwrap();
    assert_eq!(Vec::from_iter(link.mirror.topics()), ["t1-a", "t1-b"]);
    Sides { source, target, service, folder }.stop().await;
}
