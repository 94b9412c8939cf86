//! Compares the transactions of ranges that were compared by their decoded records.
//!
//! librdkafka shows neither markers nor producers, and with `read_uncommitted` it delivers the same records
//! whether they were committed or not. So the batches of such a range are read once more, for their headers.
//! [`super::stored`] checks the same fields in the ranges that it reads to their end.

use std::ops::Range;
use std::sync::atomic::Ordering;

use futures::future::join_all;
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::diff::{Difference, TransactionLog, compare_transactions};
use towpath_wire::client::admin::{ReadBatches, empty_tails, read_batches};
use towpath_wire::client::{Client, ClientError, TopicPartition};

use super::bandwidth::Throttle;
use super::comparison::{Compared, Comparison, ComparisonLimits, Found};
use super::decode::{Input, Undecodable};
use super::numbering::PartitionNumbering;
use super::reader::PartitionRange;
use super::topics;
use crate::maps::Both;

const CONCURRENT_PARTITIONS_MAX: usize = 16;
/// After a response of this size, the log probably has more batches.
const FULL_READ_BYTES: usize = 512 << 10;

/// The outcomes of one partition, which must not be reported before its transactions are compared.
pub(super) struct UnconfirmedOutcomes {
    /// The index for the report.
    index: usize,
    /// Ends with the last offset that was compared.
    range: PartitionRange,
    outcomes: Vec<Compared>,
}

impl UnconfirmedOutcomes {
    pub(super) fn new(index: usize, range: &PartitionRange) -> UnconfirmedOutcomes {
        UnconfirmedOutcomes {
            index,
            range: PartitionRange { to: range.from, ..range.clone() },
            outcomes: Vec::new(),
        }
    }

    pub(super) fn push(&mut self, outcome: Compared) {
        if let Compared::Range { source, .. } = &outcome {
            self.range.to = source.to;
        }
        self.outcomes.push(outcome);
    }
}

/// The batches of one side.
#[derive(Default)]
struct SideLog {
    log: TransactionLog,
    /// Retention has deleted some batches before this source offset.
    deleted_before: i64,
}

struct TransactionReader<'a> {
    comparison: &'a Comparison,
    throttles: Both<Mutex<Throttle>>,
}

impl Comparison {
    /// Reports the outcomes, with the differences between their transactions.
    ///
    /// # Errors
    /// A partition cannot be read. Only its own outcomes are dropped.
    pub(super) async fn confirm_transactions(
        &self,
        mut unconfirmed: Vec<UnconfirmedOutcomes>,
        limits: &ComparisonLimits,
        report: &mut (dyn FnMut(usize, Compared) + Send),
    ) -> Result<(), LinkerError> {
        let throttle = || Mutex::new(Throttle::new(limits.bytes_per_s));
        let reading = TransactionReader {
            comparison: self,
            throttles: Both { source: throttle(), target: throttle() },
        };
        let mut result = Ok(());
        for partitions in unconfirmed.chunks_mut(CONCURRENT_PARTITIONS_MAX) {
            let mut checks = Vec::new();
            for partition in partitions.iter_mut() {
                checks.push(reading.add_differences(partition));
            }
            let Some(checked) = limits.stop.run_until_cancelled(join_all(checks)).await else { break };
            for (partition, checked) in partitions.iter_mut().zip(checked) {
                if checked.is_ok() {
                    for outcome in std::mem::take(&mut partition.outcomes) {
                        report(partition.index, outcome);
                    }
                }
                result = result.and(checked);
            }
        }
        result
    }
}

