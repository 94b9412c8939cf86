//! The demo's output: its steps while it runs, and the table or the document at its end.

use std::io::{IsTerminal, Write};

use comfy_table::{CellAlignment, Table, presets};
use serde::{Deserialize, Serialize};
use towpath_env::Env;
use towpath_plans::readiness::Scorecard;

use super::ledger::GroupTotals;
use super::table::{TABLE, TableReport};
use crate::show::count;

/// Prints the steps: on stdout, or with `--json` on stderr if that is a terminal.
pub struct ProgressLog {
    env: Env,
    to: Channel,
}

enum Channel {
    Stdout,
    Stderr,
    None,
}

impl ProgressLog {
    /// Times are counted from now.
    pub fn new(json: bool) -> ProgressLog {
        let to = match json {
            false => Channel::Stdout,
            true if std::io::stderr().is_terminal() => Channel::Stderr,
            true => Channel::None,
        };
        ProgressLog { env: Env::real(), to }
    }

    /// A headline.
    pub fn part(&self, text: &str) {
        self.line(&format!("\n{text}\n"));
    }

    /// One thing that happened.
    pub fn step(&self, text: &str) {
        self.line(&format!("{:>6.1} s  {text}\n", self.env.elapsed().as_secs_f64()));
    }

    /// Seconds since the beginning.
    pub fn seconds(&self) -> f64 {
        self.env.elapsed().as_secs_f64()
    }

    fn line(&self, text: &str) {
        // A closed pipe is no error.
        let _ = match self.to {
            Channel::Stdout => std::io::stdout().lock().write_all(text.as_bytes()),
            Channel::Stderr => std::io::stderr().lock().write_all(text.as_bytes()),
            Channel::None => Ok(()),
        };
    }
}

/// One move of one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveReport {
    pub group: String,
    /// `cutover` or `rollback`.
    pub verb: String,
    /// From the last delivery that counted on the side that was left to the first on the other, as the
    /// consumers measured it.
    pub pause_ms: u64,
    /// The pause as the linking service measured it.
    pub service_pause_ms: Option<u64>,
    /// How long evicted consumers read on after the move.
    pub overlap_ms: u64,
}

/// One move of the producers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducersReport {
    /// `cutover` or `rollback`.
    pub verb: String,
    /// For how long what they sent waited.
    pub pause_ms: Option<u64>,
}

/// The broker that the demo killed under load.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KilledBroker {
    pub id: i32,
    /// The number of partitions that it owned.
    pub partitions: u64,
    /// From SIGKILL until other brokers owned all of them.
    pub takeover_ms: u64,
}

/// The end of a demo: the document that `--json` prints after its schema.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DemoReport {
    /// Where the records came from: `embedded stand-in`, or the address of `--legacy`.
    pub source: String,
    /// Whether every client had to log in.
    pub secure: bool,
    /// Records that were acknowledged.
    pub records: u64,
    /// Records of the source that the diff compared.
    pub compared: u64,
    /// Differences that it found.
    pub differences: u64,
    /// Records that a group never received, over all groups.
    pub lost: u64,
    /// Deliveries of records that the group had committed, over all groups.
    pub duplicated: u64,
    /// Deliveries beyond the first of records that were not committed yet, over all groups.
    pub redelivered_uncommitted: u64,
    /// Deliveries whose key, value or place was not what was produced.
    pub altered: u64,
    /// Deliveries by a side that the group had not been moved to.
    pub stray: u64,
    /// Consumers that ran, on both sides.
    pub consumers: u64,
    /// Errors that they saw.
    pub errors: u64,
    /// How often one had to be started again.
    pub restarts: u64,
    /// Every move of a group.
    pub moves: Vec<MoveReport>,
    /// Every move of the producers.
    pub producers: Vec<ProducersReport>,
    /// With `--brokers`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub killed_broker: Option<KilledBroker>,
    /// `verified`, or why it is not.
    pub evidence: String,
    /// Entries of the evidence bundle.
    pub evidence_entries: u64,
    /// Each group by itself.
    pub groups: Vec<GroupTotals>,
    /// The readiness of the family after its completion.
    pub scorecard: Option<Scorecard>,
    /// The table after the migration.
    pub iceberg: Option<TableReport>,
    /// How long it took.
    pub seconds: f64,
}

/// The verdict on evidence that holds.
pub const VERIFIED: &str = "verified";

impl DemoReport {
    /// Fills in what the groups were given.
    pub fn count(&mut self, groups: Vec<GroupTotals>) {
        let sum = |of: fn(&GroupTotals) -> u64| groups.iter().map(of).sum();
        self.lost = sum(|group| group.lost);
        self.duplicated = sum(|group| group.duplicated);
        self.redelivered_uncommitted = sum(|group| group.redelivered_uncommitted);
        self.altered = sum(|group| group.altered);
        self.stray = sum(|group| group.stray);
        self.groups = groups;
    }

    /// What does not hold, for a person; empty when all holds.
    pub fn failures(&self) -> Vec<String> {
        let mut failures = Vec::new();
        let mut none = |count: u64, what: &str| {
            if count > 0 {
                failures.push(format!("{count} {what}"));
            }
        };
        none(self.differences, "differences between source and target");
        none(self.lost, "records lost");
        none(self.duplicated, "records redelivered after their commit");
        none(self.altered, "records altered between producer and consumer");
        none(self.stray, "records delivered to members that should have been held");
        none(self.errors, "errors seen by consumers");
        none(self.restarts, "restarts of consumers");
        none(
            self.iceberg.as_ref().map_or(0, |it| it.records.abs_diff(it.diff.rows)),
            "rows too many or too few in the table",
        );
        if self.records == 0 || self.compared < self.records {
            failures.push(format!("{} of {} records compared", self.compared, self.records));
        }
        if self.evidence != VERIFIED {
            failures.push(format!("evidence: {}", self.evidence));
        }
        failures
    }

