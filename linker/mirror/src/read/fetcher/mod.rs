//! Fetches raw batches from one broker by long poll and passes them on undecoded: from the source, or from
//! the target while its producers write there.
//!
//! Each broker has one session and one fetch in flight. The next fetch follows as soon as a response arrives,
//! and overlaps the target's append of this one; the bytes in flight are limited. The backlog of a distant
//! broker is read with larger fetches, each of which is spread over several connections, outside the session.
//! A fetch that the leader may redirect to [`super::followers`] has no session either. A fetcher without news
//! gives up its session and its connection: see [`crate::idle`]. A fetcher of many partitions polls only its
//! [`busy`] ones between two fetches of all.
//!
//! A topic may be deleted and re-created at any time. Fetches name topics by ID where the source supports it;
//! elsewhere the ID is looked up before a topic is first read by name, and again after an error.

mod busy;
mod response;
mod rest;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{FetchRequest, MetadataRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use tokio_util::sync::CancellationToken;
use towpath_api::Bottleneck;
use towpath_env::retry::{Delays, RetryPolicy};
use towpath_linker_base::error::Side;
use towpath_wire::client::{
    Capability, ClientError, Connection, DISTANT_ROUND_TRIP, FetchConnections, FetchSize, To, TopicPartition,
};

use self::busy::BusyPartitions;
use self::response::{PartitionResponse, readable_end, take};
use super::fetch_session::{FetchParameters, Session, Wanted};
use super::follower_turns::{FollowerTurns, POLL_INTERVAL};
use super::followers::{Followers, Spliced};
use super::truncation;
use super::worker_fetch::{FetchOptions, Path, RemoteFetches};
use crate::idle::parking::{Parked, Parking, QuietPartition};
use crate::idle::shared_session::{SessionKey, Wake};
use crate::limits::backlog::Backlog;
use crate::limits::pace::{Pace, fetch_interval};
use crate::partition::replicator::{FetchAt, Replicator};
use crate::partition::route::BrokerRoute;
use crate::{Mirror, MirroredPartition};

/// From this Fetch version on partitions are named by topic ID, so that a re-created topic cannot be
/// mistaken.
pub(crate) const FETCH_BY_TOPIC_ID: i16 = 13;
/// Highest Fetch version whose partitions carry everything read here and nothing more.
pub(crate) const FETCH_VERSION_MAX: i16 = 16;
/// The size of a fetch from a near broker. A larger one would only need more memory.
const USUAL_BYTES: usize = 8 << 20;
const USUAL_PARTITION_BYTES: usize = 2 << 20;
/// The limit of a partition that was read to its end. It is below a backlog's, so that a split fetch spreads
/// the backlogs evenly.
const TAIL_BYTES: usize = USUAL_PARTITION_BYTES - 1;
/// The backoff when none of the broker's partitions can be fetched.
const NOTHING_TO_READ: Duration = Duration::from_millis(50);
/// It takes about a millisecond to process this many partitions without records.
const EMPTY_RESPONSES_PER_MS: usize = 1_000;
/// The connection counts as dead if a response takes this much longer than the long poll.
pub(crate) const FETCH_TIMEOUT_MARGIN: Duration = Duration::from_secs(30);
/// With a bandwidth limit, one fetch requests at most a second's bytes divided by this, to keep the rate
/// smooth.
const FETCHES_PER_S: u64 = 4;
/// With smaller fetches, the additional requests cost the source more than the smoother rate saves.
const FETCH_BYTES_MIN: u64 = 64 << 10;
/// The number of common fetches that follow when a partition's own fetch had records. Among many backlogs,
/// most partitions come back empty only because the response is full. To fetch each of them alone would
/// starve the live partitions.
const COMMON_FETCHES: u32 = 8;
/// The number of partitions whose last records are compared concurrently.
const COMPARISONS_MAX: usize = 16;

/// Reads all partitions of the route until it has none, or until `stop`.
pub(crate) async fn run(mirror: Arc<Mirror>, route: BrokerRoute, stop: CancellationToken) {
    let broker = route.broker;
    let (pace, backlog) = mirror.fetch_limits.of_broker(mirror.origin(), broker);
    let mut delays = RetryPolicy::FOREVER.delays(&mirror.env);
    let mut fetcher = Fetcher {
        mirror: &mirror,
        route,
        session: Session::default(),
        followers: Followers::new(mirror.source.config()),
        pace,
        backlog,
        starved: HashMap::new(),
        common_fetches: CommonFetches::default(),
        busy: BusyPartitions::default(),
        identified: HashSet::new(),
        compared: HashSet::new(),
    };
    while !stop.is_cancelled() {
        let Some(result) = stop.run_until_cancelled(fetcher.read_until_error(&mut delays)).await else {
            return;
        };
        let error = match result {
            Err(error)
                if !(fetcher.route.has_lost_worker() && mirror.retire_fetcher(fetcher.route.key())) =>
            {
                error
            }
            // Workers come and go, and their abandoned sessions would fill the broker's cache.
            Ok(()) | Err(_) => {
                if fetcher.session.is_open() {
                    stop.run_until_cancelled(mirror.close_session(mirror.origin(), broker, fetcher.session))
                        .await;
                }
                return;
            }
        };
        tracing::info!(side = %mirror.origin(), broker, %error, "cannot fetch from the broker; retrying");
        mirror.errors(mirror.origin()).inc();
        mirror.request_metadata_refresh();
        let Some(()) = stop.run_until_cancelled(delays.wait()).await else { return };
    }
}

struct Fetcher<'a> {
    mirror: &'a Arc<Mirror>,
    route: BrokerRoute,
    session: Session,
    followers: Followers,
    pace: Pace,
    backlog: Backlog,
    /// The partitions whose records did not fit into the last responses, and since when. The next request
    /// lists them first.
    starved: HashMap<TopicPartition, Duration>,
    common_fetches: CommonFetches,
    busy: BusyPartitions,
    /// The topics that are fetched by name, and whose ID has been verified since the last error.
    identified: HashSet<String>,
    /// The partitions whose last mirrored record has been compared with the source's since the last error.
    compared: HashSet<TopicPartition>,
}

