//! Makes a change of the metadata take effect on all brokers before it is acknowledged, without reading the
//! store for each request.
//!
//! A broker starts a request only while it is *fresh*: within one lease, it has read the end of the log, or
//! every other broker has responded with a version that it has. A change is acknowledged once every broker
//! has confirmed it, or one lease later.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use super::heartbeats::{HEARTBEAT_INTERVAL, Peer};
use super::{Cluster, LEASE, PeerError};
use crate::background::timeout_while_running;
use crate::metadata::MemberState;
use crate::safeguard::Safeguard;
use crate::storage::LeaseError;

/// How often an idle broker reads the log.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Heartbeats prove nothing about a broker that has joined unnoticed. So they count only this long after a
/// read of the log, and a new broker acknowledges no change for this long, unless all brokers confirm it.
const MEMBERS_VALID_FOR: Duration = POLL_INTERVAL.saturating_add(LEASE);
/// How long a request waits for the log.
const READ_WAIT: Duration = LEASE.saturating_mul(3);
/// After this time without a response, the broker checks whether it reaches the store at all.
const STORE_TIMEOUT: Duration = Duration::from_secs(1);

/// The state of the task that reads the metadata log.
#[derive(Default)]
pub(super) struct Reads {
    /// When the latest read that reached the end of the log began.
    pub began_at: watch::Sender<Option<Duration>>,
    /// The highest version that another broker has reported.
    announced: AtomicU64,
    is_requested: AtomicBool,
    wake: Notify,
    /// A request has found the broker fresh.
    found_fresh: Notify,
    has_lost_store: AtomicBool,
    /// The store may serve reads, and still reject this broker's writes.
    pub is_wal_suspended: AtomicBool,
}

/// The time after which another machine's `duration` is certainly over, if their clock rates differ by at
/// most 1/16.
pub(super) fn with_drift(duration: Duration) -> Duration {
    duration + duration / 16
}

impl Cluster {
    pub(super) fn announce(&self, version: u64) {
        if self.reads.announced.fetch_max(version, Ordering::Relaxed) < version {
            self.reads.wake.notify_one();
        }
    }

    pub(super) fn request_read(&self) {
        self.reads.is_requested.store(true, Ordering::Relaxed);
        self.reads.wake.notify_one();
    }

    pub(super) fn has_lost_store(&self) -> bool {
        self.reads.has_lost_store.load(Ordering::Relaxed)
            || self.reads.is_wal_suspended.load(Ordering::Relaxed)
    }

    /// Waits until this broker's image has at least this version.
    pub async fn catch_up(&self, version: u64) -> Result<(), PeerError> {
        self.announce(version);
        let read =
            timeout_while_running(READ_WAIT, self.metadata.wait_for(|image| image.version >= version)).await;
        read.ok_or_else(|| PeerError::Unavailable("cannot read the metadata log".to_owned()))
    }

    pub(super) async fn await_next_read(&self) -> Result<(), PeerError> {
        let mut reads = self.reads.began_at.subscribe();
        let now = self.env.elapsed();
        self.request_read();
        let read = timeout(READ_WAIT, reads.wait_for(|began_at| *began_at >= Some(now))).await;
        read.map(drop).map_err(|_| PeerError::Unavailable("cannot read the metadata log".to_owned()))
    }

    fn is_fresh(&self) -> bool {
        let read_at = *self.reads.began_at.borrow();
        self.is_within(read_at, LEASE)
            || (self.is_within(read_at, MEMBERS_VALID_FOR)
                && self.all_peers(MemberState::is_live, |peer| self.is_within(peer.level_at, LEASE)))
    }

    /// Whether every other broker whose state `counts` satisfies `condition`.
    fn all_peers(&self, counts: fn(MemberState) -> bool, condition: impl Fn(&Peer) -> bool) -> bool {
        let (image, peers) = (self.metadata.image(), self.peers.borrow());
        let mut others =
            image.members().filter(|(node_id, member)| *node_id != self.me.node_id && counts(member.state));
        others.all(|(id, _)| {
            peers.get(&id).is_some_and(|peer| peer.epoch == image.broker_epoch(id) && condition(peer))
        })
    }

    /// Heartbeats can make the broker fresh during a slow read. The waiting requests must then start with the
    /// new ones: an OffsetCommit that its client has given up would otherwise overwrite later offsets.
    pub async fn await_fresh(&self) -> Result<(), LeaseError> {
        let found_fresh = self.reads.found_fresh.notified();
        if self.is_fresh() || !Safeguard::Freshness.is_on() {
            self.reads.found_fresh.notify_waiters();
            return Ok(());
        }
        let (mut reads, arrived_at) = (self.reads.began_at.subscribe(), self.env.elapsed());
        self.request_read();
        let read = reads.wait_for(|began_at| began_at.is_some_and(|began_at| arrived_at < began_at + LEASE));
        let fresh = async {
            tokio::select! {
                _ = read => {}
                () = found_fresh, if Safeguard::WaitersFirst.is_on() => {}
            }
        };
        timeout_while_running(READ_WAIT, fresh)
            .await
            .ok_or(LeaseError::NoProof { waited_ms: READ_WAIT.as_millis() as u64 })
    }

