//! A KIP-848 consumer that commits only when it revokes, and the record of what was delivered.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use towpath_env::Env;
use towpath_wire::client::TopicPartition;

use super::coordinator::{CLOSED_EPOCH, ConsumerGroup, HEARTBEAT, Member, Partitions};
use crate::seats::Withheld;

#[derive(Default)]
pub struct Ledger {
    /// The partitions that the other side consumes.
    pub withheld: Option<Withheld>,
    /// The first offset that neither side has delivered.
    pub next: BTreeMap<TopicPartition, i64>,
    /// The member IDs that a stop has reported as removed.
    pub removed: BTreeSet<String>,
    /// The member IDs that are to close.
    pub closing: BTreeSet<String>,
    pub redelivered: u64,
    pub violations: Vec<String>,
}

pub struct Consumer {
    pub env: Env,
    pub group: Arc<Mutex<ConsumerGroup>>,
    pub ledger: Arc<Mutex<Ledger>>,
    pub id: String,
    pub subscription: Member,
    /// How long it processes its last poll.
    pub work: Duration,
    pub positions: BTreeMap<TopicPartition, i64>,
}

impl Consumer {
    pub async fn run(mut self) {
        while !self.ledger.lock().closing.contains(&self.id) {
            let assigned = self.heartbeat();
            let revokes = self.positions.keys().any(|id| !assigned.contains(id));
            self.env.sleep(if revokes { self.work } else { HEARTBEAT }).await;
            self.deliver();
            if revokes {
                self.commit();
                self.positions.retain(|id, _| assigned.contains(id));
            }
        }
        self.commit();
        let mut group = self.group.lock();
        match group.members.get_mut(&self.id).filter(|member| member.instance_id.is_some()) {
            Some(member) => (member.epoch, member.revoking) = (CLOSED_EPOCH, Partitions::new()),
            None => group.remove(std::slice::from_ref(&self.id)),
        }
    }

    fn heartbeat(&mut self) -> Partitions {
        let mut group = self.group.lock();
        group.expire();
        if !group.members.contains_key(&self.id) {
            self.positions.clear();
        }
        let owned = self.positions.keys().cloned().collect();
        let assigned = group.update(&self.id, self.subscription.clone(), &owned).assigned.clone();
        for id in &assigned {
            self.positions.entry(id.clone()).or_insert(group.offsets.get(id).copied().unwrap_or(0));
        }
        assigned
    }

    fn commit(&self) {
        let mut group = self.group.lock();
        if group.members.contains_key(&self.id) {
            group.offsets.extend(self.positions.clone());
        }
    }

    /// One record of each partition. A member that was reported as removed may continue until it notices.
    fn deliver(&mut self) {
        let ledger = &mut *self.ledger.lock();
        let is_excused =
            ledger.removed.contains(&self.id) && !self.group.lock().members.contains_key(&self.id);
        for (id, position) in &mut self.positions {
            let next = ledger.next.entry(id.clone()).or_default();
            if !is_excused && ledger.withheld.is_some_and(|withheld| withheld.contains(id.partition)) {
                ledger.violations.push(format!("{} consumes {id}, which is withheld", self.id));
            }
            if *position > *next {
                ledger.violations.push(format!("{} skips records of {id}", self.id));
            }
            ledger.redelivered += u64::from(*position < *next);
            *position += 1;
            *next = (*next).max(*position);
        }
    }
}
