//! `towpath worker --config FILE`: a stateless process that copies and compares records for a linking service.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use towpath_api::exit;
use towpath_env::{Env, signal};
use towpath_linker::worker;
use towpath_linker_base::config::WorkerConfig;
use towpath_linker_mirror::workers::WorkerSpec;

use crate::failure::{ExitResult, Failure};
use crate::service::Talk;

/// A busy thread checks timers and sockets after this many tasks. Heartbeats wait for that check.
const EVENT_INTERVAL: u32 = 4;
/// A worker has nothing to save, so it waits only this long for a blocked reader of the diff.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Arguments of `towpath worker`.
#[derive(Args)]
pub struct Arguments {
    /// Configuration file (YAML) with the service's `clusters`; other keys are ignored
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Name of the worker in the status, the metrics and the evidence [default: host name and process ID]
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    name: Option<String>,
    #[command(flatten)]
    pub talk: Talk,
}

/// Runs until SIGTERM or SIGINT, or until the service rejects the worker.
pub fn run(arguments: Arguments) -> ExitResult {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_stack_size(super::SERVICE_STACK_BYTES)
        .event_interval(EVENT_INTERVAL)
        .build()?;
    // The session runs on this thread, which runs no jobs, so that a heartbeat is never queued behind them.
    let ended = runtime.block_on(work(arguments));
    runtime.shutdown_timeout(STOP_TIMEOUT);
    ended
}

async fn work(arguments: Arguments) -> ExitResult {
    let clusters = WorkerConfig::read(&arguments.config)?.clients();
    let services = arguments.talk.worker_endpoints()?;
    let name = arguments.name.unwrap_or_else(worker::default_name);
    let spec = WorkerSpec { name, clusters, env: Env::real() };
    tokio::select! {
        biased;
        signalled = signal::shutdown() => signalled?,
        problem = worker::run(spec, services) => return Err(Failure::new("caller", problem, exit::FAILED)),
    }
    tracing::info!("worker stopped");
    Ok(exit::DONE)
}
