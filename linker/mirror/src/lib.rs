//! The data path of one link: its partitions with their leaders, the tasks that copy them, and the limits on
//! these.
//!
//! The link decides which partitions exist. A record passes through [`read`], with one fetcher for each broker of the
//! origin, and then through [`write`], with one writer for each broker of the other side. Both keep their progress in
//! [`partition`], and [`limits`] decides how fast they may work.
//!
//! [`maps`] stores the offset maps, [`strays`] copies direct writes, and [`diff`] compares both sides independently
//! of the mirror. [`idle`] has the fetch sessions and connections that idle families share. [`workers`] send the
//! fetchers' and writers' requests from other machines.

#![forbid(unsafe_code)]

pub mod arrivals;
pub mod diff;
pub mod failover;
pub mod idle;
pub mod limits;
pub mod maps;
pub(crate) mod outgoing_batches;
pub mod partition;
pub mod read;
pub mod strays;
pub mod translate;
pub mod worker_session;
pub mod workers;
pub mod write;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use parking_lot::{Mutex, RwLock};
use prometheus::IntCounter;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use towpath_env::Env;
use towpath_linker_base::cluster::TargetFeatures;
use towpath_linker_base::config::Limits;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::metrics::LinkMetrics;
use towpath_linker_base::state::Recorded;
use towpath_linker_base::state::journal::Journal;
use towpath_plans::model::Offsets;
use towpath_wire::client::admin::{OffsetSpec, empty_tails, list_offset};
use towpath_wire::client::{Client, ClientError, TopicPartition};

use crate::idle::SharedCluster;
use crate::limits::holds::HoldLeases;
use crate::limits::pace::FetchLimits;
use crate::maps::{Both, Maps};
use crate::partition::route::{BrokerRoute, RouteKey};
use crate::workers::{FamilyWorkers, Workers};
use limits::{awaited, cores};
pub use outgoing_batches::committed;
use partition::chunk::Chunk;
use partition::placement;
use partition::replicator::{Direction, FetchAt, HaltKind, Replicator};
use read::fetcher;
pub use read::source_topic::SourceTopic;
use towpath_linker_base::schedule::FamilySchedule;
use write::{appender, padding, producer, rival, tail};

/// Chunks queued for one broker; their bytes are limited by the link's bytes in flight.
const CHUNKS_QUEUED_MAX: usize = 1_024;
const LEADERS_POLL: std::time::Duration = std::time::Duration::from_millis(100);

/// A mirrored partition and its leaders.
#[derive(Clone)]
pub struct MirroredPartition {
    pub replicator: Arc<Replicator>,
    /// The leader on the source.
    pub source_broker: i32,
    /// The origin's leader epoch according to its metadata, or -1 if unknown.
    pub leader_epoch: i32,
    /// The leader on the target.
    pub target_broker: i32,
}

impl MirroredPartition {
    /// The partition's leader on `side`.
    fn broker(&self, side: Side) -> i32 {
        match side {
            Side::Source => self.source_broker,
            Side::Target => self.target_broker,
        }
    }

    fn route(&self, side: Side) -> BrokerRoute {
        BrokerRoute { broker: self.broker(side), worker: self.replicator.worker() }
    }
}

pub struct MirrorSpec {
    /// Name of the link: the family.
    pub link: String,
    pub env: Env,
    pub source: Client,
    /// The source cluster's ID, as it was when the link was made.
    pub source_cluster_id: String,
    pub target: Client,
    /// What the family shares with the other families of each cluster.
    pub shared: Both<SharedCluster>,
    /// The mirror reports there whether it rests.
    pub schedule: Arc<FamilySchedule>,
    pub workers: FamilyWorkers,
    pub limits: Limits,
    pub fetch_limits: FetchLimits,
    pub metrics: LinkMetrics,
    pub features: TargetFeatures,
    /// The family's offset maps.
    pub maps: Maps,
    /// Which side is copied to the other.
    pub direction: Direction,
    /// The IDs of the plan's Kafka Streams applications.
    pub streams_applications: Vec<String>,
    pub offsets: Offsets,
    /// The plan's `translate_offsets_of`.
    pub translated_topics: Vec<String>,
}

