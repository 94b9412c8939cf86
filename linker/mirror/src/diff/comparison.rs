//! Compares ranges of partitions between two clusters.
//!
//! First the stored batches of both sides are compared ([`super::stored`]). For the offsets that this leaves,
//! both readers run concurrently and split their records into ranges; ranges with equal digests are done. The
//! other ranges wait until both readers have finished, and are then compared record by record
//! ([`super::inspector`]). Decoded records do not show their transactions, which [`super::transactions`]
//! compares last.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use towpath_env::Env;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::diff::{Difference, OffsetRange, RangeDigest};
use towpath_wire::client::TopicPartition;

use super::bounds;
use super::inspector::Inspector;
use super::jobs::{self, DigestedRange};
use super::metrics::DiffMetrics;
use super::numbering::Numbering;
use super::reader::{PartitionRange, ReadError, Reader, Readers};
use super::session::{ReadOptions, Session};
use super::stored::{NetworkHints, PartitionHints, Remainder};
use super::transactions::UnconfirmedOutcomes;

/// Digests that may wait to be paired.
const DIGESTS_QUEUED_MAX: usize = 1_024;
/// Unequal ranges after which reading stops, to inspect them.
const UNEQUAL_RANGES_MAX: usize = 256;
/// Ranges after an unequal one that may wait for it.
const BUFFERED_RANGES_MAX: usize = 1 << 16;

/// The parameters of [`Comparison::open`].
#[derive(Clone)]
pub struct ComparisonSpec {
    /// The cluster to compare with.
    pub source: Cluster,
    /// The cluster that must hold the same records.
    pub target: Cluster,
    pub env: Env,
    /// Readers of both clusters, shared with other comparisons.
    pub readers: Readers,
    /// Offsets per range digest.
    pub range_offsets: u64,
    /// How many differences of one range are kept together with their records.
    pub samples_max: u64,
    pub metrics: DiffMetrics,
}

/// One difference, with the record's contents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    pub difference: Difference,
    /// The source's record, or the target's if the source has none. `None` beyond `samples_max`.
    pub record: Option<Contents>,
}

/// A record's key and value. `None` is null.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contents {
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
}

/// One outcome about a range. Outcomes of one range come in the order of its offsets, without holes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Compared {
    /// A range was compared.
    Range {
        /// The source's records.
        source: RangeDigest,
        /// The target's records. After compaction, the digests can differ although `found` is empty.
        target: RangeDigest,
        /// A worker sends no outcome that has differences.
        #[serde(skip)]
        found: Vec<Found>,
        /// The stored bytes of the side that has more.
        bytes: u64,
        /// Records that both sides have at the same offset, with the same contents.
        equal: u64,
        /// Whether a side may have records here that the offset map does not pair.
        has_unmapped: bool,
    },
    /// A range that one side no longer holds.
    Expired(OffsetRange),
}

impl Compared {
    pub(super) fn offsets(&self) -> OffsetRange {
        match self {
            Compared::Range { source, .. } => OffsetRange { from: source.from, to: source.to },
            Compared::Expired(range) => *range,
        }
    }
}

/// The bandwidth limit and the cancellation of a comparison.
#[derive(Clone, Debug)]
pub struct ComparisonLimits {
    /// Stored bytes per second from each side; 0: no bound.
    pub bytes_per_s: u64,
    /// Cancels the comparison. Outcomes that were already reported remain valid.
    pub stop: CancellationToken,
}

/// Both sides and their readers. One comparison at a time.
pub struct Comparison {
    pub(super) spec: ComparisonSpec,
    pub(super) numbering: Numbering,
    /// Whether the readers skip aborted records.
    pub(super) reads_committed: bool,
    pub(super) source: Reader,
    pub(super) target: Reader,
    pub(super) partition_hints: Arc<Mutex<PartitionHints>>,
    pub(super) distance: Arc<Mutex<NetworkHints>>,
    /// The partitions with unequal ranges and a partial offset map. An inspection may read the whole log, so it
    /// needs the whole map.
    pub(super) uninspected: Arc<Mutex<BTreeSet<TopicPartition>>>,
}

impl Comparison {
    /// Makes readers where there are none yet; they connect in the background.
    ///
    /// # Errors
    /// librdkafka rejects a cluster's settings.
    pub fn open(spec: ComparisonSpec) -> Result<Comparison, LinkerError> {
        Comparison::numbered(spec, Numbering::default())
    }

