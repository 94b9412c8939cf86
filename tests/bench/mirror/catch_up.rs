//! Catching up on a full topic: throughput, and the CPU time per byte.

use anyhow::{Context, Result, ensure};
use towpath_env::Env;
use towpath_tests::kafka::{Kafka, KafkaOptions, empty};

use super::contender::{Contender, JVM, Target};
use super::load::{self, TOPIC, Written};
use super::proc::{cpu_seconds, resident_mb};
use super::{Measured, Options, figure};

const BROKERS: usize = 3;

const METHOD: &str = "Towpath runs as `towpath serve`, with its diff and evidence, and with the plan's bandwidth limits lifted. Its \
    figures run from the `link` command until the diff has compared the last record. MirrorMaker 2 compares nothing, and is tuned \
    for throughput. Its figures run from its first record on the target to its last, so they exclude the start of its JVM but \
    include the JVM's warm-up. Each figure is the median of the rounds, with the minimum and maximum.";

/// One round of one contender. An MB is 10^6 bytes of values, before compression.
#[derive(Clone, Copy, Debug)]
pub struct Figures {
    /// What was mirrored in the measured time.
    mb: f64,
    pub mirrored_mb_s: f64,
    /// `None`: the contender has no diff.
    pub compared_mb_s: Option<f64>,
    diff_alone_mb_s: Option<f64>,
    pub cpu_s_per_gb: f64,
    source_cpu_s_per_gb: f64,
    pub target_cpu_s_per_gb: f64,
    pub resident_mb: f64,
}

/// MirrorMaker 2 to a new Apache Kafka broker, and Towpath to a new bundled broker.
pub async fn to_bundled_broker(source: &mut Kafka, options: &Options) -> Result<Measured> {
    let target = async |is_towpath| {
        if is_towpath {
            Target::broker(&[]).await
        } else {
            Target::kafka(&std::env::temp_dir(), &options.kafka).await
        }
    };
    let cells = compare(source, options, target).await?;
    let about = format!("{} MirrorMaker 2 writes to one Apache Kafka broker. {METHOD}", describe(options));
    Ok(("Catching up to the bundled broker", about, cells))
}

/// Both to the same replicated cluster.
pub async fn to_kafka(source: &mut Kafka, options: &Options) -> Result<Measured> {
    let cluster =
        KafkaOptions { brokers: BROKERS, jvm: JVM.map(str::to_owned).to_vec(), ..KafkaOptions::new("4.1.1") };
    let cluster = cluster.property("default.replication.factor", "3").property("min.insync.replicas", "2");
    let mut cluster = Kafka::start_with(cluster.property("log.segment.delete.delay.ms", "0")).await?;
    let target = async |_| {
        empty(&cluster.bootstrap()).await?;
        Target::shared(&mut cluster, BROKERS)
    };
    let cells = compare(source, options, target).await?;
    let about = format!(
        "{} Both tools write to three brokers of Apache Kafka 4.1.1, with three replicas and `acks=all`. The method is otherwise \
         the same as for the bundled broker.",
        describe(options)
    );
    Ok(("Catching up to a Kafka cluster", about, cells))
}

fn describe(options: &Options) -> String {
    format!(
        "The source is Apache Kafka {}, with {} MB of 500-byte records (compression: {}) in six partitions.",
        options.kafka, options.mb, options.codec
    )
}

async fn compare(
    source: &mut Kafka,
    options: &Options,
    mut target: impl AsyncFnMut(bool) -> Result<Target>,
) -> Result<Vec<Vec<String>>> {
    let written = load::write(&source.bootstrap(), options.mb, &options.codec).await?;
    let source_id = source.process_id(0)?;
    let (mut maker, mut towpath) = (Vec::new(), Vec::new());
    // Round 0 warms up the brokers' JVMs, and is not counted.
    for round in 0..=options.rounds {
        for is_towpath in [round % 2 == 0, round % 2 == 1] {
            if round == 0 && !is_towpath {
                continue;
            }
            let target = target(is_towpath).await?;
            let mut contender = if is_towpath {
                Contender::service(source, target, TOPIC).await?
            } else {
                Contender::mirror_maker(source, target, TOPIC, Some(&options.codec))?
            };
            let figures = measure(&mut contender, source_id, &written).await.context(contender.name)?;
            if !options.json {
                println!("{:<14} round {round}: {figures:.2?}", contender.name);
            }
            contender.stop().await?;
            if round > 0 {
                if is_towpath { &mut towpath } else { &mut maker }.push(figures);
            }
        }
    }
    Ok(cells(&maker, &towpath))
}

/// Catches up, waits until the target is quiet, and then runs the diff alone.
async fn measure(contender: &mut Contender, source_id: u32, written: &Written) -> Result<Figures> {
    let mut figures = catch_up(contender, source_id, written).await?;
    // What the target does after the acknowledgement (uploads, flushes) counts too.
    let caught_up = contender.target.cpu_seconds()?;
    figures.target_cpu_s_per_gb += (contender.quiet().await? - caught_up) * 1e3 / figures.mb;
    let env = Env::real();
    if contender.compare(written.ends.iter().sum(), &["--anew"]).await? {
        figures.diff_alone_mb_s = Some(figures.mb / env.elapsed().as_secs_f64());
    }
    Ok(figures)
}

