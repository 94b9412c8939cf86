//! `complete --when-ready`: repeats the dry run until nothing blocks the command.
//!
//! The wait is not journaled. A completion cannot be undone, so a restart, a new plan or a rollback needs a new approval.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use towpath_api::{Request, exit};
use towpath_env::Problem;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, Operation};

use super::Accepts;
use super::checks::Checks;
use crate::family::Running;
use crate::moves::Mover;
use crate::service::Service;
use crate::supervisor::alarms::without_numbers;

/// The time between two dry runs doubles up to the maximum. Each one surveys the groups of the source.
const CHECK_AGAIN: Duration = Duration::from_millis(500);
const CHECK_AGAIN_MAX: Duration = Duration::from_secs(15);
const TICK: Duration = Duration::from_millis(100);
/// A measurement writes evidence, so an operation that waits repeats it only this often.
const MEASURE_AGAIN: Duration = Duration::from_secs(300);

impl Service {
    /// Returns `None` when the family, or only `group`, can be completed, and at once without `--when-ready`.
    pub(crate) async fn await_completion(
        self: &Arc<Self>,
        running: &Arc<Running>,
        group: Option<&Mover>,
        request: &Request,
        operation: &Operation,
    ) -> Option<CommandResult> {
        let timeout = Duration::from_millis(request.when_ready_ms.filter(|_| !request.dry_run)?);
        let dry_run = Request { dry_run: true, ..request.clone() };
        let waiting = async {
            tokio::select! {
                biased;
                reason = self.approval_withdrawn(running) => Err(reason.to_owned()),
                blocked = Box::pin(self.poll_obstacles(running, group, &dry_run, timeout, operation)) => Ok(blocked),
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
        self: &Arc<Self>,
        running: &Running,
        group: Option<&Mover>,
        request: &Request,
        timeout: Duration,
        operation: &Operation,
    ) -> Option<CommandResult> {
        let (family, until) = (running.link.family(), self.env.elapsed() + timeout);
        let (accepted, silent) = (Accepts::of(request), operation.silent());
        let checks =
            Checks { running, tables: &self.tables, accepted: &accepted, request, operation: &silent };
        let (mut again, mut reported, mut measured) = (CHECK_AGAIN, String::new(), None);
        loop {
            let problem = match group {
                Some(mover) => mover.complete(request, accepted.no_stop, &silent).await.problem,
                None => match self.measure_if_due(running, &mut measured).await {
                    Ok(()) => checks
                        .run()
                        .boxed()
                        .await
                        .blocked(family, false)
                        .and_then(|blocked| blocked.problem)
                        .or_else(|| self.armed_obstacle(family)),
                    Err(error) => Some(error.problem()),
                },
            }?;
            let left = until.saturating_sub(self.env.elapsed());
            if left.is_zero() {
                return Some(CommandResult {
                    exit_code: exit::GATE_FAILED,
                    problem: Some(problem),
                    outcome: None,
                });
            }
            let key = without_numbers(&problem.message);
            if key != reported {
                operation.step(None, format!("waiting: {problem:#}"));
                (reported, again) = (key, CHECK_AGAIN);
            }
            self.env.sleep(again.min(left)).await;
            again = CHECK_AGAIN_MAX.min(again * 2);
        }
    }

    /// An armed rollback contradicts the completion, and an armed cutover may still be recording its last move.
    fn armed_obstacle(&self, family: &str) -> Option<Problem> {
        let id = self.journal.with(|recorded| {
            recorded.armed.values().find(|it| it.family == family).map(|it| it.id.clone())
        })?;
        Some(Problem::new(
            format!("{id} is in progress"),
            format!("wait until it ends, or run `towpath abort {id}`"),
        ))
    }

    async fn approval_withdrawn(&self, running: &Arc<Running>) -> &'static str {
        // Also a rollback that a gate has blocked shows that somebody needs the rollback window.
        let since_ms = self.env.now_ms();
        loop {
            let rollbacks = self.operations.map(|it| {
                it.family == running.link.family()
                    && it.verb.ends_with("rollback")
                    && !it.request.dry_run
                    && it.ended_ms.is_none_or(|ended_ms| ended_ms > since_ms)
            });
            if rollbacks.contains(&true) {
                return "a rollback was requested";
            }
            if self.stopping().is_cancelled() || !self.is_current(running) {
                return "the service is stopping, or the family was changed";
            }
            self.env.sleep(TICK).await;
        }
    }

    /// Updates the domains of the scorecard that the plan requires, unless that was `measured` recently.
    pub(crate) async fn measure_if_due(
        self: &Arc<Self>,
        running: &Running,
        measured: &mut Option<Duration>,
    ) -> Result<(), LinkerError> {
        let now = self.env.elapsed();
        if !running.link.plan.readiness.require.is_empty()
            && measured.is_none_or(|at| now >= at + MEASURE_AGAIN)
        {
            self.measuring.update_scorecard(running.link.family()).await?;
            *measured = Some(now);
        }
        Ok(())
    }
}
