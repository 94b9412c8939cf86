//! Reads a sample of each partition, and collects the schema ids that its records begin with.
//!
//! The first pass reads several places of a partition, and later passes read the beginning and the end of
//! what is new. A partition of a few MiB is therefore read completely.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use towpath_linker_base::cluster::offsets;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_mirror::Mirror;
use towpath_wire::batch::{RecordView, split};
use towpath_wire::client::admin::{OffsetSpec, read_batches};
use towpath_wire::client::{Client, TopicPartition};
use towpath_wire::schema_id::{KEY_HEADER, SchemaRef, of_header, of_payload};

use super::formats::OtherRef;

/// Fetches from a partition in its first pass, besides one for the last batch.
const FIRST_FETCHES: i64 = 4;
/// Partitions that one later pass reads. It takes those that have waited longest.
const LATER_PARTITIONS_MAX: usize = 16;
/// Random binary data has a new candidate in every 128th record.
const CANDIDATES_MAX: usize = 500;
const DECOMPRESSED_BYTES_MAX: usize = 128 << 20;

/// The keys or the values of one topic.
#[derive(Clone, Debug, Default)]
pub(super) struct FieldSample {
    /// Ids in headers, which are never plain data.
    pub in_headers: BTreeSet<SchemaRef>,
    /// Ids that keys or values begin with.
    pub candidates: BTreeSet<SchemaRef>,
    /// Whether further candidates were dropped.
    pub is_truncated: bool,
    /// Whether some payload has no prefix.
    pub has_unprefixed: bool,
    /// Whether some payload has another size than a 64-bit integer.
    pub has_non_int64_payload: bool,
    /// References of other formats in headers.
    pub other_in_headers: BTreeSet<OtherRef>,
    /// Prefixes of other formats, each with whether it was seen more than once.
    pub other_candidates: BTreeMap<OtherRef, bool>,
    /// Whether some payload has no prefix of any format.
    pub has_plain: bool,
}

impl FieldSample {
    /// Whether a record names this id, and not only as the beginning of a 64-bit integer.
    pub fn has(&self, id: &SchemaRef) -> bool {
        self.in_headers.contains(id) || (self.has_non_int64_payload && self.candidates.contains(id))
    }

    fn add(&mut self, payload: Option<&Bytes>, in_header: Option<SchemaRef>, other: Option<OtherRef>) {
        if let Some(id) = in_header {
            self.is_truncated |= !insert(&mut self.in_headers, id);
        } else if let Some(id) = other {
            self.is_truncated |= !insert(&mut self.other_in_headers, id);
        } else if let Some(payload) = payload {
            self.has_non_int64_payload |= payload.len() != size_of::<i64>();
            match of_payload(payload) {
                Some(id) => self.is_truncated |= !insert(&mut self.candidates, id),
                None => self.add_other(OtherRef::of_payload(payload)),
            }
        }
    }

    fn add_other(&mut self, id: Option<OtherRef>) {
        self.has_unprefixed = true;
        self.has_plain |= id.is_none();
        if let Some(id) = id {
            self.other_candidates.entry(id).and_modify(|is_repeated| *is_repeated = true).or_insert(false);
            if self.other_candidates.len() > CANDIDATES_MAX {
                self.other_candidates.pop_last();
            }
        }
    }
}

/// Whether the set has the id now. When it is full, it keeps the lowest, because registries count from 1.
fn insert<T: Ord>(ids: &mut BTreeSet<T>, id: T) -> bool {
    ids.insert(id);
    ids.len() <= CANDIDATES_MAX || ids.pop_last().is_none()
}

/// The schema references in the sampled records of one topic.
#[derive(Clone, Debug, Default)]
pub(super) struct TopicSample {
    pub keys: FieldSample,
    pub values: FieldSample,
    pub records_read: u64,
    pub offsets_unread: u64,
    pub partitions_unread: u64,
}

impl TopicSample {
    fn add(&mut self, record: &RecordView) {
        let (mut key_schema, mut value_schema) = (None, None);
        for (name, value) in &record.headers {
            if let Some(id) = value.as_ref().and_then(|value| of_header(name, value)) {
                *(if name == KEY_HEADER { &mut key_schema } else { &mut value_schema }) = Some(id);
            }
        }
        let other = |field| {
            record
                .headers
                .iter()
                .filter_map(|(name, value)| OtherRef::of_header(field, name, value.as_deref()?))
                .min()
        };
        self.keys.add(record.key.as_ref(), key_schema, other("key"));
        self.values.add(record.value.as_ref(), value_schema, other("value"));
        self.records_read += 1;
    }
}

/// How far one partition has been sampled.
#[derive(Clone, Debug)]
struct Cursor {
    /// The offsets that no pass has covered.
    unsampled: Range<i64>,
    /// The number of the last pass that covered the partition; 0 before the first.
    pass: u64,
}

#[derive(Default)]
struct State {
    /// `offsets_unread` counts only the offsets behind the cursors.
    topics: BTreeMap<String, TopicSample>,
    cursors: BTreeMap<TopicPartition, Cursor>,
    /// The side whose offsets the cursors have.
    side: Option<Side>,
    passes: u64,
}

/// The sample of one family's topics.
#[derive(Default)]
pub(super) struct Sampler {
    state: Mutex<State>,
    pass_lock: tokio::sync::Mutex<()>,
}

