//! The alarms of a table, from its record in the journal and from what the service has observed.

use std::time::Duration;

use towpath_linker_base::state::tables::{TableActivity, TableRecord};
use towpath_linker_base::text::second;
use towpath_plans::alarms::{Alarm, AlarmKind, Fix, FixAction, arrange};
use towpath_plans::gates::{Risk, Verdict, shell_word};
use towpath_plans::model::format_count;
use towpath_plans::table::Format;
use towpath_tables::rows::{Misfit, describe_misfits};
use towpath_tables::{Error, ErrorKind, HaltKind, Status};

use super::ManagedTable;
use super::status::Observed;

/// Well within the time after which an alarm that is not raised again loses its start.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

impl ManagedTable {
    /// The most severe first.
    pub(super) fn alarms(&self, record: &TableRecord) -> Vec<Alarm> {
        if record.activity == TableActivity::Removed {
            return Vec::new();
        }
        let now_ms = self.context.env.now_ms();
        let mut raised = Raised { record, alarms: Vec::new() };
        if let Some(family) = &record.left_behind_by {
            raised.left_behind(family, self.other_cluster(family, record));
        }
        raised.diff_and_erasure(now_ms);
        let mut observed = self.observed.lock();
        raised.failed_jobs(&observed);
        raised.mask(&observed);
        if let Some(committed) = &observed.committed {
            raised.records(committed);
        }
        let mut alarms = arrange(raised.alarms);
        observed.alarm_starts.stamp(&mut alarms, now_ms);
        alarms
    }

    /// Notes when each alarm begins, although nobody requests the status. Never returns.
    pub(super) async fn keep_alarm_starts(&self) {
        loop {
            self.context.env.sleep(POLL_INTERVAL).await;
            if let Ok(record) = self.record() {
                self.alarms(&record);
            }
        }
    }

    /// The cluster of `family` that the table does not read.
    fn other_cluster(&self, family: &str, record: &TableRecord) -> Option<String> {
        self.context.journal.with(|recorded| {
            let plan = &recorded.families.get(family)?.linked.plan;
            Some(if plan.source == record.file.cluster { plan.target.clone() } else { plan.source.clone() })
        })
    }
}

struct Raised<'a> {
    record: &'a TableRecord,
    alarms: Vec<Alarm>,
}

