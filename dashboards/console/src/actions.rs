//! The handlers of the forms: a dry run, the acceptance of a risk, the real command, and an abort.

use std::time::Duration;

use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use towpath_api::{AbortBody, OperationView, Problem, RequestOptions};
use towpath_plans::gates::Risk;
use towpath_plans::readiness::Scorecard;

use crate::command::{Accepted, Command, Verb};
use crate::pages::{link, review};
use crate::paths;
use crate::reviews::{Review, situation};
use crate::view::{Links, Notice, Page, Tone};
use crate::visit::{Submission, Visit};

/// A dry run that ends within this time is shown with its result at once.
const DRY_RUN_WAIT: Duration = Duration::from_millis(700);
const REASON_CHARS_MAX: usize = 1_000;
/// The reviews keep their plans in memory.
const PLAN_BYTES_MAX: usize = 512 << 10;

/// Begins a dry run, or a command that changes nothing on a cluster.
pub async fn begin(Submission { visit, form }: Submission) -> Response {
    let command = match Command::parse(&form) {
        Ok(command) => command,
        Err(message) => return not_started(&visit, paths::ESTATE, Notice::new(Tone::Bad, message)),
    };
    if command.plan.len() > PLAN_BYTES_MAX {
        let notice = Notice::new(Tone::Bad, "The plan is larger than 512 KiB.")
            .fix("link it with `towpath link FILE`");
        return not_started(&visit, paths::LINK, notice);
    }
    if command.verb == Verb::Scorecard {
        return match visit.console.gateway.get::<Scorecard>(&visit.caller, &command.route()).await {
            Ok(_) => Redirect::to(&paths::tab(&command.family, "scorecard")).into_response(),
            Err(problem) => rejected(&visit, &command, problem),
        };
    }
    let is_dry_run = command.verb.has_dry_run();
    start(&visit, command, "", is_dry_run).await
}

/// Repeats a blocked dry run with the selected risks. The evidence records them with the reason.
pub async fn accept(Path(id): Path<String>, Submission { visit, form }: Submission) -> Response {
    let blocked = |reason: &str| not_started(&visit, &paths::operation(&id), Notice::new(Tone::Bad, reason));
    let Some((review, dry_run)) = reviewed(&visit, &id) else { return blocked(FORGOTTEN) };
    if let Some(reason) = review.obstacle(&visit, &dry_run) {
        return blocked(&reason);
    }
    let mut selected = review::offered_risks(&visit, &review.command, &dry_run);
    selected.retain(|offered| form.all("risk").any(|text| text == offered.text()));
    if selected.is_empty() || form.get("reason").trim().is_empty() {
        return blocked("Select at least one risk, and state why it is acceptable.");
    }
    let mut command = review.command;
    command.accepted.extend(selected);
    if [Accepted::DenyDirect, Accepted::Risk(Risk::DirectWriters.into())]
        .iter()
        .all(|it| command.accepted.contains(it))
    {
        return blocked("Direct writes can be accepted or denied, but not both.");
    }
    start(&visit, command, form.get("reason"), true).await
}

/// Runs the command of a dry run that passed.
pub async fn run(Path(id): Path<String>, Submission { visit, form }: Submission) -> Response {
    let blocked = |reason: &str| not_started(&visit, &paths::operation(&id), Notice::new(Tone::Bad, reason));
    let Some((review, dry_run)) = reviewed(&visit, &id) else { return blocked(FORGOTTEN) };
    if let Some(reason) = review.obstacle_to_run(&visit, &dry_run) {
        return blocked(&reason);
    }
    let command = review.command;
    if command.verb == Verb::Complete && form.get("name").trim() != command.family {
        return blocked(&format!("To complete it, type the family's name: {}.", command.family));
    }
    if command.verb == Verb::TargetLost && !form.has("stopped") {
        return blocked("Confirm that the target is stopped.");
    }
    if !visit.console.reviews.claim(&id) {
        return blocked("The command has already been started from this dry run.");
    }
    let reason = Some(form.get("reason")).filter(|reason| !reason.trim().is_empty());
    start(&visit, command, reason.unwrap_or(&dry_run.request.reason), false).await
}

pub async fn abort(Path(id): Path<String>, Submission { visit, form }: Submission) -> Response {
    let route = format!("/v1/operations/{}/abort", paths::segment(&id));
    let body = AbortBody { request: options(form.get("reason"), false) };
    match visit.console.gateway.post::<OperationView>(&visit.caller, &route, &body).await {
        Ok(_) => Redirect::to(&paths::operation(&id)).into_response(),
        Err(problem) => not_started(&visit, &paths::operation(&id), problem.into()),
    }
}

const FORGOTTEN: &str = "The service no longer has this dry run. Repeat it.";

fn reviewed(visit: &Visit, id: &str) -> Option<(Review, OperationView)> {
    Some((visit.console.reviews.get(id)?, visit.service().operations().get(id)?.view()))
}

fn options(reason: &str, dry_run: bool) -> RequestOptions {
    RequestOptions {
        actor: "console".into(),
        reason: reason.trim().to_owned(),
        dry_run,
        ..RequestOptions::default()
    }
}

async fn start(visit: &Visit, command: Command, reason: &str, is_dry_run: bool) -> Response {
    if reason.chars().count() > REASON_CHARS_MAX {
        let notice =
            Notice::new(Tone::Bad, format!("The reason is longer than {REASON_CHARS_MAX} characters."));
        return not_started(visit, &paths::family(&command.family), notice);
    }
    let view = match command.send(&visit.console.gateway, &visit.caller, options(reason, is_dry_run)).await {
        Ok(view) => view,
        Err(problem) => return rejected(visit, &command, problem),
    };
    // These return the migration's own operation, which keeps the command that started it.
    if !is_dry_run && matches!(command.verb, Verb::PauseMigration | Verb::ResumeMigration) {
        return Redirect::to(&paths::family(&view.family)).into_response();
    }
    let command = Command { family: view.family.clone(), ..command };
    visit.console.reviews.add(Review {
        operation: view.id.clone(),
        situation: situation(visit, &command),
        command,
        caller: visit.caller.clone(),
        is_used: false,
    });
    if let Some(operation) = visit.service().operations().get(&view.id).filter(|_| is_dry_run) {
        drop(tokio::time::timeout(DRY_RUN_WAIT, operation.ended()).await);
    }
    Redirect::to(&paths::operation(&view.id)).into_response()
}

fn rejected(visit: &Visit, command: &Command, problem: Problem) -> Response {
    match (visit.denial(command.verb.right()), command.verb) {
        (Some(_), _) => visit.failed(StatusCode::FORBIDDEN, "Nothing was changed", problem),
        (None, Verb::Link) => {
            visit.respond(StatusCode::UNPROCESSABLE_ENTITY, link::editor(visit, &command.plan, Some(problem)))
        }
        (None, _) => not_started(visit, &paths::family(&command.family), problem.into()),
    }
}

fn not_started(visit: &Visit, back: &str, notice: Notice) -> Response {
    visit.respond(
        StatusCode::CONFLICT,
        Page::new("Nothing was changed").with(notice).with(Links::one("Go back", back)),
    )
}
