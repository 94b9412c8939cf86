//! Towpath's linking service beside MirrorMaker 2, in one run: `tests/bench/run-mirror`. Each table says how
//! it is measured.

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout, reason = "the figures are this command's result")]

mod case;
mod catch_up;
mod contender;
mod delay;
#[path = "../distant.rs"]
mod distant;
mod events;
mod forward;
mod guest;
mod lag;
mod load;
mod network;
#[path = "../orders.rs"]
mod orders;
#[path = "../proc.rs"]
mod proc;
#[path = "../service_table.rs"]
mod service_table;
mod traffic;

use anyhow::Result;
use clap::Parser;
use tokio::signal::unix::{SignalKind, signal};
use towpath_linker_base::config::Limits;
use towpath_tests::mirroring::{Link, LinkOptions, connect};

use case::{Case, PUBLISHED_CASES};
use load::TOPIC;
use service_table::{PUBLISHED, ServiceTable, published};

/// Measures the linking service beside MirrorMaker 2. By default, both catch up on a topic.
#[derive(Clone, Debug, Parser)]
#[command(name = "run-mirror")]
struct Options {
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// The size of the topic.
    #[arg(long, default_value_t = 1_000)]
    mb: u64,
    /// The compression of the topic.
    #[arg(long, default_value = "none", conflicts_with = "traffic")]
    codec: String,
    /// The version of the source.
    #[arg(long, default_value = "3.9.1")]
    kafka: String,
    /// Prints the table as JSON.
    #[arg(long)]
    json: bool,
    /// Replaces the table in docs/benchmarks.md.
    #[arg(long, conflicts_with_all = ["guest", "forward"])]
    publish: bool,
    /// Both catch up on the small batches of a librdkafka producer, in these cases or else in the published
    /// ones. A case is named {orders|clicks}-CODEC, followed by any of -kafka, -tls, -distant, -unlimited,
    /// -60partitions, -steady, and -1core or -2cores.
    #[arg(long, group = "kind", value_name = "CASE", num_args = 0..=1, value_delimiter = ',')]
    #[arg(default_missing_value = PUBLISHED_CASES)]
    traffic: Vec<Case>,
    /// The producer's rate in a case with -steady, in MB/s before compression.
    #[arg(long, default_value_t = 20)]
    steady_mb_s: u32,
    /// Measures only Towpath.
    #[arg(long, requires = "traffic")]
    no_mirror_maker: bool,
    /// Omits the uncounted round that warms up the brokers before each case.
    #[arg(long, requires = "traffic")]
    no_warm_up: bool,
    /// Both mirror to three brokers of Apache Kafka 4.1.1.
    #[arg(long, group = "kind")]
    cluster: bool,
    /// Measures the lag under steady loads.
    #[arg(long, group = "kind")]
    lag: bool,
    /// Measures only the lag onto a bundled broker on S3.
    #[arg(long, requires = "lag", conflicts_with = "publish")]
    only_s3: bool,
    /// Measures only the lag with 5,000 partitions.
    #[arg(long, requires = "lag", conflicts_with_all = ["publish", "only_s3"])]
    only_many: bool,
    /// Measures what fetch sessions save a source with 2,000 nearly idle partitions.
    #[arg(long, group = "kind")]
    guest: bool,
    /// Measures what forwarding costs the bundled broker.
    #[arg(long, group = "kind")]
    forward: bool,
}

#[tokio::main]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().collect();
    if let [_, command, source, target] = arguments.as_slice()
        && command == "link"
    {
        return link(source, target).await;
    }
    let options = Options::parse();
    if options.guest {
        return guest::measure(&options.kafka).await;
    }
    let source = async || contender::kafka(&options.kafka).await;
    if options.forward {
        return forward::measure(&source().await?, options.mb, options.rounds).await;
    }
    let (title, about, cells) = if !options.traffic.is_empty() {
        traffic::measure(&options).await?
    } else if options.lag {
        lag::measure(&options).await?
    } else if options.cluster {
        catch_up::to_kafka(&mut source().await?, &options).await?
    } else {
        catch_up::to_bundled_broker(&mut source().await?, &options).await?
    };
    let words = arguments.iter().skip(1).filter(|word| !["--publish", "--json"].contains(&word.as_str()));
    let command = words.fold("tests/bench/run-mirror".to_owned(), |command, word| command + " " + word);
    let table = ServiceTable { title: title.to_owned(), command, about, cells };
    if options.json {
        println!("{}", serde_json::to_string(&table)?);
    } else {
        println!("\n{}\n", table.about);
        for row in &table.cells {
            println!(
                "{:<52}{}",
                row[0],
                row[1..].iter().map(|cell| format!("  {cell:>20}")).collect::<String>()
            );
        }
    }
    if options.publish { publish(table) } else { Ok(()) }
}

/// A table's title, its method and its cells.
type Measured = (&'static str, String, Vec<Vec<String>>);

fn publish(table: ServiceTable) -> Result<()> {
    let repository = towpath_tests::cache::repository();
    let mut tables = published(&repository)?;
    match tables.iter_mut().find(|known| known.title == table.title) {
        Some(known) => *known = table,
        None => tables.insert(0, table),
    }
    Ok(std::fs::write(repository.join(PUBLISHED), serde_json::to_string_pretty(&tables)? + "\n")?)
}

/// The mirror without the diff, as a separate process, until SIGTERM.
async fn link(source: &str, target: &str) -> Result<()> {
    let (source, target) = (connect(source).await?, connect(target).await?);
    let options = LinkOptions { limits: Limits::default(), ..LinkOptions::default() };
    let link = Link::start_with(options, &source, &target, &[TOPIC]).await?;
    signal(SignalKind::terminate())?.recv().await;
    link.stop().await
}

/// A figure with up to three significant digits.
fn figure(value: f64) -> String {
    let decimals = usize::from(value.abs() < 100.0) + usize::from(value.abs() < 10.0);
    format!("{value:.decimals$}")
}
