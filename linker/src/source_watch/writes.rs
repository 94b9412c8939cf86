//! Counts and copies the late writes of a watched family.
//!
//! Each copy is journaled before it is sent, with a producer epoch of its own. After a failure, the same range is sent
//! again under that epoch, unless the target's log already has the batch.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use kafka_protocol::ResponseError;
use towpath_linker_base::cluster::{Cluster, offsets};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::failpoint;
use towpath_linker_base::state::Entry;
use towpath_linker_mirror::strays::late::{
    LateProducer, LateRecords, LateWriteLog, has_copy, offsets_since, visit_records,
};
use towpath_plans::evidence::Body;
use towpath_plans::source_watch::{LateCopy, WatchChange, WatchedPartition, WatchedTopic, WatchedTopics};
use towpath_plans::topics::dual_writes::{APART_MS_MAX, Comparison};
use towpath_wire::batch::RecordView;
use towpath_wire::client::admin::{OffsetSpec, describe_topic_configs, list_offset, new_producer};
use towpath_wire::client::{TopicPartition, Urgency};

use super::Watch;
use crate::sampling::sampled;

/// A producer that keeps writing adds one entry to the evidence in this time.
pub(super) const EVIDENCE_INTERVAL: Duration = Duration::from_secs(60);
/// The interval between two checks that the target still has the topics, and between two samples for dual writes.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The uncompressed size of a copy. It stays below the default `max.message.bytes`.
const COPY_BYTES_MAX: usize = 768 << 10;
/// The limits of a sample for dual writes. A record without a key can be in any partition of the target.
const SAMPLED_RECORDS: usize = 24;
const SAMPLED_PARTITIONS_MAX: usize = 16;
const SAMPLED_BYTES_MAX: usize = 2 << 20;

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
    producer: LateProducer,
    /// The producer ID and epoch of the last copy.
    copier: Option<(i64, i16)>,
    /// By topic, how often the target has rejected a copy for its size. Each time halves the limit.
    rejections: BTreeMap<String, u32>,
    /// By topic, on the monotonic clock.
    sampled_at: BTreeMap<String, Duration>,
    target_checked_at: Option<Duration>,
}

/// The copies of one topic during one poll.
struct TopicCopy<'a> {
    watch: &'a Watch,
    memory: &'a mut Memory,
    source: &'a Cluster,
    target: Cluster,
    name: &'a str,
    topic: &'a mut WatchedTopic,
    target_partitions: usize,
    is_compacted: bool,
}

