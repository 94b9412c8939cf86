//! Finds the mirrored offsets that a returned source has lost.
//!
//! After a power failure, producers may already have written other records at those offsets, so the end offset proves
//! nothing, and the records are compared. During a long outage, retention and compaction remove records on both
//! sides. The boundary therefore has a checksum of its last record, and timestamps decide about the earlier ones.

use std::collections::HashSet;
use std::ops::Range;

use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::failover::{Boundary, RecordIdentity};
use towpath_wire::batch::{Batch, BatchError, RecordView, TimestampType, split};
use towpath_wire::client::admin::{OffsetSpec, ReadBatches, first_batch, list_offset, read_batches};
use towpath_wire::client::{Client, ClientError, TopicPartition};

use super::partition_of;
use crate::Mirror;
use crate::maps::SharedOffsetMapping;
use crate::outgoing_batches::DECOMPRESSED_BATCH_BYTES_MAX;

/// The value of [`Boundary::last_record`], from the target's copy.
///
/// # Errors
/// The target does not respond.
pub async fn read_last_record(
    target: &Client,
    boundary: &Boundary,
    mapping: &SharedOffsetMapping,
) -> Result<Option<RecordIdentity>, ClientError> {
    let Some(copy) = last_copy(boundary, mapping) else { return Ok(None) };
    let Some(source_offset) = mapping.lock().record(Side::Target, copy) else { return Ok(None) };
    read_copy(target, &partition_of(boundary), source_offset, copy).await
}

/// The target's offset of the last record that was mirrored before the boundary.
fn last_copy(boundary: &Boundary, mapping: &SharedOffsetMapping) -> Option<i64> {
    let mapping = mapping.lock();
    let copy = mapping.last_counterpart(Side::Source, boundary.source_offset) - 1;
    (copy >= mapping.start().target).then_some(copy)
}

/// `None` if the target has removed its record at offset `copy`, or the batch cannot be decoded.
async fn read_copy(
    target: &Client,
    id: &TopicPartition,
    source_offset: i64,
    copy: i64,
) -> Result<Option<RecordIdentity>, ClientError> {
    let Some((_, batch)) = first_batch(target, id, copy, copy + 1).await? else { return Ok(None) };
    let records = records_within(&batch, &(copy..copy + 1)).unwrap_or_default();
    Ok(records.first().map(|record| RecordIdentity {
        source_offset,
        checksum: checksum(record),
        timestamp_ms: record.timestamp_ms,
        has_create_time: batch.timestamp_type() == TimestampType::CreateTime,
    }))
}

fn records_within(batch: &Batch, offsets: &Range<i64>) -> Result<Vec<RecordView>, BatchError> {
    let mut records = batch.records(DECOMPRESSED_BATCH_BYTES_MAX)?.collect::<Result<Vec<_>, _>>()?;
    records.retain(|record| offsets.contains(&record.offset));
    Ok(records)
}

fn checksum(record: &RecordView) -> u32 {
    let mut fields = vec![record.key.as_deref(), record.value.as_deref()];
    for (name, value) in &record.headers {
        fields.extend([Some(name.as_ref()), value.as_deref()]);
    }
    let mut checksum = 0;
    for field in fields {
        let length = field.map_or(-1, |bytes| bytes.len() as i64);
        checksum = crc32c::crc32c_append(checksum, &length.to_be_bytes());
        checksum = crc32c::crc32c_append(checksum, field.unwrap_or_default());
    }
    checksum
}

/// How [`Mirror::check_boundary`] has decided about the source's last record before the boundary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BoundaryCheck {
    /// The record was compared, or the partition has halted, or it has no record that needs a check.
    Conclusive,
    /// The source has removed all its records before the boundary. Or the last one could not be compared, and its
    /// timestamp is not later than the failover.
    Unverified,
}

