//! Fetches raw batches from one broker by long poll and passes them on undecoded: from the source, or from the target while its
//! producers write there.
//!
//! Each broker has one session and one fetch in flight. The next fetch follows as soon as a response arrives, and overlaps the
//! target's append of this one; the bytes in flight are limited. The backlog of a distant broker is read with larger fetches, each
//! of which is spread over several connections, outside the session.
//!
//! A topic may be deleted and re-created at any time. Fetches name topics by ID where the source supports it;
//! elsewhere the ID is looked up before a topic is first read by name, and again after an error.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{FetchRequest, MetadataRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use tokio_util::sync::CancellationToken;
use towpath_api::{Bottleneck, Halt};
use towpath_env::retry::RetryPolicy;
use towpath_linker_base::error::Side;
use towpath_wire::client::{Capability, ClientError, Connection, FetchConnections, To, TopicPartition};

use crate::backlog::Backlog;
use crate::batches::CompleteBatches;
use crate::chunk::Chunk;
use crate::fetch_window::{FetchWindow, TAIL_BYTES};
use crate::pace::{Pace, rest};
use crate::replicator::{FetchAt, FetchOutcome, FetchedPartition, FetchedRange, Replicator};
use crate::session::{Session, Terms, Wanted};
use crate::{Mirror, Placed, truncation};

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
/// The number of common fetches that follow when a partition's own fetch had records. Among many backlogs, most partitions come back
/// empty only because the response is full. To fetch each of them alone would starve the live partitions.
const COMMON_FETCHES: u32 = 8;
/// The number of partitions whose last records are compared concurrently.
const COMPARISONS_MAX: usize = 16;

