//! The running diff of one family.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use towpath_api::CatchUp;
use towpath_api::outcome::DiffReport;
use towpath_env::Env;
use towpath_env::retry::RetryPolicy;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::evidence::Ledger;
use towpath_linker_base::operation::Operation;
use towpath_linker_base::state::cache::Cache;
use towpath_linker_base::state::journal::Journal;
use towpath_plans::Plan;
use towpath_plans::alarms::{Alarm, AlarmKind, Fix, FixAction};
use towpath_plans::diff::{PartitionProgress, verdict_of};
use towpath_plans::evidence::Body;
use towpath_plans::gates::{DiffObserved, Verdict};
use towpath_plans::model::format_count;
use towpath_wire::client::TopicPartition;

use super::allowance::Allowance;
use super::comparison::{Comparison, ComparisonSpec};
use super::ends::BothEnds;
use super::metrics::DiffMetrics;
use super::numbering::Numbering;
use super::round::UrgentGuard;
use super::state::Partition;
use super::{Readers, verify};
use crate::Mirror;
use crate::limits::budget::delays::Delays;
use crate::translate::Translator;

/// The time between the starts of two rounds. Records that arrive meanwhile are read together.
pub(super) const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// How often an idle diff runs a round even if the mirror reports no progress.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The result of [`Diff::close_tail`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TailReport {
    /// Partitions that have differences, with how many.
    pub differing: BTreeMap<TopicPartition, u64>,
    /// Records compared in the tail.
    pub records: u64,
}

/// The link that a diff checks. The mirror only tells the diff which offsets to compare; the diff reads the
/// records itself.
pub struct ComparedLink {
    pub plan: Arc<Plan>,
    pub source: Cluster,
    pub target: Cluster,
    pub env: Env,
    pub mirror: Arc<Mirror>,
    pub translator: Translator,
    pub journal: Journal,
    pub ledger: Ledger,
}

impl ComparedLink {
    pub(super) fn family(&self) -> &str {
        &self.plan.family
    }
}

/// Compares a family while it is mirrored. One per link.
pub struct Diff {
    pub(super) link: ComparedLink,
    /// Keeps the progress across restarts.
    pub(super) cache: Cache,
    pub(super) comparison: Comparison,
    pub(super) metrics: DiffMetrics,
    pub(super) partitions: Mutex<BTreeMap<TopicPartition, Partition>>,
    /// One comparison at a time.
    pub(super) comparing: tokio::sync::Mutex<()>,
    /// Callers that wait for `comparing` and must not wait long.
    pub(super) urgent: AtomicUsize,
    /// Locked while ranges are written to the evidence.
    pub(super) writing: tokio::sync::Mutex<()>,
    /// Notified when a partition with unwritten ranges has changed.
    pub(super) has_unwritten: tokio::sync::Notify,
    /// Notified when a round has records to compare, which `towpath diff` can cause during the mirror's rest.
    pub(super) has_records: tokio::sync::Notify,
    /// Cancels the round in progress.
    pub(super) current_round: Mutex<CancellationToken>,
    /// By source broker.
    pub(super) allowances: Mutex<BTreeMap<i32, Allowance>>,
    /// Where the rounds have spent their time since the backlog was last measured.
    pub(super) delays: Mutex<Delays>,
    pub(super) catch_up: Mutex<Option<CatchUp>>,
    pub(super) opened_ms: i64,
}

impl Diff {
    /// Resumes from the progress in the cache. Must be called on a tokio runtime.
    ///
    /// # Errors
    /// The cache fails, or librdkafka rejects a cluster's settings.
    pub fn open(link: ComparedLink, cache: Cache, readers: Readers) -> Result<Arc<Diff>, LinkerError> {
        let metrics = DiffMetrics::register(&link.mirror.metrics.registry, link.family())
            .map_err(|error| LinkerError::Bug(format!("metrics of the diff: {error}")))?;
        let spec = ComparisonSpec {
            source: link.source.clone(),
            target: link.target.clone(),
            env: link.env.clone(),
            readers,
            range_offsets: link.plan.diff.range_offsets,
            samples_max: link.plan.diff.samples_max,
            metrics: metrics.clone(),
        };
        let comparison = Comparison::numbered(spec, Numbering::Live(link.mirror.clone()))?;
        let opened_ms = link.env.now_ms();
        Ok(Arc::new(Diff {
            link,
            cache,
            comparison,
            metrics,
            partitions: Mutex::default(),
            comparing: tokio::sync::Mutex::default(),
            urgent: AtomicUsize::new(0),
            writing: tokio::sync::Mutex::default(),
            has_unwritten: tokio::sync::Notify::new(),
            has_records: tokio::sync::Notify::new(),
            current_round: Mutex::default(),
            allowances: Mutex::default(),
            delays: Mutex::default(),
            catch_up: Mutex::default(),
            opened_ms,
        }))
    }

