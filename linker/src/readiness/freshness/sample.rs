//! Samples records on the side that is written first. After a random pause, a long poll at the end of a
//! broker's partitions returns the next batch at the moment when consumers can read it, so the append time
//! needs no broker clock.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::try_join_all;
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::task::JoinSet;
use towpath_env::Problem;
use towpath_linker_base::cluster::offsets;
use towpath_linker_base::error::LinkerError;
use towpath_plans::Side;
use towpath_plans::model::GroupPlan;
use towpath_plans::readiness::FreshnessStage;
use towpath_wire::batch::{Batch, RecordView};
use towpath_wire::client::admin::{OffsetSpec, list_offsets, offset_fetch_all};
use towpath_wire::client::{Client, TopicPartition};

use super::follow::{Query, Sample};
use super::{Freshness, measured_groups};
use crate::readiness::reading::{Offsets, by_leader, poll, records_of};

/// Leaders and the groups' topics are looked up again after this many sampling intervals, or at most after
/// `PERIOD_MAX`.
const INTERVALS_PER_PERIOD: u32 = 15;
const PERIOD_MAX: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_secs(1);
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The partitions of one broker that one poll covers.
const PARTITIONS_MAX: usize = 1_000;
/// The groups take turns, so that the cost does not grow with their number.
const GROUPS_PER_SAMPLE: usize = 4;
/// The records of a batch that are candidates for a sample.
const CANDIDATES_MAX: usize = 32;
/// The budget of a group with a probe does not apply to its commits, which may be as rare as a Flink job's
/// checkpoints.
const PROBED_COMMIT_MS_MAX: u64 = 900_000;
/// No further record is sampled while this many are followed.
const FOLLOWED_MAX: usize = 1_000;

/// Connects to each side on first use.
#[derive(Default)]
pub(super) struct Clients([OnceCell<Client>; 2]);

impl Clients {
    pub async fn of(&self, freshness: &Freshness, side: Side) -> Result<&Client, LinkerError> {
        let connect =
            || async move { Ok(freshness.family.connect(side, "freshness", REQUEST_TIMEOUT).await?.client) };
        self.0[side as usize].get_or_try_init(connect).await
    }
}

/// Offsets that should advance, each with the time since which it has not.
#[derive(Default)]
struct Pinned(BTreeMap<TopicPartition, (i64, i64)>);

impl Pinned {
    /// Replaces the offsets, and returns a partition whose offset has not changed for longer than `limit_ms`.
    fn update(&mut self, offsets: Offsets, now_ms: i64, limit_ms: u64) -> Option<TopicPartition> {
        let since = |(id, offset)| {
            let known = self.0.get(&id).copied().filter(|(known, _)| *known == offset);
            (id, known.unwrap_or((offset, now_ms)))
        };
        self.0 = offsets.into_iter().map(since).collect();
        let overdue_ms = now_ms.saturating_sub_unsigned(limit_ms);
        self.0.iter().find(|(_, (_, since_ms))| *since_ms < overdue_ms).map(|(id, _)| id.clone())
    }
}

struct Sampler<'a> {
    freshness: &'a Arc<Freshness>,
    /// Only for polls: a connection's later requests wait behind a long poll.
    polling: Clients,
    querying: Arc<Clients>,
    /// The topics that each group has committed offsets for.
    consumed: Mutex<BTreeMap<String, BTreeSet<String>>>,
    /// The last stable offset of each partition with an open transaction, and since when it has been there.
    unstable: Mutex<Pinned>,
    /// By group: the same for each partition on which the group is behind, with its committed offset.
    behind: Mutex<BTreeMap<String, Pinned>>,
    turn: AtomicUsize,
    followed: Mutex<JoinSet<()>>,
}

/// Runs until it is dropped.
pub(super) async fn run(freshness: &Arc<Freshness>) {
    let sampler = Sampler {
        freshness,
        polling: Clients::default(),
        querying: Arc::default(),
        consumed: Mutex::default(),
        unstable: Mutex::default(),
        behind: Mutex::default(),
        turn: AtomicUsize::new(0),
        followed: Mutex::default(),
    };
    let mut has_failed = false;
    loop {
        let result = sampler.period().await;
        // One failure is usually a change of leaders.
        if let Err(error) = &result
            && has_failed
        {
            let (message, fix) = error.message_and_fix();
            freshness.set_problem(
                None,
                FreshnessStage::Mirror,
                Some(Problem::new(format!("cannot sample records: {message}"), fix)),
            );
            freshness.family.env().sleep(RETRY).await;
        }
        has_failed = result.is_err();
    }
}

/// What one period of sampling has looked up.
struct Period<'a> {
    origin: Side,
    client: &'a Client,
    until: Duration,
    /// The mean pause between two samples of one broker.
    pause: Duration,
}

