//! The result of a run on a cluster.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use super::faults::Fault;
use super::history::Findings;
use crate::crash::transactions::Checked;

#[derive(Clone, Debug, Default, Serialize)]
pub struct FaultReport {
    pub count: usize,
    /// From the fault until other brokers serve all partitions of its victims.
    pub takeovers_ms: Vec<u64>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Outcome {
    pub brokers: usize,
    pub store: &'static str,
    pub seed: u64,
    /// From the first fault until the recovery from the last.
    pub seconds: u64,
    pub faults: BTreeMap<Fault, FaultReport>,
    /// Requests to the store that met a fault.
    pub store_faults: u64,
    /// PUT requests that took effect, and whose response was lost.
    pub unknown_puts: u64,
    /// How often a broker exited by itself.
    pub restarts: usize,
    /// Cutovers and rollbacks.
    pub moves: usize,
    pub repeated_moves: usize,
    /// Records outside of transactions.
    pub acknowledged: usize,
    /// Committed offsets and high watermarks that were compared with earlier ones.
    pub offsets_checked: usize,
    pub findings: Findings,
    pub transactions: Checked,
    /// Panics in the logs, and the findings of the store's audit.
    pub problems: Vec<String>,
}

impl Outcome {
    /// Whether nothing is wrong.
    pub fn holds(&self) -> bool {
        self.findings.counts.is_empty()
            && self.transactions.findings.counts.is_empty()
            && self.problems.is_empty()
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Outcome { brokers, store, seed, seconds, transactions, .. } = self;
        let verdict = if self.holds() { "PASSED" } else { "FAILED" };
        writeln!(f, "{verdict}: {brokers} brokers, {store} store, {seconds} s of faults, seed {seed}")?;
        let mut row = |name: &str, value: String| writeln!(f, "  {name:<18}{value}");
        for (fault, FaultReport { count, takeovers_ms }) in &self.faults {
            let mut sorted = takeovers_ms.clone();
            sorted.sort_unstable();
            let times = sorted.last().map(|worst| {
                format!(" (served again after: median {} ms, worst {worst} ms)", sorted[sorted.len() / 2])
            });
            row(&format!("{fault:?}"), format!("{count}{}", times.unwrap_or_default()))?;
        }
        row(
            "store faults",
            format!("{} ({} puts with an unknown outcome)", self.store_faults, self.unknown_puts),
        )?;
        row("broker exits", self.restarts.to_string())?;
        row("moves", format!("{} ({} repeated after their fault)", self.moves, self.repeated_moves))?;
        row("acknowledged", self.acknowledged.to_string())?;
        row("offsets checked", self.offsets_checked.to_string())?;
        let Checked { committed, aborted, unknown, .. } = transactions;
        let all: usize = committed.values().sum();
        row(
            "transactions",
            format!("{all} committed, {aborted} aborted, {unknown} with an unknown outcome"),
        )?;
        for (role, commits) in committed {
            row("", format!("{commits} by {role}"))?;
        }
        row("client errors", transactions.errors.values().sum::<usize>().to_string())?;
        for (error, count) in &transactions.errors {
            row("", format!("{count} of {error}"))?;
        }
        let anomalies = self.findings.counts.values().chain(transactions.findings.counts.values());
        row("anomalies", anomalies.sum::<usize>().to_string())?;
        for finding in
            self.findings.examples.iter().chain(&transactions.findings.examples).chain(&self.problems)
        {
            writeln!(f, "  ! {finding}")?;
        }
        Ok(())
    }
}
