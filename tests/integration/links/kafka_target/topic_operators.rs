//! Another tool, such as Strimzi's Topic Operator, changes the configs of the target's topics.

use towpath_api::Request;
use towpath_linker::link::access::strimzi::kafka_topics;
use towpath_linker::status;
use towpath_plans::Side;
use towpath_plans::transition::MoveKind;
use towpath_tests::mirroring::produce;
use towpath_wire::client::admin::{
    ConfigChange, ConfigResource, alter_configs, create_partitions, delete_records,
};

use super::configs::{config, set};
use super::{Estate, FAMILY, TOPIC, assert_done, assert_fails_with, partition, request};

const RETENTION: &str = "retention.ms";

/// The source keeps its records for ever, and the producers have moved. A periodic check would revert the
/// configs that a test sets, so the tests run their own checks.
async fn cut_over() -> Estate {
    let estate = Estate::checking_topics_every(60_000, &[(RETENTION, "-1")]).await;
    produce(&estate.source.client, &partition(), 10).await.unwrap();
    estate.link().await;
    estate.mirrored(Side::Source, 10).await;
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    estate
}

async fn alarms_after_sync(estate: &Estate) -> String {
    let running = estate.service.family(FAMILY).unwrap();
    running.link.topic_sync.sync_topics().await.unwrap();
    status::family(&running).alarms.join("\n")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_retention_is_restored_and_blocks_the_completion() {
    let estate = cut_over().await;
    let removal = [ConfigChange::Unset(RETENTION.into())];
    alter_configs(&estate.target.client, &ConfigResource::Topic(TOPIC.into()), &removal).await.unwrap();
    let alarms = alarms_after_sync(&estate).await;
    assert_eq!(config(&estate.source, RETENTION).await, "-1");
    assert_eq!(config(&estate.target, RETENTION).await, "-1");
    let alarm = "retention.ms=-1 was removed from views on the target";
    assert!(alarms.contains(alarm), "{alarms}");

    let dry_run = Request { dry_run: true, ..request() };
    let operation = estate.service.complete_family(FAMILY, &dry_run).await.unwrap();
    assert_fails_with(&operation.ended().await, alarm);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_only_the_source_still_retains_block_the_completion() {
    let estate = cut_over().await;
    let obstacles = async || {
        let dry_run = Request { dry_run: true, ..request() };
        let operation = estate.service.complete_family(FAMILY, &dry_run).await.unwrap();
        operation.ended().await.problem.unwrap_or_default()
    };
    let obstacle = "cluster has deleted records of 1 partition that legacy still retains";
    assert!(!obstacles().await.contains(obstacle));

    delete_records(&estate.target.client, &[(partition(), 6)]).await.unwrap();
    let found = obstacles().await;
    assert!(found.contains(&format!("{obstacle}: views-0 (source offsets 0 to 5)")), "{found}");

    // The clusters delete whole segments, so the source may still have records that have expired on both.
    for (key, limit, is_blocked) in [
        (RETENTION, "86400000", true),
        ("retention.bytes", "1000000000", true),
        ("retention.bytes", "1", false),
        ("retention.bytes", "-1", true),
        (RETENTION, "50000", false),
    ] {
        set(&estate.source, key, limit).await;
        assert_eq!(obstacles().await.contains(obstacle), is_blocked, "{key}={limit}");
    }
    set(&estate.source, RETENTION, "-1").await;
    set(&estate.source, "retention.bytes", "1000000000").await;
    assert!(obstacles().await.contains(obstacle));
    set(&estate.target, "cleanup.policy", "compact,delete").await;
    assert!(!obstacles().await.contains(obstacle), "compaction may have shrunk the log below its limit");
    let dry_run = Request { dry_run: true, ..request() };
    let operation = estate.service.complete_family(FAMILY, &dry_run).await.unwrap();
    let ended = operation.ended().await;
    let note = "offsets of views that legacy still has; whether retention.bytes allowed that was not checked";
    assert!(ended.steps.iter().any(|step| step.text.contains(note)), "{ended:#?}");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_does_not_move_past_records_that_the_target_has_deleted() {
    let estate = Estate::start(&[(RETENTION, "-1")]).await;
    produce(&estate.source.client, &partition(), 10).await.unwrap();
    estate.commit(2).await;
    estate.link().await;
    estate.mirrored(Side::Source, 10).await;
    estate.assert_equal().await;
    delete_records(&estate.target.client, &[(partition(), 6)]).await.unwrap();
    let blocked = estate.move_group(MoveKind::Cutover).await;
    assert_fails_with(&blocked, "the target has deleted them: views-0 (source offsets 2 to 5)");
    estate.commit(6).await;
    assert_done(&estate.move_group(MoveKind::Cutover).await);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_config_that_deletes_more_is_not_copied_to_the_source() {
    let estate = cut_over().await;
    for (key, before, after) in
        [("retention.bytes", "-1", "1000000000"), ("cleanup.policy", "delete", "compact")]
    {
        set(&estate.target, key, after).await;
        let alarm = format!("with {key}={after}, the target deletes records");
        assert!(alarms_after_sync(&estate).await.contains(&alarm), "{key}");
        assert_eq!(config(&estate.source, key).await, before);
        set(&estate.source, key, after).await;
        assert!(!alarms_after_sync(&estate).await.contains(&alarm), "{key}");
    }
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_resource_of_a_mirror_topic_has_the_configs_that_the_link_has_set() {
    let estate = Estate::start(&[(RETENTION, "-1")]).await;
    estate.link().await;
    let plan = estate.service.family(FAMILY).unwrap().link.plan.clone();
    let resources = kafka_topics(&plan, &estate.target.client).await.unwrap();
    let [resource] = resources.as_slice() else { panic!("{resources:#?}") };
    assert_eq!(resource["metadata"]["name"], TOPIC);
    assert_eq!(resource["spec"]["config"][RETENTION], "-1");
    assert_eq!(resource["spec"]["config"]["cleanup.policy"], "delete");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_that_only_the_target_has_raise_an_alarm_until_the_source_has_them() {
    let estate = Estate::start(&[]).await;
    estate.link().await;
    create_partitions(&estate.target.client, TOPIC, 3).await.unwrap();
    let running = estate.service.family(FAMILY).unwrap();
    running.link.topic_sync.sync_topics().await.unwrap_err();
    let alarms = status::family(&running).alarms.join("\n");
    assert!(alarms.contains("topic views has 3 partitions on the target, but 1 on the source"), "{alarms}");
    create_partitions(&estate.source.client, TOPIC, 3).await.unwrap();
    assert!(!alarms_after_sync(&estate).await.contains("partitions on the target"));
    estate.stop().await;
}
