//! Adds the partitions that a producer always writes to when its transaction begins. In a cluster, each later
//! addition would make a write wait for one more put of the coordinator.
//!
//! A wrong forecast costs one marker without records. Only transactions with an epoch of their own (KIP-890)
//! get a forecast, because a delayed write of the previous transaction could otherwise enter this one.

use std::collections::BTreeSet;

/// Bounds the memory of a transactional ID.
const PARTITIONS_MAX: usize = 64;

/// The partitions that the producer has written to in its last two transactions.
#[derive(Default)]
pub(super) struct Forecast {
    latest: BTreeSet<(String, i32)>,
    previous: BTreeSet<(String, i32)>,
}

impl Forecast {
    /// Begins a transaction, and returns the partitions that both of the last two have used.
    pub fn begin(&mut self) -> Vec<(String, i32)> {
        let expected = self.latest.intersection(&self.previous).cloned().collect();
        self.previous = std::mem::take(&mut self.latest);
        expected
    }

    pub fn used(&mut self, partitions: &[(&str, i32)]) {
        let room = PARTITIONS_MAX - self.latest.len();
        self.latest.extend(partitions.iter().take(room).map(|(topic, index)| ((*topic).to_owned(), *index)));
    }
}
