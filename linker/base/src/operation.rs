//! Operations: the commands that the service runs, with their steps and their outcome. An operation continues
//! when its terminal closes; `towpath watch ID` attaches to it again.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use towpath_api::outcome::DryRunOutcome;
use towpath_api::{
    OperationState, OperationView, Outcome, Progress, Request, STEPS_FIRST_KEPT, StepSeen, exit,
};
use towpath_env::{Env, Problem};
use towpath_plans::OperationKind;
use towpath_plans::gates::Acceptance;

use crate::changes::FamilyChanges;
use crate::error::{Kind, LinkerError};

/// How an operation, or one part of it with a result of type `T`, ends.
#[derive(Clone, Debug, PartialEq)]
pub struct CommandResult<T = Outcome> {
    /// One of [`exit`].
    pub exit_code: u8,
    /// What failed and what to do.
    pub problem: Option<Problem>,
    /// The values of `--accept` that the fixes of `problem` offer.
    pub overrides: Vec<Acceptance>,
    /// The result; `None` if the command failed before it had one.
    pub outcome: Option<T>,
}

impl<T> CommandResult<T> {
    /// Done, with a result.
    pub fn done(outcome: T) -> CommandResult<T> {
        CommandResult { exit_code: exit::DONE, problem: None, overrides: Vec::new(), outcome: Some(outcome) }
    }

    /// The same exit code and problem, with another result.
    pub fn with<U>(self, outcome: U) -> CommandResult<U> {
        self.wrap(|_| outcome)
    }

    /// Converts the result, if there is one.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> CommandResult<U> {
        let CommandResult { exit_code, problem, overrides, outcome } = self;
        CommandResult { exit_code, problem, overrides, outcome: outcome.map(convert) }
    }

    /// Builds a larger result around this one, even if this one is missing.
    pub fn wrap<U>(self, build: impl FnOnce(Option<T>) -> U) -> CommandResult<U> {
        let CommandResult { exit_code, problem, overrides, outcome } = self;
        CommandResult { exit_code, problem, overrides, outcome: Some(build(outcome)) }
    }

    /// Converts a command's result. An error means that nothing was changed.
    pub fn of(ended: Result<CommandResult<T>, LinkerError>) -> CommandResult<T> {
        ended.unwrap_or_else(|error| CommandResult::failed(&error))
    }

    /// The result of a check: a rejection blocks the command like a gate, and any other error is a failure.
    pub fn blocked(error: &LinkerError) -> CommandResult<T> {
        match error {
            LinkerError::Refused { .. } => {
                CommandResult { exit_code: exit::GATE_FAILED, ..CommandResult::failed(error) }
            }
            _ => CommandResult::failed(error),
        }
    }

    /// An error; nothing was changed.
    pub fn failed(error: &LinkerError) -> CommandResult<T> {
        let exit_code = if error.kind() == Kind::Bug { exit::UNKNOWN } else { exit::FAILED };
        CommandResult {
            exit_code,
            problem: Some(error.problem()),
            overrides: error.overrides(),
            outcome: None,
        }
    }
}

/// A running command, shared between the task that runs it and its watchers.
pub struct Operation {
    env: Env,
    view: watch::Sender<OperationView>,
    abort: watch::Sender<Option<String>>,
    /// By group.
    pauses: Mutex<BTreeMap<String, PauseSoFar>>,
    ended: Arc<Notify>,
    changes: FamilyChanges,
    scope: OnceLock<Scope>,
    is_silent: bool,
}

/// The part of its family that an operation applies to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    #[default]
    Family,
    Group(String),
    Producers,
}

impl Scope {
    pub fn group(&self) -> Option<&str> {
        match self {
            Scope::Group(group) => Some(group),
            Scope::Family | Scope::Producers => None,
        }
    }
}

/// An operation without its steps and its result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationSummary {
    pub id: String,
    pub verb: OperationKind,
    pub family: String,
    pub scope: Scope,
    pub request: Request,
    pub started_ms: i64,
    /// `None` while the operation runs, and if its service stopped before the end was saved.
    pub ended_ms: Option<i64>,
    pub exit_code: Option<u8>,
    #[serde(default)]
    pub had_nothing_to_do: bool,
}