impl Raised<'_> {
    /// `what` distinguishes the alarm from the table's other alarms of its kind.
    fn add(&mut self, kind: AlarmKind, what: &str, cause: String, fix: Fix) {
        let file = &self.record.file;
        let name = format!("{} {what}", file.table);
        self.alarms.push(Alarm::new(kind, cause, fix).of_topic(&file.topic).named(name));
    }

    /// `table resume` acknowledges the records so far.
    fn then_resume(&self, first: &str) -> Fix {
        Fix::with(FixAction::TableResume.of(&self.record.file.table), |command| {
            format!("{first}, then run {command}")
        })
    }

    fn failed_jobs(&mut self, observed: &Observed) {
        for (job, error) in observed.schedule.failures() {
            let cause = format!("{}: {}", job.failure(), error.message);
            let fix = fix_of(&self.record.file.table, error);
            self.add(AlarmKind::TableJobFailed, job.name(), cause, fix);
        }
    }

    fn mask(&mut self, observed: &Observed) {
        let record = self.record;
        for (index, obstacle) in observed.mask_obstacles.iter().enumerate() {
            let cause = format!("files from before the stricter mask remain: {}", obstacle.message);
            self.add(
                AlarmKind::TableMask,
                &format!("old_files_{index}"),
                cause,
                obstacle.fix.as_str().into(),
            );
        }
        if let Some((hashed, kept)) = record.file.exposed_hash() {
            let cause = format!("the mask hashes {hashed} but keeps {kept}, which has the same values");
            let fix = format!("move {kept} to mask.hash, and apply the table's file");
            self.add(AlarmKind::TableMask, "exposed_hash", cause, fix.into());
        }
        if record.file.keeps_any_event_type() && observed.committed.as_ref().is_some_and(|it| it.rows > 0) {
            let cause = "the mask would keep its fields in any new event type".to_owned();
            let fix = "apply the table's file again, which limits the mask to the topic's event types";
            self.add(AlarmKind::TableMask, "event_types", cause, fix.into());
        }
    }

    fn left_behind(&mut self, family: &str, other_cluster: Option<String>) {
        let record = self.record;
        let file = &record.file;
        let cause =
            format!("the link of {family} has ended, so {} may receive no more records", file.cluster);
        let move_table = match other_cluster {
            Some(cluster) => format!("run `towpath table move {} --to {}`", file.table, shell_word(&cluster)),
            None => "move the table to the topic's new cluster".to_owned(),
        };
        let fix = Fix::with(FixAction::TableResume.of(&file.table), |command| {
            format!("{move_table}, or {command} to stay there")
        });
        self.add(AlarmKind::TableLeftBehind, "cluster", cause, fix);
    }

    fn records(&mut self, committed: &Status) {
        let record = self.record;
        let state = &committed.state;
        let invalid = state.invalid.saturating_sub(record.invalid_acknowledged);
        if invalid > 0 {
            let or_new = if record.file.event_types().is_some() {
                ", or had an event type that the mask does not list"
            } else {
                ""
            };
            let cause = format!("{} could not be decoded{or_new}", format_count(invalid, "record"));
            let fix = self.then_resume("query `_kafka.error` of the rows whose `_kafka.kind` is 'invalid'");
            self.add(AlarmKind::TableRecords, "invalid", cause, fix);
        }
        if let Some(last) = &state.last_mistyped
            && state.mistyped > record.mistyped_acknowledged
        {
            let records = format_count(state.mistyped - record.mistyped_acknowledged, "record");
            let cause =
                format!("the mask dropped a listed field of another type from {records}, last {last}");
            let fix = self.then_resume("correct the producer, or the field in `columns` or `mask`");
            self.add(AlarmKind::TableRecords, "mistyped", cause, fix);
        }
        if state.has_new_key_schema {
            let ids = state.key_schemas.join(", ");
            let cause = format!(
                "the keys have several schema IDs ({ids}), and a record replaces or deletes only a row with its own ID"
            );
            // A tombstone would also erase the person's current row.
            let first = if record.file.erase.tombstones { "turn off erase.tombstones, " } else { "" };
            let fix = self.then_resume(&format!(
                "{first}produce a tombstone with the old key and the partition of each outdated row"
            ));
            self.add(AlarmKind::TableRecords, "key_schemas", cause, fix);
        }
        let change = if record.file.format == Format::Json {
            "correct the producer or `columns` (see docs/guides/tables.md#values-that-miss-their-column)"
        } else {
            "correct the producer or its schema"
        };
        for misfit in [Misfit::InRest, Misfit::ImplausibleUnit, Misfit::Rounded] {
            let columns =
                Vec::from_iter(committed.misfits.iter().filter(|column| column.cause == misfit).cloned());
            for cause in describe_misfits(&columns, record.misfits_acknowledged) {
                let fix = self.then_resume(change);
                self.add(AlarmKind::TableRecords, misfit.as_str(), cause, fix);
            }
        }
    }

    fn diff_and_erasure(&mut self, now_ms: i64) {
        let record = self.record;
        let table = &record.file.table;
        if record.diff.as_ref().is_some_and(|diff| diff.verdict == Verdict::Fail) {
            let fix =
                Fix::with(FixAction::TableDiff.of(table), |command| format!("run {command} for the details"));
            self.add(AlarmKind::TableDiffers, "diff", "the table differs from its topic".to_owned(), fix);
        }
        if let Some(due_ms) = record.erasure_due_ms().filter(|due_ms| *due_ms < now_ms) {
            let cause = format!("an erasure is overdue since {}", second(due_ms));
            self.add(
                AlarmKind::TableErasureOverdue,
                "erasure",
                cause,
                Fix::run(FixAction::TableErase.of(table)),
            );
        }
    }
}

/// The writer's errors have their fixes only as text. The fix of these halts is to accept the gap.
fn fix_of(table: &str, error: &Error) -> Fix {
    let is_gap = matches!(
        error.kind,
        ErrorKind::Halted(HaltKind::TopicRecreated | HaltKind::Truncated | HaltKind::Overtaken)
    );
    let command = is_gap.then(|| FixAction::TableResume.of(table).accepting(Risk::Gap));
    Fix { text: error.fix.clone(), command }
}
