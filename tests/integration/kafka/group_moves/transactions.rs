//! Transactions that commit offsets: those of other groups share a partition with this one's.

use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, Producer};
use rdkafka::{Offset, TopicPartitionList};
use towpath_api::exit;
use towpath_plans::transition::MoveKind;
use towpath_tests::kafka::KafkaOptions;

use super::positions::commit;
use crate::estate::{
    EVICT, FAMILY, GROUP, KafkaMigration, LIMIT, PARTITIONS, TOPIC, committed_at, fill, wait_for_step,
    without_successors,
};

/// An open transaction that has committed an offset of `group`.
fn open_transaction(bootstrap: &str, group: &str) -> BaseProducer {
    open_transaction_at(bootstrap, group, 5)
}

fn open_transaction_at(bootstrap: &str, group: &str, offset: i64) -> BaseProducer {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap).set("broker.address.family", "v4").set("group.id", group);
    let consumer: BaseConsumer = config.create().unwrap();
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap).set("broker.address.family", "v4");
    let producer: BaseProducer = config.set("transactional.id", format!("{group}-joiner")).create().unwrap();
    producer.init_transactions(LIMIT).unwrap();
    producer.begin_transaction().unwrap();
    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset(TOPIC, 0, Offset::Offset(offset)).unwrap();
    let member = consumer.group_metadata().unwrap();
    producer.send_offsets_to_transaction(&offsets, &member, LIMIT).unwrap();
    producer
}

async fn only_a_transaction_that_commits_this_groups_offsets_is_in_the_way(version: &str, name: &str) {
    let options = KafkaOptions::new(version).property("offsets.topic.num.partitions", "1");
    let estate = KafkaMigration::start_with(options).await;
    let ends: Vec<(i32, i64)> = (0..PARTITIONS).map(|partition| (partition, 10)).collect();
    for (partition, _) in &ends {
        fill(&estate.legacy(), *partition, 10);
    }
    // The transactions are the first to commit in partition 0.
    commit(&estate, &ends[1..]).await;
    let others = open_transaction(&estate.legacy(), "another");
    estate.link_with(&format!("{EVICT}, uncommitted: latest")).await;
    estate.dry_run(MoveKind::Cutover, exit::DONE).await;

    let own = open_transaction(&estate.legacy(), GROUP);
    let refused = estate.dry_run(MoveKind::Cutover, exit::GATE_FAILED).await.problem.unwrap();
    assert!(refused.contains("may commit offsets on __consumer_offsets-0"), "{refused}");
    assert!(refused.contains(name), "{refused}");
    own.abort_transaction(LIMIT).unwrap();
    estate.dry_run(MoveKind::Cutover, exit::DONE).await;
    let moved = estate.execute(MoveKind::Cutover, without_successors()).await;
    assert_eq!(moved.exit_code, exit::DONE, "{moved:#?}");
    assert_eq!(committed_at(&estate.towpath(), GROUP).await, ends.into_iter().collect());
    others.abort_transaction(LIMIT).unwrap();
    estate.stop().await;
}

/// It has neither DescribeProducers nor `require_stable`.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs Kafka 2.3 and Java 8; tests/run --all runs it"]
async fn only_a_transaction_that_commits_this_groups_offsets_is_in_the_way_on_old_kafka() {
    only_a_transaction_that_commits_this_groups_offsets_is_in_the_way("2.3.1", "an unknown").await;
}

/// It lists no transactions.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn only_a_transaction_that_commits_this_groups_offsets_is_in_the_way_on_kafka_2_8() {
    only_a_transaction_that_commits_this_groups_offsets_is_in_the_way("2.8.2", "an unknown").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn only_a_transaction_that_commits_this_groups_offsets_is_in_the_way_on_kafka_4_1() {
    only_a_transaction_that_commits_this_groups_offsets_is_in_the_way("4.1.1", "ranker-joiner").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_group_that_commits_in_transactions_moves_to_the_bundled_broker_and_back() {
    let estate =
        KafkaMigration::start_with(KafkaOptions::new("4.1.1").property("offsets.topic.num.partitions", "1"))
            .await;
    fill(&estate.legacy(), 0, 10);
    open_transaction(&estate.legacy(), GROUP).commit_transaction(LIMIT).unwrap();
    // The group's commit is not the last one in the log.
    open_transaction(&estate.legacy(), "another").commit_transaction(LIMIT).unwrap();
    estate.link().await;
    let moved = estate.execute(MoveKind::Cutover, without_successors()).await;
    assert_eq!(moved.exit_code, exit::DONE, "{moved:#?}");
    assert!(estate.evidence().await.contains("its latest offset commit was transactional"));

    // The rollback must not read the final offsets before this transaction has ended.
    let pending = open_transaction_at(&estate.towpath(), GROUP, 8);
    let rollback = estate
        .service()
        .move_groups(MoveKind::Rollback, FAMILY, Some(GROUP), &without_successors())
        .await
        .unwrap();
    wait_for_step(&rollback, "gates do not pass yet: open-transactions").await;
    pending.commit_transaction(LIMIT).unwrap();
    let ended = rollback.ended().await;
    assert_eq!(ended.exit_code, Some(exit::DONE), "{ended:#?}");
    assert_eq!(committed_at(&estate.legacy(), GROUP).await[&0], 8);

    // A transaction that does not end is aborted, if the plan lists its ID.
    estate.link_with(&format!("{EVICT}, transactional_ids: [{GROUP}-joiner]")).await;
    assert_eq!(estate.execute(MoveKind::Cutover, without_successors()).await.exit_code, exit::DONE);
    let _abandoned = open_transaction_at(&estate.towpath(), GROUP, 9);
    let back = estate.execute(MoveKind::Rollback, without_successors()).await;
    assert_eq!(back.exit_code, exit::DONE, "{back:#?}");
    assert_eq!(committed_at(&estate.legacy(), GROUP).await[&0], 8);
    estate.stop().await;
}
