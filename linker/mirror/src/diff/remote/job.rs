//! Compares ranges in a worker. The comparison is the state of a channel, whose jobs collect its outcomes, so
//! that a long round shows its progress and a cancelled round keeps it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::Registry;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;
use towpath_linker_base::error::LinkerError;
use towpath_wire::client::TopicPartition;

use crate::diff::comparison::{Compared, Comparison, ComparisonLimits, ComparisonSpec};
use crate::diff::metrics::{DiffMetrics, ReadCounts};
use crate::diff::numbering::{Numbering, NumberingExcerpt};
use crate::diff::reader::{PartitionRange, Readers};
use crate::diff::stored::{NetworkHints, PartitionHints};
use crate::maps::Both;
use crate::workers::job::{ClusterRef, Context, Failure, Job};

pub(in crate::diff) const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// What every job of a family's diff needs.
#[derive(Serialize, Deserialize)]
pub(in crate::diff) struct JobSetup {
    pub family: String,
    /// Distinguishes the links of one family.
    pub opened_ms: i64,
    pub clusters: Both<ClusterRef>,
    pub range_offsets: u64,
    pub bytes_per_s: u64,
}

/// The reads of one comparison in a worker. They stop when this is dropped.
pub(in crate::diff) struct WorkerReads {
    pub spec: ComparisonSpec,
    pub limits: ComparisonLimits,
    /// When the bandwidth limit allows further reads, at the latest.
    throttled_until: Mutex<Duration>,
    _stop: DropGuard,
}

impl WorkerReads {
    pub fn begin(setup: &JobSetup, context: &Context) -> Result<WorkerReads, Failure> {
        let spec = ComparisonSpec {
            source: context.cluster(&setup.clusters.source)?,
            target: context.cluster(&setup.clusters.target)?,
            env: context.env().clone(),
            readers: Readers::clone(&context.shared::<Readers>()),
            range_offsets: setup.range_offsets,
            // The service reads the samples of differences itself.
            samples_max: 0,
            metrics: DiffMetrics::register(&Registry::new(), &setup.family).map_err(Failure::bug)?,
        };
        let stop = CancellationToken::new();
        let limits = ComparisonLimits { bytes_per_s: setup.bytes_per_s, stop: stop.clone() };
        Ok(WorkerReads { spec, limits, throttled_until: Mutex::default(), _stop: stop.drop_guard() })
    }

    /// Reports progress if bytes have arrived since the last call, or if the bandwidth limit explains why not.
    pub fn report(&self, context: &Context) {
        let bytes = self.spec.metrics.fetched_bytes.swap(0, Ordering::Relaxed);
        context.count_read(bytes);
        let now = context.env().elapsed();
        let wait = Duration::from_secs(bytes.checked_div(self.limits.bytes_per_s).unwrap_or(0));
        let mut throttled_until = self.throttled_until.lock();
        if bytes > 0 || now < *throttled_until {
            *throttled_until = (now + wait).max(*throttled_until);
            context.report_progress();
        }
    }
}

/// The first job of a channel has the request. Each job ends when there are outcomes to return.
#[derive(Serialize, Deserialize)]
pub(crate) struct CompareJob(pub(super) Option<Request>);

