//! The lag under a steady load, and the CPU time that mirroring adds to the source.

use std::convert::Infallible;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use towpath_env::Env;
use towpath_tests::kafka::{Kafka, empty};
use towpath_tests::mirroring::{connect, ends, produce};
use towpath_tests::wait;
use towpath_wire::batch::split;
use towpath_wire::client::admin::{NewTopic, OffsetSpec, create_topic, list_offset, read_batches};
use towpath_wire::client::{Client, TopicPartition};

use super::contender::{Contender, Target};
use super::load::{self, PARTITIONS, RECORD_BYTES, percentile};
use super::proc::cpu_seconds;
use super::{Measured, Options, figure};

/// For each of the observed partitions.
const BATCHES_PER_S: u32 = 25;
/// The other partitions receive one small batch in turn, this many per request.
const PARTITIONS_PER_REQUEST: i32 = 40;
const SMALL_BATCH_RECORDS: usize = 2;
/// A new JVM compiles its hot code in this time.
const WARM_UP_MS: i64 = 20_000;
const LEAD_IN_MS: i64 = 3_000;
const WINDOW_MS: i64 = 10_000;
const LAG_MAX_MS: i64 = 120_000;
const CREATED_MAX: Duration = Duration::from_secs(300);

#[derive(Clone, Copy)]
struct Load {
    topic: &'static str,
    partitions: i32,
    /// For the observed partitions together.
    bytes_per_s: usize,
}

const fn few(mb_s: usize) -> Load {
    Load { topic: "few", partitions: PARTITIONS, bytes_per_s: mb_s * 1_000_000 }
}

const MANY: Load = Load { topic: "many", partitions: 5_000, bytes_per_s: 150_000 };

/// The highest rate is first, because it warms up the JVMs best.
const RUNS: [&[Load]; 2] = [&[few(50), few(10), few(1)], &[MANY]];

struct Observed {
    lags_ms: Vec<f64>,
    source_cores: f64,
}

pub async fn measure(source: &mut Kafka, options: &Options) -> Result<Measured> {
    let (client, source_id) = (connect(&source.bootstrap()).await?, source.process_id(0)?);
    let mut cells = vec![["", "MirrorMaker 2", "Towpath"].map(str::to_owned).to_vec()];
    for loads in RUNS {
        let Load { topic, partitions, .. } = loads[0];
        create_topic(&client, NewTopic::new(topic, partitions)).await?;
        for partition in 0..partitions {
            let id = TopicPartition::new(topic, partition);
            wait::until("a leader", CREATED_MAX, async || Ok(produce(&client, &id, 1).await.ok())).await?;
        }
        let mut runs = Vec::new();
        for is_towpath in [false, true] {
            let contender = match is_towpath {
                true => Contender::service(source, Target::broker(&[]).await?, topic).await?,
                false => Contender::mirror_maker(source, Target::kafka(&options.kafka).await?, topic, None)?,
            };
            contender.link().await?;
            let ends = ends(&client, topic).await?;
            contender.reach(ends.iter().sum()).await?;
            runs.push(observe_all(&client, source_id, loads, Some(&contender)).await?);
            contender.stop().await?;
            // The next contender would otherwise begin with this one's records.
            if !is_towpath && partitions == PARTITIONS {
                empty(&source.bootstrap()).await?;
                create_topic(&client, NewTopic::new(topic, partitions)).await?;
            }
        }
        let alone = observe_all(&client, source_id, loads, None).await?;
        for (index, load) in loads.iter().enumerate().rev() {
            let name = match load.partitions {
                PARTITIONS => format!("{} MB/s", load.bytes_per_s / 1_000_000),
                _ => "5,000 partitions".to_owned(),
            };
            let mut row = |what: &str, of: &dyn Fn(&mut Observed) -> f64| {
                let figures = runs.iter_mut().map(|run| figure(of(&mut run[index])));
                cells.push([format!("{name}: {what}")].into_iter().chain(figures).collect());
            };
            row("lag p50, ms", &|observed| percentile(&mut observed.lags_ms, 50));
            row("lag p99, ms", &|observed| percentile(&mut observed.lags_ms, 99));
            row("added to the source, % of a core", &|observed| {
                (observed.source_cores - alone[index].source_cores) * 100.0
            });
        }
    }
    let about = format!(
        "The source is Apache Kafka {}. MirrorMaker 2 writes to one Apache Kafka broker with `linger.ms=0`, and `towpath serve` \
         writes to the bundled broker and compares both sides. Six partitions each receive 25 batches a second. In the last case, \
         those batches have two records, and 1,000 more such batches a second go to 4,994 other partitions in turn. The lag runs \
         from the producer's send to a consumer of the six partitions on the target, so it includes both brokers. Each figure is \
         from one window of 10 s, after a warm-up of at least 20 s.",
        options.kafka
    );
    Ok(("Lag under a steady load", about, cells))
}

