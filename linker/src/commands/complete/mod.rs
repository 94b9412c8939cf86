//! `complete` for a whole family: ends its migration, after which no rollback is possible.

pub(crate) mod checks;
mod diff;
mod omitted;
mod readers;
mod retention;
mod source_lost;
mod when_ready;

use std::sync::Arc;
use std::time::Duration;

use towpath_api::outcome::{
    CompletedGroup, CompletionResult, FamilyCompletedOutcome, GroupsCompletedOutcome,
};
use towpath_api::{Outcome, Request, exit};
use towpath_env::retry::RetryPolicy;
use towpath_linker_base::cluster::{Cluster, TargetFeatures};
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::evidence::Ledger;
use towpath_linker_base::operation::{CommandResult, Operation, dry};
use towpath_linker_base::state::{Entry, FamilyRecord};
use towpath_linker_groups::route::TargetGroup;
use towpath_plans::Side;
use towpath_plans::evidence::{Actor, Body};
use towpath_plans::gates::Risk;
use towpath_plans::transition::{
    GroupState, LinkEvent, LinkRecord, LinkState, ProducersMove, ProducersState, link_transition,
};

use self::checks::Checks;
use super::without_evidence;
use crate::family::Running;
use crate::producers::forget;
use crate::service::Service;
use crate::supervisor::watch;

/// After a comparison that took longer, the checks are out of date and many new records are uncompared: both are repeated.
const COMPARISON_FRESH_MAX: Duration = Duration::from_secs(5);
/// A comparison that cannot keep up with the producers must not repeat for ever.
const COMPARISONS_MAX: usize = 3;

/// What a person accepts at the end of a migration.
#[derive(Clone, Debug, Default)]
pub struct Accepts {
    /// Nothing durable stops consumers and producers at the source.
    pub no_stop: bool,
    /// What somebody wrote to the source directly stays there.
    pub direct: bool,
    /// Groups outside the plan that stay on the source.
    pub unplanned: Vec<String>,
    /// Some groups of the source could not be listed or described.
    pub unlisted: bool,
    /// The diff found differences, or could not compare to the end.
    pub diff: bool,
}

impl Accepts {
    pub fn of(request: &Request) -> Accepts {
        Accepts {
            no_stop: request.allows(Risk::NoStop),
            direct: request.allows(Risk::Strays),
            unplanned: request.allowed_values(Risk::Unplanned),
            unlisted: request.allows(Risk::Unlisted),
            diff: request.allows(Risk::Diff),
        }
    }
}

impl Service {
    /// Ends the migration of a family whose groups and producers are all on the target. Repeating it changes nothing.
    ///
    /// # Errors
    /// The family is not known.
    pub async fn complete_family(
        self: &Arc<Self>,
        family: &str,
        accepted: Accepts,
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        self.journal.check_ownership()?;
        if self.record_of(family).is_ok_and(|record| record.link.state == LinkState::Completed) {
            let operation = self.operations.begin("complete", family, request);
            operation.step(None, "nothing to do: the family is already completed");
            operation.end(CommandResult::done(self.ended_document(family)?));
            return Ok(operation);
        }
        if let Some(operation) = Box::pin(self.complete_without_source(family, request)).await {
            return Ok(operation);
        }
        let running = self.family(family)?;
        let mut request = request.clone();
        for (is_accepted, risk) in [
            (accepted.no_stop, Risk::NoStop),
            (accepted.direct, Risk::Strays),
            (accepted.unlisted, Risk::Unlisted),
            (accepted.diff, Risk::Diff),
        ] {
            request = if is_accepted { request.allowing(risk) } else { request };
        }
        for group in &accepted.unplanned {
            request = request.allowing(Risk::Unplanned.of(group));
        }
        let service = self.clone();
        self.spawn("complete", &running.clone(), None, request.clone(), move |operation| async move {
            if let Some(blocked) =
                Box::pin(service.await_completion(&running, None, &request, &operation)).await
            {
                return blocked;
            }
            if let Err(error) = service.measuring.update_scorecard(running.link.family()).await {
                return CommandResult::failed(&error);
            }
            let ended = service.end_family(&running, &accepted, &request, &operation).await;
            running.release_schemas(&service, &operation).await;
            CommandResult::of(ended)
        })
        .await
    }

