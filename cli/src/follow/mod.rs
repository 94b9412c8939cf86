//! Follows an operation that runs in the service: steps as they happen, a progress bar, the result. The
//! operation does not need this process: when interrupted, the process prints how to attach again.

mod migrations;
mod waits;

use std::io::IsTerminal;
use std::path::Path;
use std::time::Duration;

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use serde::Serialize;
use serde_json::Value;
use towpath_api::{OperationState, Outcome, Progress, StepSeen, exit};
use towpath_env::{Env, Problem};
use towpath_plans::discovery::printable;
use towpath_plans::migration::Until;
use towpath_plans::model::PlanSet;

pub use self::migrations::migrations;
use crate::failure::{ExitResult, Failure};
use crate::output::{Output, note};
use crate::received::{ReceivedOperation, outcome_of};
use crate::service::{self, Api};
use crate::{sheets, show, waiting};

/// How long to wait for a service that went away before the outcome counts as unknown.
const AWAY_MAX: Duration = Duration::from_secs(20);
/// Between two attempts to reach it.
const AWAY_PAUSE: Duration = Duration::from_millis(500);
/// Without a terminal, how often progress is printed.
const PROGRESS_LINE_EVERY: Duration = Duration::from_secs(10);

/// An operation as this process left it: ended, or going on in the service.
pub struct Left {
    /// Without its `error`.
    view: ReceivedOperation,
    error: Option<towpath_api::Problem>,
    detached: bool,
}

impl Left {
    /// An operation whose end was seen.
    pub fn ended(mut view: ReceivedOperation) -> Left {
        let text = view.problem.clone();
        let only_text =
            text.map(|message| towpath_api::Problem { kind: "operation".into(), message, fix: None });
        let error = view.error.take().or(only_text);
        Left { view, error, detached: false }
    }

    /// Whether nothing was to be changed.
    pub fn is_dry_run(&self) -> bool {
        self.view.request.dry_run
    }

    /// Whether it goes on in the service.
    pub fn is_detached(&self) -> bool {
        self.detached
    }

    pub fn is_aborted(&self) -> bool {
        self.view.is_aborted
    }

    /// What the verb exits with.
    pub fn exit_code(&self) -> u8 {
        if self.detached { exit::RUNNING } else { self.view.exit_code.unwrap_or(exit::UNKNOWN) }
    }

    /// Whether this is a migration that has cut over its last stage.
    pub fn has_moved_everything(&self) -> bool {
        let is_whole = matches!(outcome_of(&self.view), Ok(Some(Outcome::Migration(it))) if it.until == Until::Producers);
        is_whole && self.exit_code() == exit::DONE
    }

    /// The warnings of a link or a migration.
    pub fn warnings(&self) -> &[String] {
        match outcome_of(&self.view) {
            Ok(Some(Outcome::Link(outcome))) => &outcome.warnings,
            Ok(Some(Outcome::Migration(outcome))) => &outcome.warnings,
            _ => &[],
        }
    }

    /// What failed.
    pub fn failure(&self) -> Option<Failure> {
        self.error.clone().map(|error| service::told(error, self.exit_code()))
    }

    /// Returns the text for people, after saving the recovery sheets that it names. A JSON document contains
    /// them instead.
    pub fn save_and_describe(&self, output: &Output) -> String {
        if self.detached {
            return format!("{0} continues in the service\n\ntowpath watch {0}", self.view.id);
        }
        if output.is_json() {
            return show::outcome::text(&self.view, output.has_colours());
        }
        let saved = sheets::save(&self.view, Path::new(sheets::FOLDER));
        saved.unsaved + &show::outcome::text_with_note(&self.view, &saved.location, output.has_colours())
    }

    /// Prints the result, and returns the exit code.
    pub fn show(&self, output: &Output) -> ExitResult {
        output.result(&self.save_and_describe(output), &self.document())?;
        Ok(self.exit_code())
    }

    /// For scripts, without its schema.
    pub fn document(&self) -> Document<'_> {
        Document { view: &self.view, error: self.failure().as_ref().map(Failure::document) }
    }
}

/// An operation as `--json` shows it.
#[derive(Serialize)]
pub struct Document<'a> {
    #[serde(flatten)]
    view: &'a ReceivedOperation,
    /// What failed, in the shape of every other error.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<Value>,
}

/// Follows `begun` until it ends or the person detaches, and shows the result.
///
/// # Errors
/// The service was lost and did not come back, or no longer knows the operation.
pub async fn to_the_end(api: &Api, begun: ReceivedOperation, output: &Output) -> ExitResult {
    follow(api, begun).await?.show(output)
}

