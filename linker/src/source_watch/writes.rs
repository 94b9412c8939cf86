//! Polls the topics of a watched family, counts their late writes, and decides which are copied.

use std::collections::BTreeMap;
use std::time::Duration;

use towpath_linker_base::cluster::{Cluster, offsets};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::state::Entry;
use towpath_linker_mirror::strays::late::LateWriteLog;
use towpath_plans::evidence::Body;
use towpath_plans::source_watch::{WatchChange, WatchFailure, WatchedTopic, WatchedTopics};
use towpath_wire::client::admin::OffsetSpec;
use towpath_wire::client::{TopicPartition, Urgency};

use super::Watch;
use super::absences::{Absences, Absent};
use super::copies::Copier;

/// A producer that keeps writing adds one entry to the evidence in this time.
pub(super) const EVIDENCE_INTERVAL: Duration = Duration::from_secs(60);
/// The interval between two checks that the target still has the topics.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Which late writes a poll copies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Copying {
    Nothing,
    /// Those of the quiet period.
    Unasked,
    /// All, except dual writes.
    Requested,
    /// With `--accept dual-writes`.
    Everything,
}

/// What a restart may lose.
#[derive(Default)]
pub(super) struct Memory {
    copier: Copier,
    target_checked_at: Option<Duration>,
    absences: Absences,
}

impl Watch {
    /// A failed copy does not fail the poll. The topic's alarm reports it.
    pub(super) async fn poll_topics(&self, copying: Copying) -> Result<(), LinkerError> {
        let mut memory = self.writes.lock().await;
        let Some(mut topics) = self.topics() else { return Ok(()) };
        if let Some(family) = self.succeeding_family(&topics) {
            return self.end(None, &format!("family {family} links its topics")).await;
        }
        memory.absences.begin_poll();
        let counted = Urgency::Periodic
            .scope(Box::pin(self.count_late_writes(&mut topics, &mut memory.absences)))
            .await;
        self.observed.lock().failure = counted.as_ref().err().map(failure_of);
        let source = counted?;
        if Box::pin(self.has_lost_target_topics(&mut memory, &topics)).await {
            return self.end(None, "the target has deleted the family's topics").await;
        }
        for (name, topic) in &mut topics {
            let is_due = match copying {
                Copying::Nothing => false,
                Copying::Unasked => topic.copies_unasked(self.env.now_ms()),
                Copying::Requested | Copying::Everything => true,
            };
            // A journaled copy was decided earlier, and may be on the target already.
            let has_open_copy = topic.partitions.iter().any(|partition| partition.copy.is_some());
            if copying != Copying::Nothing && topic.uncopied() > 0 && (is_due || has_open_copy) {
                let copied =
                    Box::pin(self.copy_topic(&mut memory.copier, &source, name, topic, copying)).await;
                let failures = &mut self.observed.lock().copy_failures;
                match copied {
                    Ok(()) => drop(failures.remove(name)),
                    Err(error) => drop(failures.insert(name.clone(), failure_of(&error))),
                }
            }
        }
        Ok(())
    }

