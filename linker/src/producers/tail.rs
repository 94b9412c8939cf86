//! The tail of a failover, once the source has returned. Its records are late, so only `strays copy` copies them.
//! A tail that an application has computed again on the target is not copied.

use std::collections::{BTreeMap, BTreeSet};

use towpath_api::Request;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::state::Entry;
use towpath_linker_mirror::failover::partition_of;
use towpath_plans::alarms::{Alarm, AlarmKind, Fix, FixAction};
use towpath_plans::evidence::Body;
use towpath_plans::failover::{FailoverChange, holds_state_of};
use towpath_plans::gates::Risk;
use towpath_plans::model::format_count;
use towpath_wire::client::TopicPartition;

use super::Producers;
use crate::link::failover::{UncopiedTail, recomputed_tail_error};

impl Producers {
    /// The reason why the write-back has not begun after the source's return.
    pub(crate) fn set_return_error(&self, error: Option<&LinkerError>) {
        *self.return_alarm.lock() = error.map(|error| {
            let (message, fix) = error.message_and_fix();
            Alarm::new(
                AlarmKind::TopicSync,
                format!("the write-back cannot begin after the failover: {message}"),
                fix,
            )
        });
    }

    /// One alarm for each topic whose tail is not copied.
    pub(super) fn tail_alarms(&self) -> Vec<Alarm> {
        let mut by_topic: BTreeMap<String, Vec<UncopiedTail>> = BTreeMap::new();
        for uncopied in self.link.uncopied_tails() {
            by_topic.entry(uncopied.id.topic.clone()).or_default().push(uncopied);
        }
        let mut alarms = Vec::from_iter(self.return_alarm.lock().clone());
        for (topic, tails) in by_topic {
            let alarm = match tails.iter().find_map(|it| it.tail.recomputed_by.as_deref()) {
                Some(group) => {
                    let (cause, fix) =
                        recomputed_tail_error(self.link.family(), group, &topic).message_and_fix();
                    Alarm::new(AlarmKind::DirectWrites, cause, fix)
                }
                None => {
                    let records =
                        format_count(tails.iter().map(|it| it.tail.uncopied).sum::<u64>(), "record");
                    let bound = if tails.iter().all(|it| it.tail.is_exact()) { "" } else { "at least " };
                    let cause = format!("{topic}: the target lacks the failover's tail of {bound}{records}");
                    let fix = Fix::with(FixAction::CopyDirectWrites.of(self.link.family()), |command| {
                        format!("run {command}, which appends these records after the newer ones")
                    });
                    Alarm::new(AlarmKind::DirectWrites, cause, fix)
                }
            };
            alarms.push(alarm.of_cluster(&self.link.source.name).of_topic(topic).named("tail"));
        }
        alarms
    }

    /// Blocks a producer rollback, which needs each record on both clusters.
    pub(super) fn check_tails_copied(&self) -> Result<(), LinkerError> {
        let family = self.link.family();
        let uncopied = self.link.uncopied_tails();
        for UncopiedTail { id, tail } in &uncopied {
            if let Some(group) = &tail.recomputed_by {
                return Err(recomputed_tail_error(family, group, &id.topic));
            }
        }
        match uncopied.first() {
            Some(first) => Err(self.uncopied_error(first)),
            None => Ok(()),
        }
    }

    /// `--accept strays` is not enough, because a recomputed tail requires that override, and because it usually leaves
    /// direct writes to the watch. The watch never copies a tail.
    pub(super) fn check_ordinary_tails_copied(&self, request: &Request) -> Result<(), LinkerError> {
        let uncopied = self.link.uncopied_tails();
        let Some(first) = uncopied.iter().find(|it| it.tail.recomputed_by.is_none()) else { return Ok(()) };
        if request.allows(Risk::Strays) && request.allows(Risk::Diff) {
            return Ok(());
        }
        let (problem, fix) = self.uncopied_error(first).message_and_fix();
        let fix = format!("{fix}; or give up these records with --accept strays --accept diff");
        Err(LinkerError::overridable(Risk::Diff, problem, fix))
    }

