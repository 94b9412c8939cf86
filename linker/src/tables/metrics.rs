//! The metrics of tables, which are taken from their status at each scrape.

use prometheus::{IntGaugeVec, Opts, Registry};
use towpath_api::{TableState, TableStatus};
use towpath_plans::gates::Verdict;

pub(crate) struct TableMetrics {
    rows: IntGaugeVec,
    invalid: IntGaugeVec,
    lag_messages: IntGaugeVec,
    delay: IntGaugeVec,
    stopped: IntGaugeVec,
    differs: IntGaugeVec,
    erasure_overdue: IntGaugeVec,
    alarms: IntGaugeVec,
}

impl TableMetrics {
    pub fn register(registry: &Registry) -> prometheus::Result<TableMetrics> {
        let gauge = |name: &str, help: &str| {
            let created = IntGaugeVec::new(Opts::new(format!("towpath_linker_{name}"), help), &["table"])?;
            registry.register(Box::new(created.clone())).map(|()| created)
        };
        Ok(TableMetrics {
            rows: gauge("table_rows", "Number of rows in the table's current snapshot")?,
            invalid: gauge("table_invalid_records", "Number of records that were written as invalid rows")?,
            lag_messages: gauge(
                "table_lag_messages",
                "Offsets that the table had not read at the last check of its topic",
            )?,
            delay: gauge(
                "table_delay_ms",
                "Time since the table last had all records, beyond its commit interval; absent while paused and in the first backfill",
            )?,
            stopped: gauge("table_stopped", "1 if the table is halted or stalled")?,
            differs: gauge("table_differs", "1 if the table's diff has failed")?,
            erasure_overdue: gauge(
                "table_erasure_overdue",
                "1 if an erasure request is older than erase.within",
            )?,
            alarms: gauge("table_alarms", "Number of alarms in the table's status")?,
        })
    }

    pub(super) fn update(&self, status: &TableStatus, now_ms: i64) {
        let flag = |is_set: bool| Some(u64::from(is_set));
        let delay_ms = status.behind_ms.map(|ms| ms.saturating_sub(status.commit_interval_ms));
        for (series, value) in [
            (&self.rows, status.rows),
            (&self.invalid, status.invalid),
            (&self.lag_messages, status.behind_records),
            (&self.delay, delay_ms.filter(|_| status.state != TableState::Paused)),
            (&self.stopped, flag(matches!(status.state, TableState::Halted | TableState::Stalled))),
            (&self.differs, status.diff.as_ref().and_then(|diff| flag(diff.verdict == Verdict::Fail))),
            (&self.erasure_overdue, flag(status.erasure_due_ms.is_some_and(|due_ms| due_ms < now_ms))),
            (&self.alarms, Some(status.alarms.len() as u64)),
        ] {
            match value.filter(|_| status.state != TableState::Removed) {
                Some(value) => series.with_label_values(&[&status.table]).set(value as i64),
                None => drop(series.remove_label_values(&[&status.table])),
            }
        }
    }
}