/// The running data path of one link.
pub struct Mirror {
    pub link: String,
    pub env: Env,
    pub source: Client,
    pub source_cluster_id: String,
    pub target: Client,
    pub limits: Limits,
    fetch_limits: FetchLimits,
    awaited: awaited::Awaited,
    pub holds: HoldLeases,
    /// Whether the writers must send nothing new: see [`Mirror::flush`].
    is_flushing: watch::Sender<bool>,
    shared: Both<SharedCluster>,
    workers: FamilyWorkers,
    idleness: idle::rest::Idleness,
    pub schedule: Arc<FamilySchedule>,
    pub metrics: LinkMetrics,
    pub features: TargetFeatures,
    pub maps: Maps,
    pub arrivals: Arc<arrivals::Arrivals>,
    /// Whether the plan has `offsets: identical`, and the target is a Kafka cluster.
    pub identical_offsets: bool,
    direction: RwLock<Direction>,
    streams_applications: Vec<String>,
    translated_topics: Vec<String>,
    filled: watch::Sender<()>,
    tails: tail::Tails,
    padding: padding::Padding,
    pub direct_writes: strays::DirectWrites,
    failover: failover::FailoverState,
    opposite_write: Mutex<Option<rival::OppositeWrite>>,
    /// Write-locked while the target may already forward producers, although the mirror has not changed its
    /// direction yet.
    pub switching: tokio::sync::RwLock<()>,
    /// Counts acknowledgements, so that a drain can wait for progress.
    acknowledged: watch::Sender<u64>,
    in_flight: Arc<Semaphore>,
    /// One permit for each core, which the merges of all writers share.
    merge_threads: Arc<Semaphore>,
    partitions: placement::Placement,
    stale: Notify,
    rejections: Notify,
    running: Mutex<Running>,
}

/// The tasks of a mirror that is not paused.
#[derive(Default)]
struct Running {
    stop: CancellationToken,
    tasks: TaskTracker,
    fetchers: HashMap<RouteKey, CancellationToken>,
    writers: HashMap<RouteKey, (mpsc::Sender<Chunk>, CancellationToken)>,
}

impl Mirror {
    /// Creates a mirror without partitions. [`Mirror::place`] adds them. Must be called on a tokio runtime.
    pub fn new(spec: MirrorSpec) -> Arc<Mirror> {
        spec.source.use_spares(&spec.shared.source.spares);
        spec.target.use_spares(&spec.shared.target.spares);
        spec.workers.update_members(spec.limits.mirror_in_flight_bytes_max);
        Arc::new(Mirror {
            schedule: spec.schedule,
            link: spec.link,
            env: spec.env,
            source: spec.source,
            source_cluster_id: spec.source_cluster_id,
            target: spec.target,
            fetch_limits: spec.fetch_limits,
            awaited: awaited::Awaited::default(),
            holds: HoldLeases::default(),
            is_flushing: watch::Sender::new(false),
            shared: spec.shared,
            workers: spec.workers,
            idleness: idle::rest::Idleness::default(),
            metrics: spec.metrics,
            features: spec.features,
            maps: spec.maps,
            arrivals: Arc::default(),
            identical_offsets: spec.offsets == Offsets::Identical && !spec.features.keeps_offsets,
            direction: RwLock::new(spec.direction),
            streams_applications: spec.streams_applications,
            translated_topics: spec.translated_topics,
            filled: watch::Sender::new(()),
            tails: tail::Tails::default(),
            padding: padding::Padding::default(),
            direct_writes: strays::DirectWrites::default(),
            failover: failover::FailoverState::default(),
            opposite_write: Mutex::default(),
            switching: tokio::sync::RwLock::default(),
            acknowledged: watch::Sender::new(0),
            in_flight: Arc::new(Semaphore::new(spec.limits.mirror_in_flight_bytes_max)),
            merge_threads: Arc::new(Semaphore::new(cores::available())),
            limits: spec.limits,
            partitions: placement::Placement::default(),
            stale: Notify::new(),
            rejections: Notify::new(),
            running: Mutex::default(),
        })
    }