/// The time in which a move has kept a group from consuming, on the service's monotonic clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PauseSoFar {
    pub since: Duration,
    /// `None` while the pause lasts.
    pub until: Option<Duration>,
}

impl Operation {
    /// A stand-in that discards its steps, for checks that are repeated while this operation waits. It is
    /// aborted with this one.
    pub fn silent(&self) -> Arc<Operation> {
        Arc::new(Operation {
            env: self.env.clone(),
            view: watch::Sender::new(self.view()),
            abort: self.abort.clone(),
            pauses: Mutex::default(),
            ended: Arc::default(),
            changes: FamilyChanges::default(),
            scope: self.scope.clone(),
            is_silent: true,
        })
    }

    /// Records a step, and logs it.
    pub fn step(&self, group: Option<&str>, text: impl Into<String>) {
        if self.is_silent {
            return;
        }
        let step = StepSeen { at_ms: self.env.now_ms(), group: group.map(str::to_owned), text: text.into() };
        tracing::info!(operation = %self.view.borrow().id, group = step.group.as_deref().unwrap_or("-"), "{}", step.text);
        self.view.send_modify(|view| {
            view.steps.push(step);
            if view.steps.len() > STEPS_KEPT_MAX {
                view.steps.remove(STEPS_FIRST_KEPT);
                view.steps_dropped += 1;
            }
        });
    }

    /// Reports that the command changes nothing, if its outcome will not show that.
    pub fn nothing_to_do(&self, why: &str) {
        self.step(None, format!("nothing to do: {why}"));
        self.view.send_modify(|view| view.had_nothing_to_do = true);
    }

    pub fn progress(&self, progress: Option<Progress>) {
        self.view.send_modify(|view| view.progress = progress);
    }

    /// Sets the scope. Later calls have no effect.
    pub fn limit_to(&self, scope: Scope) {
        self.scope.get_or_init(|| scope);
    }

    pub fn summary(&self) -> OperationSummary {
        let view = self.view.borrow();
        OperationSummary {
            id: view.id.clone(),
            verb: view.verb.clone(),
            family: view.family.clone(),
            scope: self.scope.get().cloned().unwrap_or_default(),
            request: view.request.clone(),
            started_ms: view.started_ms,
            ended_ms: view.ended_ms,
            exit_code: view.exit_code,
            had_nothing_to_do: view.had_nothing_to_do,
        }
    }

    /// Reports the pause of a group; `None` if the group is consuming again where it was.
    pub fn set_pause(&self, group: &str, pause: Option<PauseSoFar>) {
        match pause {
            Some(pause) => self.pauses.lock().insert(group.to_owned(), pause),
            None => self.pauses.lock().remove(group),
        };
    }

    /// The pauses of the groups that this operation has stopped.
    pub fn pauses(&self) -> BTreeMap<String, PauseSoFar> {
        self.pauses.lock().clone()
    }

    /// Ends the operation. Later calls have no effect.
    pub fn end(&self, ending: CommandResult) {
        let now_ms = self.env.now_ms();
        self.view.send_if_modified(|view| {
            if view.state == OperationState::Ended {
                return false;
            }
            view.state = OperationState::Ended;
            view.ended_ms = Some(now_ms);
            view.is_aborted = self.abort.borrow().is_some();
            view.exit_code = Some(ending.exit_code);
            view.problem = ending.problem.as_ref().map(|problem| format!("{problem:#}"));
            view.error = ending.problem.map(|problem| {
                let fix = problem.fix();
                towpath_api::Problem { kind: "operation".into(), message: problem.message, fix }
            });
            // Several obstacles can offer the same override.
            for offered in ending.overrides {
                if !view.overrides.contains(&offered) {
                    view.overrides.push(offered);
                }
            }
            view.had_nothing_to_do |= ending.exit_code == exit::DONE
                && ending.outcome.as_ref().is_some_and(Outcome::has_nothing_to_do);
            view.outcome = ending.outcome;
            view.progress = None;
            true
        });
        self.ended.notify_one();
        self.changes.announce(&self.view.borrow().family);
    }

    /// The operation as it is now.
    pub fn view(&self) -> OperationView {
        self.view.borrow().clone()
    }

