//! Reads the direct writes that follow a completion, and produces their copies. No offset map exists any more, so the
//! caller journals each copy ([`LateCopy`]).

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::source_watch::LateCopy;
use towpath_wire::batch::{Batch, BatchBuilder, BatchError, Codec, RecordView, split};
use towpath_wire::client::admin::{OffsetSpec, list_offset, read_batches};
use towpath_wire::client::{Client, TopicPartition};

use super::connections::Connections;
use super::{corrupt, failed};
use crate::outgoing_batches::{DECOMPRESSED_BATCH_BYTES_MAX, append, record_bytes};

/// Bounds one count, so that a backlog delays neither the alarm nor other partitions for long.
const COUNT_FETCHES_MAX: usize = 16;

/// One partition on both clusters.
pub struct LateWriteLog<'a> {
    pub id: TopicPartition,
    pub source: &'a Client,
    /// The producer IDs on the source whose batches are no late writes.
    pub link_producers: &'a BTreeSet<i64>,
}

pub struct Counted {
    pub to: i64,
    pub records: u64,
    /// The requested offsets before the log start offset.
    pub deleted: u64,
}

/// The records of one copy.
pub struct LateRecords {
    /// The offset of the source at which the next copy begins.
    pub to: i64,
    pub records: Vec<RecordView>,
    codec: Codec,
}

/// The connections on which copies are produced.
#[derive(Default)]
pub struct LateProducer(Connections);

impl LateWriteLog<'_> {
    /// Counts the first late writes in `offsets`, which must end at the last stable offset or earlier.
    ///
    /// # Errors
    /// The source does not respond.
    pub async fn count(&self, offsets: Range<i64>) -> Result<Counted, LinkerError> {
        let mut counted = Counted { to: offsets.start, records: 0, deleted: 0 };
        for _ in 0..COUNT_FETCHES_MAX {
            if counted.to >= offsets.end {
                break;
            }
            let read = read_batches(self.source, &self.id, counted.to..offsets.end, true).await;
            let Some(read) = read.map_err(failed(&self.id, Side::Source))? else {
                counted.deleted += offsets.end.abs_diff(counted.to);
                counted.to = offsets.end;
                break;
            };
            counted.deleted += read.from.abs_diff(counted.to);
            let range = read.from..read.next_offset().min(offsets.end);
            for batch in read.into_committed().filter(|batch| self.is_late(batch)) {
                counted.records += if range.start <= batch.base_offset() && batch.next_offset() <= range.end {
                    u64::from(batch.record_count().unsigned_abs())
                } else {
                    records_in(&batch, &range).map_err(|error| self.corrupt(range.start, &error))?.len()
                        as u64
                };
            }
            counted.to = range.end;
        }
        Ok(counted)
    }

    /// The first late writes in `offsets` that fit into `bytes_max`, but at least one if there is any.
    ///
    /// # Errors
    /// The source does not respond, or has a corrupt batch.
    pub async fn read(&self, offsets: Range<i64>, bytes_max: usize) -> Result<LateRecords, LinkerError> {
        let mut late = LateRecords { to: offsets.end, records: Vec::new(), codec: Codec::None };
        let mut bytes = 0usize;
        let take = |batch: &Batch, records: Vec<RecordView>| {
            for record in records {
                bytes += record_bytes(&record);
                if late.records.is_empty() {
                    late.codec = batch.codec().unwrap_or(Codec::None);
                } else if bytes > bytes_max {
                    late.to = record.offset;
                    return ControlFlow::Break(());
                }
                late.records.push(record);
            }
            ControlFlow::Continue(())
        };
        visit_records(self.source, Side::Source, &self.id, offsets, self.link_producers, take).await?;
        Ok(late)
    }

    fn is_late(&self, batch: &Batch) -> bool {
        !self.link_producers.contains(&batch.producer_id())
    }

    fn corrupt(&self, offset: i64, error: &BatchError) -> LinkerError {
        corrupt(&self.id, Side::Source, offset, error)
    }
}