/// One partition of a request.
struct Requested {
    mirrored: MirroredPartition,
    at: FetchAt,
}

/// The connections to the broker, and what was learned on them. An error discards all of it.
struct Connected {
    /// If a worker fetches, these carry only the other requests.
    connections: FetchConnections,
    remote: Option<RemoteFetches>,
    size: FetchSize,
    follower_turns: FollowerTurns,
}

/// The partitions of a fetch, and how long it waits for records.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// A long poll of all partitions.
    All,
    /// All partitions, without waiting. A broker checks each partition of a long poll again for every new record,
    /// and the polls of the busy partitions leave few records for this fetch.
    AllAtOnce,
    /// A long poll of the busy partitions, outside the session.
    Busy,
}

/// The measurements of one fetch.
struct Fetch {
    started: Duration,
    latency: Duration,
    bytes: u64,
    throttled: Duration,
    partitions: usize,
    /// Otherwise the fetch may be a long poll, whose duration says nothing about the broker's load.
    has_backlog: bool,
    was_redirected: bool,
    /// Every requested partition if none has news, and otherwise empty.
    quiet: Vec<QuietPartition>,
}

/// The common fetches that must precede the next fetch of a single partition. See [`COMMON_FETCHES`].
#[derive(Default)]
struct CommonFetches(u32);

impl CommonFetches {
    fn are_due(&self) -> bool {
        self.0 > 0
    }

    fn fetched(&mut self, was_alone: bool, bytes: u64) {
        if bytes == 0 {
            self.0 = 0;
        } else if was_alone {
            self.0 = COMMON_FETCHES;
        } else {
            self.0 = self.0.saturating_sub(1);
        }
    }
}