#[derive(Serialize, Deserialize)]
pub(super) struct Request {
    pub setup: JobSetup,
    pub ranges: Vec<PartitionRange>,
    pub numbering: NumberingExcerpt,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct CompareOutput {
    /// With the indexes of their ranges. None has a difference.
    pub(super) outcomes: Vec<(usize, Compared)>,
    /// The totals of this comparison so far.
    pub(super) counts: ReadCounts,
    pub(super) end: Option<End>,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct End {
    /// The indexes of the ranges whose outcomes end before a difference.
    pub differing: BTreeSet<usize>,
    /// See `Comparison::uninspected`.
    pub uninspected: BTreeSet<TopicPartition>,
    pub source_round_trip: Option<Duration>,
    pub failure: Option<Failure>,
}

/// The outcomes of each range that precede its first difference.
#[derive(Default)]
struct EqualPrefixes {
    outcomes: Vec<(usize, Compared)>,
    differing: BTreeSet<usize>,
}

impl EqualPrefixes {
    fn push(&mut self, index: usize, outcome: Compared) {
        if matches!(&outcome, Compared::Range { found, .. } if !found.is_empty()) {
            self.differing.insert(index);
        }
        if !self.differing.contains(&index) {
            self.outcomes.push((index, outcome));
        }
    }
}

/// What a family's comparisons in this worker pass on to the next one.
struct FamilyHints {
    opened_ms: i64,
    partition_hints: Arc<Mutex<PartitionHints>>,
    distance: Arc<Mutex<NetworkHints>>,
}

struct Running {
    reads: WorkerReads,
    comparison: Arc<Comparison>,
    prefixes: Arc<Mutex<EqualPrefixes>>,
    task: AbortOnDropHandle<Result<(), LinkerError>>,
}

impl Running {
    fn begin(Request { setup, ranges, numbering }: Request, context: &Context) -> Result<Running, Failure> {
        let reads = WorkerReads::begin(&setup, context)?;
        let mut comparison = Comparison::numbered(reads.spec.clone(), Numbering::from_excerpt(numbering)?)?;

        let families = context.shared::<Mutex<BTreeMap<String, FamilyHints>>>();
        let mut families = families.lock();
        let hints = families.remove(&setup.family).filter(|hints| hints.opened_ms == setup.opened_ms);
        let hints = hints.unwrap_or_else(|| FamilyHints {
            opened_ms: setup.opened_ms,
            partition_hints: Arc::default(),
            distance: Arc::default(),
        });
        comparison.partition_hints = hints.partition_hints.clone();
        comparison.distance = hints.distance.clone();
        families.insert(setup.family, hints);

        let comparison = Arc::new(comparison);
        let prefixes = Arc::new(Mutex::new(EqualPrefixes::default()));
        let task = tokio::spawn({
            let comparison = comparison.clone();
            let prefixes = prefixes.clone();
            let limits = reads.limits.clone();
            async move {
                let mut report = |index: usize, outcome: Compared| prefixes.lock().push(index, outcome);
                comparison.compare(&ranges, &limits, &mut report).await
            }
        });
        Ok(Running { reads, comparison, prefixes, task: AbortOnDropHandle::new(task) })
    }

    fn end(&self, result: Result<(), LinkerError>) -> End {
        if let Err(error) = &result {
            tracing::info!(kind = CompareJob::KIND, %error, "a job has failed");
        }
        End {
            differing: self.prefixes.lock().differing.clone(),
            uninspected: self.comparison.uninspected.lock().clone(),
            source_round_trip: Some(self.comparison.distance.lock().source_round_trip),
            failure: result.err().map(Failure::from),
        }
    }
}

impl Job for CompareJob {
    const KIND: &'static str = "compare";
    type Output = CompareOutput;

    async fn run(self, mut context: Context) -> Result<CompareOutput, Failure> {
        let running = match self.0 {
            Some(request) => Some(Running::begin(request, &context)?),
            None => context.take_channel::<Running>().await,
        };
        let mut running = running.ok_or_else(|| Failure::bug("no comparison is in progress"))?;
        loop {
            let joined = timeout(REPORT_INTERVAL, &mut running.task).await.ok();
            let end = joined.transpose().map_err(Failure::bug)?.map(|result| running.end(result));
            running.reads.report(&context);
            let outcomes = std::mem::take(&mut running.prefixes.lock().outcomes);
            if end.is_none() && outcomes.is_empty() {
                continue;
            }
            let counts = running.reads.spec.metrics.read_counts();
            if end.is_none() {
                context.pass_channel(running);
            }
            return Ok(CompareOutput { outcomes, counts, end });
        }
    }
}

#[cfg(test)]
mod tests {
    use towpath_plans::diff::{Difference, DifferenceKind, DigestKind, RangeDigest};

    use super::*;
    use crate::diff::comparison::Found;

    fn outcome(from: i64, found: Vec<Found>) -> Compared {
        let source =
            RangeDigest { from, to: from + 1, records: 1, digest: [1; 32], kind: DigestKind::Records };
        Compared::Range { source, target: source, found, bytes: 1, equal: 1, has_unmapped: false }
    }

    #[test]
    fn a_worker_returns_nothing_from_the_first_difference_of_a_range_on() {
        let missing =
            Found { difference: Difference { offset: 1, kind: DifferenceKind::Missing }, record: None };
        let mut prefixes = EqualPrefixes::default();
        prefixes.push(0, outcome(0, vec![]));
        prefixes.push(0, outcome(1, vec![missing]));
        prefixes.push(0, outcome(2, vec![]));
        prefixes.push(1, outcome(5, vec![]));
        assert_eq!(prefixes.outcomes, [(0, outcome(0, vec![])), (1, outcome(5, vec![]))]);
        assert_eq!(prefixes.differing, BTreeSet::from([0]));
    }
}
