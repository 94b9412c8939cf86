//! Reads the keys of copies and of the records that they have crossed, in the service or in a worker.

use std::collections::HashMap;
use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_wire::batch::{BatchError, Codec, RecordView, views};
use towpath_wire::client::TopicPartition;

use super::jobs::{LogReader, PartitionError};
use super::key_history::{KeyHistory, WriterRole};
use crate::maps::{KeyOrder, UncheckedCopies};
use crate::outgoing_batches::{DECOMPRESSED_BATCH_BYTES_MAX, record_bytes};
use crate::workers::job::{ClusterRef, Context, Failure, Job};

/// The memory for the keys of one pass, and on a compacted topic for a record of each. Further copies need
/// another pass.
const PASS_BYTES_MAX: usize = 64 << 20;

#[derive(Default)]
pub(super) struct KeyState {
    pub history: KeyHistory,
    /// Only on a compacted topic. Without its codec, the record might exceed `max.message.bytes`.
    pub newest: Option<Box<(RecordView, Codec)>>,
}

/// The copies to check, and the link's producer IDs on their side.
#[derive(Serialize, Deserialize)]
pub(super) struct ScanScope {
    pub side: Side,
    #[serde(serialize_with = "UncheckedCopies::serialize_whole")]
    pub copies: UncheckedCopies,
    pub is_compacted: bool,
    pub copier: Option<i64>,
    pub mirror: Option<i64>,
    pub repairer: Option<i64>,
}

/// The result for the copies before offset `to`.
#[derive(Serialize, Deserialize)]
pub(super) struct ScanResult {
    pub to: i64,
    pub found: KeyOrder,
    pub needs_repair: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) struct OrderJob {
    pub cluster: ClusterRef,
    pub id: TopicPartition,
    pub scope: ScanScope,
    pub end: i64,
}

impl Job for OrderJob {
    const KIND: &'static str = "check-order";
    type Output = Result<ScanResult, PartitionError>;

    async fn run(self, context: Context) -> Result<Self::Output, Failure> {
        let OrderJob { cluster, id, scope, end } = self;
        let scan = KeyScan { reader: LogReader::in_worker(&context, &cluster, &id)?, scope };
        match scan.check(end).await {
            Ok((checked, _)) => Ok(Ok(checked)),
            Err(LinkerError::Cluster { error, .. }) => PartitionError::of(*error, &cluster, "read").map(Err),
            Err(error) => Err(error.into()),
        }
    }
}

pub(super) struct KeyScan<'a> {
    pub reader: LogReader<'a>,
    pub scope: ScanScope,
}

