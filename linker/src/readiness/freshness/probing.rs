//! A commit does not prove that a group has processed a record, and a batch header has no custom event time. Each
//! sample therefore has a task that fetches its record, and queries the group's feature store and then its ranker
//! until they have the event.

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
use super::state::{PendingFetch, SharedSample, UNKNOWN_AGE_MS};
use crate::readiness::probes::Probe;
use crate::readiness::reading::records_of;

const CANDIDATES_MAX: usize = 32;
/// The pause between two queries is the time so far divided by this. A stage is assumed to end midway between two.
const PAUSE_DIVISOR: i64 = 6;
const PAUSE_MS_MIN: i64 = 25;
/// A drill measures the capacity from the arrivals of the records that it has held, so it needs their times.
const HELD_PAUSE_MS_MAX: i64 = 250;
/// After this time, a probe that has never found an entity is reported.
const REPORT_NEVER_FOUND_MS: i64 = 3_000;
/// A record that the group has not committed is probed for at most this time.
const UNCOMMITTED_MS_MAX: i64 = 3_600_000;

/// The chosen record and the next ones of its batch.
#[derive(Default)]
struct Candidates {
    records: Vec<RecordView>,
    /// The records may be older than their timestamps by this much.
    hidden_ms: u64,
}

struct ProbeQuery {
    stage: FreshnessStage,
    probe: Arc<Probe>,
    entity: Vec<u8>,
    /// Whether all events of the entity are in the record's partition, and so in order.
    is_ordered: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ProbeDelay {
    AfterMiss,
    AfterError,
}

impl ProbeDelay {
    fn pause_ms(self, probed_ms: i64, remaining_ms: i64, is_held: bool) -> i64 {
        let backoff_ms = match self {
            ProbeDelay::AfterMiss => probed_ms / PAUSE_DIVISOR,
            ProbeDelay::AfterError => probed_ms,
        };
        let pause_ms = backoff_ms.min(remaining_ms).max(PAUSE_MS_MIN);
        if is_held && self == ProbeDelay::AfterMiss { pause_ms.min(HELD_PAUSE_MS_MAX) } else { pause_ms }
    }
}

struct SampleTask<'a> {
    freshness: &'a Freshness,
    group_index: usize,
    group: GroupPlan,
    id: &'a TopicPartition,
    sample: &'a SharedSample,
}

pub(super) async fn run(freshness: Arc<Freshness>, clients: Arc<Clients>, fetch: PendingFetch) {
    let fetched = fetch_candidates(&freshness, &clients, &fetch).await;
    if let Ok(candidates) = &fetched {
        freshness.fields.learn(fetch.origin, &fetch.id.topic, &candidates.records).await;
    }
    let group_index = fetch.group_index;
    let group = freshness.state.lock().groups[group_index].plan.clone();
    let task = SampleTask { freshness: &freshness, group_index, group, id: &fetch.id, sample: &fetch.sample };
    // This drops the candidates, so that their batch does not stay in memory during the queries.
    let queries = fetched.ok().map(|candidates| task.select_record(&candidates));
    if let Some(queries) = &queries {
        let problem = queries.as_ref().err().cloned();
        freshness.set_problem(Some(&task.group.name), FreshnessStage::Append, problem);
        let is_selected = fetch.sample.lock().records > 0;
        freshness.state.lock().groups[group_index].sampler.selected_share.record(is_selected);
    }
    match queries {
        Some(Ok(queries)) => task.probe_in_order(queries).await,
        Some(Err(_)) | None => task.mark_event_time_unknown(),
    }
    fetch.sample.lock().has_task = false;
}

async fn fetch_candidates(
    freshness: &Freshness,
    clients: &Clients,
    PendingFetch { origin, id, offset, .. }: &PendingFetch,
) -> Result<Candidates, LinkerError> {
    let found = first_batch(clients.of(freshness, *origin).await?, id, *offset, offset + 1).await;
    let found = found.map_err(LinkerError::cluster(*origin, "fetch"))?;
    let Some((_, batch)) = found.filter(|(_, batch)| !batch.is_control()) else {
        return Ok(Candidates::default());
    };
    let records = records_of(&batch).filter(|record| record.offset >= *offset).take(CANDIDATES_MAX).collect();
    Ok(Candidates { records, hidden_ms: span_of(&batch, 0).hidden_ms })
}

fn milestone(trace: &mut Trace, stage: FreshnessStage) -> &mut Milestone {
    if stage == FreshnessStage::FeatureStore { &mut trace.stored } else { &mut trace.served }
}

/// How much longer a record is probed after its deadline. A missing commit alone does not show that the record is
/// late, because some applications commit rarely.
fn extension_ms(committed: Milestone, probed_ms: i64) -> Option<i64> {
    (committed.is_waiting() && probed_ms < UNCOMMITTED_MS_MAX).then_some(probed_ms / PAUSE_DIVISOR)
}

