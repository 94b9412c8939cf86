//! What the applications have observed. The ledger knows nothing of the service.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use parking_lot::Mutex;
use towpath_plans::Side;

use crate::world::now;

pub static LEDGER: LazyLock<Mutex<Ledger>> = LazyLock::new(Mutex::default);

pub type RecordId = usize;
pub type TenureId = usize;

#[derive(Default)]
pub struct Ledger {
    pub records: Vec<Record>,
    pub tenures: Vec<Tenure>,
    delivered: BTreeSet<(&'static str, RecordId)>,
}

pub struct Record {
    pub partition: i32,
    /// The order of a partition's records is guaranteed within a stream.
    pub stream: usize,
    pub fate: Fate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    Unknown,
    Acknowledged,
    Aborted,
}

/// The time in which one member consumes one partition.
pub struct Tenure {
    pub group: &'static str,
    pub partition: i32,
    pub side: Side,
    pub began_at: u64,
    pub delivered: Vec<RecordId>,
    /// How many of the delivered records an acknowledged commit covers.
    pub committed: usize,
    first_commit_at: Option<u64>,
    /// When a commit succeeded although a later owner of the partition had already committed.
    pub stale_commit_at: Option<u64>,
    /// Since its last commit, the member was killed or lost its coordinator. Kafka itself then redelivers.
    pub has_own_fault: bool,
}

impl Ledger {
    pub fn add(&mut self, partition: i32, stream: usize) -> RecordId {
        self.records.push(Record { partition, stream, fate: Fate::Unknown });
        self.records.len() - 1
    }

    pub fn begin_tenure(&mut self, group: &'static str, partition: i32, side: Side) -> TenureId {
        self.tenures.push(Tenure {
            group,
            partition,
            side,
            began_at: now(),
            delivered: Vec::new(),
            committed: 0,
            first_commit_at: None,
            stale_commit_at: None,
            has_own_fault: false,
        });
        self.tenures.len() - 1
    }

    pub fn deliver(&mut self, tenure: TenureId, id: RecordId) {
        let Tenure { group, partition, side, .. } = self.tenures[tenure];
        let record = &self.records[id];
        assert!(record.fate != Fate::Aborted, "{group} received the aborted record {id} on the {side}");
        let precedes = |it: &Record| {
            (it.partition, it.stream, it.fate) == (partition, record.stream, Fate::Acknowledged)
        };
        if let Some(previous) = self.records[..id].iter().rposition(precedes) {
            assert!(
                self.delivered.contains(&(group, previous)),
                "{group} skipped record {previous} of partition {partition} on the {side}"
            );
        }
        self.delivered.insert((group, id));
        self.tenures[tenure].delivered.push(id);
    }

    pub fn commit(&mut self, tenure: TenureId, sent_at: u64) {
        let (tenure, later) = self.tenures[tenure..].split_first_mut().unwrap();
        let mut successors =
            later.iter().filter(|it| (it.group, it.partition) == (tenure.group, tenure.partition));
        if successors.any(|it| it.first_commit_at.is_some_and(|at| at < sent_at)) {
            tenure.stale_commit_at.get_or_insert(now());
        }
        tenure.first_commit_at.get_or_insert(now());
        tenure.committed = tenure.delivered.len();
        tenure.has_own_fault = false;
    }

    pub fn acknowledged(&self) -> impl Iterator<Item = RecordId> {
        (0..self.records.len()).filter(|id| self.records[*id].fate == Fate::Acknowledged)
    }

    /// The first acknowledged record that the group has not received.
    pub fn first_undelivered(&self, group: &'static str) -> Option<RecordId> {
        self.acknowledged().find(|id| !self.delivered.contains(&(group, *id)))
    }

    /// Whether the group has received record `since` or a later one from this partition.
    pub fn has_progressed(&self, group: &'static str, partition: i32, since: RecordId) -> bool {
        self.delivered
            .range((group, since)..(group, RecordId::MAX))
            .any(|(_, id)| self.records[*id].partition == partition)
    }
}
