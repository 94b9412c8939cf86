//! Orders and click events, and the librdkafka producer that writes them.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rdkafka::ClientConfig;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer, ThreadedProducer};
use serde::Deserialize;
use towpath_env::Env;
use towpath_tests::cache::repository;
use towpath_tests::mirroring::{connect, ends};
use towpath_tests::wait;
use towpath_wire::client::admin::{NewTopic, create_topic};

use super::case::{Content, Events};
use super::load::{TOPIC, Written};

/// The events repeat after this many, which is far more than a codec sees in one batch.
const GENERATED: u64 = 25_000;
const FIRST_EVENT_MS: u64 = 1_700_000_000_000;
const PACE_STEP: Duration = Duration::from_millis(2);
const FLUSH_MAX: Duration = Duration::from_secs(120);

struct Event {
    key: String,
    value: String,
}

/// The "Online Retail" data set (Chen, Sain and Guo, 2012), if it is present.
pub fn real_orders() -> Option<PathBuf> {
    let folder = std::env::var_os("TOWPATH_TEST_DATA")
        .map_or_else(|| repository().join("../shared/data"), PathBuf::from);
    Some(folder.join("orders.jsonl.zst")).filter(|file| file.exists())
}

/// Creates the topic, and fills it with `mb` megabytes of values.
pub async fn write(bootstrap: &str, content: Content, mb: u64) -> Result<Written> {
    create_topic(&connect(bootstrap).await?, NewTopic::new(TOPIC, content.partitions)).await?;
    append(bootstrap, content, mb, None).await
}

/// Adds `mb` megabytes of values to the topic, at `mb_s` or else as fast as possible.
pub async fn append(bootstrap: &str, content: Content, mb: u64, mb_s: Option<u32>) -> Result<Written> {
    let client = connect(bootstrap).await?;
    // Only a paced producer adds to earlier records. A new topic may have no leaders yet.
    let earlier: i64 = if mb_s.is_some() { ends(&client, TOPIC).await?.iter().sum() } else { 0 };
    let events = match content.events {
        Events::Orders => orders()?,
        Events::Clicks => generate(click),
    };
    let producer: ThreadedProducer<DefaultProducerContext> = ClientConfig::new()
        .set("bootstrap.servers", bootstrap)
        .set("enable.idempotence", "true")
        .set("compression.type", content.codec)
        .set("batch.size", "16384")
        // Batches are then full, however busy the machine is.
        .set("linger.ms", "100")
        .create()?;
    let (mut records, mut bytes) = (0, 0_u64);
    let began = client.env().elapsed();
    for event in events.iter().cycle() {
        if bytes >= mb * 1_000_000 {
            break;
        }
        while let Err((error, _)) = producer.send(BaseRecord::to(TOPIC).key(&event.key).payload(&event.value))
        {
            ensure!(error == KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), "produce: {error}");
            client.env().sleep(wait::POLL).await;
        }
        if let Some(mb_s) = mb_s {
            let due = began + Duration::from_micros(bytes) / mb_s;
            if client.env().elapsed() + PACE_STEP < due {
                client.env().sleep(PACE_STEP).await;
            }
        }
        records += 1;
        bytes += event.value.len() as u64;
    }
    wait::until("the last acknowledgement", FLUSH_MAX, async || {
        Ok((producer.in_flight_count() == 0).then_some(()))
    })
    .await?;
    let ends = ends(&client, TOPIC).await?;
    let stored = ends.iter().sum::<i64>() - earlier;
    ensure!(stored == records, "the source has {stored} of {records} records");
    Ok(Written { ends, bytes })
}

fn orders() -> Result<Vec<Event>> {
    #[derive(Deserialize)]
    struct Order {
        order: String,
        customer: Option<u64>,
    }

    let Some(file) = real_orders() else { return Ok(generate(order)) };
    let text =
        zstd::decode_all(std::fs::File::open(&file)?).with_context(|| format!("read {}", file.display()))?;
    let mut events = Vec::new();
    for line in std::str::from_utf8(&text)?.lines() {
        let Order { order, customer } = serde_json::from_str(line)?;
        let key = customer.map_or(order, |customer| format!("customer-{customer}"));
        events.push(Event { key, value: line.to_owned() });
    }
    Ok(events)
}

/// Every run generates the same events.
fn generate(event: fn(&Env, u64) -> Event) -> Vec<Event> {
    let env = Env::seeded(1, 0);
    (0..GENERATED).map(|number| event(&env, number)).collect()
}

/// Low numbers are more popular.
fn product(env: &Env) -> u64 {
    env.random_u64() % (1 + env.random_u64() % 4_000)
}

fn order(env: &Env, number: u64) -> Event {
    let line = |_| {
        let sku = product(env);
        let quantity = 1 + env.random_u64() % 24;
        format!(
            r#"{{"sku":"{sku}","name":"GIFT SET {sku}","quantity":{quantity},"unit_price":{}.95}}"#,
            sku % 13
        )
    };
    let lines = Vec::from_iter((0..=env.random_u64() % 40).map(line)).join(",");
    let customer = 12_000 + env.random_u64() % 4_000;
    let time_ms = FIRST_EVENT_MS + number * 60_000;
    Event {
        key: format!("customer-{customer}"),
        value: format!(
            r#"{{"order":"{number}","time_ms":{time_ms},"customer":{customer},"country":"France","cancelled":false,"lines":[{lines}]}}"#
        ),
    }
}

fn click(env: &Env, number: u64) -> Event {
    // About 500 sessions are active at a time, and each has about six events. The factor scatters their IDs.
    let session = (number / 6 + env.random_u64() % 500).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let kind = match env.random_u64() % 100 {
        0..89 => "view",
        89..98 => "cart",
        _ => "order",
    };
    let device = ["android", "ios", "desktop"][(session % 3) as usize];
    let id = env.uuid();
    let sku = product(env);
    let time_ms = FIRST_EVENT_MS + number * 7;
    Event {
        key: format!("{session:016x}"),
        value: format!(
            r#"{{"event_id":"{id}","schema":"shop.click.v2","time_ms":{time_ms},"session":"{session:016x}","type":"{kind}","sku":"{sku}","page":"/products/{sku}","device":"{device}"}}"#
        ),
    }
}
