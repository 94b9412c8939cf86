//! Reads a family's records for a measurement. No read joins a group or commits an offset.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use parking_lot::Mutex;
use towpath_api::Progress;
use towpath_env::Env;
use towpath_linker_base::cluster::offsets;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::Operation;
use towpath_plans::Side;
use towpath_wire::batch::{Batch, RecordView, split};
use towpath_wire::client::admin::{
    OffsetSpec, committed, empty_tails, fetch_request, list_offsets, read_batches,
};
use towpath_wire::client::{Client, ClientError, ClusterMetadata, To, TopicPartition};
use towpath_wire::convert::fetched_batches;

use super::MeasuredFamily;

pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
pub(super) const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;
/// The consumers that read a range together.
pub(super) const READERS: usize = 4;
/// A reader changes the partition after this many fetches, so that a read that ends early has covered many
/// topics.
const FETCHES_PER_TURN: usize = 16;

pub(super) type Offsets = BTreeMap<TopicPartition, i64>;
pub(super) type Ranges = BTreeMap<TopicPartition, Range<i64>>;

/// The partitions that each broker leads.
pub(super) fn by_leader(metadata: &ClusterMetadata) -> BTreeMap<i32, Vec<TopicPartition>> {
    let mut led: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
    for (name, topic) in &metadata.topics {
        for (leader, index) in topic.partitions.iter().filter_map(|one| Some((one.leader?, one.index))) {
            led.entry(leader).or_default().push(TopicPartition::new(name, index));
        }
    }
    led
}

/// The records of the batches that can be decoded.
pub(super) fn records_of(batch: &Batch) -> impl Iterator<Item = RecordView> + use<> {
    batch.records(DECOMPRESSED_BYTES_MAX).into_iter().flat_map(|records| records.map_while(Result::ok))
}

/// One long poll of a broker. Returns the committed batches, and advances `from`.
pub(super) async fn poll(
    client: &Client,
    leader: i32,
    from: &mut Offsets,
    bytes_max: i32,
) -> Result<Vec<(TopicPartition, Batch)>, ClientError> {
    let mut request = fetch_request(&Vec::from_iter(from.clone()), bytes_max).with_isolation_level(1);
    // A broker fills a response in the order of the request.
    let random = client.env().random_u64() as usize;
    for topic in &mut request.topics {
        let first = random % topic.partitions.len();
        topic.partitions.rotate_left(first);
    }
    let first = (random >> 16) % request.topics.len().max(1);
    request.topics.rotate_left(first);
    let response = client.send(To::Broker(leader), request).await?;
    let mut batches = Vec::new();
    for topic in response.responses {
        for data in topic.partitions {
            let id = TopicPartition::new(topic.topic.as_str(), data.partition_index);
            ClientError::check("Fetch", || id.to_string(), data.error_code, None)?;
            let offset = from.get(&id).copied().unwrap_or(0);
            let records = fetched_batches(data.records.unwrap_or_default(), offset).unwrap_or_default();
            if let Some(last) = split(records.clone()).map_while(Result::ok).last() {
                from.insert(id.clone(), last.next_offset());
            }
            batches.extend(
                committed(records, data.aborted_transactions.unwrap_or_default())
                    .map(|batch| (id.clone(), batch)),
            );
        }
    }
    // A throttled response has no records (KIP-219).
    if batches.is_empty() && response.throttle_time_ms > 0 {
        client.env().sleep(Duration::from_millis(response.throttle_time_ms as u64)).await;
    }
    Ok(batches)
}

/// The offsets that each partition stores.
pub(super) async fn stored(
    client: &Client,
    side: Side,
    ids: &[TopicPartition],
) -> Result<Ranges, LinkerError> {
    let starts = offsets(client, side, ids, OffsetSpec::Earliest).await?;
    let ends = offsets(client, side, ids, OffsetSpec::Latest).await?;
    Ok(starts.into_iter().zip(ends.into_values()).map(|((id, start), end)| (id, start..end)).collect())
}

/// Up to `count` of the latest committed records of the topic's largest partition, oldest first, without
/// tombstones.
pub(crate) async fn recent_records(
    client: &Client,
    side: Side,
    partitions: &[TopicPartition],
    count: usize,
) -> Result<Vec<RecordView>, LinkerError> {
    let starts = offsets(client, side, partitions, OffsetSpec::Earliest).await?;
    let ends = offsets(client, side, partitions, OffsetSpec::ReadCommittedLatest).await?;
    let ranges = starts.into_iter().zip(ends.into_values()).map(|((id, start), end)| (id, start..end));
    let Some((id, range)) = ranges.max_by_key(|(_, range)| length(range)) else { return Ok(Vec::new()) };
    let from = range.start.max(range.end - count as i64);
    let read = read_batches(client, &id, from..range.end, true).await;
    let Some(read) = read.map_err(LinkerError::cluster(side, format!("read {id}")))? else {
        return Ok(Vec::new());
    };
    let records = committed(read.records, read.aborted).flat_map(|batch| records_of(&batch));
    Ok(records.filter(|record| record.offset >= from && record.value.is_some()).take(count).collect())
}

pub(super) fn length(range: &Range<i64>) -> u64 {
    u64::try_from(range.end - range.start).unwrap_or(0)
}

