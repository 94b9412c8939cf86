//! Samples direct writes, to find a producer that writes each record to both clusters.
//!
//! The sample can miss such a producer in a very busy topic, or among other direct writers, so the fixes of direct
//! writes also name the case.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use towpath_api::Request;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::schedule::PollKind;
use towpath_plans::alarms::Alarm;
use towpath_plans::gates::Risk;
use towpath_plans::topics::dual_writes::{
    APART_MS_MAX, Comparison, DirectWriteState, DualWrites, SampledRecord,
};
use towpath_wire::batch::split;
use towpath_wire::client::admin::{OffsetSpec, list_offsets, read_batches};
use towpath_wire::client::{ClientError, TopicPartition};

use super::Producers;
use crate::sampling::{records_of, sampled};

const TOPIC_CHECKS_PER_POLL: u32 = 6;
/// Few, so that a slow producer soon fills the sample.
const SAMPLED_OFFSETS: i64 = 24;
/// Both limits are for one topic.
const DECIDING_SAMPLES: usize = 2;
const SAMPLES_MAX: usize = 16;
/// A record without a key can be in any partition of the other cluster.
const PARTITIONS_MAX: usize = 16;
const FETCHES_PER_PARTITION_MAX: usize = 2;
/// How long direct writes are still reported after their copy.
const COPIED_FOR_MS: i64 = 600_000;

/// By topic.
pub(super) type Findings = BTreeMap<String, DualWrites>;

/// Offsets of one partition that include direct writes.
struct Sample {
    id: TopicPartition,
    side: Side,
    offsets: Range<i64>,
}

impl Producers {
    pub(super) fn dual_write_alarms(&self) -> Vec<Alarm> {
        let findings = self.dual_writes.lock().clone();
        let alarm =
            |found: &DualWrites| found.alarm(self.link.family(), self.direct_write_state(found, &findings));
        findings.values().map(alarm).collect()
    }

    fn direct_write_state(&self, found: &DualWrites, findings: &Findings) -> DirectWriteState {
        let waiting = self.link.mirror.strays_waiting();
        let is_all_equal =
            |topic: &String| findings.get(topic).is_some_and(|found| found.comparison.is_all_equal());
        if self.link.mirrors_both_ways() || waiting.iter().all(|(id, _, _)| id.topic != found.topic) {
            DirectWriteState::Copied
        } else if waiting.iter().all(|(id, _, _)| is_all_equal(&id.topic)) {
            DirectWriteState::SampledAreEqual
        } else {
            DirectWriteState::Mixed
        }
    }

    /// Blocks a command that would copy the waiting direct writes, if the other cluster has received their records too.
    ///
    /// # Errors
    /// That is the case, or a cluster does not respond.
    pub(super) async fn check_dual_writes(&self, request: &Request) -> Result<(), LinkerError> {
        if request.allows(Risk::DualWrites) || self.link.mirrors_both_ways() {
            return Ok(());
        }
        self.check_no_dual_writes().await
    }

    pub(super) async fn check_no_dual_writes(&self) -> Result<(), LinkerError> {
        let mut findings = Findings::new();
        for (topic, samples) in self.uncopied_samples() {
            if let Some(found) = self.find_dual_writes(&samples).await? {
                findings.insert(topic, found);
            }
        }
        let Some(found) = findings.values().next() else { return Ok(()) };
        let fix = found.fix(self.link.family(), self.direct_write_state(found, &findings));
        Err(LinkerError::overridable(Risk::DualWrites, found.cause(), fix))
    }

    /// Sends no request without direct writes. A failed sample keeps the topic's alarm.
    pub(super) async fn watch_dual_writes(&self) {
        let polls = &self.link.schedule;
        loop {
            let mut by_topic = self.copied_samples();
            by_topic.extend(self.uncopied_samples());
            self.dual_writes.lock().retain(|topic, _| by_topic.contains_key(topic));
            for (topic, samples) in &by_topic {
                match self.find_dual_writes(samples).await {
                    Ok(Some(found)) => {
                        self.dual_writes.lock().insert(topic.clone(), found);
                    }
                    Ok(None) => {
                        self.dual_writes.lock().remove(topic);
                    }
                    Err(error) => tracing::debug!(topic, %error, "cannot sample the direct writes"),
                }
            }
            let checks = if by_topic.is_empty() { 1 } else { TOPIC_CHECKS_PER_POLL };
            polls.next(PollKind::Cluster, polls.topic_check() * checks).await;
        }
    }

    /// By topic, the last and the first waiting direct writes of the partitions, beginning with the one that has the most.
    fn uncopied_samples(&self) -> BTreeMap<String, Vec<Sample>> {
        let mut waiting = self.link.mirror.strays_waiting();
        // A tail can consist of batches that their producers have retried on the target.
        waiting.retain(|(id, side, offsets)| !self.link.mirror.is_in_tail(id, *side, offsets.start));
        waiting.sort_by_key(|(_, _, offsets)| Reverse(offsets.end - offsets.start));
        let mut by_topic: BTreeMap<String, Vec<Sample>> = BTreeMap::new();
        for (id, side, Range { start, end }) in waiting {
            let last = start.max(end - SAMPLED_OFFSETS)..end;
            let first = start..last.start.min(start + SAMPLED_OFFSETS);
            let samples = by_topic.entry(id.topic.clone()).or_default();
            for offsets in [last, first] {
                if !offsets.is_empty() && samples.len() < SAMPLES_MAX {
                    samples.push(Sample { id: id.clone(), side, offsets });
                }
            }
        }
        by_topic
    }

