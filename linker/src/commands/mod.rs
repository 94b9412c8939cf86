//! The commands of the service. Each method validates its request and starts an operation. The module with
//! the command's name has the rest.

mod amend;
mod cancel;
mod compare;
mod complete;
mod cutover;
mod failover;
mod handbook;
mod link;
mod migrate;
mod pause;
mod readiness;
mod recreated;
mod rollback_drill;
mod tables;
mod target_lost;

use std::sync::Arc;

use towpath_api::outcome::{DiffReport, FenceReleaseOutcome, GroupsCompletedOutcome, LinkStateOutcome};
use towpath_api::{MigrateBody, Outcome, PlanText, Request, exit};
use towpath_env::Problem;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, Operation, dry};
use towpath_plans::OperationKind;
use towpath_plans::gates::Risk;
use towpath_plans::model::format_count;
use towpath_plans::transition::LinkState;
use towpath_wire::client::TopicPartition;

use self::cancel::Cancel;
use self::complete::{Completion, completed_outcome, source_lost};
use self::recreated::RestartTopics;
use crate::family::{Running, mover_of};
use crate::service::Service;
use crate::supervisor::activate::Activation;
use crate::tables::TableCommand;

impl Service {
    /// Links a plan: checks it, journals it, creates the mirror topics and begins to mirror. Linking the same
    /// plan again does nothing; a newer version of the plan replaces the active one. For a completed family,
    /// the plan may change only the budgets and the measurements. Nothing is changed by a dry run.
    ///
    /// # Errors
    /// The plan is rejected (see [`Service::check`]), or a cluster does not respond; nothing has changed.
    pub async fn link(
        self: &Arc<Self>,
        file: &str,
        yaml: &str,
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        self.link_beside(file, yaml, &[], request).await
    }

    /// As [`Service::link`]; for a dry run, plans `beside` it count as linked.
    ///
    /// # Errors
    /// As [`Service::link`].
    pub async fn link_beside(
        self: &Arc<Self>,
        file: &str,
        yaml: &str,
        beside: &[PlanText],
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        self.journal.check_ownership()?;
        if let Some(plan) = Box::pin(self.checker.check_amendment(file, yaml)).await? {
            return Ok(self.amend(plan, request));
        }
        let mut checked =
            self.checker.check_among(file, yaml, if request.dry_run { beside } else { &[] }, beside).await?;
        if let Some(blocked) = checked.blocked(request) {
            let operation = self.operations.begin(OperationKind::Link, &checked.file.plan.family, request);
            operation.end(blocked);
            return Ok(operation);
        }
        let Activation { linked, resources, .. } =
            self.supervisor.check_activation(&mut checked, request).await?;
        self.source_watches.check_all_copied(&linked.plan.family).await?;
        if !request.dry_run {
            self.supervisor.prepare_link(&checked, &linked).await?;
        }
        let operation = self.operations.begin(OperationKind::Link, &linked.plan.family, request);
        let outcome = link::announce(&checked, request, &operation);
        let not_mirrored = link::not_mirrored(&checked, request);
        let (service, request, progress) = (self.clone(), request.clone(), operation.clone());
        self.runner.run(&operation, async move {
            let result = match service.supervisor.activate(linked, &request, &progress).await {
                Ok(result) if matches!(result.exit_code, exit::DONE | exit::RUNNING) => {
                    Ok(not_mirrored.unwrap_or(result))
                }
                result => result,
            };
            drop(resources);
            CommandResult::of(result.map(|result| result.with(outcome)))
        });
        Ok(operation)
    }

    /// Starts the migration of a linked family. If one is in progress, changes the options that `body` has
    /// and returns its operation.
    ///
    /// # Errors
    /// The family is not running, there is no migration to pause or resume, or the store fails.
    pub async fn migrate(
        self: &Arc<Self>,
        family: &str,
        body: &MigrateBody,
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        self.journal.check_ownership()?;
        if request.dry_run {
            return Box::pin(migrate::dry_run(self, family, body, request)).await;
        }
        self.migrations.migrate(family, body, request).await
    }

