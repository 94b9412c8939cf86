//! Chooses owners for partitions, without side effects.
//!
//! Busy partitions are placed by their load. Idle ones are spread evenly within each topic, because the
//! partitions of a topic tend to become busy together.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use uuid::Uuid;

use super::load::Load;
use crate::metadata::{Image, PartitionId};

/// Balancing stops once every broker is within this many percent of the mean.
const TARGET_PERCENT: u64 = 10;

#[derive(Clone, Copy, Debug)]
pub(super) struct Placed {
    pub id: PartitionId,
    pub owner: i32,
    pub weight: u64,
    pub is_movable: bool,
}

/// How many partitions each broker owns.
#[derive(Default)]
struct Counts {
    by_topic: HashMap<(Uuid, i32), i64>,
    total: HashMap<i32, i64>,
}

impl Counts {
    fn add(&mut self, (topic_id, _): PartitionId, owner: i32, count: i64) {
        *self.by_topic.entry((topic_id, owner)).or_default() += count;
        *self.total.entry(owner).or_default() += count;
    }

    /// Of the partition's topic, and of all topics.
    fn of(&self, (topic_id, _): PartitionId, owner: i32) -> (i64, i64) {
        (
            self.by_topic.get(&(topic_id, owner)).copied().unwrap_or(0),
            self.total.get(&owner).copied().unwrap_or(0),
        )
    }
}

/// The weight up to which a partition counts as idle: a tenth of the average.
fn idle_weight(weights: impl ExactSizeIterator<Item = u64>) -> u64 {
    let count = weights.len().max(1) as u64;
    weights.sum::<u64>() / count / 10
}

/// Whether a load differs from the mean by more than `percent`.
pub(super) fn is_uneven(loads: &BTreeMap<i32, u64>, percent: u64) -> bool {
    let mean = mean(loads);
    loads.values().any(|load| load.abs_diff(mean) * 100 > mean * percent)
}

pub(super) fn mean(loads: &BTreeMap<i32, u64>) -> u64 {
    loads.values().sum::<u64>() / loads.len().max(1) as u64
}

/// New owners for the partitions of a broker that leaves; none without `receivers`.
pub(super) fn spread(
    image: &Image,
    leaving: impl IntoIterator<Item = (PartitionId, u64)>,
    receivers: &BTreeMap<i32, Load>,
) -> BTreeMap<PartitionId, i32> {
    let mut loads: BTreeMap<i32, u64> =
        receivers.iter().map(|(node_id, load)| (*node_id, load.weight)).collect();
    let mut counts = Counts::default();
    image.placements().for_each(|(id, placement)| counts.add(id, placement.owner, 1));
    let mut leaving: Vec<_> = leaving.into_iter().collect();
    leaving.sort_by_key(|(_, weight)| Reverse(*weight));
    let idle = idle_weight(leaving.iter().map(|(_, weight)| *weight));
    let owners = leaving.into_iter().filter_map(|(id, weight)| {
        let pinned = image.placement(id)?.pinned.iter().find(|node_id| loads.contains_key(node_id));
        let best = loads
            .iter()
            .min_by_key(|(node_id, load)| (if weight > idle { **load } else { 0 }, counts.of(id, **node_id)));
        let owner = *pinned.or(best.map(|(node_id, _)| node_id))?;
        counts.add(id, owner, 1);
        *loads.entry(owner).or_default() += weight;
        Some((id, owner))
    });
    owners.collect()
}

