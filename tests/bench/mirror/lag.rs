//! The lag under a steady load, beside the lag of a consumer on the source.

use std::convert::Infallible;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use towpath_env::Env;
use towpath_tests::daemon::Daemon;
use towpath_tests::folder::Folder;
use towpath_tests::kafka::{Kafka, empty};
use towpath_tests::mirroring::{connect, ends, produce};
use towpath_tests::wait;
use towpath_wire::batch::split;
use towpath_wire::client::admin::{NewTopic, OffsetSpec, create_topic, list_offset, read_batches};
use towpath_wire::client::{Client, TopicPartition};

use super::contender::{Contender, Target, folder, kafka_in};
use super::distant::Distant;
use super::load::{self, PARTITIONS, RECORD_BYTES, percentile};
use super::{Measured, Options, figure};

/// For each of the observed partitions.
const BATCHES_PER_S: u32 = 25;
/// The other partitions receive one small batch in turn, this many per request.
const PARTITIONS_PER_REQUEST: i32 = 40;
/// One in this many of the other partitions is observed.
const QUIET_STEP: usize = 83;
const SMALL_BATCH_RECORDS: usize = 2;
/// A new JVM compiles its hot code in this time.
const WARM_UP: Duration = Duration::from_secs(20);
const LEAD_IN_MS: i64 = 5_000;
const WINDOW_MS: i64 = 10_000;
/// How long the consumers wait after the window for its last records.
const LAG_MAX_MS: i64 = 10_000;
const CAUGHT_UP_LAG_MS: f64 = 1_000.0;
/// The producers wait for each response, so they send less than the load on a saturated machine.
const SENT_PERCENT_MIN: usize = 90;
const MEMORY: &str = "/dev/shm";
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
const S3_LOADS: &[Load] = &[Load { topic: "s3", ..few(1) }, Load { topic: "s3", ..few(10) }];
const S3_DELAY: Duration = Duration::from_millis(20);

struct Observed {
    outcome: Outcome,
    lags_ms: Vec<f64>,
    /// Of a sample of the other partitions.
    quiet_lags_ms: Vec<f64>,
}

impl Observed {
    fn cell(&mut self) -> String {
        self.outcome.cell(&mut self.lags_ms)
    }

    fn quiet_cell(&mut self) -> String {
        self.outcome.cell(&mut self.quiet_lags_ms)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Sustained,
    /// The lag of a growing backlog depends on the length of the run, so it is not reported.
    ToolFellBehind,
    ProducersFellBehind,
}

impl Outcome {
    fn cell(self, lags_ms: &mut [f64]) -> String {
        match self {
            Outcome::Sustained => [50, 99].map(|rank| figure(percentile(lags_ms, rank))).join(", "),
            Outcome::ToolFellBehind => "not sustained".to_owned(),
            Outcome::ProducersFellBehind => "load not reached".to_owned(),
        }
    }

    /// Evaluates the results of [`lags`]. A tool that recovers from a stall has sustained the load.
    fn of(partitions: &[Option<Vec<f64>>], scheduled_records: usize) -> Outcome {
        let mut sent_records = 0;
        for partition in partitions {
            let Some(lags_ms) = partition else { return Outcome::ToolFellBehind };
            if lags_ms.is_empty() {
                return Outcome::ProducersFellBehind;
            }
            let second_half = &lags_ms[lags_ms.len() / 2..];
            if second_half.iter().all(|lag_ms| *lag_ms > CAUGHT_UP_LAG_MS) {
                return Outcome::ToolFellBehind;
            }
            sent_records += lags_ms.len();
        }
        if sent_records * 100 < scheduled_records * SENT_PERCENT_MIN {
            return Outcome::ProducersFellBehind;
        }
        Outcome::Sustained
    }
}

/// A tool with its target.
#[derive(Clone, Copy)]
enum Column {
    MirrorMaker,
    OntoKafka,
    OntoBundledBroker,
}

impl Column {
    const ALL: [Column; 3] = [Column::MirrorMaker, Column::OntoKafka, Column::OntoBundledBroker];

    fn title(self) -> &'static str {
        match self {
            Column::MirrorMaker => "MirrorMaker 2 onto Kafka",
            Column::OntoKafka => "Towpath onto Kafka",
            Column::OntoBundledBroker => "Towpath onto the bundled broker",
        }
    }

