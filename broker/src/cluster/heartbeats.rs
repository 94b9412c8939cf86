//! Every broker exchanges heartbeats with every other one. They report liveness and load, and announce new
//! metadata.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use towpath_wire::private::{FailingJob, RecordBytes, WalStatus};

use super::load::Load;
use super::{Cluster, PeerError, PeerRequest};
use crate::metadata::entry::StateChange;
use crate::metadata::{Image, Incarnation, MemberState};

pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);
/// After this time without a heartbeat, a broker receives no new work, and does not vouch for other brokers. It
/// keeps its partitions until the failure timeout.
pub(super) const SILENT_AFTER: Duration = Duration::from_secs(1);
/// A broker that is unreachable for this long without being declared down needs an operator.
const WARN_AFTER: Duration = Duration::from_secs(20);
/// Longer than a takeover plus librdkafka's `reconnect.backoff.max.ms`.
const CRASH_RECENT_FOR: Duration = Duration::from_secs(20);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Heartbeat {
    pub epoch: i64,
    /// Of the sender's metadata.
    pub version: u64,
    /// The brokers whose heartbeats the sender receives.
    pub hears: Vec<i32>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lost_store: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_authorizer: bool,
    /// The brokers that are up, but do not respond to the sender.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unreachable: Vec<i32>,
    /// In a response: the metadata has a later epoch for the requesting broker.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_requester_down: bool,
    pub load: Load,
    pub record_bytes: RecordBytes,
    pub wal: Option<WalStatus>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failing_jobs: Vec<FailingJob>,
    /// False from a version that stops at the metadata of a separate WAL store.
    pub knows_wal_stores: bool,
    /// False from a version that responds to brokers on a copy of its store.
    pub checks_tokens: bool,
}

/// What this broker has observed of another live broker. Times are those of `Env::elapsed`.
#[derive(Clone, Debug, Default)]
pub(super) struct Peer {
    pub epoch: i64,
    address: String,
    pub latest: Heartbeat,
    pub heard_at: Option<Duration>,
    /// When the latest request that got a response was sent.
    pub reached_at: Option<Duration>,
    /// At this time, the peer had no metadata that this broker lacks.
    pub level_at: Option<Duration>,
    /// Its address stopped accepting connections.
    pub is_refusing: bool,
    /// The latest connection was refused, even if no earlier one was accepted.
    pub is_closed: bool,
    /// It may still send heartbeats, for example if it advertises a wrong address.
    is_unreachable: bool,
}

impl Cluster {
    pub fn heartbeat(&self) -> Heartbeat {
        let (version, load) = (self.metadata.image().version, self.loads.lock().total);
        let hears = self
            .peers
            .borrow()
            .iter()
            .filter(|(_, peer)| self.hears(peer))
            .map(|(node_id, _)| *node_id)
            .collect();
        let record_bytes = self.loads.lock().record_bytes;
        let wal = self.loads.lock().wal.clone();
        let unreachable = self
            .peers
            .borrow()
            .iter()
            .filter(|(_, peer)| peer.is_unreachable)
            .map(|(node_id, _)| *node_id)
            .collect();
        Heartbeat {
            epoch: self.me.epoch,
            is_requester_down: false,
            unreachable,
            has_authorizer: self.has_authorizer,
            version,
            hears,
            lost_store: self.has_lost_store(),
            load,
            record_bytes,
            wal,
            failing_jobs: self.metadata.jobs().failing(),
            knows_wal_stores: true,
            checks_tokens: true,
        }
    }

    /// One interval less than the failure timeout, because the other brokers learn of it only with the next
    /// heartbeat.
    pub(super) fn hears(&self, peer: &Peer) -> bool {
        !peer.is_refusing && self.is_within(peer.heard_at, self.config.failure_timeout() - HEARTBEAT_INTERVAL)
    }

    /// See [`SILENT_AFTER`].
    pub(super) fn is_responsive(&self, peer: &Peer) -> bool {
        self.hears(peer) && self.is_within(peer.heard_at, SILENT_AFTER)
    }

    pub(super) fn is_within(&self, time: Option<Duration>, age_max: Duration) -> bool {
        time.is_some_and(|time| self.env.elapsed() < time + age_max)
    }

    pub fn respond_to_heartbeat(&self, from: Incarnation, heartbeat: Heartbeat) -> Heartbeat {
        self.heard(from.node_id, heartbeat, None);
        let is_requester_down = from.epoch < self.metadata.image().broker_epoch(from.node_id);
        Heartbeat { is_requester_down, ..self.heartbeat() }
    }

