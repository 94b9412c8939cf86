//! One operation: a dry run with its review, a move in progress, or the record of an operation that has
//! ended.

use axum::extract::Path;
use axum::response::Response;
use towpath_api::{OperationState, OperationView, exit};
use towpath_dashboards::quantity::At;
use towpath_linker_base::operation::OperationSummary;
use towpath_plans::OperationKind;
use towpath_plans::transition::MoveConclusion;

use super::{capitalized, gates, history, migration, moving, outcome, review};
use crate::family::Family;
use crate::paths;
use crate::view::{
    Card, Cell, Event, Facts, Link, Links, Meter, Notice, Page, Prose, Section, Stack, Timeline, Tone, count,
    moment,
};
use crate::visit::Visit;

const FAST_REFRESH_MS: u64 = 400;
const SLOW_REFRESH_MS: u64 = 2_000;
const NO_REFRESH: u64 = 0;
const STEPS_PER_PAGE: usize = 100;
const GATE_TABLES_PER_PAGE: usize = 10;

pub async fn page(visit: Visit, Path(id): Path<String>) -> Response {
    let live = visit.service().operations().get(&id);
    let summary = live.as_ref().map(|operation| operation.summary());
    let Some(mut summary) =
        summary.or_else(|| visit.service().history().list().into_iter().find(|summary| summary.id == id))
    else {
        return visit
            .not_found(format!("The history has no operation {id}."), "search the family's evidence");
    };
    let view = match live {
        Some(operation) => Ok(Some(operation.view())),
        None => visit.service().history().saved_operation(&id).await,
    };
    let missing = match view {
        Ok(Some(view)) => {
            // The operation may have ended since its summary was taken.
            (summary.ended_ms, summary.exit_code) = (view.ended_ms, view.exit_code);
            return visit.show(of_view(&visit, &summary, &view));
        }
        Ok(None) => {
            Notice::new(Tone::Caution, "The service stopped before it saved the result of this operation.")
                .fix("check the family's page for its current state, and the evidence for what was done")
        }
        Err(error) => Notice::error(&error),
    };
    visit.show(
        heading(&visit, &summary, None)
            .with(missing)
            .maybe(later_results(&visit, &summary))
            .with(request(&summary, None)),
    )
}

/// How the journal says that the moves of an interrupted operation, or later ones, have ended.
fn later_results(visit: &Visit, summary: &OperationSummary) -> Vec<Notice> {
    let groups =
        Family::load(visit.service(), &summary.family).map(|family| family.status.groups).unwrap_or_default();
    let results = groups.iter().filter_map(|group| {
        let (record, last) =
            (&group.record, group.record.last.as_ref().filter(|last| last.at_ms >= summary.started_ms)?);
        let result = match &last.result {
            MoveConclusion::Moved { .. } => "succeeded".to_owned(),
            MoveConclusion::Refused { reason } => format!("was blocked ({reason})"),
            MoveConclusion::Undone { reason } => format!("was undone ({reason})"),
        };
        let message = format!(
            "its latest {} {result} at {}. The group is now {}.",
            last.verb,
            moment(last.at_ms),
            record.state
        );
        Some(
            Notice::new(Tone::Plain, message)
                .about(Link::new(&record.group, paths::group(&summary.family, &record.group))),
        )
    });
    results.take(super::ROWS).collect()
}

fn heading(visit: &Visit, summary: &OperationSummary, title: Option<String>) -> Page {
    Page::new(title.unwrap_or_else(|| capitalized(&history::title(summary))))
        .section(Section::History)
        .below("Estate", paths::ESTATE)
        .maybe_below(
            visit.service().was_linked(&summary.family),
            &summary.family,
            paths::family(&summary.family),
        )
        .badge(history::result(visit, summary))
}