    async fn start(self, source: &Kafka, topic: &str, version: &str) -> Result<Contender> {
        // On a disk, Kafka would stall while the kernel writes back the previous load.
        let kafka = async || Target::kafka(Path::new(MEMORY), version).await;
        match self {
            Column::MirrorMaker => Contender::mirror_maker(source, kafka().await?, topic, None),
            Column::OntoKafka => Contender::service(source, kafka().await?, topic).await,
            Column::OntoBundledBroker => Contender::service(source, Target::broker(&[]).await?, topic).await,
        }
    }
}

pub async fn measure(options: &Options) -> Result<Measured> {
    // On a shared disk, the source's unsynced writes would delay the syncs of the target's WAL.
    let source = kafka_in(Path::new(MEMORY), &options.kafka).await?;
    let client = connect(&source.bootstrap()).await?;
    let heading = ["", "The source itself"].into_iter().chain(Column::ALL.map(Column::title));
    let mut cells = vec![Vec::from_iter(heading.map(str::to_owned))];
    let s3_rows = if options.only_many { Vec::new() } else { onto_s3(&source).await? };
    let compared: &[&[Load]] = if options.only_s3 {
        &[]
    } else if options.only_many {
        &[&[MANY]]
    } else {
        &RUNS
    };
    for &loads in compared {
        let Load { topic, partitions, .. } = loads[0];
        create(&client, topic, partitions).await?;
        let mut runs: Vec<Vec<Observed>> = Vec::new();
        for column in Column::ALL {
            let contender = column.start(&source, topic, &options.kafka).await?;
            contender.link().await?;
            let ends = ends(&client, topic).await?;
            contender.reach(ends.iter().sum()).await?;
            runs.push(observe_all(&client, loads, Some(&contender)).await?);
            contender.stop().await?;
            // The next contender would otherwise begin with this one's records.
            if partitions == PARTITIONS {
                empty(&source.bootstrap()).await?;
                create(&client, topic, partitions).await?;
            }
        }
        let mut alone = observe_all(&client, loads, None).await?;
        for (index, load) in loads.iter().enumerate().rev() {
            let name = match load.partitions {
                PARTITIONS => format!("{} MB/s", load.bytes_per_s / 1_000_000),
                _ => "5,000 partitions: six busy ones".to_owned(),
            };
            let mut row = vec![name, alone[index].cell()];
            row.extend(runs.iter_mut().map(|run| run[index].cell()));
            cells.push(row);
            if load.partitions > PARTITIONS {
                let mut row = vec!["5,000 partitions: the others".to_owned(), alone[index].quiet_cell()];
                row.extend(runs.iter_mut().map(|run| run[index].quiet_cell()));
                cells.push(row);
            }
        }
    }
    cells.extend(s3_rows);
    let about = format!(
        "Each cell has the median and the p99 of the lag in ms, from the producer's send to a consumer, in one window of 10 s after \
         a warm-up. Both Kafka brokers run version {} on tmpfs. The source's lag is the floor. Six partitions each receive 25 batches a \
         second; the case with 5,000 partitions adds 1,000 small batches a second to the others, of which one in {QUIET_STEP} is observed. MirrorMaker 2 has `linger.ms=0`, \
         and Towpath also compares both sides. The S3 store is SeaweedFS with {S3_DELAY:?} of added latency. A load is *not \
         sustained* if the lag stays above 1 s.",
        options.kafka
    );
    Ok(("Lag under a steady load", about, cells))
}

async fn create(client: &Client, topic: &str, partitions: i32) -> Result<()> {
    create_topic(client, NewTopic::new(topic, partitions)).await?;
    for partition in 0..partitions {
        let id = TopicPartition::new(topic, partition);
        wait::until("a leader", CREATED_MAX, async || Ok(produce(client, &id, 1).await.ok())).await?;
    }
    Ok(())
}

