//! Watches one other broker, declares it down when it fails, and takes over its partitions.
//!
//! A takeover closes the connections of a broker that still runs. Its producers then fail their sends, or repeat
//! records that it has already stored. So a broker that is only silent gets the whole failure timeout to resume.
//! A broker whose port refuses connections has lost its clients already, and waiting would only prolong the outage.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use towpath_env::retry::RetryPolicy;

use tokio::time::timeout;

use super::heartbeats::SILENT_AFTER;
use super::transfer::log_transfers;
use super::{Cluster, LEASE, placement};
use crate::background::timeout_while_running;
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
const FIRST_CONTACT: Duration = Duration::from_secs(6);
/// The least time to respond to a challenge, and the pause before the next one.
const CHALLENGE_MIN: Duration = Duration::from_secs(1);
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
    /// Set if the fault may be this broker's own, for example if it does not hear a majority. The value is the
    /// time that the suspected broker has to respond in the metadata log.
    challenge_for: Option<Duration>,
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
                match suspicion.challenge_for {
                    Some(limit) => Some((suspicion.cause, Some(self.challenge(watched, limit).await?))),
                    None => Some((suspicion.cause, None)),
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
            cluster.env.sleep(CHALLENGE_MIN).await;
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
        Suspicion { cause, challenge_for: None }
    }

    async fn await_failure(&self, watched: Incarnation) -> Suspicion {
        let env = &self.cluster.env;
        let mut store_seen_at = env.elapsed();
        let mut healthy_at = env.elapsed();
        let mut last_heard_at = None;
        // Omits the pauses of this broker. A pause does not restart the count, or a broker that pauses every few
        // seconds would never detect a failure.
        let mut silent_for = Duration::ZERO;
        loop {
            let before = env.elapsed();
            env.sleep(TICK).await;
            let now = env.elapsed();
            let heard_at = self.cluster.peers.borrow().get(&watched.node_id).and_then(|peer| peer.heard_at);
            if now - before > PAUSE_MIN {
                (store_seen_at, healthy_at) = (now, now);
            } else {
                silent_for += now - before;
            }
            if heard_at != last_heard_at {
                last_heard_at = heard_at;
                silent_for = Duration::ZERO;
            }
            match self.suspicion(watched, silent_for, &mut store_seen_at) {
                None => healthy_at = now,
                Some(suspicion) if now - healthy_at > self.rank_delay() => return suspicion,
                Some(_) => {}
            }
        }
    }

    fn suspicion(
        &self,
        watched: Incarnation,
        silent_for: Duration,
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
        if cluster.is_responsive(peer) && now - *store_seen_at >= STORE_LOST_MAX {
            // Only the challenge shows that the store accepts the writes of this broker.
            let cause = "it cannot reach the object store";
            return Some(Suspicion { cause, challenge_for: Some(CHALLENGE_MIN) });
        }
        let witnesses = || peers.values().filter(|other| cluster.is_responsive(other));
        if witnesses().any(|other| other.latest.hears.contains(&watched.node_id)) {
            return None;
        }
        let has_majority = 2 * (witnesses().count() + 1) > peers.len() + 1;
        if peer.is_refusing {
            let challenge_for = (!has_majority).then_some(CHALLENGE_MIN);
            return Some(Suspicion { cause: "it refuses connections", challenge_for });
        }
        let grace = if peer.heard_at.is_some() { SILENT_AFTER } else { FIRST_CONTACT };
        // A broker that starts or drains may have a closed port, but it still sends heartbeats.
        let limit = if peer.is_closed { grace } else { cluster.config.failure_timeout() };
        let cause = "it sends no heartbeats";
        if has_majority {
            let is_overdue = silent_for >= limit && (peer.heard_at.is_some() || silent_for >= grace);
            return is_overdue.then_some(Suspicion { cause, challenge_for: None });
        }
        // The challenge runs during the failure timeout. A broker that only this one cannot hear may be frozen
        // too, and then needs all of that time to respond.
        let challenge_for = Some(limit.saturating_sub(silent_for).max(CHALLENGE_MIN));
        (silent_for >= grace).then_some(Suspicion { cause, challenge_for })
    }

    /// The broker after the watched one acts first, so that several failures are recovered by different
    /// brokers.
    fn rank_delay(&self) -> Duration {
        let rank = |node_id: i32| (node_id < self.node_id, node_id);
        let observers = self.cluster.receivers().into_keys().filter(|node_id| *node_id != self.node_id);
        RANK_DELAY * observers.filter(|node_id| rank(*node_id) < rank(self.cluster.me.node_id)).count() as u32
    }

    /// Returns the challenge, unless the broker has responded to it.
    async fn challenge(&self, watched: Incarnation, limit: Duration) -> Option<u64> {
        let cluster = &*self.cluster;
        let pending = |image: &Image| image.member(watched.node_id)?.challenge;
        let began = cluster.env.elapsed();
        let challenge = pending(&*cluster.change_state(watched, StateChange::Challenged).await.ok()?)?;
        let responded = cluster.metadata.wait_for(|image| pending(image) != Some(challenge));
        let is_closed = || cluster.peers.borrow().get(&watched.node_id).is_none_or(|peer| peer.is_closed);
        // The response needs a read and a put, on a store that may be as slow as it was for the challenge.
        let limit = limit + 2 * (cluster.env.elapsed() - began).min(LEASE);
        let gone = async {
            cluster.env.sleep(CHALLENGE_MIN).await;
            while !is_closed() {
                cluster.env.sleep(TICK).await;
            }
        };
        tokio::select! {
            biased;
            response = timeout_while_running(limit, responded) => if response.is_none() {
                return Some(challenge);
            },
            () = gone => return Some(challenge),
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
