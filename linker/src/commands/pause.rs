//! `pause` and `resume` for the mirroring of a family. Each reports when there is nothing to do.

use std::sync::Arc;

use towpath_api::Request;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, Operation, dry};
use towpath_linker_mirror::Placed;
use towpath_plans::evidence::Body;
use towpath_plans::gates::Risk;
use towpath_plans::transition::LinkEvent;
use towpath_wire::client::TopicPartition;

use super::{state_ending, without_evidence};
use crate::family::Running;
use crate::service::Service;
use crate::supervisor::watch;

impl Service {
    /// Stops mirroring; groups keep their routes, fences are held.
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
        self.spawn("pause", &running.clone(), None, request.clone(), move |operation| async move {
            match (running.link.is_paused(), dry_run) {
                (true, _) => running.nothing_to_do("the family is already paused", &operation),
                (false, true) => {
                    let warning = warning.map(|warning| format!("; {warning}")).unwrap_or_default();
                    dry(
                        &operation,
                        &format!("would pause mirroring; routes and fences stay in place{warning}"),
                    )
                }
                (false, false) => {
                    if let Some(warning) = warning {
                        operation.step(None, warning);
                    }
                    CommandResult::of(running.pause(reason, &operation).await)
                }
            }
        })
        .await
    }

    /// Resumes mirroring. `accept_loss` names halted partitions that continue after records that are lost to the
    /// mirror.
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
        self.spawn("resume", &running.clone(), None, request, move |operation| async move {
            match (
                running.link.is_paused() || !accept_loss.is_empty() || !running.refused().is_empty(),
                dry_run,
            ) {
                (false, _) => running.nothing_to_do("the family is not paused", &operation),
                (true, true) => dry(&operation, "would resume mirroring"),
                (true, false) => CommandResult::of(running.resume(&accept_loss, &operation).await),
            }
        })
        .await
    }
}

impl Running {
    /// Partitions that have halted at a batch which may be accepted by now.
    fn refused(&self) -> Vec<Placed> {
        self.link.mirror.partitions().into_iter().filter(|placed| placed.replicator.is_resumable()).collect()
    }

    fn nothing_to_do(&self, why: &str, operation: &Operation) -> CommandResult {
        operation.step(None, format!("nothing to do: {why}"));
        state_ending(self)
    }

    async fn pause(&self, reason: String, operation: &Operation) -> Result<CommandResult, LinkerError> {
        let _producers = self.producers.hold()?;
        let (before, event) = (self.record(), LinkEvent::Pause { reason });
        let after = watch::decide(&self.link, &before, &event).await?;
        self.link.mirror.pause().await;
        operation.step(None, "mirroring is paused; routes and fences stay in place");
        let recorded = watch::record_change(&self.link, &before, &after, &event).await;
        Ok(without_evidence("mirroring is paused", recorded, state_ending(self)))
    }

    /// Clears the partitions whose loss is accepted, and resumes mirroring.
    async fn resume(
        &self,
        accept_loss: &[TopicPartition],
        operation: &Operation,
    ) -> Result<CommandResult, LinkerError> {
        let _producers = self.producers.hold()?;
        for id in accept_loss {
            let lost = self.link.mirror.accept_loss(id).await?;
            if !lost.is_empty() {
                let reason =
                    format!("the {} deleted them before they were mirrored", self.link.mirror.origin());
                let body = Body::Lost {
                    topic: id.topic.clone(),
                    partition: id.partition,
                    from: lost.start,
                    to: lost.end,
                    reason,
                };
                self.link.ledger.record_signed(Some(operation.view().request.actor), vec![body]).await?;
            }
            operation.step(None, format!("{id} continues after the lost records"));
        }
        let refused = self.refused();
        if !refused.is_empty() {
            // A setting that was changed for it goes first.
            self.link.follow.sync_topics().await?;
        }
        for placed in refused {
            placed.replicator.clear();
            operation.step(None, format!("retrying {}", placed.replicator.id));
        }
        if !self.link.is_paused() {
            return Ok(state_ending(self));
        }
        let (before, event) = (self.record(), LinkEvent::Resume);
        let after = watch::decide(&self.link, &before, &event).await?;
        self.link.mirror.resume();
        operation.step(None, "mirroring has resumed");
        let recorded = watch::record_change(&self.link, &before, &after, &event).await;
        Ok(without_evidence("mirroring has resumed", recorded, state_ending(self)))
    }
}