    pub(super) fn numbered(spec: ComparisonSpec, numbering: Numbering) -> Result<Comparison, LinkerError> {
        let reads_committed = numbering.is_produced();
        Comparison::with_isolation(spec, numbering, reads_committed)
    }

    fn with_isolation(
        spec: ComparisonSpec,
        numbering: Numbering,
        reads_committed: bool,
    ) -> Result<Comparison, LinkerError> {
        let source = Reader::open(&spec.readers, &spec.source, Side::Source, reads_committed, &spec.env)?;
        let target = Reader::open(&spec.readers, &spec.target, Side::Target, reads_committed, &spec.env)?;
        Ok(Comparison {
            spec,
            numbering,
            reads_committed,
            source,
            target,
            partition_hints: Arc::default(),
            distance: Arc::default(),
            uninspected: Arc::default(),
        })
    }

    /// Compares every range, and calls `report` with the range's index and outcome. Both sides must have
    /// every range up to its end.
    ///
    /// Returns early without an error if it is cancelled, if retention deletes a prefix meanwhile, if many
    /// ranges differ, or after the ranges that were written back. The caller then compares the rest.
    ///
    /// # Errors
    /// A side cannot be read. Outcomes that were already reported remain valid.
    pub async fn compare(
        &self,
        partition_ranges: &[PartitionRange],
        limits: &ComparisonLimits,
        report: &mut (dyn FnMut(usize, Compared) + Send),
    ) -> Result<(), LinkerError> {
        let written_back = partition_ranges.iter().enumerate().filter_map(|(index, range)| {
            let to = range.to.min(self.numbering.committed_before(&range.id));
            (range.from < to).then(|| (index, PartitionRange { to, ..range.clone() }))
        });
        let (indexes, written_back): (Vec<usize>, Vec<PartitionRange>) = written_back.unzip();
        if self.reads_committed || written_back.is_empty() {
            return Box::pin(self.compare_ranges(partition_ranges, limits, report)).await;
        }
        let mut committed = Comparison::with_isolation(self.spec.clone(), self.numbering.clone(), true)?;
        committed.partition_hints = self.partition_hints.clone();
        committed.uninspected = self.uninspected.clone();
        committed.distance = self.distance.clone();
        let mut report = |at: usize, outcome: Compared| report(indexes[at], outcome);
        Box::pin(committed.compare_ranges(&written_back, limits, &mut report)).await
    }

    async fn compare_ranges(
        &self,
        partition_ranges: &[PartitionRange],
        limits: &ComparisonLimits,
        report: &mut (dyn FnMut(usize, Compared) + Send),
    ) -> Result<(), LinkerError> {
        let Remainder { ranges, sampled, corrupt } =
            match self.compare_stored(partition_ranges, limits, report).await {
                Ok(remainder) => remainder,
                Err((_, ReadError::Stopped)) => return Ok(()),
                Err((side, error)) => return Err(error.into_error(side)),
            };
        let (indexes, ranges): (Vec<usize>, Vec<PartitionRange>) = ranges.into_iter().unzip();
        if ranges.is_empty() {
            return corrupt.map_or(Ok(()), Err);
        }
        let mut unconfirmed = BTreeMap::new();
        let mut report_or_keep = |at: usize, outcome: Compared| {
            let index = indexes[at];
            // With `read_committed`, the records themselves show what a consumer receives.
            if self.reads_committed || sampled.contains(&index) {
                return report(index, outcome);
            }
            unconfirmed
                .entry(index)
                .or_insert_with(|| UnconfirmedOutcomes::new(index, &ranges[at]))
                .push(outcome);
        };
        let decoded = self.compare_decoded(&ranges, limits, &mut report_or_keep).await;
        let unconfirmed = unconfirmed.into_values().collect();
        let confirmed = Box::pin(self.confirm_transactions(unconfirmed, limits, report)).await;
        decoded.and(confirmed).and(corrupt.map_or(Ok(()), Err))
    }

