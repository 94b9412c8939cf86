//! Three bundled brokers beside three brokers of Apache Kafka: transfers, failures, growth, and requests at
//! rest.
//!
//! Both have their default timeouts. Kafka has three replicas and `min.insync.replicas=2`. Its only
//! controller is broker 1, which never fails. The bundled brokers rest while Kafka is measured.

pub mod clients;
mod contender;
mod librdkafka;
mod load;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use towpath_env::Env;
use towpath_tests::brokers::{Brokers, led_by};
use towpath_tests::folder::Folder;
use towpath_tests::kafka::{Kafka, KafkaOptions};
use towpath_tests::mirroring::{connect, produce};
use towpath_tests::stores::{Store, StoreKind};
use towpath_tests::wait;
use towpath_wire::client::{Client, PartitionMetadata};

use crate::report::text::aligned;
use crate::statistics::Spread;
use contender::Contender;
use load::{Steady, fill};

const TOPIC: &str = "stored";
const BROKERS: usize = 3;
const PARTITIONS: i32 = 36;
const TRANSFERS: usize = 9;
const STEP_MAX: Duration = Duration::from_secs(240);
const POLL: Duration = Duration::from_millis(200);
/// The bundled brokers are at rest when they have written nothing for longer than the intervals of
/// maintenance and balancing.
const QUIET: Duration = Duration::from_secs(32);
const SETTLE: Duration = Duration::from_secs(8);
const REST_MIN: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// Gigabytes of records in each cluster. The run needs about eight times as much disk space.
    #[arg(long, default_value_t = 5.0)]
    gb: f64,
    /// The store of the bundled brokers: file or seaweedfs.
    #[arg(long, default_value = "file")]
    store: StoreKind,
    /// The version of Apache Kafka.
    #[arg(long, default_value = "4.1.1")]
    kafka: String,
    /// Omits Apache Kafka.
    #[arg(long)]
    alone: bool,
    /// The folder for the data of both clusters.
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    folder: PathBuf,
}

