//! The batch reader: fetches whole batches on connections of its own, which costs a fraction of librdkafka's
//! per-record path.
//!
//! It handles only the ordinary case, and never retries. It leaves the rest of a partition's range to
//! librdkafka after an error, a response without progress, a batch that it cannot decode, or a transactional
//! batch when only committed records count. So librdkafka alone decides what was aborted, and reports every
//! error. The exception is the message formats v0 and v1, which only this reader decodes correctly.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, FetchResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use towpath_env::Env;
use towpath_env::simulation::block_on;
use towpath_plans::diff::RecordRef;
use towpath_wire::client::{
    Capability, Client, ClientConfig, ClientError, FetchConnections, FetchSize, To, TopicPartition,
};
use towpath_wire::private::MIRROR_APPEND;

use super::client::reader_name;
use super::decode::{Batch, Input, Undecodable};
use super::reader::ReadError;
use super::stored::StoredBatch;
use crate::read::followers::{self, Followers};

/// The last Fetch version that identifies topics by name.
const FETCH_VERSION_MAX: i16 = 12;
const USUAL_BYTES: usize = 4 << 20;
pub(super) const USUAL_PARTITION_BYTES: usize = 1 << 20;
/// The batches of one partition may have to wait for those of the other side.
const PARTITION_BYTES_MAX: usize = 8 << 20;
const CONCURRENT_FETCHES_MAX: usize = 8;
/// The maximum is shared by concurrent fetches, and so bounds the reader's memory.
pub(super) const INITIAL_SIZE: FetchSize = FetchSize::new(USUAL_BYTES, CONCURRENT_FETCHES_MAX * USUAL_BYTES);
/// A fetch lists twice as many partitions as the previous response had records for, and at least this many.
/// The broker looks up every listed partition, even when the response is already full.
const PARTITIONS_PER_FETCH_MIN: usize = 64;
/// A shorter range is not worth another connection to a distant broker.
const BACKLOG_OFFSETS_MIN: i64 = 256;
/// The timeout of a request, including its connection. A move may be waiting for it.
const TIMEOUT: Duration = Duration::from_secs(3);
/// A fetch is slow while the mirror fills the machine's network. The prefetching of librdkafka would then only
/// add to the load.
const CONGESTION_MARGIN: Duration = Duration::from_secs(7);
/// The timeout grows by this many round trips, for logins and for TCP's slow start.
const TIMEOUT_ROUND_TRIPS: u32 = 50;
/// An older idle connection is replaced, because a NAT or a load balancer may have dropped it silently.
const IDLE_MAX: Duration = Duration::from_secs(120);
/// How long librdkafka reads everything after a timeout.
const PAUSE_AFTER_TIMEOUT: Duration = Duration::from_secs(60);

/// Offsets to read from one partition.
pub(super) struct FetchRange<'a> {
    /// Identifies the range to the visitor.
    pub(super) index: usize,
    pub(super) id: &'a TopicPartition,
    pub(super) offsets: Range<i64>,
    /// From this offset on, the reader continues only while the records have an old format.
    pub(super) librdkafka_from: i64,
    /// The stored size of `offsets`; 0 if it is unknown. Only a range that is known to be large gets a larger
    /// fetch than usual.
    pub(super) estimated_bytes: u64,
}

/// What the reader reports about the range with an index.
pub(super) enum BatchEvent<'a> {
    Record(usize, RecordRef<'a>),
    /// All records of the range below this offset have been reported.
    Reached(usize, i64),
    /// The stored size of the batch whose records were just reported.
    Stored(usize, u64),
    /// The average stored size of a record among the batches that are left to librdkafka, which does not
    /// report sizes.
    BytesPerRecord(usize, u64),
}

/// What [`BatchReader::fetch_stored`] got for one range.
pub(super) enum Fetched {
    /// The next batches; at least one.
    Batches(Vec<StoredBatch>),
    /// The next batch is corrupt or has an old format.
    Undecodable,
    /// The fetch failed, or the broker has nothing to return.
    Unavailable,
}

/// What one call of [`BatchReader::fetch_stored`] got.
#[derive(Default)]
pub(super) struct FetchedRanges {
    /// By the index of the range. A range is omitted if it has to wait for a later fetch.
    pub(super) ranges: HashMap<usize, Fetched>,
    pub(super) is_throttled: bool,
    pub(super) has_timed_out: bool,
}