    /// Which side is copied to the other.
    pub fn direction(&self) -> Direction {
        *self.direction.read()
    }

    /// Whether the link writes as an ordinary producer, and learns offsets from acknowledgements.
    pub fn produces(&self) -> bool {
        !self.features.keeps_offsets || self.direction() == Direction::Back
    }

    /// Whether the producers change clusters by redeployment, so that the link copies direct writes without a
    /// command.
    pub fn mirrors_both_ways(&self, journal: &Journal) -> bool {
        let has_moved = |recorded: &Recorded| {
            Some(!recorded.families.get(&self.link)?.producers.as_ref()?.ends.is_empty())
        };
        !self.features.forwards_producers && journal.with(has_moved) == Some(true)
    }

    /// Whether a direct write on `side` reaches a Kafka target before the producer cutover.
    pub fn is_early_write(&self, side: Side, journal: &Journal) -> bool {
        side == Side::Target
            && !self.features.forwards_producers
            && self.origin() == Side::Source
            && !self.mirrors_both_ways(journal)
    }

    /// The side that the mirror fetches from.
    pub fn origin(&self) -> Side {
        self.direction().origin()
    }

    pub fn client(&self, side: Side) -> &Client {
        match side {
            Side::Source => &self.source,
            Side::Target => &self.target,
        }
    }

    /// Counts requests to one side that failed.
    pub fn errors(&self, side: Side) -> &IntCounter {
        match side {
            Side::Source => &self.metrics.source_errors,
            Side::Target => &self.metrics.target_errors,
        }
    }

    /// Stops sending until [`Mirror::resume`], and waits until the offset maps include every batch that was
    /// sent.
    pub async fn flush(&self) {
        self.is_flushing.send_replace(true);
        let has_landed = |MirroredPartition { replicator, .. }: &MirroredPartition| {
            let is_known = replicator.mapping().is_some_and(|mapping| {
                let mapping = mapping.lock();
                // The first record of a redeployed producer must follow the padding.
                let lacks_padding =
                    mapping.keeps_offsets() && mapping.padding_missing(self.origin().other()) > 0;
                !mapping.flight().is_unknown && !lacks_padding
            });
            is_known && replicator.sent_to() <= replicator.positions().copied_to()
        };
        let mut progress = self.progress();
        while !self.partitions().iter().all(has_landed) {
            // The sender lives as long as `self`.
            let _ = progress.changed().await;
        }
    }

    fn is_flushing(&self) -> bool {
        *self.is_flushing.borrow()
    }

    /// Resolves as soon as a move waits in [`Mirror::reached`] or [`Mirror::flush`].
    pub(crate) async fn move_waits(&self) {
        let mut is_flushing = self.is_flushing.subscribe();
        tokio::select! {
            biased;
            () = self.awaited.any() => {}
            _ = is_flushing.wait_for(|is_flushing| *is_flushing) => {}
        }
    }

    /// Makes the mirror fetch from `origin`, starting at the ends of the offset maps. The mirror must be
    /// paused.
    pub fn turn(&self, origin: Side) {
        let direction = Direction::from(origin);
        *self.direction.write() = direction;
        if self.identical_offsets {
            *self.padding.denials.lock() = padding::Denials::default();
        }
        self.partitions.change(|partitions| {
            for mirrored in partitions.values_mut() {
                mirrored.leader_epoch = -1;
                let Some(mapping) = mirrored.replicator.mapping() else { continue };
                let mut mapping = mapping.lock();
                mapping.reset_in_flight(self.produces());
                mirrored.replicator.turn(direction, &mapping, self.env.now_ms());
            }
        });
        self.tails.outcome_unknown.notify_one();
    }

