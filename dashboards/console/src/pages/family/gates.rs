//! The tab with the latest evaluation of a family's gates. Gates query the clusters, so only a dry run or a
//! move evaluates them.

use towpath_plans::Side;

use super::steps::button;
use crate::command::Verb;
use crate::family::Family;
use crate::pages::gates::{Evaluation, evaluations};
use crate::paths;
use crate::view::{Card, Columns, Html, Link, Notice, Stack, Tone, age};
use crate::visit::Visit;

const TABLES_PER_PAGE: usize = 10;

pub fn parts(visit: &Visit, family: &Family) -> Vec<Html> {
    let buttons = [
        button(visit, family, Verb::Cutover, "Check the cutover gates").disabled_if(
            family.moved_groups() == family.status.groups.len(),
            "Every group is on the target.",
        ),
        button(visit, family, Verb::Rollback, "Check the rollback gates")
            .disabled_if(family.moved_groups() == 0, "No group is on the target."),
        button(visit, family, Verb::CutoverProducers, "Check the producers' gates")
            .disabled_if(!family.has_topics(), "The family has no topics of its own.")
            .disabled_if(family.producers() == Side::Target, "The producers are already cut over."),
    ];
    let mut parts = vec![
        Card::new("Check the gates")
            .note("A check is a dry run. It changes nothing.")
            .with(Columns::of(buttons))
            .into(),
    ];
    let operations = visit.service().operations();
    let with_gates = operations.map(|view| {
        let has_gates = view.family == family.name()
            && view.outcome.as_ref().is_some_and(|it| !evaluations(it).is_empty());
        has_gates.then(|| view.id.clone())
    });
    let Some(view) =
        with_gates.into_iter().flatten().last().and_then(|id| operations.get(&id)).map(|it| it.view())
    else {
        parts.push(
            Notice::new(Tone::Plain, "The gates have not been evaluated since the service started.").into(),
        );
        return parts;
    };
    let at_ms = if view.request.dry_run { view.ended_ms.unwrap_or(view.started_ms) } else { view.started_ms };
    let is_stale = !family.is_current()
        || (visit.now_ms - at_ms).unsigned_abs() > family.plan.gates.observation_age_ms_max;
    let message = format!(
        "evaluated {}.{}",
        age(visit.now_ms, at_ms),
        if is_stale { " The results are stale." } else { "" }
    );
    let subject = Link::new(
        format!("{}{}", view.verb, if view.request.dry_run { " (dry run)" } else { "" }),
        paths::operation(&view.id),
    );
    parts.push(Notice::new(if is_stale { Tone::Stale } else { Tone::Active }, message).about(subject).into());
    let cards = |shown: Vec<Evaluation<'_>>| Stack::of(shown.iter().map(|it| it.card(is_stale))).into();
    parts.push(
        visit
            .list(
                "groups",
                TABLES_PER_PAGE,
                view.outcome.iter().flat_map(evaluations),
                |it| it.subject().to_owned(),
                cards,
            )
            .into(),
    );
    parts
}