    /// Receives the operation's view whenever it changes.
    pub fn watch(&self) -> watch::Receiver<OperationView> {
        self.view.subscribe()
    }

    /// Requests an abort. A move honors the request only until its record step.
    pub fn abort(&self, reason: impl Into<String>) {
        self.abort.send_replace(Some(reason.into()));
        self.changes.announce(&self.view.borrow().family);
    }

    /// The reason for stopping, once `abort` was called.
    pub fn aborted(&self) -> watch::Receiver<Option<String>> {
        self.abort.subscribe()
    }

    /// Runs `work` until it is done or the operation is aborted.
    ///
    /// # Errors
    /// The reason for the abort; `work` was dropped.
    pub async fn unless_aborted<T>(&self, work: impl Future<Output = T>) -> Result<T, String> {
        let mut asked = self.abort.subscribe();
        tokio::select! {
            biased;
            // The sender lives as long as `self`.
            Ok(reason) = asked.wait_for(Option::is_some) => Err(reason.clone().unwrap_or_default()),
            done = work => Ok(done),
        }
    }

    pub async fn ended(&self) -> OperationView {
        let mut seen = self.view.subscribe();
        // The sender lives as long as `self`.
        let _ = seen.wait_for(|view| view.state == OperationState::Ended).await;
        self.view()
    }
}

/// Ends a dry run that would do `text`.
pub fn dry(operation: &Operation, text: &str) -> CommandResult {
    operation.step(None, format!("dry run: {text}"));
    CommandResult::done(Outcome::DryRun(DryRunOutcome::new(text)))
}

/// All operations of a service process. What must survive is in the journal and the evidence;
/// `service/history` keeps a copy for the console.
pub struct Operations {
    env: Env,
    kept_max: usize,
    all: Mutex<BTreeMap<u64, Arc<Operation>>>,
    /// Oldest first. Locked after `all`.
    by_family: Mutex<BTreeMap<String, Vec<Arc<Operation>>>>,
    changed: Arc<Notify>,
    changes: FamilyChanges,
}

impl Operations {
    /// Keeps `kept_max` operations that have ended, and the latest command and the latest migration of each
    /// family.
    pub fn new(env: Env, kept_max: usize) -> Operations {
        Operations {
            env,
            kept_max,
            all: Mutex::default(),
            by_family: Mutex::default(),
            changed: Arc::default(),
            changes: FamilyChanges::default(),
        }
    }

    /// Announces there when an operation begins, is aborted, or ends.
    pub fn announcing(self, changes: FamilyChanges) -> Operations {
        Operations { changes, ..self }
    }

    pub fn begin(&self, verb: OperationKind, family: &str, request: &Request) -> Arc<Operation> {
        self.begin_as(self.new_id(&verb), self.env.now_ms(), verb, family, request)
    }

    pub fn new_id(&self, verb: &OperationKind) -> String {
        format!("{verb}-{}", &self.env.uuid().simple().to_string()[..ID_DIGITS])
    }

    /// An operation that keeps its ID and its start time across services.
    pub fn begin_as(
        &self,
        id: String,
        started_ms: i64,
        verb: OperationKind,
        family: &str,
        request: &Request,
    ) -> Arc<Operation> {
        let view = OperationView {
            id,
            verb,
            family: family.into(),
            request: request.clone(),
            started_ms,
            ended_ms: None,
            state: OperationState::Running,
            steps: Vec::new(),
            steps_dropped: 0,
            is_aborted: false,
            had_nothing_to_do: false,
            progress: None,
            exit_code: None,
            problem: None,
            outcome: None,
            error: None,
            overrides: Vec::new(),
        };
        let operation = Arc::new(Operation {
            env: self.env.clone(),
            view: watch::Sender::new(view),
            abort: watch::Sender::new(None),
            pauses: Mutex::default(),
            ended: self.changed.clone(),
            changes: self.changes.clone(),
            scope: OnceLock::new(),
            is_silent: false,
        });
        let mut all = self.all.lock();
        let next: u64 = all.last_key_value().map_or(0, |(last, _)| last + 1);
        all.insert(next, operation.clone());
        let mut by_family = self.by_family.lock();
        by_family.entry(family.to_owned()).or_default().push(operation.clone());
        self.changed.notify_one();
        self.changes.announce(family);
        // Pruning visits the operations of every family, so a large estate is pruned less often.
        let prune_every = by_family.len().div_ceil(FAMILIES_PRUNED_PER_OPERATION);
        if !next.is_multiple_of(prune_every as u64) {
            return operation;
        }
        let ended: Vec<u64> = all
            .iter()
            .filter(|(_, operation)| operation.view.borrow().state == OperationState::Ended)
            .map(|(index, _)| *index)
            .collect();
        for index in ended.iter().take(ended.len().saturating_sub(self.kept_max)) {
            let old = &all[index];
            let family = old.view.borrow().family.clone();
            let Some(of_family) = by_family.get_mut(&family) else { continue };
            if may_be_awaited(old, of_family) {
                continue;
            }
            of_family.retain(|other| !Arc::ptr_eq(other, old));
            if of_family.is_empty() {
                by_family.remove(&family);
            }
            all.remove(index);
        }
        operation
    }

