//! `cancel`: ends a link permanently, whether it is running or could never start.

use std::sync::Arc;
use std::time::Duration;

use towpath_api::outcome::LinkStateOutcome;
use towpath_api::{Outcome, Request};
use towpath_linker_base::cluster::{Cluster, TargetFeatures};
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, Operation, dry};
use towpath_linker_base::state::{Entry, FamilyRecord, Linked};
use towpath_linker_groups::route::{TargetGroup, check_none_forwarded, held};
use towpath_plans::Side;
use towpath_plans::evidence::Body;
use towpath_plans::gates::Risk;
use towpath_plans::model::GroupPlan;
use towpath_plans::transition::{LinkEvent, LinkRecord, LinkState, link_transition};

use super::link::requested;
use super::{state_ending, without_evidence};
use crate::family::{Running, Starting};
use crate::service::Service;
use crate::supervisor::watch;

/// How long the target of a family that does not run may take to drop the routes of its groups.
const TARGET_MAX: Duration = Duration::from_secs(10);

/// What is done when the verb has succeeded.
const CANCELLED: &str = "the family is cancelled";

impl Service {
    /// Cancels the link; refused while a group that reads its topics is not on the source. The mirror topics stay as
    /// they are. Cancelling a cancelled family changes nothing.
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
        let (service, asked, name) = (self.clone(), request.clone(), family.to_owned());
        if let Some(starting) = starting {
            let operation = self.operations.begin("cancel", family, request);
            let progress = operation.clone();
            self.run(&operation, async move {
                CommandResult::of(service.cancel_starting(&name, &starting, &asked, &progress).await)
            });
            return Ok(operation);
        }
        if self.is_cancelled(family) {
            let operation = self.operations.begin("cancel", family, request);
            operation.end(self.cancelled_already(family, &operation)?);
            return Ok(operation);
        }
        let running = self.family(family)?;
        self.spawn("cancel", &running.clone(), None, request.clone(), move |operation| async move {
            let ended = service.cancel_running(&running, &asked, &operation).await;
            running.release_schemas(&service, &operation).await;
            CommandResult::of(ended)
        })
        .await
    }

    async fn cancel_running(
        &self,
        running: &Arc<Running>,
        request: &Request,
        operation: &Operation,
    ) -> Result<CommandResult, LinkerError> {
        let (link, family) = (&running.link, running.link.family());
        let _guard = self.locks.acquire(family).await;
        if self.is_cancelled(family) {
            return self.cancelled_already(family, operation);
        }
        if !self.family(family).is_ok_and(|now| Arc::ptr_eq(&now, running)) {
            return Err(LinkerError::refused(
                format!("family {family} was changed concurrently"),
                "check `towpath status`, then retry",
            ));
        }
        Box::pin(self.check_not_taken_over(family, &link.target)).await?;
        let event = self.cancel_event(family);
        self.cancelled(&running.record(), &event)?;
        if !request.allows(Risk::Strays) {
            running.producers.check_target_unwritten()?;
        }
        Box::pin(running.check_name_not_switched()).await?;
        for mover in running.movers.values() {
            mover.check_none_held().await?;
        }
        for reader in
            self.families.readers_of(&link.plan).into_iter().filter(|reader| reader.link.family() != family)
        {
            for group in reader.link.plan.groups.iter().filter(|group| group.is_rolling()) {
                if let Some(mover) = reader.movers.get(&group.name) {
                    mover.check_none_held().await?;
                }
            }
        }
        if let Some(blocked) = self.move_tables(family, Side::Source, request, operation).await {
            return Ok(blocked);
        }
        if request.dry_run {
            return Ok(dry(
                operation,
                "would delete the routes of the family's groups and stop mirroring permanently",
            ));
        }
        // Held until the family has stopped: a verb that began meanwhile would lose its family.
        let (held, _producers) = (running.hold()?, running.producers.hold()?);
        for (name, group) in &held {
            running.movers[*name].cancel(group, request).await?;
            operation.step(Some(name), "its route on the target is deleted");
        }
        let before = running.record();
        let after = self.cancelled(&before, &event)?;
        self.journal.append(Entry::Link(after.clone())).await?;
        // It is journaled: whatever fails from here on, the family must not run.
        self.families.remove(family);
        running.end().await;
        Box::pin(self.release_claim(family, &link.target)).await;
        operation.step(None, "mirroring has stopped permanently; the mirror topics are kept");
        let recorded = link.ledger.record_signed(None, vec![watch::changed(&before, &after, &event)]).await;
        Ok(without_evidence(CANCELLED, recorded, state_ending(running)))
    }

    /// Cancels a family that does not run, because a cluster does not answer or is another one than before.
    async fn cancel_starting(
        self: &Arc<Self>,
        family: &str,
        starting: &Starting,
        request: &Request,
        operation: &Operation,
    ) -> Result<CommandResult, LinkerError> {
        let record = self.record_of(family)?;
        let event = self.cancel_event(family);
        self.cancelled(&record.link, &event)?;
        if let Some(blocked) = self.move_tables(family, Side::Source, request, operation).await {
            return Ok(blocked);
        }
        if request.dry_run {
            return Ok(dry(operation, "would cancel the family, which is not running"));
        }
        // The attempt to start it may be waiting for a cluster that hangs.
        starting.stop.cancel();
        let guard = self.locks.acquire(family).await;
        if let Ok(running) = self.family(family) {
            drop(guard);
            return self.cancel_running(&running, request, operation).await;
        }
        if self.is_cancelled(family) {
            return self.cancelled_already(family, operation);
        }
        let cancelled = self.cancel_stopped(&event, request, operation, family).await;
        if cancelled.is_err() && self.record_of(family)?.link.state != LinkState::Cancelled {
            let stop = self.set_starting(family, &starting.why);
            self.keep_starting(family, stop);
        }
        self.keep_releasing_subjects(&record.linked.plan);
        cancelled
    }

    async fn cancel_stopped(
        self: &Arc<Self>,
        event: &LinkEvent,
        request: &Request,
        operation: &Operation,
        family: &str,
    ) -> Result<CommandResult, LinkerError> {
        let FamilyRecord { linked, link: before, groups, .. } = self.record_of(family)?;
        let mut ledger = self.evidence.ledger_of(&linked).await;
        if let Ok(open) = &ledger {
            let asked = requested("cancel", None, request, linked.plan_hash);
            let recorded = open.record(Some(request.actor.clone()), asked).await;
            ledger = recorded.and(ledger);
        }
        // Damaged or missing evidence may be why the family is cancelled.
        self.journal.check_ownership()?;
        if let Err(error) = &ledger {
            operation.step(None, format!("continuing without evidence: {}", error.one_line()));
        }
        // A link that never ran may have held its groups already.
        let held = match before.state {
            LinkState::Created if linked.plan.groups.is_empty() => None,
            _ => self.forget_routes(&linked, operation).await.err(),
        };
        let after = self.cancelled(&before, event)?;
        if self.is_taken_over(family) {
            // The new owner copies the same subjects, so they must stay in the mode IMPORT.
            self.imports_of(family).forget().await?;
        }
        self.journal.append(Entry::Link(after.clone())).await?;
        if let Some(starting) = self.families.remove(family) {
            starting.stop.cancel();
        }
        self.release_claim_later(linked);
        operation.step(None, "the family is cancelled; the mirror topics are kept");
        let bodies: Vec<Body> = held.map(|sentence| Body::Noted { sentence }).into_iter().collect();
        let bodies = [bodies, vec![watch::changed(&before, &after, event)]].concat();
        let recorded = match ledger {
            Ok(ledger) => ledger.record_signed(None, bodies).await,
            Err(error) => Err(error),
        };
        let groups = Some(groups.into_keys().collect());
        let outcome = Outcome::LinkState(LinkStateOutcome { family: family.to_owned(), link: after, groups });
        Ok(without_evidence(CANCELLED, recorded, CommandResult::done(outcome)))
    }

    /// Whether the family was cancelled.
    fn is_cancelled(&self, family: &str) -> bool {
        self.record_of(family).is_ok_and(|record| record.link.state == LinkState::Cancelled)
    }

    fn cancelled_already(&self, family: &str, operation: &Operation) -> Result<CommandResult, LinkerError> {
        operation.step(None, "nothing to do: the family is already cancelled");
        let link = self.record_of(family)?.link;
        Ok(CommandResult::done(Outcome::LinkState(LinkStateOutcome {
            family: family.to_owned(),
            link,
            groups: None,
        })))
    }

    /// Drops the routes of the groups at the target, which makes them ordinary groups. When the target does not
    /// answer, the error says what is left to do.
    pub(super) async fn forget_routes(&self, linked: &Linked, operation: &Operation) -> Result<(), String> {
        let plan = &linked.plan;
        let forget = async {
            let target = Cluster::connect(&self.config, &plan.target, Side::Target, &self.env).await?;
            if target.id != linked.target_cluster_id {
                return Err(LinkerError::refused(format!("its cluster id is now {}", target.id), ""));
            }
            Box::pin(self.claim(linked, &target)).await?;
            let features = TargetFeatures::of(&target.client).await?;
            let group = |group: &GroupPlan| {
                TargetGroup::new(target.client.clone(), features, None, &plan.family, group)
            };
            let groups: Vec<TargetGroup> = plan.groups.iter().map(group).collect();
            // Without the route they would read there, beside those at the source.
            for (group, at_target) in plan.groups.iter().zip(&groups) {
                let state = at_target.describe().await?;
                check_none_forwarded(&state)?;
                let held = held(&state);
                if held > 0 {
                    let problem = format!("group {} has {held} held on the target", group.name);
                    return Err(LinkerError::refused(
                        problem,
                        "stop the group's consumers on the target first",
                    ));
                }
            }
            for group in &groups {
                group.forget().await?;
            }
            Ok(())
        };
        let why = match tokio::time::timeout(TARGET_MAX, forget).await {
            Ok(Ok(())) => {
                operation.step(None, "the routes of the family's groups on the target are deleted");
                return Ok(());
            }
            _ if self.is_taken_over(&plan.family) => {
                operation.step(None, "another service owns the family, so the routes of its groups are kept");
                return Ok(());
            }
            Ok(Err(error)) => error.problem().message,
            Err(_) => format!("no response within {} s", TARGET_MAX.as_secs()),
        };
        let sentence = format!(
            "the routes of the groups on the target {} were not deleted ({why}), so consumers may still be held \
             there; when the target is available, link the plan again and cancel it",
            plan.target
        );
        operation.step(None, sentence.clone());
        Err(sentence)
    }

    fn cancel_event(&self, family: &str) -> LinkEvent {
        if self.is_taken_over(family) {
            return LinkEvent::Cancel { groups_away: Vec::new() };
        }
        LinkEvent::Cancel { groups_away: self.journal.with(|recorded| recorded.away(family)) }
    }

    fn cancelled(&self, record: &LinkRecord, event: &LinkEvent) -> Result<LinkRecord, LinkerError> {
        link_transition(record, event, self.env.now_ms()).map_err(watch::refused)
    }
}
