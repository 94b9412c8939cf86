//! What the service has observed of a table, and the status that follows from it.

use std::collections::BTreeSet;

use towpath_api::{TableMisfits, TableState, TableStatus};
use towpath_linker_base::state::tables::TableActivity;
use towpath_plans::alarms::{Alarm, StartTimes};
use towpath_plans::evidence::{TableDiff, TableFinding};
use towpath_plans::table::Mode;
use towpath_tables::{ErrorKind, Result, Status, Written};

use super::ManagedTable;
use super::schedule::{Job, Schedule};

/// The names come from any number of schemas, so their number needs a bound.
const DROPPED_MAX: usize = 100;

#[derive(Default)]
pub(super) struct Observed {
    /// Whether the table has a writer that is not known to be fenced.
    pub is_open: bool,
    pub committed: Option<Status>,
    pub schedule: Schedule,
    pub mask_obstacles: Vec<TableFinding>,
    pub alarm_starts: StartTimes,
    /// The latest sample, if it is newer than the diff in the journal.
    pub sample: Option<TableDiff>,
    /// In offsets.
    pub behind: Option<u64>,
    /// The table has every record that was committed before this time.
    current_ms: Option<i64>,
    /// Whether the last round has left a backlog; `None` before the first round has ended.
    has_backlog: Option<bool>,
    /// The time and the backlog at which the table began to catch up.
    catching_up: Option<(i64, u64)>,
    eta_ms: Option<u64>,
    dropped: BTreeSet<String>,
    dropped_unnamed: u64,
}

impl Observed {
    pub fn opened(&mut self, status: &Status) {
        (self.is_open, self.committed, self.catching_up) = (true, Some(status.clone()), None);
        self.current_ms = self.current_ms.max(
            Some(status.state.current_ms).filter(|at_ms| *at_ms > 0 && !status.state.partitions.is_empty()),
        );
        self.dropped.clear();
        self.dropped_unnamed = 0;
    }

    pub fn topic_ends_at(&mut self, cluster: &str, ends: &[i64]) {
        let state = self.committed.as_ref().map(|status| &status.state);
        if let Some(state) = state.filter(|state| state.cluster == cluster && !state.partitions.is_empty()) {
            let next = state.next_offsets().into_iter().chain(std::iter::repeat(0));
            self.behind =
                Some(ends.iter().zip(next).map(|(end, next)| u64::try_from(end - next).unwrap_or(0)).sum());
        }
    }

    /// The estimate uses the rate at which the backlog shrinks, so it accounts for new records and for the
    /// wait for a worker.
    pub fn reading(&mut self, behind: u64, now_ms: i64) {
        let (since_ms, first) = *self.catching_up.get_or_insert((now_ms, behind));
        self.eta_ms = (first > behind)
            .then(|| ((now_ms - since_ms) as f64 * behind as f64 / (first - behind) as f64) as u64);
        self.behind = Some(behind);
    }

    pub fn written(&mut self, written: &Written, began_ms: i64, now_ms: i64) {
        self.reading(written.behind, now_ms);
        self.has_backlog = Some(written.has_more);
        if !written.has_more {
            (self.current_ms, self.catching_up) = (Some(began_ms), None);
        }
        self.dropped_unnamed += written.findings.dropped_unnamed;
        for field in &written.findings.dropped {
            if self.dropped.len() < DROPPED_MAX {
                self.dropped.insert(field.clone());
            }
        }
    }

    pub fn is_current(&self) -> bool {
        self.state(TableActivity::Active) == TableState::Running
    }

    fn state(&self, activity: TableActivity) -> TableState {
        let failure =
            self.schedule.failures().find(|(job, _)| *job == Job::Write).map(|(_, error)| error.kind);
        match (activity, failure, self.has_backlog) {
            (TableActivity::Removed, ..) => TableState::Removed,
            (TableActivity::Paused, ..) => TableState::Paused,
            (_, Some(ErrorKind::Halted(_)), _) => TableState::Halted,
            (_, Some(_), _) => TableState::Stalled,
            (.., Some(false)) => TableState::Running,
            (.., None) if self.catching_up.is_none() => TableState::Starting,
            _ => TableState::Backfilling,
        }
    }
}

impl ManagedTable {
    pub fn status(&self) -> Result<TableStatus> {
        let (record, now_ms) = (self.record()?, self.context.env.now_ms());
        let alarms = self.alarms(&record);
        let (file, observed) = (&record.file, self.observed.lock());
        let (committed, state) = (observed.committed.as_ref(), observed.state(record.activity));
        let metadata_location = committed.map(|it| it.metadata_location.clone());
        // Only an embedded catalog keeps the hint from which DuckDB finds the current version.
        let is_embedded = self
            .context
            .connections
            .config
            .catalogs
            .get(&file.catalog)
            .is_some_and(|it| it.embedded().is_some());
        let scanned = if is_embedded { &record.location } else { &metadata_location };
        let misfits = committed.into_iter().flat_map(|it| &it.misfits).map(|it| TableMisfits {
            column: it.column.clone(),
            cause: it.cause.as_str().to_owned(),
            values: it.values,
        });
        Ok(TableStatus {
            table: self.name.clone(),
            cluster: file.cluster.clone(),
            topic: file.topic.clone(),
            catalog: file.catalog.clone(),
            mode: if file.mode == Mode::Latest { "latest" } else { "append" }.to_owned(),
            state,
            masked: file.mask.is_some(),
            dropped: observed.dropped.iter().cloned().collect(),
            dropped_unnamed: observed.dropped_unnamed,
            erase_columns: file.erase.columns().map(str::to_owned).collect(),
            rows: committed.map(|it| it.rows),
            invalid: committed.map(|it| it.state.invalid),
            misfits: misfits.collect(),
            behind_records: observed.behind,
            behind_ms: observed.current_ms.map(|at_ms| u64::try_from(now_ms - at_ms).unwrap_or(0)),
            eta_ms: observed.eta_ms.filter(|_| state == TableState::Backfilling),
            commit_interval_ms: file.commit_interval_ms,
            committed_ms: committed.map(|it| it.committed_ms),
            query: scanned
                .as_ref()
                .map(|url| format!("SELECT * FROM iceberg_scan('{}')", url.replace('\'', "''"))),
            location: record.location.clone(),
            metadata_location,
            diff: observed.sample.clone().or_else(|| record.diff.clone()),
            erasure: record.erasures.last.clone(),
            erasures_pending: record.erasures.pending.len() as u64,
            erasure_due_ms: record.erasure_due_ms(),
            alarms: alarms.iter().map(Alarm::to_string).collect(),
            alarm_details: alarms,
        })
    }

    /// Why files from before a stricter mask remain; `None` if the service has not checked the table's files.
    pub fn mask_obstacles(&self) -> Option<Vec<TableFinding>> {
        let observed = self.observed.lock();
        observed.is_open.then(|| observed.mask_obstacles.clone())
    }
}
