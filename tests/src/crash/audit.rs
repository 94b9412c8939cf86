//! The broker's own audit of its store, during a run and after it.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use crate::clients::built;
use crate::daemon::Daemon;
use crate::process::{Output, Process};
use crate::stores::Store;
use crate::wait;

/// Longer than `delete_grace_ms` of [`super::SMALL_LIMITS`].
pub const GRACE: Duration = Duration::from_secs(10);
const AUDIT_MAX: Duration = Duration::from_secs(120);
/// A sweep that finds an orphan before its records have been uploaded again is repeated only after 310 s.
const SWEEPS_MAX: Duration = Duration::from_secs(400);
/// What `towpath broker audit` exits with when it found something.
const FINDINGS: i32 = 5;

/// Waits for the broker's second sweep, which removes the orphans of the last kill. A slow start or a fault of
/// the store can delay that sweep beyond [`GRACE`].
///
/// # Errors
/// When the broker does not sweep.
pub async fn await_sweeps(broker: &Daemon) -> Result<()> {
    wait::until("the second orphan sweep", SWEEPS_MAX, async || {
        // The series exists only after the first sweep.
        let sweeps = broker.metric("towpath_broker_orphan_sweeps_total", "done").await;
        Ok(sweeps.is_ok_and(|count| count >= 2.0).then_some(()))
    })
    .await
}

/// Audits every byte; what it found, if anything.
///
/// # Errors
/// When it could not be done.
pub async fn audited(store: &Store, grace: Duration, folder: &Path) -> Result<Option<String>> {
    let mut command = Command::new(built("towpath")?);
    command.args([
        "broker",
        "audit",
        "--checksums",
        "--grace-ms",
        &grace.as_millis().to_string(),
        "--store",
        store.url(),
    ]);
    command.env("NO_COLOR", "1").envs(store.environment().iter().cloned());
    let path = folder.join("audit.log");
    let told = || std::fs::read_to_string(&path).with_context(|| format!("read {}", path.display()));
    // Of this audit alone.
    std::fs::write(&path, "")?;
    let mut process = Process::spawn("the audit", command, &Output::File(path.clone()))?;
    match process.ended(AUDIT_MAX).await?.code() {
        Some(0) => Ok(None),
        Some(FINDINGS) => told().map(Some),
        code => bail!("the audit ended with {code:?}: {}", told()?),
    }
}
