//! The writer's state. Every snapshot carries it, so rows and offsets commit atomically.

use std::collections::BTreeSet;

use iceberg::spec::{Snapshot, SnapshotRef, TableMetadata};
use serde::{Deserialize, Serialize};

use crate::rows::Misfits;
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
    /// Rows ever written without a field that the mask lists, because of the field's type.
    #[serde(default)]
    pub mistyped: u64,
    /// The field and the position of the last such row.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_mistyped: Option<String>,
    #[serde(default, skip_serializing_if = "Misfits::is_empty")]
    pub misfits: Misfits,
    /// With `mode: latest`, the schema IDs that keys have had.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub key_schemas: Vec<String>,
    /// The keys have had a further ID since an operator last acknowledged them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_new_key_schema: bool,
    /// When the writer last knew that it had every committed record, or else when the table was created; 0 if
    /// unknown.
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
    /// The ID of that snapshot.
    pub(crate) snapshot: i64,
    /// How many rows a query of that snapshot returns.
    pub(crate) rows: u64,
    /// The partition and ordinal of the last row that was written. Every rollback that loses rows loses this
    /// row.
    pub(crate) newest_row: Option<(usize, i64)>,
    /// The partitions that have lost rows from before their `first_offset`, which cannot be read again.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) incomplete: BTreeSet<usize>,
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

/// Recognizes the last record that was read. A hash of its content could outlive an erasure, so there is
/// none.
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

/// The metadata repeats each partition in each snapshot, so positions are stored without field names. The
/// sixth number is unused.
type StoredPosition = ([i64; 6], Option<(i64, u32)>);

impl From<Position> for StoredPosition {
    fn from(at: Position) -> StoredPosition {
        let numbers =
            [at.next_offset, at.next_ordinal, at.first_offset, at.first_ordinal, at.continuous_from, 0];
        (numbers, at.last.map(|last| (last.offset, last.fingerprint)))
    }
}

impl From<StoredPosition> for Position {
    fn from((numbers, last): StoredPosition) -> Position {
        let [next_offset, next_ordinal, first_offset, first_ordinal, continuous_from, _] = numbers;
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

/// The current snapshot and its ancestors that have not expired, newest first.
fn ancestors(metadata: &TableMetadata) -> impl Iterator<Item = &SnapshotRef> {
    std::iter::successors(metadata.current_snapshot(), move |snapshot| {
        let parent = metadata.snapshot_by_id(snapshot.parent_snapshot_id()?)?;
        (parent.sequence_number() < snapshot.sequence_number()).then_some(parent)
    })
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
        let mut oldest_sequence = 0;
        for snapshot in ancestors(metadata) {
            if let Some(state) = State::of_snapshot(snapshot)? {
                return Ok(state);
            }
            oldest_sequence = snapshot.sequence_number();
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

    /// Whether the table's history shows that the current snapshot descends from the snapshot with this
    /// state.
    pub(crate) fn is_in_history(&self, metadata: &TableMetadata) -> bool {
        self.partitions.is_empty()
            || ancestors(metadata).any(|snapshot| {
                snapshot.summary().additional_properties.contains_key(STATE_KEY)
                    || snapshot.parent_snapshot_id() == Some(self.snapshot)
            })
    }

    fn parse(text: Option<&String>) -> Result<Option<State>> {
        let parsed = text.map(|text| serde_json::from_str(text)).transpose();
        parsed.map_err(|error| Error::table_changed(format!("the table's {STATE_KEY} is damaged: {error}")))
    }
}
