//! The form in which a plan is edited before its dry run.

use axum::response::Response;
use towpath_api::Problem;

use super::estate;
use crate::command::{Command, Verb};
use crate::view::{Card, Field, Notice, Page, Style};
use crate::visit::Visit;

/// `?from=OPERATION` continues with the plan of an earlier dry run.
pub async fn page(visit: Visit) -> Response {
    let earlier =
        visit.console.reviews.get(visit.query.get("from")).filter(|review| review.caller == visit.caller);
    visit.show(editor(&visit, &earlier.map(|review| review.command.plan).unwrap_or_default(), None))
}

pub fn editor(visit: &Visit, plan: &str, problem: Option<Problem>) -> Page {
    estate::link_page(visit).maybe(problem.map(Notice::from)).with(card(visit, plan))
}

pub fn card(visit: &Visit, plan: &str) -> Card {
    let field = Field::Lines { name: "plan", label: "Plan (YAML)", value: plan.to_owned() };
    let form =
        visit.button("Check the plan", &Command::new(Verb::Link, "")).field(field).style(Style::Primary);
    let note = "The check changes nothing. A plan with the name of a linked family replaces that family's plan. Keep a copy of the file.";
    Card::new("Edit and link the plan").note(note).with(form)
}
