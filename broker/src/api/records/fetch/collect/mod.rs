//! Reads the partitions of a fetch, and waits until there are enough bytes.

mod catch_up;
mod front;
pub(crate) mod owner;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use kafka_protocol::ResponseError;
use tokio::sync::Notify;
use towpath_wire::batch::views;

use self::front::Remote;
use super::{FetchedPartition, RequestedPartition, TopicKey, ZSTD_VERSION};
use crate::acl::{Operation, Resource};
use crate::api::dispatch::Call;
use crate::api::topics::{check_leader_epoch, partition_of};
use crate::authorizer::Access;
use crate::metadata::config::{BrokerDefaults, value_set};
use crate::metadata::{Image, TopicImage};
use crate::partition::{Isolation, Partition, ReadError};
use crate::server::{Charge, Part};
use crate::storage::ReadLimits;

/// A partition is read with at least this much of the fetch budget, or left to a later fetch.
const GRANT_BYTES_MIN: usize = 64 * 1024;

/// Limits of one fetch.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Most bytes of the response; the first batch may exceed it.
    pub bytes_max: usize,
    /// The fetch is answered when it has so many bytes, or when its wait is over.
    pub bytes_min: usize,
    /// Longest wait.
    pub wait_max: Duration,
    /// Whether the client sees open and aborted transactions.
    pub isolation: Isolation,
}

/// The result of a fetch.
pub struct Collected {
    /// All partitions, in the order of the request.
    pub fetched: Vec<FetchedPartition>,
    /// The share of the fetch budget for the bytes held in memory.
    pub charge: Charge,
    /// Some batches were read from segments: the consumer lags far behind, and sending its response is bulk
    /// work.
    pub far_behind: bool,
}

/// One fetch in progress.
pub struct Collector<'a> {
    call: &'a Call,
    limits: Limits,
    slots: Vec<Slot>,
    charge: Charge,
    /// Bytes of all batches read.
    bytes: usize,
    /// Bytes of the batches held in memory.
    held_bytes: usize,
    /// The fetch budget is used up: the response is sent with what was read so far.
    is_cut_short: bool,
    far_behind: bool,
}

/// One partition of the fetch.
struct Slot {
    requested: RequestedPartition,
    fetched: FetchedPartition,
    /// `None`: nothing more to read, `fetched` has an error or a diverging epoch.
    partition: Option<Arc<Partition>>,
    /// Instead of `partition`, while there is more to read from an owner in another zone.
    remote: Option<Remote>,
    /// Next offset to read.
    next: i64,
    /// The high watermark, or the last stable offset for `read_committed`, when last checked.
    bound: i64,
    /// Before this offset there is nothing more to read, or a limit is reached.
    done_to: i64,
    bytes: usize,
}