/// Moves busy partitions until the loads are even. Each move lowers the higher load of its two brokers, so
/// the moves cannot cycle.
pub(super) fn even_loads(partitions: &mut [Placed], brokers: &[i32]) {
    let idle = idle_weight(partitions.iter().map(|partition| partition.weight));
    let mut loads: BTreeMap<i32, u64> = brokers.iter().map(|node_id| (*node_id, 0)).collect();
    let mut movable = BTreeMap::<i32, BTreeSet<(u64, usize)>>::new();
    for (at, partition) in partitions.iter().enumerate() {
        *loads.entry(partition.owner).or_default() += partition.weight;
        if partition.is_movable && partition.weight > idle {
            movable.entry(partition.owner).or_default().insert((partition.weight, at));
        }
    }
    let mean = mean(&loads);
    while is_uneven(&loads, TARGET_PERCENT) {
        let mut ranked: Vec<(u64, i32)> = loads.iter().map(|(node_id, load)| (*load, *node_id)).collect();
        ranked.sort_unstable();
        let Some(&(lowest, to)) = ranked.first() else { return };
        let chosen = ranked.iter().rev().find_map(|&(load, from)| {
            let (gap, candidates) = (load - lowest, movable.get(&from)?);
            let ideal = if load > mean { (load - mean).min(mean - lowest) } else { gap / 2 };
            let nearest = [candidates.range(..(ideal, 0)).next_back(), candidates.range((ideal, 0)..).next()];
            // A move that nearly swaps the two loads, or evens out a small gap, only follows noise.
            let useful = nearest
                .into_iter()
                .flatten()
                .filter(|(weight, _)| weight * 5 <= gap * 4 && gap * 100 > mean * TARGET_PERCENT);
            useful.min_by_key(|(weight, _)| weight.abs_diff(ideal)).map(|candidate| (from, *candidate))
        });
        let Some((from, (weight, at))) = chosen else { return };
        movable.entry(from).or_default().remove(&(weight, at));
        *loads.entry(from).or_default() -= weight;
        *loads.entry(to).or_default() += weight;
        partitions[at].owner = to;
    }
}

/// Moves idle partitions until each topic is spread evenly.
pub(super) fn even_counts(partitions: &mut [Placed], brokers: &[i32]) {
    let idle = idle_weight(partitions.iter().map(|partition| partition.weight));
    let mut counts = Counts::default();
    partitions.iter().for_each(|partition| counts.add(partition.id, partition.owner, 1));
    for partition in
        partitions.iter_mut().filter(|partition| partition.is_movable && partition.weight <= idle)
    {
        let (id, from) = (partition.id, partition.owner);
        counts.add(id, from, -1);
        partition.owner =
            brokers.iter().copied().min_by_key(|to| (counts.of(id, *to), *to != from)).unwrap_or(from);
        counts.add(id, partition.owner, 1);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn placed(weights: &[u64], brokers: i32) -> Vec<Placed> {
        let place = |(index, weight): (i32, &u64)| Placed {
            id: (Uuid::nil(), index),
            owner: index % brokers,
            weight: *weight,
            is_movable: true,
        };
        (0..).zip(weights).map(place).collect()
    }

    fn loads(partitions: &[Placed], brokers: &[i32]) -> BTreeMap<i32, u64> {
        let load = |node_id| partitions.iter().filter(|one| one.owner == node_id).map(|one| one.weight).sum();
        brokers.iter().map(|node_id| (*node_id, load(*node_id))).collect()
    }

    #[test]
    fn a_partition_that_is_the_hot_spot_by_itself_stays() {
        let mut partitions = placed(&[1_000, 10, 10], 3);
        even_loads(&mut partitions, &[0, 1, 2]);
        assert_eq!(partitions.iter().map(|one| one.owner).collect::<Vec<_>>(), [0, 1, 2]);
    }

    #[test]
    fn idle_topics_with_one_partition_reach_a_new_broker_unless_they_are_pinned() {
        let mut partitions = placed(&[0; 8], 1);
        for (at, partition) in partitions.iter_mut().enumerate() {
            (partition.id, partition.is_movable) = ((Uuid::from_u128(at as u128), 0), at > 0);
        }
        even_counts(&mut partitions, &[0, 1]);
        assert_eq!(partitions.iter().map(|one| one.owner).collect::<Vec<_>>(), [0, 1, 1, 1, 1, 0, 0, 0]);
    }

    proptest! {
        #[test]
        fn doubling_the_brokers_evens_the_load_in_one_round(weights in prop::collection::vec(500..1_500u64, 48..200)) {
            let (mut partitions, brokers) = (placed(&weights, 3), [0, 1, 2, 3, 4, 5]);
            even_loads(&mut partitions, &brokers);
            prop_assert!(!is_uneven(&loads(&partitions, &brokers), 20));
        }

        #[test]
        fn balancing_never_raises_the_peak(weights in prop::collection::vec(0..100_000u64, 0..12)) {
            let (mut partitions, brokers) = (placed(&weights, 3), [0, 1, 2, 3]);
            let before = loads(&partitions, &brokers).into_values().max();
            even_loads(&mut partitions, &brokers);
            prop_assert!(loads(&partitions, &brokers).into_values().max() <= before);
        }
    }
}
