//! Watches one other broker, declares it down when it fails, and takes over its partitions.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use towpath_env::retry::RetryPolicy;

use tokio::time::timeout;

use super::transfer::log_transfers;
use super::{Cluster, LEASE, placement};
use crate::metadata::entry::StateChange;
use crate::metadata::{Image, Incarnation, MemberState};
use crate::state::BrokerState;

const TICK: Duration = Duration::from_millis(50);
/// A longer gap between two ticks is a pause of this broker, during which it could not receive heartbeats.
const PAUSE_MIN: Duration = Duration::from_millis(400);
/// Each observer waits this much longer than the one before it, so that usually only one acts.
const RANK_DELAY: Duration = Duration::from_millis(500);
/// How long a broker may be without the store while this one reaches it.
const STORE_LOST_MAX: Duration = Duration::from_secs(2);
/// The time to connect, for a broker that has never been heard. After an outage of the whole cluster, it is
/// also the time to start.
const FIRST_CONTACT: Duration = Duration::from_secs(5);
const TAKEOVER_RETRIES: RetryPolicy = RetryPolicy::doubling(Duration::from_secs(1), Duration::from_secs(30));

/// Starts a detector for each other broker that has ever joined.
pub(super) async fn watch_members(broker: Arc<BrokerState>, cluster: Arc<Cluster>) {
    let mut watched = BTreeSet::from([cluster.me.node_id]);
    loop {
        cluster.metadata.wait_for(|image| image.members().count() > watched.len()).await;
        for (node_id, _) in cluster.metadata.image().members().filter(|(node_id, _)| watched.insert(*node_id))
        {
            let detector = Detector { broker: Arc::clone(&broker), cluster: Arc::clone(&cluster), node_id };
            cluster.spawn("the failure detector", detector.run());
        }
    }
}

struct Detector {
    broker: Arc<BrokerState>,
    cluster: Arc<Cluster>,
    node_id: i32,
}

struct Suspicion {
    cause: &'static str,
    /// The fault may be this broker's own, for example if it does not hear a majority.
    needs_challenge: bool,
}

impl Detector {
    async fn run(self) {
        let (cluster, node_id) = (&*self.cluster, self.node_id);
        let mut cause = "failure";
        loop {
            cluster
                .metadata
                .wait_for(|image| image.is_live(cluster.me) && image.is_up(cluster.me.node_id))
                .await;
            let observe = |image: &Image| {
                (image.incarnation(node_id), image.member(node_id).map(|member| member.state))
            };
            let observed @ (watched, Some(state)) = observe(&cluster.metadata.image()) else { return };
            if state == (MemberState::Down { taker: cluster.me }) {
                self.take_over(watched, cause).await;
                continue;
            }
            let suspected = async {
                let suspicion = self.await_suspicion(watched, state).await;
                // The introduction does not wait for a broker that is down, which may still be running.
                cluster.introduced.cancelled().await;
                if suspicion.needs_challenge {
                    Some((suspicion.cause, Some(self.challenge(watched).await?)))
                } else {
                    Some((suspicion.cause, None))
                }
            };
            let verdict = tokio::select! {
                biased;
                () = cluster.metadata.wait_for(|image| observe(image) != observed || !image.is_up(cluster.me.node_id)) => continue,
                verdict = suspected => verdict,
            };
            if let Some((found, challenge)) = verdict
                && cluster
                    .change_state(watched, StateChange::Down { taker: cluster.me, challenge })
                    .await
                    .is_ok()
            {
                cause = found;
                if state.is_live() {
                    tracing::warn!(broker = node_id, cause, "declared a broker down")
                } else {
                    tracing::info!(broker = node_id, cause, "taking over a broker that is not running")
                }
                continue;
            }
            cluster.env.sleep(cluster.config.failure_timeout()).await;
        }
    }

    async fn await_suspicion(&self, watched: Incarnation, state: MemberState) -> Suspicion {
        let (cluster, node_id) = (&*self.cluster, self.node_id);
        let cause = match state {
            MemberState::Starting | MemberState::Up | MemberState::Draining => {
                return self.await_failure(watched).await;
            }
            MemberState::Down { taker } => {
                cluster.metadata.wait_for(|image| !image.is_live(taker) || !image.is_up(taker.node_id)).await;
                "an earlier takeover was interrupted"
            }
            MemberState::TakenOver | MemberState::Stopped => {
                // While this broker is up, no further partition is assigned to one that is not.
                if cluster.metadata.image().owned_by(node_id).next().is_none() {
                    cluster.metadata.wait_for(|image| image.is_controller(cluster.me.node_id)).await;
                    self.broker.partitions.collect_wal_of(node_id).await;
                    return std::future::pending().await;
                }
                "it stopped with partitions"
            }
        };
        cluster.env.sleep(self.rank_delay()).await;
        Suspicion { cause, needs_challenge: false }
    }

