//! The cluster as users deploy it: three brokers on S3 with default clients, beside three brokers of
//! Apache Kafka.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use towpath_tests::brokers::Brokers;
use towpath_tests::folder::Folder;
use towpath_tests::java_program::Program;
use towpath_tests::ports::Port;
use towpath_tests::process::output_of;
use towpath_tests::stores::BUCKET;

use super::{BROKERS, STEP_MAX, librdkafka, start_kafka};
use crate::distant::Distant;
use crate::report::text::figure;
use crate::service_table::ServiceTable;
use crate::statistics::Spread;

const KAFKA: &str = "4.1.1";
const CLIENTS: Program = Program {
    class: "DefaultClients",
    source: include_str!("DefaultClients.java"),
    dependencies: &["org.apache.kafka:kafka-clients:4.1.1"],
};
const STORE_DELAY: Duration = Duration::from_millis(20);
const WAL_STORE_DELAY: Duration = Duration::from_millis(3);
const WAL_STORE_PREFIX: &str = "nearby";
/// An idle WAL saves up 2 s of puts, and earns more while a load spends them. With the default delay, a load
/// that causes a put every 35 ms or faster has spent them after this time.
const LEAD_IN: Duration = Duration::from_secs(5);
/// Kafka is warm when this many consecutive rounds are at most [`GAIN_PERCENT_MAX`] faster than the best
/// earlier round.
const STABLE_ROUNDS: usize = 2;
const GAIN_PERCENT_MAX: f64 = 10.0;
const WARM_UP_ROUNDS_MAX: usize = 15;

#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// The length of each measurement.
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// Measures only Towpath.
    #[arg(long, conflicts_with = "publish")]
    alone: bool,
    /// Replaces the table in docs/benchmarks.md.
    #[arg(long)]
    pub publish: bool,
}

/// The names and values of one round's figures.
type Round = Vec<(String, f64)>;

pub async fn run(options: &Options) -> Result<ServiceTable> {
    let folder = Folder::new("towpath-bench-")?;
    let memory = Folder::new_in(Path::new("/dev/shm"), "towpath-bench-store-")?;
    let store = Distant::start(memory.path(), STORE_DELAY).await?;
    store.set_round_trip_of(WAL_STORE_PREFIX, WAL_STORE_DELAY);
    let url = |prefix: &str| format!("s3://{BUCKET}/{prefix}");
    let plain = start(&folder.path().join("plain"), &store, &json!({ "store": url("plain") })).await?;
    let config = json!({ "store": url("split"), "wal_store": url(WAL_STORE_PREFIX) });
    let split = start(&folder.path().join("split"), &store, &config).await?;

    let mut warm_up_rounds = 0;
    let mut columns = Vec::new();
    // Kafka's JVMs become slower again while they are idle, so their rounds directly follow the warm-up.
    if !options.alone {
        let kafka = start_kafka(KAFKA, folder.path()).await?;
        warm_up_rounds = warm_up(&kafka.bootstrap(), folder.path(), options).await?;
        columns.push(("Kafka", rounds("Kafka", &kafka.bootstrap(), None, folder.path(), options).await?));
    }
    for (name, brokers) in [("Towpath with `wal_store`", &split), ("Towpath", &plain)] {
        columns.insert(
            0,
            (name, rounds(name, &brokers.bootstrap(), Some(&store), folder.path(), options).await?),
        );
    }

    let heading = std::iter::once("median (min..max)").chain(columns.iter().map(|(name, _)| *name));
    let mut cells = vec![heading.map(str::to_owned).collect()];
    for (name, _) in columns[0].1.first().context("no round")? {
        let mut line = vec![name.clone()];
        for (_, rounds) in &columns {
            let values: Vec<f64> = rounds.iter().filter_map(|round| value_of(round, name).ok()).collect();
            if values.is_empty() {
                line.push("none".to_owned());
                continue;
            }
            let Spread { median, min, max } = Spread::of(&values).context("a figure is not a number")?;
            line.push(format!("{} ({}..{})", figure(median), figure(min), figure(max)));
        }
        cells.push(line);
    }
    let Options { rounds, seconds, .. } = options;
    Ok(ServiceTable {
        title: "Default Java clients".to_owned(),
        command: format!("tests/bench/run clients --rounds {rounds} --seconds {seconds}"),
        about: format!(
            "Kafka's Java clients {KAFKA} write and read records of 500 bytes with their default settings, which include a \
             `linger.ms` of 5. The load of 200 records a second has one partition, and that of 10 MB/s has twelve. Latency is \
             measured from the scheduled send time. A transaction round consumes and produces one record. The last two rows \
             use librdkafka with its default settings. Each load first runs uncounted for {LEAD_IN:?}. Towpath's brokers \
             have their default settings. Their store is SeaweedFS on tmpfs, behind a proxy that adds {STORE_DELAY:?} to each \
             request, or {WAL_STORE_DELAY:?} for the WAL store. Apache Kafka {KAFKA} has three replicas and \
             `min.insync.replicas=2`, with no delay between its brokers and without `fsync`. All processes share the cores. \
             Kafka first ran {warm_up_rounds} uncounted rounds. The last {STABLE_ROUNDS} of those improved neither its median \
             acknowledgement at 10 MB/s nor its rate on one partition by more than {GAIN_PERCENT_MAX}%."
        ),
        cells,
    })
}

