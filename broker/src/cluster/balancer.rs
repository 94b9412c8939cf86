//! Decides when partitions move: the controller fills new brokers and relieves hot spots, and each owner
//! follows reassignments.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;

use super::placement::{Placed, even_counts, even_loads, is_uneven, mean};
use super::{Cluster, PeerRequest, transfer};
use crate::jobs::Job;
use crate::metadata::{Image, Incarnation, PartitionId};
use crate::state::BrokerState;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The controller acts when a broker's load has differed from the mean by this many percent for
/// [`UNEVEN_FOR`].
const TOLERATED_PERCENT: u64 = 20;
const UNEVEN_FOR: Duration = Duration::from_secs(30);
/// How long a partition stays with its new owner, unless a broker joins or leaves.
const REST_MS: i64 = 300_000;
/// The delay after a round in which a transfer was skipped or failed.
const RETRY: Duration = Duration::from_secs(2);

pub(super) async fn balance(broker: Arc<BrokerState>, cluster: Arc<Cluster>) {
    let mut balancer = Balancer { broker: &broker, cluster: &cluster, relieved: BTreeSet::new() };
    let mut filled = BTreeSet::<Incarnation>::new();
    let mut even_at = cluster.env.elapsed();
    loop {
        cluster.env.sleep(CHECK_INTERVAL).await;
        let (image, now) = (cluster.metadata.image(), cluster.env.elapsed());
        let loads: BTreeMap<i32, u64> =
            cluster.receivers().into_iter().map(|(node_id, load)| (node_id, load.weight)).collect();
        // While a broker is missing, its takeover is about to change all loads.
        if !image.is_controller(cluster.me.node_id) || loads.len() != image.up_brokers().count() {
            even_at = now;
            continue;
        }
        let brokers: Vec<i32> = loads.keys().copied().collect();
        let current: BTreeSet<_> = brokers.iter().map(|node_id| image.incarnation(*node_id)).collect();
        if !current.is_subset(&filled) {
            balancer.relieved.clear();
            if balancer.round(&brokers, Goal::Fill, "balancing after a broker joined or left").await {
                cluster.metadata.jobs().succeeded(Job::Balancing);
                filled = current;
            } else {
                cluster.metadata.jobs().failed(Job::Balancing);
                cluster.env.sleep(RETRY).await;
            }
            even_at = cluster.env.elapsed();
            continue;
        }
        let Some((hottest, peak)) = loads.iter().max_by_key(|(_, load)| **load) else { continue };
        if *peak <= cluster.config.balance_load_min || !is_uneven(&loads, TOLERATED_PERCENT) {
            even_at = now;
        } else if now - even_at >= UNEVEN_FOR {
            let reason = format!(
                "balancing: broker {hottest} has {} % of the mean load",
                peak * 100 / mean(&loads).max(1)
            );
            balancer.round(&brokers, Goal::Relieve, &reason).await;
            even_at = cluster.env.elapsed();
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Goal {
    Fill,
    Relieve,
}

struct Balancer<'a> {
    broker: &'a BrokerState,
    cluster: &'a Cluster,
    /// The partitions that moved because of their load. Only these rest: a takeover or a fill may have placed
    /// a partition blindly.
    relieved: BTreeSet<PartitionId>,
}

impl Balancer<'_> {
    /// Returns whether all planned transfers took effect.
    async fn round(&mut self, brokers: &[i32], goal: Goal, reason: &str) -> bool {
        let (broker, cluster) = (self.broker, self.cluster);
        let mut reports = cluster.call_all::<Vec<(PartitionId, u64)>>(PeerRequest::Loads).await;
        reports.insert(cluster.me.node_id, cluster.partition_loads());
        if !brokers.iter().all(|node_id| reports.contains_key(node_id)) {
            return false;
        }
        let weights: BTreeMap<_, _> = reports.into_values().flatten().collect();
        let (image, now_ms) = (cluster.metadata.image(), cluster.env.now_ms());
        self.relieved.retain(|id| {
            image.placement(*id).is_some_and(|placement| now_ms - placement.transferred_ms < REST_MS)
        });
        let before: Vec<Placed> = image
            .placements()
            .filter(|(_, placement)| brokers.contains(&placement.owner))
            .map(|(id, placement)| Placed {
                id,
                owner: placement.owner,
                weight: weights.get(&id).copied().unwrap_or(0),
                is_movable: image.pinned_owner(placement).is_none() && !self.relieved.contains(&id),
            })
            .collect();
        let mut after = before.clone();
        even_loads(&mut after, brokers);
        if goal == Goal::Fill {
            even_counts(&mut after, brokers);
        }
        let mut by_owner = BTreeMap::<i32, Vec<_>>::new();
        for (before, after) in before.iter().zip(&after).filter(|(before, after)| before.owner != after.owner)
        {
            by_owner.entry(before.owner).or_default().push((after.id, after.owner));
            self.relieved.extend((goal == Goal::Relieve).then_some(after.id));
        }
        let transfers = by_owner.into_iter().map(|(from, owners)| async move {
            let (planned, reason) = (owners.len(), reason.to_owned());
            let moved = if from == cluster.me.node_id {
                transfer(broker, cluster, owners.into_iter().collect(), reason).await
            } else {
                cluster.call(from, PeerRequest::Transfer { owners, reason }).await.unwrap_or(0)
            };
            moved == planned
        });
        // The partitions of a takeover in progress may all go to the brokers that were up before.
        join_all(transfers).await.into_iter().all(|is_complete| is_complete)
            && before.len() == image.placements().count()
    }
}

/// Transfers this broker's pinned partitions to the first of their replicas that is up.
pub(super) async fn follow_pins(broker: Arc<BrokerState>, cluster: Arc<Cluster>) {
    let own = cluster.me.node_id;
    let misplaced = |image: &Image| -> BTreeMap<PartitionId, i32> {
        let owned = image.placements().filter(|(_, placement)| placement.owner == own);
        owned
            .filter_map(|(id, placement)| Some((id, image.pinned_owner(placement).filter(|to| *to != own)?)))
            .collect()
    };
    loop {
        cluster.metadata.wait_for(|image| !misplaced(image).is_empty()).await;
        let owners = misplaced(&cluster.metadata.image());
        if transfer(&broker, &cluster, owners, "reassignment".to_owned()).await == 0 {
            cluster.env.sleep(CHECK_INTERVAL).await;
        }
    }
}
