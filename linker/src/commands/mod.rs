//! The commands on a linked family. Each runs as an operation, which continues when no client is watching.

mod cancel;
mod complete;
mod connectors;
mod fences;
mod handbook;
pub(crate) mod link;
mod migrate;
mod pause;
mod readiness;
mod rollback_drill;
mod tables;
mod target_lost;

use std::future::Future;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use towpath_api::outcome::{DiffReport, GroupsCompletedOutcome, LinkStateOutcome, MovesOutcome};
use towpath_api::{Outcome, Request, exit};
use towpath_env::Problem;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, Operation, Scope};
use towpath_plans::gates::Risk;
use towpath_plans::model::format_count;
use towpath_plans::transition::MoveKind;

use self::link::requested;
use crate::family::{Running, mover_of};
use crate::migration::waves::FamilyMove;
use crate::producers::Direct;
use crate::service::Service;

pub use complete::Accepts;

impl Service {
    /// Cuts over or rolls back one group, or every group of the family in the plan's waves; stops at the first
    /// that does not end well. Rollbacks go in the reverse order.
    ///
    /// # Errors
    /// The family or group is not known; nothing has changed.
    pub async fn move_groups(
        self: &Arc<Self>,
        verb: MoveKind,
        family: &str,
        group: Option<&str>,
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        let running = self.family(family)?;
        if request.partitions.is_some_and(|count| count < 1) {
            return Err(LinkerError::refused(
                "--partitions must be at least 1",
                "specify 1 or more partitions",
            ));
        }
        if request.when_ready_ms.is_some() && !request.dry_run {
            let scope = match group {
                Some(name) if mover_of(&running, name)?.record().state.is_over() => None,
                Some(name) => Some(Scope::Group(name.to_owned())),
                None => Some(Scope::Family),
            };
            // The ordinary command explains why a completed group cannot move.
            if let Some(scope) = scope {
                return self.arm(&running, verb, scope, &Direct::default(), request).await;
            }
        }
        let Some(name) = group else {
            if request.partitions.is_some() {
                return Err(LinkerError::refused(
                    "--partitions applies to one group at a time",
                    format!("run `towpath cutover {family} --group GROUP --partitions N`"),
                ));
            }
            let moved = Request { with_family: request.dry_run, ..request.clone() };
            return self
                .spawn(&verb.to_string(), &running.clone(), None, request.clone(), move |operation| {
                    FamilyMove { running, verb, request: moved, operation }.run()
                })
                .await;
        };
        let (mover, request) = (mover_of(&running, name)?, request.clone());
        self.spawn(&verb.to_string(), &running.clone(), group, request.clone(), move |operation| async move {
            let ending = mover.execute(verb, &request, &operation).await;
            let (family, dry_run) = (running.link.family().to_owned(), request.dry_run);
            ending.wrap(|moved| {
                Outcome::Moves(MovesOutcome {
                    family,
                    dry_run,
                    moves: vec![moved],
                    ..MovesOutcome::default()
                })
            })
        })
        .await
    }

    /// Moves the family's producers to the target, or back.
    ///
    /// # Errors
    /// The family is not known; nothing has changed.
    pub async fn move_producers(
        self: &Arc<Self>,
        verb: MoveKind,
        family: &str,
        direct: Direct,
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        let running = self.family(family)?;
        let request = match direct.accept {
            true => request.clone().allowing(Risk::DirectWriters),
            false => request.clone(),
        };
        let request = if direct.deny && direct.accept {
            request.accepting("direct writes that depend on an ACL fail (--deny-direct)")
        } else if direct.deny {
            request.accepting("direct writes to the source fail (--deny-direct)")
        } else {
            request
        };
        if request.when_ready_ms.is_some() && !request.dry_run {
            return self.arm(&running, verb, Scope::Producers, &direct, &request).await;
        }
        let service = self.clone();
        self.spawn(&verb.to_string(), &running.clone(), None, request.clone(), move |operation| async move {
            operation.limit_to(Scope::Producers);
            CommandResult::of(service.move_producers_now(&running, verb, direct, &request, &operation).await)
        })
        .await
    }

    pub(crate) async fn move_producers_now(
        self: &Arc<Self>,
        running: &Running,
        verb: MoveKind,
        direct: Direct,
        request: &Request,
        operation: &Arc<Operation>,
    ) -> Result<CommandResult, LinkerError> {
        if verb == MoveKind::Cutover && !running.link.plan.readiness.require.is_empty() {
            self.measuring.update_scorecard(running.link.family()).await?;
        }
        running.move_producers(verb, direct, request, operation).await
    }

    /// Brings over what others wrote to the source directly after the producers had moved.
    ///
    /// # Errors
    /// The family is not known; nothing has changed.
    pub async fn copy_strays(
        self: &Arc<Self>,
        family: &str,
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        let (running, request) = (self.family(family)?, request.clone());
        self.spawn("strays-copy", &running.clone(), None, request.clone(), move |_| async move {
            CommandResult::of(running.producers.copy_strays(&request).await).map(Outcome::StraysCopy)
        })
        .await
    }