impl<'a> Collector<'a> {
    /// A fetch of `requested`, in this order, by a client with this `client.rack`.
    pub fn new(
        call: &'a Call,
        limits: Limits,
        requested: Vec<RequestedPartition>,
        rack: Option<&str>,
    ) -> Collector<'a> {
        let charge = call.broker.fetch_budget.of(call.client.principal.clone()).charge();
        let image = call.broker.metadata.image();
        let access = call.broker.authorizer.access(&call.client, "Fetch");
        let mut last: Option<(TopicKey, Result<&Arc<TopicImage>, ResponseError>)> = None;
        let slots = requested.into_iter().map(|requested| {
            // Most requests name the partitions of a topic one after the other.
            let topic = match &last {
                Some((key, found)) if *key == requested.topic => *found,
                _ => {
                    let found = find(&access, &image, &requested.topic);
                    last = Some((requested.topic.clone(), found));
                    found
                }
            };
            if let Ok(topic) = topic
                && let Some(remote) = Remote::of(call, rack, &image, topic, requested.index)
            {
                // The owner's response replaces the error.
                let rejected = check_compression(topic, &image, call).err();
                let slot = Slot::new(
                    requested,
                    Err(rejected.unwrap_or(ResponseError::NotLeaderOrFollower)),
                    limits.isolation,
                );
                return Slot { remote: rejected.is_none().then_some(remote), ..slot };
            }
            let checked = topic.and_then(|topic| {
                let partition = partition_of(&call.broker, topic, requested.index)?;
                check_leader_epoch(&partition, requested.current_epoch)?;
                check_compression(topic, &image, call)?;
                Ok(partition)
            });
            Slot::new(requested, checked, limits.isolation)
        });
        let slots = slots.collect();
        let mut collector = Collector {
            call,
            limits,
            slots,
            charge,
            bytes: 0,
            held_bytes: 0,
            is_cut_short: false,
            far_behind: false,
        };
        if let Some(rack) = rack {
            collector.redirect(rack);
        }
        collector
    }

    /// Reads and waits.
    pub async fn run(mut self) -> Collected {
        let (env, closed) = (&self.call.broker.env, &self.call.client.closed);
        let deadline = env.elapsed() + self.limits.wait_max;
        self.await_forwarded().await;
        // Clients rotate their partitions, so that neither kind fills every response.
        let is_remote_first = self.slots.first().is_some_and(|slot| slot.remote.is_some());
        loop {
            // A new one per round: registering it notifies it at once if records were appended since the
            // read.
            let wake = Arc::new(Notify::new());
            if is_remote_first {
                self.read_remote().await;
                self.read_all().await;
            } else {
                self.read_all().await;
                self.read_remote().await;
            }
            let left = deadline.saturating_sub(env.elapsed());
            if self.is_enough() || left.is_zero() || closed.is_cancelled() {
                break;
            }
            self.register(&wake);
            tokio::select! {
                () = wake.notified() => {}
                () = env.sleep(left) => {}
                () = closed.cancelled() => {}
                () = self.await_remote() => {}
            }
        }
        let fetched = self.slots.into_iter().map(|slot| slot.fetched).collect();
        Collected { fetched, charge: self.charge, far_behind: self.far_behind }
    }

    /// Waits for acknowledged records that the mirror is still copying, also beyond `wait_max`: clients take
    /// a response without records for the end of the partition.
    async fn await_forwarded(&self) {
        let waits = self.slots.iter().filter_map(|slot| {
            let partition =
                slot.partition.as_ref().filter(|partition| partition.forwarded_end().is_some())?;
            Some(partition.await_forwarded(slot.next))
        });
        let waits: Vec<_> = waits.collect();
        if !waits.is_empty() {
            self.call.client.closed.run_until_cancelled(join_all(waits)).await;
        }
    }

    fn is_enough(&self) -> bool {
        let answered = |slot: &Slot| slot.partition.is_none() && slot.remote.is_none();
        self.is_cut_short
            || self.bytes >= self.limits.bytes_min.max(1)
            || self.limits.bytes_min == 0
            || self.slots.is_empty()
            || self.slots.iter().any(answered)
    }

    fn register(&mut self, wake: &Arc<Notify>) {
        for slot in &mut self.slots {
            slot.advance();
            if let Some(partition) = &slot.partition {
                partition.notify_past(slot.next.max(slot.done_to), self.limits.isolation, wake);
            }
        }
    }

    async fn read_all(&mut self) {
        let mut catch_up = None;
        for at in 0..self.slots.len() {
            let slot = &mut self.slots[at];
            let Some(partition) = slot.partition.clone() else { continue };
            // Such a partition notifies every waiter at once, so a fetch that kept waiting for it would spin.
            if partition.is_deleted() {
                let error = match &self.call.broker.cluster {
                    Some(cluster) if partition.is_retired() => {
                        cluster.await_transfer().await;
                        ResponseError::NotLeaderOrFollower
                    }
                    _ => ResponseError::UnknownTopicOrPartition,
                };
                // Batches that were read before are returned first.
                if slot.bytes == 0 {
                    slot.fetched.error_code = error.code();
                }
                slot.partition = None;
                continue;
            }
            if !slot.is_readable(&partition, self.limits.isolation) {
                continue;
            }
            let at_least_one = self.bytes == 0;
            let room = (self.limits.bytes_max.saturating_sub(self.bytes))
                .min(slot.requested.bytes_max.saturating_sub(slot.bytes));
            if room == 0 && !at_least_one {
                slot.done_to = slot.bound;
                continue;
            }
            let Some(bytes_max) = self.grant(room).await else {
                self.is_cut_short = true;
                break;
            };
            let limits = ReadLimits { bytes_max, at_least_one };
            let (from, isolation) = (self.slots[at].next, self.limits.isolation);
            let read = if partition.needs_remote_store(from, isolation) {
                let catch_up = match &mut catch_up {
                    Some(catch_up) => catch_up,
                    None => catch_up.insert(self.catch_up(at, bytes_max).boxed().await),
                };
                let now = self.call.broker.env.elapsed();
                let Some(read) = catch_up.take(at, &partition, from, limits, isolation, now).await else {
                    continue;
                };
                read
            } else {
                partition.fetch(from, limits, isolation).await
            };
            let slot = &mut self.slots[at];
            if let Ok(read) = &read {
                self.far_behind |= read.from_segments;
                self.held_bytes += read.held_bytes();
            }
            let bytes = slot.add(read, self.limits.isolation);
            if bytes == 0 {
                slot.done_to = slot.bound;
                self.is_cut_short |= bytes_max < room;
            }
            self.bytes += bytes;
        }
        // Not earlier, since the charge covers what `catch_up` has read for later slots.
        self.adjust_charge();
    }

    /// Reserves fetch budget for a read of up to `room` bytes, less if little is left. `None`: the budget is
    /// used up, and the response has some bytes already.
    async fn grant(&mut self, room: usize) -> Option<usize> {
        let mut grant = room.min(u32::MAX as usize);
        loop {
            let missing = (self.held_bytes + grant).saturating_sub(self.charge.bytes());
            if self.charge.try_grow(missing as u32) {
                return Some(grant);
            }
            if grant <= GRANT_BYTES_MIN {
                break;
            }
            grant = (grant / 2).max(GRANT_BYTES_MIN);
        }
        if self.bytes > 0 {
            return None;
        }
        // Fetches that waited with a charge could block each other.
        self.charge.shrink_to(0);
        self.charge.grow_within(grant as u32).await;
        Some(grant)
    }

    /// Adjusts the charge to the bytes held in memory. The first batch may exceed its grant.
    fn adjust_charge(&mut self) {
        self.charge.shrink_to(self.held_bytes);
        let missing = self.held_bytes.saturating_sub(self.charge.bytes());
        if missing > 0 {
            let _ = self.charge.try_grow(missing as u32);
        }
    }
}

