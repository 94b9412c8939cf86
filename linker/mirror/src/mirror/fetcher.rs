//! Fetches raw batches from one broker by long poll and passes them on undecoded: from the source, or from the target while its
//! producers write there.
//!
//! One connection, one session and one fetch in flight per broker. The next fetch follows as soon as a response arrives, and
//! overlaps the target's append of this one; the bytes in flight are limited.
//!
//! A topic may be deleted and re-created at any time. Fetches name topics by ID where the source supports it;
//! elsewhere the ID is looked up before a topic is first read by name, and again after an error.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{FetchRequest, FetchResponse, MetadataRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use tokio_util::sync::CancellationToken;
use towpath_api::Halt;
use towpath_env::retry::RetryPolicy;
use towpath_wire::client::{Capability, ClientError, Connection, To, TopicPartition};

use super::batches::CompleteBatches;
use super::pace::{Pace, rest};
use super::session::{Session, Terms, Wanted};
use super::truncation;
use crate::error::Side;
use crate::mirror::chunk::Chunk;
use crate::mirror::replicator::{FetchAt, FetchOutcome, FetchedPartition, FetchedRange};
use crate::mirror::{Mirror, Placed};

/// From this Fetch version on partitions are named by topic ID, so that a re-created topic cannot be mistaken.
const FETCH_BY_TOPIC_ID: i16 = 13;
/// Highest Fetch version whose partitions carry everything read here and nothing more.
const FETCH_VERSION_MAX: i16 = 16;
/// The backoff when none of the broker's partitions can be fetched.
const NOTHING_TO_READ: Duration = Duration::from_millis(50);
/// The connection counts as dead if a response takes this much longer than the long poll.
const FETCH_TIMEOUT_MARGIN: Duration = Duration::from_secs(30);
/// With a bandwidth limit, one fetch requests at most a second's bytes divided by this, to keep the rate smooth.
const FETCHES_PER_S: u64 = 4;
/// With smaller fetches, the additional requests cost the source more than the smoother rate saves.
const FETCH_BYTES_MIN: u64 = 64 << 10;
/// The number of partitions whose last records are compared concurrently.
const COMPARISONS_MAX: usize = 16;

/// Reads all partitions that `broker` leads until it leads none, or until `stop`.
pub async fn run(mirror: Arc<Mirror>, broker: i32, stop: CancellationToken) {
    let mut delays = RetryPolicy::FOREVER.delays(&mirror.env);
    let mut pace = Pace::new(mirror.bandwidth_bytes_per_s(), Duration::from_millis(mirror.backoff_fetch_ms));
    let mut fetcher = Fetcher {
        mirror: &mirror,
        broker,
        session: Session::default(),
        starved: HashSet::new(),
        identified: HashSet::new(),
        compared: HashSet::new(),
    };
    while !stop.is_cancelled() {
        let result = tokio::select! {
            () = stop.cancelled() => return,
            result = fetcher.read_until_error(&mut pace, &mut delays) => result,
        };
        let Err(error) = result else { return };
        tracing::info!(side = %mirror.origin(), broker, %error, "cannot fetch from the broker; retrying");
        mirror.errors(mirror.origin()).inc();
        mirror.placement_stale();
        tokio::select! {
            () = stop.cancelled() => return,
            () = mirror.env.sleep(delays.next_delay().unwrap_or(RetryPolicy::FOREVER.delay_max)) => {}
        }
    }
}

struct Fetcher<'a> {
    mirror: &'a Arc<Mirror>,
    broker: i32,
    session: Session,
    /// The partitions whose records did not fit into the last responses. The next request lists them first.
    starved: HashSet<TopicPartition>,
    /// The topics that are fetched by name, and whose ID has been verified since the last error.
    identified: HashSet<String>,
    /// The partitions whose last mirrored record has been compared with the source's since the last error.
    compared: HashSet<TopicPartition>,
}

/// One partition of a request.
struct Requested {
    placed: Placed,
    at: FetchAt,
}