/// Returns the rows for a bundled broker that acknowledges through S3.
async fn onto_s3(source: &Kafka) -> Result<Vec<Vec<String>>> {
    let memory = Folder::new_in(Path::new(MEMORY), "towpath-bench-store-")?;
    let store = Distant::start(memory.path(), S3_DELAY).await?;
    let data = folder()?;
    let arguments = ["--wal", "object", "--store", store.url()].map(str::to_owned);
    let mut broker = Daemon::broker("target", data.path(), &arguments)?;
    broker.set_environment(store.environment());

    let client = connect(&source.bootstrap()).await?;
    let Load { topic, partitions, .. } = S3_LOADS[0];
    create(&client, topic, partitions).await?;
    let contender = Contender::service(source, Target::start(broker, data).await?, topic).await?;
    contender.link().await?;
    let run = observe_all(&client, S3_LOADS, Some(&contender)).await?;
    contender.stop().await?;
    empty(&source.bootstrap()).await?;

    let mut rows = Vec::new();
    for (load, mut observed) in S3_LOADS.iter().zip(run) {
        let mut row = vec![format!("{} MB/s, with the WAL on S3", load.bytes_per_s / 1_000_000)];
        row.resize(1 + Column::ALL.len(), String::new());
        row.push(observed.cell());
        rows.push(row);
    }
    Ok(rows)
}

async fn observe_all(
    source: &Client,
    loads: &[Load],
    contender: Option<&Contender>,
) -> Result<Vec<Observed>> {
    let (env, mut all) = (Env::real(), Vec::new());
    if contender.is_some() {
        tokio::select! {
            Err(error) = write(source, &loads[0]) => return Err(error),
            () = env.sleep(WARM_UP) => {}
        }
    }
    for load in loads {
        if let Some(contender) = contender {
            let ends = ends(source, load.topic).await?;
            contender.drain(ends.iter().sum()).await?;
        }
        let start_ms = env.now_ms() + LEAD_IN_MS;
        let window = start_ms..start_ms + WINDOW_MS;
        let (bootstrap, topic) = match contender {
            Some(contender) => (contender.target.bootstrap.clone(), contender.topic.as_str()),
            None => (source.config().bootstrap.join(","), load.topic),
        };
        let readers = (0..PARTITIONS)
            .chain((PARTITIONS..load.partitions).step_by(QUIET_STEP))
            .map(|partition| lags(&bootstrap, TopicPartition::new(topic, partition), window.clone()));
        let mut partitions = tokio::select! {
            Err(error) = write(source, load) => return Err(error),
            partitions = try_join_all(readers) => partitions?,
        };
        let scheduled_records = load.bytes_per_s / RECORD_BYTES * WINDOW_MS as usize / 1_000;
        let quiet = partitions.split_off(PARTITIONS as usize);
        let outcome = if quiet.contains(&None) {
            Outcome::ToolFellBehind
        } else {
            Outcome::of(&partitions, scheduled_records)
        };
        let quiet_lags_ms = quiet.into_iter().flatten().flatten().collect();
        let lags_ms = partitions.into_iter().flatten().flatten().collect();
        all.push(Observed { outcome, lags_ms, quiet_lags_ms });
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

/// The lag of each record that was sent to a partition during the window, in ms. Returns `None` if some of
/// those records do not arrive in time.
async fn lags(bootstrap: &str, id: TopicPartition, window: Range<i64>) -> Result<Option<Vec<f64>>> {
    let target = connect(bootstrap).await?;
    let env = target.env();
    let first = list_offset(&target, &id, OffsetSpec::Latest).await?.offset;
    let mut next = first;
    let mut lags = Vec::new();
    loop {
        if env.now_ms() >= window.end + LAG_MAX_MS {
            ensure!(next > first, "no record of {id} was read from {bootstrap}");
            return Ok(None);
        }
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
                return Ok(Some(lags));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Outcome;

    #[test]
    fn only_a_load_that_was_sent_and_mirrored_in_time_is_sustained() {
        let recovered = Some(vec![5.0, 3_000.0, 1_500.0, 5.0]);
        let growing = Some(vec![500.0, 1_000.0, 1_500.0, 2_000.0]);
        assert_eq!(Outcome::of(&[recovered.clone(), growing], 8), Outcome::ToolFellBehind);
        assert_eq!(Outcome::of(&[recovered.clone(), None], 8), Outcome::ToolFellBehind);
        assert_eq!(Outcome::of(&[recovered], 4), Outcome::Sustained);
        assert_eq!(Outcome::of(&[Some(vec![5.0; 4])], 8), Outcome::ProducersFellBehind);
    }
}