    /// Stops mirroring; routes and fences stay in place.
    ///
    /// # Errors
    /// The family is not known.
    pub async fn pause(
        self: &Arc<Self>,
        family: &str,
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        let running = self.family(family)?;
        let (dry_run, reason) = (request.dry_run, request.reason.clone());
        let warning = self.families.forwarded_groups(&running.link.plan).map(|groups| {
            format!("warning: redeployed instances keep their partitions and stall until `towpath resume {family}`: {groups}")
        });
        let (subject, requested) = (running.clone(), request.clone());
        let work = move |operation: Arc<Operation>| async move {
            if running.link.is_paused() {
                return running.nothing_to_do("the family is already paused", &operation);
            }
            if dry_run {
                let warning = warning.map(|warning| format!("; {warning}")).unwrap_or_default();
                return dry(
                    &operation,
                    &format!("would pause mirroring; routes and fences stay in place{warning}"),
                );
            }
            if let Some(warning) = warning {
                operation.step(None, warning);
            }
            CommandResult::of(running.pause(reason, &operation).await)
        };
        self.runner.spawn(OperationKind::Pause, &subject, None, requested, work).await
    }

    /// Resumes mirroring. `accept_loss` names halted partitions that continue after records that are lost to
    /// the mirror.
    ///
    /// # Errors
    /// The family is not known.
    pub async fn resume(
        self: &Arc<Self>,
        family: &str,
        accept_loss: Vec<TopicPartition>,
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        let running = self.family(family)?;
        let dry_run = request.dry_run;
        let request = accept_loss
            .iter()
            .fold(request.clone(), |request, id| request.allowing(Risk::Loss.of(id.to_string())));
        let service = self.clone();
        let (subject, requested) = (running.clone(), request.clone());
        let work = move |operation: Arc<Operation>| async move {
            if request.allows(Risk::Recreated) {
                let restart = RestartTopics {
                    service: &service,
                    running: &running,
                    request: &request,
                    operation: &operation,
                };
                return CommandResult::of(Box::pin(restart.run_and_resume(&accept_loss)).await);
            }
            if !running.link.is_paused() && accept_loss.is_empty() && running.resumable().is_empty() {
                // Only now, so that resuming a paused mirror acknowledges nothing unnoticed.
                if running.has_unacknowledged_alarms() {
                    if dry_run {
                        return pause::would_acknowledge(&operation);
                    }
                    return running.acknowledge(&operation).await;
                }
                return running.nothing_to_do("the family is not paused", &operation);
            }
            if dry_run {
                return dry(&operation, "would resume mirroring");
            }
            CommandResult::of(running.resume(&accept_loss, &operation).await)
        };
        self.runner.spawn(OperationKind::Resume, &subject, None, requested, work).await
    }

    /// Compares the family up to the source's current end offsets.
    ///
    /// # Errors
    /// The family is not known.
    pub async fn diff(
        self: &Arc<Self>,
        family: &str,
        from_scratch: bool,
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        let running = self.family(family)?;
        let (subject, requested) = (running.clone(), request.clone());
        let work = move |operation: Arc<Operation>| async move {
            let compared = running.compare_all_partitions(from_scratch, &operation);
            CommandResult::of(compared.await.map(diff_result))
        };
        self.runner.spawn(OperationKind::Diff, &subject, None, requested, work).await
    }

    /// Copies the records that clients wrote directly to the source after the producers had moved.
    ///
    /// # Errors
    /// The family is not known; nothing has changed.
    pub async fn copy_strays(
        self: &Arc<Self>,
        family: &str,
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        if let Some(watch) = self.source_watches.for_direct_writes(family)? {
            let (operation, request) =
                (self.operations.begin(OperationKind::StraysCopy, family, request), request.clone());
            self.runner
                .run(&operation, async move { CommandResult::of(Box::pin(watch.copy(&request)).await) });
            return Ok(operation);
        }
        let (running, request) = (self.family(family)?, request.clone());
        self.runner
            .spawn(OperationKind::StraysCopy, &running.clone(), None, request.clone(), move |_| async move {
                CommandResult::of(running.producers.copy_strays(&request).await).map(Outcome::StraysCopy)
            })
            .await
    }

