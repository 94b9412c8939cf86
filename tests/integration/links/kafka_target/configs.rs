//! Topic configs of the source that the target must not get, or does not accept.

use towpath_env::Env;
use towpath_plans::Side;
use towpath_plans::transition::MoveKind;
use towpath_tests::estate::cluster::{Cluster, Rules};
use towpath_wire::batch::BatchBuilder;
use towpath_wire::client::admin::{
    ConfigChange, ConfigResource, alter_configs, create_topic, describe_topic_configs,
};

use super::{Estate, FAMILY, TOPIC, assert_done, assert_fails_with, topic};

const BEFORE: &str = "message.timestamp.before.max.ms";
const HOUR_MS: i64 = 3_600_000;

pub(super) async fn config(cluster: &Cluster, key: &str) -> String {
    let mut described = describe_topic_configs(&cluster.client, &[TOPIC]).await.unwrap();
    described.remove(TOPIC).unwrap().unwrap()[key].value.clone().unwrap()
}

pub(super) async fn set(cluster: &Cluster, key: &str, value: &str) {
    let change = ConfigChange::Set(key.into(), value.into());
    alter_configs(&cluster.client, &ConfigResource::Topic(TOPIC.into()), &[change]).await.unwrap();
}

/// The source has a record from an hour ago, and accepts new ones only from the last minute.
async fn estate_with_backlog() -> Estate {
    let estate = Estate::start(&[]).await;
    let mut batch = BatchBuilder::new(0);
    batch.append(Env::real().now_ms() - HOUR_MS, None, Some(b"old"), &[]);
    estate.source.produce(batch).await;
    set(&estate.source, BEFORE, "60000").await;
    estate
}

#[tokio::test(flavor = "multi_thread")]
async fn timestamp_bounds_apply_on_the_target_only_while_producers_are_there() {
    let estate = estate_with_backlog().await;
    estate.link().await;
    estate.mirrored(Side::Source, 1).await;
    let differences = estate.differences();
    let listed = format!("{BEFORE}: source 60000, target no limit: not copied until the producer cutover");
    assert!(differences.iter().any(|one| one.starts_with(&listed)), "{differences:#?}");

    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    assert_eq!([config(&estate.source, BEFORE).await, config(&estate.target, BEFORE).await], ["60000"; 2]);
    set(&estate.target, BEFORE, "90000").await;
    estate.service.family(FAMILY).unwrap().link.topic_sync.sync_topics().await.unwrap();
    assert_eq!([config(&estate.source, BEFORE).await, config(&estate.target, BEFORE).await], ["90000"; 2]);

    assert_done(&estate.move_producers(MoveKind::Rollback).await);
    assert_eq!(config(&estate.source, BEFORE).await, "90000");
    assert_eq!(config(&estate.target, BEFORE).await, (i64::MAX - 1).to_string());
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_an_operator_created_with_timestamp_bounds_accepts_the_backlog() {
    let estate = estate_with_backlog().await;
    create_topic(&estate.target.client, topic(&[(BEFORE, "60000")])).await.unwrap();
    estate.link().await;
    estate.mirrored(Side::Source, 1).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_created_without_the_configs_that_a_policy_forbids() {
    let configs =
        [("delete.retention.ms", "5"), ("max.message.bytes", "5000000"), ("cleanup.policy", "compact")];
    for (forbidden, required) in [
        (vec!["delete.retention.ms"], vec!["cleanup.policy"]),
        (vec!["delete.retention.ms", "max.message.bytes"], vec![]),
    ] {
        let estate = Estate::start(&configs).await;
        *estate.target.rules.lock() = Rules { forbidden: forbidden.clone(), required, ..Rules::default() };
        estate.link().await;
        let differences = estate.differences();
        for (key, value) in configs {
            let listed = differences.iter().find(|one| one.starts_with(&format!("{key}: source {value}")));
            assert_eq!(
                listed.map(|one| one.contains("rejected by the target")),
                forbidden.contains(&key).then_some(true)
            );
            assert_eq!(config(&estate.target, key).await == value, !forbidden.contains(&key), "{key}");
        }
        estate.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_that_no_omitted_config_satisfies_fails_the_link_with_a_fix() {
    let estate = Estate::start(&[]).await;
    estate.target.rules.lock().required = vec!["segment.bytes"];
    assert_fails_with(&estate.try_link().await, "create views on the target as its policy requires");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retention_that_a_policy_forbids_is_not_replaced_by_the_default() {
    let estate = Estate::start(&[("retention.ms", "-1")]).await;
    estate.target.rules.lock().forbidden = vec!["retention.ms"];
    assert_fails_with(&estate.try_link().await, "a retention that keeps the records");
    estate.stop().await;
}
