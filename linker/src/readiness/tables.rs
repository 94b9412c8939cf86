//! Governance of the tables that contain a family's records.

use std::sync::Arc;

use towpath_linker_base::state::tables::{TableActivity, TableRecord};
use towpath_linker_base::text::second;
use towpath_plans::gates::Verdict;
use towpath_plans::model::{format_count, format_rounded};
use towpath_plans::readiness::{Check, Measurement, Shortfall};
use towpath_plans::table::KEY;

use super::MeasuredFamily;
use crate::tables::ManagedTable;

/// The tables of the family's topics on both sides, including the removed ones, whose data is kept.
pub(super) fn of(family: &MeasuredFamily) -> Vec<(Arc<ManagedTable>, TableRecord)> {
    let Ok(linked) = family.families.record_of(family.name()).map(|record| record.linked) else {
        return Vec::new();
    };
    let tables = family.tables.select(|it| {
        linked.plan.mirrors(&it.file.topic)
            && (it.reads(&linked.plan.source, &linked.source_cluster_id)
                || it.reads(&linked.plan.target, &linked.target_cluster_id))
    });
    tables.into_iter().filter_map(|table| table.record().ok().map(|record| (table, record))).collect()
}

/// `None` if the family has no table. An unmasked table is shown but passes, because its topic may have no
/// personal data.
pub(crate) fn measure(family: &MeasuredFamily) -> Option<Measurement> {
    let tables = Some(of(family)).filter(|tables| !tables.is_empty())?;
    let (mut details, mut shortfalls, mut unmasked, mut overdue) = (Vec::new(), Vec::new(), 0, 0);
    for (table, record) in &tables {
        let (name, file) = (&table.name, &record.file);
        let masked = if file.mask.is_some() { "masked" } else { "not masked" };
        unmasked += u64::from(file.mask.is_none());
        if record.activity == TableActivity::Removed {
            let unerased = format_count(record.erasures.pending.len(), "unerased key");
            details.push(format!(
                "{name} is {masked}; it was removed with {unerased}, and its data may still exist"
            ));
            continue;
        }
        let kept = file
            .retention_ms
            .map_or("without a time limit".to_owned(), |ms| format!("for {}", format_rounded(ms)));
        details.push(format!("{name} is {masked}, and keeps the records of {} {kept}", file.topic));
        if let Some(due_ms) = record.erasure_due_ms().filter(|due_ms| *due_ms < family.env.now_ms()) {
            overdue += 1;
            let reason = format!("an erasure in {name} is overdue since {}", second(due_ms));
            shortfalls.push(Shortfall::fail(reason, format!("towpath table erase {name} --now")));
        }
        if (1..file.retention_ms.unwrap_or(u64::MAX)).contains(&family.plan.readiness.retention_ms_max) {
            let reason = format!("{name} keeps records longer than readiness.retention_max");
            shortfalls.push(Shortfall::fail(reason, "lower `retention` in the table's file, and apply it"));
        }
        match table.mask_obstacles() {
            Some(obstacles) => shortfalls.extend(
                obstacles.into_iter().map(|it| Shortfall::fail(format!("{name}: {}", it.message), it.fix)),
            ),
            None => shortfalls.push(Shortfall::unknown(
                format!("the service has not opened {name}"),
                format!("towpath table status {name}"),
            )),
        }
        let unverified = record
            .erasures
            .last
            .iter()
            .filter(|it| it.verdict != Verdict::Pass)
            .filter_map(|it| it.findings.first());
        shortfalls
            .extend(unverified.map(|it| {
                Shortfall::unknown(format!("the last erasure in {name}: {}", it.message), &it.fix)
            }));
    }
    let observed = format!("{unmasked} of {} unmasked, {overdue} overdue", tables.len());
    let measurement = Measurement::new(Check::Tables, None, observed).with_details(details).with_figures([
        ("tables", tables.len() as u64),
        ("unmasked_tables", unmasked),
        ("overdue_tables", overdue),
    ]);
    Some(shortfalls.into_iter().fold(measurement, Measurement::lacking))
}

/// The tables' part of `erasure check`; `None` if the family has no table.
pub(super) async fn search(family: &MeasuredFamily, key: &[u8]) -> Option<Measurement> {
    let tables = Some(of(family)).filter(|tables| !tables.is_empty())?;
    let (mut details, mut shortfalls, mut matches) = (Vec::new(), Vec::new(), 0);
    for (table, record) in &tables {
        let (name, column) = (&table.name, &record.file.erase.column);
        let found = match table.search(key).await {
            Ok(Some(found)) => found,
            Ok(None) => continue,
            Err(error) => {
                shortfalls.push(Shortfall::unknown(
                    format!("table {name} was not searched: {}", error.message),
                    error.fix,
                ));
                continue;
            }
        };
        details.push(format!("searched {} of table {name}", format_count(found.objects, "object")));
        details.extend(
            found.mentions.keys().map(|other| format!("column {other} of {name} contains the key's text")),
        );
        details.extend(found.unchecked.iter().map(|what| format!("not checked in table {name}: {what}")));
        // The check is about a record key, which need not be the column by which the table erases.
        let rows = found.matches.max(found.mentions.get(KEY).copied().unwrap_or(0));
        matches += rows;
        if rows > 0 || found.verdict == Verdict::Fail {
            let fix = format!("run `towpath table erase {name} --now --key KEY` with the value of {column}");
            shortfalls.push(Shortfall::fail(format!("table {name} still contains the key"), fix));
        }
        shortfalls.extend(
            found
                .findings
                .into_iter()
                .map(|it| Shortfall::unknown(format!("table {name}: {}", it.message), it.fix)),
        );
    }
    let observed = format!("{} in {}", format_count(matches, "value"), format_count(tables.len(), "table"));
    let measurement =
        Measurement::new(Check::Erasure, None, observed).with_value(matches).with_details(details);
    Some(
        shortfalls
            .into_iter()
            .fold(measurement.with_figures([("values_in_tables", matches)]), Measurement::lacking),
    )
}