impl KeyScan<'_> {
    /// Checks the first copies before offset `end`. Also returns their reordered keys.
    pub async fn check(&self, end: i64) -> Result<(ScanResult, HashMap<Bytes, KeyState>), LinkerError> {
        let is_compacted = self.scope.is_compacted;
        let from = self.scope.copies.offsets.start;
        let (mut keys, to) = self.copied_keys(from..end).await?;
        let crossed = self.scope.copies.overtaken_from(from)..to;
        let mut found = KeyOrder::default();
        if !keys.is_empty() {
            self.extend_histories(&mut keys, crossed.clone()).await?;
            // While no service ran, compaction may have removed a newer record in favor of a copy.
            if is_compacted && !self.has_every_record(crossed).await? {
                found.uncertain = keys.len() as u64;
            }
        }
        keys.retain(|_, key| key.history.is_reordered);
        if !is_compacted {
            found.reordered = keys.len() as u64;
        }
        Ok((ScanResult { to, found, needs_repair: is_compacted && !keys.is_empty() }, keys))
    }

    /// The keys of the first copies in `offsets`, and the offset after those copies.
    async fn copied_keys(&self, offsets: Range<i64>) -> Result<(HashMap<Bytes, KeyState>, i64), LinkerError> {
        let (mut keys, mut bytes, mut to) = (HashMap::new(), 0, offsets.end);
        self.scan(offsets, true, |writer, key, record, _| {
            if matches!(writer, WriterRole::Copier { .. }) && !keys.contains_key(key) {
                keys.insert(Bytes::copy_from_slice(key), KeyState::default());
                bytes += size_of::<(Bytes, KeyState)>() + key.len();
                bytes += if self.scope.is_compacted { record_bytes(record) } else { 0 };
            }
            if bytes < PASS_BYTES_MAX {
                return ControlFlow::Continue(());
            }
            to = record.offset + 1;
            ControlFlow::Break(())
        })
        .await?;
        Ok((keys, to))
    }

    async fn has_every_record(&self, mut offsets: Range<i64>) -> Result<bool, LinkerError> {
        while let Some(read) = self
            .reader
            .read(offsets.clone(), false)
            .await
            .map_err(super::failed(self.reader.id, self.scope.side))?
        {
            for batch in views(&read.records).map_while(Result::ok) {
                let is_whole = batch.base_offset() + i64::from(batch.record_count()) == batch.next_offset();
                if !is_whole || batch.base_offset() > offsets.start {
                    return Ok(false);
                }
                offsets.start = batch.next_offset();
                if offsets.is_empty() {
                    return Ok(true);
                }
            }
        }
        Ok(offsets.is_empty())
    }

    /// Adds the committed records in `offsets` to the histories of `keys`.
    pub async fn extend_histories(
        &self,
        keys: &mut HashMap<Bytes, KeyState>,
        offsets: Range<i64>,
    ) -> Result<(), LinkerError> {
        self.scan(offsets, true, |writer, key, record, codec| {
            if let Some(key) = keys.get_mut(key)
                && key.history.push(writer, record)
                && self.scope.is_compacted
            {
                key.newest = Some(Box::new((detached(record), codec)));
            }
            ControlFlow::Continue(())
        })
        .await
    }

    /// Visits each record in `offsets` that has a key, except the copies of earlier passes.
    pub async fn scan(
        &self,
        mut offsets: Range<i64>,
        read_committed: bool,
        mut visit: impl FnMut(WriterRole, &[u8], &RecordView, Codec) -> ControlFlow<()>,
    ) -> Result<(), LinkerError> {
        let ScanScope { side, copier, mirror, repairer, .. } = self.scope;
        while let Some(read) = self
            .reader
            .read(offsets.clone(), read_committed)
            .await
            .map_err(super::failed(self.reader.id, side))?
        {
            let next = read.next_offset();
            for batch in read.into_committed().take_while(|batch| batch.base_offset() < offsets.end) {
                let corrupt =
                    |error: BatchError| super::corrupt(self.reader.id, side, batch.base_offset(), &error);
                let codec = batch.codec().map_err(corrupt)?;
                batch.check_crc().map_err(corrupt)?;
                for record in batch.records(DECOMPRESSED_BATCH_BYTES_MAX).map_err(corrupt)? {
                    let record = record.map_err(corrupt)?;
                    let writer = match Some(batch.producer_id()) {
                        id if id == copier && record.offset < self.scope.copies.offsets.start => continue,
                        id if id == copier => WriterRole::Copier {
                            overtaken_from: self.scope.copies.overtaken_from(record.offset),
                        },
                        id if id == mirror => WriterRole::Mirror,
                        id if id == repairer => WriterRole::Repairer,
                        _ => WriterRole::Application,
                    };
                    if let Some(key) = &record.key
                        && offsets.contains(&record.offset)
                        && visit(writer, key, &record, codec).is_break()
                    {
                        return Ok(());
                    }
                }
            }
            offsets.start = next;
        }
        Ok(())
    }
}

/// The same record, without keeping its whole fetch response in memory.
fn detached(record: &RecordView) -> RecordView {
    let copy = |bytes: &Option<Bytes>| bytes.as_deref().map(Bytes::copy_from_slice);
    let headers = record.headers.iter().map(|(name, value)| (Bytes::copy_from_slice(name), copy(value)));
    RecordView { key: copy(&record.key), value: copy(&record.value), headers: headers.collect(), ..*record }
}
