//! The Iceberg tables: their state, their masks and erasures, and how to read them.

use axum::extract::Path;
use axum::response::Response;
use towpath_api::{TableState, TableStatus};
use towpath_plans::gates::Verdict;
use towpath_wording::alarms::{of_tables, table_order};

use super::{ROWS, alarms, history};
use crate::paths;
use crate::view::{
    Card, Cell, Code, Facts, Link, Links, Notice, Page, Section, Table, Tone, age, count, counted, duration,
    moment,
};
use crate::visit::Visit;

const ALARMS_MAX: usize = 10;

pub async fn index(visit: Visit) -> Response {
    let mut tables = visit.service().tables().statuses();
    tables.sort_by_key(table_order);
    let page = Page::new("Tables")
        .section(Section::Tables)
        .live()
        .subtitle("Topics that the service writes as Apache Iceberg tables.");
    if tables.is_empty() {
        let none = Notice::new(Tone::Plain, "No table has been applied.");
        return visit
            .show(page.with(none.fix("begin with `towpath table draft --cluster CLUSTER --topic TOPIC`")));
    }
    let notices = of_tables(&tables).into_iter().map(|owned| {
        let table = owned.owner.unwrap_or_default();
        alarms::notice(&visit, owned.alarm).about(Link::new(table, paths::table(table)))
    });
    let text = |it: &&TableStatus| format!("{} {} {} {}", it.table, it.topic, it.cluster, it.state.as_str());
    let list = visit.list("tables", ROWS, &tables, text, |shown| {
        let rows = shown.into_iter().map(|it| {
            let name = Cell::link(&it.table, paths::table(&it.table))
                .note(format!("{} on {}", it.topic, it.cluster));
            vec![
                name,
                state(it),
                it.rows.map(count).into(),
                behind(it),
                it.invalid.map(count).into(),
                mask(it),
                diff(it),
            ]
        });
        Table::new(&["Table", "State", "Rows#", "Behind#", "Invalid#", "Mask", "Diff"]).rows(rows).into()
    });
    visit.show(page.maybe(notices.take(ALARMS_MAX)).with(Card::new("").with(list)))
}

pub async fn page(visit: Visit, Path(name): Path<String>) -> Response {
    let Ok(table) = visit.service().tables().status(&name) else {
        return visit.not_found(
            format!("The table {name} has never been applied."),
            "select a table on the page of all tables",
        );
    };
    let figures = Facts::tiles()
        .with("Rows", table.rows.map(count))
        .with("Behind", behind(&table))
        .with("Invalid records", table.invalid.map(count))
        .with("Last commit", table.committed_ms.map(|ms| age(visit.now_ms, ms)));
    let pending = table
        .erasure_due_ms
        .map(|ms| format!("{}, due {}", counted(table.erasures_pending, "key"), moment(ms)));
    let governance = Facts::list()
        .with("Mask", mask(&table))
        .with("Dropped fields", table.dropped_fields())
        .with("Pending erasures", pending)
        .with("Last erasure", table.erasure.as_ref().map(|it| format!("{it} ({})", moment(it.at_ms))))
        .with("Last diff", table.diff.as_ref().map(|it| format!("{it} ({})", moment(it.at_ms))));
    let mut operations = visit.service().history().list();
    operations.retain(|it| it.family == name);
    visit.show(
        Page::new(&name)
            .section(Section::Tables)
            .below("Tables", paths::TABLES)
            .badge(state(&table))
            .live()
            .subtitle(format!(
                "Topic {} on {}, mode {}, in catalog {}.",
                table.topic, table.cluster, table.mode, table.catalog
            ))
            .maybe(table.alarm_details.iter().map(|alarm| alarms::notice(&visit, alarm)))
            .with(figures)
            .maybe(table.query.clone().map(|query| Card::new("Read it with DuckDB").with(Code(query))))
            .with(
                Card::new("Masking, erasure and proof")
                    .with(governance)
                    .with(Links::one("Open the evidence", &paths::evidence(&name))),
            )
            .with(Card::new("Operations").with(history::list(&visit, ROWS, operations))),
    )
}

fn state(table: &TableStatus) -> Cell {
    let tone = match table.state {
        TableState::Running => Tone::Good,
        TableState::Starting | TableState::Backfilling => Tone::Active,
        TableState::Paused => Tone::Caution,
        TableState::Halted | TableState::Stalled => Tone::Bad,
        TableState::Removed => Tone::Plain,
    };
    Cell::badge(tone, table.state.as_str())
}

fn behind(table: &TableStatus) -> Cell {
    match table.state {
        TableState::Backfilling => Cell::from(table.behind_records.map(|left| counted(left, "offset")))
            .note(table.eta_ms.map(|ms| format!("ETA {}", duration(ms))).unwrap_or_default()),
        _ => table.behind_ms.map(duration).into(),
    }
}

fn mask(table: &TableStatus) -> Cell {
    Cell::text(if table.masked { "masked" } else { "not masked" })
}

fn diff(table: &TableStatus) -> Cell {
    let Some(diff) = &table.diff else { return Cell::none() };
    let tone = match diff.verdict {
        Verdict::Pass => Tone::Good,
        Verdict::Inconclusive => Tone::Caution,
        Verdict::Fail => Tone::Bad,
    };
    Cell::badge(tone, diff.word())
}