/// Reads all partitions that `broker` leads until it leads none, or until `stop`.
pub async fn run(mirror: Arc<Mirror>, broker: i32, stop: CancellationToken) {
    let mut delays = RetryPolicy::FOREVER.delays(&mirror.env);
    let limit = mirror.bandwidth_bytes_per_s();
    let (total_limit, backlog_limit) = if mirror.limits_live_writes { (limit, 0) } else { (0, limit) };
    let mut pace = Pace::new(total_limit, Duration::from_millis(mirror.backoff_fetch_ms));
    let mut fetcher = Fetcher {
        mirror: &mirror,
        broker,
        session: Session::default(),
        backlog: Backlog::new(mirror.share.account(broker), backlog_limit),
        starved: HashMap::new(),
        common_fetches_due: 0,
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
    backlog: Backlog,
    /// The partitions whose records did not fit into the last responses, and since when. The next request lists them first.
    starved: HashMap<TopicPartition, Duration>,
    /// See [`COMMON_FETCHES`].
    common_fetches_due: u32,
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
        let client = mirror.client(mirror.origin());
        let connection = client.connection(To::Broker(self.broker)).await?;
        let mut connections = FetchConnections::new(connection.clone());
        let mut window = FetchWindow::default();
        let version = connection.version_up_to::<FetchRequest>(FETCH_VERSION_MAX)?;
        self.session.restart();
        self.identified.clear();
        self.compared.clear();
        loop {
            let mut awaited = mirror.awaited.subscribe();
            let (mut requested, deferred_by) = self.choose();
            let chosen_at = mirror.env.elapsed();
            let mut poll_time = Duration::from_millis(mirror.limits.fetch_wait_ms);
            if let Some(limit) = deferred_by {
                // Some Kafka versions also use this time as the timeout of a read from tiered storage.
                if !requested.iter().any(|requested| requested.at.has_more) {
                    poll_time = poll_time.min(self.backlog.poll_time(chosen_at));
                }
                if requested.is_empty() {
                    let has_debt = self.backlog.deferred_by(chosen_at).is_some();
                    tokio::select! {
                        () = self.backlog.turn(&mirror.env), if has_debt => {}
                        _ = awaited.changed() => {}
                        () = mirror.env.sleep(poll_time.max(NOTHING_TO_READ)) => {}
                    }
                    self.note_deferral(limit, chosen_at);
                    continue;
                }
            }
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
            let backlogs = backlogs(&requested);
            let parts = connections.prepare(client, client.config(), self.broker, backlogs).await;
            let mut single = (requested[0].at.alone || parts > 1).then(Session::single);
            let session = single.as_mut().unwrap_or(&mut self.session);
            // Otherwise the fetch is a long poll, and its duration says nothing about the broker's load.
            let at_once = backlogs > 0;
            let started = mirror.env.elapsed();
            let wait = if requested[0].at.alone { Duration::ZERO } else { poll_time };
            let request = request(mirror, &connection, session, version, &requested, window)
                .with_max_wait_ms(wait.as_millis() as i32);
            let response = connections.fetch(request, version, parts, wait + FETCH_TIMEOUT_MARGIN).await?;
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
            if requested[0].at.alone && bytes > 0 {
                self.common_fetches_due = COMMON_FETCHES;
            } else if bytes > 0 {
                self.common_fetches_due = self.common_fetches_due.saturating_sub(1);
            } else {
                self.common_fetches_due = 0;
            }
            if at_once && connection.is_distant() {
                window.adapt(bytes, latency, connection.round_trip());
            }
            mirror.metrics.fetched_bytes.inc_by(bytes);
            mirror.metrics.fetch_seconds.observe(latency.as_secs_f64());
            // The source's quota applies as well as our own limit.
            let measured = at_once.then_some(latency);
            let now = mirror.env.elapsed();
            let wait = pace.after(bytes, measured, now).max(throttled);
            if let Some(limit) = deferred_by {
                self.note_deferral(limit, chosen_at);
            } else if at_once {
                let is_distance = 2 * connection.round_trip() > latency && connection.is_distant();
                let mut spent = mirror.delays.lock();
                spent.add(
                    if is_distance { Bottleneck::Network } else { Bottleneck::SourceOrNetwork },
                    latency,
                );
                spent.add(Bottleneck::Target, now.saturating_sub(started + latency));
            }
            let cause =
                if pace.limits_until(now + wait) { Bottleneck::LinkBandwidth } else { Bottleneck::Source };
            mirror.delays.lock().add(cause, wait);
            mirror.metrics.throttled_seconds.inc_by(wait.as_secs_f64());
            let rest = if at_once { Duration::ZERO } else { rest(requested.len(), latency) };
            if !wait.max(rest).is_zero() {
                mirror.env.sleep(wait.max(rest)).await;
            }
        }
    }

    /// After OFFSET_OUT_OF_RANGE: whether the partition has not begun, and must wait before it begins at the log start offset.
    async fn postpones(&mut self, replicator: &Replicator) -> bool {
        let id = &replicator.id;
        if replicator.sent_to() != replicator.start || self.mirror.is_repartition_topic(&id.topic) {
            return false;
        }
        if self.backlog.try_begin() {
            return false;
        }
        if let Ok((start, end)) = self.mirror.range_at_origin(id).await {
            if start == end {
                return false;
            }
            replicator.note_unread(start, end);
        }
        self.backlog.postpone(id);
        true
    }

    fn note_deferral(&self, limit: Bottleneck, since: Duration) {
        let time = self.mirror.env.elapsed().saturating_sub(since);
        self.mirror.delays.lock().add(limit, time);
        self.mirror.metrics.throttled_seconds.inc_by(time.as_secs_f64());
    }

    /// Selects the partitions of the next fetch: either one that must be fetched alone, or all fetchable ones with the starved
    /// ones first. If partitions with a backlog are left out, this also returns the limit that defers them.
    fn choose(&mut self) -> (Vec<Requested>, Option<Bottleneck>) {
        let now = self.mirror.env.elapsed();
        let placed = self.mirror.placed_on(self.broker).into_iter();
        let mut requested: Vec<Requested> = placed
            .filter_map(|placed| placed.replicator.fetch_at(now).map(|at| Requested { placed, at }))
            .collect();
        let postponed = self.backlog.postponed();
        let mut deferred_by = None;
        if !postponed.is_empty() {
            requested.retain(|Requested { placed, .. }| !postponed.contains(&placed.replicator.id));
            deferred_by = Some(Bottleneck::Budget);
        }
        if let Some(limit) = self.backlog.deferred_by(now) {
            let fetchable = requested.len();
            requested.retain(|Requested { placed, at }| {
                let id = &placed.replicator.id;
                self.backlog.admits(id, at.offset, now) || self.mirror.awaited.includes(id, at.offset)
            });
            deferred_by = (requested.len() < fetchable).then_some(limit).or(deferred_by);
        }
        if self.common_fetches_due > 0 {
            requested.iter_mut().for_each(|requested| requested.at.alone = false);
        }
        if let Some(index) = requested.iter().position(|requested| requested.at.alone) {
            return (vec![requested.swap_remove(index)], deferred_by);
        }
        if !self.starved.is_empty() {
            requested.sort_by_cached_key(|requested| {
                self.starved.get(&requested.placed.replicator.id).copied().unwrap_or(Duration::MAX)
            });
        }
        (requested, deferred_by)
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
        let now = self.mirror.env.elapsed();
        // The write-back has no limit, so its partitions stay unknown to `backlog`.
        let reads_source = self.mirror.origin() == Side::Source;
        let unconfirmed = Box::pin(self.compare_last_records(requested, &responses)).await;
        for (index, data) in responses {
            let requested = &requested[index];
            let length = data.records.as_ref().map_or(0, |records| records.len());
            bytes += length as u64;
            let id = &requested.placed.replicator.id;
            if length == 0 && readable_end(self.mirror, &data) > requested.at.offset {
                self.starved.entry(id.clone()).or_insert(now);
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
            if reads_source && data.error_code == 0 && data.diverging_epoch.epoch < 0 {
                let log = data.log_start_offset..readable_end(self.mirror, &data);
                self.backlog.observe(id, requested.at.offset, log, now);
            } else if reads_source {
                self.backlog.end_race(id);
                let is_out_of_range = data.error_code == ResponseError::OffsetOutOfRange.code();
                if is_out_of_range && Box::pin(self.postpones(&requested.placed.replicator)).await {
                    continue;
                }
            }
            if let Some(chunk) = take(self.mirror, requested, data).await {
                self.backlog.fetched(id, length as u64, chunk.range.to.abs_diff(chunk.range.from), now);
                self.mirror.send(chunk).await;
            }
        }
        bytes
    }
}

fn backlogs(requested: &[Requested]) -> usize {
    requested.iter().filter(|requested| requested.at.has_more).count()
}

fn request(
    mirror: &Mirror,
    connection: &Connection,
    session: &mut Session,
    version: i16,
    requested: &[Requested],
    window: FetchWindow,
) -> FetchRequest {
    let limits = &mirror.limits;
    let mut bytes_max = limits.fetch_bytes_max.min(window.bytes());
    let bandwidth = mirror.bandwidth_bytes_per_s();
    if mirror.limits_live_writes && bandwidth > 0 {
        bytes_max = bytes_max.min((bandwidth / FETCHES_PER_S).max(FETCH_BYTES_MIN) as usize);
    }
    let backlog_bytes = window.backlog_bytes(backlogs(requested));
    let partition_bytes_max = |at: &FetchAt| {
        if requested.len() == 1 {
            return bytes_max;
        }
        let wanted = if at.has_more { backlog_bytes } else { TAIL_BYTES };
        wanted.min(limits.fetch_partition_bytes_max).min(bytes_max)
    };
    // An older controller advertises stale epochs during a reassignment (KAFKA-9212), for which leaders would reject every fetch.
    let has_epochs = connection.versions().offers(Capability::LeaderEpochs);
    let wanted = requested.iter().map(|Requested { placed, at }| Wanted {
        id: &placed.replicator.id,
        topic_id: at.topic_id,
        terms: Terms {
            offset: at.offset,
            last_epoch: at.last_epoch,
            leader_epoch: if has_epochs { placed.leader_epoch } else { -1 },
            bytes_max: partition_bytes_max(at) as i32,
        },
    });
    session
        .request(wanted, version >= FETCH_BY_TOPIC_ID)
        .with_min_bytes(1)
        .with_isolation_level(mirror.produces().into())
        .with_max_bytes(bytes_max as i32)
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
