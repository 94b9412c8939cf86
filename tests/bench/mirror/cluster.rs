//! Both mirrors onto one cluster of three brokers with three replicas and `acks=all`: what a byte costs them, and how far they lag.

use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use towpath_env::Env;
use towpath_tests::kafka::{Kafka, KafkaOptions, empty};
use towpath_tests::mirroring::connect;
use towpath_wire::batch::split;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::read_batches;

use super::Options;
use super::contender::{Contender, JVM, Target};
use super::load::{self, PARTITIONS, RECORD_BYTES, TOPIC, percentile};

const BROKERS: usize = 3;
const BYTES_PER_S: usize = 10_000_000;
/// Of each partition.
const BATCHES_PER_S: usize = 25;
/// JVMs compile what they run often in this time, ms.
const WARM_UP_MS: i64 = 40_000;
const WINDOW_MS: i64 = 20_000;

/// Prints the figures of catching up, then the lag at 10 MB/s.
pub async fn measure(source: &Kafka, options: &Options) -> Result<()> {
    let cluster =
        KafkaOptions { brokers: BROKERS, jvm: JVM.map(str::to_owned).to_vec(), ..KafkaOptions::new("4.1.1") };
    let cluster = cluster.property("default.replication.factor", "3").property("min.insync.replicas", "2");
    let mut cluster = Kafka::start_with(cluster.property("log.segment.delete.delay.ms", "0")).await?;
    let mut start = async |index, codec| {
        empty(&cluster.bootstrap()).await?;
        let target = Target::shared(&mut cluster, BROKERS)?;
        if index == 0 {
            Contender::mirror_maker(source, target, codec)
        } else {
            Contender::towpath(source, target)
        }
    };
    super::compare(source, options, async |index| start(index, Some(&options.codec)).await).await?;
    // Towpath first: the brokers' JVMs get faster as they run.
    for index in [1, 0] {
        empty(&source.bootstrap()).await?;
        load::write(&source.bootstrap(), 1, "none").await?;
        let mut contender = start(index, None).await?;
        contender.begun().await?;
        let lags = (0..PARTITIONS).map(|partition| lags(source, &contender, partition));
        let mut lags = try_join_all(lags).await?.concat();
        let (name, [median, p99]) = (contender.name, [50, 99].map(|percent| percentile(&mut lags, percent)));
        match options.json {
            true => println!(
                "{}",
                serde_json::json!({ "contender": name, "lag_ms": { "median": median, "p99": p99 } })
            ),
            false => println!("{name:<14} lag at 10 MB/s: median {median} ms, p99 {p99} ms"),
        }
        contender.linker.kill().await?;
    }
    Ok(())
}

/// For each record of the window: from when it was sent to the source until a consumer of the target had it, ms.
async fn lags(source: &Kafka, contender: &Contender, partition: i32) -> Result<Vec<f64>> {
    let (source, target, env) =
        (connect(&source.bootstrap()).await?, connect(&contender.target.bootstrap).await?, Env::real());
    let window = env.now_ms() + WARM_UP_MS..env.now_ms() + WARM_UP_MS + WINDOW_MS;
    let records = BYTES_PER_S / RECORD_BYTES / BATCHES_PER_S / PARTITIONS as usize;
    let write = async {
        let every = Duration::from_secs(1) / BATCHES_PER_S as u32;
        env.sleep(every * partition as u32 / PARTITIONS as u32).await;
        let mut pace = tokio::time::interval(every);
        loop {
            pace.tick().await;
            load::send(&source, TOPIC, partition, load::stamped(records, env.now_ms())?).await?;
        }
    };
    let read = async {
        let (id, mut next, mut lags) =
            (TopicPartition::new(contender.topic.as_str(), partition), 0, Vec::new());
        loop {
            ensure!(env.now_ms() < window.end + WARM_UP_MS, "{} does not keep up", contender.name);
            // A mirror that has just started may be silent for longer than one read waits.
            let Ok(Some(read)) = read_batches(&target, &id, next..i64::MAX, false).await else { continue };
            let now_ms = env.now_ms();
            for batch in split(read.records).map_while(Result::ok) {
                next = batch.next_offset();
                let sent = batch.records(usize::MAX)?.map_while(Result::ok).map(|record| record.timestamp_ms);
                lags.extend(
                    sent.filter(|sent_ms| window.contains(sent_ms)).map(|sent_ms| (now_ms - sent_ms) as f64),
                );
                if batch.max_timestamp_ms() >= window.end {
                    return Ok(lags);
                }
            }
        }
    };
    tokio::select! {
        failed = write => failed,
        lags = read => lags,
    }
}