    /// The closing table.
    pub fn table(&self) -> String {
        let mut table = Table::new();
        table.load_preset(presets::NOTHING);
        let mut row = |name: &str, figure: String, note: String| {
            table.add_row(vec![name.to_owned(), figure, note]);
        };
        row("records", count(self.records), format!("acknowledged; source: {}", self.source));
        row("compared", count(self.compared), "record by record, on both clusters".into());
        row("differences", count(self.differences), String::new());
        for it in &self.moves {
            let overlap = match it.overlap_ms {
                0 => String::new(),
                ms => format!(", evicted consumers kept consuming for {} ms", count(ms)),
            };
            let note = format!("{} of {}, as its consumers measured it{overlap}", it.verb, short(&it.group));
            row("pause", format!("{} ms", count(it.pause_ms)), note);
        }
        for it in &self.producers {
            let pause = it.pause_ms.map_or_else(|| "?".to_owned(), count);
            row("pause", format!("{pause} ms"), format!("{} of the producers", it.verb));
        }
        if let Some(KilledBroker { id, partitions, takeover_ms }) = &self.killed_broker {
            row(
                "takeover",
                format!("{} ms", count(*takeover_ms)),
                format!("of {partitions} partitions, after broker {id} was killed"),
            );
        }
        let groups: Vec<&str> = self.groups.iter().map(|group| short(&group.group)).collect();
        row("records lost", count(self.lost), format!("by {}", groups.join(" and ")));
        let again = match self.redelivered_uncommitted {
            0 => String::new(),
            records => format!("after a commit; {} redelivered before their commit", count(records)),
        };
        row("delivered twice", count(self.duplicated), again);
        let who = format!("by {} consumers, connected to both clusters", self.consumers);
        let who = match self.killed_broker {
            Some(_) => format!("by {} consumers, apart from lost connections after the kill", self.consumers),
            None => who,
        };
        row("errors seen", count(self.errors), who);
        row("restarts", count(self.restarts), "of consumers".into());
        if let Some(TableReport { records, diff, .. }) = &self.iceberg {
            row(
                "table rows",
                count(diff.rows),
                format!("of {} records, in {TABLE}; diff: {}", count(*records), diff.word()),
            );
        }
        row(
            "evidence",
            self.evidence.clone(),
            format!("{} entries, verified offline", self.evidence_entries),
        );
        if let Some(column) = table.column_mut(1) {
            column.set_cell_alignment(CellAlignment::Right);
        }
        table.trim_fmt()
    }
}

fn short(group: &str) -> &str {
    group.strip_prefix(super::clusters::PREFIX).unwrap_or(group)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report() -> DemoReport {
        let pause = MoveReport {
            group: "towpath-demo-ranker".into(),
            verb: "cutover".into(),
            pause_ms: 312,
            service_pause_ms: Some(180),
            overlap_ms: 1_400,
        };
        let group =
            GroupTotals { group: "towpath-demo-ranker".into(), produced: 1_234_567, ..Default::default() };
        let mut report = DemoReport {
            killed_broker: None,
            source: "embedded stand-in".into(),
            secure: false,
            records: 1_234_567,
            compared: 1_234_567,
            differences: 0,
            lost: 0,
            duplicated: 0,
            redelivered_uncommitted: 0,
            altered: 0,
            stray: 0,
            consumers: 10,
            errors: 0,
            restarts: 0,
            moves: vec![pause],
            producers: vec![ProducersReport { verb: "cutover".into(), pause_ms: Some(31) }],
            evidence: VERIFIED.into(),
            evidence_entries: 31,
            groups: Vec::new(),
            scorecard: None,
            iceberg: None,
            seconds: 21.5,
        };
        report.count(vec![GroupTotals { redelivered_uncommitted: 40, ..group }]);
        report
    }

    #[test]
    fn the_table_reads_as_a_person_expects() {
        insta::assert_snapshot!(report().table());
    }

    #[test]
    fn each_thing_that_does_not_hold_fails_the_demo() {
        assert!(report().failures().is_empty());
        let breaks: [fn(&mut DemoReport); 10] = [
            |it| it.differences = 1,
            |it| it.lost = 1,
            |it| it.duplicated = 1,
            |it| it.altered = 1,
            |it| it.stray = 1,
            |it| it.errors = 1,
            |it| it.restarts = 1,
            |it| it.compared -= 1,
            |it| it.records = 0,
            |it| it.evidence = "broken at entry 3: a byte".into(),
        ];
        for change in breaks {
            let mut report = report();
            change(&mut report);
            assert_eq!(report.failures().len(), 1, "{:?}", report.failures());
        }
    }

    #[test]
    fn totals_are_sums_over_groups() {
        let mut report = report();
        let group =
            |lost, duplicated| GroupTotals { lost, duplicated, altered: 1, stray: 2, ..Default::default() };
        report.count(vec![group(1, 0), group(2, 5)]);
        assert_eq!((report.lost, report.duplicated, report.altered, report.stray), (3, 5, 2, 4));
    }

    #[test]
    fn numbers_read_in_groups_of_three() {
        let read: Vec<String> = [0, 999, 1_000, 1_234_567].map(count).to_vec();
        assert_eq!(read, ["0", "999", "1,000", "1,234,567"]);
    }
}
