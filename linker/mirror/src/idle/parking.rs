//! Hands the partitions of a fetcher without news to the broker's shared session.
//!
//! The fetcher continues its own long polls until the shared session has confirmed the partitions, so no record
//! waits for the handover. If the shared session does not work, the fetcher never parks.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::fetch_response::PartitionData;

use super::shared_session::{Membership, ONE_BATCH_BYTES, SessionKey, Wake, Watched};
use crate::partition::replicator::{FetchAt, FetchOutcome, FetchedPartition};
use crate::partition::route::RouteKey;
use crate::read::fetch_session::FetchParameters;
use crate::{Mirror, MirroredPartition};

/// A partition that is read to its end, with the offsets of its last response.
#[derive(Clone)]
pub(crate) struct QuietPartition {
    pub mirrored: MirroredPartition,
    pub at: FetchAt,
    pub log_start: i64,
    high_watermark: i64,
    last_stable: i64,
}

impl QuietPartition {
    /// `None` if the response leaves the fetcher anything to do.
    pub fn of(
        mirrored: &MirroredPartition,
        at: FetchAt,
        data: &PartitionData,
        readable_end: i64,
    ) -> Option<QuietPartition> {
        let is_quiet = data.error_code == 0
            && data.diverging_epoch.epoch < 0
            && data.records.as_ref().is_none_or(|records| records.is_empty())
            && readable_end == at.offset
            && !at.alone;
        is_quiet.then(|| QuietPartition {
            mirrored: mirrored.clone(),
            at,
            log_start: data.log_start_offset,
            high_watermark: data.high_watermark,
            last_stable: data.last_stable_offset,
        })
    }

    fn is_fetched_as(&self, mirrored: &MirroredPartition, at: FetchAt) -> bool {
        Arc::ptr_eq(&self.mirrored.replicator, &mirrored.replicator)
            && self.mirrored.leader_epoch == mirrored.leader_epoch
            && self.at == at
    }

    fn watched(&self, has_epochs: bool) -> Watched {
        Watched {
            id: self.mirrored.replicator.id.clone(),
            topic_id: self.at.topic_id,
            parameters: FetchParameters {
                offset: self.at.offset,
                last_epoch: self.at.last_epoch,
                leader_epoch: if has_epochs { self.mirrored.leader_epoch } else { -1 },
                bytes_max: ONE_BATCH_BYTES,
            },
            high_watermark: self.high_watermark,
            log_start: Some(self.log_start),
            last_stable: Some(self.last_stable),
        }
    }
}

impl PartialEq for QuietPartition {
    fn eq(&self, other: &QuietPartition) -> bool {
        self.is_fetched_as(&other.mirrored, other.at)
            && self.log_start == other.log_start
            && self.high_watermark == other.high_watermark
            && self.last_stable == other.last_stable
    }
}

/// A fetcher's progress towards parking.
#[derive(Default)]
pub(crate) struct Parking {
    partitions: Vec<QuietPartition>,
    /// Since when the responses have been equal, on the monotonic clock.
    since: Duration,
    membership: Option<Membership>,
}

impl Parking {
    /// Takes the partitions of a response, in the order of the request. `quiet` is empty if any of them has
    /// news. Returns `Some` when the fetcher may stop polling.
    pub fn after_fetch(
        &mut self,
        mirror: &Mirror,
        key: SessionKey,
        has_epochs: bool,
        quiet: Vec<QuietPartition>,
    ) -> Option<Parked> {
        let now = mirror.env.elapsed();
        let is_rejected = self.membership.as_ref().is_some_and(Membership::is_woken);
        if quiet.is_empty() || quiet != self.partitions || is_rejected || !mirror.awaited.is_empty() {
            *self = Parking { partitions: quiet, since: now, membership: None };
            return None;
        }
        if now < self.since + mirror.idle_after() {
            return None;
        }
        let membership = self.membership.get_or_insert_with(|| {
            let origin = mirror.origin();
            let watched = quiet.iter().map(|partition| partition.watched(has_epochs)).collect();
            mirror.shared[origin].sessions.join(key, mirror.client(origin), mirror.long_poll(), watched)
        });
        if !membership.is_confirmed() {
            return None;
        }
        Some(Parked { partitions: quiet, membership: self.membership.take()? })
    }
}

/// The partitions of a fetcher that the shared session watches.
pub(crate) struct Parked {
    pub partitions: Vec<QuietPartition>,
    membership: Membership,
}

impl Parked {
    /// Resolves when the fetcher must poll again. A move does not depend on the shared session.
    pub async fn wait(self, mirror: &Arc<Mirror>, route: RouteKey) -> Wake {
        let Parked { partitions, membership } = self;
        let observed = mirror.clone();
        membership.observe(move |latency| {
            observed.metrics.fetch_seconds.observe(latency.as_secs_f64());
            record_unchanged(&observed, route, &partitions)
        });
        let _counted = ParkedFetcher::count(mirror);
        let wake = tokio::select! {
            biased;
            wake = membership.woken() => wake,
            () = mirror.awaited.any() => Wake::Interrupted,
        };
        *mirror.idleness.unparked_at.lock() = mirror.env.elapsed();
        wake
    }
}

/// Records the response as the fetcher would. Returns false if the fetcher would send another request by now,
/// for example after a rewind, a halt, or a change of a leader.
fn record_unchanged(mirror: &Mirror, route: RouteKey, partitions: &[QuietPartition]) -> bool {
    let (now, now_ms) = (mirror.env.elapsed(), mirror.env.now_ms());
    let mut parked = partitions.iter();
    for mirrored in mirror.partitions_on(route) {
        let Some(at) = mirrored.replicator.fetch_at(now) else { continue };
        let Some(quiet) = parked.next().filter(|quiet| quiet.is_fetched_as(&mirrored, at)) else {
            return false;
        };
        let response = FetchedPartition {
            log_start: quiet.log_start,
            high_watermark: quiet.high_watermark,
            readable_end: at.offset,
            end: None,
        };
        if !matches!(mirrored.replicator.fetched(at, response, now_ms), FetchOutcome::Nothing) {
            // Only the fetcher can send a range to the writer.
            mirrored.replicator.rewind(at.generation);
            return false;
        }
        mirrored.replicator.record_idle(now);
    }
    parked.next().is_none()
}

/// Counts a fetcher as parked until it is dropped.
struct ParkedFetcher<'a>(&'a Mirror);

impl<'a> ParkedFetcher<'a> {
    fn count(mirror: &'a Mirror) -> ParkedFetcher<'a> {
        mirror.idleness.parked_fetchers.send_modify(|count| *count += 1);
        ParkedFetcher(mirror)
    }
}

impl Drop for ParkedFetcher<'_> {
    fn drop(&mut self) {
        self.0.idleness.parked_fetchers.send_modify(|count| *count -= 1);
    }
}
