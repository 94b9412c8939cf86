//! Copies the late writes of one topic to the target.
//!
//! Each copy is journaled before it is sent, with a producer epoch of its own. After a failure, the same range is sent
//! again under that epoch, unless the target's log already has the batch.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use kafka_protocol::ResponseError;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_mirror::strays::late::{
    LateProducer, LateRecords, LateWriteLog, has_copy, offsets_since, visit_records,
};
use towpath_plans::gates::shell_word;
use towpath_plans::source_watch::{LateCopy, WatchedPartition, WatchedTopic};
use towpath_plans::topics::dual_writes::{APART_MS_MAX, Comparison};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{OffsetSpec, describe_topic_configs, list_offset, new_producer};

use super::Watch;
use super::writes::Copying;
use crate::sampling::sampled;

/// The uncompressed size of a copy. It stays below the default `max.message.bytes`.
const COPY_BYTES_MAX: usize = 768 << 10;
/// An application can overtake a repair too. After this many, the copy is checked again by the next poll.
const REPAIRS_MAX: usize = 5;
/// The limits of a sample for dual writes.
const SAMPLED_RECORDS: usize = 24;
const SAMPLED_BYTES_MAX: usize = 2 << 20;
/// A record without a key can be in any partition of the target. Other partitions are sampled only at an interval.
const OTHER_PARTITIONS_MAX: usize = 16;
const OTHER_PARTITIONS_INTERVAL: Duration = Duration::from_secs(30);

/// What the copies of a family share. A restart may lose it.
#[derive(Default)]
pub(super) struct Copier {
    producer: LateProducer,
    /// The producer ID and epoch of the last batch.
    last: Option<(i64, i16)>,
    /// By topic, how often the target has rejected a copy for its size. Each time halves the limit.
    rejections: BTreeMap<String, u32>,
    /// By topic, when other partitions were last sampled, on the monotonic clock.
    sampled_at: BTreeMap<String, Duration>,
}

/// The copies of one topic during one poll.
struct TopicCopy<'a> {
    watch: &'a Watch,
    copier: &'a mut Copier,
    source: &'a Cluster,
    target: Cluster,
    name: &'a str,
    topic: &'a mut WatchedTopic,
    target_partitions: usize,
    is_compacted: bool,
}