impl Fetcher<'_> {
    /// Returns `Ok` when the broker leads no mirrored partition any more.
    async fn read_until_error(
        &mut self,
        pace: &mut Pace,
        delays: &mut towpath_env::retry::Delays,
    ) -> Result<(), ClientError> {
        let mirror = self.mirror;
        let connection = mirror.client(mirror.origin()).connection(To::Broker(self.broker)).await?;
        let version = connection.version_up_to::<FetchRequest>(FETCH_VERSION_MAX)?;
        self.session.restart();
        self.identified.clear();
        self.compared.clear();
        loop {
            let mut requested = self.choose();
            // A session names all topics by ID, or all by name.
            let by_id = version >= FETCH_BY_TOPIC_ID
                && requested.iter().all(|requested| !requested.at.topic_id.is_nil());
            if !by_id {
                self.identify(&connection, &mut requested).await?;
            }
            if requested.is_empty() {
                if mirror.retire_fetcher(self.broker) {
                    return Ok(());
                }
                mirror.env.sleep(NOTHING_TO_READ).await;
                continue;
            }
            let version = if by_id { version } else { version.min(FETCH_BY_TOPIC_ID - 1) };
            let mut single = requested[0].at.alone.then(Session::single);
            let session = single.as_mut().unwrap_or(&mut self.session);
            // Otherwise the fetch is a long poll, and its duration says nothing about the broker's load.
            let at_once = requested.iter().any(|requested| requested.at.has_more);
            let started = mirror.env.elapsed();
            let response = fetch(mirror, &connection, session, version, &requested).await?;
            let latency = mirror.env.elapsed() - started;
            if session.is_lost(response.error_code) {
                continue;
            }
            let what = || format!("{} broker {}", mirror.origin(), self.broker);
            ClientError::check("Fetch", what, response.error_code, None)?;
            delays.reset();
            let throttled = Duration::from_millis(response.throttle_time_ms.max(0) as u64);
            let responses = session.answered(response);
            let bytes = self.deliver(&requested, responses).await;
            mirror.metrics.fetched_bytes.inc_by(bytes);
            mirror.metrics.fetch_seconds.observe(latency.as_secs_f64());
            // The source's quota applies as well as our own limit.
            let measured = at_once.then_some(latency);
            let wait = pace.after(bytes, measured, mirror.env.elapsed()).max(throttled);
            mirror.metrics.throttled_seconds.inc_by(wait.as_secs_f64());
            let rest = if at_once { Duration::ZERO } else { rest(requested.len(), latency) };
            if !wait.max(rest).is_zero() {
                mirror.env.sleep(wait.max(rest)).await;
            }
        }
    }

    /// Selects the partitions of the next fetch: either one that must be fetched alone, or all fetchable ones with the starved
    /// ones first.
    fn choose(&self) -> Vec<Requested> {
        let now = self.mirror.env.elapsed();
        let placed = self.mirror.placed_on(self.broker).into_iter();
        let mut requested: Vec<Requested> = placed
            .filter_map(|placed| placed.replicator.fetch_at(now).map(|at| Requested { placed, at }))
            .collect();
        if let Some(index) = requested.iter().position(|requested| requested.at.alone) {
            return vec![requested.swap_remove(index)];
        }
        if !self.starved.is_empty() {
            requested.sort_by_key(|requested| !self.starved.contains(&requested.placed.replicator.id));
        }
        requested
    }

    /// Before topics are read by name: removes those from `asked` whose ID at this broker is not the mirrored one. A
    /// topic that was re-created under the same name would otherwise be mirrored as if it were the old one.
    async fn identify(
        &mut self,
        connection: &Connection,
        requested: &mut Vec<Requested>,
    ) -> Result<(), ClientError> {
        let mut doubtful: Vec<&str> = requested
            .iter()
            .filter(|requested| !requested.at.topic_id.is_nil())
            .map(|requested| requested.placed.replicator.id.topic.as_str())
            .filter(|topic| !self.identified.contains(*topic))
            .collect();
        doubtful.sort_unstable();
        doubtful.dedup();
        if doubtful.is_empty() {
            return Ok(());
        }
        let name = |topic: &&str| Some(TopicName(StrBytes::from_string((*topic).to_owned())));
        let topics = doubtful.iter().map(|topic| MetadataRequestTopic::default().with_name(name(topic)));
        let request = MetadataRequest::default()
            .with_topics(Some(topics.collect()))
            .with_allow_auto_topic_creation(false);
        let answer = connection.send(request).await?;
        requested.retain(|requested| {
            let id = &requested.placed.replicator.id;
            if requested.at.topic_id.is_nil() || self.identified.contains(&id.topic) {
                return true;
            }
            let found = answer.topics.iter().find(|found| {
                found.name.as_ref().is_some_and(|name| name.as_str() == id.topic) && found.error_code == 0
            });
            let same = found.is_some_and(|found| found.topic_id == requested.at.topic_id);
            if !same {
                requested.placed.replicator.back_off(&self.mirror.env);
                self.mirror.placement_stale();
            }
            same
        });
        let same = requested.iter().filter(|requested| !requested.at.topic_id.is_nil());
        self.identified.extend(same.map(|requested| requested.placed.replicator.id.topic.clone()));
        Ok(())
    }

    /// Checks each partition before its first records after an interruption. Returns the indexes of those that must not continue.
    async fn compare_last_records(
        &mut self,
        requested: &[Requested],
        responses: &[(usize, PartitionData)],
    ) -> HashSet<usize> {
        let (mirror, mut due, mut unconfirmed) = (self.mirror, Vec::new(), HashSet::new());
        for (index, data) in responses {
            let Requested { placed, at } = &requested[*index];
            if data.records.as_ref().is_some_and(|records| !records.is_empty())
                && !self.compared.contains(&placed.replicator.id)
                && truncation::needs_comparison(mirror, *at)
            {
                due.push(*index);
            }
        }
        for indexes in due.chunks(COMPARISONS_MAX) {
            let checks = indexes.iter().map(|&index| {
                truncation::has_last_record(mirror, &requested[index].placed.replicator, requested[index].at)
            });
            for (continues, &index) in join_all(checks).await.into_iter().zip(indexes) {
                if continues {
                    self.compared.insert(requested[index].placed.replicator.id.clone());
                } else {
                    unconfirmed.insert(index);
                }
            }
        }
        unconfirmed
    }

    /// Queues the response's batches for the target, in order; waits while too much is in flight. Returns the bytes
    /// read.
    async fn deliver(&mut self, requested: &[Requested], responses: Vec<(usize, PartitionData)>) -> u64 {
        let mut bytes = 0;
        let unconfirmed = Box::pin(self.compare_last_records(requested, &responses)).await;
        for (index, data) in responses {
            let requested = &requested[index];
            let length = data.records.as_ref().map_or(0, |records| records.len());
            bytes += length as u64;
            let id = &requested.placed.replicator.id;
            if length == 0 && readable_end(self.mirror, &data) > requested.at.offset {
                self.starved.insert(id.clone());
            } else if !self.starved.is_empty() {
                self.starved.remove(id);
            }
            if data.error_code != 0 || data.diverging_epoch.epoch >= 0 {
                self.identified.remove(&id.topic);
                self.compared.remove(id);
            }
            if unconfirmed.contains(&index) {
                continue;
            }
            if let Some(chunk) = take(self.mirror, requested, data).await {
                self.mirror.send(chunk).await;
            }
        }
        bytes
    }
}

