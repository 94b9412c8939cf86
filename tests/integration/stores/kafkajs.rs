//! KafkaJS producers while the partitions of a cluster move.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use serde::Deserialize;
use serde_json::{Value, json};
use towpath_tests::brokers::{Brokers, led_by, reassign};
use towpath_tests::folder::Folder;
use towpath_tests::mirroring::connect;
use towpath_tests::prerequisites::{report_skipped, skip_reason};
use towpath_tests::process::{Output, Process};
use towpath_tests::{cache, wait};
use towpath_wire::client::Client;
use towpath_wire::client::admin::{NewTopic, create_topic};

const TOPIC: &str = "views";
const PARTITIONS: i32 = 6;
const STEP_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Deserialize)]
struct Outcome {
    acknowledged: usize,
    failed: Vec<String>,
    lost: usize,
    duplicated: usize,
    reordered: usize,
}

#[tokio::test]
async fn kafkajs_writes_every_record_once_and_in_order_through_200_transfers() -> Result<()> {
    let outcome = produce_during(json!({}), async |_, client| {
        for round in 0..200 {
            let index = round % PARTITIONS;
            let leader = async || {
                anyhow::Ok(client.metadata(&[TOPIC]).await?.topics[TOPIC].partitions[index as usize].leader)
            };
            let to = leader().await?.context("the partition has no leader")? % 3 + 1;
            reassign(client, TOPIC, &[(index, vec![to])].into()).await?;
            wait::until("the transfer", STEP_MAX, async || Ok((leader().await? == Some(to)).then_some(())))
                .await?;
        }
        Ok(())
    });
    let Some(outcome) = outcome.await? else { return Ok(()) };
    assert_eq!((outcome.lost, outcome.duplicated, outcome.reordered), (0, 0, 0), "{outcome:?}");
    assert!(outcome.acknowledged > 200 && outcome.failed.is_empty(), "{outcome:?}");
    Ok(())
}

#[tokio::test]
async fn kafkajs_loses_nothing_in_a_rolling_restart() -> Result<()> {
    // With the default, each broker would take five minutes to stop.
    let outcome = produce_during(json!({ "metadataMaxAge": 3_000 }), async |brokers, client| {
        for id in 1..=3 {
            brokers.broker(id)?.stop().await?;
            brokers.start().await?;
            wait::until("the balancer", STEP_MAX, async || Ok(led_by(&[id], client).await?.pop())).await?;
        }
        Ok(())
    });
    let Some(outcome) = outcome.await? else { return Ok(()) };
    assert_eq!((outcome.lost, outcome.duplicated), (0, 0), "{outcome:?}");
    assert!(outcome.acknowledged > 200 && outcome.failed.is_empty(), "{outcome:?}");
    Ok(())
}

/// `None` if the test is skipped.
async fn produce_during(
    settings: Value,
    moves: impl AsyncFnOnce(&mut Brokers, &Client) -> Result<()>,
) -> Result<Option<Outcome>> {
    if let Some(reason) = skip_reason(["node", "npm"]) {
        report_skipped(&reason);
        return Ok(None);
    }
    let folder = Folder::new("towpath-kafkajs-")?;
    let config = json!({ "cluster": {}, "groups": { "initial_rebalance_delay_ms": 0 } });
    let mut brokers = Brokers::started(folder.path(), 3, &config).await?;
    let client = connect(&brokers.bootstrap()).await?;
    create_topic(&client, NewTopic::new(TOPIC, PARTITIONS)).await?;

    let mut node = Command::new("node");
    node.arg(cache::repository().join("tests/integration/stores/kafkajs.js"))
        .env("NODE_PATH", cache::kafkajs().await?);
    node.arg(brokers.bootstrap()).arg(TOPIC).arg(PARTITIONS.to_string()).arg(settings.to_string());
    let log = folder.path().join("kafkajs.log");
    let mut producers = Process::spawn("KafkaJS", node, &Output::File(log.clone()))?;
    let are_running =
        async || Ok((std::fs::read_to_string(&log)?.matches("is running").count() == 3).then_some(()));
    wait::until("the producers", STEP_MAX, are_running).await?;

    moves(&mut brokers, &client).await?;
    producers.terminate(STEP_MAX).await?;
    let output = std::fs::read_to_string(&log)?;
    serde_json::from_str(output.lines().last().unwrap_or_default()).with_context(|| output.clone())
}