    /// Adds a partition, or updates the brokers that lead it.
    pub fn place(self: &Arc<Self>, mirrored: MirroredPartition) {
        let origin = self.origin();
        let target_broker = mirrored.target_broker;
        let (route, before) = self.partitions.change(|partitions| {
            mirrored.replicator.added_ms.get_or_init(|| self.env.now_ms());
            self.workers.assign(&mirrored);
            (mirrored.route(origin), partitions.insert(mirrored.replicator.id.clone(), mirrored))
        });
        let mut running = self.running.lock();
        if let Some(before) =
            before.filter(|before| before.target_broker != target_broker && !self.produces())
        {
            // The previous leader may never respond, and its chunks count as in flight until its writer ends.
            before.replicator.rewind_all();
            if !self.partitions.read().values().any(|other| other.target_broker == before.target_broker) {
                for (_, (_, stop)) in running.writers.extract_if(|key, _| key.broker == before.target_broker)
                {
                    stop.cancel();
                }
            }
        }
        self.start_fetcher(&mut running, route);
    }

    fn start_fetcher(self: &Arc<Self>, running: &mut Running, route: BrokerRoute) {
        if running.stop.is_cancelled() || self.is_suspended() || running.fetchers.contains_key(&route.key()) {
            return;
        }
        let stop = running.stop.child_token();
        running.fetchers.insert(route.key(), stop.clone());
        running.tasks.spawn(fetcher::run(self.clone(), route, stop));
        self.idleness.fetcher_added();
    }

    /// Keeps the leaders on the target up to date while a producer move suspends the comparison of topics.
    /// Never returns.
    pub async fn follow_target_leaders(self: &Arc<Self>) -> std::convert::Infallible {
        let topics = Vec::from_iter(self.topics());
        loop {
            self.env.sleep(LEADERS_POLL).await;
            let Ok(target) = self.target.metadata(&topics).await else { continue };
            for (name, topic) in &target.topics {
                for partition in &topic.partitions {
                    let mirrored = self.partition(&TopicPartition::new(name.as_str(), partition.index));
                    if let (Some(mirrored), Some(target_broker)) = (mirrored, partition.leader) {
                        self.place(MirroredPartition { target_broker, ..mirrored });
                    }
                }
            }
        }
    }

    /// Signals the tasks to stop, without waiting for them.
    pub fn stop(&self) {
        self.running.lock().stop.cancel();
    }

    /// Whether nothing is read or written: it is paused, or its tasks have ended.
    pub fn is_idle(&self) -> bool {
        self.running.lock().tasks.is_empty()
    }

    /// Stops fetching and writing. Batches in flight are either acknowledged or fetched again later.
    pub async fn pause(&self) {
        self.stop();
        let tasks = self.running.lock().tasks.clone();
        tasks.close();
        tasks.wait().await;
        for mirrored in self.partitions.read().values() {
            mirrored.replicator.rewind_all();
        }
    }

    /// Starts again after [`Mirror::pause`].
    pub fn resume(self: &Arc<Self>) {
        *self.running.lock() = Running::default();
        self.is_flushing.send_replace(false);
        self.start_fetchers();
    }

    fn start_fetchers(self: &Arc<Self>) {
        for mirrored in self.partitions() {
            self.place(mirrored);
        }
    }

    /// The topics that have partitions here.
    pub fn topics(&self) -> BTreeSet<String> {
        self.partitions().into_iter().map(|mirrored| mirrored.replicator.id.topic.clone()).collect()
    }

    /// Every partition, in order of topic and index.
    pub fn partitions(&self) -> Vec<MirroredPartition> {
        self.partitions.read().values().cloned().collect()
    }

    pub fn partition_count(&self) -> usize {
        self.partitions.read().len()
    }

    pub fn partition(&self, id: &TopicPartition) -> Option<MirroredPartition> {
        self.partitions.read().get(id).cloned()
    }

    /// Changes whenever the copy has grown.
    pub fn progress(&self) -> watch::Receiver<u64> {
        self.acknowledged.subscribe()
    }

    fn progressed(&self) {
        self.acknowledged.send_modify(|count| *count += 1);
    }

    /// Resolves when everything before these offsets of `side` is mirrored. These records do not wait for the
    /// budget.
    ///
    /// # Errors
    /// As [`Mirror::behind`].
    pub async fn reached(&self, side: Side, ends: &BTreeMap<TopicPartition, i64>) -> Result<(), LinkerError> {
        let mut progress = self.progress();
        let _waiting = (side == Side::Source || side == self.origin()).then(|| self.awaited.add(ends));
        while let Some(behind) = self.behind(side, ends)? {
            tracing::debug!(family = self.link, %behind, "waiting for the mirror");
            // The sender lives as long as `self`.
            let _ = progress.changed().await;
        }
        Ok(())
    }