/// Fetches `begun` once more, and leaves it running in the service.
pub async fn detach(api: &Api, begun: ReceivedOperation) -> Left {
    let view: ReceivedOperation = api.get(&["v1", "operations", &begun.id], &[]).await.unwrap_or(begun);
    Left { error: None, detached: true, ..Left::ended(view) }
}

/// Follows `begun` until it ends or the person detaches.
///
/// # Errors
/// As [`to_the_end`].
pub async fn follow(api: &Api, begun: ReceivedOperation) -> Result<Left, Failure> {
    note(&format!("operation {} (Ctrl-C detaches; the operation continues in the service)", begun.id));
    follow_with(api, begun, OperationProgress::new()).await
}

/// As [`follow`], without showing the steps.
///
/// # Errors
/// As [`to_the_end`].
pub async fn follow_quietly(api: &Api, begun: ReceivedOperation) -> Result<Left, Failure> {
    follow_with(api, begun, OperationProgress::quiet()).await
}

async fn follow_with(
    api: &Api,
    begun: ReceivedOperation,
    mut progress: OperationProgress,
) -> Result<Left, Failure> {
    progress.show(&begun);
    let about = [("family", begun.family.clone())];
    let bars = progress.bars.clone();
    let say = |line: &str| bars.suspend(|| note(line));
    let view = tokio::select! {
        view = waiting::saying(api, &about, say, last_view(api, begun.clone(), &mut progress)) => view,
        interrupted = tokio::signal::ctrl_c() => {
            interrupted?;
            progress.clear();
            return Ok(detach(api, begun).await);
        }
    };
    progress.clear();
    Ok(Left::ended(view?))
}

/// The view in which the operation has ended.
async fn last_view(
    api: &Api,
    begun: ReceivedOperation,
    progress: &mut OperationProgress,
) -> Result<ReceivedOperation, Failure> {
    let mut view = begun;
    let env = Env::real();
    let mut away_since: Option<Duration> = None;
    loop {
        if view.state == OperationState::Ended {
            return Ok(view);
        }
        let shown = progress.views_shown;
        let followed = follow_once(api, view.clone(), progress).await;
        // An armed move outlasts any number of restarts.
        if progress.views_shown > shown {
            away_since = None;
        }
        match followed {
            Ok(seen) => {
                // The stream ended before the operation did: the service shuts down, or is gone.
                view = seen;
                if view.state == OperationState::Ended {
                    return Ok(view);
                }
            }
            Err(failure) if failure.kind == "caller" => return Err(lost(&view, &failure)),
            Err(failure) => {
                let since = *away_since.get_or_insert_with(|| env.elapsed());
                if env.elapsed().saturating_sub(since) > AWAY_MAX {
                    return Err(lost(&view, &failure));
                }
                env.sleep(AWAY_PAUSE).await;
                continue;
            }
        }
        away_since.get_or_insert_with(|| env.elapsed());
        env.sleep(AWAY_PAUSE).await;
    }
}

async fn follow_once(
    api: &Api,
    mut view: ReceivedOperation,
    progress: &mut OperationProgress,
) -> Result<ReceivedOperation, Failure> {
    let mut lines = api.lines(&["v1", "operations", &view.id, "events"]).await?;
    while let Some(seen) = lines.next::<ReceivedOperation>().await? {
        progress.show(&seen);
        view = seen;
        if view.state == OperationState::Ended {
            break;
        }
    }
    Ok(view)
}

fn lost(view: &ReceivedOperation, failure: &Failure) -> Failure {
    let status = if view.verb.is_of_table() { "table status" } else { "status" };
    let problem = Problem::new(
        format!("cannot follow {} any longer: {}; its outcome is unknown", view.id, failure.problem.message),
        format!("check `towpath {status} {}`; retrying the command is safe", view.family),
    );
    Failure::new("service", problem, exit::UNKNOWN)
}

/// Shows on stderr how many of a command's families have finished a phase.
pub struct FamilyCount {
    progress: Progress,
    display: OperationProgress,
}

impl FamilyCount {
    pub fn new(what: &str, total: usize) -> FamilyCount {
        let progress = Progress { what: what.into(), done: 0, total: total as u64 };
        FamilyCount { progress, display: OperationProgress::new() }
    }

