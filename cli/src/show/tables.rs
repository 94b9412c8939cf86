//! Iceberg tables: their status, the preview of a table file, and the results of their commands.

use comfy_table::Cell;
use towpath_api::{TableOutcome, TablePreview, TableState, TableStatus};
use towpath_plans::OperationKind;
use towpath_plans::model::format_rounded;
use towpath_wording::alarms::{of_tables, table_order};

use super::{COLUMNS_MAX, NOTHING, Tone, alarms, cell, count, counted, date, numbers, table};
use crate::received::ReceivedOperation;

const ROWS_MAX: usize = 40;

/// The text of `table status`.
pub fn status(tables: &[TableStatus], colours: bool) -> String {
    let Some(first) = tables.iter().min_by_key(|one| table_order(one)) else {
        return "no table has been applied\n\ntowpath table draft --cluster CLUSTER --topic TOPIC".to_owned();
    };
    let alarms: usize = tables.iter().map(|one| one.alarms.len()).sum();
    let last =
        if tables.len() == 1 { details(first) } else { format!("towpath table status {}", first.table) };
    format!(
        "{}, {}\n\n{}\n\n{last}",
        counted(tables.len() as u64, "table"),
        counted(alarms as u64, "alarm"),
        overview(tables, colours)
    )
}

/// One line per table, and the alarms. The tables with the most severe alarms come first.
pub fn overview(tables: &[TableStatus], colours: bool) -> String {
    let mut shown = Vec::from_iter(tables);
    shown.sort_by_key(|one| table_order(one));
    shown.truncate(ROWS_MAX);
    let mut rows = table(&["table", "cluster", "state", "rows", "behind", "invalid", "diff"], colours);
    let known = |text: Option<String>| Cell::new(text.as_deref().unwrap_or(NOTHING));
    let mut notes = String::new();
    for one in &shown {
        let tone = match one.state {
            TableState::Running => Tone::Good,
            TableState::Halted | TableState::Stalled => Tone::Bad,
            _ => Tone::Odd,
        };
        rows.add_row([
            Cell::new(&one.table),
            Cell::new(&one.cluster),
            cell(one.state.as_str(), tone),
            known(one.rows.map(count)),
            known(one.behind_ms.map(format_rounded)),
            known(one.invalid.map(count)),
            known(one.diff.as_ref().map(|diff| diff.word())),
        ]);
        if let (TableState::Backfilling, Some(left)) = (one.state, one.behind_records) {
            let eta = one.eta_ms.map(|ms| format!(", ETA {}", format_rounded(ms))).unwrap_or_default();
            notes.push_str(&format!("\n{}: {} left to read{eta}", one.table, counted(left, "offset")));
        }
        for sentence in alarms::sentences(Some(one.table.as_str()), &one.alarms, &one.alarm_details) {
            notes.push_str(&format!("\n{sentence}"));
        }
    }
    for owned in of_tables(shown) {
        notes.push_str(&format!("\n{}", alarms::alarm(owned.owner, owned.alarm)));
    }
    numbers(&mut rows, &[3, 4, 5]);
    if tables.len() > ROWS_MAX {
        notes.push_str(&format!("\n… and {} more tables; --json shows all", tables.len() - ROWS_MAX));
    }
    format!("{rows}\n{notes}").trim_end().to_owned()
}

fn details(one: &TableStatus) -> String {
    let masked = if one.masked { "masked" } else { "not masked" };
    let mut lines = vec![format!("topic {}, mode {}, {masked}", one.topic, one.mode)];
    lines.extend(dropped(&one.dropped_fields()));
    lines.extend(one.diff.iter().map(|diff| format!("diff of {}: {diff}", date(diff.at_ms))));
    lines.extend(one.erasure.iter().map(|erasure| format!("erasure of {}: {erasure}", date(erasure.at_ms))));
    lines.extend(
        one.erasure_due_ms
            .map(|ms| format!("{} to erase by {}", counted(one.erasures_pending, "key"), date(ms))),
    );
    lines.extend(one.query.iter().map(|query| format!("read it: {query}")));
    lines.join("\n")
}

fn dropped(fields: &str) -> Option<String> {
    (!fields.is_empty()).then(|| format!("the mask drops: {fields}"))
}

/// The text of `table apply --dry-run`, without the next command.
pub fn preview(preview: &TablePreview) -> String {
    let mut columns = table(&["column", "type"], false);
    columns.add_rows(preview.columns.iter().map(|column| [&column.name, &column.kind]));
    let mut lines = Vec::from_iter(dropped(&preview.dropped_fields()));
    lines.extend(preview.notes.iter().cloned());
    lines.extend(preview.invalid_reason.iter().map(|reason| format!("! the last invalid record: {reason}")));
    for row in &preview.rows {
        lines.push(String::new());
        let fields = row.as_object().into_iter().flatten().flat_map(|(name, value)| match name.as_str() {
            "_kafka" => {
                Vec::from_iter(["key", "headers"].map(|part| (format!("{name}.{part}"), &value[part])))
            }
            _ => vec![(name.clone(), value)],
        });
        for (name, value) in fields.filter(|(_, value)| !value.is_null()) {
            let line = format!("  {name}: {value}");
            let end = line.char_indices().nth(usize::from(COLUMNS_MAX) - 1).map(|(end, _)| end);
            lines.push(end.map_or_else(|| line.clone(), |end| format!("{}…", &line[..end])));
        }
    }
    let sampled = counted(preview.sampled, "record");
    format!(
        "{}: {sampled} sampled (dry run: nothing was changed)\n\n{columns}\n\n{}",
        preview.table,
        lines.join("\n")
    )
}

pub fn outcome(view: &ReceivedOperation, outcome: &TableOutcome, colours: bool) -> Vec<String> {
    let mut lines = vec![format!("{}: {}", view.family, outcome.summary)];
    lines.extend(outcome.diff.iter().flat_map(|diff| &diff.examples).map(|example| format!("  {example}")));
    if let Some(erasure) = &outcome.erasure {
        lines.extend(erasure.searched.iter().map(|what| format!("  searched {what}")));
        let newer = counted(erasure.newer_rows, "row");
        lines.extend(
            (erasure.newer_rows > 0).then(|| format!("! kept {newer} with a timestamp after the request")),
        );
    }
    lines.extend(view.problem.clone());
    let mut table = outcome.table.clone();
    // The table's alarms would repeat the problem.
    if view.problem.is_some() {
        table.alarms.clear();
        table.alarm_details.clear();
    }
    let query = table
        .query
        .as_ref()
        .filter(|_| view.verb == OperationKind::TableApply)
        .map(|query| format!("read it: {query}"));
    vec![lines.join("\n"), overview(&[table], colours), query.unwrap_or_default()]
}