impl Watch {
    /// A failed copy does not fail the poll. The topic's alarm reports it.
    pub(super) async fn poll_topics(&self, copying: Copying) -> Result<(), LinkerError> {
        let mut memory = self.writes.lock().await;
        let Some(mut topics) = self.topics() else { return Ok(()) };
        if let Some(family) = self.succeeding_family(&topics) {
            return self.end(None, &format!("family {family} links its topics or groups")).await;
        }
        let counted = Urgency::Periodic.scope(Box::pin(self.count_late_writes(&mut topics))).await;
        self.observed.lock().failure = counted.as_ref().err().map(|error| error.problem().message);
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
                let copied = Box::pin(self.copy_topic(&mut memory, &source, name, topic, copying)).await;
                let failures = &mut self.observed.lock().copy_failures;
                match copied {
                    Ok(()) => drop(failures.remove(name)),
                    Err(error) => drop(failures.insert(name.clone(), error.one_line())),
                }
            }
        }
        Ok(())
    }

    /// Updates `topics` from the source, journals them, and returns the source.
    async fn count_late_writes(&self, topics: &mut WatchedTopics) -> Result<Cluster, LinkerError> {
        let (source, began_ms) = (self.cluster(Side::Source).await?, self.env.now_ms());
        let seen = self.describe_topics(&source, Side::Source, &self.topic_names(topics)).await?;
        let mut ids = Vec::new();
        for (name, topic) in topics.iter_mut() {
            topic.observe(seen.get(name).copied());
            let partitions = seen.get(name).map_or(0, |(_, partitions)| *partitions);
            ids.extend((0..partitions as i32).map(|index| TopicPartition::new(name.as_str(), index)));
        }
        let ends = offsets(&source.client, Side::Source, &ids, OffsetSpec::Latest).await?;
        let counted_to = |topics: &WatchedTopics, id: &TopicPartition| {
            topics[&id.topic].partitions[index_of(id)].counted_to
        };
        ids.retain(|id| ends[id] > counted_to(topics, id));
        let mut undecided = Vec::new();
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
            let counted = log.count(from..stable).await?;
            topic.count(index_of(&id), counted.to, counted.records, counted.deleted, self.env.now_ms());
            if counted.to < ends[&id] {
                undecided.push((id, counted.to));
            }
        }
        self.save(topics.clone()).await?;
        // An owner who migrates back deletes the outdated topics first, and then needs the groups.
        let is_migrated = |name: &String| topics.get(name).is_none_or(|topic| !topic.was_deleted);
        if !seen.keys().any(is_migrated) {
            Box::pin(self.release_groups(None, None, "the source has deleted the family's topics")).await?;
        }
        let mut observed = self.observed.lock();
        observed.at_ms = Some(began_ms);
        observed.undecided = undecided.into_iter().collect();
        Ok(source)
    }

    /// A rehearsal ends with the deletion of the target's topics, and the applications then return to the source.
    async fn has_lost_target_topics(&self, memory: &mut Memory, topics: &WatchedTopics) -> bool {
        let now = self.env.elapsed();
        let has_consumers = !self.observed.lock().held.is_empty();
        let has_writes = topics.values().any(|topic| topic.uncopied() > 0);
        if !has_consumers
            && !has_writes
            && memory.target_checked_at.is_some_and(|at| now < at + CHECK_INTERVAL)
        {
            return false;
        }
        memory.target_checked_at = Some(now);
        let Ok(target) = self.cluster(Side::Target).await else { return false };
        let names = self.topic_names(topics);
        Urgency::Periodic.scope(self.migrated_topics(&target, &names)).await.is_ok_and(|seen| seen.is_empty())
    }

    /// Journals those of `topics` that have changed.
    async fn save(&self, mut topics: WatchedTopics) -> Result<(), LinkerError> {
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

    async fn copy_topic(
        &self,
        memory: &mut Memory,
        source: &Cluster,
        name: &str,
        topic: &mut WatchedTopic,
        copying: Copying,
    ) -> Result<(), LinkerError> {
        let (target, names) = (self.cluster(Side::Target).await?, [name.to_owned()]);
        let Some(&(_, target_partitions)) = self.migrated_topics(&target, &names).await?.get(name) else {
            return Err(LinkerError::refused(
                format!("{} has deleted the topic", target.name),
                format!(
                    "stop the producer, and end the watch with `towpath fence release {}`",
                    self.family()
                ),
            ));
        };
        let failed = || LinkerError::cluster(Side::Target, format!("describe the configs of {name}"));
        let configs = describe_topic_configs(&target.client, &names).await.map_err(failed())?.remove(name);
        let policy =
            configs.transpose().map_err(failed())?.and_then(|mut all| all.remove("cleanup.policy")?.value);
        let is_compacted = policy.is_some_and(|policy| policy.contains("compact"));
        TopicCopy { watch: self, memory, source, target, name, topic, target_partitions, is_compacted }
            .run(copying)
            .await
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

impl TopicCopy<'_> {
    /// One failing partition does not keep the others from being copied.
    async fn run(&mut self, copying: Copying) -> Result<(), LinkerError> {
        let mut failure = None;
        for index in 0..self.topic.partitions.len() {
            if let Some(copy) = self.topic.partitions[index].copy {
                failure = failure.or(Box::pin(self.repeat(index, copy)).await.err());
            }
        }
        let is_due = copying != Copying::Unasked || self.topic.copies_unasked(self.watch.env.now_ms());
        if is_due {
            self.topic.has_dual_writes =
                copying != Copying::Everything && Box::pin(self.has_dual_writes(copying)).await?;
        }
        if is_due && !self.topic.has_dual_writes {
            for index in 0..self.topic.partitions.len() {
                failure = failure.or(Box::pin(self.copy_partition(index)).await.err());
            }
        }
        self.save().await?;
        failure.map_or(Ok(()), Err)
    }

    async fn copy_partition(&mut self, index: usize) -> Result<(), LinkerError> {
        let id = self.id(index);
        while let WatchedPartition { next, counted_to, uncopied: 1.., copy: None, .. } =
            self.topic.partitions[index]
        {
            if index >= self.target_partitions {
                return Err(LinkerError::refused(
                    format!("{} has no partition {id}", self.target.name),
                    format!(
                        "raise the topic's partitions on {} to {}",
                        self.target.name,
                        self.topic.partitions.len()
                    ),
                ));
            }
            let rejections = self.memory.rejections.get(self.name).copied().unwrap_or(0);
            let late =
                self.log(index).read(next..counted_to, COPY_BYTES_MAX.unbounded_shr(rejections)).await?;
            let newer = self.newer_records(&id, &late).await?;
            let (producer_id, producer_epoch) = self.next_copier().await?;
            let target_end = list_offset(&self.target.client, &id, OffsetSpec::Latest).await;
            let copy = LateCopy {
                to: late.to,
                records: late.records.len() as u64,
                repaired_keys: newer.len() as u64,
                producer_id,
                producer_epoch,
                target_from: target_end.map_err(LinkerError::cluster(Side::Target, "list offsets"))?.offset,
            };
            self.topic.copiers.insert(producer_id);
            self.topic.partitions[index].copy = Some(copy);
            self.save().await?;
            self.send(index, copy, &late, &newer).await?;
        }
        Ok(())
    }

    /// Finishes a copy whose outcome is unknown.
    async fn repeat(&mut self, index: usize, copy: LateCopy) -> Result<(), LinkerError> {
        let id = self.id(index);
        if has_copy(&self.target.client, &id, &copy).await? {
            self.topic.confirm_copy(index, self.is_compacted);
            return Ok(());
        }
        let late = self.log(index).read(self.topic.partitions[index].next..copy.to, usize::MAX).await?;
        let newer = self.newer_records(&id, &late).await?;
        // The source may have deleted some of the records since the first attempt.
        let copy = LateCopy { records: late.records.len() as u64, repaired_keys: newer.len() as u64, ..copy };
        self.topic.partitions[index].copy = Some(copy);
        self.send(index, copy, &late, &newer).await
    }

    async fn send(
        &mut self,
        index: usize,
        copy: LateCopy,
        late: &LateRecords,
        newer: &[RecordView],
    ) -> Result<(), LinkerError> {
        if !late.records.is_empty() {
            let id = self.id(index);
            if let Err(error) =
                self.memory.producer.produce(&self.target.client, &id, &copy, late, newer).await
            {
                let is_too_large = matches!(
                    error.code(),
                    Some(ResponseError::MessageTooLarge | ResponseError::RecordListTooLarge)
                );
                if !is_too_large || late.records.len() == 1 {
                    return Err(error);
                }
                *self.memory.rejections.entry(self.name.to_owned()).or_default() += 1;
                self.topic.partitions[index].copy = None;
                return Ok(());
            }
            failpoint::reach(|| "late-writes:written".into());
        }
        self.topic.confirm_copy(index, self.is_compacted);
        Ok(())
    }

    async fn newer_records(
        &self,
        id: &TopicPartition,
        late: &LateRecords,
    ) -> Result<Vec<RecordView>, LinkerError> {
        if !self.is_compacted {
            return Ok(Vec::new());
        }
        late.newer_records(&self.target.client, id, &self.topic.copiers).await
    }

    /// A new epoch begins at sequence number 0, so no copy depends on what the target remembers of an earlier one.
    async fn next_copier(&mut self) -> Result<(i64, i16), LinkerError> {
        let copier = match self.memory.copier {
            Some((id, epoch)) if epoch < i16::MAX - 1 => (id, epoch + 1),
            Some(_) | None => {
                let allocated = new_producer(&self.target.client).await;
                let allocated =
                    allocated.map_err(LinkerError::cluster(Side::Target, "allocate a producer ID"))?;
                (allocated.producer_id, allocated.producer_epoch)
            }
        };
        Ok(*self.memory.copier.insert(copier))
    }

    /// Whether the target already has the first uncopied records. A replicator from the target to the source looks the same,
    /// and its records would circulate for ever.
    async fn has_dual_writes(&mut self, copying: Copying) -> Result<bool, LinkerError> {
        let now = self.watch.env.elapsed();
        let is_recent = self.memory.sampled_at.get(self.name).is_some_and(|at| now < *at + CHECK_INTERVAL);
        let Some(index) = self.topic.partitions.iter().position(|partition| partition.uncopied > 0) else {
            return Ok(false);
        };
        if is_recent && copying == Copying::Unasked {
            return Ok(false);
        }
        let WatchedPartition { next, counted_to, .. } = self.topic.partitions[index];
        let late = self.log(index).read(next..counted_to, COPY_BYTES_MAX).await?;
        let late = Vec::from_iter(late.records.iter().take(SAMPLED_RECORDS).map(sampled));
        let timestamps = || late.iter().map(|record| record.timestamp_ms);
        let Some((first_ms, last_ms)) = timestamps().min().zip(timestamps().max()) else { return Ok(false) };
        let mut partitions = Vec::from_iter(0..self.target_partitions);
        partitions.sort_by_key(|other| *other != index);
        let mut others = Vec::new();
        for other in partitions.into_iter().take(SAMPLED_PARTITIONS_MAX) {
            let (id, client, mut bytes) = (self.id(other), &self.target.client, 0);
            let offsets = offsets_since(client, &id, first_ms.saturating_sub(APART_MS_MAX)).await?;
            visit_records(client, Side::Target, &id, offsets, &self.topic.copiers, |batch, records| {
                others.extend(records.iter().map(sampled));
                bytes += batch.size_bytes();
                if bytes > SAMPLED_BYTES_MAX
                    || batch.max_timestamp_ms() > last_ms.saturating_add(APART_MS_MAX)
                {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            })
            .await?;
        }
        self.memory.sampled_at.insert(self.name.to_owned(), now);
        Ok(Comparison::of(&late, &others).suggests_dual_writes())
    }

    async fn save(&self) -> Result<(), LinkerError> {
        self.watch.save([(self.name.to_owned(), self.topic.clone())].into()).await
    }

    fn id(&self, index: usize) -> TopicPartition {
        TopicPartition::new(self.name, index as i32)
    }

    fn log(&self, index: usize) -> LateWriteLog<'_> {
        LateWriteLog {
            id: self.id(index),
            source: &self.source.client,
            link_producers: &self.topic.link_producers,
        }
    }
}

fn index_of(id: &TopicPartition) -> usize {
    id.partition.unsigned_abs() as usize
}
