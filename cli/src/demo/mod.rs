//! `towpath demo`: a complete migration on one machine, verified by the demo's own consumers.
//!
//! - [`clusters`]: source and target, with the family's topics and groups. [`broker_processes`]: the target
//!   with `--brokers`.
//! - [`produce`]: the shop that writes events. [`consume`]: the groups' members.
//! - [`logins`]: certificates, users and their permissions, with `--secure`.
//! - [`discover`]: the scan that finds the family.
//! - [`features`]: the online store and the ranker. [`drills`]: the measurements for the scorecard.
//! - [`ledger`]: which records were lost or duplicated.
//! - [`linking_service`]: the linking service, driven through its files and HTTP API.
//! - [`scenario`]: the steps of the demo, run on what [`stage`] holds. [`report`]: what is printed.
//! - [`exactly_once`]: a second family with a transactional application.
//! - [`failover`]: a third family, which loses its source.
//! - [`table`]: the carts as an Iceberg table.
//! - [`estate`]: the demo with `--console`.

mod broker_processes;
mod clusters;
mod consume;
mod discover;
mod drills;
mod estate;
mod exactly_once;
mod failover;
mod features;
mod ledger;
mod linking_service;
mod logins;
mod produce;
mod report;
mod scenario;
mod stage;
mod table;

use std::io::{BufRead, IsTerminal, Write};

use anyhow::{Context, Result, bail};
use clap::Args;
use towpath_api::exit;
use towpath_env::{Env, Problem, signal};
use towpath_plans::readiness::{Domain, Scorecard};

use clusters::{Clusters, GROUPS, PREFIX, TOPICS};
use report::{DemoReport, ProgressLog};
use stage::Stage;

use crate::failure::ExitResult;
use crate::output::Output;

const NEXT_STEP: &str = "\
To begin your own migration, scan the source; that changes nothing. Without --target-bootstrap, the
target is a new bundled broker.

towpath discover --bootstrap SOURCE:9092 --target-bootstrap TARGET:9092 --plans plans";

/// Arguments of `towpath demo`.
#[derive(Args)]
pub struct Arguments {
    /// Use this Kafka cluster as the source instead of an embedded broker
    #[arg(long, value_name = "HOST:PORT")]
    legacy: Option<String>,
    /// Use TLS, authentication and ACLs on both clusters
    #[arg(long, conflicts_with = "legacy")]
    secure: bool,
    /// Run an estate of several families until Ctrl-C, and migrate it yourself in the web console
    #[arg(long, conflicts_with_all = ["legacy", "secure"])]
    console: bool,
    /// Number of brokers of the target; with more than one, the demo kills a broker under load (not with
    /// --console)
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=9), conflicts_with = "secure")]
    brokers: u8,
    /// Number of workers that copy and compare the records for the linking service
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=9), conflicts_with = "console")]
    workers: u8,
    /// Print one JSON document and do not prompt
    #[arg(long)]
    json: bool,
    /// Do not prompt before creating topics and groups on the --legacy cluster
    #[arg(long)]
    yes: bool,
}

impl Arguments {
    /// Where the result goes.
    pub fn output(&self) -> Output {
        Output::new("demo", self.json)
    }
}

/// Runs the demo and cleans up after it, whatever happens. Exit code 1 unless all holds.
///
/// # Errors
/// It could not be run to its end.
pub fn run(arguments: &Arguments, output: &Output) -> ExitResult {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_stack_size(crate::commands::SERVICE_STACK_BYTES)
        .build()?;
    if arguments.console {
        runtime.block_on(Box::pin(estate::run(arguments.brokers, output)))?;
        return Ok(exit::DONE);
    }
    let progress = ProgressLog::new(arguments.json);
    let report = runtime.block_on(perform(arguments, &progress))?;
    let failures = report.failures();
    let verdict = match failures.as_slice() {
        [] => "All checks passed.".to_owned(),
        failures => format!("Checks failed: {}.", failures.join("; ")),
    };
    let scorecard =
        report.scorecard.clone().map(|scorecard| readiness(scorecard, report.secure, output.has_colours()));
    let text = format!(
        "\n{}\n\n{}\n\n{verdict} ({:.0} s)",
        scorecard.unwrap_or_default(),
        report.table(),
        report.seconds
    );
    let mut parts = vec![text];
    if let Some(table) = &report.iceberg {
        let load = "INSTALL iceberg; LOAD iceberg;";
        parts.push(format!(
            "The demo keeps only its table. Paste this into DuckDB:\n\n  {load}\n  {}",
            table.query
        ));
    }
    parts.push(NEXT_STEP.to_owned());
    let text = parts.join("\n\n");
    output.result(&text, &report)?;
    Ok(if failures.is_empty() { exit::DONE } else { exit::FAILED })
}

