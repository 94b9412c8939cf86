//! What the journal records about tables. A table's offsets are not here: they are committed with its rows.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use towpath_plans::evidence::{Actor, TableDiff, TableErasure, TableMove};
use towpath_plans::gates::Verdict;
use towpath_plans::table::TableFile;

use super::Recorded;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TableChange {
    /// A table keeps the `secret` of its first entry.
    Applied {
        file: Arc<TableFile>,
        actor: Actor,
        cluster_id: String,
        secret: [u8; 32],
    },
    /// A move is about to be committed. The table's snapshot decides whether it has happened.
    Moving {
        planned: TableMove,
        actor: Actor,
    },
    /// The table reads this cluster, and the evidence has its file and its last move.
    Settled {
        cluster: String,
        cluster_id: Option<String>,
        location: String,
    },
    /// The link of this family ends although the table could not move.
    LeftBehind {
        family: String,
        #[serde(default)]
        ends: Vec<i64>,
    },
    Paused,
    /// Also acknowledges these numbers of invalid records, and of records with a masked field of another
    /// type.
    Resumed {
        invalid: u64,
        #[serde(default)]
        mistyped: u64,
        /// The total of the values that did not fit their columns.
        #[serde(default)]
        misfits: u64,
    },
    Removed,
    Compared(TableDiff),
    ErasureRequested {
        at_ms: i64,
        keys: BTreeMap<String, ErasedKey>,
    },
    Erased(TableErasure),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TableActivity {
    Active,
    Paused,
    Removed,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TableRecord {
    /// Its `cluster` follows the table's moves.
    pub file: Arc<TableFile>,
    pub cluster_id: String,
    /// `None` until the table exists in its catalog.
    pub location: Option<String>,
    pub activity: TableActivity,
    /// The key of the table's digests, and of the pseudonyms in `erasures`.
    pub secret: [u8; 32],
    /// Who applied the file, until the evidence has it.
    pub applied_by: Option<Actor>,
    pub moving: Option<(TableMove, Actor)>,
    pub left_behind_by: Option<String>,
    /// By family, the end offsets of its remaining cluster when it left the table behind. Later records there
    /// may not be copies.
    #[serde(default)]
    pub last_mirrored: BTreeMap<String, Vec<i64>>,
    pub invalid_acknowledged: u64,
    #[serde(default)]
    pub mistyped_acknowledged: u64,
    #[serde(default)]
    pub misfits_acknowledged: u64,
    pub diff: Option<TableDiff>,
    /// Shared, so that a copy of the record is cheap.
    pub erasures: Arc<TableErasures>,
}

/// Both maps have the keys' pseudonyms as their keys.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TableErasures {
    /// The number of the latest request.
    pub requests: u64,
    /// Finished requests stay, because the topic may still deliver their records.
    pub keys: BTreeMap<String, ErasedKey>,
    pub pending: BTreeMap<String, PendingErasure>,
    pub last: Option<TableErasure>,
}

/// What identifies a key's rows without revealing the key.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ErasedKey {
    /// The JSON of a `towpath_tables::erasure::Request`.
    pub request: String,
    /// Records up to this timestamp are erased.
    pub until_ms: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct PendingErasure {
    /// The key's latest request.
    pub request: u64,
    /// The time of its oldest pending request, which determines the deadline.
    pub since_ms: i64,
}

impl TableRecord {
    pub fn is_settled(&self) -> bool {
        self.applied_by.is_none() && self.moving.is_none()
    }

    /// One cluster can be configured under several names, and a cluster need not have an ID.
    pub fn reads(&self, cluster: &str, cluster_id: &str) -> bool {
        self.file.cluster == cluster || (!cluster_id.is_empty() && self.cluster_id == cluster_id)
    }

    pub fn erasure_due_ms(&self) -> Option<i64> {
        let oldest_ms = self.erasures.pending.values().map(|pending| pending.since_ms).min()?;
        Some(oldest_ms.saturating_add_unsigned(self.file.erase.within_ms))
    }

    fn apply(&mut self, change: TableChange) {
        match change {
            TableChange::Applied { file, actor, cluster_id, .. } => {
                (self.file, self.applied_by, self.cluster_id) = (file, Some(actor), cluster_id);
                if self.activity == TableActivity::Removed {
                    (self.location, self.mistyped_acknowledged) = (None, 0);
                    self.misfits_acknowledged = 0;
                    (self.activity, self.diff, self.invalid_acknowledged) = (TableActivity::Active, None, 0);
                }
            }
            TableChange::Moving { planned, actor } => self.moving = Some((planned, actor)),
            TableChange::Settled { cluster, cluster_id, location } => {
                if cluster != self.file.cluster {
                    Arc::make_mut(&mut self.file).cluster = cluster;
                    self.last_mirrored.clear();
                    (self.left_behind_by, self.cluster_id) = (None, cluster_id.unwrap_or_default());
                }
                (self.location, self.applied_by, self.moving) = (Some(location), None, None);
            }
            TableChange::LeftBehind { family, ends } => {
                self.last_mirrored.insert(family.clone(), ends);
                self.left_behind_by = Some(family);
            }
            TableChange::Paused => self.activity = TableActivity::Paused,
            TableChange::Resumed { invalid, mistyped, misfits } => {
                self.mistyped_acknowledged = mistyped;
                self.misfits_acknowledged = misfits;
                (self.activity, self.invalid_acknowledged, self.left_behind_by) =
                    (TableActivity::Active, invalid, None);
            }
            TableChange::Removed => self.activity = TableActivity::Removed,
            TableChange::Compared(diff) => self.diff = Some(diff),
            TableChange::ErasureRequested { at_ms, keys } => {
                Arc::make_mut(&mut self.erasures).request(at_ms, keys)
            }
            TableChange::Erased(erasure) => Arc::make_mut(&mut self.erasures).finish(erasure),
        }
    }
}

impl TableErasures {
    fn request(&mut self, at_ms: i64, keys: BTreeMap<String, ErasedKey>) {
        self.requests += 1;
        for (pseudonym, key) in keys {
            let since_ms = self.pending.get(&pseudonym).map_or(at_ms, |earlier| earlier.since_ms);
            self.pending.insert(pseudonym.clone(), PendingErasure { request: self.requests, since_ms });
            if self.keys.get(&pseudonym).is_none_or(|earlier| earlier.until_ms <= key.until_ms) {
                self.keys.insert(pseudonym, key);
            }
        }
    }

    fn finish(&mut self, erasure: TableErasure) {
        if erasure.verdict != Verdict::Fail {
            self.pending.retain(|_, pending| pending.request > erasure.request);
        }
        self.last = Some(erasure);
    }
}

impl Recorded {
    pub(super) fn change_table(&mut self, table: &str, change: TableChange) {
        if let Some(record) = self.tables.get_mut(table) {
            record.apply(change);
        } else if let TableChange::Applied { file, actor, cluster_id, secret } = change {
            let record = TableRecord {
                file,
                cluster_id,
                location: None,
                activity: TableActivity::Active,
                secret,
                applied_by: Some(actor),
                moving: None,
                left_behind_by: None,
                last_mirrored: BTreeMap::new(),
                invalid_acknowledged: 0,
                mistyped_acknowledged: 0,
                misfits_acknowledged: 0,
                diff: None,
                erasures: Arc::default(),
            };
            self.tables.insert(table.to_owned(), record);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_erasure_finishes_only_the_requests_that_it_has_seen_and_only_if_it_does_not_fail() {
        let key = |name: &str, until_ms| (name.to_owned(), ErasedKey { request: String::new(), until_ms });
        let first_request = |verdict| TableErasure {
            verdict,
            at_ms: 30,
            request: 1,
            keys: 2,
            rows_removed: 0,
            unmatched_keys: 0,
            searched: Vec::new(),
            rows_without_column: None,
            unchecked: Vec::new(),
            objects: 0,
            matches: 0,
            newer_rows: 0,
            mentions: BTreeMap::new(),
            findings: Vec::new(),
        };
        let mut erasures = TableErasures::default();
        erasures.request(10, [key("a", 10), key("b", 10)].into());
        erasures.request(20, [key("b", 5)].into());
        erasures.finish(first_request(Verdict::Fail));
        assert_eq!(erasures.pending.len(), 2);
        erasures.finish(first_request(Verdict::Pass));
        assert_eq!(
            Vec::from_iter(erasures.pending),
            [("b".to_owned(), PendingErasure { request: 2, since_ms: 10 })]
        );
        assert_eq!(Vec::from_iter(erasures.keys), [key("a", 10), key("b", 10)]);
    }
}