    /// Continuously compares the mirrored records, within the plan's bandwidth, until `stop` is cancelled.
    pub fn run(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let comparing = async {
                tokio::select! {
                    () = self.run_rounds(stop.clone()) => {}
                    () = self.measure_backlog() => {}
                }
            };
            tokio::join!(comparing, self.run_evidence_writer(&stop));
            self.try_write_evidence().await;
        })
    }

    async fn run_rounds(&self, stop: CancellationToken) {
        let env = &self.link.env;
        let mut progress = self.link.mirror.progress();
        let mut delays = RetryPolicy::FOREVER.delays(env);
        while !stop.is_cancelled() {
            progress.mark_unchanged();
            let next_round_at = env.elapsed() + ROUND_INTERVAL;
            let wait = match self.round(None, &stop).await {
                Ok(more) => {
                    delays.reset();
                    if more { Duration::ZERO } else { next_round_at.saturating_sub(env.elapsed()) }
                }
                Err(error) => {
                    self.metrics.errors.inc();
                    tracing::info!(family = self.link.family(), %error, "the diff cannot read records; retrying");
                    delays.next_delay().unwrap_or(IDLE_POLL_INTERVAL)
                }
            };
            self.publish();
            if wait.is_zero() {
                continue;
            }
            let Some(()) = stop.run_until_cancelled(env.sleep(wait)).await else { return };
            tokio::select! {
                () = stop.cancelled() => return,
                () = env.sleep(if self.has_loaded_all() { IDLE_POLL_INTERVAL } else { ROUND_INTERVAL }) => {}
                // The mirror lives as long as the link.
                _ = progress.changed() => {}
            }
        }
    }

    /// Resets the gauges of a diff that has stopped, so that they trigger no alert.
    pub fn rest(&self) {
        let DiffMetrics { differences, uncompared_records, uncompared_ms, .. } = &self.metrics;
        [differences, uncompared_records, uncompared_ms].iter().for_each(|gauge| gauge.set(0));
    }

    /// The current state of the partitions of `topics`, for the gates.
    pub fn observed(&self, topics: &[String]) -> Vec<DiffObserved> {
        let now_ms = self.link.env.now_ms();
        let partitions = self.partitions.lock();
        let mut observed = Vec::new();
        for mirrored in self.link.mirror.partitions() {
            let id = &mirrored.replicator.id;
            if !topics.contains(&id.topic) {
                continue;
            }
            let end = mirrored.replicator.positions_as_source().origin().end;
            let added_ms = mirrored.replicator.added_ms.get().copied().unwrap_or_default();
            let since_ms = added_ms.max(self.opened_ms);
            observed.push(match partitions.get(id) {
                Some(partition) => partition.observed(end, now_ms, since_ms),
                None => DiffObserved {
                    topic: id.topic.clone(),
                    partition: id.partition,
                    verdict: Verdict::Inconclusive,
                    compared_records: 0,
                    differences: 0,
                    compared_through: 0,
                    uncompared_records: end.max(0) as u64,
                    uncompared_ms: (now_ms - since_ms).max(0) as u64,
                },
            });
        }
        observed
    }

    /// What has been compared so far. A partition that was once compared to its end passes while it keeps up.
    pub fn report(&self) -> DiffReport {
        let partitions = self.partitions.lock();
        let ends = self.link.mirror.partitions().into_iter().map(|mirrored| {
            let end = match partitions.get(&mirrored.replicator.id) {
                Some(partition) if partition.checkpoint.reached_ms.is_some() => {
                    partition.checkpoint.progress.through
                }
                _ => mirrored.replicator.positions_as_source().origin().end,
            };
            (mirrored.replicator.id.clone(), end)
        });
        report_of(&self.link.plan, &partitions, &ends.collect(), &BothEnds::new())
    }

    /// The alarm while the diff has found differences.
    pub fn alarm(&self) -> Option<Alarm> {
        let differences: u64 = self
            .partitions
            .lock()
            .values()
            .map(|partition| partition.checkpoint.progress.counts.total())
            .sum();
        if differences == 0 {
            return None;
        }
        let cause = format!("{} between source and target", format_count(differences, "difference"));
        let fix = Fix::with(FixAction::Diff.of(self.link.family()), |command| {
            format!("list the records with {command}")
        });
        Some(Alarm::new(AlarmKind::Differences, cause, fix))
    }

    /// Whether direct writes or halted partitions make the sides differ although the report has no
    /// difference.
    pub fn has_doubts(&self) -> bool {
        !verify::inconclusive_reasons(self).is_empty()
    }

    /// Runs `towpath diff`: compares up to the current high watermarks of the side that is written first.
    /// `from_start` discards earlier results and reads everything again. Progress is reported to `operation`.
    ///
    /// # Errors
    /// A side cannot be read.
    pub fn verify<'a>(
        &'a self,
        from_start: bool,
        operation: &'a Operation,
    ) -> BoxFuture<'a, Result<DiffReport, LinkerError>> {
        Box::pin(async move { verify::verify(self, from_start, operation).await })
    }

    /// As [`Diff::verify`], up to the given offsets of the source, which were the end offsets at `listed_ms`.
    ///
    /// # Errors
    /// A side cannot be read.
    pub async fn verify_through(
        &self,
        ends: &BTreeMap<TopicPartition, i64>,
        listed_ms: i64,
        operation: &Operation,
    ) -> Result<DiffReport, LinkerError> {
        verify::verify_through(self, ends, listed_ms, operation).await
    }

    /// The evidence entry for the comparison up to `ends`, on which a move is based.
    pub fn evidence(&self, ends: &BTreeMap<TopicPartition, i64>) -> Body {
        verify::entry(self, ends, &self.on_both_sides(ends))
    }

    /// Compares each partition up to the given source offset (exclusive), without a bandwidth limit. A move
    /// calls this for the remaining records after it has stopped the group. They must already be mirrored.
    ///
    /// # Errors
    /// A side cannot be read, or does not hold a partition up to its end.
    pub fn close_tail<'a>(
        &'a self,
        ends: &'a BTreeMap<TopicPartition, i64>,
    ) -> BoxFuture<'a, Result<TailReport, LinkerError>> {
        Box::pin(async move {
            let started = self.link.env.elapsed();
            let before = self.records(ends.keys());
            if !self.tail(ends).is_empty() || !self.unsettled(&self.on_both_sides(ends)).is_empty() {
                let _urgent = UrgentGuard::begin(&self.urgent);
                self.current_round.lock().cancel();
                self.compare_tail(ends).await?;
            }
            let partitions = self.partitions.lock();
            let differing = ends.keys().filter_map(|id| {
                let differences = partitions.get(id)?.checkpoint.progress.counts.total();
                (differences > 0).then(|| (id.clone(), differences))
            });
            let differing = differing.collect();
            drop(partitions);
            let records = self.records(ends.keys()).saturating_sub(before);
            let took_ms = (self.link.env.elapsed() - started).as_millis() as u64;
            tracing::info!(family = self.link.family(), records, took_ms, "compared the remaining records");
            Ok(TailReport { differing, records })
        })
    }

    fn records<'a>(&self, ids: impl Iterator<Item = &'a TopicPartition>) -> u64 {
        let partitions = self.partitions.lock();
        ids.filter_map(|id| Some(partitions.get(id)?.checkpoint.progress.records)).sum()
    }

    /// Brings the gauges up to date.
    fn publish(&self) {
        let topics = self.link.mirror.topics();
        let observed = self.observed(&topics.into_iter().collect::<Vec<_>>());
        let sum = |each: fn(&DiffObserved) -> u64| observed.iter().map(each).sum::<u64>() as i64;
        self.metrics.differences.set(sum(|one| one.differences));
        self.metrics.uncompared_records.set(sum(|one| one.uncompared_records));
        let oldest = observed.iter().map(|one| one.uncompared_ms).max().unwrap_or(0);
        self.metrics.uncompared_ms.set(oldest as i64);
    }
}