impl Fetched {
    /// `None` if `records` has no whole batch that ends after the start of `offsets`.
    pub(super) fn parse(records: &Bytes, offsets: &Range<i64>) -> Option<Fetched> {
        let (mut input, mut batches) = (Input(records), Vec::new());
        loop {
            match input.batch() {
                Ok(Some(batch)) if batches.is_empty() && batch.header.next_offset <= offsets.start => {}
                Ok(Some(batch)) => {
                    batches.push(StoredBatch::new(batch.header, records.slice_ref(batch.records)));
                    if batch.header.next_offset >= offsets.end {
                        break;
                    }
                }
                Err(Undecodable) if batches.is_empty() => return Some(Fetched::Undecodable),
                Ok(None) | Err(Undecodable) => break,
            }
        }
        (!batches.is_empty()).then_some(Fetched::Batches(batches))
    }
}

struct Leader {
    broker: i32,
    /// Without the epoch (-1), a former leader would keep responding as a follower (KIP-392).
    epoch: i32,
}

type Visit<'a> = dyn FnMut(BatchEvent<'_>) -> Result<(), ReadError> + 'a;

/// Why the reader does not continue with a partition.
enum Interrupted {
    LeftToLibrdkafka,
    Visitor(ReadError),
}

impl From<Undecodable> for Interrupted {
    fn from(_: Undecodable) -> Interrupted {
        Interrupted::LeftToLibrdkafka
    }
}

/// The batch reader of one cluster. It connects on first use.
pub(super) struct BatchReader {
    config: ClientConfig,
    committed: bool,
    env: Env,
    runtime: Handle,
    /// By topic and partition.
    leaders: HashMap<String, HashMap<i32, Leader>>,
    /// By broker ID, with the time of the last use.
    connections: HashMap<i32, (FetchConnections, Duration)>,
    followers: Followers,
    /// Whether the current job may read from followers.
    may_redirect: bool,
    is_background: bool,
    timeout: Duration,
    paused_until: Duration,
    /// The size of the fetches of [`BatchReader::read`].
    size: FetchSize,
    /// How long brokers have throttled the smallest fetches of [`BatchReader::fetch_stored`] since it last
    /// got a batch.
    throttled_without_progress: Duration,
    /// The offsets at which each partition was seen to have an old format, including the offset that follows.
    old_formats: HashMap<TopicPartition, RangeInclusive<i64>>,
}

impl BatchReader {
    /// Must be called on a tokio runtime.
    pub(super) fn new(config: &ClientConfig, committed: bool, env: &Env) -> BatchReader {
        let config = config.clone().with_client_id(reader_name(config));
        BatchReader {
            followers: Followers::new(&config),
            may_redirect: false,
            is_background: false,
            config,
            committed,
            env: env.clone(),
            runtime: Handle::current(),
            leaders: HashMap::new(),
            connections: HashMap::new(),
            timeout: TIMEOUT,
            paused_until: Duration::ZERO,
            size: INITIAL_SIZE,
            throttled_without_progress: Duration::ZERO,
            old_formats: HashMap::new(),
        }
    }

    /// Call this before each job. Only a job with a bandwidth limit may read from followers or wait long for a
    /// fetch, because moves wait for the others.
    pub(super) fn set_background(&mut self, is_background: bool) {
        self.is_background = is_background;
        self.may_redirect = is_background && self.config.rack.is_some();
    }

    fn fetch_timeout(&self) -> Duration {
        if self.is_background { self.timeout + followers::TIMEOUT + CONGESTION_MARGIN } else { self.timeout }
    }

    /// The longest round trip to a connected broker.
    pub(super) fn round_trip(&self) -> Duration {
        self.connections
            .values()
            .map(|(connections, _)| connections.main().round_trip())
            .max()
            .unwrap_or_default()
    }

    /// Whether librdkafka may find an old format at this offset.
    pub(super) fn expects_old_format(&self, id: &TopicPartition, offset: i64) -> bool {
        self.old_formats.get(id).is_some_and(|offsets| offsets.contains(&offset))
    }