impl Slot {
    fn new(
        requested: RequestedPartition,
        partition: Result<Arc<Partition>, ResponseError>,
        isolation: Isolation,
    ) -> Slot {
        let mut fetched = FetchedPartition {
            topic: requested.topic.clone(),
            index: requested.index,
            error_code: 0,
            high_watermark: -1,
            last_stable: -1,
            log_start: -1,
            batches: Vec::new(),
            aborted: matches!(isolation, Isolation::ReadCommitted).then(Vec::new),
            diverging: None,
            leader: None,
            read_replica: None,
        };
        let partition = match partition {
            Ok(partition) => Some(partition),
            Err(error) => {
                fetched.error_code = error.code();
                None
            }
        };
        let next = requested.offset;
        let mut slot =
            Slot { requested, fetched, partition, remote: None, next, bound: next, done_to: next, bytes: 0 };
        slot.check_divergence();
        slot
    }

    /// Looks up where the client's log diverges from this one, if the client sent the epoch of its last
    /// record (KIP-595).
    fn check_divergence(&mut self) {
        let (Some(partition), last @ 0..) = (&self.partition, self.requested.last_fetched_epoch) else {
            return;
        };
        if partition.is_epoch_open_at_source(last) {
            return;
        }
        let (epoch, end) = partition.epoch_end(last);
        if epoch < last || end < self.requested.offset {
            let offsets = partition.offsets();
            self.fetched.high_watermark = offsets.high_watermark;
            self.fetched.last_stable = offsets.last_stable;
            self.fetched.log_start = offsets.log_start;
            self.fetched.diverging = Some((epoch, end));
            self.partition = None;
        }
    }

