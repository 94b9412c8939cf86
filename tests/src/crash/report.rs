//! The result of a kill run, for people and for programs.

use std::fmt;

use serde::Serialize;

use super::check::Findings;
use super::victim::KillReport;

/// The result of a run.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Outcome {
    /// What happened to the broker.
    #[serde(flatten)]
    pub broker: KillReport,
    /// How often the checker ran.
    pub checks: usize,
    /// Records handed to clients.
    pub sent: usize,
    /// Records acknowledged.
    pub acked: usize,
    /// Records in the log at the end, which were all read.
    pub read: usize,
    /// What is wrong, over all checks.
    pub findings: Findings,
}

impl KillReport {
    /// Writes a run's table: the kills, the `rows` of its workload, and everything that is wrong.
    pub(super) fn write_table(
        &self,
        f: &mut fmt::Formatter<'_>,
        rows: &[(&str, String)],
        findings: &[String],
    ) -> fmt::Result {
        match &self.kafka {
            Some(version) => writeln!(f, "Apache Kafka {version}, seed {}", self.seed)?,
            None => writeln!(f, "{} WAL, {} store, seed {}", self.wal, self.store, self.seed)?,
        }
        let mut restarts_ms = self.restarts_ms.clone();
        restarts_ms.sort_unstable();
        let median = restarts_ms.get(restarts_ms.len() / 2).unwrap_or(&0);
        let first = [
            ("kills", format!("{} ({} of them during a restart)", self.kills, self.killed_restarts)),
            ("store faults", format!("{} ({} starts failed)", self.faults, self.failed_starts)),
        ];
        let last = [
            ("audits", format!("{} ({} with findings)", self.audits, self.audit_findings.len())),
            ("restart", format!("median {median} ms, worst {} ms", restarts_ms.last().unwrap_or(&0))),
        ];
        for (name, value) in first.iter().chain(rows).chain(&last) {
            writeln!(f, "  {name:<16}{value}")?;
        }
        for finding in findings.iter().chain(&self.problems).chain(&self.audit_findings) {
            writeln!(f, "  ! {finding}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Findings { lost, duplicated, altered, misplaced, unsent, disordered, holes, unstable, .. } =
            &self.findings;
        let rows = [
            ("sent", self.sent.to_string()),
            ("acknowledged", self.acked.to_string()),
            ("read back", format!("{} ({} checks)", self.read, self.checks)),
            ("lost", format!("{lost} ({misplaced} elsewhere than acknowledged)")),
            (
                "duplicated",
                format!("{duplicated} (and {} of the producer without an id)", self.findings.repeated),
            ),
            ("altered", format!("{altered} ({unsent} never sent, {unstable} seen and gone)")),
            ("out of order", format!("{disordered} ({holes} holes)")),
        ];
        self.broker.write_table(f, &rows, &self.findings.told)
    }
}