    /// Whether a broker that does not serve has just crashed or is restarting. Connections to it fail at
    /// once, unlike those to a frozen one.
    pub fn has_just_crashed(&self, image: &Image, node_id: i32) -> bool {
        if !self.shares_store(image, node_id) {
            return false;
        }
        image.member(node_id).is_some_and(|member| member.state == MemberState::Starting)
            || self.is_within(self.crashed_at.lock().get(&node_id).copied(), CRASH_RECENT_FOR)
            // The image may be newer than the list of peers.
            || self.peers.borrow().get(&node_id).is_some_and(|peer| peer.is_closed)
    }

    /// Records a heartbeat. If it is a response, `sent_at` is the time of its request.
    fn heard(&self, node_id: i32, heartbeat: Heartbeat, sent_at: Option<Duration>) {
        self.announce(heartbeat.version);
        if heartbeat.is_requester_down {
            return self.evicted.cancel();
        }
        let now = self.env.elapsed();
        let is_level = heartbeat.version <= self.metadata.image().version;
        self.peers.send_modify(|peers| {
            let Some(peer) = peers.get_mut(&node_id).filter(|peer| peer.epoch == heartbeat.epoch) else {
                return;
            };
            peer.heard_at = Some(now);
            peer.is_closed &= sent_at.is_none();
            peer.is_refusing = false;
            peer.is_unreachable &= sent_at.is_none();
            peer.reached_at = peer.reached_at.max(sent_at);
            peer.level_at = peer.level_at.max(sent_at.filter(|_| is_level));
            // Requests and responses use different connections, and may overtake each other.
            peer.latest = Heartbeat { version: heartbeat.version.max(peer.latest.version), ..heartbeat };
        });
    }

    /// The load of this broker, and of the responsive ones.
    pub fn broker_loads(&self) -> BTreeMap<i32, Load> {
        self.loads_of(|peer| self.is_responsive(peer))
    }

    fn loads_of(&self, is_included: impl Fn(&Peer) -> bool) -> BTreeMap<i32, Load> {
        let own = (self.me.node_id, self.loads.lock().total);
        let peers = self.peers.borrow();
        peers
            .iter()
            .filter(|(_, peer)| is_included(peer))
            .map(|(node_id, peer)| (*node_id, peer.latest.load))
            .chain([own])
            .collect()
    }

    /// The count of another broker whose heartbeats arrive.
    pub fn record_bytes(&self, node_id: i32) -> Option<RecordBytes> {
        self.peers.borrow().get(&node_id).filter(|peer| self.hears(peer)).map(|peer| peer.latest.record_bytes)
    }

    /// The WAL of another broker whose heartbeats arrive.
    pub fn wal_status(&self, node_id: i32) -> Option<WalStatus> {
        self.peers.borrow().get(&node_id).filter(|peer| self.hears(peer))?.latest.wal.clone()
    }

    /// The failing jobs of another broker whose heartbeats arrive.
    pub fn failing_jobs(&self, node_id: i32) -> Vec<FailingJob> {
        let peers = self.peers.borrow();
        let peer = peers.get(&node_id).filter(|peer| self.hears(peer));
        peer.map(|peer| peer.latest.failing_jobs.clone()).unwrap_or_default()
    }

    /// Whether two brokers exchange heartbeats, as far as this broker knows.
    pub fn connects(&self, from: i32, to: i32) -> bool {
        let peers = self.peers.borrow();
        let heard = |node_id| peers.get(&node_id).filter(|peer| self.hears(peer));
        match self.me.node_id {
            own if own == from => heard(to).is_some(),
            own if own == to => heard(from).is_some(),
            _ => {
                heard(from).is_some_and(|peer| peer.latest.hears.contains(&to))
                    || heard(to).is_some_and(|peer| peer.latest.hears.contains(&from))
            }
        }
    }

    /// The load of each broker whose heartbeats arrive, unless any broker fails to reach it.
    pub fn reachable_loads(&self) -> BTreeMap<i32, Load> {
        let mut loads = self.loads_of(|peer| self.hears(peer));
        let mut unreachable = self.heartbeat().unreachable;
        unreachable.extend(
            self.peers
                .borrow()
                .values()
                .filter(|peer| self.hears(peer))
                .flat_map(|peer| &peer.latest.unreachable),
        );
        loads.retain(|node_id, _| !unreachable.contains(node_id));
        loads
    }