    /// The first partition that is not mirrored up to its offset of `side`.
    ///
    /// # Errors
    /// A partition has halted, or is not mirrored.
    pub fn behind(
        &self,
        side: Side,
        ends: &BTreeMap<TopicPartition, i64>,
    ) -> Result<Option<TopicPartition>, LinkerError> {
        for (id, end) in ends {
            let Some(mirrored) = self.partition(id) else {
                return Err(LinkerError::refused(
                    format!("{id} is not mirrored"),
                    format!("check `towpath status {}`", self.link),
                ));
            };
            let is_behind = mirrored.replicator.positions().mirrored_to(side) < *end;
            // A halt does not matter for records that were produced to the destination itself.
            if let Some(halt) = mirrored.replicator.halted().filter(|_| is_behind || side == self.origin()) {
                return Err(LinkerError::refused(format!("{id} has halted: {}", halt.reason), halt.fix));
            }
            if is_behind {
                return Ok(Some(id.clone()));
            }
        }
        Ok(None)
    }

    /// The partitions that one fetcher reads.
    pub(crate) fn partitions_on(&self, key: RouteKey) -> Vec<MirroredPartition> {
        self.partitions.on_route(self.origin(), key)
    }

    /// Those of `ids` that the route reads.
    pub(crate) fn partitions_among(&self, ids: &[TopicPartition], key: RouteKey) -> Vec<MirroredPartition> {
        let origin = self.origin();
        let partitions = self.partitions.read();
        let known = ids.iter().filter_map(|id| partitions.get(id));
        known.filter(|mirrored| mirrored.route(origin).key() == key).cloned().collect()
    }

    /// Changes when a partition is added.
    pub fn grown(&self) -> watch::Receiver<()> {
        self.partitions.grown.subscribe()
    }

    /// Requests a comparison of the clusters' metadata, because a leader or a topic may have changed.
    pub fn request_metadata_refresh(&self) {
        self.stale.notify_one();
    }

    /// Resolves when a comparison of the metadata is requested.
    pub async fn metadata_refresh_requested(&self) {
        self.stale.notified().await;
    }

    /// Reports that the source has returned an authorization error.
    pub fn report_denial(&self) {
        self.rejections.notify_one();
    }

    /// Resolves when the source returns an authorization error.
    pub async fn refused(&self) {
        self.rejections.notified().await;
    }

    /// Waits until `bytes` more may be in flight. A chunk larger than the limit takes all of it.
    pub(crate) async fn reserve(&self, route: &BrokerRoute, bytes: usize) -> OwnedSemaphorePermit {
        let in_flight = route.worker.as_ref().map_or(&self.in_flight, |member| &member.in_flight);
        let share = bytes.min(self.limits.mirror_in_flight_bytes_max) as u32;
        // The semaphore is never closed.
        #[allow(clippy::expect_used)]
        in_flight.clone().acquire_many_owned(share).await.expect("the semaphore stays open")
    }

    /// All workers of the service, including those that this family does not use.
    pub fn worker_pool(&self) -> &Workers {
        &self.workers.pool
    }

    /// The bytes in flight in the service and in its workers.
    fn in_flight_bytes(&self) -> usize {
        let members = self.workers.members();
        let limits = members.iter().map(|member| &member.in_flight).chain([&self.in_flight]);
        limits.map(|limit| self.limits.mirror_in_flight_bytes_max - limit.available_permits()).sum()
    }

