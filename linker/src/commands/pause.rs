//! `pause` and `resume` for the mirroring of a family. Each reports when there is nothing to do.

use towpath_api::Outcome;
use towpath_api::outcome::LinkStateOutcome;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, Operation, dry};
use towpath_linker_mirror::MirroredPartition;
use towpath_plans::evidence::Body;
use towpath_plans::transition::{LinkEvent, LinkState};
use towpath_wire::client::TopicPartition;

use super::{link_state_result, without_evidence};
use crate::family::Running;
use crate::supervisor::watch;

/// Ends the dry run of a `resume` that would only acknowledge alarms.
pub(super) fn would_acknowledge(operation: &Operation) -> CommandResult {
    let mut result = dry(operation, "would acknowledge the alarms about past events");
    if let Some(Outcome::DryRun(outcome)) = &mut result.outcome {
        outcome.only_acknowledges = true;
    }
    result
}

impl Running {
    /// Partitions that have halted at a batch which may be accepted by now.
    pub(super) fn resumable(&self) -> Vec<MirroredPartition> {
        self.link.mirror.partitions().into_iter().filter(|placed| placed.replicator.is_resumable()).collect()
    }

    pub(super) fn nothing_to_do(&self, why: &str, operation: &Operation) -> CommandResult {
        operation.nothing_to_do(why);
        link_state_result(self)
    }

    /// Ends the alarms about past events.
    pub(super) async fn acknowledge(&self, operation: &Operation) -> CommandResult {
        let actor = operation.view().request.actor;
        let mut bodies = Vec::new();
        for sentence in self.acknowledge_alarms(&actor.name) {
            operation.step(None, &sentence);
            bodies.push(Body::Noted { sentence });
        }
        let recorded = self.link.ledger.record_signed(Some(actor), bodies).await;
        without_evidence("the alarms are acknowledged", recorded, link_state_result(self))
    }

    pub(super) async fn pause(
        &self,
        reason: String,
        operation: &Operation,
    ) -> Result<CommandResult, LinkerError> {
        let _producers = self.producers.hold()?;
        let (before, event) = (self.record(), LinkEvent::Pause { reason });
        let after = watch::decide(&self.link, &before, &event).await?;
        self.link.mirror.pause().await;
        operation.step(None, "mirroring is paused; routes and fences stay in place");
        let recorded = watch::record_change(&self.link, &before, &after, &event).await;
        Ok(without_evidence("mirroring is paused", recorded, link_state_result(self)))
    }

    /// Clears the partitions whose loss is accepted, and resumes mirroring.
    pub(super) async fn resume(
        &self,
        accept_loss: &[TopicPartition],
        operation: &Operation,
    ) -> Result<CommandResult, LinkerError> {
        let _producers = self.producers.hold()?;
        for id in accept_loss {
            Box::pin(self.link.topic_sync.prepare_for_loss(id)).await?;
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
        let resumable = self.resumable();
        if !resumable.is_empty() {
            // The operator may have changed a topic config so that the batch is accepted. Copy it first.
            self.link.topic_sync.sync_topics().await?;
        }
        for placed in resumable {
            placed.replicator.clear();
            operation.step(None, format!("retrying {}", placed.replicator.id));
        }
        if !self.link.is_paused() {
            return Ok(self.resumed_result());
        }
        let (before, event) = (self.record(), LinkEvent::Resume);
        let after = watch::decide(&self.link, &before, &event).await?;
        self.link.mirror.resume();
        operation.step(None, "mirroring has resumed");
        let recorded = watch::record_change(&self.link, &before, &after, &event).await;
        Ok(without_evidence("mirroring has resumed", recorded, self.resumed_result()))
    }

    /// The link's state without the halts that have just ended. The journal still lists those until the next
    /// poll of [`watch::run`].
    fn resumed_result(&self) -> CommandResult {
        let mut record = self.record();
        record.halts.retain(|halt| {
            let id = TopicPartition::new(halt.topic.as_str(), halt.partition);
            self.link.mirror.partition(&id).is_none_or(|placed| placed.replicator.halted().is_some())
        });
        if record.state == LinkState::Halted && record.halts.is_empty() {
            record.state = LinkState::Mirroring;
        }
        let family = self.link.family().to_owned();
        CommandResult::done(Outcome::LinkState(LinkStateOutcome { family, link: record, groups: None }))
    }
}