    /// Reads a prefix of each range, usually all of it. `client` provides the metadata. Blocks the thread.
    ///
    /// # Errors
    /// `stop` was cancelled, or the visitor failed.
    pub(super) fn read(
        &mut self,
        client: &Client,
        wanted: Vec<FetchRange<'_>>,
        stop: &CancellationToken,
        visit: &mut Visit<'_>,
    ) -> Result<(), ReadError> {
        let runtime = self.runtime.clone();
        let mut queues = self.by_leader(client, wanted, stop)?;
        let (mut per_fetch, mut throttled_without_progress) = (PARTITIONS_PER_FETCH_MIN, Duration::ZERO);
        while !queues.is_empty() {
            let fetches = queues.iter().take(CONCURRENT_FETCHES_MAX).map(|(&broker, queue)| {
                let (request, this) = (self.request(queue.iter().take(per_fetch), self.size), &*self);
                let backlogs = backlogs(queue.iter().take(per_fetch));
                async move { (broker, this.fetch(client, broker, request, backlogs).await) }
            });
            let Some(responses) = within_timeout(&runtime, stop, self.fetch_timeout(), join_all(fetches))?
            else {
                self.handle_outcome::<()>(None);
                return Ok(());
            };
            let (mut advanced_max, mut throttle_ms) = (0, 0);
            let mut bytes = 0;
            for (broker, fetched) in responses {
                let Some(mut queue) = queues.remove(&broker) else { continue };
                let Some((connection, response)) = self.handle_outcome(Some(fetched)) else { continue };
                self.connections.insert(broker, (connection, self.env.elapsed()));
                let advanced = self.take(&response, &mut queue, per_fetch, visit)?;
                // A broker that throttles the client responds without records (KIP-219).
                if advanced == 0 && response.throttle_time_ms <= 0 {
                    queue.drain(..per_fetch.min(queue.len()));
                }
                bytes += record_bytes(&response);
                advanced_max = advanced_max.max(advanced);
                throttle_ms = throttle_ms.max(response.throttle_time_ms);
                if !queue.is_empty() {
                    queues.insert(broker, queue);
                }
            }
            per_fetch = PARTITIONS_PER_FETCH_MIN.max(2 * advanced_max);
            let throttled = Duration::from_millis(throttle_ms as u64);
            let is_stalled = advanced_max == 0 && !self.size.can_shrink();
            throttled_without_progress =
                if is_stalled { throttled_without_progress + throttled } else { Duration::ZERO };
            self.size.adapt_to_quota(bytes, !throttled.is_zero());
            // A batch that exceeds the quota's window is throttled forever. librdkafka reports that as an
            // error.
            if throttled_without_progress > TIMEOUT {
                return Ok(());
            }
            if !throttled.is_zero() {
                let wait = async { self.env.sleep(throttled).await };
                block_on(&runtime, stop.run_until_cancelled(wait)).ok_or(ReadError::Stopped)?;
            }
        }
        Ok(())
    }