    /// Resolves when an operation has begun or ended since the last call. For one caller only.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Oldest first.
    pub fn summaries(&self) -> Vec<OperationSummary> {
        self.all.lock().values().map(|operation| operation.summary()).collect()
    }

    /// Reads every operation without copying it, oldest first.
    pub fn map<T>(&self, read: impl Fn(&OperationView) -> T) -> Vec<T> {
        self.all.lock().values().map(|operation| read(&operation.view.borrow())).collect()
    }

    /// As [`Operations::map`], for one family.
    pub fn map_of<T>(&self, family: &str, read: impl Fn(&OperationView) -> T) -> Vec<T> {
        self.by_family
            .lock()
            .get(family)
            .into_iter()
            .flatten()
            .map(|operation| read(&operation.view.borrow()))
            .collect()
    }

    pub fn get(&self, id: &str) -> Option<Arc<Operation>> {
        self.all.lock().values().rfind(|operation| operation.view.borrow().id == id).cloned()
    }

    /// The operations in this state, or all operations, oldest first.
    pub fn views(&self, state: Option<OperationState>) -> Vec<OperationView> {
        let all = self.all.lock();
        let wanted =
            all.values().filter(|operation| state.is_none_or(|state| operation.view.borrow().state == state));
        wanted.map(|operation| operation.view()).collect()
    }
}

/// Whether a client may still wait for this operation. A command for all families begins every operation
/// before it reads the first result, and may begin more than `kept_max`.
fn may_be_awaited(operation: &Arc<Operation>, of_family: &[Arc<Operation>]) -> bool {
    let latest_migration = of_family.iter().rfind(|other| {
        let view = other.view.borrow();
        view.verb == OperationKind::Migrate && !view.request.dry_run
    });
    of_family.last().into_iter().chain(latest_migration).any(|kept| Arc::ptr_eq(kept, operation))
}

/// The limit on stored steps, which bounds the memory of an operation that waits for days.
pub const STEPS_KEPT_MAX: usize = 1_000;
/// Hex digits of an operation's id: enough to be unique in one service's memory.
const ID_DIGITS: usize = 12;
/// The average number of families whose ended operations are checked when an operation begins.
const FAMILIES_PRUNED_PER_OPERATION: usize = 50;

#[cfg(test)]
mod tests {
    use towpath_plans::OperationKind::{Complete, Cutover, Diff};

    use towpath_plans::evidence::Actor;
    use towpath_plans::gates::Risk;

    use super::*;

    fn would(text: &str) -> Outcome {
        Outcome::DryRun(DryRunOutcome::new(text))
    }

    fn request() -> Request {
        Request::by(Actor { name: "lead".into(), authenticated: false, role: "unauthenticated".into() })
    }

    #[tokio::test]
    async fn a_late_watcher_sees_every_step() {
        let operations = Operations::new(Env::seeded(1, 0), 10);
        let operation = operations.begin(Cutover, "views", &request());
        operation.step(Some("ranker"), "fenced");
        operation.end(CommandResult::done(would("pause")));
        operation.end(CommandResult::done(would("resume")));
        let id = operation.view().id;
        let seen = operations.get(&id).unwrap().ended().await;
        assert_eq!((seen.exit_code, &seen.outcome), (Some(exit::DONE), &Some(would("pause"))));
        assert_eq!(seen.steps[0].text, "fenced");
    }