impl Sampler {
    /// Returns the topic's current sample, with the number of offsets and partitions that were not read.
    pub fn of(&self, topic: &str, mirror: &Mirror) -> TopicSample {
        let side = mirror.origin();
        let partitions = mirror.partitions().into_iter().map(|placed| placed.replicator);
        let ends: Vec<_> = partitions
            .filter(|one| one.id.topic == topic)
            .map(|one| (one.id.clone(), one.positions().of(side).end))
            .collect();
        let state = self.state.lock();
        let mut sample = state.topics.get(topic).cloned().unwrap_or_default();
        for (id, end) in ends {
            let cursor = state.cursors.get(&id).filter(|_| state.side == Some(side));
            sample.offsets_unread += cursor
                .map_or(0, |cursor| offset_count(&(cursor.unsampled.start..cursor.unsampled.end.max(end))));
            sample.partitions_unread += u64::from(cursor.is_none_or(|cursor| cursor.pass == 0));
        }
        sample
    }

    /// Reads from the side that producers write to. The future may be dropped at any time.
    ///
    /// # Errors
    /// The first error of a partition; the other partitions have been read.
    pub async fn run_pass(&self, mirror: &Mirror, bytes_per_s_max: u64) -> Result<(), LinkerError> {
        let _pass_guard = self.pass_lock.lock().await;
        let side = mirror.origin();
        let client = if side == Side::Source { &mirror.source } else { &mirror.target };
        let ids: Vec<_> = mirror.partitions().iter().map(|placed| placed.replicator.id.clone()).collect();
        let starts = offsets(client, side, &ids, OffsetSpec::Earliest).await?;
        let ends = offsets(client, side, &ids, OffsetSpec::Latest).await?;
        let mut result = Ok(());
        for (id, cursor) in self.select_due_partitions(side, &starts, &ends) {
            let fetches = if cursor.pass == 0 { FIRST_FETCHES } else { 1 };
            let reader = PartitionReader { sampler: self, client, side, id: &id, bytes_per_s_max };
            result = result.and(reader.read(cursor.unsampled, fetches).await);
        }
        result
    }

    /// Records the offset range of each partition, and returns the partitions to read.
    fn select_due_partitions(
        &self,
        side: Side,
        starts: &BTreeMap<TopicPartition, i64>,
        ends: &BTreeMap<TopicPartition, i64>,
    ) -> Vec<(TopicPartition, Cursor)> {
        let state = &mut *self.state.lock();
        state.passes += 1;
        if state.side.replace(side) != Some(side) {
            state.cursors.clear();
            state.topics.values_mut().for_each(|topic| (topic.records_read, topic.offsets_unread) = (0, 0));
        }
        let mut due = Vec::new();
        for (id, end) in ends {
            let start = starts.get(id).copied().unwrap_or(0);
            let cursor =
                state.cursors.entry(id.clone()).or_insert(Cursor { unsampled: start..start, pass: 0 });
            cursor.unsampled = cursor.unsampled.start.clamp(start.min(*end), *end)..*end;
            if cursor.unsampled.is_empty() {
                cursor.pass = state.passes
            } else {
                due.push((id.clone(), cursor.clone()))
            }
        }
        due.sort_by_key(|(_, cursor)| cursor.pass);
        due.truncate(due.iter().filter(|(_, cursor)| cursor.pass == 0).count() + LATER_PARTITIONS_MAX);
        due
    }
}

/// One pass over one partition.
struct PartitionReader<'a> {
    sampler: &'a Sampler,
    client: &'a Client,
    side: Side,
    id: &'a TopicPartition,
    bytes_per_s_max: u64,
}

impl PartitionReader<'_> {
    async fn read(&self, offsets: Range<i64>, fetches: i64) -> Result<(), LinkerError> {
        let Range { start, end } = offsets;
        let mut next = start;
        for sample_offset in
            (0..fetches).map(|index| start + (end - start) / fetches * index).chain([end - 1])
        {
            let from = sample_offset.max(next);
            if from >= end {
                break;
            }
            let records = match read_batches(self.client, self.id, from..end, false).await {
                Ok(read) => read.map(|read| read.records).unwrap_or_default(),
                // Compaction has removed the remaining records, or their format is older than v2. They count
                // as unread.
                Err(error) if error.code() == Some(ResponseError::RequestTimedOut) => continue,
                Err(error) => {
                    return Err(LinkerError::cluster(self.side, format!("sample {}", self.id))(error));
                }
            };
            let pause = Duration::from_secs_f64(records.len() as f64 / self.bytes_per_s_max.max(1) as f64);
            next = self.add_records(records, next, from);
            self.client.env().sleep(pause).await;
        }
        let state = &mut *self.sampler.state.lock();
        state.topics.entry(self.id.topic.clone()).or_default().offsets_unread += offset_count(&(next..end));
        let end = end.max(next);
        state.cursors.insert(self.id.clone(), Cursor { unsampled: end..end, pass: state.passes });
        Ok(())
    }

    /// Adds the records from offset `next` on, which a fetch at `from` has returned. Returns the offset after
    /// them.
    fn add_records(&self, records: Bytes, mut next: i64, from: i64) -> i64 {
        for (index, batch) in split(records).map_while(Result::ok).enumerate() {
            let records = batch.records(DECOMPRESSED_BYTES_MAX).ok().filter(|_| !batch.is_control());
            let state = &mut *self.sampler.state.lock();
            let topic = state.topics.entry(self.id.topic.clone()).or_default();
            if index == 0 {
                topic.offsets_unread += offset_count(&(next..from.min(batch.base_offset())));
            }
            if records.is_none() && !batch.is_control() {
                topic.offsets_unread += offset_count(&(batch.base_offset()..batch.next_offset()));
            }
            let new = records.into_iter().flatten().flatten().filter(|record| record.offset >= next);
            new.for_each(|record| topic.add(&record));
            next = next.max(batch.next_offset());
            if let Some(cursor) = state.cursors.get_mut(self.id) {
                cursor.unsampled.start = next;
            }
        }
        next
    }
}

fn offset_count(offsets: &Range<i64>) -> u64 {
    u64::try_from(offsets.end - offsets.start).unwrap_or(0)
}