async fn fetch(
    mirror: &Mirror,
    connection: &Connection,
    session: &mut Session,
    version: i16,
    requested: &[Requested],
) -> Result<FetchResponse, ClientError> {
    let limits = &mirror.limits;
    let bytes_max = match mirror.bandwidth_bytes_per_s() {
        0 => limits.fetch_bytes_max,
        bound => limits.fetch_bytes_max.min((bound / FETCHES_PER_S).max(FETCH_BYTES_MIN) as usize),
    };
    let partition_bytes_max =
        if requested.len() == 1 { bytes_max } else { limits.fetch_partition_bytes_max.min(bytes_max) };
    // An older controller advertises stale epochs during a reassignment (KAFKA-9212), for which leaders would reject every fetch.
    let has_epochs = connection.versions().offers(Capability::LeaderEpochs);
    let wanted = requested.iter().map(|Requested { placed, at }| Wanted {
        id: &placed.replicator.id,
        topic_id: at.topic_id,
        terms: Terms {
            offset: at.offset,
            last_epoch: at.last_epoch,
            leader_epoch: if has_epochs { placed.leader_epoch } else { -1 },
            bytes_max: partition_bytes_max as i32,
        },
    });
    let wait_ms = if requested[0].at.alone { 0 } else { limits.fetch_wait_ms };
    let request = session
        .request(wanted, version >= FETCH_BY_TOPIC_ID)
        .with_max_wait_ms(wait_ms as i32)
        .with_min_bytes(1)
        .with_isolation_level(mirror.produces().into())
        .with_max_bytes(bytes_max as i32);
    let limit = Duration::from_millis(wait_ms) + FETCH_TIMEOUT_MARGIN;
    connection.begin(&request, version).await?.wait_within(limit).await
}

