//! Finds the partitions of a fetcher that keep receiving records. Pure.
//!
//! A fetcher of thousands of partitions spares its broker with a [rest](crate::limits::pace::fetch_interval) between two
//! fetches. Most records usually arrive in a few of those partitions, which it polls during that rest.

use std::collections::HashMap;
use std::time::Duration;

use towpath_wire::client::TopicPartition;

/// A partition is busy if two fetches have returned its records within this time. At a lower rate, the fetches of all
/// partitions are long polls, which need no rest.
const INTERVAL_MAX: Duration = Duration::from_millis(200);
/// Beyond one busy partition in this many, their polls would cost the broker nearly as much as fetches without a rest.
const PARTITIONS_PER_BUSY_MIN: usize = 4;

#[derive(Default)]
pub(super) struct BusyPartitions {
    arrivals: HashMap<TopicPartition, Arrival>,
}

struct Arrival {
    at: Duration,
    is_busy: bool,
}

impl BusyPartitions {
    /// A fetch has returned records of the partition.
    pub fn fetched(&mut self, id: &TopicPartition, now: Duration) {
        match self.arrivals.get_mut(id) {
            Some(last) => *last = Arrival { at: now, is_busy: now <= last.at + INTERVAL_MAX },
            None => drop(self.arrivals.insert(id.clone(), Arrival { at: now, is_busy: false })),
        }
    }

    /// The busy ones among this many partitions, or none if too many are busy.
    pub fn select(&mut self, partitions: usize, now: Duration) -> Vec<TopicPartition> {
        self.arrivals.retain(|_, last| now <= last.at + INTERVAL_MAX);
        let busy = self.arrivals.iter().filter(|(_, last)| last.is_busy).map(|(id, _)| id);
        if busy.clone().count() * PARTITIONS_PER_BUSY_MIN > partitions {
            return Vec::new();
        }
        let mut selected = Vec::from_iter(busy.cloned());
        selected.sort_unstable();
        selected
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_millis(40);

    #[test]
    fn a_partition_is_busy_only_while_its_records_keep_arriving() {
        let busy_id = TopicPartition::new("views", 0);
        let mut partitions = BusyPartitions::default();
        for step in 0..100 {
            partitions.fetched(&busy_id, STEP * step);
            partitions.fetched(&TopicPartition::new("views", 1 + step as i32 % 10), STEP * step);
            let expected = if step == 0 { Vec::new() } else { vec![busy_id.clone()] };
            assert_eq!(partitions.select(5_000, STEP * step), expected);
        }
        assert_eq!(partitions.select(3, STEP * 100), []);
        assert_eq!(partitions.select(5_000, STEP * 100 + INTERVAL_MAX), []);
        assert!(partitions.arrivals.is_empty());
    }
}
