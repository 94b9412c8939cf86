//! The latencies of librdkafka with its default settings, on one partition.

use std::time::Duration;

use anyhow::Result;
use futures::future::try_join_all;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use towpath_env::Env;
use towpath_tests::mirroring::connect;
use towpath_wire::client::admin::{NewTopic, create_topic};

use crate::load::open::milliseconds;
use crate::statistics::Latency;

const RECORDS_PER_S: u32 = 200;
const VALUE: &[u8] = &[b'x'; 500];

/// Returns the names and values of the figures. Each load is measured for `length`, after `lead_in`.
pub async fn measure(bootstrap: &str, lead_in: Duration, length: Duration) -> Result<Vec<(String, f64)>> {
    let topic = format!("librdkafka-{}", Env::real().uuid());
    create_topic(&connect(bootstrap).await?, NewTopic::new(&topic, 1)).await?;
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap);
    let acks = produce(config.create()?, &topic, lead_in, length).await?;
    config.set("group.id", &topic);
    let commits = tokio::task::spawn_blocking(move || commit(&config, &topic, lead_in, length)).await??;
    Ok(vec![
        (format!("librdkafka, {RECORDS_PER_S} records/s: acknowledgement p50, ms"), acks.p50),
        ("librdkafka: consecutive synchronous commits p50, ms".to_owned(), commits.p50),
    ])
}

async fn produce(
    producer: FutureProducer,
    topic: &str,
    lead_in: Duration,
    length: Duration,
) -> Result<Latency> {
    let send = || producer.send(FutureRecord::<(), [u8]>::to(topic).payload(VALUE), Duration::ZERO);
    // The first record waits for metadata and a connection.
    send().await.map_err(|(error, _)| error)?;
    let env = Env::real();
    let send_on_schedule = async |index: u32| -> Result<Option<f64>> {
        let due = Duration::from_secs(1) * index / RECORDS_PER_S;
        env.sleep(due.saturating_sub(env.elapsed())).await;
        send().await.map_err(|(error, _)| error)?;
        Ok((due >= lead_in).then_some(milliseconds(due, env.elapsed())))
    };
    let records = (lead_in + length).as_secs() as u32 * RECORDS_PER_S;
    let latencies_ms = try_join_all((0..records).map(send_on_schedule)).await?;
    Ok(Latency::of(latencies_ms.into_iter().flatten().collect()))
}

fn commit(config: &ClientConfig, topic: &str, lead_in: Duration, length: Duration) -> Result<Latency> {
    let consumer: BaseConsumer = config.create()?;
    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset(topic, 0, Offset::Offset(0))?;
    // The first commit waits for the coordinator.
    consumer.commit(&offsets, CommitMode::Sync)?;
    let env = Env::real();
    let mut latencies_ms = Vec::new();
    let mut offset = 0;
    while env.elapsed() < lead_in + length {
        offset += 1;
        offsets.set_all_offsets(Offset::Offset(offset))?;
        let began = env.elapsed();
        consumer.commit(&offsets, CommitMode::Sync)?;
        if began >= lead_in {
            latencies_ms.push(milliseconds(began, env.elapsed()));
        }
    }
    Ok(Latency::of(latencies_ms))
}