    /// Queues a chunk for the broker that leads its partition on the other side.
    pub(crate) async fn send(self: &Arc<Self>, chunk: Chunk) {
        let Some(mirrored) = self.partition(&chunk.replicator.id) else { return };
        let route =
            BrokerRoute { broker: mirrored.broker(self.origin().other()), worker: chunk.worker.clone() };
        let queue = {
            let mut running = self.running.lock();
            let running = &mut *running;
            let (tasks, stop) = (&running.tasks, &running.stop);
            running
                .writers
                .entry(route.key())
                .or_insert_with(|| {
                    let (queue, queued) = mpsc::channel(CHUNKS_QUEUED_MAX);
                    let (mirror, stop) = (self.clone(), stop.child_token());
                    if self.produces() {
                        tasks.spawn(producer::run(mirror, route, queued, stop.clone()))
                    } else {
                        tasks.spawn(appender::run(mirror, route, queued, stop.clone()))
                    };
                    (queue, stop)
                })
                .0
                .clone()
        };
        let (replicator, generation) = (chunk.replicator.clone(), chunk.range.generation);
        if queue.send(chunk).await.is_err() {
            replicator.rewind(generation);
        }
    }

    /// Removes a fetcher. Returns false, and keeps the fetcher, if it still has a partition.
    pub(crate) fn retire_fetcher(&self, key: RouteKey) -> bool {
        // `place` adds the partition before it looks for a fetcher under this lock.
        let mut running = self.running.lock();
        let idle = self.partitions_on(key).is_empty();
        if idle {
            running.fetchers.remove(&key);
        }
        idle
    }

    /// Updates the gauges.
    /// Returns the number of halted partitions.
    pub fn observe(&self) -> i64 {
        let (now_ms, fresh_ms) = (self.env.now_ms(), self.fresh_ms());
        let (mut halted, mut messages, mut oldest) = (0, 0, Some(0));
        for mirrored in self.partitions.read().values() {
            halted += i64::from(mirrored.replicator.halted().is_some());
            let positions = mirrored.replicator.positions();
            messages += positions.lag_messages();
            // `None` means that a partition has never caught up, which is worse than any lag.
            oldest = oldest.and_then(|worst: i64| Some(worst.max(positions.lag_ms(now_ms, fresh_ms)?)));
        }
        self.metrics.halted_partitions.set(halted);
        self.metrics.lag_messages.set(messages);
        self.metrics.lag_ms.set(oldest.unwrap_or(-1));
        self.metrics.in_flight_bytes.set(self.in_flight_bytes() as i64);
        halted
    }

    /// A side counts as reachable for this long after its last response: two long polls and a margin.
    pub fn fresh_ms(&self) -> i64 {
        2 * self.limits.fetch_wait_ms as i64 + RESPONSE_MARGIN_MS + self.parked_margin_ms()
    }

    /// Handles OFFSET_OUT_OF_RANGE from the origin. An empty mirror starts at the log start offset. Any other
    /// mirror halts if records are lost, and otherwise retries.
    pub(crate) async fn resolve_out_of_range(&self, replicator: &Replicator, at: FetchAt) {
        let id = &replicator.id;
        let (first, end) = match self.range_at_origin(id).await {
            Ok(range) => range,
            Err(error) => {
                tracing::info!(partition = %id, %error, "cannot list the partition's offsets; retrying");
                return replicator.back_off(&self.env);
            }
        };
        if at.offset < first && self.fill_again(replicator) {
            return;
        }
        let origin = self.origin();
        let began_at = if origin == Side::Source { replicator.start } else { 0 };
        // A partition that is rewound before its first acknowledgement returns to the end of its empty copy.
        let fresh = replicator.sent_to() == began_at || replicator.started_at() == Some(first);
        if at.offset < first && first <= replicator.positions().copied_to() {
            // The records were acknowledged after the partition was rewound.
            replicator.rewind(at.generation);
        } else if at.offset < first && fresh {
            self.skip_to(replicator, first);
            replicator.start_at(first);
        } else if at.offset < first && self.is_repartition_topic(&id.topic) {
            self.skip_purged(replicator, first);
        } else if at.offset < first {
            if first <= replicator.sent_to() && self.may_have_appended(replicator, at, first).await {
                return;
            }
            let fix = self.fix_of_expiry(std::slice::from_ref(id));
            self.halt(replicator, HaltKind::Expired, lost(id, origin, at.offset, first), fix);
        } else if at.offset > end {
            if !self.is_same_topic(replicator).await {
                return replicator.back_off(&self.env);
            }
            self.halt_permanently(replicator, HaltKind::Truncated, ahead(id, origin, at.offset, end));
        } else {
            // The offset exists, so the origin does not know the epoch in the request.
            replicator.forget_epoch(at.generation);
            replicator.back_off(&self.env);
        }
    }