    #[test]
    fn a_problem_is_one_text_for_people_and_fields_for_scripts() {
        let operation = Operations::new(Env::seeded(1, 0), 10).begin(Cutover, "views", &request());
        operation.end(CommandResult::failed(&LinkerError::refused("a group is away", "roll it back")));
        let view = operation.view();
        assert_eq!(view.problem.as_deref(), Some("a group is away\nfix: roll it back"));
        let error = view.error.unwrap();
        assert_eq!((error.message.as_str(), error.fix.as_deref()), ("a group is away", Some("roll it back")));
    }

    #[test]
    fn the_overrides_of_an_error_do_not_depend_on_the_words_of_its_fix() {
        let operations = Operations::new(Env::seeded(1, 0), 10);
        let overrides_of = |error: LinkerError| {
            let operation = operations.begin(Complete, "views", &request());
            operation.end(CommandResult::<()>::blocked(&error).with(would("complete")));
            operation.view().overrides
        };
        let reworded = LinkerError::overridable(Risk::Diff, "the clusters differ", "override the check");
        assert_eq!(overrides_of(reworded), [Acceptance::from(Risk::Diff)]);
        assert!(overrides_of(LinkerError::refused("it is too late", "omit --accept diff")).is_empty());
    }

    #[test]
    fn an_operation_keeps_its_first_steps_and_its_latest_and_counts_the_others() {
        let operation = Operations::new(Env::seeded(1, 0), 10).begin(Cutover, "views", &request());
        let count = STEPS_KEPT_MAX + 7;
        (0..count).for_each(|number| operation.step(None, number.to_string()));
        let view = operation.view();
        assert_eq!((view.steps.len(), view.steps_dropped), (STEPS_KEPT_MAX, 7));
        assert_eq!(view.steps[STEPS_FIRST_KEPT - 1].text, (STEPS_FIRST_KEPT - 1).to_string());
        assert_eq!(view.steps[STEPS_FIRST_KEPT].text, (STEPS_FIRST_KEPT + 7).to_string());
        assert!(view.numbered_steps().all(|(number, step)| step.text == number.to_string()));
    }

    #[tokio::test]
    async fn an_abort_drops_work_that_waits_and_keeps_what_was_done() {
        let operation = Operations::new(Env::seeded(1, 0), 10).begin(Cutover, "views", &request());
        assert_eq!(operation.unless_aborted(async { 7 }).await, Ok(7));
        let waiting = operation.unless_aborted(std::future::pending::<()>());
        operation.abort("wrong day");
        assert_eq!(waiting.await, Err("wrong day".into()));
    }

    #[test]
    fn ended_operations_are_forgotten_beyond_the_limit_and_running_ones_never() {
        let operations = Operations::new(Env::seeded(1, 0), 2);
        let running = operations.begin(Diff, "views", &request());
        for _ in 0..5 {
            operations.begin(Diff, "views", &request()).end(CommandResult::done(would("pause")));
        }
        operations.begin(Diff, "views", &request());
        assert_eq!(operations.views(None).len(), 1 + 2 + 1);
        assert_eq!(operations.views(Some(OperationState::Running)).len(), 2);
        assert!(operations.get(&running.view().id).is_some());
    }

    #[test]
    fn a_command_for_many_families_finds_all_of_its_results() {
        let operations = Operations::new(Env::seeded(1, 0), 2);
        for verb in ["link", "migrate", "diff", "pause"] {
            for family in 0..10 {
                operations
                    .begin(verb.into(), &family.to_string(), &request())
                    .end(CommandResult::done(would(verb)));
            }
        }
        assert_eq!(operations.map_of("0", |view| view.verb.to_string()), ["migrate", "pause"]);
        assert_eq!(operations.views(None).len(), 20);
    }

    #[test]
    fn the_operations_of_a_large_estate_stay_bounded() {
        let operations = Operations::new(Env::seeded(1, 0), 2);
        for family in (0..200).cycle().take(1_000) {
            operations.begin(Diff, &family.to_string(), &request()).end(CommandResult::done(would("diff")));
        }
        assert!((200..204).contains(&operations.views(None).len()));
    }
}
