//! `cancel`: ends a link permanently, whether it is running or could never start.

use std::sync::Arc;

use towpath_api::outcome::LinkStateOutcome;
use towpath_api::{Outcome, Request};
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, Operation, dry};
use towpath_linker_base::state::{Entry, FamilyRecord};
use towpath_plans::evidence::Body;
use towpath_plans::gates::Risk;
use towpath_plans::transition::{LinkEvent, LinkRecord, LinkState, link_transition};
use towpath_plans::{OperationKind, Side};

use super::tables::move_tables;
use super::{link_state_result, without_evidence};
use crate::family::{Running, Starting};
use crate::runner::requested;
use crate::service::Service;
use crate::supervisor::watch;

const CANCELLED: &str = "the family is cancelled";

/// One run of the command.
pub(super) struct Cancel<'a> {
    pub service: &'a Service,
    pub family: &'a str,
    pub request: &'a Request,
    pub operation: &'a Arc<Operation>,
}

impl Cancel<'_> {
    pub async fn cancel_running(&self, running: &Arc<Running>) -> Result<CommandResult, LinkerError> {
        let Self { service, request, operation, .. } = *self;
        let (link, family) = (&running.link, running.link.family());
        let _guard = service.locks.acquire(family).await;
        if is_cancelled(service, family) {
            return self.cancelled_already();
        }
        service.families.check_current(running)?;
        Box::pin(service.claims.check_not_taken_over(family, &link.target)).await?;
        let event = self.cancel_event();
        self.transition(&running.record(), &event)?;
        if !request.allows(Risk::Strays) {
            running.producers.check_target_unwritten()?;
        }
        Box::pin(running.check_name_not_switched()).await?;
        for mover in running.movers.values() {
            mover.check_none_held().await?;
        }
        running.check_no_unplanned_group_waits()?;
        for reader in service
            .families
            .readers_of(&link.plan)
            .into_iter()
            .filter(|reader| reader.link.family() != family)
        {
            for group in reader.link.plan.groups.iter().filter(|group| group.is_rolling()) {
                if let Some(mover) = reader.movers.get(&group.name) {
                    mover.check_none_held().await?;
                }
            }
        }
        if let Some(blocked) = move_tables(service, family, Side::Source, request, operation).await {
            return Ok(blocked);
        }
        for note in link.topic_sync.retention.known_only_copies() {
            operation.step(None, format!("warning: do not delete this topic on the target, because {note}"));
        }
        if request.dry_run {
            return Ok(dry(
                operation,
                "would delete the routes of the family's groups and stop mirroring permanently",
            ));
        }
        // These guards block new commands, which would otherwise be cut off when the family stops.
        let (held, _producers) = (running.hold()?, running.producers.hold()?);
        for (name, group) in &held {
            running.movers[*name].cancel(group, request).await?;
            operation.step(Some(name), "its route on the target is deleted");
        }
        let before = running.record();
        let after = self.transition(&before, &event)?;
        service.journal.append(Entry::Link(after.clone())).await?;
        // The cancellation is journaled, so the family must stop even if a later step fails.
        service.families.remove(family);
        running.end().await;
        Box::pin(service.claims.release_claim(family, &link.target)).await;
        operation.step(None, "mirroring has stopped permanently; the mirror topics are kept");
        let recorded = link.ledger.record_signed(None, vec![watch::changed(&before, &after, &event)]).await;
        Ok(without_evidence(CANCELLED, recorded, link_state_result(running)))
    }

    /// Cancels a family that does not run, because a cluster does not respond or has a different cluster ID.
    pub async fn cancel_starting(&self, starting: &Starting) -> Result<CommandResult, LinkerError> {
        let Self { service, family, request, operation } = *self;
        let record = service.record_of(family)?;
        let event = self.cancel_event();
        self.transition(&record.link, &event)?;
        if let Some(blocked) = move_tables(service, family, Side::Source, request, operation).await {
            return Ok(blocked);
        }
        if request.dry_run {
            return Ok(dry(operation, "would cancel the family, which is not running"));
        }
        // The attempt to start it may be waiting for a cluster that hangs.
        starting.stop.cancel();
        let guard = service.locks.acquire(family).await;
        if let Ok(running) = service.family(family) {
            drop(guard);
            return self.cancel_running(&running).await;
        }
        if is_cancelled(service, family) {
            return self.cancelled_already();
        }
        let cancelled = self.cancel_stopped(&event).await;
        if cancelled.is_err() && service.record_of(family)?.link.state != LinkState::Cancelled {
            let stop = service.supervisor.set_starting(family, &starting.why);
            service.supervisor.keep_starting(family, stop);
        }
        service.supervisor.keep_releasing_subjects(&record.linked.plan);
        cancelled
    }

    async fn cancel_stopped(&self, event: &LinkEvent) -> Result<CommandResult, LinkerError> {
        let Self { service, family, request, operation } = *self;
        let FamilyRecord { linked, link: before, groups, .. } = service.record_of(family)?;
        let mut ledger = service.evidence.ledger_of(&linked).await;
        if let Ok(open) = &ledger {
            let entry = requested(OperationKind::Cancel, None, request, linked.plan_hash);
            let recorded = open.record(Some(request.actor.clone()), entry).await;
            ledger = recorded.and(ledger);
        }
        // Damaged or missing evidence may be why the family is cancelled.
        service.journal.check_ownership()?;
        if let Err(error) = &ledger {
            operation.step(None, format!("continuing without evidence: {}", error.one_line()));
        }
        // A link that never ran may have held its groups already.
        let held = match before.state {
            LinkState::Created if linked.plan.groups.is_empty() => None,
            _ => service.supervisor.delete_routes(&linked, operation).await.err(),
        };
        let after = self.transition(&before, event)?;
        if service.claims.is_taken_over(family) {
            // The new owner copies the same subjects, so they must stay in the mode IMPORT.
            service.supervisor.imports_of(family).forget().await?;
        }
        service.journal.append(Entry::Link(after.clone())).await?;
        if let Some(starting) = service.families.remove(family) {
            starting.stop.cancel();
        }
        service.claims.release_claim_later(linked);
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

    pub fn cancelled_already(&self) -> Result<CommandResult, LinkerError> {
        let Self { service, family, operation, .. } = *self;
        operation.nothing_to_do("the family is already cancelled");
        let link = service.record_of(family)?.link;
        Ok(CommandResult::done(Outcome::LinkState(LinkStateOutcome {
            family: family.to_owned(),
            link,
            groups: None,
        })))
    }

    fn cancel_event(&self) -> LinkEvent {
        let Self { service, family, .. } = *self;
        if service.claims.is_taken_over(family) {
            return LinkEvent::Cancel { groups_away: Vec::new() };
        }
        LinkEvent::Cancel { groups_away: service.journal.with(|recorded| recorded.away(family)) }
    }

    fn transition(&self, record: &LinkRecord, event: &LinkEvent) -> Result<LinkRecord, LinkerError> {
        link_transition(record, event, self.service.env.now_ms()).map_err(watch::refused)
    }
}

pub(super) fn is_cancelled(service: &Service, family: &str) -> bool {
    service.record_of(family).is_ok_and(|record| record.link.state == LinkState::Cancelled)
}
