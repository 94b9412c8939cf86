//! Runs commands as operations, which continue when no client is watching.

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use towpath_api::{Request, exit};
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::evidence::Ledger;
use towpath_linker_base::operation::{CommandResult, Operation, Operations, Scope};
use towpath_linker_base::state::journal::Journal;
use towpath_plans::evidence::{Actor, Body};
use towpath_plans::{OperationKind, PlanHash};

use crate::family::Running;
use crate::handles::Handles;
use crate::tasks::Tasks;

/// A failed store may be what has blocked a command, and must not delay its result for long.
const RECORD_BLOCKED_MAX: Duration = Duration::from_secs(2);

pub(crate) struct Runner {
    journal: Journal,
    operations: Arc<Operations>,
    tasks: Tasks,
}

impl Runner {
    pub fn new(shared: &Handles) -> Runner {
        Runner {
            journal: shared.journal.clone(),
            operations: shared.operations.clone(),
            tasks: shared.tasks.clone(),
        }
    }

    /// Records the request, and starts `work` as an operation. The work is boxed at once: as a part of each
    /// caller's future, the compiler would check the whole command for `Send` again and again.
    pub(crate) fn spawn<'a, F, Work>(
        &'a self,
        verb: OperationKind,
        running: &'a Arc<Running>,
        group: Option<&'a str>,
        request: Request,
        work: F,
    ) -> BoxFuture<'a, Result<Arc<Operation>, LinkerError>>
    where
        F: FnOnce(Arc<Operation>) -> Work + Send + 'static,
        Work: Future<Output = CommandResult> + Send + 'static,
    {
        self.spawn_boxed(verb, running, group, request, Box::new(|operation| work(operation).boxed())).boxed()
    }

    async fn spawn_boxed(
        &self,
        verb: OperationKind,
        running: &Arc<Running>,
        group: Option<&str>,
        request: Request,
        work: Box<dyn FnOnce(Arc<Operation>) -> BoxFuture<'static, CommandResult> + Send>,
    ) -> Result<Arc<Operation>, LinkerError> {
        self.journal.check_ownership()?;
        let link = &running.link;
        link.schedule.mark_active();
        let entry = requested(verb.clone(), group, &request, link.plan_hash);
        link.ledger.record(Some(request.actor.clone()), entry).await?;
        let operation = self.operations.begin(verb.clone(), link.family(), &request);
        if let Some(group) = group {
            operation.limit_to(Scope::Group(group.to_owned()));
        }
        let work = work(operation.clone());
        // The exit code of an incomplete diff is that of an inconclusive gate.
        if request.dry_run || verb == OperationKind::Diff {
            self.run(&operation, work);
        } else {
            let group = group.map(str::to_owned);
            self.run(&operation, record_if_blocked(work, link.ledger.clone(), request.actor, verb, group));
        }
        Ok(operation)
    }

    /// Runs an operation to its end. One that is still running when the grace period of a stopping service
    /// ends is dropped.
    pub(crate) fn run(
        &self,
        operation: &Arc<Operation>,
        work: impl Future<Output = CommandResult> + Send + 'static,
    ) {
        let (finished, dropped, journal) = (operation.clone(), operation.clone(), self.journal.clone());
        let cut_short = move || {
            let error = journal.check_ownership().err().unwrap_or_else(|| {
                LinkerError::refused(
                    "the service stopped before the operation ended",
                    "restart the service, which resumes the operation from the journal; then check `towpath status`",
                )
            });
            dropped.end(CommandResult { exit_code: exit::UNKNOWN, ..CommandResult::failed(&error) });
        };
        self.tasks.spawn_or(async move { finished.end(work.await) }, cut_short);
    }
}

async fn record_if_blocked(
    work: BoxFuture<'static, CommandResult>,
    ledger: Ledger,
    actor: Actor,
    verb: OperationKind,
    group: Option<String>,
) -> CommandResult {
    let result = work.await;
    if let Some(entry) = blocked(verb, group.as_deref(), &result) {
        record_blocked(ledger, actor, vec![entry]).await;
    }
    result
}

/// The evidence entry for `result`, if a gate or a check has blocked the command.
pub(crate) fn blocked<T>(
    verb: OperationKind,
    group: Option<&str>,
    result: &CommandResult<T>,
) -> Option<Body> {
    if !matches!(result.exit_code, exit::GATE_FAILED | exit::GATE_INCONCLUSIVE) {
        return None;
    }
    let checks: BTreeSet<String> =
        result.overrides.iter().map(|offered| offered.risk.spec().name.to_owned()).collect();
    Some(Body::Blocked { verb, group: group.map(str::to_owned), checks: Vec::from_iter(checks) })
}

pub(crate) async fn record_blocked(ledger: Ledger, actor: Actor, entries: Vec<Body>) {
    let write = ledger.record_signed(Some(actor), entries);
    if !matches!(tokio::time::timeout(RECORD_BLOCKED_MAX, write).await, Ok(Ok(()))) {
        tracing::info!("cannot record a blocked command in the evidence");
    }
}

/// The first evidence entry of every command.
pub(crate) fn requested(verb: OperationKind, group: Option<&str>, request: &Request, plan: PlanHash) -> Body {
    Body::Requested {
        verb,
        group: group.map(str::to_owned),
        dry_run: request.dry_run,
        reason: request.reason.clone(),
        plan_hash: Some(plan),
        accepted: request.accepted(),
    }
}
