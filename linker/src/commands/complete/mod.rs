//! `complete` for a whole family: ends its migration, after which no rollback is possible.

pub(crate) mod checks;
mod diff;
mod omitted;
mod overrides;
mod readers;
mod retention;
pub(super) mod source_lost;
mod when_ready;

use std::sync::Arc;
use std::time::Duration;

use towpath_api::outcome::{
    CompletedGroup, CompletionResult, FamilyCompletedOutcome, GroupsCompletedOutcome,
};
use towpath_api::{Outcome, Request, exit};
use towpath_env::retry::RetryPolicy;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, Operation, dry};
use towpath_plans::Side;
use towpath_plans::evidence::Body;
use towpath_plans::source_watch::WatchedTopics;
use towpath_plans::transition::{GroupState, ProducersMove};

use self::checks::Checks;
use super::tables::move_tables;
use super::without_evidence;
use crate::family::Running;
use crate::producers::forget;
use crate::service::Service;

/// After a comparison that took longer, the checks are out of date and many new records are uncompared: both
/// are repeated.
const COMPARISON_FRESH_MAX: Duration = Duration::from_secs(5);
/// A comparison that cannot keep up with the producers must not repeat for ever.
const COMPARISONS_MAX: usize = 3;
const MIRROR_STOP_MAX: Duration = Duration::from_secs(5);

/// One run of the command.
pub(super) struct Completion<'a> {
    pub service: &'a Service,
    pub running: &'a Arc<Running>,
    pub request: &'a Request,
    pub operation: &'a Arc<Operation>,
}

impl Completion<'_> {
    pub async fn run(&self) -> CommandResult {
        if let Some(blocked) = Box::pin(self.await_completion(None)).await {
            return blocked;
        }
        if let Err(error) = self.service.measuring.update_scorecard(self.running.link.family()).await {
            return CommandResult::failed(&error);
        }
        let ended = self.end_family().await;
        self.service.supervisor.release_schemas(self.running, self.operation).await;
        CommandResult::of(ended)
    }

    async fn end_family(&self) -> Result<CommandResult, LinkerError> {
        let Self { service, running, request, operation } = *self;
        let (link, family) = (&running.link, running.link.family());
        let guard = service.locks.acquire(family).await;
        service.families.check_current(running)?;
        let checks = Checks { running, tables: &service.tables, request, operation };
        let mut evidence = Vec::new();
        for _ in 0..COMPARISONS_MAX {
            let found = Box::pin(checks.run()).await;
            found.notes.iter().for_each(|note| operation.step(None, note));
            if let Some(result) = found.blocked(family, request.dry_run) {
                return Ok(result);
            }
            if request.dry_run {
                let would = "compare both clusters up to their end offsets, then end the migration: the mirror topics become \
                     ordinary topics, and rollback is no longer possible";
                return Ok(dry(operation, would));
            }
            if let Some(blocked) = move_tables(service, family, Side::Target, request, operation).await {
                return Ok(blocked);
            }
            let began = service.env.elapsed();
            evidence = match Box::pin(checks.compare(found.unmirrored)).await {
                Ok(evidence) => evidence,
                Err(error) if operation.aborted().borrow().is_some() => return Err(error),
                Err(error) => return Ok(CommandResult::blocked(&error)),
            };
            evidence.extend(found.notes.into_iter().map(|sentence| Body::Noted { sentence }));
            if let Some(reason) = operation.aborted().borrow().as_ref() {
                return Err(LinkerError::refused(
                    format!("aborted: {reason}"),
                    "repeat the command to continue",
                ));
            }
            if service.env.elapsed() - began <= COMPARISON_FRESH_MAX {
                break;
            }
        }
        link.ledger.record_all(Some(request.actor.clone()), evidence).await?;
        let mut groups = Vec::new();
        for mover in running.movers.values().filter(|mover| mover.record().state != GroupState::Completed) {
            let result = mover.complete(request, operation).await;
            groups.push(result.outcome.clone());
            if result.exit_code != exit::DONE {
                let outcome = GroupsCompletedOutcome {
                    family: family.to_owned(),
                    dry_run: Some(request.dry_run),
                    groups,
                };
                return Ok(result.with(Outcome::GroupsCompleted(outcome)));
            }
        }
        let periods = Box::pin(running.producers.quiet_periods()).await;
        // These guards block new commands, which would otherwise be cut off when the family stops.
        let (_groups, _producers) = (running.hold()?, running.producers.hold()?);
        // A rollback may have run during the comparison, or another family may have armed one.
        checks.no_rollback_armed()?;
        checks.all_groups_moved()?;
        running.producers.check_moved()?;
        // The watch must know every producer ID of the write-back. A request that hangs has its ID already.
        let _ = tokio::time::timeout(MIRROR_STOP_MAX, link.mirror.pause()).await;
        let given_up = Box::pin(running.producers.count_uncopied(request)).await;
        let handed_over = link.mirror.hand_over(async |tails| {
            let watched = running.producers.watched_topics(&periods, tails, &given_up)?;
            self.end_link(watched).await
        });
        let ended = match Box::pin(handed_over).await {
            Ok(ended) => ended,
            Err(error) => {
                if !link.is_paused() && link.journal.check_ownership().is_ok() {
                    link.mirror.resume();
                }
                return Err(error);
            }
        };
        let recorded = service
            .supervisor
            .close_link(&running.record(), &link.ledger, &ended, Some(request.actor.clone()))
            .await;
        Box::pin(service.claims.release_topics(&link.target)).await;
        drop(guard);
        service.source_watches.refresh(family).await;
        if let Some(watch) = service.source_watches.status(family) {
            operation.step(None, watch.summary);
        }
        let document = completed_outcome(service, family)?;
        Ok(without_evidence("the migration has ended", recorded, CommandResult::done(document)))
    }

    /// Journals the completion, makes the topics ordinary topics of the target, and stops the family.
    async fn end_link(&self, watched: WatchedTopics) -> Result<ProducersMove, LinkerError> {
        let Self { service, running, request, operation } = *self;
        let link = &running.link;
        let ended = running.producers.end(request, watched).await?;
        // The completion is journaled, so any step that fails now is retried, by the next start at the
        // latest.
        let mut delays = RetryPolicy::FOREVER.delays(&service.env);
        while let Err(error) = forget(&link.target.client, &ended).await {
            operation.step(None, format!("not finished yet: {}", error.one_line()));
            delays.wait().await;
        }
        operation.step(
            None,
            format!(
                "the topics are now ordinary topics of {}; records are no longer written back to the source",
                link.target.name
            ),
        );
        service.families.remove(link.family());
        running.end().await;
        Ok(ended)
    }
}

pub(crate) fn completed_outcome(service: &Service, family: &str) -> Result<Outcome, LinkerError> {
    let record = service.record_of(family)?;
    let completed = |group| CompletedGroup { group, result: CompletionResult::Completed };
    Ok(Outcome::FamilyCompleted(FamilyCompletedOutcome {
        family: family.to_owned(),
        dry_run: false,
        ended: true,
        link: record.link,
        groups: record.groups.into_keys().map(completed).collect(),
    }))
}