async fn rounds(
    name: &str,
    bootstrap: &str,
    store: Option<&Distant>,
    folder: &Path,
    options: &Options,
) -> Result<Vec<Round>> {
    let length = Duration::from_secs(options.seconds);
    let mut rounds = Vec::new();
    for round in 1..=options.rounds {
        let mut figures = measure(bootstrap, store, folder, options).await.context(name.to_owned())?;
        figures.extend(librdkafka::measure(bootstrap, LEAD_IN, length).await.context(name.to_owned())?);
        let values: Vec<String> = figures.iter().map(|(_, value)| figure(*value)).collect();
        println!("round {round}, {name}: {}", values.join(", "));
        rounds.push(figures);
    }
    Ok(rounds)
}

/// Repeats the load until Kafka's JVMs have compiled their hot code. Returns the number of rounds.
async fn warm_up(bootstrap: &str, folder: &Path, options: &Options) -> Result<usize> {
    let mut inverse_latencies = Vec::new();
    let mut rates = Vec::new();
    for round in 1..=WARM_UP_ROUNDS_MAX {
        let figures = measure(bootstrap, None, folder, options).await?;
        let latency_ms = value_of(&figures, "10 MB/s: acknowledgement p50, ms")?;
        let mb_s = value_of(&figures, "one partition, MB/s")?;
        println!("warm-up {round}, Kafka: {} ms, {} MB/s", figure(latency_ms), figure(mb_s));
        inverse_latencies.push(1.0 / latency_ms);
        rates.push(mb_s);
        if has_stopped_rising(&inverse_latencies) && has_stopped_rising(&rates) {
            return Ok(round);
        }
    }
    bail!("Kafka still gets faster after {WARM_UP_ROUNDS_MAX} rounds; fix: raise --seconds")
}

fn value_of(figures: &[(String, f64)], name: &str) -> Result<f64> {
    let found = figures.iter().find(|(printed, _)| printed == name);
    found.map(|(_, value)| *value).with_context(|| format!("the Java clients did not print `{name}`"))
}

fn has_stopped_rising(values: &[f64]) -> bool {
    let (earlier, latest) = values.split_at(values.len().saturating_sub(STABLE_ROUNDS));
    let Some(best) = earlier.iter().copied().reduce(f64::max) else { return false };
    latest.iter().all(|value| *value <= best * (1.0 + GAIN_PERCENT_MAX / 100.0))
}

async fn start(folder: &Path, store: &Distant, config: &Value) -> Result<Brokers> {
    let mut brokers = Brokers::new(folder);
    for _ in 0..BROKERS {
        brokers.add(Port::reserve()?, config, &[])?.set_environment(store.environment());
    }
    brokers.start().await?;
    Ok(brokers)
}

async fn measure(
    bootstrap: &str,
    store: Option<&Distant>,
    folder: &Path,
    options: &Options,
) -> Result<Round> {
    let mut command = CLIENTS.command(folder).await?;
    command.arg(bootstrap).arg(LEAD_IN.as_secs().to_string()).arg(options.seconds.to_string());
    let limit = STEP_MAX + Duration::from_secs(10 * options.seconds);
    let output = output_of("the Java clients", command, limit).await?;
    let lines = output.lines().filter_map(|line| line.strip_prefix("figure\t")?.split_once('\t'));
    let mut round: Round =
        lines.map(|(name, value)| Ok((name.to_owned(), value.parse()?))).collect::<Result<_>>()?;
    ensure!(!round.is_empty(), "the Java clients printed no figures: {output}");
    if let Some(store) = store {
        let window = output.lines().find_map(|line| line.strip_prefix("window\t10 MB/s\t")?.split_once('\t'));
        let (from_ms, to_ms) = window.context("the Java clients printed no window")?;
        let p99 =
            store.wal_put_p99(from_ms.parse()?..to_ms.parse()?).context("the store had no PUT of the WAL")?;
        let row = round.iter().rposition(|(name, _)| name.starts_with("10 MB/s")).map_or(0, |last| last + 1);
        round.insert(
            row,
            ("10 MB/s: the store's own p99 for a WAL PUT, ms".to_owned(), 1e3 * p99.as_secs_f64()),
        );
    }
    Ok(round)
}

#[cfg(test)]
mod tests {
    use super::has_stopped_rising;

    #[test]
    fn the_warm_up_ends_after_two_rounds_without_a_gain() {
        assert!(!has_stopped_rising(&[5.0, 5.0]));
        assert!(!has_stopped_rising(&[2.0, 5.0, 10.0, 9.0]));
        assert!(has_stopped_rising(&[2.0, 5.0, 10.0, 9.0, 10.5]));
    }
}
