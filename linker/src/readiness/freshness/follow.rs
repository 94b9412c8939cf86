//! Reads one sampled record, and follows it to the feature store and the ranker of its group.

use std::sync::Arc;
use std::time::Duration;

use towpath_env::Problem;
use towpath_linker_base::error::LinkerError;
use towpath_linker_mirror::arrivals::span_of;
use towpath_plans::model::{GroupPlan, RecordField};
use towpath_plans::readiness::FreshnessStage;
use towpath_plans::readiness::freshness::{Milestone, Trace, between};
use towpath_wire::batch::RecordView;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::first_batch;

use super::Freshness;
use super::clients::Clients;
use super::state::{SharedSample, Unread};
use crate::readiness::probes::Probe;
use crate::readiness::reading::records_of;

/// The records of a batch that are candidates for a sample.
const CANDIDATES_MAX: usize = 32;
/// A stage is polled after this part of its time so far. Its end is taken to be midway between two polls.
const POLL_PART: i64 = 6;
const POLL_MS_MIN: i64 = 25;
/// A drill measures the capacity from the arrivals of the records that it has held, so it needs their times.
const HELD_POLL_MS_MAX: i64 = 250;
/// After this time, a probe that has never found an entity is reported.
const DOUBT_AFTER_MS: i64 = 3_000;
/// A record that the group has not committed is probed for at most this time.
const UNCOMMITTED_MS_MAX: i64 = 3_600_000;

/// What a probe is queried for.
struct Query {
    probe: Arc<Probe>,
    entity: Vec<u8>,
    /// Whether all events of the entity are in the record's partition, and so in order.
    is_ordered: bool,
}

/// One group's sample.
struct Following<'a> {
    freshness: &'a Freshness,
    index: usize,
    group: GroupPlan,
    id: &'a TopicPartition,
    sample: &'a SharedSample,
}

pub(super) async fn run(freshness: Arc<Freshness>, clients: Arc<Clients>, unread: Unread) {
    let read = read(&freshness, &clients, &unread).await;
    if let Ok((records, _)) = &read {
        freshness.fields.learn(unread.origin, &unread.id.topic, records).await;
    }
    let (index, sample) = (unread.group, &unread.sample);
    let group = freshness.state.lock().groups[index].plan.clone();
    let following = Following { freshness: &freshness, index, group, id: &unread.id, sample };
    // The sample must not keep its batch in memory.
    let queries = read.ok().map(|(records, hidden_ms)| following.prepare(&records, hidden_ms));
    if let Some(queries) = &queries {
        freshness.set_problem(
            Some(&following.group.name),
            FreshnessStage::Append,
            queries.as_ref().err().cloned(),
        );
        let is_selected = sample.lock().records > 0;
        freshness.state.lock().groups[index].sampler.count_read(is_selected);
    }
    match queries {
        Some(Ok(queries)) => following.probe_each(queries).await,
        Some(Err(_)) | None => following.hide(),
    }
    sample.lock().has_task = false;
}

/// The chosen record and the next ones of its batch, and by how much their timestamps may be too late.
async fn read(
    freshness: &Freshness,
    clients: &Clients,
    Unread { origin, id, offset, .. }: &Unread,
) -> Result<(Vec<RecordView>, u64), LinkerError> {
    let found = first_batch(clients.of(freshness, *origin).await?, id, *offset, offset + 1).await;
    let found = found.map_err(LinkerError::cluster(*origin, "fetch"))?;
    let Some((_, batch)) = found.filter(|(_, batch)| !batch.is_control()) else { return Ok((Vec::new(), 0)) };
    let records = records_of(&batch).filter(|record| record.offset >= *offset).take(CANDIDATES_MAX).collect();
    Ok((records, span_of(&batch, 0).hidden_ms))
}

fn milestone(trace: &mut Trace, stage: FreshnessStage) -> &mut Milestone {
    if stage == FreshnessStage::FeatureStore { &mut trace.stored } else { &mut trace.served }
}

/// How much longer a record is probed after its time has run out. A missing commit alone does not show that the
/// record is late, because some applications commit rarely.
fn extension_ms(committed: Milestone, probed_ms: i64) -> Option<i64> {
    (committed.is_waiting() && probed_ms < UNCOMMITTED_MS_MAX).then_some(probed_ms / POLL_PART)
}