    /// Ends the watch of a completed family's source, or releases only `group` there. `None` if neither is completed.
    pub fn release_watch(
        self: &Arc<Self>,
        family: &str,
        group: Option<&str>,
        request: &Request,
    ) -> Option<Arc<Operation>> {
        let watch = match group {
            Some(group) => self.source_watches.of_group(family, group),
            None => self.source_watches.of_completed(family),
        };
        let Some(watch) = watch else {
            let record =
                self.record_of(family).ok().filter(|record| record.link.state == LinkState::Completed)?;
            if group.is_some_and(|group| record.linked.plan.group(group).is_none()) {
                return None;
            }
            let operation = self.operations.begin(OperationKind::FenceRelease, family, request);
            operation.nothing_to_do("there is no fence on the source");
            operation.end(CommandResult::done(Outcome::FenceRelease(FenceReleaseOutcome {
                family: family.to_owned(),
                group: group.unwrap_or_default().to_owned(),
                dry_run: request.dry_run,
                member_id: None,
                would: "nothing to do: there is no fence on the source".to_owned(),
            })));
            return Some(operation);
        };
        let operation = self.operations.begin(OperationKind::FenceRelease, family, request);
        let (group, request, progress) = (group.map(str::to_owned), request.clone(), operation.clone());
        self.runner.run(&operation, async move {
            CommandResult::of(Box::pin(watch.release(group.as_deref(), &request, &progress)).await)
        });
        Some(operation)
    }

    /// Ends the migration of a family whose groups and producers are all on the target. Repeating it changes
    /// nothing.
    ///
    /// # Errors
    /// The family is not known.
    pub async fn complete_family(
        self: &Arc<Self>,
        family: &str,
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        self.journal.check_ownership()?;
        if self.record_of(family).is_ok_and(|record| record.link.state == LinkState::Completed) {
            let operation = self.operations.begin(OperationKind::Complete, family, request);
            operation.nothing_to_do("the family is already completed");
            operation.end(CommandResult::done(completed_outcome(self, family)?));
            return Ok(operation);
        }
        if let Some(operation) = Box::pin(source_lost::begin(self, family, request)).await {
            return Ok(operation);
        }
        let running = self.family(family)?;
        let request = request.clone();
        let service = self.clone();
        let (subject, requested) = (running.clone(), request.clone());
        let work = move |operation: Arc<Operation>| async move {
            let completion =
                Completion { service: &service, running: &running, request: &request, operation: &operation };
            Box::pin(completion.run()).await
        };
        self.runner.spawn(OperationKind::Complete, &subject, None, requested, work).await
    }

    /// Completes one group: from then on it cannot be rolled back.
    ///
    /// # Errors
    /// The family or group is not known; nothing has changed.
    pub async fn complete(
        self: &Arc<Self>,
        family: &str,
        group: &str,
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        if self.record_of(family).is_ok_and(|record| {
            record.link.state == LinkState::Completed && record.linked.plan.group(group).is_some()
        }) {
            return Box::pin(self.complete_family(family, request)).await;
        }
        let running = self.family(family)?;
        let mover = mover_of(&running, group)?;
        let request = request.clone();
        let service = self.clone();
        let (subject, requested) = (running.clone(), request.clone());
        let work = move |operation: Arc<Operation>| async move {
            let completion =
                Completion { service: &service, running: &running, request: &request, operation: &operation };
            if let Some(blocked) = Box::pin(completion.await_completion(Some(&*mover))).await {
                return blocked;
            }
            let result = mover.complete(&request, &operation).await;
            let family = running.link.family().to_owned();
            result.wrap(|group| {
                Outcome::GroupsCompleted(GroupsCompletedOutcome {
                    family,
                    dry_run: None,
                    groups: vec![group],
                })
            })
        };
        self.runner.spawn(OperationKind::Complete, &subject, Some(group), requested, work).await
    }