impl Mirror {
    /// Halts the partition if its map is wrong, because a cluster has lost mirrored records. The family has failed over
    /// at `failover_ms`.
    ///
    /// # Errors
    /// A cluster does not respond.
    pub async fn check_boundary(
        &self,
        boundary: &Boundary,
        failover_ms: i64,
    ) -> Result<BoundaryCheck, LinkerError> {
        let id = partition_of(boundary);
        let Some(replicator) = self.partition(&id).map(|mirrored| mirrored.replicator) else {
            return Ok(BoundaryCheck::Conclusive);
        };
        let Some(mapping) = replicator.mapping() else { return Ok(BoundaryCheck::Conclusive) };
        if self.halt_if_lost(&replicator, &mapping.lock(), Side::Target) || boundary.tail.is_some() {
            return Ok(BoundaryCheck::Conclusive);
        }
        let search = Search { mirror: self, id: &id, mapping, boundary, failover_ms };
        let found = Box::pin(search.run()).await;
        let from = match found
            .map_err(LinkerError::cluster(Side::Source, format!("compare the boundary of {id}")))?
        {
            Finding::Whole(check) => return Ok(check),
            Finding::LostFrom(from) => from,
        };
        let mut mapping = mapping.lock();
        let from = mapping.lost(Side::Source).map_or(from, |known| known.start.min(from));
        mapping.set_lost(Side::Source, Some(from..boundary.source_offset));
        self.maps.request_save();
        let what = format!(
            "offsets {from} to {} are lost, and newer records at these offsets are copied only after the completion",
            boundary.source_offset - 1
        );
        self.halt_damaged(&replicator, Side::Source, &what);
        Ok(BoundaryCheck::Conclusive)
    }
}

enum Finding {
    Whole(BoundaryCheck),
    LostFrom(i64),
}

struct Search<'a> {
    mirror: &'a Mirror,
    id: &'a TopicPartition,
    mapping: &'a SharedOffsetMapping,
    boundary: &'a Boundary,
    failover_ms: i64,
}

/// A record of the source that shows whether its offset was reassigned.
struct Witness {
    offset: i64,
    timestamp_ms: i64,
    has_create_time: bool,
    /// `None` if the batch cannot be decoded. The offset and the timestamp are then those of the batch's header.
    checksum: Option<u32>,
    expected: Expected,
}

enum Verdict {
    Reassigned(Witness),
    Kept(BoundaryCheck),
}

/// What the offset map has at an offset of the source.
#[derive(Clone, Copy)]
enum Expected {
    /// A record whose copy has this offset.
    Mirrored(i64),
    /// A direct write or its copy. The map does not pair these records one by one.
    DirectWrite,
    /// A marker, an aborted record, or an offset gap.
    NoRecord,
}