/// The domains that this run of the demo can show.
fn readiness(mut scorecard: Scorecard, is_secure: bool, colours: bool) -> String {
    scorecard.domains.retain(|score| is_secure || score.domain != Domain::Governance);
    let text = crate::show::scorecard::brief(&scorecard, colours);
    if is_secure {
        return text;
    }
    format!("{text}\n\nGovernance is omitted: it requires the logins and ACLs of `towpath demo --secure`.")
}

async fn perform(arguments: &Arguments, progress: &ProgressLog) -> Result<DemoReport> {
    let env = Env::real();
    let legacy = arguments.legacy.as_deref();
    let clusters = tokio::select! {
        clusters = Clusters::start(legacy, arguments.secure, arguments.brokers, &env) => clusters?,
        stop = interrupted() => return Err(stop),
    };
    if let Some(address) = legacy {
        tokio::select! {
            answer = ask(arguments, address, &clusters) => answer?,
            stop = interrupted() => return Err(stop),
        }
    }
    let failed = clusters.failed();
    let mut stage = Stage::new(clusters, env);
    let outcome = tokio::select! {
        failure = failed => Err(failure.into()),
        outcome = scenario::run(&mut stage, progress, legacy, arguments.workers) => outcome,
        stop = interrupted() => Err(stop),
    };
    if outcome.is_err() {
        progress.step("stopping and cleaning up");
    }
    let cleaned = stage.close().await;
    let report = outcome?;
    cleaned?;
    Ok(report)
}

/// Ctrl-C, or SIGTERM.
async fn interrupted() -> anyhow::Error {
    match signal::shutdown().await {
        Ok(()) => anyhow::anyhow!("interrupted"),
        Err(error) => anyhow::Error::new(error).context("cannot install signal handlers"),
    }
}

/// Asks before anything is created on a cluster that the demo did not start.
async fn ask(arguments: &Arguments, address: &str, clusters: &Clusters) -> Result<()> {
    if arguments.yes || arguments.json {
        return Ok(());
    }
    if !std::io::stdin().is_terminal() {
        let message =
            format!("the demo writes to {address}, and cannot ask for confirmation without a terminal");
        return Err(Problem::new(message, "give --yes").into());
    }
    let left = clusters.names_at_source().await?;
    let left = match left.as_slice() {
        [] => String::new(),
        names => format!(", after deleting the leftovers of an earlier demo ({})", names.join(", ")),
    };
    let question = format!(
        "The demo will create {} topics and {} groups on {address} (cluster {}){left}, write about 100,000 \
         records\nto them, and delete all of it at the end. Every name begins with {PREFIX}.\nContinue? [y/N] ",
        TOPICS.len(),
        GROUPS.len(),
        clusters.source_id(),
    );
    let (sender, answer) = tokio::sync::oneshot::channel();
    // A thread that is never joined: after Ctrl-C the person does not have to press Enter as well.
    std::thread::spawn(move || sender.send(answered(&question)));
    let answer = answer.await?.context("cannot read the confirmation")?;
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => bail!("nothing was changed on {address}"),
    }
}

fn answered(question: &str) -> std::io::Result<String> {
    let mut stdout = std::io::stdout().lock();
    stdout.write_all(question.as_bytes())?;
    stdout.flush()?;
    drop(stdout);
    let mut answer = String::new();
    std::io::stdin().lock().read_line(&mut answer)?;
    Ok(answer)
}