/// The offsets per second that each partition has received within `window_ms`, by the records' timestamps.
pub(super) async fn write_rates(
    client: &Client,
    side: Side,
    stored: &Ranges,
    window_ms: i64,
) -> Result<BTreeMap<TopicPartition, f64>, LinkerError> {
    /// A topic that was filled a moment ago must not get a huge rate.
    const SPAN_MS_MIN: i64 = 10_000;
    let (ids, now_ms) = (Vec::from_iter(stored.keys().cloned()), client.env().now_ms());
    let failed = || LinkerError::cluster(side, "list offsets by time");
    let mut rates = BTreeMap::new();
    for (id, first) in
        list_offsets(client, &ids, OffsetSpec::At(now_ms - window_ms)).await.map_err(failed())?
    {
        let (first, Some(range)) = (first.map_err(failed())?, stored.get(&id)) else { continue };
        // A producer whose clock is ahead says nothing about the topic's age.
        let is_younger = first.offset <= range.start && first.timestamp_ms <= now_ms;
        let span_ms =
            if is_younger { (now_ms - first.timestamp_ms).clamp(SPAN_MS_MIN, window_ms) } else { window_ms };
        let written = if first.offset < 0 { 0 } else { length(&(first.offset..range.end)) };
        rates.insert(id, written as f64 * 1_000.0 / span_ms as f64);
    }
    Ok(rates)
}

/// Keeps the average rate of several readers below a limit.
pub(super) struct Throttle {
    env: Env,
    bytes_per_s: u64,
    began: Duration,
    /// The bytes so far, and the time that readers have waited.
    spent: Mutex<(u64, Duration)>,
}

impl Throttle {
    pub fn new(env: &Env, bytes_per_s: u64) -> Throttle {
        Throttle {
            env: env.clone(),
            bytes_per_s: bytes_per_s.max(1),
            began: env.elapsed(),
            spent: Mutex::default(),
        }
    }

    pub async fn after(&self, bytes: u64) {
        let wait = {
            let (total, waited) = &mut *self.spent.lock();
            *total += bytes;
            let wait = Duration::from_secs_f64(*total as f64 / self.bytes_per_s as f64)
                .saturating_sub(self.elapsed());
            *waited += wait;
            wait
        };
        if !wait.is_zero() {
            self.env.sleep(wait).await;
        }
    }

    pub fn elapsed(&self) -> Duration {
        self.env.elapsed() - self.began
    }

    pub fn bytes(&self) -> u64 {
        self.spent.lock().0
    }

    /// Whether the limit has noticeably slowed the readers.
    pub fn has_limited(&self) -> bool {
        self.spent.lock().1 > self.elapsed() / 10
    }
}

type Visit = dyn Fn(&TopicPartition, Batch) + Send + Sync;

/// Reads ranges to their end, including aborted records.
pub(super) struct RangeReader<'a> {
    pub family: &'a MeasuredFamily,
    pub side: Side,
    pub throttle: &'a Throttle,
    pub operation: &'a Operation,
    /// Gets each batch on a thread that may block.
    pub visit: Arc<Visit>,
}

impl RangeReader<'_> {
    pub async fn read(&self, mut ranges: Ranges) -> Result<(), LinkerError> {
        ranges.retain(|_, range| !range.is_empty());
        let what = format!("offsets read on the {}", self.side);
        let progress = Mutex::new(Progress { what, done: 0, total: ranges.values().map(length).sum() });
        let queue = Mutex::new(VecDeque::from_iter(ranges));
        let readers: Vec<_> = (0..READERS).map(|_| self.work(&queue, &progress)).collect();
        try_join_all(readers).await.map(drop)
    }

    async fn work(
        &self,
        queue: &Mutex<VecDeque<(TopicPartition, Range<i64>)>>,
        progress: &Mutex<Progress>,
    ) -> Result<(), LinkerError> {
        let client = self.family.connect(self.side, "drill", REQUEST_TIMEOUT).await?.client;
        loop {
            let Some((id, mut range)) = queue.lock().pop_front() else { return Ok(()) };
            let before = length(&range);
            for _ in 0..FETCHES_PER_TURN {
                if !range.is_empty() {
                    range.start = self.fetch(&client, &id, range.clone()).await?;
                }
            }
            let mut progress = progress.lock();
            progress.done += before - length(&range);
            self.operation.progress(Some(progress.clone()));
            queue.lock().extend((!range.is_empty()).then_some((id, range)));
        }
    }

    /// Returns the next offset.
    async fn fetch(
        &self,
        client: &Client,
        id: &TopicPartition,
        range: Range<i64>,
    ) -> Result<i64, LinkerError> {
        let read = match read_batches(client, id, range.clone(), false).await {
            Ok(Some(read)) => read,
            Ok(None) => return Ok(range.end),
            Err(error) => {
                // Compaction can leave offsets without batches at the end of a log.
                let tails = empty_tails(client, &[(id.clone(), range.start)]).await.unwrap_or_default();
                return match tails.get(id) {
                    Some(Ok(Some(_))) => Ok(range.end),
                    _ => {
                        Err(LinkerError::cluster(self.side, format!("read {id} at offset {}", range.start))(
                            error,
                        ))
                    }
                };
            }
        };
        let bytes = read.records.len() as u64;
        let batches: Vec<Batch> = split(read.records).map_while(Result::ok).collect();
        let next = batches.last().map_or(range.end, Batch::next_offset).max(range.start + 1);
        let (visit, id) = (self.visit.clone(), id.clone());
        let visited = tokio::task::spawn_blocking(move || {
            batches
                .into_iter()
                .filter(|batch| batch.base_offset() < range.end)
                .for_each(|batch| visit(&id, batch));
        });
        visited.await.map_err(|error| LinkerError::Bug(format!("reading records: {error}")))?;
        self.throttle.after(bytes).await;
        Ok(next)
    }
}
