//! librdkafka's transactional producer on a cluster whose group coordinator has gone.

use std::sync::mpsc;
use std::time::Duration;

use anyhow::{Context, Result};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::producer::{BaseProducer, Producer as _};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use serde_json::json;
use towpath_tests::brokers::{Brokers, led_by, reassign};
use towpath_tests::folder::Folder;
use towpath_tests::mirroring::connect;
use towpath_tests::wait;
use towpath_wire::client::admin::{NewTopic, create_topic, offset_fetch_all};
use towpath_wire::client::{To, TopicPartition};

const CALL_MAX: Duration = Duration::from_secs(40);

#[tokio::test(flavor = "multi_thread")]
async fn librdkafka_sends_offsets_to_a_transaction_after_its_group_coordinator_was_killed() -> Result<()> {
    lose_coordinator(true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn librdkafka_sends_offsets_to_a_transaction_after_its_group_coordinator_has_stopped() -> Result<()> {
    lose_coordinator(false).await
}

/// A crashed broker stays in librdkafka's metadata. After a stop, the transaction coordinator must wake the
/// producer instead.
async fn lose_coordinator(is_killed: bool) -> Result<()> {
    let folder = Folder::new("towpath-lost-coordinator-")?;
    let config = json!({ "groups": { "offsets_partitions": 1 }, "transactions": { "state_partitions": 1 } });
    let mut brokers = Brokers::started(folder.path(), 2, &config).await?;
    let survivor = brokers.broker(1)?.bootstrap();
    let client = connect(&survivor).await?;
    create_topic(&client, NewTopic::new("views", 1)).await?;
    // Finding a coordinator creates its topic.
    client.connection(To::Coordinator("ranker".to_owned())).await?;
    client.connection(To::TransactionCoordinator("ranker".to_owned())).await?;
    for (topic, id) in [("views", 1), ("__transaction_state", 1), ("__consumer_offsets", 2)] {
        reassign(&client, topic, &[(0, vec![id])].into()).await?;
    }
    let await_led_by_second = async |expected: &[TopicPartition]| {
        wait::until("the leaders", CALL_MAX, async || {
            Ok((led_by(&[2], &client).await? == expected).then_some(()))
        })
        .await
    };
    await_led_by_second(&[TopicPartition::new("__consumer_offsets", 0)]).await?;

    let producer: BaseProducer =
        ClientConfig::new().set("bootstrap.servers", &survivor).set("transactional.id", "ranker").create()?;
    producer.init_transactions(CALL_MAX)?;
    producer.client().fetch_metadata(None, CALL_MAX)?;
    commit_offset(&producer, 1)?;
    let coordinator = brokers.broker(2)?;
    if is_killed {
        coordinator.kill().await?
    } else {
        coordinator.stop().await?
    }
    await_led_by_second(&[]).await?;
    let listed = producer.client().fetch_metadata(None, CALL_MAX)?.brokers().len();
    assert_eq!(listed, if is_killed { 2 } else { 1 });

    // In a thread, because the call ignores its timeout when it hangs.
    let (done, result) = mpsc::channel();
    std::thread::spawn(move || drop(done.send(commit_offset(&producer, 2))));
    result.recv_timeout(CALL_MAX).context("the producer hangs")??;
    assert_eq!(offset_fetch_all(&client, "ranker", true).await?[&TopicPartition::new("views", 0)].offset, 2);
    Ok(())
}

fn commit_offset(producer: &BaseProducer, offset: i64) -> Result<()> {
    let consumer: BaseConsumer = ClientConfig::new().set("group.id", "ranker").create()?;
    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset("views", 0, Offset::Offset(offset))?;
    producer.begin_transaction()?;
    producer.send_offsets_to_transaction(
        &offsets,
        &consumer.group_metadata().context("no group")?,
        CALL_MAX,
    )?;
    Ok(producer.commit_transaction(CALL_MAX)?)
}