    async fn end_family(
        &self,
        running: &Arc<Running>,
        accepted: &Accepts,
        request: &Request,
        operation: &Arc<Operation>,
    ) -> Result<CommandResult, LinkerError> {
        let (link, family) = (&running.link, running.link.family());
        let _guard = self.locks.acquire(family).await;
        if !self.family(family).is_ok_and(|now| Arc::ptr_eq(&now, running)) {
            return Err(LinkerError::refused(
                format!("family {family} was changed concurrently"),
                "check `towpath status`, then retry",
            ));
        }
        let checks = Checks { running, tables: &self.tables, accepted, request, operation };
        let mut evidence = Vec::new();
        for _ in 0..COMPARISONS_MAX {
            let found = Box::pin(checks.run()).await;
            found.notes.iter().for_each(|note| operation.step(None, note));
            if let Some(ending) = found.blocked(family, request.dry_run) {
                return Ok(ending);
            }
            if request.dry_run {
                let would = "compare both clusters up to their end offsets, then end the migration: the mirror topics become \
                     ordinary topics, and rollback is no longer possible";
                return Ok(dry(operation, would));
            }
            if let Some(blocked) = self.move_tables(family, Side::Target, request, operation).await {
                return Ok(blocked);
            }
            let began = self.env.elapsed();
            evidence = match Box::pin(checks.compare()).await {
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
            if self.env.elapsed() - began <= COMPARISON_FRESH_MAX {
                break;
            }
        }
        link.ledger.record_all(Some(request.actor.clone()), evidence).await?;
        let mut groups = Vec::new();
        for mover in running.movers.values().filter(|mover| mover.record().state != GroupState::Completed) {
            let ending = mover.complete(request, accepted.no_stop, operation).await;
            groups.push(ending.outcome.clone());
            if ending.exit_code != exit::DONE {
                let outcome = GroupsCompletedOutcome {
                    family: family.to_owned(),
                    dry_run: Some(request.dry_run),
                    groups,
                };
                return Ok(ending.with(Outcome::GroupsCompleted(outcome)));
            }
        }
        // Held until the family has stopped: a verb that began meanwhile would lose its family.
        let (_groups, _producers) = (running.hold()?, running.producers.hold()?);
        // A rollback may have run during the comparison.
        checks.all_groups_moved()?;
        running.producers.check_end(true, true).await?;
        let ended = running.producers.end(request).await?;
        // It is journaled: whatever fails from here on is repeated, by the next start at the latest.
        let mut delays = RetryPolicy::FOREVER.delays(&self.env);
        while let Err(error) = forget(&link.target.client, &ended).await {
            operation.step(None, format!("not finished yet: {}", error.one_line()));
            self.env.sleep(delays.next_delay().unwrap_or(RetryPolicy::FOREVER.delay_max)).await;
        }
        operation.step(
            None,
            format!(
                "the topics are now ordinary topics of {}; records are no longer written back to the source",
                link.target.name
            ),
        );
        self.families.remove(family);
        running.end().await;
        let recorded =
            self.close_link(&running.record(), &link.ledger, &ended, Some(request.actor.clone())).await;
        let document = self.ended_document(family)?;
        Ok(without_evidence("the migration has ended", recorded, CommandResult::done(document)))
    }

    /// Journals the end of the link, with its evidence.
    ///
    /// # Errors
    /// The journal or the store fails.
    async fn close_link(
        &self,
        before: &LinkRecord,
        ledger: &Ledger,
        ended: &ProducersMove,
        actor: Option<Actor>,
    ) -> Result<(), LinkerError> {
        let event = LinkEvent::Complete { groups_open: Vec::new() };
        let after = link_transition(before, &event, self.env.now_ms()).map_err(watch::refused)?;
        self.journal.append(Entry::Link(after.clone())).await?;
        let sentence = format!(
            "{} ended the migration: groups and producers are permanently on the target",
            ended.actor
        );
        ledger
            .record_signed(actor, vec![watch::changed(before, &after, &event), Body::Noted { sentence }])
            .await
    }

    /// Ends what a crash has cut off between the decision and its effect; `false`: there is nothing to end.
    ///
    /// # Errors
    /// The target does not answer, or the store fails.
    pub(crate) async fn end_again(&self, record: &FamilyRecord) -> Result<bool, LinkerError> {
        let Some(ended) = record.producers.as_ref().filter(|moved| moved.state == ProducersState::Ending)
        else {
            return Ok(false);
        };
        let plan = &record.linked.plan;
        let target = Cluster::connect(&self.config, &plan.target, Side::Target, &self.env).await?;
        Box::pin(self.claim(&record.linked, &target)).await?;
        forget(&target.client, ended).await?;
        // The groups still have their routes if they were completed without the source.
        let features = TargetFeatures::of(&target.client).await?;
        for group in &plan.groups {
            TargetGroup::new(target.client.clone(), features, None, &plan.family, group).forget().await?;
        }
        let ledger = self.evidence.ledger_of(&record.linked).await?;
        self.close_link(&record.link, &ledger, ended, None).await?;
        Ok(true)
    }

    pub(crate) fn ended_document(&self, family: &str) -> Result<Outcome, LinkerError> {
        let record = self.record_of(family)?;
        let completed = |group| CompletedGroup { group, result: CompletionResult::Completed };
        Ok(Outcome::FamilyCompleted(FamilyCompletedOutcome {
            family: family.to_owned(),
            dry_run: false,
            ended: true,
            link: record.link,
            groups: record.groups.into_keys().map(completed).collect(),
        }))
    }
}
