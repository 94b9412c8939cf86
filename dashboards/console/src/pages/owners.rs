//! The answers for a family's owners, and the page for the owners of its producers.

use towpath_plans::owners::{Answer, Client, OwnerAnswer};
use towpath_wording::handbook::producers::advice;
use towpath_wording::owners::merged;

use super::{ROWS, capitalized, group};
use crate::family::Family;
use crate::paths;
use crate::view::{Card, Cell, Facts, Html, Notice, Table, Tone};
use crate::visit::Visit;

const ANSWERS_PER_PAGE: usize = 10;

fn tone(answer: &OwnerAnswer) -> Tone {
    match answer.answer {
        Answer::Redeploy => Tone::Active,
        Answer::Wait => Tone::Plain,
        Answer::Done if answer.is_unseen() => Tone::Plain,
        Answer::Done => Tone::Good,
    }
}

fn instruction(answer: &OwnerAnswer) -> Cell {
    let (label, address) = match answer.answer {
        Answer::Redeploy => ("redeploy now", format!("with `bootstrap.servers={}`", answer.bootstrap)),
        Answer::Wait => ("wait", String::new()),
        Answer::Done => {
            let label = if answer.is_unseen() { "none seen" } else { "done" };
            (label, format!("any instance needs `bootstrap.servers={}`", answer.bootstrap))
        }
    };
    Cell::badge(tone(answer), label).note(address)
}

/// The first thing on a group's page.
pub fn of_group(family: &Family, group: &str) -> Option<Card> {
    let answer = family.status.owners.iter().find(|it| it.client == Client::Group && it.name == group)?;
    let facts = Facts::list().with("Answer", instruction(answer)).with("Reason", Cell::text(&answer.reason));
    Some(Card::new("When to redeploy").with(facts))
}

/// All answers of a family, each with a link to its owner's page.
pub fn card(visit: &Visit, family: &Family) -> Option<Card> {
    let status = &family.status;
    if status.owners.is_empty() || (family.has_ended() && status.source_watch.is_none()) {
        return None;
    }
    let list = visit.list(
        "owners",
        ANSWERS_PER_PAGE,
        merged(&status.owners),
        |shared| shared.subject(),
        |shown| {
            let rows = shown.iter().map(|shared| {
                let page = match (shared.answer.client, shared.names.as_slice()) {
                    (Client::Group, [name]) => paths::group(family.name(), name),
                    (Client::Group, _) => paths::tab(family.name(), "groups"),
                    (Client::Producers, _) => paths::tab(family.name(), "producers"),
                };
                vec![
                    Cell::link(capitalized(&shared.subject()), page),
                    instruction(shared.answer),
                    Cell::text(&shared.answer.reason),
                ]
            });
            Table::new(&["Owner", "Answer", "Reason"]).rows(rows).into()
        },
    );
    Some(Card::new("Who redeploys now").with(list))
}

/// The tab for the owners of a family's producers.
pub fn producers(visit: &Visit, family: &Family) -> Vec<Html> {
    if !family.has_topics() {
        return vec![
            Notice::new(Tone::Plain, "The family has no topics of its own, so no producer moves with it.")
                .into(),
        ];
    }
    let answers = family.status.owners.iter().filter(|answer| answer.client == Client::Producers);
    let mut answers = Vec::from_iter(answers);
    answers.sort_by_key(|answer| answer.answer);
    let list = visit.list(
        "topics",
        ROWS,
        answers,
        |answer| answer.name.clone(),
        |shown| {
            let rows = shown.iter().map(|answer| {
                vec![Cell::text(&answer.name), instruction(answer), Cell::text(&answer.reason)]
            });
            Table::new(&["Topic", "Answer", "Reason"]).rows(rows).into()
        },
    );
    let note = "An application that also consumes follows the answer of its group.";
    let mut parts = vec![Card::new("Producers").note(note).with(list).into()];
    parts.extend(
        visit
            .service()
            .producer_handbook(family.name())
            .ok()
            .map(|facts| group::advice(advice(&facts)).into()),
    );
    parts
}