    async fn await_failure(&self, watched: Incarnation) -> Suspicion {
        let env = &self.cluster.env;
        let (mut awake_since, mut store_seen_at, mut healthy_at) =
            (env.elapsed(), env.elapsed(), env.elapsed());
        loop {
            let before = env.elapsed();
            env.sleep(TICK).await;
            let now = env.elapsed();
            if now - before > PAUSE_MIN {
                (awake_since, store_seen_at, healthy_at) = (now, now, now);
            }
            match self.suspicion(watched, awake_since, &mut store_seen_at) {
                None => healthy_at = now,
                Some(suspicion) if now - healthy_at > self.rank_delay() => return suspicion,
                Some(_) => {}
            }
        }
    }

    fn suspicion(
        &self,
        watched: Incarnation,
        awake_since: Duration,
        store_seen_at: &mut Duration,
    ) -> Option<Suspicion> {
        let (cluster, now) = (&*self.cluster, self.cluster.env.elapsed());
        let has_store =
            cluster.is_within(*cluster.reads.began_at.borrow(), LEASE) && !cluster.has_lost_store();
        let peers = cluster.peers.borrow();
        let peer = peers.get(&watched.node_id).filter(|peer| peer.epoch == watched.epoch)?;
        if !peer.latest.lost_store || !has_store {
            *store_seen_at = now;
        }
        let heard = || peers.values().filter(|other| cluster.hears(other));
        let silent_since =
            peer.heard_at.map_or(awake_since + FIRST_CONTACT, |heard_at| heard_at.max(awake_since));
        let cause = if cluster.hears(peer) && now - *store_seen_at >= STORE_LOST_MAX {
            // Only the challenge shows that the store accepts the writes of this broker.
            return Some(Suspicion { cause: "it cannot reach the object store", needs_challenge: true });
        } else if heard().any(|other| other.latest.hears.contains(&watched.node_id)) {
            return None;
        } else if peer.is_refusing {
            "it refuses connections"
        } else if now >= silent_since + cluster.failure_timeout(peer) {
            "it sends no heartbeats"
        } else {
            return None;
        };
        Some(Suspicion { cause, needs_challenge: 2 * (heard().count() + 1) <= peers.len() + 1 })
    }

    /// The broker after the watched one acts first, so that several failures are recovered by different
    /// brokers.
    fn rank_delay(&self) -> Duration {
        let rank = |node_id: i32| (node_id < self.node_id, node_id);
        let observers = self.cluster.receivers().into_keys().filter(|node_id| *node_id != self.node_id);
        RANK_DELAY * observers.filter(|node_id| rank(*node_id) < rank(self.cluster.me.node_id)).count() as u32
    }

    /// Returns the challenge, unless the broker has responded to it.
    async fn challenge(&self, watched: Incarnation) -> Option<u64> {
        let cluster = &*self.cluster;
        let pending = |image: &Image| image.member(watched.node_id)?.challenge;
        let began = cluster.env.elapsed();
        let challenge = pending(&*cluster.change_state(watched, StateChange::Challenged).await.ok()?)?;
        let responded = cluster.metadata.wait_for(|image| pending(image) != Some(challenge));
        let running = cluster.peers.borrow().get(&watched.node_id).filter(|peer| !peer.is_closed).cloned();
        // The response needs a read and a put, on a store that may be as slow as it was for the challenge.
        let limit = running.map_or(cluster.config.failure_timeout(), |peer| {
            cluster.failure_timeout(&peer) + 2 * (cluster.env.elapsed() - began).min(LEASE)
        });
        if timeout(limit, responded).await.is_err() {
            return Some(challenge);
        }
        cluster.record_proof(watched.node_id);
        None
    }

    /// Returns once the takeover is complete, or another broker or a restart has replaced it.
    async fn take_over(&self, failed: Incarnation, cause: &str) {
        let (cluster, node_id) = (&*self.cluster, self.node_id);
        let (began, reason) = (cluster.env.elapsed(), format!("takeover of broker {node_id}: {cause}"));
        let is_over = |image: &Image| {
            !image.is_live(cluster.me)
                || image.incarnation(node_id) != failed
                || image.member(node_id).is_none_or(|member| member.state == MemberState::TakenOver)
        };
        let mut failures = 0;
        while !is_over(&cluster.metadata.image()) {
            let taken = self.broker.partitions.take_over(failed, &reason, |partitions| {
                // Their load is unknown: only the failed broker has measured it.
                placement::spread(
                    &cluster.metadata.image(),
                    partitions.iter().map(|id| (*id, 0)),
                    &cluster.receivers(),
                )
            });
            match taken.await {
                Ok(owners) => {
                    cluster.metrics.takeovers.inc();
                    log_transfers(&cluster.metadata.image(), node_id, &owners, &reason);
                    let elapsed_ms = (cluster.env.elapsed() - began).as_millis() as u64;
                    tracing::info!(
                        broker = node_id,
                        partitions = owners.len(),
                        elapsed_ms,
                        "took over a broker"
                    );
                }
                Err(problem) => {
                    cluster.request_read();
                    failures += 1;
                    let delay = TAKEOVER_RETRIES.delay_after(failures);
                    if timeout(delay, cluster.metadata.wait_for(is_over)).await.is_err() {
                        tracing::warn!(
                            broker = node_id,
                            "cannot take over a broker, so its partitions are offline; retrying: {problem}"
                        );
                    }
                }
            }
        }
    }
}
