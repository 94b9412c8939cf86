//! The handlers of the forms: a dry run, the acceptance of a risk, the real command, an abort, and the same steps
//! for a [batch](crate::batches).

use std::time::Duration;

use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use towpath_api::{AbortBody, OperationView, Problem};
use towpath_plans::gates::Risk;
use towpath_plans::readiness::Scorecard;

use crate::batches;
use crate::command::{Accepted, Command, Verb, options};
use crate::pages::{link, review};
use crate::paths;
use crate::reviews::{FORGOTTEN, Review};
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

/// Begins the dry runs of `migrate` or `complete` for the families that are due.
pub async fn begin_batch(Submission { visit, form }: Submission) -> Response {
    let blocked = |reason: &str| not_started(&visit, paths::ESTATE, Notice::new(Tone::Bad, reason));
    let verb = match Command::parse(&form) {
        Ok(command) => command.verb,
        Err(message) => return blocked(message),
    };
    if let Some(denial) = visit.denial(verb.right()) {
        return visit.respond(
            StatusCode::FORBIDDEN,
            Page::new("Nothing was changed").with(Notice::new(Tone::Bad, denial)),
        );
    }
    let commands = batches::commands(&visit.console.estate.get(visit.service()), verb);
    if commands.is_empty() {
        return blocked("No family is due, or too many must move together. Use the CLI for those.");
    }
    Redirect::to(&paths::batch(&batches::check(visit, verb, commands))).into_response()
}

/// Runs the commands of the selected families, whose dry runs must have passed.
pub async fn run_batch(Path(id): Path<String>, Submission { visit, form }: Submission) -> Response {
    let blocked = |notice: Notice| not_started(&visit, &paths::batch(&id), notice);
    let bad = |reason: &str| blocked(Notice::new(Tone::Bad, reason));
    let Some(batch) = visit.console.batches.get(&id) else { return bad(FORGOTTEN) };
    if let Some(notice) = too_long(form.get("reason")) {
        return blocked(notice);
    }
    let mut selected = Vec::new();
    for (index, item) in batch.items().iter().enumerate() {
        if form.all("family").any(|family| family == item.command.family) {
            if let Some(obstacle) = item.obstacle(&visit) {
                return bad(&format!("{}: {obstacle}", item.command.family));
            }
            selected.push(index);
        }
    }
    if selected.is_empty() {
        return bad("Select at least one family.");
    }
    if batch.verb == Verb::Complete && form.get("count").trim() != selected.len().to_string() {
        return bad(&format!("To complete them, type the number of selected families: {}.", selected.len()));
    }
    batches::run(visit, batch, selected, form.get("reason").to_owned());
    Redirect::to(&paths::batch(&id)).into_response()
}

fn reviewed(visit: &Visit, id: &str) -> Option<(Review, OperationView)> {
    Some((visit.console.reviews.get(id)?, visit.service().operations().get(id)?.view()))
}

async fn start(visit: &Visit, command: Command, reason: &str, is_dry_run: bool) -> Response {
    if let Some(notice) = too_long(reason) {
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
    visit.console.reviews.add(visit, &view, command);
    if let Some(operation) = visit.service().operations().get(&view.id).filter(|_| is_dry_run) {
        drop(tokio::time::timeout(DRY_RUN_WAIT, operation.ended()).await);
    }
    Redirect::to(&paths::operation(&view.id)).into_response()
}

fn too_long(reason: &str) -> Option<Notice> {
    (reason.chars().count() > REASON_CHARS_MAX)
        .then(|| Notice::new(Tone::Bad, format!("The reason is longer than {REASON_CHARS_MAX} characters.")))
}

fn rejected(visit: &Visit, command: &Command, problem: Problem) -> Response {
    match (visit.denial(command.verb.right()), command.verb) {
        (Some(_), _) => visit.failed(StatusCode::FORBIDDEN, "Nothing was changed", problem),
        (None, Verb::Link) => {
            visit.respond(StatusCode::UNPROCESSABLE_ENTITY, link::editor(visit, &command.plan, Some(problem)))
        }
        // The plan may have been linked before its migration was rejected.
        (None, Verb::Migrate) if !command.plan.is_empty() => {
            visit.failed(StatusCode::CONFLICT, "The migration has not started", problem)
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
