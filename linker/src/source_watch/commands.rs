//! `strays` and `fence release` for a completed family.

use std::sync::Arc;
use std::time::Duration;

use towpath_api::outcome::{FenceReleaseOutcome, StraysCopyOutcome};
use towpath_api::{Outcome, Request, Strays, StraysSeen};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::operation::{CommandResult, Operation};
use towpath_linker_base::state::FamilyRecord;
use towpath_plans::OperationKind;
use towpath_plans::evidence::Actor;
use towpath_plans::gates::{Risk, shell_word};
use towpath_plans::model::format_count;
use towpath_plans::source_watch::{WatchedTopic, quiet_until_ms};
use towpath_wire::client::TopicPartition;

use super::writes::Copying;
use super::{SourceWatches, Watch};
use crate::runner::requested;

/// The commands on the watch of one family.
pub struct WatchCommands(Arc<Watch>);

impl SourceWatches {
    /// `None` unless the family is completed and its source is watched.
    pub fn of_completed(self: &Arc<Self>, family: &str) -> Option<WatchCommands> {
        self.watch_of(family).filter(|watch| watch.topics().is_some()).map(WatchCommands)
    }

    /// `None` unless the family is completed.
    ///
    /// # Errors
    /// Its source is not watched, so nothing distinguishes late writes from the link's own records.
    pub fn for_direct_writes(self: &Arc<Self>, family: &str) -> Result<Option<WatchCommands>, LinkerError> {
        let commands = self.of_completed(family).filter(|commands| commands.0.counts_late_writes());
        let is_completed = self
            .journal
            .with(|recorded| recorded.families.get(family).is_some_and(FamilyRecord::is_completed));
        if commands.is_none() && is_completed {
            return Err(LinkerError::refused(
                format!(
                    "family {family} was completed, and its source is not watched, so later writes to the source are unknown"
                ),
                "check with kafka-get-offsets.sh whether the source's end offsets still grow",
            ));
        }
        Ok(commands)
    }

    /// `None` unless the watch keeps this group stopped.
    pub fn of_group(self: &Arc<Self>, family: &str, group: &str) -> Option<WatchCommands> {
        let is_stopped =
            |watch: &Arc<Watch>| watch.stopped_groups().iter().any(|record| record.group == group);
        self.watch_of(family).filter(is_stopped).map(WatchCommands)
    }

    /// The family's next migration ends its watch.
    ///
    /// # Errors
    /// The source has records that the target lacks.
    pub async fn check_all_copied(self: &Arc<Self>, family: &str) -> Result<(), LinkerError> {
        self.refresh(family).await;
        let uncopied = self
            .of_completed(family)
            .map_or(0, |commands| commands.total(|topic| topic.uncopied() + topic.unread.unwrap_or(0)));
        if uncopied == 0 {
            return Ok(());
        }
        let (records, word) = (format_count(uncopied, "record"), shell_word(family));
        Err(LinkerError::refused(
            format!(
                "the previous source of family {family} has {records} that were written after its completion"
            ),
            format!(
                "copy them with `towpath strays copy {word}`, or give them up with `towpath fence release {word}`"
            ),
        ))
    }
}

impl WatchCommands {
    fn total(&self, count: impl Fn(&WatchedTopic) -> u64) -> u64 {
        self.0.topics().unwrap_or_default().values().map(count).sum()
    }

    fn uncopied(&self) -> u64 {
        self.total(WatchedTopic::uncopied)
    }

    /// Polls until every stable offset is counted.
    async fn count(&self) -> Result<(), LinkerError> {
        loop {
            let before = self.0.topics();
            Box::pin(self.0.poll_topics(Copying::Nothing)).await?;
            if let Some(failure) = self.0.observed.lock().read_failures.values().next() {
                return Err(LinkerError::refused(&failure.cause, &failure.fix));
            }
            if self.0.observed.lock().undecided.is_empty() || self.0.topics() == before {
                return Ok(());
            }
        }
    }

    /// # Errors
    /// The source does not respond.
    pub async fn list(&self) -> Result<StraysSeen, LinkerError> {
        let watch = &self.0;
        self.count().await?;
        let topics = watch.topics().unwrap_or_default();
        let undecided = watch.observed.lock().undecided.clone();
        let mut strays = Vec::new();
        for (name, topic) in &topics {
            for (index, partition) in (0..).zip(&topic.partitions) {
                let uncopied = (partition.uncopied > 0).then_some(partition.next..partition.counted_to);
                strays.push(Strays {
                    topic: name.clone(),
                    partition: index,
                    side: Side::Source,
                    records: partition.copied + partition.uncopied,
                    copied: partition.copied,
                    undecided_from: undecided.get(&TopicPartition::new(name.as_str(), index)).copied(),
                    offsets: Vec::from_iter(uncopied),
                });
            }
        }
        strays.retain(|strays| strays.records > 0 || strays.undecided_from.is_some());
        let remaining_ms = u64::try_from(quiet_until_ms(&topics) - watch.env.now_ms()).unwrap_or(0);
        Ok(StraysSeen {
            family: watch.family().to_owned(),
            strays,
            recomputed_topics: Vec::new(),
            shortened_partitions: Vec::new(),
            quiet_remaining_ms: Some(remaining_ms),
        })
    }