    /// The brokers that can receive partitions, with their load.
    pub(super) fn receivers(&self) -> BTreeMap<i32, Load> {
        let (mut loads, image) = (self.broker_loads(), self.metadata.image());
        let peers = self.peers.borrow();
        loads.retain(|node_id, _| {
            image.is_up(*node_id)
                && !peers.get(node_id).map_or(self.has_lost_store(), |peer| peer.latest.lost_store)
        });
        loads
    }

    /// Keeps one task of heartbeats for each other live broker.
    pub(super) async fn follow_members(self: Arc<Self>) {
        let mut changes = self.metadata.changes();
        loop {
            let image = self.metadata.image();
            self.forget_departed(&image);
            self.peers.send_modify(|peers| {
                for (node_id, member) in
                    image.members().filter(|(id, member)| *id != self.me.node_id && member.state.is_live())
                {
                    peers.entry(node_id).or_insert_with(|| {
                        let peer = image.incarnation(node_id);
                        self.spawn("the heartbeats to a broker", Arc::clone(&self).send_heartbeats(peer));
                        Peer { epoch: peer.epoch, address: member.peer_address.clone(), ..Peer::default() }
                    });
                }
            });
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    pub(super) fn forget_departed(&self, image: &Image) {
        // A peer with a later epoch is from a newer image.
        let has_departed = |&node_id: &i32, peer: &mut Peer| {
            peer.epoch <= image.broker_epoch(node_id)
                && !image.is_live(Incarnation { node_id, epoch: peer.epoch })
        };
        self.peers.send_modify(|peers| {
            for (node_id, peer) in peers.extract_if(.., has_departed) {
                self.transport.forget(&peer.address);
                // A clean stop keeps the epoch.
                if peer.epoch < image.broker_epoch(node_id) {
                    *self.lost_peer_at.lock() = Some(self.env.elapsed());
                    if peer.is_closed || peer.latest.lost_store {
                        self.crashed_at.lock().insert(node_id, self.env.elapsed());
                    }
                }
            }
        });
    }

    async fn send_heartbeats(self: Arc<Self>, peer: Incarnation) {
        let mut changes = self.metadata.changes();
        let mut warn_at = self.env.elapsed() + WARN_AFTER;
        let mut has_warned = false;
        while self.metadata.image().is_live(peer) {
            changes.mark_unchanged();
            let (sent_at, was_up) = (self.env.elapsed(), self.metadata.image().is_up(peer.node_id));
            match self.call(peer.node_id, PeerRequest::Heartbeat(self.heartbeat())).await {
                Ok(response) if !self.accepts_response(peer.node_id, &response) => {}
                Ok(response) => {
                    self.heard(peer.node_id, response, Some(sent_at));
                    warn_at = sent_at + WARN_AFTER;
                }
                // The declaration that the broker is down has ended the call, which says nothing about its
                // connections.
                Err(PeerError::Unavailable(_)) if !self.metadata.image().is_live(peer) => return,
                Err(error) => {
                    // A draining broker closes its listeners before it has finished.
                    let is_up = self.metadata.image().is_up(peer.node_id);
                    self.peers.send_modify(|peers| {
                        if let Some(known) =
                            peers.get_mut(&peer.node_id).filter(|known| known.epoch == peer.epoch)
                        {
                            known.is_unreachable = was_up;
                            known.is_closed = matches!(error, PeerError::Refused(_) | PeerError::OtherStore);
                            known.is_refusing = is_up && known.reached_at.is_some() && known.is_closed;
                        }
                    });
                    let is_copy = matches!(error, PeerError::OtherStore)
                        && !self.shares_store(&self.metadata.image(), peer.node_id);
                    if is_up && (sent_at >= warn_at || (is_copy && !has_warned)) {
                        has_warned = true;
                        warn_at = sent_at + 3 * WARN_AFTER;
                        tracing::warn!(
                            broker = peer.node_id,
                            "cannot reach a broker that is up: {}",
                            error.problem()
                        );
                    }
                }
            }
            let _ =
                timeout((sent_at + HEARTBEAT_INTERVAL).saturating_sub(self.env.elapsed()), changes.changed())
                    .await;
        }
    }

    pub(super) async fn respond_to_challenges(self: Arc<Self>) {
        loop {
            let own = self.me;
            self.metadata
                .wait_for(|image| {
                    image.is_live(own)
                        && image.member(own.node_id).is_some_and(|member| member.challenge.is_some())
                })
                .await;
            if self.change_state(own, StateChange::Responded).await.is_err() {
                self.env.sleep(HEARTBEAT_INTERVAL).await;
            }
        }
    }
}
