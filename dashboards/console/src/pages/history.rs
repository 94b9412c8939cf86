//! The history of operations, including those of earlier services.

use axum::response::Response;
use towpath_api::exit;
use towpath_linker_base::operation::{OperationSummary, Scope};

use super::ROWS;
use crate::paths;
use crate::view::{Card, Cell, Listing, Notice, Page, Section, Table, Tone, duration, moment};
use crate::visit::Visit;

pub async fn page(visit: Visit) -> Response {
    let kept = visit.service().config().limits.operations_kept_max;
    let unread = (!visit.service().history().has_read_history()).then(|| {
        Notice::new(
            Tone::Caution,
            "The operations from before the service's start have not been read from the store yet.",
        )
    });
    visit.show(
        Page::new("History")
            .section(Section::History)
            .live()
            .subtitle(format!(
                "The latest {} operations of all families. The evidence is the permanent record.",
                crate::view::count(kept)
            ))
            .maybe(unread)
            .with(Card::new("").with(list(&visit, ROWS, visit.service().history().list()))),
    )
}

pub fn list(visit: &Visit, page_size: usize, operations: Vec<OperationSummary>) -> Listing {
    let text = |it: &OperationSummary| {
        format!(
            "{} {} {} {} {} {}",
            it.id,
            title(it),
            it.family,
            it.request.actor.name,
            it.request.reason,
            result(visit, it).text
        )
    };
    visit.list("operations", page_size, operations, text, |shown| {
        let rows = shown.iter().map(|it| {
            let accepted = it.request.accepted();
            let accepted = if accepted.is_empty() {
                String::new()
            } else {
                format!("Accepted: {}", accepted.join("; "))
            };
            vec![
                Cell::link(title(it), paths::operation(&it.id)).note(&it.family),
                result(visit, it),
                Cell::text(moment(it.started_ms)).note(
                    it.ended_ms
                        .map(|ms| format!("took {}", duration(ms - it.started_ms)))
                        .unwrap_or_default(),
                ),
                Cell::text(towpath_wording::sentence::actor(&it.request.actor)),
                Cell::from(it.request.reason.clone()).note(accepted),
            ]
        });
        Table::new(&["Operation", "Result", "Started", "Who", "Reason"]).rows(rows).into()
    })
}

pub fn title(operation: &OperationSummary) -> String {
    let scope = match &operation.scope {
        Scope::Family => String::new(),
        Scope::Group(group) => format!(" {group}"),
        Scope::Producers => " of the producers".to_owned(),
    };
    format!("{}{scope}{}", operation.verb, if operation.request.dry_run { " (dry run)" } else { "" })
}

pub fn result(visit: &Visit, operation: &OperationSummary) -> Cell {
    let (tone, text) = match operation.exit_code {
        None if visit.service().operations().get(&operation.id).is_some() => (Tone::Active, "in progress"),
        None => (Tone::Caution, "interrupted"),
        Some(exit::DONE) if operation.request.dry_run => (Tone::Plain, "passed"),
        Some(exit::DONE) if operation.had_nothing_to_do => (Tone::Plain, "nothing to do"),
        Some(exit::DONE) => (Tone::Good, "done"),
        Some(exit::GATE_FAILED) => (Tone::Bad, "blocked"),
        Some(exit::FAILED) if operation.request.dry_run => (Tone::Bad, "blocked"),
        Some(exit::GATE_INCONCLUSIVE) => (Tone::Caution, "inconclusive"),
        Some(exit::DIFFERENCES) => (Tone::Bad, "differences"),
        Some(exit::RUNNING) => (Tone::Caution, "not finished"),
        Some(exit::UNKNOWN) => (Tone::Caution, "outcome unknown"),
        Some(_) => (Tone::Bad, "failed"),
    };
    Cell::badge(tone, text)
}
