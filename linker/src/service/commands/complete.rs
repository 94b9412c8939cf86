//! The verb `complete` for a whole family: its migration ends, and nothing of it can go back.

use std::sync::Arc;

use towpath_api::outcome::{
    CompletedGroup, CompletionResult, FamilyCompletedOutcome, GroupsCompletedOutcome,
};
use towpath_api::{Outcome, Request, exit};
use towpath_env::retry::RetryPolicy;
use towpath_plans::Side;
use towpath_plans::evidence::{Actor, Body};
use towpath_plans::transition::{
    GroupState, LinkEvent, LinkRecord, LinkState, ProducersMove, ProducersState, Route, link_transition,
};

use super::{dry, without_evidence};
use crate::cluster::Cluster;
use crate::error::LinkerError;
use crate::evidence::Ledger;
use crate::operation::{Ending, Operation};
use crate::producers::forget;
use crate::service::families::watch;
use crate::service::{Running, Service};
use crate::state::{Entry, FamilyRecord};

/// What a person accepts at the end of a migration.
#[derive(Clone, Copy, Debug, Default)]
pub struct Accepts {
    /// Nothing durable stops consumers and producers at the source.
    pub no_stop: bool,
    /// What somebody wrote to the source directly stays there.
    pub direct: bool,
}

impl Service {
    /// Ends the migration of a family whose groups and producers are all on the target. Ending it again changes nothing.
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
            operation.step(None, "nothing to do: it is completed already");
            operation.end(Ending::done(self.ended_document(family)?));
            return Ok(operation);
        }
        let running = self.family(family)?;
        let mut request = request.clone();
        for (is_accepted, what) in [
            (accepted.no_stop, "nothing durable stops clients at the source (--accept-no-stop)"),
            (accepted.direct, "what was written to the source directly stays there (--accept-direct)"),
        ] {
            request = if is_accepted { request.accepting(what) } else { request };
        }
        let service = self.clone();
        self.spawn("complete", &running.clone(), None, request.clone(), move |operation| async move {
            Ending::of(service.end_family(&running, accepted, &request, &operation).await)
        })
        .await
    }

    async fn end_family(
        &self,
        running: &Arc<Running>,
        accepted: Accepts,
        request: &Request,
        operation: &Arc<Operation>,
    ) -> Result<Ending, LinkerError> {
        let (link, family) = (&running.link, running.link.family());
        let _guard = self.locks.acquire(family).await;
        if !self.family(family).is_ok_and(|now| Arc::ptr_eq(&now, running)) {
            return Err(LinkerError::refused(
                format!("family {family} was changed meanwhile"),
                "see `towpath status`, then repeat",
            ));
        }
        self.check_all_moved(running)?;
        let stop = running.producers.check_end(accepted.no_stop, accepted.direct).await?;
        operation.step(None, format!("producers at the source: {stop}"));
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
        if request.dry_run {
            let would = "end the migration: the topics are the target's own, and nothing can go back";
            return Ok(dry(operation, would));
        }
        // Held until the family has stopped: a verb that began meanwhile would lose its family.
        let (_groups, _producers) = (running.hold()?, running.producers.hold()?);
        let ended = running.producers.end(request).await?;
        // It is journaled: whatever fails from here on is repeated, by the next start at the latest.
        let mut delays = RetryPolicy::FOREVER.delays(&self.env);
        while let Err(error) = forget(&link.target.client, &ended).await {
            operation.step(None, format!("not yet: {}", error.one_line()));
            self.env.sleep(delays.next_delay().unwrap_or(RetryPolicy::FOREVER.delay_max)).await;
        }
        operation.step(
            None,
            format!("the topics are {}'s own; nothing is written back any more", link.target.name),
        );
        self.families.write().remove(family);
        running.end().await;
        let recorded =
            self.close_link(&running.record(), &link.ledger, &ended, Some(request.actor.clone())).await;
        let document = self.ended_document(family)?;
        Ok(without_evidence("the migration has ended", recorded, Ending::done(document)))
    }

    /// Every group that reads the family's topics must be on the target, whichever plan names it.
    fn check_all_moved(&self, running: &Running) -> Result<(), LinkerError> {
        let family = running.link.family();
        let topics = running.link.mirror.topics();
        let left = self.journal.with(|recorded| {
            let mut left = Vec::new();
            for (name, record) in &recorded.families {
                let reads =
                    name == family || record.linked.plan.uses.iter().any(|used| topics.contains(used));
                for group in record.groups.values().filter(|_| reads && !record.is_over()) {
                    let is_there =
                        group.route() == Route::Target && group.state.is_at_rest() && group.share.is_none();
                    if !is_there {
                        left.push(if name == family {
                            group.group.clone()
                        } else {
                            format!("{} of family {name}", group.group)
                        });
                    }
                }
            }
            left
        });
        match left.as_slice() {
            [] => Ok(()),
            left => Err(LinkerError::refused(
                format!("not on the target: {}", left.join(", ")),
                format!("towpath cutover {family}"),
            )),
        }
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
        let sentence =
            format!("{} ended the migration: groups and producers are at the target for good", ended.actor);
        ledger
            .record_signed(actor, vec![watch::changed(before, &after, &event), Body::Noted { sentence }])
            .await
    }

    /// Ends what a crash has cut off between the decision and its effect; `false`: there is nothing to end.
    ///
    /// # Errors
    /// The target does not answer, or the store fails.
    pub(in crate::service) async fn end_again(&self, record: &FamilyRecord) -> Result<bool, LinkerError> {
        let Some(ended) = record.producers.as_ref().filter(|moved| moved.state == ProducersState::Ending)
        else {
            return Ok(false);
        };
        let plan = &record.linked.plan;
        let target = Cluster::connect(&self.config, &plan.target, Side::Target, &self.env).await?;
        forget(&target.client, ended).await?;
        let ledger = self.ledger_of(&record.linked).await?;
        self.close_link(&record.link, &ledger, ended, None).await?;
        Ok(true)
    }

    fn ended_document(&self, family: &str) -> Result<Outcome, LinkerError> {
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
