//! Which cores brokers and clients run on, by `taskset`.

use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use towpath_tests::process::output_of;

use super::results::Pinned;

const TASKSET_MAX: Duration = Duration::from_secs(10);

/// Puts all threads of a process on these cores; threads and children that it starts later inherit them.
pub async fn pin(process_id: u32, cores: &str) -> Result<()> {
    let mut command = Command::new("taskset");
    command.args(["-a", "-c", "-p", cores, &process_id.to_string()]);
    let pinned = output_of("taskset", command, TASKSET_MAX).await;
    pinned.map(drop).context("fix: install util-linux, choose other cores, or give --unpinned")
}

/// Puts this process on the brokers' cores while it starts one, so that the broker runs there from its first
/// instruction; on the clients' afterwards.
pub async fn on_broker_cores<T>(
    pinned: Option<&Pinned>,
    start: impl AsyncFnOnce() -> Result<T>,
) -> Result<T> {
    let Some(pinned) = pinned else { return start().await };
    pin(std::process::id(), &pinned.broker_cores).await?;
    let started = start().await;
    pin(std::process::id(), &pinned.client_cores).await?;
    started
}

/// Lets this process use all cores of the run, so that the servers which it starts next are not pinned to the
/// clients' cores.
pub async fn on_all_cores(pinned: Option<&Pinned>) -> Result<()> {
    let Some(Pinned { broker_cores, client_cores }) = pinned else { return Ok(()) };
    pin(std::process::id(), &format!("{broker_cores},{client_cores}")).await
}

/// Puts the calling thread on the brokers' cores, until it ends.
pub fn pin_thread(pinned: Option<&Pinned>) -> Result<()> {
    let Some(pinned) = pinned else { return Ok(()) };
    let thread = rustix::thread::gettid().as_raw_nonzero().to_string();
    let mut command = Command::new("taskset");
    let status = command.args(["-c", "-p", &pinned.broker_cores, &thread]).stdout(Stdio::null()).status()?;
    ensure!(status.success(), "taskset does not put a thread on core {}", pinned.broker_cores);
    Ok(())
}