    /// Completes one group: from then on it cannot be rolled back.
    ///
    /// # Errors
    /// The family or group is not known; nothing has changed.
    pub async fn complete(
        self: &Arc<Self>,
        family: &str,
        group: &str,
        accept_no_stop: bool,
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        let running = self.family(family)?;
        let mover = mover_of(&running, group)?;
        let request = match accept_no_stop {
            true => request.clone().allowing(Risk::NoStop),
            false => request.clone(),
        };
        let service = self.clone();
        self.spawn("complete", &running.clone(), Some(group), request.clone(), move |operation| async move {
            if let Some(blocked) =
                Box::pin(service.await_completion(&running, Some(&*mover), &request, &operation)).await
            {
                return blocked;
            }
            let ending = mover.complete(&request, accept_no_stop, &operation).await;
            let family = running.link.family().to_owned();
            ending.wrap(|group| {
                Outcome::GroupsCompleted(GroupsCompletedOutcome {
                    family,
                    dry_run: None,
                    groups: vec![group],
                })
            })
        })
        .await
    }

    /// Compares the family up to the source's present end.
    ///
    /// # Errors
    /// The family is not known.
    pub async fn diff(
        self: &Arc<Self>,
        family: &str,
        anew: bool,
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        let running = self.family(family)?;
        self.spawn("diff", &running.clone(), None, request.clone(), move |operation| async move {
            CommandResult::of(running.diff.verify(anew, &operation).await.map(diff_ending))
        })
        .await
    }

    /// Records the request, and starts `work` as an operation. The work is boxed at once: as a part of each caller's
    /// future, the compiler would check the whole command for `Send` again and again.
    pub(crate) fn spawn<'a, F, Work>(
        self: &'a Arc<Self>,
        verb: &'a str,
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
        self: &Arc<Self>,
        verb: &str,
        running: &Arc<Running>,
        group: Option<&str>,
        request: Request,
        work: Box<dyn FnOnce(Arc<Operation>) -> BoxFuture<'static, CommandResult> + Send>,
    ) -> Result<Arc<Operation>, LinkerError> {
        self.journal.check_ownership()?;
        let link = &running.link;
        let asked = requested(verb, group, &request, link.plan_hash);
        link.ledger.record(Some(request.actor.clone()), asked).await?;
        let operation = self.operations.begin(verb, link.family(), &request);
        if let Some(group) = group {
            operation.limit_to(Scope::Group(group.to_owned()));
        }
        self.run(&operation, work(operation.clone()));
        Ok(operation)
    }

    /// Runs an operation to its end. One that is still running when the grace period of a stopping service ends is
    /// dropped.
    pub(crate) fn run(
        self: &Arc<Self>,
        operation: &Arc<Operation>,
        work: impl Future<Output = CommandResult> + Send + 'static,
    ) {
        let (finished, dropped, service) = (operation.clone(), operation.clone(), self.clone());
        let cut_short = move || {
            let error = service.journal.check_ownership().err().unwrap_or_else(|| {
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

/// The ending of a verb that is done; it says so when its evidence could not be written.
pub(crate) fn without_evidence(
    done: &str,
    recorded: Result<(), LinkerError>,
    ending: CommandResult,
) -> CommandResult {
    let Err(error) = recorded else { return ending };
    let (message, fix) = error.message_and_fix();
    let problem = Problem::new(
        format!("{done}, but this is not recorded in the evidence: {message}"),
        format!("keep this output; {fix}"),
    );
    CommandResult { exit_code: exit::UNKNOWN, problem: Some(problem), ..ending }
}

pub(crate) fn state_ending(running: &Running) -> CommandResult {
    let family = running.link.family().to_owned();
    CommandResult::done(Outcome::LinkState(LinkStateOutcome { family, link: running.record(), groups: None }))
}

fn diff_ending(report: DiffReport) -> CommandResult {
    use towpath_plans::gates::Verdict;
    let exit_code = match report.verdict {
        _ if report.differences > 0 => exit::DIFFERENCES,
        Verdict::Pass => exit::DONE,
        Verdict::Inconclusive => exit::GATE_INCONCLUSIVE,
        Verdict::Fail => exit::DIFFERENCES,
    };
    let problem = match report.verdict {
        Verdict::Pass => None,
        Verdict::Inconclusive => Some(Problem::new(
            "some records could not be compared yet",
            "check `towpath status` for a paused link, halted partitions or direct writes, then run the diff again",
        )),
        Verdict::Fail => {
            let differences = format_count(report.differences, "difference");
            Some(Problem::new(differences, "inspect the sample records below"))
        }
    };
    CommandResult { exit_code, problem, outcome: Some(Outcome::Diff(report)) }
}
