//! Towpath's linking service beside MirrorMaker 2, in one run: `tests/bench/run-mirror`. Each table says how it is measured.

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout, reason = "the figures are this command's result")]

#[path = "mirror/catch_up.rs"]
mod catch_up;
#[path = "mirror/contender.rs"]
mod contender;
#[path = "mirror/forward.rs"]
mod forward;
#[path = "mirror/guest.rs"]
mod guest;
#[path = "mirror/lag.rs"]
mod lag;
#[path = "mirror/load.rs"]
mod load;
mod proc;
mod service_table;

use anyhow::Result;
use clap::Parser;
use tokio::signal::unix::{SignalKind, signal};
use towpath_linker::config::Limits;
use towpath_tests::mirroring::{Link, LinkOptions, connect};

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
    #[arg(long, default_value = "none")]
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
    /// Both mirror to three brokers of Apache Kafka 4.1.1.
    #[arg(long, group = "kind")]
    cluster: bool,
    /// Measures the lag under steady loads.
    #[arg(long, group = "kind")]
    lag: bool,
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
    let mut source = contender::kafka(&options.kafka).await?;
    if options.forward {
        return forward::measure(&source, options.mb, options.rounds).await;
    }
    let (title, about, cells) = match options {
        Options { lag: true, .. } => lag::measure(&mut source, &options).await?,
        Options { cluster: true, .. } => catch_up::to_kafka(&mut source, &options).await?,
        _ => catch_up::to_bundled_broker(&mut source, &options).await?,
    };
    let words = arguments.iter().skip(1).filter(|word| !["--publish", "--json"].contains(&word.as_str()));
    let command = words.fold("tests/bench/run-mirror".to_owned(), |command, word| command + " " + word);
    let table = ServiceTable { title: title.to_owned(), command, about, cells };
    if options.json {
        println!("{}", serde_json::to_string(&table)?);
    } else {
        for row in &table.cells {
            println!(
                "{:<52}{}",
                row[0],
                row[1..].iter().map(|cell| format!("{cell:>22}")).collect::<String>()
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
        None => tables.push(table),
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
