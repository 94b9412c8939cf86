//! Fetches across zones (KIP-392): the owner redirects a consumer to the front of its zone, and the front
//! reads from the store.

use std::collections::{BTreeMap, VecDeque};
use std::future::pending;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all, select_all};
use kafka_protocol::ResponseError;

use super::catch_up::{PLANS_INFLIGHT, STORE_WAIT};
use super::owner::{Location, Locations};
use super::{Collector, Slot};
use crate::api::dispatch::Call;
use crate::api::records::fetch::{RequestedPartition, TopicKey};
use crate::api::routing::Routing;
use crate::metadata::{Image, PartitionId, TopicImage};
use crate::partition::directions::{Advances, Directions, Source};
use crate::partition::{Isolation, ReadResult};
use crate::storage::{RangeRead, ReadLimits, is_small};
use crate::zones::message::{self, Locate, Request};
use crate::zones::{placement, watch};

/// A partition for which this broker is the front.
#[derive(Clone, Copy)]
pub(super) struct Remote {
    id: PartitionId,
    owner: i32,
    progress: Progress,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// The owner may have more batches.
    Due,
    /// The owner had no more batches at this count of its advances.
    Waiting(u64),
    /// The response has no room or no time for the next batch.
    Full,
}

impl Remote {
    /// `None` unless the client is in this broker's zone, and the owner is in another.
    pub fn of(
        call: &Call,
        rack: Option<&str>,
        image: &Image,
        topic: &TopicImage,
        index: i32,
    ) -> Option<Remote> {
        let zone = call.fronted_zone(rack, image)?;
        let id = (topic.id, index);
        Some(Remote { id, owner: placement::remote_owner(image, id, zone)?, progress: Progress::Due })
    }
}

