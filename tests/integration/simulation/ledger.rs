//! What the applications have observed. The ledger knows nothing of the service.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use parking_lot::Mutex;
use towpath_plans::Side;

use crate::estate::ESTATE;
use crate::world::{self, Host, now};

/// A member that owns a partition fetches it at least this often, in milliseconds.
const FETCH_INTERVAL_MAX_MS: u64 = 2_000;
/// The longest session of a member, after which its coordinator reassigns its partitions.
const SESSION_MAX_MS: u64 = 45_000;

pub static LEDGER: LazyLock<Mutex<Ledger>> = LazyLock::new(Mutex::default);

pub type RecordId = usize;
pub type TenureId = usize;

#[derive(Default)]
pub struct Ledger {
    pub records: Vec<Record>,
    pub tenures: Vec<Tenure>,
    /// The records that their producer has sent again, because it had no acknowledgement.
    pub retried: BTreeSet<RecordId>,
    delivered: BTreeSet<(&'static str, RecordId)>,
    /// By group and partition.
    last_fetches: BTreeMap<(&'static str, i32), Fetch>,
    /// When each group last sent a successful fetch to each side.
    fetched_at: BTreeMap<(&'static str, Side), u64>,
    members: BTreeMap<(&'static str, Side), Members>,
}

#[derive(Clone, Copy, Debug)]
pub struct Fetch {
    pub side: Side,
    pub sent_at: u64,
    /// The partition had nothing more that a `read_committed` consumer can receive.
    pub was_empty: bool,
}

/// The members of one group that connect to one side.
#[derive(Clone, Copy, Debug, Default)]
struct Members {
    running: usize,
    /// When a member last lost its coordinator, or ended without leaving the group.
    lost_at: Option<u64>,
}

/// An acknowledged record that a group cannot receive, although the group has running members.
#[derive(Clone, Copy, Debug)]
pub struct Starving {
    pub record: RecordId,
    pub since: u64,
}

pub struct Record {
    pub topic: &'static str,
    pub partition: i32,
    /// The order of a partition's records is guaranteed within a stream.
    pub stream: usize,
    pub fate: Fate,
    /// Whether both clusters must still have the record at the end.
    pub is_kept: bool,
    /// When the producer learned the fate, or else when it began the write.
    pub settled_at: u64,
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
    pub fn add(&mut self, topic: &'static str, partition: i32, stream: usize) -> RecordId {
        let fate = Fate::Unknown;
        self.records.push(Record { topic, partition, stream, fate, is_kept: true, settled_at: now() });
        self.records.len() - 1
    }

    /// A cluster may lack the topic's records so far. The groups must still receive them.
    pub fn release(&mut self, topic: &str) {
        for record in self.records.iter_mut().filter(|record| record.topic == topic) {
            record.is_kept = false;
        }
    }

    pub fn settle(&mut self, id: RecordId, fate: Fate) {
        let record = &mut self.records[id];
        record.fate = fate;
        record.settled_at = now();
    }

    pub fn add_member(&mut self, group: &'static str, side: Side) {
        self.members.entry((group, side)).or_default().running += 1;
    }

    pub fn remove_member(&mut self, group: &'static str, side: Side) {
        self.members.entry((group, side)).or_default().running -= 1;
    }

    /// The coordinator may wait for a member that no longer exists under that ID.
    pub fn lose_member(&mut self, group: &'static str, side: Side) {
        self.members.entry((group, side)).or_default().lost_at = Some(now());
    }

    pub fn add_fetch(&mut self, group: &'static str, partition: i32, fetch: Fetch) {
        self.last_fetches.insert((group, partition), fetch);
        self.fetched_at.insert((group, fetch.side), fetch.sent_at);
    }

    pub fn has_fetched(&self, group: &str, side: Side, since: u64) -> bool {
        self.fetched_at.get(&(ESTATE.group(group).name, side)).is_some_and(|at| *at >= since)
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
                && it.topic == record.topic
        };
        // The tail of a failover arrives after newer records.
        if !crate::failover::is_selected()
            && let Some(previous) = self.records[..id].iter().rposition(precedes)
        {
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

    pub fn acknowledged(&self, topic: &str) -> impl Iterator<Item = RecordId> {
        (0..self.records.len()).filter(move |id| {
            let record = &self.records[*id];
            record.fate == Fate::Acknowledged && record.topic == topic
        })
    }

    /// The acknowledged records that the group has not received.
    pub fn undelivered(&self, group: &'static str) -> impl Iterator<Item = RecordId> {
        self.acknowledged(ESTATE.group(group).topic).filter(move |id| !self.delivered.contains(&(group, *id)))
    }

    pub fn first_undelivered(&self, group: &'static str) -> Option<RecordId> {
        self.undelivered(group).next()
    }

    /// Whether the group has received record `since` or a later one from this partition.
    pub fn has_progressed(&self, group: &'static str, partition: i32, since: RecordId) -> bool {
        self.delivered
            .range((group, since)..(group, RecordId::MAX))
            .any(|(_, id)| self.records[*id].partition == partition)
    }

    /// The record that the group has been unable to receive for the longest time.
    pub fn starving(&self, group: &'static str) -> Option<Starving> {
        self.undelivered(group)
            .filter_map(|id| Some(Starving { record: id, since: self.unavailable_since(group, id)? }))
            .min_by_key(|starving| starving.since)
    }

    /// `None` if the group is only slow, has no member, or may be waiting for a session to expire.
    fn unavailable_since(&self, group: &'static str, id: RecordId) -> Option<u64> {
        let record = &self.records[id];
        let last_fetch = self.last_fetches.get(&(group, record.partition));
        if let Some(fetch) = last_fetch.filter(|fetch| fetch.is_recent()) {
            let is_missing = fetch.was_empty && fetch.sent_at > record.settled_at;
            return is_missing.then_some(record.settled_at);
        }
        if self.sides_with_members(group) == 0 {
            return None;
        }
        // Members run, and none of them has the partition.
        let mut since = record.settled_at.max(last_fetch.map_or(0, |fetch| fetch.sent_at));
        for side in [Side::Source, Side::Target] {
            if let Some(lost_at) = self.members_on(group, side).lost_at {
                // A coordinator that restarts begins every session again.
                since = since.max(lost_at.max(world::runs_from(Host::of(side))) + SESSION_MAX_MS);
            }
        }
        (since <= now()).then_some(since)
    }

    /// Whether the group fetches nothing while all its members connect to one side.
    pub fn waits_on_one_side(&self, group: &'static str) -> bool {
        let is_fetching =
            self.last_fetches.iter().any(|((name, _), fetch)| *name == group && fetch.is_recent());
        self.sides_with_members(group) == 1 && !is_fetching
    }

    /// What the ledger knows of the group's members, and of a record that the group lacks.
    pub fn explain(&self, group: &'static str, id: RecordId) -> String {
        let Record { partition, settled_at, .. } = self.records[id];
        let last_fetch = match self.last_fetches.get(&(group, partition)) {
            Some(Fetch { side, sent_at, was_empty }) => {
                format!("at {sent_at} ms on the {side} (empty: {was_empty})")
            }
            None => "never".to_owned(),
        };
        format!(
            "record {id} of partition {partition} was acknowledged at {settled_at} ms; the last fetch was \
             {last_fetch}; on the source: {:?}; on the target: {:?}",
            self.members_on(group, Side::Source),
            self.members_on(group, Side::Target)
        )
    }

    /// Describes each group that has not received every acknowledged record.
    pub fn explain_undelivered(&self) -> Vec<String> {
        let mut described = Vec::new();
        for group in &ESTATE.groups {
            if let Some(first) = self.first_undelivered(group.name) {
                let count = self.undelivered(group.name).count();
                described.push(format!(
                    "{} lacks {count} records: {}",
                    group.name,
                    self.explain(group.name, first)
                ));
            }
        }
        described
    }

    fn members_on(&self, group: &str, side: Side) -> Members {
        self.members.get(&(ESTATE.group(group).name, side)).copied().unwrap_or_default()
    }

    pub fn sides_with_members(&self, group: &str) -> usize {
        [Side::Source, Side::Target]
            .into_iter()
            .filter(|side| self.members_on(group, *side).running > 0)
            .count()
    }
}

impl Fetch {
    fn is_recent(&self) -> bool {
        now() < self.sent_at + FETCH_INTERVAL_MAX_MS
    }
}