    async fn compare_decoded(
        &self,
        partition_ranges: &[PartitionRange],
        limits: &ComparisonLimits,
        report: &mut (dyn FnMut(usize, Compared) + Send),
    ) -> Result<(), LinkerError> {
        let partition_ranges: Arc<[PartitionRange]> = partition_ranges.into();
        let mut matcher = DigestMatcher::new(&partition_ranges);
        let stop_reading = limits.stop.child_token();
        let read = self.read(&partition_ranges, limits, &stop_reading, &mut matcher, report).await;
        match read {
            Ok(()) => {}
            Err((_, ReadError::Stopped)) if limits.stop.is_cancelled() => return Ok(()),
            Err((_, ReadError::Stopped)) => {}
            Err((side, ReadError::OutOfRange)) => {
                return self.expire(side, &partition_ranges, &matcher, report).await;
            }
            Err((side, error)) => return Err(error.into_error(side)),
        }
        let options = ReadOptions {
            numbering: self.numbering.clone(),
            bytes_per_s: limits.bytes_per_s,
            fetched_bytes: self.spec.metrics.fetched_bytes.clone(),
            stop: limits.stop.clone(),
            // Only librdkafka's reading can confirm a difference.
            batch_reader_records: None,
        };
        let inspector = Inspector { comparison: self, options };
        for (index, partition_digests) in matcher.by_partition.into_iter().enumerate() {
            if partition_digests.buffered.is_empty() {
                continue;
            }
            let id = &partition_ranges[index].id;
            if self.numbering.is_partial(id) {
                self.uninspected.lock().insert(id.clone());
                continue;
            }
            match inspector
                .inspect(&partition_ranges[index], &merge_unequal(partition_digests.buffered))
                .await
            {
                Ok(outcomes) => outcomes.into_iter().for_each(|outcome| report(index, outcome)),
                Err((_, ReadError::Stopped)) => return Ok(()),
                Err((side, error)) => return Err(error.into_error(side)),
            }
        }
        Ok(())
    }

    /// Digests both sides at once and pairs the digests.
    async fn read(
        &self,
        partition_ranges: &Arc<[PartitionRange]>,
        limits: &ComparisonLimits,
        stop_reading: &CancellationToken,
        matcher: &mut DigestMatcher,
        report: &mut (dyn FnMut(usize, Compared) + Send),
    ) -> Result<(), (Side, ReadError)> {
        let options = ReadOptions {
            numbering: self.numbering.clone(),
            bytes_per_s: limits.bytes_per_s,
            fetched_bytes: self.spec.metrics.fetched_bytes.clone(),
            stop: stop_reading.clone(),
            batch_reader_records: Some(self.spec.metrics.batch_reader_records.clone()),
        };
        let range_offsets = self.spec.range_offsets;
        let (source_done, mut source_digests) =
            digest_side(&self.source, partition_ranges, range_offsets, &options);
        let (target_done, mut target_digests) =
            digest_side(&self.target, partition_ranges, range_offsets, &options);
        let metrics = &self.spec.metrics;
        let pair = async {
            loop {
                let (side, digested) = tokio::select! {
                    Some(digested) = source_digests.recv() => (Side::Source, digested),
                    Some(digested) = target_digests.recv() => (Side::Target, digested),
                    else => return,
                };
                metrics.read(side, digested.range.records, digested.stored_bytes);
                matcher.take(side, digested, report);
                if matcher.unequal >= UNEQUAL_RANGES_MAX || matcher.buffered >= BUFFERED_RANGES_MAX {
                    stop_reading.cancel();
                }
            }
        };
        let (source, target, ()) = tokio::join!(source_done, target_done, pair);
        // The side that failed has the cause; the other one was only stopped.
        match (source, target) {
            (Err((_, ReadError::Stopped)), target) => target.and(Err((Side::Source, ReadError::Stopped))),
            (source, target) => source.and(target),
        }
    }

    /// Reports the offsets that retention has deleted, after an out-of-range error on `side`.
    async fn expire(
        &self,
        side: Side,
        partition_ranges: &[PartitionRange],
        matcher: &DigestMatcher,
        report: &mut (dyn FnMut(usize, Compared) + Send),
    ) -> Result<(), LinkerError> {
        let ids: Vec<_> = partition_ranges.iter().map(|partition_range| partition_range.id.clone()).collect();
        let starts = bounds::starts(self, &ids).await?;
        let mut any = false;
        for (index, partition_range) in partition_ranges.iter().enumerate() {
            let from = matcher.by_partition[index].reported;
            let start = starts.get(&partition_range.id).copied().unwrap_or(from).min(partition_range.to);
            if start > from {
                any = true;
                report(index, Compared::Expired(OffsetRange { from, to: start }));
            }
        }
        if any {
            Ok(())
        } else {
            Err(LinkerError::Answer {
                side,
                problem: "cannot read an offset that is within the log on both clusters".into(),
                fix: "check the family's partitions with kafka-get-offsets on both clusters".into(),
            })
        }
    }
}