impl Search<'_> {
    async fn run(&self) -> Result<Finding, ClientError> {
        let (log_start, log_end) = tokio::try_join!(
            list_offset(&self.mirror.source, self.id, OffsetSpec::Earliest),
            list_offset(&self.mirror.source, self.id, OffsetSpec::LogEnd)
        )?;
        let start = log_start.offset.max(self.mapping.lock().start().source);
        let end = log_end.offset.min(self.boundary.source_offset);
        let last_mirrored_ms =
            self.boundary.last_record.as_ref().map_or(self.failover_ms, |it| it.timestamp_ms);
        let surely_new_after_ms = last_mirrored_ms.max(self.failover_ms);
        let reassigned = match self.check_last(start..end, surely_new_after_ms).await? {
            Verdict::Reassigned(witness) => witness,
            Verdict::Kept(_) if end < self.boundary.source_offset => return Ok(Finding::LostFrom(end)),
            Verdict::Kept(check) => return Ok(Finding::Whole(check)),
        };
        // From here on, a doubtful record counts as new, because a duplicate does less harm than a missing record. If
        // the record that is known to be new has an old timestamp, timestamps prove nothing.
        let mut new_after_ms = last_mirrored_ms.min(self.failover_ms);
        if reassigned.timestamp_ms <= new_after_ms {
            new_after_ms = i64::MIN;
        }
        let mut lower = start;
        let mut upper = reassigned.offset + 1;
        while lower + 1 < upper {
            let middle = lower.midpoint(upper);
            match self.check_last(lower..middle, new_after_ms).await? {
                Verdict::Reassigned(_) => upper = middle,
                Verdict::Kept(_) => lower = middle,
            }
        }
        Ok(Finding::LostFrom(lower))
    }

    /// Whether the source's last record within `offsets` is the one that the link has seen there. A record that cannot
    /// be compared is new if its timestamp is after `new_after_ms`.
    async fn check_last(&self, offsets: Range<i64>, new_after_ms: i64) -> Result<Verdict, ClientError> {
        let Some(witness) = self.last_witness(offsets).await? else {
            // Records at reassigned offsets may have expired with the others.
            let has_mirrored = last_copy(self.boundary, self.mapping).is_some();
            return Ok(Verdict::Kept(if has_mirrored {
                BoundaryCheck::Unverified
            } else {
                BoundaryCheck::Conclusive
            }));
        };
        let saved = self.boundary.last_record.clone().filter(|last| last.source_offset == witness.offset);
        let copy = match witness.expected {
            _ if witness.checksum.is_none() => None,
            Expected::NoRecord => return Ok(Verdict::Reassigned(witness)),
            Expected::DirectWrite => None,
            Expected::Mirrored(_) if saved.is_some() => saved,
            Expected::Mirrored(copy) => read_copy(&self.mirror.target, self.id, witness.offset, copy).await?,
        };
        let Some(copy) = copy else {
            if witness.timestamp_ms > new_after_ms {
                return Ok(Verdict::Reassigned(witness));
            }
            return Ok(Verdict::Kept(BoundaryCheck::Unverified));
        };
        // After a write-back, it is the source that may have replaced the timestamp.
        let compares_timestamps = witness.has_create_time && copy.has_create_time;
        if witness.checksum != Some(copy.checksum)
            || (compares_timestamps && witness.timestamp_ms != copy.timestamp_ms)
        {
            return Ok(Verdict::Reassigned(witness));
        }
        Ok(Verdict::Kept(BoundaryCheck::Conclusive))
    }

    /// Reads windows of growing length from the end, which can have any number of markers and compacted offsets.
    async fn last_witness(&self, offsets: Range<i64>) -> Result<Option<Witness>, ClientError> {
        // The bundled broker also has the aborted records, and its boundary can follow an open transaction.
        let reads_committed = !self.mirror.features.keeps_offsets;
        let mut window = (offsets.end - 1).max(offsets.start)..offsets.end;
        while !window.is_empty() {
            let mut last = None;
            let mut unread = window.clone();
            while let Some(read) =
                read_batches(&self.mirror.source, self.id, unread.clone(), reads_committed).await?
            {
                unread.start = read.next_offset();
                last = self.last_witness_among(read, &window).or(last);
            }
            if last.is_some() {
                return Ok(last);
            }
            let length = 2 * (window.end - window.start);
            window = (window.start - length).max(offsets.start)..window.start;
        }
        Ok(None)
    }

    fn last_witness_among(&self, read: ReadBatches, window: &Range<i64>) -> Option<Witness> {
        let batches = split(read.records.clone()).map_while(Result::ok);
        let batches = Vec::from_iter(batches.take_while(|batch| batch.base_offset() < window.end));
        let committed = HashSet::<i64>::from_iter(read.into_committed().map(|batch| batch.base_offset()));
        for batch in batches.iter().rev() {
            let is_committed = committed.contains(&batch.base_offset());
            let witness = |offset, timestamp_ms, checksum| {
                let expected = self.expected_at(offset, is_committed)?;
                let has_create_time = batch.timestamp_type() == TimestampType::CreateTime;
                Some(Witness { offset, timestamp_ms, has_create_time, checksum, expected })
            };
            let last = match records_within(batch, window) {
                Ok(records) => records
                    .iter()
                    .rev()
                    .find_map(|it| witness(it.offset, it.timestamp_ms, Some(checksum(it)))),
                Err(_) => witness(batch.last_offset().min(window.end - 1), batch.max_timestamp_ms(), None),
            };
            if last.is_some() {
                return last;
            }
        }
        None
    }

    /// `None` if the record proves nothing, and needs no proof. The link skips markers and aborted records, and copies
    /// the waiting direct writes as it finds them.
    fn expected_at(&self, offset: i64, is_committed: bool) -> Option<Expected> {
        let mapping = self.mapping.lock();
        if let Some(copy) = mapping.record(Side::Source, offset) {
            Some(Expected::Mirrored(copy))
        } else if !is_committed
            || mapping.strays(Side::Source).is_some_and(|waiting| waiting.contains(&offset))
        {
            None
        } else if mapping.is_direct_write_or_copy(Side::Source, offset) {
            Some(Expected::DirectWrite)
        } else {
            Some(Expected::NoRecord)
        }
    }
}
