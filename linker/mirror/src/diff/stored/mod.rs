//! Compares what both sides store: fetches their batches in step, and feeds them to a [`Matcher`] for each
//! range.
//!
//! Both sides are fetched concurrently, while the previous responses are compared. This only ever reports
//! equal ranges. From the first range that is not shown to be equal, a partition is left to the comparison of
//! decoded records.

mod distance;
#[cfg(test)]
mod fetch_tests;
mod log;
mod matcher;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::try_join_all;
use towpath_wire::client::{FetchSize, TopicPartition};

pub(super) use self::distance::NetworkHints;
pub(super) use self::log::StoredBatch;
use towpath_linker_base::error::{LinkerError, Side};

use self::matcher::{EqualRange, MatchRules, Matcher, Stop};
use super::bandwidth::Throttle;
use super::batch_reader::{FetchRange, Fetched, FetchedRanges, INITIAL_SIZE, USUAL_PARTITION_BYTES};
use super::comparison::{Compared, Comparison, ComparisonLimits};
use super::inspector::SideError;
use super::reader::{PartitionRange, ReadError, Reader};
use super::session::{SAMPLE_OFFSETS, Session};
use super::tally::SIDES;
use crate::limits::cores;
use crate::maps::Both;

/// Twice as many ranges are read at a time as the previous responses had batches for, and at least this many.
const OPEN_RANGES_MIN: usize = 256;
/// While more bytes than this wait for the other side, only [`DRAINED_RANGES`] of their ranges are read.
const WAITING_BYTES_MAX: u64 = 32 << 20;
const DRAINED_RANGES: usize = 8;
/// How long a partition is only compared by its decoded records after not even its first range was equal.
/// Otherwise every round would fetch a compacted or transactional partition once more.
const SKIP_DURATION: Duration = Duration::from_secs(60);

/// What earlier comparisons have found out about partitions.
#[derive(Default)]
pub(super) struct PartitionHints {
    /// See [`SKIP_DURATION`].
    skipped_until: HashMap<TopicPartition, Duration>,
    /// Remembered so that a failed fetch does not leave such a batch to librdkafka, which may accept it.
    corrupt: HashMap<TopicPartition, CorruptBatch>,
}

struct CorruptBatch {
    /// The source offset at which the batch's range begins.
    from: i64,
    side: Side,
    problem: String,
}

/// What the comparison of stored batches leaves.
#[derive(Default)]
pub(super) struct Remainder {
    /// The offsets that must be decoded, by the index of their range.
    pub(super) ranges: BTreeMap<usize, PartitionRange>,
    /// The indexes of the ranges that were equal to their end, so that only their sample remains.
    pub(super) sampled: BTreeSet<usize>,
    /// A partition cannot be compared any further.
    pub(super) corrupt: Option<LinkerError>,
}

/// A range that is being read.
struct OpenRange {
    index: usize,
    /// The offsets that are not reported yet.
    rest: PartitionRange,
    matcher: Matcher,
    stop: Stop,
    /// Whether a fetch has returned since the matcher ran.
    has_new_batches: bool,
    /// Whether a fetch has failed, so that the range ends with the batches that it has.
    has_fetch_failed: bool,
    /// The bytes that the matcher's last run left.
    waiting_bytes: Both<u64>,
}

/// One partition of a fetch.
struct Request {
    index: usize,
    id: TopicPartition,
    offsets: Range<i64>,
    estimated_bytes: u64,
}

/// What one side returned.
#[derive(Default)]
struct Responses {
    /// By the index of the range.
    ranges: HashMap<usize, Fetched>,
    is_throttled: bool,
    has_timed_out: bool,
    took: Duration,
    round_trip: Duration,
}