/// The report over the partitions of `ends`, each with the end that it has to reach. A partition that
/// `both_ends` omits only has to account for the offsets that it has settled.
pub(super) fn report_of(
    plan: &Plan,
    partitions: &BTreeMap<TopicPartition, Partition>,
    ends: &BTreeMap<TopicPartition, i64>,
    both_ends: &BothEnds,
) -> DiffReport {
    let all: Vec<(PartitionProgress, i64)> = ends
        .iter()
        .map(|(id, end)| match partitions.get(id) {
            Some(Partition { checkpoint, .. }) => {
                let account =
                    checkpoint.tally.account(both_ends.get(id).copied().unwrap_or(checkpoint.tally.settled));
                (PartitionProgress { offsets: Some(account), ..checkpoint.progress.clone() }, *end)
            }
            None => (PartitionProgress::new(&id.topic, id.partition, 0, 0), *end),
        })
        .collect();
    DiffReport {
        // The plan of a shared group mirrors nothing, so it leaves nothing to compare.
        verdict: if plan.topics.is_empty() && ends.is_empty() {
            Verdict::Pass
        } else {
            verdict_of(all.iter().map(|(progress, end)| (progress, *end)))
        },
        records: all.iter().map(|(progress, _)| progress.records).sum(),
        differences: all.iter().map(|(progress, _)| progress.counts.total()).sum(),
        partitions: all.into_iter().map(|(progress, _)| progress).collect(),
    }
}