impl TransactionReader<'_> {
    async fn add_differences(&self, partition: &mut UnconfirmedOutcomes) -> Result<(), LinkerError> {
        let range = &partition.range;
        let first = self.read_both(range).await?;
        if differences(&first, false).is_empty() {
            return Ok(());
        }
        let topic = range.id.topic.as_str();
        let settings = topics::settings(&self.comparison.spec, &[topic]).await?;
        let is_compacted = settings.get(topic).is_some_and(|settings| settings.is_compacted);
        let mut found = differences(&first, is_compacted);
        if is_compacted && !found.is_empty() {
            // A cleaner may have removed a transaction between the fetches of its records and of its marker.
            let confirmed = differences(&self.read_both(range).await?, is_compacted);
            found.retain(|one| confirmed.binary_search_by_key(&one.offset, |other| other.offset).is_ok());
        }
        for difference in found {
            let is_record = !first.source.log.has_marker_at(difference.offset);
            add(&mut partition.outcomes, difference, is_record);
        }
        Ok(())
    }

    async fn read_both(&self, range: &PartitionRange) -> Result<Both<SideLog>, LinkerError> {
        let (source, target) =
            tokio::try_join!(self.read(Side::Source, range), self.read(Side::Target, range))?;
        Ok(Both { source, target })
    }

    async fn read(&self, side: Side, range: &PartitionRange) -> Result<SideLog, LinkerError> {
        let spec = &self.comparison.spec;
        let client = if side == Side::Source { &spec.source.client } else { &spec.target.client };
        let partition_numbering = self.comparison.numbering.of(&range.id);
        let PartitionRange { id, from, to } = partition_numbering.range_on(side, range);
        let failed = || LinkerError::cluster(side, format!("read the transactions of {id}"));
        let mut logged = SideLog::default();
        let mut next = from;
        let mut expects_batches = false;
        while next < to {
            // A read would wait in vain at an empty tail, but the check costs a round trip and a batch.
            if !expects_batches && is_empty_tail(client, &id, next..to).await.map_err(failed())? {
                break;
            }
            let read = match read_batches(client, &id, next..to, false).await {
                Err(error) if expects_batches && error.code() == Some(ResponseError::RequestTimedOut) => {
                    expects_batches = false;
                    continue;
                }
                read => read.map_err(failed())?,
            };
            let start = read.as_ref().map_or(to, |read| read.from);
            if start > next {
                logged.deleted_before =
                    if side == Side::Source { start } else { partition_numbering.start(start) };
            }
            let Some(read) = read else { break };
            expects_batches = read.records.len() >= FULL_READ_BYTES;
            next = append(&mut logged.log, &read, start..to, side, &partition_numbering).map_err(
                |Undecodable| LinkerError::Answer {
                    side,
                    problem: format!("{id} has a corrupt batch at or after offset {start}"),
                    fix: "check that partition's log on the broker (kafka-dump-log)".into(),
                },
            )?;
            spec.metrics.fetched_bytes.fetch_add(read.records.len() as u64, Ordering::Relaxed);
            let wait = self.throttles[side].lock().after(read.records.len() as u64, &spec.env);
            if !wait.is_zero() {
                spec.env.sleep(wait).await;
            }
        }
        Ok(logged)
    }
}

/// Whether compaction has removed the batches of `offsets`, together with all later ones.
async fn is_empty_tail(
    client: &Client,
    id: &TopicPartition,
    offsets: Range<i64>,
) -> Result<bool, ClientError> {
    let tail = [(id.clone(), offsets.start)];
    let tails = empty_tails(client, &tail).await?;
    Ok(matches!(tails.get(id), Some(Ok(Some(end))) if *end >= offsets.end))
}

/// Appends the batches within `offsets`, which are those of `side`. Returns the offset of the next read.
fn append(
    log: &mut TransactionLog,
    read: &ReadBatches,
    offsets: Range<i64>,
    side: Side,
    partition_numbering: &PartitionNumbering,
) -> Result<i64, Undecodable> {
    let mut input = Input(&read.records);
    let mut next = offsets.start;
    while next < offsets.end
        && let Some(batch) = input.batch()?
    {
        let within = batch.header.base_offset.max(next)..batch.header.next_offset.min(offsets.end);
        next = next.max(batch.header.next_offset);
        if !within.is_empty()
            && let Some(role) = batch.transaction_role()
            && let Some(first) = partition_numbering.paired(side, within.clone())
        {
            log.push(first..first + (within.end - within.start), role);
        }
    }
    if next > offsets.start { Ok(next) } else { Err(Undecodable) }
}

fn differences(logged: &Both<SideLog>, is_compacted: bool) -> Vec<Difference> {
    let start = logged.source.deleted_before.max(logged.target.deleted_before);
    let mut found = compare_transactions(&logged.source.log, &logged.target.log, is_compacted);
    found.retain(|difference| difference.offset >= start);
    found
}

/// Adds a difference to the outcome that has its offset, unless the records already differ there.
fn add(outcomes: &mut [Compared], difference: Difference, is_record: bool) {
    for outcome in outcomes {
        if let Compared::Range { source, found, equal, .. } = outcome
            && (source.from..source.to).contains(&difference.offset)
        {
            if let Err(place) = found.binary_search_by_key(&difference.offset, |one| one.difference.offset) {
                found.insert(place, Found { difference, record: None });
                *equal = equal.saturating_sub(u64::from(is_record));
            }
            return;
        }
    }
}