impl Comparison {
    /// Reports the equal prefix of each range. The end of the first range is left to librdkafka if a sample
    /// is due.
    pub(super) async fn compare_stored(
        &self,
        ranges: &[PartitionRange],
        limits: &ComparisonLimits,
        report: &mut (dyn FnMut(usize, Compared) + Send),
    ) -> Result<Remainder, SideError> {
        let env = &self.spec.env;
        let mut remainder = Remainder::default();
        let now = env.elapsed();
        self.partition_hints.lock().skipped_until.retain(|_, until| now < *until);
        let mut unopened = 0..ranges.len();
        let (mut open, mut open_max) = (Vec::new(), OPEN_RANGES_MIN);
        let mut throttle = Throttle::new(limits.bytes_per_s);
        let mut wait = Duration::ZERO;
        let mut size = self.distance.lock().fetch_size.unwrap_or(INITIAL_SIZE);
        let has_sample = self.distance.lock().take_sample(now);
        loop {
            while open.len() < open_max
                && let Some(index) = unopened.next()
            {
                if ranges[index].from >= ranges[index].to {
                    continue;
                }
                if self.partition_hints.lock().skipped_until.contains_key(&ranges[index].id) {
                    remainder.ranges.insert(index, ranges[index].clone());
                } else {
                    let sample_offsets = if has_sample && index == 0 { SAMPLE_OFFSETS } else { 0 };
                    open.push(self.open_range(index, &ranges[index], sample_offsets));
                }
            }
            if open.is_empty() {
                return Ok(remainder);
            }
            let is_draining = open.iter().map(OpenRange::all_waiting_bytes).sum::<u64>() > WAITING_BYTES_MAX;
            if is_draining {
                size.forget_distance();
            }
            let [from_source, from_target] = SIDES.map(|side| requests(&open, side, is_draining));
            let fetching = async {
                if !wait.is_zero() {
                    limits.stop.run_until_cancelled(env.sleep(wait)).await;
                }
                if limits.stop.is_cancelled() {
                    return Err((Side::Source, ReadError::Stopped));
                }
                tokio::try_join!(
                    fetch(&self.source, from_source, size, limits),
                    fetch(&self.target, from_target, size, limits),
                )
            };
            let (fetched, compared) = tokio::join!(fetching, self.run_matchers(open, report));
            let (source, target) = fetched?;
            if !source.ranges.is_empty() {
                self.distance.lock().source_round_trip = source.round_trip;
            }
            open = Vec::new();
            for range in compared? {
                if range.stop == Stop::Waiting && !range.has_fetch_failed {
                    open.push(range);
                } else {
                    self.close_range(range, ranges, &mut remainder);
                }
            }
            open_max = OPEN_RANGES_MIN.max(2 * source.ranges.len().max(target.ranges.len()));
            let bytes = Both {
                source: deliver(&mut open, Side::Source, source.ranges),
                target: deliver(&mut open, Side::Target, target.ranges),
            };
            self.spec.metrics.fetched_bytes.fetch_add(bytes.source + bytes.target, Ordering::Relaxed);
            // A side that is throttled decides, although the other one has returned batches.
            let accepted_bytes = match (source.is_throttled, target.is_throttled) {
                (true, true) => bytes.source.min(bytes.target),
                (true, false) => bytes.source,
                (false, true) => bytes.target,
                (false, false) => bytes.source.max(bytes.target),
            };
            size.adapt_to_quota(accepted_bytes, source.is_throttled || target.is_throttled);
            let bytes = bytes.source.max(bytes.target);
            let round_trip = source.round_trip.max(target.round_trip);
            let took = source.took.max(target.took);
            // The next fetch takes about as long, and that time is part of the wait.
            wait = throttle.after(bytes, env).saturating_sub(took);
            if source.has_timed_out || target.has_timed_out {
                // If the network has become slower, a fetch of the same size would time out every time.
                size.forget_distance();
            } else if wait.is_zero() {
                size.adapt_to_distance(bytes, took, round_trip);
            }
            self.distance.lock().fetch_size = Some(size);
        }
    }

    fn open_range(&self, index: usize, range: &PartitionRange, sample_offsets: i64) -> OpenRange {
        let rules = MatchRules {
            range_offsets: self.spec.range_offsets,
            reads_committed: self.reads_committed,
            ignores_timestamp_type: self.numbering.is_produced(),
        };
        let sample_from = range.to - sample_offsets;
        OpenRange {
            index,
            rest: range.clone(),
            matcher: Matcher::new(range, sample_from, self.numbering.of(&range.id), rules),
            stop: Stop::Waiting,
            has_new_batches: false,
            has_fetch_failed: false,
            waiting_bytes: Both::default(),
        }
    }

    /// Compares the new batches without delaying the runtime, and reports the equal ranges.
    async fn run_matchers(
        &self,
        open: Vec<OpenRange>,
        report: &mut (dyn FnMut(usize, Compared) + Send),
    ) -> Result<Vec<OpenRange>, SideError> {
        let (ready, mut open): (Vec<_>, Vec<_>) =
            open.into_iter().partition(|range| range.has_new_batches && range.stop == Stop::Waiting);
        let count = cores::available().min(ready.len());
        let mut shares: Vec<Vec<OpenRange>> = (0..count).map(|_| Vec::new()).collect();
        for (place, range) in ready.into_iter().enumerate() {
            shares[place % count].push(range);
        }
        let mut threads = Vec::new();
        for share in shares {
            threads.push(towpath_env::simulation::spawn_blocking(move || {
                Vec::from_iter(share.into_iter().map(OpenRange::advance))
            }));
        }
        let shares = try_join_all(threads).await.map_err(|error| {
            (Side::Source, LinkerError::Bug(format!("the comparison of stored batches: {error}")).into())
        })?;
        let metrics = &self.spec.metrics;
        for (mut range, equal) in shares.into_iter().flatten() {
            for EqualRange { digest, stored_bytes, undecoded_records } in equal {
                SIDES.into_iter().for_each(|side| metrics.read(side, digest.records, stored_bytes[side]));
                metrics.batch_reader_records.inc_by(2 * digest.records);
                metrics.undecoded_records.inc_by(2 * undecoded_records);
                range.rest.from = digest.to;
                let outcome = Compared::Range {
                    source: digest,
                    target: digest,
                    found: Vec::new(),
                    bytes: stored_bytes.source.max(stored_bytes.target),
                    equal: digest.records,
                    has_unmapped: false,
                };
                report(range.index, outcome);
            }
            open.push(range);
        }
        open.sort_by_key(|range| range.index);
        Ok(open)
    }

