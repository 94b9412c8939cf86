//! Click events, and the librdkafka producer that writes clicks or orders.

use std::time::Duration;

use anyhow::{Result, ensure};
use rdkafka::ClientConfig;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer, ThreadedProducer};
use towpath_env::Env;
use towpath_tests::mirroring::{connect, ends};
use towpath_tests::wait;
use towpath_wire::client::admin::{NewTopic, create_topic};

use super::case::{Content, Events};
use super::load::{TOPIC, Written};
use super::orders::{Event, FIRST_EVENT_MS, generate, orders, product};

const PACE_STEP: Duration = Duration::from_millis(2);
const FLUSH_MAX: Duration = Duration::from_secs(120);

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
