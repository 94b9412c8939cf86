//! The rest of a family whose fetchers are all parked.
//!
//! If the link writes as a producer, the shared sessions of the written side replace both the periodic check of
//! the tails and the family's own watch for direct writes. Any news on either side ends the rest.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::watch;
use towpath_linker_base::error::Side;
use towpath_wire::client::TopicPartition;
use uuid::Uuid;

use super::shared_session::{Membership, ONE_BATCH_BYTES, SessionKey, Watched};
use crate::read::fetch_session::FetchParameters;
use crate::{Mirror, Running};

/// Only a leader responds up to this version. From the next one on, a former leader would keep responding with
/// its own high watermark (KIP-392).
const LEADER_ONLY_FETCH_VERSION: i16 = 10;

/// The end offsets of the offset maps, for the partitions that one broker of the written side leads.
type WrittenEnds = Vec<(TopicPartition, i64)>;

#[derive(Default)]
pub(crate) struct Idleness {
    /// Also notifies its receivers when a fetcher is added.
    pub(super) parked_fetchers: watch::Sender<usize>,
    /// When a fetcher was last woken, on the monotonic clock.
    pub(super) unparked_at: Mutex<Duration>,
}

impl Idleness {
    pub fn fetcher_added(&self) {
        self.parked_fetchers.send_modify(|_| {});
    }
}

impl Mirror {
    /// The wait between two checks of the tails: a rest if the family is idle, and otherwise `interval`.
    /// `not_before` is the earliest time of the next rest, on the monotonic clock.
    pub(crate) async fn rest_or_sleep(self: &Arc<Self>, interval: Duration, not_before: &mut Duration) {
        let mut parked_fetchers = self.idleness.parked_fetchers.subscribe();
        let mut grown = self.grown();
        let are_all_parked = self.are_all_parked(&self.running.lock());
        let has_chunks = self.in_flight_bytes() > 0;
        let may_rest = are_all_parked && !has_chunks && self.env.elapsed() >= *not_before;
        let watches = if may_rest { self.watch_written_ends() } else { None };
        let Some(watches) = watches else { return self.env.sleep(interval).await };
        let mut woken = FuturesUnordered::new();
        for membership in &watches {
            woken.push(membership.woken());
        }
        let resting = async {
            for membership in &watches {
                membership.confirmed().await;
            }
            let _rest = Rest::begin(self);
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            Some(_) = woken.next() => {}
            _ = parked_fetchers.changed() => {}
            // A new partition is not fetched before its tail is checked, and no session may watch its leader.
            _ = grown.changed() => {}
            () = resting => {}
        }
        *not_before = self.env.elapsed() + self.idle_after();
    }

    fn are_all_parked(&self, running: &Running) -> bool {
        !running.stop.is_cancelled() && *self.idleness.parked_fetchers.borrow() == running.fetchers.len()
    }

    /// Joins the session of each leader on the written side. `None` if the periodic check has work to do.
    fn watch_written_ends(self: &Arc<Self>) -> Option<Vec<Membership>> {
        if !self.produces() {
            return Some(Vec::new());
        }
        let side = self.origin().other();
        let brokers = BTreeSet::from_iter(self.partitions().iter().map(|mirrored| mirrored.broker(side)));
        let mut by_broker = Vec::new();
        for &broker in &brokers {
            by_broker.push((broker, self.written_ends(side, broker)?));
        }
        if by_broker.is_empty() {
            return None;
        }
        let observed_ms = Arc::new(Mutex::new(BTreeMap::from_iter(brokers.iter().map(|id| (*id, 0_i64)))));
        let mut watches = Vec::new();
        for (broker, ends) in by_broker {
            let key = SessionKey { broker, version_max: LEADER_ONLY_FETCH_VERSION, reads_committed: false };
            let partitions = ends.iter().map(|(id, end)| watched(id, *end)).collect();
            let membership =
                self.shared[side].sessions.join(key, self.client(side), self.long_poll(), partitions);
            let (mirror, observed_ms) = (self.clone(), observed_ms.clone());
            membership.observe(move |_| {
                if mirror.written_ends(side, broker).as_ref() != Some(&ends) {
                    return false;
                }
                let mut observed_ms = observed_ms.lock();
                observed_ms.insert(broker, mirror.env.now_ms());
                let oldest_ms = observed_ms.values().copied().min().unwrap_or(0);
                mirror.tails.checked_ms.fetch_max(oldest_ms, Ordering::Relaxed);
                true
            });
            watches.push(membership);
        }
        Some(watches)
    }

    /// `None` unless each of the broker's partitions runs, and has nothing to write.
    fn written_ends(&self, side: Side, broker: i32) -> Option<WrittenEnds> {
        let pads = self.pads();
        let mut ends = Vec::new();
        for mirrored in self.partitions().into_iter().filter(|mirrored| mirrored.broker(side) == broker) {
            let replicator = &mirrored.replicator;
            if replicator.halt_kind().is_some() {
                return None;
            }
            let mapping = replicator.mapping()?.lock();
            let flight = mapping.flight();
            let is_in_flight = flight.records > 0 || flight.is_padding || flight.is_unknown;
            let lacks_padding = pads && mapping.padding_due(side) > 0;
            if is_in_flight || lacks_padding || mapping.is_filling() || mapping.lost(side).is_some() {
                return None;
            }
            ends.push((replicator.id.clone(), mapping.end()[side]));
        }
        Some(ends)
    }
}

fn watched(id: &TopicPartition, end: i64) -> Watched {
    Watched {
        id: id.clone(),
        topic_id: Uuid::nil(),
        parameters: FetchParameters {
            offset: end,
            last_epoch: -1,
            leader_epoch: -1,
            bytes_max: ONE_BATCH_BYTES,
        },
        high_watermark: end,
        log_start: None,
        last_stable: None,
    }
}

/// The mirror rests until this is dropped.
struct Rest<'a>(&'a Mirror);

impl<'a> Rest<'a> {
    fn begin(mirror: &'a Mirror) -> Rest<'a> {
        let mut running = mirror.running.lock();
        // A fetcher stops counting as parked before it looks for a writer under this lock.
        if mirror.are_all_parked(&running) {
            // A writer ends with its queue, and the next chunk starts another.
            running.writers.clear();
        }
        drop(running);
        let rest = Rest(mirror);
        rest.publish(true);
        rest
    }

    fn publish(&self, is_resting: bool) {
        self.0.source.lend_connections(is_resting);
        self.0.target.lend_connections(is_resting);
        self.0.shared.source.sessions.count_rest(is_resting);
        self.0.shared.target.sessions.count_rest(is_resting);
        self.0.schedule.set_resting(is_resting);
    }
}

impl Drop for Rest<'_> {
    fn drop(&mut self) {
        self.publish(false);
    }
}