/// Digests one side; a failure stops the other one.
fn digest_side(
    reader: &Reader,
    partition_ranges: &Arc<[PartitionRange]>,
    range_offsets: u64,
    options: &ReadOptions,
) -> (impl Future<Output = Result<(), (Side, ReadError)>>, mpsc::Receiver<DigestedRange>) {
    let (digests, receiver) = mpsc::channel(DIGESTS_QUEUED_MAX);
    let (partition_ranges, options) = (partition_ranges.clone(), options.clone());
    let stop = options.stop.clone();
    let done = async move {
        let digest = move |session: &mut Session| {
            jobs::digest(session, &partition_ranges, range_offsets, &options, &digests)
        };
        let job = reader.run(&stop, digest).await;
        if job.is_err() {
            stop.cancel();
        }
        job.map_err(|error| (reader.side, error))
    };
    (done, receiver)
}

/// The same range of both sides.
#[derive(Debug)]
pub(super) struct DigestPair {
    pub(super) source: DigestedRange,
    pub(super) target: DigestedRange,
}

impl DigestPair {
    fn is_equal(&self) -> bool {
        self.source.range == self.target.range
    }

    pub(super) fn has_unmapped(&self) -> bool {
        self.source.has_unmapped || self.target.has_unmapped
    }

    pub(super) fn stored_bytes(&self) -> u64 {
        self.source.stored_bytes.max(self.target.stored_bytes)
    }

    /// The outcome of two equal ranges.
    pub(super) fn outcome(&self) -> Compared {
        Compared::Range {
            source: self.source.range,
            target: self.target.range,
            found: Vec::new(),
            bytes: self.stored_bytes(),
            equal: self.source.range.records,
            has_unmapped: self.has_unmapped(),
        }
    }
}

/// The digests of one partition that wait for the other side's digest, or for the inspection of an earlier
/// unequal range.
struct PartitionDigests {
    source: VecDeque<DigestedRange>,
    target: VecDeque<DigestedRange>,
    buffered: Vec<DigestPair>,
    /// The offset up to which outcomes were reported.
    reported: i64,
}

struct DigestMatcher {
    by_partition: Vec<PartitionDigests>,
    unequal: usize,
    buffered: usize,
}

impl DigestMatcher {
    fn new(partition_ranges: &[PartitionRange]) -> DigestMatcher {
        let partition_digests = |partition_range: &PartitionRange| PartitionDigests {
            source: VecDeque::new(),
            target: VecDeque::new(),
            buffered: Vec::new(),
            reported: partition_range.from,
        };
        DigestMatcher {
            by_partition: partition_ranges.iter().map(partition_digests).collect(),
            unequal: 0,
            buffered: 0,
        }
    }

    fn take(
        &mut self,
        side: Side,
        digested: DigestedRange,
        report: &mut (dyn FnMut(usize, Compared) + Send),
    ) {
        let index = digested.index;
        let partition_digests = &mut self.by_partition[index];
        match side {
            Side::Source => partition_digests.source.push_back(digested),
            Side::Target => partition_digests.target.push_back(digested),
        }
        while let (Some(_), Some(_)) = (partition_digests.source.front(), partition_digests.target.front()) {
            let (Some(source), Some(target)) =
                (partition_digests.source.pop_front(), partition_digests.target.pop_front())
            else {
                break;
            };
            let pair = DigestPair { source, target };
            let equal = pair.is_equal();
            if equal && partition_digests.buffered.is_empty() {
                partition_digests.reported = pair.source.range.to;
                report(index, pair.outcome());
                continue;
            }
            self.unequal += usize::from(!equal);
            self.buffered += 1;
            partition_digests.buffered.push(pair);
        }
    }
}

/// Ranges that wait for inspection, in order.
pub(super) enum ComparedRun {
    /// An equal range after an unequal one.
    Equal(DigestPair),
    /// Adjacent unequal ranges.
    Unequal(Vec<DigestPair>),
}

impl ComparedRun {
    pub(super) fn unequal(&self) -> Option<&[DigestPair]> {
        match self {
            ComparedRun::Equal(_) => None,
            ComparedRun::Unequal(pairs) => Some(pairs),
        }
    }
}

/// Merges adjacent unequal ranges, so that a record that moved between them is detected as reordered.
fn merge_unequal(pairs: Vec<DigestPair>) -> Vec<ComparedRun> {
    let mut runs = Vec::new();
    for pair in pairs {
        match (pair.is_equal(), runs.last_mut()) {
            (true, _) => runs.push(ComparedRun::Equal(pair)),
            (false, Some(ComparedRun::Unequal(run))) => run.push(pair),
            (false, _) => runs.push(ComparedRun::Unequal(vec![pair])),
        }
    }
    runs
}