    /// Returns once no broker starts a request with an image that is older than this broker's current one.
    pub async fn propagate(&self) {
        if Safeguard::Introduction.is_on() {
            self.introduced.cancelled().await;
        }
        let began = self.env.elapsed();
        self.await_confirmations(with_drift(LEASE)).await;
        // A broker that was declared down or replaced confirms nothing, but may serve until its lease has
        // expired.
        self.forget_departed(&self.metadata.image());
        let lost_at = *self.lost_peer_at.lock();
        if let Some(wait) = lost_at
            .and_then(|lost_at| (lost_at.min(began) + with_drift(LEASE)).checked_sub(self.env.elapsed()))
        {
            self.env.sleep(wait).await;
        }
    }

    /// Runs from the registration on; see [`MEMBERS_VALID_FOR`].
    pub(super) async fn introduce(self: Arc<Self>) {
        let limit = with_drift(MEMBERS_VALID_FOR);
        let is_known = async {
            self.await_confirmations(limit).await;
            // Brokers that were declared down before they noticed this one keep each other fresh, until their
            // WALs are fenced.
            if Safeguard::IntroductionAfterTakeovers.is_on() {
                let is_down = |state| matches!(state, MemberState::Down { .. });
                self.metadata
                    .wait_for(|image| !image.members().any(|(_, member)| is_down(member.state)))
                    .await;
            }
        };
        let _ = timeout(limit, is_known).await;
        self.introduced.cancel();
    }

    /// Keeps a broker that cannot reach the running ones from receiving partitions. It does not wait for the
    /// brokers that refuse connections: after a failure of the whole cluster, the metadata still lists all as
    /// up.
    pub(super) async fn await_running_peers(&self) {
        let mut heartbeats = self.peers.subscribe();
        let contacted = async {
            while !self.all_peers(MemberState::is_serving, |peer| peer.is_closed || peer.reached_at.is_some())
                && heartbeats.changed().await.is_ok()
            {}
        };
        self.introduced.run_until_cancelled(contacted).await;
    }

    /// Waits at most `limit` for all other serving brokers to confirm this broker's current image. A starting
    /// broker reads the log when it declares itself up.
    pub(super) async fn await_confirmations(&self, limit: Duration) {
        let (version, mut heartbeats) = (self.metadata.image().version, self.peers.subscribe());
        let confirmed = async {
            while !self.all_peers(MemberState::is_serving, |peer| peer.latest.version >= version)
                && heartbeats.changed().await.is_ok()
            {}
        };
        let _ = timeout(limit, confirmed).await;
    }

    pub(super) async fn follow_log(self: Arc<Self>, store: Arc<dyn ObjectStore>) {
        let reads = &self.reads;
        loop {
            // A broker that misses a peer may be the isolated one, and must find a challenge in time.
            let is_in_doubt = !self.all_peers(MemberState::is_live, |peer| {
                self.is_within(peer.reached_at, 3 * HEARTBEAT_INTERVAL) && !peer.latest.lost_store
            });
            let read_at = *reads.began_at.borrow();
            let version = self.metadata.image().version;
            let announced = reads.announced.load(Ordering::Relaxed);
            let is_due =
                !self.is_within(read_at, if is_in_doubt { HEARTBEAT_INTERVAL } else { POLL_INTERVAL });
            if !reads.is_requested.swap(false, Ordering::Relaxed) && announced <= version && !is_due {
                let _ = timeout(HEARTBEAT_INTERVAL, reads.wake.notified()).await;
                continue;
            }
            let began_at = self.env.elapsed();
            let read = tokio::select! {
                read = self.metadata.refresh() => read,
                never = self.probe(&*store) => match never {},
            };
            reads.has_lost_store.store(read.is_err(), Ordering::Relaxed);
            match &read {
                Ok(_) => drop(reads.began_at.send_replace(Some(began_at))),
                Err(error) => tracing::warn!(%error, "cannot follow the metadata log; retrying"),
            }
            if !read.is_ok_and(|image| image.version >= announced) {
                self.env.sleep(STORE_TIMEOUT).await;
            }
        }
    }

    /// Runs while a read is slow. One lost request must not get a broker declared down, so independent
    /// requests decide.
    async fn probe(&self, store: &dyn ObjectStore) -> std::convert::Infallible {
        self.env.sleep(STORE_TIMEOUT).await;
        loop {
            let response = timeout(STORE_TIMEOUT, store.head(&Path::from("probe/reachable"))).await;
            let is_reachable = matches!(response, Ok(Ok(_) | Err(object_store::Error::NotFound { .. })));
            self.reads.has_lost_store.store(!is_reachable, Ordering::Relaxed);
            self.env.sleep(2 * HEARTBEAT_INTERVAL).await;
        }
    }
}