impl Watch {
    pub(super) async fn copy_topic(
        &self,
        copier: &mut Copier,
        source: &Cluster,
        name: &str,
        topic: &mut WatchedTopic,
        copying: Copying,
    ) -> Result<(), LinkerError> {
        let (target, names) = (self.cluster(Side::Target).await?, [name.to_owned()]);
        let Some(&(_, target_partitions)) = self.migrated_topics(&target, &names).await?.get(name) else {
            return Err(LinkerError::refused(
                format!("{} does not have the topic, or has deleted the migrated one", target.name),
                format!(
                    "create a new topic there; for a deleted one, stop the producer, and run `towpath fence release {}`",
                    shell_word(self.family())
                ),
            ));
        };
        let failed = || LinkerError::cluster(Side::Target, format!("describe the configs of {name}"));
        let configs = describe_topic_configs(&target.client, &names).await.map_err(failed())?.remove(name);
        let policy =
            configs.transpose().map_err(failed())?.and_then(|mut all| all.remove("cleanup.policy")?.value);
        let is_compacted = policy.is_some_and(|policy| policy.contains("compact"));
        TopicCopy { watch: self, copier, source, target, name, topic, target_partitions, is_compacted }
            .run(copying)
            .await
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
            let rejections = self.copier.rejections.get(self.name).copied().unwrap_or(0);
            let late =
                self.log(index).read(next..counted_to, COPY_BYTES_MAX.unbounded_shr(rejections)).await?;
            let (producer_id, producer_epoch) = self.next_epoch().await?;
            let target_end = list_offset(&self.target.client, &id, OffsetSpec::Latest).await;
            let copy = LateCopy {
                to: late.to,
                records: late.records.len() as u64,
                producer_id,
                producer_epoch,
                target_from: target_end.map_err(LinkerError::cluster(Side::Target, "list offsets"))?.offset,
            };
            self.topic.partitions[index].copy = Some(copy);
            self.save().await?;
            self.send(index, copy, &late).await?;
        }
        Ok(())
    }

    /// Finishes a copy whose outcome is unknown.
    async fn repeat(&mut self, index: usize, mut copy: LateCopy) -> Result<(), LinkerError> {
        let late = self.log(index).read(self.topic.partitions[index].next..copy.to, usize::MAX).await?;
        if has_copy(&self.target.client, &self.id(index), &mut copy).await? {
            return self.confirm(index, &late).await;
        }
        // The source may have deleted some of the records since the first attempt.
        let copy = LateCopy { records: late.records.len() as u64, ..copy };
        self.topic.partitions[index].copy = Some(copy);
        self.send(index, copy, &late).await
    }

    async fn send(&mut self, index: usize, copy: LateCopy, late: &LateRecords) -> Result<(), LinkerError> {
        let (id, epoch) = (self.id(index), (copy.producer_id, copy.producer_epoch));
        if !late.records.is_empty()
            && let Err(error) = self.copier.producer.produce(&self.target.client, &id, epoch, late).await
        {
            let is_too_large = matches!(
                error.code(),
                Some(ResponseError::MessageTooLarge | ResponseError::RecordListTooLarge)
            );
            if !is_too_large || late.records.len() == 1 {
                return Err(error);
            }
            *self.copier.rejections.entry(self.name.to_owned()).or_default() += 1;
            self.topic.partitions[index].copy = None;
            return Ok(());
        }
        self.confirm(index, late).await
    }

    /// The copy stays in the journal until no key of a compacted topic ends with an outdated value. A repair needs no entry,
    /// because the target's log shows whether it is still needed.
    async fn confirm(&mut self, index: usize, late: &LateRecords) -> Result<(), LinkerError> {
        let id = self.id(index);
        let mut repairs = 0;
        while self.is_compacted && !late.records.is_empty() {
            let newer =
                Box::pin(late.overtaken_records(&self.target.client, &id, &self.topic.copiers)).await?;
            if newer.records.is_empty() {
                break;
            }
            if repairs == REPAIRS_MAX {
                let problem = format!("applications keep overtaking the repair of outdated keys in {id}");
                return Err(LinkerError::refused(problem, "wait; the service repeats the repair"));
            }
            let epoch = self.next_epoch().await?;
            self.save().await?;
            self.copier.producer.produce(&self.target.client, &id, epoch, &newer).await?;
            self.topic.repaired_keys += newer.records.len() as u64;
            repairs += 1;
        }
        self.topic.confirm_copy(index, self.is_compacted);
        Ok(())
    }

    /// A new epoch begins at sequence number 0, so no batch depends on what the target remembers of an earlier one.
    async fn next_epoch(&mut self) -> Result<(i64, i16), LinkerError> {
        let (id, epoch) = match self.copier.last {
            Some((id, epoch)) if epoch < i16::MAX - 1 => (id, epoch + 1),
            Some(_) | None => {
                let allocated = new_producer(&self.target.client).await;
                let allocated =
                    allocated.map_err(LinkerError::cluster(Side::Target, "allocate a producer ID"))?;
                (allocated.producer_id, allocated.producer_epoch)
            }
        };
        self.copier.last = Some((id, epoch));
        self.topic.copiers.insert(id);
        Ok((id, epoch))
    }

    /// Whether the target already has the first uncopied records of a partition. A replicator from the target to the source looks
    /// the same, and its records would circulate for ever.
    async fn has_dual_writes(&mut self, copying: Copying) -> Result<bool, LinkerError> {
        let now = self.watch.env.elapsed();
        let mut samples_others = copying != Copying::Unasked
            || self.copier.sampled_at.get(self.name).is_none_or(|at| now >= *at + OTHER_PARTITIONS_INTERVAL);
        for index in
            (0..self.topic.partitions.len()).filter(|index| self.topic.partitions[*index].uncopied > 0)
        {
            let mut partitions =
                Vec::from_iter((0..self.target_partitions).filter(|other| samples_others || *other == index));
            partitions.sort_by_key(|other| *other != index);
            partitions.truncate(1 + OTHER_PARTITIONS_MAX);
            if self.compare(index, &partitions).await?.suggests_dual_writes() {
                return Ok(true);
            }
            if std::mem::take(&mut samples_others) {
                self.copier.sampled_at.insert(self.name.to_owned(), now);
            }
        }
        Ok(false)
    }

    /// Compares the first uncopied records of a partition with the records of the same time in `partitions` of the target.
    async fn compare(&self, index: usize, partitions: &[usize]) -> Result<Comparison, LinkerError> {
        let WatchedPartition { next, counted_to, .. } = self.topic.partitions[index];
        let late = self.log(index).read(next..counted_to, COPY_BYTES_MAX).await?;
        let late = Vec::from_iter(late.records.iter().take(SAMPLED_RECORDS).map(sampled));
        let timestamps = || late.iter().map(|record| record.timestamp_ms);
        let Some((first_ms, last_ms)) = timestamps().min().zip(timestamps().max()) else {
            return Ok(Comparison::default());
        };
        let (client, mut others) = (&self.target.client, Vec::new());
        for &other in partitions {
            let (id, mut bytes) = (self.id(other), 0);
            let offsets = offsets_since(
                client,
                &id,
                first_ms.saturating_sub(APART_MS_MAX),
                OffsetSpec::ReadCommittedLatest,
            )
            .await?;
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
        Ok(Comparison::of(&late, &others))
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
