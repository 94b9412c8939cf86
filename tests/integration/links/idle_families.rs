//! Idle families share one fetch session, and each still notices its own news.

use std::sync::Arc;

use towpath_api::exit;
use towpath_env::Env;
use towpath_linker_base::config::Limits;
use towpath_linker_mirror::MirroredPartition;
use towpath_linker_mirror::idle::SharedCluster;
use towpath_linker_mirror::maps::Both;
use towpath_linker_mirror::partition::replicator::{CopiedLog, Direction, Positions, Replicator};
use towpath_tests::mirroring::{CAUGHT_UP_MAX, Link, LinkOptions, broker, connect, produce};
use towpath_tests::wait;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{NewTopic, create_topic, delete_records, delete_topics};

use crate::{FAMILY, Sides};

/// Links the topic with clients of its own, as a service does.
async fn start_link(topic: &str, addresses: &Both<String>, shared: &Both<SharedCluster>) -> Link {
    let source = connect(&addresses.source).await.unwrap();
    let target = connect(&addresses.target).await.unwrap();
    create_topic(&source, NewTopic::new(topic, 1)).await.unwrap();
    // Only a fetch can show the deletion of a topic in time.
    let limits = Limits { fetch_wait_ms: 25, topic_check_ms: 600_000, ..Limits::default() };
    let options =
        LinkOptions { name: topic.to_owned(), limits, shared: shared.clone(), ..Default::default() };
    Link::start_with(options, &source, &target, &[topic]).await.unwrap()
}

fn positions(link: &Link) -> Positions {
    link.mirror.partitions()[0].replicator.positions()
}

async fn until(what: &str, is_true: impl Fn() -> bool) {
    wait::until(what, CAUGHT_UP_MAX, async || Ok(is_true().then_some(()))).await.unwrap();
}

async fn observed_at_rest(link: &Link) {
    until("the link to rest", || link.mirror.schedule.is_resting()).await;
    let since_ms = Env::real().now_ms();
    until("a response during the rest", || {
        link.mirror.schedule.is_resting() && positions(link).origin_answered_ms > since_ms
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resting_family_wakes_for_its_own_news_and_is_observed_only_while_the_source_responds() {
    let folder = tempfile::tempdir().unwrap();
    let source = broker(&folder.path().join("source"), 0).await.unwrap();
    let target = broker(&folder.path().join("target"), 0).await.unwrap();
    let addresses = Both { source: source.address().to_string(), target: target.address().to_string() };
    let client = connect(&addresses.source).await.unwrap();
    let shared = Both::default();
    let views = start_link("views", &addresses, &shared).await;
    let clicks = start_link("clicks", &addresses, &shared).await;
    let id = TopicPartition::new("views", 0);
    observed_at_rest(&clicks).await;

    observed_at_rest(&views).await;
    produce(&client, &id, 3).await.unwrap();
    until("the records to be mirrored", || positions(&views).target_log_end == 3).await;

    observed_at_rest(&views).await;
    delete_records(&client, &[(id, 2)]).await.unwrap();
    until("the log start offset to be mirrored", || positions(&views).target_log_start == 2).await;

    observed_at_rest(&views).await;
    delete_topics(&client, &["views"]).await.unwrap();
    until("the error to wake the link", || !views.mirror.schedule.is_resting()).await;
    observed_at_rest(&clicks).await;

    source.stop().await;
    until("the lag to grow", || {
        let lag_ms = positions(&clicks).lag_ms(Env::real().now_ms(), clicks.mirror.fresh_ms());
        lag_ms > Some(0) && !clicks.mirror.schedule.is_resting()
    })
    .await;
    drop((views, clicks));
    target.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_partition_is_uncompared_only_since_it_was_added() {
    let sides = Sides::start().await;
    assert_eq!(sides.link("ranker").await.exit_code, Some(exit::DONE));
    let running = sides.service.family(FAMILY).unwrap();
    let env = &running.link.env;
    let added_ms = env.now_ms() + 100;
    until("the link to be older than the partition", || env.now_ms() >= added_ms).await;

    // The source lacks this partition, so the diff cannot compare it before the test has read its age.
    let known = running.link.mirror.partition(&TopicPartition::new("views", 0)).unwrap();
    let empty = CopiedLog { log_start: 0, log_end: 0, last_epoch: -1 };
    let topic_id = known.replicator.source_topic_id();
    let replicator = Replicator::new(TopicPartition::new("views", 2), topic_id, Direction::Forward, empty);
    running.link.mirror.place(MirroredPartition { replicator: Arc::new(replicator), ..known });
    let observed = running.diff.observed(&["views".to_owned()]);
    let new = observed.iter().find(|observed| observed.partition == 2).unwrap();
    assert!(new.uncompared_ms as i64 <= env.now_ms() - added_ms, "{} ms", new.uncompared_ms);
    drop(running);
    sides.stop().await;
}