    /// Updates `topics` from the source, journals them, and returns the source.
    async fn count_late_writes(
        &self,
        topics: &mut WatchedTopics,
        absences: &mut Absences,
    ) -> Result<Cluster, LinkerError> {
        let (source, began_ms) = (self.cluster(Side::Source).await?, self.env.now_ms());
        self.select_new_topics(&source, topics).await?;
        let names = self.topic_names(topics);
        let seen = self.describe_topics(&source, Side::Source, &names).await?;
        let (mut ids, mut undecided, mut replaced) = (Vec::new(), Vec::new(), 0);
        let mut has_given_up_topic = false;
        for name in &names {
            let topic = topics.get_mut(name);
            match (seen.get(name), topic) {
                (Some(_), Some(topic)) if topic.is_given_up => has_given_up_topic = true,
                (Some(&(id, partitions)), Some(topic)) => {
                    topic.observe(id, partitions);
                    ids.extend((0..partitions as i32).map(|index| TopicPartition::new(name.as_str(), index)));
                    replaced +=
                        usize::from(topic.was_replaced && topic.source_id != self.linked_source_id(name));
                }
                (Some(_), None) => {}
                (None, topic) if absences.confirm(Absent::SourceTopic(name.clone()), &source) => {
                    topic.into_iter().for_each(WatchedTopic::observe_deletion);
                    replaced += 1;
                }
                (None, _) => undecided.push((TopicPartition::new(name.as_str(), 0), 0)),
            }
        }
        let ends = offsets(&source.client, Side::Source, &ids, OffsetSpec::Latest).await?;
        let counted_to = |topics: &WatchedTopics, id: &TopicPartition| {
            topics[&id.topic].partitions[index_of(id)].counted_to
        };
        for (id, &end) in &ends {
            if end >= counted_to(topics, id) {
                continue;
            }
            let is_confirmed = absences.confirm(Absent::SourceOffsets(id.clone()), &source);
            match topics.get_mut(&id.topic) {
                Some(topic) if is_confirmed => topic.observe_truncation(index_of(id), end),
                Some(_) | None => undecided.push((id.clone(), end)),
            }
        }
        ids.retain(|id| ends[id] > counted_to(topics, id));
        let (mut unread, mut read_failures) = (BTreeMap::<String, u64>::new(), BTreeMap::new());
        for (id, stable) in
            offsets(&source.client, Side::Source, &ids, OffsetSpec::ReadCommittedLatest).await?
        {
            let from = counted_to(topics, &id);
            let Some(topic) = topics.get_mut(&id.topic) else { continue };
            let log = LateWriteLog {
                id: id.clone(),
                source: &source.client,
                link_producers: &topic.link_producers,
            };
            match log.count(from..stable).await {
                Ok(counted) => topic.count(
                    index_of(&id),
                    counted.to,
                    counted.records,
                    counted.deleted,
                    self.env.now_ms(),
                ),
                Err(error) => drop(read_failures.insert(id.topic.clone(), failure_of(&error))),
            }
            let to = counted_to(topics, &id);
            if to < ends[&id] {
                *unread.entry(id.topic.clone()).or_default() += ends[&id].abs_diff(to);
                undecided.push((id, to));
            }
        }
        for (name, topic) in topics.iter_mut() {
            topic.set_unread(unread.get(name).copied().unwrap_or(0));
            topic.is_quiet |= began_ms >= topic.copies_until_ms;
        }
        self.save(topics.clone()).await?;
        // An owner who migrates back deletes the outdated topics first, and then needs the groups.
        if replaced == names.len() {
            Box::pin(self.release_groups(None, None, "the source has deleted the family's topics")).await?;
        }
        let mut observed = self.observed.lock();
        observed.at_ms = Some(began_ms);
        observed.has_given_up_topic = has_given_up_topic;
        observed.read_failures = read_failures;
        observed.undecided = undecided.into_iter().collect();
        Ok(source)
    }

    /// A rehearsal ends with the deletion of the target's topics, and the applications then return to the source.
    async fn has_lost_target_topics(&self, memory: &mut Memory, topics: &WatchedTopics) -> bool {
        let now = self.env.elapsed();
        let is_due = memory.target_checked_at.is_none_or(|at| now >= at + CHECK_INTERVAL)
            || memory.absences.was_found(&Absent::TargetTopics)
            || !self.observed.lock().held.is_empty();
        if !is_due {
            return false;
        }
        memory.target_checked_at = Some(now);
        let Ok(target) = self.cluster(Side::Target).await else { return false };
        let seen = Urgency::Periodic.scope(self.migrated_topics(&target, &self.topic_names(topics))).await;
        seen.is_ok_and(|seen| seen.is_empty()) && memory.absences.confirm(Absent::TargetTopics, &target)
    }

    /// Journals those of `topics` that have changed.
    pub(super) async fn save(&self, mut topics: WatchedTopics) -> Result<(), LinkerError> {
        let Some(journaled) = self.topics() else {
            return Err(LinkerError::refused("the watch of the source has ended", "check `towpath status`"));
        };
        topics.retain(|name, topic| journaled.get(name) != Some(topic));
        if topics.is_empty() {
            return Ok(());
        }
        let change = WatchChange::Advanced(topics);
        self.journal.append(Entry::SourceWatch { family: self.family().to_owned(), change }).await
    }

    /// Records the totals that have changed, unless the last entry is younger than `interval`.
    pub(super) async fn record_totals(&self, interval: Duration) -> Result<(), LinkerError> {
        let (topics, now) = (self.topics().unwrap_or_default(), self.env.elapsed());
        let mut changed = Vec::from_iter(topics.iter().filter_map(|(name, topic)| topic.totals(name)));
        changed.retain(|totals| {
            let observed = self.observed.lock();
            observed
                .recorded
                .get(&totals.topic)
                .is_none_or(|(last, at)| last != totals && now >= *at + interval)
        });
        self.record(None, changed.iter().cloned().map(Body::LateWrites).collect()).await?;
        let entries = changed.into_iter().map(|totals| (totals.topic.clone(), (totals, now)));
        self.observed.lock().recorded.extend(entries);
        Ok(())
    }
}

fn failure_of(error: &LinkerError) -> WatchFailure {
    let (cause, fix) = error.message_and_fix();
    WatchFailure { cause, fix }
}

fn index_of(id: &TopicPartition) -> usize {
    id.partition.unsigned_abs() as usize
}