    /// Updates the log's bounds. An offset outside of them counts as readable, so that the read returns the
    /// error, unless the mirror may still reach it.
    fn is_readable(&mut self, partition: &Partition, isolation: Isolation) -> bool {
        let offsets = partition.offsets();
        self.fetched.high_watermark = offsets.high_watermark;
        self.fetched.last_stable = offsets.last_stable;
        self.fetched.log_start = offsets.log_start;
        let bound = match isolation {
            Isolation::ReadUncommitted => offsets.high_watermark,
            Isolation::ReadCommitted => offsets.last_stable,
        };
        self.bound = bound;
        if self.next > offsets.high_watermark {
            return !partition.awaits_mirror(self.next);
        }
        self.next < offsets.log_start || self.next < bound
    }

    /// Adds what was read to the response; returns its bytes.
    fn add(&mut self, read: Result<crate::partition::ReadResult, ReadError>, isolation: Isolation) -> usize {
        let read = match read {
            Ok(read) => read,
            Err(error) => {
                log_error(&error);
                // Batches read before the error are returned first; the next fetch gets the error.
                if self.bytes == 0 {
                    self.fetched.error_code = error.code();
                    (self.fetched.high_watermark, self.fetched.last_stable, self.fetched.log_start) =
                        (-1, -1, -1);
                }
                self.partition = None;
                return 0;
            }
        };
        let bytes = read.size_bytes();
        self.fetched.high_watermark = read.high_watermark;
        self.fetched.last_stable = read.last_stable;
        self.fetched.log_start = read.log_start;
        self.fetched.batches.extend(read.batches.into_iter().map(Part::from));
        self.fetched.batches.extend(read.in_files.into_iter().map(Part::from));
        if let (Some(aborted), Isolation::ReadCommitted) = (&mut self.fetched.aborted, isolation) {
            let new: Vec<_> = read.aborted.into_iter().filter(|new| !aborted.contains(new)).collect();
            aborted.extend(new);
        }
        self.bytes += bytes;
        bytes
    }

    /// Moves the next offset past the batches read.
    fn advance(&mut self) {
        let end = match self.fetched.batches.last() {
            None => None,
            Some(Part::File(pages)) => pages.next_offset(),
            Some(Part::Memory(bytes)) => {
                views(bytes).filter_map(Result::ok).last().map(|last| last.next_offset())
            }
        };
        self.next = self.next.max(end.unwrap_or(self.next));
    }
}

/// The topic, if the client may read it.
fn find<'a>(
    access: &Access,
    image: &'a Image,
    topic: &TopicKey,
) -> Result<&'a Arc<TopicImage>, ResponseError> {
    match topic {
        TopicKey::Name(name) => {
            access.check(Operation::Read, Resource::topic(name))?;
            image.topic(name).ok_or(ResponseError::UnknownTopicOrPartition)
        }
        TopicKey::Id(id) => {
            let topic = image.visible_topic(*id).ok_or(ResponseError::UnknownTopicId)?;
            access.check(Operation::Read, Resource::topic(&topic.name))?;
            Ok(topic)
        }
    }
}

/// Refuses topics with `compression.type=zstd` to clients that don't support it. As in Kafka, the topic's
/// effective config decides and not its batches: an old version may come from a client that reads zstd all
/// the same (kafka-python does).
fn check_compression(topic: &TopicImage, image: &Image, call: &Call) -> Result<(), ResponseError> {
    if call.head.api_version >= ZSTD_VERSION {
        return Ok(());
    }
    let brokers = BrokerDefaults::of(&image.broker_configs, call.broker.config.node_id);
    match value_set("compression.type", &topic.configs, brokers) {
        Some("zstd") => Err(ResponseError::UnsupportedCompressionType),
        _ => Ok(()),
    }
}

fn log_error(error: &ReadError) {
    match error {
        ReadError::OffsetOutOfRange { .. } => tracing::debug!(%error, "fetch out of range"),
        _ => tracing::warn!(%error, "cannot read a partition for a fetch"),
    }
}