impl SampleTask<'_> {
    fn mark_event_time_unknown(&self) {
        self.sample.lock().trace.hidden_ms = UNKNOWN_AGE_MS;
    }

    /// Makes the first candidate that the group's probes select the sample's record, and returns its queries.
    fn select_record(&self, candidates: &Candidates) -> Result<Vec<ProbeQuery>, Problem> {
        let Candidates { records, hidden_ms } = candidates;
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
            // The sample represents only the selected share of its records.
            let mut sample = self.sample.lock();
            sample.records = (sample.records * selected.len() as u64).div_ceil(records.len().max(1) as u64);
        }
        let Some(&record) = selected.first() else { return Ok(Vec::new()) };
        let fields = &self.freshness.fields;
        let event_ms = fields.event_time_ms(topic, record)?;
        {
            let trace = &mut self.sample.lock().trace;
            trace.event_ms = event_ms;
            trace.hidden_ms = if *fields.event_time() == RecordField::Timestamp { *hidden_ms } else { 0 };
        }
        let mut queries = Vec::new();
        for (stage, probe) in probes {
            let entity = probe.entity(topic, record)?.to_vec();
            let is_ordered =
                *probe.entity_field() == RecordField::Key || record.key.as_deref() == Some(entity.as_slice());
            queries.push(ProbeQuery { stage, probe: probe.clone(), entity, is_ordered });
        }
        Ok(queries)
    }

    /// The ranker cannot have an event before the feature store has it, so earlier queries would only add load.
    async fn probe_in_order(self, queries: Vec<ProbeQuery>) {
        for query in queries {
            if !self.wait_for_event(&query).await {
                return;
            }
        }
    }

    /// Repeats the query, and returns whether the event has arrived. A failed query says nothing about the event.
    async fn wait_for_event(&self, query: &ProbeQuery) -> bool {
        let env = self.freshness.family.env();
        let report = |problem: Option<Problem>| {
            self.freshness.set_problem(Some(&self.group.name), query.stage, problem)
        };
        let event_ms = self.sample.lock().trace.event_ms;
        let began_ms = env.now_ms();
        let mut last_miss_ms = 0;
        loop {
            let sent_ms = env.now_ms();
            let delay = match query.probe.has_event(&query.entity, event_ms).await {
                Ok(has_event) => {
                    let received_ms = env.now_ms();
                    // A probe that has never found an entity may be misconfigured, so its misses prove nothing.
                    let never_found = query.probe.doubt();
                    if never_found.is_none() || sent_ms - began_ms >= REPORT_NEVER_FOUND_MS {
                        report(never_found.clone());
                    }
                    let is_overtaken = has_event && self.is_overtaken(query, event_ms).await;
                    if !has_event {
                        last_miss_ms = sent_ms;
                    }
                    let trace = &mut self.sample.lock().trace;
                    if never_found.is_none() {
                        milestone(trace, query.stage).not_before(last_miss_ms);
                        trace.served.not_before(last_miss_ms);
                    }
                    if is_overtaken {
                        return false;
                    }
                    if has_event {
                        milestone(trace, query.stage).arrive(received_ms);
                        return true;
                    }
                    ProbeDelay::AfterMiss
                }
                Err(problem) => {
                    report(Some(problem));
                    ProbeDelay::AfterError
                }
            };
            let now_ms = env.now_ms();
            let probed_ms = now_ms - began_ms;
            let is_held = self.freshness.state.lock().groups[self.group_index].is_held;
            let Some(deadline_ms) = self.extend_deadline(now_ms, probed_ms, is_held) else { return false };
            let pause_ms = delay.pause_ms(probed_ms, deadline_ms - now_ms, is_held);
            env.sleep(Duration::from_millis(pause_ms as u64)).await;
        }
    }

    /// Returns the sample's deadline; `None` if it has passed, and the record is neither uncommitted nor held.
    fn extend_deadline(&self, now_ms: i64, probed_ms: i64, is_held: bool) -> Option<i64> {
        let mut sample = self.sample.lock();
        if now_ms >= sample.deadline_ms {
            let held_extension_ms = is_held.then_some(HELD_PAUSE_MS_MAX);
            sample.deadline_ms =
                now_ms + extension_ms(sample.trace.committed, probed_ms).or(held_extension_ms)?;
        }
        Some(sample.deadline_ms)
    }

    /// Whether the store shows only a newer event of the entity, which may come from another partition while
    /// the group is late on this one.
    async fn is_overtaken(&self, query: &ProbeQuery, event_ms: i64) -> bool {
        if query.is_ordered || !self.is_partition_late() {
            return false;
        }
        query.probe.has_event(&query.entity, event_ms + 1).await.unwrap_or(true)
    }

    /// Whether the partition's oldest uncommitted record exceeds the budget by more than twice the median commit time.
    fn is_partition_late(&self) -> bool {
        let state = self.freshness.state.lock();
        let Some(partition) = state.partitions.get(self.id) else { return false };
        let Some(cursor) = partition.cursors.get(&self.group_index) else { return false };
        let Some(oldest_ms) = partition.timeline.event_ms(cursor.committed()) else { return false };
        let waited_ms = between(oldest_ms, self.freshness.family.env().now_ms());
        let Some(excess_ms) = waited_ms.checked_sub(self.group.freshness_budget_ms) else { return false };
        let usual = state.groups[self.group_index].committed[cursor.side() as usize].counted().total();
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