    /// Whether the bundled broker may have the records before `first` from appends that were sent before a
    /// rewind. If so, the partition is fetched again.
    async fn may_have_appended(&self, replicator: &Replicator, at: FetchAt, first: i64) -> bool {
        if self.produces() {
            return false;
        }
        let has_chunks = Arc::strong_count(&replicator.chunks) > 1;
        match list_offset(&self.target, &replicator.id, OffsetSpec::Latest).await {
            Ok(end) if end.offset >= first => replicator.rewind_to(at.generation, end.offset),
            Ok(_) if !has_chunks => return false,
            Ok(_) | Err(_) => replicator.back_off(&self.env),
        }
        true
    }

    /// Whether the source still has the mirrored topic. One that was re-created under the same name looks
    /// like a truncated log. If it is another topic, this requests a metadata comparison, which halts the
    /// partition with the right reason.
    pub(crate) async fn is_same_topic(&self, replicator: &Replicator) -> bool {
        if self.origin() == Side::Target {
            // The link owns the target's topic, so its deletion is detected elsewhere.
            return true;
        }
        let topic = &replicator.id.topic;
        let same = match self.source.metadata(&[topic]).await {
            Ok(found) => SourceTopic::of(replicator.source_topic_id(), found.topics.get(topic)).may_be_ours(),
            Err(error) => {
                tracing::info!(partition = %replicator.id, %error, "cannot look up the topic; retrying");
                false
            }
        };
        if !same {
            self.request_metadata_refresh();
        }
        same
    }

    /// After repeated empty fetches from `at`: whether there are no records from there on, only a gap up to
    /// the high watermark.
    pub(crate) async fn is_gap(&self, replicator: &Replicator, at: FetchAt) -> bool {
        let (id, origin) = (&replicator.id, self.client(self.origin()));
        let polled = async {
            // A record at or after `at` shows that this is no gap, also where ListOffsets cannot tell yet
            // what lies in tiered storage (Amazon MSK's Kafka 2.8). The one with the largest timestamp can be
            // looked up.
            let newest = match list_offset(origin, id, OffsetSpec::MaxTimestamp).await {
                Err(error) if error.is_unsupported() => -1,
                Err(error) if error.code() == Some(ResponseError::UnsupportedForMessageFormat) => -1,
                newest => newest?.offset,
            };
            let mut tails = empty_tails(origin, &[(id.clone(), at.offset)]).await?;
            let is_empty = tails.remove(id).transpose()?.flatten().is_some();
            Ok(is_empty && newest < at.offset)
        };
        polled.await.unwrap_or_else(|error: ClientError| {
            tracing::info!(partition = %id, %error, "cannot check for newer records; retrying");
            false
        })
    }

