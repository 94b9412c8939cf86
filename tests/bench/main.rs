//! Towpath's broker beside Apache Kafka, in one run: `tests/bench/run`. `--help` lists the options, and
//! `docs/benchmarks.md` has the results.
//!
//! - Both brokers are warmed up, and one at a time is under load. Their order changes between rounds.
//! - Apache Kafka has its distribution's `server.properties` and JVM options.
//! - CPU time runs until the broker is idle again, so it includes uploads and garbage collection. It excludes
//!   the kernel's write-back threads. Memory is the peak resident size, and an MB is 10^6 bytes of values.
//! - Latency counts from a write's scheduled time, which avoids coordinated omission.
//! - If the client uses nearly one core, it is the bottleneck, and the ratio is understated.
//!
//! [`scenarios`] say what is compared, [`stage`] lets the contenders take turns, [`load`] holds the clients,
//! [`results`] is the file that it writes, and [`report`] what people see of it.

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout, reason = "the figures are this command's result")]

mod cluster;
mod contender;
mod cores;
mod device;
mod distant;
mod floor;
mod load;
mod memory;
mod options;
mod orders;
mod proc;
mod report;
mod requests;
mod results;
mod scenarios;
mod service_table;
mod site;
mod stage;
mod statistics;
mod turn;

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Parser;

use load::Address;
use options::{Cli, Command, RequestsOptions, RunOptions};
use requests::Table;
use results::Run;

// One thread: the clients have one core, and a reactor of their own would be one more to share it.
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let cli = Cli::parse();
    match cli.verb {
        None => compare(&cli.run).await,
        Some(Command::Cluster(options)) => cluster::run(&options).await,
        Some(Command::Clients(options)) => compare_clients(&options).await,
        Some(Command::Requests(options)) => tell_requests(&options).await,
        Some(Command::Publish { results, requests, merge }) => {
            let run = Run::read(&results)?;
            publish(&if merge { merged_into_published(run)? } else { run }, requests.as_deref())
        }
        Some(Command::Replay { bootstrap, topic, record_bytes, length_ms, ca }) => {
            let length = Duration::from_millis(length_ms);
            let address = Address { bootstrap, ca };
            println!("{}", scenarios::replay_until(&address, &topic, record_bytes, length).await?);
            Ok(())
        }
    }
}

async fn compare(options: &RunOptions) -> Result<()> {
    let run = stage::run(options).await?;
    let json = options.json();
    run.write(&json)?;
    report::draw(&run, json.parent().unwrap_or(Path::new(".")))?;
    println!("{}\n\nwritten to {}, in {:.0} s", report::text::summary(&run), json.display(), run.seconds);
    if options.publish { publish(&run, None) } else { Ok(()) }
}

async fn compare_clients(options: &cluster::clients::Options) -> Result<()> {
    let table = cluster::clients::run(options).await?;
    println!("\n{}", report::text::aligned(&table.cells));
    if options.publish {
        report::page::publish_cluster(&table, &towpath_tests::cache::repository())
    } else {
        Ok(())
    }
}

async fn tell_requests(options: &RequestsOptions) -> Result<()> {
    let table = requests::run(options).await?;
    println!("{}\n\nwritten to {}", report::text::aligned(&table.cells()), options.json.display());
    table.write(&options.json)
}

fn merged_into_published(run: Run) -> Result<Run> {
    let mut published = report::page::published_run(&towpath_tests::cache::repository())?;
    let order: Vec<&str> = scenarios::ALL.iter().map(|scenario| scenario.name).collect();
    published.merge(run, &order)?;
    Ok(published)
}

fn publish(run: &Run, requests: Option<&Path>) -> Result<()> {
    ensure!(!run.setup.kafka.is_empty(), "Towpath ran alone there; fix: publish a run with Apache Kafka");
    let table = requests.map(Table::read).transpose()?;
    report::page::publish(run, table.as_ref(), &towpath_tests::cache::repository())
}