    /// # Errors
    /// A cluster or the store fails. A retry continues after the last copied batch.
    pub async fn copy(&self, request: &Request) -> Result<CommandResult, LinkerError> {
        let watch = &self.0;
        self.record_request(OperationKind::StraysCopy, None, request).await?;
        self.count().await?;
        let (found, copied_before) = (self.uncopied(), self.total(|topic| topic.copied));
        if !request.dry_run {
            let copying =
                if request.allows(Risk::DualWrites) { Copying::Everything } else { Copying::Requested };
            Box::pin(watch.poll_topics(copying)).await?;
            Box::pin(watch.record_totals(Duration::ZERO)).await?;
            for (name, topic) in
                watch.topics().unwrap_or_default().iter().filter(|(_, topic)| topic.uncopied() > 0)
            {
                if let Some(failure) = watch.observed.lock().copy_failures.get(name) {
                    let problem =
                        format!("the direct writes of {name} were not all copied: {}", failure.cause);
                    return Err(LinkerError::refused(problem, &failure.fix));
                }
                let alarm = topic.alarm(name, &watch.linked.plan, None, watch.env.now_ms());
                if let Some(alarm) = alarm.filter(|_| topic.has_dual_writes) {
                    return Ok(CommandResult::blocked(&LinkerError::overridable(
                        Risk::DualWrites,
                        alarm.cause,
                        alarm.fix.text,
                    )));
                }
            }
        }
        let copied = self.total(|topic| topic.copied).saturating_sub(copied_before);
        let (family, dry_run) = (watch.family().to_owned(), request.dry_run);
        Ok(CommandResult::done(Outcome::StraysCopy(StraysCopyOutcome {
            family,
            dry_run,
            found: found.max(copied),
            copied,
        })))
    }

    /// Releases one group on the source, or ends the whole watch.
    ///
    /// # Errors
    /// The store fails.
    pub async fn release(
        &self,
        group: Option<&str>,
        request: &Request,
        operation: &Operation,
    ) -> Result<CommandResult, LinkerError> {
        let watch = &self.0;
        self.record_request(OperationKind::FenceRelease, group, request).await?;
        let source = &watch.linked.plan.source;
        let stopped = watch.stopped_groups().into_iter().find(|record| Some(record.group.as_str()) == group);
        let (is, are) = if request.dry_run { ("would be", "would be") } else { ("is", "are") };
        let would = match group {
            Some(group) => {
                format!("group {group} {is} released on {source}, so that its consumers can run there again")
            }
            None => format!("the groups {are} released on {source}, and its topics {are} no longer watched"),
        };
        if group.is_none() && self.uncopied() > 0 {
            let records = format_count(self.uncopied(), "record");
            operation.step(
                None,
                format!(
                    "warning: the target lacks {records} of {source}, which the evidence reports as lost"
                ),
            );
        }
        if !request.dry_run {
            let (actor, reason) = (
                Some(request.actor.clone()),
                format!("requested by {}", Actor::display_name(&request.actor.name)),
            );
            let _writes = watch.writes.lock().await;
            match group {
                Some(_) => Box::pin(watch.release_groups(group, actor, &reason)).await?,
                None => Box::pin(watch.end(actor, &reason)).await?,
            }
        }
        Ok(CommandResult::done(Outcome::FenceRelease(FenceReleaseOutcome {
            family: watch.family().to_owned(),
            group: group.unwrap_or_default().to_owned(),
            dry_run: request.dry_run,
            member_id: stopped.and_then(|record| record.fence).map(|hold| hold.member_id),
            would,
        })))
    }

    async fn record_request(
        &self,
        verb: OperationKind,
        group: Option<&str>,
        request: &Request,
    ) -> Result<(), LinkerError> {
        self.0.journal.check_ownership()?;
        let plan_hash =
            self.0.with_record(|record| record.linked.plan_hash).unwrap_or(self.0.linked.plan_hash);
        self.0.record(Some(request.actor.clone()), vec![requested(verb, group, request, plan_hash)]).await
    }
}
