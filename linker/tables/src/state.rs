//! The writer's state. Every snapshot carries it, so rows and offsets commit atomically.

use iceberg::spec::{Snapshot, TableMetadata};
use serde::{Deserialize, Serialize};

use crate::{Error, Result, TopicRecord};

/// The key of the state in a snapshot's summary and in the table's properties.
pub(crate) const STATE_KEY: &str = "towpath.state";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// The name of the cluster to which the offsets belong.
    pub cluster: String,
    pub cluster_id: Option<String>,
    pub topic: String,
    pub topic_id: Option<String>,
    /// Empty until the first round has committed.
    pub partitions: Vec<Position>,
    /// Each new writer raises the epoch.
    pub epoch: u64,
    /// The hash of the writer's rules.
    pub rules: String,
    /// Invalid rows ever written.
    pub invalid: u64,
    /// When the writer last knew that it had every committed record, or else when the table was created.
    pub current_ms: i64,
    /// Lets the service write the evidence of a move after a crash.
    pub last_move: Option<Moved>,
    pub(crate) is_latest: bool,
    /// Compaction may have removed tombstones before the writer read them.
    pub(crate) needs_sweep: bool,
    pub(crate) secret_fingerprint: Option<String>,
    /// A random number that separates two writers that claim the same epoch.
    pub(crate) writer: u64,
    /// A random number that all attempts of one commit share.
    pub(crate) commit: u64,
    /// The sequence number of the snapshot with this state.
    pub(crate) sequence: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moved {
    /// The table's first move has the number 1.
    pub number: u64,
    pub from_cluster: String,
    pub from: Vec<i64>,
    pub to: Vec<i64>,
    pub is_exact: bool,
}

/// How far the table has read a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredPosition", into = "StoredPosition")]
pub struct Position {
    pub next_offset: i64,
    pub next_ordinal: i64,
    /// Where reading began on this cluster, or resumed after the last gap.
    pub first_offset: i64,
    pub first_ordinal: i64,
    /// The ordinal after the last accepted gap or inexact move.
    pub continuous_from: i64,
    pub(crate) last: Option<LastRecord>,
}

/// Recognizes the last record that was read. A hash of its content could outlive an erasure, so there is none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LastRecord {
    pub offset: i64,
    fingerprint: u32,
}

impl LastRecord {
    pub fn of(record: &TopicRecord) -> LastRecord {
        let fingerprint = (record.timestamp_ms as u32) ^ (record.payload_bytes() as u32).reverse_bits();
        LastRecord { offset: record.offset, fingerprint }
    }
}

/// The metadata repeats each partition in each snapshot, so positions are stored without field names.
type StoredPosition = ([i64; 5], Option<(i64, u32)>);

impl From<Position> for StoredPosition {
    fn from(at: Position) -> StoredPosition {
        let numbers =
            [at.next_offset, at.next_ordinal, at.first_offset, at.first_ordinal, at.continuous_from];
        (numbers, at.last.map(|last| (last.offset, last.fingerprint)))
    }
}

impl From<StoredPosition> for Position {
    fn from((numbers, last): StoredPosition) -> Position {
        let [next_offset, next_ordinal, first_offset, first_ordinal, continuous_from] = numbers;
        let last = last.map(|(offset, fingerprint)| LastRecord { offset, fingerprint });
        Position { next_offset, next_ordinal, first_offset, first_ordinal, continuous_from, last }
    }
}

impl Position {
    /// Continues with the same ordinals in another log, or at another place in this log.
    pub(crate) fn continue_at(&mut self, offset: i64) {
        *self = Position {
            next_offset: offset,
            first_offset: offset,
            first_ordinal: self.next_ordinal,
            last: None,
            ..*self
        };
    }

    pub(crate) fn skip_to(&mut self, offset: i64) {
        self.continue_at(offset);
        self.continuous_from = self.next_ordinal;
    }
}

impl State {
    pub fn next_offsets(&self) -> Vec<i64> {
        self.partitions.iter().map(|position| position.next_offset).collect()
    }

    /// Returns `None` for the snapshot of another program.
    pub(crate) fn of_snapshot(snapshot: &Snapshot) -> Result<Option<State>> {
        State::parse(snapshot.summary().additional_properties.get(STATE_KEY))
    }

    /// The state of Towpath's last commit, even if that commit has expired or was rolled back.
    pub(crate) fn of_properties(metadata: &TableMetadata) -> Result<Option<State>> {
        State::parse(metadata.properties().get(STATE_KEY))
    }

    /// The state that describes the rows of the current snapshot.
    pub(crate) fn of_table(metadata: &TableMetadata) -> Result<State> {
        let (mut ancestor, mut oldest_sequence) = (metadata.current_snapshot(), 0);
        while let Some(snapshot) = ancestor {
            if let Some(state) = State::of_snapshot(snapshot)? {
                return Ok(state);
            }
            oldest_sequence = snapshot.sequence_number();
            let parent = snapshot.parent_snapshot_id().and_then(|id| metadata.snapshot_by_id(id));
            ancestor = parent.filter(|parent| parent.sequence_number() < oldest_sequence);
        }
        match State::of_properties(metadata)? {
            Some(state) if state.sequence <= oldest_sequence => Ok(state),
            Some(_) => Err(Error::table_changed(
                "the table was rolled back to a snapshot whose offsets are no longer known",
            )),
            None => Err(Error::rejected(
                format!("Towpath did not create the table at {}", metadata.location()),
                "choose another table name, or drop that table in the catalog",
            )),
        }
    }

    fn parse(text: Option<&String>) -> Result<Option<State>> {
        let parsed = text.map(|text| serde_json::from_str(text)).transpose();
        parsed.map_err(|error| Error::table_changed(format!("the table's {STATE_KEY} is damaged: {error}")))
    }
}