impl Collector<'_> {
    /// Names a preferred read replica instead of returning records. As in Kafka, the response does not wait
    /// then.
    pub(super) fn redirect(&mut self, rack: &str) {
        let Call { broker, client, .. } = self.call;
        if broker.cluster.is_none() || broker.config.rack.as_deref().is_none_or(|own| own == rack) {
            return;
        }
        let image = broker.metadata.image();
        let routing = Routing::new(broker, client, &image);
        for slot in &mut self.slots {
            let Some(partition) = slot.partition.clone() else { continue };
            // Clients reset an offset only if the leader says that it is out of range.
            let (offsets, (topic_id, index)) = (partition.offsets(), partition.id());
            if (offsets.log_start..=offsets.high_watermark).contains(&slot.next)
                && let Some(front) =
                    image.topic_by_id(topic_id).and_then(|topic| routing.read_replica(topic, index, rack))
            {
                slot.is_readable(&partition, self.limits.isolation);
                (slot.fetched.read_replica, slot.partition) = (Some(front), None);
            }
        }
    }

    pub(super) async fn read_remote(&mut self) {
        let is_due = |slot: &Slot| slot.remote.is_some_and(|remote| remote.progress == Progress::Due);
        let mut continues = self.slots.iter().any(is_due);
        while continues {
            Box::pin(self.read_due()).await;
            // If directions have led only to a gap and the response ended there, the client would never pass
            // the gap.
            continues = self.slots.iter().any(|slot| slot.bytes == 0 && is_due(slot));
        }
    }

    /// Requests directions for the partitions that are due, and follows them.
    async fn read_due(&mut self) {
        let mut due = BTreeMap::<i32, (Vec<usize>, Vec<RequestedPartition>)>::new();
        for (at, slot) in self.slots.iter().enumerate() {
            let Some(Remote { id, owner, progress: Progress::Due }) = slot.remote else { continue };
            // Only the client's own offset can diverge.
            let last_fetched_epoch =
                if slot.next == slot.requested.offset { slot.requested.last_fetched_epoch } else { -1 };
            let (positions, partitions) = due.entry(owner).or_default();
            positions.push(at);
            partitions.push(RequestedPartition {
                topic: TopicKey::Id(id.0),
                offset: slot.next,
                last_fetched_epoch,
                ..slot.requested
            });
        }
        let (broker, isolation) = (&self.call.broker, self.limits.isolation);
        let calls = due.into_iter().map(|(owner, (positions, partitions))| async move {
            let response = message::call::<Locations>(
                &broker.zones,
                owner,
                &Request::Locate(Locate { isolation, partitions }),
            )
            .await;
            (
                positions,
                response.inspect_err(|error| tracing::debug!(owner, error, "no directions for a fetch")),
            )
        });
        // In the order of the request, which clients rotate so that no partition starves.
        let mut located = BTreeMap::new();
        for (positions, response) in join_all(calls).await {
            let (advances, locations) =
                response.map(|found| (found.advances, found.partitions)).unwrap_or_default();
            // This error makes the client return to the leader.
            let missing =
                std::iter::repeat_with(|| Location::failed(ResponseError::NotLeaderOrFollower.code()));
            located.extend(
                positions
                    .into_iter()
                    .zip(locations.into_iter().chain(missing).map(|location| (advances, location))),
            );
        }
        let mut readable = VecDeque::new();
        for (at, (advances, location)) in located {
            let slot = &mut self.slots[at];
            readable.extend(slot.take_bounds(location).map(|directions| (at, directions)));
            slot.set_progress(Progress::Waiting(advances));
        }
        self.follow_all(readable).await;
    }

    /// As on the owner, the deadline applies once a partition has batches from segments.
    async fn follow_all(&mut self, mut readable: VecDeque<(usize, Directions)>) {
        let env = &self.call.broker.env;
        let deadline = env.elapsed() + STORE_WAIT;
        let store = &self.call.broker.partitions.shared.segments;
        for chunk in readable.make_contiguous().chunks_mut(PLANS_INFLIGHT) {
            join_all(
                chunk
                    .iter_mut()
                    .map(|(at, directions)| directions.resolve_pages(store, self.slots[*at].next)),
            )
            .await;
        }
        let mut cached = VecDeque::new();
        let mut has_progress = false;
        loop {
            let is_late = has_progress && env.elapsed() >= deadline;
            if cached.is_empty() && !is_late && !self.is_cut_short {
                cached = self.cache_small_ranges(&readable, deadline).await;
            }
            let Some((at, mut directions)) = readable.pop_front() else { return };
            let cached_sources = cached.pop_front().unwrap_or(0);
            let is_behind = matches!(directions.sources.first(), Some(Source::Segment(_) | Source::Page(_)));
            if is_behind && env.elapsed() >= deadline {
                if has_progress && cached_sources == 0 {
                    self.slots[at].set_progress(Progress::Full);
                    continue;
                }
                directions.truncate(cached_sources.max(1));
            }
            if let Some(progress) = self.follow(at, directions).await {
                self.slots[at].set_progress(progress);
            }
            has_progress |= is_behind && self.slots[at].bytes > 0;
        }
    }

    /// Reads the small ranges of the next partitions together, as far as they fit into the response and stay
    /// in the block cache. Returns how many of each partition's first sources are now cached.
    async fn cache_small_ranges(
        &self,
        readable: &VecDeque<(usize, Directions)>,
        deadline: Duration,
    ) -> VecDeque<usize> {
        let storage = &self.call.broker.partitions.shared;
        let mut room =
            self.limits.bytes_max.saturating_sub(self.bytes).min(storage.config.block_cache_bytes_max / 8);
        let mut partitions = Vec::new();
        for (_, directions) in readable {
            if room == 0 {
                break;
            }
            let small = directions.sources.iter().map_while(|source| match *source {
                Source::Segment(range) if is_small(&range) => {
                    Some(RangeRead { range, from: range.base_offset, bytes_max: room })
                }
                Source::Segment(_) | Source::Page(_) | Source::Slot { .. } => None,
            });
            let reads: Vec<_> = small.collect();
            room = room.saturating_sub(reads.iter().map(RangeRead::held_bytes).sum());
            partitions.push(reads);
        }
        let reads: Vec<_> = partitions.iter().map(Vec::as_slice).collect();
        let results = storage.segments.read_parallel(&reads, deadline).await;
        results
            .iter()
            .map(|results| results.iter().take_while(|found| matches!(found, Some(Ok(_)))).count())
            .collect()
    }

    /// Returns `None` if nothing is left to read.
    async fn follow(&mut self, at: usize, directions: Directions) -> Option<Progress> {
        let (broker, slot, end) = (&self.call.broker, &self.slots[at], directions.end);
        let (id, at_least_one) = (slot.remote?.id, self.bytes == 0);
        let room = self
            .limits
            .bytes_max
            .saturating_sub(self.bytes)
            .min(slot.requested.bytes_max.saturating_sub(slot.bytes));
        if self.is_cut_short || (room == 0 && !at_least_one) {
            return Some(Progress::Full);
        }
        let Some(bytes_max) = self.grant(room).await else {
            self.is_cut_short = true;
            return Some(Progress::Full);
        };
        let (slot, limits) = (&mut self.slots[at], ReadLimits { bytes_max, at_least_one });
        let progress = match broker
            .zones
            .reader
            .follow(&broker.partitions.shared, id, slot.next, directions, limits)
            .await
        {
            Ok(followed) => {
                let (high_watermark, last_stable, log_start) =
                    (slot.fetched.high_watermark, slot.fetched.last_stable, slot.fetched.log_start);
                let bytes = slot.add(
                    Ok(ReadResult { high_watermark, last_stable, log_start, ..followed.read }),
                    self.limits.isolation,
                );
                self.bytes += bytes;
                self.held_bytes += bytes;
                let bound = if self.limits.isolation == Isolation::ReadCommitted {
                    last_stable
                } else {
                    high_watermark
                };
                if followed.is_limited {
                    Some(Progress::Full)
                } else {
                    slot.next = end;
                    (end < bound).then_some(Progress::Due)
                }
            }
            Err(error) => {
                tracing::warn!(%error, "cannot read the batches of a broker in another zone");
                slot.take_bounds(Location::failed(ResponseError::KafkaStorageError.code()));
                None
            }
        };
        self.adjust_charge();
        progress
    }

    /// Resolves once a partition is due.
    pub(super) async fn await_remote(&mut self) {
        let broker = &self.call.broker;
        let mut remotes: Vec<&mut Remote> =
            self.slots.iter_mut().filter_map(|slot| slot.remote.as_mut()).collect();
        while remotes.iter().all(|remote| remote.progress != Progress::Due) {
            let mut oldest = BTreeMap::<i32, u64>::new();
            for remote in &remotes {
                if let Progress::Waiting(count) = remote.progress {
                    oldest
                        .entry(remote.owner)
                        .and_modify(|oldest| *oldest = count.min(*oldest))
                        .or_insert(count);
                }
            }
            if oldest.is_empty() {
                return pending().await;
            }
            let polls: Vec<BoxFuture<'static, _>> = oldest
                .into_iter()
                .map(|(owner, after)| {
                    watch::poll(&broker.zones, owner, after).map(move |advanced| (owner, advanced)).boxed()
                })
                .collect();
            let ((owner, advanced), ..) = select_all(polls).await;
            for remote in
                remotes.iter_mut().filter(|remote| remote.owner == owner && remote.progress != Progress::Full)
            {
                let bucket = Advances::bucket(remote.id.0, remote.id.1);
                let unchanged =
                    advanced.as_ref().filter(|advanced| advanced.buckets.binary_search(&bucket).is_err());
                remote.progress =
                    unchanged.map_or(Progress::Due, |advanced| Progress::Waiting(advanced.count));
            }
        }
    }
}

impl Slot {
    fn set_progress(&mut self, progress: Progress) {
        if let Some(remote) = &mut self.remote {
            remote.progress = progress;
        }
    }

    fn take_bounds(&mut self, location: Location) -> Option<Directions> {
        let Location { error_code, high_watermark, last_stable, log_start, diverging, directions } = location;
        if error_code != 0 || diverging.is_some() {
            self.remote = None;
            // Batches that were read before are returned first.
            if self.bytes > 0 {
                return None;
            }
        }
        let fetched = &mut self.fetched;
        (fetched.error_code, fetched.diverging) = (error_code, diverging);
        (fetched.high_watermark, fetched.last_stable, fetched.log_start) =
            (high_watermark, last_stable, log_start);
        directions
    }
}
