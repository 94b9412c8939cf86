//! The tab with the readiness scorecard, as the evidence has it.

use crate::command::{Command, Verb};
use crate::family::Family;
use crate::pages::{capitalized, freshness};
use crate::view::{Card, Cell, Columns, Facts, Html, Notice, Table, Tone};
use crate::visit::Visit;

pub fn parts(visit: &Visit, family: &Family) -> Vec<Html> {
    let buttons = [
        (Verb::Scorecard, "Measure now"),
        (Verb::Replay, "Replay drill"),
        (Verb::Burst, "Burst drill"),
        (Verb::Cost, "Estimate the cost"),
    ];
    let buttons = buttons.map(|(verb, label)| {
        visit
            .button(label, &Command::new(verb, family.name()))
            .disabled(family.unavailable().filter(|_| !family.is("completed")))
    });
    let measure = Card::new("Measure")
        .note("This page shows recorded measurements with their age. It does not query a cluster.")
        .with(Columns::of(buttons));
    let Some(scorecard) = visit.service().measuring().recorded_scorecard(family.name()) else {
        return vec![
            Notice::new(Tone::Plain, "The service has not opened this family's evidence since it started.")
                .into(),
            measure.into(),
        ];
    };
    let model = towpath_wording::scorecard::model(&scorecard);
    let badge = |tone: towpath_dashboards::report::Tone, result: &str| match tone.into() {
        Tone::Good if !family.status.outages.is_empty() => Cell::badge(Tone::Stale, "stale"),
        tone => Cell::badge(tone, result),
    };
    let tiles = model.domains.iter().fold(Facts::tiles(), |tiles, domain| {
        tiles.with(
            capitalized(&domain.name),
            badge(domain.tone, &domain.result).note(if domain.is_required {
                "required by the plan"
            } else {
                ""
            }),
        )
    });
    let domains = model.domains.iter().map(|domain| {
        let checks = domain.checks.iter();
        let list = visit.list(
            key(&domain.name),
            20,
            checks,
            |check| check.title.clone(),
            |shown| {
                let rows = shown.into_iter().map(|check| {
                    let age = Cell::text(&check.age)
                        .note(check.entry.map(|entry| format!("entry {entry}")).unwrap_or_default());
                    let name = Cell::text(capitalized(&check.title)).note(&check.reason).fix(&check.fix);
                    vec![
                        name,
                        badge(check.tone, &check.result),
                        Cell::text(&check.source),
                        Cell::text(&check.target),
                        Cell::soft(&check.budget),
                        age,
                    ]
                });
                Table::new(&["Check", "Result", "Source", "Target", "Budget", "Age"]).rows(rows).into()
            },
        );
        let attestation = domain.attestation.iter().map(|statement| Notice::new(Tone::Caution, statement));
        let result = badge(domain.tone, &domain.result);
        let is_settled = result.tone == Some(Tone::Good) && domain.attestation.is_none();
        Card::new(capitalized(&domain.name))
            .badge(result)
            .folded_if(is_settled && !visit.is_browsing(key(&domain.name)))
            .maybe(attestation)
            .with(list)
            .into()
    });
    let history = freshness::of_family(visit, family).map(Html::from);
    [tiles.into(), measure.into()].into_iter().chain(history).chain(domains).collect()
}

/// Only freshness has a check per group, and so a list that can be long.
fn key(domain: &str) -> &'static str {
    if domain == "freshness" { "groups" } else { "checks" }
}