impl Sampler<'_> {
    async fn period(&self) -> Result<(), LinkerError> {
        let (family, origin) = (&self.freshness.family, self.freshness.family.origin());
        let client = self.polling.of(self.freshness, origin).await?;
        let leaders = by_leader(&family.topics(client, origin).await?);
        if leaders.is_empty() {
            return Err(LinkerError::Answer {
                side: origin,
                problem: "no partition has a leader".into(),
                fix: "check the brokers".into(),
            });
        }
        self.look_up_topics().await;
        self.check_transactions(client, origin, &leaders.values().flatten().cloned().collect::<Vec<_>>())
            .await?;
        let interval = Duration::from_millis(family.plan.freshness.interval_ms);
        let until = family.env().elapsed() + interval.saturating_mul(INTERVALS_PER_PERIOD).min(PERIOD_MAX);
        let period = Period { origin, client, until, pause: interval.saturating_mul(leaders.len() as u32) };
        let brokers: Vec<_> =
            leaders.into_iter().map(|(leader, ids)| self.sample_broker(&period, leader, ids)).collect();
        try_join_all(brokers).await.map(drop)
    }

    /// An open transaction hides all later records of its partition, which must not pass for an idle one.
    async fn check_transactions(
        &self,
        client: &Client,
        origin: Side,
        ids: &[TopicPartition],
    ) -> Result<(), LinkerError> {
        let ends = offsets(client, origin, ids, OffsetSpec::Latest).await?;
        let mut stable = offsets(client, origin, ids, OffsetSpec::ReadCommittedLatest).await?;
        stable.retain(|id, stable| ends.get(id).is_some_and(|end| *stable < *end));
        let family = &self.freshness.family;
        let pinned =
            self.unstable.lock().update(stable, family.env().now_ms(), family.plan.burst_budget_ms());
        let problem = pinned.map(|id| {
            Problem::new(
                format!("a transaction on {id} has been open for longer than a freshness budget, so later records are not sampled"),
                "end the transaction; kafka-transactions.sh find-hanging lists abandoned ones",
            )
        });
        self.freshness.set_problem(None, FreshnessStage::Commit, problem);
        Ok(())
    }

    async fn look_up_topics(&self) {
        let (freshness, family) = (self.freshness, &self.freshness.family);
        let mut unreachable = None;
        for group in Vec::from_iter(measured_groups(&family.plan)) {
            let (name, side) = (&group.name, family.side_of(&group.name, 0));
            if unreachable == Some(side) {
                continue;
            }
            let committed = async {
                let committed = offset_fetch_all(self.querying.of(freshness, side).await?, name, false).await;
                committed.map_err(LinkerError::cluster(
                    side,
                    format!("fetch the committed offsets of group {name}"),
                ))
            };
            let problem = match committed.await {
                Ok(committed) => {
                    let committed: Offsets =
                        committed.into_iter().map(|(id, committed)| (id, committed.offset)).collect();
                    let stuck = self.stuck(group, side, committed.clone()).await;
                    let topics: BTreeSet<String> = committed
                        .into_keys()
                        .map(|id| id.topic)
                        .filter(|topic| family.plan.mirrors(topic))
                        .collect();
                    let is_blind =
                        topics.is_empty() && group.feature_store.is_none() && group.ranker.is_none();
                    self.consumed.lock().insert(name.clone(), topics);
                    is_blind.then(|| {
                        Problem::new(
                            format!("group {name} has no committed offsets for the family's topics on the {side}"),
                            "start its consumers, give the group a probe, or exempt it with `freshness_budget: 0`",
                        )
                    }).or(stuck)
                }
                Err(error) => {
                    unreachable = error.code().is_none().then_some(side);
                    let (message, fix) = error.message_and_fix();
                    Some(Problem::new(message, fix))
                }
            };
            freshness.set_problem(Some(name), FreshnessStage::Commit, problem);
        }
    }

    /// Samples follow the traffic, so they would hardly ever hit a quiet partition on which the group is
    /// stuck.
    async fn stuck(&self, group: &GroupPlan, side: Side, mut committed: Offsets) -> Option<Problem> {
        let (family, name) = (&self.freshness.family, &group.name);
        committed
            .retain(|id, _| family.plan.mirrors(&id.topic) && family.side_of(name, id.partition) == side);
        let (client, ids) =
            (self.querying.of(self.freshness, side).await.ok()?, Vec::from_iter(committed.keys().cloned()));
        let ends = list_offsets(client, &ids, OffsetSpec::ReadCommittedLatest).await.ok()?;
        // The last offset may be a transaction marker, which some clients never commit.
        committed.retain(|id, offset| matches!(ends.get(id), Some(Ok(end)) if *offset + 1 < end.offset));
        let has_probe = group.feature_store.is_some() || group.ranker.is_some();
        let limit_ms = group.freshness_budget_ms.max(if has_probe { PROBED_COMMIT_MS_MAX } else { 0 });
        let id = self.behind.lock().entry(name.clone()).or_default().update(
            committed,
            family.env().now_ms(),
            limit_ms,
        )?;
        Some(Problem::new(
            format!("group {name} is behind on {id}, and its committed offset there does not advance"),
            "check the consumer of that partition; if the group no longer consumes the topic, delete its offsets",
        ))
    }

    async fn sample_broker(
        &self,
        period: &Period<'_>,
        leader: i32,
        mut ids: Vec<TopicPartition>,
    ) -> Result<(), LinkerError> {
        let (family, env, Period { origin, client, until, pause }) =
            (&self.freshness.family, self.freshness.family.env(), period);
        let is_over = || env.elapsed() >= *until || family.origin() != *origin;
        while !is_over() {
            // Exponential pauses cannot fall into step with a periodic producer or commit, and may be cut
            // short at any time.
            let uniform = (env.random_u64() >> 11) as f64 / (1_u64 << 53) as f64;
            let left = until.saturating_sub(env.elapsed());
            env.sleep(Duration::from_secs_f64(
                (-(1.0 - uniform).ln() * pause.as_secs_f64()).min(left.as_secs_f64()),
            ))
            .await;
            if is_over() {
                break;
            }
            let first = env.random_u64() as usize % ids.len();
            ids.rotate_left(first);
            let mut ends = offsets(
                client,
                *origin,
                &ids[..ids.len().min(PARTITIONS_MAX)],
                OffsetSpec::ReadCommittedLatest,
            )
            .await?;
            let mut batch = None;
            while batch.is_none() && !is_over() {
                // A broker returns the first batch of a response at any size.
                let polled = poll(client, leader, &mut ends, 1)
                    .await
                    .map_err(LinkerError::cluster(*origin, "fetch"))?;
                self.freshness.set_problem(None, FreshnessStage::Mirror, None);
                batch = polled.into_iter().next();
            }
            if let Some((id, batch)) = batch {
                self.take(*origin, &id, &batch).await;
            }
        }
        Ok(())
    }

    /// Follows one record of the batch for each group whose turn it is.
    async fn take(&self, origin: Side, id: &TopicPartition, batch: &Batch) {
        let (freshness, env) = (self.freshness, self.freshness.family.env());
        let (plan, appended_ms) = (&freshness.family.plan, env.now_ms());
        freshness.state.lock().sampled_ms = Some(appended_ms);
        let first = env.random_u64() as usize % batch.record_count().max(1) as usize;
        let records: Vec<RecordView> = records_of(batch).skip(first).take(CANDIDATES_MAX).collect();
        freshness.fields.learn(origin, &id.topic, &records).await;
        let mut groups: Vec<&GroupPlan> = measured_groups(plan).collect();
        let turn = self.turn.fetch_add(GROUPS_PER_SAMPLE, Ordering::Relaxed) % groups.len().max(1);
        groups.rotate_left(turn);
        let mut followed = self.followed.lock();
        while let Some(ended) = followed.try_join_next() {
            if let Some(panic) = ended.err().and_then(|error| error.try_into_panic().ok()) {
                std::panic::resume_unwind(panic);
            }
        }
        let chosen =
            groups.into_iter().filter_map(|group| Some((group, self.choose(group, &id.topic, &records)?)));
        for (group, (record, commits)) in
            chosen.take(GROUPS_PER_SAMPLE.min(FOLLOWED_MAX.saturating_sub(followed.len())))
        {
            let sample = || {
                let event_ms = freshness.fields.event_time_ms(&id.topic, record)?;
                let query = |name: &Option<String>| {
                    name.as_ref().map(|name| self.query(name, &id.topic, record)).transpose()
                };
                let (feature_store, ranker) = (query(&group.feature_store)?, query(&group.ranker)?);
                let (group, id, offset) = (group.clone(), id.clone(), record.offset);
                Ok(Sample {
                    group,
                    origin,
                    id,
                    offset,
                    event_ms,
                    appended_ms,
                    commits,
                    feature_store,
                    ranker,
                })
            };
            let sample: Result<Sample, Problem> = sample();
            freshness.set_problem(Some(&group.name), FreshnessStage::Append, sample.as_ref().err().cloned());
            if let Ok(sample) = sample {
                followed.spawn(sample.follow(freshness.clone(), self.querying.clone()));
            }
        }
    }

    /// The first record that reaches all of the group's stages, and whether the group commits offsets of its
    /// topic.
    fn choose<'r>(
        &self,
        group: &GroupPlan,
        topic: &str,
        records: &'r [RecordView],
    ) -> Option<(&'r RecordView, bool)> {
        let (commits, commits_nothing) = self
            .consumed
            .lock()
            .get(&group.name)
            .map(|topics| (topics.contains(topic), topics.is_empty()))?;
        let names: Vec<&String> = group.feature_store.iter().chain(&group.ranker).collect();
        // An application such as a Flink job may never commit.
        let consumes = commits || (commits_nothing && !names.is_empty());
        let probes = || names.iter().filter_map(|name| self.freshness.probes.get(*name));
        let record = records.iter().find(|record| {
            consumes && record.value.is_some() && probes().all(|probe| probe.selects(topic, record))
        })?;
        Some((record, commits))
    }

    fn query(&self, name: &str, topic: &str, record: &RecordView) -> Result<Query, Problem> {
        let probe = self.freshness.probes.get(name).cloned().ok_or_else(|| {
            Problem::new(
                format!("the service configuration has no probe {name}"),
                "add it under `probes`, and restart the service",
            )
        })?;
        // A copy, so that the sample does not keep its batch in memory.
        Ok(Query { entity: probe.entity(topic, record)?.to_vec(), probe })
    }
}