/// Measures until the contender has mirrored the last record, and has compared it if it has a diff.
pub async fn catch_up(contender: &mut Contender, source_id: u32, written: &Written) -> Result<Figures> {
    let total: i64 = written.ends.iter().sum();
    let first = if contender.is_service() { 0 } else { contender.reach(1).await? };
    ensure!(first < total, "the topic was mirrored before the measurement began; fix: raise --mb");
    let (before, env) = (cpu_of(contender, source_id)?, Env::real());
    contender.link().await?;
    contender.reach(total).await?;
    let mb = written.bytes as f64 / 1e6 * (total - first) as f64 / total as f64;
    figures(contender, source_id, total, mb, before, &env).await
}

/// Ends a measurement that began with `env`, once `mb` are mirrored and the target has `total` records.
async fn figures(
    contender: &Contender,
    source_id: u32,
    total: i64,
    mb: f64,
    before: [f64; 3],
    env: &Env,
) -> Result<Figures> {
    let mirrored_mb_s = mb / env.elapsed().as_secs_f64();
    let compared_mb_s = contender.compare(total, &[]).await?.then(|| mb / env.elapsed().as_secs_f64());
    let (after, resident_mb) = (cpu_of(contender, source_id)?, resident_mb(contender.process_id)?);
    Ok(Figures {
        mb,
        mirrored_mb_s,
        compared_mb_s,
        diff_alone_mb_s: None,
        cpu_s_per_gb: (after[0] - before[0]) * 1e3 / mb,
        source_cpu_s_per_gb: (after[1] - before[1]) * 1e3 / mb,
        target_cpu_s_per_gb: (after[2] - before[2]) * 1e3 / mb,
        resident_mb,
    })
}

/// Lets the contender mirror `seed`, and then measures until it has mirrored and compared what `load` writes.
pub async fn follow(
    contender: &Contender,
    source_id: u32,
    seed: &Written,
    load: impl Future<Output = Result<Written>>,
) -> Result<Figures> {
    contender.link().await?;
    contender.reach(seed.ends.iter().sum()).await?;
    let before = cpu_of(contender, source_id)?;
    let env = Env::real();
    let written = load.await?;
    let total: i64 = written.ends.iter().sum();
    contender.reach(total).await?;
    figures(contender, source_id, total, written.bytes as f64 / 1e6, before, &env).await
}

/// The CPU-seconds of the contender, the source and the target.
fn cpu_of(contender: &Contender, source_id: u32) -> Result<[f64; 3]> {
    Ok([cpu_seconds(contender.process_id)?, cpu_seconds(source_id)?, contender.target.cpu_seconds()?])
}

fn cells(maker: &[Figures], towpath: &[Figures]) -> Vec<Vec<String>> {
    type Of = fn(&Figures) -> Option<f64>;
    let rows: [(&str, Of, bool); 7] = [
        ("CPU-s per GB", |one| Some(one.cpu_s_per_gb), false),
        ("mirrored, MB/s", |one| Some(one.mirrored_mb_s), true),
        ("mirrored and compared, MB/s", |one| one.compared_mb_s, true),
        ("the diff alone (`diff --anew`), MB/s", |one| one.diff_alone_mb_s, true),
        ("resident memory, MB", |one| Some(one.resident_mb), false),
        ("source broker, CPU-s per GB", |one| Some(one.source_cpu_s_per_gb), false),
        ("target brokers, CPU-s per GB", |one| Some(one.target_cpu_s_per_gb), false),
    ];
    let mut cells = vec![["", "MirrorMaker 2", "Towpath", "times better"].map(str::to_owned).to_vec()];
    for (title, of, more_is_better) in rows {
        let [theirs, ours] = [maker, towpath].map(|rounds| spread(rounds.iter().filter_map(of).collect()));
        let ratio = theirs.as_ref().zip(ours.as_ref()).map(|((theirs, _), (ours, _))| {
            figure(if more_is_better { ours / theirs } else { theirs / ours })
        });
        let [theirs, ours] = [theirs, ours].map(|spread| spread.map(|(_, text)| text).unwrap_or_default());
        cells.push(vec![title.to_owned(), theirs, ours, ratio.unwrap_or_default()]);
    }
    cells
}

/// The median, and its cell.
pub fn spread(mut values: Vec<f64>) -> Option<(f64, String)> {
    values.sort_by(f64::total_cmp);
    let (min, max) = (*values.first()?, *values.last()?);
    let median = f64::midpoint(values[(values.len() - 1) / 2], values[values.len() / 2]);
    Some(match values.len() {
        1 => (median, figure(median)),
        _ => (median, format!("{} ({}..{})", figure(median), figure(min), figure(max))),
    })
}
