//! Inspects ranges whose digests differ: they are read again, narrowed down and compared record by record.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::diff::{
    Bisection, CompactedDiff, Difference, DifferenceKind, OffsetRange, RangeDigest, Record, Unsorted,
    compare, compare_common,
};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::OffsetSpec;

use super::comparison::{Compared, ComparedRun, Comparison, Contents, DigestPair, Found};
use super::latest::LatestRecords;
use super::reader::{PartitionRange, ReadError, Reader};
use super::session::{ReadOptions, Session};
use super::{bounds, jobs, topics};
use crate::maps::Both;

/// Bytes of keys and values of both sides that are buffered to be compared record by record.
const WINDOW_BYTES_MAX: u64 = 64 << 20;
/// The limit on keys of a compacted topic in one scan; each takes about 200 bytes. More keys take several
/// scans.
const KEYS_MAX: usize = 1 << 20;
/// How long another writer's open transaction is waited for.
const OPEN_TRANSACTION_TIMEOUT: Duration = Duration::from_secs(2);
const TRANSACTION_POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) type SideError = (Side, ReadError);

/// Inspects unequal ranges for a comparison.
pub(super) struct Inspector<'a> {
    pub(super) comparison: &'a Comparison,
    pub(super) options: ReadOptions,
}

/// What comparing an unequal range record by record found.
struct Finding {
    range: OffsetRange,
    differences: Vec<Difference>,
    /// Records by offset, for samples: the source's where it has one.
    sampled: BTreeMap<i64, Contents>,
    /// The keys of records that only one side has; only on compacted topics.
    one_sided: HashSet<[u8; 32]>,
    /// The highest offset of those records.
    last_one_sided: Option<i64>,
    /// The number of records of each side that the other side lacks or has altered; only on compacted topics.
    unequal: Both<u64>,
}