    fn close_range(&self, range: OpenRange, ranges: &[PartitionRange], remainder: &mut Remainder) {
        let OpenRange { index, rest, stop, .. } = range;
        let mut partition_hints = self.partition_hints.lock();
        if let Stop::Corrupt { side, offset, problem } = stop {
            let problem = format!("the batch at offset {offset} of {} {problem}", rest.id);
            partition_hints.corrupt.insert(rest.id.clone(), CorruptBatch { from: rest.from, side, problem });
        }
        if let Some(corrupt) = partition_hints.corrupt.get(&rest.id)
            && stop != Stop::Finished
            && rest.from <= corrupt.from
        {
            let fix = "inspect that batch on both clusters; if the target's is wrong, copy the topic again, as in \
                       docs/guides/linking.md#copying-a-topic-again";
            let (side, problem) = (corrupt.side, corrupt.problem.clone());
            remainder.corrupt = Some(LinkerError::Answer { side, problem, fix: fix.into() });
            return;
        }
        if stop == Stop::NeedsDecoding && rest.from == ranges[index].from {
            partition_hints.skipped_until.insert(rest.id.clone(), self.spec.env.elapsed() + SKIP_DURATION);
        }
        if rest.from < rest.to {
            if stop == Stop::Finished {
                remainder.sampled.insert(index);
            }
            remainder.ranges.insert(index, rest);
        }
    }
}

impl OpenRange {
    fn all_waiting_bytes(&self) -> u64 {
        self.waiting_bytes.source + self.waiting_bytes.target
    }

    fn advance(mut self) -> (OpenRange, Vec<EqualRange>) {
        let (equal, stop) = self.matcher.advance();
        self.stop = stop;
        self.has_new_batches = false;
        for side in SIDES {
            self.waiting_bytes[side] = self.matcher.logs[side].buffered_bytes();
        }
        (self, equal)
    }
}

/// What to fetch next from `side`. A side that is well ahead of the other waits.
fn requests(open: &[OpenRange], side: Side, is_draining: bool) -> Vec<Request> {
    let mut ranges: Vec<&OpenRange> = open.iter().collect();
    if is_draining {
        ranges.retain(|range| range.all_waiting_bytes() > 0);
        ranges.truncate(DRAINED_RANGES);
    }
    ranges.retain(|range| {
        range.stop == Stop::Waiting
            && !range.has_fetch_failed
            && range.waiting_bytes[side] < USUAL_PARTITION_BYTES as u64
    });
    let request = |range: &OpenRange| Request {
        index: range.index,
        id: range.rest.id.clone(),
        offsets: range.matcher.logs[side].unfetched(),
        estimated_bytes: range.matcher.logs[side].unfetched_bytes(),
    };
    ranges.into_iter().map(request).filter(|request| !request.offsets.is_empty()).collect()
}

async fn fetch(
    reader: &Reader,
    requests: Vec<Request>,
    size: FetchSize,
    limits: &ComparisonLimits,
) -> Result<Responses, SideError> {
    if requests.is_empty() {
        return Ok(Responses::default());
    }
    let stop = limits.stop.clone();
    let is_limited = limits.bytes_per_s > 0;
    let job = move |session: &mut Session| {
        let client = session
            .client
            .as_ref()
            .ok_or_else(|| LinkerError::Bug("a job of the diff has no client".into()))?;
        let wanted = requests.iter().map(|Request { index, id, offsets, estimated_bytes }| FetchRange {
            index: *index,
            id,
            offsets: offsets.clone(),
            librdkafka_from: offsets.end,
            estimated_bytes: *estimated_bytes,
        });
        session.batch_reader.get_mut().set_background(is_limited);
        let began = session.env.elapsed();
        let FetchedRanges { ranges, is_throttled, has_timed_out } =
            session.batch_reader.get_mut().fetch_stored(client, wanted.collect(), size, &stop)?;
        let round_trip = session.batch_reader.get_mut().round_trip();
        let took = session.env.elapsed().saturating_sub(began);
        Ok(Responses { ranges, is_throttled, has_timed_out, took, round_trip })
    };
    reader.run(&limits.stop, job).await.map_err(|error| (reader.side, error))
}

/// Hands the responses of `side` to their ranges, and returns their stored bytes.
fn deliver(open: &mut [OpenRange], side: Side, mut fetched: HashMap<usize, Fetched>) -> u64 {
    let mut bytes = 0;
    for range in open {
        match fetched.remove(&range.index) {
            Some(Fetched::Batches(batches)) => {
                bytes += batches.iter().map(|batch| batch.view().stored_bytes()).sum::<u64>();
                range.matcher.logs[side].push(batches);
                range.has_new_batches = true;
            }
            Some(Fetched::Undecodable) => range.stop = Stop::NeedsDecoding,
            Some(Fetched::Unavailable) => range.has_fetch_failed = true,
            None => {}
        }
    }
    bytes
}
