//! Reads the committed records of both logs at their own offsets, without the offset map.

use std::collections::{BTreeMap, HashSet};
use std::ops::Range;

use towpath_linker_base::cluster::{Cluster, offsets};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::diff::{
    CompactedDiff, Difference, DifferenceKind, Record, RecordRef, TimestampType, compare,
};
use towpath_wire::batch::split;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{OffsetSpec, read_batches};
use towpath_wire::private::is_forwarded_by;

use super::super::comparison::{ComparisonLimits, ComparisonSpec, Contents, Found};
use super::super::inspector::SideError;
use super::super::jobs;
use super::super::numbering::Numbering;
use super::super::reader::{PartitionRange, ReadError, Reader};
use super::super::session::{ReadEvent, ReadOptions, Session};
use super::super::topics::TopicSettings;
use super::span::Fingerprint;
use super::unpaired::{LatestByKey, Mismatch};

pub(super) struct Logs<'a> {
    pub(super) spec: &'a ComparisonSpec,
    pub(super) limits: &'a ComparisonLimits,
}

#[derive(Clone)]
pub(super) struct Window {
    pub(super) range: PartitionRange,
    pub(super) settings: TopicSettings,
}

impl Logs<'_> {
    fn cluster(&self, side: Side) -> &Cluster {
        match side {
            Side::Source => &self.spec.source,
            Side::Target => &self.spec.target,
        }
    }

    async fn run<T: Send + 'static>(
        &self,
        side: Side,
        job: impl FnOnce(&Session, &ReadOptions) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, SideError> {
        let options = ReadOptions {
            numbering: Numbering::default(),
            bytes_per_s: self.limits.bytes_per_s,
            fetched_bytes: self.spec.metrics.fetched_bytes.clone(),
            stop: self.limits.stop.clone(),
            // Only librdkafka's reading can confirm a difference.
            batch_reader_records: None,
        };
        let reader = Reader::open(&self.spec.readers, self.cluster(side), side, true, &self.spec.env);
        let reader = reader.map_err(|error| (side, error.into()))?;
        reader
            .run(&self.limits.stop, move |session| job(session, &options))
            .await
            .map_err(|error| (side, error))
    }

    /// The offsets from the log start offset to the last stable offset.
    pub(super) async fn readable(
        &self,
        side: Side,
        ids: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Range<i64>>, SideError> {
        let client = &self.cluster(side).client;
        let listed = tokio::try_join!(
            offsets(client, side, ids, OffsetSpec::Earliest),
            offsets(client, side, ids, OffsetSpec::ReadCommittedLatest),
        );
        let (starts, ends) = listed.map_err(|error| (side, error.into()))?;
        Ok(starts.into_iter().filter_map(|(id, start)| ends.get(&id).map(|end| (id, start..*end))).collect())
    }

    /// The records of each window.
    pub(super) async fn fingerprints(
        &self,
        side: Side,
        windows: &[Window],
    ) -> Result<Vec<Vec<Fingerprint>>, SideError> {
        if windows.is_empty() {
            return Ok(Vec::new());
        }
        let windows = windows.to_vec();
        self.run(side, move |session, options| {
            let ranges: Vec<PartitionRange> = windows.iter().map(|window| window.range.clone()).collect();
            let mut records = vec![Vec::new(); ranges.len()];
            session.read(&ranges, options, &mut |event| {
                if let ReadEvent::Record(index, record) = event {
                    records[index].push(fingerprint(record, windows[index].settings));
                }
                Ok(())
            })?;
            Ok(records)
        })
        .await
    }

    /// Searches the whole log for the latest records of `keys`.
    pub(super) async fn latest(
        &self,
        side: Side,
        id: &TopicPartition,
        settings: TopicSettings,
        keys: HashSet<[u8; 32]>,
    ) -> Result<LatestByKey, SideError> {
        let readable = self.readable(side, std::slice::from_ref(id)).await?.remove(id);
        let readable = readable.ok_or((side, ReadError::OutOfRange))?;
        let range = PartitionRange { id: id.clone(), from: readable.start, to: readable.end };
        self.run(side, move |session, options| {
            let mut latest = LatestByKey::new();
            session.read(&[range], options, &mut |event| {
                if let ReadEvent::Record(_, record) = event
                    && let Some(key) = record.key.map(CompactedDiff::key_name)
                    && keys.contains(&key)
                {
                    latest.insert(key, fingerprint(record, settings));
                }
                Ok(())
            })?;
            Ok(latest)
        })
        .await
    }

    /// The offsets of the forwarded batches around these records of the source. librdkafka does not show
    /// producer IDs.
    pub(super) async fn forwarded(
        &self,
        id: &TopicPartition,
        records: &[Fingerprint],
    ) -> Result<Vec<Range<i64>>, SideError> {
        let (mut forwarded, mut read_to) = (Vec::new(), 0);
        for &Fingerprint { offset, .. } in records {
            if offset < read_to {
                continue;
            }
            let read = read_batches(&self.spec.source.client, id, offset..offset + 1, false).await;
            let failed = LinkerError::cluster(Side::Source, format!("read the direct writes of {id}"));
            let Some(read) = read.map_err(|error| (Side::Source, failed(error).into()))? else { continue };
            for batch in split(read.records).map_while(Result::ok) {
                read_to = batch.next_offset();
                if is_forwarded_by(batch.producer_id(), &self.spec.target.id) {
                    forwarded.push(batch.base_offset()..read_to);
                }
            }
        }
        Ok(forwarded)
    }

    /// Reads the records of the first mismatches again, for the samples.
    pub(super) async fn describe(
        &self,
        id: &TopicPartition,
        mismatches: Vec<Mismatch>,
    ) -> Result<Vec<Found>, SideError> {
        let mut found = Vec::new();
        for mismatch in mismatches {
            let (side, offset, kind) = match mismatch {
                Mismatch::Missing(offset) => (Side::Source, offset, DifferenceKind::Missing),
                Mismatch::Extra(offset) => (Side::Target, offset, DifferenceKind::Extra),
                Mismatch::Altered(at) => {
                    (Side::Source, at.source, DifferenceKind::Altered { changes: Vec::new() })
                }
            };
            let mut difference = Difference { offset, kind };
            let is_sample = (found.len() as u64) < self.spec.samples_max;
            let record = if is_sample { self.record(side, id, offset).await? } else { None };
            if let (Mismatch::Altered(at), Some(source)) = (mismatch, &record)
                && let Some(target) = self.record(Side::Target, id, at.target).await?
                && let Ok(mut detailed) =
                    compare(std::slice::from_ref(source), &[Record { offset, ..target }])
            {
                difference = detailed.pop().unwrap_or(difference);
            }
            let record = record.map(|Record { key, value, .. }| Contents { key, value });
            found.push(Found { difference, record });
        }
        Ok(found)
    }

    async fn record(
        &self,
        side: Side,
        id: &TopicPartition,
        offset: i64,
    ) -> Result<Option<Record>, SideError> {
        let range = PartitionRange { id: id.clone(), from: offset, to: offset + 1 };
        match self.run(side, move |session, options| jobs::records(session, &range, options)).await {
            Ok(mut records) => Ok(records.pop()),
            Err((_, ReadError::OutOfRange)) => Ok(None),
            Err(failed) => Err(failed),
        }
    }
}

fn fingerprint(mut record: RecordRef<'_>, settings: TopicSettings) -> Fingerprint {
    // The link writes copies as a producer, so it can neither choose the type nor keep a timestamp that the
    // broker replaces.
    record.timestamp_type = TimestampType::CreateTime;
    if settings.has_log_append_time {
        record.timestamp_ms = 0;
    }
    Fingerprint::of(&record.to_record())
}