    /// An operator accepts the loss of a halted partition (`towpath resume --accept loss`): the target
    /// accepts appends again, and mirroring continues at the first offset that both sides allow. Returns the
    /// skipped offsets.
    ///
    /// # Errors
    /// The partition is not mirrored or not halted, or a cluster does not respond. The partition stays
    /// halted.
    pub async fn accept_loss(&self, id: &TopicPartition) -> Result<Range<i64>, LinkerError> {
        let Some(mirrored) = self.partition(id) else {
            return Err(LinkerError::refused(
                format!("{id} is not mirrored"),
                "specify a topic and partition that `towpath status` lists",
            ));
        };
        let replicator = &mirrored.replicator;
        if replicator.halted().is_none() {
            return Err(LinkerError::refused(
                format!("{id} is not halted"),
                "remove this partition from --accept loss",
            ));
        }
        let on_source = |what: &str| LinkerError::cluster(Side::Source, format!("{what} of {id}"));
        let source = self.source.metadata(&[&id.topic]).await.map_err(on_source("look up the topic"))?;
        let found = SourceTopic::of(replicator.source_topic_id(), source.topics.get(&id.topic));
        if found == SourceTopic::Unknown {
            return Err(LinkerError::refused(
                format!("{id}: the source does not currently list the topic"),
                "check `towpath status` for a missing permission, then retry",
            ));
        }
        if !found.may_be_ours() {
            return Err(LinkerError::refused(
                format!("{id}: the topic was deleted or re-created on the source"),
                self.fix_in_status().text,
            ));
        }
        let mirrored_end = if self.produces() {
            self.forget_loss(replicator).await?;
            replicator.positions().copied_to()
        } else {
            appender::lift_halt(self, &mirrored).await?
        };
        let (first, end) = self.range_at_origin(id).await.map_err(on_source("list offsets"))?;
        if end < mirrored_end {
            return Err(LinkerError::refused(
                format!(
                    "{id}: the source ends at offset {end} and the target at {mirrored_end}; mirroring cannot continue until \
                     the source passes that offset"
                ),
                self.fix_in_status().text,
            ));
        }
        self.skip_to(replicator, first);
        replicator.clear_from(first.max(mirrored_end));
        Ok(mirrored_end..first.max(mirrored_end))
    }

    pub fn is_repartition_topic(&self, topic: &str) -> bool {
        self.repartitioned_by(topic).next().is_some()
    }

    /// The plan's applications that would give this name to a repartition topic. One ID may be the prefix of
    /// another.
    pub fn repartitioned_by(&self, topic: &str) -> impl Iterator<Item = &String> {
        self.streams_applications
            .iter()
            .filter(move |application| towpath_plans::gates::is_repartition_topic(application, topic))
    }

    /// Kafka Streams deletes the records of a repartition topic soon after it has committed them, and never
    /// needs them again.
    fn skip_purged(&self, replicator: &Replicator, first: i64) {
        self.skip_to(replicator, first);
        if self.produces() && replicator.positions().copied_to() < first {
            // Earlier records are still in flight.
            return replicator.back_off(&self.env);
        }
        tracing::info!(partition = %replicator.id, first, "skipping records that Kafka Streams has processed and deleted");
        replicator.start_at(first);
    }

    /// Continues at `first`, because the origin has deleted all earlier records.
    fn skip_to(&self, replicator: &Replicator, first: i64) {
        if self.is_repartition_topic(&replicator.id.topic) {
            replicator.note_purge(self.origin(), first);
        }
        if let Some(mut mapping) =
            replicator.mapping().filter(|_| self.produces()).map(|mapping| mapping.lock())
        {
            // A batch with an unknown outcome may have been appended before the origin deleted its records.
            if mapping.flight().records == 0 && !mapping.flight().is_unknown {
                if first > mapping.end()[self.origin()] {
                    mapping.skip_without_probe(self.origin(), first);
                }
                replicator.sync_with_mapping(&mapping);
                self.progressed();
            }
        }
    }

    async fn range_at_origin(&self, id: &TopicPartition) -> Result<(i64, i64), ClientError> {
        let origin = self.client(self.origin());
        let first = list_offset(origin, id, OffsetSpec::Earliest).await?;
        let end = list_offset(origin, id, OffsetSpec::Latest).await?;
        Ok((first.offset, end.offset))
    }
}

/// Allowance for scheduling on a busy machine, beyond the long polls themselves.
const RESPONSE_MARGIN_MS: i64 = 500;

/// The reason of a halt because retention deleted records before they were copied from `origin`.
fn lost(id: &TopicPartition, origin: Side, from: i64, first: i64) -> String {
    format!(
        "{id}: the {origin} deleted offsets {from} to {} before they were mirrored (retention removed {} offsets)",
        first - 1,
        first - from
    )
}

/// The reason of a halt because the log of `origin` ends before its copy.
fn ahead(id: &TopicPartition, origin: Side, mirrored_end: i64, end: i64) -> String {
    format!(
        "{id}: the {origin} ends at offset {end}, but the mirror already reaches {mirrored_end}: the {origin} lost records \
         (unclean leader election, restore, or re-created topic)"
    )
}
