//! What the service has observed of a table, and the status and the alarms that follow from it.

use std::collections::BTreeSet;

use towpath_api::{TableMisfits, TableState, TableStatus};
use towpath_linker_base::state::tables::{TableActivity, TableRecord};
use towpath_linker_base::text::second;
use towpath_plans::evidence::{TableDiff, TableFinding};
use towpath_plans::gates::Verdict;
use towpath_plans::model::format_count;
use towpath_plans::table::{Format, Mode};
use towpath_tables::rows::describe_misfits;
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

    fn alarms(&self, record: &TableRecord, now_ms: i64) -> Vec<String> {
        let (name, mut alarms) = (&record.file.table, Vec::new());
        let mut raise = |cause: String, fix: &str| alarms.push(format!("{cause}; fix: {fix}"));
        for (job, error) in self.schedule.failures() {
            raise(format!("{}: {}", job.failure(), error.message), &error.fix);
        }
        for obstacle in &self.mask_obstacles {
            raise(format!("files from before the stricter mask remain: {}", obstacle.message), &obstacle.fix);
        }
        if let Some((hashed, kept)) = record.file.exposed_hash() {
            raise(
                format!("the mask hashes {hashed} but keeps {kept}, which has the same values"),
                &format!("move {kept} to mask.hash, and apply the table's file"),
            );
        }
        if record.file.keeps_any_event_type() && self.committed.as_ref().is_some_and(|it| it.rows > 0) {
            raise(
                "the mask would keep its fields in any new event type".to_owned(),
                "apply the table's file again, which limits the mask to the topic's event types",
            );
        }
        if let Some(family) = &record.left_behind_by {
            raise(
                format!(
                    "the link of {family} has ended, so {} may receive no more records",
                    record.file.cluster
                ),
                &format!(
                    "run `towpath table move {name} --to CLUSTER`, or `towpath table resume {name}` to stay there"
                ),
            );
        }
        let invalid = self
            .committed
            .as_ref()
            .map_or(0, |it| it.state.invalid)
            .saturating_sub(record.invalid_acknowledged);
        if invalid > 0 {
            let or_new = if record.file.event_types().is_some() {
                ", or had an event type that the mask does not list"
            } else {
                ""
            };
            raise(
                format!("{} could not be decoded{or_new}", format_count(invalid, "record")),
                &format!(
                    "query `_kafka.error` of the rows whose `_kafka.kind` is 'invalid', then run `towpath table resume {name}`"
                ),
            );
        }
        if let Some(Status { state, .. }) = &self.committed
            && let Some(last) = &state.last_mistyped
            && state.mistyped > record.mistyped_acknowledged
        {
            let records = format_count(state.mistyped - record.mistyped_acknowledged, "record");
            raise(
                format!("the mask dropped a listed field of another type from {records}, last {last}"),
                &format!(
                    "correct the producer, or the field in `columns` or `mask`, then run `towpath table resume {name}`"
                ),
            );
        }
        if let Some(Status { state, .. }) = &self.committed
            && state.has_new_key_schema
        {
            let ids = state.key_schemas.join(", ");
            // A tombstone would also erase the person's current row.
            let first = if record.file.erase.tombstones { "turn off erase.tombstones, " } else { "" };
            raise(
                format!(
                    "the keys have several schema IDs ({ids}), and a record replaces or deletes only a row with its own ID"
                ),
                &format!(
                    "{first}produce a tombstone with the old key and the partition of each outdated row, then run `towpath table resume {name}`"
                ),
            );
        }
        if let Some(committed) = &self.committed {
            let change = if record.file.format == Format::Json {
                "correct the producer or `columns` (see docs/guides/tables.md#values-that-miss-their-column)"
            } else {
                "correct the producer or its schema"
            };
            for cause in describe_misfits(&committed.misfits, record.misfits_acknowledged) {
                raise(cause, &format!("{change}, then run `towpath table resume {name}`"));
            }
        }
        if record.diff.as_ref().is_some_and(|diff| diff.verdict == Verdict::Fail) {
            raise(
                "the table differs from its topic".to_owned(),
                &format!("run `towpath table diff {name}` for the details"),
            );
        }
        if let Some(due_ms) = record.erasure_due_ms().filter(|due_ms| *due_ms < now_ms) {
            raise(
                format!("an erasure is overdue since {}", second(due_ms)),
                &format!("run `towpath table erase {name} --now`"),
            );
        }
        alarms
    }
}

impl ManagedTable {
    pub fn status(&self) -> Result<TableStatus> {
        let (record, now_ms) = (self.record()?, self.context.env.now_ms());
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
            alarms: if state == TableState::Removed { Vec::new() } else { observed.alarms(&record, now_ms) },
        })
    }

    /// Why files from before a stricter mask remain; `None` if the service has not checked the table's files.
    pub fn mask_obstacles(&self) -> Option<Vec<TableFinding>> {
        let observed = self.observed.lock();
        observed.is_open.then(|| observed.mask_obstacles.clone())
    }
}