fn of_view(visit: &Visit, summary: &OperationSummary, view: &OperationView) -> Page {
    let review = visit.console.reviews.get(&view.id);
    let (is_running, is_dry_run) = (view.state == OperationState::Running, view.request.dry_run);
    let family = Family::load(visit.service(), &view.family);
    let command = review.as_ref().map(|review| &review.command);
    let title = command.map(|command| {
        let prefix = if is_dry_run { "Dry run: " } else { "" };
        format!("{prefix}{} · {}", command.label(), command.group.as_ref().unwrap_or(&command.family))
    });
    let problem = view.error.as_ref().map(|error| {
        let tone = if matches!(view.exit_code, Some(exit::RUNNING | exit::GATE_INCONCLUSIVE)) {
            Tone::Caution
        } else {
            Tone::Bad
        };
        Notice::new(tone, &error.message).fix(view.separate_fix().unwrap_or_default())
    });
    let progress = view.progress.as_ref().map(|progress| {
        let value = Cell::text(format!("{} of {}", count(progress.done), count(progress.total)));
        Card::new("").with(Meter {
            label: capitalized(&progress.what),
            value,
            tone: Tone::Active,
            done: progress.done,
            total: progress.total,
        })
    });
    let age_max_ms = family.as_ref().map_or(0, |family| family.plan.gates.observation_age_ms_max);
    let is_stale = view.ended_ms.is_some_and(|ms| (visit.now_ms - ms).unsigned_abs() > age_max_ms);
    let evaluations = view.outcome.as_ref().map(gates::evaluations).filter(|all| !all.is_empty());
    let gates = evaluations.map(|all| {
        let cards =
            |shown: Vec<gates::Evaluation<'_>>| Stack::of(shown.iter().map(|it| it.card(is_stale))).into();
        visit.list("groups", GATE_TABLES_PER_PAGE, all, |it| it.subject().to_owned(), cards)
    });
    let is_move = view.verb.is_move();
    let family = family.as_ref();
    let has_succeeded = !is_dry_run && view.exit_code == Some(exit::DONE);
    let is_migrating = is_running && view.verb == OperationKind::Migrate;
    let refresh_ms = if is_migrating && !family.is_some_and(Family::is_moving) {
        // A migration can wait for days.
        SLOW_REFRESH_MS
    } else if is_running {
        FAST_REFRESH_MS
    } else if review.is_some() || is_move {
        // The review's buttons and its gates expire.
        SLOW_REFRESH_MS
    } else {
        NO_REFRESH
    };
    let next = match family {
        Some(family) if is_migrating => Some(
            Card::new(format!("Next: {}", migration::next_in_brief(family).text))
                .maybe(migration::waits(family))
                .maybe(migration::button(visit, family)),
        ),
        _ => None,
    };
    heading(visit, summary, title)
        .refreshed(refresh_ms)
        .maybe(problem)
        .maybe(next)
        .maybe(view.outcome.as_ref().map(outcome::notices).unwrap_or_default())
        .maybe(
            family
                .filter(|_| is_running && !is_dry_run)
                .map(|family| moving::live(visit, family, view))
                .unwrap_or_default(),
        )
        .maybe(progress)
        .maybe(
            review
                .as_ref()
                .filter(|it| it.command.verb.has_dry_run() && !is_running && !has_succeeded)
                .map(|it| review::cards(visit, it, view))
                .unwrap_or_default(),
        )
        .maybe(outcome::cards(visit, view))
        .maybe(
            family
                .filter(|_| is_move && !is_running && !is_dry_run)
                .and_then(|family| moving::reversal(visit, family, view)),
        )
        .maybe(
            family
                .filter(|_| has_succeeded)
                .map(|it| Links::one(&format!("Continue with {}", it.name()), &paths::family(it.name()))),
        )
        .maybe(family.filter(|_| is_move).and_then(|family| moving::waves(visit, family, view)))
        .maybe(
            if is_dry_run {
                [gates.map(Into::into), timeline(visit, view)]
            } else {
                [timeline(visit, view), gates.map(Into::into)]
            }
            .into_iter()
            .flatten(),
        )
        .with(request(summary, command.map(|command| command.text(is_dry_run))).folded_if(is_dry_run))
}

/// The newest steps come first while the operation runs.
fn timeline(visit: &Visit, view: &OperationView) -> Option<crate::view::Html> {
    let is_running = view.state == OperationState::Running;
    let mut steps: Vec<_> = view.steps.iter().enumerate().collect();
    if is_running {
        steps.reverse();
    }
    let text = |(_, step): &(usize, &towpath_api::StepSeen)| {
        format!("{} {}", step.group.as_deref().unwrap_or_default(), step.text)
    };
    let list = visit.list("steps", STEPS_PER_PAGE, steps, text, |shown| {
        let events = shown.into_iter().map(|(index, step)| Event {
            tone: if is_running && index + 1 == view.steps.len() { Tone::Active } else { Tone::Plain },
            when: format!(
                "{} (+{:.2} s)",
                &At(step.at_ms).clock()[..8],
                (step.at_ms - view.started_ms) as f64 / 1_000.0
            ),
            subject: step.group.as_ref().map(|group| format!("{group}:")).unwrap_or_default(),
            text: Prose(step.text.clone()).into(),
            notes: Vec::new(),
        });
        Timeline(events.collect()).into()
    });
    let note = if view.steps_dropped > 0 {
        format!("{} older steps were dropped.", count(view.steps_dropped))
    } else {
        String::new()
    };
    // Other commands report findings only in their steps.
    let has_gates = view.outcome.as_ref().is_some_and(|outcome| !gates::evaluations(outcome).is_empty());
    let is_routine = has_gates && (view.request.dry_run || view.exit_code == Some(exit::DONE));
    (!view.steps.is_empty()).then(|| {
        Card::new("Timeline")
            .folded_if(is_routine && !visit.is_browsing("steps"))
            .note(note)
            .with(list)
            .into()
    })
}

fn request(summary: &OperationSummary, command: Option<String>) -> Card {
    let request = &summary.request;
    let facts = Facts::list()
        .with("Requested by", towpath_wording::sentence::actor(&request.actor))
        .with("Started", moment(summary.started_ms))
        .with("Ended", summary.ended_ms.map(moment))
        .with("Reason", request.reason.clone())
        .with("Accepted risks", request.accepted().join("; "))
        .with("Operation", Cell::code(&summary.id));
    Card::new("Request")
        .with(command.into_iter().fold(facts, |facts, command| facts.with("Command", Cell::code(command))))
}
