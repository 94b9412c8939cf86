//! The backlog of a distant source is fetched over several connections.

use std::time::Duration;

use towpath_tests::mirroring::{ends, partitions, produce};
use towpath_tests::{wait, workers};
use towpath_wire::client::admin::{NewTopic, create_topic};

use super::{Estate, FAMILY, LIMIT, assert_done, request};

#[tokio::test(flavor = "multi_thread")]
async fn a_distant_backlog_is_mirrored_and_compared_over_several_connections() {
    assert_fetches_in_parts(Estate::start(&[]).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_worker_fetches_a_distant_backlog_over_several_connections() {
    let estate = Estate::start(&[]).await;
    workers::scale_to(&estate.service, 2).await.unwrap();
    assert_fetches_in_parts(estate).await;
}

async fn assert_fetches_in_parts(estate: Estate) {
    // A fetch has at most one part for each partition, and each worker has its own fetches.
    let count = 4 * estate.service.workers().members().len().max(1);
    let source = &estate.source.client;
    create_topic(source, NewTopic::new("orders", count as i32)).await.unwrap();
    let ids = partitions(source, "orders").await.unwrap();
    for id in ids.iter().cycle().take(10 * count) {
        produce(source, id, 100).await.unwrap();
    }
    estate.source.rules.lock().round_trip = Duration::from_millis(40);
    let plan = format!(
        "family: {FAMILY}\nsource: legacy\ntarget: cluster\ntopics: [orders]\nlink: {{ fetch_max: 20KB }}\n"
    );
    assert_done(&estate.service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await);
    let mirrored = async |expected: Vec<i64>| {
        let has_all = async || Ok((ends(&estate.target.client, "orders").await? == expected).then_some(()));
        wait::until("the mirror", LIMIT, has_all).await.unwrap();
    };
    let mut expected = vec![1_000; count];
    mirrored(expected.clone()).await;
    assert!(estate.source.rules.lock().fetch_sizes.contains(&5_000), "no fetch had four parts");

    // The fetch session continues at the offsets that the other connections have reached.
    produce(source, &ids[2], 7).await.unwrap();
    expected[2] += 7;
    mirrored(expected).await;
    estate.assert_equal().await;
    estate.stop().await;
}
