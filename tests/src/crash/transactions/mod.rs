//! The transactional workload of the kill checker, in the style of Jepsen's tests of Kafka.
//!
//! [`workers`] run transactions through a [`Proxy`] that delays and repeats their requests, while the broker
//! is killed. They record what they did in a [`history`]. At the end, [`check`] compares the history with
//! what [`readers`] saw with `read_committed`, and with the committed offsets.

pub mod check;
mod history;
mod hooks;
mod java_worker;
mod librdkafka_worker;
mod protocol_worker;
mod readers;
mod workers;
mod workload;

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use serde::Serialize;

use super::victim::{KillReport, Victim};
use super::{CrashSettings, SMALL_LIMITS};
use crate::mirroring::connect;
use crate::wait;
use check::Anomaly;
use hooks::Proxy;
pub use hooks::RequestFaults;
pub use readers::await_stable;
pub(super) use workers::groups;
pub use workload::Checked;
pub(super) use workload::{Workload, create_topics};

/// Commits must resume this soon after a restart.
const PROGRESS_MAX: Duration = Duration::from_secs(90);
/// At least this many transactions commit between a restart and the next kill.
const PROGRESS_COMMITS: usize = 5;
/// After this many restarts the store is audited, and every role must have committed again.
const AUDIT_EVERY: usize = 10;

/// The broker's configuration, with which compaction and timeouts also happen between two kills.
pub fn limits() -> String {
    format!(
        "{SMALL_LIMITS}  compact_interval_ms: 600
  compact_dirty_bytes_min: 16384
  wal_puts_per_second_max: 0
groups:
  offsets_partitions: 2
  initial_rebalance_delay_ms: 0
transactions:
  state_partitions: 2
  timeout_check_ms: 200
"
    )
}

/// The result of a run.
#[derive(Clone, Debug, Serialize)]
pub struct Outcome {
    /// What happened to the broker.
    #[serde(flatten)]
    pub broker: KillReport,
    /// What the proxy did to the clients' requests.
    pub requests: RequestFaults,
    #[serde(flatten)]
    pub checked: Checked,
}

/// Runs the workload with all data in `folder`. `progress` receives the numbers of kills and commits so far.
///
/// # Errors
/// When something does not start, commits do not resume in time, or a transaction stays open after its
/// timeout. Findings of the checker are in the outcome.
pub async fn run(
    settings: &CrashSettings,
    folder: &Path,
    progress: impl Fn(usize, usize),
) -> Result<Outcome> {
    let mut victim = Victim::start(settings, &limits(), folder).await?;
    let bootstrap = victim.bootstrap();
    let client = connect(&bootstrap).await?;
    create_topics(&client, settings).await?;

    victim.begin_store_faults();
    let proxy = Proxy::start(&bootstrap, settings).await?;
    let mut workers = Workload::start(&bootstrap, &proxy.address(), settings, folder).await?;
    let mut at_audit = workers.commits()?;
    await_every_role(&mut victim, &workers, &mut at_audit).await?;
    while victim.has_kills_left() {
        let round = async {
            victim.kill_soon_and_restart().await?;
            let at_restart: usize = workers.commits()?.values().sum();
            workers.sample(&client).await?;
            let commits = wait::until("commits after a restart", PROGRESS_MAX, async || {
                victim.check_running()?;
                Ok(Some(workers.commits()?.values().sum())
                    .filter(|now| *now >= at_restart + PROGRESS_COMMITS))
            });
            let commits = commits.await?;
            progress(victim.report.kills, commits);
            if victim.report.restarts_ms.len().is_multiple_of(AUDIT_EVERY) || !victim.has_kills_left() {
                await_every_role(&mut victim, &workers, &mut at_audit).await?;
                victim.audit().await?;
            }
            anyhow::Ok(())
        };
        let round = round.await;
        round.with_context(|| {
            format!("after {} kills; errors: {:?}", victim.report.kills, workers.errors())
        })?;
    }
    workers.finish().await?;
    let requests = proxy.stop();

    victim.kill_and_restart().await?;
    let checked = workers.check(&client).await?;
    Ok(Outcome { broker: victim.stop().await?, requests, checked })
}

/// Waits until every role has more commits than in `before`, and updates `before`.
async fn await_every_role(
    victim: &mut Victim,
    workers: &Workload,
    before: &mut BTreeMap<&'static str, usize>,
) -> Result<()> {
    let now = wait::until("a commit of every role", PROGRESS_MAX, async || {
        victim.check_running()?;
        Ok(Some(workers.commits()?).filter(|now| now.iter().all(|(role, commits)| *commits > before[role])))
    });
    let now = now.await;
    *before = now.with_context(|| {
        format!("commits were {before:?} and are {:?}; errors: {:?}", workers.commits(), workers.errors())
    })?;
    Ok(())
}

impl Outcome {
    /// Whether nothing is wrong.
    pub fn holds(&self) -> bool {
        self.checked.findings.counts.is_empty() && self.broker.is_clean()
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RequestFaults { delayed, unanswered, late, repeated } = self.requests;
        let mut rows = vec![
            (
                "request faults",
                format!("{delayed} delayed, {unanswered} unanswered, {late} late, {repeated} repeated"),
            ),
            ("committed", self.checked.committed.values().sum::<usize>().to_string()),
        ];
        rows.extend(
            self.checked.committed.iter().map(|(role, commits)| ("", format!("{commits} by {role}"))),
        );
        rows.extend([
            (
                "aborted",
                format!("{} (and {} with an unknown outcome)", self.checked.aborted, self.checked.unknown),
            ),
            (
                "records read",
                format!("{} ({} during the run)", self.checked.read, self.checked.read_during_run),
            ),
            ("client errors", self.checked.errors.values().sum::<usize>().to_string()),
        ]);
        rows.extend(self.checked.errors.iter().map(|(error, count)| ("", format!("{count} of {error}"))));
        rows.extend(
            Anomaly::ALL
                .iter()
                .map(|&anomaly| (anomaly.name(), self.checked.findings.count(anomaly).to_string())),
        );
        self.broker.write_table(f, &rows, &self.checked.findings.examples)
    }
}