impl Inspector<'_> {
    /// Inspects the unequal ranges of one partition range; the outcomes cover all of its ranges, in order.
    pub(super) async fn inspect(
        &self,
        partition_range: &PartitionRange,
        ranges: &[ComparedRun],
    ) -> Result<Vec<Compared>, SideError> {
        let id = &partition_range.id;
        let compacted = self.is_compacted(&id.topic).await?;
        // This is checked first, because a reader that stopped at an open transaction has missed the later
        // records.
        if let Some(ComparedRun::Unequal(last)) =
            ranges.iter().rfind(|compared_run| compared_run.unequal().is_some())
        {
            self.check_both_reach(id, range_of(last)?.to).await?;
        }
        let mut findings = Vec::new();
        for unequal in ranges.iter().filter_map(ComparedRun::unequal) {
            findings.push(self.compare_records(id, unequal, compacted).await?);
        }

        self.compare_one_sided_keys(id, &mut findings).await?;
        let start = self.start(id).await?;
        let mut findings = findings.into_iter();
        let mut outcomes = Vec::new();
        for compared_run in ranges {
            match compared_run {
                ComparedRun::Equal(pair) => outcomes.push(pair.outcome()),
                ComparedRun::Unequal(pairs) => {
                    let Some(finding) = findings.next() else { continue };
                    outcomes.extend(self.outcomes(id, compacted, start, pairs, finding).await?);
                }
            }
        }
        Ok(outcomes)
    }

    /// Reads adjacent unequal ranges again and compares them record by record.
    async fn compare_records(
        &self,
        id: &TopicPartition,
        pairs: &[DigestPair],
        compacted: bool,
    ) -> Result<Finding, SideError> {
        let range = range_of(pairs)?;
        let bytes: u64 = pairs.iter().map(|pair| pair.source.bytes + pair.target.bytes).sum();
        let samples_max = self.comparison.spec.samples_max as usize;
        let mut finding = Finding::new(range);
        for window in self.windows(id, range, bytes).await? {
            let (source, target) = self.run_on_both_sides(id, window, jobs::records).await?;
            finding.take(&source, &target, compacted).map_err(unsorted_error)?;
            finding.keep_samples(samples_max, &source, &target);
        }
        Ok(finding)
    }

    /// Drops what expired on one side meanwhile, and returns the rest.
    async fn outcomes(
        &self,
        id: &TopicPartition,
        compacted: bool,
        start: i64,
        pairs: &[DigestPair],
        mut finding: Finding,
    ) -> Result<Vec<Compared>, SideError> {
        let range = finding.range;
        let from = start.clamp(range.from, range.to);
        let mut outcomes = Vec::new();
        if from > range.from {
            outcomes.push(Compared::Expired(OffsetRange { from: range.from, to: from }));
            finding.differences.retain(|difference| difference.offset >= from);
        }
        if from == range.to {
            return Ok(outcomes);
        }
        let rest = OffsetRange { from, to: range.to };
        let (source, target) = if from == range.from && (compacted || !finding.differences.is_empty()) {
            combined(pairs)?
        } else {
            // The digests are computed again, because they include expired records, or because no difference
            // explains them.
            self.run_on_both_sides(id, rest, jobs::digest_whole).await?
        };
        if !compacted && source != target && finding.differences.is_empty() {
            return Err(changed_during_read_error(id, rest));
        }
        // A source record that the map omits is among the differences.
        let has_unmapped = !finding.differences.is_empty() || pairs.iter().any(DigestPair::has_unmapped);
        let equal = if compacted {
            // A cleaner may have removed records since the digests were computed.
            let on_source = source.records.saturating_sub(finding.unequal.source);
            on_source.min(target.records.saturating_sub(finding.unequal.target))
        } else {
            let on_source = finding.differences.iter().filter(|difference| difference.kind.is_on_source());
            source.records.saturating_sub(on_source.count() as u64)
        };
        finding.differences.sort_by_key(|difference| difference.offset);
        let found = finding.differences.into_iter().map(|difference| {
            let record = finding.sampled.remove(&difference.offset);
            Found { difference, record }
        });
        let bytes = pairs.iter().map(DigestPair::stored_bytes).sum();
        outcomes.push(Compared::Range { source, target, found: found.collect(), bytes, equal, has_unmapped });
        Ok(outcomes)
    }

    /// The parts of an unequal range that are unequal and fit into memory.
    async fn windows(
        &self,
        id: &TopicPartition,
        range: OffsetRange,
        bytes: u64,
    ) -> Result<Vec<OffsetRange>, SideError> {
        if bytes <= WINDOW_BYTES_MAX {
            return Ok(vec![range]);
        }
        let offsets_max = (range.offsets().saturating_mul(WINDOW_BYTES_MAX) / bytes).max(1);
        let mut bisection = Bisection::new(&[range], offsets_max);
        while let Some(half) = bisection.next() {
            let (source, target) = self.run_on_both_sides(id, half, jobs::digest_whole).await?;
            bisection.answer(source == target);
        }
        Ok(bisection.small())
    }

    /// Runs the same job on both sides at once.
    async fn run_on_both_sides<T: Send + 'static>(
        &self,
        id: &TopicPartition,
        range: OffsetRange,
        job: fn(&Session, &PartitionRange, &ReadOptions) -> Result<T, ReadError>,
    ) -> Result<(T, T), SideError> {
        let one = async |reader: &Reader| {
            let partition_range = PartitionRange { id: id.clone(), from: range.from, to: range.to };
            let options = self.options.clone();
            let done =
                reader.run(&self.options.stop, move |session| job(session, &partition_range, &options)).await;
            done.map_err(|error| (reader.side, error))
        };
        tokio::try_join!(one(&self.comparison.source), one(&self.comparison.target))
    }

    /// Searches both partitions from start to end for the latest records of keys that only one side has.
    async fn compare_one_sided_keys(
        &self,
        id: &TopicPartition,
        findings: &mut [Finding],
    ) -> Result<(), SideError> {
        let one_sided: HashSet<[u8; 32]> =
            findings.iter_mut().flat_map(|one| one.one_sided.drain()).collect();
        let Some(last) = findings.iter().filter_map(|one| one.last_one_sided).max() else { return Ok(()) };
        let latest = LatestRecords::open(self.comparison, &self.options, id)?;
        latest.check_stable(last).await?;
        let start = self.start(id).await?;
        let one_sided: Vec<[u8; 32]> = one_sided.into_iter().collect();
        for keys in one_sided.chunks(KEYS_MAX) {
            let keys = Arc::new(keys.iter().copied().collect());
            // A difference in another range is reported when that range is inspected.
            let is_here = |difference: &Difference| findings.iter().any(|finding| finding.covers(difference));
            let differences = latest.differences(keys, start, is_here).await?;
            for difference in differences {
                if let Some(finding) = findings.iter_mut().find(|finding| finding.covers(&difference)) {
                    finding.differences.push(difference);
                }
            }
        }
        Ok(())
    }

    async fn is_compacted(&self, topic: &str) -> Result<bool, SideError> {
        let settings = topics::settings(&self.comparison.spec, &[topic]).await;
        let settings = settings.map_err(|error| (Side::Source, error.into()))?;
        Ok(settings.get(topic).is_some_and(|settings| settings.is_compacted))
    }

    /// The later of the two log starts.
    async fn start(&self, id: &TopicPartition) -> Result<i64, SideError> {
        let starts = bounds::starts(self.comparison, std::slice::from_ref(id)).await;
        let starts = starts.map_err(|error| (Side::Source, error.into()))?;
        Ok(starts.get(id).copied().unwrap_or(0))
    }

    /// Fails unless both sides have reached offset `to`. A shorter log is lagging, which is not a difference.
    async fn check_both_reach(&self, id: &TopicPartition, to: i64) -> Result<(), SideError> {
        let env = &self.comparison.spec.env;
        let (end, wait) = if self.comparison.reads_committed {
            (OffsetSpec::ReadCommittedLatest, OPEN_TRANSACTION_TIMEOUT)
        } else {
            (OffsetSpec::Latest, Duration::ZERO)
        };
        let until = env.elapsed() + wait;
        let (source, target) = loop {
            let (source, target) =
                bounds::ends(self.comparison, id, end).await.map_err(|error| (Side::Source, error.into()))?;
            if source.min(target) >= to || env.elapsed() >= until {
                break (source, target);
            }
            env.sleep(TRANSACTION_POLL_INTERVAL).await;
        };
        for (side, end) in [(Side::Source, source), (Side::Target, target)] {
            if end < to {
                let problem = format!("{id} ends at offset {end}, but the comparison must reach offset {to}");
                let fix = "wait for the mirror to catch up; if the source's end offset decreased, the source has lost \
                     records".into();
                return Err((side, LinkerError::Answer { side, problem, fix }.into()));
            }
        }
        Ok(())
    }
}

