//! `complete --when-ready`: repeats the dry run until nothing blocks the command.
//!
//! The wait is not journaled. A completion cannot be undone, so a restart, a new plan or a rollback needs a
//! new approval.

use std::time::Duration;

use futures::FutureExt;
use towpath_api::{Request, exit};
use towpath_env::Problem;
use towpath_env::retry::RetryPolicy;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::CommandResult;
use towpath_linker_base::text::without_numbers;

use super::Completion;
use super::checks::Checks;
use crate::moves::Mover;

/// The time between two dry runs. Each one surveys the groups of the source.
const CHECKS: RetryPolicy = RetryPolicy::doubling(Duration::from_millis(500), Duration::from_secs(15));

impl Completion<'_> {
    /// Returns `None` when the family, or only `group`, can be completed, and at once without `--when-ready`.
    pub(crate) async fn await_completion(&self, group: Option<&Mover>) -> Option<CommandResult> {
        let Self { request, operation, .. } = *self;
        let timeout = Duration::from_millis(request.when_ready_ms.filter(|_| !request.dry_run)?);
        let dry_run = Request { dry_run: true, ..request.clone() };
        let waiting = async {
            tokio::select! {
                biased;
                reason = self.approval_withdrawn() => Err(reason.to_owned()),
                blocked = Box::pin(self.poll_obstacles(group, &dry_run, timeout)) => Ok(blocked),
            }
        };
        match operation.unless_aborted(waiting).await {
            Ok(Ok(blocked)) => blocked,
            Ok(Err(reason)) | Err(reason) => Some(CommandResult::failed(&LinkerError::refused(
                format!("nothing was completed: {reason}"),
                "check `towpath status`, then repeat the command",
            ))),
        }
    }

    async fn poll_obstacles(
        &self,
        group: Option<&Mover>,
        dry_run: &Request,
        timeout: Duration,
    ) -> Option<CommandResult> {
        let Self { service, running, operation, .. } = *self;
        let (family, until) = (running.link.family(), service.env.elapsed() + timeout);
        let silent = operation.silent();
        let checks = Checks { running, tables: &service.tables, request: dry_run, operation: &silent };
        let (mut delays, mut reported, mut measured) = (CHECKS.delays(&service.env), String::new(), None);
        loop {
            let CommandResult { problem, overrides, .. } = match group {
                Some(mover) => mover.complete(dry_run, &silent).await.with(()),
                None => match service.measuring.measure_if_due(running, &mut measured).await {
                    Ok(()) => match checks.run().boxed().await.blocked(family, false) {
                        Some(blocked) => blocked.with(()),
                        None => {
                            CommandResult { problem: self.armed_obstacle(family), ..CommandResult::done(()) }
                        }
                    },
                    Err(error) => CommandResult::failed(&error),
                },
            };
            let problem = problem?;
            let left = until.saturating_sub(service.env.elapsed());
            if left.is_zero() {
                return Some(CommandResult {
                    exit_code: exit::GATE_FAILED,
                    problem: Some(problem),
                    overrides,
                    outcome: None,
                });
            }
            let key = without_numbers(&problem.message);
            if key != reported {
                operation.step(None, format!("waiting: {problem:#}").replace('\n', "; "));
                reported = key;
                delays.reset();
            }
            service.env.sleep(delays.advance().min(left)).await;
        }
    }

    /// An armed cutover may still be recording its last move.
    fn armed_obstacle(&self, family: &str) -> Option<Problem> {
        let id =
            self.service.journal.with(|recorded| recorded.armed_in(family).next().map(|it| it.id.clone()))?;
        Some(Problem::new(
            format!("{id} is in progress"),
            format!("wait until it ends, or run `towpath abort {id}`"),
        ))
    }

    async fn approval_withdrawn(&self) -> &'static str {
        let Self { service, running, .. } = *self;
        // Also a rollback that a gate has blocked shows that somebody needs the rollback window.
        let since_ms = service.env.now_ms();
        let mut changes = service.journal.changes().subscribe(running.link.family());
        loop {
            let rollbacks = service.operations.map_of(running.link.family(), |it| {
                it.verb.rolls_back()
                    && !it.request.dry_run
                    && it.ended_ms.is_none_or(|ended_ms| ended_ms > since_ms)
            });
            if rollbacks.contains(&true) {
                return "a rollback was requested";
            }
            if service.stopping().is_cancelled() || !service.families.is_current(running) {
                return "the service is stopping, or the family was changed";
            }
            service.stopping().run_until_cancelled(changes.changed()).await;
        }
    }
}