    /// For each topic, the direct writes on the source that were copied last, if that was recently.
    fn copied_samples(&self) -> BTreeMap<String, Vec<Sample>> {
        let since_ms = self.link.env.now_ms() - COPIED_FOR_MS;
        let mut copied = self.link.mirror.last_direct_writes(Side::Source);
        copied.retain(|last| last.copied_ms.is_some_and(|ms| ms >= since_ms));
        copied.retain(|last| !self.link.mirror.is_in_tail(&last.id, Side::Source, last.end - 1));
        copied.sort_by_key(|last| last.copied_ms);
        let mut by_topic = BTreeMap::new();
        for last in copied {
            let offsets = (last.end - SAMPLED_OFFSETS).max(0)..last.end;
            by_topic.insert(last.id.topic.clone(), vec![Sample { id: last.id, side: Side::Source, offsets }]);
        }
        by_topic
    }

    /// `samples` are those of one topic. All of them are read only if one of the first shows dual writes.
    async fn find_dual_writes(&self, samples: &[Sample]) -> Result<Option<DualWrites>, LinkerError> {
        let mut comparison = Comparison::default();
        let mut shown_by = None;
        for (index, sample) in samples.iter().enumerate() {
            if shown_by.is_none() && index >= DECIDING_SAMPLES {
                break;
            }
            let compared = Box::pin(self.compare_sample(sample)).await?;
            comparison.include(compared);
            if compared.shows_dual_writes() {
                shown_by = Some(sample);
            }
        }
        Ok(shown_by.map(|sample| DualWrites {
            topic: sample.id.topic.clone(),
            side: sample.side,
            comparison,
        }))
    }

    async fn compare_sample(&self, sample: &Sample) -> Result<Comparison, LinkerError> {
        let Sample { id, side, .. } = sample;
        let failed = |side| LinkerError::cluster(side, format!("sample the records of {}", id.topic));
        let direct = self.direct_records(sample).await.map_err(failed(*side))?;
        let timestamps = || direct.iter().map(|record| record.timestamp_ms);
        let Some((first_ms, last_ms)) = timestamps().min().zip(timestamps().max()) else {
            return Ok(Comparison::default());
        };
        let period_ms = first_ms.saturating_sub(APART_MS_MAX).max(0)..=last_ms.saturating_add(APART_MS_MAX);
        let others = self.mirrored_records(sample, period_ms).await.map_err(failed(side.other()))?;
        Ok(Comparison::of(&direct, &others))
    }

    async fn direct_records(
        &self,
        Sample { id, side, offsets }: &Sample,
    ) -> Result<Vec<SampledRecord>, ClientError> {
        let Some(mapping) = self.link.mirror.maps.get(id) else { return Ok(Vec::new()) };
        let unmapped = mapping.lock().unmapped(*side, offsets.clone());
        let records = self.read(id, *side, offsets.clone(), |_| true).await?;
        let direct = records.into_iter().filter(|(offset, _)| unmapped.iter().any(|it| it.contains(offset)));
        Ok(direct.map(|(_, record)| record).collect())
    }

    /// The records of this period that the link has mirrored from the other cluster. That excludes its copies of the
    /// sample's own records.
    async fn mirrored_records(
        &self,
        sample: &Sample,
        period_ms: RangeInclusive<i64>,
    ) -> Result<Vec<SampledRecord>, ClientError> {
        let (mirror, side) = (&self.link.mirror, sample.side.other());
        let mut ids = Vec::from_iter(mirror.partitions().iter().map(|placed| placed.replicator.id.clone()));
        ids.retain(|id| id.topic == sample.id.topic);
        ids.sort_by_key(|id| (*id != sample.id, id.partition));
        ids.truncate(PARTITIONS_MAX);
        let mut records = Vec::new();
        for (id, first) in list_offsets(mirror.client(side), &ids, OffsetSpec::At(*period_ms.start())).await?
        {
            let first = first?.offset;
            let Some(mapping) = mirror.maps.get(&id).filter(|_| first >= 0) else { continue };
            let end = mapping.lock().end()[side];
            // Until a producer has moved, this cluster has only copies, and nothing is fetched.
            let leading_copies = mapping.lock().unmapped(side, first..end).into_iter().next();
            let start =
                leading_copies.filter(|copies| copies.start == first).map_or(first, |copies| copies.end);
            let read =
                self.read(&id, side, start..end, |timestamp_ms| period_ms.contains(&timestamp_ms)).await?;
            let mapping = mapping.lock();
            let mirrored =
                read.into_iter().filter(|(offset, _)| mapping.next_unmapped(side, *offset) > *offset);
            records.extend(mirrored.map(|(_, record)| record));
        }
        Ok(records)
    }

    /// The first committed records at `offsets` that have a wanted timestamp, with their offsets.
    async fn read(
        &self,
        id: &TopicPartition,
        side: Side,
        mut offsets: Range<i64>,
        is_wanted: impl Fn(i64) -> bool,
    ) -> Result<Vec<(i64, SampledRecord)>, ClientError> {
        let mut records = Vec::new();
        for _ in 0..FETCHES_PER_PARTITION_MAX {
            let Some(read) = read_batches(self.link.mirror.client(side), id, offsets.clone(), true).await?
            else {
                break;
            };
            let last = split(read.records.clone()).map_while(Result::ok).last();
            // The diff reports a batch that cannot be decoded.
            for record in records_of(read.into_committed()) {
                if offsets.contains(&record.offset) && is_wanted(record.timestamp_ms) {
                    records.push((record.offset, sampled(&record)));
                }
            }
            match last {
                Some(last) if is_wanted(last.max_timestamp_ms()) => offsets.start = last.next_offset(),
                Some(_) | None => break,
            }
        }
        Ok(records)
    }
}