impl Finding {
    fn new(range: OffsetRange) -> Finding {
        Finding {
            range,
            differences: Vec::new(),
            sampled: BTreeMap::new(),
            one_sided: HashSet::new(),
            last_one_sided: None,
            unequal: Both::default(),
        }
    }

    fn covers(&self, difference: &Difference) -> bool {
        (self.range.from..self.range.to).contains(&difference.offset)
    }

    fn take(&mut self, source: &[Record], target: &[Record], compacted: bool) -> Result<(), Unsorted> {
        if !compacted {
            self.differences.extend(compare(source, target)?);
            return Ok(());
        }
        let (altered, common) = compare_common(source, target)?;
        let equal = common - altered.len() as u64;
        self.unequal.source += source.len() as u64 - equal;
        self.unequal.target += target.len() as u64 - equal;
        self.differences.extend(altered);
        for (records, others) in [(source, target), (target, source)] {
            let offsets: HashSet<i64> = others.iter().map(|record| record.offset).collect();
            for record in records.iter().filter(|record| !offsets.contains(&record.offset)) {
                let Some(key) = &record.key else { continue };
                self.one_sided.insert(CompactedDiff::key_name(key));
                self.last_one_sided = self.last_one_sided.max(Some(record.offset));
            }
        }
        Ok(())
    }

    /// Keeps the records of the first `samples_max` differences. The others keep only offset and kind.
    fn keep_samples(&mut self, samples_max: usize, source: &[Record], target: &[Record]) {
        let mut wanted: BTreeSet<i64> =
            self.differences.iter().take(samples_max).map(|difference| difference.offset).collect();
        for difference in self.differences.iter_mut().skip(samples_max) {
            if let DifferenceKind::Altered { changes } = &mut difference.kind {
                *changes = Vec::new();
            }
        }
        if !self.one_sided.is_empty() {
            // Records that only one side has may turn out to be differences later.
            let source_offsets: BTreeSet<i64> = source.iter().map(|record| record.offset).collect();
            let target_offsets: BTreeSet<i64> = target.iter().map(|record| record.offset).collect();
            wanted.extend(source_offsets.symmetric_difference(&target_offsets).take(samples_max));
        }
        for record in source.iter().chain(target).filter(|record| wanted.contains(&record.offset)) {
            let contents = || Contents { key: record.key.clone(), value: record.value.clone() };
            self.sampled.entry(record.offset).or_insert_with(contents);
        }
    }
}

fn range_of(pairs: &[DigestPair]) -> Result<OffsetRange, SideError> {
    match (pairs.first(), pairs.last()) {
        (Some(first), Some(last)) => {
            Ok(OffsetRange { from: first.source.range.from, to: last.source.range.to })
        }
        _ => Err((Side::Source, LinkerError::Bug("an empty list of ranges".into()).into())),
    }
}

fn combined(pairs: &[DigestPair]) -> Result<(RangeDigest, RangeDigest), SideError> {
    let source: Vec<RangeDigest> = pairs.iter().map(|pair| pair.source.range).collect();
    let target: Vec<RangeDigest> = pairs.iter().map(|pair| pair.target.range).collect();
    match (RangeDigest::combine(&source), RangeDigest::combine(&target)) {
        (Some(source), Some(target)) => Ok((source, target)),
        _ => Err((
            Side::Source,
            LinkerError::Bug("the ranges of one partition are not contiguous".into()).into(),
        )),
    }
}

fn unsorted_error(error: Unsorted) -> SideError {
    (Side::Source, LinkerError::Bug(format!("librdkafka: {error}")).into())
}

/// The error for unequal digests without a differing record. Without compaction, that means that a side
/// changed between the reads.
fn changed_during_read_error(id: &TopicPartition, range: OffsetRange) -> SideError {
    let error = LinkerError::Answer {
        side: Side::Target,
        problem: format!("{id} changed between offsets {} and {} while it was read", range.from, range.to),
        fix: "run the diff again; if the error repeats, check the log of that partition on both clusters"
            .into(),
    };
    (Side::Target, error.into())
}