    /// Fetches once from each of some leaders, and returns the batches undecoded. Blocks the thread.
    ///
    /// # Errors
    /// `stop` was cancelled.
    pub(super) fn fetch_stored(
        &mut self,
        client: &Client,
        wanted: Vec<FetchRange<'_>>,
        size: FetchSize,
        stop: &CancellationToken,
    ) -> Result<FetchedRanges, ReadError> {
        let runtime = self.runtime.clone();
        let mut fetched: HashMap<_, _> = wanted.iter().map(|one| (one.index, Fetched::Unavailable)).collect();
        let mut queues = Vec::from_iter(self.by_leader(client, wanted, stop)?);
        // The leaders of the first ranges go first, so that both sides read the same partitions.
        queues.sort_by_key(|(_, queue)| queue.front().map(|one| one.index));
        for (_, queue) in queues.split_off(CONCURRENT_FETCHES_MAX.min(queues.len())) {
            queue.iter().for_each(|one| drop(fetched.remove(&one.index)));
        }
        let size = size.shared_by(queues.len());
        let fetches = queues.iter().map(|(broker, queue)| {
            self.fetch(client, *broker, self.request(queue.iter(), size), backlogs(queue.iter()))
        });
        let Some(responses) = within_timeout(&runtime, stop, self.fetch_timeout(), join_all(fetches))? else {
            self.handle_outcome::<()>(None);
            return Ok(FetchedRanges { ranges: fetched, is_throttled: false, has_timed_out: true });
        };
        let mut throttle_ms = 0;
        for ((broker, queue), response) in queues.into_iter().zip(responses) {
            let Some((connection, response)) = self.handle_outcome(Some(response)) else { continue };
            self.connections.insert(broker, (connection, self.env.elapsed()));
            throttle_ms = throttle_ms.max(response.throttle_time_ms);
            let (partitions, mut empty) = (partitions_of(&response), Vec::new());
            for one in &queue {
                let data = partitions.get(&(one.id.topic.as_str(), one.id.partition));
                if data.is_some_and(|data| data.error_code != 0) {
                    self.leaders.remove(&one.id.topic);
                    continue;
                }
                match data.and_then(|data| Fetched::parse(data.records.as_ref()?, &one.offsets)) {
                    Some(batches) => drop(fetched.insert(one.index, batches)),
                    None => empty.push(one.index),
                }
            }
            // The other partitions may have filled the response, and a broker that throttles responds without
            // records (KIP-219).
            let is_throttled = response.throttle_time_ms > 0 && self.throttled_without_progress <= TIMEOUT;
            if empty.len() < queue.len() || is_throttled {
                empty.iter().for_each(|index| drop(fetched.remove(index)));
            }
        }
        let throttled = Duration::from_millis(throttle_ms as u64);
        let is_stalled = fetched.is_empty() && !size.can_shrink();
        self.throttled_without_progress =
            if is_stalled { self.throttled_without_progress + throttled } else { Duration::ZERO };
        if !throttled.is_zero() {
            let wait = async { self.env.sleep(throttled).await };
            block_on(&runtime, stop.run_until_cancelled(wait)).ok_or(ReadError::Stopped)?;
        }
        Ok(FetchedRanges { ranges: fetched, is_throttled: !throttled.is_zero(), has_timed_out: false })
    }

