//! The dry runs of one command for many families, the form that runs those that passed, and their results.

use axum::extract::Path;
use axum::response::Response;
use towpath_api::{Outcome, exit};

use super::review;
use crate::batches::{self, Attempt, FAMILIES_MAX, Item};
use crate::command::{Command, Verb};
use crate::estate::Estate;
use crate::paths;
use crate::view::{Card, Cell, Field, Form, Page, Stack, Style, Table, Tone, counted};
use crate::visit::Visit;

/// The estate's buttons for the families whose next command is `migrate` or `complete`.
pub fn buttons(visit: &Visit, estate: &Estate) -> Option<Stack> {
    let mut forms = Vec::new();
    for verb in [Verb::Migrate, Verb::Complete] {
        let due = batches::due(estate, verb).min(FAMILIES_MAX);
        if due > 0 {
            let form = visit.form(paths::BATCHES, &format!("{} {}…", verb.label(), counted(due, "family")));
            let fields = Command::new(verb, "").fields().into_iter();
            let form = fields.fold(form, |form, (name, value)| form.hidden(name, &value));
            forms.push(form.disabled(visit.denial(verb.right())));
        }
    }
    (!forms.is_empty()).then(|| Stack::of(forms))
}

pub async fn page(visit: Visit, Path(id): Path<String>) -> Response {
    let Some(batch) = visit.console.batches.get(&id) else {
        return visit
            .not_found("The service no longer has these dry runs.", "repeat them on the estate page");
    };
    let items = batch.items();
    let rows = items.iter().map(|item| {
        let run = item.run.as_ref().map_or_else(Cell::none, |run| result(&visit, run));
        vec![Cell::text(&item.command.family), result(&visit, &item.dry_run), run]
    });
    let page = Page::new(format!("{} {}", batch.verb.label(), counted(items.len(), "family")))
        .refreshed(1_000)
        .below("Estate", paths::ESTATE)
        .with(Card::new("Families").with(Table::new(&["Family", "Dry run", "Command"]).rows(rows)));
    visit.show(page.maybe(confirmation(&visit, &id, batch.verb, &items)))
}

fn result(visit: &Visit, attempt: &Attempt) -> Cell {
    let id = match attempt {
        Attempt::Queued => return Cell::soft("queued"),
        Attempt::Rejected(problem) => {
            let fix = problem.fix.as_deref().unwrap_or_default();
            return Cell::badge(Tone::Bad, "rejected").note(&problem.message).fix(fix);
        }
        Attempt::Begun(id) => id,
    };
    let Some(view) = visit.service().operations().get(id).map(|operation| operation.view()) else {
        return Cell::link("ended", paths::operation(id));
    };
    let cell = match view.exit_code {
        None => Cell::badge(Tone::Active, "in progress"),
        Some(exit::DONE) if view.had_nothing_to_do && !view.request.dry_run => {
            Cell::badge(Tone::Plain, "nothing to do")
        }
        Some(exit::DONE) => Cell::badge(Tone::Good, if view.request.dry_run { "passed" } else { "done" }),
        Some(_) => Cell::badge(Tone::Bad, if view.request.dry_run { "blocked" } else { "failed" }),
    };
    let note = match view.outcome {
        Some(Outcome::Migration(outcome)) if view.problem.is_none() => {
            let (source, target) = (outcome.source_bootstrap.join(", "), outcome.target_bootstrap.join(", "));
            let direction = view.request.dry_run.then(|| format!("from {source} to {target}"));
            Vec::from_iter(direction.into_iter().chain(outcome.warnings)).join("; ")
        }
        _ => view.problem.unwrap_or_default(),
    };
    cell.to(paths::operation(id)).note(note)
}

/// `None` until all dry runs have ended, and if no family can run.
fn confirmation(visit: &Visit, id: &str, verb: Verb, items: &[Item]) -> Option<Card> {
    let is_running = |item: &Item| match &item.dry_run {
        Attempt::Queued => true,
        Attempt::Begun(id) => {
            visit.service().operations().get(id).is_some_and(|it| it.summary().ended_ms.is_none())
        }
        Attempt::Rejected(_) => false,
    };
    let ready = Vec::from_iter(items.iter().filter(|item| item.obstacle(visit).is_none()));
    if ready.is_empty() || items.iter().any(|item| is_running(item) || item.run.is_some()) {
        return None;
    }
    let options = ready.iter().map(|item| item.command.family.clone()).collect();
    let form: Form = visit
        .form(&paths::batch(id), verb.label())
        .field(Field::Selection { name: "family", label: "Families", options })
        .field(review::reason_field(String::new()))
        .style(Style::Primary);
    let card = Card::new("Run the command").note("The dry runs changed nothing.");
    if verb != Verb::Complete {
        return Some(card.with(form));
    }
    let label = "Type the number of selected families to confirm".to_owned();
    let count = Field::Text { name: "count", label, value: String::new(), is_required: true };
    Some(card.dangerous().with(review::irreversible()).with(form.field(count).style(Style::Danger)))
}