    /// Shows nothing for a few families, whose steps are shown instead.
    pub fn set(&mut self, done: usize) {
        if self.progress.total <= PlanSet::FEW as u64 {
            return;
        }
        let before = std::mem::replace(&mut self.progress.done, done as u64);
        if std::io::stderr().is_terminal() {
            self.display.draw(&self.progress);
        } else if before != self.progress.done {
            self.display.print_line(&self.progress);
        }
    }
}

impl Drop for FamilyCount {
    fn drop(&mut self) {
        self.display.clear();
    }
}

/// Shows an operation's new steps and its progress on stderr.
struct OperationProgress {
    is_quiet: bool,
    steps_shown: u64,
    views_shown: u64,
    /// The time of the first step. A service that resumes an armed move numbers its steps from 0 again.
    first_step_ms: Option<i64>,
    /// Where the bar is drawn; whoever writes lines meanwhile suspends it.
    bars: MultiProgress,
    bar: Option<(String, ProgressBar)>,
    env: Env,
    line_shown_at: Option<Duration>,
}

impl OperationProgress {
    fn new() -> OperationProgress {
        OperationProgress {
            is_quiet: false,
            steps_shown: 0,
            views_shown: 0,
            first_step_ms: None,
            bars: MultiProgress::new(),
            bar: None,
            env: Env::real(),
            line_shown_at: None,
        }
    }

    fn quiet() -> OperationProgress {
        OperationProgress { is_quiet: true, ..OperationProgress::new() }
    }

    fn show(&mut self, view: &ReceivedOperation) {
        self.views_shown += 1;
        if self.is_quiet {
            return;
        }
        let first_step_ms = view.steps.first().map(|step| step.at_ms);
        if std::mem::replace(&mut self.first_step_ms, first_step_ms) != first_step_ms {
            self.steps_shown = 0;
        }
        for (number, step) in view.numbered_steps() {
            if number < self.steps_shown {
                continue;
            }
            if number > self.steps_shown {
                note(&format!("... {} steps are no longer available", number - self.steps_shown));
            }
            self.steps_shown = number + 1;
            self.bars.suspend(|| note(&step_line(step)));
        }
        match &view.progress {
            Some(progress) if std::io::stderr().is_terminal() => self.draw(progress),
            Some(progress) => self.print_line(progress),
            None => self.clear(),
        }
    }

    fn draw(&mut self, progress: &Progress) {
        if self.bar.as_ref().is_some_and(|(what, _)| *what != progress.what) {
            self.clear();
        }
        let (_, bar) = self.bar.get_or_insert_with(|| {
            let bar = self.bars.add(ProgressBar::new(progress.total).with_style(style()));
            bar.set_message(printable(&progress.what));
            (progress.what.clone(), bar)
        });
        bar.set_length(progress.total);
        bar.set_position(progress.done);
    }

    /// Without a terminal a bar would be noise: a line now and then.
    fn print_line(&mut self, progress: &Progress) {
        let now = self.env.elapsed();
        if self.line_shown_at.is_none_or(|shown_at| now.saturating_sub(shown_at) >= PROGRESS_LINE_EVERY) {
            self.line_shown_at = Some(now);
            let (done, total) = (show::count(progress.done), show::count(progress.total));
            note(&format!("{}: {done} of {total}", progress.what));
        }
    }

    fn clear(&mut self) {
        if let Some((_, bar)) = self.bar.take() {
            bar.finish_and_clear();
            self.bars.remove(&bar);
        }
    }
}

fn step_line(step: &StepSeen) -> String {
    let time = show::clock(step.at_ms);
    let text = printable(&step.text);
    match &step.group {
        Some(group) => format!("{time}  {}: {text}", printable(group)),
        None => format!("{time}  {text}"),
    }
}

/// The style of every progress bar.
pub fn style() -> ProgressStyle {
    let template = if crate::output::colours_wanted() {
        "{msg} {bar:32.cyan} {human_pos}/{human_len}  {per_sec}  ETA {eta}"
    } else {
        "{msg} {bar:32} {human_pos}/{human_len}  {per_sec}  ETA {eta}"
    };
    // A template that does not parse would show in the first run of any verb.
    ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_names_its_time_and_group() {
        let step = StepSeen { at_ms: 1_000, group: Some("ranker".into()), text: "fenced".into() };
        assert_eq!(step_line(&step), "00:00:01.000Z  ranker: fenced");
    }

    #[test]
    fn the_bar_has_rate_and_eta() {
        for part in ["{per_sec}", "{eta}"] {
            let template = "{msg} {bar:32} {human_pos}/{human_len}  {per_sec}  ETA {eta}";
            assert!(template.contains(part) && ProgressStyle::with_template(template).is_ok());
        }
    }
}
