//! Finds the mirrored offsets that a returned source has lost.
//!
//! After a power failure, producers may already have written other records at those offsets, so the end offset proves
//! nothing, and the records are compared. During a long outage, retention and compaction remove records on both
//! sides. The boundary therefore has a checksum of its last record, and timestamps decide about the earlier ones.

use std::collections::HashSet;
use std::ops::Range;

use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::failover::{Boundary, RecordIdentity};
use towpath_wire::batch::{Batch, RecordView, TimestampType, split};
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
    let copy = mapping.lock().last_counterpart(Side::Source, boundary.source_offset) - 1;
    if copy < mapping.lock().start().target {
        return Ok(None);
    }
    let Some(source_offset) = mapping.lock().record(Side::Target, copy) else { return Ok(None) };
    read_copy(target, &partition_of(boundary), source_offset, copy).await
}

/// `None` if the target has removed its record at offset `copy`.
async fn read_copy(
    target: &Client,
    id: &TopicPartition,
    source_offset: i64,
    copy: i64,
) -> Result<Option<RecordIdentity>, ClientError> {
    let Some((_, batch)) = first_batch(target, id, copy, copy + 1).await? else { return Ok(None) };
    Ok(records_within(&batch, copy..copy + 1).next().map(|record| RecordIdentity {
        source_offset,
        checksum: checksum(&record),
        timestamp_ms: record.timestamp_ms,
        has_create_time: batch.timestamp_type() == TimestampType::CreateTime,
    }))
}

fn records_within(batch: &Batch, offsets: Range<i64>) -> impl Iterator<Item = RecordView> + use<> {
    let records = batch.records(DECOMPRESSED_BATCH_BYTES_MAX).into_iter().flatten();
    records.map_while(Result::ok).filter(move |record| offsets.contains(&record.offset))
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

impl Mirror {
    /// Halts the partition if its map is wrong, because a cluster has lost mirrored records. The family has failed over
    /// at `failover_ms`.
    ///
    /// # Errors
    /// A cluster does not respond.
    pub async fn check_boundary(&self, boundary: &Boundary, failover_ms: i64) -> Result<(), LinkerError> {
        let id = partition_of(boundary);
        let Some(replicator) = self.partition(&id).map(|mirrored| mirrored.replicator) else { return Ok(()) };
        let Some(mapping) = replicator.mapping() else { return Ok(()) };
        if self.halt_if_lost(&replicator, &mapping.lock(), Side::Target) || boundary.tail.is_some() {
            return Ok(());
        }
        let search = Search { mirror: self, id: &id, mapping, boundary, failover_ms };
        let lost = Box::pin(search.first_lost()).await;
        let lost =
            lost.map_err(LinkerError::cluster(Side::Source, format!("compare the boundary of {id}")))?;
        if let Some(from) = lost {
            let mut mapping = mapping.lock();
            let from = mapping.lost(Side::Source).map_or(from, |known| known.start.min(from));
            mapping.set_lost(Side::Source, Some(from..boundary.source_offset));
            self.maps.request_save();
            let what = format!(
                "offsets {from} to {} are lost, and newer records at these offsets are copied only after the completion",
                boundary.source_offset - 1
            );
            self.halt_damaged(&replicator, Side::Source, &what);
        }
        Ok(())
    }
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
    record: RecordView,
    has_create_time: bool,
    expected: Expected,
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
    async fn first_lost(&self) -> Result<Option<i64>, ClientError> {
        let (log_start, log_end) = tokio::try_join!(
            list_offset(&self.mirror.source, self.id, OffsetSpec::Earliest),
            list_offset(&self.mirror.source, self.id, OffsetSpec::LogEnd)
        )?;
        let start = log_start.offset.max(self.mapping.lock().start().source);
        let end = log_end.offset.min(self.boundary.source_offset);
        let last_mirrored_ms =
            self.boundary.last_record.as_ref().map_or(self.failover_ms, |it| it.timestamp_ms);
        let surely_new_after_ms = last_mirrored_ms.max(self.failover_ms);
        let Some(reassigned) = self.last_if_reassigned(start..end, surely_new_after_ms).await? else {
            return Ok((end < self.boundary.source_offset).then_some(end));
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
            if self.last_if_reassigned(lower..middle, new_after_ms).await?.is_some() {
                upper = middle;
            } else {
                lower = middle;
            }
        }
        Ok(Some(lower))
    }

    /// The source's last record within `offsets`, unless the link has seen that record there. A record that cannot be
    /// compared is new if its timestamp is after `new_after_ms`.
    async fn last_if_reassigned(
        &self,
        offsets: Range<i64>,
        new_after_ms: i64,
    ) -> Result<Option<RecordView>, ClientError> {
        let Some(Witness { record, has_create_time, expected }) = self.last_witness(offsets).await? else {
            return Ok(None);
        };
        let saved = self.boundary.last_record.clone().filter(|last| last.source_offset == record.offset);
        let copy = match expected {
            Expected::NoRecord => return Ok(Some(record)),
            Expected::DirectWrite => None,
            Expected::Mirrored(_) if saved.is_some() => saved,
            Expected::Mirrored(copy) => read_copy(&self.mirror.target, self.id, record.offset, copy).await?,
        };
        let is_new = match copy {
            // After a write-back, it is the source that may have replaced the timestamp.
            Some(copy) => {
                checksum(&record) != copy.checksum
                    || (has_create_time && copy.has_create_time && record.timestamp_ms != copy.timestamp_ms)
            }
            None => record.timestamp_ms > new_after_ms,
        };
        Ok(is_new.then_some(record))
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
            let records = Vec::from_iter(records_within(batch, window.clone()));
            for record in records.into_iter().rev() {
                if let Some(expected) =
                    self.expected_at(record.offset, committed.contains(&batch.base_offset()))
                {
                    let has_create_time = batch.timestamp_type() == TimestampType::CreateTime;
                    return Some(Witness { record, has_create_time, expected });
                }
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