    /// Cancels the link. The command is rejected while a group that reads its topics is not on the source.
    /// The mirror topics stay as they are. Cancelling a cancelled family changes nothing.
    ///
    /// # Errors
    /// The family is not known, or was completed.
    pub async fn cancel(
        self: &Arc<Self>,
        family: &str,
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        self.journal.check_ownership()?;
        let starting = self.families.start_attempt(family);
        let (service, owned_request, name) = (self.clone(), request.clone(), family.to_owned());
        if let Some(starting) = starting {
            let operation = self.operations.begin(OperationKind::Cancel, family, request);
            let progress = operation.clone();
            self.runner.run(&operation, async move {
                let cancel = Cancel {
                    service: &service,
                    family: &name,
                    request: &owned_request,
                    operation: &progress,
                };
                CommandResult::of(cancel.cancel_starting(&starting).await)
            });
            return Ok(operation);
        }
        if cancel::is_cancelled(self, family) {
            let operation = self.operations.begin(OperationKind::Cancel, family, request);
            operation
                .end(Cancel { service: self, family, request, operation: &operation }.cancelled_already()?);
            return Ok(operation);
        }
        let running = self.family(family)?;
        let (subject, requested) = (running.clone(), request.clone());
        let work = move |operation: Arc<Operation>| async move {
            let cancel =
                Cancel { service: &service, family: &name, request: &owned_request, operation: &operation };
            let ended = cancel.cancel_running(&running).await;
            service.supervisor.release_schemas(&running, &operation).await;
            CommandResult::of(ended)
        };
        self.runner.spawn(OperationKind::Cancel, &subject, None, requested, work).await
    }

    /// # Errors
    /// The command is not `apply`, and the table is not known.
    pub fn command_table(
        self: &Arc<Self>,
        name: &str,
        command: TableCommand,
        request: Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        self.journal.check_ownership()?;
        let table = match command {
            TableCommand::Apply { .. } => self.tables.started(name),
            _ => self.tables.get(name)?,
        };
        let running = match &command {
            TableCommand::Move { to } => {
                table.family_towards(to).ok().and_then(|(linked, _)| self.family(&linked.plan.family).ok())
            }
            _ => None,
        };
        let (operation, locks) = (self.operations.begin(command.verb(), name, &request), self.locks.clone());
        let work = table.execute_command(command, request, operation.clone());
        self.runner.run(&operation, async move {
            // No table may move to a side while `complete` or `cancel` gives that side up.
            let _guard = match running {
                Some(running) => Some(locks.acquire(running.link.family()).await),
                None => None,
            };
            work.await
        });
        Ok(operation)
    }
}

/// The result of a command that has succeeded, with a problem if its evidence could not be written.
pub(crate) fn without_evidence(
    done: &str,
    recorded: Result<(), LinkerError>,
    result: CommandResult,
) -> CommandResult {
    let Err(error) = recorded else { return result };
    let (message, fix) = error.message_and_fix();
    let problem = Problem::new(
        format!("{done}, but this is not recorded in the evidence: {message}"),
        format!("keep this output; {fix}"),
    );
    CommandResult { exit_code: exit::UNKNOWN, problem: Some(problem), ..result }
}

pub(crate) fn link_state_result(running: &Running) -> CommandResult {
    let family = running.link.family().to_owned();
    CommandResult::done(Outcome::LinkState(LinkStateOutcome { family, link: running.record(), groups: None }))
}

fn diff_result(report: DiffReport) -> CommandResult {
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
    CommandResult { exit_code, problem, overrides: Vec::new(), outcome: Some(Outcome::Diff(report)) }
}