impl Following<'_> {
    /// The record's event time is unknown, so the sample cannot count as fresh.
    fn hide(&self) {
        self.sample.lock().trace.hidden_ms = u64::from(u32::MAX);
    }

    /// Takes the first record that the group's probes select as the sample, and returns its queries.
    fn prepare(
        &self,
        records: &[RecordView],
        hidden_ms: u64,
    ) -> Result<Vec<(FreshnessStage, Query)>, Problem> {
        let topic = self.id.topic.as_str();
        let mut probes = Vec::new();
        for (stage, name) in [
            (FreshnessStage::FeatureStore, &self.group.feature_store),
            (FreshnessStage::Ranker, &self.group.ranker),
        ] {
            let Some(name) = name else { continue };
            let probe = self.freshness.probes.get(name).ok_or_else(|| {
                Problem::new(
                    format!("the service configuration has no probe {name}"),
                    "add it under `probes`, and restart the service",
                )
            })?;
            probes.push((stage, probe));
        }
        let selected = Vec::from_iter(records.iter().filter(|record| {
            record.value.is_some() && probes.iter().all(|(_, probe)| probe.selects(topic, record))
        }));
        {
            let mut sample = self.sample.lock();
            sample.records = (sample.records * selected.len() as u64).div_ceil(records.len().max(1) as u64);
        }
        let Some(&record) = selected.first() else { return Ok(Vec::new()) };
        let fields = &self.freshness.fields;
        let event_ms = fields.event_time_ms(topic, record)?;
        {
            let trace = &mut self.sample.lock().trace;
            trace.event_ms = event_ms;
            trace.hidden_ms = if *fields.event_time() == RecordField::Timestamp { hidden_ms } else { 0 };
        }
        let mut queries = Vec::new();
        for (stage, probe) in probes {
            let entity = probe.entity(topic, record)?.to_vec();
            let is_ordered =
                *probe.entity_field() == RecordField::Key || record.key.as_deref() == Some(entity.as_slice());
            queries.push((stage, Query { probe: probe.clone(), entity, is_ordered }));
        }
        Ok(queries)
    }

    /// The ranker is queried only after the feature store has the event, which spares it requests that must
    /// fail.
    async fn probe_each(self, queries: Vec<(FreshnessStage, Query)>) {
        for (stage, query) in queries {
            if !self.probe(&query, stage).await {
                return;
            }
        }
    }

    /// Returns whether the record has arrived. A query that fails says nothing about the record.
    async fn probe(&self, query: &Query, stage: FreshnessStage) -> bool {
        let (env, probe) = (self.freshness.family.env(), &query.probe);
        let report =
            |problem: Option<Problem>| self.freshness.set_problem(Some(&self.group.name), stage, problem);
        let (event_ms, mut until_ms) = {
            let sample = self.sample.lock();
            (sample.trace.event_ms, sample.until_ms)
        };
        let began_ms = env.now_ms();
        let mut missed_ms = 0;
        loop {
            let sent_ms = env.now_ms();
            let mut part = POLL_PART;
            match probe.has_event(&query.entity, event_ms).await {
                Ok(has_event) => {
                    let found_ms = env.now_ms();
                    let doubt = probe.doubt();
                    if doubt.is_none() || sent_ms - began_ms >= DOUBT_AFTER_MS {
                        report(doubt.clone());
                    }
                    let is_overtaken = has_event && self.is_overtaken(query, event_ms).await;
                    if !has_event {
                        missed_ms = sent_ms;
                    }
                    let trace = &mut self.sample.lock().trace;
                    if doubt.is_none() {
                        milestone(trace, stage).not_before(missed_ms);
                        trace.served.not_before(missed_ms);
                    }
                    if is_overtaken {
                        return false;
                    }
                    if has_event {
                        milestone(trace, stage).arrive(found_ms);
                        return true;
                    }
                }
                Err(problem) => {
                    report(Some(problem));
                    part = 1;
                }
            }
            let now_ms = env.now_ms();
            let is_held = self.freshness.state.lock().groups[self.index].is_held;
            if now_ms >= until_ms {
                let mut sample = self.sample.lock();
                let more_ms = extension_ms(sample.trace.committed, now_ms - began_ms);
                let Some(more_ms) = more_ms.or(is_held.then_some(HELD_POLL_MS_MAX)) else {
                    return false;
                };
                until_ms = now_ms + more_ms;
                sample.until_ms = until_ms;
            }
            let mut pause_ms = ((now_ms - began_ms) / part).min(until_ms - now_ms).max(POLL_MS_MIN);
            if is_held && part == POLL_PART {
                pause_ms = pause_ms.min(HELD_POLL_MS_MAX);
            }
            env.sleep(Duration::from_millis(pause_ms as u64)).await;
        }
    }

    /// Whether the store shows only a newer event of the entity, which may come from another partition while
    /// the group is late on this one.
    async fn is_overtaken(&self, query: &Query, event_ms: i64) -> bool {
        if query.is_ordered || !self.is_partition_late() {
            return false;
        }
        query.probe.has_event(&query.entity, event_ms + 1).await.unwrap_or(true)
    }

    /// Whether the partition's oldest uncommitted record has waited for a budget longer than the usual commit.
    fn is_partition_late(&self) -> bool {
        let state = self.freshness.state.lock();
        let Some(partition) = state.partitions.get(self.id) else { return false };
        let Some(cursor) = partition.cursors.get(&self.index) else { return false };
        let Some(oldest_ms) = partition.timeline.event_ms(cursor.committed()) else { return false };
        let waited_ms = between(oldest_ms, self.freshness.family.env().now_ms());
        let Some(excess_ms) = waited_ms.checked_sub(self.group.freshness_budget_ms) else { return false };
        let usual = state.groups[self.index].committed[cursor.side() as usize].counted().total();
        excess_ms > usual.map_or(0, |usual| 2 * usual.p50_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_probed_until_the_group_has_committed_it() {
        assert_eq!(extension_ms(Milestone::After(0), 120_000), Some(20_000));
        assert_eq!(extension_ms(Milestone::After(0), UNCOMMITTED_MS_MAX), None);
        for committed in [Milestone::at(5), Milestone::Absent] {
            assert_eq!(extension_ms(committed, 12_000), None);
        }
    }
}