impl Fetcher<'_> {
    /// Returns `Ok` when the broker leads no mirrored partition any more.
    async fn read_until_error(&mut self, delays: &mut Delays) -> Result<(), ClientError> {
        let mirror = self.mirror;
        let client = mirror.client(mirror.origin());
        let mut wake = Wake::Interrupted;
        loop {
            let connection = client.borrow_connection(To::Broker(self.route.broker)).await?;
            if wake == Wake::Interrupted {
                self.identified.clear();
                self.compared.clear();
            }
            let Some(parked) = self.read_until_idle(&connection, delays).await? else { return Ok(()) };
            client.return_connection(connection);
            self.followers = Followers::new(mirror.source.config());
            let partitions = parked.partitions.clone();
            wake = parked.wait(mirror, self.route.key()).await;
            if mirror.origin() == Side::Source {
                // Records after a long time without a response would count as a backlog, not as live writes.
                for QuietPartition { mirrored, at, log_start, .. } in partitions {
                    let log = log_start..at.offset;
                    self.backlog.observe(&mirrored.replicator.id, at.offset, log, mirror.env.elapsed());
                }
            }
        }
    }

    /// Returns `None` when the broker leads no mirrored partition any more.
    async fn read_until_idle(
        &mut self,
        connection: &Arc<Connection>,
        delays: &mut Delays,
    ) -> Result<Option<Parked>, ClientError> {
        let mirror = self.mirror;
        let version = connection.version_up_to::<FetchRequest>(FETCH_VERSION_MAX)?;
        let mut connected = Connected {
            connections: FetchConnections::new(connection.clone()),
            remote: self.route.worker.clone().map(|member| RemoteFetches::new(member, self.route.broker)),
            size: FetchSize::new(USUAL_BYTES, mirror.limits.fetch_bytes_max),
            follower_turns: FollowerTurns::default(),
        };
        let has_epochs = connection.versions().offers(Capability::LeaderEpochs);
        let mut parking = Parking::default();
        self.session.restart();
        let mut scope = Scope::All;
        loop {
            let (mut requested, deferred_by) = self.choose_when_admitted().await;
            let chosen_at = mirror.env.elapsed();
            let poll_time = self.poll_time(&requested, deferred_by);
            let common_version = self.name_topics(connection, &mut requested, version).await?;
            if requested.is_empty() {
                if mirror.retire_fetcher(self.route.key()) {
                    return Ok(None);
                }
                mirror.env.sleep(NOTHING_TO_READ).await;
                continue;
            }
            let Some(fetch) =
                self.fetch(&mut connected, &requested, common_version, poll_time, scope).await?
            else {
                continue;
            };
            delays.reset();
            self.common_fetches.fetched(requested[0].at.alone, fetch.bytes);
            connected.size.adapt_to_quota(fetch.bytes, !fetch.throttled.is_zero());
            let round_trip = self.path(&connected).round_trip;
            if fetch.has_backlog {
                connected.size.adapt_to_distance(fetch.bytes, fetch.latency, round_trip);
            }
            if let Some(limit) = deferred_by {
                self.note_deferral(limit, chosen_at);
            } else if fetch.has_backlog {
                self.note_transfer(&fetch, round_trip);
            }
            let interval = if fetch.has_backlog { Duration::ZERO } else { fetch_interval(fetch.partitions) };
            let rest_end = fetch.started + interval;
            self.wait_after(&fetch).await;
            scope = Box::pin(self.rest_until(rest_end, fetch.partitions, &mut connected, version)).await?;
            let quiet = if deferred_by.is_none() && scope == Scope::All { fetch.quiet } else { Vec::new() };
            let key = SessionKey {
                broker: self.route.broker,
                version_max: common_version,
                reads_committed: mirror.produces(),
            };
            if let Some(parked) = parking.after_fetch(mirror, key, has_epochs, quiet) {
                let connection = self.own_connection(connection).await?;
                std::mem::take(&mut self.session).close(&connection, common_version).await?;
                return Ok(Some(parked));
            }
        }
    }

    /// Returns the Fetch version for these partitions. A session names all topics by ID, or all by name.
    async fn name_topics(
        &mut self,
        connection: &Arc<Connection>,
        requested: &mut Vec<Requested>,
        version_max: i16,
    ) -> Result<i16, ClientError> {
        if version_max >= FETCH_BY_TOPIC_ID && requested.iter().all(|it| !it.at.topic_id.is_nil()) {
            return Ok(version_max);
        }
        self.identify(connection, requested).await?;
        Ok(version_max.min(FETCH_BY_TOPIC_ID - 1))
    }

    /// As [`Fetcher::choose`], but waits while a limit defers every partition.
    async fn choose_when_admitted(&mut self) -> (Vec<Requested>, Option<Bottleneck>) {
        let mirror = self.mirror;
        loop {
            let mut awaited = mirror.awaited.subscribe();
            let limit = match self.choose(mirror.partitions_on(self.route.key())) {
                (requested, Some(limit)) if requested.is_empty() => limit,
                chosen => return chosen,
            };
            let chosen_at = mirror.env.elapsed();
            let poll_time = self.poll_time(&[], Some(limit));
            let has_debt = self.backlog.deferred_by(chosen_at).is_some();
            tokio::select! {
                () = self.backlog.turn(&mirror.env), if has_debt => {}
                _ = awaited.changed() => {}
                () = mirror.env.sleep(poll_time.max(NOTHING_TO_READ)) => {}
            }
            self.note_deferral(limit, chosen_at);
        }
    }

    fn poll_time(&self, requested: &[Requested], deferred_by: Option<Bottleneck>) -> Duration {
        let usual = Duration::from_millis(self.mirror.limits.fetch_wait_ms);
        // Kafka 3.6 and 3.7 also use this time as the timeout of a read from tiered storage.
        if deferred_by.is_none() || backlogs(requested) > 0 {
            return usual;
        }
        usual.min(self.backlog.poll_time(self.mirror.env.elapsed()))
    }

    /// The broker closes the service's connection if only a worker has fetched for a long time.
    async fn own_connection(&self, known: &Arc<Connection>) -> Result<Arc<Connection>, ClientError> {
        if known.is_usable() || self.route.worker.is_none() {
            return Ok(known.clone());
        }
        self.mirror.client(self.mirror.origin()).connection(To::Broker(self.route.broker)).await
    }

    fn path(&self, connected: &Connected) -> Path {
        if let Some(remote) = &connected.remote {
            return remote.path;
        }
        Path {
            round_trip: connected.connections.main().round_trip(),
            has_rack: self.mirror.client(self.mirror.origin()).config().rack.is_some(),
            uses_followers: self.followers.is_active(&self.mirror.source),
        }
    }

    /// Fetches once, and delivers the response. `None` means that the fetch must be repeated.
    async fn fetch(
        &mut self,
        connected: &mut Connected,
        requested: &[Requested],
        version: i16,
        poll_time: Duration,
        scope: Scope,
    ) -> Result<Option<Fetch>, ClientError> {
        let mirror = self.mirror;
        let client = mirror.client(mirror.origin());
        let backlogs = backlogs(requested);
        let path = self.path(connected);
        let parts = match &connected.remote {
            None => connected.connections.prepare(client, client.config(), self.route.broker, backlogs).await,
            Some(_) if path.round_trip >= DISTANT_ROUND_TRIP => backlogs,
            Some(_) => 1,
        };
        let connections = &connected.connections;
        let turns = &mut connected.follower_turns;
        let may_redirect = path.uses_followers && self.may_redirect(turns, requested);
        let is_alone = requested[0].at.alone;
        let mut single =
            (is_alone || parts > 1 || may_redirect || scope == Scope::Busy).then(Session::single);
        let session = single.as_mut().unwrap_or(&mut self.session);
        let started = mirror.env.elapsed();
        // The other partitions must not wait for a long poll of a single one. A wait time of 0 would abort a read
        // from tiered storage.
        let bytes_min = if is_alone || scope == Scope::AllAtOnce { 0 } else { 1 };
        let request = request(mirror, connections.main(), session, version, requested, connected.size)
            .with_min_bytes(bytes_min)
            .with_max_wait_ms(poll_time.as_millis() as i32);
        let leader = |request| connections.fetch(request, version, parts, poll_time + FETCH_TIMEOUT_MARGIN);
        let Spliced { response, was_redirected, follower_bytes } = if let Some(remote) = &mut connected.remote
        {
            let options = FetchOptions {
                version,
                parts,
                may_redirect,
                link_producers: link_producers(mirror, requested),
            };
            tokio::select! {
                biased;
                spliced = Box::pin(remote.fetch(mirror, request, options)) => spliced?,
                () = mirror.awaited.any(), if may_redirect => {
                    self.session.restart();
                    self.identified.clear();
                    self.compared.clear();
                    return Ok(None);
                }
            }
        } else if may_redirect {
            tokio::select! {
                biased;
                spliced = Box::pin(self.followers.fetch(client, request, version, leader)) => spliced?,
                () = mirror.awaited.any() => return Ok(None),
            }
        } else {
            Spliced { response: leader(request).await?, was_redirected: false, follower_bytes: 0 }
        };
        let latency = mirror.env.elapsed() - started;
        if session.is_lost(response.error_code) {
            return Ok(None);
        }
        let what = || format!("{} broker {}", mirror.origin(), self.route.broker);
        ClientError::check("Fetch", what, response.error_code, None)?;
        let throttled = Duration::from_millis(response.throttle_time_ms.max(0) as u64);
        let mut responses = Vec::new();
        for (index, data) in session.complete_response(response) {
            let Requested { mirrored, at } = &requested[index];
            let in_worker =
                connected.remote.as_mut().and_then(|it| it.take(&mirrored.replicator.id, at.topic_id));
            responses.push(PartitionResponse { index, data, in_worker });
        }
        if path.has_rack {
            for PartitionResponse { index, data, .. } in &responses {
                let mirrored = &requested[*index].mirrored;
                let is_intact = data.error_code == 0 && data.diverging_epoch.epoch < 0;
                turns.checked(&mirrored.replicator.id, mirrored.leader_epoch, is_intact);
            }
        }
        if may_redirect && !was_redirected && throttled.is_zero() && !is_alone {
            turns.not_offered(started);
        }
        let quiet = if was_redirected { None } else { all_quiet(mirror, requested, &responses) };
        let bytes = self.deliver(requested, responses).await;
        turns.fetched(bytes);
        mirror.workers.count_fetched(bytes, started);
        mirror.metrics.fetched_bytes.inc_by(bytes);
        mirror.metrics.follower_bytes.inc_by(follower_bytes);
        mirror.metrics.fetch_seconds.observe(latency.as_secs_f64());
        Ok(Some(Fetch {
            started,
            latency,
            bytes,
            throttled,
            partitions: requested.len(),
            has_backlog: backlogs > 0,
            was_redirected,
            quiet: quiet.unwrap_or_default(),
        }))
    }

    /// A slow follower must not delay a move. The fetcher therefore reads from the leader while a move waits,
    /// and always for the write-back, on which a rollback depends.
    fn may_redirect(&self, turns: &FollowerTurns, requested: &[Requested]) -> bool {
        let now = self.mirror.env.elapsed();
        let epochs = requested
            .iter()
            .map(|Requested { mirrored, .. }| (&mirrored.replicator.id, mirrored.leader_epoch));
        self.mirror.origin() == Side::Source && self.mirror.awaited.is_empty() && turns.is_due(epochs, now)
    }

    /// Attributes the time of a backlog's fetch and delivery, for the status.
    fn note_transfer(&self, fetch: &Fetch, round_trip: Duration) {
        let is_distance = 2 * round_trip > fetch.latency && round_trip >= DISTANT_ROUND_TRIP;
        let cause = if is_distance { Bottleneck::Network } else { Bottleneck::SourceOrNetwork };
        let delivery = self.mirror.env.elapsed().saturating_sub(fetch.started + fetch.latency);
        let mut spent = self.mirror.fetch_limits.delays.lock();
        spent.add(cause, fetch.latency);
        spent.add(Bottleneck::Target, delivery);
    }

    /// Waits for the link's bandwidth limit, the source's quota, and a slow broker.
    async fn wait_after(&mut self, fetch: &Fetch) {
        let mirror = self.mirror;
        let now = mirror.env.elapsed();
        let measured = (fetch.has_backlog && !fetch.was_redirected).then_some(fetch.latency);
        let wait = self.pace.after(fetch.bytes, measured, now).max(fetch.throttled);
        let cause =
            if self.pace.limits_until(now + wait) { Bottleneck::LinkBandwidth } else { Bottleneck::Source };
        mirror.fetch_limits.delays.lock().add(cause, wait);
        mirror.metrics.throttled_seconds.inc_by(wait.as_secs_f64());
        if !wait.is_zero() {
            mirror.env.sleep(wait).await;
        }
        if fetch.was_redirected {
            self.wait_for_followers(fetch).await;
        }
    }

    /// Waits for the next poll, or for a slow follower of a backlog. A move ends the wait.
    async fn wait_for_followers(&mut self, fetch: &Fetch) {
        let mirror = self.mirror;
        let full_bytes =
            TAIL_BYTES.min(mirror.limits.fetch_bytes_max).min(mirror.limits.fetch_partition_bytes_max);
        // A follower lags, so the leader reports more records even when the mirror keeps up. Only the size
        // shows a backlog.
        let wait = if 2 * fetch.bytes >= full_bytes as u64 {
            self.pace.latency_backoff(fetch.latency)
        } else {
            (fetch.started + POLL_INTERVAL).saturating_sub(mirror.env.elapsed())
        };
        if !wait.is_zero() {
            let _ = tokio::time::timeout(wait, mirror.awaited.any()).await;
        }
    }

    /// After OFFSET_OUT_OF_RANGE: whether the partition has not begun, and must wait before it begins at the
    /// log start offset.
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
        self.mirror.fetch_limits.delays.lock().add(limit, time);
        self.mirror.metrics.throttled_seconds.inc_by(time.as_secs_f64());
    }

    /// Selects the partitions of the next fetch: either one that must be fetched alone, or all fetchable ones
    /// with the starved ones first. If partitions with a backlog are left out, this also returns the limit
    /// that defers them.
    fn choose(&mut self, candidates: Vec<MirroredPartition>) -> (Vec<Requested>, Option<Bottleneck>) {
        let now = self.mirror.env.elapsed();
        let mut requested: Vec<Requested> = candidates
            .into_iter()
            .filter_map(|mirrored| mirrored.replicator.fetch_at(now).map(|at| Requested { mirrored, at }))
            .collect();
        let postponed = self.backlog.postponed();
        let mut deferred_by = None;
        if !postponed.is_empty() {
            requested.retain(|Requested { mirrored, .. }| !postponed.contains(&mirrored.replicator.id));
            deferred_by = Some(Bottleneck::Budget);
        }
        if let Some(limit) = self.backlog.deferred_by(now) {
            let fetchable = requested.len();
            requested.retain(|Requested { mirrored, at }| {
                let id = &mirrored.replicator.id;
                self.backlog.admits(id, at.offset, now) || self.mirror.awaited.includes(id, at.offset)
            });
            deferred_by = (requested.len() < fetchable).then_some(limit).or(deferred_by);
        }
        if self.common_fetches.are_due() {
            requested.iter_mut().for_each(|requested| requested.at.alone = false);
        }
        if let Some(index) = requested.iter().position(|requested| requested.at.alone) {
            return (vec![requested.swap_remove(index)], deferred_by);
        }
        if !self.starved.is_empty() {
            requested.sort_by_cached_key(|requested| {
                self.starved.get(&requested.mirrored.replicator.id).copied().unwrap_or(Duration::MAX)
            });
        }
        (requested, deferred_by)
    }

    /// Before topics are read by name: removes each topic whose ID at this broker is not the mirrored
    /// one. A topic that was re-created under the same name would otherwise be mirrored as if it were the old
    /// one.
    async fn identify(
        &mut self,
        connection: &Arc<Connection>,
        requested: &mut Vec<Requested>,
    ) -> Result<(), ClientError> {
        let mut doubtful: Vec<&str> = requested
            .iter()
            .filter(|requested| !requested.at.topic_id.is_nil())
            .map(|requested| requested.mirrored.replicator.id.topic.as_str())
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
        let epoch_response = self.own_connection(connection).await?.send(request).await?;
        requested.retain(|requested| {
            let id = &requested.mirrored.replicator.id;
            if requested.at.topic_id.is_nil() || self.identified.contains(&id.topic) {
                return true;
            }
            let found = epoch_response.topics.iter().find(|found| {
                found.name.as_ref().is_some_and(|name| name.as_str() == id.topic) && found.error_code == 0
            });
            let same = found.is_some_and(|found| found.topic_id == requested.at.topic_id);
            if !same {
                requested.mirrored.replicator.back_off(&self.mirror.env);
                self.mirror.request_metadata_refresh();
            }
            same
        });
        let same = requested.iter().filter(|requested| !requested.at.topic_id.is_nil());
        self.identified.extend(same.map(|requested| requested.mirrored.replicator.id.topic.clone()));
        Ok(())
    }

    /// Checks each partition before its first records after an interruption. Returns the indexes of those
    /// that must not continue.
    async fn compare_last_records(
        &mut self,
        requested: &[Requested],
        responses: &[PartitionResponse],
    ) -> HashSet<usize> {
        let (mirror, mut due, mut unconfirmed) = (self.mirror, Vec::new(), HashSet::new());
        for response in responses {
            let Requested { mirrored, at } = &requested[response.index];
            if response.size_bytes() > 0
                && !self.compared.contains(&mirrored.replicator.id)
                && truncation::needs_comparison(mirror, *at)
            {
                due.push(response.index);
            }
        }
        for indexes in due.chunks(COMPARISONS_MAX) {
            let checks = indexes.iter().map(|&index| {
                truncation::has_last_record(
                    mirror,
                    &requested[index].mirrored.replicator,
                    requested[index].at,
                )
            });
            for (continues, &index) in join_all(checks).await.into_iter().zip(indexes) {
                if continues {
                    self.compared.insert(requested[index].mirrored.replicator.id.clone());
                } else {
                    unconfirmed.insert(index);
                }
            }
        }
        unconfirmed
    }

    /// Queues the response's batches for the target, in order; waits while too much is in flight. Returns the
    /// bytes read.
    async fn deliver(&mut self, requested: &[Requested], responses: Vec<PartitionResponse>) -> u64 {
        if responses.iter().any(|response| response.size_bytes() > 0) {
            self.mirror.holds.await_confirmed(self.mirror.env.elapsed()).await;
        }
        let mut bytes = 0;
        let now = self.mirror.env.elapsed();
        // The write-back has no limit, so its partitions stay unknown to `backlog`.
        let reads_source = self.mirror.origin() == Side::Source;
        let unconfirmed = Box::pin(self.compare_last_records(requested, &responses)).await;
        let empty_from = responses.iter().rposition(|it| it.size_bytes() > 0).map(|last| last + 1);
        let yield_at = empty_from.filter(|from| responses.len() - from > EMPTY_RESPONSES_PER_MS);
        for (place, response) in responses.into_iter().enumerate() {
            // The writer that a chunk has woken waits for this thread.
            if yield_at == Some(place) {
                tokio::task::yield_now().await;
            }
            let (index, data) = (response.index, &response.data);
            let requested = &requested[index];
            let length = response.size_bytes();
            bytes += length as u64;
            let id = &requested.mirrored.replicator.id;
            if length == 0 && readable_end(self.mirror, data) > requested.at.offset {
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
                let log = data.log_start_offset..readable_end(self.mirror, data);
                self.backlog.observe(id, requested.at.offset, log, now);
            } else if reads_source {
                self.backlog.end_race(id);
                let is_out_of_range = data.error_code == ResponseError::OffsetOutOfRange.code();
                if is_out_of_range && Box::pin(self.postpones(&requested.mirrored.replicator)).await {
                    continue;
                }
            }
            if let Some(chunk) = take(self.mirror, &self.route, requested, response).await {
                if length > 0 {
                    self.busy.fetched(id, now);
                }
                self.backlog.fetched(id, length as u64, chunk.range.to.abs_diff(chunk.range.from), now);
                self.mirror.send(chunk).await;
            }
        }
        bytes
    }
}