/// The names and values of one cluster's figures.
type Column = Vec<(&'static str, String)>;

pub async fn run(options: &Options) -> Result<()> {
    let (env, folder) = (Env::real(), Folder::new_in(&options.folder, "towpath-bench-")?);
    let progress = |step: &str| println!("{:>4} s  {step}", env.elapsed().as_secs());
    progress("fill the bundled brokers");
    let store = Store::start(options.store, folder.path()).await?;
    let mut towpath = Contender::Towpath(Brokers::new(folder.path()), store);
    towpath.grow().await?;
    fill(&connect(&towpath.bootstrap()).await?, options.gb * 1e9).await?;
    let mut kafka = None;
    if !options.alone {
        progress("fill Apache Kafka");
        let started = kafka.insert(start_kafka(&options.kafka, &options.folder).await?);
        fill(&connect(&started.bootstrap()).await?, options.gb * 1e9).await?;
    }
    progress("wait for uploads and merges");
    await_rest(&mut towpath).await?;

    let (rest, requests) = (Env::real(), towpath.metric("object_requests_total", "").await?);
    let mut theirs = Column::new();
    if let Some(kafka) = kafka {
        progress("measure Apache Kafka");
        theirs = measure(kafka).await.context("Apache Kafka")?;
        theirs.iter().for_each(|(name, value)| progress(&format!("  {name}: {value}")));
    }
    rest.sleep(REST_MIN.saturating_sub(rest.elapsed())).await;
    let requests = towpath.metric("object_requests_total", "").await? - requests;
    let rest_s = rest.elapsed().as_secs_f64();
    let hourly = requests / BROKERS as f64 * 3600.0 / rest_s;
    progress("measure the bundled brokers");
    let mut ours = measure(towpath).await.context("the bundled brokers")?;
    ours.push(("at rest: store requests per broker and hour", format!("{hourly:.0} (over {rest_s:.0} s)")));
    progress("done\n");

    let mut cells = vec![vec![
        format!("{} GB in {PARTITIONS} partitions", options.gb),
        format!("Towpath, {} store", options.store.name()),
        format!("Kafka {}", options.kafka),
    ]];
    for (index, (name, value)) in ours.into_iter().enumerate() {
        cells.push(vec![
            name.to_owned(),
            value,
            theirs.get(index).map_or("-", |(_, value)| value).to_owned(),
        ]);
    }
    println!("{}", aligned(&cells));
    Ok(())
}

async fn start_kafka(version: &str, folder: &Path) -> Result<Contender> {
    let defaults = KafkaOptions::new(version);
    let options = KafkaOptions { brokers: BROKERS, parent: folder.to_owned(), ..defaults }
        .property("default.replication.factor", "3")
        .property("min.insync.replicas", "2");
    Ok(Contender::Kafka(Box::new(Kafka::start_with(crate::contender::as_shipped(options)).await?)))
}

async fn await_rest(towpath: &mut Contender) -> Result<()> {
    let (mut quiet, mut bytes) = (Env::real(), 0.0);
    wait::until("the brokers to rest", STEP_MAX, async || {
        quiet.sleep(Duration::from_secs(1)).await;
        let now = towpath.metric("object_bytes_total", "").await?;
        if now != bytes {
            (quiet, bytes) = (Env::real(), now);
        }
        Ok((quiet.elapsed() >= QUIET && towpath.metric("unuploaded_bytes", "").await? == 0.0).then_some(()))
    })
    .await
}

async fn measure(mut contender: Contender) -> Result<Column> {
    let client = connect(&contender.bootstrap()).await?;
    let steady = Steady::start(&contender.bootstrap())?;
    let (env, mut column) = (Env::real(), Column::new());
    let seconds = |time: Duration| format!("{:.1} s", time.as_secs_f64());
    // The JVM compiles its hot code during the first seconds of a load.
    env.sleep(SETTLE).await;

    let (mut usual_ms, mut pauses_ms) = (Vec::new(), Vec::new());
    for _ in 0..TRANSFERS {
        let next = partitions(&client).await?[0].leader.context("no leader")? % BROKERS as i32 + 1;
        steady.longest_wait().await?;
        env.sleep(Duration::from_secs(1)).await;
        usual_ms.push(steady.longest_wait().await?.as_secs_f64() * 1e3);
        contender.prefer(&client, next).await?;
        await_partitions(&contender, &client, |all| all[0].leader == Some(next)).await?;
        pauses_ms.push(steady.longest_wait().await?.as_secs_f64() * 1e3);
    }
    for (name, values) in [
        ("slowest send in a second without a transfer", usual_ms),
        ("slowest send during a transfer", pauses_ms),
    ] {
        let Spread { median, max, .. } = Spread::of(&values).context("no transfer")?;
        column.push((name, format!("median {median:.0}, max {max:.0} ms")));
    }

    let witness = client.brokers().into_iter().find(|broker| broker.id == 1).context("no broker 1")?.address;
    for (name, victim, freezes) in [
        ("SIGKILL: partitions accept writes after", 3, false),
        ("SIGSTOP: partitions accept writes after", 2, true),
    ] {
        let led = led_by(&[victim], &client).await?;
        ensure!(!led.is_empty(), "broker {victim} leads no partition");
        // This client has no connection to the victim.
        let (probe, began) = (connect(&witness).await?, env.elapsed());
        if freezes {
            contender.freeze(victim)?
        } else {
            contender.kill(victim).await?
        }
        let has_moved = async || Ok(led_by(&[victim], &probe).await?.is_empty().then_some(()));
        wait::until("other leaders", STEP_MAX, has_moved).await?;
        try_join_all(led.iter().filter(|id| id.topic == TOPIC).map(|id| produce(&probe, id, 1))).await?;
        column.push((name, seconds(env.elapsed() - began)));
        if freezes {
            contender.kill(victim).await?;
        }
        // The producer sends its backlog meanwhile.
        env.sleep(SETTLE).await;
        contender.restart().await?;
        await_partitions(&contender, &client, |all| {
            are_in_sync(all) && all.iter().any(|one| one.leader == Some(victim as i32))
        })
        .await?;
    }

    await_partitions(&contender, &client, |all| is_balanced(all, BROKERS)).await?;
    let merged = contender.merged_bytes().await?;
    let (copied, began) = (contender.copied_bytes().await?, env.elapsed());
    contender.grow().await?;
    column.push(("three to six: new brokers are ready after", seconds(env.elapsed() - began)));
    contender.rebalance(&client).await?;
    await_partitions(&contender, &client, |all| is_balanced(all, 2 * BROKERS)).await?;
    column.push(("three to six: within 20 % of the mean after", seconds(env.elapsed() - began)));
    let copied = contender.copied_bytes().await? - copied;
    column.push(("three to six: replicated, or read from the store", format!("{:.1} MB", copied / 1e6)));
    let merged = contender.merged_bytes().await? - merged;
    column.push(("  of that, by routine merges of recent uploads", format!("{:.1} MB", merged / 1e6)));
    column.push(("failed sends", steady.finish().await?.to_string()));
    Ok(column)
}

async fn partitions(client: &Client) -> Result<Vec<PartitionMetadata>> {
    Ok(client.metadata(&[TOPIC]).await?.topics.remove(TOPIC).context("no topic")?.partitions)
}

async fn await_partitions(
    contender: &Contender,
    client: &Client,
    are_right: impl Fn(&[PartitionMetadata]) -> bool,
) -> Result<()> {
    let env = Env::real();
    loop {
        contender.elect(client).await?;
        let all = partitions(client).await?;
        if are_right(&all) {
            return Ok(());
        }
        let leaders: Vec<_> = all.iter().map(|partition| partition.leader.unwrap_or(-1)).collect();
        ensure!(env.elapsed() < STEP_MAX, "after {STEP_MAX:?}, the leaders are still {leaders:?}");
        env.sleep(POLL).await;
    }
}

fn are_in_sync(partitions: &[PartitionMetadata]) -> bool {
    partitions.iter().all(|partition| partition.in_sync.len() == partition.replicas.len())
}

/// All partitions have the same load, so a broker's load is the number that it leads.
fn is_balanced(partitions: &[PartitionMetadata], brokers: usize) -> bool {
    let mean = partitions.len() as f64 / brokers as f64;
    let led = |id| partitions.iter().filter(|partition| partition.leader == Some(id)).count() as f64;
    are_in_sync(partitions) && (1..=brokers as i32).all(|id| (led(id) - mean).abs() <= 0.2 * mean)
}