    /// Groups the ranges by the broker IDs of their leaders, and omits those that cannot be fetched now.
    fn by_leader<'w>(
        &mut self,
        client: &Client,
        wanted: Vec<FetchRange<'w>>,
        stop: &CancellationToken,
    ) -> Result<BTreeMap<i32, VecDeque<FetchRange<'w>>>, ReadError> {
        let mut queues: BTreeMap<i32, VecDeque<FetchRange<'w>>> = BTreeMap::new();
        if wanted.is_empty() || self.env.elapsed() < self.paused_until {
            return Ok(queues);
        }
        let runtime = self.runtime.clone();
        let looked_up = within_timeout(&runtime, stop, self.timeout, self.look_up_leaders(client, &wanted))?;
        let Some(()) = self.handle_outcome(looked_up) else { return Ok(queues) };
        let now = self.env.elapsed();
        self.connections
            .retain(|_, (connection, used_at)| connection.main().is_usable() && now < *used_at + IDLE_MAX);
        for one in wanted {
            match self.leaders.get(&one.id.topic).and_then(|leaders| leaders.get(&one.id.partition)) {
                Some(leader) => queues.entry(leader.broker).or_default().push_back(one),
                None => drop(self.leaders.remove(&one.id.topic)),
            }
        }
        Ok(queues)
    }

    /// After a failure, the next job looks up the leaders again. `None` is a timeout.
    fn handle_outcome<T>(&mut self, outcome: Option<Result<T, ClientError>>) -> Option<T> {
        match outcome {
            Some(Ok(value)) => return Some(value),
            Some(Err(error)) => tracing::debug!(%error, "the diff's batch reader failed; using librdkafka"),
            None => {
                tracing::info!("the diff's batch reader timed out; using librdkafka for a minute");
                self.paused_until = self.env.elapsed() + PAUSE_AFTER_TIMEOUT;
                self.connections.clear();
            }
        }
        self.leaders.clear();
        None
    }

    async fn look_up_leaders(
        &mut self,
        client: &Client,
        wanted: &[FetchRange<'_>],
    ) -> Result<(), ClientError> {
        let topics = wanted.iter().map(|one| one.id.topic.as_str());
        let unknown: BTreeSet<&str> = topics.filter(|topic| !self.leaders.contains_key(*topic)).collect();
        if !unknown.is_empty() {
            // The bundled broker has no followers.
            let sends_epochs = client.offers(Capability::LeaderEpochs) && !client.supports(MIRROR_APPEND, 0);
            for (name, topic) in client.metadata(&Vec::from_iter(unknown)).await?.topics {
                let leaders = topic.partitions.iter().filter_map(|one| {
                    let epoch = if sends_epochs { one.leader_epoch } else { -1 };
                    Some((one.index, Leader { broker: one.leader?, epoch }))
                });
                self.leaders.insert(name, leaders.collect());
            }
            self.timeout = TIMEOUT + client.round_trip(&To::Any).await? * TIMEOUT_ROUND_TRIPS;
        }
        Ok(())
    }

    fn request<'w>(
        &self,
        wanted: impl Iterator<Item = &'w FetchRange<'w>> + Clone,
        size: FetchSize,
    ) -> FetchRequest {
        // With equal shares, both sides return the same partitions, and few batches wait for their
        // counterparts.
        let large = wanted.clone().filter(|one| one.estimated_bytes > USUAL_PARTITION_BYTES as u64).count();
        let share = size.backlog_bytes(large, USUAL_PARTITION_BYTES).min(PARTITION_BYTES_MAX);
        let share = share.min(size.bytes() / large.max(1)).max(USUAL_PARTITION_BYTES);
        let mut topics: BTreeMap<&str, Vec<FetchPartition>> = BTreeMap::new();
        for one in wanted {
            let estimated_bytes = usize::try_from(one.estimated_bytes).unwrap_or(usize::MAX);
            let leader = self.leaders.get(&one.id.topic).and_then(|leaders| leaders.get(&one.id.partition));
            let partition = FetchPartition::default()
                .with_current_leader_epoch(leader.map_or(-1, |leader| leader.epoch))
                .with_partition(one.id.partition)
                .with_fetch_offset(one.offsets.start)
                .with_partition_max_bytes(estimated_bytes.clamp(USUAL_PARTITION_BYTES, share) as i32);
            topics.entry(&one.id.topic).or_default().push(partition);
        }
        let topics = topics.into_iter().map(|(topic, partitions)| {
            let name = TopicName(StrBytes::from_string(topic.to_owned()));
            FetchTopic::default().with_topic(name).with_partitions(partitions)
        });
        // The broker does not wait for new records. Before Kafka 3.8, the wait time also limits a read from
        // tiered storage.
        FetchRequest::default()
            .with_min_bytes(0)
            .with_max_wait_ms(500)
            .with_max_bytes(size.bytes() as i32)
            .with_isolation_level(self.committed.into())
            .with_topics(topics.collect())
    }

    async fn fetch(
        &self,
        client: &Client,
        broker: i32,
        request: FetchRequest,
        backlogs: usize,
    ) -> Result<(FetchConnections, FetchResponse), ClientError> {
        let mut connections = match self.connections.get(&broker) {
            Some((connections, _)) => connections.clone(),
            None => FetchConnections::new(client.connection_with(To::Broker(broker), &self.config).await?),
        };
        let version = connections.main().version_up_to::<FetchRequest>(FETCH_VERSION_MAX)?;
        let parts = connections.prepare(client, &self.config, broker, backlogs).await;
        let leader = |request| connections.fetch(request, version, parts, self.config.attempt_timeout);
        let response = if self.may_redirect {
            self.followers.fetch(client, request, version, leader).await?.response
        } else {
            leader(request).await?
        };
        ClientError::check("Fetch", || connections.main().address().to_owned(), response.error_code, None)?;
        Ok((connections, response))
    }

    /// Visits the response to a fetch of the first `listed` ranges, and removes those that need no further
    /// fetch from the queue. Returns the number of ranges that advanced or were removed.
    fn take(
        &mut self,
        response: &FetchResponse,
        queue: &mut VecDeque<FetchRange<'_>>,
        listed: usize,
        visit: &mut Visit<'_>,
    ) -> Result<usize, ReadError> {
        let partitions = partitions_of(response);
        let (mut unfinished, mut advanced) = (Vec::new(), 0);
        for mut one in queue.drain(..listed.min(queue.len())) {
            let (id, before) = (one.id, one.offsets.start);
            let visited = match partitions.get(&(id.topic.as_str(), id.partition)) {
                None => Ok(()),
                Some(data) if data.error_code == 0 => {
                    self.visit_batches(data.records.as_deref().unwrap_or_default(), &mut one, visit)
                }
                Some(_) => {
                    self.leaders.remove(&id.topic);
                    Err(Interrupted::LeftToLibrdkafka)
                }
            };
            advanced += usize::from(visited.is_err() || one.offsets.start > before);
            match visited {
                Err(Interrupted::Visitor(error)) => return Err(error),
                Ok(()) if !one.offsets.is_empty() => unfinished.push(one),
                _ => {}
            }
        }
        unfinished.into_iter().rev().for_each(|one| queue.push_front(one));
        Ok(advanced)
    }

    fn visit_batches(
        &mut self,
        batches: &[u8],
        wanted: &mut FetchRange<'_>,
        visit: &mut Visit<'_>,
    ) -> Result<(), Interrupted> {
        let (mut input, FetchRange { index, id, offsets, librdkafka_from, .. }) = (Input(batches), wanted);
        while !offsets.is_empty() {
            let (from, is_old, unread) = (offsets.start, input.has_old_format(), input.0);
            let end = if is_old { offsets.end } else { *librdkafka_from };
            let each = |record: RecordRef<'_>| {
                if !(offsets.start..end).contains(&record.offset) {
                    return Ok(());
                }
                offsets.start = record.offset + 1;
                visit(BatchEvent::Record(*index, record)).map_err(Interrupted::Visitor)
            };
            let next_offset = if is_old {
                let Some(message) = input.message()? else { break };
                let next_offset = message.record.offset.saturating_add(1);
                let known = self.old_formats.entry((*id).clone()).or_insert(from..=from);
                *known = from.min(*known.start())..=next_offset.max(*known.end());
                message.visit(each)?;
                next_offset
            } else {
                let Some(batch) = input.batch()? else { break };
                if let Some(known) = self.old_formats.get_mut(*id).filter(|known| known.contains(&from)) {
                    *known = *known.start()..=from - 1;
                }
                if from >= end || (self.committed && batch.header.is_transactional()) {
                    let size = bytes_per_record(batch, input);
                    visit(BatchEvent::BytesPerRecord(*index, size)).map_err(Interrupted::Visitor)?;
                    return Err(Interrupted::LeftToLibrdkafka);
                }
                batch.visit(each)?;
                batch.header.next_offset
            };
            offsets.start = next_offset.clamp(offsets.start, end);
            let stored_bytes = (unread.len() - input.0.len()) as u64;
            visit(BatchEvent::Stored(*index, stored_bytes)).map_err(Interrupted::Visitor)?;
            visit(BatchEvent::Reached(*index, offsets.start)).map_err(Interrupted::Visitor)?;
            if offsets.start == end {
                offsets.end = end;
            }
        }
        Ok(())
    }
}