/// The producer IDs under which the link has written to these partitions of the origin.
fn link_producers(mirror: &Mirror, requested: &[Requested]) -> BTreeSet<i64> {
    let origin = mirror.origin();
    let mappings = requested.iter().filter_map(|requested| requested.mirrored.replicator.mapping());
    mappings.flat_map(|mapping| mapping.lock().own_producers(origin)).collect()
}

fn backlogs(requested: &[Requested]) -> usize {
    requested.iter().filter(|requested| requested.at.has_more).count()
}

/// The requested partitions in their order, or `None` if any of them has news or no response.
fn all_quiet(
    mirror: &Mirror,
    requested: &[Requested],
    responses: &[PartitionResponse],
) -> Option<Vec<QuietPartition>> {
    if responses.iter().any(|response| response.size_bytes() > 0) {
        return None;
    }
    let mut quiet = vec![None; requested.len()];
    for PartitionResponse { index, data, .. } in responses {
        let Requested { mirrored, at } = &requested[*index];
        quiet[*index] = QuietPartition::of(mirrored, *at, data, readable_end(mirror, data));
    }
    quiet.into_iter().collect()
}

fn request(
    mirror: &Mirror,
    connection: &Connection,
    session: &mut Session,
    version: i16,
    requested: &[Requested],
    size: FetchSize,
) -> FetchRequest {
    let limits = &mirror.limits;
    let mut bytes_max = limits.fetch_bytes_max;
    let (bandwidth, _) = mirror.fetch_limits.bytes_per_s(mirror.origin());
    if bandwidth > 0 {
        bytes_max = bytes_max.min((bandwidth / FETCHES_PER_S).max(FETCH_BYTES_MIN) as usize);
    }
    let backlog_bytes = size.backlog_bytes(backlogs(requested), USUAL_PARTITION_BYTES);
    let partition_bytes_max = |at: &FetchAt| {
        if requested.len() == 1 {
            return bytes_max.min(size.bytes());
        }
        let wanted = if at.has_more { backlog_bytes } else { TAIL_BYTES };
        wanted.min(limits.fetch_partition_bytes_max).min(bytes_max)
    };
    // An older controller advertises stale epochs during a reassignment (KAFKA-9212), for which leaders would
    // reject every fetch.
    let has_epochs = connection.versions().offers(Capability::LeaderEpochs);
    let wanted = requested.iter().map(|Requested { mirrored, at }| Wanted {
        id: &mirrored.replicator.id,
        topic_id: at.topic_id,
        parameters: FetchParameters {
            offset: at.offset,
            last_epoch: at.last_epoch,
            leader_epoch: if has_epochs { mirrored.leader_epoch } else { -1 },
            bytes_max: partition_bytes_max(at) as i32,
        },
    });
    session
        .request(wanted, version >= FETCH_BY_TOPIC_ID)
        .with_isolation_level(mirror.produces().into())
        .with_max_bytes(bytes_max.min(size.bytes()) as i32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_fetches_neither_starve_the_other_partitions_nor_delay_the_search_for_a_gap() {
        let mut common = CommonFetches::default();
        let mut single_fetches = 0;
        for _ in 0..90 {
            let alone = !common.are_due();
            single_fetches += u32::from(alone);
            common.fetched(alone, 1);
        }
        assert_eq!(single_fetches, 10);
        for was_alone in [true, false] {
            common.fetched(true, 1);
            common.fetched(was_alone, 0);
            assert!(!common.are_due());
        }
    }
}