async fn observe_all(
    source: &Client,
    source_id: u32,
    loads: &[Load],
    contender: Option<&Contender>,
) -> Result<Vec<Observed>> {
    let (env, mut all) = (Env::real(), Vec::new());
    for (index, load) in loads.iter().enumerate() {
        let lead_in_ms = if index == 0 && contender.is_some() { WARM_UP_MS } else { LEAD_IN_MS };
        let window = env.now_ms() + lead_in_ms..env.now_ms() + lead_in_ms + WINDOW_MS;
        let source_cores = async {
            env.sleep(Duration::from_millis(lead_in_ms as u64)).await;
            let before = cpu_seconds(source_id)?;
            env.sleep(Duration::from_millis(WINDOW_MS as u64)).await;
            Ok((cpu_seconds(source_id)? - before) * 1e3 / WINDOW_MS as f64)
        };
        let readers = contender.into_iter().flat_map(|contender| {
            let window = &window;
            (0..PARTITIONS).map(move |partition| lags(contender, partition, window.clone()))
        });
        let (lags_ms, source_cores) = tokio::select! {
            Err(error) = write(source, load) => return Err(error),
            observed = async { tokio::try_join!(try_join_all(readers), source_cores) } => observed?,
        };
        all.push(Observed { lags_ms: lags_ms.concat(), source_cores });
    }
    Ok(all)
}

/// Writes the load until it is dropped.
async fn write(source: &Client, load: &Load) -> Result<Infallible> {
    let (env, every) = (source.env(), Duration::from_secs(1) / BATCHES_PER_S);
    let records = load.bytes_per_s / RECORD_BYTES / BATCHES_PER_S as usize / PARTITIONS as usize;
    let producer = async |number: i32| -> Result<()> {
        let client = connect(&source.config().bootstrap.join(",")).await?;
        env.sleep(every * number as u32 / (PARTITIONS as u32 + 1)).await;
        let (mut pace, mut others) = (tokio::time::interval(every), (PARTITIONS..load.partitions).cycle());
        loop {
            pace.tick().await;
            if number < PARTITIONS {
                load::send(&client, load.topic, number, load::stamped(records, env.now_ms())?).await?;
            } else {
                let batch = load::stamped(SMALL_BATCH_RECORDS, env.now_ms())?;
                let partitions: Vec<i32> = others.by_ref().take(PARTITIONS_PER_REQUEST as usize).collect();
                load::send_to_each(&client, load.topic, &partitions, batch).await?;
            }
        }
    };
    try_join_all((0..PARTITIONS + i32::from(load.partitions > PARTITIONS)).map(producer)).await?;
    std::future::pending().await
}

/// The lag of each record that was sent to a partition during the window, in ms.
async fn lags(contender: &Contender, partition: i32, window: Range<i64>) -> Result<Vec<f64>> {
    let target = connect(&contender.target.bootstrap).await?;
    let (env, id) = (target.env(), TopicPartition::new(contender.topic.as_str(), partition));
    let mut next = list_offset(&target, &id, OffsetSpec::Latest).await?.offset;
    let mut lags = Vec::new();
    loop {
        ensure!(env.now_ms() < window.end + LAG_MAX_MS, "{} does not keep up", contender.name);
        // A mirror may be silent for longer than one read waits.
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
}