fn backlogs<'w>(wanted: impl Iterator<Item = &'w FetchRange<'w>>) -> usize {
    wanted.filter(|one| one.offsets.end - one.offsets.start >= BACKLOG_OFFSETS_MIN).count()
}

fn record_bytes(response: &FetchResponse) -> u64 {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.filter_map(|data| data.records.as_ref()).map(|records| records.len() as u64).sum()
}

fn partitions_of(response: &FetchResponse) -> HashMap<(&str, i32), &PartitionData> {
    let mut partitions = HashMap::new();
    for topic in &response.responses {
        let name = topic.topic.as_str();
        partitions.extend(topic.partitions.iter().map(|data| ((name, data.partition_index), data)));
    }
    partitions
}

/// The stored bytes per record of `first` and the batches that follow it.
fn bytes_per_record(first: Batch<'_>, mut following: Input<'_>) -> u64 {
    let (mut bytes, mut records) =
        (first.stored_bytes(), u64::from(first.header.record_count.unsigned_abs()));
    while let Ok(Some(batch)) = following.batch() {
        bytes += batch.stored_bytes();
        records += u64::from(batch.header.record_count.unsigned_abs());
    }
    bytes.div_ceil(records.max(1))
}

/// Blocks until the requests complete; `None` after `timeout`.
fn within_timeout<T>(
    runtime: &Handle,
    stop: &CancellationToken,
    timeout: Duration,
    requests: impl Future<Output = T>,
) -> Result<Option<T>, ReadError> {
    let limited = async { tokio::time::timeout(timeout, requests).await.ok() };
    block_on(runtime, stop.run_until_cancelled(limited)).ok_or(ReadError::Stopped)
}