impl LateRecords {
    /// For a compacted topic: of each key that ends with an outdated copy on the target, the newer record. That record must be
    /// appended again, or compaction would keep the older value. Only the batches of `copiers` are copies.
    ///
    /// # Errors
    /// The target does not respond, or a transaction is open there.
    pub async fn overtaken_records(
        &self,
        target: &Client,
        id: &TopicPartition,
        copiers: &BTreeSet<i64>,
    ) -> Result<LateRecords, LinkerError> {
        let keys = HashSet::<&Bytes>::from_iter(self.records.iter().filter_map(|record| record.key.as_ref()));
        let first_ms = self.records.iter().map(|record| record.timestamp_ms).min().unwrap_or(i64::MAX);
        // By key, the last record of the applications, and whether an older copy follows it.
        let mut latest: HashMap<Bytes, (RecordView, bool)> = HashMap::new();
        let keep_latest = |batch: &Batch, records: Vec<RecordView>| {
            for record in records {
                let Some(key) = record.key.clone().filter(|key| keys.contains(key)) else { continue };
                if !copiers.contains(&batch.producer_id()) {
                    latest.insert(key, (record, false));
                } else if let Some((original, is_overtaken)) = latest.get_mut(&key) {
                    *is_overtaken = record.timestamp_ms < original.timestamp_ms;
                }
            }
            ControlFlow::Continue(())
        };
        let offsets = offsets_since(target, id, first_ms, OffsetSpec::Latest).await?;
        visit_records(target, Side::Target, id, offsets, &BTreeSet::new(), keep_latest).await?;
        let mut records = Vec::from_iter(
            latest.into_values().filter(|(_, is_overtaken)| *is_overtaken).map(|(record, _)| record),
        );
        records.sort_by_key(|record| record.offset);
        Ok(LateRecords { to: self.to, records, codec: self.codec })
    }
}

impl LateProducer {
    /// Appends the records to the target, as the first batch of this producer epoch.
    ///
    /// # Errors
    /// The target rejects the batch, or the outcome is unknown.
    pub async fn produce(
        &self,
        target: &Client,
        id: &TopicPartition,
        (producer_id, epoch): (i64, i16),
        late: &LateRecords,
    ) -> Result<(), LinkerError> {
        let mut batch = BatchBuilder::new(0).codec(late.codec).producer(producer_id, epoch, 0);
        for record in &late.records {
            append(&mut batch, record);
        }
        let batch = batch.build().map_err(|error| corrupt(id, Side::Source, late.to, &error))?;
        self.0.produce(target, id, batch.freeze()).await.map(drop).map_err(failed(id, Side::Target))
    }
}

/// Whether the target's log has the batch of `copy`. A broker can forget the producer before the batch is sent again.
/// Otherwise advances `copy` past the offsets that lack the batch.
///
/// # Errors
/// The target does not respond.
pub async fn has_copy(
    target: &Client,
    id: &TopicPartition,
    copy: &mut LateCopy,
) -> Result<bool, LinkerError> {
    let end = list_offset(target, id, OffsetSpec::Latest).await.map_err(failed(id, Side::Target))?.offset;
    let mut next = copy.target_from;
    while let Some(read) =
        read_batches(target, id, next..end, false).await.map_err(failed(id, Side::Target))?
    {
        next = read.next_offset();
        let is_copy = |batch: Batch| {
            batch.producer_id() == copy.producer_id && batch.producer_epoch() == copy.producer_epoch
        };
        if split(read.records).map_while(Result::ok).any(is_copy) {
            return Ok(true);
        }
    }
    copy.target_from = copy.target_from.max(end);
    Ok(false)
}

/// The target's offsets from the first record at or after `timestamp_ms` up to `end`.
///
/// # Errors
/// The target does not respond.
pub async fn offsets_since(
    target: &Client,
    id: &TopicPartition,
    timestamp_ms: i64,
    end: OffsetSpec,
) -> Result<Range<i64>, LinkerError> {
    let offset_at = async |spec| list_offset(target, id, spec).await.map_err(failed(id, Side::Target));
    let first = offset_at(OffsetSpec::At(timestamp_ms.max(0))).await?.offset;
    if first < 0 {
        return Ok(0..0);
    }
    Ok(first..offset_at(end).await?.offset)
}

/// Passes the committed records at `offsets` to `visit`, batch by batch, except those of the producer IDs `skipped`.
///
/// # Errors
/// The cluster does not respond, or has a corrupt batch.
pub async fn visit_records(
    client: &Client,
    side: Side,
    id: &TopicPartition,
    mut offsets: Range<i64>,
    skipped: &BTreeSet<i64>,
    mut visit: impl FnMut(&Batch, Vec<RecordView>) -> ControlFlow<()>,
) -> Result<(), LinkerError> {
    while let Some(read) = read_batches(client, id, offsets.clone(), true).await.map_err(failed(id, side))? {
        let range = read.from..offsets.end;
        offsets.start = read.next_offset();
        for batch in read.into_committed().filter(|batch| !skipped.contains(&batch.producer_id())) {
            let records =
                records_in(&batch, &range).map_err(|error| corrupt(id, side, range.start, &error))?;
            if visit(&batch, records).is_break() {
                return Ok(());
            }
        }
    }
    Ok(())
}

fn records_in(batch: &Batch, offsets: &Range<i64>) -> Result<Vec<RecordView>, BatchError> {
    if batch.base_offset() >= offsets.end {
        return Ok(Vec::new());
    }
    batch.check_crc()?;
    let mut records = batch.records(DECOMPRESSED_BATCH_BYTES_MAX)?.collect::<Result<Vec<_>, _>>()?;
    records.retain(|record| offsets.contains(&record.offset));
    Ok(records)
}
