//! Kills a broker under load at random moments and checks every acknowledgement against what is read
//! afterwards:
//!
//! `crashes [--transactions] [--wal disk|object] [--store file|minio|moto|seaweedfs] [--kills N] [--faults]
//! [--seed N] [--rate N] [--partitions N] [--kafka VERSION] [--folder DIR] [--json]`
//!
//! `crashes --brokers N [--minutes N] [--wal-store]` checks a cluster instead, in network namespaces of its
//! own. It always uses the object WAL, transactions and store faults.
//!
//! With `--folder` everything is kept there: the broker's data and log, and its store's. `--kafka` kills
//! Apache Kafka instead of Towpath's broker.

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a table is what this command is for")]

use std::cell::Cell;
use std::fmt::Display;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde::Serialize;
use towpath_env::Env;
use towpath_tests::crash::{CrashSettings, cluster, run, transactions};
use towpath_tests::folder::Folder;
use towpath_tests::stores::StoreKind;

/// Progress is printed after this many kills.
const PRINT_EVERY: usize = 10;

fn main() -> Result<ExitCode> {
    let mut settings =
        CrashSettings { seed: Env::real().random_u64() % 1_000_000, ..CrashSettings::default() };
    let on_cluster = std::env::args().any(|argument| argument == "--brokers");
    if on_cluster {
        settings = CrashSettings { store: StoreKind::SeaweedFs, partitions: 3, rate: 24, ..settings };
    }
    let mut length = Duration::ZERO;
    let (mut transactional, mut json, mut kept) = (false, false, None);
    let mut arguments = std::env::args().skip(1);
    while let Some(argument) = arguments.next() {
        let mut value = || arguments.next().with_context(|| format!("{argument} VALUE"));
        match argument.as_str() {
            "--brokers" => settings.brokers = value()?.parse()?,
            "--minutes" if on_cluster => length = Duration::from_secs(60) * value()?.parse::<u32>()?,
            "--wal-store" if on_cluster => settings.has_wal_store = true,
            "--wal" => settings.wal = value()?,
            "--store" => settings.store = value()?.parse()?,
            "--kills" if !on_cluster => settings.kills = value()?.parse()?,
            "--seed" => settings.seed = value()?.parse()?,
            "--rate" => settings.rate = value()?.parse()?,
            "--partitions" => settings.partitions = value()?.parse()?,
            "--kafka" => settings.kafka = Some(value()?),
            "--transactions" => transactional = true,
            "--faults" => settings.faults = true,
            "--folder" => kept = Some(std::path::absolute(value()?)?),
            "--json" => json = true,
            other => bail!("no option {other}; fix: see the head of tests/src/bin/crashes.rs"),
        }
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    if on_cluster {
        runtime.block_on(cluster::isolate(&settings))?;
    }
    let temporary = Folder::new("towpath-crashes-")?;
    let folder = kept.unwrap_or_else(|| temporary.path().to_owned());
    std::fs::create_dir_all(&folder)?;
    if on_cluster {
        let run = cluster::run(&settings, length, &folder, |round| eprintln!("{round}"));
        let outcome = runtime.block_on(run).with_context(|| format!("seed {}", settings.seed))?;
        print(&outcome, json)?;
        return Ok(if outcome.holds() { ExitCode::SUCCESS } else { ExitCode::FAILURE });
    }
    match runtime.block_on(run_and_print(&settings, &folder, transactional, json)) {
        Ok(true) => Ok(ExitCode::SUCCESS),
        Ok(false) => Ok(ExitCode::FAILURE),
        Err(error) => {
            let log = std::fs::read_to_string(folder.join("broker.log")).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("{}", lines[lines.len().saturating_sub(40)..].join("\n"));
            Err(error.context(format!("seed {}", settings.seed)))
        }
    }
}

/// Returns whether nothing is wrong.
async fn run_and_print(
    settings: &CrashSettings,
    folder: &Path,
    transactional: bool,
    json: bool,
) -> Result<bool> {
    let printed_at = Cell::new(0);
    let progress = |kills: usize, text: String| {
        if kills >= printed_at.get() + PRINT_EVERY {
            printed_at.set(kills);
            eprintln!("{kills} kills, {text}");
        }
    };
    if transactional {
        let progress = |kills, commits| progress(kills, format!("{commits} transactions committed"));
        let outcome = transactions::run(settings, folder, progress).await?;
        print(&outcome, json).map(|()| outcome.holds())
    } else {
        let outcome = run(settings, folder, |outcome| {
            let text = format!("{} acknowledged, {} lost", outcome.acked, outcome.findings.lost);
            progress(outcome.broker.kills, text);
        });
        let outcome = outcome.await?;
        print(&outcome, json).map(|()| outcome.holds())
    }
}

fn print(outcome: &(impl Display + Serialize), json: bool) -> Result<()> {
    if json {
        println!("{}", serde_json::to_string(outcome)?)
    } else {
        print!("{outcome}")
    }
    Ok(())
}