/// Turns one partition's response into a chunk for the target, or handles its error.
async fn take(mirror: &Arc<Mirror>, requested: &Requested, data: PartitionData) -> Option<Chunk> {
    let (replicator, at) = (&requested.placed.replicator, requested.at);
    if let Some(error) = ResponseError::try_from_code(data.error_code) {
        on_error(mirror, requested, error).await;
        return None;
    }
    if data.diverging_epoch.epoch >= 0 {
        truncation::diverged(
            mirror,
            replicator,
            at,
            data.diverging_epoch.epoch,
            data.diverging_epoch.end_offset,
        )
        .await;
        return None;
    }
    let readable_end = readable_end(mirror, &data);
    let complete = match CompleteBatches::of(data.records.unwrap_or_default(), at.offset) {
        Ok(complete) => complete,
        Err(problem) => {
            replicator.halt(Halt {
                reason: format!(
                    "{} at offset {}: the {} sent {problem}",
                    replicator.id,
                    at.offset,
                    mirror.origin()
                ),
                fix: format!(
                    "check that partition's log on the {} (kafka-dump-log), then run `towpath resume FAMILY`",
                    mirror.origin()
                ),
                since_ms: mirror.env.now_ms(),
            });
            return None;
        }
    };
    let has_new_epoch = complete.end.is_some_and(|(_, epoch)| (0..epoch).contains(&at.last_epoch));
    if has_new_epoch
        && !mirror.client(mirror.origin()).offers(Capability::LeaderEpochs)
        && !Box::pin(truncation::has_last_epoch(mirror, replicator, at)).await
    {
        return None;
    }
    let answer = FetchedPartition {
        log_start: data.log_start_offset,
        high_watermark: data.high_watermark,
        readable_end,
        end: complete.end,
    };
    let range: FetchedRange = match replicator.fetched(at, answer, mirror.env.now_ms()) {
        FetchOutcome::Range(range) => {
            if mirror.origin() == Side::Source || replicator.displaced().is_none() {
                replicator.batch_times.mirrored(at.offset, &complete.records);
            }
            range
        }
        FetchOutcome::Nothing => {
            if at.alone && complete.end.is_none() {
                replicator.back_off(&mirror.env);
            }
            return None;
        }
        FetchOutcome::Gap { end } => {
            replicator.back_off(&mirror.env);
            if !mirror.is_gap(replicator, at).await {
                return None;
            }
            tracing::info!(partition = %replicator.id, from = at.offset, to = end, "the log ends with an offset gap");
            replicator.pass_gap(at, end)?
        }
    };
    let permit = mirror.reserve(complete.records.len()).await;
    Some(Chunk {
        replicator: replicator.clone(),
        range,
        records: complete.records,
        aborted: data.aborted_transactions.unwrap_or_default(),
        timestamp_ms: complete.timestamp_ms,
        leader_epoch: requested.placed.leader_epoch.max(complete.end.map_or(-1, |(_, epoch)| epoch)),
        log_start: data.log_start_offset,
        high_watermark: data.high_watermark,
        permit,
    })
}

/// A producer cannot retract a record, so the link reads only up to the last stable offset when it writes as a producer.
fn readable_end(mirror: &Mirror, data: &PartitionData) -> i64 {
    if mirror.produces() { data.last_stable_offset } else { data.high_watermark }
}

async fn on_error(mirror: &Arc<Mirror>, requested: &Requested, error: ResponseError) {
    let replicator = &requested.placed.replicator;
    match error {
        ResponseError::OffsetOutOfRange => mirror.resolve_out_of_range(replicator, requested.at).await,
        // Leadership moved, or the topic was deleted or re-created: the next metadata comparison shows which.
        _ => {
            tracing::info!(partition = %replicator.id, ?error, "cannot fetch the partition; refreshing its metadata");
            replicator.back_off(&mirror.env);
            mirror.placement_stale();
            if error == ResponseError::TopicAuthorizationFailed && mirror.origin() == Side::Source {
                mirror.report_denial();
            }
        }
    }
}