    fn uncopied_error(&self, UncopiedTail { id, tail }: &UncopiedTail) -> LinkerError {
        let command = FixAction::CopyDirectWrites.of(self.link.family());
        let when = if tail.is_counted { "" } else { " after the open transactions on the source have ended" };
        LinkerError::refused(
            format!("the target lacks the failover's tail of {id}"),
            format!("run `{command}`{when}"),
        )
    }

    /// The partitions whose tails this `strays copy` must not copy. Other producers may have written an application's
    /// output topic too, so a person can accept the duplicates.
    pub(super) fn withheld_tails(&self, request: &Request) -> BTreeSet<TopicPartition> {
        let mut withheld = BTreeSet::new();
        for UncopiedTail { id, tail } in self.link.uncopied_tails() {
            let Some(group) = &tail.recomputed_by else { continue };
            let is_state = self.link.journal.with(|recorded| {
                let readers = recorded.readers_of_topic(self.link.family(), &id.topic);
                readers
                    .iter()
                    .filter_map(|it| it.linked.plan.group(group))
                    .any(|it| holds_state_of(it, &id.topic))
            });
            if is_state || !request.allows(Risk::DualWrites) {
                withheld.insert(id);
            }
        }
        withheld
    }

    /// Returns the number of copied records.
    pub(super) async fn copy_tails(&self, request: &Request) -> Result<u64, LinkerError> {
        let withheld = self.withheld_tails(request);
        let mut ids = Vec::from_iter(self.link.uncopied_tails().into_iter().map(|uncopied| uncopied.id));
        ids.retain(|id| !withheld.contains(id));
        let copied = self.link.mirror.copy_tails(&ids).await?;
        Box::pin(self.record_tails(request)).await?;
        Ok(copied)
    }

    /// Records which tails are copied. The next command makes up for one that was interrupted before this.
    async fn record_tails(&self, request: &Request) -> Result<(), LinkerError> {
        let link = &self.link;
        let Some(before) = link.failover() else { return Ok(()) };
        let uncopied = BTreeSet::from_iter(link.uncopied_tails().into_iter().map(|uncopied| uncopied.id));
        let with_tail =
            before.boundaries.iter().filter(|it| it.tail.as_ref().is_some_and(|tail| tail.uncopied > 0));
        let mut topics = BTreeSet::from_iter(with_tail.map(|boundary| boundary.topic.clone()));
        topics.retain(|topic| !link.topic_sync.linked.changes().contains(topic));
        let compacted = link.mirror.compacted_among(topics).await?;
        let mut after = before.clone();
        for boundary in &mut after.boundaries {
            let id = partition_of(boundary);
            let start = boundary.tail_start();
            let Some(tail) = &mut boundary.tail else { continue };
            if uncopied.contains(&id)
                || link.mirror.partition(&id).is_none_or(|it| it.replicator.halted().is_some())
            {
                continue;
            }
            let copied = link.mirror.copied_after(&id, start);
            tail.uncopied = tail.uncopied.min(tail.records.saturating_sub(copied));
            if link.mirror.has_deleted_after(&id, start) {
                continue;
            }
            if !tail.is_counted {
                // The transaction that was open at the return has ended.
                tail.records = tail.records.max(copied);
                tail.is_counted = true;
            }
            // A later record has replaced each counted record that the copy has not found.
            if compacted.contains(&id.topic) {
                tail.uncopied = 0;
            }
        }
        if after == before {
            return Ok(());
        }
        let evidence = Body::Failover(Box::new(after.clone().without_checksums()));
        link.ledger.record_signed(Some(request.actor.clone()), vec![evidence]).await?;
        let change = FailoverChange::Boundaries(after.boundaries);
        link.journal.append(Entry::Failover { family: link.family().to_owned(), change }).await
    }
}
